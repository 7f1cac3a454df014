//! Delays the daemon's exit while the master forwards connections to this node (rule: stop while draining).
//!
//! A standby that stops during a drain sends `leave`. The daemon exits at the latest 12 s after the stop request,
//! or 20 s if the machine shuts down, because systemd kills it after 30 s.

use std::time::Duration;

use super::{Change, Drainer, Failure, Output, Phase, Response, Role};
use crate::protocol::drain::DrainRequest;
use crate::protocol::types::Timestamp;

/// How long a standby waits for the master to acknowledge that it stops. It tries twice.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after the stop request the daemon waits for its connections. Less than the default `restart_grace`.
const DAEMON_STOP_TIMEOUT: Duration = Duration::from_secs(12);
/// The same when the machine shuts down. It leaves time for the rest of the shutdown within systemd's 30 s.
const SYSTEM_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the remaining connections are counted.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);

/// The progress of the daemon's shutdown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Stop {
    #[default]
    Running,
    /// This standby has connections that the master forwards, and is informing it.
    Announcing {
        requested: Timestamp,
        may_retry: bool,
    },
    /// The node is handing over its groups. Draining continues as usual.
    Announced {
        requested: Timestamp,
    },
    /// The links are closed.
    Exiting {
        until: Timestamp,
        next_count: Timestamp,
    },
    Finished,
}

impl Stop {
    pub(super) fn is_requested(self) -> bool {
        !matches!(self, Self::Running)
    }

    pub(super) fn is_exiting(self) -> bool {
        matches!(self, Self::Exiting { .. } | Self::Finished)
    }

    pub(super) fn deadline(self) -> Timestamp {
        let Self::Exiting { until, next_count } = self else { return Timestamp::NEVER };
        until.min(next_count)
    }
}

impl Drainer {
    /// A master announces its stop when it prepares the handover. A standby has to do so itself, or the master would
    /// take its absence for a crash.
    pub(super) fn on_stop_requested(&mut self, now: Timestamp) {
        if self.stop.is_requested() {
            self.outputs.push(Output::StopAnnounced);
        } else if self.drain.is_some() && !self.is_master() {
            self.stop = Stop::Announcing { requested: now, may_retry: true };
            self.send(now, DrainRequest::Leave, ANNOUNCE_TIMEOUT);
        } else {
            self.stop = Stop::Announced { requested: now };
            self.outputs.push(Output::StopAnnounced);
        }
    }

    /// Handles the response to a standby's announcement, and returns whether one was awaited.
    pub(super) fn on_announced(
        &mut self,
        now: Timestamp,
        result: &Result<Response, Failure>,
    ) -> bool {
        let Stop::Announcing { requested, may_retry } = self.stop else { return false };
        if may_retry && matches!(result, Err(Failure::Unreachable(_))) {
            self.stop = Stop::Announcing { requested, may_retry: false };
            self.send(now, DrainRequest::Leave, ANNOUNCE_TIMEOUT);
            return true;
        }
        if let Some(drain) = self.drain.as_mut().filter(|_| result.is_ok()) {
            drain.renewed = now;
            self.enable(None);
        }
        self.stop = Stop::Announced { requested };
        self.outputs.push(Output::StopAnnounced);
        true
    }

    pub(super) fn on_exiting(&mut self, now: Timestamp, system_shutdown: bool) {
        let requested = match self.stop {
            Stop::Announcing { requested, .. } | Stop::Announced { requested } => requested,
            Stop::Running | Stop::Exiting { .. } | Stop::Finished => now,
        };
        let timeout = if system_shutdown { SYSTEM_SHUTDOWN_TIMEOUT } else { DAEMON_STOP_TIMEOUT };
        self.stop = Stop::Exiting { until: requested + timeout, next_count: now };
    }

    pub(super) fn on_connections(&mut self, count: u32) {
        if count == 0 && matches!(self.stop, Stop::Exiting { .. }) {
            self.finish();
        }
    }

    pub(super) fn advance_stop(&mut self, now: Timestamp) {
        let is_forwarded_to = self.role != Role::Owner
            && self.drain.is_some_and(|drain| !matches!(drain.phase, Phase::Here { .. }));
        match self.stop {
            Stop::Exiting { until, .. } if !is_forwarded_to || until <= now => self.finish(),
            Stop::Exiting { until, next_count } if next_count <= now => {
                self.stop = Stop::Exiting { until, next_count: now + COUNT_INTERVAL };
                self.outputs.push(Output::CountConnections);
            }
            Stop::Running
            | Stop::Announcing { .. }
            | Stop::Announced { .. }
            | Stop::Exiting { .. }
            | Stop::Finished => {}
        }
    }

    /// During a drain the kernel keeps forwarding, so that the next daemon can resume it.
    fn finish(&mut self) {
        if self.drain.is_none() {
            self.change(Change::Remove, None);
        }
        self.stop = Stop::Finished;
        self.outputs.push(Output::Finished);
    }
}
