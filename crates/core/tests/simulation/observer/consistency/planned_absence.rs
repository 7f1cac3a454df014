//! Checks that only maintenance or a clean stop lets a node rejoin with a change of its own (rule: planned absence).

use vipward_core::{Digest, PersistentState, PlannedAbsence, Reference, Standing};

use crate::observer::{Observer, letter};

impl Observer {
    fn contents(&self, node: usize) -> Option<Digest> {
        let eligibility = &self.incarnations[node].eligibility;
        eligibility.contents.or(eligibility.configured.map(|(digest, _)| digest))
    }

    fn is_stopping(&self, node: usize) -> bool {
        self.incarnations[node].time_limit.is_some()
    }

    pub(super) fn note_contents(&mut self, node: usize) {
        let contents = self.contents(node);
        let past = &mut self.consistency.past_contents[node];
        past.extend(contents.filter(|contents| !past.contains(contents)));

        if self.standing(node) == Standing::Maintenance && self.returns_as_planned(node) {
            self.incarnations[node].eligibility.planned = Some(PlannedAbsence::Maintenance);
        }
    }

    /// Begins or ends a planned absence when the eligibility state changes.
    pub(super) fn note_absence(&mut self, node: usize, from: Standing, to: Standing) {
        let stop = self.contents(node).filter(|_| self.is_stopping(node));
        let planned = &mut self.incarnations[node].eligibility.planned;
        *planned = match to {
            Standing::Ready | Standing::Probation | Standing::Quarantined => None,
            Standing::Maintenance if from.is_eligible() => Some(PlannedAbsence::Maintenance),
            Standing::Joining if from.is_eligible() => {
                stop.map(|contents| PlannedAbsence::Stop { contents })
            }
            Standing::Maintenance | Standing::Joining => *planned,
        };
        self.note_contents(node);
    }

    pub(super) fn returns_as_planned(&self, node: usize) -> bool {
        self.incarnations[node].eligibility.planned.is_some_and(|absence| match absence {
            PlannedAbsence::Maintenance => true,
            PlannedAbsence::Stop { contents } => Some(contents) == self.contents(node),
        })
    }

    /// Records the files that a stopping master of the first group cannot miss, because they already exist.
    pub(super) fn note_stop(&mut self, node: usize) {
        if self.incarnations[node].masterships[0].is_some() {
            self.consistency.handed_over[node] = self.consistency.past_contents.concat();
        }
    }

    /// Whether the node has had, or has handed over to, the files that a master had at reference version `oldest` or
    /// later.
    ///
    /// EXEMPTION: I5. After a planned absence, the simulation accepts a node that has ever had the files of the master,
    /// even if that master has returned to them by a rollback. The same applies to files that any node had had when this
    /// one last stopped as master. Reason: The rule tests `config_sequences` and `upkeep` judge
    /// rollbacks (rule: missed change).
    pub(super) fn may_be_ahead(&self, node: usize, oldest: Option<Reference>) -> bool {
        let past = [&self.consistency.past_contents[node], &self.consistency.handed_over[node]];
        let mut masters = self.consistency.of_masters.iter();
        masters.any(|master| {
            Some(master.reference) >= oldest
                && past.iter().any(|versions| versions.contains(&master.contents))
        })
    }

    /// The next process trusts the stored record, so it must be true.
    pub(super) fn check_stored_absence(&mut self, node: usize, durable: &PersistentState) {
        let (standing, planned) =
            (self.standing(node), self.incarnations[node].eligibility.planned);
        let is_true = match durable.history.absence {
            None => true,
            Some(PlannedAbsence::Maintenance) => {
                standing == Standing::Maintenance && planned == durable.history.absence
            }
            Some(PlannedAbsence::Stop { .. }) => {
                self.is_stopping(node) && (standing.is_eligible() || planned.is_some())
            }
        };

        if !is_true {
            self.violate("I5", || {
                format!("{} stores a planned absence as {standing:?}", letter(node))
            });
        }
    }
}
