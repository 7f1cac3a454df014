//! Decides when a check or a probe starts its next request.
//!
//! Overlapping requests detect a sudden outage sooner. On a slow site, they would occupy the backend's workers.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use vipward_core::Pace;

/// How long the requests stay slow after a rejection. A jail bans a client that keeps exceeding a limit.
const BACKOFF_PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct Pacing {
    /// The time between requests, or their shortest time if there is a `pace`.
    interval: Duration,
    pace: Option<watch::Receiver<Pace>>,
    /// When the last request was due; `None` if the next is due immediately.
    last: Option<Instant>,
    backs_off_until: Option<Instant>,
    /// How many requests may be open when responses stop without warning.
    burst: usize,
    /// Whether the last request kept the site busy beyond the start of the next.
    pub(crate) is_slow: bool,
}

impl Pacing {
    pub(crate) fn new(
        interval: Duration,
        pace: Option<watch::Receiver<Pace>>,
        burst: u128,
    ) -> Self {
        let burst = burst.try_into().unwrap_or(usize::MAX);
        Self { interval, pace, last: None, backs_off_until: None, burst, is_slow: false }
    }

    /// Completes when a request is due, if the `open` ones allow another. Cancel-safe.
    pub(crate) async fn next(&mut self, open: usize) {
        if open >= if self.is_slow { 1 } else { self.burst } {
            return pending().await;
        }

        let due = loop {
            let interval = self.current_interval();
            let due =
                self.last.map_or_else(Instant::now, |last| Instant::now().max(last + interval));
            let change = async { self.pace.as_mut()?.changed().await.ok() };
            tokio::select! {
                () = sleep_until(due) => break due,
                Some(()) = change => {}
            }
        };
        self.last = Some(due);
    }

    /// Makes the next request due immediately.
    pub(crate) fn hurry(&mut self) {
        self.last = None;
    }

    /// Records that the load balancer may have rejected a request because of its rate.
    pub(crate) fn back_off(&mut self) {
        self.backs_off_until = Some(Instant::now() + BACKOFF_PERIOD);
    }

    fn current_interval(&mut self) -> Duration {
        let Some(pace) = &mut self.pace else { return self.interval };
        let pace = *pace.borrow_and_update();

        let is_backing_off = self.backs_off_until.is_some_and(|until| Instant::now() < until);
        if is_backing_off { Pace::Idle } else { pace }.min_interval().max(self.interval)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    async fn is_due_soon(pacing: &mut Pacing) -> bool {
        timeout(Duration::from_secs(1), pacing.next(0)).await.is_ok()
    }

    #[tokio::test]
    async fn a_quick_pace_applies_immediately_unless_a_request_was_rejected() {
        let (pace, receiver) = watch::channel(Pace::Idle);
        let mut pacing = Pacing::new(Duration::from_millis(10), Some(receiver), 1);
        assert!(is_due_soon(&mut pacing).await);
        assert!(!is_due_soon(&mut pacing).await);

        let (is_due, _) =
            tokio::join!(is_due_soon(&mut pacing), async { pace.send_replace(Pace::Quick) });
        assert!(is_due);

        pacing.back_off();
        assert!(!is_due_soon(&mut pacing).await);
    }
}
