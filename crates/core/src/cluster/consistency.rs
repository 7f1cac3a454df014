//! The state of the configuration consistency check: this node's configuration, the cluster's reference configuration,
//! the peers that have answered since the check began, and how long the node was away.
//!
//! The configuration digest changes if a file cannot be compared, or if the load balancer has not loaded it. Two nodes
//! can therefore be in sync although their digests differ; `config_class` decides that.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::commands::ReplyTarget;
use crate::cluster::peer::Peer;
use crate::cluster::shared::Shared;
use crate::protocol::command::Refusal;
use crate::protocol::history::ChangeHistory;
use crate::protocol::input::{ConfigScan, Differences, PersistentState};
use crate::protocol::message::Heartbeat;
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
    /// The newest known reference configuration, which every load balancer's configuration is compared with.
    pub(crate) reference: Option<Reference>,
    /// The last known digest of the master's configuration files on disk, with the version of its reference
    /// configuration. Only the master of the first group is tracked.
    pub(crate) master_contents: Option<Reference>,
    /// The reachable master of the first group.
    pub(crate) first_master: Option<NodeId>,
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
    pub(crate) what: std::sync::Arc<str>,
    pub(crate) at: Timestamp,
    /// The number of consecutive failed repairs during which `digests` stayed the same.
    pub(crate) times: u32,
    /// The digests of this node's configuration and of the reference configuration when the repair failed.
    pub(crate) digests: (Digest, Digest),
    /// Whether this node's configuration is the result of an automatic copy from a peer.
    pub(crate) applied: bool,
}

/// An operator override of the consistency check (`vipward admit`) that a quorum has not recorded yet.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingAdmission {
    pub(crate) reply: ReplyTarget,
    pub(crate) node: NodeId,
    pub(crate) digest: Digest,
    pub(crate) until: Timestamp,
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
            reference,
            master_contents: disk.master_contents,
            first_master: None,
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

impl Admission {
    /// Whether this operator override is obsolete, because the reference configuration now equals the admitted
    /// configuration or has changed since the override.
    pub(crate) fn is_void(&self, reference: Option<Reference>) -> bool {
        reference.is_some_and(|reference| {
            reference.digest == self.digest
                || reference.version > self.version && reference.digest != self.over
        })
    }
}

impl Shared {
    pub(crate) fn is_witness(&self) -> bool {
        !self.config.is_balancer(self.config.me)
    }

    /// The digest of this node's configuration. On a witness, it covers only vipward's shared settings.
    pub(crate) fn digest(&self) -> Digest {
        if self.is_witness() || !self.config.scanned {
            return self.config.shared;
        }
        self.consistency.last_scan.as_ref().map_or(Digest::UNKNOWN, |last_scan| last_scan.digest)
    }

    /// The digest of this node's [configuration files on disk](ConfigScan::contents).
    pub(crate) fn contents(&self) -> Digest {
        match &self.consistency.last_scan {
            Some(scan) if self.config.scanned && !self.is_witness() => scan.contents,
            Some(_) | None => self.digest(),
        }
    }

    /// Identifies what this node's load balancer [has loaded](Loads).
    pub(crate) fn load(&self) -> Digest {
        self.consistency.loads.own.unwrap_or(self.digest())
    }

    /// The digest of what this node's load balancer [would load](ConfigScan::loadable) now.
    pub(crate) fn loadable(&self) -> Digest {
        match &self.consistency.last_scan {
            Some(scan) if self.config.scanned && !self.is_witness() => scan.loadable,
            Some(_) | None => self.digest(),
        }
    }

    /// The digest of a load balancer's configuration files on disk, if it is known now.
    pub(crate) fn contents_of(&self, node: NodeId) -> Option<Digest> {
        if node == self.config.me {
            return self.contents().known();
        }
        self.live_beat(node)?.contents.known()
    }

    /// Whether the load balancer is running the configuration that is on disk.
    pub(crate) fn is_applied(&self) -> bool {
        !self.config.scanned
            || self.consistency.last_scan.as_ref().is_some_and(ConfigScan::is_applied)
    }

    /// The digest of the configuration that this node [is running](crate::RunningConfig), if known.
    pub(crate) fn running_digest(&self) -> Option<Digest> {
        match self.is_applied() {
            true => self.digest().known(),
            false => Some(self.consistency.loads.running?.digest),
        }
    }

    /// Whether this node's configuration results from a repair that should have produced a different one.
    pub(crate) fn has_wrong_repair(&self) -> bool {
        let failed = self.consistency.pull.failed.as_ref();
        failed.is_some_and(|pull| pull.applied && pull.digests.0 == self.digest())
    }

    /// Whether a node quarantined by the configuration consistency check may become master when no other candidate
    /// remains (rule: last resort).
    #[fault(LastResortUnasked = true)]
    pub(crate) fn is_last_resort(&self) -> bool {
        self.config.last_resort
    }

    /// Whether this node's configuration matches the cluster's reference configuration. True if there is none yet.
    pub(crate) fn matches_reference(&self) -> bool {
        self.consistency.reference.is_none_or(|reference| reference.digest == self.digest())
    }

    /// How long a node may be without a quorum before it must rejoin the cluster. The period is long enough to tolerate
    /// a lost message (one lease), or a switch from an unresponsive voter to the arbiter (two arbiter leases).
    pub(crate) fn grace(&self) -> Duration {
        self.config.restart_grace.max(self.lease()).max(self.arbiter_lease() * 2)
    }

    /// The send time of the latest message that a quorum has answered, counting this node.
    pub(crate) fn answered_at(&self) -> Timestamp {
        let arbiter = self.records_read_at();
        self.electorate.reached(|voter| self.answered_to(voter), arbiter).unwrap_or(self.started)
    }

    /// The send time of the latest message that `voter` has answered. For this node, the current time.
    fn answered_to(&self, voter: NodeId) -> Option<Timestamp> {
        if voter == self.config.me { Some(self.now) } else { self.peer(voter)?.answered_to }
    }

    /// Whether a quorum, counting this node, has answered a message sent since this node began to rejoin.
    #[fault(JoiningAsksNobody = true)]
    pub(crate) fn has_quorum_since_rejoin(&self) -> bool {
        let since = self.consistency.joined_at;
        let has_answered = |voter| self.answered_to(voter).is_some_and(|at| at >= since);
        self.electorate.is_majority(has_answered, self.has_arbiter_answered_since(since))
    }

    /// A reachable peer's latest heartbeat, unless it is older than one lease. The peer's answers to this node's
    /// requests show that it is running, but do not report its state.
    pub(crate) fn live_beat(&self, node: NodeId) -> Option<&Heartbeat> {
        let timeout = self.lease();
        let peer = self.peer(node).filter(|peer| peer.is_reachable(self.now, timeout))?;
        let (beat, at, _) = peer.beat.as_ref()?;
        (self.now.since(*at) <= timeout).then_some(beat.as_ref())
    }

    /// Like [`Self::live_beat`], but may return two heartbeats after a peer's restart: one from its old process and one
    /// from its new process. The peer is eligible only if both heartbeats show that.
    pub(crate) fn live_beats(&self, node: NodeId) -> impl Iterator<Item = (&Heartbeat, Timestamp)> {
        let timeout = self.lease();
        let peer = self.peer(node).filter(|peer| peer.is_reachable(self.now, timeout));
        let beats = peer.into_iter().flat_map(Peer::heartbeats);
        beats.filter(move |(_, at)| self.now.since(*at) <= timeout)
    }

    /// All load balancers except this node.
    pub(crate) fn other_balancers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.config.peers().filter(|peer| self.config.is_balancer(*peer))
    }

    /// The peers that may run as load balancers, even if this node's file lists them as witnesses
    /// (rule: confirmed address).
    ///
    /// A peer's own heartbeat shows its role, because a witness reports no lease. Without a heartbeat, the role in the
    /// file counts only if a second node has the same settings.
    pub(crate) fn possible_balancers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let last_beat = |node: NodeId| Some(self.peer(node)?.heartbeats().next()?.0);
        let is_file_shared =
            self.config.peers().filter_map(last_beat).any(|beat| beat.shared == self.config.shared);

        self.config.peers().filter(move |peer| {
            self.config.is_balancer(*peer)
                || last_beat(*peer).map_or(!is_file_shared, |beat| beat.lease.is_some())
        })
    }

    /// Whether an operator's override that lets `node` serve with the configuration `digest` is known and still valid
    /// (rule: admission).
    #[fault(AdmissionForAnyDigest: same = true)]
    pub(crate) fn is_admitted(
        &self,
        node: NodeId,
        digest: Digest,
        reference: Option<Reference>,
    ) -> bool {
        self.consistency.admissions.iter().any(|admission| {
            let same = admission.digest == digest;
            admission.node == node && same && !admission.is_void(reference)
        })
    }

    /// Whether a quorum, counting this node, knows that an operator let `node` serve with the configuration `digest`.
    pub(crate) fn is_recorded(&self, node: NodeId, digest: Digest) -> bool {
        self.electorate.is_majority(
            |voter| {
                voter == self.config.me
                    || self.peer(voter).is_some_and(|peer| peer.knows_admitted(node, digest))
            },
            self.relies_on_arbiter(self.now),
        )
    }

    /// The digest of a load balancer's configuration, if currently known.
    pub(crate) fn digest_of(&self, node: NodeId) -> Option<Digest> {
        if node == self.config.me {
            return self.digest().known();
        }
        self.live_beat(node)?.digest.known()
    }

    /// Records an operator's override that lets `node` serve with the configuration `digest` instead of `over`. It
    /// replaces any earlier override for that node.
    pub(crate) fn admit(&mut self, node: NodeId, digest: Digest, over: Digest) -> Admission {
        let version = self.consistency.next_version();
        let admission = Admission { version, node, digest, over };
        self.consistency.admissions.retain(|old| old.node != node);
        self.consistency.admissions.push(admission);
        self.beat_now = true;
        admission
    }

    /// Whether this node was down or out of service for no longer than the grace period. After a restart, the shortest
    /// downtime reported by a peer counts.
    pub(crate) fn was_away_briefly(&self) -> bool {
        let grace = self.config.restart_grace;
        match self.consistency.absence {
            Absence::Restart => self.consistency.away.is_some_and(|away| away <= grace),
            Absence::Gap(gap) => gap <= self.grace(),
        }
    }

    /// Whether this node has just started, and every other load balancer is reachable and has just started or is still
    /// joining.
    pub(crate) fn all_restarted(&self) -> bool {
        let grace = self.config.restart_grace;
        self.consistency.absence == Absence::Restart
            && self.now.since(self.started) < grace
            && self.other_balancers().all(|node| {
                let started = |beat: &Heartbeat| {
                    beat.up_for < grace
                        || beat.standing == crate::protocol::types::Standing::Joining
                };
                self.live_beat(node).is_some()
                    && self
                        .peer(node)
                        .is_some_and(|peer| peer.heartbeats().all(|(beat, _)| started(beat)))
            })
    }
}

impl Peer {
    /// Whether the peer knows that an operator let `node` serve with the configuration `digest`.
    pub(crate) fn knows_admitted(&self, node: NodeId, digest: Digest) -> bool {
        self.admissions.iter().any(|it| (it.node, it.digest) == (node, digest))
    }
}
