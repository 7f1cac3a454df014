//! Learns the reference configuration and the election terms from the storage arbiter's records.

use super::Node;
use crate::cluster::shared::Cx;
use crate::cluster::state_file::RESERVED_TERMS;
use crate::protocol::arbiter::ArbiterOutcome;
use crate::protocol::output::Output;
use crate::protocol::types::{CallId, Term, Timestamp};

/// How many election terms may have been used since the arbiter's record was last written.
const MAX_UNRECORDED_TERMS: u64 = 1_000 * RESERVED_TERMS;

impl Node {
    /// Handles the result of a request to the arbiter's storage, and learns the reference configuration
    /// from the record.
    pub(super) fn on_arbiter_finished(
        &mut self,
        now: Timestamp,
        call: CallId,
        outcome: ArbiterOutcome,
        out: &mut Vec<Output>,
    ) {
        let Some(group) = self.groups.iter_mut().find(|group| group.record.awaits(call)) else {
            return;
        };
        group.on_arbiter_finished(&mut Cx { now, shared: &mut self.shared, out }, call, outcome);
        let reference = group.record.content().and_then(|record| record.reference);
        self.learn_reference(now, reference, &[], out);
    }

    /// Recovers the election terms from the arbiter, if this node has lost its state and no peer is reachable. Peers
    /// may have used higher terms without writing to the arbiter, so [`MAX_UNRECORDED_TERMS`] is added as a margin.
    pub(super) fn learn_terms_from_arbiter(&mut self) {
        if self.shared.terms_lost.is_none()
            || !self.shared.has_arbiter_answered_since(self.shared.started)
        {
            return;
        }
        self.shared.terms_lost = None;
        for group in self.groups.iter_mut().chain(&mut self.idle) {
            group.voter.seen = Term(group.voter.seen.0.saturating_add(MAX_UNRECORDED_TERMS));
        }
    }
}
