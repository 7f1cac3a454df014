//! Decides how long a node forwards the packets of the connections that its peers serve (rule: drain).
//!
//! A standby always copies packets of unknown connections to all its peers, so it is already forwarding when a
//! switchover moves the traffic to it. A master stops forwarding to a peer when that peer reports no remaining
//! connections, when the tunnel fails, when a blocked path has kept connections from continuing after a move, or when
//! the `drain` time is over. The `drain` time runs only after a move, or while the peer is in maintenance or
//! quarantine. The master reports when it stopped forwarding, and the peer destroys the sockets that have received no
//! packet since then. Without the peer's daemon or the tunnel, an idle client is reset only at its next packet.

use std::collections::BTreeMap;
use std::time::Duration;

use super::peer::Tunnel;
use super::{Action, Blockage};
use crate::protocol::types::{NodeId, Timestamp};

/// How long a new TCP connection may take to be established and appear in a peer's connection count.
const HANDSHAKE_PERIOD: Duration = Duration::from_secs(2);
/// The end of forwarding is published until the peer has answered this many requests. The peer sends its own requests at
/// the same rate, so it has learnt of the end by then.
const NOTICE_REPORTS: u8 = 5;

/// The client connections that are open on a peer, although the VIPs' traffic arrives at this node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Drain {
    /// When the remaining connections are reset; `None` if they have no time limit.
    pub until: Option<Timestamp>,
    /// The number of open connections that the peer last reported.
    pub connections: u32,
    /// The last time at which the peer could have received a new connection.
    restarted_at: Timestamp,
    /// Whether the VIPs have moved since this node last bridged a connection to the peer.
    follows_move: bool,
    is_empty: bool,
    has_tunnel_worked: bool,
    is_tunnel_broken: bool,
    /// Whether a firewall has kept the packets of some connections from passing since the move.
    is_blocked: bool,
}

/// Open connections that this node has stopped forwarding.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Cut {
    /// The peer that served the connections.
    pub peer: NodeId,
    /// The number of connections that the peer last reported.
    pub connections: u32,
    /// Whether the tunnel failed or was blocked. Otherwise the `drain` time is over.
    pub is_tunnel_broken: bool,
}

/// The facts that determine whether packets are forwarded to one peer.
pub(super) struct Conditions {
    pub(super) tunnel: Tunnel,
    /// Whether the VIPs' traffic arrives only at this node.
    pub(super) is_settled: bool,
    /// Whether a different node is master.
    pub(super) is_standby: bool,
    /// Whether the peer may have accepted a bridged connection since the last decision.
    pub(super) has_bridged: bool,
    /// When the peer entered maintenance or quarantine.
    pub(super) withdrawn_at: Option<Timestamp>,
    pub(super) drain_time: Duration,
}

/// Tells a peer to close the connections that are no longer forwarded.
#[derive(Clone, Copy, Debug)]
struct Notice {
    ended_at: Timestamp,
    reports_left: u8,
}

/// The forwarding state of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct Drains {
    open: BTreeMap<NodeId, Drain>,
    notices: BTreeMap<NodeId, Notice>,
    cuts: Vec<Cut>,
}

impl Drains {
    /// Records a report that was requested at `asked_at`. `count` is `None` if the peer has not counted its connections.
    pub(super) fn on_report(&mut self, peer: NodeId, asked_at: Timestamp, count: Option<u32>) {
        if let Some(notice) = self.notices.get_mut(&peer) {
            notice.reports_left = notice.reports_left.saturating_sub(1);
        }
        self.notices.retain(|_, notice| notice.reports_left > 0);

        if let Some((drain, count)) = self.open.get_mut(&peer).zip(count) {
            drain.connections = count;
            drain.is_empty = count == 0 && asked_at >= drain.restarted_at + HANDSHAKE_PERIOD;
        }
    }

    /// Judges the peer's connections on a blocked path. A stateful firewall still admits their packets, which shows in
    /// `silent_for`, the time since any of them last received one.
    pub(super) fn on_blocked_connections(
        &mut self,
        peer: NodeId,
        blockage: Blockage,
        asked_at: Timestamp,
        silent_for: Duration,
    ) {
        let Some(drain) = self.open.get_mut(&peer).filter(|it| it.follows_move) else { return };
        let since_move = asked_at.since(drain.restarted_at);

        let would_hang = blockage.stops_established_connections() || silent_for >= since_move;
        drain.is_blocked |= would_hang && since_move >= HANDSHAKE_PERIOD;
    }

    pub(super) fn follows_move(&self, peer: NodeId) -> bool {
        self.open.get(&peer).is_some_and(|it| it.follows_move)
    }

    pub(super) fn retain(&mut self, peers: &[NodeId]) {
        self.open.retain(|node, _| peers.contains(node));
        self.notices.retain(|node, _| peers.contains(node));
    }

    /// Decides whether packets are still forwarded to the connections on `peer`.
    pub(super) fn holds(
        &mut self,
        now: Timestamp,
        peer: NodeId,
        conditions: &Conditions,
    ) -> Action {
        let is_tunnel_broken = conditions.tunnel == Tunnel::Broken;
        if !conditions.is_settled {
            self.notices.remove(&peer);
        }
        if !conditions.is_settled || conditions.has_bridged {
            self.open.entry(peer).or_default().restart(now, conditions);
        }

        // Without known connections, the element is left alone: the kernel may just have added it for a new connection.
        let Some(drain) = self.open.get_mut(&peer) else {
            return if is_tunnel_broken { Action::Remove } else { Action::Leave };
        };
        drain.until = drain.deadline(conditions);
        drain.has_tunnel_worked |= conditions.tunnel == Tunnel::Working;
        drain.is_tunnel_broken = is_tunnel_broken || drain.is_blocked;

        let has_expired = drain.until.is_some_and(|until| until <= now);
        if !drain.is_tunnel_broken && !has_expired && !drain.is_empty {
            return Action::Renew;
        }

        // During a move, the peer's connections may still receive their traffic directly.
        if conditions.is_settled {
            self.end(now, peer);
        }
        Action::Remove
    }

    fn end(&mut self, now: Timestamp, peer: NodeId) {
        let may_have_clients =
            |it: &Drain| !it.is_empty && (it.follows_move || it.has_tunnel_worked);
        let Some(drain) = self.open.remove(&peer).filter(may_have_clients) else { return };

        self.notices.insert(peer, Notice { ended_at: now, reports_left: NOTICE_REPORTS });
        let Drain { connections, is_tunnel_broken, .. } = drain;
        if connections > 0 {
            self.cuts.push(Cut { peer, connections, is_tunnel_broken });
        }
    }

    pub(super) fn forwarded(&self) -> impl Iterator<Item = (NodeId, Drain)> {
        self.open.iter().filter(|(_, it)| !it.is_tunnel_broken).map(|(node, it)| (*node, *it))
    }

    pub(super) fn ended(&self) -> impl Iterator<Item = (NodeId, Timestamp)> {
        self.notices.iter().map(|(node, notice)| (*node, notice.ended_at))
    }

    pub(super) fn take_cuts(&mut self) -> Vec<Cut> {
        std::mem::take(&mut self.cuts)
    }
}

impl Drain {
    /// A restart of the master's daemon, or its re-election, is not a move.
    fn restart(&mut self, now: Timestamp, conditions: &Conditions) {
        self.restarted_at = now;
        self.is_empty = false;
        self.is_blocked = false;

        if conditions.is_standby {
            self.follows_move = true;
            self.connections = 0; // Only a master requests counts.
        } else if conditions.has_bridged {
            self.follows_move = false;
        }
    }

    fn deadline(&self, conditions: &Conditions) -> Option<Timestamp> {
        let start = if self.follows_move { self.restarted_at } else { conditions.withdrawn_at? };
        Some(start.max(self.restarted_at) + conditions.drain_time)
    }
}
