//! The host metrics that show whether this machine is degraded, and what the node reports about them to its peers
//! (rule: proactive failover).

use std::time::Duration;

use crate::cluster::shared::Shared;
use crate::protocol::command::{Done, OperatorResult, Refusal};
use crate::protocol::types::{NodeId, Timestamp};
use crate::protocol::vitals::{Degradation, DegradationSignal, Permille, Vitals};

/// Host measurements older than this are treated as unknown. New ones arrive every ten seconds.
const MAX_VITALS_AGE: Duration = Duration::from_secs(40);
/// How long a host metric causes no switchover after its degradation was attributed to the VIPs' own traffic.
const SUPPRESSION_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// A node's view of its machine's health.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct HostHealth {
    vitals: Option<Vitals>,
    measured_at: Timestamp,
    /// The host metrics whose degradation is attributed to client load, each with the time until which it causes no
    /// switchover.
    suppressed: Vec<(DegradationSignal, Timestamp)>,
    /// When this node last started or finished a proactive failover.
    pub(crate) moved_at: Option<Timestamp>,
}

impl HostHealth {
    pub(crate) fn update(&mut self, now: Timestamp, vitals: Option<Vitals>) {
        self.vitals = vitals;
        self.measured_at = now;
        self.suppressed.retain(|(_, until)| *until > now);
    }

    /// The latest measurements, unless they are too old.
    pub(crate) fn current(&self, now: Timestamp) -> Option<&Vitals> {
        self.vitals.as_ref().filter(|_| now.since(self.measured_at) <= MAX_VITALS_AGE)
    }

    fn is_suppressed(&self, signal: DegradationSignal) -> bool {
        self.suppressed.iter().any(|(suppressed, _)| *suppressed == signal)
    }

    /// Temporarily stops a host metric from causing a switchover, because it degraded when the VIPs moved here. Client
    /// traffic is the cause, so a switchover would only move the problem.
    pub(crate) fn suppress(&mut self, now: Timestamp, signal: DegradationSignal) {
        if !self.is_suppressed(signal) {
            self.suppressed.push((signal, now + SUPPRESSION_PERIOD));
        }
    }

    /// The host metrics that are degraded now, but cause no switchover because client load is taken to be the cause.
    pub(crate) fn attributed_to_load(&self, now: Timestamp) -> impl Iterator<Item = &Degradation> {
        let declines = self.current(now).map_or(&[][..], |it| &it.declines);
        declines.iter().filter(|it| self.is_suppressed(it.signal))
    }

    /// The most degraded host metric that justifies a switchover away from this machine.
    pub(crate) fn reason_to_leave(&self, now: Timestamp) -> Option<&Degradation> {
        let mut declines = self.current(now)?.declines.iter();
        declines.find(|it| it.moves && !self.is_suppressed(it.signal))
    }
}

impl Shared {
    /// Whether this node ranks last in elections because it is degraded, as reported in heartbeats. `None` if it has no
    /// current measurements, and so cannot be compared.
    pub(crate) fn is_degraded(&self) -> Option<bool> {
        let acts = self.host_health.current(self.now)?.acts;
        Some(acts && self.host_health.reason_to_leave(self.now).is_some())
    }

    /// Whether this machine ranks last in elections, because the cloud has warned of an interruption or the host is
    /// degraded (rule: lowest rank).
    pub(crate) fn is_leaving_or_degraded(&self) -> bool {
        self.leaves_in().is_some() || self.is_degraded() == Some(true)
    }

    /// Whether a peer measures its host's health, so that its metrics can be compared with this node's.
    pub(crate) fn monitors_host(&self, node: NodeId) -> bool {
        self.live_beat(node).is_some_and(|beat| beat.declining.is_some())
    }

    /// Whether a peer's last heartbeat reports neither an interruption notice from the cloud nor a degraded host.
    pub(crate) fn is_host_healthy(&self, node: NodeId) -> bool {
        self.live_beat(node)
            .is_some_and(|beat| beat.leaves_in.is_none() && beat.declining != Some(true))
    }

    /// Answers a degraded master by comparing its value of the host metric `signal` with this node's latest
    /// measurement.
    pub(crate) fn compare(&self, signal: DegradationSignal, theirs: Permille) -> OperatorResult {
        let me = self.config.me;
        let Some(vitals) = self.host_health.current(self.now) else {
            return Err(Refusal::NoBetter(me, None));
        };
        if vitals.declines.iter().any(|it| it.moves && it.signal != signal) {
            return Err(Refusal::NoBetter(me, None));
        }
        let own = vitals.values.iter().find(|(known, _)| *known == signal);
        match own.map(|(_, value)| *value) {
            Some(own) if signal.is_better(own, theirs) => Ok(Done::Better(me, own)),
            own => Err(Refusal::NoBetter(me, own)),
        }
    }
}
