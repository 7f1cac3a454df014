//! A second run of a seed, in which addresses, groups and voters change under faults. It checks invariant I12 (one
//! group per address).
//!
//! Nodes get new configuration files in any order, by reload or restart, and some get a wrong one. In some seeds the
//! configuration digests stay equal, so that the consistency check protects nothing. Both groups have an ID for each
//! address, and each file marks the unused IDs as removed.

use std::sync::Arc;

use vipward_core::{AddressId, AddressKind, Config, Digest, GroupConfig, Input, Priority, Repair};

use crate::cloud::Cloud;
use crate::coverage::Period;
use crate::host::LINKS;
use crate::network::Network;
use crate::plan::ADDRESSES;
use crate::queue::Queue;
use crate::rng::Rng;
use crate::world::World;

/// The number of operator actions and faults in a run.
const ACTIONS: usize = 40;
/// The share of seeds that run a second time with address changes. Seeds with an arbiter and changing voters always do.
const SAMPLED_PERCENT: u64 = 30;

/// Which groups a configuration file defines, and which VIPs belong to which group.
#[derive(Clone, Copy, Debug)]
struct Layout {
    /// By address: the group that the address belongs to, if any.
    groups: [Option<usize>; ADDRESSES],
    has_second_group: bool,
}

impl Layout {
    const FIRST: Self = Self { groups: [Some(0), Some(1)], has_second_group: true };

    fn changed(mut self, rng: &mut Rng) -> Self {
        if rng.percent(20) {
            self.has_second_group = !self.has_second_group;
        } else {
            self.groups[rng.index(ADDRESSES)] = rng.pick(&[None, Some(0), Some(1)]);
        }
        self
    }

    fn digest(self) -> Digest {
        let groups = self.groups.map(|group| group.map_or(0, |group| group as u8 + 1));
        Digest([0x40 | u8::from(self.has_second_group) << 4 | groups[0] << 2 | groups[1]; 32])
    }

    fn applied_to(self, config: &Config) -> Config {
        let mut config = config.clone();
        for (index, group) in config.groups.iter_mut().enumerate() {
            let removed = (0..ADDRESSES).filter(|address| self.groups[*address] != Some(index));
            group.removed = removed.map(|address| AddressId(address as u8)).collect();
            group.gone = index == 1 && !self.has_second_group;
        }
        config
    }
}

/// Drops trailing groups and addresses that are marked as removed, as a restart does. Entries that exist in `before`,
/// the running daemon's configuration, are kept so that their IDs stay valid.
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

/// Replaces the configured VIP groups by two copies of the first group. Both list the same VIPs (`vip0` and so on).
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
    /// Randomly decides whether this seed gets a second simulation run, in which VIPs are added, removed or regrouped.
    pub(crate) fn has_address_run(&self, rng: &mut Rng) -> bool {
        rng.percent(SAMPLED_PERCENT) || self.plan.changes_voters && self.plan.storage.is_some()
    }

    /// Runs random address changes and faults in a fresh world, instead of the seed's usual scenario.
    ///
    /// EXEMPTION: I12. Groups and addresses change only in an extra simulation run, which is made for some of the
    /// random seeds. That run can also include membership changes, the consistency check and a slow arbiter, but no
    /// node loses its disk. Only four invariants are checked: a single lease holder (I1), one kernel per announced VIP
    /// (I9), one group per address (I12) and no harm (I13). In addition, all changes must complete, and all VIPs must
    /// be served. Reason: The other checks assume that the addresses do not change.
    pub(crate) fn run_address_changes(&mut self, rng: &mut Rng) {
        self.prepare_address_run();
        self.await_every_node(Layout::FIRST, "has not joined the cluster", |world, node| {
            let host = &world.hosts[node];
            host.disk.as_ref().is_some_and(|disk| disk.membership.is_some())
        });
        if let Some(storage) = &mut self.plan.storage {
            storage.slow_down(rng);
        }
        let mut target = Layout::FIRST;
        for _ in 0..ACTIONS {
            if self.observer.violation.is_some() {
                return;
            }
            self.faults = rng.percent(50);
            self.act(&mut target, rng);
            self.run_for(rng.spread(0, 4 * self.plan.lease));
        }
        self.network = Network::default();
        self.make_faults_permanent();
        self.forked = false;
        self.roll_out_layout(target, rng);
        self.await_every_node(target, "still waits although all files are equal", |world, node| {
            world.members_unsettled().is_none()
                && world.core(node).is_some_and(|(core, now)| core.status(now).pending.is_empty())
        });
        self.await_every_node(target, "has a VIP that is not served", |world, _| {
            world.serves(target)
        });
    }

    /// Performs one random operator action or fault. `target` is the grouping of VIPs that the operator intends.
    fn act(&mut self, target: &mut Layout, rng: &mut Rng) {
        let (node, peer) = (rng.index(self.plan.voters()), rng.index(self.plan.voters()));
        let voter_changes = if self.plan.changes_voters { 15 } else { 0 };
        match rng.weighted(&[25, 20, 15, 10, 5, 15, 15, voter_changes, voter_changes]) {
            0 => {
                *target = target.changed(rng);
                self.give_layout(node, *target, rng);
            }
            1 => self.roll_out_layout(*target, rng),
            2 => self.give_layout(node, target.changed(rng), rng),
            3 => self.crash(node, rng.percent(50)),
            4 => self.boot(node),
            5 => self.network.cut[node][peer] = [1; LINKS],
            6 => self.network = Network::default(),
            7 => self.change_voters(),
            _ => (0..self.plan.voters()).for_each(|node| self.give_next_file(node)),
        }
    }

    fn prepare_address_run(&mut self) {
        self.period = Period::Changes;
        self.observer.expect_address_changes();
        self.plan.permanent_faults.clear();
        (self.plan.mix.lose_disk, self.plan.mix.trigger) = (0, 0);
        if let Some(consistency) = &mut self.plan.consistency {
            consistency.stale_disk = 0;
        }
        for node in 0..self.plan.voters() {
            let config = Arc::make_mut(&mut self.plan.configs[node]);
            name_addresses(config);
            (config.scanned, config.repair) = (false, Repair::Off);
            self.hosts[node].config = trimmed(&self.file_with(node, Layout::FIRST), None);
        }
        self.cloud = Cloud::with_shared_addresses();
        for group in 0..self.plan.groups() {
            for address in 0..ADDRESSES {
                self.take(group, address, None);
            }
        }
        self.queue = Queue::new();
        self.make_faults_permanent();
        self.forked = false;
        for node in 0..self.plan.voters() {
            self.boot(node);
        }
    }

    /// Builds a node's configuration with the groups and VIPs of `layout`, and with the node's current voters.
    fn file_with(&self, node: usize, layout: Layout) -> Config {
        let mut file = layout.applied_to(&self.plan.configs[node]);
        file.nodes.clone_from(&self.hosts[node].config.nodes);
        // Include the grouping of VIPs in the configuration digest. The consistency check can then stop a new machine
        // that starts with the wrong grouping; nothing else would.
        if self.plan.consistency.is_some() || self.plan.changes_voters {
            file.shared = layout.digest();
        }
        file
    }

    fn roll_out_layout(&mut self, layout: Layout, rng: &mut Rng) {
        let (first, nodes) = (rng.index(self.plan.voters()), self.plan.voters());
        for offset in 0..nodes {
            let node = (first + offset) % nodes;
            self.give_layout(node, layout, rng);
            if self.is_provisioned(node) {
                self.run_for(rng.spread(0, self.plan.lease));
            }
        }
    }

    /// Gives a node a configuration file with `layout`, by reload or restart. Always restarts the node if it would
    /// refuse the reload.
    fn give_layout(&mut self, node: usize, layout: Layout, rng: &mut Rng) {
        // The operator does not update a machine that was removed.
        if self.is_provisioned(node) && !self.members.is_listed(node) {
            return;
        }
        self.trace.line(self.now, node, || format!("GETS {layout:?}"));
        let file = self.file_with(node, layout);
        let config = trimmed(&file, Some(self.hosts[node].config.as_ref()));
        let accepts =
            self.core(node).is_some_and(|(core, _)| core.reload_refusals(&config).is_empty());
        if accepts && rng.percent(80) {
            self.hosts[node].config = Arc::clone(&config);
            self.step(node, Input::Reload(config));
            self.kernel_reloads(node);
        } else {
            self.crash(node, false);
            self.hosts[node].config = trimmed(&file, None);
            self.boot(node);
        }
    }

    /// Whether clients get an answer on every VIP of the layout.
    fn serves(&self, layout: Layout) -> bool {
        let places =
            layout.groups.into_iter().zip(0..).filter_map(|(group, it)| Some((group?, it)));
        let mut places = places.filter(|(group, _)| *group == 0 || layout.has_second_group);
        places.all(|place| self.is_served(place))
    }

    /// Runs until `done` holds for every voter, while the operator restarts daemons and completes the voter changes.
    fn await_every_node(
        &mut self,
        layout: Layout,
        otherwise: &str,
        done: impl Fn(&Self, usize) -> bool,
    ) {
        let per_change = 30 * self.plan.longest_lease;
        let until = self.now + self.availability_bound() + self.members.changes() * per_change;
        while self.observer.violation.is_none() {
            let Some(node) = self.members.listed().find(|node| !done(self, *node)) else {
                return;
            };
            if self.now > until {
                self.trace_status();
                let name = self.plan.name(node);
                self.observer.violate("liveness", || format!("{name} {otherwise}"));
            }
            (0..self.plan.voters()).for_each(|node| self.revive(node));
            self.members_settle();
            self.run_operator();
            // A machine that was removed and added again may have an outdated configuration file.
            for node in self.members.listed() {
                if self.plan.changes_voters && self.hosts[node].config.shared != layout.digest() {
                    self.give_layout(node, layout, &mut Rng::new(self.now));
                }
            }
            self.run_for(self.plan.lease);
        }
    }
}
