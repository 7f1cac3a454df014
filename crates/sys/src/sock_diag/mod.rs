//! Lists and destroys the TCP sockets of this network namespace, through the kernel's `sock_diag` interface.
//!
//! All calls block. Listing the listeners takes microseconds, whereas listing connections visits every socket of the host.

mod message;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use message::{Detail, Reply, SocketId};
pub use procfs_core::net::TcpState;
use rustix::io::{Errno, retry_on_intr};
use rustix::net::netlink::{SOCK_DIAG, SocketAddrNetlink};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, sendto, socket_with,
};

use crate::netlink::is_errno;

/// The largest datagram of a netlink dump.
const MAX_DATAGRAM_BYTES: usize = 32 << 10;
/// The states in which an established connection may have data to receive or deliver.
const CONNECTED: [TcpState; 6] = [
    TcpState::Established,
    TcpState::CloseWait,
    TcpState::FinWait1,
    TcpState::FinWait2,
    TcpState::LastAck,
    TcpState::Closing,
];

/// A listening socket.
#[derive(Clone, Copy, Debug)]
pub struct Listener {
    /// Identifies the socket until the host reboots.
    pub cookie: u64,
    /// The bound address.
    pub local: SocketAddr,
    /// The user who created the socket.
    pub uid: u32,
    /// The number by which the descriptors in `/proc` name the socket.
    pub inode: u32,
    /// The number of connections that are waiting to be accepted.
    pub queued: u32,
    id: SocketId,
}

/// One end of a connection. IPv4-mapped IPv6 addresses are converted to IPv4.
#[derive(Clone, Debug)]
pub struct Connection {
    /// Identifies the socket until the host reboots.
    pub cookie: u64,
    /// The local address.
    pub local: SocketAddr,
    /// The remote address.
    pub remote: SocketAddr,
    /// The connection state.
    pub state: TcpState,
    /// Whether a process has the socket open. That is false in an accept queue, and after `close`.
    pub has_owner: bool,
    /// The received bytes that the process has not read. A FIN counts as one.
    pub unread: u32,
    /// The written bytes that the remote end has not acknowledged. A FIN counts as one.
    pub unacknowledged: u32,
    /// The total number of bytes that the process has read.
    pub read: u64,
    /// The total number of bytes that the process has written.
    pub written: u64,
    /// The total number of packets with data that have arrived.
    pub packets_in: u32,
    /// The time since data last arrived.
    pub received_ago: Duration,
    /// The time since data was last sent.
    pub sent_ago: Duration,
    /// The time since the last data or acknowledgement arrived.
    pub silent_for: Duration,
    id: SocketId,
}

/// A `sock_diag` socket. Open a new one after an error, because replies may remain unread.
#[derive(Debug)]
pub struct SockDiag {
    socket: OwnedFd,
    buffer: Vec<u8>,
}

impl SockDiag {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let (family, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
        let socket = socket_with(family, SocketType::RAW, flags, Some(SOCK_DIAG))?;
        Ok(Self { socket, buffer: vec![0; MAX_DATAGRAM_BYTES] })
    }

    /// All listening sockets.
    pub fn listeners(&mut self) -> io::Result<Vec<Listener>> {
        let mut found = Vec::new();
        let request = message::list_request(&[TcpState::Listen], Detail::Queues);
        self.exchange(&request, |socket| found.extend(message::listener(socket)))?;
        Ok(found)
    }

    /// Reads a few known listeners again, which is cheaper than listing all. Returns `None` if one has closed, or if the
    /// kernel finds a different listener with its address, as it may with `SO_REUSEPORT`.
    pub fn reread(&mut self, known: &[Listener]) -> io::Result<Option<Vec<Listener>>> {
        let requests: Vec<u8> =
            known.iter().flat_map(|it| message::lookup_request(&it.id)).collect();
        if !requests.is_empty() {
            self.send(&requests)?;
        }

        let mut found = Vec::new();
        for _ in known {
            if let Some(Reply::Socket(socket)) = message::replies(self.receive()?).next() {
                found.extend(message::listener(socket));
            }
        }
        Ok((found.len() == known.len()).then_some(found))
    }

    /// The cookies of the connections in accept queues, by local port. Those that have been reset are not listed.
    pub fn unaccepted(&mut self) -> io::Result<BTreeMap<u16, BTreeSet<u64>>> {
        let mut found: BTreeMap<u16, BTreeSet<u64>> = BTreeMap::new();
        let request =
            message::list_request(&[TcpState::Established, TcpState::CloseWait], Detail::Queues);
        self.exchange(&request, |socket| {
            if let Some((port, cookie)) = message::ownerless(socket) {
                found.entry(port).or_default().insert(cookie);
            }
        })?;
        Ok(found)
    }

    /// The connections that `is_wanted` selects.
    pub fn connections(
        &mut self,
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> io::Result<Vec<Connection>> {
        self.list(&CONNECTED, is_wanted)
    }

    /// The outgoing connections that `is_wanted` selects among those that have had no answer yet.
    pub fn attempts(
        &mut self,
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> io::Result<Vec<Connection>> {
        self.list(&[TcpState::SynSent], is_wanted)
    }

    fn list(
        &mut self,
        states: &[TcpState],
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> io::Result<Vec<Connection>> {
        let mut found = Vec::new();
        let request = message::list_request(states, Detail::TcpInfo);
        self.exchange(&request, |socket| {
            found.extend(message::connection(socket).filter(&is_wanted));
        })?;
        Ok(found)
    }

    /// Aborts connections: the remote end is sent a reset, and the process gets an error. Returns how many still existed.
    /// Requires `CAP_NET_ADMIN`.
    pub fn destroy<'a>(
        &mut self,
        connections: impl IntoIterator<Item = &'a Connection>,
    ) -> io::Result<u32> {
        let mut destroyed = 0;
        for connection in connections {
            destroyed += u32::from(self.destroy_one(&connection.id)?);
        }
        Ok(destroyed)
    }

    /// Destroys the sockets in `TIME_WAIT` whose local address `is_wanted` selects. This sends no packet. Requires
    /// `CAP_NET_ADMIN` and Linux 6.0.
    pub fn destroy_closed(&mut self, is_wanted: impl Fn(SocketAddr) -> bool) -> io::Result<()> {
        let mut found = Vec::new();
        let request = message::list_request(&[TcpState::TimeWait], Detail::Queues);
        self.exchange(&request, |socket| {
            found.extend(message::identity(socket).filter(|(local, _)| is_wanted(*local)));
        })?;

        found.iter().try_for_each(|(_, id)| self.destroy_one(id).map(drop))
    }

    /// Tests whether the kernel can list and destroy sockets. This needs no privileges, and destroys nothing.
    pub fn check_support(&mut self) -> io::Result<()> {
        self.listeners()?;
        self.destroy_one(&SocketId::NONE).map(drop)
    }

    /// The ID includes the cookie, so a newer socket with the same addresses is safe.
    fn destroy_one(&mut self, id: &SocketId) -> io::Result<bool> {
        match self.exchange(&message::destroy_request(id), |_| {}) {
            Ok(()) => Ok(true),
            Err(error) if is_errno(&error, Errno::NOENT) || is_errno(&error, Errno::STALE) => {
                Ok(false)
            }
            Err(error) if is_errno(&error, Errno::OPNOTSUPP) => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "the kernel was built without CONFIG_INET_DIAG_DESTROY",
            )),
            Err(error) => Err(error),
        }
    }

    /// The kernel prepares each reply during the previous system call, so receiving never has to wait.
    fn exchange(&mut self, request: &[u8], mut on_socket: impl FnMut(&[u8])) -> io::Result<()> {
        self.send(request)?;

        loop {
            for reply in message::replies(self.receive()?) {
                match reply {
                    Reply::Socket(socket) => on_socket(socket),
                    Reply::End(result) => return result,
                }
            }
        }
    }

    fn send(&self, request: &[u8]) -> io::Result<()> {
        sendto(&self.socket, request, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
        Ok(())
    }

    /// The next datagram. The kernel has queued it while handling the request or the previous call.
    fn receive(&mut self) -> io::Result<&[u8]> {
        let (length, _) =
            retry_on_intr(|| recv(&self.socket, &mut self.buffer[..], RecvFlags::DONTWAIT))?;
        Ok(self.buffer.get(..length).unwrap_or_default())
    }
}
