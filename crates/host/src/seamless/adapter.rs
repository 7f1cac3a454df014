//! Runs the draining state machine: turns events into its inputs, and carries out its outputs in order.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use vipward_core::drain::{self, Drainer, Endpoint, Failure, Input, Output, Response};
use vipward_core::{DrainRequest, NodeId, ProblemSource};
use vipward_sys::clock;

use super::datapath::Datapath;
use super::{DrainContext, DrainProgress, DrainStatus, Settings, wire};

/// The longest sleep. Tokio's clock does not count suspended time, so deadlines are re-evaluated.
const MAX_SLEEP_PERIOD: Duration = Duration::from_secs(5);

/// An event for the adapter. The sender in `Stop` is dropped when the state machine has finished with the event.
pub(super) enum Event {
    Role(drain::Role),
    Prepare,
    Request {
        by: NodeId,
        request: DrainRequest,
        from: Endpoint,
        reply: oneshot::Sender<Vec<u8>>,
    },
    /// [`Input::StopRequested`] or [`Input::Exiting`].
    Stop(Input, oneshot::Sender<()>),
}

pub(super) struct Adapter<A> {
    daemon: Arc<A>,
    core: mpsc::Sender<vipward_core::Input>,
    view: watch::Sender<DrainStatus>,
    machine: Drainer,
    datapath: Datapath,
    settings: Option<Arc<Settings>>,
    /// Requests to the peer that are in flight.
    requests: JoinSet<Input>,
    /// The peer's requests that have no response yet.
    replies: HashMap<u64, oneshot::Sender<Vec<u8>>>,
    last_request_id: u64,
    stop_waiter: Option<oneshot::Sender<()>>,
    published: drain::Status,
}

impl<A: DrainContext> Adapter<A> {
    pub(super) fn new(
        daemon: Arc<A>,
        core: mpsc::Sender<vipward_core::Input>,
        view: watch::Sender<DrainStatus>,
    ) -> Self {
        Self {
            daemon,
            core,
            view,
            machine: Drainer::default(),
            datapath: Datapath::default(),
            settings: None,
            requests: JoinSet::new(),
            replies: HashMap::new(),
            last_request_id: 0,
            stop_waiter: None,
            published: drain::Status::default(),
        }
    }

    /// Runs until the daemon exits.
    pub(super) async fn run(
        mut self,
        mut settings: watch::Receiver<Option<Arc<Settings>>>,
        mut events: mpsc::Receiver<Event>,
    ) {
        let initial = settings.borrow_and_update().clone();
        let configure = self.configure(initial);
        self.step(configure).await;
        if self.datapath.is_enabled().await {
            self.step(Input::Resume).await;
        }
        loop {
            let wait = self.machine.next_deadline().left(clock::now()).min(MAX_SLEEP_PERIOD);
            let input = tokio::select! {
                Some(event) = events.recv() => self.translate(event),
                Some(Ok(response)) = self.requests.join_next() => response,
                Ok(()) = settings.changed() => {
                    let new = settings.borrow_and_update().clone();
                    self.configure(new)
                }
                () = sleep(wait) => Input::Tick,
            };
            self.step(input).await;
        }
    }

    fn configure(&mut self, settings: Option<Arc<Settings>>) -> Input {
        self.settings = settings;
        Input::Configure(self.settings.as_ref().map(|settings| drain::Settings {
            drain_time: settings.section.drain,
            propagation_delay: settings.propagation_delay,
        }))
    }

    fn translate(&mut self, event: Event) -> Input {
        match event {
            Event::Role(role) => Input::Role(role),
            Event::Prepare => Input::Prepare,
            Event::Request { by, request, from, reply } => {
                if self.settings.as_ref().is_none_or(|settings| settings.peer != by) {
                    let problem = "the configuration has no seamless group with that node";
                    let _ = reply.send(wire::encode(Err(problem.into()))); // The peer may have given up.
                    return Input::Tick;
                }
                self.last_request_id = self.last_request_id.wrapping_add(1);
                self.replies.insert(self.last_request_id, reply);
                Input::Request { id: self.last_request_id, request, from }
            }
            Event::Stop(input, done) => {
                self.stop_waiter = Some(done);
                input
            }
        }
    }

    /// Handles `input` and the results of the local actions that it causes.
    async fn step(&mut self, input: Input) {
        let mut outputs = VecDeque::from(self.machine.step(clock::now(), input));
        while let Some(output) = outputs.pop_front() {
            if let Some(result) = self.execute(output).await {
                outputs.extend(self.machine.step(clock::now(), result));
            }
        }
        self.publish().await;
    }

    async fn execute(&mut self, output: Output) -> Option<Input> {
        let Some(settings) = self.settings.clone() else {
            return self.execute_inactive(output).await;
        };
        match output {
            Output::Change { change, waiter } => {
                let result = self.datapath.apply(change, &settings).await;
                return Some(Input::Changed { change, waiter, result });
            }
            Output::Send { id, request, timeout } => {
                // A probe that cannot be sent is counted as lost.
                let _ = self.datapath.send_probe();
                let daemon = Arc::clone(&self.daemon);
                self.requests.spawn(async move {
                    Input::Response {
                        id,
                        result: send(&*daemon, &settings, request, timeout).await,
                    }
                });
            }
            Output::Respond { id, stopping, bridging, result } => {
                let response = async {
                    result?;
                    let (endpoint, connections) =
                        self.datapath.count_connections(&settings).await?;
                    let tunnel_packets = Datapath::received_packets().await;
                    Ok(Response { endpoint, connections, tunnel_packets, stopping, bridging })
                };
                let body = wire::encode(response.await);
                let _ = self.replies.remove(&id)?.send(body); // The peer may have given up.
            }
            Output::CheckTraffic => {
                return self.datapath.has_traffic().await.then_some(Input::TrafficArrived);
            }
            Output::CountConnections => {
                let (_, count) = self.datapath.count_connections(&settings).await.ok()?;
                return Some(Input::Connections(count));
            }
            Output::Prepared(result) => {
                if let Err(reason) = result {
                    tracing::warn!("this move may break connections: {reason}");
                }
                // The core may have stopped.
                let _ =
                    self.core.send(vipward_core::Input::Prepared { group: settings.group }).await;
            }
            Output::Aborted(reason) => tracing::warn!("connection draining ended early: {reason}"),
            Output::StopAnnounced | Output::Finished => self.stop_waiter = None,
        }
        None
    }

    /// Without a seamless group there is only cleanup to do.
    async fn execute_inactive(&mut self, output: Output) -> Option<Input> {
        if matches!(output, Output::Change { .. }) {
            self.datapath.remove().await;
        } else if matches!(output, Output::StopAnnounced | Output::Finished) {
            self.stop_waiter = None;
        }
        None
    }

    /// Reports changes of the state to the log, the alarms and the status.
    async fn publish(&mut self) {
        let status = self.machine.status(clock::now());
        let before = std::mem::replace(&mut self.published, status.clone());
        let describe =
            |problem: &String| format!("a planned move would break connections: {problem}");
        if let Some(problem) = status.problem.as_ref().filter(|_| status.problem != before.problem)
        {
            tracing::warn!("{}", describe(problem));
        } else if status.ready && !before.ready {
            tracing::info!(
                "connection draining is ready: connections live on after a planned move"
            );
        }
        match (before.bridging, status.bridging) {
            (false, true) => tracing::info!("bridge started: new connections go to the new master"),
            (true, false) => tracing::info!("bridge ended"),
            (false, false) | (true, true) => {}
        }
        if status.alarm != before.alarm {
            let problems = status.alarm.iter().map(|it| describe(it).into()).collect();
            let input = vipward_core::Input::Problems { with: ProblemSource::Draining, problems };
            let _ = self.core.send(input).await; // The core may have stopped.
        }
        let draining = status.progress.zip(self.settings.as_ref());
        let draining = draining.map(|((connections, remaining), settings)| DrainProgress {
            node: settings.peer_name.clone(),
            connections,
            remaining,
        });
        self.view.send_replace(DrainStatus { problem: status.problem, draining });
    }
}

async fn send(
    daemon: &impl DrainContext,
    settings: &Settings,
    request: DrainRequest,
    limit: Duration,
) -> Result<Response, Failure> {
    let name = &settings.peer_name;
    let exchange = async {
        let uplink = Datapath::uplink(settings.bound_to).await.map_err(Failure::Rejected)?;
        wire::decode(&daemon.request(settings.peer, request, uplink.at).await?, name)
    };
    let timed_out = || Err(Failure::Unreachable(format!("{name} did not respond in time")));
    timeout(limit, exchange).await.unwrap_or_else(|_| timed_out())
}
