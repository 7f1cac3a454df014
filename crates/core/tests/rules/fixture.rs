//! A single node under test, with a virtual clock and scripted peers, disk and cloud.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vipward_core::*;

pub(crate) use crate::configs::*;
pub(crate) use crate::peer_messages::*;

/// The preferred load balancer, priority 200.
pub(crate) const A: NodeId = NodeId(0);
/// The other load balancer, priority 100.
pub(crate) const B: NodeId = NodeId(1);
/// The witness, which votes but never owns a VIP.
pub(crate) const W: NodeId = NodeId(2);
pub(crate) const WEB: GroupId = GroupId(0);
pub(crate) const EIP: AddressId = AddressId(0);
/// The secondary private IP of a group that has no other address.
pub(crate) const SIP: AddressId = AddressId(0);
pub(crate) const LINK: LinkId = LinkId(0);
/// The heartbeat interval.
pub(crate) const H: Duration = Duration::from_secs(1);
/// The lease: three heartbeat intervals.
pub(crate) const LEASE: Duration = Duration::from_secs(3);
/// The part of the lease that a master relies on (90 %), which leaves a margin for clock drift.
pub(crate) const OWN_LEASE: Duration = Duration::from_millis(2_700);
/// The priority-based delays before `B` and `A` start an election: `(256 - 100)/256 * H` and `(256 - 200)/256 * H`.
pub(crate) const SKEW_B: Duration = Duration::from_nanos(609_375_000);
pub(crate) const SKEW_A: Duration = Duration::from_nanos(218_750_000);
/// The smallest time step.
pub(crate) const TICK: Duration = Duration::from_nanos(1);

pub(crate) fn associate(address: AddressId, only: Condition) -> Operation {
    Operation::Claim { kind: AddressKind::ElasticIp, address, only }
}

pub(crate) fn disassociate(held: AssociationId) -> Operation {
    Operation::Release { kind: AddressKind::ElasticIp, address: EIP, held }
}

pub(crate) fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(millis)
}

pub(crate) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn timing(heartbeat: Duration, misses: u32) -> Timing {
    Timing::new(heartbeat, misses, Duration::from_secs(30), true).unwrap()
}

pub(crate) fn priority(value: u8) -> Priority {
    Priority::try_from(value).unwrap()
}

/// The boot ID that identifies the n-th run of a node's daemon.
pub(crate) fn boot(node: NodeId, incarnation: u128) -> BootId {
    BootId(u128::from(node.0) * 1_000 + incarnation)
}

/// With the `mutations` feature, enables the deliberate bug that `VIPWARD_MUTATION` names, for mutation testing.
pub(crate) fn choose_mutation() {
    #[cfg(feature = "mutations")]
    if let Ok(name) = std::env::var("VIPWARD_MUTATION") {
        assert!(mutation::choose(&name), "unknown mutation {name:?}");
    }
}

/// One node and its scripted environment.
pub(crate) struct Rig {
    pub(crate) node: Node,
    pub(crate) config: Arc<Config>,
    pub(crate) now: Timestamp,
    /// The last persisted state.
    pub(crate) disk: Option<PersistentState>,
    /// Whether disk writes complete. If not, they get no result.
    pub(crate) writes: bool,
    /// The scripted peers that immediately answer this node's heartbeats, and its notices that it has resigned as
    /// master or abandoned an election.
    pub(crate) answering: Vec<NodeId>,
    /// Whether cloud API reads are answered immediately. They show `held` as each VIP's association.
    pub(crate) reads: bool,
    pub(crate) held: Option<Association>,
    /// The associations that cloud API reads show for individual addresses, instead of `held`.
    pub(crate) held_overrides: BTreeMap<AddressId, Option<Association>>,
    /// Whether cloud API reads show an Elastic IP on the addresses.
    pub(crate) has_elastic_ip: bool,
    /// Which run of its daemon each node is in, indexed by node ID. The number increases with each restart.
    pub(crate) incarnations: Vec<u128>,
    /// The reference configuration that the peers report.
    pub(crate) reference: Option<Reference>,
    /// Whether the peers acknowledge the operator's overrides of the configuration consistency check (`vipward admit`)
    /// that this node sends in its heartbeats.
    pub(crate) stores_admissions: bool,
    /// How long this node was unreachable, according to the peers.
    pub(crate) away: Option<Duration>,
    /// The reservation of the master role for a restarting daemon, as the peers report it in their replies.
    pub(crate) hold: Option<RestartReservation>,
    /// The membership that each peer reports. A peer without an entry does not support membership changes.
    pub(crate) lists: BTreeMap<NodeId, Membership>,
    /// Whether the peers report their membership as stored or confirmed, rather than only configured.
    pub(crate) agreed: bool,
    /// This node's last heartbeat.
    last_beat: Option<Arc<Heartbeat>>,
    /// When the fixture last answered one of this node's heartbeats automatically.
    answered_at: Timestamp,
    sends: u64,
    ids: u64,
}

impl Rig {
    /// Starts the node at time zero, with existing state on disk.
    pub(crate) fn new(config: Config) -> Self {
        Self::start(config, 1, Some(PersistentState::default()), at(0))
    }

    pub(crate) fn start(
        config: Config,
        incarnation: u128,
        disk: Option<PersistentState>,
        now: Timestamp,
    ) -> Self {
        choose_mutation();

        let config = Arc::new(config);
        let incarnations = vec![1; config.nodes.len()];
        let me = boot(config.me, incarnation);
        // Stored state always includes the membership.
        let disk = disk.map(|disk| {
            let membership = disk.membership.or(Some(Membership::settled(config.voters())));
            PersistentState { membership, ..disk }
        });
        let node = Node::new(Arc::clone(&config), me, 1, disk.clone(), now);

        let mut rig = Self {
            node,
            config,
            now,
            disk,
            writes: true,
            answering: Vec::new(),
            reads: true,
            held: None,
            held_overrides: BTreeMap::new(),
            has_elastic_ip: false,
            incarnations,
            reference: None,
            stores_admissions: true,
            away: None,
            hold: None,
            lists: BTreeMap::new(),
            agreed: true,
            last_beat: None,
            answered_at: now,
            sends: 0,
            ids: 0,
        };
        rig.incarnations[rig.config.me.index()] = incarnation;
        rig
    }

    /// Simulates a crash and restart of the node, which keeps its saved state and gets a new boot ID.
    pub(crate) fn restart(&mut self) {
        let me = self.config.me;
        self.incarnations[me.index()] += 1;
        let incarnation = boot(me, self.incarnations[me.index()]);
        self.node =
            Node::new(Arc::clone(&self.config), incarnation, 2, self.disk.clone(), self.now);
    }

    /// Reports a successful run of each fatal check, without which the node starts no election.
    pub(crate) fn pass_fatal_checks(&mut self) {
        let config = Arc::clone(&self.config);
        for (check, _) in
            (0..).map(CheckId).zip(&config.checks).filter(|(_, it)| it.effect == CheckEffect::Fatal)
        {
            self.input(Input::CheckResult { check, passed: true });
        }
    }

    pub(crate) fn me(&self) -> BootId {
        self.boot(self.config.me)
    }

    pub(crate) fn boot(&self, node: NodeId) -> BootId {
        boot(node, self.incarnations[node.index()])
    }

    /// Feeds one input to the node, followed by the scripted responses to its outputs. Returns all outputs.
    pub(crate) fn input(&mut self, input: Input) -> Vec<Output> {
        let mut inputs = std::collections::VecDeque::from([input]);
        let mut all = Vec::new();
        while let Some(input) = inputs.pop_front() {
            let out = self.node.step(self.now, input);
            let sent = crate::outputs::last_beat(&out);
            self.last_beat = sent.or(self.last_beat.take());
            for output in &out {
                inputs.extend(self.scripted_response(output));
            }
            all.extend(out);
            assert!(all.len() < 10_000, "the node keeps producing outputs");
        }
        all
    }

    fn scripted_response(&mut self, output: &Output) -> Option<Input> {
        match output {
            Output::Persist(durable) if self.writes => {
                self.disk = Some(*durable.clone());
                Some(Input::Persisted(durable.clone()))
            }
            Output::Call(call) if self.reads && call.operation.mutates().is_none() => {
                Some(finished(call, self.read_of(call)))
            }
            Output::Send { to, request: Request::Heartbeat(beat) }
                if self.answering.contains(to) =>
            {
                Some(self.renewing(*to, beat))
            }
            Output::Send { to, request: Request::Withdrawal(Withdrawals { send, .. }) }
                if self.answering.contains(to) =>
            {
                Some(self.answer_from(*to, Answer::WithdrawalAck { send: *send }))
            }
            Output::Persist(_)
            | Output::Call(_)
            | Output::Arbiter(_)
            | Output::Send { .. }
            | Output::Answer { .. }
            | Output::Probe { .. }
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
            | Output::OperatorDone { .. }
            | Output::Kernel { .. }
            | Output::Hook(_)
            | Output::Event(_)
            | Output::Stopped => None,
        }
    }

    /// Reports the FIN of the silent connection with `peer`, and that a connection attempt, started now, was refused.
    pub(crate) fn connection_refused(&mut self, peer: NodeId, link: LinkId) -> Vec<Output> {
        let (boot, tried_at) = (boot(peer, self.incarnations[peer.index()]), self.now);
        let mut out = self.input(Input::SilentConnectionClosed { peer, boot });
        out.extend(self.input(Input::ConnectRefused { peer, link, tried_at }));
        out
    }

    /// The result that a cloud API read of the first address's owner would have now.
    pub(crate) fn read(&self) -> CallOutcome {
        let seen = Observation::new(EIP, None, self.held.clone());
        CallOutcome::Ok(CallReply::Described(vec![seen]))
    }

    /// The result that the cloud API read `call` would have now.
    pub(crate) fn read_of(&self, call: &CloudCall) -> CallOutcome {
        let Operation::Observe { addresses, .. } = &call.operation else { return self.read() };
        let seen = addresses.iter().map(|address| {
            let association = self.held_overrides.get(address).unwrap_or(&self.held).clone();
            let has_elastic_ip = self.has_elastic_ip;
            Observation { address: *address, ip: None, association, has_elastic_ip }
        });
        CallOutcome::Ok(CallReply::Described(seen.collect()))
    }

    /// A heartbeat reply that renews every requested lease.
    pub(crate) fn renewing(&self, peer: NodeId, beat: &Heartbeat) -> Input {
        self.answering_beat(peer, beat, Renewal::Renewed { had_run_out: false }, None)
    }

    /// The membership that `peer` reports. By default, that is the voter list from before any change in progress.
    pub(crate) fn membership_of(&self, peer: NodeId) -> Membership {
        let stored = self.disk.as_ref().and_then(|disk| disk.membership.as_ref());
        let before = stored.map(|active| active.former.first().unwrap_or(&active.voters).clone());
        let unchanged = || Membership::settled(before.unwrap_or_else(|| self.config.voters()));

        self.lists.get(&peer).cloned().unwrap_or_else(unchanged)
    }

    pub(crate) fn answering_beat(
        &self,
        peer: NodeId,
        beat: &Heartbeat,
        renewal: Renewal,
        promised: Option<Promised>,
    ) -> Input {
        let groups = beat.groups.iter().map(|group| GroupBeatAnswer {
            group: group.group,
            renewal: if group.mastered.is_some() { renewal } else { Renewal::None },
            promised,
            elected: None,
            hold: self.hold.filter(|_| group.group == WEB),
        });
        let answer = HeartbeatAnswer {
            send: beat.send,
            sent_at: beat.sent_at,
            muted: Duration::ZERO,
            ceiling: Term(0),
            reference: self.reference.max(beat.reference),
            admissions: if self.stores_admissions { beat.admissions.clone() } else { Vec::new() },
            away: self.away,
            membership: self.membership_of(peer),
            agreed: self.agreed,
            invites: false,
            arbiter: None,
            contested: false,
            assignments: Vec::new(),
            elsewhere: Voters::default(),
            groups: groups.collect(),
        };
        self.answer_from(peer, Answer::Heartbeat(answer))
    }

    pub(crate) fn answer_from(&self, from: NodeId, answer: Answer) -> Input {
        Input::Answer { from, boot: self.boot(from), to_boot: self.me(), link: LINK, answer }
    }

    /// Simulates a restart of `peer`: it answers this node's next heartbeat over `link` with a new boot ID.
    pub(crate) fn new_incarnation_answers(
        &mut self,
        peer: NodeId,
        incarnation: u128,
        link: LinkId,
    ) -> Vec<Output> {
        let answering = std::mem::take(&mut self.answering);
        let beat = crate::starting_states::next_beat(self, peer);
        self.answering = answering;
        self.incarnations[peer.index()] = incarnation;
        let Input::Answer { from, boot, to_boot, answer, .. } =
            self.answering_beat(peer, &beat, Renewal::None, None)
        else {
            panic!("an answer")
        };
        self.input(Input::Answer { from, boot, to_boot, link, answer })
    }

    /// Runs every deadline up to and including `until`.
    pub(crate) fn run_to(&mut self, until: Timestamp) -> Vec<Output> {
        let mut all = Vec::new();
        let mut steps = 0;
        while self.node.next_deadline() <= until {
            steps += 1;
            assert!(steps < 100_000, "deadlines keep recurring at {:?}", self.now);
            self.now = self.now.max(self.node.next_deadline());
            all.extend(self.input(Input::DeadlineReached));
            if all.contains(&Output::Stopped) {
                return all; // The process has ended.
            }
        }
        self.now = self.now.max(until);
        all
    }

    pub(crate) fn pass(&mut self, duration: Duration) -> Vec<Output> {
        self.run_to(self.now + duration)
    }

    /// Advances the clock without running deadlines, as if the process were suspended.
    pub(crate) fn sleep(&mut self, duration: Duration) {
        self.now = self.now + duration;
    }

    pub(crate) fn request(&mut self, from: NodeId, request: Request) -> Vec<Output> {
        self.ids += 1;
        let boot = self.boot(from);
        self.input(Input::Request { from, boot, link: LINK, id: RequestId(self.ids), request })
    }

    /// Delivers a peer's next heartbeat. If this node is joining, the peer also answers this node's last heartbeat. A
    /// standby gets such an answer occasionally too, so that it does not have to rejoin.
    pub(crate) fn beat(&mut self, from: NodeId, beat: Beat) -> Vec<Output> {
        let mut out = self.beat_without_reply(from, beat);
        let standing = self.node.status(self.now).standing;
        let backup = self.role() == RoleName::Backup && self.now.since(self.answered_at) > H * 5;
        if let Some(last) =
            self.last_beat.clone().filter(|_| standing == Standing::Joining || backup)
        {
            self.answered_at = self.now;
            let answer = self.answering_beat(from, &last, Renewal::None, None);
            out.extend(self.input(answer));
        }
        out
    }

    /// Delivers a peer's next heartbeat, without any reply from that peer.
    pub(crate) fn beat_without_reply(&mut self, from: NodeId, beat: Beat) -> Vec<Output> {
        let heartbeat = self.heartbeat(from, beat);
        self.request(from, Request::Heartbeat(heartbeat))
    }

    pub(crate) fn heartbeat(&mut self, from: NodeId, beat: Beat) -> Arc<Heartbeat> {
        self.sends += 1;
        let groups = self.config.group_ids().map(|group| {
            let configured = self.config.priority(group, from);
            GroupBeat {
                group,
                priority: configured.map(|own| beat.priority.map_or(own, priority)),
                healthy: beat.healthy,
                failing: None,
                stalled: false,
                departing: false,
                lacks_answer: false,
                holds: beat.holds,
                unserved: false,
                mastered: beat.mastered.filter(|_| group == WEB),
                elected: beat.elected.filter(|_| group == WEB),
                elected_term: beat.elected_term,
                seen: beat.seen,
                vips: beat.vips.clone(),
                stopping: false,
                has_arbiter_vote: false,
                passes_checks: false,
                probe: None,
                failing_weight: 0,
                comparison: Default::default(),
                loan: Default::default(),
                hold: beat.hold.filter(|_| group == WEB),
            }
        });

        Arc::new(Heartbeat {
            send: SendNumber(self.sends),
            sent_at: Timestamp::from_millis(self.sends),
            up_for: beat.up_for,
            standing: beat.standing,
            digest: beat.digest,
            contents: beat.contents.unwrap_or(beat.digest),
            loaded: beat.digest,
            loadable: beat.contents.unwrap_or(beat.digest),
            in_sync: self.reference.is_some_and(|reference| reference.digest == beat.digest),
            revision: None,
            changed: None,
            lease: None,
            certificate_files: None,
            peers_by_link: Vec::new(),
            lacks_arbiter: false,
            lease_limit: None,
            expired_certificates: None,
            host_facts: vipward_core::HostFacts::default(),
            has_unreadable_entries: false,
            discovered_inputs: None,
            handshakes: [].into(),
            facts: Vec::new(),
            shared: beat.shared,
            reference: self.reference,
            admissions: beat.admissions,
            preflight_ok: beat.preflight_ok,
            preflight_reason: None,
            hears: self.config.members().filter(|node| *node != from).collect(),
            ceiling: beat.ceiling,
            groups: groups.collect(),
            withdrawals: beat.withdrawals,
            director: None,
            alarms: Vec::new(),
            leaves_in: None,
            is_terminating: false,
            declining: None,
            assignments: Vec::new(),
        })
    }

    pub(crate) fn withdrawing(&mut self, from: NodeId, withdrawal: Withdrawal) -> Vec<Output> {
        self.sends += 1;
        let list = vec![withdrawal];
        self.request(from, Request::Withdrawal(Withdrawals { send: SendNumber(self.sends), list }))
    }

    /// A vote request from a ready load balancer with its configured priority.
    pub(crate) fn vote_request(&mut self, from: NodeId, term: u64) -> VoteRequest {
        self.sends += 1;
        let rank = Rank {
            reference: true,
            standing: Standing::Ready,
            preflight_ok: true,
            holds: false,
            priority: self.config.priority(WEB, from).unwrap_or(Priority::LEAST),
            name: std::cmp::Reverse(self.config.name_rank(from)),
        };
        VoteRequest {
            send: SendNumber(self.sends),
            group: WEB,
            term: Term(term),
            lease: LEASE,
            rank,
            digest: Digest([7; 32]),
            reference: None,
            exception: None,
            cause: Cause::MasterSilent,
            evidence: None,
        }
    }

    pub(crate) fn ask(&mut self, from: NodeId, term: u64) -> Vec<Output> {
        let request = self.vote_request(from, term);
        self.request(from, Request::Vote(request))
    }

    /// Requests this node's vote and returns the denial, waiting for it if the vote is deferred.
    pub(crate) fn expect_denial(&mut self, from: NodeId, term: u64) -> Denial {
        let mut out = self.ask(from, term);
        if crate::outputs::votes(&out).is_empty() {
            out = self.pass(H);
        }
        crate::outputs::denial(&out)
    }

    /// Delivers a peer's answer to this node's vote request.
    pub(crate) fn vote(&mut self, from: NodeId, request: &VoteRequest, vote: Vote) -> Vec<Output> {
        let (send, group, term) = (request.send, request.group, request.term);
        let answer = Answer::Vote(VoteAnswer { send, group, term, vote });
        let input = self.answer_from(from, answer);
        self.input(input)
    }

    pub(crate) fn finish(&mut self, call: &CloudCall, outcome: CallOutcome) -> Vec<Output> {
        self.input(finished(call, outcome))
    }

    pub(crate) fn group(&self) -> GroupStatus {
        self.node.status(self.now).groups.remove(0)
    }

    pub(crate) fn role(&self) -> RoleName {
        self.group().role
    }

    pub(crate) fn alarms(&self) -> Vec<AlarmName> {
        self.node.status(self.now).alarms.into_iter().map(|(name, _, _)| name).collect()
    }
}

pub(crate) fn finished(call: &CloudCall, outcome: CallOutcome) -> Input {
    Input::CallFinished { call: call.id, outcome, request_id: None, took: millis(10) }
}

pub(crate) fn associated(id: &str) -> CallOutcome {
    CallOutcome::Ok(CallReply::Associated(AssociationId(id.into())))
}

pub(crate) fn held_by(id: &str, node: NodeId) -> Option<Association> {
    Some(Association { id: AssociationId(id.into()), holder: Holder::Node(node) })
}
