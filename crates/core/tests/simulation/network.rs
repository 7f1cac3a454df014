//! The network: HTTP exchanges that may be lost, delayed, duplicated, refused, or addressed to a daemon process that
//! has exited.

use vipward_core::{Answer, Input, LinkId, Mismatch, NodeId, Request, RequestId, Timestamp};

use crate::clock::Nanos;
use crate::host::{Connections, LINKS};
use crate::observer::Asked;
use crate::plan::MACHINES;
use crate::world::{Event, World};

/// The current network faults.
#[derive(Clone, Default)]
pub(crate) struct Network {
    /// By sender, receiver and link: how many faults cut it.
    pub(crate) cut: [[[u8; LINKS]; MACHINES]; MACHINES],
    /// By sender, receiver and link: how many faults refuse connections, as a firewall would.
    pub(crate) refused: [[[u8; LINKS]; MACHINES]; MACHINES],
    /// By sender and receiver: how many active faults refuse new connections on every link. They apply only while an
    /// existing connection is open.
    pub(crate) refuses_new: [[u8; MACHINES]; MACHINES],
    /// By sender and receiver: whether a firewall drops the sender's requests. The sender can still reply on
    /// connections that the receiver opened.
    pub(crate) firewalled: [[bool; MACHINES]; MACHINES],
    /// By sender and receiver: how much later messages arrive.
    pub(crate) slowed: [[Nanos; MACHINES]; MACHINES],
}

/// Where a message goes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) link: u8,
    /// Which run (incarnation) of the sending daemon this is, and which run of the receiver the sender expects.
    pub(crate) from_incarnation: u32,
    pub(crate) to_incarnation: Option<u32>,
    /// When the message was sent, on the sender's clock.
    pub(crate) sent: Nanos,
}

impl World {
    /// Sends a request over every link, or a probe if `request` is `None`.
    ///
    /// EXEMPTION: All invariants. In the simulation, heartbeats do not alternate between links, and `crash` is the only
    /// drill. Reason: The lab tests alternating links and the other drills.
    pub(crate) fn send(&mut self, from: usize, to: usize, request: Option<&Request>) {
        if self.network.firewalled[from][to] {
            return;
        }
        for link in 0..self.plan.links(from, to) {
            let from_incarnation = self.hosts[from].incarnation;
            let to_incarnation = self.hosts[from].known[to][link as usize];
            let sent = self.hosts[from].clock.at(self.now).local;
            let route = Route { from, to, link, from_incarnation, to_incarnation, sent };
            for at in self.draw_arrivals(from, to, link) {
                self.queue.push(at, Event::Request { route, request: request.cloned() });
            }
            if let Some(request) = request
                && self.faults
                && self.plan.mix.stale_delivery > 0
                && to_incarnation.is_some()
            {
                self.hosts[from].last[to] = Some((route, request.clone()));
            }
        }
    }

    /// Sometimes delivers a dead process's last messages again, long after its exit.
    pub(crate) fn replay_last_messages(&mut self, node: usize) {
        for last in std::mem::take(&mut self.hosts[node].last).into_iter().flatten() {
            if self.faults && self.rng.percent(self.plan.mix.stale_delivery) {
                let late = self.now + self.rng.spread(0, self.plan.mix.slow_most);
                let (route, request) = last;
                self.queue.push(late, Event::Request { route, request: Some(request) });
            }
        }
        for last in std::mem::take(&mut self.hosts[node].last_answer).into_iter().flatten() {
            if self.faults && self.rng.percent(self.plan.mix.stale_delivery) {
                let late = self.now + self.rng.spread(0, self.plan.mix.slow_most);
                let (route, answer) = last;
                self.queue.push(late, Event::Answer { route, answer });
            }
        }
    }

    /// Draws a message's arrival times: none, one or two.
    fn draw_arrivals(
        &mut self,
        from: usize,
        to: usize,
        link: u8,
    ) -> impl Iterator<Item = Nanos> + use<> {
        let network = &self.network;
        let mix = &self.plan.mix;
        let mut arrivals = [None, None];
        if network.cut[from][to][link as usize] == 0 {
            let roll = self.rng.draw();
            let (lost, slow, twice) = (roll & 0xffff, roll >> 16 & 0xffff, roll >> 32 & 0xffff);
            let copies = 1 + usize::from(self.faults && twice < mix.twice);
            if !self.faults || lost >= mix.loss {
                for arrival in &mut arrivals[..copies] {
                    let (low, high) = mix.delay;
                    let (low, high) = if self.faults && slow < mix.slow {
                        (low, mix.slow_most)
                    } else {
                        (low, high)
                    };
                    let delay = self.rng.between(low, high) + network.slowed[from][to];
                    *arrival = Some(self.now + delay);
                }
            }
        }
        arrivals.into_iter().flatten()
    }

    /// A request, or a probe, reaches its host.
    pub(crate) fn request_arrives(&mut self, route: Route, request: Option<Request>) {
        let Route { from, to, link, from_incarnation, to_incarnation, .. } = route;
        let (incarnation, open) = (self.hosts[to].incarnation, self.hosts[from].connections[to]);
        // The injected fault refuses new connections only while an existing one is open. Otherwise the sender would
        // wrongly conclude that the receiving daemon has crashed.
        let refuses_new = self.network.refuses_new[from][to] > 0
            && (open.incarnation == incarnation && open.open != 0)
            && (request.is_none() || to_incarnation != Some(incarnation));

        let host = &mut self.hosts[to];
        if !host.up {
            return;
        }
        let refused = refuses_new || self.network.refused[from][to][link as usize] > 0;
        if host.process.is_none() || refused {
            // The sender abandons a connection attempt after one heartbeat interval, so later refusals are dropped.
            let in_time = self.now + self.plan.heartbeat;
            for at in self.draw_arrivals(to, from, link).filter(|at| *at <= in_time) {
                self.queue.push(at, Event::Refused { route });
            }
            return;
        }
        if host.frozen.is_some() {
            if request.is_some() {
                host.backlog.push(Event::Request { route, request });
            }
            return;
        }

        let incarnation = host.incarnation;
        let request = match request {
            Some(request) if to_incarnation == Some(incarnation) => request,
            // A probe, or a request for a different run of the daemon (HTTP 409). The reply carries only the boot ID.
            refused => {
                for at in self.draw_arrivals(to, from, link) {
                    let refused = refused.clone();
                    self.queue.push(at, Event::BootAnswered { route, incarnation, refused });
                }
                return;
            }
        };

        if self.hosts[from].runs(from_incarnation) {
            self.connected(to, from, from_incarnation, link);
        }
        self.reject_unlisted(route);

        let id = RequestId(self.asked.len() as u64);
        let boot = self.boots[from][from_incarnation as usize];
        self.asked.push(Some(Asked {
            asker: from,
            asker_incarnation: from_incarnation,
            link,
            send: send_number(&request),
        }));
        let (from, link) = (NodeId(from as u8), LinkId(link));
        self.step(to, Input::Request { from, boot, link, id, request });
    }

    /// Sends a rejection if the sender is not in the receiver's membership. The caller still delivers the request to
    /// the core, to simulate a membership change just after the transport's check.
    fn reject_unlisted(&mut self, route: Route) {
        let Route { from, to, link, .. } = route;
        let (config, nodes) = (&self.hosts[to].config, &self.plan.configs[0].nodes);
        if config.is_member(NodeId(from as u8)) {
            return;
        }
        let twin = |node: &NodeId| config.nodes[node.index()].name == nodes[from].name;
        let (twin, at) = (config.members().find(twin), nodes[from].at.as_str().into());
        for at in self.draw_arrivals(to, from, link) {
            self.queue.push(at, Event::Unlisted { route });
        }
        if let Some(peer) = twin {
            self.step(to, Input::Twin { peer, at });
        }
    }

    /// Tells a node that a peer rejected its request, because the node is not in that peer's membership.
    pub(crate) fn unlisted_arrives(&mut self, route: Route) {
        let Route { from, to, from_incarnation, .. } = route;
        if self.reaches(from, from_incarnation, || Event::Unlisted { route }) {
            self.step(from, Input::Refused { peer: NodeId(to as u8), differs: Mismatch::List });
        }
    }

    /// Shows an answer to the checker when the core decides it. A locked firewall may delay the sending, like a slow
    /// network, but the voter's promise dates from the decision.
    pub(crate) fn observe_answer(&mut self, node: usize, id: RequestId, answer: &Answer) {
        if let Some(Some(asked)) = self.asked.get(id.0 as usize) {
            self.observer.answered(node, self.hosts[node].clock.at(self.now), asked, answer);
        }
    }

    /// Sends the core's answer to a request.
    pub(crate) fn answer(&mut self, node: usize, id: RequestId, answer: &Answer) {
        let asked = self.asked.get_mut(id.0 as usize).and_then(Option::take);
        let Some(asked) = asked else {
            self.observer.violate("interface", || format!("{id:?} was answered twice"));
            return;
        };
        let at = self.hosts[node].clock.at(self.now);
        let route = Route {
            from: node,
            to: asked.asker,
            link: asked.link,
            from_incarnation: self.hosts[node].incarnation,
            to_incarnation: Some(asked.asker_incarnation),
            sent: at.local,
        };
        for at in self.draw_arrivals(node, asked.asker, asked.link) {
            self.queue.push(at, Event::Answer { route, answer: answer.clone() });
        }
        if self.faults && self.plan.mix.stale_delivery > 0 {
            self.hosts[node].last_answer[asked.asker] = Some((route, answer.clone()));
        }
    }

    /// An answer reaches the host that asked.
    pub(crate) fn answer_arrives(&mut self, route: Route, answer: Answer) {
        let Route { from, to, link, from_incarnation, to_incarnation, .. } = route;
        let host = &mut self.hosts[to];
        if !host.up || host.process.is_none() {
            return;
        }
        if host.frozen.is_some() {
            host.backlog.push(Event::Answer { route, answer });
            return;
        }
        let asked_incarnation = to_incarnation.unwrap_or_default();
        let stale = host.incarnation != asked_incarnation;
        if stale && !(self.faults && self.rng.percent(self.plan.mix.stale_delivery)) {
            return;
        }
        if self.hosts[from].runs(from_incarnation) {
            self.connected(to, from, from_incarnation, link);
        }
        let input = Input::Answer {
            from: NodeId(from as u8),
            boot: self.boots[from][from_incarnation as usize],
            to_boot: self.boots[to][asked_incarnation as usize],
            link: LinkId(link),
            answer,
        };
        self.step(to, input);
    }

    /// A connection attempt was refused: nothing listened there.
    pub(crate) fn refused_arrives(&mut self, route: Route) {
        let Route { from, to, link, from_incarnation, to_incarnation, .. } = route;
        if !self.reaches(from, from_incarnation, || Event::Refused { route }) {
            return;
        }
        let alive = self.hosts[to].process.as_ref().map(|_| self.hosts[to].incarnation);
        let here = self.network.refused[from][to][link as usize] == 0;
        self.disconnected(from, to, alive.filter(|_| here), link);
        // If only new connections are refused, the open one stays intact, so the sender keeps the peer's boot ID.
        if self.network.refuses_new[from][to] == 0 || alive != to_incarnation {
            self.hosts[from].known[to][link as usize] = None;
        }
        let (peer, link) = (NodeId(to as u8), LinkId(link));
        let tried_at = Timestamp::from_nanos(route.sent);
        self.step(from, Input::ConnectRefused { peer, link, tried_at });
    }

    /// A peer replied with only its boot ID. In some seeds, the transport then resends the request.
    pub(crate) fn boot_answered(
        &mut self,
        route: Route,
        incarnation: u32,
        refused: Option<Request>,
    ) {
        let Route { from, to, link, from_incarnation, .. } = route;
        let event = || Event::BootAnswered { route, incarnation, refused: refused.clone() };
        if !self.reaches(from, from_incarnation, event) {
            return;
        }
        self.disconnected(from, to, Some(incarnation), link);
        if self.hosts[to].runs(incarnation) {
            self.connected(from, to, incarnation, link);
        }
        self.hosts[from].known[to][link as usize] = Some(incarnation);
        let boot = self.boots[to][incarnation as usize];
        self.step(from, Input::BootAnswered { peer: NodeId(to as u8), boot, link: LinkId(link) });
        if let Some(request) = refused
            && self.plan.mix.resend
            && self.hosts[from].runs(from_incarnation)
        {
            let route = Route { to_incarnation: Some(incarnation), ..route };
            for at in self.draw_arrivals(from, to, link) {
                let request = Some(request.clone());
                self.queue.push(at, Event::Request { route, request });
            }
        }
    }

    /// Tells the node `route.from` that its connection to the peer process named in `route` has closed.
    pub(crate) fn connection_closed(&mut self, route: Route, has_fin: bool) {
        let Route { from, to, link, from_incarnation, to_incarnation, .. } = route;
        if !self.reaches(from, from_incarnation, || Event::ConnectionClosed { route, has_fin }) {
            return;
        }

        let Connections { incarnation, silent, .. } = self.hosts[from].connections[to];
        if to_incarnation == Some(incarnation) {
            self.hosts[from].connections[to].silent &= !(1 << link);
            if has_fin && silent >> link & 1 == 1 {
                let (peer, boot) = (NodeId(to as u8), self.boots[to][incarnation as usize]);
                self.step(from, Input::SilentConnectionClosed { peer, boot });
            }
            self.disconnected(from, to, None, link);
        }
    }

    /// Whether the process `incarnation` is running on `node` and is not frozen. If it is frozen, `event` is deferred
    /// until it resumes.
    fn reaches(&mut self, node: usize, incarnation: u32, event: impl FnOnce() -> Event) -> bool {
        let host = &mut self.hosts[node];
        if !host.runs(incarnation) {
            return false;
        }
        if host.frozen.is_some() {
            host.backlog.push(event());
            return false;
        }
        true
    }

    fn connected(&mut self, at: usize, peer: usize, incarnation: u32, link: u8) {
        let connections = &mut self.hosts[at].connections[peer];
        if connections.incarnation > incarnation
            || (connections.incarnation == incarnation && connections.open >> link & 1 == 1)
        {
            return;
        }
        if connections.incarnation < incarnation {
            *connections = Connections::default(); // The old process is gone, and its sockets with it.
        }
        connections.incarnation = incarnation;
        connections.open |= 1 << link;
        if self.lacks_silent_connections {
            let boot = self.boots[peer][incarnation as usize];
            self.step(at, Input::NoSilentConnection { peer: NodeId(peer as u8), boot });
        } else {
            connections.silent |= 1 << link;
        }
        self.report_connections(at, peer);
    }

    /// Closes one link's connections from `at` to `peer`, unless they are with the peer process numbered `unless`.
    fn disconnected(&mut self, at: usize, peer: usize, unless: Option<u32>, link: u8) {
        let connections = &mut self.hosts[at].connections[peer];
        if unless == Some(connections.incarnation) || connections.open >> link & 1 == 0 {
            return;
        }
        connections.open &= !(1 << link);
        self.report_connections(at, peer);
    }

    fn report_connections(&mut self, at: usize, peer: usize) {
        let open = self.hosts[at].connections[peer].open.count_ones() as u16 * 2;
        self.step(at, Input::Connections { peer: NodeId(peer as u8), open });
    }

    /// Closes a dead process's sockets. If the host died too, its peers notice only after a timeout, or never.
    pub(crate) fn close_sockets(&mut self, node: usize, silent: bool) {
        let incarnation = self.hosts[node].incarnation;
        for peer in 0..self.plan.voters() {
            let from_incarnation = self.hosts[peer].incarnation;
            for link in 0..self.plan.links(peer, node) {
                let to_incarnation = Some(incarnation);
                let route =
                    Route { from: peer, to: node, link, from_incarnation, to_incarnation, sent: 0 };
                let event = || Event::ConnectionClosed { route, has_fin: !silent };
                if silent {
                    if self.rng.percent(50) {
                        let late = self.rng.between(self.plan.heartbeat, 4 * self.plan.lease);
                        self.queue.push(self.now + late, event());
                    }
                } else {
                    for at in self.draw_arrivals(node, peer, link) {
                        self.queue.push(at, event());
                    }
                }
            }
        }
    }

    /// Resets all connections between `a` and `b`, while both processes keep running.
    pub(crate) fn reset_connections(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            let (from_incarnation, to_incarnation) =
                (self.hosts[from].incarnation, Some(self.hosts[to].incarnation));
            for link in 0..self.plan.links(a, b) {
                let route = Route { from, to, link, from_incarnation, to_incarnation, sent: 0 };
                self.queue.push(self.now, Event::ConnectionClosed { route, has_fin: false });
            }
        }
    }
}

fn send_number(request: &Request) -> u64 {
    match request {
        Request::Heartbeat(beat) => beat.send.0,
        Request::Vote(request) => request.send.0,
        Request::Withdrawal(list) => list.send.0,
        Request::Operator(request) => request.send.0,
    }
}
