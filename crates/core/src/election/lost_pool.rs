//! Gives a node that has lost a pool time to recover before its group moves (rule: lost pool).
//!
//! A diversion is cheap and reversible, so it needs less evidence than a move. While it serves every client, the VIPs can
//! wait for an application that is merely restarting. An application that keeps failing gets no such time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::Group;
use crate::protocol::comparison::CheckReport;
use crate::protocol::facts::Fact;
use crate::protocol::output::Output;
use crate::protocol::types::{NodeId, Timestamp};

/// How long a diversion that covers every client port postpones the comparative moves.
const POSTPONEMENT: Duration = Duration::from_secs(30);
/// How long they wait for a pool on the node itself, if its clients cannot be diverted (rule: passive standby).
const LOCAL_POSTPONEMENT: Duration = Duration::from_secs(15);
/// Only this many losses of one pool within [`REPETITION_PERIOD`] postpone a move.
const TOLERATED_LOSSES: usize = 2;
const REPETITION_PERIOD: Duration = Duration::from_secs(300);

/// The current and recent losses of one group's pools.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct LostPools {
    diversion: Option<PoolDiversion>,
    /// The loss of pools on the node itself, while the standby cannot serve without its hook.
    local_loss: Option<Loss>,
    /// When the master's latest losses of each pool began.
    history: BTreeMap<Fact, Vec<Timestamp>>,
}

/// A period in which at least one pool has not recovered.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Loss {
    since: Timestamp,
    /// Every pool that has been lost since then.
    pools: BTreeSet<Fact>,
    /// Whether one of them has been lost too often.
    is_repeated: bool,
}

/// A diversion because of lost pools.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct PoolDiversion {
    loss: Loss,
    /// The peers that reach the pools.
    pub(super) substitutes: Vec<NodeId>,
}

impl Loss {
    fn new(now: Timestamp, pools: BTreeSet<Fact>) -> Self {
        Self { since: now, pools, is_repeated: false }
    }

    #[fault(ToleranceRenewed = now.since(self.since) < limit)]
    fn is_tolerated(&self, now: Timestamp, limit: Duration) -> bool {
        !self.is_repeated && now.since(self.since) < limit
    }
}

impl PoolDiversion {
    pub(super) fn first_pool(&self) -> Option<Arc<str>> {
        self.loss.pools.iter().find_map(|fact| match fact {
            Fact::Pool(name) => Some(Arc::clone(name)),
            Fact::Port { .. } => None,
        })
    }
}

impl LostPools {
    pub(super) fn diversion(&self) -> Option<&PoolDiversion> {
        self.diversion.as_ref()
    }

    /// Whether the clients must stay on this node until a standby has been elected (rule: passive standby).
    pub(super) fn keeps_clients(&self) -> bool {
        self.local_loss.is_some()
    }

    fn pools(&self) -> BTreeSet<Fact> {
        let diverted = self.diversion.iter().map(|diversion| &diversion.loss);
        diverted.chain(&self.local_loss).flat_map(|loss| &loss.pools).cloned().collect()
    }

    /// Records that `pool` has just been lost.
    fn count(&mut self, now: Timestamp, pool: &Fact) {
        self.history.retain(|_, times| {
            times.retain(|time| now.since(*time) < REPETITION_PERIOD);
            !times.is_empty()
        });

        let times = self.history.entry(pool.clone()).or_default();
        times.insert(0, now);
        let is_repeated = times.len() > TOLERATED_LOSSES;
        times.truncate(TOLERATED_LOSSES);

        let diverted = self.diversion.iter_mut().map(|diversion| &mut diversion.loss);
        for loss in diverted.chain(&mut self.local_loss) {
            loss.is_repeated |= is_repeated && loss.pools.contains(pool);
        }
    }
}

impl Group {
    /// Begins, continues or ends the losses.
    pub(crate) fn follow_lost_pools(&mut self, cx: &mut Cx<'_>) {
        let shared = &*cx.shared;
        let is_seamless = shared.config.group(self.id).is_some_and(|group| group.seamless);
        let diversion = match &self.lost_pools.diversion {
            _ if !is_seamless => None,
            Some(current) => self.continued(shared, current.clone()),
            None => self.new_diversion(shared),
        };
        let local_loss = self.local_loss(shared);
        if diversion == self.lost_pools.diversion && local_loss == self.lost_pools.local_loss {
            return;
        }

        let earlier = self.lost_pools.pools();
        self.lost_pools.diversion = diversion;
        self.lost_pools.local_loss = local_loss;
        if self.was_elected_last(shared.config.me) {
            for pool in self.lost_pools.pools().difference(&earlier) {
                self.lost_pools.count(shared.now, pool);
            }
        }

        cx.shared.beat_now = true;
        cx.out.push(Output::UpdateBridge);
    }

    fn has_site_just_failed(&self, shared: &Shared) -> bool {
        self.comparative_checks(shared).any(|(_, check)| check.last_run_failed())
    }

    /// Whether the standbys' own applications may be unable to serve before `on_master` has run.
    #[fault(PassiveStandbyGetsClients = false)]
    fn has_passive_standbys(&self, shared: &Shared) -> bool {
        shared.config.hooks.on_master && self.was_elected_last(shared.config.me)
    }

    /// Needs no evidence from a peer, because it only delays what such evidence would cause.
    fn local_loss(&self, shared: &Shared) -> Option<Loss> {
        if !self.has_passive_standbys(shared) {
            return None;
        }

        let site_fails = self.has_site_just_failed(shared);
        let pools = shared.facts.stopped_local_pools(self.id, site_fails);
        let Some(mut loss) = self.lost_pools.local_loss.clone() else {
            return (!pools.is_empty()).then(|| Loss::new(shared.now, pools));
        };

        // The load balancer avoids a server for a while after it has failed.
        if pools.is_empty() && !site_fails {
            return None;
        }
        loss.pools.extend(pools);
        Some(loss)
    }

    fn isolated_pools(&self, shared: &Shared) -> BTreeSet<Fact> {
        let can_divert =
            |fact: &Fact| !shared.facts.is_local(fact) || !self.has_passive_standbys(shared);
        let isolated = shared.facts.isolated(self.id);
        isolated
            .filter(|fact| can_divert(fact))
            .filter(|fact| shared.facts.justifies_leaving(fact, self.has_site_just_failed(shared)))
            .cloned()
            .collect()
    }

    #[fault(LostPoolDivertsNothing = None)]
    fn new_diversion(&self, shared: &Shared) -> Option<PoolDiversion> {
        let (me, pools) = (shared.config.me, self.isolated_pools(shared));
        let is_better = |peer: &NodeId| {
            pools.iter().any(|pool| shared.fact_passed_at(*peer, pool).is_some())
                && shared.run_same_configuration(me, *peer)
                && self.remains_substitute(shared, *peer)
                && !self
                    .comparison_of(shared, *peer)
                    .checks
                    .iter()
                    .any(CheckReport::may_have_failed)
        };

        let substitutes: Vec<_> = self.standbys(shared, Some(me)).filter(is_better).collect();
        if substitutes.is_empty() {
            return None;
        }
        Some(PoolDiversion { loss: Loss::new(shared.now, pools), substitutes })
    }

    fn continued(&self, shared: &Shared, mut diversion: PoolDiversion) -> Option<PoolDiversion> {
        diversion.loss.pools.extend(self.isolated_pools(shared));
        let pools = &diversion.loss.pools;
        diversion.substitutes.retain(|peer| {
            self.remains_substitute(shared, *peer)
                && !pools.iter().any(|pool| shared.fact_fails_on(*peer, pool))
        });

        let goes_on =
            !diversion.substitutes.is_empty() && !self.has_recovered(shared, &diversion.loss);
        goes_on.then_some(diversion)
    }

    #[fault(DiversionOutlastsStandby = true)]
    fn remains_substitute(&self, shared: &Shared, peer: NodeId) -> bool {
        self.accepts_connections(shared, peer)
            && self.passes_comparative_checks(shared, peer)
            && !shared.fails_reachable_pool(peer, self.id)
    }

    /// The load balancer avoids a server for a while after it has failed, so the pool's handshake alone proves too little.
    /// So does a request from before the recovery, which the load balancer may have retried.
    #[fault(DiversionEndsEarly: site_answers = true)]
    fn has_recovered(&self, shared: &Shared, loss: &Loss) -> bool {
        let recoveries = loss.pools.iter().filter_map(|pool| shared.facts.passing_since(pool));
        let recovered_at = recoveries.fold(loss.since, Timestamp::max);
        let site_answers = self
            .comparative_checks(shared)
            .all(|(_, check)| check.runs.last_began >= recovered_at && !check.last_run_failed());
        site_answers
            && !loss.pools.iter().any(|pool| shared.facts.awaits_recovery(pool, shared.now))
    }

    /// The lost pool for which the group stays on this node, because the diversion serves all of its new clients.
    #[fault(DiversionPostponesNothing = None)]
    #[fault(UncoveredPortWaits: is_covered = true)]
    pub(super) fn postponing_pool(&self, shared: &Shared) -> Option<Arc<str>> {
        let diversion = self.lost_pools.diversion()?;
        let is_covered = self.bridging.covers_all_clients
            && self.bridging.to.is_some_and(|peer| diversion.substitutes.contains(&peer));

        let postpones = is_covered && diversion.loss.is_tolerated(shared.now, POSTPONEMENT);
        diversion.first_pool().filter(|_| postpones)
    }

    /// Whether the comparative moves wait for a lost pool to recover.
    pub(super) fn awaits_lost_pool(&self, shared: &Shared) -> bool {
        let local_loss = self.lost_pools.local_loss.as_ref();
        self.postponing_pool(shared).is_some()
            || local_loss.is_some_and(|loss| loss.is_tolerated(shared.now, LOCAL_POSTPONEMENT))
    }

    /// Whether the diverted pools are reachable again, so that the load balancer may merely still be avoiding them.
    #[fault(DiversionEvicts = false)]
    pub(super) fn is_regaining_pools(&self, shared: &Shared) -> bool {
        self.lost_pools.diversion().is_some_and(|PoolDiversion { loss, .. }| {
            shared.now.since(loss.since) < POSTPONEMENT
                && !loss.pools.iter().any(|pool| shared.facts.is_failing(pool))
        })
    }
}
