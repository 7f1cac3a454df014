//! The operator's interventions when a cluster cannot recover automatically: a manual bootstrap if it cannot form or
//! has permanently lost its quorum, and a manual override of quarantine (`vipward admit`) if no node is eligible to
//! become master.

use vipward_core::{Input, Standing};

use crate::clock::{Nanos, SEC};
use crate::world::World;

/// When each condition that needs an intervention began.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Operator {
    /// Since when there has been no master, and no surviving machine whose stored voter list can reach a quorum.
    lost: Option<Nanos>,
    /// Since when the arbiter's record has contained a voter list that no current voter uses.
    obsolete_record: Option<Nanos>,
    /// Since when no node has been electable because none has the reference configuration.
    no_eligible_node: Option<Nanos>,
    /// Since when a node has been unable to join, because its peers or the arbiter do not confirm the voter list.
    unconfirmed: Option<Nanos>,
    /// Since when a removed machine has been sending heartbeats to a node that waits to join.
    contested: Option<Nanos>,
    /// Since when a node has stayed on probation because it remembers failing to take a VIP.
    remembered: Option<Nanos>,
}

/// Whether a condition has held for longer than `time_limit`. If so, the timer restarts.
fn has_persisted(
    since: &mut Option<Nanos>,
    is_present: bool,
    now: Nanos,
    time_limit: Nanos,
) -> bool {
    let began = if is_present { *since.get_or_insert(now) } else { now };
    let long = now > began + time_limit;
    *since = if long { Some(now) } else { since.filter(|_| is_present) };
    long
}

impl World {
    /// Lets the simulated operator fix what the cluster cannot fix automatically. Runs once per heartbeat interval.
    ///
    /// EXEMPTION: I3. The cluster may need manual intervention to converge. The simulated operator runs `bootstrap` in
    /// four cases: the cluster cannot form; it has permanently lost its quorum; a node cannot confirm the membership;
    /// or a reload's error message recommends the command. If a removed machine keeps a node from joining, the operator
    /// stops that machine. The operator also deletes obsolete arbiter records, and runs `admit` if only quarantined
    /// nodes are left. With `preempt`, a failed takeover can leave a node on probation, and the operator then reloads
    /// that node (rule: failed attempt). Reason: In these cases, vipward waits for an operator by design.
    pub(crate) fn run_operator(&mut self) {
        let (now, time_limit) = (self.now, 10 * self.plan.longest_lease);
        let serves = (0..self.plan.groups()).any(|group| self.master_of(group).is_some());
        let lost = (!serves || self.members.is_deadlocked)
            && (self.has_no_cluster() || !self.stuck().is_empty());
        if has_persisted(&mut self.operator.lost, lost, now, time_limit) {
            self.bootstrap();
        }
        let obsolete_record = self.is_healed() && self.is_record_obsolete();
        if has_persisted(&mut self.operator.obsolete_record, obsolete_record, now, 2 * time_limit) {
            self.delete_records();
        }
        let removed: Vec<usize> = (0..self.plan.voters())
            .filter(|node| self.is_healed() && self.contests_a_join(*node))
            .collect();
        if has_persisted(&mut self.operator.contested, !removed.is_empty(), now, time_limit / 2) {
            removed.into_iter().for_each(|node| self.terminate(node));
        }
        let waiting =
            self.members.listed().find(|node| self.is_healed() && self.cannot_join(*node));
        if has_persisted(&mut self.operator.unconfirmed, waiting.is_some(), now, time_limit)
            && let Some(node) = waiting
        {
            // Switch off the removed machines and bootstrap manually, as `status` advises.
            self.retire_others();
            self.ask(node, |id| Input::Bootstrap { id });
        }
        self.reload_after_failed_attempt();
        let no_eligible_node = self.is_healed() && self.lacks_eligible_node();
        if has_persisted(&mut self.operator.no_eligible_node, no_eligible_node, now, time_limit) {
            self.balancers_with_quorum().into_iter().for_each(|node| self.ask_admit(node, node));
        }
    }

    /// Reloads a node that still reports an earlier failure to take a VIP, as `status` advises. With `preempt`, the
    /// node could otherwise stay on probation (rule: failed attempt).
    fn reload_after_failed_attempt(&mut self) {
        let preempts = self.plan.configs[0].groups.iter().any(|group| group.preempt);
        let waits = |node: &usize| {
            self.observer.standing(*node) == Standing::Probation && self.remembers_failure(*node)
        };
        let node = self.members.listed().filter(|_| preempts && self.is_healed()).find(waits);
        let time_limit = 60 * SEC;
        if has_persisted(&mut self.operator.remembered, node.is_some(), self.now, time_limit)
            && let Some(node) = node
        {
            let host = &self.hosts[node];
            self.local(node, host.incarnation, Input::Reload(host.config.clone()));
        }
    }

    /// Whether the machine `removed` is still running and keeps a new node from joining, so that `status` asks for it
    /// to be stopped.
    fn contests_a_join(&self, removed: usize) -> bool {
        let lists = |a: usize, b: usize| self.hosts[a].config.is_member(Self::id(b));
        let waits = |node: usize| {
            self.core(node).is_some()
                && self.hosts[node].disk.as_ref().is_none_or(|it| it.membership.is_none())
        };
        !self.members.is_listed(removed)
            && self.core(removed).is_some()
            && (0..self.plan.voters())
                .any(|node| waits(node) && lists(removed, node) && !lists(node, removed))
    }

    /// Whether a node with the newest configuration and no stored membership cannot join automatically, because too few
    /// peers confirm the membership or the arbiter is unreachable.
    fn cannot_join(&self, node: usize) -> bool {
        let config = self.last_config();
        let stored = |node: usize| self.hosts[node].disk.as_ref()?.membership.as_ref();
        if stored(node).is_some()
            || !self.members.all_have_newest_file()
            || !self.has_majority(&config, node)
            || self.core(node).is_none()
        {
            return false;
        }
        let confirms = |peer: &usize| {
            self.is_answered(node, *peer)
                && stored(*peer).is_some_and(|it| it.voters == config.voters())
        };
        let reports = self.members.listed().filter(confirms).count();
        reports > 0
            && match self.plan.storage {
                Some(_) => !self.can_use_storage(node),
                None => self
                    .members
                    .listed()
                    .filter(confirms)
                    .filter_map(stored)
                    .flat_map(|it| it.lists())
                    .any(|list| {
                        let is_in = |peer: &usize| {
                            list.iter().any(|it| {
                                it == (&config.nodes[*peer].name, &config.nodes[*peer].at)
                            })
                        };
                        2 * self.members.listed().filter(confirms).filter(is_in).count()
                            <= list.iter().count()
                    }),
            }
    }

    /// Whether no node in the newest voter list has a stored membership. Nodes that are permanently partitioned or
    /// unreachable do not count, because no peer can join through them.
    pub(crate) fn has_no_cluster(&self) -> bool {
        let has_list = |node: usize| {
            let disk = self.hosts[node].disk.as_ref();
            disk.is_some_and(|disk| disk.membership.is_some())
        };
        let config = self.last_config();
        let counts = |node: usize| {
            let tells = || self.has_majority(&config, node) && self.can_be_asked(&config, node);
            self.is_provisioned(node) && (!self.is_healed() || tells())
        };
        !self.members.listed().any(|node| counts(node) && has_list(node))
    }

    /// Runs `vipward bootstrap` on one load balancer.
    ///
    /// EXEMPTION: I1. The simulated operator always stops removed machines before running `bootstrap` and before
    /// deleting arbiter records. Reason: Bootstrapping and deleting records both override the protection against split
    /// brain, so the manual tells operators to stop removed machines first.
    fn bootstrap(&mut self) {
        if self.has_no_cluster() && self.observer.used.iter().any(|term| *term > 0) {
            self.observer.terms_preserved = false; // No remaining node knows the earlier terms.
        }
        let node = if self.plan.changes_voters {
            // No machine may remain that could bootstrap or become master with an earlier voter list.
            self.retire_others();
            self.forget_records();
            self.prepare_bootstrap()
        } else {
            let runs = |node: &usize| self.hosts[*node].process.is_some();
            let able: Vec<usize> = self.balancers_with_quorum().into_iter().filter(runs).collect();
            (!able.is_empty()).then(|| self.rng.pick(&able))
        };
        if let Some(node) = node {
            self.ask(node, |id| Input::Bootstrap { id });
        }
    }

    /// Resets the arbiter as the manual describes: terminates the removed machines, stops both daemons, and deletes the
    /// arbiter's records.
    fn delete_records(&mut self) {
        self.trace.line(self.now, usize::MAX, || "THE RECORDS ARE DELETED".into());
        for node in 0..self.plan.voters() {
            if self.members.is_listed(node) {
                self.crash(node, false);
            } else if self.plan.changes_voters {
                self.terminate(node);
            }
        }
        self.forget_records();
    }

    /// The load balancers that reach a quorum.
    fn balancers_with_quorum(&self) -> Vec<usize> {
        let config = self.last_config();
        let able =
            |node: &usize| config.is_balancer(Self::id(*node)) && self.has_majority(&config, *node);
        (0..self.plan.voters()).filter(able).collect()
    }

    /// Whether the nodes with the reference configuration have failed permanently, leaving only quarantined or joining
    /// candidates.
    fn lacks_eligible_node(&self) -> bool {
        if self.plan.permanent_faults.is_empty()
            || !self.plan.consistency.as_ref().is_some_and(|it| it.equal_end)
        {
            return false;
        }
        let config = self.last_config();
        (0..self.plan.groups()).any(|group| {
            let able = self.candidates(&config, group).into_iter();
            let standings: Vec<Standing> = able.map(|node| self.observer.standing(node)).collect();
            standings.iter().all(|it| matches!(it, Standing::Joining | Standing::Quarantined))
                && standings.contains(&Standing::Quarantined)
        })
    }
}
