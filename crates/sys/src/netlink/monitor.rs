//! Notifications of changes to links, addresses and routes. They carry no details: the caller reads the state again, so a lost
//! message loses no information.

use std::io;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use netlink_proto::sys::{
    AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket, protocols::NETLINK_ROUTE,
};
use rustix::io::Errno;

use super::is_errno;

/// Links, and addresses: `RTMGRP_LINK`, `RTMGRP_IPV4_IFADDR` and `RTMGRP_IPV6_IFADDR`.
const INTERFACE_GROUPS: u32 = 0x1 | 0x10 | 0x100;
/// Routes and routing rules: `RTMGRP_IPV4_ROUTE`, `RTMGRP_IPV4_RULE`, `RTMGRP_IPV6_ROUTE` and the bit of `RTNLGRP_IPV6_RULE`.
const ROUTING_GROUPS: u32 = 0x40 | 0x80 | 0x400 | 0x4_0000;
/// The receive buffer's size. The rest of a longer message is discarded.
const BUFFER_CAPACITY: usize = 64;
/// The maximum number of queued messages read in one call, so that a flood cannot block the task.
const MAX_BATCH_MESSAGES: usize = 1000;

/// A subscription to the kernel's network events.
pub struct ChangeMonitor {
    socket: TokioSocket,
    buffer: BytesMut,
}

impl ChangeMonitor {
    /// Subscribes to the changes of links and addresses from now on.
    pub fn open() -> io::Result<Self> {
        Self::subscribe(INTERFACE_GROUPS)
    }

    /// Also subscribes to routes and routing rules. The kernel does not report routes that vanish with their link or address.
    pub fn with_routing() -> io::Result<Self> {
        Self::subscribe(INTERFACE_GROUPS | ROUTING_GROUPS)
    }

    fn subscribe(groups: u32) -> io::Result<Self> {
        let mut socket = TokioSocket::new(NETLINK_ROUTE)?;
        socket.socket_mut().bind(&SocketAddr::new(0, groups))?;
        Ok(Self { socket, buffer: BytesMut::with_capacity(BUFFER_CAPACITY) })
    }

    /// Waits for a change, and consumes the notifications queued behind it. A socket overflow counts as a change.
    pub async fn next(&mut self) -> io::Result<()> {
        self.receive().await?;
        for _ in 0..MAX_BATCH_MESSAGES {
            match self.receive().now_or_never() {
                None => break,
                Some(received) => received?,
            }
        }
        Ok(())
    }

    /// Whether anything may have changed since the last call. Does not wait.
    pub fn take_change(&mut self) -> bool {
        self.next().now_or_never().is_some()
    }

    /// Waits for one change.
    async fn receive(&mut self) -> io::Result<()> {
        self.buffer.clear();
        match self.socket.recv(&mut self.buffer).await {
            Err(error) if is_errno(&error, Errno::NOBUFS) => {
                tracing::debug!("netlink events were lost; reading the kernel's state again");
                Ok(())
            }
            received => received,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;
    use vipward_test_support::namespace::{ip, isolated};

    use super::*;

    #[test]
    fn the_monitor_survives_a_buffer_overflow() {
        isolated(None, async {
            let patience = Duration::from_secs(10);
            let mut monitor = ChangeMonitor::open().unwrap();
            let nothing = timeout(Duration::from_millis(50), monitor.next()).await;
            assert!(nothing.is_err(), "nothing happens in an empty namespace");

            // Overflow the receive buffer by not reading it.
            monitor.socket.socket_mut().set_rx_buf_sz(2048).unwrap();
            for _ in 0..20 {
                ip("addr add 10.0.1.50/32 dev lo");
                ip("addr del 10.0.1.50/32 dev lo");
            }

            let mut lost = 0;
            loop {
                monitor.buffer.clear();
                let received = monitor.socket.recv(&mut monitor.buffer);
                match timeout(Duration::from_millis(50), received).await {
                    Ok(Err(error)) if is_errno(&error, Errno::NOBUFS) => lost += 1,
                    Ok(received) => received.unwrap(),
                    Err(_) => break,
                }
            }
            assert!(lost > 0, "the test makes no overrun");

            for _ in 0..20 {
                ip("addr add 10.0.1.50/32 dev lo");
                ip("addr del 10.0.1.50/32 dev lo");
            }
            timeout(patience, monitor.next()).await.unwrap().unwrap();
            ip("addr add 10.0.1.50/32 dev lo");
            timeout(patience, monitor.next()).await.unwrap().unwrap();
        });
    }
}
