//! Measures the stages of a failover on the new master, and reports the failover as complete or incomplete.
//!
//! Reports have these limits:
//!
//! - If a delayed API call moves a VIP to a former master, the former master reports an incomplete failover. The former
//!   master cannot report the move if the API's response is lost and the VIP moves away again before any API read shows
//!   the move.
//! - If the new master dies before it has sent its report, that report is lost. The report of the next failover names
//!   the dead node as the previous master.
//! - A former master that missed its replacement's election identifies that node from the arbiter record, or from the
//!   VIPs' owner in the cloud. It cannot report its return if neither shows the replacement, for example if the VIPs
//!   are announced and the replacement was stopped cleanly.

use std::time::Duration;

use vipward_faults::fault;

use super::{Ownership, OwnershipState};
use crate::cluster::shared::Cx;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::status::Failover;
use crate::protocol::types::{Holder, NodeId};

/// The time allowed for verifying the VIPs' new owner, on top of the longest expected time to move them. After that,
/// the failover is reported as incomplete.
const VERIFICATION_ALLOWANCE: Duration = Duration::from_secs(5);

/// A failover to this node that is not complete yet.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingFailover {
    report: Failover,
    /// Whether this node has owned any VIP since the election.
    has_moved: bool,
    /// Whether the failover has been reported as incomplete.
    is_reported: bool,
    /// Whether a different node has been elected since this failover began.
    is_abandoned: bool,
}

impl Ownership {
    /// Starts timing a failover after this node has won the election. A re-election continues an unfinished failover.
    pub(crate) fn begin_failover(&mut self, report: Failover) {
        match &mut self.failover {
            Some(pending) if !pending.is_abandoned && report.from == Some(report.to) => {
                pending.report.claim = None;
            }
            Some(_) | None => {
                self.failover = Some(PendingFailover {
                    report,
                    has_moved: false,
                    is_reported: false,
                    is_abandoned: false,
                });
            }
        }

        self.note_missed_master();
    }

    /// If this node knows of no other previous master, but a peer owns a VIP, reports the failover as one from that peer.
    #[fault(MissedMasterUnreported = ())]
    pub(super) fn note_missed_master(&mut self) {
        let Some(PendingFailover { report, .. }) = &mut self.failover else { return };
        if report.previous_term.is_none() || report.from.is_some_and(|from| from != report.to) {
            return;
        }

        for address in self.addresses.values() {
            if let OwnershipState::NotOwned(Some(Holder::Node(owner))) = address.known
                && owner != report.to
            {
                report.from = Some(owner);
            }
        }
    }

    /// Discards the pending failover without logging it.
    pub(crate) fn cancel_failover(&mut self) {
        self.failover = None;
    }

    /// Ends the pending failover because a different node was elected. It is logged as incomplete if a VIP has already
    /// moved to this node, or if a claim in progress moves one later.
    pub(crate) fn abandon_failover(&mut self, cx: &mut Cx<'_>) {
        self.report_incomplete(cx);
        let may_move = self.addresses.values().any(|it| it.calling.is_some() || it.uncertain);
        match &mut self.failover {
            Some(pending) if may_move && !pending.is_reported => pending.is_abandoned = true,
            Some(_) | None => self.failover = None,
        }
    }

    /// Reports a failover that has moved a VIP, but has not been verified in the expected time.
    pub(crate) fn report_overdue_failover(&mut self, cx: &mut Cx<'_>) {
        let Some(PendingFailover { report, .. }) = &self.failover else { return };
        let claim =
            cx.shared.config.max_claim_time(report.group).max(report.claim.unwrap_or_default());
        if cx.now.since(report.at) >= claim + VERIFICATION_ALLOWANCE {
            self.report_incomplete(cx);
            self.failover.take_if(|it| it.is_abandoned);
        }
    }

    /// The node on which the cloud last reported the VIPs. If they were split, it is a node other than `me`.
    pub(crate) fn previous_owner(&self, me: NodeId) -> Option<NodeId> {
        let owners = self.last_holders().filter_map(|holder| match holder? {
            Holder::Node(node) => Some(*node),
            Holder::Outside(_) => None,
        });
        owners.min_by_key(|node| *node == me)
    }

    /// Records how long the failover's claims took, once this node owns every VIP.
    pub(super) fn account_claim(&mut self, cx: &mut Cx<'_>) {
        let holds_all = self.holds_all();
        let Some(pending) = &mut self.failover else { return };
        pending.has_moved |=
            self.addresses.values().any(|it| matches!(it.known, OwnershipState::Owned(_)));
        if pending.is_abandoned {
            self.report_incomplete(cx);
        } else if pending.report.claim.is_none() && holds_all {
            pending.report.claim = Some(cx.now.since(pending.report.at));
            cx.shared.beat_now = true; // A former master may be waiting for the switchover to end.
            if self.addresses.is_empty() {
                self.account_verification(cx);
            }
        }
    }

    /// Completes the failover once cloud API reads have confirmed every claim.
    pub(super) fn account_verification(&mut self, cx: &mut Cx<'_>) {
        let verified = self.verified();
        let complete = self.failover.take_if(|it| verified && it.report.claim.is_some());
        if let Some(PendingFailover { mut report, .. }) = complete {
            report.verify = report.claim.map(|claim| cx.now.since(report.at + claim));
            publish(cx, report, EventKind::FailoverFinished);
        }
    }

    fn report_incomplete(&mut self, cx: &mut Cx<'_>) {
        if let Some(pending) = self.failover.as_mut().filter(|it| it.has_moved && !it.is_reported) {
            pending.is_reported = true;
            publish(cx, pending.report.clone(), EventKind::FailoverIncomplete);
        }
    }
}

fn publish(cx: &mut Cx<'_>, report: Failover, kind: fn(Failover) -> EventKind) {
    let mut event = Event::group(report.group, report.term, kind(report.clone()));
    event.cause = report.cause;
    let last = &mut cx.shared.last_failover;
    if last.as_ref().is_none_or(|last| last.group != report.group || last.at <= report.at) {
        *last = Some(report);
    }
    cx.event(event);
}
