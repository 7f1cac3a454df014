//! The core's view of the configuration. The caller validates the file and passes the result in as a whole.

use std::time::Duration;

use crate::protocol::address_kind::{AddressKind, Fencing};
use crate::protocol::arbiter::ArbiterConfig;
use crate::protocol::assignment::Assignment;
use crate::protocol::drill::DrillKind;
use crate::protocol::timing::Timing;
use crate::protocol::types::{AddressId, CheckId, Digest, GroupId, NameRank, NodeId, Priority};
use crate::protocol::voters::Voters;

/// The part of the configuration that the state machine needs.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Config {
    /// The ID of the local node.
    pub me: NodeId,
    /// Every voter, including witnesses and nodes removed since this process started, indexed by [`NodeId`]. Sorted
    /// by name at startup; nodes added later are appended.
    pub nodes: Vec<NodeConfig>,
    /// The cluster's timing parameters.
    pub timing: Timing,
    /// The groups, including those removed since this process started, indexed by [`GroupId`].
    pub groups: Vec<GroupConfig>,
    /// This node's health checks.
    pub checks: Vec<CheckConfig>,
    /// The digest of the part of vipward's own configuration that all nodes share.
    pub shared: Digest,
    /// Whether the consistency check also compares files, command outputs and packages, as reported by
    /// `Input::Manifest`. If not, `shared` is the digest of the whole configuration.
    pub scanned: bool,
    /// How long a rejoining node must be healthy before it stops ranking last in elections.
    pub probation: Duration,
    /// How long a node may be down or without quorum before it must pass the consistency check again and go on
    /// probation.
    pub restart_grace: Duration,
    /// Whether a quarantined node may become master when no other candidate remains.
    pub last_resort: bool,
    /// How a quarantined node repairs its configuration automatically.
    pub repair: Repair,
    /// The storage arbiter: the tiebreaker for two load balancers without a third machine.
    pub arbiter: Option<ArbiterConfig>,
    /// What a master does with its groups when its daemon stops.
    pub on_stop: OnStop,
    /// Which of the role hooks are configured.
    pub hooks: ConfiguredHooks,
    /// The timeout of one cloud call.
    pub call_timeout: Duration,
    /// How long traffic may still reach the old master after the cloud has confirmed a move.
    pub propagation_delay: Duration,
    /// The timeout of a slow claim or release, such as one by an operator's program. Also limits how long the cloud may
    /// report an address as busy.
    pub move_timeout: Duration,
    /// Whether claims are unconditional, or fenced so that the cloud rejects a delayed one.
    pub claim: ClaimMode,
    /// The cloud's rate limit.
    pub throttle: Throttle,
    /// The number of elections per group and hour beyond which only a dead master causes a failover.
    pub moves_per_hour: u32,
    /// How many times per minute the master may reclaim an address that was taken away, before it raises
    /// an alarm instead.
    pub repairs: u32,
    /// The minimum time between a group's last change of master and the start of a drill; `None` if drills are
    /// disabled.
    pub drills: Option<Duration>,
    /// The kinds of drill that test the alerts, and therefore page like a real failure.
    pub alerting_drills: Vec<DrillKind>,
}

impl Config {
    /// The upper bound of [`Self::max_claim_time`], on which the timeouts of operator commands rely.
    pub const MAX_CLAIM_TIME: Duration = Duration::from_secs(25 * 60);

    /// All current members.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        (0..).map(NodeId).zip(&self.nodes).filter(|(_, node)| !node.gone).map(|(id, _)| id)
    }

    /// All current members except this node.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members().filter(|node| *node != self.me)
    }

    /// Whether `node` is a current member.
    #[must_use]
    pub fn is_member(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| !node.gone)
    }

    /// Whether `node` has the given name and listen addresses.
    pub(crate) fn is_at(&self, node: NodeId, name: &str, at: &str) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| node.name == name && node.at == at)
    }

    /// Whether `voters` lists `node` with its current listen addresses.
    pub(crate) fn is_in(&self, node: NodeId, voters: &Voters) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| voters.has(&node.name, &node.at))
    }

    /// Whether `node` may own addresses; `false` if it does not exist.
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

    /// The position of a node's name in the sorted list of names.
    #[must_use]
    pub fn name_rank(&self, node: NodeId) -> NameRank {
        let name = self.name(node);
        NameRank::of(name, self.nodes.iter().map(|node| node.name.as_str()))
    }

    /// The name of a node, for messages.
    #[must_use]
    pub fn name(&self, node: NodeId) -> &str {
        self.nodes.get(node.index()).map_or("?", |node| node.name.as_str())
    }

    /// The listen addresses of a node, for messages.
    pub(crate) fn at(&self, node: NodeId) -> &str {
        self.nodes.get(node.index()).map_or("?", |node| node.at.as_str())
    }

    /// Whether `group` exists and was not removed.
    #[must_use]
    pub fn has_group(&self, group: GroupId) -> bool {
        self.group(group).is_some_and(|group| !group.gone)
    }

    /// Each current address that has a name, paired with its group: both as IDs and as names.
    pub(crate) fn assignments(&self) -> Vec<((GroupId, AddressId), Assignment)> {
        let mut all = Vec::new();
        for (id, group) in self.group_ids().zip(&self.groups) {
            for address in group.address_ids() {
                let Some(name) = group.address_names.get(address.index()) else { continue };
                let assignment = Assignment { address: name.clone(), group: group.name.clone() };
                all.push(((id, address), assignment));
            }
        }
        all
    }

    /// The IDs of all groups, including removed ones.
    pub fn group_ids(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..).map(GroupId).take(self.groups.len())
    }

    /// The timeout of one cloud call that assigns or unassigns an address of the given kind.
    #[must_use]
    pub fn step_timeout(&self, kind: AddressKind) -> Duration {
        if kind.is_slow() { self.move_timeout } else { self.call_timeout }
    }

    /// The longest timeout of any call for the group's addresses.
    #[must_use]
    pub fn longest_step(&self, group: GroupId) -> Duration {
        self.kinds(group).map(|kind| self.step_timeout(kind)).fold(self.call_timeout, Duration::max)
    }

    /// The number of mutating calls that move an address if none fails.
    #[must_use]
    pub fn steps(&self, kind: AddressKind) -> u32 {
        let fenced = self.claim == ClaimMode::Fenced && kind.fencing() == Fencing::TwoCalls;
        u32::from(kind != AddressKind::Announced) + u32::from(fenced || !kind.reassigns())
    }

    /// The number of mutating calls that move the group if none fails.
    #[must_use]
    pub fn calls(&self, group: GroupId) -> u32 {
        self.kinds(group).map(|kind| self.steps(kind)).sum()
    }

    /// How long claiming the group's addresses may take if no call fails: the timeouts of all steps that run one
    /// after another, plus the delay that the rate limit adds.
    #[must_use]
    pub fn max_claim_time(&self, group: GroupId) -> Duration {
        let alone = |kind| self.step_timeout(kind) * self.steps(kind);
        let queued = |kind: AddressKind| {
            let Some(queue) = kind.queue() else { return alone(kind) };
            let all = self.groups.iter().flat_map(GroupConfig::kinds);
            all.filter(|other| other.queue() == Some(queue)).map(alone).sum()
        };
        let steps = self.kinds(group).map(queued).fold(self.call_timeout, Duration::max);
        (steps + self.throttle.time_for(self.calls(group))).min(Self::MAX_CLAIM_TIME)
    }

    /// The longest [`Self::max_claim_time`] of any group.
    #[must_use]
    pub fn longest_claim(&self) -> Duration {
        self.group_ids()
            .map(|group| self.max_claim_time(group))
            .fold(self.call_timeout, Duration::max)
    }

    fn kinds(&self, group: GroupId) -> impl Iterator<Item = AddressKind> + '_ {
        self.group(group).into_iter().flat_map(GroupConfig::kinds)
    }

    /// The configuration of a group, if it exists.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<&GroupConfig> {
        self.groups.get(group.index())
    }

    /// The lowest priority of any group's second-best node; `None` if no group has a standby. A standby with a lower
    /// priority waits longer before it replaces an unreachable master.
    #[must_use]
    pub fn slowest_standby(&self) -> Option<Priority> {
        let standby = |group: &GroupConfig| {
            let members = group.priorities.iter().zip(&self.nodes).filter(|(_, node)| !node.gone);
            let mut priorities: Vec<Priority> =
                members.filter_map(|(priority, _)| *priority).collect();
            priorities.sort_unstable();
            priorities.iter().rev().nth(1).copied()
        };
        self.groups.iter().filter(|group| !group.gone).filter_map(standby).min()
    }

    /// The configured priority of `node` in `group`; `None` if it cannot own the group.
    #[must_use]
    pub fn priority(&self, group: GroupId, node: NodeId) -> Option<Priority> {
        let priority = self.group(group)?.priorities.get(node.index()).copied().flatten();
        priority.filter(|_| self.is_member(node) && self.has_group(group))
    }
}

/// One member of the cluster.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct NodeConfig {
    /// The node's name.
    pub name: String,
    /// The node's listen addresses, as written in the configuration file. The same name at different addresses is a
    /// different voter.
    pub at: String,
    /// Whether the node is a witness, which votes in elections but never becomes master.
    pub witness: bool,
    /// The number of links from this node to that node; at least one.
    pub links: u8,
    /// Whether the node was removed while this process was running. It keeps its ID, which existing state may refer to,
    /// but is no longer a peer.
    pub gone: bool,
}

/// One group of addresses.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct GroupConfig {
    /// The group's name.
    pub name: String,
    /// The priority of each node; `None` if the node cannot own the group.
    pub priorities: Vec<Option<Priority>>,
    /// Whether a higher-priority node preempts a running master.
    pub preempt: bool,
    /// How long a higher-priority node must have been able to take over before it preempts the master.
    pub preempt_delay: Duration,
    /// What a master without quorum does with the addresses.
    pub on_isolation: OnIsolation,
    /// Whether connections are tunnelled between the load balancers during a move. A switchover then waits until the
    /// tunnel's rules are prepared for it.
    pub seamless: bool,
    /// The kind of each address, including removed ones, indexed by [`AddressId`].
    pub addresses: Vec<AddressKind>,
    /// The name that identifies each address on every node, indexed by [`AddressId`]. An unnamed address is used
    /// without confirmation from peers, and cannot be added by a reload.
    pub address_names: Vec<String>,
    /// The addresses that were removed since this process started. They keep their IDs.
    pub removed: Vec<AddressId>,
    /// Whether the group was removed since this process started, with all its addresses. It keeps its ID.
    pub gone: bool,
}

impl GroupConfig {
    /// Whether at least one address moves through a provider's API.
    pub(crate) fn is_moved_by_cloud(&self) -> bool {
        self.kinds().any(|kind| kind != AddressKind::Announced)
    }

    /// Whether `address` exists and was not removed.
    #[must_use]
    pub fn has(&self, address: AddressId) -> bool {
        !self.gone && address.index() < self.addresses.len() && !self.removed.contains(&address)
    }

    /// The IDs of the current addresses.
    pub fn address_ids(&self) -> impl Iterator<Item = AddressId> + '_ {
        (0..=u8::MAX).map(AddressId).take(self.addresses.len()).filter(|id| self.has(*id))
    }

    /// The kinds of the current addresses.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = AddressKind> + '_ {
        self.address_ids().filter_map(|id| self.addresses.get(id.index()).copied())
    }
}

/// Which keys of `[hooks]` have commands. A former master runs `on_backup` in place of an `on_fault` or `on_stop` hook
/// that has none (rule: undo hook).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct ConfiguredHooks {
    /// Whether `on_master` has commands (rule: passive standby).
    pub on_master: bool,
    /// Whether `on_fault` has commands.
    pub on_fault: bool,
    /// Whether `on_stop` has commands.
    pub on_stop: bool,
}

/// What a master does with its groups when its daemon stops (`on_stop`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum OnStop {
    /// Switch over to a different node immediately.
    Handover,
    /// Reserve the master role for this node, so that no other node is elected until `restart_grace` ends
    /// (rule: reserved role).
    Hold,
    /// Like `Hold` while systemd restarts the daemon, and otherwise like `Handover`. This replaces `Handover` where a
    /// move ends all connections.
    HoldForRestart,
}

/// What a master without quorum does with its addresses (`on_isolation`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum OnIsolation {
    /// Continue to serve, because no other node can own the addresses at the same time.
    Hold,
    /// Remove the addresses from this machine, because a different node may have them as well.
    Release,
}

/// The token bucket with which a cloud limits an account's calls.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Throttle {
    /// The bucket size: the number of calls allowed in a burst.
    pub burst: u32,
    /// The sustained rate, in calls per minute; at least one.
    pub per_minute: u32,
    /// Whether reads take tokens from the same bucket as mutating calls.
    pub counts_reads: bool,
}

impl Throttle {
    /// EC2's limit for mutating calls. EC2 has a bucket of this size for each operation, and an undisclosed one for
    /// all of them. Counting all calls together respects both.
    ///
    /// Source: <https://docs.aws.amazon.com/ec2/latest/devguide/ec2-api-throttling.html>, "Mutating actions".
    pub const EC2: Self = Self { burst: 50, per_minute: 300, counts_reads: false };
}

/// One health check of this node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct CheckConfig {
    /// The check's name.
    pub name: String,
    /// The number of consecutive successes after which the check passes.
    pub rise: u32,
    /// The number of consecutive failures after which the check fails.
    pub fall: u32,
    /// The effect of the check while it fails.
    pub effect: CheckEffect,
    /// The groups that the check applies to; empty means all.
    pub groups: Vec<GroupId>,
}

impl CheckConfig {
    /// Whether the check applies to `group`.
    #[must_use]
    pub fn concerns(&self, group: GroupId) -> bool {
        self.groups.is_empty() || self.groups.contains(&group)
    }

    /// The ID of the check at `index`.
    #[must_use]
    pub fn id(index: usize) -> CheckId {
        CheckId(u8::try_from(index).unwrap_or(u8::MAX))
    }
}

/// What a failing check does (`weight`, `fatal`, `comparative`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum CheckEffect {
    /// Lowers the effective priority by this amount.
    Weight(u32),
    /// Makes the node ineligible, and makes a master resign if a standby can take over.
    Fatal,
    /// Counts against the node only while an eligible peer passes it (rule: comparative check).
    Comparative,
}

/// How a quarantined node repairs its configuration automatically (`repair`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Repair {
    /// No automatic repair. An operator must synchronize the configuration.
    Off,
    /// Fetch from the master the configuration entries that differ on this node.
    Pull,
}

/// How addresses are claimed (`claim`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ClaimMode {
    /// Claim with one unconditional call. If a former master's call takes effect late, the master reclaims the address.
    Fast,
    /// Claim conditionally, which may take one additional call, so that the cloud rejects a delayed claim.
    Fenced,
}
