//! When the rules work, and for whom: before a planned move until the old holder's connections have ended.
//!
//! Whoever has the address leads: it keeps both nodes' switches on, the other's first, since with its own alone the
//! packets of a dead connection would get no answer at all. A node whose other one is gone switches off at once.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use vipward_core::DrainRequest;
use vipward_core::{GroupId, NodeId, Term, Timestamp};
use vipward_sys::clock;

use super::connections;
use super::machine::{Machine, Place};
use super::rules::Change;
use super::{Address, Answer, Draining, Settings, View};

/// How often both switches are renewed.
const RENEW: Duration = Duration::from_secs(1);
/// How often a node looks what is due, if nothing turns before.
const LOOK: Duration = Duration::from_millis(250);
/// From one try of the tunnel to the next.
const TRY: Duration = Duration::from_secs(60);
/// The same while it does not work.
const TRY_AGAIN: Duration = Duration::from_secs(3);
/// How long the other node may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// The same before a move, which waits for it.
const HURRY: Duration = Duration::from_millis(900);
/// A move that has not come about by then does not.
const MOVES: Duration = Duration::from_secs(30);
/// A mastership that goes on for so long after all was prepared was not given up.
const STAYS: Duration = Duration::from_secs(3);
/// A drain lasts so long at least: connections that are just being made are counted later.
const LEAST: Duration = Duration::from_secs(2);
/// So long the other's kernel goes on when its daemon has ended.
const ALONE: Duration = Duration::from_secs(23);
/// The same when it did not say so before.
const RESTARTS: Duration = Duration::from_secs(8);
/// So long a daemon that stops waits for its connections: less than `restart_grace`, after which it would be on
/// probation.
const STOPS: Duration = Duration::from_secs(12);
/// The same when its machine shuts down, and will be away for longer in any case.
const SHUTS_DOWN: Duration = Duration::from_secs(20);
/// How long a packet may take through the tunnel.
const ARRIVES: Duration = Duration::from_millis(200);

/// How this node stands to the group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lead {
    /// The last term that it knows of.
    pub term: Term,
    /// Whether it leads: the addresses are about to come, or have.
    pub leads: bool,
    /// Whether it leads, and the cloud shows the addresses here.
    pub holds: bool,
}

/// Why the other node did not answer.
#[derive(Clone, Debug)]
pub struct Unanswered {
    /// In words.
    pub why: String,
    /// Whether its machine lives, and no daemon runs there: its kernel does what it did last.
    pub is_down: bool,
}

impl From<String> for Unanswered {
    fn from(why: String) -> Self {
        Self { why, is_down: false }
    }
}

/// What the rest of the daemon knows and does.
pub trait Around: Send + Sync + 'static {
    /// How this node stands to that group; `None`: the core does not answer.
    fn lead(&self, group: GroupId) -> impl Future<Output = Option<Lead>> + Send;
    /// Asks the other node.
    fn ask(
        &self,
        settings: &Settings,
        order: DrainRequest,
        from: Address,
    ) -> impl Future<Output = Result<Vec<u8>, Unanswered>> + Send;
    /// Returns when a role has changed, or what is known of an address, since it last did.
    fn turned(&self) -> impl Future<Output = ()> + Send;
    /// Whether this daemon is ending.
    fn stops(&self) -> bool;
}

/// Which part this node has.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// None: the rules are at rest.
    Rest,
    /// The address is about to move, to here or away.
    Moving { term: Term, since: Timestamp, stops: bool },
    /// It is here: the other's connections are passed on.
    Here { since: Timestamp, renewed: Timestamp, stops: bool },
    /// It is the other's, which passes on what is this node's.
    There { renewed: Timestamp },
}

/// What was found out, and set up.
#[derive(Clone, Debug)]
pub(super) struct Ready {
    pub(super) settings: Arc<Settings>,
    pub(super) place: Place,
    pub(super) peer: Address,
}

struct State {
    ready: Option<Ready>,
    part: Part,
}

/// Keeps the connections of one group.
pub struct Hand<A> {
    around: A,
    machine: Machine,
    /// Whoever has it changes the kernel. Never held while the other node is asked.
    state: Mutex<State>,
    /// Whoever has it speaks with the other node: what was said last holds.
    turn: Mutex<()>,
    settings: watch::Receiver<Option<Arc<Settings>>>,
    view: watch::Sender<View>,
}

impl<A: Around> Hand<A> {
    pub(super) fn new(
        around: A,
        settings: watch::Receiver<Option<Arc<Settings>>>,
        view: watch::Sender<View>,
    ) -> Arc<Self> {
        let (machine, turn) = (Machine::default(), Mutex::default());
        // The kernel may still do what a former life of this daemon began.
        let began = machine.has_tunnel();
        let part = if began { Part::There { renewed: clock::now() } } else { Part::Rest };
        let state = Mutex::new(State { ready: None, part });
        Arc::new(Self { around, machine, state, turn, settings, view })
    }

    /// A planned handover waits for this: afterwards connections live on, or cannot.
    pub async fn prepare(&self) {
        let Some(ready) = self.state.lock().await.ready.clone() else { return };
        let Some(lead) = self.around.lead(ready.settings.group).await else { return };
        let prepared = async {
            let _turn = self.turn.lock().await;
            // The other first: with this node's rules alone, packets would get lost.
            let stops = self.around.stops();
            let order = if stops { DrainRequest::Leave } else { DrainRequest::Prepare };
            self.ask(&ready.settings, ready.place.at, order, HURRY).await?;
            let mut state = self.state.lock().await;
            self.machine.set_up(&ready, Some(Change::Leave)).await?;
            state.part = Part::Moving { term: lead.term, since: clock::now(), stops: false };
            Ok::<(), Unanswered>(())
        };
        match timeout(HURRY, prepared).await {
            Ok(Ok(())) => {}
            // They live if the other says after all, when it has the address, that it passes them on.
            Ok(Err(silence)) => tracing::warn!("this move may break connections: {}", silence.why),
            Err(_) => tracing::warn!("this move may break connections: preparing took too long"),
        }
    }

    async fn ask(
        &self,
        settings: &Settings,
        from: Address,
        order: DrainRequest,
        patience: Duration,
    ) -> Result<Answer, Unanswered> {
        let name = &settings.peer_name;
        let asked = self.around.ask(settings, order, from);
        let told = timeout(patience, asked).await;
        let told = told.map_err(|_| format!("{name} did not answer in time"))??;
        let answer: Answer = serde_json::from_slice(&told)
            .map_err(|error| format!("{name} answered something else: {error}"))?;
        match answer.problem {
            Some(problem) => Err(format!("{name}: {problem}").into()),
            None => Ok(answer),
        }
    }

    /// Another node asks.
    pub async fn answer(&self, by: NodeId, order: DrainRequest, from: Address) -> Vec<u8> {
        let outcome = self.obey(by, order, from).await;
        let answer = outcome.unwrap_or_else(|problem| Answer {
            at: from,
            connections: 0,
            heard: 0,
            stops: self.around.stops(),
            problem: Some(problem),
        });
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    async fn obey(&self, by: NodeId, order: DrainRequest, from: Address) -> Result<Answer, String> {
        let settings = self.settings.borrow().clone().filter(|settings| settings.peer == by);
        let settings = settings.ok_or("its file has no seamless group with that node")?;
        let mut state = self.state.lock().await;
        if order == DrainRequest::Meet {
            let place = self.machine.place(settings.bound_to).await?;
            let ready = Ready { settings: Arc::clone(&settings), place, peer: from };
            self.machine.set_up(&ready, None).await?;
            state.ready = Some(ready);
        }
        let ready = state.ready.clone().ok_or("it has only just begun")?;
        let here = ready.place.at.service;
        let now = clock::now();
        match order {
            DrainRequest::Meet => {}
            DrainRequest::Prepare | DrainRequest::Leave => {
                let lead = self.around.lead(settings.group).await.ok_or("its loop stands still")?;
                self.machine.set_up(&ready, Some(Change::Expect)).await?;
                self.machine.forget_ended(&settings.section.ports).await;
                let stops = order == DrainRequest::Leave;
                state.part = Part::Moving { term: lead.term, since: now, stops };
            }
            DrainRequest::There => {
                self.machine.change(Change::There, here).await?;
                state.part = Part::There { renewed: now };
                self.view.send_modify(|view| view.draining = None);
            }
            DrainRequest::Renew => {
                let change = if self.around.stops() { Change::Last } else { Change::Renew };
                self.machine.change(change, here).await?;
                if !matches!(state.part, Part::Moving { .. }) {
                    state.part = Part::There { renewed: now };
                }
            }
            DrainRequest::Off => {
                self.machine.change(Change::Off, here).await?;
                state.part = Part::Rest;
            }
        }
        let connections = count(here, &settings.section.ports).await?;
        let (stops, heard) = (self.around.stops(), self.machine.heard().await);
        Ok(Answer { at: ready.place.at, connections, heard, stops, problem: None })
    }

    /// Sees to it until the daemon ends.
    pub(super) async fn run(self: Arc<Self>) {
        let mut tried: Option<Timestamp> = None;
        let mut told: Option<Option<String>> = None;
        loop {
            let settings = self.settings.borrow().clone();
            let Some(settings) = settings else {
                self.machine.remove().await;
                self.view.send_replace(View::default());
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
            let every = if self.view.borrow().problem.is_none() { TRY } else { TRY_AGAIN };
            let due = tried.is_none_or(|at| clock::now().since(at) >= every);
            if due && (!met || matches!(part, Part::Rest)) {
                tried = Some(clock::now());
                let problem = self.meet(&settings).await.err().map(|silence| silence.why);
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
            let _ = timeout(LOOK, self.around.turned()).await; // Else it is time to look.
        }
    }

    /// Whether connections would live on: both nodes are set up, and the tunnel carries packets.
    async fn meet(&self, settings: &Arc<Settings>) -> Result<(), Unanswered> {
        let place = self.machine.place(settings.bound_to).await?;
        let here = place.at;
        let answer = self.ask(settings, here, DrainRequest::Meet, PATIENCE).await?;
        let there = answer.at;
        {
            let mut state = self.state.lock().await;
            let ready = Ready { settings: Arc::clone(settings), place, peer: there };
            self.machine.set_up(&ready, None).await?;
            state.ready = Some(ready);
        }
        count(here.service, &settings.section.ports).await?;
        self.machine.call(there).map_err(|error| format!("the tunnel: {error}"))?;
        sleep(ARRIVES).await;
        let again = self.ask(settings, here, DrainRequest::Meet, PATIENCE).await?;
        if again.heard <= answer.heard {
            let way = format!("from {} to {}", here.tunnel, there.tunnel);
            let remedy = "open UDP port 7601 between the balancers";
            return Err(format!("nothing comes {way} by the tunnel: {remedy}").into());
        }
        Ok(())
    }

    async fn step(&self, settings: &Settings, part: Part) {
        let now = clock::now();
        if let Part::There { renewed } = part {
            return self.wait(settings, renewed).await;
        }
        let Some(ready) = self.state.lock().await.ready.clone() else { return };
        match part {
            Part::Rest | Part::There { .. } => {}
            Part::Moving { term, since, stops } => {
                let Some(lead) = self.around.lead(ready.settings.group).await else { return };
                let decided = lead.term > term || now.since(since) >= STAYS;
                if lead.holds && decided {
                    self.take_over(&ready, stops).await;
                } else if now.since(since) >= MOVES {
                    self.end(&ready, "the address did not move").await;
                }
            }
            Part::Here { since, renewed, stops } => {
                if now.since(renewed) >= RENEW {
                    self.renew(&ready, since, renewed, stops).await;
                }
            }
        }
    }

    /// The address is the other's, until that fails: then nothing must be passed on to it.
    async fn wait(&self, settings: &Settings, renewed: Timestamp) {
        let lead = self.around.lead(settings.group).await;
        let leads = lead.is_some_and(|lead| lead.leads);
        if leads || clock::now().since(renewed) >= ALONE {
            let mut state = self.state.lock().await;
            if !matches!(state.part, Part::There { .. }) {
                return; // The other has prepared a move meanwhile.
            }
            if leads {
                // Without rules there is nothing to switch off; else it runs out.
                let _ = self.machine.change(Change::Off, Ipv4Addr::UNSPECIFIED).await;
            }
            state.part = Part::Rest;
        }
    }

    /// The address is here, by the core's word.
    async fn take_over(&self, ready: &Ready, stopped: bool) {
        let here = ready.place.at.service;
        let changed = self.machine.change(Change::Here, here).await;
        let told = self.ask(&ready.settings, ready.place.at, DrainRequest::There, PATIENCE).await;
        let now = clock::now();
        let stops = match changed.map_err(Unanswered::from).and(told) {
            Ok(answer) => {
                self.show(ready, now, &answer);
                answer.stops
            }
            // Its daemon has ended as it said. Its kernel finds out by itself.
            Err(_) if stopped => true,
            Err(silence) => return self.end(ready, &silence.why).await,
        };
        self.state.lock().await.part = Part::Here { since: now, renewed: now, stops };
    }

    /// Keeps both switches on, for as long as the other has connections.
    async fn renew(&self, ready: &Ready, since: Timestamp, renewed: Timestamp, stopped: bool) {
        let here = ready.place.at.service;
        let now = clock::now();
        let holds = self.around.lead(ready.settings.group).await.is_some_and(|lead| lead.holds);
        if !holds {
            // Whoever has it now decides. This node's own switch runs out, unless that keeps it on.
            if now.since(renewed) >= ALONE {
                self.state.lock().await.part = Part::Rest;
                self.view.send_modify(|view| view.draining = None);
            }
            return;
        }
        match self.ask(&ready.settings, ready.place.at, DrainRequest::Renew, PATIENCE).await {
            Ok(answer) => {
                let over = answer.connections == 0 && now.since(since) >= LEAST;
                if over || now.since(since) >= ready.settings.section.drain {
                    return self.end(ready, "").await;
                }
                if let Err(why) = self.machine.change(Change::Renew, here).await {
                    return self.end(ready, &why).await;
                }
                let part = Part::Here { since, renewed: now, stops: answer.stops };
                self.state.lock().await.part = part;
                self.show(ready, since, &answer);
            }
            // Its daemon has ended, and its kernel goes on for a while: longer if it had said so.
            Err(silence) if now.since(renewed) < alone(stopped, silence.is_down) => {
                let _ = self.machine.change(Change::Renew, here).await; // Else it runs out.
            }
            Err(silence) => self.end(ready, &silence.why).await,
        }
    }

    fn show(&self, ready: &Ready, since: Timestamp, answer: &Answer) {
        let left = ready.settings.section.drain.saturating_sub(clock::now().since(since));
        let draining = Draining {
            node: ready.settings.peer_name.clone(),
            connections: answer.connections,
            left: if answer.stops { left.min(ALONE) } else { left },
        };
        self.view.send_modify(|view| view.draining = Some(draining));
    }

    /// This node's rules first: with them alone, packets would get lost.
    async fn end(&self, ready: &Ready, why: &str) {
        let here = ready.place.at.service;
        if !why.is_empty() {
            tracing::warn!("connections of before the move are not kept any longer: {why}");
        }
        {
            let mut state = self.state.lock().await;
            let _ = self.machine.change(Change::Off, here).await; // Else it runs out.
            state.part = Part::Rest;
        }
        self.view.send_modify(|view| view.draining = None);
        // As above.
        let _ = self.ask(&ready.settings, ready.place.at, DrainRequest::Off, PATIENCE).await;
    }

    /// The daemon ends. What the other passes on is given time to end first: when a machine shuts down, its balancer is
    /// stopped next.
    pub async fn leave(&self) {
        let (ready, part) = {
            let state = self.state.lock().await;
            (state.ready.clone(), state.part)
        };
        let Some(ready) = ready else { return };
        let here = ready.place.at.service;
        match part {
            Part::Rest => self.machine.remove().await,
            Part::Here { .. } => {
                let _ = self.machine.change(Change::Off, here).await; // Else it runs out.
            }
            Part::There { .. } | Part::Moving { .. } => {
                let shuts_down = vipward_sys::systemd::shuts_down().await;
                let until = clock::now() + if shuts_down { SHUTS_DOWN } else { STOPS };
                loop {
                    let _ = self.machine.change(Change::Last, here).await; // Else it ends sooner.
                    let left = count(here, &ready.settings.section.ports).await;
                    if left.unwrap_or(0) == 0 || clock::now() >= until {
                        return;
                    }
                    sleep(LOOK).await;
                }
            }
        }
    }
}

/// How long the other's kernel surely goes on without its daemon.
fn alone(stopped: bool, is_down: bool) -> Duration {
    match (stopped, is_down) {
        (true, _) => ALONE,
        (false, true) => RESTARTS,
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
