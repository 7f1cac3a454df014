//! Which share of its heartbeats this node loses to every peer.

use std::sync::Arc;

use vipward_config::prevention::Signal;
use vipward_core::DegradationSignal;

use super::{Growth, Seen, share};

/// Who counts heartbeats.
pub trait Heartbeats: Send + Sync {
    /// Of each peer that is in the list: how many were answered since the start, and how many not.
    fn counted(&self) -> Vec<(u64, u64)>;
}

/// The counters of the last look.
pub(super) struct Links {
    heartbeats: Arc<dyn Heartbeats>,
    peers: Vec<(Growth, Growth)>,
}

impl Links {
    pub(super) fn new(heartbeats: Arc<dyn Heartbeats>) -> Self {
        Self { heartbeats, peers: Vec::new() }
    }

    pub(super) fn look(&mut self) -> Seen {
        let counted = self.heartbeats.counted();
        self.peers.resize_with(counted.len(), Default::default);
        let lost =
            |((answered, lost), (of_answered, of_lost)): ((u64, u64), &mut (Growth, Growth))| {
                let (answered, lost) = (of_answered.to(answered), of_lost.to(lost));
                let (answered, lost) = (answered?, lost?);
                // Who answers nothing at all is away: that tells nothing of this machine's card.
                share(lost, answered.saturating_add(lost)).filter(|_| answered > 0)
            };
        // The peer that is reached best: its own card is not this one's.
        let least =
            counted.into_iter().zip(&mut self.peers).filter_map(lost).min_by(f64::total_cmp);
        vec![(Signal::Degradation(DegradationSignal::Link), least)]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    struct Counted(Mutex<Vec<(u64, u64)>>);

    impl Heartbeats for Counted {
        fn counted(&self) -> Vec<(u64, u64)> {
            self.0.lock().unwrap().clone()
        }
    }

    #[test]
    fn only_what_is_lost_to_every_peer_is_this_nodes_own() {
        let counted = Arc::new(Counted(Mutex::new(vec![(100, 0), (100, 0)])));
        let mut links = Links::new(Arc::clone(&counted) as _);
        assert_eq!(links.look()[0].1, None);
        let looks = [
            ([(190, 10), (200, 0)], Some(0.0)),
            ([(270, 30), (280, 20)], Some(0.2)),
            ([(270, 130), (360, 40)], Some(0.2)),
            ([(270, 230), (360, 140)], None),
        ];
        for (then, expected) in looks {
            *counted.0.lock().unwrap() = then.to_vec();
            assert_eq!(links.look()[0].1, expected);
        }
    }
}
