//! The timers of a node's return to service (rules: rejoin check, probation). `node/standing.rs` has the transitions.

use std::time::Duration;

use vipward_faults::fault;

use crate::protocol::types::{Digest, Standing, Timestamp};

/// Why a rejoining node was away from the cluster. In either case, it must pass the configuration consistency check
/// again.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Absence {
    /// The daemon has just started. Only its peers know how long it was down.
    Restart,
    /// The daemon kept running, but was out of service for this long.
    Gap(Duration),
}

/// A node's latest absence, and its progress since it began to rejoin.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Rejoin {
    absence: Absence,
    /// The shortest downtime that any peer has reported for this node since its restart.
    reported_downtime: Option<Duration>,
    /// Whether a different master was elected while this node was an unreachable master.
    is_deposed: bool,
    began_at: Timestamp,
    quorum_at: Option<Timestamp>,
    standing_since: Timestamp,
    pub(crate) probation: Probation,
}

impl Rejoin {
    /// The state of a daemon that starts at `now`.
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            absence: Absence::Restart,
            reported_downtime: None,
            is_deposed: false,
            began_at: now,
            quorum_at: None,
            standing_since: now,
            probation: Probation { healthy_since: now, may_skip: true, credit: None },
        }
    }

    /// Begins to rejoin after `absence`.
    pub(crate) fn begin(&mut self, now: Timestamp, absence: Absence) {
        self.absence = absence;
        self.began_at = now;
        self.quorum_at = None;
        self.probation.may_skip = true;
    }

    /// Forgets the absence, because the node is fully back in service.
    pub(crate) fn finish(&mut self) {
        self.absence = Absence::Gap(Duration::ZERO);
    }

    /// When the node began to rejoin. Only answers to messages sent since then count, because older answers may be
    /// outdated.
    pub(crate) fn began_at(&self) -> Timestamp {
        self.began_at
    }

    pub(crate) fn absence(&self) -> Absence {
        self.absence
    }

    pub(crate) fn reported_downtime(&self) -> Option<Duration> {
        self.reported_downtime
    }

    pub(crate) fn record_downtime(&mut self, reported: Option<Duration>) {
        self.reported_downtime = self.reported_downtime.into_iter().chain(reported).min();
    }

    /// Records that a different master was elected while this node was an unreachable master.
    pub(crate) fn record_deposition(&mut self) {
        self.is_deposed = true;
    }

    /// Whether the node has been deposed since the last call.
    pub(crate) fn take_deposition(&mut self) -> bool {
        std::mem::take(&mut self.is_deposed)
    }

    pub(crate) fn record_quorum(&mut self, now: Timestamp) {
        self.quorum_at.get_or_insert(now);
    }

    /// When a quorum first answered the rejoining node. The wait for the master's heartbeat begins then, because the
    /// network may have been down before.
    pub(crate) fn quorum_at(&self) -> Option<Timestamp> {
        self.quorum_at
    }

    /// Records that the node has entered the eligibility state `to`.
    pub(crate) fn record_standing(&mut self, now: Timestamp, from: Standing, to: Standing) {
        self.standing_since = now;
        self.probation.restart(now);

        let returns_from_maintenance = matches!(
            (from, to),
            (Standing::Maintenance, Standing::Joining) | (Standing::Joining, Standing::Probation)
        );
        if !returns_from_maintenance {
            self.probation.forfeit_credit();
        }
    }

    /// When the node entered its current eligibility state.
    pub(crate) fn standing_since(&self) -> Timestamp {
        self.standing_since
    }
}

/// The period for which a rejoining node must be healthy and up to date.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Probation {
    healthy_since: Timestamp,
    may_skip: bool,
    credit: Option<Credit>,
}

/// A healthy period that began in maintenance mode, and has not been interrupted (rule: probation).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
struct Credit {
    since: Timestamp,
    /// The configuration that the node has had throughout.
    digest: Digest,
}

impl Probation {
    /// Starts the period again, as when the node is unhealthy or out of sync.
    pub(crate) fn restart(&mut self, now: Timestamp) {
        self.healthy_since = now;
    }

    /// Begins to count healthy time in maintenance mode, unless it is being counted already.
    #[fault(MaintenanceEarnsNoCredit = ())]
    pub(crate) fn earn_credit(&mut self, now: Timestamp, digest: Digest) {
        self.credit.get_or_insert(Credit { since: now, digest });
    }

    /// Whether time in maintenance mode counts, and the node had this configuration then.
    #[fault(CreditSurvivesChange = self.credit.is_some())]
    pub(crate) fn has_credit_for(&self, digest: Digest) -> bool {
        self.credit.is_some_and(|credit| credit.digest == digest)
    }

    pub(crate) fn forfeit_credit(&mut self) {
        self.credit = None;
    }

    /// When a period of this `length` ends, if the node stays healthy.
    pub(crate) fn ends_at(&self, length: Duration) -> Timestamp {
        self.credit.map_or(self.healthy_since, |credit| credit.since) + length
    }

    /// Requires the whole period, however short the absence was, and however healthy the node was in maintenance mode.
    pub(crate) fn require(&mut self) {
        self.may_skip = false;
        self.forfeit_credit();
    }

    pub(crate) fn may_skip(&self) -> bool {
        self.may_skip
    }
}
