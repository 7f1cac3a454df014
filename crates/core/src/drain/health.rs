//! Tracks whether draining would work: this node's kernel, the peer, and the tunnel from this node to the peer.
//!
//! A probe packet precedes every request, and the response has the peer's count of tunnel packets. After three lost
//! probes, or if its kernel cannot be configured, a node starts and accepts no drain, and raises `seamless` after
//! 10 s. Between drains, each node sends `meet` every 30 s, which also repairs the routes and rules.

use std::time::Duration;

use super::io::{Failure, Response};
use crate::protocol::types::Timestamp;

/// How often a working tunnel is tested between drains.
const TEST_INTERVAL: Duration = Duration::from_secs(30);
/// How soon a test without a clear result is repeated.
const RETEST_INTERVAL: Duration = Duration::from_millis(200);
/// How often the test is repeated while there is a problem.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The tunnel is unusable after this many consecutive probes were lost.
const MAX_LOST_PROBES: u8 = 3;
/// How long a fault lasts before it raises the alarm. A rollout reaches the two nodes at different times.
const ALARM_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct Health {
    /// The error of the last change to this node's kernel.
    pub(super) kernel_error: Option<String>,
    /// The failure of the last request.
    failure: Option<Failure>,
    /// The peer's count of tunnel packets in its last response.
    tunnel_packets: Option<u64>,
    lost_probes: u8,
    /// Whether the last response showed that a probe had arrived.
    probe_arrived: bool,
    /// Whether any probe has arrived.
    verified: bool,
    faulty_since: Option<Timestamp>,
}

impl Health {
    /// Every request follows a probe packet, so the peer's count must grow from one response to the next.
    pub(super) fn record(&mut self, result: &Result<Response, Failure>) {
        self.failure = result.as_ref().err().cloned();
        let Ok(response) = result else { return };
        let before = self.tunnel_packets.replace(response.tunnel_packets);
        // A lower count proves nothing: the peer has created its tunnel again.
        self.probe_arrived = before.is_some_and(|before| before < response.tunnel_packets);
        if self.probe_arrived {
            (self.lost_probes, self.verified) = (0, true);
        } else if before == self.tunnel_packets {
            self.lost_probes = self.lost_probes.saturating_add(1);
        }
    }

    /// Discards the last count, which a drain has outdated.
    pub(super) fn restart_test(&mut self) {
        self.tunnel_packets = None;
    }

    pub(super) fn tunnel_error(&self) -> Option<String> {
        (self.lost_probes >= MAX_LOST_PROBES).then(|| {
            "packets sent through the tunnel do not reach the peer: open UDP port 7601 between the load balancers"
                .into()
        })
    }

    /// Why this node does not start a drain.
    pub(super) fn local_fault(&self) -> Option<String> {
        self.kernel_error.clone().or_else(|| self.tunnel_error())
    }

    /// A problem that needs an operator. An unreachable peer has its own alarms.
    fn fault(&self) -> Option<String> {
        let rejection = self.failure.as_ref().filter(|it| matches!(it, Failure::Rejected(_)));
        self.local_fault().or_else(|| rejection.map(Failure::to_string))
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.fault().or_else(|| self.failure.as_ref().map(Failure::to_string))
    }

    pub(super) fn peer_was_absent(&self) -> bool {
        matches!(self.failure, Some(Failure::DaemonDown(_)))
    }

    pub(super) fn is_ready(&self) -> bool {
        self.verified && self.problem().is_none()
    }

    pub(super) fn update_alarm(&mut self, now: Timestamp) {
        self.faulty_since = self.fault().map(|_| self.faulty_since.unwrap_or(now));
    }

    pub(super) fn alarm(&self, now: Timestamp) -> Option<String> {
        self.faulty_since.filter(|since| now.since(*since) >= ALARM_DELAY).and(self.fault())
    }

    /// The time from one test to the next, between drains.
    pub(super) fn test_interval(&self) -> Duration {
        match (self.problem(), self.probe_arrived) {
            (Some(_), _) => RETRY_INTERVAL,
            (None, false) => RETEST_INTERVAL,
            (None, true) => TEST_INTERVAL,
        }
    }
}
