//! Measures heartbeat loss that affects all links to all peers, and therefore points to this node.

use std::sync::Arc;

use vipward_config::prevention::Signal;
use vipward_core::DegradationSignal;

use super::{CounterDelta, Measurements, share};

/// The loss between two nodes may be that of either, so it takes this many peers to attribute it.
const MIN_PEERS: usize = 2;

/// Provides heartbeat counters.
pub trait HeartbeatCounters: Send + Sync {
    /// For each peer in the cluster membership, and each link to it, the numbers of answered and unanswered heartbeats
    /// since startup.
    fn counters(&self) -> Vec<Vec<(u64, u64)>>;
}

/// Measures heartbeat loss, and keeps the previous counter values.
pub(super) struct LinkCollector {
    heartbeats: Arc<dyn HeartbeatCounters>,
    peers: Vec<Vec<LinkDeltas>>,
}

#[derive(Default)]
struct LinkDeltas {
    answered: CounterDelta,
    lost: CounterDelta,
}

impl LinkDeltas {
    /// The share of the heartbeats that were lost since the previous call.
    fn loss(&mut self, (answered, lost): (u64, u64)) -> Option<f64> {
        let (answered, lost) = (self.answered.to(answered), self.lost.to(lost));
        let (answered, lost) = (answered?, lost?);
        // A link on which no peer responds is down, which is no evidence about this machine's NIC.
        share(lost, answered.saturating_add(lost)).filter(|_| answered > 0)
    }
}

impl LinkCollector {
    pub(super) fn new(heartbeats: Arc<dyn HeartbeatCounters>) -> Self {
        Self { heartbeats, peers: Vec::new() }
    }

    pub(super) fn collect(&mut self) -> Measurements {
        let counted = self.heartbeats.counters();
        self.peers.resize_with(counted.len(), Vec::new);

        // Use the link with the least loss, because any higher loss may be that of a peer or a network.
        let mut losses = Vec::new();
        for (counters, links) in counted.into_iter().zip(&mut self.peers) {
            links.resize_with(counters.len(), LinkDeltas::default);
            let of_links = links.iter_mut().zip(counters);
            let of_links = of_links.filter_map(|(link, counters)| link.loss(counters));
            losses.extend(of_links.min_by(f64::total_cmp));
        }

        let is_attributable = losses.len() >= MIN_PEERS;
        let least = losses.into_iter().min_by(f64::total_cmp).filter(|_| is_attributable);
        vec![(Signal::Degradation(DegradationSignal::Link), least)]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    struct Counted(Mutex<Vec<Vec<(u64, u64)>>>);

    impl HeartbeatCounters for Counted {
        fn counters(&self) -> Vec<Vec<(u64, u64)>> {
            self.0.lock().unwrap().clone()
        }
    }

    /// The measured loss, if every link had answered 100 heartbeats before it reached these counters.
    fn loss(peers: &[&[(u64, u64)]]) -> Option<f64> {
        let earlier = peers.iter().map(|links| vec![(100, 0); links.len()]).collect();
        let counted = Arc::new(Counted(Mutex::new(earlier)));
        let mut collector = LinkCollector::new(Arc::clone(&counted) as _);
        assert_eq!(collector.collect()[0].1, None);

        *counted.0.lock().unwrap() = peers.iter().map(|links| links.to_vec()).collect();
        collector.collect()[0].1
    }

    const CLEAN: (u64, u64) = (200, 0);
    const LOSSY: (u64, u64) = (180, 20);
    const DOWN: (u64, u64) = (100, 100);

    #[test]
    fn only_loss_to_every_peer_is_attributed_to_this_node() {
        assert_eq!(loss(&[&[LOSSY], &[CLEAN]]), Some(0.0));
        assert_eq!(loss(&[&[LOSSY, CLEAN], &[LOSSY, LOSSY]]), Some(0.0));
        assert_eq!(loss(&[&[LOSSY], &[LOSSY]]), Some(0.2));
        assert_eq!(loss(&[&[LOSSY, DOWN], &[LOSSY], &[DOWN]]), Some(0.2));
        assert_eq!(loss(&[&[DOWN], &[DOWN]]), None);
    }

    #[test]
    fn loss_to_the_only_responding_peer_is_attributed_to_neither_node() {
        assert_eq!(loss(&[&[LOSSY]]), None);
        assert_eq!(loss(&[&[LOSSY, LOSSY]]), None);
        assert_eq!(loss(&[&[LOSSY], &[DOWN]]), None);
    }
}
