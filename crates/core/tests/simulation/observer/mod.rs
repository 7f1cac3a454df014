//! The invariant checker. It sees only real time and each core's inputs and outputs, never a node's internal state. The
//! invariants are in `docs/internals/protocol.md`.

mod addresses;
mod arbiter;
mod calls;
mod consistency;
mod faked_crashes;
mod journal;
mod lease;
mod lists;
mod local;
mod notifications;
mod promise;
mod reserved_role;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use vipward_core::{
    BootId, Cause, Config, Heartbeat, Input, NodeId, Output, PersistentState, Request, RoleName,
    Standing, VoteRequest, Withdrawal, WithdrawalKind,
};

use crate::clock::{Moment, Nanos};
use crate::host::Host;
use crate::plan::{ADDRESSES, GROUPS, MACHINES};

pub(crate) use calls::{AddressState, MutatingCall};
pub(crate) use lease::{Candidacy, Mastership};
pub(crate) use lists::Lists;
pub(crate) use promise::Promise;

/// How many sent messages the checker remembers per daemon process. The core remembers fewer.
const SENDS: usize = 512;

/// An invariant that was broken.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Violation {
    pub(crate) invariant: &'static str,
    pub(crate) what: String,
}

/// A request that waits for its answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    pub(crate) asker: usize,
    pub(crate) asker_incarnation: u32,
    pub(crate) link: u8,
    pub(crate) send: u64,
}

/// One sent heartbeat or vote request.
#[derive(Clone, Copy, Debug)]
struct Sent {
    number: u64,
    at: Moment,
    /// By group: the term and lease that the heartbeat announced.
    mastered: [Option<(u64, Nanos)>; GROUPS],
    /// By group: the term and duration for which a restarting master asks the voters to reserve its role.
    hold: [Option<(u64, Nanos)>; GROUPS],
    /// The group, term and lease of a vote request.
    vote: Option<(usize, u64, Nanos)>,
}

/// A master's heartbeat, and when its lease ends on the receiver's clock.
#[derive(Clone, Copy, Debug, Default)]
struct MasterBeat {
    from: usize,
    term: u64,
    send: u64,
    until: Nanos,
}

/// The checker's record of one run of a daemon, from its start to its exit.
#[derive(Clone)]
pub(crate) struct Incarnation {
    number: u32,
    alive: bool,
    config: Arc<Config>,
    /// The voter lists that the core knows to be on disk.
    lists: Lists,
    /// The voter lists that were active when the current step began.
    lists_before: Lists,
    /// Whether the node has a stored membership.
    has_list: bool,
    /// How long the daemon may take to stop, by its configuration at the time of the stop request.
    time_limit: Option<Nanos>,
    started_at: Moment,
    /// Until when the node must not vote after its start, on its own clock.
    voting_delay_until: Nanos,
    sends: VecDeque<Sent>,
    boot: BootId,
    roles: [RoleName; GROUPS],
    role_known: [bool; GROUPS],
    pub(crate) masterships: [Option<Mastership>; GROUPS],
    candidacies: [Option<Candidacy>; GROUPS],
    /// By group: the last heartbeat received from a master.
    seen: [MasterBeat; GROUPS],
    resigned: [u64; GROUPS],
    released: [Vec<u64>; GROUPS],
    voluntary: [Vec<Nanos>; GROUPS],
    /// By group: the times at which the node resigned because it could not serve.
    failovers: [Vec<Nanos>; GROUPS],
    pub(crate) address_states: [[AddressState; ADDRESSES]; GROUPS],
    calls: Vec<calls::PendingCall>,
    /// The time of the node's last cloud call, and the rate limit's tokens left after that call.
    tokens: Option<(Nanos, f64)>,
    local: local::Local,
    notifications: notifications::Notifications,
    eligibility: consistency::Eligibility,
    asked: arbiter::Requests,
}

/// The invariant checker for one simulation run.
#[derive(Clone)]
pub(crate) struct Observer {
    voters: usize,
    /// Whether the cluster has an arbiter.
    arbiter: bool,
    pub(crate) incarnations: Vec<Incarnation>,
    /// By voter and group: the voter's latest promise to each node that it will elect no other node.
    promises: Vec<[[Option<Promise>; MACHINES]; GROUPS]>,
    /// By group: every election.
    pub(crate) elections: [Vec<Election>; GROUPS],
    /// By node and group: the highest term in which it was a candidate.
    last_candidacy: [[u64; GROUPS]; MACHINES],
    /// By node: the highest term that it granted or used.
    pub(crate) used: [u64; MACHINES],
    /// By node: the longest lease stored on its disk.
    pub(crate) on_disk: [Nanos; MACHINES],
    /// False once stored state was lost, such as a node's disk, because election terms may then repeat.
    pub(crate) terms_preserved: bool,
    /// The votes and lease renewals that voters granted in the current step, which are checked at its end.
    made: Vec<promise::NewPromise>,
    started: Vec<u64>,
    stepped_down: Option<(usize, u64)>,
    due: Option<journal::ExpectedEvent>,
    /// Every cloud API call that claims or releases a VIP, in order.
    pub(crate) mutating_calls: Vec<MutatingCall>,
    consistency: consistency::ConsistencyState,
    reservations: reserved_role::Reservations,
    /// By node: its clock at its last step.
    now: [Nanos; MACHINES],
    /// State for checking changes to the configured VIPs. `None` in runs without such changes.
    changes: Option<addresses::Changes>,
    faked_crashes: Vec<faked_crashes::FakedCrash>,
    pub(crate) violation: Option<Violation>,
}

/// An election that a node has won.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Election {
    pub(crate) term: u64,
    pub(crate) node: usize,
    pub(crate) at: Nanos,
    pub(crate) cause: Option<vipward_core::Cause>,
}

impl Observer {
    pub(crate) fn new(configs: &[Arc<Config>]) -> Self {
        let voters = configs.len();
        let arbiter = configs[0].arbiter.is_some();
        let incarnation = |config: &Arc<Config>| {
            Incarnation::new(0, BootId(0), Arc::clone(config), Moment::default(), 0)
        };
        let mut incarnations: Vec<Incarnation> = configs.iter().map(incarnation).collect();
        for incarnation in &mut incarnations {
            incarnation.alive = false;
        }
        Self {
            voters,
            arbiter,
            incarnations,
            promises: vec![[[None; MACHINES]; GROUPS]; voters],
            elections: [const { Vec::new() }; GROUPS],
            last_candidacy: [[0; GROUPS]; MACHINES],
            used: [0; MACHINES],
            on_disk: [0; MACHINES],
            terms_preserved: true,
            made: Vec::new(),
            started: Vec::new(),
            stepped_down: None,
            due: None,
            mutating_calls: Vec::new(),
            consistency: consistency::ConsistencyState::default(),
            reservations: reserved_role::Reservations::default(),
            now: [0; MACHINES],
            changes: None,
            faked_crashes: Vec::new(),
            violation: None,
        }
    }

    /// Records the first violation.
    pub(crate) fn violate(&mut self, invariant: &'static str, what: impl FnOnce() -> String) {
        let checked = self.changes.is_none() || addresses::CHECKED.contains(&invariant);
        if checked && self.violation.is_none() {
            self.violation = Some(Violation { invariant, what: what() });
        }
    }

    /// Starts a new record for a daemon process that has just started.
    pub(crate) fn process_started(
        &mut self,
        node: usize,
        (number, boot): (u32, BootId),
        at: Moment,
        config: &Arc<Config>,
        disk: Option<&PersistentState>,
    ) {
        let longest_promise = disk.map(|disk| disk.longest_promise).unwrap_or_default();
        let voting_delay = config.timing.lease().max(longest_promise);
        let voting_delay_until = at.local + nanos(voting_delay);
        self.incarnations[node] =
            Incarnation::new(number, boot, Arc::clone(config), at, voting_delay_until);
        self.reservations.forget_confirmations(node);
        self.incarnations[node].local = local::Local::default();
        self.incarnations[node].lists = Lists::new(config, disk);
        self.incarnations[node].has_list = disk.is_some_and(|disk| disk.membership.is_some());
        self.consistency_started(node, disk);
        self.address_user_started(node, disk);
    }

    /// Records that a node's daemon has exited, which ends every lease that it held as master.
    pub(crate) fn died(&mut self, node: usize, real: Nanos) {
        self.incarnations[node].alive = false;
        self.address_user_died(node);
        self.consistency_died(node, real);
    }

    /// Records an input before the core gets it.
    pub(crate) fn before(&mut self, node: usize, at: Moment, hosts: &[Host], input: &Input) {
        self.address_input(node, input);
        self.now[node] = at.local;
        self.incarnations[node].lists_before = self.incarnations[node].lists;
        self.consistency_before(node, at, input);

        match input {
            // The core ignores replies from removed nodes.
            Input::Answer { from, boot, to_boot, answer, .. }
                if *to_boot == self.incarnations[node].boot
                    && self.incarnations[node].config.is_member(*from) =>
            {
                let is_from_dead_boot = self.incarnations[from.index()].boot != *boot;
                for mastership in self.incarnations[node].masterships.iter_mut().flatten() {
                    mastership.has_dead_voter_reply |= is_from_dead_boot;
                }
                self.on_answer(node, at, hosts, from.index(), answer);
                self.reservation_confirmed(node, from.index(), answer);
            }
            Input::ArbiterFinished { call, outcome, .. } => {
                self.arbiter_answered(node, at, hosts, *call, outcome);
            }
            Input::CallFinished { call, outcome, request_id, .. } => {
                self.call_finished(node, at, *call, outcome, request_id.as_ref());
            }
            Input::Request { from, boot, request, .. } => {
                // The core need not act on requests from a process that has died.
                let speaker = &self.incarnations[from.index()];
                let listed = self.incarnations[node].config.is_member(*from);
                if speaker.alive && speaker.boot == *boot && listed {
                    self.record_requested_lease(node, at, request);
                    self.record_master_beat(node, at, from.index(), request);
                }
            }
            Input::Reload(config) => {
                let incarnation = &mut self.incarnations[node];
                incarnation.config = Arc::clone(config);
                if !incarnation.has_list {
                    incarnation.lists = Lists::new(config, None);
                }
            }
            Input::Stop => {
                let incarnation = &mut self.incarnations[node];
                let time_limit =
                    incarnation.config.call_timeout + incarnation.config.timing.lease();
                incarnation.time_limit.get_or_insert(nanos(time_limit));
            }
            Input::Persisted(durable) => {
                let incarnation = &mut self.incarnations[node];
                if durable.membership.is_some() {
                    incarnation.has_list = true;
                    incarnation.lists = Lists::new(&incarnation.config, Some(durable));
                }
            }
            _ => {}
        }
    }

    /// Checks one output of a core.
    pub(crate) fn output(&mut self, node: usize, at: Moment, hosts: &[Host], output: &Output) {
        self.address_output(node, at, hosts, output);

        match output {
            Output::Send { request, .. } => match request {
                Request::Heartbeat(beat) => {
                    self.beat_sent(node, at, hosts, beat);
                    self.consistency_beat(node, at, beat);
                }
                Request::Vote(request) => self.vote_sent(node, at, hosts, request),
                Request::Withdrawal(list) => {
                    for withdrawal in &list.list {
                        self.record_withdrawal(node, at, withdrawal);
                    }
                }
                Request::Operator(_) => {}
            },
            Output::Call(call) => self.call_requested(node, at, call),
            Output::Extend { call, not_after } => self.call_extended(node, *call, *not_after),
            Output::Arbiter(call) => self.arbiter_asked(node, at, call),
            Output::Event(event) => self.journaled(node, at, hosts, event),
            Output::Kernel { group, address, wanted } => {
                self.kernel_requested(node, (group.index(), address.index()), *wanted);
            }
            Output::Hook(hook) => self.hook_run(node, hook),
            Output::Notify(notification) => self.notified(node, at.real, notification),
            Output::Persist(durable) => {
                let incarnation = &mut self.incarnations[node];
                if !incarnation.has_list && durable.membership.is_some() {
                    // The core uses its first voter list before the disk write completes.
                    incarnation.has_list = true;
                    incarnation.lists = Lists::new(&incarnation.config, Some(durable));
                }
                self.consistency_persists(node, at, durable);
            }
            Output::Answer { .. }
            | Output::Probe { .. }
            | Output::Prepare { .. }
            | Output::RunChecks
            | Output::TestArbiter
            | Output::UpdateBridge
            | Output::Compare { .. }
            | Output::Pull { .. }
            | Output::Revoke { .. }
            | Output::OperatorDone { .. } => {}
            // `announced.rs` checks the effect of the nftables rules that let a machine answer for layer 2 VIPs.
            Output::Permit { .. } => {}
            Output::Stopped => {
                self.incarnations[node].local.stopped = true;
                self.check_exit(node, at, hosts);
            }
        }
    }

    /// Runs the checks that need all outputs of a step.
    pub(crate) fn after(&mut self, node: usize, real: Nanos, hosts: &[Host]) {
        self.check_promises(real, hosts);
        self.check_grants();
        self.check_completed_probation();
        self.check_step_down(node);
        self.check_hooks(node);
        self.finished_journaled(node);
    }

    fn record_withdrawal(&mut self, node: usize, at: Moment, withdrawal: &Withdrawal) {
        let (group, term) = (withdrawal.group.index(), withdrawal.term.0);
        let incarnation = &mut self.incarnations[node];
        match withdrawal.kind {
            WithdrawalKind::Release => {
                if !incarnation.released[group].contains(&term) {
                    incarnation.released[group].push(term);
                }
                if incarnation.candidacies[group].as_ref().is_some_and(|c| c.term == term) {
                    incarnation.candidacies[group] = None;
                }
            }
            WithdrawalKind::Resign { cause, successor } => {
                self.reservation_ended(group, term);
                let incarnation = &mut self.incarnations[node];
                if incarnation.resigned[group] < term {
                    incarnation.resigned[group] = term;
                    let successor = successor.map(|node| node.index());
                    self.consistency_resigned(group, successor, cause, at.real);
                    let stops = self.incarnations[node].time_limit.is_some();
                    let claims_failed = cause == Cause::Preventive && successor.is_none() && !stops;
                    self.count_move(
                        node,
                        at,
                        group,
                        if claims_failed { Cause::CheckFailed } else { cause },
                    );
                }
                let incarnation = &mut self.incarnations[node];
                if incarnation.masterships[group].as_ref().is_some_and(|m| m.term <= term) {
                    incarnation.masterships[group] = None;
                }
            }
        }
    }

    /// Records a heartbeat from a node that is still master when it arrives.
    fn record_master_beat(&mut self, node: usize, at: Moment, from: usize, request: &Request) {
        let Request::Heartbeat(beat) = request else { return };
        for group in &beat.groups {
            let index = group.group.index();
            let is_master = |term| self.term_of(from, index) == Some(term);
            if let Some(mastered) = group.mastered
                && is_master(mastered.term.0)
            {
                let (term, send) = (mastered.term.0, beat.send.0);
                let until = at.local + nanos(mastered.lease);
                let seen = &mut self.incarnations[node].seen[index];
                if (seen.term, seen.send) < (term, send) {
                    *seen = MasterBeat { from, term, send, until };
                }
            }
        }
    }

    fn record_requested_lease(&mut self, node: usize, at: Moment, request: &Request) {
        let incarnation = &mut self.incarnations[node];
        if at.local >= incarnation.voting_delay_until {
            return;
        }
        let seen = match request {
            Request::Heartbeat(beat) => {
                beat.groups.iter().filter_map(|g| g.mastered).map(|m| nanos(m.lease)).max()
            }
            Request::Vote(request) => Some(nanos(request.lease)),
            Request::Withdrawal(_) | Request::Operator(_) => None,
        };
        if let Some(lease) = seen {
            incarnation.voting_delay_until =
                incarnation.voting_delay_until.max(incarnation.started_at.local + lease);
        }
    }
}

impl Incarnation {
    fn new(
        number: u32,
        boot: BootId,
        config: Arc<Config>,
        started_at: Moment,
        voting_delay_until: Nanos,
    ) -> Self {
        Self {
            number,
            alive: true,
            lists: Lists::new(&config, None),
            lists_before: Lists::new(&config, None),
            has_list: false,
            time_limit: None,
            config,
            started_at,
            voting_delay_until,
            sends: VecDeque::new(),
            boot,
            roles: [RoleName::Backup; GROUPS],
            role_known: [false; GROUPS],
            masterships: [const { None }; GROUPS],
            candidacies: [const { None }; GROUPS],
            seen: [MasterBeat::default(); GROUPS],
            resigned: [0; GROUPS],
            released: [const { Vec::new() }; GROUPS],
            voluntary: [const { Vec::new() }; GROUPS],
            failovers: [const { Vec::new() }; GROUPS],
            address_states: std::array::from_fn(|_| {
                std::array::from_fn(|_| AddressState::default())
            }),
            calls: Vec::new(),
            tokens: None,
            local: local::Local::default(),
            notifications: notifications::Notifications::default(),
            eligibility: consistency::Eligibility::new(Standing::Joining),
            asked: arbiter::Requests::default(),
        }
    }

    fn heartbeat(&self) -> Nanos {
        nanos(self.config.timing.heartbeat_interval())
    }

    fn remember(&mut self, sent: Sent) {
        if self.sends.back().is_some_and(|last| last.number >= sent.number) {
            return; // This message was already recorded when it was sent to a different peer.
        }
        if self.sends.len() >= SENDS {
            self.sends.pop_front();
        }
        self.sends.push_back(sent);
    }

    fn sent(&self, number: u64) -> Option<&Sent> {
        let index = self.sends.binary_search_by_key(&number, |sent| sent.number).ok()?;
        self.sends.get(index)
    }
}

fn beat_record(at: Moment, beat: &Heartbeat) -> Sent {
    let (mut mastered, mut hold) = ([None; GROUPS], [None; GROUPS]);
    for group in &beat.groups {
        let index = group.group.index();
        mastered[index] = group.mastered.map(|m| (m.term.0, nanos(m.lease)));
        // Only a master uses `hold` to ask voters to keep its role while it restarts. In other nodes' heartbeats,
        // `hold` merely reports an existing reservation.
        let asked = group.hold.filter(|_| group.mastered.is_some());
        hold[index] = asked.map(|hold| (hold.term.0, nanos(hold.left)));
    }
    Sent { number: beat.send.0, at, mastered, hold, vote: None }
}

fn vote_record(at: Moment, request: &VoteRequest) -> Sent {
    let vote = Some((request.group.index(), request.term.0, nanos(request.lease)));
    Sent { number: request.send.0, at, mastered: [None; GROUPS], hold: [None; GROUPS], vote }
}

/// Converts a duration to nanoseconds.
pub(crate) fn nanos(duration: Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// The letter that identifies a node in traces.
pub(crate) fn letter(node: usize) -> char {
    char::from(b'a' + u8::try_from(node).unwrap_or(25))
}

/// [`letter`] for a node ID.
pub(crate) fn id_letter(node: NodeId) -> char {
    letter(node.index())
}
