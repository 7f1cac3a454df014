//! Checks invariant I5: a node whose configuration differs from the reference configuration does not become master. The
//! checker uses each node's actual configuration, the messages that reached it, and the reference *in force*: the
//! newest one that a majority has stored, or has reported since starting. It never inspects a node's internal state.

mod elected;
mod loads;
mod messages;
mod planned_absence;
mod probation;

use vipward_core::{
    Admission, BootId, Digest, Heartbeat, Input, NodeId, PersistentState, PlannedAbsence,
    Reference, Request, Standing,
};

use self::loads::ScannedLoads;
use crate::clock::{Moment, Nanos};
use crate::observer::lists::Lists;
use crate::observer::{Incarnation, Observer};
use crate::plan::{ARBITER, GROUPS, MACHINES, VOTER_SLOTS};

/// The checker's cluster-wide state for invariant I5 (configuration consistency).
#[derive(Clone, Default)]
pub(crate) struct ConsistencyState {
    /// By node: the boot ID of each run of its daemon, oldest first. Runs (incarnations) are numbered from 1.
    boots: [Vec<BootId>; MACHINES],
    /// By node: the newest reference configuration stored on its disk since the disk was last lost.
    on_disk: [Option<Reference>; VOTER_SLOTS],
    /// Every reference configuration that a master has set.
    references: Vec<Reference>,
    /// When the first reference configuration was set.
    first_at: Nanos,
    /// The nodes and configuration digests that operators accepted with `admit`, and the targets of forced switchovers.
    asked: Vec<(usize, Digest)>,
    forced: Vec<Option<usize>>,
    /// Every manual override of the consistency check that an operator requested.
    admissions: Vec<Admission>,
    /// By node: the number of maintenance commands and cloud notices. Each allows one move beyond `moves_per_hour`.
    pub(super) extra_moves: [usize; MACHINES],
    /// By node: the number of `maintenance off` commands that have not taken effect.
    pending_returns: [u32; MACHINES],
    candidacies: [[Option<CandidacyFacts>; GROUPS]; MACHINES],
    /// The votes granted in the current step, which are checked at its end.
    grants: Vec<Grant>,
    /// The node that completed its probation in the current step.
    served: Option<usize>,
    /// By node: when its last process died.
    died: [Nanos; MACHINES],
    /// By node: when it last accepted a switchover offer.
    accepted: [Nanos; MACHINES],
    /// By group: the planned switchover that the next election should complete, if any.
    handover: [Option<Handover>; GROUPS],
    /// By group: the successor that a failing or interrupted master last named.
    emergency_successor: [Option<usize>; GROUPS],
    /// By node: the configurations with which the node has been eligible since its machine booted. Each entry is (the
    /// node's digest, the reference configuration's digest at that time).
    in_service: [Vec<(Digest, Digest)>; MACHINES],
    /// By node: a copy of `in_service` from when the node last had to rejoin.
    before_absence: [Vec<(Digest, Digest)>; MACHINES],
    /// By node: the last term in which it was master of the first group.
    mastered: [Option<u64>; MACHINES],
    /// Every configuration that a master of the first group has had.
    of_masters: Vec<MasterFiles>,
    /// By node: every version of the files that its daemon has seen.
    past_contents: [Vec<Digest>; MACHINES],
    /// By node: the versions that any node had had when this one last stopped as master of the first group.
    handed_over: [Vec<Digest>; MACHINES],
    /// By node: the loads that its scans have shown.
    loads: [ScannedLoads; MACHINES],
}

/// The configuration of a master of the first group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct MasterFiles {
    /// The reference configuration that the master knew.
    reference: Reference,
    digest: Digest,
    contents: Digest,
}

/// The checker's record of whether one daemon process's configuration allows it to become master (invariant I5).
#[derive(Clone, Debug)]
pub(crate) struct Eligibility {
    /// The eligibility state according to the node's events.
    pub(super) standing: Standing,
    /// The last configuration digest given to the core, whether that configuration is loaded, and when it was given.
    configured: Option<(Digest, bool)>,
    configured_at: Nanos,
    /// The digest of the node's configuration files on disk, if it scans any.
    contents: Option<Digest>,
    /// The node's configuration digest when its fatal health check last ran, if that run passed.
    in_service: Option<Digest>,
    /// The state that the node reported in its last heartbeat.
    reported: Option<PeerReport>,
    /// The state that the node reported in its last heartbeat before the current step.
    reported_before: Option<PeerReport>,
    /// The newest reference configuration that the node has sent, and the newest that it has received.
    sent_reference: Option<Reference>,
    received_reference: Option<Reference>,
    /// The oldest version of the cluster's reference configuration that the node's own may match in order to rejoin. It
    /// is the version that a majority had when the node began rejoining, for example after a restart.
    floor: Option<Reference>,
    /// The real time since which a majority has had a reference configuration newer than `floor`.
    newer_since: Option<Nanos>,
    passed: bool,
    absence: Absence,
    /// How an operator took the node out of service, until it is in service or quarantined again.
    planned: Option<PlannedAbsence>,
    /// When the node's probation began, on its own clock.
    probation_since: Nanos,
    /// When the node left the `Joining` state, in real time.
    joined_at: Nanos,
    /// By peer: the send time of the newest answered heartbeat, on the sender's clock.
    answered: [Option<Nanos>; VOTER_SLOTS],
    views: [View; MACHINES],
    /// By group: the last term in which the node was master.
    last_master_term: [u64; GROUPS],
}

/// Why a node's configuration must be compared with the reference configuration before the node is eligible again.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Absence {
    /// The node's daemon has started.
    Birth,
    /// The node had no quorum for too long. The value is the node's lease duration at that time, or twice the
    /// arbiter lease if that is longer.
    Lapse(Nanos),
    /// The node was deposed as master, or was in maintenance for any length of time.
    Other,
}

/// The state that a node reports in a heartbeat.
#[derive(Clone, Copy, Debug)]
struct PeerReport {
    digest: Digest,
    standing: Standing,
    preflight_ok: bool,
    /// By group: whether the sender is healthy and has a priority.
    able: [bool; GROUPS],
    /// By node: whether the sender can reach it.
    hears: [bool; MACHINES],
}

/// The last heartbeat that a node received from one peer.
#[derive(Clone, Copy, Debug, Default)]
struct View {
    boot: Option<BootId>,
    send: u64,
    /// The run of the peer's daemon (incarnation) that sent the heartbeat.
    incarnation: u32,
    at: Nanos,
    reported: Option<PeerReport>,
    /// The last heartbeat of the peer's newest process, as (incarnation, send number, state). A late heartbeat of an
    /// older process may have arrived since.
    newest: Option<(u32, u64, PeerReport)>,
    /// The newest run of the peer's daemon (incarnation) that has replied to a request.
    answered: u32,
    /// The peer's runs that have replied to a request, one bit each.
    answered_runs: u128,
    /// The digest in the last heartbeat, if that came from an earlier run that never replied to a request. The node
    /// cannot distinguish such a run from a new one (rule: new incarnation).
    unconfirmed_digest: Option<Digest>,
    /// The voter lists in the peer's reply to the latest heartbeat, and that heartbeat's send number.
    lists: Option<(Lists, u64)>,
}

/// The facts about a candidacy that invariant I5 (configuration consistency) depends on.
#[derive(Clone, Debug)]
struct CandidacyFacts {
    term: u64,
    digest: Digest,
    standing: Standing,
    reference: Option<Reference>,
    /// Whether the candidate can claim the cloud VIPs, and so may be preferred to a node that has the reference
    /// configuration but fails its preflight.
    can_claim: bool,
    /// The newest reference configuration that a majority had when the votes were requested.
    force: Option<Reference>,
    /// Whether the candidate is in service: its configuration matched when it rejoined, an operator admitted it, or it
    /// is master of a different group.
    serves: bool,
    /// Whether the candidate has the files of a master, or is the successor that a failing or interrupted master named.
    has_master_contents: bool,
    is_emergency_successor: bool,
    /// Indexed by voter. `granted`: it voted for this candidate. `better`: a better candidate that it could reach when
    /// it voted. `cold`: it saw identical configurations on all load balancers.
    granted: [bool; VOTER_SLOTS],
    better: [Option<usize>; MACHINES],
    cold: [bool; MACHINES],
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    voter: usize,
    to: usize,
    group: usize,
    term: u64,
    reference: Option<Reference>,
}

#[derive(Clone, Copy, Debug)]
struct Handover {
    to: usize,
    at: Nanos,
    /// The number of reference configurations that had been set before the switchover.
    references: usize,
}

impl Eligibility {
    pub(super) fn new(standing: Standing) -> Self {
        Self {
            standing,
            configured: None,
            configured_at: 0,
            contents: None,
            in_service: None,
            reported: None,
            reported_before: None,
            sent_reference: None,
            received_reference: None,
            floor: None,
            newer_since: None,
            passed: false,
            absence: Absence::Birth,
            planned: None,
            probation_since: 0,
            joined_at: 0,
            answered: [None; VOTER_SLOTS],
            views: [View::default(); MACHINES],
            last_master_term: [0; GROUPS],
        }
    }
}

impl Incarnation {
    /// When the process started, or last received its configuration digest.
    fn changed_at(&self) -> Nanos {
        self.eligibility.configured_at.max(self.started_at.real)
    }
}

impl PeerReport {
    fn of(beat: &Heartbeat) -> Self {
        let mut able = [false; GROUPS];
        for group in &beat.groups {
            able[group.group.index()] = group.healthy && group.priority.is_some();
        }
        let hears = std::array::from_fn(|node| beat.hears.contains(&NodeId(node as u8)));
        Self {
            digest: beat.digest,
            standing: beat.standing,
            preflight_ok: beat.preflight_ok,
            able,
            hears,
        }
    }

    /// Whether the heartbeat's sender has the configuration hash `digest`, and is eligible to be the group's master.
    fn serves(&self, digest: Digest, group: usize) -> bool {
        self.standing.is_eligible() && self.digest == digest && self.able[group]
    }
}

impl Observer {
    /// The newest reference configuration that a majority has recorded. During a membership change, that means a
    /// majority of every voter list that is active on any node.
    fn in_force(&self) -> Option<Reference> {
        let mut known: [Option<Reference>; VOTER_SLOTS] = [None; VOTER_SLOTS];
        for (node, known) in known.iter_mut().enumerate().take(self.voters) {
            let incarnation = &self.incarnations[node];
            let sent_reference =
                incarnation.eligibility.sent_reference.filter(|_| incarnation.alive);
            *known = self.consistency.on_disk[node].max(sent_reference);
        }
        if self.arbiter {
            known[ARBITER] = self.consistency.on_disk[ARBITER];
        }
        let incarnations = self.incarnations.iter().enumerate();
        let listed = incarnations
            .filter(|(node, incarnation)| incarnation.config.is_member(NodeId(*node as u8)));
        let by = |(_, incarnation): (usize, &Incarnation)| {
            incarnation.lists.quorum_value(|voter| known[voter])
        };
        let alive = listed.clone().filter(|(_, incarnation)| incarnation.alive).map(by).min();
        alive.or_else(|| listed.map(by).min()).flatten()
    }

    /// Records the state that a starting daemon reads from disk. `tampered` means that the last write may be lost.
    pub(crate) fn disk_read(
        &mut self,
        node: usize,
        disk: Option<&PersistentState>,
        tampered: bool,
    ) {
        let read = disk.and_then(|disk| disk.reference);
        let known = &mut self.consistency.on_disk[node];
        *known = if tampered { read } else { (*known).max(read) };
    }

    /// A machine's disk is erased, or lost with the machine.
    pub(crate) fn disk_emptied(&mut self, node: usize) {
        self.consistency.on_disk[node] = None;
    }

    /// Notes the newest reference configuration in the arbiter's records.
    pub(super) fn consistency_stored(&mut self, reference: Option<Reference>) {
        self.consistency.on_disk[ARBITER] = reference;
    }

    /// Notes that a node writes its reference configuration to an arbiter record.
    pub(super) fn consistency_writes(
        &mut self,
        node: usize,
        at: Moment,
        reference: Option<Reference>,
    ) {
        self.record_reference(node, at, reference, false);
    }

    /// Notes that a node reads a reference configuration from an arbiter record.
    pub(super) fn consistency_reads(&mut self, node: usize, reference: Option<Reference>) {
        let received_reference = &mut self.incarnations[node].eligibility.received_reference;
        *received_reference = (*received_reference).max(reference);
    }

    /// Counts a successful read of the arbiter's records as contact with a voter. `asked` is when the read began.
    pub(super) fn consistency_records_read(&mut self, node: usize, asked: Option<Nanos>) {
        let answered = &mut self.incarnations[node].eligibility.answered[ARBITER];
        *answered = (*answered).max(asked);
    }

    pub(crate) fn written(&mut self, node: usize, durable: &PersistentState) {
        let known = &mut self.consistency.on_disk[node];
        *known = (*known).max(durable.reference);
    }

    /// Resets a starting daemon's eligibility: its configuration must be compared with the reference configuration
    /// again.
    pub(super) fn consistency_started(&mut self, node: usize, disk: Option<&PersistentState>) {
        self.consistency.boots[node].push(self.incarnations[node].boot);
        let config = &self.incarnations[node].config;
        let maintained = disk.is_some_and(|disk| disk.maintenance) && self.is_balancer(node);
        let configured = (!config.scanned).then_some((config.shared, true));
        let standing = if maintained { Standing::Maintenance } else { Standing::Joining };
        self.consistency.loads[node].restart(disk);
        let planned = disk.and_then(|disk| disk.history.absence);
        self.incarnations[node].eligibility =
            Eligibility { configured, planned, ..Eligibility::new(standing) };
        self.consistency.candidacies[node] = [const { None }; GROUPS];
        self.lower_reference_floors();
        self.require_rejoin(node, Absence::Birth);
    }

    pub(super) fn consistency_died(&mut self, node: usize, real: Nanos) {
        self.consistency.died[node] = real;
        self.lower_reference_floors();
    }

    /// Lets rejoining nodes match an older reference configuration if a majority no longer knows the newer version.
    /// That can happen after a crash or a disk loss.
    fn lower_reference_floors(&mut self) {
        let force = self.in_force();
        for node in 0..self.voters {
            let floor = &mut self.incarnations[node].eligibility.floor;
            if force < *floor {
                *floor = force;
                self.update_rejoin_passed(node);
            }
        }
    }

    fn is_balancer(&self, node: usize) -> bool {
        !self.incarnations[node].config.nodes[node].witness
    }

    fn require_rejoin(&mut self, node: usize, absence: Absence) {
        self.consistency.before_absence[node].clone_from(&self.consistency.in_service[node]);
        let floor = self.in_force();
        let eligibility = &mut self.incarnations[node].eligibility;
        eligibility.absence = absence;
        eligibility.floor = floor;
        eligibility.newer_since = None;
        eligibility.passed = false;
        self.update_rejoin_passed(node);
    }

    /// Marks a rejoining node as having passed the configuration check if it matches a recent enough reference
    /// configuration (version `floor` or newer).
    fn update_rejoin_passed(&mut self, node: usize) {
        self.note_contents(node);

        let eligibility = &self.incarnations[node].eligibility;
        let Some((digest, _)) = eligibility.configured else { return };
        let restarted_under =
            |reference: &Reference| self.has_missed_nothing(node, digest, reference);
        let accepts = |reference: &Reference| {
            Some(*reference) >= eligibility.floor
                && (reference.digest == digest || restarted_under(reference))
        };
        let passes = eligibility.floor.is_none()
            || self.consistency.references.iter().any(accepts)
            || self.has_master_contents(node, eligibility.floor)
            || self.returns_as_planned(node) && self.may_be_ahead(node, eligibility.floor);
        self.incarnations[node].eligibility.passed |= passes;
    }

    /// Whether, since its machine booted, a node has been in service with `digest` under the same reference
    /// configuration, or with any digest as the last master (rule: missed change).
    fn has_missed_nothing(&self, node: usize, digest: Digest, reference: &Reference) -> bool {
        self.consistency.before_absence[node].contains(&(digest, reference.digest))
            || !self.consistency.before_absence[node].is_empty()
                && self.consistency.mastered[node] >= Some(reference.version.term.0)
    }

    /// Whether a node's configuration files equal those that a master had on disk, at reference version `oldest` or
    /// later. The node must also have loaded them, unless that master had not loaded them either.
    ///
    /// EXEMPTION: I5. The checker accepts any version of the files that a master has had since the current reference
    /// was set. If neither node has loaded those files, only the rule tests check which versions they are running. The
    /// lab does not distinguish a reboot from a daemon restart. Reason: A node can know only what the scans and
    /// heartbeats have shown (rule: configuration class).
    fn has_master_contents(&self, node: usize, oldest: Option<Reference>) -> bool {
        let eligibility = &self.incarnations[node].eligibility;
        let Some((digest, is_applied)) = eligibility.configured else { return false };
        self.consistency.of_masters.iter().any(|master| {
            Some(master.reference) >= oldest
                && master.contents == eligibility.contents.unwrap_or(digest)
                && (is_applied || master.digest != master.contents)
        })
    }

    /// Records an eligible node's current configuration, together with the reference configuration that it knows.
    fn note_service(&mut self, node: usize, reference: Option<Reference>) {
        let incarnation = &self.incarnations[node];
        let (Some((digest, _)), Some(reference)) = (incarnation.eligibility.configured, reference)
        else {
            return;
        };
        let is_master = incarnation.masterships.iter().any(Option::is_some);
        let served = (digest, reference.digest);
        let is_in_service = incarnation.eligibility.standing.is_eligible()
            && (incarnation.eligibility.passed || is_master);
        if is_in_service && !self.consistency.in_service[node].contains(&served) {
            self.consistency.in_service[node].push(served);
        }
        let contents = incarnation.eligibility.contents.unwrap_or(digest);
        if let Some(mastership) = &incarnation.masterships[0] {
            self.consistency.mastered[node] = Some(mastership.term);
        }
        let files = MasterFiles { reference, digest, contents };
        if incarnation.masterships[0].is_some() && !self.consistency.of_masters.contains(&files) {
            self.consistency.of_masters.push(files);
            (0..self.voters).for_each(|node| self.update_rejoin_passed(node));
        }
    }

    /// A machine starts after it was down.
    pub(crate) fn rebooted(&mut self, node: usize) {
        self.consistency.in_service[node].clear();
    }

    /// Records an input before the core gets it, after checking whether the node has lacked a quorum for too long.
    pub(super) fn consistency_before(&mut self, node: usize, at: Moment, input: &Input) {
        self.check_absence(node, at);
        self.incarnations[node].eligibility.reported_before =
            self.incarnations[node].eligibility.reported;

        match input {
            Input::CheckResult { check, passed } if check.index() == crate::availability::FATAL => {
                let eligibility = &mut self.incarnations[node].eligibility;
                eligibility.in_service =
                    eligibility.configured.map(|configured| configured.0).filter(|_| *passed);
            }
            Input::ConnectionRefused { .. } => {
                self.incarnations[node].eligibility.in_service = None
            }
            Input::Stop => self.note_stop(node),
            Input::Manifest(inventory) => {
                self.consistency.loads[node].record(inventory);
                self.incarnations[node].eligibility.contents = Some(inventory.contents);
                self.record_digest(node, at, (inventory.digest, inventory.is_applied()));
            }
            Input::Reload(config) if !config.scanned => {
                self.record_digest(node, at, (config.shared, true));
            }
            Input::Request { from, boot, request, .. } => {
                let reference = match request {
                    Request::Heartbeat(beat) => {
                        self.view(node, at, from.index(), *boot, beat);
                        beat.reference
                    }
                    Request::Vote(request) => request.reference,
                    Request::Withdrawal(_) | Request::Operator(_) => None,
                };
                let received_reference =
                    &mut self.incarnations[node].eligibility.received_reference;
                *received_reference = (*received_reference).max(reference);
            }
            Input::Answer { from, boot, to_boot, answer, .. }
                if *to_boot == self.incarnations[node].boot =>
            {
                self.consistency_answered(node, from.index(), *boot, answer);
            }
            Input::Admit { node: whom, .. } => {
                let whom = whom.index();
                let eligibility = &self.incarnations[node].eligibility;
                let view = &eligibility.views[whom];
                // EXEMPTION: I5. After a peer's restart, `vipward admit` may admit the digest in a delayed heartbeat
                // of the peer's earlier process. Reason: Boot IDs have no order, so the node cannot know which process
                // is the newer one until that process replies (rule: new incarnation).
                let known = if whom == node {
                    [eligibility.configured.map(|configured| configured.0), None, None]
                } else {
                    [
                        view.reported.map(|reported| reported.digest),
                        view.newest.map(|(_, _, reported)| reported.digest),
                        view.unconfirmed_digest,
                    ]
                };
                self.consistency
                    .asked
                    .extend(known.into_iter().flatten().map(|digest| (whom, digest)));
            }
            Input::Switchover { switchover, .. }
                if switchover.waiver != vipward_core::Waiver::Nothing =>
            {
                self.consistency.forced.push(switchover.to.map(|to| to.index()));
            }
            // A cloud notice of an interruption allows one move beyond `moves_per_hour`.
            Input::Notices(notices) if !notices.is_empty() => {
                self.consistency.extra_moves[node] += 1
            }
            Input::Maintenance { node, on: true, .. } => {
                self.consistency.extra_moves[node.index()] += 1
            }
            Input::Maintenance { node, on: false, .. } => {
                self.consistency.pending_returns[node.index()] += 1;
            }
            _ => {}
        }
    }

    /// A node's eligibility state according to its events.
    pub(crate) fn standing(&self, node: usize) -> Standing {
        self.incarnations[node].eligibility.standing
    }

    /// Whether a node is running and in maintenance.
    pub(crate) fn is_maintained(&self, node: usize) -> bool {
        self.incarnations[node].alive && self.standing(node) == Standing::Maintenance
    }

    /// Whether a node has the newest reference configuration that a majority has recorded.
    pub(crate) fn is_in_force(&self, node: usize) -> bool {
        let configured =
            self.incarnations[node].eligibility.configured.map(|configured| configured.0);
        self.in_force().map(|reference| reference.digest) == configured
    }

    /// Whether a node has the newest reference configuration that any running node reports.
    pub(crate) fn has_reference(&self, node: usize) -> bool {
        let incarnations = self.incarnations.iter().filter(|incarnation| incarnation.alive);
        let highest =
            incarnations.filter_map(|incarnation| incarnation.eligibility.sent_reference).max();
        let configured =
            self.incarnations[node].eligibility.configured.map(|configured| configured.0);
        highest.is_none_or(|reference| Some(reference.digest) == configured)
    }
}
