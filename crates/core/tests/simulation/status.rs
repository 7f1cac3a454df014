//! Checks that the status tells the truth (part of invariant I10): no false `OK`, no false `DOWN`, and no false "can take
//! over". Nodes are allowed a limited time to learn of a change.

use vipward_core::{Finding, Standing, Verdict};

use crate::availability::FATAL;
use crate::clock::{Nanos, SEC};
use crate::cloud::Owner;
use crate::observer::{letter, nanos};
use crate::world::World;

impl World {
    /// Checks that no node wrongly reports `OK` for a group whose clients are not being served.
    ///
    /// EXEMPTION: I10. After a node or the master fails, recovers or has its firewall locked, this check pauses for two
    /// leases and two heartbeat intervals, plus the simulated delays. If the master has lost a VIP, `OK` counts as an
    /// error only while the master's cloud API calls succeed. A false `DOWN` or "can take over" counts only if it lasts.
    /// Reason: A node can report only what it can observe.
    pub(crate) fn check_status(&mut self) {
        self.check_failed_self_tests();
        self.note_visible_service();

        let unserved: Vec<usize> =
            (0..self.plan.groups()).filter(|group| self.server(*group).is_none()).collect();
        if unserved.is_empty() {
            return;
        }
        let wrong = (0..self.plan.voters()).find_map(|node| {
            let (core, now) = self.core(node).filter(|_| self.is_state_known(node))?;
            core.status(now).verdict.into_iter().find_map(|verdict| {
                let Finding::Ok { holder, .. } = verdict.finding else { return None };
                let (group, holder) = (verdict.group.index(), holder.index());
                let is_wrong =
                    self.fails_locally(holder, group) || self.has_lost_vip(holder, group);
                (is_wrong && unserved.contains(&group) && self.is_state_known(holder))
                    .then_some((node, group, holder))
            })
        });
        if let Some((node, group, holder)) = wrong {
            self.trace_status();
            self.observer.violate("I10", || {
                let (node, holder) = (letter(node), letter(holder));
                format!("status on {node} is OK, but {holder} does not serve group {group}")
            });
        }
    }

    /// Checks that no false `DOWN` and no false "can take over" outlasts the time that any recovery may take.
    pub(crate) fn check_lasting_claims(&mut self) {
        let Some(claim) = self.false_claim() else { return };

        let mut fork = self.clone();
        fork.run_periodic_self_tests();
        while fork.now < self.now + self.availability_bound() && fork.observer.violation.is_none() {
            fork.run_for(self.plan.longest_lease);
            if fork.false_claim().is_none() {
                return;
            }
        }
        fork.trace_status();
        fork.observer.violate("I10", || claim);
        self.adopt_violation(fork);
    }

    fn false_claim(&self) -> Option<String> {
        (0..self.plan.voters()).find_map(|node| {
            let (core, now) = self.core(node)?;
            let mut verdicts = core.status(now).verdict.into_iter();
            let Verdict { group, finding, sentence, .. } =
                verdicts.find(|verdict| self.is_false(node, verdict))?;
            let (node, level) = (letter(node), finding.level().title());
            Some(format!("status of group {} on {node} is false: {level}: {sentence}", group.0))
        })
    }

    fn is_false(&self, node: usize, verdict: &Verdict) -> bool {
        let group = verdict.group.index();
        match verdict.finding {
            Finding::Down(_) => self.has_evidence_of_service(node, group),
            Finding::Ok { holder, next, .. } => {
                let next = next.index();
                self.hosts[next].failing_checks[FATAL]
                    || self.observer.standing(next) == Standing::Maintenance
                    || !self.has_quorum_without(next, group, Some(holder.index()))
                        && !self.elects_without(holder.index(), group)
            }
            Finding::AtRisk { .. } | Finding::CutOff { .. } | Finding::Refused { .. } => false,
        }
    }

    /// Whether the group gets a new master in a copy of the world in which `holder` dies. A quorum can work although
    /// I10 does not guarantee it, for example through a one-way firewall.
    fn elects_without(&self, holder: usize, group: usize) -> bool {
        let mut fork = self.clone();
        fork.crash(holder, true);

        let deadline = self.now + self.availability_bound();
        let has_successor =
            |world: &Self| world.master_of(group).is_some_and(|node| node != holder);
        while fork.now < deadline && fork.observer.violation.is_none() && !has_successor(&fork) {
            fork.run_for(self.plan.longest_lease);
        }
        has_successor(&fork) && fork.observer.violation.is_none()
    }

    /// Whether a master serves the group and can verify that, and `node` reaches that master or one of its voters.
    ///
    /// EXEMPTION: I10. A node may report `DOWN` if it reaches the master only through nodes that have not joined.
    /// Reason: They grant no lease, so their replies do not show that the master is alive.
    fn has_evidence_of_service(&self, node: usize, group: usize) -> bool {
        let master = self.server(group).filter(|server| self.master_of(group) == Some(*server));
        master.is_some_and(|master| {
            let has_joined = |voter: usize| {
                self.hosts[voter].disk.as_ref().is_some_and(|disk| disk.membership.is_some())
            };
            let relays = |voter| {
                (voter == master || has_joined(voter))
                    && self.connects(node, voter)
                    && self.connects(voter, master)
            };
            self.can_take_vips(master, group)
                && self.hosts[node].config.is_member(Self::id(master))
                && (0..self.plan.voters()).any(relays)
        })
    }

    /// How long a change on a machine may take to reach its own daemon and then its peers.
    pub(crate) fn propagation_bound(&self) -> Nanos {
        let mix = &self.plan.mix;
        2 * self.plan.longest_lease + 2 * self.plan.heartbeat + mix.slow_most + mix.kernel_delay
    }

    /// Whether every node has had enough time to learn of the last change on machine `node`.
    pub(crate) fn is_state_known(&self, node: usize) -> bool {
        self.now > self.hosts[node].changed_at + self.propagation_bound()
    }

    fn fails_locally(&self, node: usize, group: usize) -> bool {
        let host = &self.hosts[node];
        let is_blocked = host.refuses_allow_rules
            || host.no_carrier[..self.plan.addresses(group)].contains(&true);
        !host.up
            || host.failing_checks[FATAL] && !self.may_be_bridged(node, group)
            || !self.has_all_in_kernel(node, group)
            || is_blocked && self.plan.is_announced(group)
    }

    /// Whether `node` lost a VIP so long ago that its cloud API reads must have shown the loss.
    fn has_lost_vip(&self, node: usize, group: usize) -> bool {
        let host = &self.hosts[node];
        let bound = self.detection_bound() + self.propagation_bound();
        let addresses = &self.cloud.addresses(group)[..self.plan.addresses(group)];
        !self.plan.is_announced(group)
            && addresses.iter().any(|address| {
                let since = address.changed_at().max(host.changed_at).max(host.call_failed_at);
                address.owner() != Some(Owner::Node(node)) && self.now > since + bound
            })
    }

    /// How long a master may take to detect that it has lost a VIP. It distrusts cloud API reads for a while after
    /// claiming the VIP. It then needs one read to see the loss, and a second to confirm it.
    pub(crate) fn detection_bound(&self) -> Nanos {
        let config = &self.plan.configs[0];
        let reads = nanos(config.timing.reconcile_interval) + 2 * nanos(config.call_timeout);
        (17 * SEC + reads) * 1_000 / 955
    }
}
