//! This machine's degradation signals, and what the node reports about them to its peers (rule: proactive failover).

use std::time::Duration;

use crate::cluster::shared::Shared;
use crate::protocol::command::{Done, OperatorResult, Refusal};
use crate::protocol::types::{NodeId, Timestamp};
use crate::protocol::vitals::{Degradation, DegradationSignal, Permille, Vitals};

/// Older measurements are treated as unknown. They are reported every ten seconds.
const MAX_VITALS_AGE: Duration = Duration::from_secs(40);
/// How long a signal that degraded when the addresses arrived is prevented from causing a move.
const SUPPRESSION_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// A node's view of its machine's health.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct HostHealth {
    vitals: Option<Vitals>,
    told_at: Timestamp,
    /// What turned out to be load, and until when it moves nothing.
    spared: Vec<(DegradationSignal, Timestamp)>,
    /// When this node last began to hand over for a decline, or ended it.
    pub(crate) moved_at: Option<Timestamp>,
}

impl HostHealth {
    pub(crate) fn tell(&mut self, now: Timestamp, vitals: Option<Vitals>) {
        self.vitals = vitals;
        self.told_at = now;
        self.spared.retain(|(_, until)| *until > now);
    }

    /// The newest vitals, while that is fresh.
    pub(crate) fn now(&self, now: Timestamp) -> Option<&Vitals> {
        self.vitals.as_ref().filter(|_| now.since(self.told_at) <= MAX_VITALS_AGE)
    }

    fn is_spared(&self, signal: DegradationSignal) -> bool {
        self.spared.iter().any(|(spared, _)| *spared == signal)
    }

    /// It came along with the addresses, so it is their traffic, and a move would only carry it on.
    pub(crate) fn spare(&mut self, now: Timestamp, signal: DegradationSignal) {
        if !self.is_spared(signal) {
            self.spared.push((signal, now + SUPPRESSION_PERIOD));
        }
    }

    /// What turned out to be load, and is still there.
    pub(crate) fn followed(&self, now: Timestamp) -> impl Iterator<Item = &Degradation> {
        let declines = self.now(now).map_or(&[][..], |it| &it.declines);
        declines.iter().filter(|it| self.is_spared(it.signal))
    }

    /// The worst that is a reason to leave this machine.
    pub(crate) fn reason_to_leave(&self, now: Timestamp) -> Option<&Degradation> {
        let mut declines = self.now(now)?.declines.iter();
        declines.find(|it| it.moves && !self.is_spared(it.signal))
    }
}

impl Shared {
    /// What this node's heartbeats say: whether it comes after others for a decline; `None` if it does not sense
    /// any, and cannot be compared.
    pub(crate) fn declines(&self) -> Option<bool> {
        let acts = self.senses.now(self.now)?.acts;
        Some(acts && self.senses.reason_to_leave(self.now).is_some())
    }

    /// Whether this machine ranks last: it has a cloud notice or is degraded (rule: lowest rank).
    pub(crate) fn is_on_the_wane(&self) -> bool {
        self.leaves_in().is_some() || self.declines() == Some(true)
    }

    /// Whether a peer's machine looks at itself, so that it can be compared.
    pub(crate) fn is_sensing(&self, node: NodeId) -> bool {
        self.live_beat(node).is_some_and(|beat| beat.declining.is_some())
    }

    /// Whether a peer's machine neither goes nor declines, by its last heartbeat.
    pub(crate) fn is_sound(&self, node: NodeId) -> bool {
        self.live_beat(node)
            .is_some_and(|beat| beat.leaves_in.is_none() && beat.declining != Some(true))
    }

    /// Answers a master whose machine declines: by this node's own newest numbers.
    pub(crate) fn compare(&self, signal: DegradationSignal, theirs: Permille) -> OperatorResult {
        let me = self.config.me;
        let Some(vitals) = self.senses.now(self.now) else {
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
