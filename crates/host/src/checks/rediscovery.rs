//! Lets a task request a current description of the load balancer, without reading its files itself.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// The requests, and the task that serves them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Rediscovery(watch::Sender<Counts>);

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    requested: u64,
    /// The number of requests that had been made when the last finished discovery began.
    served: u64,
}

impl Rediscovery {
    /// Requests a discovery, and waits up to `limit` for one that has begun after the request.
    pub async fn request(&self, limit: Duration) {
        self.0.send_modify(|counts| counts.requested += 1);
        let number = self.0.borrow().requested;

        // After a timeout, the caller uses the previous description.
        let _ = timeout(limit, self.wait_for(|counts| counts.served >= number)).await;
    }

    /// Runs `discover` whenever a request is waiting. Never returns.
    pub async fn serve<F: Future>(&self, discover: impl Fn() -> F) {
        loop {
            self.wait_for(|counts| counts.requested > counts.served).await;
            let requested = self.0.borrow().requested;

            discover().await;
            self.0.send_modify(|counts| counts.served = requested);
        }
    }

    async fn wait_for(&self, condition: impl FnMut(&Counts) -> bool) {
        // The channel stays open, because this value is its sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }
}
