//! Permanent faults of a minority: dead machines, full or one-way partitions, and storage outages. The cluster must
//! still elect a master.

use vipward_core::{Config, GroupId};

use crate::clock::Nanos;
use crate::host::LINKS;
use crate::plan::{Kind, Plan, Scenario};
use crate::rng::Rng;
use crate::world::World;

/// A fault that remains after the fault phase.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum PermanentFault {
    /// A machine is dead, so connections to it time out.
    Machine(usize),
    /// A daemon is dead, so connections to it are refused.
    Daemon(usize),
    /// A node is partitioned from all others, and from the arbiter.
    Node(usize, Direction),
    /// Two nodes are partitioned from each other.
    Pair(usize, usize, Direction),
    /// A firewall drops a node's outgoing connections, its incoming ones, or both. Replies on allowed connections pass.
    Wall(usize, Direction),
    /// The arbiter is unreachable from all nodes, or from the given one.
    Storage(Option<usize>),
    /// The arbiter's storage denies the writes of all nodes, or of the given one.
    StorageReadOnly(Option<usize>),
}

/// The direction of the traffic that a partition or firewall blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Direction {
    Both,
    /// Traffic from the affected node, or from the first node of a pair.
    Out,
    /// Traffic to the affected node, or to the first node of a pair.
    In,
}

impl Plan {
    /// Adds further kinds of fault, from a separate random stream so that earlier draws are unaffected.
    pub(crate) fn draw_more(&mut self, rng: &mut Rng) {
        if self.scenario != Scenario::Swarm {
            return;
        }
        if rng.percent(10) {
            self.mix.kinds.push(Kind::Shut);
        }
        if rng.percent(25) && self.storage.is_some() {
            self.mix.kinds.push(Kind::ArbiterLease);
        }
        let reloads = self.mix.kinds.contains(&Kind::Reload);
        if rng.percent(20) && (self.changes_voters || reloads) {
            self.mix.lose_disk = rng.pick(&[10, 25, 50]);
        }
        if rng.percent(15) {
            self.mix.kinds.push(Kind::Notice);
        }
        if rng.percent(10) {
            self.mix.kinds.push(Kind::Director);
        }
        if rng.percent(15) {
            self.mix.kinds.push(Kind::Decline);
        }
        let announced = (0..self.groups()).any(|group| self.is_announced(group));
        self.mix.kinds.extend(
            [Kind::Firewall, Kind::Carrier].into_iter().filter(|_| announced && rng.percent(40)),
        );
        if rng.percent(20) {
            self.mix.kinds.push(Kind::Drill);
        }
        if rng.percent(20) {
            self.mix.kinds.push(Kind::Full);
        }
        if rng.percent(50) && self.storage.is_some() {
            self.mix.kinds.push(Kind::StorageReadOnly);
        }
    }

    /// Draws the permanent faults, if any, from a separate random stream so that seeds without them are unaffected.
    pub(crate) fn draw_permanent_faults(&self, rng: &mut Rng) -> Vec<PermanentFault> {
        let voters = self.voters();
        let few = self.quorum_is_all() || self.changes_voters;
        if self.scenario != Scenario::Swarm || few || !rng.percent(40) {
            return Vec::new();
        }
        let first = rng.index(voters);
        let mut broken = vec![first];
        if voters == 5 && rng.percent(60) {
            broken.push((first + 1 + rng.index(4)) % 5);
        }
        let mut of = |node: usize| {
            let other = (node + 1 + rng.index(voters - 1)) % voters;
            let direction = rng.pick(&[Direction::Both, Direction::Out, Direction::In]);
            match rng.below(10) {
                0 => PermanentFault::Machine(node),
                1 => PermanentFault::Daemon(node),
                2..5 => PermanentFault::Node(node, direction),
                8 | 9 => PermanentFault::Wall(node, direction),
                5 if self.storage.is_some() => PermanentFault::Storage(None),
                6 if self.storage.is_some() => PermanentFault::Storage(Some(node)),
                7 if self.storage.is_some() => {
                    PermanentFault::StorageReadOnly(rng.percent(70).then_some(node))
                }
                _ => PermanentFault::Pair(node, other, direction),
            }
        };
        broken.into_iter().map(&mut of).collect()
    }
}

impl World {
    /// Injects the permanent faults, after all others have ended.
    pub(crate) fn inject_permanent_faults(&mut self) {
        if let (false, Some(storage)) =
            (self.plan.permanent_faults.is_empty(), &mut self.plan.storage)
        {
            storage.limit_latency(self.plan.shortest_lease);
        }
        for permanent_faults in self.plan.permanent_faults.clone() {
            self.trace.line(self.now, usize::MAX, || format!("STAYS BROKEN: {permanent_faults:?}"));
            match permanent_faults {
                PermanentFault::Machine(node) => self.crash(node, true),
                PermanentFault::Daemon(node) => self.crash(node, false),
                PermanentFault::Node(node, direction) => {
                    let others = (0..self.plan.voters()).filter(|other| *other != node);
                    others.for_each(|other| self.cut_permanently(node, other, direction));
                    self.storage.unreachable[node] = true;
                }
                PermanentFault::Pair(node, other, direction) => {
                    self.cut_permanently(node, other, direction)
                }
                PermanentFault::Wall(node, direction) => {
                    for other in (0..self.plan.voters()).filter(|other| *other != node) {
                        self.network.firewalled[node][other] |= direction != Direction::In;
                        self.network.firewalled[other][node] |= direction != Direction::Out;
                    }
                }
                PermanentFault::Storage(None) => self.storage.down_until = Nanos::MAX,
                PermanentFault::Storage(Some(node)) => self.storage.unreachable[node] = true,
                PermanentFault::StorageReadOnly(None) => self.storage.read_only.fill(true),
                PermanentFault::StorageReadOnly(Some(node)) => self.storage.read_only[node] = true,
            }
        }
    }

    fn cut_permanently(&mut self, node: usize, other: usize, direction: Direction) {
        if direction != Direction::In {
            self.network.cut[node][other] = [1; LINKS];
        }
        if direction != Direction::Out {
            self.network.cut[other][node] = [1; LINKS];
        }
    }

    /// Whether a machine, or its daemon, is dead permanently.
    pub(crate) fn is_permanently_dead(&self, node: usize) -> bool {
        let dead = |it: &PermanentFault| matches!(it, PermanentFault::Machine(n) | PermanentFault::Daemon(n) if *n == node);
        self.is_healed() && self.plan.permanent_faults.iter().any(dead)
    }

    /// Whether the seed has a phase of random faults, and that phase is over.
    pub(crate) fn is_healed(&self) -> bool {
        self.plan.scenario == Scenario::Swarm && !self.faults
    }

    /// Whether requests from `a` get replies from `b`.
    pub(crate) fn is_answered(&self, a: usize, b: usize) -> bool {
        let open = |a: usize, b: usize| self.network.cut[a][b] != [1; LINKS];
        let dead = self.is_permanently_dead(a) || self.is_permanently_dead(b);
        !dead && (a == b || open(a, b) && open(b, a) && !self.network.firewalled[a][b])
    }

    /// Whether a node gets replies from a quorum, so that it can be master.
    pub(crate) fn has_majority(&self, config: &Config, node: usize) -> bool {
        let listed: Vec<usize> = config.members().map(|node| node.index()).collect();
        let heard = listed.iter().filter(|other| self.is_answered(node, **other)).count();
        let arbiter = usize::from(config.arbiter.is_some());
        let votes = heard + arbiter * usize::from(self.can_use_storage(node));
        votes > (listed.len() + arbiter) / 2
    }

    /// Whether some peer's requests reach this node, or it has no peers.
    pub(crate) fn can_be_asked(&self, config: &Config, node: usize) -> bool {
        let members: Vec<usize> = config.members().map(|member| member.index()).collect();
        let mut others = members.iter().filter(|other| **other != node);
        members.len() == 1 || others.any(|other| self.is_answered(*other, node))
    }

    /// The nodes that have a priority in the group, and reach a quorum.
    pub(crate) fn candidates(&self, config: &Config, group: usize) -> Vec<usize> {
        let may = |node: &usize| config.priority(GroupId(group as u8), Self::id(*node)).is_some();
        let able = |node: &usize| self.has_majority(config, *node);
        (0..self.plan.voters()).filter(may).filter(able).collect()
    }
}
