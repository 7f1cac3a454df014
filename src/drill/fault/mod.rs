//! Injects faults into this machine. Every fault ends automatically, even if the drill process crashes.

mod busy;
mod network;

use std::net::IpAddr;
use std::time::Duration;

pub(super) use network::{Direction, PacketBlock, is_supported};
use rustix::process::{Pid, Signal, kill_process};

/// An injected fault that lasts until it is ended or expires.
pub(super) enum ActiveFault {
    /// Rules of the kernel's packet filter.
    Network(network::Rules),
    /// Threads that compute.
    Busy(busy::BusyLoops),
}

impl ActiveFault {
    /// Cuts the network.
    pub(super) async fn cut(cut: &PacketBlock) -> Result<Self, String> {
        network::Rules::put(cut).await.map(Self::Network)
    }

    /// Keeps all processors busy for so long.
    pub(super) fn busy(lasts: Duration) -> Self {
        Self::Busy(busy::BusyLoops::start(lasts))
    }

    /// Whether somebody else has ended it.
    pub(super) fn is_over(&mut self) -> bool {
        match self {
            Self::Network(rules) => rules.is_over(),
            Self::Busy(_) => false,
        }
    }

    /// Ends it now.
    pub(super) async fn end(self) {
        match self {
            Self::Network(rules) => rules.take_away().await,
            Self::Busy(loops) => drop(loops),
        }
    }
}

/// Kills a daemon.
pub(super) fn kill(pid: i32) -> Result<(), String> {
    let pid = Pid::from_raw(pid)
        .filter(|pid| !pid.is_init())
        .ok_or("the daemon's process is not known")?;
    kill_process(pid, Signal::KILL).map_err(|error| format!("the daemon cannot be killed: {error}"))
}

/// Removes what a driver that was killed may have left. Whether something was there.
pub(super) async fn revert() -> bool {
    network::remove().await
}

/// Whether something of a drill is in force on this machine.
pub(super) async fn is_left() -> bool {
    network::is_there().await
}

/// The addresses of a fault, for a sentence.
pub(super) fn listed(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
