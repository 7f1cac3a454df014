//! Spaces the connections that read certificates from a listener that counts each client's connections.
//!
//! The certificate checks and the survey share one sequence of turns. A check without a result goes first, because
//! `vipward wait` waits for it. Otherwise the checks and the survey alternate, so that neither starves.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use vipward_config::{Check, CheckKind};
use vipward_core::CheckEffect;
use vipward_discovery::Balancer;

use super::balancer::loopback_target;

/// The time between two turns.
pub const TURN_INTERVAL: Duration = Duration::from_secs(3);

/// Who waits for a turn.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TurnTaker {
    /// A certificate check that has no result yet.
    FirstRun,
    /// Any other run of a certificate check.
    LaterRun,
    /// The certificate survey.
    Survey,
}

/// The turns of one daemon.
#[derive(Debug)]
pub struct HandshakeTurns {
    interval: Duration,
    /// When the next turn begins. The lock's queue is the order of the turns.
    next: Mutex<Instant>,
    /// Admits one [`TurnTaker::LaterRun`] at a time to that queue.
    later_runs: Mutex<()>,
    /// Each waiting [`TurnTaker::FirstRun`] holds a weak reference.
    first_runs: Arc<()>,
}

impl Default for HandshakeTurns {
    fn default() -> Self {
        Self::new(TURN_INTERVAL)
    }
}

impl HandshakeTurns {
    /// The first turn waits too, because the previous daemon or `init` may just have connected.
    fn new(interval: Duration) -> Self {
        let next = Mutex::new(Instant::now() + interval);
        Self { interval, next, later_runs: Mutex::default(), first_runs: Arc::default() }
    }

    /// Waits until `taker` may open one connection. Cancel-safe.
    pub async fn take(&self, taker: TurnTaker) {
        let _priority = (taker == TurnTaker::FirstRun).then(|| Arc::downgrade(&self.first_runs));
        let _admission = match taker {
            TurnTaker::LaterRun => Some(self.later_runs.lock().await),
            TurnTaker::FirstRun | TurnTaker::Survey => None,
        };

        loop {
            let mut next = self.next.lock().await;
            sleep_until(*next).await;
            if taker == TurnTaker::FirstRun || Arc::weak_count(&self.first_runs) == 0 {
                *next = Instant::now() + self.interval;
                return;
            }
        }
    }
}

/// Whether `check` is an HTTPS check that only reports, as those that `init` writes for the certificates.
pub(super) fn is_certificate_check(check: &Check) -> bool {
    check.effect == CheckEffect::Weight(1)
        && matches!(&check.kind, CheckKind::Http { url } if url.is_https())
}

/// Whether `check` is a certificate check of a listener that counts connections.
#[must_use]
pub fn takes_turns(check: &Check, balancer: &Balancer) -> bool {
    let address = loopback_target(&check.kind).filter(|_| is_certificate_check(check));
    address.is_some_and(|address| {
        balancer.listeners_at(address).any(|listener| listener.frontend.counts_connections)
    })
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::TurnTaker::{FirstRun, LaterRun, Survey};
    use super::*;

    #[tokio::test]
    async fn first_runs_go_first_and_then_the_survey_alternates_with_the_checks() {
        let (start, interval) = (Instant::now(), Duration::from_millis(20));
        let (turns, taken) = (HandshakeTurns::new(interval), std::sync::Mutex::new(Vec::new()));
        let take = async |(taker, count)| {
            for _ in 0..count {
                turns.take(taker).await;
                taken.lock().unwrap().push(taker);
            }
        };

        // The first turn begins only after all takers have queued.
        let first_turn = turns.next.lock().await;
        let takers = [(Survey, 3), (LaterRun, 1), (LaterRun, 1), (FirstRun, 1), (FirstRun, 1)];
        tokio::join!(join_all(takers.map(take)), async { drop(first_turn) });

        let order = [FirstRun, FirstRun, Survey, LaterRun, Survey, LaterRun, Survey];
        assert_eq!(*taken.lock().unwrap(), order);
        assert!(start.elapsed() >= interval * 7);
    }
}
