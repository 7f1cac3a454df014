//! The kernel's half of an address: added and removed by netlink, announced to its neighbours, put back when
//! something else removes it.
//!
//! It works on levels: whatever happens, what the kernel has is read and made as wanted. A missed
//! event or order is made good with the next.

mod announce;
mod budget;
mod item;
mod keeper;
mod permit;
mod place;
mod settings;
#[cfg(test)]
mod tests;
mod ways;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use keeper::Keeper;
pub use permit::{NoPermits, Permits};
pub use settings::announced;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use vipward_config::Config;
use vipward_core::{AddressId, GroupId, Input, Presence};
pub use ways::{Stray, strays};

use crate::Context;

/// What the core wants of each address; one that is not named is left as it is.
pub type Wanted = BTreeMap<(GroupId, AddressId), Presence>;

/// The MAC of this node's network interface, once it is known.
pub type Mac = watch::Receiver<Option<[u8; 6]>>;

/// What the edge needs to know.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The addresses that this node's kernel may have.
    pub addresses: Vec<Address>,
    /// Which interface they belong to, where they do not say it themselves.
    pub mac: Mac,
}

/// An address that the kernel may have.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Address {
    /// The address itself; it is added alone, without its subnet.
    pub ip: IpAddr,
    /// Where it belongs.
    pub place: Place,
    /// Who decides when the kernel has it.
    pub keep: Keep,
    /// What the core calls it, or what is bound to it; it is told what the kernel has.
    pub id: (GroupId, AddressId),
}

/// The interface that an address belongs to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Place {
    /// That of this name.
    Named(String),
    /// That with the MAC of the node's network interface.
    Cloud,
    /// That whose subnet has the address.
    Subnet,
}

/// Who decides when the kernel has an address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Keep {
    /// The core.
    Ordered,
    /// The core; and when this process does nothing any more, it goes by itself after some seconds.
    Announced,
    /// Nobody: it is this node's own, present as long as the daemon runs, and left there.
    Always,
}

impl Settings {
    /// Settings without an address yet.
    #[must_use]
    pub fn new(mac: Mac) -> Self {
        Self { addresses: Vec::new(), mac }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::new(watch::channel(None).1)
    }
}

/// How long the end may take to carry out what is still wanted.
const LAST_ORDERS: Duration = Duration::from_millis(500);

/// Starts keeping the kernel's addresses as `wanted` says. A reload cannot change the set of addresses.
pub fn spawn(context: &Context, config: &Config, mac: Mac, wanted: watch::Receiver<Wanted>) {
    let settings = Settings::for_node(config, context.me, mac);
    context.tasks.spawn(run(settings, wanted, context.inputs.clone(), context.stop.clone()));
}

/// Keeps the kernel as wanted until `stop`, and then once more. What it has then, it keeps.
async fn run(
    settings: Settings,
    wanted: watch::Receiver<Wanted>,
    inputs: mpsc::Sender<Input>,
    stop: CancellationToken,
) {
    if settings.addresses.is_empty() {
        return;
    }
    let mut keeper = Keeper::new(settings, wanted, inputs);
    let _ = stop.run_until_cancelled(keeper.keep()).await;
    if timeout(LAST_ORDERS, keeper.settle()).await.is_err() {
        tracing::error!("the kernel's addresses could not be made as wanted before the end");
    }
}
