//! Tracks the configuration digests, reference configurations and manual overrides that each node sends and receives.

use vipward_core::{
    Admission, Answer, BootId, Digest, Heartbeat, NodeId, PersistentState, Reference,
};

use crate::clock::Moment;
use crate::observer::consistency::{PeerReport, View};
use crate::observer::lists::Lists;
use crate::observer::{Incarnation, Observer, letter};

/// The bit of a peer's run in [`View::answered_runs`].
fn run_bit(incarnation: u32) -> u128 {
    1 << (incarnation % u128::BITS)
}

impl Observer {
    pub(super) fn record_digest(&mut self, node: usize, at: Moment, configured: (Digest, bool)) {
        let eligibility = &mut self.incarnations[node].eligibility;
        eligibility.configured = Some(configured);
        eligibility.configured_at = at.real;
        self.update_rejoin_passed(node);
    }

    pub(super) fn incarnation_of(&self, node: usize, boot: BootId) -> u32 {
        let place = self.consistency.boots[node].iter().position(|known| *known == boot);
        place.map_or(0, |place| place as u32 + 1)
    }

    pub(super) fn view(
        &mut self,
        node: usize,
        at: Moment,
        from: usize,
        boot: BootId,
        beat: &Heartbeat,
    ) {
        if !self.incarnations[node].config.is_member(NodeId(from as u8)) {
            return; // The core ignores senders that are not cluster members.
        }
        let incarnation = self.incarnation_of(from, boot);
        let view = &mut self.incarnations[node].eligibility.views[from];
        let later =
            |(of, send, _): (u32, u64, PeerReport)| of == incarnation && beat.send.0 <= send;
        let stale =
            view.boot == Some(boot) && beat.send.0 <= view.send || view.newest.is_some_and(later);
        let replaced = incarnation < view.answered;
        let reported = PeerReport::of(beat);
        if replaced && view.answered_runs & run_bit(incarnation) == 0 {
            view.unconfirmed_digest = Some(reported.digest);
        }
        if stale || replaced {
            return; // The heartbeat is a duplicate, is out of order, or predates the sender's restart.
        }

        view.unconfirmed_digest = None;
        let newest = view.newest.filter(|(of, ..)| *of > incarnation).or(Some((
            incarnation,
            beat.send.0,
            reported,
        )));
        let (boot, reported) = (Some(boot), Some(reported));
        *view =
            View { boot, send: beat.send.0, incarnation, at: at.local, reported, newest, ..*view };
    }

    pub(super) fn consistency_answered(
        &mut self,
        node: usize,
        from: usize,
        boot: BootId,
        answer: &Answer,
    ) {
        let incarnation = self.incarnation_of(from, boot);
        let asked = self.incarnations[node].sent(answer.send().0).map(|sent| sent.at.local);
        let Incarnation { config, eligibility, .. } = &mut self.incarnations[node];
        let view = &mut eligibility.views[from];
        view.answered = view.answered.max(incarnation);
        view.answered_runs |= run_bit(incarnation);
        if view.incarnation < view.answered
            && let Some((of, _, reported)) = view.newest.filter(|(of, ..)| *of == view.answered)
        {
            // A newer process of the peer has replied, so discard the heartbeat of the older, dead one.
            (view.incarnation, view.reported) = (of, Some(reported));
        }
        if let Answer::Heartbeat(answer) = answer {
            if view.lists.is_none_or(|(_, send)| send < answer.send.0) {
                view.lists = Some((Lists::of(config, Some(&answer.membership)), answer.send.0));
            }
            eligibility.answered[from] = eligibility.answered[from].max(asked);
            eligibility.received_reference = eligibility.received_reference.max(answer.reference);
        }
    }

    /// Records that a node sends or stores a reference configuration. The first node to do so counts as its author.
    pub(super) fn record_reference(
        &mut self,
        node: usize,
        at: Moment,
        reference: Option<Reference>,
        reported: bool,
    ) {
        let Some(reference) = reference else { return };
        let known = self.consistency.references.iter().find(|it| it.version == reference.version);
        if known.is_some_and(|known| known.digest != reference.digest) && self.terms_preserved {
            let who = letter(node);
            self.violate("I5", || format!("{who} knows another reference as {reference:?}"));
        }
        if !self.consistency.references.contains(&reference) {
            self.check_new_reference(node, at, reference);
            if self.consistency.references.is_empty() {
                self.consistency.first_at = at.real;
            }
            self.consistency.references.push(reference);
            for node in 0..self.voters {
                self.update_rejoin_passed(node);
            }
        }
        let eligibility = &mut self.incarnations[node].eligibility;
        eligibility.received_reference = eligibility.received_reference.max(Some(reference));
        if reported {
            eligibility.sent_reference = eligibility.sent_reference.max(Some(reference));
        }
    }

    /// Checks a new version of the reference configuration. Its author must be the first group's master, with a valid
    /// lease. Its digest must be unchanged, or match that master's loaded configuration.
    pub(super) fn check_new_reference(&mut self, node: usize, at: Moment, reference: Reference) {
        let incarnation = &self.incarnations[node];
        let is_master = incarnation.masterships[0].as_ref().is_some_and(|m| {
            m.term == reference.version.term.0 && m.ends(incarnation.lists) > at.local
        });
        let applied = incarnation.eligibility.configured.is_some_and(|(digest, is_applied)| {
            let loaded = if is_applied { Some(digest) } else { self.consistency.loads[node].files };
            loaded == Some(reference.digest) && incarnation.eligibility.in_service == Some(digest)
        });
        // The previous reference configuration may be the newest that the node received or the newest that it sent.
        // They can differ, because the node ignores messages from non-members.
        let mut known =
            [incarnation.eligibility.received_reference, incarnation.eligibility.sent_reference]
                .into_iter()
                .flatten();
        let former = known.any(|known| known.digest == reference.digest);
        let who = letter(node);
        if !is_master {
            self.violate("I5", || format!("{who} sets {reference:?}, and does not lead"));
        } else if !applied && !former {
            let configured = incarnation.eligibility.configured;
            self.violate("I5", || format!("{who} sets {reference:?}, and has {configured:?}"));
        }
    }

    pub(super) fn record_admissions(&mut self, node: usize, admissions: &[Admission]) {
        for admission in admissions {
            if self.consistency.admissions.contains(admission) {
                continue;
            }
            let whom = admission.node.index();
            let asked = self.consistency.asked.contains(&(whom, admission.digest))
                || self.consistency.forced.iter().any(|to| to.is_none_or(|to| to == whom));
            if !asked {
                let who = letter(node);
                self.violate("I5", || format!("{who} knows of {admission:?}, which nobody asked"));
            }
            self.consistency.admissions.push(*admission);
        }
    }

    pub(in crate::observer) fn consistency_beat(
        &mut self,
        node: usize,
        at: Moment,
        beat: &Heartbeat,
    ) {
        self.incarnations[node].eligibility.reported = Some(PeerReport::of(beat));
        self.record_reference(node, at, beat.reference, true);
        self.record_admissions(node, &beat.admissions);
        self.note_service(node, beat.reference);
    }

    pub(in crate::observer) fn consistency_persists(
        &mut self,
        node: usize,
        at: Moment,
        durable: &PersistentState,
    ) {
        self.record_reference(node, at, durable.reference, false);
        self.record_admissions(node, &durable.admissions);
        self.note_service(node, durable.reference);
        self.check_stored_absence(node, durable);
    }
}
