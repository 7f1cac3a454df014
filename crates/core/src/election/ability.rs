//! Determines which VIPs this node can serve, and compares that with its peers (rule: ability).
//!
//! A node that can serve fewer VIPs than an electable peer counts as unhealthy, so it resigns or starts no election.
//! LVS services decide between directors that can serve equally many VIPs (rule: forwarding).
//! Refused claims and kernel changes are visible only to the master, which remembers them after it has resigned.
//!
//! A node cannot serve a VIP while one of these checks fails for that VIP:
//!
//! - `vip-interface` fails if the VIP's interface is missing or has no carrier, or if the daemon lacks the permission
//!   to add addresses. A missing default route also fails the check, but only if the host had one earlier or a peer has
//!   one. So does a cloud that is known to drop the VIP's packets. Standbys run this check too. Only on the master, it
//!   also fails for a lost heartbeat link on that interface, unless a probe passes (rule: lost link).
//! - `vip-kernel` fails if, for a full lease period, the kernel has refused to add the VIP or its nftables rule.
//! - `vip-claim` fails in three cases: the claim has failed five times; the cloud has denied permission for it once; or
//!   the master's reads are failing and a standby reports that the master has lost the VIP (rule: disputed claim).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::check_failure::{BuiltInCheck, CheckFailure};
use crate::protocol::input::DefaultRoute;
use crate::protocol::message::{LvsReport, VipReport};
use crate::protocol::types::{AddressId, GroupId, NodeId, Timestamp};

/// A master that resigned because it could not serve waits at least `RETRY_FACTOR * (call timeout + lease)` before it
/// tries again. If its successor fails too, that leaves time for a third load balancer to be tried first.
const RETRY_FACTOR: u32 = 8;

/// How many lease periods a newly started daemon may need to detect that it cannot serve a VIP. A kernel error alone
/// must last one period before it counts.
const SELF_TEST_LEASES: u32 = 4;

/// This node's ability to serve the VIPs of one group.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Ability {
    /// The VIPs that this node cannot serve.
    problems: BTreeMap<AddressId, Problem>,
    failed_attempt: Option<FailedAttempt>,
    /// Whether this node is a master whose kernel lacks a VIP.
    is_missing_vip: bool,
    /// Whether the host has a default route for every VIP.
    is_routed: bool,
    /// Whether this node alone has lost the heartbeat link on a VIP's interface.
    has_lost_link: bool,
    /// The state of this node's LVS services.
    lvs: Option<LvsReport>,
    /// Since when a peer that can take over has had more working and fewer failing LVS services than this node.
    peer_forwards_since: Option<Timestamp>,
}

/// Why this node cannot serve a VIP.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
enum Problem {
    Interface(Arc<str>),
    /// The interface works, but the clients' packets or the replies are lost.
    Path(Arc<str>),
    Kernel(Arc<str>),
    Claim,
}

/// The problems with serving VIPs that last made this node resign as master (rule: failed attempt).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct FailedAttempt {
    problems: BTreeMap<AddressId, Problem>,
    /// Whether this node moved any VIP to itself before it resigned, so that trying again would disturb clients.
    took_vips: bool,
    retry_at: Timestamp,
}

impl Problem {
    /// The built-in health check that fails because of this problem.
    fn failure(&self) -> CheckFailure {
        match self {
            Self::Interface(detail) | Self::Path(detail) => BuiltInCheck::Interface.failure(detail),
            Self::Kernel(detail) => BuiltInCheck::Kernel.failure(detail),
            Self::Claim => {
                BuiltInCheck::Claim.failure("its cloud calls failed; see `sudo vipward events`")
            }
        }
    }
}

impl Ability {
    /// Forgets the problems for which this node last resigned, because they may have been fixed or it is master again.
    pub(crate) fn forget_attempt(&mut self) {
        self.failed_attempt = None;
    }

    /// Forgets the failed claims for which this node last resigned. Unlike those, a kernel's refusal has nothing to do
    /// with the cloud API (rule: same evidence).
    #[fault(PreflightClearsKernelFailure = self.forget_attempt())]
    pub(crate) fn forget_failed_claims(&mut self) {
        if let Some(attempt) = &mut self.failed_attempt {
            attempt.problems.retain(|_, problem| *problem != Problem::Claim);
        }
        self.failed_attempt.take_if(|attempt| attempt.problems.is_empty());
    }

    /// Whether this node cannot serve some VIP because its cloud API calls to claim it fail.
    pub(crate) fn claims_fail(&self) -> bool {
        self.problems.values().any(|it| *it == Problem::Claim)
    }

    /// The first problem with an interface or the kernel.
    pub(crate) fn local_problem(&self) -> Option<Arc<str>> {
        let problem = self.problems.values().find(|problem| **problem != Problem::Claim)?;
        Some(problem.failure().description)
    }
}

impl Group {
    /// The error, if adding a VIP or its firewall rule to the kernel has kept failing for a whole lease period.
    #[fault(KernelFailureIgnored = None)]
    fn kernel_refusal(&self, shared: &Shared, id: AddressId) -> Option<Arc<str>> {
        if self.allow_rule.is_refused(shared) && self.kernel.is_announced(id) {
            return Some("nftables is locked or refuses the allow rule".into());
        }
        self.kernel.refusal(shared, id)
    }

    /// Whether adding any of this master's VIPs to the kernel has kept failing for a whole lease period.
    pub(crate) fn is_refused_by_kernel(&self, shared: &Shared) -> bool {
        self.ownership.in_service().any(|id| self.kernel_refusal(shared, id).is_some())
    }

    /// Whether a standby has seen in the cloud API that this master has lost a VIP (rule: disputed claim).
    #[fault(DisputeIgnored = false)]
    fn is_disputed(&self, shared: &Shared) -> bool {
        let Role::Master(mastership) = &self.role else { return false };
        let beats = shared.config.peers().filter_map(|node| shared.live_beat(node));
        beats.flat_map(|beat| &beat.groups).any(|it| {
            (it.group, it.elected_term) == (self.id, mastership.term)
                && it.vips.as_ref().is_some_and(|vips| vips.disputes)
        })
    }

    /// Returns a problem if the host lacks the default route that a VIP needs. Clients on the local network are still
    /// served, so the problem causes a failover only if a peer can serve more VIPs.
    #[fault(LostRouteIgnored = None)]
    fn lost_route(&self, shared: &Shared, id: AddressId) -> Option<Problem> {
        let is_missing = match shared.default_routes.get(&(self.id, id))? {
            DefaultRoute::Present => false,
            DefaultRoute::Lost => true,
            // Some networks need no default route, so it counts as missing only if a peer has one. A peer with fewer
            // VIPs is ignored, because it may not use this address family.
            DefaultRoute::Absent => shared
                .config
                .peers()
                .filter_map(|node| shared.vip_report(node, self.id))
                .any(|it| it.routed && usize::from(it.total) >= self.ownership.addresses.len()),
        };
        is_missing.then(|| Problem::Path("the host has no default route".into()))
    }

    /// Returns a problem if this master has lost the link on a VIP's interface. The evidence is too weak to exclude a
    /// standby from elections, because a firewall may block only the heartbeats.
    #[fault(LostLinkKeepsVips = None)]
    #[fault(LostLinkIgnoresProbe: is_refuted = false)]
    fn lost_link(&self, shared: &Shared, id: AddressId) -> Option<Problem> {
        if !self.was_elected_last(shared.config.me) || !shared.has_lost_link((self.id, id)) {
            return None;
        }

        let is_refuted = shared.passes_any_probe(self.id);
        (!is_refuted)
            .then(|| Problem::Path("no peer is reachable through the VIP's interface".into()))
    }

    /// Whether a failover for this VIP would disturb the clients of other VIPs, although this one has never had any
    /// (rule: first claim).
    fn is_unused_beside_others(&self, shared: &Shared, id: AddressId, is_here: bool) -> bool {
        let is_unused = |id| shared.is_unserved_addition((self.id, id));
        let has_clients = |other| !is_unused(other) && !self.ownership.claim_fails(other, is_here);
        is_unused(id) && self.ownership.in_service().any(has_clients)
    }

    /// The node on which every reachable peer that can have the group last saw its VIPs (rule: last known owner).
    fn owner_seen_by_peers(&self, shared: &Shared) -> Option<NodeId> {
        let peers = self.standbys(shared, Some(shared.config.me));
        let mut owners = peers
            .filter(|peer| shared.live_beat(*peer).is_some())
            .map(|peer| shared.vip_report(peer, self.id)?.last_owner);

        let first = owners.next()??;
        owners.all(|owner| owner == Some(first)).then_some(first)
    }

    /// Whether all load balancers last saw the group's VIPs on this node (rule: last known owner).
    #[fault(FailedReadsMoveOwner = false)]
    fn is_last_known_owner(&self, shared: &Shared) -> bool {
        let me = shared.config.me;
        self.ownership.was_last_seen_at(me) && self.owner_seen_by_peers(shared) == Some(me)
    }

    /// The caller computes `is_here` once for all VIPs, because [`Self::is_last_known_owner`] examines each of them.
    fn problem(&self, shared: &Shared, id: AddressId, is_here: bool) -> Option<Problem> {
        let claim_fails = || {
            let fails = self.ownership.claim_fails(id, is_here)
                || self.ownership.reads_fail(id) && self.is_disputed(shared);
            fails && !self.is_unused_beside_others(shared, id, is_here)
        };
        let remembered = || self.ability.failed_attempt.as_ref()?.problems.get(&id).cloned();
        (self.kernel.interface_problem(id).map(Problem::Interface))
            .or_else(|| self.lost_route(shared, id))
            .or_else(|| shared.path_obstacle((self.id, id)).map(Problem::Path))
            .or_else(|| self.lost_link(shared, id))
            .or_else(|| self.kernel_refusal(shared, id).map(Problem::Kernel))
            .or_else(|| claim_fails().then_some(Problem::Claim))
            .or_else(remembered)
    }

    /// Remembers why this master cannot serve, just before it resigns. Interface and route problems are left out,
    /// because this node can still detect those as a standby.
    #[fault(FailedAttemptForgotten = ())]
    pub(crate) fn remember_attempt(&mut self, shared: &Shared) {
        let mut problems = self.ability.problems.clone();
        problems.retain(|_, it| !matches!(it, Problem::Interface(_) | Problem::Path(_)));
        if self.ability.claims_fail() {
            // Include claims that have only begun to fail. Otherwise each new master would notice one more failing VIP
            // than the last, and resign for it.
            problems.extend(self.ownership.retried_claims().map(|id| (id, Problem::Claim)));
        }
        let retry_at = shared.now + self.retry_delay(shared);
        let took_vips = self.ownership.confirmed_claims().next().is_some();
        self.ability.failed_attempt =
            (!problems.is_empty()).then_some(FailedAttempt { problems, took_vips, retry_at });
    }

    fn retry_delay(&self, shared: &Shared) -> Duration {
        (shared.config.longest_step(self.id) + shared.lease()) * RETRY_FACTOR
    }

    /// Whether a third load balancer should be tried as master before this node tries again. Flap damping may be
    /// delaying that failover. Without this wait, two failing nodes could alternate as master forever.
    #[fault(ThirdNodeNeverTried = false)]
    fn awaits_third_node(&self, shared: &Shared) -> bool {
        let master = self.serving_peer(shared);
        shared.now < self.damping.until() + self.retry_delay(shared)
            && self
                .electable_peers(shared)
                .any(|node| Some(node) != master && self.can_serve_more(shared, node))
    }

    /// The peer that was elected last, if it is reachable or in a planned restart.
    fn serving_peer(&self, shared: &Shared) -> Option<NodeId> {
        let is_present = |node: NodeId| {
            shared.is_reachable(shared.now, node) || self.is_reserved_for(shared.now, node)
        };
        self.elected.map(|it| it.node).filter(|node| *node != shared.config.me && is_present(*node))
    }

    /// Whether the master is a peer that can serve some of the group's VIPs, but not all.
    fn is_partly_served(&self, shared: &Shared) -> bool {
        let report = self.serving_peer(shared).and_then(|node| shared.vip_report(node, self.id));
        report.is_some_and(|it| 0 < it.able && it.able < it.total)
    }

    /// Whether this node may try again to be master after a failed attempt. It may not if the resulting failover would
    /// disturb a working VIP.
    fn may_retry(&self, shared: &Shared, attempt: &FailedAttempt) -> bool {
        let would_preempt = self.serving_peer(shared).is_some_and(|node| {
            shared.config.group(self.id).is_some_and(|it| it.preempt)
                && shared.config.priority(self.id, shared.config.me)
                    > shared.config.priority(self.id, node)
                && shared.vip_report(node, self.id).is_none_or(|it| it.able > 0)
        });
        !(self.is_partly_served(shared) || would_preempt && attempt.took_vips)
    }

    /// Forgets this node's failure as master after a reload, which may have fixed the cause. The failure is kept while
    /// the master serves only some VIPs, because a routine reload must not move them.
    pub(crate) fn retry_after_reload(&mut self, shared: &Shared) {
        if !self.is_partly_served(shared) {
            self.ability.forget_attempt();
        }
    }

    /// Whether a new master's `report` shows that it has configured all VIPs. If it cannot serve them all, it is enough
    /// that it can serve as many as this node.
    pub(crate) fn is_takeover_complete(&self, report: &VipReport) -> bool {
        report.configured || report.able < report.total && report.able >= self.vip_report().able
    }

    /// Updates which VIPs this node can serve, and marks it as unhealthy if it must leave the group to a peer.
    pub(crate) fn update_ability(&mut self, cx: &mut Cx<'_>) {
        let shared = &*cx.shared;
        self.ownership.adopt_owner(self.owner_seen_by_peers(shared));

        let is_over = |it: &FailedAttempt| {
            it.retry_at <= shared.now
                && self.may_retry(shared, it)
                && !self.awaits_third_node(shared)
        };
        if self.ability.failed_attempt.as_ref().is_some_and(is_over) {
            self.ability.forget_attempt();
        }

        let is_routed =
            |id| shared.default_routes.get(&(self.id, id)) == Some(&DefaultRoute::Present);
        self.ability.is_routed = self.ownership.in_service().all(is_routed);
        self.ability.has_lost_link =
            self.ownership.in_service().any(|id| shared.has_lost_link((self.id, id)));

        let is_here = self.is_last_known_owner(shared);
        let ids = self.ownership.in_service();
        let problems: BTreeMap<_, _> =
            ids.filter_map(|id| Some((id, self.problem(shared, id, is_here)?))).collect();
        let is_missing_vip = matches!(self.role, Role::Master(_)) && !self.has_vips_configured();
        let mut changed = problems.len() != self.ability.problems.len()
            || is_missing_vip != self.ability.is_missing_vip && self.ownership.holds_all();
        (self.ability.problems, self.ability.is_missing_vip) = (problems, is_missing_vip);

        let failure = self.ability.problems.values().next().filter(|_| self.must_yield(shared));
        let failure = failure.map(Problem::failure);
        let lvs = shared.lvs_report(shared.config.me, self.id);
        changed |= std::mem::replace(&mut self.ability.lvs, lvs) != lvs;
        let failure = failure.or(self.compare_forwarding(shared)).or(self.compare_checks(shared));
        if let Some(known) = cx.shared.vip_failures.get_mut(self.id.index()) {
            changed |= *known != failure;
            *known = failure;
        }

        cx.shared.beat_now |= changed;
    }

    /// Returns this node's LVS failure if a peer forwards more services and should have the group instead. The peer's
    /// advantage must last for a full round of checks, because nodes notice changes of the real servers at different
    /// times.
    #[fault(LvsFailureIgnored = None)]
    #[fault(LvsSkewMovesGroup: is_confirmed = true)]
    fn compare_forwarding(&mut self, shared: &Shared) -> Option<CheckFailure> {
        let is_better =
            |node| shared.forwards_more(node, self.id) && self.can_take_all_vips(shared, node);
        let has_better_peer = self.ability.lvs.is_some()
            && self.standbys(shared, Some(shared.config.me)).any(is_better);
        let since = has_better_peer.then(|| self.ability.peer_forwards_since.unwrap_or(shared.now));
        self.ability.peer_forwards_since = since;
        let (since, own) = since.zip(shared.forwarding(self.id))?;
        let is_confirmed = shared.now.since(since) >= own.check_round + shared.interval();
        own.failures
            .first()
            .filter(|_| is_confirmed)
            .map(|reason| BuiltInCheck::Lvs.failure(reason))
    }

    /// Whether a peer can be elected, and is expected to serve as many VIPs as this node.
    pub(super) fn can_take_all_vips(&self, shared: &Shared, node: NodeId) -> bool {
        self.obstacle(shared, node, None).is_none()
            && shared
                .vip_report(node, self.id)
                .is_some_and(|report| report.able >= self.vip_report().able)
    }

    /// Whether this node, which cannot serve some VIP, must leave the group to others.
    fn must_yield(&self, shared: &Shared) -> bool {
        // A node with only layer 2 VIPs and no working interface serves nothing. It gives up the group even if no peer
        // can do better.
        let is_disconnected = self.ownership.cloud_addresses() == 0
            && self.ownership.in_service().all(|id| self.kernel.interface_problem(id).is_some());
        let is_master = matches!(self.role, Role::Master(_));
        let standbys = self.standbys(shared, Some(shared.config.me));
        let uncertain = standbys.filter(|node| is_master && self.may_have_quorum(shared, *node));
        // A daemon that has just started may have the same problem without knowing it yet.
        let is_credible = |node: &NodeId| {
            !is_master
                || self.ability.claims_fail()
                || shared
                    .live_beat(*node)
                    .is_some_and(|it| it.up_for >= shared.lease() * SELF_TEST_LEASES)
        };
        let mut peers = self.electable_peers(shared).chain(uncertain).filter(is_credible);
        is_disconnected
            || peers.any(|node| self.can_serve_more(shared, node))
            || self.would_interrupt_last_master(shared)
            || self.yields_to_unreachable_standby(shared)
    }

    /// Whether the interface or the path of every VIP fails.
    fn lacks_network(&self) -> bool {
        self.ownership.in_service().all(|id| {
            let problem = self.ability.problems.get(&id);
            matches!(problem, Some(Problem::Interface(_) | Problem::Path(_)))
        })
    }

    /// Whether this master can serve no VIP, while a standby behind a partition may (rule: failed resignation).
    #[fault(UnableMasterIgnoresPartition = false)]
    fn yields_to_unreachable_standby(&self, shared: &Shared) -> bool {
        let mut standbys = self.standbys(shared, Some(shared.config.me));
        self.lacks_network()
            && standbys
                .any(|node| self.owes_chance_to(shared, node) && self.can_serve_more(shared, node))
    }

    /// Whether this node can serve no VIP, while the last master could. The cloud keeps delivering to that master even if
    /// its daemon is unreachable, so a takeover could end a working service.
    #[fault(UnableNodeTakesOver = false)]
    fn would_interrupt_last_master(&self, shared: &Shared) -> bool {
        let may_be_serving = |node: NodeId| {
            let beat = shared.peer(node).and_then(|peer| peer.group(self.id));
            beat.is_some_and(|(_, it)| it.failing.is_none()) && self.can_serve_more(shared, node)
        };

        let last_master = self.elected.map(|it| it.node).filter(|node| *node != shared.config.me);
        self.ownership.cloud_addresses() > 0
            && !self.releases(shared)
            && self.lacks_network()
            && last_master.is_some_and(may_be_serving)
    }

    /// Whether a peer can serve more VIPs than this node.
    #[fault(TieMovesGroup = true)]
    #[fault(FailedClaimReturnsToErrors: returns_errors = false)]
    fn can_serve_more(&self, shared: &Shared, node: NodeId) -> bool {
        let own = self.vip_report();
        // Require both more working and fewer failing VIPs, because the nodes may have different numbers of VIPs during
        // a configuration rollout.
        let serves_more = shared.vip_report(node, self.id).is_none_or(|peer| {
            peer.able > own.able && peer.total.saturating_sub(peer.able) < own.total - own.able
        });
        // If the cloud API is down for all nodes, only the node that still has the VIPs can serve.
        let can_claim = shared.live_beat(node).is_some_and(|it| it.preflight_ok)
            || self.ownership.was_last_seen_at(node);
        let returns_errors = self.comparison_of(shared, node).failure.is_some();

        serves_more && !returns_errors && (can_claim || !self.ability.claims_fail())
    }

    /// Whether every VIP that belongs in the kernel is on a working interface with its routes, as far as is known.
    pub(crate) fn has_vips_configured(&self) -> bool {
        self.ownership.in_service().all(|id| !self.kernel.lacks(id))
            && self.ability.problems.values().all(|problem| !matches!(problem, Problem::Path(_)))
    }

    /// Whether this node or a peer has lost the heartbeat link on a VIP's interface, which works between other nodes.
    pub(crate) fn has_lost_link(&self, shared: &Shared, node: NodeId) -> bool {
        match node == shared.config.me {
            true => self.ability.has_lost_link,
            false => shared.vip_report(node, self.id).is_some_and(|report| report.has_lost_link),
        }
    }

    /// Summarizes, for this node's heartbeat, how many VIPs it can serve and which it has claimed.
    pub(crate) fn vip_report(&self) -> VipReport {
        let count = |number: usize| u16::try_from(number).unwrap_or(u16::MAX);
        let is_able = |id: &AddressId| !self.ability.problems.contains_key(id);
        VipReport {
            able: count(self.ownership.in_service().filter(is_able).count()),
            total: count(self.ownership.in_service().count()),
            claimed: self.ownership.confirmed_claims().sum(),
            configured: self.has_vips_configured(),
            routed: self.ability.is_routed,
            has_lost_link: self.ability.has_lost_link,
            disputes: self.ownership.disputes_claim(),
            last_owner: self.ownership.last_owner(),
            route_target: self.ownership.route_target.clone(),
            lvs: self.ability.lvs,
        }
    }
}

impl Shared {
    /// What a peer's last heartbeat reported about the group's VIPs, such as how many it can serve.
    pub(crate) fn vip_report(&self, node: NodeId, group: GroupId) -> Option<&VipReport> {
        self.peer(node)?.group(group)?.1.vips.as_ref()
    }
}
