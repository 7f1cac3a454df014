//! Starts the heartbeat thread, which runs the event loop and the links, at real-time priority if permitted.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use vipward_admin::telemetry::Metrics;
use vipward_core::{Input, Node};
use vipward_host::kernel::{PermitThread, Permits};
use vipward_transport::{self as transport, Fetcher, IncomingQuery, Stats, Transport};

use super::event_loop::{CoreRequest, EventLoop, Outputs};
use super::inbox::Inbox;
use super::realtime;
use crate::daemon::lifecycle::start::RunError;

const REQUEST_CAPACITY: usize = 64;

/// The state that is moved to the heartbeat thread.
pub(crate) struct HeartbeatThread {
    pub(crate) node: Node,
    pub(crate) links: transport::Settings,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) permits: Permits,
    pub(crate) queues: super::queues::OutputSenders,
    pub(crate) metrics: Metrics,
}

/// The channels for queries to and from peers, which bypass the core.
type QueryChannels = (Fetcher, mpsc::Receiver<IncomingQuery>);

/// A running heartbeat thread whose links are listening.
pub(crate) struct RunningThread {
    /// Completes when the thread ends.
    pub(crate) end: oneshot::Receiver<()>,
    pub(crate) links: CoreLinks,
}

/// How the rest of the daemon reaches the core and the peers.
pub(crate) struct CoreLinks {
    /// Queries and commands for the core.
    pub(crate) asks: mpsc::Sender<CoreRequest>,
    /// Queries to peers.
    pub(crate) fetcher: Fetcher,
    /// Queries from peers.
    pub(crate) requests: mpsc::Receiver<IncomingQuery>,
}

impl HeartbeatThread {
    /// Starts the thread, and returns when the links are listening.
    pub(crate) async fn start(
        self,
        inputs: mpsc::Receiver<Input>,
    ) -> Result<RunningThread, RunError> {
        let (asks, received_asks) = mpsc::channel(REQUEST_CAPACITY);
        let (bound, listening) = oneshot::channel();
        let (ended, end) = oneshot::channel();

        let thread = std::thread::Builder::new().name("heartbeat".into());
        thread
            .spawn(move || {
                self.run(bound, inputs, received_asks);
                let _ = ended.send(()); // There is no receiver if startup failed.
            })
            .map_err(|source| RunError::System { what: "start the heartbeat thread", source })?;

        match listening.await {
            Ok(Ok((fetcher, requests))) => {
                Ok(RunningThread { end, links: CoreLinks { asks, fetcher, requests } })
            }
            Ok(Err(error)) => Err(error),
            Err(_) => {
                Err(RunError::Machine("error: the heartbeat thread exited during startup".into()))
            }
        }
    }

    fn run(
        self,
        bound: oneshot::Sender<Result<QueryChannels, RunError>>,
        inputs: mpsc::Receiver<Input>,
        asks: mpsc::Receiver<CoreRequest>,
    ) {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(source) => {
                let what = "start the heartbeat thread";
                let _ = bound.send(Err(RunError::System { what, source }));
                return;
            }
        };

        if std::env::var_os("VIPWARD_REALTIME").is_none_or(|value| value != "off") {
            let realtime::RealtimeStatus { priority, memory } = realtime::request();
            tracing::info!(
                priority = priority.as_ref().map_or_else(String::as_str, |()| "real-time"),
                memory = memory.as_ref().map_or_else(String::as_str, |()| "locked"),
                "heartbeat thread scheduling"
            );
        }

        let permits = match PermitThread::spawn(self.permits, self.inputs) {
            Ok(permits) => permits,
            Err(source) => {
                let _ =
                    bound.send(Err(RunError::System { what: "start the permit thread", source }));
                return;
            }
        };

        runtime.block_on(async move {
            let (inbox, link_inputs) = Inbox::new(inputs);
            let bind = transport::bind(self.links, link_inputs, self.stats);
            let transport: Transport = match bind.await {
                Ok(transport) => transport,
                Err(error) => {
                    let _ = bound.send(Err(error.into()));
                    return;
                }
            };

            let links = (transport.fetcher(), transport.serve_queries());
            let _ = bound.send(Ok(links)); // The daemon waits for this.

            let metrics = self.metrics;
            let outputs = Outputs {
                transport,
                permits,
                queues: self.queues,
                stalled: Box::new(move |by| metrics.loop_stall(by)),
            };

            // Run the loop as a task: waking the future of `block_on` needs a system call, even from this thread.
            match tokio::spawn(EventLoop::new(self.node, outputs).run(inbox, asks)).await {
                // Close the listener last, because peers treat a closed one as a dead process.
                Ok(transport) => transport.shutdown().await,
                Err(error) => tracing::error!(%error, "the heartbeat loop ended"),
            }
        });
    }
}
