//! The top-level state machine of a node, which receives every input and emits every output.

mod alarms;
mod arbiter_answers;
mod bootstrap;
mod borrowing;
mod clearance;
mod commands;
mod degradation;
mod drift;
mod drill;
mod group_changes;
mod heartbeat;
mod maintenance;
pub(crate) mod membership;
mod messages;
mod notifier;
mod pace;
mod reference;
pub(crate) mod refused_checks;
mod repair;
mod service_alarms;
mod snapshot;
mod standing;
mod supply;
mod tasks;
mod text;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use self::commands::PendingAdmission;
pub use self::text::reload::CHANGES_ARBITER;
use crate::cluster::commands::Forward;
use crate::cluster::commands::ReplyTarget;
use crate::cluster::health::{after_reload, brief};
use crate::cluster::peer::ContactKind;
use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::election::handover::PREPARE_TIMEOUT;
use crate::election::lifecycle::find_mut;
use crate::protocol::alarm::AlarmName;
use crate::protocol::comparison::RunOutcome;
use crate::protocol::config::Config;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::facts::{Fact, Urgency};
use crate::protocol::input::{Input, PersistentState};
use crate::protocol::output::Output;
use crate::protocol::types::{BootId, CheckId, Timestamp};

/// The longest time from a stop request to `Output::Stopped`. It leaves the daemon time to flush its journal within
/// the `TimeoutStopSec=30s` of the systemd unit.
pub const STOP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// The state machine of one node. The crate documentation describes how to drive it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Node {
    pub(crate) shared: Shared,
    /// The running groups, in the order of their IDs.
    pub(crate) groups: Vec<Group>,
    /// The groups that were added and have not started yet, or were removed.
    idle: Vec<Group>,
    forwards: Vec<Forward>,
    pending_admissions: Vec<PendingAdmission>,
    /// The maintenance commands that await a write to disk, each with the requested state.
    maintenance_replies: Vec<(ReplyTarget, bool)>,
    /// When this node's configuration began to differ from the cluster's reference configuration.
    drift_since: Option<Timestamp>,
    notifier: notifier::Notifier,
    /// When the load balancer stopped running the configuration that is on disk.
    unapplied_since: Option<Timestamp>,
    /// Until when the site is requested quickly.
    quick_until: Timestamp,
    /// The running `vipward divert` on this node.
    borrowing: Option<borrowing::Borrowing>,
}

impl Node {
    /// Creates a node that starts at `now` with a new boot ID. `disk` is the state that an earlier process
    /// persisted, if any, and `seed` is the only source of randomness. The first deadline is `now`.
    #[must_use]
    pub fn new(
        config: Arc<Config>,
        boot: BootId,
        seed: u64,
        disk: Option<PersistentState>,
        now: Timestamp,
    ) -> Self {
        let shared = Shared::new(config, boot, seed, disk, now);
        let all = shared.config.group_ids().map(|id| Group::new(&shared, id));
        let (groups, idle) = all.partition(|group| shared.config.has_group(group.id));
        Self {
            shared,
            groups,
            idle,
            forwards: Vec::new(),
            pending_admissions: Vec::new(),
            maintenance_replies: Vec::new(),
            drift_since: None,
            notifier: notifier::Notifier::default(),
            unapplied_since: None,
            quick_until: now,
            borrowing: None,
        }
    }

    /// Processes one input. This is the only function that changes the node's state.
    pub fn step(&mut self, now: Timestamp, input: Input) -> Vec<Output> {
        let now = now.max(self.shared.now);
        self.shared.now = now;
        let mut out = Vec::new();
        self.run_expiry_tasks(now, &mut out);
        self.apply(now, input, &mut out);
        self.run_tasks(now, &mut out);
        self.update_pace(now);
        out
    }

    #[fault(AnyAnswerCounts: ours = true)]
    fn apply(&mut self, now: Timestamp, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::DeadlineReached => {}
            Input::Request { from, boot, link, id, request } => {
                self.on_request(now, (from, boot, link), id, request, out);
            }
            Input::Answer { from, boot, to_boot, link, answer } => {
                let ours = to_boot == self.shared.boot;
                let asked_at = self.shared.sent(answer.send()).map(|sent| sent.at);
                let how = ContactKind::Answered { asked_at };
                // Ignore an answer that is addressed to an earlier run of this daemon.
                if ours
                    && self.check_plausible(now, from, answer.highest_term(), out)
                    && self.record_contact(now, from, boot, link, how, out)
                {
                    self.on_answer(now, (from, boot), answer, out);
                }
            }
            Input::BootAnswered { peer, boot, link } => {
                let how = ContactKind::Answered { asked_at: None };
                let first = self.shared.peer(peer).is_some_and(|peer| peer.boot.is_none());
                if self.record_contact(now, peer, boot, link, how, out)
                    && self
                        .shared
                        .member_mut(peer)
                        .is_some_and(|peer| first || peer.record_unconfirmed_boot(boot, link))
                {
                    // Send a heartbeat now instead of at the next interval. A peer's new boot ID is accepted only once
                    // the peer has answered a message that has a sequence number.
                    self.shared.beat_now = true;
                }
            }
            Input::ConnectRefused { peer, link, tried_at } => {
                // Without `crash_detection`, a refused connection does not prove a crash, because it may
                // come from a proxy.
                if self.shared.config.timing.crash_detection
                    && let Some(peer) = self.shared.member_mut(peer)
                {
                    peer.connect_refused(now, link, tried_at);
                }
            }
            Input::SilentConnectionClosed { peer, boot }
            | Input::NoSilentConnection { peer, boot } => {
                if let Some(peer) = self.shared.member_mut(peer) {
                    peer.trust_refusals(boot);
                }
            }
            Input::Refused { peer: node, differs } => {
                if let Some(peer) = self.shared.member_mut(node) {
                    peer.note_refusal(now, differs);
                    self.shared.cluster_evidence.note_refusal(node, differs);
                }
            }
            Input::Clock { peer, skew } => self.on_clock(now, peer, skew, out),
            Input::Stranger { name } => self.shared.cluster_evidence.note_unlisted(name, now),
            Input::Twin { peer, at } => self.on_duplicate(now, peer, at),
            Input::Connections { peer, open } => {
                let interval = self.shared.interval();
                if let Some(peer) = self.shared.member_mut(peer) {
                    peer.set_connections(now, open, interval);
                }
            }
            Input::CheckResult { check, passed } => self.on_check(now, check, passed, out),
            Input::ComparativeResult { check, outcome, took } => {
                self.on_comparative_result(check, outcome, took, out);
            }
            Input::ConnectionRefused { check, port } => self.on_refused_check(check, port, out),
            Input::Bridging(group, bridging) => {
                if let Some(group) = find_mut(&mut self.groups, group) {
                    group.bridging = bridging;
                }
            }
            Input::Borrow(request) => self.on_borrow(request),
            Input::Facts(plan) => self.shared.plan_facts(&plan),
            Input::FactResult { fact, passed, took } => self.shared.record_fact(fact, passed, took),
            Input::ExpiredCertificates(names) => {
                self.shared.certificates.set_expired(names.as_deref())
            }
            Input::HostFacts(facts) => {
                self.shared.beat_now |= facts.awaits_port_tests;
                self.shared.host_facts = facts;
            }
            Input::DiscoveredInputs(inputs) => self.shared.record_inputs(inputs),
            Input::Handshakes(results) => self.shared.certificates.set_handshakes(now, &results),
            Input::SiteCertificates(names) => self.shared.certificates.set_sites(&names),
            Input::CertificateFiles(paths) => self.shared.certificates.files.replace(now, paths),
            Input::ProbeResult { group, outcome } => self.shared.record_probe(group, outcome),
            Input::ProbeSilence { group, is_silent } => {
                if let Some(group) = find_mut(&mut self.groups, group) {
                    group.is_probe_silent = is_silent;
                }
            }
            Input::CheckSuspicion { check, suspicion } => {
                if let Some(check) = self.shared.checks.get_mut(check.index()) {
                    check.record_suspicion(now, suspicion);
                }
            }
            Input::CheckReason { check, reason, is_runnable } => {
                if let Some(check) = self.shared.checks.get_mut(check.index()) {
                    check.reason = reason.map(|reason| brief(&reason));
                    check.is_runnable = is_runnable;
                }
            }
            Input::CallFinished { call, outcome, request_id, took } => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                for group in self.groups.iter_mut().chain(&mut self.idle) {
                    if group.on_call_finished(&mut cx, call, &outcome, request_id.as_ref(), took) {
                        break;
                    }
                }
            }
            Input::ArbiterFinished { call, outcome, .. } => {
                self.on_arbiter_finished(now, call, outcome, out);
            }
            Input::ArbiterChecked { problem, write_time } => {
                self.shared.arbiter_problems.note_self_test(problem);
                self.shared.arbiter_write_time = write_time;
            }
            Input::Kernel { group, address, state } => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                let mut all = self.groups.iter_mut().chain(&mut self.idle);
                if let Some(group) = all.find(|it| it.id == group) {
                    group.on_kernel(&mut cx, address, &state);
                }
            }
            Input::PermitRanOut { group } => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                if let Some(of) = find_mut(&mut self.groups, group) {
                    of.allow_rule.on_expired(&mut cx, group);
                }
            }
            Input::Prepared { group } => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                if let Some(group) = find_mut(&mut self.groups, group) {
                    group.on_prepared(&mut cx);
                }
            }
            Input::OwnershipHint { group } => {
                if let Some(group) = find_mut(&mut self.groups, group) {
                    group.ownership.hint(now);
                }
            }
            Input::Preflight { problems } => self.on_preflight(now, problems, out),
            Input::Problems { with, problems } => {
                Cx { now, shared: &mut self.shared, out }.report_problems(with, &problems);
            }
            Input::DefaultRoutes(routes) => self.shared.default_routes = routes,
            Input::VipPaths(paths) => self.shared.vip_paths.by_vip = paths,
            Input::Director(director) => self.shared.director = director,
            Input::Notices(notices) => {
                if self.shared.replace_notices(notices) {
                    self.groups.iter_mut().for_each(|group| group.evacuation.note_new_notice());
                }
                self.shared.beat_now = true; // Peers rank this node by its last heartbeat.
            }
            Input::Vitals(vitals) => {
                let before = self.shared.is_degraded();
                self.shared.host_health.update(now, vitals);
                self.shared.beat_now |= self.shared.is_degraded() != before; // Elections prefer healthy hosts.
            }
            Input::Implausible { peer, what } => self.on_implausible(now, peer, &what, out),
            Input::Persisted(durable) => {
                self.shared.disk = *durable;
                self.activate_membership(now, out);
                self.shared.write_ended = true;
                if self.shared.is_written() {
                    self.shared.writing_since = None;
                }
                Cx { now, shared: &mut self.shared, out }.clear(AlarmName::StateNotWritable);
            }
            Input::PersistFailed => {
                self.shared.write_ended = true;
                Cx { now, shared: &mut self.shared, out }
                    .raise(AlarmName::StateNotWritable, || text::alarms::STATE_NOT_WRITABLE.into());
            }
            Input::Switchover { id, switchover } => {
                self.on_switchover(now, switchover, ReplyTarget::Operator(id), out);
            }
            Input::Manifest(last_scan) => {
                Cx { now, shared: &mut self.shared, out }.record_scan(last_scan)
            }
            Input::Compared { with, differences } => {
                self.shared.consistency.record_differences(with, differences)
            }
            Input::PullFinished(outcome) => self.on_pull_finished(now, outcome, out),
            Input::Admit { id, node } => self.on_admit(now, node, ReplyTarget::Operator(id), out),
            Input::Drill { id, to, order } => {
                self.on_drill(now, (to, order), ReplyTarget::Operator(id), out);
            }
            Input::Bootstrap { id } => self.on_bootstrap(now, ReplyTarget::Operator(id), out),
            Input::Maintenance { id, node, on } => {
                self.on_maintenance(now, (node, on), ReplyTarget::Operator(id), out);
            }
            Input::Reload(config) => self.on_reload(now, config, out),
            Input::Checks(checks) => self.on_checks(now, checks),
            Input::OwnInterface(id) => self.shared.own_interface = Some(id),
            Input::ShutsDown => self.shared.shuts_down = true,
            Input::Restarts => self.shared.restarts = true,
            Input::NextContents(contents) => self.shared.next_contents = Some(contents),
            Input::Stop => self.on_stop(now, out),
        }
    }

    /// The pools and ports on which the nodes disagree. They should be tested every second.
    #[must_use]
    pub fn disputed_facts(&self) -> std::collections::BTreeMap<Fact, Urgency> {
        self.shared.disputed_facts()
    }

    fn on_comparative_result(
        &mut self,
        id: CheckId,
        reported: RunOutcome,
        took: Duration,
        out: &mut Vec<Output>,
    ) {
        let is_worse = reported.needs_comparison()
            && self.groups.iter().any(|group| group.has_better_response(&self.shared, id));
        let is_shared = reported.needs_comparison()
            && self.groups.iter().any(|group| group.shares_error(&self.shared, id));
        let outcome = match (reported, is_worse) {
            (RunOutcome::Accepted(_), true) => RunOutcome::Unavailable,
            (RunOutcome::Maintenance, false) => RunOutcome::Inconclusive,
            _ => reported,
        };

        let (now, load) = (self.shared.now, self.shared.load());
        if let Some(check) = self.shared.checks.get_mut(id.index()) {
            check.runs.record(now, outcome, took, load);
            check.runs.record_status(now - took, reported);
            check.runs.has_shared_error =
                is_shared || check.runs.has_shared_error && reported.needs_comparison();
        }
        self.on_check(now, id, outcome.has_passed() || outcome == RunOutcome::Inconclusive, out);
    }

    fn on_check(&mut self, now: Timestamp, check: CheckId, passed: bool, out: &mut Vec<Output>) {
        let config = Arc::clone(&self.shared.config);
        let digest = self.shared.digest();
        let (Some(state), Some(of_check)) =
            (self.shared.checks.get_mut(check.index()), config.checks.get(check.index()))
        else {
            return;
        };
        // The first check run to finish after a configuration change may have begun before it, so another
        // run is requested.
        state.refusal = state.refusal.filter(|_| !passed);
        let current = state.last_digest.replace(digest) == Some(digest);
        state.passed_with = (passed && current).then_some(digest);
        if !current {
            self.shared.consistency.forget_requested_checks();
        }
        if state.record_result(now, passed, of_check) {
            let state = state.state;
            out.push(Output::Event(Event::node(EventKind::CheckChanged { check, state })));
            self.shared.beat_now = true; // Peers use the priority in the last heartbeat.
        }
    }

    fn on_preflight(&mut self, now: Timestamp, problems: Vec<Arc<str>>, out: &mut Vec<Output>) {
        if self.shared.preflight.is_empty() != problems.is_empty() {
            self.shared.beat_now = true;
            if problems.is_empty() {
                // The preflight passes again, so assume that the cause of earlier failed claims has been fixed.
                self.groups.iter_mut().for_each(|group| group.ability.forget_failed_claims());
            }
        }
        Cx { now, shared: &mut self.shared, out }.report_problems(AlarmName::Preflight, &problems);
        self.shared.preflight = problems;
    }

    fn on_reload(&mut self, now: Timestamp, config: Arc<Config>, out: &mut Vec<Output>) {
        if self.is_refused(&config) {
            return; // The daemon has already reported why the reload is refused.
        }

        if self.shared.config.nodes != config.nodes {
            self.apply_node_list(now, &config, out);
        }
        if self.shared.config.checks != config.checks {
            self.shared.checks =
                after_reload(&self.shared.config, &self.shared.checks, &config, now);
        }

        let before = std::mem::replace(&mut self.shared.config, config);
        self.reload_groups(now, &before, out);

        for group in &mut self.groups {
            group.retry_after_reload(&self.shared);
            let member = self.shared.config.priority(group.id, self.shared.config.me).is_some();
            match (&group.role, member) {
                (Role::None, true) => group.role = Role::Backup,
                // The role stays for now. If the reload removed a master's priority, it resigns like any
                // master that cannot serve.
                (Role::None, false) | (Role::Backup | Role::Master(_) | Role::Holding(_), _) => {}
            }
        }

        self.shared.beat_now = true;
    }

    #[fault(StopOvertakesPreparation: prepares_drain = false)]
    fn on_stop(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.shared.stopping.is_some() {
            return;
        }

        // A master that reserves its role first waits up to one lease period for a quorum to confirm that. If that
        // fails, it still needs time to switch over.
        let reserves = self.groups.iter().any(|group| group.wants_reservation(&self.shared));
        let leases = if reserves { 3 } else { 2 };
        let mut timeout = self.shared.config.call_timeout + self.shared.lease() * leases;
        let prepares_drain = self.shared.config.groups.iter().any(|group| group.seamless);
        if prepares_drain {
            timeout += PREPARE_TIMEOUT;
        }

        self.shared.record_successors(self.first_master());
        self.shared.stop_limit = now + STOP_TIMEOUT;
        self.shared.stopping = Some(self.shared.stop_limit.min(now + timeout));
        self.shared.beat_now = true;
        let mut cx = Cx { now, shared: &mut self.shared, out };
        self.groups.iter_mut().for_each(|group| group.stop(&mut cx));
    }
}
