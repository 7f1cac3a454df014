//! What an unhealthy master does while no standby is known to be healthy.
//!
//! A failing check does not prove that clients are unserved, but a group that releases its VIPs is certainly down
//! without a master. The last master therefore resumes (rule: last master). A standby that the master cannot observe
//! gets one chance to take over first, and must ask for any further one (rule: failed resignation).
//!
//! The last master may be elected although its fatal checks have not passed. It needs a working interface, and must be
//! neither quarantined nor in maintenance. Each node stores the last term that it won, so the rule also applies after a
//! restart. Other VIPs stay on the last master without an election.
//!
//! After a resignation, the former master waits as long as an unreachable standby would need to take over:
//!
//! - With a witness, it waits ten leases.
//! - With an arbiter, it waits until the record has been free for one lease, one heartbeat interval, a fifth of
//!   `arbiter.lease`, and three times the duration of its own last storage request. With the default timing and fast
//!   storage, that is about 2 s. If the standby has asked for the role, the wait is twice `arbiter.lease` or ten
//!   leases, whichever is longer.
//!
//! A partitioned standby asks by trying to start an election, which raises the highest known term. A witness reports
//! that term in its heartbeats. With an arbiter, the resumed master sets `yields` in the record. The standby clears
//! that flag and raises the record's term, but leaves the holder unchanged. That write must fall between two of the
//! master's renewals, so with very slow storage it can take several attempts.
//!
//! A standby cannot ask while a firewall blocks the heartbeats of a peer that still answers, or while a membership
//! change is unfinished.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::arbiter::ArbiterVote;
use crate::protocol::types::{NodeId, Standing, Timestamp};
use crate::protocol::verdict::Obstacle;

/// The longest wait for a successor is twice this many leases, or twice the arbiter lease if that is longer.
const SUCCESSOR_LEASES: u32 = 5;
/// The storage requests that a standby needs in order to take a record that has become free: a read that was already in
/// flight, a further read, and the write.
const TAKEOVER_REQUESTS: u32 = 3;
/// How long a master that has resumed waits before it resigns again for a standby that has no way to ask.
const RESIGNATION_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The history of an unhealthy master's attempts to find a successor.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Resumption {
    /// When this node was elected despite a failing check. `None` once it has recovered.
    resumed_at: Option<Timestamp>,
    /// Whether a standby has tried to start an election since then.
    has_candidate: bool,
    /// Since when the arbiter's vote has been available to a standby.
    record_free_since: Option<Timestamp>,
}

/// A standby that does not look electable from this node, but may be elected once the group has no master.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum PossibleStandby {
    /// This node would learn of the standby's elections, through a voter's heartbeats or the arbiter's record.
    CanAsk,
    /// Only a resignation can show whether the standby is able to take over.
    CannotAsk,
}

impl Group {
    /// Starts a new history when this node is elected.
    pub(super) fn note_resumption(&mut self, shared: &Shared) {
        let resumed_at = (!shared.is_healthy(self.id)).then_some(shared.now);
        self.resumption = Resumption { resumed_at, ..Resumption::default() };
    }

    pub(super) fn track_resumption(&mut self, cx: &mut Cx<'_>) {
        let resumption = &mut self.resumption;
        resumption.resumed_at.take_if(|_| cx.shared.is_healthy(self.id));

        if let Role::Master(mastership) = &self.role {
            resumption.has_candidate =
                resumption.resumed_at.is_some() && self.voter.seen > mastership.term;
        } else if self.record.is_held_by_other(cx.shared) {
            resumption.record_free_since = None;
        } else if self.record.vote() == Some(ArbiterVote::Free) {
            resumption.record_free_since.get_or_insert(cx.now);
        }
    }

    /// Whether this node is an unhealthy master that keeps the group until a standby asks for it.
    #[fault(ResumedMasterNeverYields = false)]
    pub(super) fn awaits_candidate(&self) -> bool {
        matches!(self.role, Role::Master(_))
            && self.resumption.resumed_at.is_some()
            && !self.resumption.has_candidate
    }

    /// Whether this unhealthy master should resign although it knows of no electable standby.
    #[fault(ResumedMasterResignsBlindly = self.possible_standbys(shared).next().is_some())]
    pub(super) fn is_resignation_worth_trying(&self, shared: &Shared) -> bool {
        self.possible_standbys(shared).any(|standby| match (self.resumption.resumed_at, standby) {
            (None, _) => true,
            (Some(_), PossibleStandby::CanAsk) => self.resumption.has_candidate,
            (Some(at), PossibleStandby::CannotAsk) => {
                shared.now.since(at) >= RESIGNATION_RETRY_INTERVAL
            }
        })
    }

    /// Whether this node may be elected although its fatal checks have not passed.
    #[fault(ResignationIsFinal = false)]
    #[fault(RestartForgetsLastMaster: was_last_master = matches!(self.role, Role::Holding(_)))]
    pub(crate) fn may_resume(&self, shared: &Shared) -> bool {
        let was_last_master = self.won == Some(self.term());
        let is_down_without_master = self.releases(shared) && self.kernel.is_used();

        was_last_master
            && is_down_without_master
            && self.vip_report().able > 0
            && self.electable_peers(shared).next().is_none()
            && (self.possible_standbys(shared).next().is_none()
                || self.successor_due_by(shared) <= shared.now)
    }

    /// Whether this master, or resigned master, must still give the unreachable standby `node` a chance to take over.
    ///
    /// Only a report from this node's own term counts. Otherwise two nodes with the same problem would keep yielding to
    /// each other's outdated reports.
    pub(super) fn owes_chance_to(&self, shared: &Shared, node: NodeId) -> bool {
        let is_waiting = match self.role {
            Role::Master(_) => true,
            Role::Holding(_) => shared.now < self.successor_due_by(shared),
            Role::None | Role::Backup => false,
        };
        let last_report = shared.peer(node).and_then(|peer| peer.group(self.id));
        let was_ready = last_report.is_some_and(|(beat, it)| {
            it.elected_term == self.term() && it.healthy && beat.standing.is_eligible()
        });

        is_waiting
            && was_ready
            && shared.live_beat(node).is_none()
            && self.possible_standby(shared, node).is_some()
    }

    /// The time by which a standby that this node cannot observe would have taken over.
    fn successor_due_by(&self, shared: &Shared) -> Timestamp {
        let longest = shared.arbiter_lease().max(shared.lease() * SUCCESSOR_LEASES) * 2;
        let Some(free_since) = self.resumption.record_free_since else {
            return self.wait.from + longest;
        };

        // A standby that had to ask may have slower access to the storage than this node.
        if self.resumption.has_candidate {
            return free_since + longest;
        }

        let election_timer = shared.lease() + shared.interval();
        free_since
            + election_timer
            + self.record.poll_interval(shared)
            + self.record.request_time * TAKEOVER_REQUESTS
    }

    fn possible_standbys(&self, shared: &Shared) -> impl Iterator<Item = PossibleStandby> {
        // A running machine that this node has removed may still be elected by voters that have not removed it yet.
        let has_removed = shared.members.settled_voters().is_none()
            && shared.other_cluster().unlisted_senders().next().is_some();

        let members = self.standbys(shared, Some(shared.config.me));
        members
            .filter_map(|node| self.possible_standby(shared, node))
            .chain(has_removed.then_some(PossibleStandby::CannotAsk))
    }

    fn possible_standby(&self, shared: &Shared, node: NodeId) -> Option<PossibleStandby> {
        let is_refusing = shared
            .peer(node)
            .is_some_and(|it| shared.now.since(it.connect_refused_at) <= shared.lease());

        let is_possible = match self.obstacle(shared, node, None) {
            Some(Obstacle::Dead) if is_refusing => false,
            // An unreachable standby may be running behind a partition, even if it was seen dead earlier.
            Some(Obstacle::Dead | Obstacle::Silent | Obstacle::Refuses(_)) => {
                return behind_partition(shared, node);
            }
            // If all load balancers have the same configuration, the quarantined standby becomes eligible once there is
            // no master, although it differs from the reference configuration (rule: cold start).
            Some(Obstacle::Standing(Standing::Quarantined)) => {
                self.id.index() == 0
                    && shared
                        .other_balancers()
                        .all(|it| shared.digest_of(it) == Some(shared.digest()))
            }
            Some(_) | None => self.may_have_quorum(shared, node),
        };
        is_possible.then_some(PossibleStandby::CannotAsk)
    }
}

/// Whether an unreachable standby may have the vote of the arbiter or of a voter that this node reaches.
fn behind_partition(shared: &Shared, node: NodeId) -> Option<PossibleStandby> {
    let voters = || shared.config.peers().filter(|voter| shared.is_reachable(shared.now, *voter));
    // A standby that still receives this node's heartbeats starts no election.
    let misses_master = !shared.is_reachable(shared.now, node);
    let reaches_standby =
        |voter| shared.live_beat(voter).is_some_and(|it| it.hears.contains(&node));

    if misses_master && (shared.has_arbiter() || voters().any(reaches_standby)) {
        return Some(PossibleStandby::CanAsk);
    }

    // If a voter answers but its heartbeats are blocked by a firewall, assume that it can reach the standby.
    let is_unobserved = voters().any(|voter| shared.live_beat(voter).is_none());
    is_unobserved.then_some(PossibleStandby::CannotAsk)
}
