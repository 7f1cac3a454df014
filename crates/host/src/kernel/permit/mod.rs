//! Whether this kernel answers for announced addresses: under a permit that the kernel itself ends, with the lease
//! or with this process, whichever comes first.
//!
//! Synchronous, on the thread that decides: what is ordered after a permit was closed finds it closed.

mod batch;
mod tables;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use batch::{Batch, Family};
use rustix::io::{Errno, fcntl_dupfd_cloexec};
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, sendto, socket_with,
};
use tables::Wall;
use vipward_core::{GroupId, Permit, Timestamp};
use vipward_sys::clock;
use vipward_sys::netlink::{is, is_refusal};

/// So much before the lease a permit ends, and no permit is shorter: the kernel counts in ticks of up to 10 ms, and what is
/// less than one would have no end.
const MARGIN: Duration = Duration::from_millis(10);

/// The kernel counts from when it has carried an order out. Where that took longer than was allowed for, it is ordered again.
const TRIES: usize = 3;

/// The sockets of a process that dies are closed from the highest number down. This one must be closed before
/// those by which the other nodes notice.
const HIGH: i32 = 500;

/// Why there are no permits.
#[derive(Debug, thiserror::Error)]
pub enum NoPermits {
    /// This process may not change the firewall.
    #[error(
        "announced addresses need CAP_NET_ADMIN, to make the kernel answer for them only while this node \
         leads; give vipward that and CAP_NET_RAW, with AmbientCapabilities= and CapabilityBoundingSet= of its unit"
    )]
    NotPermitted,
    /// The kernel cannot.
    #[error(
        "announced addresses need nftables with tables that have an owner (Linux 5.12 or newer, module \
         nf_tables): {0}"
    )]
    Unsupported(io::Error),
}

/// The permits of this process.
#[derive(Debug, Default)]
pub struct Permits {
    addresses: BTreeMap<GroupId, Vec<IpAddr>>,
    /// `None`: the tables are to be made anew.
    socket: Option<Socket>,
}

#[derive(Debug)]
struct Socket {
    wall: Option<Wall>,
    netlink: OwnedFd,
    _again: Option<OwnedFd>,
}

impl Permits {
    /// Nobody is answered for these without a permit, from the first order on: until then another program may serve them.
    /// The wall of an earlier life stands, unless there is nothing any more that it is for.
    ///
    /// # Errors
    ///
    /// [`NoPermits`], where there are such addresses.
    pub fn new(addresses: BTreeMap<GroupId, Vec<IpAddr>>) -> Result<Self, NoPermits> {
        let mut permits = Self { addresses, socket: None };
        if permits.addresses.is_empty() {
            if let Ok(socket) = Socket::open() {
                // Mostly there is none, or this process has no say.
                let fall = |family| socket.change(&tables::fall(family));
                let _ = fall(Family::Inet).and(fall(Family::Arp));
            }
            return Ok(permits);
        }
        permits.socket = Some(permits.make().map_err(|error| {
            if is_refusal(&error) { NoPermits::NotPermitted } else { NoPermits::Unsupported(error) }
        })?);
        Ok(permits)
    }

    /// Carries an order out before it returns. Whether the kernel answers as it says; if not, nobody is answered.
    pub fn obey(&mut self, group: GroupId, permit: Permit) -> bool {
        let addresses = self.addresses.get(&group).cloned().unwrap_or_default();
        let done = match permit {
            Permit::Open { until } => self.serve(&addresses, until, tables::open),
            Permit::Renew { until } => self.serve(&addresses, until, tables::renew),
            Permit::Close => self.change(&tables::close(&addresses)).map(|()| true),
        };
        // Behind what is served already: no packet is lost where another program served until now.
        match done.and_then(|served| self.wall().map(|()| served)) {
            Ok(served) => served,
            Err(error) if is(&error, Errno::NOENT) => false, // It had ended by itself.
            Err(error) => {
                tracing::error!(%error, "the kernel takes no permits: nobody is answered for announced addresses");
                self.socket = None; // With it go the tables, and every permit in them.
                matches!(permit, Permit::Close)
            }
        }
    }

    fn serve(
        &mut self,
        addresses: &[IpAddr],
        until: Timestamp,
        order: fn(&[IpAddr], Duration) -> Batch,
    ) -> io::Result<bool> {
        if self.socket.is_none() {
            self.socket = Some(self.make()?);
        }
        let (mut order, mut allowed) = (order, MARGIN);
        for _ in 0..TRIES {
            let began = clock::now();
            let within = until.left(began).saturating_sub(allowed);
            if within < MARGIN {
                break;
            }
            self.change(&order(addresses, within))?;
            let took = clock::now().since(began);
            if took + MARGIN / 2 <= allowed {
                return Ok(true);
            }
            (order, allowed) = (tables::renew, took * 2 + MARGIN);
        }
        tracing::warn!("the kernel was too slow to take a permit: nobody is answered for a moment");
        self.change(&tables::close(addresses))?;
        Ok(false)
    }

    fn change(&self, batch: &Batch) -> io::Result<()> {
        self.socket.as_ref().map_or(Ok(()), |socket| socket.change(batch))
    }

    fn all(&self) -> Vec<IpAddr> {
        self.addresses.values().flatten().copied().collect()
    }

    fn make(&self) -> io::Result<Socket> {
        let socket = Socket::open()?;
        socket.change(&tables::passes())?;
        Ok(socket)
    }

    /// Makes sure that it stands.
    fn wall(&mut self) -> io::Result<()> {
        let all = self.all();
        let Some(socket) = &mut self.socket else { return Ok(()) };
        match socket.wall {
            Some(Wall::Owned) => return Ok(()),
            Some(Wall::Open) => {}
            None => match socket.change(&tables::wall(&all, Wall::Owned)) {
                Err(error) if is(&error, Errno::OPNOTSUPP) || is(&error, Errno::INVAL) => {}
                Err(error) => return Err(error),
                Ok(()) => {
                    socket.wall = Some(Wall::Owned);
                    return Ok(());
                }
            },
        }
        socket.wall = Some(Wall::Open);
        socket.change(&tables::wall(&all, Wall::Open))
    }
}

impl Socket {
    fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let netlink = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(NETFILTER))?;
        let again = fcntl_dupfd_cloexec(&netlink, HIGH).ok();
        Ok(Self { wall: None, netlink, _again: again })
    }

    /// All of it, or an error and nothing. The kernel answers before it returns from the request.
    fn change(&self, batch: &Batch) -> io::Result<()> {
        let kernel = SocketAddrNetlink::new(0, 0);
        sendto(&self.netlink, &batch.whole(), SendFlags::empty(), &kernel)?;
        let mut refused = None;
        let mut answers = [0; 16 * 1024];
        loop {
            match recv(&self.netlink, &mut answers[..], RecvFlags::DONTWAIT) {
                Ok((length, _)) => {
                    let answer = answers.get(..length).unwrap_or_default();
                    refused = refused.or(batch::refusal(answer));
                }
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        refused.map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
    }
}

#[cfg(test)]
mod tests;
