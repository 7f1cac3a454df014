//! Predicts the outcome of each possible failure, for `vipward explain`.

use std::sync::Arc;
use std::time::Duration;

use crate::addresses::ownership::claim::FAILURES_BEFORE_HANDOVER;
use crate::election::candidate_order::DAMPED_TIMEOUT_FACTOR;
use crate::election::group::Group;
use crate::election::lifecycle::find;
use crate::node::Node;
use crate::protocol::check_failure::BuiltInCheck;
use crate::protocol::config::CheckEffect;
use crate::protocol::types::{CheckId, GroupId, NodeId, Timestamp};
use crate::protocol::verdict::{
    Candidate, Explanation, Failure, FailureCase, Prediction, StandbyReadiness,
};

impl Node {
    /// Predicts the outcome of each failure for a group; `None` if the group does not exist.
    #[must_use]
    pub fn explain(&self, group: GroupId, now: Timestamp) -> Option<Explanation> {
        let group = find(&self.groups, group)?;
        let now = now.max(self.shared.now);
        let verdict = self.verdict_on(group, now);
        let master = self.master(group, now);
        let able = &verdict.able;
        Some(Explanation {
            group: group.id,
            sentence: Arc::clone(&verdict.sentence),
            cases: master.map_or_else(Vec::new, |master| self.cases(group, master)),
            candidates: self.candidates(group, master, able),
            back: self.describe_failback(group).into(),
        })
    }

    fn cases(&self, group: &Group, master: NodeId) -> Vec<FailureCase> {
        let shared = &self.shared;
        let name = shared.config.name(master);
        let mut cases = Vec::new();
        let mut add = |failure, fails, (outcome, then)| {
            cases.push(FailureCase { failure, outcome, fails, then })
        };

        add(Failure::Node(master), name.to_owned(), self.after_master(group, master));
        for voter in shared.config.members().filter(|node| *node != master) {
            add(
                Failure::Node(voter),
                shared.config.name(voter).to_owned(),
                self.after_voter(group, master, voter),
            );
        }
        if shared.config.arbiter.is_some() {
            add(
                Failure::Arbiter,
                "the arbiter's storage".into(),
                self.after_arbiter(group, master),
            );
        }

        if group.ownership.cloud_addresses() > 0 {
            let when = format!(
                "it keeps the VIPs; if it has to claim them again and fails {FAILURES_BEFORE_HANDOVER} times"
            );
            let then = match self.are_calls_failing(group, master) {
                true => (Prediction::AlreadyFailed, "the calls are already failing".into()),
                false => self.after_service_failure(group, master, &when),
            };
            add(Failure::Claims, format!("cloud API calls on {name}"), then);
        }

        let failing = self.failing(group.id, master).filter(|_| self.fails(group, master));
        let fails = |check: &str| failing.as_ref().is_some_and(|failure| failure.includes(check));
        if group.allow_rule.is_used() {
            let when = "on loss of carrier or a refused nftables rule";
            let then = match fails(BuiltInCheck::Interface.name()) {
                true => (Prediction::AlreadyFailed, "it is already failing".into()),
                false => self.after_service_failure(group, master, when),
            };
            add(Failure::Interface, format!("the VIP's interface on {name}"), then);
        }

        // The remaining cases assume that the master has the same checks as this node, but a witness has no checks.
        if shared.is_witness() {
            return cases;
        }
        let checks = (0..=u8::MAX).map(CheckId).zip(&shared.config.checks);
        for (id, check) in
            checks.filter(|(_, it)| it.effect == CheckEffect::Fatal && it.concerns(group.id))
        {
            let times = if check.fall == 1 { "failure" } else { "consecutive failures" };
            let then = match fails(&check.name) {
                true => (Prediction::AlreadyFailed, "it is already failing".into()),
                false => self.after_service_failure(
                    group,
                    master,
                    &format!("after at most {} {times}", check.fall),
                ),
            };
            add(Failure::Check(id), format!("check {} on {name}", check.name), then);
        }

        let checks = (0..=u8::MAX).map(CheckId).zip(&shared.config.checks);
        for (id, check) in checks.filter(|(_, check)| {
            check.effect == CheckEffect::Comparative && check.concerns(group.id)
        }) {
            let then = self.after_errors(group, master, &check.name);
            add(Failure::Errors(id), format!("check {} only on {name}", check.name), then);
        }

        if shared.fatal_checks(group.id).next().is_none() {
            add(
                Failure::Unchecked,
                format!("the load balancer on {name}"),
                self.after_weighted_failure(group, master),
            );
        }

        cases
    }

    /// Predicts the outcome if the comparative check `name` fails only on the master.
    fn after_errors(&self, group: &Group, master: NodeId, name: &str) -> (Prediction, String) {
        let checks = group.comparison_of(&self.shared, master).checks;
        if checks.iter().any(|check| *check.name == *name && check.is_failing) {
            return (Prediction::AlreadyFailed, "it is already failing".into());
        }

        match group.comparison.pause_left(self.shared.now).as_secs().div_ceil(60) {
            0 => self.after_service_failure(group, master, "at most once an hour"),
            minutes => (
                Prediction::Outage,
                format!(
                    "OUTAGE expected: errors have just moved the group, so it stays for {minutes} min"
                ),
            ),
        }
    }

    /// Predicts the outcome if the master's load balancer fails in a group without a fatal check.
    fn after_weighted_failure(&self, group: &Group, master: NodeId) -> (Prediction, String) {
        let shared = &self.shared;
        let checks = shared.config.checks.iter().filter(|it| it.concerns(group.id));
        let weighted: Vec<(&str, u32)> = checks
            .filter_map(|check| match check.effect {
                CheckEffect::Weight(weight) => Some((check.name.as_str(), weight)),
                CheckEffect::Fatal | CheckEffect::Comparative => None,
            })
            .collect();
        if let Some(check) = group.comparison_of(shared, master).checks.first() {
            let then = format!(
                "a standby that passes check {} takes over, but at most once an hour",
                check.name
            );
            return (Prediction::Unknown, then);
        }
        if weighted.is_empty() {
            return (
                Prediction::Outage,
                "the failure is NOT detected: no check has `fatal = true`".into(),
            );
        }

        let preempts = shared.config.group(group.id).is_some_and(|it| it.preempt);
        let Some(next) = group.successor(shared, Some(master), None) else {
            return (Prediction::Outage, format!("OUTAGE expected: {}", self.no_successor(group)));
        };
        let is_decisive = |weight| {
            let lowered = shared.config.priority(group.id, master).map(|it| it.less(weight));
            preempts
                && shared.is_host_healthy(next)
                && shared.reported_priority(group.id, next) > lowered
        };
        let decisive: Vec<&str> = weighted
            .iter()
            .filter(|(_, weight)| is_decisive(*weight))
            .map(|(name, _)| *name)
            .collect();

        if decisive.is_empty() {
            let then = "OUTAGE expected: no check has `fatal = true`, and no single `weight` causes a failover";
            return (Prediction::Outage, then.into());
        }
        self.after_service_failure(
            group,
            master,
            &format!("if check {} fails", decisive.join(" or ")),
        )
    }

    /// How long the standby `next` waits for an unreachable master before it starts an election.
    pub(super) fn silence_timeout(&self, group: &Group, next: NodeId) -> Duration {
        let shared = &self.shared;
        let leases =
            if group.moves_exhausted(shared, shared.now) { DAMPED_TIMEOUT_FACTOR } else { 1 };
        let skew =
            shared.config.priority(group.id, next).map(|it| shared.config.timing.skew(it, 0));
        shared.lease() * leases + skew.unwrap_or_default()
    }

    fn after_master(&self, group: &Group, master: NodeId) -> (Prediction, String) {
        let shared = &self.shared;
        let Some(next) = group.successor(shared, Some(master), Some(master)) else {
            return (Prediction::Outage, format!("OUTAGE expected: {}", self.no_successor(group)));
        };

        let timing = &shared.config.timing;
        let silent = seconds(self.silence_timeout(group, next));
        let noticed = match timing.crash_detection {
            true => format!(
                "immediately if the daemon crashes, or after {silent} if the node stops responding"
            ),
            false => format!("after {silent}"),
        };

        let calls = match shared.config.calls(group.id) {
            0 if group.allow_rule.is_used() => "; then it announces the VIPs".into(),
            0 => "; no VIP has to move".into(),
            calls => {
                let plural = if calls == 1 { "" } else { "s" };
                let step = shared.config.longest_step(group.id);
                let took = match shared.call_took {
                    // The last cloud API call was probably a quick read, whose duration does not predict how long a
                    // slow VIP move takes. Show the move's timeout instead.
                    _ if step > shared.config.call_timeout => {
                        format!(" (cloud.move_timeout allows {} per call)", seconds(step))
                    }
                    Some(took) => {
                        format!(" (the last call, usually a read, took {})", millis(took))
                    }
                    None => String::new(),
                };
                format!("; then {calls} cloud call{plural}{took}; traffic may follow later")
            }
        };

        (
            Prediction::TakesOver(next),
            format!("{} takes over: {noticed}{calls}", shared.config.name(next)),
        )
    }

    /// Predicts the outcome if the master cannot serve, but its daemon is still running and voting.
    fn after_service_failure(
        &self,
        group: &Group,
        master: NodeId,
        when: &str,
    ) -> (Prediction, String) {
        let Some(next) = group.successor(&self.shared, Some(master), None) else {
            return (
                Prediction::Outage,
                format!("{when}, OUTAGE expected: {}", self.no_successor(group)),
            );
        };

        let delay = match self.damping_left(group) {
            0 => String::new(),
            left => format!(", delayed by up to {left} s (flap damping)"),
        };
        (
            Prediction::TakesOver(next),
            format!("{when}, {} takes over{delay}", self.shared.config.name(next)),
        )
    }

    fn after_voter(&self, group: &Group, master: NodeId, voter: NodeId) -> (Prediction, String) {
        let shared = &self.shared;
        let is_running =
            |node: NodeId| node == shared.config.me || shared.is_reachable(shared.now, node);
        if !is_running(voter) {
            return (Prediction::AlreadyFailed, "it is already unreachable".into());
        }
        if !self.has_quorum_without(master, &[voter]) {
            return self.after_quorum_loss(group, master);
        }

        let others = shared.config.members().filter(|node| *node != voter && is_running(*node));
        let needed: Vec<NodeId> =
            others.filter(|node| !self.has_quorum_without(master, &[voter, *node])).collect();
        let mut standbys = group.standbys(shared, Some(master)).filter(|node| *node != voter);
        let successor = standbys.any(|node| group.obstacle(shared, node, Some(master)).is_none());

        let then = match (needed.is_empty(), successor) {
            (true, true) => "no failover; the cluster tolerates a further failure".into(),
            (false, true) => format!("no failover; quorum then depends on {}", self.names(&needed)),
            (_, false) => format!(
                "no failover; no standby could then take over from {}",
                shared.config.name(master)
            ),
        };
        (Prediction::Stays, then)
    }

    fn after_arbiter(&self, group: &Group, master: NodeId) -> (Prediction, String) {
        let votes = |voter| self.shared.can_get_vote(master, voter);
        if !self.shared.electorate_of(master).is_majority(votes, false) {
            return self.after_quorum_loss(group, master);
        }
        let then = "no failover; quorum then depends on both load balancers";
        (Prediction::Stays, then.into())
    }

    fn after_quorum_loss(&self, group: &Group, master: NodeId) -> (Prediction, String) {
        // A node that has missed the change needs a majority of only its own list, in which removed machines still vote.
        let is_changing = self.shared.electorate_of(master).is_joint();
        let master = self.shared.config.name(master);

        match group.releases(&self.shared) {
            true => (
                Prediction::Outage,
                format!("OUTAGE expected: quorum is lost, and {master} releases the VIPs"),
            ),
            false if is_changing => (
                Prediction::Unknown,
                format!(
                    "quorum is lost, and the outcome is unknown: a node that has missed the membership change \
                     may take over from {master}"
                ),
            ),
            false => (
                Prediction::Stays,
                format!("quorum is lost: {master} keeps the VIPs, and no failover is possible"),
            ),
        }
    }

    fn candidates(
        &self,
        group: &Group,
        master: Option<NodeId>,
        able: &[StandbyReadiness],
    ) -> Vec<Candidate> {
        let priority = |node: NodeId| self.shared.config.priority(group.id, node);
        let current_master = master.map(|node| Candidate {
            node,
            priority: priority(node),
            able: true,
            says: "master".into(),
        });

        let mut next = "yes, next";
        let others = able.iter().map(|able| {
            let says = match (&able.why, &able.remedy) {
                (Some(why), Some(remedy)) => format!("no: it {why}; {remedy}").into(),
                (Some(why), None) => format!("no: it {why}").into(),
                (None, _) => std::mem::replace(&mut next, "yes").into(),
            };
            let (node, able) = (able.node, able.obstacle.is_none());
            Candidate { node, priority: priority(node), able, says }
        });

        current_master.into_iter().chain(others).collect()
    }

    fn describe_failback(&self, group: &Group) -> String {
        let config = &self.shared.config;
        let balancers = config.members().filter(|node| config.priority(group.id, *node).is_some());
        let best = balancers.max_by_key(|node| config.priority(group.id, *node));
        let (Some(best), Some(of_group)) = (best, config.group(group.id)) else {
            return String::new();
        };

        // If the preferred node is master, the text describes what happens after a failover.
        let is_master = self.master(group, self.shared.now) == Some(best);
        let when = if is_master { "after a failover, " } else { "" };
        let best = config.name(best);
        let minutes = group.comparison.pause_left(self.shared.now).as_secs().div_ceil(60);
        match of_group.preempt {
            true if minutes > 0 => format!(
                "{when}the group fails back to {best} automatically, but not for {minutes} min, because errors have \
                 moved it within the last hour (preempt = true)"
            ),
            true => format!(
                "{when}the group fails back to {best} automatically, once that node has ranked highest for {} \
                 (preempt = true)",
                seconds(of_group.preempt_delay)
            ),
            false => format!(
                "{when}failback to {best} is manual (preempt = false): `sudo vipward switchover {} --to {best}`",
                of_group.name
            ),
        }
    }
}

fn seconds(duration: Duration) -> String {
    format!("{} s", (duration.as_secs_f64() * 100.0).round() / 100.0)
}

fn millis(duration: Duration) -> String {
    format!("{} ms", (duration.as_secs_f64() * 10_000.0).round() / 10.0)
}
