//! Sends a query to the event loop, and tells a timeout from a stopping daemon.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::daemon::heartbeat::event_loop::CoreRequest;

/// The event loop replies in microseconds; after this long it is considered hung.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Why a query has no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error("the daemon is stopping")]
    Stopping,
    #[error("the daemon's event loop is not responding")]
    Timeout,
}

pub(super) async fn query_core<T>(
    core: &mpsc::Sender<CoreRequest>,
    request: impl FnOnce(oneshot::Sender<T>) -> CoreRequest,
) -> Result<T, QueryError> {
    let (reply, answer) = oneshot::channel();
    let asked = async {
        core.send(request(reply)).await.map_err(|_| QueryError::Stopping)?;
        answer.await.map_err(|_| QueryError::Stopping)
    };
    tokio::time::timeout(TIMEOUT, asked).await.unwrap_or(Err(QueryError::Timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_is_not_reported_as_a_stopping_daemon() {
        let (core, requests) = mpsc::channel(1);
        let message =
            async || query_core(&core, CoreRequest::Status).await.unwrap_err().to_string();
        assert_eq!(message().await, "the daemon's event loop is not responding");

        drop(requests);
        assert_eq!(message().await, "the daemon is stopping");
    }
}
