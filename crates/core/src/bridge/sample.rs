//! The kernel's view of a TCP connection, on which the decisions about resets are based.

use std::time::Duration;

/// The state of one of the load balancer's connections.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionSample {
    /// Identifies the socket.
    pub id: u64,
    /// Whether the load balancer has accepted the connection.
    pub is_accepted: bool,
    /// The received bytes that the load balancer has not read.
    pub unread: u32,
    /// The written bytes that the remote end has not acknowledged.
    pub undelivered: u32,
    /// The total number of bytes that the load balancer has read.
    pub read: u64,
    /// The total number of bytes that the load balancer has written.
    pub written: u64,
    /// The time since data last arrived. Its resolution is the kernel's tick, which is up to 10 ms.
    pub received_ago: Duration,
    /// The time since data was last sent, with the same resolution.
    pub sent_ago: Duration,
}

impl ConnectionSample {
    pub(super) fn transferred(&self) -> u64 {
        self.read.saturating_add(self.written)
    }

    /// Whether no data has arrived since the load balancer last sent any.
    pub(super) fn has_sent_last(&self) -> bool {
        self.read == 0 || (self.written > 0 && self.sent_ago <= self.received_ago)
    }
}
