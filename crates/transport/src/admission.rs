//! Limits on incoming connections: unauthenticated ones are few and short-lived, and peers have their own quota.

use std::collections::VecDeque;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use vipward_core::NodeId;

/// Limit on connections that have not yet sent an authenticated request. Each uses at most its buffers and one body,
/// about 130 KiB, so the total stays below 16 MiB.
const MAX_UNAUTHENTICATED: usize = 96;

/// Time within which a new connection must send an authenticated request, or be closed.
pub(super) const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Limit on connections per peer and link. Twice the number that a link opens, because a peer's host may have
/// restarted without closing its old connections.
const MAX_CONNECTIONS_PER_LINK: usize = 16;

/// The open incoming connections, oldest first. Each can be hung up.
#[derive(Debug)]
pub(super) struct Admission {
    strangers: VecDeque<(u64, CancellationToken)>,
    /// By node.
    known: Vec<VecDeque<(u64, CancellationToken)>>,
}

impl Admission {
    /// None yet, of so many nodes.
    pub(super) fn new(nodes: usize) -> Self {
        Self { strangers: VecDeque::new(), known: vec![VecDeque::new(); nodes] }
    }

    /// Lets a stranger in; where there are too many, the oldest has to go.
    pub(super) fn admit(&mut self, id: u64, hangup: CancellationToken) {
        self.strangers.push_back((id, hangup));
        if self.strangers.len() > MAX_UNAUTHENTICATED
            && let Some((_, oldest)) = self.strangers.pop_front()
        {
            oldest.cancel();
        }
    }

    /// A stranger turned out to be `peer`, to which so many links lead.
    pub(super) fn recognise(&mut self, id: u64, peer: NodeId, links: u8) {
        let Some(index) = self.strangers.iter().position(|(stranger, _)| *stranger == id) else {
            return;
        };
        let Some(stranger) = self.strangers.remove(index) else { return };
        let Some(connections) = self.known.get_mut(peer.index()) else { return };
        connections.push_back(stranger);
        if connections.len() > usize::from(links) * MAX_CONNECTIONS_PER_LINK
            && let Some((_, oldest)) = connections.pop_front()
        {
            oldest.cancel();
        }
    }

    /// The connection has ended.
    pub(super) fn forget(&mut self, id: u64) {
        for connections in self.known.iter_mut().chain([&mut self.strangers]) {
            connections.retain(|(other, _)| *other != id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_stranger_makes_room_and_peers_stay() {
        let mut admission = Admission::new(2);
        let token = |id, admission: &mut Admission| {
            let token = CancellationToken::new();
            admission.admit(id, token.clone());
            token
        };
        let peer = token(0, &mut admission);
        admission.recognise(0, NodeId(1), 1);
        let oldest = token(1, &mut admission);
        let others: Vec<_> =
            (2..=MAX_UNAUTHENTICATED as u64).map(|id| token(id, &mut admission)).collect();
        assert!(!oldest.is_cancelled());
        let newest = token(MAX_UNAUTHENTICATED as u64 + 1, &mut admission);
        assert!(oldest.is_cancelled());
        assert!(!peer.is_cancelled() && !newest.is_cancelled());
        assert!(others.iter().all(|other| !other.is_cancelled()));
        admission.forget(2);
        let _next = token(MAX_UNAUTHENTICATED as u64 + 2, &mut admission);
        assert!(others.iter().all(|other| !other.is_cancelled()));
    }
}
