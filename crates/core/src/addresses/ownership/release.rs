//! Speeds up the move of an address that takes two quick cloud API calls: a release, then a claim
//! (`AddressKind::is_released_by_node`). Reading the address's owner may fail or return a stale result.
//!
//! The owner is therefore inferred from the results of the two calls. That is safe because a release affects only the
//! holder that it names, and a claim succeeds only if the address is free.

use std::time::Duration;

use super::Address;
use super::reader::Reader;
use crate::protocol::call::{CallOutcome, CallReply};
use crate::protocol::config::Config;
use crate::protocol::output::{Condition, Operation};
use crate::protocol::types::{AddressId, AssociationId, GroupId, Holder, NodeId, Timestamp};

/// How long a claim waits for an unanswered cloud API read before it proceeds without knowing the owner.
const MAX_READ_WAIT: Duration = Duration::from_secs(1);
/// How long after unassigning a VIP from its old owner the cloud may still refuse to assign it to this node.
const PROPAGATION_PERIOD: Duration = Duration::from_secs(5);
/// The first and the longest pause between claim attempts while an acknowledged release is still propagating.
const RETRY_INTERVAL: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(1));

/// The results of the release (unassign) calls made during the current attempt to claim an address.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Releases {
    /// The machines from which this node has tried to unassign the address, whether the cloud accepted or refused the
    /// call.
    tried: Vec<Holder>,
    /// When the cloud last acknowledged a call that unassigns the address.
    acknowledged_at: Option<Timestamp>,
}

/// A refusal by the cloud API that is a normal part of moving an address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ExpectedRefusal {
    /// The release was refused, probably because the machine that it named no longer has the address.
    NotThere,
    /// The cloud refused to assign the VIP, perhaps because unassigning it has not taken effect yet. The call is
    /// retried at this time (rule: release propagation).
    TooEarly(Timestamp),
}

impl Releases {
    /// Whether a release from `holder` was already tried. A cloud API read that still shows that holder may be stale,
    /// so the claim is tried before another release.
    pub(super) fn was_tried(&self, holder: &Holder) -> bool {
        self.tried.contains(holder)
    }
}

impl Address {
    /// When a claim stops waiting for the cloud to report the current owner (rule: release without a read).
    pub(super) fn waits_for_read_until(&self, reader: &Reader) -> Timestamp {
        if !self.kind.is_released_by_node() {
            return Timestamp::NEVER;
        }
        if reader.failures > 0 {
            return Timestamp::default();
        }
        // Keep waiting for a slow cloud API read if a claim has already failed, or if this node appears to be the
        // owner. Only a read can find an owner outside the group, and another release or claim would invalidate that
        // read.
        let can_skip = self.failures == 0 && self.observed.is_none();
        let pending = reader.pending.filter(|_| can_skip);
        pending.map_or(Timestamp::NEVER, |(_, began)| began + MAX_READ_WAIT)
    }

    /// The next cloud API call when the owner cannot be read: a release from the last known holder, then from each
    /// other node that can own the group, then the claim.
    pub(super) fn operation_without_read(
        &self,
        config: &Config,
        group: GroupId,
        address: AddressId,
    ) -> Operation {
        let kind = self.kind;
        let is_untried = |node: &NodeId| {
            config.priority(group, *node).is_some()
                && !self.releases.was_tried(&Holder::Node(*node))
        };
        let is_unlikely = |node: &NodeId| self.last_holder != Some(Holder::Node(*node));
        match config.peers().filter(is_untried).min_by_key(is_unlikely) {
            Some(node) => Operation::Release { kind, address, held: AssociationId::on_node(node) },
            None => Operation::Claim { kind, address, only: Condition::Free },
        }
    }

    /// Records the outcome of a mutating call, and returns whether it is an expected refusal.
    pub(super) fn record_release_step(
        &mut self,
        now: Timestamp,
        operation: &Operation,
        outcome: &CallOutcome,
    ) -> Option<ExpectedRefusal> {
        let refused = matches!(outcome, CallOutcome::Refused { .. });
        let answered = refused || matches!(outcome, CallOutcome::Ok(_));
        if !(answered && self.kind.is_released_by_node()) {
            return None;
        }

        // Every move briefly leaves the address unassigned. Remember that state, to recognize it in a stale API read.
        self.remember(None);

        if let Operation::Release { held, .. } = operation {
            if *outcome == CallOutcome::Ok(CallReply::Disassociated) {
                self.releases.acknowledged_at = Some(now);
            }
            let observed = self.observed.as_ref().and_then(|(it, _)| it.as_ref());
            let observed = observed.map(|it| it.holder.clone());
            self.releases.tried.push(held.node().map(Holder::Node).or(observed)?);
            return refused.then_some(ExpectedRefusal::NotThere);
        }

        let elapsed = self.releases.acknowledged_at.map(|at| now.since(at));
        if let Some(elapsed) = elapsed.filter(|it| refused && *it < PROPAGATION_PERIOD) {
            let pause = elapsed.clamp(RETRY_INTERVAL.0, RETRY_INTERVAL.1);
            return Some(ExpectedRefusal::TooEarly(now + pause));
        }

        // The attempt to claim the address has ended. If it failed, the next attempt repeats the release calls.
        self.releases = Releases::default();
        None
    }
}
