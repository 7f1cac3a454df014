//! Diverts new connections while this node alone cannot reach a pool, and postpones the move (rule: lost pool).
//!
//! A diversion is cheap and reversible, so it needs less evidence than a move. While it serves every client, the VIPs can
//! wait for an application that is merely restarting.

use std::collections::BTreeSet;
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

/// A diversion because of lost pools.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PoolDiversion {
    since: Timestamp,
    /// Every pool that has been lost since then.
    pools: BTreeSet<Fact>,
    /// The peers that reach them.
    pub(super) substitutes: Vec<NodeId>,
}

impl PoolDiversion {
    fn names(&self, is_listed: impl Fn(&Fact) -> bool) -> impl Iterator<Item = Arc<str>> {
        self.pools.iter().filter(move |fact| is_listed(fact)).filter_map(|fact| match fact {
            Fact::Pool(name) => Some(Arc::clone(name)),
            Fact::Port { .. } => None,
        })
    }

    pub(super) fn first_pool(&self) -> Option<Arc<str>> {
        self.names(|_| true).next()
    }

    pub(super) fn unreachable_pools(&self, shared: &Shared) -> Vec<Arc<str>> {
        self.names(|fact| shared.facts.is_failing(fact)).collect()
    }
}

impl Group {
    /// Begins, continues or ends the diversion.
    pub(crate) fn follow_lost_pools(&mut self, cx: &mut Cx<'_>) {
        let shared = &*cx.shared;
        let is_seamless = shared.config.group(self.id).is_some_and(|group| group.seamless);
        let diversion = match &self.pool_diversion {
            _ if !is_seamless => None,
            Some(current) => self.continued(shared, current.clone()),
            None => self.new_diversion(shared),
        };

        if diversion != self.pool_diversion {
            self.pool_diversion = diversion;
            cx.shared.beat_now = true;
            cx.out.push(Output::UpdateBridge);
        }
    }

    fn isolated_pools(&self, shared: &Shared) -> BTreeSet<Fact> {
        let site_fails =
            || self.comparative_checks(shared).any(|(_, check)| check.last_run_failed());
        let isolated = shared.facts.isolated(self.id);
        isolated
            .filter(|fact| shared.facts.justifies_leaving(fact, site_fails()))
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
        (!substitutes.is_empty()).then_some(PoolDiversion { since: shared.now, pools, substitutes })
    }

    fn continued(&self, shared: &Shared, mut diversion: PoolDiversion) -> Option<PoolDiversion> {
        diversion.pools.extend(self.isolated_pools(shared));
        let pools = &diversion.pools;
        diversion.substitutes.retain(|peer| {
            self.remains_substitute(shared, *peer)
                && !pools.iter().any(|pool| shared.fact_fails_on(*peer, pool))
        });

        let goes_on = !diversion.substitutes.is_empty() && !self.has_recovered(shared, &diversion);
        goes_on.then_some(diversion)
    }

    #[fault(DiversionOutlastsStandby = true)]
    fn remains_substitute(&self, shared: &Shared, peer: NodeId) -> bool {
        self.accepts_connections(shared, peer)
            && self.passes_comparative_checks(shared, peer)
            && !shared.fails_reachable_pool(peer, self.id)
    }

    /// The load balancer avoids a server for a while after it has failed, so the pool's handshake alone proves too little.
    #[fault(DiversionEndsEarly: site_answers = true)]
    fn has_recovered(&self, shared: &Shared, diversion: &PoolDiversion) -> bool {
        let site_answers = self
            .comparative_checks(shared)
            .all(|(_, check)| check.ran_at > diversion.since && !check.last_run_failed());
        site_answers
            && !diversion.pools.iter().any(|pool| shared.facts.awaits_recovery(pool, shared.now))
    }

    /// The lost pool for which the group stays on this node, because the diversion serves all of its new clients.
    #[fault(DiversionPostponesNothing = None)]
    #[fault(UncoveredPortWaits: is_covered = true)]
    pub(super) fn postponing_pool(&self, shared: &Shared) -> Option<Arc<str>> {
        let diversion = self.pool_diversion.as_ref()?;
        let is_covered = self.bridging.covers_all_clients
            && self.bridging.to.is_some_and(|peer| diversion.substitutes.contains(&peer));

        diversion
            .first_pool()
            .filter(|_| is_covered && shared.now.since(diversion.since) < POSTPONEMENT)
    }
}
