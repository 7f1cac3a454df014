//! Which peers have answered or reported recently, and for how long this node was away.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::peer::Peer;
use crate::cluster::rejoin::Absence;
use crate::cluster::shared::Shared;
use crate::protocol::message::Heartbeat;
use crate::protocol::types::{NodeId, Standing, Timestamp};

impl Shared {
    /// How long a node may be without a quorum before it must rejoin the cluster. The period is long enough to tolerate
    /// a lost message (one lease), or a switch from an unresponsive voter to the arbiter (two arbiter leases).
    pub(crate) fn grace(&self) -> Duration {
        self.config.restart_grace.max(self.lease()).max(self.arbiter_lease() * 2)
    }

    /// The send time of the latest message that a quorum has answered, counting this node.
    pub(crate) fn answered_at(&self) -> Timestamp {
        let arbiter = self.records_read_at();
        self.electorate.reached(|voter| self.answered_to(voter), arbiter).unwrap_or(self.started)
    }

    /// The send time of the latest message that `voter` has answered. For this node, the current time.
    fn answered_to(&self, voter: NodeId) -> Option<Timestamp> {
        if voter == self.config.me { Some(self.now) } else { self.peer(voter)?.answered_to }
    }

    /// Whether a quorum, counting this node, has answered a message sent since this node began to rejoin.
    #[fault(JoiningAsksNobody = true)]
    pub(crate) fn has_quorum_since_rejoin(&self) -> bool {
        let since = self.rejoin.began_at();
        let has_answered = |voter| self.answered_to(voter).is_some_and(|at| at >= since);
        self.electorate.is_majority(has_answered, self.has_arbiter_answered_since(since))
    }

    /// A reachable peer's latest heartbeat, unless it is older than one lease. The peer's answers to this node's
    /// requests show that it is running, but do not report its state.
    pub(crate) fn live_beat(&self, node: NodeId) -> Option<&Heartbeat> {
        let timeout = self.lease();
        let peer = self.peer(node).filter(|peer| peer.is_reachable(self.now, timeout))?;
        let (beat, at, _) = peer.beat.as_ref()?;
        (self.now.since(*at) <= timeout).then_some(beat.as_ref())
    }

    /// Like [`Self::live_beat`], but may return two heartbeats after a peer's restart: one from its old process and one
    /// from its new process. The peer is eligible only if both heartbeats show that.
    pub(crate) fn live_beats(&self, node: NodeId) -> impl Iterator<Item = (&Heartbeat, Timestamp)> {
        let timeout = self.lease();
        let peer = self.peer(node).filter(|peer| peer.is_reachable(self.now, timeout));
        let beats = peer.into_iter().flat_map(Peer::heartbeats);
        beats.filter(move |(_, at)| self.now.since(*at) <= timeout)
    }

    /// The eligibility state of this node, or of a reachable peer.
    pub(crate) fn standing_of(&self, node: NodeId) -> Option<Standing> {
        if node == self.config.me {
            return Some(self.standing);
        }
        Some(self.live_beat(node)?.standing)
    }

    /// All load balancers except this node.
    pub(crate) fn other_balancers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.config.peers().filter(|peer| self.config.is_balancer(*peer))
    }

    /// The peers that may run as load balancers, even if this node's file lists them as witnesses
    /// (rule: confirmed address).
    ///
    /// A peer's own heartbeat shows its role, because a witness reports no lease. Without a heartbeat, the role in the
    /// file counts only if a second node has the same settings.
    pub(crate) fn possible_balancers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let last_beat = |node: NodeId| Some(self.peer(node)?.heartbeats().next()?.0);
        let is_file_shared =
            self.config.peers().filter_map(last_beat).any(|beat| beat.shared == self.config.shared);

        self.config.peers().filter(move |peer| {
            self.config.is_balancer(*peer)
                || last_beat(*peer).map_or(!is_file_shared, |beat| beat.lease.is_some())
        })
    }

    /// Whether this node was down or out of service for no longer than the grace period. After a restart, the shortest
    /// downtime reported by a peer counts.
    pub(crate) fn was_away_briefly(&self) -> bool {
        let grace = self.config.restart_grace;
        match self.rejoin.absence() {
            Absence::Restart => self.rejoin.reported_downtime().is_some_and(|away| away <= grace),
            Absence::Gap(gap) => gap <= self.grace(),
        }
    }

    /// Whether this node has just started, and every other load balancer is reachable and has just started or is still
    /// joining.
    pub(crate) fn all_restarted(&self) -> bool {
        let grace = self.config.restart_grace;
        self.rejoin.absence() == Absence::Restart
            && self.now.since(self.started) < grace
            && self.other_balancers().all(|node| {
                let started =
                    |beat: &Heartbeat| beat.up_for < grace || beat.standing == Standing::Joining;
                self.live_beat(node).is_some()
                    && self
                        .peer(node)
                        .is_some_and(|peer| peer.heartbeats().all(|(beat, _)| started(beat)))
            })
    }
}
