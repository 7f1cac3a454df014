//! Connects the consistency check to the elections of the first group, whose master sets the reference configuration
//! (rule: reference).

use vipward_faults::fault;

use super::Node;
use crate::cluster::consistency::{ConfigClass, FirstGroup};
use crate::cluster::shared::Cx;
use crate::election::group::Role;
use crate::protocol::output::Output;
use crate::protocol::reference::{Admission, Reference};
use crate::protocol::types::{NodeId, Term, Timestamp};

impl Node {
    /// The reachable master of the first group, whose configuration becomes the reference configuration.
    pub(super) fn first_master(&self) -> Option<NodeId> {
        self.groups.first()?.current_master(&self.shared, self.shared.now)
    }

    /// Gives the consistency check the state of the elections.
    pub(super) fn follow_master_configuration(&mut self) {
        let first = self.groups.first().map(|group| FirstGroup {
            id: group.id,
            master: self.first_master(),
            term: group.term(),
            won: group.won,
        });
        let has_clients = self
            .groups
            .iter()
            .any(|group| matches!(group.role, Role::Master(_) | Role::Holding(_)));
        self.shared.follow_master(first, has_clients);
    }

    /// Makes the first group's master step down if the reference configuration was set in a higher term than its own.
    /// Only an elected master sets the reference configuration, so that term proves a later election.
    pub(super) fn apply_reference_term(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if let Some(reference) = self.shared.consistency.reference()
            && let Some(group) = self.groups.first_mut()
        {
            let mut cx = Cx { now, shared: &mut self.shared, out };
            group.voter.seen = group.voter.seen.max(reference.version.term);
            if matches!(group.role, Role::Master(_)) {
                group.learn_elected_term(&mut cx, reference.version.term);
            }
        }
    }

    /// Sets the reference configuration if this node is master of the first group. Its lease was checked
    /// at the start of this step.
    pub(super) fn update_reference(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let term = self.term_of_reference();
        Cx { now, shared: &mut self.shared, out }.update_reference(term);
    }

    /// Adopts a reported reference configuration and overrides of the consistency check, if they are
    /// newer than this node's.
    pub(super) fn learn_reference(
        &mut self,
        now: Timestamp,
        reference: Option<Reference>,
        admissions: &[Admission],
        out: &mut Vec<Output>,
    ) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        if let Some(reference) = reference {
            let elected = self.groups.first().and_then(|group| group.elected);
            let setter = elected.filter(|elected| elected.term == reference.version.term);
            cx.learn_reference(reference, setter.map(|elected| elected.node));
        }
        for admission in admissions {
            cx.learn_admission(*admission);
        }
    }

    /// This node's term as master of the first group, which sets the reference configuration; `None` if
    /// it is not that master.
    #[fault(ReferenceWithoutLease = match &self.groups.first()?.role {
        Role::Master(mastership) => Some(mastership.term),
        Role::Holding(holding) => Some(holding.term),
        Role::None | Role::Backup => None,
    })]
    pub(super) fn term_of_reference(&self) -> Option<Term> {
        match &self.groups.first()?.role {
            Role::Master(mastership) => Some(mastership.term),
            Role::None | Role::Backup | Role::Holding(_) => None,
        }
    }

    /// A reachable peer that is in sync or has the reference configuration, preferably a master.
    pub(super) fn reference_holder(&self) -> Option<NodeId> {
        self.shared.consistency.reference()?;
        let has = |node: &NodeId| self.shared.class_of(*node).is_some_and(ConfigClass::is_current);
        let masters = self
            .groups
            .iter()
            .filter_map(|group| group.current_master(&self.shared, self.shared.now));
        let me = self.shared.config.me;
        masters.chain(self.shared.other_balancers()).find(|node| *node != me && has(node))
    }
}
