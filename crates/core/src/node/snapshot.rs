//! Builds a node's status snapshot on request.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::peer::Peer;
use crate::cluster::shared::Shared;
use crate::election::group::{Group, Role};
use crate::node::Node;
use crate::protocol::alarm::AlarmName;
use crate::protocol::arbiter::WriteBudget;
use crate::protocol::config::{GroupConfig, OnIsolation};
use crate::protocol::event::OwnershipName;
use crate::protocol::message::GroupBeat;
use crate::protocol::status::{
    AddressStatus, GroupStatus, LvsSyncProgress, PeerStatus, Preemption, Status,
};
use crate::protocol::types::{Holder, NodeId, Standing, Timestamp};
use crate::protocol::verdict::{Finding, Level, Obstacle, Risk, Verdict};

/// How long after an election the cloud API may still show the former master as the owner.
const HANDOVER_READ_PERIOD: Duration = Duration::from_secs(15);

impl Node {
    /// A snapshot of the node's state at `now`.
    #[must_use]
    pub fn status(&self, now: Timestamp) -> Status {
        let shared = &self.shared;
        let now = now.max(shared.now);
        let verdict = self.verdicts(now);

        Status {
            at: now,
            timing: shared.config.timing,
            slowest_standby: shared.config.slowest_standby(),
            standing: shared.standing,
            standing_reason: self.standing_reason(now).map(Into::into),
            muted: shared.voting_delay_until.left(now),
            digest: shared.digest().known().unwrap_or(shared.config.shared),
            reference: shared.consistency.reference(),
            consistent: shared.verified_consistency(shared.config.me),
            changed: shared.changed_side(shared.config.me),
            drift_advice: self.drift_advice(shared.config.me).map(Into::into),
            drift_since: self.drift_since,
            warnings: self.warnings(),
            has_worse_certificate: shared
                .other_balancers()
                .any(|peer| shared.certificate_worse_on(shared.config.me, peer).is_some()),
            groups: self.groups.iter().map(|group| group_status(self, group, now)).collect(),
            peers: shared
                .config
                .peers()
                .filter_map(|node| {
                    let one_way = self.one_way(node).map(|it| it.message().into());
                    Some(PeerStatus {
                        one_way,
                        drift_advice: self.drift_advice(node).map(Into::into),
                        own_failure: self.failure_only_on(node, shared.config.me).map(Into::into),
                        ..peer_status(shared, node, shared.peer(node)?, now)
                    })
                })
                .collect(),
            checks: shared.checks.iter().map(|check| (check.state, check.since)).collect(),
            arbiter_write_budget: WriteBudget::of(&shared.config),
            failing: self
                .groups
                .iter()
                .find_map(|group| Some(shared.fatal_failure(group.id)?.description)),
            preflight_problems: shared
                .preflight
                .iter()
                .cloned()
                .chain(shared.arbiter_problem_message())
                .collect(),
            alarms: shared
                .alarms
                .iter()
                .map(|(name, (since, message))| (*name, *since, message.clone()))
                .collect(),
            explained: shared
                .alarms
                .keys()
                .copied()
                .filter(|name| self.is_explained(*name, &verdict))
                .collect(),
            last_failover: shared.last_failover.clone(),
            verdict,
            followed: self.lvs_sync_progress(now),
            delivered: self.lvs_delivery(),
            loan: self.borrowing.as_ref().map(|borrowing| borrowing.state.clone()),
            drill: shared.drill.map(|(drill, _)| drill),
            pending: self.pending(),
            settled_voters: shared.members.settled_voters().cloned(),
        }
    }

    /// How many of a master's LVS connections have been synchronized to this node. If the groups have different
    /// masters, reports the largest backlog.
    pub(super) fn lvs_sync_progress(&self, now: Timestamp) -> Option<LvsSyncProgress> {
        let me = self.shared.config.me;
        let masters =
            self.groups.iter().filter(|group| self.shared.config.priority(group.id, me).is_some());
        let masters = masters
            .filter_map(|group| group.current_master(&self.shared, now))
            .filter(|master| *master != me);
        let followed = masters.filter_map(|master| self.shared.lvs_sync_progress(me, master));
        followed.max_by_key(|it| it.of.saturating_sub(it.known))
    }

    /// How many of this node's LVS connections the other director knows, if this node is their master.
    fn lvs_delivery(&self) -> Option<LvsSyncProgress> {
        let shared = &self.shared;
        let serves = |group: &Group| {
            matches!(group.role, Role::Master(_)) && shared.forwarding(group.id).is_some()
        };

        let progress =
            shared.config.peers().find_map(|peer| shared.lvs_sync_progress(peer, shared.config.me));
        progress.filter(|_| self.groups.iter().any(serves))
    }

    /// Whether the alarm `name` only repeats a problem that the groups' health statuses (`verdicts`) already report.
    fn is_explained(&self, name: AlarmName, verdicts: &[Verdict]) -> bool {
        // A witness does not know what keeps the load balancers from bootstrapping a new cluster.
        let knows_blocker = self.shared.members.agreed || !self.shared.is_witness();
        let differing_node = if let AlarmName::ConfigDrift(node) = name {
            Some(node)
        } else {
            let has_repair_failed = self.shared.consistency.pull_failure().is_some();
            (name == AlarmName::Quarantined && !has_repair_failed).then_some(self.shared.config.me)
        };
        let repeats_action = differing_node
            .is_some_and(|node| verdicts.iter().any(|verdict| advises_on_drift(verdict, node)));

        matches!(name, AlarmName::NotServing(_) | AlarmName::NoStandby(..))
            || repeats_action
            || knows_blocker && matches!(name, AlarmName::NoCandidate(_))
            || name == AlarmName::RedundancyLost
                && self.shared.arbiter_problem_message().is_none()
                && verdicts.iter().any(|it| it.finding.level() != Level::Ok)
    }
}

/// Whether the verdict has the remedy for any difference in the configuration of `node`.
fn advises_on_drift(verdict: &Verdict, node: NodeId) -> bool {
    let quarantine = Some(Obstacle::Standing(Standing::Quarantined));
    let is_quarantined =
        verdict.able.iter().any(|standby| standby.node == node && standby.obstacle == quarantine);

    matches!(verdict.finding, Finding::Ok { next, .. } if next == node)
        || is_quarantined
            && matches!(verdict.finding, Finding::AtRisk { risk: Risk::NoStandby, .. })
}

fn group_status(node: &Node, group: &Group, now: Timestamp) -> GroupStatus {
    let shared = &node.shared;
    let lease_left = group.lease_left(shared, now);
    let me = shared.config.me;
    let config = shared.config.group(group.id);

    GroupStatus {
        group: group.id,
        role: match (&group.role, lease_left.is_zero()) {
            // The lease has expired, so report this node as a former master, although the stored role changes only when
            // the state machine next runs.
            (Role::Master(_), true) => crate::protocol::event::RoleName::Holding,
            (Role::None | Role::Backup | Role::Master(_) | Role::Holding(_), _) => {
                group.role_name()
            }
        },
        term: group.term(),
        master: group.current_master(shared, now),
        probe: shared.shown_probe(group.id),
        lease_left,
        priority: shared.config.priority(group.id, me),
        effective_priority: shared.effective_priority(group.id),
        quorum: shared.has_quorum(now),
        arbiter: group.arbiter_status(shared, now),
        held: group.active_reservation(now).map(|held| (held.node, held.until.left(now))),
        on_isolation: match group.releases(shared) {
            true => OnIsolation::Release,
            false => OnIsolation::Hold,
        },
        propagation_delay: match config.is_some_and(GroupConfig::is_moved_by_cloud) {
            true => shared.config.propagation_delay,
            false => Duration::ZERO,
        },
        seamless: config.is_some_and(|config| config.seamless),
        bridge: group.bridge_view(shared, now),
        addresses: addresses(group, shared, now),
        is_master_weakened: group
            .current_master(shared, now)
            .is_some_and(|master| shared.is_weakened(group.id, master)),
        preemption: preemption(group, shared, now),
        supply: node.supply_view(group, now),
    }
}

fn preemption(group: &Group, shared: &Shared, now: Timestamp) -> Option<Preemption> {
    let config = &shared.config;
    let delay = config.group(group.id).filter(|it| it.preempt)?.preempt_delay;
    let pause = Duration::from_secs(group.comparison.pause_left(now).as_secs());
    let delay = delay + pause;
    let Some(master) = group.current_master(shared, now) else {
        return Some(Preemption { by: Vec::new(), delay });
    };

    let configured = |node| config.priority(group.id, node);
    let effective = match master == config.me {
        true => shared.effective_priority(group.id),
        false => group.peer_rank(shared, master).map(|rank| rank.priority),
    };
    let to_beat = effective.or(configured(master));

    let standing = |node| match node == config.me {
        true => Some(shared.standing),
        false => shared.live_beat(node).map(|beat| beat.standing),
    };
    let mut by: Vec<NodeId> = config
        .members()
        .filter(|node| *node != master && configured(*node) > to_beat)
        .filter(|node| standing(*node).is_some_and(|it| it != Standing::Maintenance))
        .collect();
    by.sort_by_key(|node| Reverse(configured(*node)));

    Some(Preemption { by, delay })
}

fn addresses(group: &Group, shared: &Shared, now: Timestamp) -> Vec<AddressStatus> {
    let holds = |node: &NodeId| *node != shared.config.me && group.reports_ownership(shared, *node);
    let master = group.elected.map(|it| it.node).filter(holds);
    // Where this node has not read an address's new owner, use the peer that reports owning it. Prefer the current
    // master, because a former master's report may be outdated.
    let reported_owner = master.or_else(|| shared.config.peers().find(holds)).map(Holder::Node);
    let settled_at = group.moves.back().map(|at| *at + HANDOVER_READ_PERIOD);

    let statuses = group.ownership.addresses.iter().map(|(&id, address)| {
        let (ownership, holder) = address.known.name();
        let owned = ownership == OwnershipName::Owned;
        // A cloud API read during a move may still show this node as the owner. Ignore that read if the new master
        // reports owning the address.
        let superseded = owned && master.is_some() && address.verified_at < settled_at;
        AddressStatus {
            address: id,
            ip: address.ip,
            ownership: if superseded { OwnershipName::NotOwned } else { ownership },
            holder: match owned && !superseded {
                true => Some(Holder::Node(shared.config.me)),
                false => holder.or_else(|| reported_owner.clone()),
            },
            // A cloud API read is outdated if it precedes this node's last call to move the address.
            verified_ago: address
                .verified_at
                .filter(|at| *at >= address.changed_at && !superseded)
                .map(|at| now.since(at)),
            kernel: group.kernel.has(id),
        }
    });
    statuses.collect()
}

fn peer_status(shared: &Shared, node: NodeId, peer: &Peer, now: Timestamp) -> PeerStatus {
    let timeout: Duration = shared.lease();
    let up = peer.is_reachable(now, timeout);
    let beat = peer.beat.as_ref().filter(|_| up).map(|(beat, _, _)| beat);

    PeerStatus {
        node,
        boot: peer.boot,
        standing: beat.map(|beat| beat.standing),
        digest: beat.and_then(|beat| beat.digest.known()),
        consistent: shared.verified_consistency(node),
        changed: shared.changed_side(node),
        drift_advice: None,
        unequal_inputs: match shared.config.is_balancer(node) && !shared.is_witness() {
            true => shared.unequal_inputs(node, shared.config.me),
            false => Vec::new(),
        },
        own_failure: None,
        drift_since: peer.drift_since,
        failing: beat.and_then(|beat| beat.groups.iter().find_map(failing_check)),
        is_weakened: beat.is_some_and(|beat| {
            let mut groups = beat.groups.iter();
            groups.any(|group| group.failing_weight > 0 || shared.is_weakened(group.group, node))
        }),
        host_facts: beat.map(|beat| beat.host_facts.clone()).unwrap_or_default(),
        preflight_ok: beat.map(|beat| beat.preflight_ok),
        preflight_reason: beat.and_then(|beat| beat.preflight_reason.clone()),
        alarms: beat.map(|beat| beat.alarms.clone()).unwrap_or_default(),
        up,
        is_heard: shared.live_beat(node).is_some(),
        one_way: None,
        links: peer
            .links
            .iter()
            .map(|link| {
                let ago = link.last_seen_at.map(|at| now.since(at));
                (up && ago.is_some_and(|ago| ago <= timeout), ago)
            })
            .collect(),
    }
}

/// A peer's failing fatal check, or else a comparative check that is not passing there.
fn failing_check(group: &GroupBeat) -> Option<Arc<str>> {
    let comparative = group.comparison.checks.iter().find(|check| !check.is_passing);
    let fatal = group.failing.as_ref().map(|failure| &failure.description);
    let described = fatal.or(group.comparison.failure.as_ref());
    described.or(comparative.map(|check| &check.name)).cloned()
}
