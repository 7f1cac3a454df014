//! What a node remembers for the consistency check. Only this module's files change that state.

use std::sync::Arc;

use vipward_faults::fault;

use super::repair::{Comparison, Pull};
use crate::protocol::discovered_inputs::DiscoveredInputs;
use crate::protocol::history::ChangeHistory;
use crate::protocol::input::{ConfigScan, PersistentState};
use crate::protocol::reference::{Admission, InService, Loads, Reference};
use crate::protocol::types::{Digest, NodeId, Standing};

/// This node's state of the consistency check.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Consistency {
    /// The result of the last configuration scan.
    pub(super) last_scan: Option<ConfigScan>,
    /// This node's discovered inputs; `None` while they are unknown.
    pub(super) discovered_inputs: Option<Arc<DiscoveredInputs>>,
    /// The newest known reference configuration, which every load balancer's configuration is compared with.
    pub(super) reference: Option<Reference>,
    /// The last known digest of the master's configuration files on disk, with the version of its reference
    /// configuration. Only the master of the first group is tracked.
    pub(super) master_contents: Option<Reference>,
    /// The reachable master of the first group.
    pub(super) first_master: Option<NodeId>,
    /// Whether this node has won the first group's latest election.
    pub(super) has_won_last_election: bool,
    pub(super) loads: Loads,
    /// Whether this node was in sync at the end of the previous step.
    pub(super) was_in_sync: bool,
    /// The configuration with which this node is in service, or was until it began to rejoin.
    pub(super) in_service: Option<InService>,
    pub(super) history: ChangeHistory,
    /// For each node, the latest operator override (`vipward admit`) that still allows its configuration to differ.
    pub(super) admissions: Vec<Admission>,
    /// The digest of the configuration with which an operator let this node enter service (`vipward admit`).
    pub(super) admitted: Option<Digest>,
    /// The hash of the configuration for which this node has requested a run of the health checks ahead of schedule.
    pub(super) checking: Option<Digest>,
    pub(super) comparison: Option<Comparison>,
    pub(super) pull: Pull,
}

impl Consistency {
    #[fault(StaleReferenceAfterRestart: reference = None)]
    pub(crate) fn new(disk: &PersistentState) -> Self {
        let reference = disk.reference;
        Self {
            last_scan: None,
            discovered_inputs: None,
            reference,
            master_contents: disk.master_contents,
            first_master: None,
            has_won_last_election: false,
            loads: disk.loads,
            was_in_sync: false,
            in_service: disk.in_service,
            history: disk.history.clone(),
            admissions: disk.admissions.clone(),
            admitted: None,
            checking: None,
            comparison: None,
            pull: Pull::default(),
        }
    }

    /// Discards what no longer applies when the node enters a different eligibility state.
    pub(crate) fn enter_standing(&mut self, standing: Standing) {
        match standing {
            Standing::Quarantined => self.in_service = None,
            Standing::Joining => {}
            Standing::Maintenance | Standing::Probation | Standing::Ready => {
                self.forget_comparison();
                self.forget_failed_pull();
            }
        }
        if !standing.is_eligible() {
            self.admitted = None;
        }
    }

    pub(crate) fn last_scan(&self) -> Option<&ConfigScan> {
        self.last_scan.as_ref()
    }

    pub(crate) fn discovered_inputs(&self) -> Option<&Arc<DiscoveredInputs>> {
        self.discovered_inputs.as_ref()
    }

    pub(crate) fn reference(&self) -> Option<Reference> {
        self.reference
    }

    pub(crate) fn master_contents(&self) -> Option<Reference> {
        self.master_contents
    }

    pub(crate) fn loads(&self) -> Loads {
        self.loads
    }

    pub(crate) fn in_service(&self) -> Option<InService> {
        self.in_service
    }

    pub(crate) fn first_master(&self) -> Option<NodeId> {
        self.first_master
    }

    pub(crate) fn admissions(&self) -> &[Admission] {
        &self.admissions
    }
}
