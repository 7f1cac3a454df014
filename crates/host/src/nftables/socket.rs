//! Sends requests to nftables, and receives its notifications.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, bind, recv, sendto, socket_with,
};
use tokio::io::unix::AsyncFd;
use vipward_sys::netlink::is_errno;

use super::batch::{self, MessageType, find_attribute};
use super::uapi::NFTA_TABLE_NAME;

/// The bit of `NFNLGRP_NFTABLES` among the multicast groups.
const NOTIFICATION_GROUP: u32 = 1 << 6;
/// The attribute that names the table, in a message about a table, chain or rule.
const TABLE_ATTRIBUTE: u16 = NFTA_TABLE_NAME;

/// A netfilter socket. The kernel answers a request before it returns from the system call.
#[derive(Debug)]
pub(crate) struct Socket(OwnedFd);

impl Socket {
    pub(crate) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(Self(socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(NETFILTER))?))
    }

    /// Sends a request, and returns the kernel's first error.
    pub(crate) fn send(&self, request: &[u8]) -> io::Result<()> {
        self.query(request, |_| {})
    }

    /// Like [`Self::send`], and passes the attributes of each reply to `on_reply`.
    pub(crate) fn query(&self, request: &[u8], mut on_reply: impl FnMut(&[u8])) -> io::Result<()> {
        sendto(&self.0, request, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
        let mut refused = None;
        receive_all(self.as_fd(), |datagram| {
            refused = refused.or(batch::refusal(datagram));
            batch::messages(datagram).for_each(|(_, attributes)| on_reply(attributes));
        })?;
        refused.map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn receive_all(socket: BorrowedFd<'_>, mut on_datagram: impl FnMut(&[u8])) -> io::Result<()> {
    let mut buffer = [0; 16 * 1024];
    loop {
        match recv(socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            Ok((length, _)) => on_datagram(buffer.get(..length).unwrap_or_default()),
            Err(Errno::AGAIN) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Detects that a table has been deleted or has lost rules, and notes every other change to the ruleset.
#[derive(Debug)]
pub(crate) struct Monitor {
    socket: AsyncFd<OwnedFd>,
    /// The table's name, as the kernel encodes it.
    table: Vec<u8>,
    has_changed: AtomicBool,
}

impl Monitor {
    /// Subscribes to all changes from now on.
    pub(crate) fn open(table: &str) -> io::Result<Self> {
        let Socket(socket) = Socket::open()?;
        bind(&socket, &SocketAddrNetlink::new(0, NOTIFICATION_GROUP))?;
        #[allow(deprecated, reason = "the descriptor is owned, and the replacement is unsafe")]
        let socket = AsyncFd::new(socket)?;
        Ok(Self { socket, table: [table.as_bytes(), &[0]].concat(), has_changed: false.into() })
    }

    /// Whether [`Self::damaged`] has seen any change since the last call.
    pub(crate) fn take_change(&self) -> bool {
        self.has_changed.swap(false, Ordering::Relaxed)
    }

    /// Completes after a deletion. A large transaction can overflow the queue, so the caller needs other evidence too.
    pub(crate) async fn damaged(&self) {
        let deletions = [MessageType::DeleteTable, MessageType::DeleteRule].map(|it| it as u8);
        let is_damage = |(kind, attributes): (u8, &[u8])| {
            deletions.contains(&kind)
                && find_attribute(attributes, TABLE_ATTRIBUTE) == Some(&self.table)
        };

        while let Ok(mut ready) = self.socket.readable().await {
            self.has_changed.store(true, Ordering::Relaxed);
            let mut is_damaged = false;
            let received = receive_all(self.socket.as_fd(), |datagram| {
                is_damaged |= batch::messages(datagram).any(is_damage);
            });
            if is_damaged {
                return;
            }
            if !received.is_err_and(|error| is_errno(&error, Errno::NOBUFS)) {
                ready.clear_ready();
            }
        }
    }
}
