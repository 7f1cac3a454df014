//! Who can replace a master, and when a master that cannot serve resigns (rule: takeover).
//!
//! Decisions, `status`, `explain` and drill preconditions all use [`Group::obstacle`].

use std::borrow::Cow;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::electorate::Electorate;
use crate::cluster::peer::Peer;
use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::message::Rank;
use crate::protocol::types::{Cause, NodeId, Standing, Timestamp};
use crate::protocol::verdict::Obstacle;
use crate::protocol::voters::Membership;

impl Group {
    /// What prevents `node` from becoming master, regardless of quorum.
    pub(crate) fn ineligibility(&self, s: &Shared, node: NodeId) -> Option<Obstacle> {
        let restarted = s.peer(node).is_some_and(Peer::beat_predates_crash);
        let (healthy, standing) = if node == s.config.me {
            (s.is_healthy(self.id), s.standing)
        } else if let Some(beat) = s.live_beat(node).filter(|_| !restarted) {
            let group = beat.groups.iter().find(|it| it.group == self.id);
            (group.is_some_and(|it| it.healthy && it.priority.is_some()), beat.standing)
        } else {
            return Some(match s.refusals(Duration::ZERO).find(|(peer, _)| *peer == node) {
                Some((_, differs)) => Obstacle::Refuses(differs),
                None if s.is_down(node) => Obstacle::Dead,
                None => Obstacle::Silent,
            });
        };
        let last_resort = standing == Standing::Quarantined && s.config.last_resort;
        if !healthy {
            Some(Obstacle::Check)
        } else if !standing.may_lead() && !last_resort {
            Some(Obstacle::Standing(standing))
        } else {
            (!s.electorate_of(node).has(node)).then_some(Obstacle::MembershipChange)
        }
    }

    /// What prevents `node` from taking over. `dead` is a voter that is assumed to have died.
    ///
    /// [`Obstacle::Preflight`] is reported only if nothing else applies: such a node can be elected, but its claims
    /// are expected to fail.
    pub(crate) fn obstacle(
        &self,
        s: &Shared,
        node: NodeId,
        dead: Option<NodeId>,
    ) -> Option<Obstacle> {
        let me = node == s.config.me;
        if me && s.stopping.is_some() {
            return Some(Obstacle::Stops);
        }
        if let Some(obstacle) = self.ineligibility(s, node) {
            return Some(obstacle);
        }
        if let Some(held) = self.kept_without_master(s).filter(|held| held.node != node) {
            return Some(Obstacle::Keeps(held.node));
        }
        let votes = |voter: NodeId| {
            Some(voter) != dead && s.can_get_vote(node, voter) && !s.lacks_group(voter, self.id)
        };
        if !s.electorate_of(node).is_majority(votes, s.has_arbiter()) {
            let missing = s.config.members().filter(|voter| Some(*voter) != dead && !votes(*voter));
            return Some(Obstacle::NoMajority { missing: missing.collect() });
        }
        let preflight_ok = if me { s.preflight_ok() } else { s.live_beat(node)?.preflight_ok };
        (!preflight_ok && self.ownership.cloud_addresses() > 0).then_some(Obstacle::Preflight)
    }

    /// The load balancers of this group other than `master`.
    pub(crate) fn standbys(
        &self,
        s: &Shared,
        master: Option<NodeId>,
    ) -> impl Iterator<Item = NodeId> {
        let members = s.config.members();
        members.filter(move |node| {
            Some(*node) != master && s.config.priority(self.id, *node).is_some()
        })
    }

    /// The standby that is expected to serve after `master` fails.
    pub(crate) fn successor(
        &self,
        s: &Shared,
        master: Option<NodeId>,
        dead: Option<NodeId>,
    ) -> Option<NodeId> {
        let able = self.standbys(s, master).filter(|node| self.obstacle(s, *node, dead).is_none());
        able.max_by_key(|node| self.rank(s, *node))
    }

    /// The position of any node in the order of candidates.
    pub(crate) fn rank(&self, s: &Shared, node: NodeId) -> Option<Rank> {
        if node == s.config.me { self.own_rank(s) } else { self.peer_rank(s, node) }
    }

    /// The peers that could win an election now.
    pub(crate) fn electable_peers(&self, s: &Shared) -> impl Iterator<Item = NodeId> {
        let peers = self.standbys(s, Some(s.config.me));
        peers.filter(|node| {
            matches!(self.obstacle(s, *node, None), None | Some(Obstacle::Preflight))
        })
    }

    /// Whether a standby lacks only a quorum, and may reach a voter that is in its membership but not in this node's.
    fn may_have_quorum(&self, s: &Shared, node: NodeId) -> bool {
        s.different_membership(node).is_some()
            && matches!(self.obstacle(s, node, None), Some(Obstacle::NoMajority { .. }))
    }

    /// Whether a standby that does not look electable from here may be elected once this master has resigned.
    fn has_possible_standby(&self, s: &Shared) -> bool {
        // Behind an inbound firewall this node gets answers but no heartbeats.
        let reaches = |voter, node| {
            s.is_live(s.now, voter) && s.live_beat(voter).is_none_or(|it| it.hears.contains(&node))
        };
        // This node has removed a running machine that other voters may still list.
        let removed = !s.members.is_settled() && s.unlisted_senders().next().is_some();
        removed
            || self.standbys(s, Some(s.config.me)).any(|node| {
                match self.obstacle(s, node, None) {
                    Some(Obstacle::Dead)
                        if s.peer(node)
                            .is_some_and(|it| s.now.since(it.connect_refused_at) <= s.lease()) =>
                    {
                        false
                    }
                    // Older crash evidence does not rule out a restart behind a partition.
                    Some(Obstacle::Dead | Obstacle::Silent | Obstacle::Refuses(_)) => {
                        s.has_arbiter() || s.config.peers().any(|voter| reaches(voter, node))
                    }
                    // All load balancers have a configuration that this master could not make the reference. Without a
                    // master it is accepted (rule: cold start).
                    Some(Obstacle::Standing(Standing::Quarantined)) => {
                        self.id.index() == 0
                            && s.other_balancers().all(|it| s.digest_of(it) == Some(s.digest()))
                    }
                    Some(_) | None => self.may_have_quorum(s, node),
                }
            })
    }

    /// Whether this node is a master that cannot serve, and another node may do better.
    #[fault(EmergencyAsSwitchover if self.best_successor(s, false).is_none() = false)]
    #[fault(BudgetBlocksFailover if self.moves_exhausted(s, s.now) = false)]
    fn should_resign(&self, s: &Shared) -> bool {
        if !matches!(self.role, Role::Master(_)) || self.handover.is_some() {
            return false;
        }
        if !s.is_healthy(self.id) || s.effective_priority(self.id).is_none() {
            // A standby that is starting or has just died looks partitioned for a moment.
            let possible =
                self.possible_standby_since.is_some_and(|at| s.now.since(at) >= s.lease());
            return self.electable_peers(s).next().is_some() || possible;
        }
        let unseen = self.standbys(s, Some(s.config.me)).filter(|it| self.may_have_quorum(s, *it));
        let mut peers = self.electable_peers(s).chain(unseen);
        if self.kernel_failure(s).is_some() {
            // A VIP that no node can add must not keep the group's working VIPs moving.
            let futile = self.has_yielded && self.kernel.has_any() && !self.permitted.is_refused(s);
            return !futile && peers.next().is_some();
        }
        // During an outage of the whole API, only the node that still has the VIPs can serve.
        let helps = |node| {
            s.live_beat(node).is_some_and(|it| it.preflight_ok)
                || self.ownership.was_last_seen_at(node)
        };
        self.ownership.claims_fail(s.preflight_ok()) && peers.any(helps)
    }

    /// Whether this master resigns as soon as its cloud calls have finished.
    pub(crate) fn is_resigning(&self, s: &Shared) -> bool {
        self.damping.until() <= s.now && self.should_resign(s)
    }

    /// Resigns without naming a successor, so that the election is the same as after a crash.
    #[fault(FatalIgnored = ())]
    pub(crate) fn resign_if_unable(&mut self, cx: &mut Cx<'_>) {
        let possible = !cx.s.is_healthy(self.id) && self.has_possible_standby(cx.s);
        self.possible_standby_since =
            self.possible_standby_since.or(Some(cx.now)).filter(|_| possible);
        if !self.is_resigning(cx.s) || cx.s.is_healthy(self.id) && self.ownership.is_calling() {
            return;
        }
        let claims = cx.s.is_healthy(self.id) && self.ownership.claims_fail(cx.s.preflight_ok());
        self.start_hold_down(cx);
        self.resign(cx, None, if claims { Cause::Preventive } else { Cause::CheckFailed });
    }

    /// When flap damping stops delaying a resignation.
    pub(crate) fn resignation_deadline(&self, s: &Shared) -> Timestamp {
        let until = self.damping.until();
        if until > s.now { until } else { Timestamp::NEVER }
    }
}

impl Shared {
    /// Whether `voter` is reachable from `candidate` and able to vote, as far as this node knows.
    pub(crate) fn can_get_vote(&self, candidate: NodeId, voter: NodeId) -> bool {
        let reachable = match candidate == self.config.me {
            true => self.is_live(self.now, voter) && !self.is_deaf(voter),
            false => self.live_beat(candidate).is_some_and(|beat| beat.hears.contains(&voter)),
        };
        let is_listed = |it: &Membership| it.lists().all(|list| self.config.is_in(candidate, list));
        let accepts = match self.peer(voter).filter(|_| voter != self.config.me) {
            Some(peer) => {
                peer.membership.as_ref().is_none_or(|(it, _)| peer.agreed && is_listed(it))
            }
            None => self.members.agreed && self.electorate.has(candidate),
        };
        voter == candidate || reachable && accepts && self.config.is_member(voter)
    }

    /// Whether enough voters are reachable and able to vote for this node.
    pub(crate) fn expects_quorum(&self) -> bool {
        let votes = |voter| self.can_get_vote(self.config.me, voter);
        self.electorate.is_majority(votes, self.has_arbiter())
    }

    /// The membership that a peer reports, if it differs from this node's because a change is under way.
    fn different_membership(&self, node: NodeId) -> Option<&Membership> {
        self.report_of(node).filter(|it| **it != self.members.in_force)
    }

    /// The voters that `node` counts.
    pub(crate) fn electorate_of(&self, node: NodeId) -> Cow<'_, Electorate> {
        let theirs = self.different_membership(node).map(|it| Electorate::new(&self.config, it));
        theirs.map_or(Cow::Borrowed(&self.electorate), Cow::Owned)
    }
}
