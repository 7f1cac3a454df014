//! Compares the load balancers' discovered inputs (rule: discovered input).
//!
//! Each node compares every pair of load balancers, so that a witness gives the same advice as the master. A name that
//! only one node reports is no difference: the file that refers to it differs, or the other node has yet to discover it.

use std::collections::BTreeSet;
use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::discovered_inputs::{DiscoveredInputs, EqualInput, InputState};
use crate::protocol::types::NodeId;

/// Whether both nodes have the same version of the input `name`; `None` if unknown.
fn is_equal(first: &DiscoveredInputs, second: &DiscoveredInputs, name: &str) -> Option<bool> {
    let hash = |inputs: &DiscoveredInputs| *inputs.hashes.get(name)?;
    (first.key_id == second.key_id).then_some(hash(first)? == hash(second)?)
}

impl Shared {
    /// Stores this node's discovered inputs; `None` if they are unknown.
    pub(crate) fn record_inputs(&mut self, inputs: Option<Arc<DiscoveredInputs>>) {
        self.consistency.discovered_inputs = inputs;
        self.beat_now = true; // The master tests a switchover against the last heartbeat.
    }

    /// The discovered inputs of this node or of a reachable peer; `None` if they are unknown.
    pub(crate) fn inputs_of(&self, node: NodeId) -> Option<&DiscoveredInputs> {
        if node == self.config.me {
            return self.consistency.discovered_inputs.as_deref();
        }
        self.live_beat(node)?.discovered_inputs.as_deref()
    }

    /// The discovered inputs that are not known to be equal on two load balancers.
    pub(crate) fn unequal_inputs(
        &self,
        node: NodeId,
        other: NodeId,
    ) -> Vec<(Arc<str>, InputState)> {
        let (first, second) = (self.inputs_of(node), self.inputs_of(other));
        let names: BTreeSet<&Arc<str>> =
            first.into_iter().chain(second).flat_map(|inputs| inputs.hashes.keys()).collect();

        let state = |name: &Arc<str>| match first
            .zip(second)
            .and_then(|(first, second)| is_equal(first, second, name))
        {
            Some(true) => None,
            Some(false) if self.was_input_equal(node, other, name) => Some(InputState::Drifted),
            Some(false) => Some(InputState::Differs),
            None => Some(InputState::Unknown),
        };
        names.into_iter().filter_map(|name| Some((Arc::clone(name), state(name)?))).collect()
    }

    #[fault(IntendedInputBlocks = true)]
    #[fault(DriftedInputIgnored = false)]
    fn was_input_equal(&self, node: NodeId, other: NodeId, name: &Arc<str>) -> bool {
        let record = EqualInput::new(node, other, Arc::clone(name));
        self.consistency.history.equal_inputs.contains(&record)
    }

    /// Whether a discovered input differs between two load balancers after having been equal.
    pub(crate) fn has_drifted_input(&self, node: NodeId, other: NodeId) -> bool {
        self.unequal_inputs(node, other).iter().any(|(_, state)| *state == InputState::Drifted)
    }

    /// The names of the discovered inputs in which `node` is known to differ from the master.
    pub(crate) fn differing_inputs(&self, node: NodeId) -> Vec<Arc<str>> {
        let Some(master) = self.consistency.first_master else { return Vec::new() };
        let unequal = self.unequal_inputs(node, master).into_iter();
        unequal.filter(|(_, state)| *state != InputState::Unknown).map(|(name, _)| name).collect()
    }

    /// Whether every discovered input of `node` and of the master is known to be equal on both.
    pub(crate) fn has_masters_inputs(&self, node: NodeId) -> bool {
        match self.consistency.first_master {
            Some(master) => self.unequal_inputs(node, master).is_empty(),
            None => self.inputs_of(node).is_none_or(|inputs| inputs.hashes.is_empty()),
        }
    }

    /// Records the inputs that are equal now, and forgets those that neither node of a pair uses any more.
    pub(super) fn record_equal_inputs(&mut self) {
        let mut records = std::mem::take(&mut self.consistency.history.equal_inputs);
        records.retain(|EqualInput { nodes, name }| {
            let may_use = |node: &NodeId| {
                self.inputs_of(*node).is_none_or(|inputs| inputs.hashes.contains_key(name))
            };
            nodes.iter().all(|node| self.config.is_member(*node)) && nodes.iter().any(may_use)
        });

        let reports =
            || self.config.members().filter_map(|node| Some((node, self.inputs_of(node)?)));
        for (node, first) in reports() {
            for (other, second) in reports().filter(|(other, _)| *other > node) {
                let names = first.hashes.keys();
                let equal = names.filter(|name| is_equal(first, second, name) == Some(true));
                records.extend(equal.map(|name| EqualInput::new(node, other, Arc::clone(name))));
            }
        }
        self.consistency.history.equal_inputs = records;
    }
}
