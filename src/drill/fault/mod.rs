//! Injects faults into this machine. Every fault ends automatically, even if the drill process crashes.

mod busy;
mod network;

use std::time::Duration;

pub(super) use network::{Direction, PacketBlock, is_supported};
use rustix::process::{Pid, Signal, kill_process};

/// An injected fault that lasts until it is ended or expires.
pub(super) enum ActiveFault {
    /// Firewall rules.
    Network(network::Rules),
    /// Threads that generate CPU load.
    Busy(busy::BusyLoops),
}

impl ActiveFault {
    /// Blocks packets.
    pub(super) async fn cut(cut: &PacketBlock) -> Result<Self, String> {
        network::Rules::put(cut).await.map(Self::Network)
    }

    /// Loads all CPUs for the duration `lasts`.
    pub(super) fn busy(lasts: Duration) -> Self {
        Self::Busy(busy::BusyLoops::start(lasts))
    }

    /// Completes if a different process removes the fault.
    pub(super) async fn removed(&mut self) {
        match self {
            Self::Network(rules) => rules.removed().await,
            Self::Busy(_) => std::future::pending().await,
        }
    }

    /// Removes the fault.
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
        .ok_or("the daemon's process ID is unknown")?;
    kill_process(pid, Signal::KILL).map_err(|error| format!("cannot kill the daemon: {error}"))
}

/// Removes the firewall rules of a killed drill. Returns whether there were any.
pub(super) async fn revert() -> bool {
    network::remove().await
}

/// Whether this machine has firewall rules of a drill.
pub(super) async fn is_left() -> bool {
    network::is_there().await
}
