//! Inspects and deletes nftables tables that have outlived their process.

use std::io;
use std::net::IpAddr;

use rustix::io::Errno;
use vipward_sys::netlink::{Netlink, is_errno};

use super::Socket;
use super::tables::{self, DROP_TABLE, PERMIT_TABLE};
use crate::Owner;
use crate::nftables::Family;

/// Access to nftables while no daemon fences VIPs in this network namespace.
pub(crate) struct LeftoverTables {
    /// `None` if the kernel has no nftables.
    socket: Option<Socket>,
}

impl LeftoverTables {
    /// The tables that hold the drop rules.
    pub(crate) const FENCE: [(Family, &'static str); 2] =
        [(Family::Inet, DROP_TABLE), (Family::Arp, DROP_TABLE)];

    /// Fails with "permission denied" without `CAP_NET_ADMIN`, or if a running daemon owns the permit table.
    pub(crate) fn open() -> io::Result<Self> {
        let opened = Socket::open().and_then(|socket| {
            let tables = Self { socket: Some(socket) };
            tables.delete(Family::Inet, PERMIT_TABLE)?;
            tables.delete(Family::Arp, PERMIT_TABLE)?;
            Ok(tables)
        });
        let unsupported = [Errno::PROTONOSUPPORT, Errno::OPNOTSUPP];
        match opened {
            Err(error) if unsupported.iter().any(|errno| is_errno(&error, *errno)) => {
                Ok(Self { socket: None })
            }
            opened => opened,
        }
    }

    /// Like [`Self::open`], but `None` after an error, or unless the drop table belongs to this cluster.
    pub(super) fn of(owner: &Owner) -> Option<Self> {
        let leftovers = Self::open().ok()?;
        let is_own = leftovers.finds(tables::find_label(owner.number()).unframed()).ok()?;
        is_own.then_some(leftovers)
    }

    pub(super) fn delete_fence(&self) -> io::Result<()> {
        Self::FENCE.into_iter().try_for_each(|(family, name)| self.delete(family, name).map(drop))
    }

    /// Deletes a table, and returns whether it existed.
    pub(crate) fn delete(&self, family: Family, name: &str) -> io::Result<bool> {
        self.finds(&tables::delete_table(family, name).whole())
    }

    /// Whether the drop table lists `ip` as a VIP.
    pub(crate) fn fences(&self, ip: IpAddr) -> io::Result<bool> {
        self.finds(tables::find_vip(ip).unframed())
    }

    /// Sends a request, and returns whether its object exists.
    fn finds(&self, request: &[u8]) -> io::Result<bool> {
        let Some(socket) = &self.socket else { return Ok(false) };
        match socket.netlink.send(request) {
            Ok(()) => Ok(true),
            Err(error) if is_errno(&error, Errno::NOENT) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Deletes the drop table at shutdown, so that the VIPs can be used without vipward. A master without a successor still
/// has its VIPs, which are removed first. The table stays if a different program has put one of them on an interface.
/// [`super::Permits`] must have been dropped.
pub async fn remove_unused_fence(owner: &Owner) {
    let Some(tables) = LeftoverTables::of(owner) else { return };
    let removal = async {
        let netlink = Netlink::open()?;
        for added in netlink.added_addresses(true).await? {
            if tables.fences(added.ip)? {
                netlink.remove_address(added).await?;
            }
        }

        for held in netlink.snapshot().await?.addresses {
            if tables.fences(held.ip)? {
                return Err(io::Error::other(format!("{} is still on an interface", held.ip)));
            }
        }
        tables.delete_fence()
    };

    let result: io::Result<()> = removal.await;
    if let Err(error) = result {
        tracing::warn!(
            %error,
            "the nftables table {DROP_TABLE} still fences announced VIPs; `sudo vipward cleanup` removes it, but an LVS \
             real server must be drained first"
        );
    }
}
