//! The one loop: inputs in, `Node::step`, orders out. It owns the core.
//!
//! It runs on a thread of its own with the links, so that nothing else in the process can delay
//! a heartbeat. It waits for nobody: what cannot be handed over at once is dropped and counted,
//! but for cloud calls, whose queue is longer than the core can have under way.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use tokio::sync::{mpsc, oneshot};
use vipward_cloud as cloud;
use vipward_core::{
    ArbiterOutcome, CallId, CallOutcome, CloudCall, DrillCommand, Event, EventKind, Explanation,
    GroupId, Input, Node, NodeId, OperatorId, OperatorResult, Output, Permit, Status, Switchover,
    Timestamp,
};
use vipward_host::consistency;
use vipward_host::kernel::Permits;
use vipward_sys::clock;
use vipward_transport::{self as transport, Transport};

use super::alarm::Alarm;

/// What others ask of the loop.
pub(crate) enum Ask {
    /// Its account of itself.
    Status(oneshot::Sender<Status>),
    /// What would follow from each failure in a group; `None`: there is no such group.
    Explain(GroupId, oneshot::Sender<Option<Explanation>>),
    /// An operator's command; the outcome may take as long as it takes.
    Operator(Command, oneshot::Sender<OperatorResult>),
    /// Why the core cannot take that configuration now, one sentence each: empty if it can.
    Refusals(Arc<vipward_core::Config>, oneshot::Sender<Vec<String>>),
    /// The nodes, keys and time-outs of the links from now on.
    Links(Box<transport::Settings>),
}

/// What operators command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    /// A planned handover.
    Switchover(Switchover),
    /// A node is to lead with the configuration that it has now.
    Admit(NodeId),
    /// A node out of candidacy, or back.
    Maintenance(NodeId, bool),
    /// The list in the file is the cluster's.
    Bootstrap,
    /// How far a drill is, for that voter.
    Drill(NodeId, DrillCommand),
}

impl Command {
    fn input(self, id: OperatorId) -> Input {
        match self {
            Self::Switchover(switchover) => Input::Switchover { id, switchover },
            Self::Admit(node) => Input::Admit { id, node },
            Self::Maintenance(node, on) => Input::Maintenance { id, node, on },
            Self::Bootstrap => Input::Bootstrap { id },
            Self::Drill(to, order) => Input::Drill { id, to, order },
        }
    }
}

/// An event and when it happened, by the wall clock.
pub(crate) struct Happened {
    pub(crate) at: SystemTime,
    pub(crate) event: Event,
}

/// Where orders go.
pub(crate) struct Hands {
    pub(crate) transport: Transport,
    pub(crate) permits: Permits,
    pub(super) queues: super::queues::OutputSenders,
    /// Told how late each deadline was met.
    pub(crate) stalled: Box<dyn Fn(Duration) + Send>,
}

/// The loop's state.
pub(crate) struct Heart {
    node: Node,
    hands: Hands,
    /// Operators who wait for an outcome.
    operators: HashMap<OperatorId, oneshot::Sender<OperatorResult>>,
    last_operator: u64,
    /// Cloud calls that have not ended.
    ordered: cloud::PendingCalls,
    /// What could not be handed over, in the words by which the core hears of it.
    undone: Vec<Input>,
}

impl Heart {
    pub(crate) fn new(node: Node, hands: Hands) -> Self {
        Self {
            node,
            hands,
            operators: HashMap::new(),
            last_operator: 0,
            ordered: cloud::PendingCalls::default(),
            undone: Vec::new(),
        }
    }

    /// Runs until the core has given everything up.
    pub(crate) async fn beat(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut asks: mpsc::Receiver<Ask>,
    ) -> Transport {
        let mut alarm = Alarm::new()
            .inspect_err(|error| tracing::warn!(%error, "no timer of the kernel's; deadlines are met less exactly"))
            .ok();
        loop {
            let input = tokio::select! {
                biased;
                // Messages before timers: after a pause, what arrived meanwhile is heard first.
                Some(input) = inputs.recv() => input,
                Some(ask) = asks.recv() => match self.on_ask(ask) {
                    Some(input) => input,
                    None => continue,
                },
                deadline = next_deadline(&mut alarm, &self.node) => {
                    (self.hands.stalled)(clock::now().since(deadline));
                    Input::DeadlineReached
                }
            };
            if self.step(input) {
                return self.hands.transport;
            }
        }
    }

    fn on_ask(&mut self, ask: Ask) -> Option<Input> {
        match ask {
            Ask::Status(reply) => {
                let _ = reply.send(self.node.status(clock::now())); // Gone if it gave up waiting.
                None
            }
            Ask::Explain(group, reply) => {
                let _ = reply.send(self.node.explain(group, clock::now())); // As above.
                None
            }
            Ask::Operator(command, reply) => {
                self.last_operator += 1;
                let id = OperatorId(self.last_operator);
                self.operators.retain(|_, waiting| !waiting.is_closed());
                self.operators.insert(id, reply);
                Some(command.input(id))
            }
            Ask::Refusals(config, reply) => {
                let _ = reply.send(self.node.reload_refusals(&config)); // As above.
                None
            }
            Ask::Links(settings) => {
                self.hands.transport.set_nodes(&settings);
                self.hands.transport.set_keys(settings.keys);
                self.hands.transport.set_timeouts(settings.timeouts);
                None
            }
        }
    }

    /// One step, its orders carried out. Whether it was the last.
    fn step(&mut self, input: Input) -> bool {
        if let Input::CallFinished { call, .. } = &input
            && !self.ordered.finish(*call)
        {
            return false; // It was revoked, and the core has heard so.
        }
        let mut stopped = false;
        for output in self.node.step(clock::now(), input) {
            stopped |= self.carry_out(output);
        }
        while let Some(input) = self.undone.pop() {
            for output in self.node.step(clock::now(), input) {
                stopped |= self.carry_out(output);
            }
        }
        stopped
    }

    /// At once: what comes after it relies on it.
    fn permit(&mut self, group: GroupId, permit: Permit) {
        if !self.hands.permits.obey(group, permit) {
            self.undone.push(Input::PermitRanOut { group });
        }
    }

    fn to_consistency(&self, order: consistency::Order) {
        // The core asks again: both have a time after which they count as failed.
        if let Err(error) = self.hands.queues.consistency.try_send(order) {
            tracing::error!(order = ?error.into_inner(), "dropped: too many such orders wait");
        }
    }

    fn carry_out(&mut self, output: Output) -> bool {
        match output {
            Output::Send { to, request } => self.hands.transport.send(to, &request),
            Output::Answer { id, answer } => self.hands.transport.answer(id, answer),
            Output::Probe { peer } => self.hands.transport.probe(peer),
            Output::Prepare { group } => {
                if self.hands.queues.seamless.try_send(group).is_err() {
                    self.undone.push(Input::Prepared { group });
                }
            }
            Output::Call(call) => {
                if let Err(error) = self.hands.queues.calls.try_send(self.ordered.register(call)) {
                    let call = error.into_inner().into_call();
                    self.ordered.finish(call.id);
                    self.undone.push(not_made(&call));
                }
            }
            Output::Revoke { call } => {
                if self.ordered.revoke(call) {
                    self.undone.push(ended(call, CallOutcome::NotStarted));
                }
            }
            Output::Arbiter(call) => {
                if let Err(error) = self.hands.queues.arbiter.try_send(call) {
                    let call = error.into_inner().id;
                    let outcome = ArbiterOutcome::NotStarted;
                    let took = Duration::ZERO;
                    self.undone.push(Input::ArbiterFinished { call, outcome, took });
                }
            }
            Output::Kernel { group, address, wanted } => {
                self.hands.queues.kernel.send_modify(|all| {
                    all.insert((group, address), wanted);
                })
            }
            Output::Permit { group, permit } => self.permit(group, permit),
            Output::RunChecks => self.hands.queues.run_checks.send_replace(()),
            Output::Hook(hook) => {
                if let Err(error) = self.hands.queues.hooks.try_send(hook) {
                    let point = error.into_inner().point;
                    tracing::error!(hook = point.as_str(), "dropped: too many hooks are waiting");
                }
            }
            Output::Compare { with } => self.to_consistency(consistency::Order::Compare { with }),
            Output::Pull { from, digest } => {
                self.to_consistency(consistency::Order::Pull { from, digest });
            }
            Output::Persist(durable) => {
                self.hands.queues.persist.send_replace(Some(durable));
            }
            Output::OperatorDone { id, result } => {
                if let Some(reply) = self.operators.remove(&id) {
                    let _ = reply.send(result); // Gone if the operator gave up waiting.
                }
            }
            Output::Event(event) => {
                use EventKind::{OwnershipChanged, RoleChanged};
                if matches!(event.kind, RoleChanged { .. } | OwnershipChanged { .. }) {
                    self.hands.queues.state_changed.notify_one();
                }
                #[allow(clippy::disallowed_methods)] // Shown in the journal, never compared.
                let at = SystemTime::now();
                if self.hands.queues.events.try_send(Happened { at, event }).is_err() {
                    self.hands.queues.events_lost.fetch_add(1, Ordering::Relaxed);
                }
            }
            Output::Stopped => return true,
        }
        false
    }
}

/// The end of a cloud call that found its queue full.
fn not_made(call: &CloudCall) -> Input {
    let outcome = match call.operation.mutates() {
        Some(_) => CallOutcome::NotStarted,
        None => CallOutcome::Error { what: "too many cloud calls are under way".into() },
    };
    ended(call.id, outcome)
}

/// The end of a cloud call without a request.
fn ended(call: CallId, outcome: CallOutcome) -> Input {
    Input::CallFinished { call, outcome, request_id: None, took: Duration::ZERO }
}

/// Sleeps until the core's next deadline, which is only asked for when no input waits. The runtime's timer
/// stops in suspend, so it wakes late after one: the core then sees by its own clock what has lapsed.
async fn next_deadline(alarm: &mut Option<Alarm>, node: &Node) -> Timestamp {
    let deadline = node.next_deadline();
    match alarm {
        Some(alarm) => alarm.wait(deadline).await,
        None => {
            let left = deadline.left(clock::now());
            tokio::time::sleep(left.min(Duration::from_secs(3_600))).await;
        }
    }
    deadline
}
