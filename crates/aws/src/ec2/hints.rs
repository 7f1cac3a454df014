//! Polls instance metadata (IMDS) for signs that an address has moved.

use std::time::Duration;

use tokio::sync::mpsc;
use vipward_core::{AddressKind, GroupId, Input};
use vipward_sys::tick;

use super::cluster::GroupAddresses;
use super::context::Context;
use super::metadata::Metadata;

/// How often this machine's addresses are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between attempts while IMDS is not responding.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Polls the addresses of this node's interface in IMDS every second: the public ones for Elastic IPs, and the private
/// or IPv6 ones for secondary addresses. After a change, prompts the core to read the ownership of every group with
/// that kind of address. This is only a hint, because IMDS may lag. Returns when `inputs` is closed, or if IMDS is
/// disabled.
pub(super) async fn watch(context: &Context, inputs: mpsc::Sender<Input>) {
    let Some(metadata) = &context.metadata else { return };
    let mac = loop {
        if let Some(mac) = watched_mac(context, metadata).await {
            break mac;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        if inputs.is_closed() {
            return;
        }
    };

    let mut seen = AddressKind::ALL.map(|kind| (kind, None));
    while !inputs.is_closed() {
        let pause = tick::sleep(POLL_INTERVAL);
        for (kind, seen) in &mut seen {
            if !context.cluster().has(*kind) {
                continue;
            }

            // A failed read does not count as a change, and the next poll repeats it.
            let Ok(now) = metadata.addresses(&mac, *kind).await else { break };
            let changed = seen.as_ref().is_some_and(|before| *before != now);
            // If a full queue drops the hint, `seen` keeps its value, so that the next poll sends the hint again.
            if !changed || hint(context, &inputs, *kind) {
                *seen = Some(now);
            }
        }
        pause.await;
    }
}

/// The MAC of the interface that addresses move to; the primary one where metadata does not know
/// that interface.
async fn watched_mac(context: &Context, metadata: &Metadata) -> Option<String> {
    let interface = context.own().interface_id;
    let own = match &interface {
        Some(interface) => metadata.mac_of(interface).await.ok()?,
        None => None,
    };
    match own {
        Some(mac) => Some(mac),
        None => metadata.primary_mac().await.ok()?,
    }
}

fn hint(context: &Context, inputs: &mpsc::Sender<Input>, kind: AddressKind) -> bool {
    let cluster = context.cluster();
    let of_kind = |(_, group): &(GroupId, &GroupAddresses)| {
        group.addresses.iter().any(|address| address.kind() == Some(kind))
    };
    let mut groups = (0..).map(GroupId).zip(&cluster.groups).filter(of_kind);
    groups.all(|(group, _)| inputs.try_send(Input::OwnershipHint { group }).is_ok())
}
