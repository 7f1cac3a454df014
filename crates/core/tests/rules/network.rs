//! An in-memory cluster with a lossless network and a minimal cloud.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::storage::{LOCATION, Storage, pair};

/// The one-way network delay.
const DELAY: Duration = Duration::from_millis(1);
/// How long a cloud call takes.
const CALL: Duration = Duration::from_millis(20);

#[derive(Clone)]
struct Host {
    node: Option<Node>,
    config: Arc<Config>,
    boot: BootId,
    incarnations: u128,
    disk: Option<PersistentState>,
    /// The last known boot ID (ID of one daemon run) of each peer. This host addresses its requests to that ID.
    known_boots: Vec<Option<BootId>>,
}

/// An entry in the queue of things that happen at a later virtual time.
#[derive(Clone)]
#[allow(clippy::large_enum_variant)] // Most events are inputs, so a box would only add an allocation.
enum Event {
    /// An input for the node `to`. It is dropped if that node has restarted since the input was queued.
    Input { to: NodeId, incarnation: BootId, input: Input },
    /// A request, delivered only if the sender knows the receiver's current boot ID.
    Request { from: NodeId, incarnation: BootId, to: NodeId, request: Request },
    /// A health check runs, and repeats the last result that the test set for it.
    Check { of: NodeId, check: CheckId },
    /// A node's cloud API call completes.
    Call { of: NodeId, incarnation: BootId, call: CloudCall },
    /// A self-test of the arbiter's storage ends.
    SelfTest { of: NodeId, incarnation: BootId },
    /// A request reaches the arbiter's storage.
    Stored { of: NodeId, incarnation: BootId, location: Digest, call: ArbiterCall },
}

/// A test cluster in virtual time: the nodes, their network, the cloud and the arbiter's storage.
#[derive(Clone)]
pub(crate) struct Net {
    pub(crate) now: Timestamp,
    hosts: Vec<Host>,
    queue: BTreeMap<(Timestamp, u64), Event>,
    sequence: u64,
    checks: BTreeMap<(NodeId, u8), bool>,
    /// The nodes whose health checks have no result unless the test supplies one.
    pub(crate) slow_checks: BTreeSet<NodeId>,
    asked: BTreeMap<u64, (NodeId, BootId)>,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// The VIP owner according to the mock cloud, which tracks a single owner for all addresses.
    pub(crate) held: Option<Association>,
    /// A group whose addresses are owned by a machine outside the cluster.
    pub(crate) served_outside: Option<GroupId>,
    /// An address that the cloud API reports as having no owner.
    pub(crate) unassigned: Option<AddressId>,
    associations: u64,
    /// Whether the cloud denies every mutating call.
    pub(crate) denies: bool,
    /// The mutating cloud API calls that nodes have started.
    pub(crate) claims: Vec<CloudCall>,
    /// The duration of a mutating cloud call.
    pub(crate) write_time: Duration,
    /// The duration of a cloud API read on the nodes on which it is slow.
    pub(crate) read_times: BTreeMap<NodeId, Duration>,
    /// Whether the nodes' cloud identities are configured, so that a read can name a peer as the owner.
    pub(crate) has_identities: bool,
    /// Nodes whose cloud calls all have the given outcome.
    pub(crate) failing: BTreeMap<NodeId, CallOutcome>,
    /// Pairs of node and VIP for which the mock cloud denies the node's calls to move the VIP.
    pub(crate) refused: BTreeSet<(NodeId, AddressId)>,
    /// Whether every cloud API read times out.
    pub(crate) reads_fail: bool,
    /// Nodes whose state cannot be written.
    pub(crate) unwritable: BTreeSet<NodeId>,
    /// The nodes that claimed an address, in order.
    pub(crate) moves: Vec<NodeId>,
    pub(crate) journal: Vec<(Timestamp, NodeId, vipward_core::Event)>,
    /// What the nodes have told their webhooks about alarms.
    pub(crate) notifications: Vec<(NodeId, AlarmNotification)>,
    pub(crate) command_results: Vec<OperatorResult>,
    pub(crate) stopped: Vec<NodeId>,
    /// The mock of the S3 or DynamoDB storage that provides the tiebreaker vote.
    pub(crate) storage: Storage,
    /// The storage of the nodes whose arbiter has a different location.
    pub(crate) second_storage: Storage,
    blocked: BTreeSet<NodeId>,
    /// The nodes whose firewall responds to heartbeat connections with TCP resets.
    resetting: BTreeSet<NodeId>,
    /// The time until which a test accepts two masters, after it has faked a crash.
    pub(crate) overlap_allowed_until: Timestamp,
    /// The configuration comparisons and repairs that nodes requested.
    pub(crate) repair_outputs: Vec<(NodeId, Output)>,
    /// The requested changes to the firewall rules that allow traffic to layer 2 VIPs, with their times.
    pub(crate) permits: Vec<(Timestamp, NodeId, Permit)>,
}

impl Net {
    /// Starts all nodes simultaneously, with empty disks.
    pub(crate) fn new(configs: impl IntoIterator<Item = Config>) -> Self {
        choose_mutation();

        let configs: Vec<Config> = configs.into_iter().collect();
        let nodes = configs.len();
        let hosts = configs.into_iter().map(|config| Host {
            node: None,
            boot: BootId(0),
            incarnations: 0,
            disk: None,
            known_boots: vec![None; nodes],
            config: Arc::new(config),
        });

        let mut net = Self {
            now: at(1_000),
            hosts: hosts.collect(),
            queue: BTreeMap::new(),
            sequence: 0,
            checks: BTreeMap::new(),
            slow_checks: BTreeSet::new(),
            asked: BTreeMap::new(),
            cut: BTreeSet::new(),
            held: None,
            served_outside: None,
            unassigned: None,
            associations: 0,
            denies: false,
            claims: Vec::new(),
            write_time: CALL,
            read_times: BTreeMap::new(),
            has_identities: true,
            failing: BTreeMap::new(),
            refused: BTreeSet::new(),
            reads_fail: false,
            unwritable: BTreeSet::new(),
            moves: Vec::new(),
            journal: Vec::new(),
            notifications: Vec::new(),
            command_results: Vec::new(),
            stopped: Vec::new(),
            storage: Storage::default(),
            second_storage: Storage::default(),
            blocked: BTreeSet::new(),
            resetting: BTreeSet::new(),
            overlap_allowed_until: Timestamp::default(),
            repair_outputs: Vec::new(),
            permits: Vec::new(),
        };
        net.ids().for_each(|id| net.start(id));
        net
    }

    /// Two load balancers and a witness, after `lb-a` has become master and claimed the VIP.
    pub(crate) fn settled() -> Self {
        let mut net = Self::new([config(A), config(B), config(W)]);
        net.run(Duration::from_secs(20));
        assert_eq!(net.masters(), [A]);
        assert_eq!(net.holder(), Some(A));
        net.clear_history();
        net
    }

    /// Two load balancers and a storage arbiter as tiebreaker, after `lb-a` has become master and claimed the VIP.
    pub(crate) fn settled_pair() -> Self {
        let mut net = Self::new([pair(A), pair(B)]);
        net.run(Duration::from_secs(30));
        assert_eq!(net.masters(), [A]);
        assert_eq!(net.holder(), Some(A));
        net.clear_history();
        net
    }

    /// Clears the recorded events, moves and storage requests.
    pub(crate) fn clear_history(&mut self) {
        self.moves.clear();
        self.journal.clear();
        self.notifications.clear();
        self.storage.requests.clear();
    }

    fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..).map(NodeId).take(self.hosts.len())
    }

    pub(crate) fn start(&mut self, id: NodeId) {
        let now = self.now;
        let host = &mut self.hosts[id.index()];
        host.incarnations += 1;
        host.boot = boot(id, host.incarnations);
        host.known_boots.fill(None);
        let (disk, seed) = (host.disk.clone(), u64::from(id.0));
        host.node = Some(Node::new(Arc::clone(&host.config), host.boot, seed, disk, now));
        self.execute(id, Output::RunChecks);
    }

    /// The process is killed; its peers see their connections close.
    pub(crate) fn kill(&mut self, id: NodeId) {
        self.hosts[id.index()].node = None;
        let boot = self.hosts[id.index()].boot;
        for peer in self.ids().filter(|peer| *peer != id) {
            self.later(peer, Input::SilentConnectionClosed { peer: id, boot });
            self.later(peer, Input::Connections { peer: id, open: 0 });
        }
    }

    /// Stops the daemon cleanly, and waits for its exit.
    pub(crate) fn stop(&mut self, id: NodeId) {
        self.input(id, Input::Stop);
        while self.status(id).is_some() {
            self.run(H / 4);
        }
    }

    /// Sets the stored state of a stopped node.
    pub(crate) fn set_disk(&mut self, id: NodeId, disk: PersistentState) {
        self.hosts[id.index()].disk = Some(disk);
    }

    /// The machine restarts, not only the daemon.
    pub(crate) fn reboot(&mut self, id: NodeId) {
        self.kill(id);
        if let Some(disk) = self.disk(id) {
            self.set_disk(id, PersistentState { in_service: None, ..disk });
        }
        self.start(id);
    }

    pub(crate) fn disk(&self, id: NodeId) -> Option<PersistentState> {
        self.hosts[id.index()].disk.clone()
    }

    /// The cluster membership (voter lists) stored on a node's disk.
    pub(crate) fn membership(&self, id: NodeId) -> Option<Membership> {
        self.hosts[id.index()].disk.as_ref()?.membership.clone()
    }

    /// Replaces a node's configuration, with effect from its next start.
    pub(crate) fn set_config(&mut self, id: NodeId, config: Config) {
        self.hosts[id.index()].config = Arc::new(config);
    }

    /// Erases the stored state of a stopped node.
    pub(crate) fn lose_disk(&mut self, id: NodeId) {
        self.hosts[id.index()].disk = None;
    }

    /// Partitions a node from all peers. Connections time out instead of being refused.
    pub(crate) fn isolate(&mut self, id: NodeId) {
        self.ids().filter(|peer| *peer != id).for_each(|peer| self.cut(id, peer));
    }

    pub(crate) fn cut(&mut self, a: NodeId, b: NodeId) {
        self.cut.extend([(a, b), (b, a)]);
    }

    pub(crate) fn cut_one_way(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Drops the requests to a node, but not the answers to its own requests.
    pub(crate) fn block_port(&mut self, id: NodeId) {
        self.blocked.insert(id);
    }

    /// Responds to the requests to a node with TCP resets. The node's own requests still get answers.
    pub(crate) fn reset_port(&mut self, id: NodeId) {
        self.resetting.insert(id);
    }

    pub(crate) fn heal(&mut self) {
        self.resetting.clear();
        self.blocked.clear();
        self.cut.clear();
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now + after, self.sequence), event);
    }

    fn later(&mut self, to: NodeId, input: Input) {
        let incarnation = self.hosts[to.index()].boot;
        self.schedule(DELAY, Event::Input { to, incarnation, input });
    }

    /// Delivers an input to a node immediately and carries out its outputs. Does nothing if the node is stopped.
    pub(crate) fn input(&mut self, to: NodeId, input: Input) {
        let now = self.now;
        let Some(node) = &mut self.hosts[to.index()].node else { return };
        if let Input::CheckResult { check, passed } = input {
            self.checks.insert((to, check.0), passed);
        }
        let out = node.step(now, input);
        for output in out {
            self.execute(to, output);
        }
    }

    /// Makes the node's first health check pass on its next run, without reporting a result yet.
    pub(crate) fn recover_unnoticed(&mut self, id: NodeId) {
        self.checks.insert((id, 0), true);
    }

    fn execute(&mut self, id: NodeId, output: Output) {
        let incarnation = self.hosts[id.index()].boot;

        match output {
            Output::Send { to, request } => {
                self.schedule(DELAY, Event::Request { from: id, incarnation, to, request });
            }
            Output::Answer { id: request, answer } => {
                let Some((to, to_boot)) = self.asked.remove(&request.0) else { return };
                let input =
                    Input::Answer { from: id, boot: incarnation, to_boot, link: LINK, answer };
                if !self.cut.contains(&(id, to)) {
                    self.schedule(DELAY, Event::Input { to, incarnation: to_boot, input });
                }
            }
            Output::Probe { peer } => self.probe(id, peer),
            Output::Prepare { group } => {
                let input = Input::Prepared { group };
                self.schedule(DELAY, Event::Input { to: id, incarnation, input });
            }
            Output::UpdateBridge => {}
            Output::Notify(notification) => self.notifications.push((id, notification)),
            Output::RunChecks => {
                for check in (0..).map(CheckId).take(self.hosts[id.index()].config.checks.len()) {
                    self.schedule(DELAY, Event::Check { of: id, check });
                }
            }
            Output::Permit { permit, .. } => self.permits.push((self.now, id, permit)),
            Output::Call(call) => {
                self.claims.extend(call.operation.mutates().map(|_| call.clone()));
                let read_time = self.read_times.get(&id).copied().unwrap_or(CALL);
                let time =
                    if call.operation.mutates().is_some() { self.write_time } else { read_time };
                self.schedule(time, Event::Call { of: id, incarnation, call });
            }
            Output::Persist(_) if self.unwritable.contains(&id) => {
                self.later(id, Input::PersistFailed)
            }
            Output::Persist(durable) => {
                self.hosts[id.index()].disk = Some(*durable.clone());
                let input = Input::Persisted(durable);
                self.schedule(DELAY, Event::Input { to: id, incarnation, input });
            }
            Output::Compare { .. } | Output::Pull { .. } => self.repair_outputs.push((id, output)),
            Output::TestArbiter => self.start_self_test(id, self.storage.delay(id) * 10),
            Output::Arbiter(call) => {
                self.storage.requests.push((self.now, id, call.operation.clone()));
                let location =
                    self.hosts[id.index()].config.arbiter.map_or(LOCATION, |it| it.location);
                self.schedule(
                    self.storage.delay(id),
                    Event::Stored { of: id, incarnation, location, call },
                );
            }
            Output::Kernel { .. }
            | Output::Hook(_)
            | Output::Revoke { .. }
            | Output::Extend { .. } => {}
            Output::OperatorDone { result, .. } => self.command_results.push(result),
            Output::Event(event) => self.journal.push((self.now, id, event)),
            Output::Stopped => {
                self.stopped.push(id);
                self.kill(id);
            }
        }
    }

    fn probe(&mut self, from: NodeId, peer: NodeId) {
        if self.cut.contains(&(from, peer)) || self.cut.contains(&(peer, from)) {
            return;
        }
        if self.resetting.contains(&peer) {
            if self.resetting.contains(&from) {
                self.later(from, Input::Connections { peer, open: 0 });
            }
            return self
                .later(from, Input::ConnectRefused { peer, link: LINK, tried_at: self.now });
        }

        let host = &self.hosts[peer.index()];
        let input = match host.node {
            Some(_) => Input::BootAnswered { peer, boot: host.boot, link: LINK },
            None => Input::ConnectRefused { peer, link: LINK, tried_at: self.now },
        };
        self.later(from, input);
    }

    fn arrive(&mut self, from: NodeId, incarnation: BootId, to: NodeId, request: Request) {
        if self.cut.contains(&(from, to)) || self.blocked.contains(&to) {
            return;
        }
        if self.resetting.contains(&to) {
            self.hosts[from.index()].known_boots[to.index()] = None;
            return self.probe(from, to);
        }

        let known = self.hosts[from.index()].known_boots[to.index()];
        let host = &self.hosts[to.index()];
        if host.node.is_none() || known != Some(host.boot) {
            let met = host.boot;
            let alive = host.node.is_some();
            if alive {
                self.hosts[from.index()].known_boots[to.index()] = Some(met);
                self.later(from, Input::Connections { peer: to, open: 2 });
                self.later(to, Input::Connections { peer: from, open: 2 });
            }
            self.probe(from, to);
            return;
        }

        if !host.config.is_member(from) {
            // The transport rejects a sender that is not a member, and reports whether it uses a member's name.
            let (sender, nodes) = (host.config.nodes[from.index()].clone(), &host.config.nodes);
            let named = nodes.iter().position(|node| !node.gone && node.name == sender.name);
            let twin = named.and_then(|peer| u8::try_from(peer).ok()).map(NodeId);
            self.later(from, Input::Refused { peer: to, differs: Mismatch::List });
            if let Some(peer) = twin {
                self.input(to, Input::Twin { peer, at: sender.at.into() });
            } else {
                self.input(to, Input::Stranger { name: sender.name.into() });
            }
            return;
        }

        self.sequence += 1;
        self.asked.insert(self.sequence, (from, incarnation));
        let id = RequestId(self.sequence);
        self.input(to, Input::Request { from, boot: incarnation, link: LINK, id, request });
    }

    fn end_call(&mut self, of: NodeId, incarnation: BootId, call: &CloudCall) {
        if let Some(outcome) = self.failing.get(&of).cloned() {
            return self.finish_call(of, incarnation, call, outcome);
        }
        if self.reads_fail && call.operation.mutates().is_none() {
            return self.finish_call(of, incarnation, call, CallOutcome::Timeout);
        }
        let is_denied = |address| self.denies || self.refused.contains(&(of, address));
        if call.operation.mutates().is_some_and(is_denied) {
            let denied = CallOutcome::Denied { code: "UnauthorizedOperation".into() };
            return self.finish_call(of, incarnation, call, denied);
        }

        let reply = match &call.operation {
            Operation::Observe { kind: _, addresses } => {
                let outside = || Association {
                    id: AssociationId("outside".into()),
                    holder: Holder::Outside("eni-9".into()),
                };
                let is_on_peer = self.holder().is_some_and(|holder| holder != of);
                let is_outside =
                    self.served_outside == Some(call.group) || (is_on_peer && !self.has_identities);
                let held = if is_outside { Some(outside()) } else { self.held.clone() };
                let seen = addresses.iter().map(|address| {
                    Observation::new(
                        *address,
                        Some([198, 51, 100, 10].into()),
                        held.clone().filter(|_| self.unassigned != Some(*address)),
                    )
                });
                CallReply::Described(seen.collect())
            }
            Operation::Claim { .. } => {
                self.associations += 1;
                let id = AssociationId(format!("assoc-{}", self.associations).into());
                self.held = Some(Association { id: id.clone(), holder: Holder::Node(of) });
                self.moves.push(of);
                CallReply::Associated(id)
            }
            Operation::Release { .. } => {
                self.held = None;
                CallReply::Disassociated
            }
        };

        let outcome = CallOutcome::Ok(reply);
        self.finish_call(of, incarnation, call, outcome);
    }

    fn finish_call(
        &mut self,
        of: NodeId,
        incarnation: BootId,
        call: &CloudCall,
        outcome: CallOutcome,
    ) {
        let input = Input::CallFinished {
            call: call.id,
            outcome,
            request_id: None,
            took: self.read_times.get(&of).copied().unwrap_or(CALL),
        };
        if self.hosts[of.index()].boot == incarnation {
            self.input(of, input);
        }
    }

    /// Lets time pass; at every step at most one node has a valid lease.
    pub(crate) fn run(&mut self, duration: Duration) {
        let until = self.now + duration;
        let mut journaled = usize::MAX;
        let mut steps_at_once = 0;
        loop {
            let queued = self.queue.keys().next().map_or(Timestamp::NEVER, |key| key.0);
            let hosts = self.hosts.iter().filter_map(|host| host.node.as_ref());
            let timer = hosts.map(Node::next_deadline).min().unwrap_or(Timestamp::NEVER);
            let next = queued.min(timer);
            if next > until {
                self.now = until;
                return;
            }
            steps_at_once = if next > self.now { 0 } else { steps_at_once + 1 };
            assert!(steps_at_once < 100_000, "a deadline never ends at {:?}", self.now);
            self.now = self.now.max(next);
            if queued <= timer {
                let (_, event) = self.queue.pop_first().unwrap();
                self.apply(event);
            } else {
                for id in self.ids() {
                    let due = self.hosts[id.index()].node.as_ref().map(Node::next_deadline);
                    if due.is_some_and(|due| due <= self.now) {
                        self.input(id, Input::DeadlineReached);
                    }
                }
            }
            // Check for split brain only when the event log has grown, because a node that becomes master logs it.
            if self.journal.len() != journaled && self.now >= self.overlap_allowed_until {
                journaled = self.journal.len();
                assert!(self.masters().len() <= 1, "two masters at {:?}", self.now);
            }
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Input { to, incarnation, input } => {
                if self.hosts[to.index()].boot == incarnation {
                    self.input(to, input);
                }
            }
            Event::Request { from, incarnation, to, request } => {
                self.arrive(from, incarnation, to, request)
            }
            Event::Check { of, .. } if self.slow_checks.contains(&of) => {}
            Event::Check { of, check } => {
                let passed = self.checks.get(&(of, check.0)) != Some(&false);
                self.input(of, Input::CheckResult { check, passed });
            }
            Event::Call { of, incarnation, call } => self.end_call(of, incarnation, &call),
            Event::SelfTest { of, incarnation } => self.end_self_test(of, incarnation),
            Event::Stored { of, incarnation, location, call } => {
                let storage =
                    if location == LOCATION { &mut self.storage } else { &mut self.second_storage };
                let (mut outcome, delay) = (storage.apply(of, &call), storage.delay(of));
                if delay * 2 > call.timeout {
                    outcome = ArbiterOutcome::Unknown { what: "no answer in time".into() };
                }

                let took = (delay * 2).min(call.timeout);
                let input = Input::ArbiterFinished { call: call.id, outcome, took };
                self.schedule(
                    took.saturating_sub(delay),
                    Event::Input { to: of, incarnation, input },
                );
            }
        }
    }

    pub(crate) fn config(&self, id: NodeId) -> Config {
        Config::clone(&self.hosts[id.index()].config)
    }

    fn start_self_test(&mut self, id: NodeId, duration: Duration) {
        let incarnation = self.hosts[id.index()].boot;
        if self.storage.self_tests.insert((id, incarnation)) {
            self.schedule(duration, Event::SelfTest { of: id, incarnation });
        }
    }

    /// Reports the result, and repeats a failed test after a second.
    fn end_self_test(&mut self, id: NodeId, incarnation: BootId) {
        self.storage.self_tests.remove(&(id, incarnation));
        if self.hosts[id.index()].boot != incarnation {
            return;
        }

        let problem = self.storage.self_test(id).map(Arc::from);
        if problem.is_some() {
            self.start_self_test(id, Duration::from_secs(1));
        }
        let write_time = self.storage.write_times.get(&id).copied();
        self.input(id, Input::ArbiterChecked { problem, write_time });
    }

    /// Changes a node's configuration digest, with effect from its next start.
    pub(crate) fn reconfigure(&mut self, id: NodeId, digest: Digest) {
        let host = &mut self.hosts[id.index()];
        let config = with((*host.config).clone(), |config| config.shared = digest);
        host.config = Arc::new(config);
    }

    /// Changes a node's configuration digest and reloads the node.
    pub(crate) fn reload(&mut self, id: NodeId, digest: Digest) {
        self.reconfigure(id, digest);
        let config = Arc::clone(&self.hosts[id.index()].config);
        self.input(id, Input::Reload(config));
    }

    /// Replaces a node's configuration, and reloads the node if it is running. Returns any reasons for refusal.
    pub(crate) fn try_reload(&mut self, id: NodeId, config: Config) -> Vec<String> {
        let host = &mut self.hosts[id.index()];
        let refusals = host.node.as_ref().map(|node| node.reload_refusals(&config));
        let refusals = refusals.unwrap_or_default();
        if refusals.is_empty() {
            host.config = Arc::new(config);
            let config = Arc::clone(&host.config);
            self.input(id, Input::Reload(config));
        }
        refusals
    }

    /// Kills the daemon and restarts it immediately with a different configuration digest.
    pub(crate) fn restart_with(&mut self, id: NodeId, digest: Digest) {
        self.kill(id);
        self.reconfigure(id, digest);
        self.start(id);
    }

    pub(crate) fn explain(&self, id: NodeId, group: GroupId) -> Option<Explanation> {
        self.hosts[id.index()].node.as_ref()?.explain(group, self.now)
    }

    /// The full status of a node. Panics if the node is not running.
    pub(crate) fn node_status(&self, id: NodeId) -> Status {
        self.hosts[id.index()].node.as_ref().expect("the node is running").status(self.now)
    }

    pub(crate) fn pace(&self, id: NodeId) -> Pace {
        self.hosts[id.index()].node.as_ref().expect("the node is running").pace()
    }

    pub(crate) fn standing(&self, id: NodeId) -> Standing {
        self.node_status(id).standing
    }

    pub(crate) fn alarms(&self, id: NodeId) -> Vec<AlarmName> {
        self.node_status(id).alarms.into_iter().map(|(name, _, _)| name).collect()
    }

    /// The exceptions to the configuration consistency check that voters applied since the last [`Net::clear_history`].
    pub(crate) fn exceptions(&self) -> Vec<Exception> {
        let granted = self.journal.iter().filter_map(|(_, _, event)| {
            if let EventKind::VoteGranted { exception, .. } = event.kind {
                return exception;
            }
            None
        });
        granted.collect()
    }

    pub(crate) fn status(&self, id: NodeId) -> Option<GroupStatus> {
        let node = self.hosts[id.index()].node.as_ref()?;
        Some(node.status(self.now).groups.remove(0))
    }

    pub(crate) fn disputed_facts(&self, id: NodeId) -> Vec<(Fact, Urgency)> {
        self.hosts[id.index()].node.as_ref().unwrap().disputed_facts().into_iter().collect()
    }

    pub(crate) fn masters(&self) -> Vec<NodeId> {
        let is_master =
            |id: &NodeId| self.status(*id).is_some_and(|it| it.role == RoleName::Master);
        self.ids().filter(is_master).collect()
    }

    pub(crate) fn holder(&self) -> Option<NodeId> {
        let Holder::Node(node) = self.held.as_ref()?.holder else { return None };
        Some(node)
    }

    pub(crate) fn term(&self, id: NodeId) -> Option<Term> {
        Some(self.status(id)?.term)
    }

    /// The role changes logged since the last [`Net::clear_history`].
    pub(crate) fn role_changes(&self) -> Vec<(NodeId, RoleName, RoleName)> {
        let changes = self.journal.iter().filter_map(|(_, node, event)| {
            if let EventKind::RoleChanged { from, to, .. } = event.kind {
                return Some((*node, from, to));
            }
            None
        });
        changes.collect()
    }

    /// The winner and time of the first election since the last [`Net::clear_history`].
    pub(crate) fn elected_at(&self) -> Option<(NodeId, Timestamp)> {
        self.journal.iter().find_map(|(at, node, event)| {
            let elected = matches!(event.kind, EventKind::RoleChanged { to: RoleName::Master, .. });
            elected.then_some((*node, *at))
        })
    }
}
