//! Planned restarts without a failover (rule: reserved role).
//!
//! A master whose daemon stops for a restart asks the voters to reserve its role, and exits once a quorum has done
//! so. Until `restart_grace` ends, they vote only for that node, with any boot ID. Neither crash evidence nor a new
//! boot ID cancels the reservation, and the other nodes' timers start when it expires.
//!
//! The guarantee of at most one master does not depend on this: leases and promises work as usual. A voter that
//! restarts learns of the reservation from its peers. If all of them lose it, the group fails over.
//!
//! The master waits up to one heartbeat interval for all reachable voters, because its new incarnation cannot vote
//! at first and needs their votes.
//!
//! The stopping daemon queries systemd over D-Bus to distinguish a shutdown from a restart. Without a reply in 500 ms,
//! it assumes a shutdown.
//!
//! A master that restarts with a changed configuration gives up its role if a standby still has the previous
//! configuration.
//!
//! Only a running daemon can remove VIPs from interfaces. With `on_isolation = "release"`, a master that has a VIP on
//! an interface therefore switches over instead.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::commands::ReplyTarget;
use crate::cluster::commands::reply;
use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::election::handover::Handover;
use crate::protocol::command::Refusal;
use crate::protocol::config::OnStop;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::{MasterLease, RestartReservation, Withdrawal, WithdrawalKind};
use crate::protocol::types::{BootId, Cause, NodeId, Standing, Term, Timestamp};

/// A voter's record that it keeps the master role for a node whose daemon is restarting.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct ReservedRole {
    pub(crate) node: NodeId,
    /// The term in which the node was master.
    pub(crate) term: Term,
    pub(crate) until: Timestamp,
}

/// A master that is stopping in order to restart.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingRestart {
    since: Timestamp,
    /// For each node, whether it has confirmed that it keeps the master role for this node during the restart.
    confirmed_by: Vec<bool>,
    /// Whether it has been logged that a quorum keeps the master role for this node.
    is_logged: bool,
}

impl Group {
    /// The latest reservation of the role for a restarting master, which may have expired. `None` once a later election
    /// or that master's resignation is known.
    pub(crate) fn last_reservation(&self) -> Option<ReservedRole> {
        self.voter.reserved_role.filter(|reserved_role| {
            reserved_role.term >= self.term() && reserved_role.term > self.voter.resigned
        })
    }

    /// The unexpired reservation of the role for a restarting master, if any.
    pub(crate) fn active_reservation(&self, now: Timestamp) -> Option<ReservedRole> {
        self.last_reservation().filter(|reserved_role| reserved_role.until > now)
    }

    /// The unexpired reservation of the role for a restarting master, if the group currently has no master.
    pub(crate) fn reservation_without_master(&self, shared: &Shared) -> Option<ReservedRole> {
        self.active_reservation(shared.now)
            .filter(|_| self.current_master(shared, shared.now).is_none())
    }

    /// Whether the master role is currently reserved for `node`.
    pub(crate) fn is_reserved_for(&self, now: Timestamp, node: NodeId) -> bool {
        self.active_reservation(now).is_some_and(|reserved_role| reserved_role.node == node)
    }

    /// The reservation of the role for a restarting master, as reported in a heartbeat or its answer.
    pub(crate) fn reservation_report(&self, shared: &Shared) -> Option<RestartReservation> {
        if let (Role::Master(mastership), Some(_)) = (&self.role, &self.restart) {
            let (node, left) = (shared.config.me, shared.config.restart_grace);
            return Some(RestartReservation { node, term: mastership.term, left });
        }
        let reserved_role = self.active_reservation(shared.now)?;
        Some(RestartReservation {
            node: reserved_role.node,
            term: reserved_role.term,
            left: reserved_role.until.left(shared.now),
        })
    }

    /// The reservation that a resignation has cancelled, with no time left. Answers to heartbeats report it, because a
    /// standby that the resignation did not reach would otherwise wait until the reservation expires.
    pub(crate) fn cancelled_reservation(&self) -> Option<RestartReservation> {
        let ReservedRole { node, term, .. } = self.voter.reserved_role?;
        let is_cancelled = term >= self.term() && term <= self.voter.resigned;
        is_cancelled.then_some(RestartReservation { node, term, left: Duration::ZERO })
    }

    /// Handles a message that reserves the master role for a restarting node. The master itself may create or extend
    /// the reservation. A copy relayed by any other peer is accepted only if this node does not know the reservation
    /// yet.
    #[fault(HoldEndsEarly: until = known.map_or(cx.now, |known| known.until).max(cx.now + left / 4))]
    pub(crate) fn learn_reservation(
        &mut self,
        cx: &mut Cx<'_>,
        (from, boot): (NodeId, BootId),
        mastered: Option<MasterLease>,
        hold: RestartReservation,
    ) {
        let RestartReservation { node, term, left } = hold;
        if left.is_zero() {
            if let Some(known) = self.voter.reserved_role.as_mut().filter(|it| it.term == term) {
                known.until = Timestamp::default();
            }
            return;
        }

        let known = self.voter.reserved_role.filter(|known| known.term >= term);
        let asks = from == node && mastered.is_some_and(|mastered| mastered.term == term);
        let follows = || {
            let known_master = self.master.map(|master| (master.node, master.boot, master.term));
            known_master == Some((from, boot, term))
                && self.voter.promised_to_other(cx.now, from, boot).is_none()
        };
        let accepted = if asks { follows() } else { known.is_none() };
        let newer = known.is_some_and(|known| known.term > term);
        let over = newer || term < self.term() || term <= self.voter.resigned;
        if !accepted || over || matches!(self.role, Role::Master(_)) {
            return;
        }

        // A message may extend the time for which the master role is reserved, but never shortens it.
        let until = known.map_or(cx.now, |known| known.until).max(cx.now + left);
        self.voter.reserved_role = Some(ReservedRole { node, term, until });
        if known.is_none() {
            let kind = EventKind::PlaceKept { node, left };
            cx.event(Event::group(self.id, term, kind));
        }
    }

    /// Records whether a voter has confirmed that it keeps the master role for this node during its restart.
    pub(crate) fn confirm_reservation(
        &mut self,
        me: NodeId,
        from: NodeId,
        hold: Option<RestartReservation>,
    ) {
        let Role::Master(mastership) = &self.role else { return };
        let confirmed = hold.is_some_and(|hold| {
            (hold.node, hold.term) == (me, mastership.term) && !hold.left.is_zero()
        });
        if let Some(restart) = &mut self.restart
            && let Some(confirmed_by) = restart.confirmed_by.get_mut(from.index())
        {
            *confirmed_by |= confirmed;
        }
    }

    /// Whether a stopping master should keep its role: either that is configured, or a switchover would do harm.
    #[fault(RestartRevertsRelease = matches!(shared.config.on_stop, OnStop::Hold))]
    #[fault(RestartEndsConnections: is_configured = shared.config.on_stop == OnStop::Hold)]
    pub(crate) fn wants_reservation(&self, shared: &Shared) -> bool {
        let is_configured = match shared.config.on_stop {
            OnStop::Handover => false,
            OnStop::Hold => true,
            OnStop::HoldForRestart => shared.restarts,
        };
        is_configured
            || matches!(self.role, Role::Master(_))
                && self.has_only_worse_successors(shared)
                && !shared.is_interruption_near()
    }

    /// Asks the voters to reserve this stopping master's role. Returns `false` if that is not wanted or not
    /// possible.
    pub(crate) fn request_reservation(&mut self, cx: &mut Cx<'_>) -> bool {
        if !self.wants_reservation(cx.shared) {
            return false;
        }

        let reason = if let Some(reason) = self.reason_to_leave(cx.shared) {
            reason
        } else if self.releases(cx.shared) && self.kernel.is_used() {
            // Without its daemon, this machine could not release the VIPs.
            "its VIPs could be active on two nodes"
        } else if !cx.shared.has_quorum(cx.now) {
            "this node has no quorum"
        } else {
            let confirmed_by = vec![false; cx.shared.config.nodes.len()];
            self.restart = Some(PendingRestart { since: cx.now, confirmed_by, is_logged: false });
            // The reservation does not bind this process, which records it only in order to report its cancellation.
            let (node, term) = (cx.shared.config.me, self.term());
            self.voter.reserved_role =
                Some(ReservedRole { node, term, until: Timestamp::default() });
            cx.shared.beat_now = true;
            return true;
        };

        self.hold_refused(cx, reason);
        false
    }

    /// Why the group must not stay on this node during the restart (rule: failover first).
    fn reason_to_leave(&self, shared: &Shared) -> Option<&'static str> {
        if shared.shuts_down {
            Some("the machine is shutting down")
        } else if !shared.is_healthy(self.id) || shared.effective_priority(self.id).is_none() {
            Some("this node is not eligible to be master")
        } else {
            self.weighted_successor(shared)
                .map(|_| "a failing check has lowered this node's priority")
        }
    }

    fn hold_refused(&self, cx: &mut Cx<'_>, reason: &'static str) {
        cx.event(Event::group(self.id, self.term(), EventKind::HoldRefused { reason }));
    }

    /// Advances a pending restart. Falls back to a switchover if the voters do not reserve the master role in time, or
    /// the daemon will not return.
    pub(crate) fn advance_restart(&mut self, cx: &mut Cx<'_>) {
        let Some(restart) = &self.restart else { return };
        let late = cx.now.since(restart.since) >= cx.shared.lease();
        let is_logged = restart.is_logged;
        let call_is_slow = cx.now.since(restart.since) > cx.shared.config.call_timeout;
        if !matches!(self.role, Role::Master(_)) {
            self.restart = None;
            return;
        }

        let reason = if let Some(reason) = self.reason_to_leave(cx.shared) {
            reason
        } else if self.is_reservation_confirmed(cx.shared) && !self.ownership.is_claiming() {
            if !is_logged {
                let (node, left) = (cx.shared.config.me, cx.shared.config.restart_grace);
                let kind = EventKind::PlaceKept { node, left };
                cx.event(Event::group(self.id, self.term(), kind));
            }
            if let Some(restart) = &mut self.restart {
                restart.is_logged = true;
            }
            return;
        } else if self.ownership.is_claiming() && !self.ownership.is_calling() {
            "not all of its VIPs are claimed"
        } else if call_is_slow && self.ownership.is_calling() {
            // The daemon will exit before its cloud API call ends. Resign, so that a standby can finish moving the VIP.
            self.restart = None;
            self.hold_refused(cx, "a VIP is still being moved");
            return self.resign(cx, None, Cause::Resigned);
        } else if !late || self.ownership.is_calling() {
            return;
        } else {
            "a majority of voters did not respond in time"
        };

        self.restart = None;
        self.hold_refused(cx, reason);
        self.hand_over_to_best(cx);
    }

    /// Whether a quorum, counting this node, has confirmed that it keeps the master role for this node.
    #[fault(HoldUnanswered if self.restart.is_some() = true)]
    fn is_reservation_confirmed(&self, shared: &Shared) -> bool {
        let Some(restart) = &self.restart else { return false };
        let confirms = |voter: NodeId| {
            voter == shared.config.me || restart.confirmed_by.get(voter.index()) == Some(&true)
        };
        shared.electorate.is_majority(confirms, false)
    }

    /// Whether this master may exit for a restart. A quorum must have reserved its role. The other reachable voters get
    /// one heartbeat interval to do so, because the restarted daemon cannot vote for itself at first.
    #[fault(HoldUnanswered: all = true)]
    pub(crate) fn may_exit_for_restart(&self, shared: &Shared) -> bool {
        let Some(restart) = &self.restart else { return false };
        let answered = |peer: NodeId| {
            restart.confirmed_by.get(peer.index()) == Some(&true)
                || !shared.is_reachable(shared.now, peer)
        };
        let all = shared.config.peers().all(answered);
        // A reload may have changed the voters since they reserved the master role.
        restart.is_logged
            && self.is_reservation_confirmed(shared)
            && (all || shared.now.since(restart.since) >= shared.interval())
    }

    /// Gives up the master role reserved for this node if it has restarted but cannot become master. Otherwise its
    /// peers would wait until the reservation expires.
    #[fault(PlaceKeptForUnfit = ())]
    pub(crate) fn cancel_own_reservation(&mut self, cx: &mut Cx<'_>) {
        let me = cx.shared.config.me;
        let Some(reserved_role) =
            self.active_reservation(cx.now).filter(|reserved_role| reserved_role.node == me)
        else {
            return;
        };

        let barred = match cx.shared.standing {
            Standing::Quarantined | Standing::Maintenance => true,
            Standing::Joining => false, // Eligibility is not known yet.
            Standing::Probation | Standing::Ready => {
                // If this node's configuration differs, the voters reject it while an in-sync standby is reachable.
                self.eligible_from(cx.shared).is_none_or(|(from, _)| from > cx.now)
                    || !cx.shared.is_healthy(self.id)
                    || cx.shared.effective_priority(self.id).is_none()
            }
        };
        let is_master = matches!(self.role, Role::Master(_));
        if !barred || is_master {
            return;
        }

        let cause = Cause::Resigned;
        self.voter.resign(me, cx.shared.boot, reserved_role.term);
        self.on_resignation(cx, me, None, cause);
        let kind = WithdrawalKind::Resign { successor: None, cause };
        self.queue_withdrawal(cx, Withdrawal { group: self.id, term: reserved_role.term, kind });
    }

    /// Forces a switchover to this node while the master role is reserved for a restarting peer. All voters then treat
    /// that peer as having resigned.
    pub(crate) fn override_reservation(
        &mut self,
        cx: &mut Cx<'_>,
        reserved_role: ReservedRole,
        answer_to: ReplyTarget,
    ) {
        let me = cx.shared.config.me;
        if !self.can_start_election(cx.shared) || self.handover.is_some() {
            reply(cx, answer_to, Err(Refusal::NoSuccessor));
            return;
        }
        let cause = Cause::Switchover;
        self.voter.resign(me, cx.shared.boot, reserved_role.term);
        self.on_resignation(cx, reserved_role.node, Some(me), cause);
        let kind = WithdrawalKind::Resign { successor: Some(me), cause };
        self.queue_withdrawal(cx, Withdrawal { group: self.id, term: reserved_role.term, kind });
        self.handover = Some(Handover::to_this_node(cx, self.id, answer_to));
    }

    /// The next timeout of a restarting master that is waiting for the voters to reserve its role.
    pub(crate) fn restart_deadline(&self, shared: &Shared) -> Timestamp {
        let Some(restart) = &self.restart else { return Timestamp::NEVER };
        let ahead = |wait: Duration| Some(restart.since + wait).filter(|at| *at > shared.now);
        ahead(shared.interval()).or(ahead(shared.lease())).unwrap_or(Timestamp::NEVER)
    }
}
