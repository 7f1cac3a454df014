//! Connection draining: a state machine that keeps established connections alive during a planned move, and
//! bridges the cloud's delay after a load balancer has failed.
//!
//! It runs beside [`crate::Node`] on both load balancers of a seamless group, and has the same contract: the caller
//! passes the time and an [`Input`] to [`Drainer::step`], carries out the [`Output`]s, and calls again at
//! [`Drainer::next_deadline`].
//!
//! While forwarding is on, a node's kernel sends packets for which it has no socket to the peer. The state machine
//! decides when forwarding is on, which node accepts new connections, and which path replies take. The master drives a
//! drain and the standby follows its requests. `docs/protocol.md` describes the rules.

mod bridge;
mod health;
mod io;
mod master;
mod standby;
mod stop;

use std::time::Duration;

use bridge::Unbridged;
use health::Health;
pub use io::*;
use stop::Stop;

use crate::protocol::drain::DrainRequest;
use crate::protocol::types::Timestamp;

/// How long the kernel keeps forwarding without a renewal. Long enough for a restart of the daemon.
pub const SWITCH_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the peer may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time after a preparation within which the master resigns and earlier requests have arrived.
const SETTLE_DELAY: Duration = Duration::from_secs(5);

/// Where client packets arrive, as far as this node knows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    /// At either node.
    Moving {
        since: Timestamp,
        /// From when on the API's report that the address is here refers to this move.
        owned_since: Option<Timestamp>,
    },
    /// At this node, which is master.
    Here { since: Timestamp },
    /// At the peer.
    There,
}

impl Phase {
    fn reply_path(self) -> ReplyPath {
        match self {
            Self::Moving { .. } => ReplyPath::Both,
            Self::Here { .. } => ReplyPath::Direct,
            Self::There => ReplyPath::Tunnel,
        }
    }
}

/// A drain in progress: forwarding is on.
#[derive(Clone, Copy, Debug)]
struct Drain {
    phase: Phase,
    /// When the two nodes last exchanged a request that renewed forwarding.
    renewed: Timestamp,
    /// Until this time, a request to end the drain refers to an earlier one.
    protected_until: Timestamp,
    /// Whether the peer already failed to respond, so that the next failure ends the drain.
    peer_suspect: bool,
    peer_stopping: bool,
    /// The peer's connections, as last reported to this node as master.
    connections: Option<u32>,
}

/// One node's state machine for connection draining. It is inactive until [`Input::Configure`].
#[derive(Clone, Debug, Default)]
pub struct Drainer {
    settings: Option<Settings>,
    role: Role,
    peer: Option<Endpoint>,
    drain: Option<Drain>,
    unbridged: Option<Unbridged>,
    /// The ID of the last request that was sent to start a bridge.
    bridge_request: Option<u64>,
    health: Health,
    stop: Stop,
    /// The request whose response is awaited, which has the ID `last_id`.
    awaited: Option<DrainRequest>,
    last_id: u64,
    last_sent: Option<Timestamp>,
    /// Whether the next request is due without waiting for its interval.
    send_now: bool,
    outputs: Vec<Output>,
}

impl Drainer {
    /// Handles one input, and returns the resulting actions.
    pub fn step(&mut self, now: Timestamp, input: Input) -> Vec<Output> {
        match input {
            Input::Tick => {}
            Input::Configure(settings) => self.configure(settings),
            Input::Resume if self.settings.is_some() => {
                self.begin(now, now);
                // The load balancer may have recovered. Otherwise a renewal restores the bridge.
                self.change(Change::EndBridge, None);
            }
            Input::Resume => {}
            Input::Role(role) => self.on_role(now, role),
            Input::Prepare => self.prepare(now),
            Input::Request { id, request, from } => self.on_request(now, id, request, from),
            Input::Response { id, result } => self.on_response(now, id, result),
            Input::Changed { change, waiter, result } => self.on_changed(change, waiter, result),
            Input::TrafficArrived => self.on_traffic(now),
            Input::Connections(count) => self.on_connections(count),
            Input::StopRequested => self.on_stop_requested(now),
            Input::Exiting { system_shutdown } => self.on_exiting(now, system_shutdown),
        }
        if self.expiry() <= now {
            self.disable();
        }
        if self.next_bridge_request() <= now {
            self.request_bridge(now);
        }
        if self.next_request() <= now {
            match self.drain {
                Some(_) => self.renew(now),
                None => self.send(now, DrainRequest::Meet, REQUEST_TIMEOUT),
            }
        }
        self.advance_stop(now);
        self.health.update_alarm(now);
        std::mem::take(&mut self.outputs)
    }

    /// When [`Input::Tick`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Timestamp {
        let request = self.next_request().min(self.next_bridge_request());
        self.expiry().min(request).min(self.stop.deadline())
    }

    /// The current state, for operators.
    #[must_use]
    pub fn status(&self, now: Timestamp) -> Status {
        Status {
            ready: self.health.is_ready(),
            problem: self.health.problem(),
            alarm: self.health.alarm(now),
            progress: self.progress(now),
            bridging: self.is_bridging(),
        }
    }

    fn is_master(&self) -> bool {
        matches!(self.role, Role::Claiming | Role::Owner)
    }

    /// When a standby's drain ends unless the master renews it.
    fn expiry(&self) -> Timestamp {
        let drain = self.drain.filter(|_| !self.is_master());
        drain.map_or(Timestamp::NEVER, |drain| drain.renewed + SWITCH_TIMEOUT)
    }

    /// When the next renewal or tunnel test is due.
    fn next_request(&self) -> Timestamp {
        if self.settings.is_none() || self.awaited.is_some() || self.stop.is_exiting() {
            return Timestamp::NEVER;
        }
        let interval = match self.drain {
            None => self.health.test_interval(),
            Some(_) if self.is_master() => master::RENEW_INTERVAL,
            Some(_) => return Timestamp::NEVER,
        };
        let last = self.last_sent.filter(|_| !self.send_now);
        last.map_or(Timestamp::from_nanos(0), |last| last + interval)
    }

    fn configure(&mut self, settings: Option<Settings>) {
        self.settings = settings;
        self.send_now = true;
        if settings.is_none() {
            (self.peer, self.drain, self.awaited) = (None, None, None);
            self.health = Health::default();
            self.change(Change::Remove, None);
        }
    }

    /// Starts a drain, or restarts it for a further move. The caller turns forwarding on.
    fn begin(&mut self, now: Timestamp, protected_until: Timestamp) {
        let owned_since = (self.role == Role::Owner).then_some(protected_until);
        self.drain = Some(Drain {
            phase: Phase::Moving { since: now, owned_since },
            renewed: now,
            protected_until,
            peer_suspect: false,
            peer_stopping: false,
            connections: None,
        });
    }

    fn on_role(&mut self, now: Timestamp, role: Role) {
        let (before, was_master, was_bridging) = (self.role, self.is_master(), self.is_bridging());
        self.role = role;
        let changed_sides = was_master != self.is_master();
        if changed_sides {
            self.unbridged = was_master.then(|| Unbridged::new(now));
        }
        let mut kernel_outdated = was_bridging != self.is_bridging();
        let Some(drain) = self.drain.as_mut().filter(|_| before != role) else { return };
        let owned_since = (role == Role::Owner).then_some(now);
        self.send_now = true;
        match drain.phase {
            Phase::Moving { since, .. } => drain.phase = Phase::Moving { since, owned_since },
            Phase::Here { .. } | Phase::There if changed_sides => {
                drain.phase = Phase::Moving { since: now, owned_since };
                // A move that was not prepared is most likely a failover.
                (drain.peer_suspect, drain.connections) = (drain.protected_until <= now, None);
                kernel_outdated = true;
            }
            Phase::Here { .. } | Phase::There => {}
        }
        if kernel_outdated {
            self.enable(None);
        }
    }

    fn on_changed(&mut self, change: Change, waiter: Option<Waiter>, result: Result<(), String>) {
        // The switch expires automatically, so a failure to turn something off is not a problem.
        if self.settings.is_some()
            && !matches!(change, Change::EndBridge | Change::Disable | Change::Remove)
        {
            self.health.kernel_error = result.clone().err();
        }
        match waiter {
            Some(Waiter::Request(id)) => self.respond(id, result),
            Some(Waiter::Switchover) => self.outputs.push(Output::Prepared(result)),
            None => {}
        }
    }

    /// Sends a request. The response to an earlier one is no longer awaited.
    fn send(&mut self, now: Timestamp, request: DrainRequest, timeout: Duration) {
        self.last_id = self.last_id.wrapping_add(1);
        (self.awaited, self.last_sent, self.send_now) = (Some(request), Some(now), false);
        self.outputs.push(Output::Send { id: self.last_id, request, timeout });
    }

    fn change(&mut self, change: Change, waiter: Option<Waiter>) {
        self.outputs.push(Output::Change { change, waiter });
    }

    /// Renews forwarding for the current phase. After a restart, that has to wait until the peer's address is known.
    fn enable(&mut self, waiter: Option<Waiter>) {
        if let Some((peer, drain)) = self.peer.zip(self.drain) {
            let change = Change::Enable(peer, drain.phase.reply_path(), self.new_connections());
            self.change(change, waiter);
        }
    }

    fn disable(&mut self) {
        (self.drain, self.send_now) = (None, true);
        self.health.restart_test();
        self.change(Change::Disable, None);
    }
}
