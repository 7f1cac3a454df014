//! Applies random operations to one node and checks its outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_core::*;

use crate::consistency_ops::ConsistencyState;
use crate::fixture::*;
use crate::random_ops::Op;
use crate::rejoin_fixture::{OURS, scan_result};

/// The tested node's promise to vote for no node except `to`, as inferred from its messages.
#[derive(Clone, Copy, Debug)]
struct Promise {
    to: (NodeId, BootId),
    term: Term,
    until: Timestamp,
}

/// The node under test and the history of its outputs.
pub(crate) struct Checker {
    pub(crate) rig: Rig,
    others: [NodeId; 2],
    /// All outputs so far.
    pub(crate) all: Vec<Output>,
    promise: Option<Promise>,
    pending: Vec<PersistentState>,
    calls: Vec<CloudCall>,
    sent: Vec<(NodeId, Request)>,
    asked: BTreeMap<u64, (NodeId, BootId, Request)>,
    answered: BTreeSet<u64>,
    decided: BTreeSet<(NodeId, BootId, SendNumber)>,
    last_beats: BTreeMap<(NodeId, u8), Arc<Heartbeat>>,
    last_asks: BTreeMap<(NodeId, u8), VoteRequest>,
    /// The highest term in which each peer was candidate or master.
    used: BTreeMap<NodeId, u64>,
    last_candidacy: Term,
    elected: Term,
    written: PersistentState,
    next_id: u64,
    /// Operator commands that have no result yet.
    commands: BTreeSet<u64>,
    pub(crate) consistency: ConsistencyState,
    pub(crate) ended: bool,
}

fn lease(choice: u8) -> Duration {
    [LEASE, LEASE, H * 2, H * 5][usize::from(choice % 4)]
}

impl Checker {
    /// `scanned` is whether the configuration consistency check covers more than vipward's own configuration file.
    pub(crate) fn new(me: NodeId, scanned: bool) -> Self {
        let config = with(mixed(me), |config| {
            (config.scanned, config.repair) = (scanned, Repair::Pull);
            (config.probation, config.restart_grace) = (H * 5, H * 5);
            let (name, effect) = ("nginx".into(), CheckEffect::Fatal);
            config.checks.push(CheckConfig { name, rise: 1, fall: 1, effect, groups: Vec::new() });
        });

        let mut rig = Rig::new(config);
        (rig.writes, rig.reads) = (false, false);

        let others = match me {
            A => [B, W],
            B => [A, W],
            _ => [A, B],
        };
        let mut checker = Self {
            rig,
            others,
            all: Vec::new(),
            promise: None,
            pending: Vec::new(),
            calls: Vec::new(),
            sent: Vec::new(),
            asked: BTreeMap::new(),
            answered: BTreeSet::new(),
            decided: BTreeSet::new(),
            last_beats: BTreeMap::new(),
            last_asks: BTreeMap::new(),
            used: BTreeMap::new(),
            last_candidacy: Term(0),
            elected: Term(0),
            written: PersistentState::default(),
            next_id: 0,
            commands: BTreeSet::new(),
            consistency: ConsistencyState::new(),
            ended: false,
        };

        if scanned {
            checker.step(scan_result(OURS));
        }
        checker
    }

    pub(crate) fn other(&self, second: bool) -> NodeId {
        self.others[usize::from(second)]
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    pub(crate) fn apply(&mut self, op: &Op) {
        match op {
            Op::Pass(duration) => self.pass(millis(*duration)),
            Op::Sleep(duration) => self.rig.sleep(millis(*duration)),
            Op::Beat { .. } | Op::Ask { .. } | Op::Withdrawal { .. } => self.ask(op),
            Op::Reply { from, incarnation, back, kind } => {
                self.reply(*from, *incarnation, *back, *kind)
            }
            Op::Contact { from, incarnation, kind } => self.contact(*from, *incarnation, *kind),
            Op::Check(passed) => {
                self.step(Input::CheckResult { check: CheckId(0), passed: *passed });
            }
            Op::Preflight(good) => {
                let problems = if *good { Vec::new() } else { vec!["no permission".into()] };
                self.step(Input::Preflight { problems });
            }
            Op::Disk(works) => {
                if let Some(durable) = self.pending.pop() {
                    self.pending.clear();
                    let failed = Input::PersistFailed;
                    self.step(if *works { Input::Persisted(Box::new(durable)) } else { failed });
                }
            }
            Op::Hint => self.step(Input::OwnershipHint { group: WEB }),
            Op::Kernel(state) => {
                let state = match state {
                    None => KernelState::Failed { what: "busy".into() },
                    Some(true) => KernelState::Is(Presence::Present),
                    Some(false) => KernelState::Is(Presence::Absent),
                };
                self.step(Input::Kernel { group: WEB, address: AddressId(1), state });
            }
            Op::Call { back, kind, holder } => self.end_call(*back, *kind, *holder),
            Op::Operator { to, force, offered } => self.operator(*to, *force, *offered),
            Op::Reload(choice) => {
                let mut config = (*self.rig.config).clone();
                config.timing = timing(H, [3, 2, 5][usize::from(*choice)]);
                self.step(Input::Reload(Arc::new(config)));
            }
            Op::Consistency(op) => self.apply_consistency(op),
            Op::Stop => self.step(Input::Stop),
        }
    }

    /// Runs every deadline within `duration`, and fails if one keeps recurring at the same instant.
    fn pass(&mut self, duration: Duration) {
        let until = self.rig.now + duration;
        let mut here = 0;
        while self.rig.node.next_deadline() <= until && !self.ended {
            let next = self.rig.node.next_deadline().max(self.rig.now);
            here = if next == self.rig.now { here + 1 } else { 0 };
            assert!(here <= 50, "a deadline keeps recurring at {next:?}");
            self.rig.now = next;
            self.step(Input::DeadlineReached);
        }
        self.rig.now = self.rig.now.max(until);
    }

    fn ask(&mut self, op: &Op) {
        let (from, incarnation, request) = match op {
            Op::Beat { from, incarnation, repeat, mastered, lease: length, elected } => {
                let node = self.other(*from);
                let old = self.last_beats.get(&(node, *incarnation)).filter(|_| *repeat).cloned();
                let beat = old.unwrap_or_else(|| {
                    let mut beat = mastered.map_or(Beat::idle(), |term| {
                        Beat::master(u64::from(term)).lease(lease(*length))
                    });
                    let elected = Elected { term: Term(u64::from(*elected)), node };
                    beat.elected = Some(elected).filter(|it| it.term.0 % 3 == 1);
                    self.rig.heartbeat(node, self.consistency.fill_heartbeat(node, beat))
                });

                let used = self.used.entry(node).or_default();
                *used = (*used).max(mastered.map_or(0, u64::from));
                self.last_beats.insert((node, *incarnation), Arc::clone(&beat));
                (node, *incarnation, Request::Heartbeat(beat))
            }
            Op::Ask { from, incarnation, repeat, term, lease: length, evidence } => {
                let node = self.other(*from);
                let old = self.last_asks.get(&(node, *incarnation)).filter(|_| *repeat).cloned();
                let request = old.unwrap_or_else(|| {
                    // Each candidacy of a peer uses a new, higher term.
                    let used = self.used.entry(node).or_default();
                    *used = (*used + 1).max(u64::from(*term));
                    let mut request = self.rig.vote_request(node, *used);
                    request.lease = lease(*length);
                    let dead = self.other(!*from);
                    let dead = CrashEvidence { node: dead, boot: boot(dead, 1) };
                    request.evidence = Some(dead).filter(|_| *evidence);
                    request.reference = self.rig.reference;
                    self.consistency.fill_vote_request(node, &mut request);
                    request
                });

                self.last_asks.insert((node, *incarnation), request.clone());
                (node, *incarnation, Request::Vote(request))
            }
            Op::Withdrawal { from, incarnation, term, resigned, successor } => {
                let node = self.other(*from);
                let term = u64::from(*term);
                let withdrawal = if *resigned {
                    resignation(term, successor.map(NodeId))
                } else {
                    release(term)
                };
                self.record_withdrawal(node, boot(node, u128::from(*incarnation)), withdrawal);
                let withdrawals = Withdrawals { send: SendNumber(1), list: vec![withdrawal] };
                (node, *incarnation, Request::Withdrawal(withdrawals))
            }
            Op::Pass(_)
            | Op::Sleep(_)
            | Op::Reply { .. }
            | Op::Contact { .. }
            | Op::Check(_)
            | Op::Preflight(_)
            | Op::Disk(_)
            | Op::Hint
            | Op::Kernel(_)
            | Op::Call { .. }
            | Op::Operator { .. }
            | Op::Reload(_)
            | Op::Consistency(_)
            | Op::Stop => return,
        };

        let (id, boot) = (RequestId(self.next_id()), boot(from, u128::from(incarnation)));
        self.asked.insert(self.next_id, (from, boot, request.clone()));
        self.step(Input::Request { from, boot, link: LINK, id, request });
    }

    fn reply(&mut self, from: bool, incarnation: u8, back: u8, kind: u8) {
        let from = self.other(from);
        let own: Vec<&Request> =
            self.sent.iter().filter(|(to, _)| *to == from).map(|(_, request)| request).collect();
        let Some(request) = own.iter().rev().nth(usize::from(back)) else { return };
        let answer = match request {
            Request::Heartbeat(beat) => {
                let renewal = match kind {
                    0..=3 => Renewal::Renewed { had_run_out: kind == 3 && back == 0 },
                    _ => Renewal::None,
                };
                let promised = Promised { node: self.other(true), term: Term(9), left: H };
                let promised = Some(promised).filter(|_| kind == 5);
                let input = self.rig.answering_beat(from, beat, renewal, promised);
                let Input::Answer { answer, .. } = input else { return };
                answer
            }
            Request::Vote(request) => {
                let (send, group, term) = (request.send, request.group, request.term);
                let reason = DenialReason::PromisedToCandidate(from);
                let denial = Denial { reason, seen: term, left: H };
                let vote = if kind < 4 { Vote::Granted } else { Vote::Denied(denial) };
                Answer::Vote(VoteAnswer { send, group, term, vote })
            }
            Request::Withdrawal(withdrawals) => Answer::WithdrawalAck { send: withdrawals.send },
            Request::Operator(request) => {
                let result = if kind < 4 { Ok(Done::Accepted) } else { Err(Refusal::Busy) };
                Answer::Operator(OperatorAnswer { send: request.send, result })
            }
        };
        self.forget_promise_to(from);
        let (boot, to_boot) = (boot(from, u128::from(incarnation)), self.rig.me());
        self.step(Input::Answer { from, boot, to_boot, link: LINK, answer });
    }

    fn contact(&mut self, from: bool, incarnation: u8, kind: u8) {
        let peer = self.other(from);
        self.forget_promise_to(peer);
        let boot = boot(peer, u128::from(incarnation));
        if kind == 0 {
            self.step(Input::SilentConnectionClosed { peer, boot });
        }
        self.step(match kind {
            0 => Input::ConnectRefused { peer, link: LINK, tried_at: self.rig.now },
            1 => Input::BootAnswered { peer, boot, link: LINK },
            _ => Input::Connections { peer, open: u16::from(kind - 2) },
        });
    }

    fn end_call(&mut self, back: u8, kind: u8, holder: u8) {
        let Some(index) = self.calls.len().checked_sub(usize::from(back) + 1) else { return };
        let call = self.calls.remove(index);
        let held = if holder > 2 { None } else { held_by(&format!("a{kind}"), NodeId(holder)) };
        let outcome = match (kind, &call.operation) {
            (0, _) => CallOutcome::Timeout,
            (1, _) => CallOutcome::THROTTLED,
            (2, _) => CallOutcome::Refused { code: "no".into() },
            (3, _) => CallOutcome::NotStarted,
            (_, Operation::Observe { .. }) => {
                self.rig.held = held;
                self.rig.read_of(&call)
            }
            (_, Operation::Claim { .. }) => associated(&format!("mine{}", call.id.0)),
            (_, Operation::Release { .. }) => CallOutcome::Ok(CallReply::Disassociated),
        };
        self.step(finished(&call, outcome));
    }

    fn operator(&mut self, to: u8, force: bool, offered: bool) {
        let to = Some(NodeId(to)).filter(|to| to.0 < 4);
        if offered {
            self.peer_command(
                self.other(force),
                PeerCommand::Offer { group: WEB, term: Term(9), force },
            );
        } else {
            let switchover = Switchover { group: WEB, to, waiver: Waiver::forced_if(force) };
            let id = OperatorId(self.next_id());
            self.step(Input::Switchover { id, switchover });
        }
    }

    /// Delivers a command from a peer.
    pub(crate) fn peer_command(&mut self, from: NodeId, command: PeerCommand) {
        let request =
            Request::Operator(OperatorRequest { send: SendNumber(1), to_boot: None, command });
        let (id, boot) = (RequestId(self.next_id()), boot(from, 1));
        self.step(Input::Request { from, boot, link: LINK, id, request });
    }

    /// Forgets that the tested node promised its vote to `node`. The checker assumes that any input that might prove a
    /// crash of `node` ends the promise.
    fn forget_promise_to(&mut self, node: NodeId) {
        self.promise = self.promise.filter(|promise| promise.to.0 != node);
    }

    fn record_withdrawal(&mut self, node: NodeId, boot: BootId, withdrawal: Withdrawal) {
        self.promise = self.promise.filter(|promise| {
            let drops = match withdrawal.kind {
                WithdrawalKind::Release => promise.term == withdrawal.term,
                WithdrawalKind::Resign { .. } => promise.term <= withdrawal.term,
            };
            promise.to != (node, boot) || !drops
        });
    }

    pub(crate) fn step(&mut self, input: Input) {
        if self.ended {
            return;
        }
        if let Input::Switchover { id, .. }
        | Input::Admit { id, .. }
        | Input::Bootstrap { id }
        | Input::Maintenance { id, .. } = &input
        {
            self.commands.insert(id.0);
        }
        let now = self.rig.now;
        let out = self.rig.node.step(now, input);
        // Messages in which the node gives up its candidacy or master role are recorded first, because one step may
        // both free the node's vote and grant it again.
        let me = (self.rig.config.me, self.rig.me());
        for (_, list) in crate::outputs::withdrawals(&out) {
            list.iter().for_each(|it| self.record_withdrawal(me.0, me.1, *it));
        }
        self.ended = out.contains(&Output::Stopped);
        for output in &out {
            self.check_output(output);
        }
        self.check_consistency(&out);
        self.all.extend(out);
        let group = self.rig.group();
        assert!(group.term >= self.elected, "{:?} after {:?}", group.term, self.elected);
        self.elected = group.term;
        let leads = group.role == RoleName::Master;
        assert_eq!(leads, !group.lease_left.is_zero());
        assert!(group.lease_left <= own_lease(H * 5));
    }
}

impl Checker {
    fn check_output(&mut self, output: &Output) {
        let now = self.rig.now;
        let me = (self.rig.config.me, self.rig.me());

        match output {
            Output::Send { to, request } => {
                if let Request::Vote(request) = request
                    && *to == self.others[0]
                {
                    assert!(request.term > self.last_candidacy, "{:?} again", request.term);
                    self.last_candidacy = request.term;
                    if self.rig.node.status(now).muted.is_zero() {
                        self.record_promise(me, request.term, request.lease);
                    }
                }

                if self.sent.len() > 64 {
                    self.sent.drain(..32);
                }
                self.sent.push((*to, request.clone()));
            }
            Output::Answer { id, answer } => {
                assert!(self.answered.insert(id.0), "answered twice");
                self.check_answer(*id, answer);
            }
            Output::Call(call) => {
                self.check_call(call);
                self.calls.push(call.clone());
            }
            Output::Persist(durable) => {
                assert!(durable.ceiling >= self.written.ceiling);
                // A restarted node does not vote for the lease duration saved on disk, so that duration must cover the
                // remainder of the lease that the node has granted.
                let promised = self.promise.map(|promise| promise.until.left(self.rig.now));
                assert!(durable.longest_promise >= promised.unwrap_or_default());
                assert!(durable.reference >= self.written.reference);

                self.written = *durable.clone();
                self.pending.push(*durable.clone());
            }
            Output::OperatorDone { id, .. } => {
                assert!(self.commands.remove(&id.0), "duplicate or unrequested command result");
            }
            Output::Probe { .. }
            | Output::Prepare { .. }
            | Output::RunChecks
            | Output::TestArbiter
            | Output::UpdateBridge
            | Output::Notify(_)
            | Output::Permit { .. }
            | Output::Compare { .. }
            | Output::Pull { .. }
            | Output::Revoke { .. }
            | Output::Extend { .. }
            | Output::Arbiter(_)
            | Output::Stopped
            | Output::Event(_) => {}
            Output::Kernel { address, wanted, .. } => {
                let expected = match self.rig.role() {
                    RoleName::Master => Some(Presence::Present),
                    RoleName::Backup | RoleName::Candidate => Some(Presence::Absent),
                    RoleName::Holding | RoleName::None => None,
                };
                assert_eq!((address.0, Some(*wanted)), (1, expected));
            }
            Output::Hook(hook) => {
                let reported_role = hook.role.map(|role| (role, self.rig.role()));
                let candidate = Some((RoleName::Backup, RoleName::Candidate));
                let is_undo_at_exit = self.ended && hook.role == Some(RoleName::Backup);
                assert!(
                    reported_role.is_none_or(|(reported_role, is)| reported_role == is)
                        || reported_role == candidate
                        || is_undo_at_exit
                );
            }
        }
    }

    fn check_answer(&mut self, id: RequestId, answer: &Answer) {
        let Some((from, boot, request)) = self.asked.get(&id.0).cloned() else { return };
        match (&request, answer) {
            (Request::Vote(request), Answer::Vote(answer)) => {
                let copy = (from, boot, request.send);
                // The reply to a duplicate vote request repeats the vote, but does not extend the candidate's lease.
                if self.decided.insert(copy) && answer.vote == Vote::Granted {
                    self.check_grant(request);
                    self.record_promise((from, boot), request.term, request.lease);
                }
            }
            (Request::Heartbeat(beat), Answer::Heartbeat(answer)) => {
                let copy = (from, boot, beat.send);
                if let Renewal::Renewed { .. } = answer.groups[0].renewal
                    && self.decided.insert(copy)
                {
                    let mastered = beat.groups[0].mastered.expect("renewed without a lease");
                    self.record_promise((from, boot), mastered.term, mastered.lease);
                }
            }
            _ => {}
        }
    }

    /// Records that the tested node promised its vote to `to`, and panics if a promise to a different node is still
    /// valid. A renewal never shortens a promise.
    fn record_promise(&mut self, to: (NodeId, BootId), term: Term, lease: Duration) {
        let now = self.rig.now;
        let until = now + lease;
        self.promise = Some(match self.promise.filter(|promise| promise.until > now) {
            Some(old) if old.to == to => {
                Promise { to, term: old.term.max(term), until: old.until.max(until) }
            }
            Some(old) => panic!("promised {to:?} at {now:?}, while {old:?} is still valid"),
            None => Promise { to, term, until },
        });
    }

    /// Checks that a mutating cloud call starts, and has its send deadline, at least one heartbeat interval before the
    /// master's lease ends.
    fn check_call(&self, call: &CloudCall) {
        if call.operation.mutates().is_none() {
            return;
        }
        let group = self.rig.group();
        let now = self.rig.now;
        assert_eq!(group.role, RoleName::Master, "{call:?}");
        assert!(group.lease_left >= H, "{call:?}");
        assert!(call.not_after.expect("a limit") + H <= now + group.lease_left, "{call:?}");
    }
}
