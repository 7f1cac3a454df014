//! What a node remembers for the consistency check, and for its return to service.

use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use super::admissions::PendingAdmission;
use crate::cluster::commands::ReplyTarget;
use crate::protocol::command::Refusal;
use crate::protocol::discovered_inputs::DiscoveredInputs;
use crate::protocol::history::ChangeHistory;
use crate::protocol::input::{ConfigScan, Differences, PersistentState};
use crate::protocol::reference::{Admission, InService, Loads, Reference, ReferenceVersion};
use crate::protocol::types::{Digest, NodeId, Timestamp};

/// Why a rejoining node was away from the cluster. In either case, it must pass the configuration consistency check
/// again.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Absence {
    /// The daemon has just started. Only its peers know how long it was down.
    Restart,
    /// The daemon kept running, but was out of service for this long.
    Gap(Duration),
}

/// This node's state of the consistency check.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Consistency {
    /// The result of the last configuration scan.
    pub(crate) last_scan: Option<ConfigScan>,
    /// This node's discovered inputs; `None` while they are unknown.
    pub(crate) discovered_inputs: Option<Arc<DiscoveredInputs>>,
    /// The newest known reference configuration, which every load balancer's configuration is compared with.
    pub(crate) reference: Option<Reference>,
    /// The last known digest of the master's configuration files on disk, with the version of its reference
    /// configuration. Only the master of the first group is tracked.
    pub(crate) master_contents: Option<Reference>,
    /// The reachable master of the first group.
    pub(crate) first_master: Option<NodeId>,
    /// Whether this node has won the first group's latest election.
    pub(super) has_won_last_election: bool,
    pub(crate) loads: Loads,
    /// Whether this node was in sync at the end of the previous step.
    pub(crate) was_in_sync: bool,
    /// The configuration with which this node is in service, or was until it began to rejoin.
    pub(crate) in_service: Option<InService>,
    pub(crate) history: ChangeHistory,
    /// For each node, the latest operator override (`vipward admit`) that still allows its configuration to differ.
    pub(crate) admissions: Vec<Admission>,
    /// When this node entered its current eligibility state.
    pub(crate) since: Timestamp,
    /// When this node began to rejoin the cluster. Only answers to messages sent since then count, because older
    /// answers may be outdated.
    pub(crate) joined_at: Timestamp,
    /// When a quorum first answered after `joined_at`. The wait for the master's heartbeat begins then, because the
    /// network may have been down before.
    pub(crate) quorum_at: Option<Timestamp>,
    pub(crate) absence: Absence,
    /// The shortest downtime that any peer has reported for this node since its restart.
    pub(crate) away: Option<Duration>,
    /// Whether a different master was elected while this node was an unreachable master.
    pub(crate) deposed: bool,
    /// The start of the probation period. Reset while the node is unhealthy or out of sync.
    pub(crate) healthy_since: Timestamp,
    /// Whether the probation period after rejoining may be skipped. False if this node was quarantined, or entered
    /// service through an operator's override or a cold start of the cluster.
    pub(crate) may_skip_probation: bool,
    /// The digest of the configuration with which an operator let this node enter service (`vipward admit`).
    pub(crate) admitted: Option<Digest>,
    /// When this node's configuration began to differ from the cluster's reference configuration.
    pub(crate) drift_since: Option<Timestamp>,
    /// When the load balancer stopped running the configuration that is on disk.
    pub(crate) unapplied_since: Option<Timestamp>,
    /// The hash of the configuration for which this node has requested a run of the health checks ahead of schedule.
    pub(crate) checking: Option<Digest>,
    pub(crate) comparison: Option<Comparison>,
    pub(crate) pull: Pull,
    /// The operator overrides of the consistency check (`vipward admit`) that a quorum has not recorded yet.
    pub(crate) pending_admissions: Vec<PendingAdmission>,
    pub(crate) pending_maintenance: Option<PendingMaintenance>,
    /// The maintenance commands that await a write to disk, each with the requested state.
    pub(crate) maintenance_replies: Vec<(ReplyTarget, bool)>,
}

/// A comparison with a peer's configuration, which lets messages name the differing entries.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Comparison {
    pub(crate) with: NodeId,
    /// The digests of this node's configuration and of the peer's.
    pub(crate) digests: (Digest, Digest),
    pub(crate) asked_at: Timestamp,
    pub(crate) found: Option<Differences>,
}

/// The state of this node's automatic configuration repair.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Pull {
    /// The node from which the configuration is being copied, and when the copy began.
    pub(crate) running: Option<(NodeId, Timestamp)>,
    /// The last failed attempt to copy the configuration from a peer.
    pub(crate) failed: Option<FailedPull>,
}

/// An attempt to copy a peer's configuration that failed, or after which the configuration still differs.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct FailedPull {
    /// Why the configuration repair failed, in one sentence.
    pub(crate) what: Arc<str>,
    pub(crate) at: Timestamp,
    /// The number of consecutive failed repairs during which `digests` stayed the same.
    pub(crate) times: u32,
    /// The digests of this node's configuration and of the reference configuration when the repair failed.
    pub(crate) digests: (Digest, Digest),
    /// Whether this node's configuration is the result of an automatic copy from a peer.
    pub(crate) applied: bool,
}

/// A master that is entering maintenance mode, and switches over first.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingMaintenance {
    pub(crate) reply: ReplyTarget,
    /// The command fails if the node is not in maintenance by this time.
    pub(crate) until: Timestamp,
    /// The error of the first failed switchover.
    pub(crate) failed: Option<Refusal>,
}

impl Consistency {
    #[fault(StaleReferenceAfterRestart: reference = None)]
    pub(crate) fn new(disk: &PersistentState, now: Timestamp) -> Self {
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
            since: now,
            joined_at: now,
            quorum_at: None,
            absence: Absence::Restart,
            away: None,
            deposed: false,
            healthy_since: now,
            may_skip_probation: true,
            admitted: None,
            drift_since: None,
            unapplied_since: None,
            checking: None,
            comparison: None,
            pull: Pull::default(),
            pending_admissions: Vec::new(),
            pending_maintenance: None,
            maintenance_replies: Vec::new(),
        }
    }

    /// A version higher than that of the reference configuration and of every known operator override (admission).
    pub(crate) fn next_version(&self) -> ReferenceVersion {
        let admitted = self.admissions.iter().map(|admission| admission.version);
        let highest = admitted.chain(self.reference.map(|reference| reference.version)).max();
        let highest = highest.unwrap_or_default();
        ReferenceVersion { count: highest.count.saturating_add(1), ..highest }
    }

    /// The newer of `other` and the reference configuration that this node knows.
    pub(crate) fn highest(&self, other: Option<Reference>) -> Option<Reference> {
        self.reference.max(other)
    }
}
