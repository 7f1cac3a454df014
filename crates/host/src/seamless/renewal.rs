//! Renews set elements with local packets instead of nftables transactions.
//!
//! Every transaction is written to the audit log, and makes a running `nft` read the whole ruleset again. A renewal is a
//! UDP datagram to a VIP's control address, which the rules consume. Its payload selects the set.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Type};
use vipward_core::bridge::{ELEMENT_TIMEOUT, SETTLED_TIMEOUT};

use super::layout::Layout;
use super::rules::{self, RENEWAL_MARK};

/// The destination port for a set whose keys have none.
const DISCARD_PORT: u16 = 9;

/// A set whose elements the daemon renews.
pub(super) struct RenewedSet {
    pub(super) name: String,
    pub(super) timeout: Duration,
    pub(super) has_ports: bool,
}

/// The sets, each with the number that selects it.
pub(super) fn sets(layout: &Layout) -> impl Iterator<Item = (u8, RenewedSet)> {
    let set = |name: &str, timeout| RenewedSet { name: name.into(), timeout, has_ports: false };
    let of_services = |name: &str| RenewedSet { has_ports: true, ..set(name, ELEMENT_TIMEOUT) };

    let mut sets =
        vec![set("settled", SETTLED_TIMEOUT), of_services("undrainable"), of_services("lent")];
    sets.extend(
        ["moving", "elsewhere", "willing", "divert", "suspected"]
            .map(|name| set(name, ELEMENT_TIMEOUT)),
    );
    for peer in &layout.settings.peers {
        sets.extend([
            set(&format!("holds_{}", peer.key), ELEMENT_TIMEOUT),
            set(&format!("mirror_{}", peer.key), rules::mirror_timeout(layout)),
            of_services(&format!("next_{}", peer.key)),
        ]);
    }

    (0..=u8::MAX).zip(sets)
}

/// Sends the renewal of one element. Only the counter `renewals` shows whether it has taken effect.
pub(super) fn send(layout: &Layout, set: &str, local: IpAddr, port: Option<u16>) -> io::Result<()> {
    let number = sets(layout).find(|(_, it)| it.name == set).map(|(number, _)| number);
    let vip = layout.settings.vips().find(|vip| vip.local(layout.address) == local);
    let (number, vip) = number.zip(vip).ok_or(io::ErrorKind::NotFound)?;
    let destination = SocketAddr::new(vip.control(), port.unwrap_or(DISCARD_PORT));

    let socket =
        socket2::Socket::new(Domain::for_address(destination), Type::DGRAM.nonblocking(), None)?;
    socket.set_mark(RENEWAL_MARK)?;
    let _ = socket.send_to(&[number], &destination.into()); // A consumed packet is reported as an error.
    Ok(())
}
