//! The deadline of netlink requests.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

const STEP: Duration = Duration::from_millis(250);
/// The kernel answers within microseconds, unless a driver or another program holds its lock.
const STEPS: u32 = 20;

/// Runs a request for at most [`STEPS`] steps. A pause of this process uses up only one step, however long it lasts.
/// Callers treat a timeout as a fault of the host, which can cause a failover, and a pause is no evidence of a fault.
pub(super) async fn with_deadline<T>(request: impl Future<Output = T>) -> io::Result<T> {
    in_steps(STEP, request).await
}

async fn in_steps<T>(step: Duration, request: impl Future<Output = T>) -> io::Result<T> {
    let mut request = pin!(request);
    for _ in 0..STEPS {
        if let Ok(result) = timeout(step, &mut request).await {
            return Ok(result);
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    const SHORT_STEP: Duration = Duration::from_millis(2);

    #[tokio::test]
    async fn a_reply_that_is_read_after_a_pause_of_the_process_is_accepted() {
        let (reply, receiver) = oneshot::channel();
        let mut request = pin!(in_steps(SHORT_STEP, receiver));
        assert!((&mut request).now_or_never().is_none());
        tokio::time::sleep(SHORT_STEP * STEPS * 2).await; // The request does not run meanwhile.
        // The timer fires before the connection's task has read the socket.
        assert!((&mut request).now_or_never().is_none());
        reply.send(7).unwrap();
        assert_eq!(request.await.unwrap(), Ok(7));
    }

    #[tokio::test]
    async fn a_request_without_a_reply_times_out() {
        let error = in_steps(SHORT_STEP, std::future::pending::<()>()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
