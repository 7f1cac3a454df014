//! Determines which nodes can take over a group, and what prevents the others.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::Node;
use super::ineligibility::entries;
use crate::election::group::Group;
use crate::election::vip_checks::built_in_remedy;
use crate::protocol::event::AlarmName;
use crate::protocol::input::Mismatch;
use crate::protocol::types::{GroupId, NodeId, Standing, Timestamp};
use crate::protocol::verdict::{Obstacle, StandbyReadiness};

impl Node {
    /// Every standby of the group, the next master first.
    pub(super) fn able(&self, group: &Group, master: Option<NodeId>) -> Vec<StandbyReadiness> {
        let s = &self.s;
        let dead = self.assumed_dead(group, master);
        let mut all: Vec<StandbyReadiness> = group
            .standbys(s, master)
            .map(|node| {
                let obstacle = group.obstacle(s, node, dead);
                let why = obstacle.as_ref().map(|it| self.why_unable(group.id, node, it).into());
                let remedy = obstacle.as_ref().map(|it| self.remedy(group.id, node, it).into());
                StandbyReadiness { node, obstacle, why, remedy }
            })
            .collect();
        all.sort_by_key(|able| (able.obstacle.is_some(), Reverse(group.rank(s, able.node))));
        all
    }

    /// Who would take over from the master.
    pub(super) fn next(&self, group: &Group, now: Timestamp) -> Option<NodeId> {
        let master = self.master(group, now);
        group.successor(&self.s, master, self.assumed_dead(group, master))
    }

    /// Status plans for the death of a working master. One that is already failing resigns and still votes.
    fn assumed_dead(&self, group: &Group, master: Option<NodeId>) -> Option<NodeId> {
        master.filter(|master| !self.fails(group, *master))
    }

    /// What keeps a node from leading, in words that go on after its name.
    pub(super) fn why_unable(&self, group: GroupId, node: NodeId, obstacle: &Obstacle) -> String {
        let s = &self.s;
        let me = node == s.config.me;
        match obstacle {
            Obstacle::Dead => "does not run: its connections are refused".into(),
            Obstacle::Silent => "is not heard".into(),
            Obstacle::Refuses(differs) => {
                format!("answers, and refuses this node: {}", differs.describe())
            }
            Obstacle::Check => match self.failing(group, node) {
                Some(failing) => format!("fails its check {failing}"),
                // A version that does not tell more says the same.
                None => "fails a fatal check or stops".into(),
            },
            Obstacle::Standing(Standing::Maintenance) => "is in maintenance".into(),
            Obstacle::Standing(Standing::Joining) if me => {
                format!("may not lead yet: {}", self.why_joining(s.now).why)
            }
            Obstacle::Standing(standing) if me => {
                let found = s.gate.comparison.as_ref().and_then(|it| it.found.as_ref());
                let found = found.filter(|_| *standing == Standing::Quarantined);
                let named = found.map_or_else(String::new, |it| format!(" ({})", entries(it)));
                format!("is {}{named}", standing.as_str())
            }
            Obstacle::Standing(standing) => format!("is {}", standing.as_str()),
            Obstacle::Stops => "stops".into(),
            Obstacle::MembershipChange => {
                "cannot be elected until the membership change has finished".into()
            }
            Obstacle::Keeps(node) => {
                format!("keeps the place of {}, which restarts", s.config.name(*node))
            }
            Obstacle::Preflight if me => {
                let problems: Vec<&str> = s.preflight.iter().map(|it| clause(it)).collect();
                format!("could not move the addresses: {}", problems.join("; "))
            }
            Obstacle::Preflight => {
                let beat = s.live_beat(node);
                let reason = beat.and_then(|beat| beat.preflight_reason.as_deref());
                let reason = reason.unwrap_or("its preflight fails");
                format!("could not move the addresses: {}", clause(reason))
            }
            Obstacle::NoMajority { missing } => match (self.names(missing), s.arbiter_unfit()) {
                (names, _) if !names.is_empty() => {
                    format!("would have no majority without {names}")
                }
                (_, Some(unfit)) => format!("would have no majority: {unfit}"),
                (_, None) => "would have no majority".into(),
            },
        }
    }

    /// What helps against it.
    pub(super) fn remedy(&self, group: GroupId, node: NodeId, obstacle: &Obstacle) -> String {
        let name = self.s.config.name(node);
        match obstacle {
            Obstacle::Dead | Obstacle::Stops => {
                format!("on {name}: `sudo systemctl start vipward`")
            }
            Obstacle::Silent => {
                let at = self.s.config.at(node);
                format!(
                    "on {name}: `sudo vipward status`; if no daemon answers, `sudo systemctl start vipward`; \
                     from here it must be reached at {at}"
                )
            }
            Obstacle::Refuses(differs) => self.reconcile(&[node], *differs),
            Obstacle::Check => {
                let remedy = match self.failing(group, node) {
                    Some(it) => built_in_remedy(&it).unwrap_or("repair what the check looks at"),
                    None => "`sudo vipward status --long` has what the check says",
                };
                format!("on {name}: {remedy}")
            }
            Obstacle::Standing(Standing::Maintenance) => {
                format!("`sudo vipward maintenance off --node {name}`")
            }
            Obstacle::Standing(Standing::Quarantined) => {
                format!("{}; or `sudo vipward admit {name}`", self.equalise(node))
            }
            Obstacle::Standing(Standing::Joining) if node == self.s.config.me => {
                let remedy = self.why_joining(self.s.now).remedy;
                remedy.unwrap_or_else(|| "wait: it ends by itself".into())
            }
            Obstacle::Keeps(node) => {
                format!("wait until vipward on {} is back", self.s.config.name(*node))
            }
            Obstacle::Standing(Standing::Joining) => {
                format!("on {name}: `sudo vipward status` has what it waits for")
            }
            Obstacle::Standing(Standing::Probation | Standing::Ready) => {
                format!("on {name}: `sudo vipward status --long` has what it waits for")
            }
            Obstacle::MembershipChange => {
                "give every node the new [[nodes]] and run `sudo systemctl reload vipward`".into()
            }
            Obstacle::Preflight => {
                format!("on {name}: `sudo vipward check --cloud` has it in full")
            }
            Obstacle::NoMajority { missing } if missing.is_empty() => match self.s.arbiter_unfit() {
                Some(_) => {
                    "restore access to the arbiter's storage; `sudo vipward check --cloud` tests it"
                        .into()
                }
                None => {
                    format!("on {name}: `sudo vipward status --long` has the votes that it lacks")
                }
            },
            Obstacle::NoMajority { missing } => {
                let refusal = self.s.refusals(Duration::ZERO).find(|(it, _)| missing.contains(it));
                let joins = |it: &&NodeId| self.s.standing_of(**it) == Some(Standing::Joining);
                match (refusal, missing.iter().find(joins)) {
                    (Some((node, differs)), _) => self.reconcile(&[node], differs),
                    (None, Some(node)) => {
                        self.remedy(group, *node, &Obstacle::Standing(Standing::Joining))
                    }
                    (None, None) => {
                        format!("{}; restart nothing else before", self.revive(missing))
                    }
                }
            }
        }
    }

    /// What makes silent nodes heard again.
    pub(super) fn revive(&self, silent: &[NodeId]) -> String {
        let is_implausible =
            |node: &&NodeId| self.s.alarms.contains_key(&AlarmName::ImplausibleNode(**node));
        match silent.iter().find(is_implausible) {
            Some(node) => format!(
                "on {}: stop vipward, give it an empty state directory, and start it",
                self.s.config.name(*node)
            ),
            None => format!(
                "on {}: `sudo systemctl start vipward`, or mend the network",
                self.names(silent)
            ),
        }
    }

    /// What shows how a node differs from the reference: no node is compared with itself.
    pub(super) fn equalise(&self, node: NodeId) -> String {
        let me = node == self.s.config.me;
        let with = if me { self.reference_holder() } else { Some(node) };
        let with = with.map_or("NODE", |node| self.s.config.name(node));
        // A witness has no files to compare with.
        let on = self.reference_holder().filter(|_| self.s.is_witness());
        let on = on.map_or_else(String::new, |on| format!("on {}: ", self.s.config.name(on)));
        format!("{on}`sudo vipward diff {with}`, and make it equal")
    }

    /// What makes two that refuse each other speak again.
    pub(super) fn reconcile(&self, nodes: &[NodeId], differs: Mismatch) -> String {
        let name = self.names(nodes);
        match differs {
            Mismatch::List => format!(
                "put this node into the list of nodes of {name}, or stop its daemon if it was taken out"
            ),
            Mismatch::Key => format!(
                "on {name}, and here: `sudo sha256sum /etc/vipward/cluster.key` (or what `key_file` names); copy the \
                 right one, and `sudo systemctl reload vipward`"
            ),
            Mismatch::Cluster => format!(
                "compare `cluster` in the configuration of {name} and of this node; if they belong together, it \
                 has to be the same"
            ),
            Mismatch::Version => {
                format!("on {name}, and here: `vipward --version`; bring the older one up to date")
            }
        }
    }

    /// The fatal checks that fail at a node, as far as it tells.
    pub(super) fn failing(&self, group: GroupId, node: NodeId) -> Option<Arc<str>> {
        if node == self.s.config.me {
            return self.s.fatal_reasons(group);
        }
        self.s.peer(node)?.group(group)?.1.failing.clone()
    }

    pub(super) fn names(&self, nodes: &[NodeId]) -> String {
        let names = nodes.iter().map(|node| self.s.config.name(*node));
        names.collect::<Vec<_>>().join(" and ")
    }
}

/// A sentence as part of another.
pub(super) fn clause(sentence: &str) -> &str {
    sentence.trim_end_matches('.')
}
