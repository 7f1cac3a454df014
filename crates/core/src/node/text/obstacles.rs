//! Describes what prevents a node from taking over a group, and the remedy.

use std::time::Duration;

use super::remedy::Remedy;
use super::{clause, entries};
use crate::node::Node;
use crate::protocol::alarm::AlarmName;
use crate::protocol::check_failure::{BuiltInCheck, CheckFailure};
use crate::protocol::input::Mismatch;
use crate::protocol::remedy::Action;
use crate::protocol::types::{GroupId, NodeId, Standing};
use crate::protocol::verdict::Obstacle;

impl Node {
    /// Describes why `node` cannot take over, as a phrase that follows the node's name.
    pub(crate) fn why_unable(&self, group: GroupId, node: NodeId, obstacle: &Obstacle) -> String {
        let shared = &self.shared;
        let me = node == shared.config.me;

        match obstacle {
            Obstacle::Dead => "is not running: its connections are refused".into(),
            Obstacle::Silent => "is unreachable".into(),
            Obstacle::Refuses(differs) => differs.predicate(),
            Obstacle::Check if shared.lacks_group(node, group) => "does not have this group".into(),
            Obstacle::Check if shared.is_peer_stopping(node) => "is stopping".into(),
            Obstacle::Check => match self.failing(group, node) {
                Some(failure) => format!("is failing check {}", failure.description),
                None => "has not passed its fatal checks yet, or is stopping".into(),
            },
            Obstacle::Standing(Standing::Maintenance) => "is in maintenance".into(),
            Obstacle::Standing(Standing::Joining) if me => {
                format!("is still joining: {}", self.why_joining(shared.now).why)
            }
            Obstacle::Standing(standing) if me => {
                let found = shared.consistency.comparison().and_then(|it| it.found.as_ref());
                let found =
                    found.filter(|found| found.total > 0 && *standing == Standing::Quarantined);
                let named = found.map_or_else(String::new, |it| format!(" ({})", entries(it)));
                format!("is {}{named}", standing.as_str())
            }
            Obstacle::Standing(standing) => format!("is {}", standing.as_str()),
            Obstacle::Stops => "is stopping".into(),
            Obstacle::MembershipChange => {
                "cannot be elected until the membership change has finished".into()
            }
            Obstacle::Keeps(node) => {
                format!(
                    "is reserving the master role for {}, which is restarting",
                    shared.config.name(*node)
                )
            }
            Obstacle::Preflight if me => {
                let problems: Vec<&str> = shared.preflight.iter().map(|it| clause(it)).collect();
                format!("is failing its preflight: {}", problems.join("; "))
            }
            Obstacle::Preflight => {
                let beat = shared.live_beat(node);
                let reason = beat.and_then(|beat| beat.preflight_reason.as_deref());
                let reason = reason.unwrap_or("no reason reported");
                format!("is failing its preflight: {}", clause(reason))
            }
            Obstacle::NoMajority { missing } => {
                match (self.names(missing), shared.arbiter_problem_message()) {
                    (names, _) if !names.is_empty() => {
                        format!("would have no quorum without {names}")
                    }
                    (_, Some(unfit)) => format!("would have no quorum: {unfit}"),
                    (_, None) if shared.lacks_arbiter(node) => {
                        "would have no quorum: it cannot use the arbiter".into()
                    }
                    (_, None) => "would have no quorum".into(),
                }
            }
        }
    }

    /// What an operator should do about the `obstacle` that keeps `node` from taking over.
    pub(crate) fn remedy(&self, group: GroupId, node: NodeId, obstacle: &Obstacle) -> Remedy {
        let shared = &self.shared;
        let on_node = self.advise_on(&[node]);
        let reload_all = |section: &str| {
            self.advise(format!("give every node the {section} and run ")).run(Action::Reload)
        };

        match obstacle {
            Obstacle::Check if shared.lacks_group(node, group) => reload_all("same [[groups]]"),
            Obstacle::NoMajority { missing }
                if missing.iter().any(|voter| shared.lacks_group(*voter, group)) =>
            {
                reload_all("same [[groups]]")
            }
            Obstacle::NoMajority { missing } if missing.is_empty() => self.arbiter_remedy(node),
            Obstacle::NoMajority { missing } => self.quorum_remedy(group, node, missing),
            Obstacle::Check if shared.is_peer_stopping(node) => {
                self.remedy(group, node, &Obstacle::Stops)
            }
            Obstacle::Dead | Obstacle::Stops => on_node
                .text("`sudo systemctl start vipward`; if that fails, ")
                .run(Action::Check)
                .text(" shows why"),
            Obstacle::Silent => on_node.text(format!(
                "`sudo systemctl start vipward`; if it is already running, check the network path to {}; if the \
                 machine is lost, see docs/replace.md",
                shared.config.at(node)
            )),
            Obstacle::Refuses(differs) => self.mismatch_remedy(&[node], *differs),
            Obstacle::Check => match self.failing(group, node) {
                Some(failure) => self.check_remedy(node, &failure, "fix the service or the check"),
                None => on_node.run(Action::LongStatus).text(" shows the check's result"),
            },
            Obstacle::Standing(Standing::Maintenance) => {
                self.advise("").run(Action::EndMaintenance(node))
            }
            Obstacle::Standing(Standing::Quarantined) => {
                self.drift_remedy(node).then(self.advise("; or ").run(Action::Admit(node)))
            }
            Obstacle::Standing(Standing::Joining) if node == shared.config.me => {
                let remedy = self.why_joining(shared.now).remedy;
                remedy.unwrap_or_else(|| self.advise("wait: the node joins automatically"))
            }
            Obstacle::Keeps(node) => {
                self.advise(format!("wait for vipward on {} to restart", shared.config.name(*node)))
            }
            Obstacle::Standing(Standing::Joining) => {
                on_node.run(Action::Status).text(" shows what the node is waiting for")
            }
            Obstacle::Standing(Standing::Probation | Standing::Ready) => {
                on_node.run(Action::LongStatus).text(" shows what the node is waiting for")
            }
            Obstacle::MembershipChange => reload_all("new [[nodes]]"),
            Obstacle::Preflight => on_node
                .run(Action::CheckCloud)
                .text(" repeats the failing calls and shows how to fix them"),
        }
    }

    /// The remedy for a node that would have no quorum, although no voter is missing.
    fn arbiter_remedy(&self, node: NodeId) -> Remedy {
        let shared = &self.shared;
        let restore = |remedy: Remedy| {
            remedy
                .text("restore access to the arbiter's storage; ")
                .run(Action::CheckCloud)
                .text(" tests it")
        };

        match shared.arbiter_problem_message() {
            Some(_) if shared.is_arbiter_unconfirmed() => {
                self.advise("finish or revert the change of [arbiter]")
            }
            Some(_) => restore(self.advise_here("")),
            None if shared.lacks_arbiter(node) => restore(self.advise_on(&[node])),
            None => self
                .advise_on(&[node])
                .run(Action::LongStatus)
                .text(" shows which voters are unreachable"),
        }
    }

    /// The remedy for a node that would have no quorum without the `missing` voters.
    fn quorum_remedy(&self, group: GroupId, node: NodeId, missing: &[NodeId]) -> Remedy {
        let shared = &self.shared;
        let has_failing_disk = |voter: &NodeId| {
            shared.standing_of(*voter).is_some()
                && self.has_alarm(*voter, AlarmName::StateNotWritable)
        };
        if missing.iter().all(has_failing_disk) {
            return self
                .advise_on(missing)
                .text("free disk space, or make the state directory writable");
        }

        let refusal = shared.refusals(Duration::ZERO).find(|(voter, _)| missing.contains(voter));
        let is_joining = |voter: &&NodeId| shared.standing_of(**voter) == Some(Standing::Joining);
        let is_reachable =
            |voter: &NodeId| shared.standing_of(*voter).is_some() && shared.hears(node, *voter);

        match (refusal, missing.iter().find(is_joining)) {
            (Some((voter, differs)), _) => self.mismatch_remedy(&[voter], differs),
            (None, Some(voter)) => {
                self.remedy(group, *voter, &Obstacle::Standing(Standing::Joining))
            }
            (None, None) if missing.iter().all(is_reachable) => self
                .advise_on(missing)
                .run(Action::Status)
                .text(format!(" shows why it cannot vote for {}", shared.config.name(node))),
            (None, None) => {
                self.unreachable_remedy(missing).text("; do not restart any other node until then")
            }
        }
    }

    /// The remedy for unreachable nodes.
    pub(super) fn unreachable_remedy(&self, silent: &[NodeId]) -> Remedy {
        let is_implausible =
            |node: &&NodeId| self.shared.alarms.contains_key(&AlarmName::ImplausibleNode(**node));
        match silent.iter().find(is_implausible) {
            Some(node) => self
                .advise_on(&[*node])
                .text("stop vipward, empty its state directory, and start it"),
            None => self
                .advise_on(silent)
                .text("`sudo systemctl start vipward`, or restore the network connection"),
        }
    }

    /// The remedy for nodes that reject each other's messages.
    pub(super) fn mismatch_remedy(&self, nodes: &[NodeId], differs: Mismatch) -> Remedy {
        let name = self.names(nodes);
        match differs {
            Mismatch::List => self.advise(format!(
                "add this node to [[nodes]] on {name}, or stop its daemon if it was removed"
            )),
            Mismatch::Key => self
                .advise(format!(
                    "on {name} and on this node: compare `sudo sha256sum /etc/vipward/cluster.key` \
                     (`security.key_file`), copy the correct key, and run "
                ))
                .run(Action::Reload),
            Mismatch::Cluster => self.advise(format!(
                "set the same `cluster` name on {name} and on this node, if they belong to one cluster"
            )),
            Mismatch::Version => self.advise(format!(
                "on {name} and on this node: compare `vipward --version`, and upgrade the older one"
            )),
            Mismatch::Outdated => self.advise(format!(
                "upgrade to 0.6.0 first: {name} must run that release before any node runs a later one \
                 (docs/upgrading.md#from-an-older-release)"
            )),
        }
    }

    /// What an operator should do about the failing fatal checks of `node`. `general` applies unless more is known.
    pub(super) fn check_remedy(
        &self,
        node: NodeId,
        failure: &CheckFailure,
        general: &str,
    ) -> Remedy {
        let on_node = self.advise_on(&[node]);
        match (failure.built_in(), self.stopped_unit(node)) {
            (Some(BuiltInCheck::Interface), _) => {
                on_node.text("restore the VIP's interface, its network and its routes, or fix the reported error")
            }
            (Some(BuiltInCheck::Kernel), _) => on_node
                .text("`sudo journalctl -u vipward` shows why the kernel refused the VIP; after the fix, run ")
                .run(Action::Reload),
            (Some(BuiltInCheck::Claim), _) => on_node
                .run(Action::CheckCloud)
                .text(" tests its cloud calls; after the fix, run ")
                .run(Action::Reload),
            (Some(BuiltInCheck::Lvs), _) => self.lvs_remedy(node),
            (None, Some(unit)) => on_node.text(format!(
                "`sudo systemctl start {unit}`; if that fails, `sudo systemctl status {unit}` shows why"
            )),
            (None, None) => {
                on_node.text(general).text("; ").run(Action::Status).text(" there shows what the check tests")
            }
        }
    }

    pub(super) fn lvs_remedy(&self, node: NodeId) -> Remedy {
        self.advise_on(&[node])
            .run(Action::LongStatus)
            .text(" shows the state of each LVS service and real server")
    }

    /// The systemd unit of the node's load balancer, if that is known to have stopped.
    fn stopped_unit(&self, node: NodeId) -> Option<&str> {
        let facts = match node == self.shared.config.me {
            true => &self.shared.host_facts,
            false => &self.shared.live_beat(node)?.host_facts,
        };
        facts.stopped_unit.as_deref()
    }
}
