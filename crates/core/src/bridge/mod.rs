//! Decides the settings of the bridge: kernel rules that pass a VIP's TCP connections between load balancers.
//!
//! The rules act without the daemon. [`Bridge::plan`] only derives which of their expiring set elements to renew or
//! remove, from the status of [`crate::Node`], the tunnel tests and the peers' reports. It takes no part in elections.
//! `docs/internals/protocol.md` describes the rules.
//!
//! A new connection goes to the elected master, or else to the highest-ranked peer that is eligible and healthy
//! (rule: bridge). The receiving peer refuses the connection unless it considers itself eligible. Its own failing check
//! is no reason to refuse, because the master might have served the connection. Each accepted connection renews the
//! nftables entry that forwards to the peer, so forwarding continues without the daemon while connections keep
//! arriving. On a healthy master, the bridge keeps no table of connections, so there is no table that a SYN flood could
//! fill.

mod activity;
mod drain;
mod eviction;
mod hang;
mod path;
mod peer;
mod queues;
mod sample;
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use activity::Activity;
use drain::{Conditions, Drains};
pub use drain::{Cut, Drain};
pub use eviction::Eviction;
pub use hang::HangDetector;
use path::Paths;
pub use path::{Blockage, Path, PathState, Stage, TestOutcome};
use peer::{Peer, Tunnel};
pub use peer::{PeerProblem, Report};
pub use sample::ConnectionSample;
pub use stall::{QUEUE_SAMPLE_INTERVAL, QueueState, StallDetector};
use vipward_faults::fault;

use crate::protocol::diversion::{DiversionReason, DivertedPorts};
use crate::protocol::status::GroupStatus;
use crate::protocol::types::{GroupId, NodeId, Standing, Term, Timestamp};

/// The interval at which nftables set elements are renewed, tunnels are probed, and peers are asked for their state.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of the probes to a peer whose host may have died.
pub const FAST_PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How long an element of the bridge's nftables sets lasts without a renewal. Long enough for a restart of the daemon.
pub const ELEMENT_TIMEOUT: Duration = Duration::from_secs(25);
/// How long an element of the `settled` set, which lets replies go directly to clients, lasts without a renewal. It is
/// short, because the VIP moves soon after the master's daemon has died.
pub const SETTLED_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a new daemon needs to learn about its peers.
const STARTUP_PERIOD: Duration = Duration::from_secs(3);
/// The longest time that a slow cloud is expected to take to redirect a VIP's traffic.
pub const MOVE_PERIOD: Duration = Duration::from_secs(30);
/// How long a stopping daemon waits for client connections to close. Less than the default `restart_grace`.
const DAEMON_STOP_TIMEOUT: Duration = Duration::from_secs(12);
/// How long the daemon waits for client connections to close when the machine shuts down. This leaves time for the rest
/// of the shutdown within systemd's 30 s.
const SYSTEM_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// The change to an element of an nftables set.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// Adds the element, or restarts its timeout.
    Renew,
    /// Leaves the nftables set element unchanged. It expires unless matching traffic restarts its timeout.
    Leave,
    /// Removes the element.
    Remove,
}

impl Action {
    /// Renews the element while `condition` holds, and otherwise removes it.
    #[must_use]
    pub fn renew_if(condition: bool) -> Self {
        if condition { Self::Renew } else { Self::Remove }
    }
}

/// The changes to the nftables set elements that steer the connections of one group's VIPs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Plan {
    /// Set while the cloud delivers the VIPs' traffic to this node, so that replies go directly to clients.
    pub settled: Action,
    /// Set while the VIPs' traffic is moving between nodes, so that replies are sent both directly and through peers.
    pub moving: Action,
    /// Set while the cloud delivers the VIPs' traffic to a different node, so that a new direct connection belongs to this
    /// node's own address.
    pub elsewhere: Action,
    /// Set while this node accepts the new client connections that peers forward through the tunnel.
    pub willing: Action,
    /// The ports whose new connections go to a peer even if a local socket is listening.
    pub diverted: DivertedPorts,
    /// Set while new connections are diverted although no check fails. A peer's refusal is then withheld from the client,
    /// which tries again, because this node may be able to serve it by then.
    pub suspected: Action,
    /// The changes to the nftables set elements for each other load balancer of the group.
    pub peers: BTreeMap<NodeId, PeerPlan>,
}

/// The changes to the nftables set elements that concern one peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerPlan {
    /// Set if the peer receives the new connections for which this node has no listening socket.
    pub next: Action,
    /// Set if the peer may have open connections, so that it receives the packets that match no connection on this
    /// node.
    pub holds: Action,
    /// Set if the cloud may deliver the VIPs' traffic to the peer, which must then relay this node's replies to
    /// clients.
    pub mirror: Action,
}

/// The bridge's state for one group of VIPs.
#[derive(Clone, Debug, Default)]
struct Group {
    /// The last term, whether this node owned the VIPs in it, and since when both are unchanged.
    ownership: Option<(Term, bool, Timestamp)>,
    /// When the cloud was last expected to deliver the VIPs' traffic to this node.
    received_at: Option<Timestamp>,
    drains: Drains,
    /// Whether this node serves connections that the master forwards.
    is_serving: bool,
    /// Whether new connections were forwarded to a peer since the last call of `Bridge::plan`.
    has_bridged: bool,
    /// The eligible peers on which only some workers hang.
    partly_hung: BTreeSet<NodeId>,
    activity: Activity,
}

/// One node's state of the bridge, the tunnel that passes client connections between load balancers.
#[derive(Clone, Debug)]
pub struct Bridge {
    started_at: Timestamp,
    peers: BTreeMap<NodeId, Peer>,
    /// When each peer entered maintenance or quarantine.
    withdrawn_at: BTreeMap<NodeId, Timestamp>,
    groups: BTreeMap<GroupId, Group>,
    paths: Paths,
}

impl Bridge {
    /// Creates the initial state. The kernel may still have nftables set elements from an earlier daemon process.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            started_at: now,
            peers: BTreeMap::new(),
            groups: BTreeMap::new(),
            paths: Paths::default(),
            withdrawn_at: BTreeMap::new(),
        }
    }

    /// Records that a probe packet was sent through the tunnel to `peer`, whose kernel is expected to return it.
    pub fn on_probe_sent(&mut self, peer: NodeId) {
        self.peers.entry(peer).or_default().on_probe_sent();
    }

    /// Records that a probe packet came back from `peer`, which shows that the tunnel works.
    pub fn on_probe_returned(&mut self, peer: NodeId) {
        self.peers.entry(peer).or_default().on_probe_returned();
    }

    /// Records whether the heartbeats of `peer` arrive.
    pub fn on_reachability(&mut self, peer: NodeId, is_reachable: bool) {
        self.peers.entry(peer).or_default().on_reachability(is_reachable);
    }

    /// Whether the daemon of `peer` responds, and at most the latest probe is still on its way.
    #[must_use]
    pub fn is_up(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(Peer::is_up)
    }

    /// Whether the host of `peer` may have died, so that it is probed every [`FAST_PROBE_INTERVAL`] (rule: tunnel test).
    #[must_use]
    pub fn needs_fast_probe(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(Peer::needs_fast_probe)
    }

    /// Records the bridge state that was requested from `peer` at `asked_at`; `None` if its daemon did not respond.
    pub fn on_report(&mut self, peer: NodeId, asked_at: Timestamp, report: Option<Report>) {
        if let Some(report) = &report {
            for (id, group) in &mut self.groups {
                group.drains.on_report(peer, asked_at, report.groups.get(id).copied().flatten());
            }
        }
        self.peers.entry(peer).or_default().on_report(report);
    }

    /// Records the eligibility state of a reachable peer.
    pub fn on_standing(&mut self, now: Timestamp, peer: NodeId, standing: Standing) {
        if matches!(standing, Standing::Maintenance | Standing::Quarantined) {
            self.withdrawn_at.entry(peer).or_insert(now);
        } else if standing.is_eligible() {
            self.withdrawn_at.remove(&peer);
        }
    }

    /// Records whether `peer` is known to be eligible, with some hung workers as its only failure.
    pub fn on_partly_hung(&mut self, group: GroupId, peer: NodeId, is_partly_hung: bool) {
        let peers = &mut self.groups.entry(group).or_default().partly_hung;
        if is_partly_hung {
            peers.insert(peer);
        } else {
            peers.remove(&peer);
        }
    }

    /// Records how many connections this node serves for the group's master.
    pub fn on_serving(&mut self, group: GroupId, connections: u32) {
        self.groups.entry(group).or_default().is_serving = connections > 0;
    }

    /// Records that `count` more of the group's new connections were forwarded to a peer and accepted there.
    pub fn on_bridged(&mut self, now: Timestamp, group: GroupId, count: u64) {
        let group = self.groups.entry(group).or_default();
        group.has_bridged = true;
        group.activity.record(now, count);
    }

    /// Derives the changes to a group's nftables set elements. `peers` are the group's other load balancers. The caller
    /// must apply every plan.
    #[fault(RepliesSettleEarly: is_settled = view.is_owner)]
    #[fault(BridgedNotDrained: has_bridged = false)]
    pub fn plan(
        &mut self,
        now: Timestamp,
        status: &GroupStatus,
        peers: &[NodeId],
        drain_time: Duration,
    ) -> Plan {
        let view = &status.bridge;
        let known = |node: &NodeId| self.peers.get(node).cloned().unwrap_or_default();
        let group = self.groups.entry(status.group).or_default();
        let unchanged_for = now.since(group.track_ownership(now, status));
        group.received_at = view.may_receive.then_some(now).or(group.received_at);

        // Stop copying this node's replies to clients through peers only once the cloud has had time to redirect the
        // VIPs' traffic here (rule: reply path).
        let is_settled = view.is_owner && unchanged_for >= status.propagation_delay;
        let is_moving = view.may_receive && !is_settled && unchanged_for < MOVE_PERIOD;

        // Connections that this node cannot accept go to the best peer with a working tunnel (rule: bridge).
        let is_usable = |node: &&NodeId| known(node).tunnel(status.group) == Tunnel::Working;
        let blocked_paths = |node: &&NodeId| self.paths.blocked(status.group, **node).count();
        let substitutes = view.diversion.as_ref().map_or(&[][..], |it| &it.substitutes);
        let preferred_first = substitutes.iter().chain(&view.successors);
        let best = preferred_first.filter(is_usable).min_by_key(blocked_paths);
        // Serving most clients is better than refusing all of them (rule: hung worker).
        let last_resort = peers.iter().filter(|it| group.partly_hung.contains(it)).find(is_usable);
        let next = best.or(last_resort).filter(|_| group.has_recently_received(now));
        let reason = view.diversion.as_ref().map(|diversion| &diversion.reason);
        let is_failing = reason == Some(&DiversionReason::FailingCheck);
        let has_substitute = is_failing || next.is_some_and(|it| substitutes.contains(it));
        let diverted =
            reason.filter(|_| has_substitute).map(DiversionReason::ports).unwrap_or_default();
        let diverts = diverted != DivertedPorts::None;
        if diverts {
            group.activity.on_diverting(now);
        }

        let is_starting = now.since(self.started_at) < STARTUP_PERIOD;
        let has_bridged = std::mem::take(&mut group.has_bridged);

        group.drains.retain(peers);
        let mut plans = BTreeMap::new();
        for node in peers {
            let tunnel = known(node).tunnel(status.group);
            let conditions = Conditions {
                tunnel,
                is_settled,
                is_standby: status.master.is_some_and(|master| peers.contains(&master)),
                has_bridged: has_bridged && next.is_none_or(|next| next == node),
                withdrawn_at: self.withdrawn_at.get(node).copied(),
                drain_time,
            };
            let holds = group.drains.holds(now, *node, &conditions);

            let next = match next {
                None if is_starting => Action::Leave,
                // Only a slow cloud still delivers connections here, and each of them renews the element.
                Some(next) if next == node && !view.may_receive => Action::Leave,
                next => Action::renew_if(next == Some(node)),
            };
            let mirror = match tunnel {
                Tunnel::Broken => Action::Remove,
                Tunnel::Working | Tunnel::Untested if view.may_receive || group.is_serving => {
                    Action::Renew
                }
                Tunnel::Working | Tunnel::Untested => Action::Leave,
            };
            plans.insert(*node, PeerPlan { next, holds, mirror });
        }

        Plan {
            settled: Action::renew_if(is_settled),
            moving: Action::renew_if(is_moving),
            elsewhere: Action::renew_if(!view.may_receive),
            willing: Action::renew_if(view.is_willing),
            diverted,
            suspected: Action::renew_if(diverts && !is_failing),
            peers: plans,
        }
    }

    /// The peers that may still have open client connections to a group's VIPs, each with its draining state.
    pub fn drains(&self, group: GroupId) -> impl Iterator<Item = (NodeId, Drain)> {
        self.groups.get(&group).into_iter().flat_map(|it| it.drains.forwarded())
    }

    /// The peers that must close their connections, each with the time at which this node stopped forwarding them.
    pub fn ended(&self, group: GroupId) -> impl Iterator<Item = (NodeId, Timestamp)> {
        self.groups.get(&group).into_iter().flat_map(|it| it.drains.ended())
    }

    /// Returns the connections that this node has stopped forwarding since the last call.
    pub fn take_cuts(&mut self, group: GroupId) -> Vec<Cut> {
        self.groups.get_mut(&group).map(|it| it.drains.take_cuts()).unwrap_or_default()
    }

    /// Why a group's connections cannot pass between this node and a peer, if that is known.
    #[must_use]
    pub fn problem(&self, group: GroupId, peer: NodeId) -> Option<PeerProblem> {
        self.peers.get(&peer)?.problem(group)
    }

    /// Returns how many connections were forwarded to peers in a burst that has ended. Each burst is returned only
    /// once.
    pub fn take_episode(&mut self, now: Timestamp, group: GroupId) -> Option<u64> {
        self.groups.get_mut(&group)?.activity.take_episode(now)
    }

    /// Whether connections are repeatedly forwarded to peers although no fatal health check fails, which suggests that
    /// the local load balancer keeps crashing (rule: crash loop).
    #[must_use]
    pub fn is_crash_loop(&self, now: Timestamp, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|it| it.activity.is_crash_loop(now))
    }

    /// How long after the stop request a daemon waits for a group's connections to close. It waits only if a different
    /// node is master, because new connections would otherwise keep arriving (rule: stop while draining).
    #[must_use]
    pub fn stop_timeout(&self, status: &GroupStatus, is_system_shutdown: bool) -> Duration {
        let master = status.master.and_then(|node| self.peers.get(&node));
        match master.map(|it| it.tunnel(status.group)) {
            Some(Tunnel::Working) if is_system_shutdown => SYSTEM_SHUTDOWN_TIMEOUT,
            Some(Tunnel::Working) => DAEMON_STOP_TIMEOUT,
            Some(Tunnel::Broken | Tunnel::Untested) | None => Duration::ZERO,
        }
    }
}

impl Group {
    #[fault(SlowCloudEndsBridge = self.received_at == Some(now))]
    fn has_recently_received(&self, now: Timestamp) -> bool {
        self.received_at.is_some_and(|at| now.since(at) < MOVE_PERIOD)
    }

    /// Returns when the election term, or this node's ownership of the VIPs, last changed.
    fn track_ownership(&mut self, now: Timestamp, status: &GroupStatus) -> Timestamp {
        let current = (status.term, status.bridge.is_owner);
        let unchanged = self.ownership.filter(|(term, is_owner, _)| (*term, *is_owner) == current);
        self.ownership.insert(unchanged.unwrap_or((current.0, current.1, now))).2
    }
}
