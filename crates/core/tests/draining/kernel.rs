//! A model of the nftables rules in `crates/host/src/seamless/rules.nft`, and of the cloud's address translation.

use std::time::Duration;

use vipward_core::Timestamp;
use vipward_core::drain::{Change, NewConnections, ReplyPath, SWITCH_TIMEOUT};

/// How long the rules remember the path of a client packet.
const MEMORY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Kernel {
    pub(crate) powered_off: bool,
    pub(crate) lacks_nft: bool,
    /// The rules of the previous release do not reply through the tunnel because a packet came that way.
    pub(crate) previous_release: bool,
    pub(crate) has_tunnel: bool,
    pub(crate) tunnel_packets: u64,
    switch: Option<(Timestamp, ReplyPath)>,
    bridging: bool,
    direct_until: Timestamp,
    relayed_until: Timestamp,
}

impl Kernel {
    pub(crate) fn apply(&mut self, now: Timestamp, change: Change) -> Result<(), String> {
        if self.lacks_nft {
            return Err("nft cannot be run".into());
        }
        match change {
            Change::Install(_) => {}
            Change::Expect(_, new) => {
                self.bridging = new == NewConnections::Forward;
                self.switch = Some((now + SWITCH_TIMEOUT, ReplyPath::Both));
                self.direct_until = now;
            }
            Change::Enable(_, path, new) => {
                self.bridging = new == NewConnections::Forward;
                self.switch = Some((now + SWITCH_TIMEOUT, path));
            }
            Change::EndBridge => self.bridging = false,
            Change::Disable => self.switch = None,
            Change::Remove => *self = Self::default(),
        }
        self.has_tunnel |= !matches!(change, Change::Disable | Change::Remove);
        Ok(())
    }

    /// The configured path of replies; `None` if forwarding is off.
    pub(crate) fn path(&self, now: Timestamp) -> Option<ReplyPath> {
        self.switch.filter(|(until, _)| now < *until).map(|(_, path)| path)
    }

    pub(crate) fn has_traffic(&self, now: Timestamp) -> bool {
        now < self.direct_until
    }
}

/// What a client observes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Outcome {
    Served,
    Reset,
    Lost,
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) kernels: [Kernel; 2],
    /// The node to which the cloud delivers client packets, and from which it accepts replies.
    pub(crate) traffic_at: usize,
    pub(crate) tunnel_blocked: bool,
    pub(crate) load_balancer_down: [bool; 2],
}

impl Network {
    /// Sends a packet through the tunnel, and returns whether the rules of `to` accept it.
    pub(crate) fn tunnel(&mut self, now: Timestamp, to: usize) -> bool {
        let arrives = !self.tunnel_blocked && self.kernels.iter().all(|it| it.has_tunnel);
        self.kernels[to].tunnel_packets += u64::from(arrives);
        arrives && self.kernels[to].path(now).is_some()
    }

    /// A new connection, and the node that it is delivered to.
    pub(crate) fn connect(&mut self, now: Timestamp) -> (usize, Outcome) {
        let entry = &self.kernels[self.traffic_at];
        let bridged = entry.bridging && entry.path(now).is_some();
        let home = if bridged { 1 - self.traffic_at } else { self.traffic_at };
        let outcome = self.exchange(now, home);
        let refused = outcome == Outcome::Served && self.load_balancer_down[home];
        (home, if refused { Outcome::Reset } else { outcome })
    }

    /// A client's packet and the reply to it, for a connection whose socket is on `home`.
    pub(crate) fn exchange(&mut self, now: Timestamp, home: usize) -> Outcome {
        let entry = &mut self.kernels[self.traffic_at];
        if entry.powered_off {
            return Outcome::Lost;
        }
        let forwards = entry.path(now).is_some();
        if forwards {
            entry.direct_until = now + MEMORY;
        }
        if home != self.traffic_at {
            if !forwards {
                return Outcome::Reset;
            }
            if !self.tunnel(now, home) {
                return Outcome::Lost;
            }
            self.kernels[home].relayed_until = now + MEMORY;
        }
        self.reply(now, home)
    }

    /// A packet from the server on `home` to its client.
    pub(crate) fn reply(&mut self, now: Timestamp, home: usize) -> Outcome {
        let kernel = &self.kernels[home];
        let (direct, tunnel) = match kernel.path(now) {
            None => (true, false),
            Some(ReplyPath::Both) => (true, true),
            Some(ReplyPath::Direct) => {
                (true, now < kernel.relayed_until && !kernel.previous_release)
            }
            Some(ReplyPath::Tunnel) => (now < kernel.direct_until, true),
        };
        let relayed = tunnel && self.tunnel(now, 1 - home);
        let arrives = if home == self.traffic_at { direct } else { relayed };
        if arrives { Outcome::Served } else { Outcome::Lost }
    }
}
