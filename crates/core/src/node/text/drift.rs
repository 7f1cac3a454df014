//! Advice about a node whose configuration differs from the master's.

use std::sync::Arc;

use super::remedy::Remedy;
use crate::node::Node;
use crate::protocol::history::ChangedSide;
use crate::protocol::remedy::Action;
use crate::protocol::types::NodeId;

const MAX_NAMED_INPUTS: usize = 3;

/// Names the first few discovered inputs; `None` if there are none.
pub(super) fn input_list(names: &[Arc<str>]) -> Option<String> {
    let (named, others) = names.split_at(names.len().min(MAX_NAMED_INPUTS));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    (!named.is_empty()).then(|| named.join(", ") + &more)
}

impl Node {
    /// The remedy for a load balancer that is known not to be in sync.
    pub(crate) fn drift_advice(&self, node: NodeId) -> Option<String> {
        let shared = &self.shared;
        let has_drifted =
            shared.config.is_balancer(node) && shared.is_consistent(node) == Some(false);
        let remedy =
            || self.inputs_remedy(node).unwrap_or_else(|| self.correction(node, self.advise("")));
        has_drifted.then(|| remedy().to_string())
    }

    /// The remedy for a node that differs from the master only in discovered inputs, which `vipward sync` does not copy.
    fn inputs_remedy(&self, node: NodeId) -> Option<Remedy> {
        let shared = &self.shared;
        let master = self.first_master().filter(|_| shared.is_node_in_sync(node))?;
        let inputs = input_list(&shared.differing_inputs(node))?;

        let (name, master) = (shared.config.name(node), shared.config.name(master));
        Some(self.advise(format!(
            "make {inputs} equal on {name} and {master}; if the difference is intended, add an exclusion (`!`) to \
             `consistency.files` on every node"
        )))
    }

    /// The remedy for a node's configuration drift. For compared files, it begins with `vipward sync`, or with a
    /// `vipward diff` between two different nodes.
    pub(super) fn drift_remedy(&self, node: NodeId) -> Remedy {
        if let Some(remedy) = self.inputs_remedy(node) {
            return remedy;
        }

        let shared = &self.shared;
        let is_me = node == shared.config.me;

        // Compare with a peer that has the reference configuration, or else with any other load balancer.
        let other = || self.reference_holder().or_else(|| shared.other_balancers().next());
        let with = if is_me { other().unwrap_or(node) } else { node };
        // A witness has no load balancer configuration to compare, so name a node on which to run the command.
        let start = match self.reference_holder().filter(|_| shared.is_witness() && !is_me) {
            Some(holder) => self.advise_on(&[holder]),
            None => self.advise_here(""),
        };

        let diff = start.text("run ").run(Action::Diff(with));
        let manual = match self.missed_change_remedy(node) {
            Some(sync) => sync,
            None => self.correction(node, diff.text(" and ")),
        };
        let Some(master) = self.master_delaying_repair(node) else { return manual };

        let master = shared.config.name(master);
        self.advise(format!(
            "reload the load balancer on {master}, whose unloaded files delay the automatic repair; or "
        ))
        .then(manual)
    }

    /// The remedy for a node that has only missed a change that works on the master.
    fn missed_change_remedy(&self, node: NodeId) -> Option<Remedy> {
        let shared = &self.shared;
        let side = shared.changed_side(node).filter(|side| *side == ChangedSide::Master)?;
        let master =
            self.first_master().filter(|master| self.failure_only_on(*master, node).is_none())?;

        let change = side.describe(shared.config.name(node), shared.config.name(master));
        let remedy = self.advise_on(&[node]).run(Action::Sync(None));
        let remedy = remedy.text(format!(", which shows the differences and asks ({change})"));
        self.link_exclusion(node).is_none().then_some(remedy)
    }

    /// Continues `remedy` with what to do about the differences. No advice spreads a change that fails.
    fn correction(&self, node: NodeId, remedy: Remedy) -> Remedy {
        let shared = &self.shared;
        if let Some(pattern) = self.link_exclusion(node) {
            return remedy.text(format!(
                "add {pattern} to `consistency.files` on every node, because only the target of that link differs"
            ));
        }

        let Some((side, master)) = shared.changed_side(node).zip(self.first_master()) else {
            let unknown = match shared.config.is_balancer(node) {
                true => " (it is unknown which side has changed)",
                false => ", unless you are still rolling out vipward.toml",
            };
            return self.with_sync(node, remedy.text("fix the differences")).text(unknown);
        };

        let (name, master_name) = (shared.config.name(node), shared.config.name(master));
        let changed = match side {
            ChangedSide::Node => &[(node, master)][..],
            ChangedSide::Master => &[(master, node)],
            ChangedSide::Both => &[(node, master), (master, node)],
        };
        let failing = changed.iter().find_map(|(changed, other)| {
            Some((shared.config.name(*changed), self.failure_only_on(*changed, *other)?))
        });

        let remedy = match (failing, side) {
            (Some((failing, why)), _) => {
                remedy.text(format!("correct or undo the change on {failing}, which {why}"))
            }
            (None, ChangedSide::Node) => {
                remedy.text(format!("finish the rollout on {master_name}, or undo the change"))
            }
            (None, ChangedSide::Master) => self.with_sync(node, remedy.text("fix the differences")),
            (None, ChangedSide::Both) => remedy.text("merge the changes"),
        };
        remedy.text(format!(" ({})", side.describe(name, master_name)))
    }

    /// The pattern that ends the drift of `node`, if only links to directories differ.
    fn link_exclusion(&self, node: NodeId) -> Option<&str> {
        let comparison = self.shared.consistency.comparison()?;
        let is_about_node = [comparison.with, self.shared.config.me].contains(&node);
        comparison.found.as_ref().filter(|_| is_about_node)?.exclusions.as_deref()
    }

    /// Adds `vipward sync` as an alternative, if there is a source that serves no worse than `node`.
    fn with_sync(&self, node: NodeId, remedy: Remedy) -> Remedy {
        let master = self.first_master();
        let source = master.or_else(|| self.reference_holder()).filter(|source| *source != node);
        let Some(source) = source.filter(|source| self.failure_only_on(*source, node).is_none())
        else {
            return remedy;
        };

        let sync = Action::Sync(master.is_none().then_some(source));
        remedy
            .text(", or run ")
            .at(&[node])
            .run(sync)
            .text(format!(" on {}", self.shared.config.name(node)))
    }

    /// What fails on the load balancer `node` but not on `other`, as a phrase that follows the name of `node`.
    pub(crate) fn failure_only_on(&self, node: NodeId, other: NodeId) -> Option<String> {
        let shared = &self.shared;
        let serves = |group, node| shared.config.priority(group, node).is_some();
        let mut groups =
            self.groups.iter().filter(|group| serves(group.id, node) && serves(group.id, other));

        groups.find_map(|group| {
            let fatal = self.failing(group.id, node).filter(|failure| {
                failure.built_in().is_none()
                    && shared.standing_of(other).is_some()
                    && !self.fails(group, other)
            });
            let fatal =
                fatal.map(|failure| format!("is failing check {}", failure.checks.join(", ")));
            fatal.or_else(|| {
                group.defect_of_change(shared, node, other).map(|defect| defect.to_string())
            })
        })
    }
}
