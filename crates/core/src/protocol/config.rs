//! What the core knows of the configuration file: checked by the edge, then handed in whole.

use std::time::Duration;

use crate::protocol::arbiter::ArbiterConfig;
use crate::protocol::kind::AddressKind;
use crate::protocol::timing::Timing;
use crate::protocol::types::{AddressId, CheckId, Digest, GroupId, NamePlace, NodeId, Priority};
use crate::protocol::voters::Voters;

/// The part of the configuration that decisions rest on.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// By [`NodeId`]: every voter, witnesses included, and those that were voters since this
    /// process started. Sorted by name at its start; who comes later comes last.
    pub nodes: Vec<NodeConfig>,
    /// The cluster's durations.
    pub timing: Timing,
    /// The groups.
    pub groups: Vec<GroupConfig>,
    /// This node's health checks.
    pub checks: Vec<CheckConfig>,
    /// The digest of the part of vipward's own configuration that all nodes share.
    pub shared: Digest,
    /// Whether files, commands and packages are compared too, as `Input::Manifest` tells them.
    /// If not, `shared` is the digest of everything.
    pub scanned: bool,
    /// For how long a returning node must be healthy before it stands with its own priority.
    pub probation: Duration,
    /// A node away for longer has to prove its configuration anew, and goes on probation.
    pub restart_grace: Duration,
    /// Whether a quarantined node may lead when nobody else is left.
    pub last_resort: bool,
    /// What a quarantined node does about it by itself.
    pub repair: Repair,
    /// The third vote of two balancers without a third machine.
    pub arbiter: Option<ArbiterConfig>,
    /// What a master does with its groups when its daemon stops.
    pub on_stop: OnStop,
    /// How long one cloud call may take.
    pub call_timeout: Duration,
    /// How addresses are claimed.
    pub claim: ClaimMode,
    /// How many calls the cloud lets an account make that change something.
    pub throttle: Throttle,
    /// The elections of a group in one hour beyond which only a dead master moves it.
    pub moves_per_hour: u32,
    /// The repairs of one address in one minute beyond which there is an alarm instead.
    pub repairs: u32,
    /// For how long a group must not have moved before a drill; `None`: there are none.
    pub drills: Option<Duration>,
}

impl Config {
    /// Every node of the list.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        (0..).map(NodeId).zip(&self.nodes).filter(|(_, node)| !node.gone).map(|(id, _)| id)
    }

    /// Every other node of the list.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members().filter(|node| *node != self.me)
    }

    /// Whether `node` is in the list.
    #[must_use]
    pub fn is_member(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| !node.gone)
    }

    /// Whether `node` has that name and listens there.
    pub(crate) fn is_at(&self, node: NodeId, name: &str, at: &str) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| node.name == name && node.at == at)
    }

    /// Whether `node` is in that list, where it listens.
    pub(crate) fn is_in(&self, node: NodeId, voters: &Voters) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| voters.has(&node.name, &node.at))
    }

    /// Whether `node` is one that may hold addresses; `false` for one that does not exist.
    #[must_use]
    pub fn is_balancer(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| !node.witness && !node.gone)
    }

    /// The list of voters.
    #[must_use]
    pub fn voters(&self) -> Voters {
        let members = self.nodes.iter().filter(|node| !node.gone);
        let members = members.map(|node| (node.name.clone(), node.at.clone()));
        Voters::new(members, self.arbiter.is_some())
    }

    /// The place of a node's name among all names.
    #[must_use]
    pub fn name_place(&self, node: NodeId) -> NamePlace {
        let name = self.name(node);
        NamePlace::of(name, self.nodes.iter().map(|node| node.name.as_str()))
    }

    /// The name of a node, for a sentence.
    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.nodes.get(node.index()).map_or("?", |node| node.name.as_str())
    }

    /// Where a node listens, for a sentence.
    pub(crate) fn at(&self, node: NodeId) -> &str {
        self.nodes.get(node.index()).map_or("?", |node| node.at.as_str())
    }

    /// Every group.
    pub fn group_ids(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..).map(GroupId).take(self.groups.len())
    }

    /// How long a claim of so many addresses may take when no call fails: one call's time, and what
    /// the cloud's throttle adds to a large takeover.
    #[must_use]
    pub fn claim_takes(&self, addresses: usize) -> Duration {
        let calls = match self.claim {
            ClaimMode::Fast => addresses,
            ClaimMode::Fenced => addresses * 2,
        };
        self.call_timeout + self.throttle.time_for(calls)
    }

    /// The configuration of a group, if there is one of that id.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<&GroupConfig> {
        self.groups.get(group.index())
    }

    /// The priority of the standby that waits longest for a silent master: in each group that is the
    /// second best node. `None` where no group has one.
    #[must_use]
    pub fn slowest_standby(&self) -> Option<Priority> {
        let standby = |group: &GroupConfig| {
            let members = group.priorities.iter().zip(&self.nodes).filter(|(_, node)| !node.gone);
            let mut priorities: Vec<Priority> =
                members.filter_map(|(priority, _)| *priority).collect();
            priorities.sort_unstable();
            priorities.iter().rev().nth(1).copied()
        };
        self.groups.iter().filter_map(standby).min()
    }

    /// The configured priority of `node` in `group`; `None` if it cannot hold it.
    #[must_use]
    pub fn priority(&self, group: GroupId, node: NodeId) -> Option<Priority> {
        let priority = self.group(group)?.priorities.get(node.index()).copied().flatten();
        priority.filter(|_| self.is_member(node))
    }
}

/// One member of the cluster.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct NodeConfig {
    /// Its name.
    pub name: String,
    /// Where it listens, as the file has it. The same name elsewhere is another voter.
    pub at: String,
    /// Whether it only votes.
    pub witness: bool,
    /// How many links lead from this node to it: at least one.
    pub links: u8,
    /// Whether it was taken out of the list while this process runs. It keeps its id, which names
    /// it in what was said before, and is nobody's peer.
    pub gone: bool,
}

/// One group of addresses.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct GroupConfig {
    /// Its name.
    pub name: String,
    /// By node; `None` where the node cannot hold the group.
    pub priorities: Vec<Option<Priority>>,
    /// Whether a better node takes a living master's place.
    pub preempt: bool,
    /// For how long it must have been better.
    pub preempt_delay: Duration,
    /// What a master without a majority does with the addresses.
    pub on_isolation: OnIsolation,
    /// Whether a planned handover waits until connections are kept alive on both nodes.
    pub seamless: bool,
    /// What moves.
    pub addresses: Vec<AddressKind>,
}

impl GroupConfig {
    /// Every address.
    pub fn address_ids(&self) -> impl Iterator<Item = AddressId> + use<> {
        (0..).map(AddressId).take(self.addresses.len())
    }
}

/// What a master does with its groups when its daemon stops (`on_stop`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum OnStop {
    /// Another node leads at once.
    Handover,
    /// They are kept for it until `restart_grace` ends (rule: kept place).
    Hold,
}

/// What a master without a majority does with its addresses (`on_isolation`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum OnIsolation {
    /// It serves on: nobody else can have them.
    Hold,
    /// It gives them up on this machine: another may have them as well.
    Release,
}

/// A token bucket, by which a cloud limits the calls of an account.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Throttle {
    /// How many calls it lets through at once.
    pub burst: u32,
    /// How many a second it lets through for long; at least one.
    pub per_second: u32,
}

impl Throttle {
    /// EC2's, of calls that change something. It has a bucket of this size for each of its
    /// operations, and one for all that it does not tell: counted together, both are respected.
    ///
    /// Source: <https://docs.aws.amazon.com/ec2/latest/devguide/ec2-api-throttling.html>,
    /// "Mutating actions".
    pub const EC2: Self = Self { burst: 50, per_second: 5 };
}

/// One health check of this node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct CheckConfig {
    /// Its name.
    pub name: String,
    /// So many passes in a row make it pass.
    pub rise: u32,
    /// So many failures in a row make it fail.
    pub fall: u32,
    /// What failing does.
    pub effect: CheckEffect,
    /// For which groups; empty means all.
    pub groups: Vec<GroupId>,
}

impl CheckConfig {
    /// Whether the check concerns `group`.
    #[must_use]
    pub fn concerns(&self, group: GroupId) -> bool {
        self.groups.is_empty() || self.groups.contains(&group)
    }

    /// Its id in a list where it is the `index`-th.
    #[must_use]
    pub fn id(index: usize) -> CheckId {
        CheckId(u8::try_from(index).unwrap_or(u8::MAX))
    }
}

/// What a failing check does (`weight`, `fatal`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum CheckEffect {
    /// Lowers the effective priority by so much.
    Weight(u32),
    /// Forbids to stand, and makes a master resign if a standby can take over.
    Fatal,
}

/// What a quarantined node does by itself (`repair`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Repair {
    /// Nothing: an operator makes its configuration equal.
    Off,
    /// It fetches what differs from the master.
    Pull,
}

/// How addresses are claimed (`claim`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ClaimMode {
    /// One unconditional call, repaired if it lands late.
    Fast,
    /// One call more, refused if it lands late.
    Fenced,
}
