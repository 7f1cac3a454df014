//! The master's side: it prepares a move, renews forwarding on both nodes, and ends the drain.
//!
//! Before it resigns, the master sends `prepare`, or `leave` if it is stopping. The new master enters *here* when
//! the API has confirmed the move and its kernel has seen a client packet, or 5 s after `propagation_delay` if
//! there is no traffic. It renews with `renew` while it is *moving*, and with `there` afterwards. A phase may be
//! out of date, so the kernel also replies on any path on which a client packet arrived in the last 2 s.
//!
//! To end a drain, the master turns its own switch off and then sends `off`: when `drain` is over, or when the peer
//! has no connections and *here* has lasted for `propagation_delay` (at least 2 s). It ends the drain early after
//! two failed requests in a row (one after a failover), 7 s after the peer's daemon has crashed, 23 s after it has
//! stopped, or if the move is not confirmed within two minutes and the peer is not bridging.

use std::time::Duration;

use super::{
    Change, Drainer, Failure, Output, Phase, REQUEST_TIMEOUT, Response, SETTLE_DELAY, Waiter,
};
use crate::protocol::drain::DrainRequest;
use crate::protocol::types::Timestamp;

/// How often forwarding is renewed on both nodes.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How long the peer may take to prepare. A switchover waits for one second.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_millis(900);
/// If no client packet arrives for this long after the propagation delay, there is no traffic to wait for.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(5);
/// A drain ends if the cloud has not confirmed the move within this time, unless the peer is bridging.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
/// The minimum length of a drain, because connections that are still being established are counted late.
const MIN_DRAIN_TIME: Duration = Duration::from_secs(2);
/// How long the master keeps forwarding to a peer whose daemon announced that it stops. Less than the switch timeout.
const PEER_STOP_GRACE_PERIOD: Duration = Duration::from_secs(23);
/// How long the master keeps forwarding to a peer whose daemon has exited without notice.
const PEER_CRASH_GRACE_PERIOD: Duration = Duration::from_secs(7);

impl Drainer {
    /// Turns forwarding on before a planned move, on the peer first (rule: prepare both).
    pub(super) fn prepare(&mut self, now: Timestamp) {
        if self.settings.is_none() {
            return self.outputs.push(Output::Prepared(Ok(())));
        }
        if let Some(fault) = self.refusal() {
            return self.outputs.push(Output::Prepared(Err(fault)));
        }
        let request =
            if self.stop.is_requested() { DrainRequest::Leave } else { DrainRequest::Prepare };
        self.send(now, request, PREPARE_TIMEOUT);
    }

    pub(super) fn on_response(
        &mut self,
        now: Timestamp,
        id: u64,
        result: Result<Response, Failure>,
    ) {
        let Some(request) = self.awaited.take_if(|_| id == self.last_id) else { return };
        self.health.record(&result);
        self.peer = result.as_ref().ok().map(|response| response.endpoint).or(self.peer);
        if self.on_announced(now, &result) {
            return;
        }
        match request {
            DrainRequest::Prepare if self.bridge_request == Some(id) => {
                self.on_bridge_response(result);
            }
            DrainRequest::Prepare | DrainRequest::Leave => self.on_prepared(now, result),
            DrainRequest::Renew | DrainRequest::There => self.on_renewed(now, result),
            DrainRequest::Meet | DrainRequest::Off => {
                // Also after a rejection, so that this node finds its own faults.
                let responded = matches!(result, Ok(_) | Err(Failure::Rejected(_)));
                if let Some(peer) = self.peer.filter(|_| responded && self.drain.is_none()) {
                    self.change(Change::Install(peer), None);
                }
            }
        }
    }

    fn on_prepared(&mut self, now: Timestamp, result: Result<Response, Failure>) {
        // Without a response the peer may still have prepared, and forwarding here does no harm.
        if self.peer.is_some() && !matches!(result, Err(Failure::Rejected(_))) {
            self.begin(now, now + SETTLE_DELAY);
            (self.last_sent, self.send_now) = (Some(now), false);
            self.enable(result.is_ok().then_some(Waiter::Switchover));
        }
        if let Err(failure) = result {
            self.outputs.push(Output::Prepared(Err(failure.to_string())));
        }
    }

    /// Renews forwarding on both nodes. Each request states the current phase, so a lost one needs no retry.
    pub(super) fn renew(&mut self, now: Timestamp) {
        let Some((drain, settings)) = self.drain.zip(self.settings) else { return };
        match drain.phase {
            Phase::Moving { owned_since: Some(owned), .. } => {
                if now >= owned + settings.propagation_delay + TRAFFIC_TIMEOUT {
                    self.on_traffic(now);
                } else if now >= owned {
                    self.outputs.push(Output::CheckTraffic);
                }
            }
            Phase::Moving { since, owned_since: None } if now.since(since) >= MOVE_TIMEOUT => {
                return self.end(now, Some("the address did not move".into()));
            }
            Phase::Moving { .. } | Phase::Here { .. } | Phase::There => {}
        }
        let here = self.drain.is_some_and(|drain| matches!(drain.phase, Phase::Here { .. }));
        let request = if here { DrainRequest::There } else { DrainRequest::Renew };
        self.send(now, request, REQUEST_TIMEOUT);
        self.enable(None);
    }

    /// The move is complete when the API has confirmed it and client packets arrive (rule: traffic detection).
    pub(super) fn on_traffic(&mut self, now: Timestamp) {
        if let Some(drain) = &mut self.drain
            && matches!(drain.phase, Phase::Moving { owned_since: Some(owned), .. } if owned <= now)
        {
            drain.phase = Phase::Here { since: now };
            self.send_now = true;
        }
    }

    /// Decides whether the drain continues (rule: end of a drain).
    fn on_renewed(&mut self, now: Timestamp, result: Result<Response, Failure>) {
        let is_master = self.is_master();
        let Some(settings) = self.settings.filter(|_| is_master) else { return };
        let Some(drain) = &mut self.drain else { return };
        let elapsed = match drain.phase {
            Phase::Here { since } => now.since(since),
            Phase::Moving { .. } | Phase::There => Duration::ZERO,
        };
        let mut finished = elapsed >= settings.drain_time;
        let failure = match result {
            Ok(response) => {
                (drain.renewed, drain.peer_suspect) = (now, false);
                drain.peer_stopping = response.stopping;
                drain.connections = Some(response.connections);
                if let Phase::Moving { since, .. } = &mut drain.phase
                    && response.bridging
                {
                    *since = now;
                }
                // After two moves in quick succession, traffic may still visit the peer.
                let minimum = MIN_DRAIN_TIME.max(settings.propagation_delay);
                finished |= response.connections == 0 && elapsed >= minimum;
                self.health.tunnel_error()
            }
            Err(failure) => {
                let silence = now.since(drain.renewed);
                let tolerated = match failure {
                    _ if drain.peer_stopping => silence < PEER_STOP_GRACE_PERIOD,
                    Failure::DaemonDown(_) => silence < PEER_CRASH_GRACE_PERIOD,
                    Failure::Rejected(_) | Failure::Unreachable(_) => {
                        !std::mem::replace(&mut drain.peer_suspect, true)
                    }
                };
                (!tolerated).then(|| failure.to_string())
            }
        };
        if finished || failure.is_some() {
            self.end(now, failure);
        }
    }

    /// Turns forwarding off here first, because the peer drops packets from the tunnel once it is off there.
    fn end(&mut self, now: Timestamp, failure: Option<String>) {
        self.outputs.extend(failure.map(Output::Aborted));
        self.disable();
        self.send(now, DrainRequest::Off, REQUEST_TIMEOUT);
    }

    pub(super) fn progress(&self, now: Timestamp) -> Option<(u32, Duration)> {
        let (drain, settings) = self.drain.zip(self.settings).filter(|_| self.is_master())?;
        let mut left = settings.drain_time;
        if let Phase::Here { since } = drain.phase {
            left = left.saturating_sub(now.since(since));
        }
        if drain.peer_stopping {
            left = left.min((drain.renewed + PEER_STOP_GRACE_PERIOD).left(now));
        }
        Some((drain.connections?, left))
    }
}
