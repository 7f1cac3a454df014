//! The draining state machine. It enables forwarding from just before a switchover until the old master's connections
//! have closed.
//!
//! The node that has the address drives the drain. It renews the switches of both nodes, the peer's first, because with
//! only its own switch on, packets of a dead connection would get no reply at all. A node whose peer is gone switches
//! off immediately.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use vipward_core::DrainRequest;
use vipward_core::{GroupId, NodeId, Term, Timestamp};
use vipward_sys::clock;

use super::connections;
use super::datapath::{Datapath, Uplink};
use super::rules::RuleChange;
use super::{DrainEndpoint, DrainProgress, DrainResponse, DrainStatus, Settings};

/// How often both switches are renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How often the state is re-evaluated when no event arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the tunnel is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// How often the tunnel is probed while it does not work.
const PROBE_RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How long the peer may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the preparation, for which a switchover waits, may take.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(900);
/// A prepared switchover that has not happened within this time is abandoned.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// A node that is still master this long after the preparation is assumed to have kept the role.
const ROLE_SETTLE_DELAY: Duration = Duration::from_secs(3);
/// The minimum length of a drain, because connections that are still being established are counted late.
const MIN_DRAIN_PERIOD: Duration = Duration::from_secs(2);
/// How long the peer's kernel keeps forwarding after its daemon has announced its shutdown and exited.
const PEER_SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(23);
/// How long the peer's kernel keeps forwarding after its daemon has exited without notice.
const PEER_CRASH_GRACE_PERIOD: Duration = Duration::from_secs(8);
/// How long a stopping daemon waits for its connections. Less than `restart_grace`, after which it would be on
/// probation.
const DAEMON_STOP_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a stopping daemon waits for its connections when the machine shuts down, and so will be away for longer
/// anyway.
const SYSTEM_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a probe packet may take through the tunnel.
const PROBE_DELAY: Duration = Duration::from_millis(200);

/// This node's role in a group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct GroupRole {
    /// The latest term that this node knows of.
    pub term: Term,
    /// Whether this node is master. The addresses may not have arrived yet.
    pub is_master: bool,
    /// Whether this node is master and the cloud reports the addresses on this node.
    pub has_addresses: bool,
}

/// Why a draining request to the peer failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct DrainPeerError {
    /// The error message.
    pub message: String,
    /// Whether the peer's machine is up but its daemon is not running. Its kernel then keeps applying the last rules.
    pub daemon_down: bool,
}

impl From<String> for DrainPeerError {
    fn from(message: String) -> Self {
        Self { message, daemon_down: false }
    }
}

/// The services that the daemon provides to the [`DrainCoordinator`].
pub trait DrainContext: Send + Sync + 'static {
    /// Returns this node's role in `group`; `None` if the core does not respond.
    fn role(&self, group: GroupId) -> impl Future<Output = Option<GroupRole>> + Send;
    /// Sends a request to the peer, and returns the encoded response.
    fn request(
        &self,
        settings: &Settings,
        request: DrainRequest,
        from: DrainEndpoint,
    ) -> impl Future<Output = Result<Vec<u8>, DrainPeerError>> + Send;
    /// Completes when a role or the known state of an address has changed since it last completed.
    fn changed(&self) -> impl Future<Output = ()> + Send;
    /// Whether this daemon is shutting down.
    fn is_stopping(&self) -> bool;
}

/// This node's state in a drain.
#[derive(Clone, Copy, Debug)]
enum DrainState {
    /// No drain is in progress, and the rules are inactive.
    Rest,
    /// The address is about to move to or from this node.
    Moving { term: Term, since: Timestamp, stops: bool },
    /// This node has the address, and forwards the peer's connections.
    Here { since: Timestamp, renewed: Timestamp, stops: bool },
    /// The peer has the address, and forwards this node's connections.
    There { renewed: Timestamp },
}

/// The settings and addresses with which the datapath was set up.
#[derive(Clone, Debug)]
pub(super) struct DrainSetup {
    pub(super) settings: Arc<Settings>,
    pub(super) uplink: Uplink,
    pub(super) peer: DrainEndpoint,
}

struct State {
    ready: Option<DrainSetup>,
    part: DrainState,
}

/// Coordinates the connection draining of one group with the peer.
pub struct DrainCoordinator<A> {
    context: A,
    datapath: Datapath,
    /// Whoever has it changes the kernel. Never held while the other node is asked.
    state: Mutex<State>,
    /// Whoever has it speaks with the other node: what was said last holds.
    turn: Mutex<()>,
    settings: watch::Receiver<Option<Arc<Settings>>>,
    view: watch::Sender<DrainStatus>,
}

impl<A: DrainContext> DrainCoordinator<A> {
    pub(super) fn new(
        context: A,
        settings: watch::Receiver<Option<Arc<Settings>>>,
        view: watch::Sender<DrainStatus>,
    ) -> Arc<Self> {
        let (datapath, turn) = (Datapath::default(), Mutex::default());
        // The kernel may still do what a former life of this daemon began.
        let began = datapath.has_tunnel();
        let part =
            if began { DrainState::There { renewed: clock::now() } } else { DrainState::Rest };
        let state = Mutex::new(State { ready: None, part });
        Arc::new(Self { context, datapath, state, turn, settings, view })
    }

    /// Prepares both nodes for a switchover, which waits for this call. If it fails, a warning is logged and
    /// connections may break.
    pub async fn prepare(&self) {
        let Some(ready) = self.state.lock().await.ready.clone() else { return };
        let Some(role) = self.context.role(ready.settings.group).await else { return };
        let prepared = async {
            let _turn = self.turn.lock().await;
            // The other first: with this node's rules alone, packets would get lost.
            let stops = self.context.is_stopping();
            let request = if stops { DrainRequest::Leave } else { DrainRequest::Prepare };
            self.ask(&ready.settings, ready.uplink.at, request, PREPARE_TIMEOUT).await?;
            let mut state = self.state.lock().await;
            self.datapath.set_up(&ready, Some(RuleChange::Leave)).await?;
            state.part = DrainState::Moving { term: role.term, since: clock::now(), stops: false };
            Ok::<(), DrainPeerError>(())
        };
        match timeout(PREPARE_TIMEOUT, prepared).await {
            Ok(Ok(())) => {}
            // They live if the other says after all, when it has the address, that it passes them on.
            Ok(Err(error)) => tracing::warn!("this move may break connections: {}", error.message),
            Err(_) => tracing::warn!("this move may break connections: preparing took too long"),
        }
    }

    async fn ask(
        &self,
        settings: &Settings,
        from: DrainEndpoint,
        request: DrainRequest,
        limit: Duration,
    ) -> Result<DrainResponse, DrainPeerError> {
        let name = &settings.peer_name;
        let asked = self.context.request(settings, request, from);
        let response = timeout(limit, asked).await;
        let response = response.map_err(|_| format!("{name} did not answer in time"))??;
        let answer: DrainResponse = serde_json::from_slice(&response)
            .map_err(|error| format!("{name} answered something else: {error}"))?;
        match answer.problem {
            Some(problem) => Err(format!("{name}: {problem}").into()),
            None => Ok(answer),
        }
    }

    /// Handles a request from the node `by`, and returns the encoded response.
    pub async fn handle_request(
        &self,
        by: NodeId,
        request: DrainRequest,
        from: DrainEndpoint,
    ) -> Vec<u8> {
        let outcome = self.obey(by, request, from).await;
        let answer = outcome.unwrap_or_else(|problem| DrainResponse {
            at: from,
            connections: 0,
            heard: 0,
            stops: self.context.is_stopping(),
            problem: Some(problem),
        });
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    async fn obey(
        &self,
        by: NodeId,
        request: DrainRequest,
        from: DrainEndpoint,
    ) -> Result<DrainResponse, String> {
        let settings = self.settings.borrow().clone().filter(|settings| settings.peer == by);
        let settings = settings.ok_or("its file has no seamless group with that node")?;
        let mut state = self.state.lock().await;
        if request == DrainRequest::Meet {
            let uplink = self.datapath.uplink(settings.bound_to).await?;
            let ready = DrainSetup { settings: Arc::clone(&settings), uplink, peer: from };
            self.datapath.set_up(&ready, None).await?;
            state.ready = Some(ready);
        }
        let ready = state.ready.clone().ok_or("it has only just begun")?;
        let here = ready.uplink.at.service;
        let now = clock::now();
        match request {
            DrainRequest::Meet => {}
            DrainRequest::Prepare | DrainRequest::Leave => {
                let role =
                    self.context.role(settings.group).await.ok_or("its loop stands still")?;
                self.datapath.set_up(&ready, Some(RuleChange::Expect)).await?;
                self.datapath.forget_ended(&settings.section.ports).await;
                let stops = request == DrainRequest::Leave;
                state.part = DrainState::Moving { term: role.term, since: now, stops };
            }
            DrainRequest::There => {
                self.datapath.change(RuleChange::There, here).await?;
                state.part = DrainState::There { renewed: now };
                self.view.send_modify(|view| view.draining = None);
            }
            DrainRequest::Renew => {
                let change =
                    if self.context.is_stopping() { RuleChange::Last } else { RuleChange::Renew };
                self.datapath.change(change, here).await?;
                if !matches!(state.part, DrainState::Moving { .. }) {
                    state.part = DrainState::There { renewed: now };
                }
            }
            DrainRequest::Off => {
                self.datapath.change(RuleChange::Off, here).await?;
                state.part = DrainState::Rest;
            }
        }
        let connections = count(here, &settings.section.ports).await?;
        let (stops, heard) = (self.context.is_stopping(), self.datapath.received_packets().await);
        Ok(DrainResponse { at: ready.uplink.at, connections, heard, stops, problem: None })
    }

    /// Sees to it until the daemon ends.
    pub(super) async fn run(self: Arc<Self>) {
        let mut tried: Option<Timestamp> = None;
        let mut told: Option<Option<String>> = None;
        loop {
            let settings = self.settings.borrow().clone();
            let Some(settings) = settings else {
                self.datapath.remove().await;
                self.view.send_replace(DrainStatus::default());
                tried = None;
                let mut settings = self.settings.clone();
                settings.mark_unchanged();
                if settings.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let turn = self.turn.lock().await;
            let (part, met) = {
                let state = self.state.lock().await;
                (state.part, state.ready.is_some())
            };
            self.step(&settings, part).await;
            let every = if self.view.borrow().problem.is_none() {
                PROBE_INTERVAL
            } else {
                PROBE_RETRY_INTERVAL
            };
            let due = tried.is_none_or(|at| clock::now().since(at) >= every);
            if due && (!met || matches!(part, DrainState::Rest)) {
                tried = Some(clock::now());
                let problem = self.meet(&settings).await.err().map(|error| error.message);
                if told.as_ref() != Some(&problem) {
                    match &problem {
                        None => {
                            tracing::info!("connections live on when the group moves as planned")
                        }
                        Some(why) => {
                            tracing::warn!("a planned move would break connections: {why}")
                        }
                    }
                    told = Some(problem.clone());
                }
                self.view.send_modify(|view| view.problem = problem);
            }
            drop(turn);
            // The address may come at any moment, as planned or since the other has died.
            let _ = timeout(POLL_INTERVAL, self.context.changed()).await; // Else it is time to look.
        }
    }

    /// Whether connections would live on: both nodes are set up, and the tunnel carries packets.
    async fn meet(&self, settings: &Arc<Settings>) -> Result<(), DrainPeerError> {
        let uplink = self.datapath.uplink(settings.bound_to).await?;
        let here = uplink.at;
        let answer = self.ask(settings, here, DrainRequest::Meet, REQUEST_TIMEOUT).await?;
        let there = answer.at;
        {
            let mut state = self.state.lock().await;
            let ready = DrainSetup { settings: Arc::clone(settings), uplink, peer: there };
            self.datapath.set_up(&ready, None).await?;
            state.ready = Some(ready);
        }
        count(here.service, &settings.section.ports).await?;
        self.datapath.send_probe(there).map_err(|error| format!("the tunnel: {error}"))?;
        sleep(PROBE_DELAY).await;
        let again = self.ask(settings, here, DrainRequest::Meet, REQUEST_TIMEOUT).await?;
        if again.heard <= answer.heard {
            let way = format!("from {} to {}", here.tunnel, there.tunnel);
            let remedy = "open UDP port 7601 between the balancers";
            return Err(format!("nothing comes {way} by the tunnel: {remedy}").into());
        }
        Ok(())
    }

    async fn step(&self, settings: &Settings, part: DrainState) {
        let now = clock::now();
        if let DrainState::There { renewed } = part {
            return self.wait(settings, renewed).await;
        }
        let Some(ready) = self.state.lock().await.ready.clone() else { return };
        match part {
            DrainState::Rest | DrainState::There { .. } => {}
            DrainState::Moving { term, since, stops } => {
                let Some(role) = self.context.role(ready.settings.group).await else { return };
                let decided = role.term > term || now.since(since) >= ROLE_SETTLE_DELAY;
                if role.has_addresses && decided {
                    self.take_over(&ready, stops).await;
                } else if now.since(since) >= SWITCHOVER_TIMEOUT {
                    self.end(&ready, "the address did not move").await;
                }
            }
            DrainState::Here { since, renewed, stops } => {
                if now.since(renewed) >= RENEW_INTERVAL {
                    self.renew(&ready, since, renewed, stops).await;
                }
            }
        }
    }

    /// The address is the other's, until that fails: then nothing must be passed on to it.
    async fn wait(&self, settings: &Settings, renewed: Timestamp) {
        let role = self.context.role(settings.group).await;
        let is_master = role.is_some_and(|role| role.is_master);
        if is_master || clock::now().since(renewed) >= PEER_SHUTDOWN_GRACE_PERIOD {
            let mut state = self.state.lock().await;
            if !matches!(state.part, DrainState::There { .. }) {
                return; // The other has prepared a move meanwhile.
            }
            if is_master {
                // Without rules there is nothing to switch off; else it runs out.
                let _ = self.datapath.change(RuleChange::Off, Ipv4Addr::UNSPECIFIED).await;
            }
            state.part = DrainState::Rest;
        }
    }

    /// The address is here, by the core's word.
    async fn take_over(&self, ready: &DrainSetup, stopped: bool) {
        let here = ready.uplink.at.service;
        let changed = self.datapath.change(RuleChange::Here, here).await;
        let told =
            self.ask(&ready.settings, ready.uplink.at, DrainRequest::There, REQUEST_TIMEOUT).await;
        let now = clock::now();
        let stops = match changed.map_err(DrainPeerError::from).and(told) {
            Ok(answer) => {
                self.show(ready, now, &answer);
                answer.stops
            }
            // Its daemon has ended as it said. Its kernel finds out by itself.
            Err(_) if stopped => true,
            Err(error) => return self.end(ready, &error.message).await,
        };
        self.state.lock().await.part = DrainState::Here { since: now, renewed: now, stops };
    }

    /// Keeps both switches on, for as long as the other has connections.
    async fn renew(&self, ready: &DrainSetup, since: Timestamp, renewed: Timestamp, stopped: bool) {
        let here = ready.uplink.at.service;
        let now = clock::now();
        let has_addresses =
            self.context.role(ready.settings.group).await.is_some_and(|role| role.has_addresses);
        if !has_addresses {
            // Whoever has it now decides. This node's own switch runs out, unless that keeps it on.
            if now.since(renewed) >= PEER_SHUTDOWN_GRACE_PERIOD {
                self.state.lock().await.part = DrainState::Rest;
                self.view.send_modify(|view| view.draining = None);
            }
            return;
        }
        match self.ask(&ready.settings, ready.uplink.at, DrainRequest::Renew, REQUEST_TIMEOUT).await
        {
            Ok(answer) => {
                let over = answer.connections == 0 && now.since(since) >= MIN_DRAIN_PERIOD;
                if over || now.since(since) >= ready.settings.section.drain {
                    return self.end(ready, "").await;
                }
                if let Err(why) = self.datapath.change(RuleChange::Renew, here).await {
                    return self.end(ready, &why).await;
                }
                let part = DrainState::Here { since, renewed: now, stops: answer.stops };
                self.state.lock().await.part = part;
                self.show(ready, since, &answer);
            }
            // Its daemon has ended, and its kernel goes on for a while: longer if it had said so.
            Err(error) if now.since(renewed) < alone(stopped, error.daemon_down) => {
                let _ = self.datapath.change(RuleChange::Renew, here).await; // Else it runs out.
            }
            Err(error) => self.end(ready, &error.message).await,
        }
    }

    fn show(&self, ready: &DrainSetup, since: Timestamp, answer: &DrainResponse) {
        let left = ready.settings.section.drain.saturating_sub(clock::now().since(since));
        let draining = DrainProgress {
            node: ready.settings.peer_name.clone(),
            connections: answer.connections,
            remaining: if answer.stops { left.min(PEER_SHUTDOWN_GRACE_PERIOD) } else { left },
        };
        self.view.send_modify(|view| view.draining = Some(draining));
    }

    /// This node's rules first: with them alone, packets would get lost.
    async fn end(&self, ready: &DrainSetup, why: &str) {
        let here = ready.uplink.at.service;
        if !why.is_empty() {
            tracing::warn!("connections of before the move are not kept any longer: {why}");
        }
        {
            let mut state = self.state.lock().await;
            let _ = self.datapath.change(RuleChange::Off, here).await; // Else it runs out.
            state.part = DrainState::Rest;
        }
        self.view.send_modify(|view| view.draining = None);
        // As above.
        let _ =
            self.ask(&ready.settings, ready.uplink.at, DrainRequest::Off, REQUEST_TIMEOUT).await;
    }

    /// Called when the daemon shuts down. Gives the connections that the peer forwards to this node time to close,
    /// because during a system shutdown the load balancer is stopped next.
    pub async fn shutdown(&self) {
        let (ready, part) = {
            let state = self.state.lock().await;
            (state.ready.clone(), state.part)
        };
        let Some(ready) = ready else { return };
        let here = ready.uplink.at.service;
        match part {
            DrainState::Rest => self.datapath.remove().await,
            DrainState::Here { .. } => {
                let _ = self.datapath.change(RuleChange::Off, here).await; // Else it runs out.
            }
            DrainState::There { .. } | DrainState::Moving { .. } => {
                let shuts_down = vipward_sys::systemd::is_shutting_down().await;
                let until = clock::now()
                    + if shuts_down { SYSTEM_SHUTDOWN_TIMEOUT } else { DAEMON_STOP_TIMEOUT };
                loop {
                    let _ = self.datapath.change(RuleChange::Last, here).await; // Else it ends sooner.
                    let left = count(here, &ready.settings.section.ports).await;
                    if left.unwrap_or(0) == 0 || clock::now() >= until {
                        return;
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }
}

/// How long the other's kernel surely goes on without its daemon.
fn alone(stopped: bool, daemon_down: bool) -> Duration {
    match (stopped, daemon_down) {
        (true, _) => PEER_SHUTDOWN_GRACE_PERIOD,
        (false, true) => PEER_CRASH_GRACE_PERIOD,
        (false, false) => Duration::ZERO,
    }
}

/// This machine's connections of the service.
async fn count(here: Ipv4Addr, ports: &[u16]) -> Result<u32, String> {
    let ports = ports.to_vec();
    let looked = tokio::task::spawn_blocking(move || connections::look(here, &ports)).await;
    let (connections, bound) = looked
        .map_err(|error| error.to_string())?
        .map_err(|error| format!("its connections cannot be counted: {error}"))?;
    match bound {
        None => Ok(connections),
        Some(port) => {
            Err(format!("port {port} is listened on at {here} alone: write `listen {port}`"))
        }
    }
}
