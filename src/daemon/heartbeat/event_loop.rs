//! The event loop, which owns the core: it passes each input to `Node::step` and dispatches the outputs.
//!
//! The loop shares a dedicated thread with the links, so that nothing else in the process can delay a heartbeat. It
//! never blocks: an output whose queue is full is dropped and counted. The queue of cloud calls holds more than the
//! core can have in flight. Closing a permit must precede a resignation, so the loop allows it a few milliseconds, and
//! then continues with [`HeldOutputs`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use tokio::sync::{mpsc, oneshot};
use vipward_cloud as cloud;
use vipward_core::{
    ArbiterOutcome, CallId, CallOutcome, CloudCall, DrillCommand, Event, EventKind, Explanation,
    GroupId, HeldOutputs, Input, KernelState, Node, NodeId, OperatorId, OperatorResult, Output,
    Permit, Presence, RoleName, Status, Switchover, Timestamp,
};
use vipward_host::consistency;
use vipward_host::kernel::{AnnouncedAddresses, PermitThread};
use vipward_sys::clock;
use vipward_transport::{self as transport, Transport};

use super::inbox::Inbox;
use super::timer::Timer;

/// How often the loop checks whether a delayed permit has been closed.
const CLOSING_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A request to the event loop from the rest of the daemon.
pub(crate) enum CoreRequest {
    /// Returns the core's status.
    Status(oneshot::Sender<Status>),
    /// Explains the effect of each possible failure on a group. The reply is `None` if the group does not exist.
    Explain(GroupId, oneshot::Sender<Option<Explanation>>),
    /// Runs an operator command. The reply has no time limit.
    Operator(Command, oneshot::Sender<OperatorResult>),
    /// Returns the core's reasons for rejecting a configuration now, one sentence each. Empty if it is acceptable.
    Refusals(Arc<vipward_core::Config>, oneshot::Sender<Vec<String>>),
    /// Applies new nodes, keys and timeouts to the links.
    Links(Box<transport::Settings>),
    /// Applies new layer 2 VIPs to the permits, and replies when that is done.
    Announced(AnnouncedAddresses, oneshot::Sender<()>),
}

/// An operator command for the core.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    /// Performs a planned switchover.
    Switchover(Switchover),
    /// Makes a node eligible to become master with its current configuration.
    Admit(NodeId),
    /// Enables or disables maintenance mode on a node.
    Maintenance(NodeId, bool),
    /// Makes the node list in the configuration file the cluster membership.
    Bootstrap,
    /// Sends a drill step to a voter.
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

/// An event with its wall-clock time.
pub(crate) struct TimedEvent {
    pub(crate) at: SystemTime,
    pub(crate) event: Event,
}

/// The destinations of the core's outputs.
pub(crate) struct Outputs {
    pub(crate) transport: Transport,
    pub(crate) permits: PermitThread,
    pub(crate) queues: super::queues::OutputSenders,
    /// Called with the delay by which each deadline was handled late.
    pub(crate) stalled: Box<dyn Fn(Duration) + Send>,
}

/// The state of the event loop.
pub(crate) struct EventLoop {
    node: Node,
    outputs: Outputs,
    /// Operators who wait for an outcome.
    operators: HashMap<OperatorId, oneshot::Sender<OperatorResult>>,
    last_operator: u64,
    /// The cloud calls in flight.
    pending_calls: cloud::PendingCalls,
    /// Inputs that report to the core which outputs could not be carried out.
    feedback: Vec<Input>,
    held: HeldOutputs,
}

impl EventLoop {
    pub(crate) fn new(node: Node, outputs: Outputs) -> Self {
        Self {
            node,
            outputs,
            operators: HashMap::new(),
            last_operator: 0,
            pending_calls: cloud::PendingCalls::default(),
            feedback: Vec::new(),
            held: HeldOutputs::default(),
        }
    }

    /// Runs until the core has stopped. Returns the transport, which is still open.
    pub(crate) async fn run(
        mut self,
        mut inbox: Inbox,
        mut requests: mpsc::Receiver<CoreRequest>,
    ) -> Transport {
        let mut timer = Timer::new()
            .inspect_err(|error| tracing::warn!(%error, "cannot create a kernel timer; deadlines will be less precise"))
            .ok();

        loop {
            inbox.yield_to_links().await;
            if self.release_held() {
                return self.outputs.transport;
            }

            let has_room = self.held.has_room();
            let input = tokio::select! {
                biased;
                // Messages take precedence over timers, so that those that arrived during a pause are handled first.
                Some(input) = inbox.receive(), if has_room => input,
                Some(request) = requests.recv(), if has_room => match self.on_request(request) {
                    Some(input) => input,
                    None => continue,
                },
                deadline = next_deadline(&mut timer, &self.node), if has_room => {
                    (self.outputs.stalled)(clock::now().since(deadline));
                    Input::DeadlineReached
                }
                () = tokio::time::sleep(CLOSING_POLL_INTERVAL), if self.held.is_waiting() => continue,
            };

            if self.step(input) {
                return self.outputs.transport;
            }
        }
    }

    fn on_request(&mut self, request: CoreRequest) -> Option<Input> {
        match request {
            CoreRequest::Status(reply) => {
                let _ = reply.send(self.node.status(clock::now())); // The caller may have timed out.
                None
            }
            CoreRequest::Explain(group, reply) => {
                let _ = reply.send(self.node.explain(group, clock::now())); // As above.
                None
            }
            CoreRequest::Operator(command, reply) => {
                self.last_operator += 1;
                let id = OperatorId(self.last_operator);
                self.operators.retain(|_, waiting| !waiting.is_closed());
                self.operators.insert(id, reply);
                Some(command.input(id))
            }
            CoreRequest::Refusals(config, reply) => {
                let _ = reply.send(self.node.reload_refusals(&config)); // As above.
                None
            }
            CoreRequest::Announced(addresses, reply) => {
                self.outputs.permits.reload(addresses, reply);
                None
            }
            CoreRequest::Links(settings) => {
                self.outputs.transport.set_nodes(&settings);
                self.outputs.transport.set_keys(settings.keys);
                self.outputs.transport.set_timeouts(settings.timeouts);
                None
            }
        }
    }

    /// Runs one step of the core and dispatches its outputs. Returns whether the core has stopped.
    fn step(&mut self, input: Input) -> bool {
        if let Input::CallFinished { call, .. } = &input
            && !self.pending_calls.finish(*call)
        {
            return false; // The call was revoked, and the core already has its outcome.
        }

        if let Input::Kernel { group, address, state: KernelState::Is(Presence::Absent) } = &input {
            self.outputs.permits.left_kernel(*group, *address);
        }
        if let Input::CheckSuspicion { .. } = &input {
            // The bridge's request for the status is answered after this step.
            self.outputs.queues.state_changed.notify_one();
        }
        self.feedback.push(input);
        self.apply_feedback()
    }

    /// Returns whether the core has stopped.
    fn apply_feedback(&mut self) -> bool {
        let mut stopped = false;
        while let Some(input) = self.feedback.pop() {
            for output in self.node.step(clock::now(), input) {
                let due = self.held.submit(output, |group| self.outputs.permits.may_be_open(group));
                stopped |= due.is_some_and(|output| self.dispatch(output));
            }
            vipward_host::update_if_changed(&self.outputs.queues.pace, self.node.pace());
            let disputed = self.node.disputed_facts();
            vipward_host::update_if_changed(&self.outputs.queues.disputed_facts, disputed);
        }
        stopped
    }

    /// Dispatches the held outputs once the permit is closed or has expired. Returns whether the core has stopped.
    fn release_held(&mut self) -> bool {
        let mut stopped = false;
        while let Some(output) = self.held.release(|group| self.outputs.permits.may_be_open(group))
        {
            stopped |= self.dispatch(output);
        }
        stopped | self.apply_feedback()
    }

    fn permit(&mut self, group: GroupId, permit: Permit) {
        if !self.outputs.permits.apply(group, permit) {
            self.feedback.push(Input::PermitRanOut { group });
        }
    }

    fn to_consistency(&self, order: consistency::ConsistencyCommand) {
        // The core retries, because comparisons and repairs both time out.
        if let Err(error) = self.outputs.queues.consistency.try_send(order) {
            tracing::error!(order = ?error.into_inner(), "dropped: the consistency queue is full");
        }
    }

    fn dispatch(&mut self, output: Output) -> bool {
        match output {
            Output::Send { to, request } => self.outputs.transport.send(to, &request),
            Output::Answer { id, answer } => self.outputs.transport.answer(id, answer),
            Output::Probe { peer } => self.outputs.transport.probe(peer),
            Output::Prepare { group } => {
                if self.outputs.queues.seamless.try_send(group).is_err() {
                    self.feedback.push(Input::Prepared { group });
                }
            }
            Output::Call(call) => {
                if let Err(error) =
                    self.outputs.queues.calls.try_send(self.pending_calls.register(call))
                {
                    let call = error.into_inner().into_call();
                    self.pending_calls.finish(call.id);
                    self.feedback.push(not_made(&call));
                }
            }
            Output::Extend { call, not_after } => self.pending_calls.extend(call, not_after),
            Output::Revoke { call } => {
                if self.pending_calls.revoke(call) {
                    self.feedback.push(ended(call, CallOutcome::NotStarted));
                }
            }
            Output::Arbiter(call) => {
                if let Err(error) = self.outputs.queues.arbiter.try_send(call) {
                    let call = error.into_inner().id;
                    let outcome = ArbiterOutcome::NotStarted;
                    let took = Duration::ZERO;
                    self.feedback.push(Input::ArbiterFinished { call, outcome, took });
                }
            }
            Output::TestArbiter => self.outputs.queues.test_arbiter.notify_one(),
            Output::Kernel { group, address, wanted } => {
                self.outputs.queues.kernel.send_modify(|all| {
                    all.insert((group, address), wanted);
                })
            }
            Output::Permit { group, permit } => self.permit(group, permit),
            Output::RunChecks => self.outputs.queues.run_checks.send_replace(()),
            Output::UpdateBridge => self.outputs.queues.state_changed.notify_one(),
            Output::Hook(hook) => {
                if let Err(error) = self.outputs.queues.hooks.try_send(hook) {
                    let point = error.into_inner().point;
                    tracing::error!(hook = point.as_str(), "dropped: too many hooks are waiting");
                }
            }
            Output::Notify(alarm) => {
                #[allow(clippy::disallowed_methods)] // Shown in the notification, never compared.
                let at = SystemTime::now();
                if self.outputs.queues.alarms.try_send((at, alarm)).is_err() {
                    tracing::error!("a notification was dropped: too many alarms are waiting");
                }
            }
            Output::Compare { with } => {
                self.to_consistency(consistency::ConsistencyCommand::Compare { with })
            }
            Output::Pull { from, digest } => {
                self.to_consistency(consistency::ConsistencyCommand::Pull { from, digest });
            }
            Output::Persist(durable) => {
                self.outputs.queues.persist.send_replace(Some(*durable));
            }
            Output::OperatorDone { id, result } => {
                if let Some(reply) = self.operators.remove(&id) {
                    let _ = reply.send(result); // The operator may have stopped waiting.
                }
            }
            Output::Event(event) => {
                use EventKind::{
                    CheckChanged, MasterElected, OwnershipChanged, PeerDown, RoleChanged,
                    StandingChanged,
                };
                if matches!(
                    event.kind,
                    RoleChanged { .. }
                        | MasterElected { .. }
                        | CheckChanged { .. }
                        | OwnershipChanged { .. }
                        | StandingChanged { .. }
                        | PeerDown { .. }
                ) {
                    self.outputs.queues.state_changed.notify_one();
                }
                if matches!(event.kind, RoleChanged { to: RoleName::Master, .. }) {
                    self.outputs.queues.elected.notify_one();
                }

                #[allow(clippy::disallowed_methods)] // Shown in the journal, never compared.
                let at = SystemTime::now();
                if self.outputs.queues.events.try_send(TimedEvent { at, event }).is_err() {
                    self.outputs.queues.events_lost.fetch_add(1, Ordering::Relaxed);
                }
            }
            Output::Stopped => return true,
        }
        false
    }
}

/// The result of a cloud call that was dropped because its queue was full.
fn not_made(call: &CloudCall) -> Input {
    let outcome = match call.operation.mutates() {
        Some(_) => CallOutcome::NotStarted,
        None => CallOutcome::Error { what: "too many cloud calls are in progress".into() },
    };
    ended(call.id, outcome)
}

/// The result of a cloud call for which no request was sent.
fn ended(call: CallId, outcome: CallOutcome) -> Input {
    Input::CallFinished { call, outcome, request_id: None, took: Duration::ZERO }
}

/// Sleeps until the core's next deadline, which is computed only when no input is waiting. The
/// runtime's timer stops during a suspend, and so fires late afterwards. The core then detects by
/// its own clock what has expired.
async fn next_deadline(timer: &mut Option<Timer>, node: &Node) -> Timestamp {
    let deadline = node.next_deadline();
    match timer {
        Some(timer) => timer.wait(deadline).await,
        None => {
            let left = deadline.left(clock::now());
            tokio::time::sleep(left.min(Duration::from_secs(3_600))).await;
        }
    }
    deadline
}
