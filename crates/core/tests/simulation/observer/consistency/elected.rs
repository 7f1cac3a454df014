//! Checks each election against invariant I5 (configuration consistency), using the messages that each voter had
//! received.

use vipward_core::{AddressKind, Answer, Digest, NodeId, Reference, Standing, VoteRequest};

use crate::clock::Moment;
use crate::observer::consistency::{CandidacyFacts, Grant, Handover, PeerReport};
use crate::observer::{Asked, Election, Observer, letter, nanos};
use crate::plan::{MACHINES, VOTER_SLOTS};

impl Observer {
    /// Records the reference configuration, granted vote or accepted switchover in a node's reply.
    pub(in crate::observer) fn consistency_answers(
        &mut self,
        voter: usize,
        at: Moment,
        asked: &Asked,
        answer: &Answer,
    ) {
        match answer {
            Answer::Heartbeat(answer) => {
                self.record_reference(voter, at, answer.reference, true);
                self.record_admissions(voter, &answer.admissions);
            }
            Answer::Vote(answer) if answer.vote == vipward_core::Vote::Granted => {
                let (group, term) = (answer.group.index(), answer.term.0);
                let to = asked.asker;
                let candidacy =
                    self.consistency.candidacies[to][group].as_ref().filter(|it| it.term == term);
                if let Some(candidacy) = candidacy {
                    let reference = self.incarnations[voter]
                        .eligibility
                        .sent_reference
                        .max(candidacy.reference);
                    self.consistency.grants.push(Grant { voter, to, group, term, reference });
                }
            }
            Answer::Operator(answer) => {
                let standing = self.incarnations[voter].eligibility.standing;
                let accepted = answer.result == Ok(vipward_core::Done::Accepted);
                if accepted {
                    self.consistency.accepted[voter] = at.real;
                }
                if accepted && standing != Standing::Ready {
                    let who = letter(voter);
                    self.violate("I5", || format!("{who} accepts a handover as {standing:?}"));
                }
            }
            Answer::Vote(_) | Answer::WithdrawalAck { .. } => {}
        }
    }

    /// Records a new candidacy. `own` is whether the candidate may vote for itself.
    pub(in crate::observer) fn consistency_candidacy(
        &mut self,
        node: usize,
        at: Moment,
        request: &VoteRequest,
        own: bool,
    ) {
        let (group, term) = (request.group.index(), request.term.0);
        self.record_reference(node, at, request.reference, true);
        // The node may have won the first group in this step, and not have sent a heartbeat yet.
        self.note_service(node, request.reference);

        let eligibility = &self.incarnations[node].eligibility;
        if eligibility.configured.map(|configured| configured.0) != Some(request.digest) {
            let (who, configured) = (letter(node), eligibility.configured);
            return self
                .violate("I5", || format!("{who} names another digest than {configured:?}"));
        }

        let force = self.in_force();
        let admitted = self.is_admitted(node, request.digest, request.reference);
        let masterships = self.incarnations[node].masterships.iter().flatten();
        let is_master =
            masterships.into_iter().any(|m| m.ends(self.incarnations[node].lists) > at.local);
        let mut kinds = self.incarnations[node].config.groups[group].addresses.iter();
        let can_claim = request.rank.preflight_ok
            && eligibility.standing.is_eligible()
            && kinds.any(|kind| *kind != AddressKind::Announced);
        let mut candidacy = CandidacyFacts {
            can_claim,
            term,
            digest: request.digest,
            standing: eligibility.standing,
            reference: request.reference,
            force,
            serves: eligibility.passed || is_master || admitted,
            has_master_contents: self.has_master_contents(node, request.reference),
            is_emergency_successor: self.consistency.emergency_successor[group] == Some(node),
            granted: [false; VOTER_SLOTS],
            better: [None; MACHINES],
            cold: [false; MACHINES],
        };

        if own {
            candidacy.better[node] =
                self.reachable_better_node(node, node, group, &candidacy, request.reference);
        }
        candidacy.cold[node] = self.is_cold_start(node, node, request.digest);
        self.consistency.candidacies[node][group] = Some(candidacy);
    }

    /// Evaluates the votes granted in this step, once all of the voter's outputs are known.
    pub(in crate::observer) fn check_grants(&mut self) {
        while let Some(Grant { voter, to, group, term, reference }) = self.consistency.grants.pop()
        {
            let candidacy = self.consistency.candidacies[to][group].as_ref();
            // A later copy of the request gets the same reply, whatever the voter has learned since.
            let candidacy = candidacy.filter(|it| it.term == term && !it.granted[voter]);
            let Some(candidacy) = candidacy else { continue };
            let better = self.reachable_better_node(voter, to, group, candidacy, reference);
            let cold = self.is_cold_start(voter, to, candidacy.digest);
            if let Some(candidacy) = &mut self.consistency.candidacies[to][group] {
                candidacy.granted[voter] = true;
                candidacy.better[voter] = better;
                candidacy.cold[voter] = cold;
            }
        }
    }

    /// Finds a load balancer that `voter` should have preferred to `candidate`. It must be reachable, be electable, and
    /// have the reference configuration.
    ///
    /// EXEMPTION: I5. The simulation does not check that a successor named by a failing or interrupted master is the
    /// best one. Reason: The rule tests check the master's choice (rule: drift in service).
    ///
    /// EXEMPTION: I5. During a membership change, a voter need not prefer a node in sync that lacks a quorum of the
    /// voter lists that it last reported. Reason: As far as the voter knows, that node cannot be elected, so waiting
    /// for it would violate I10 (rule: drift in service).
    ///
    /// EXEMPTION: I5. Suppose that lb-a has the reference configuration and lb-b has drifted from it. lb-b may still be
    /// elected in three cases: lb-a has no quorum; lb-a is still being added to the cluster; or only lb-b passes its
    /// preflight. Reason: Either lb-a cannot be elected, or its claims are expected to fail. Waiting for lb-a would
    /// violate the availability guarantee (I10).
    fn reachable_better_node(
        &self,
        voter: usize,
        candidate: usize,
        group: usize,
        candidacy: &CandidacyFacts,
        reference: Option<Reference>,
    ) -> Option<usize> {
        let own = candidacy.digest;
        let Reference { digest, .. } = reference?;
        if candidacy.is_emergency_successor || self.is_admitted(candidate, own, reference) {
            return None;
        }

        let incarnation = &self.incarnations[voter];
        let received_reference =
            incarnation.eligibility.received_reference.is_none_or(|known| known.digest == digest);
        if digest == own || !received_reference {
            // Report no better node: either the candidate has the reference configuration, or the checker cannot tell
            // which reference configuration the voter used.
            return None;
        }

        let fit = |node: usize, reported: Option<PeerReport>| {
            // During a membership change, the node may need more votes than the voter's lists require.
            let reported_lists = incarnation.eligibility.views[node].lists.map(|(lists, _)| lists);
            let lists = [incarnation.lists_before, incarnation.lists];
            reported.is_some_and(|reported| {
                reported.serves(digest, group)
                    && (reported.preflight_ok || !candidacy.can_claim)
                    && lists
                        .iter()
                        .chain(&reported_lists)
                        .all(|lists| lists.can_elect(node, &reported.hears))
            })
        };

        // The voter's own eligibility may have changed in this step, before or after its vote.
        let reported = [incarnation.eligibility.reported_before, incarnation.eligibility.reported];
        let itself = voter != candidate
            && reported.into_iter().all(|reported| fit(voter, reported))
            && incarnation.config.groups[group].priorities[voter].is_some();
        if itself {
            return Some(voter);
        }

        let now = self.now[voter];
        let time_limit = nanos(incarnation.config.timing.lease());
        let seen = |other: &usize| {
            let view = &incarnation.eligibility.views[*other];
            let is = &self.incarnations[*other];
            ![voter, candidate].contains(other)
                && incarnation.config.is_member(NodeId(*other as u8))
                && is.alive
                && !self.appears_crashed(*other, voter)
                && (view.incarnation, view.answered) == (is.number, is.number)
                && now <= view.at + time_limit
                && fit(*other, view.reported)
        };
        (0..self.voters).find(seen)
    }

    /// Whether every load balancer has the candidate's configuration hash `digest`, as far as `voter` knows
    /// (rule: cold start).
    pub(super) fn is_cold_start(&self, voter: usize, candidate: usize, digest: Digest) -> bool {
        let incarnation = &self.incarnations[voter];
        let own = |node: usize| {
            node != voter
                || incarnation
                    .eligibility
                    .configured
                    .is_some_and(|configured| configured.0 == digest)
        };
        let configured = |node: usize| {
            let reported = incarnation.eligibility.views[node].reported;
            node == voter || reported.is_some_and(|reported| reported.digest == digest)
        };
        (0..self.voters)
            .filter(|node| self.is_balancer(*node) && *node != candidate)
            .filter(|node| incarnation.config.is_member(NodeId(*node as u8)))
            .all(|node| own(node) && configured(node))
    }

    /// Checks invariant I5 (configuration consistency) for a node that `voters` have elected.
    pub(in crate::observer) fn check_consistency(
        &mut self,
        node: usize,
        group: usize,
        election: Election,
        voters: [bool; VOTER_SLOTS],
    ) {
        self.incarnations[node].eligibility.last_master_term[group] = election.term;
        let handover = self.consistency.handover[group].take();
        let candidacy = self.consistency.candidacies[node][group].take();
        let Some(candidacy) = candidacy.filter(|candidacy| candidacy.term == election.term) else {
            return;
        };
        if let Err(why) = self.may_lead(node, &candidacy, handover, voters) {
            let (who, term) = (letter(node), election.term);
            let CandidacyFacts { digest, standing, force, .. } = candidacy;
            self.violate("I5", || {
                let has = digest.0[0];
                let force = force.map(|it| (it.version.term.0, it.version.count, it.digest.0[0]));
                format!(
                    "{who} leads group {group} in term {term} as {standing:?} with {has:x}, {why}; \
                     in force is {force:x?}"
                )
            });
        }
    }

    pub(super) fn may_lead(
        &self,
        node: usize,
        candidacy: &CandidacyFacts,
        handover: Option<Handover>,
        voters: [bool; VOTER_SLOTS],
    ) -> Result<(), String> {
        let incarnation = &self.incarnations[node];
        let last_resort = incarnation.config.last_resort;
        match candidacy.standing {
            Standing::Joining | Standing::Maintenance => return Err("which never leads".into()),
            Standing::Quarantined if !last_resort => return Err("and there is no resort".into()),
            Standing::Quarantined | Standing::Probation | Standing::Ready => {}
        }

        let Some(force) = candidacy.force else { return Ok(()) };
        let newer = candidacy.reference.filter(|reference| *reference > force);
        let equal = candidacy.digest == force.digest
            || candidacy.has_master_contents
            || newer.is_some_and(|reference| reference.digest == candidacy.digest);
        if candidacy.standing.is_eligible()
            && (equal || self.is_admitted(node, candidacy.digest, candidacy.force))
        {
            return Ok(());
        }
        let mut granted = (0..self.voters).filter(|voter| voters[*voter]);
        if granted.clone().all(|voter| candidacy.cold[voter]) {
            return Ok(());
        }

        let forced = self.consistency.forced.iter().any(|to| to.is_none_or(|to| to == node));
        let unforced = handover.filter(|handover| {
            // A switchover to a node with a different configuration is a violation only if it was not forced, and no
            // configuration has changed since it began.
            handover.to == node
                && !forced
                && self
                    .incarnations
                    .iter()
                    .all(|incarnation| incarnation.changed_at() < handover.at)
                && handover.references == self.consistency.references.len()
        });
        if unforced.is_some() {
            return Err("by a handover that nobody forced".into());
        }

        if candidacy.standing.is_eligible() && !candidacy.serves {
            return Err("and has not passed the consistency check".into());
        }
        match granted.find_map(|voter| Some((voter, candidacy.better[voter]?))) {
            Some((voter, better)) => {
                Err(format!("though {} hears {}", letter(voter), letter(better)))
            }
            None => Ok(()),
        }
    }

    /// Whether an operator admitted `node` with the configuration `digest`, and the reference configuration has not
    /// changed since.
    ///
    /// EXEMPTION: I5. After a daemon restarts, a voter may have heartbeats from both the old and the new process.
    /// `vipward admit` may then accept the configuration of either process. See the rule "two incarnations".
    pub(super) fn is_admitted(
        &self,
        node: usize,
        digest: Digest,
        force: Option<Reference>,
    ) -> bool {
        self.consistency.admissions.iter().any(|admission| {
            let void = force.is_some_and(|force| {
                force.version > admission.version && force.digest != admission.over
            });
            (admission.node.index(), admission.digest) == (node, digest) && !void
        })
    }
}
