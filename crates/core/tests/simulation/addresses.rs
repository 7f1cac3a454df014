//! A second run of a seed, in which addresses and groups change under faults (I12).
//!
//! Nodes get their files in any order, by reload or restart, and some get a wrong one. The digests stay equal, so the
//! consistency check protects nothing. Both groups have an ID for each address, and a file removes the unused ones.

use std::sync::Arc;

use vipward_core::{AddressId, AddressKind, Config, GroupConfig, Input, Priority};

use crate::cloud::Cloud;
use crate::dice::Dice;
use crate::host::LINKS;
use crate::network::Network;
use crate::plan::ADDRESSES;
use crate::queue::Queue;
use crate::world::World;

/// The number of operator actions and faults in a run.
const ACTIONS: usize = 40;

/// The groups and addresses of a file.
#[derive(Clone, Copy, Debug)]
struct Layout {
    /// By address: its group.
    groups: [Option<usize>; ADDRESSES],
    has_second_group: bool,
}

impl Layout {
    const FIRST: Self = Self { groups: [Some(0), Some(1)], has_second_group: true };

    fn changed(mut self, dice: &mut Dice) -> Self {
        if dice.percent(20) {
            self.has_second_group = !self.has_second_group;
        } else {
            self.groups[dice.index(ADDRESSES)] = dice.pick(&[None, Some(0), Some(1)]);
        }
        self
    }

    fn applied_to(self, config: &Config) -> Arc<Config> {
        let mut config = config.clone();
        for (index, group) in config.groups.iter_mut().enumerate() {
            let removed = (0..ADDRESSES).filter(|address| self.groups[*address] != Some(index));
            group.removed = removed.map(|address| AddressId(address as u8)).collect();
            group.gone = index == 1 && !self.has_second_group;
        }
        Arc::new(config)
    }
}

/// Drops the removed groups and addresses with the highest IDs, as a restart does, so that later reloads append them.
/// Those that the running process knows from `before` keep their IDs.
fn trimmed(config: &Config, before: Option<&Config>) -> Arc<Config> {
    let mut config = config.clone();
    let known = before.map_or(&[][..], |before| before.groups.as_slice());
    if known.len() < 2 && config.groups[1].gone {
        config.groups.truncate(1);
    }
    for (index, group) in config.groups.iter_mut().enumerate() {
        let used = group.address_ids().map(|id| id.index() + 1).max().unwrap_or(0);
        let count = used.max(known.get(index).map_or(0, |it| it.addresses.len()));
        group.addresses.truncate(count);
        group.address_names.truncate(count);
    }
    Arc::new(config)
}

/// Replaces the groups by two copies of the first, with the same named addresses.
fn name_addresses(config: &mut Config) {
    let mut first = config.groups[0].clone();
    let kind = first.addresses.first().copied().unwrap_or(AddressKind::ElasticIp);
    first.addresses = vec![kind; ADDRESSES];
    first.address_names = (0..ADDRESSES).map(|address| format!("vip{address}")).collect();
    for (priority, node) in first.priorities.iter_mut().zip(&config.nodes) {
        *priority = priority.or((!node.witness).then_some(Priority::LEAST));
    }
    let second = GroupConfig { name: "api".into(), ..first.clone() };
    config.groups = vec![first, second];
}

impl World {
    /// Whether the seed has a second run: its voters and its other files never change.
    pub(crate) fn has_address_run(&self) -> bool {
        self.plan.gate.is_none() && !self.plan.crowd
    }

    /// Runs a new world with address changes instead of its scenario.
    pub(crate) fn run_address_changes(&mut self, dice: &mut Dice) {
        self.prepare_address_run();
        let stored = |world: &Self, node: usize| {
            let host = &world.hosts[node];
            host.config.nodes[node].witness
                || host.disk.as_ref().is_some_and(|disk| disk.addresses.is_some())
        };
        self.await_every_node("has not joined the cluster", stored);
        let mut target = Layout::FIRST;
        for _ in 0..ACTIONS {
            if self.observer.violation.is_some() {
                return;
            }
            self.faults = dice.percent(50);
            let (node, peer) = (dice.index(self.plan.voters()), dice.index(self.plan.voters()));
            match dice.weighted(&[25, 20, 15, 10, 15, 15]) {
                0 => {
                    target = target.changed(dice);
                    self.give_layout(node, target, dice);
                }
                1 => self.roll_out_layout(target, dice),
                2 => self.give_layout(node, target.changed(dice), dice),
                3 => self.crash(node, dice.percent(50)),
                4 => self.network.cut[node][peer] = [1; LINKS],
                _ => self.network = Network::default(),
            }
            self.run_for(dice.spread(0, 4 * self.plan.lease));
        }
        self.faults = false;
        self.network = Network::default();
        self.roll_out_layout(target, dice);
        let settled = |world: &Self, node: usize| {
            world.core(node).is_some_and(|(core, now)| core.status(now).pending.is_empty())
        };
        self.await_every_node("still waits although all files are equal", settled);
    }

    fn prepare_address_run(&mut self) {
        self.observer.check_only_addresses();
        self.plan.lasting.clear();
        self.plan.mix.lose_disk = 0;
        for (config, host) in self.plan.configs.iter_mut().zip(&mut self.hosts) {
            name_addresses(Arc::make_mut(config));
            host.config = trimmed(&Layout::FIRST.applied_to(config), None);
        }
        self.cloud = Cloud::default();
        for group in 0..self.plan.groups() {
            for address in 0..ADDRESSES {
                self.take(group, address, None);
            }
        }
        self.queue = Queue::new();
        self.make_faults_permanent();
        for node in 0..self.plan.voters() {
            self.boot(node);
        }
    }

    fn roll_out_layout(&mut self, layout: Layout, dice: &mut Dice) {
        let (first, nodes) = (dice.index(self.plan.voters()), self.plan.voters());
        for offset in 0..nodes {
            self.give_layout((first + offset) % nodes, layout, dice);
            self.run_for(dice.spread(0, self.plan.lease));
        }
    }

    /// Replaces a node's file, and reloads or restarts it. A refused file is applied by a restart.
    fn give_layout(&mut self, node: usize, layout: Layout, dice: &mut Dice) {
        self.trace.line(self.now, node, || format!("GETS {layout:?}"));
        let file = layout.applied_to(&self.plan.configs[node]);
        let config = trimmed(&file, Some(self.hosts[node].config.as_ref()));
        let accepts =
            self.core(node).is_some_and(|(core, _)| core.reload_refusals(&config).is_empty());
        if accepts && dice.percent(80) {
            self.hosts[node].config = Arc::clone(&config);
            self.step(node, Input::Reload(config));
            self.kernel_reloads(node);
        } else {
            self.crash(node, false);
            self.hosts[node].config = trimmed(&file, None);
            self.boot(node);
        }
    }

    fn await_every_node(&mut self, otherwise: &str, done: impl Fn(&Self, usize) -> bool) {
        let until = self.now + self.availability_bound();
        while self.observer.violation.is_none() {
            let Some(node) = (0..self.plan.voters()).find(|node| !done(self, *node)) else {
                return;
            };
            if self.now > until {
                self.trace_status();
                let name = self.plan.name(node);
                self.observer.violate("liveness", || format!("{name} {otherwise}"));
            }
            self.run_for(self.plan.lease);
        }
    }
}
