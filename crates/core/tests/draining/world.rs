//! Two daemons, the links between them, the cloud and the clients, in virtual time.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use vipward_core::drain::{
    Drainer, Endpoint, Failure, Input, Output, Response, Role, Settings, Status,
};
use vipward_core::{DrainRequest, Random, Timestamp};

use crate::kernel::{Network, Outcome};
use crate::previous::PreviousRelease;

pub(crate) const PROPAGATION_DELAY: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(25);
/// The time from an election to a working bridge, if no message is lost: one request.
pub(crate) const BRIDGE_START: Duration = Duration::from_millis(75);
pub(crate) const MAX_LAG: Duration = Duration::from_secs(3);
const MAX_MESSAGE_DELAY: Duration = Duration::from_millis(4_900);

pub(crate) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// What happens to messages, and what must hold in spite of it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Faults {
    /// Every packet arrives, including those that a server sends on its own initiative.
    None,
    /// Messages are lost, late and crossed, but not the preparation of a switchover, and not two in a row. Old
    /// connections are served.
    Isolated,
    /// Any message may be lost or late. New connections are served, and the nodes return to rest.
    Any,
}

enum Event {
    Input { node: usize, boot: u32, input: Input },
    Request { to: usize, id: u64, request: DrainRequest },
    Confirm { node: usize, term: u32 },
    Traffic { node: usize },
}

#[derive(Default)]
pub(crate) struct Daemon {
    machine: Option<Drainer>,
    /// Runs instead of `machine`.
    previous: Option<PreviousRelease>,
    boot: u32,
    pub(crate) role: Role,
    pub(crate) links_closed: bool,
    pub(crate) prepared: bool,
    pub(crate) stop_announced: bool,
    pub(crate) finished: bool,
    last_request_disturbed: bool,
    pub(crate) requests_sent: u32,
}

/// A request in transit.
struct Exchange {
    boot: u32,
    id: u64,
    deadline: Timestamp,
    response_lost: bool,
}

pub(crate) struct Connection {
    pub(crate) home: usize,
    closes: Timestamp,
    /// Until this time, the connection must be served.
    pub(crate) protected_until: Timestamp,
}

pub(crate) struct World {
    pub(crate) now: Timestamp,
    pub(crate) random: Random,
    pub(crate) faults: Faults,
    /// Until this time, [`Faults::Isolated`] disturbs no message. `NEVER` ends all message faults.
    pub(crate) undisturbed_until: Timestamp,
    pub(crate) daemons: [Daemon; 2],
    pub(crate) network: Network,
    pub(crate) connections: Vec<Connection>,
    pub(crate) master: usize,
    /// A crashed master that may still receive traffic. Its new connections are not protected.
    pub(crate) failed_master: Option<usize>,
    /// From this time on, new connections must be served although a load balancer is down.
    pub(crate) bridge_due: Timestamp,
    pub(crate) claim_time: Duration,
    /// The number of new connections that were served through a bridge.
    pub(crate) bridged: u32,
    /// A client acts in one of this many ticks.
    pub(crate) client_pace: u64,
    /// The number of client packets that were served through the tunnel.
    pub(crate) forwarded: u32,
    drain_time: Duration,
    term: u32,
    /// The node that the API last confirmed, and when.
    pub(crate) confirmed: (usize, Timestamp),
    last_redirect: Timestamp,
    events: BTreeMap<(Timestamp, u64), Event>,
    exchanges: BTreeMap<u64, Exchange>,
    serial: u64,
    seed: u64,
}

fn endpoint(node: usize) -> Endpoint {
    let ip = Ipv4Addr::new(10, 0, 1, [10, 11][node]);
    Endpoint { tunnel: ip, service: ip }
}

impl World {
    /// Node 0 has the address, and both daemons have just started.
    pub(crate) fn new(seed: u64, faults: Faults, drain_time: Duration) -> Self {
        let now = Timestamp::from_millis(1_000);
        let mut world = Self {
            now,
            random: Random::new(seed),
            faults,
            undisturbed_until: now,
            daemons: Default::default(),
            network: Network::default(),
            connections: Vec::new(),
            master: 0,
            failed_master: None,
            bridge_due: now,
            claim_time: Duration::from_millis(1_500),
            bridged: 0,
            client_pace: 4,
            forwarded: 0,
            drain_time,
            term: 0,
            confirmed: (0, now),
            last_redirect: now,
            events: BTreeMap::new(),
            exchanges: BTreeMap::new(),
            serial: 0,
            seed,
        };
        world.daemons[0].role = Role::Owner;
        world.start(0);
        world.start(1);
        world
    }

    #[track_caller]
    pub(crate) fn check(&self, holds: bool, invariant: &str) {
        assert!(
            holds,
            "VIPWARD_SEED={} ({:?}) at {:?}: {invariant}",
            self.seed, self.faults, self.now
        );
    }

    pub(crate) fn chance(&mut self, one_in: u64) -> bool {
        self.random.below(one_in) == 0
    }

    pub(crate) fn status(&self, node: usize) -> Status {
        self.daemons[node].machine.as_ref().map(|it| it.status(self.now)).unwrap_or_default()
    }

    pub(crate) fn is_forwarding(&self, node: usize) -> bool {
        self.network.kernels[node].path(self.now).is_some()
    }

    pub(crate) fn start(&mut self, node: usize) {
        let Daemon { boot, role, .. } = self.daemons[node];
        let machine = Some(Drainer::default());
        self.daemons[node] = Daemon { machine, boot: boot + 1, role, ..Daemon::default() };
        self.network.kernels[node].powered_off = false;
        let settings =
            Settings { drain_time: self.drain_time, propagation_delay: PROPAGATION_DELAY };
        self.input(node, Input::Configure(Some(settings)));
        if self.is_forwarding(node) {
            self.input(node, Input::Resume);
            // A bridge pauses until the master's next renewal.
            self.bridge_due = self.bridge_due.max(self.now + seconds(1) + BRIDGE_START);
        }
        self.input(node, Input::Role(role));
    }

    /// Replaces a daemon with one of the previous release.
    pub(crate) fn downgrade(&mut self, node: usize) {
        self.daemons[node].previous = Some(PreviousRelease::default());
        self.network.kernels[node].previous_release = true;
    }

    /// Starts or kills a load balancer. Its fatal check follows immediately.
    pub(crate) fn set_load_balancer(&mut self, node: usize, running: bool) {
        self.network.load_balancer_down[node] = !running;
        self.connections.retain(|it| running || it.home != node);
        if node != self.master {
            self.set_role(node, if running { Role::Standby } else { Role::Bypassed });
        }
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.daemons[node].machine = None;
    }

    pub(crate) fn power_off(&mut self, node: usize) {
        self.kill(node);
        self.network.kernels[node] = Default::default();
        self.network.kernels[node].powered_off = true;
        self.connections.retain(|it| it.home != node);
    }

    /// The other node becomes master and claims the address.
    pub(crate) fn change_master(&mut self) {
        self.set_role(self.master, Role::Standby);
        (self.master, self.term) = (1 - self.master, self.term + 1);
        self.run(Duration::from_millis(50));
        let (new, old) = (self.master, 1 - self.master);
        self.schedule(self.now + self.claim_time, Event::Confirm { node: new, term: self.term });
        if self.network.load_balancer_down[old] {
            self.set_role(old, Role::Bypassed);
            // The request may overtake the successor's own notice of its election.
            let delay = self.random.up_to(TICK * 2);
            self.run(delay);
        }
        self.set_role(new, Role::Claiming);
    }

    fn set_role(&mut self, node: usize, role: Role) {
        self.daemons[node].role = role;
        self.input(node, Input::Role(role));
    }

    pub(crate) fn run(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Returns whether `condition` became true within `limit`.
    pub(crate) fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + limit;
        while !condition(self) && self.now < end {
            self.tick();
        }
        condition(self)
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        while let Some(entry) = self.events.first_entry().filter(|it| it.key().0 <= self.now) {
            let event = entry.remove();
            self.handle(event);
        }
        for node in 0..2 {
            let Daemon { machine, previous, .. } = &self.daemons[node];
            let deadline = previous.as_ref().map(PreviousRelease::next_deadline);
            let deadline = deadline.or(machine.as_ref().map(Drainer::next_deadline));
            if deadline.is_some_and(|it| it <= self.now) {
                self.input(node, Input::Tick);
            }
        }
        self.serve_clients();
    }

    fn schedule(&mut self, at: Timestamp, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Input { node, boot, input } if boot == self.daemons[node].boot => {
                self.input(node, input);
            }
            Event::Request { to, id, request } => {
                if self.daemons[to].machine.is_some() && !self.daemons[to].links_closed {
                    self.input(to, Input::Request { id, request, from: endpoint(1 - to) });
                } else if !self.network.kernels[to].powered_off {
                    self.respond(to, id, Err(Failure::DaemonDown("connection refused".into())));
                }
            }
            Event::Confirm { node, term } if term == self.term => {
                self.confirmed = (node, self.now);
                for connection in self.connections.iter_mut().filter(|it| it.home != node) {
                    connection.protected_until =
                        connection.protected_until.min(self.now + self.drain_time);
                }
                self.last_redirect = self.last_redirect.max(self.now + self.random.up_to(MAX_LAG));
                self.schedule(self.last_redirect, Event::Traffic { node });
                self.set_role(node, Role::Owner);
            }
            Event::Traffic { node } => self.network.traffic_at = node,
            Event::Input { .. } | Event::Confirm { .. } => {}
        }
    }

    pub(crate) fn input(&mut self, node: usize, input: Input) {
        let now = self.now;
        let Daemon { machine: Some(machine), previous, .. } = &mut self.daemons[node] else {
            return;
        };
        let traced = crate::chosen_seed().map(|_| format!("{input:?}"));
        let (outputs, deadline) = match previous {
            Some(previous) => (previous.step(now, input), Timestamp::NEVER),
            None => (machine.step(now, input), machine.next_deadline()),
        };
        if let Some(input) = traced {
            println!(
                "{now:?} node {node}, traffic at {}: {input} -> {outputs:?}",
                self.network.traffic_at
            );
        }
        self.check(deadline > now, "the deadline has passed already, so the daemon would spin");
        let results: Vec<Input> =
            outputs.into_iter().filter_map(|it| self.execute(node, it)).collect();
        results.into_iter().for_each(|result| self.input(node, result));
    }

    fn execute(&mut self, node: usize, output: Output) -> Option<Input> {
        let connections = self.connections.iter().filter(|it| it.home == node).count();
        let connections = u32::try_from(connections).unwrap_or(u32::MAX);
        let kernel = &mut self.network.kernels[node];
        match output {
            Output::Change { change, waiter } => {
                return Some(Input::Changed {
                    change,
                    waiter,
                    result: kernel.apply(self.now, change),
                });
            }
            Output::CheckTraffic => {
                return kernel.has_traffic(self.now).then_some(Input::TrafficArrived);
            }
            Output::CountConnections => return Some(Input::Connections(connections)),
            Output::Send { id, request, timeout } => self.send(node, id, request, timeout),
            Output::Respond { id, stopping, bridging, result } => {
                let (endpoint, tunnel_packets) = (endpoint(node), kernel.tunnel_packets);
                let response =
                    Response { endpoint, connections, tunnel_packets, stopping, bridging };
                self.respond(node, id, result.map(|()| response).map_err(Failure::Rejected));
            }
            Output::Prepared(_) => self.daemons[node].prepared = true,
            Output::StopAnnounced => self.daemons[node].stop_announced = true,
            Output::Finished => self.daemons[node].finished = true,
            Output::Aborted(_) => {}
        }
        None
    }

    fn send(&mut self, node: usize, id: u64, request: DrainRequest, timeout: Duration) {
        self.network.tunnel(self.now, 1 - node);
        let may_disturb = match self.faults {
            Faults::None => false,
            Faults::Isolated => {
                let starts_bridge =
                    self.daemons[node].role == Role::Bypassed && request == DrainRequest::Prepare;
                (starts_bridge || !matches!(request, DrainRequest::Prepare | DrainRequest::Leave))
                    && !self.daemons[node].last_request_disturbed
                    && self.now >= self.undisturbed_until
            }
            Faults::Any => self.undisturbed_until != Timestamp::NEVER,
        };
        let fault = (may_disturb && self.chance(3)).then(|| self.random.below(4));
        let daemon = &mut self.daemons[node];
        daemon.last_request_disturbed = fault.is_some();
        daemon.requests_sent += 1;
        let (boot, deadline) = (daemon.boot, self.now + timeout);
        // The state machine ignores this if it has received the response by then.
        let result = Err(Failure::Unreachable("timeout".into()));
        self.schedule(deadline, Event::Input { node, boot, input: Input::Response { id, result } });
        let (exchange, response_lost) = (self.serial, fault == Some(1));
        let delay = match fault {
            Some(0) => return,
            Some(2..) => self.random.up_to(MAX_MESSAGE_DELAY),
            Some(1) | None => self.random.up_to(TICK * 2),
        };
        self.exchanges.insert(exchange, Exchange { boot, id, deadline, response_lost });
        self.schedule(self.now + delay, Event::Request { to: 1 - node, id: exchange, request });
    }

    /// Delivers a request whose sender has stopped waiting for the response.
    pub(crate) fn deliver_late(&mut self, to: usize, request: DrainRequest) {
        self.serial += 1;
        let exchange = Exchange { boot: 0, id: 0, deadline: self.now, response_lost: true };
        self.exchanges.insert(self.serial, exchange);
        self.handle(Event::Request { to, id: self.serial, request });
    }

    fn respond(&mut self, node: usize, exchange: u64, result: Result<Response, Failure>) {
        let exchange = self.exchanges.remove(&exchange);
        self.check(exchange.is_some(), "a request was answered twice");
        let Some(Exchange { boot, id, deadline, response_lost: false }) = exchange else { return };
        let at = self.now + self.random.up_to(TICK * 2);
        if at < deadline {
            self.schedule(
                at,
                Event::Input { node: 1 - node, boot, input: Input::Response { id, result } },
            );
        }
    }

    fn open_connection(&mut self) {
        let (now, entry) = (self.now, self.network.traffic_at);
        let (home, outcome) = self.network.connect(now);
        if outcome != Outcome::Served {
            let excused = self.network.load_balancer_down[entry] && now < self.bridge_due;
            return self.check(excused, &format!("a new connection was {outcome:?}"));
        }
        self.bridged += u32::from(home != entry);
        let (owner, since) = self.confirmed;
        let protected_until = match owner == home || home != entry {
            _ if self.failed_master == Some(home) => now,
            true => Timestamp::NEVER,
            false => since + self.drain_time,
        };
        let life = if self.chance(30) { seconds(60) } else { seconds(1) };
        let closes = now + self.random.up_to(life);
        self.connections.push(Connection { home, closes, protected_until });
    }

    fn serve_clients(&mut self) {
        let (now, entry) = (self.now, self.network.traffic_at);
        if self.chance(self.client_pace) && !self.network.kernels[entry].powered_off {
            self.open_connection();
        }
        self.connections.retain(|it| now < it.closes);
        if self.connections.is_empty() || !self.chance(self.client_pace) {
            return;
        }
        let index = usize::try_from(self.random.below(self.connections.len() as u64)).unwrap_or(0);
        let Connection { home, protected_until, .. } = self.connections[index];
        let protected = now < protected_until && !self.network.kernels[entry].powered_off;
        if protected && self.faults == Faults::None {
            let outcome = self.network.reply(now, home);
            self.check(outcome == Outcome::Served, "a server's packet did not reach its client");
        }
        match self.network.exchange(now, home) {
            Outcome::Served => self.forwarded += u32::from(home != entry),
            outcome @ (Outcome::Reset | Outcome::Lost) => {
                let excused = !protected || self.faults == Faults::Any;
                self.check(excused, &format!("a connection to node {home} was {outcome:?}"));
                if outcome == Outcome::Reset {
                    self.connections.swap_remove(index);
                }
            }
        }
    }

    /// Opens a connection that stays open, and that the invariants do not cover.
    pub(crate) fn hold_connection(&mut self) {
        let home = self.network.traffic_at;
        self.connections.push(Connection {
            home,
            closes: Timestamp::NEVER,
            protected_until: self.now,
        });
    }
}
