//! Corrects a cloud VIP that another program has added or renewed, such as cloud-init, netplan or a DHCPv6 client.
//!
//! In their form, the VIP can become the source of the host's own connections, which break when the VIP moves. A tentative
//! IPv6 VIP also receives no traffic.
//!
//! For IPv6, vipward marks the VIP as deprecated on the interface, so that Linux does not choose it as the source of
//! outgoing connections. vipward does this even if DHCPv6 or netplan added the VIP to the interface.
//!
//! vipward adds an IPv4 VIP as a `/32` with host scope, and converts a secondary or routed VIP that cloud-init or
//! netplan has added in a form that Linux could choose. It never converts the node's only address in a subnet. If the
//! VIP precedes the node's own address, the conversion requires the sysctl `promote_secondaries`, which systemd
//! enables; the log warns if it is off.

use std::io;

use tokio::time::Instant;
use vipward_sys::netlink::{InterfaceAddress, Netlink, NetworkSnapshot};

use super::address_state::goes_alone;
use super::repair_limit::RepairLimit;

/// Repairs one VIP, at a limited rate. The core is not told, because the VIP stays present.
#[derive(Debug, Default)]
pub(super) struct SourceRepair {
    limit: RepairLimit,
    has_warned: bool,
}

impl SourceRepair {
    /// Repairs the first of `held` that needs it. If the rate limit postpones the repair, returns when it is due.
    pub(super) async fn run(
        &mut self,
        kernel: &Netlink,
        held: &[InterfaceAddress],
        view: &NetworkSnapshot,
    ) -> Option<Instant> {
        let held = *held.iter().find(|it| needs_repair(it, view))?;
        let ip = held.ip;
        if let Err(error) = goes_alone(held, view) {
            if !std::mem::replace(&mut self.has_warned, true) {
                tracing::warn!(%ip, %error, "a VIP is the source of this node's own connections");
            }
            return None;
        }

        let now = Instant::now();
        let due = self.limit.next(now);
        if now < due {
            return Some(due);
        }
        self.limit.spend(now);

        match restore(kernel, held).await {
            Ok(()) => tracing::info!(
                %ip,
                "restored the flags of a VIP that another program configured; configure cloud-init, netplan and the \
                 DHCP client to ignore the VIP"
            ),
            Err(error) => tracing::warn!(%ip, %error, "cannot restore the flags of a VIP"),
        }
        None
    }
}

/// An IPv4 address is left alone unless a different address can take its place as the source.
fn needs_repair(vip: &InterfaceAddress, view: &NetworkSnapshot) -> bool {
    if vip.ip.is_ipv6() || !vip.preferred {
        return vip.preferred || vip.tentative;
    }

    let mut sources =
        view.addresses.iter().filter(|it| it.link == vip.link && it.ip.is_ipv4() && it.preferred);
    if vip.prefix < 32 {
        // The kernel never chooses a secondary address, and its owner, such as keepalived, may react to its removal.
        return !vip.secondary && sources.any(|it| it.ip != vip.ip && it.shares_subnet(vip));
    }

    // The kernel chooses a host address only if it is the first of its interface.
    let is_on_loopback = view.links.iter().any(|it| it.index == vip.link && it.loopback);
    sources.next() == Some(vip) && (is_on_loopback || sources.any(|it| it.ip != vip.ip))
}

async fn restore(kernel: &Netlink, held: InterfaceAddress) -> io::Result<()> {
    if held.ip.is_ipv4() && held.prefix < 32 {
        kernel.add_address(held.link, held.ip, None).await?;
        return kernel.remove_address(held).await;
    }

    // Replacing an address changes neither its IPv4 scope nor the state of IPv6 duplicate address detection.
    if held.ip.is_ipv4() || held.tentative {
        kernel.remove_address(held).await?;
    }
    kernel.add_address(held.link, held.ip, None).await
}
