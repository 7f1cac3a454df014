//! Manages addresses on local interfaces: adds and removes them over netlink, announces them to neighbours, and
//! restores them if another program removes them.
//!
//! Reconciliation is level-triggered: every pass reads the kernel's state and corrects it, so the next pass makes up
//! for a missed event or request.

mod address_state;
mod announce;
mod conflicts;
mod egress;
mod interface;
mod permit;
mod reconciler;
mod repair_limit;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

pub use conflicts::ConflictMonitor;
pub use egress::{EgressMismatch, egress_mismatches};
pub(crate) use permit::{Family, LeftoverTables};
pub use permit::{PermitError, PermitTimes, Permits, remove_unused_fence};
use reconciler::Reconciler;
pub use settings::announced_addresses;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use vipward_config::Config;
use vipward_core::{AddressId, GroupId, Input, Presence};

use crate::Context;

/// Whether the core wants each address present or absent. Addresses that are not listed are left unchanged.
pub type DesiredAddresses = BTreeMap<(GroupId, AddressId), Presence>;

/// The MAC address of this node's cloud network interface (ENI), once it is known.
pub type MacReceiver = watch::Receiver<Option<[u8; 6]>>;

/// The configuration of the address reconciler.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The addresses that may be configured on this node.
    pub addresses: Vec<LocalAddress>,
    /// Identifies the interface for addresses that use [`InterfaceSelector::Cloud`].
    pub mac: MacReceiver,
}

/// An address that vipward may configure on a local interface.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LocalAddress {
    /// The IP address. It is added as a host address, without its subnet.
    pub ip: IpAddr,
    /// Selects the interface that the address is configured on.
    pub interface_selector: InterfaceSelector,
    /// Determines when the address is present.
    pub policy: AddressPolicy,
    /// The core's ID for this address, or for the Elastic IP bound to it. State is reported under this ID.
    pub id: (GroupId, AddressId),
}

/// How the interface for an address is selected.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum InterfaceSelector {
    /// The interface with this name.
    Named(String),
    /// The interface with the MAC address of the node's cloud network interface.
    Cloud,
    /// The interface whose subnet contains the address.
    Subnet,
}

/// Determines when an address is present on its interface.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AddressPolicy {
    /// The core adds and removes the address.
    OnDemand,
    /// The core adds and removes the address, which also expires some seconds after this process stops renewing it.
    Announced,
    /// The address belongs to this node. It is present while the daemon runs, and is not removed at shutdown.
    Always,
}

impl Settings {
    /// Creates settings without any addresses.
    #[must_use]
    pub fn new(mac: MacReceiver) -> Self {
        Self { addresses: Vec::new(), mac }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::new(watch::channel(None).1)
    }
}

/// How long the final reconciliation at shutdown may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts keeping the kernel's addresses as `wanted` says. A reload cannot change the set of addresses.
pub fn spawn(
    context: &Context,
    config: &Config,
    mac: MacReceiver,
    wanted: watch::Receiver<DesiredAddresses>,
) {
    let settings = Settings::for_node(config, context.me, mac);
    let (inputs, permits) = (context.inputs.clone(), context.permits.clone());
    context.tasks.spawn(run(settings, wanted, inputs, permits, context.stop.clone()));
}

/// Keeps the kernel as wanted until `stop`, and then once more. What it has then, it keeps.
async fn run(
    settings: Settings,
    wanted: watch::Receiver<DesiredAddresses>,
    inputs: mpsc::Sender<Input>,
    permits: PermitTimes,
    stop: CancellationToken,
) {
    if settings.addresses.is_empty() {
        return;
    }
    let mut reconciler = Reconciler::new(settings, wanted, inputs, permits);
    let _ = stop.run_until_cancelled(reconciler.run()).await;
    if timeout(SHUTDOWN_TIMEOUT, reconciler.settle()).await.is_err() {
        tracing::error!("timed out updating the kernel's addresses during shutdown");
    }
}
