//! Keeps the IDs of groups and addresses stable across reloads. An ID is an index, so entries are only ever appended.
//! A removed entry keeps its slot, and gets it back if it returns.
//!
//! A daemon tracks up to 255 groups and 255 addresses per group, including any that were removed since it started. If a
//! reload exceeds a limit, restart the daemon with the old file, and then reload the new file.

use vipward_core::{AddressId, GroupId};

use super::typed::{Address, Config, Group};

impl Config {
    /// Reorders the nodes, groups and addresses so that each keeps the ID that it has in `before`.
    #[must_use]
    pub fn with_ids_of(self, before: &Self) -> Self {
        let mut config = self.with_node_ids_of(before);
        let nodes = config.nodes.len();
        let mut added = std::mem::take(&mut config.groups);
        let in_file: Vec<String> = added.iter().map(|group| group.name.clone()).collect();
        for old in &before.groups {
            config.groups.push(match added.iter().position(|group| group.name == old.name) {
                Some(index) => added.remove(index).with_address_ids_of(old),
                None => old.as_gone(nodes),
            });
        }
        config.groups.append(&mut added);

        let renumber = |id: &mut GroupId| {
            let name = in_file.get(id.index());
            let mut groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
            *id = groups.find(|(_, group)| Some(&group.name) == name).map_or(*id, |(new, _)| new);
        };
        config.checks.iter_mut().flat_map(|check| &mut check.groups).for_each(renumber);
        config.lvs.iter_mut().map(|lvs| &mut lvs.group).for_each(renumber);
        config.earlier_queues = before.queues().into_iter().map(str::to_owned).collect();
        config
    }

    /// The names of the queues in which changes of addresses wait, indexed by their numbers.
    pub(super) fn queues(&self) -> Vec<&str> {
        let mut queues: Vec<&str> = self.earlier_queues.iter().map(String::as_str).collect();
        let addresses = self.groups.iter().flat_map(|group| &group.addresses);
        for queue in addresses.filter_map(|address| address.queue(&self.cloud)) {
            if !queues.contains(&queue) {
                queues.push(queue);
            }
        }
        queues
    }
}

impl Group {
    /// The addresses that have not been removed, with their IDs.
    pub fn current_addresses(&self) -> impl Iterator<Item = (AddressId, &Address)> {
        let all = (0..=u8::MAX).map(AddressId).zip(&self.addresses);
        all.filter(|(id, _)| !self.removed.contains(id))
    }

    fn with_address_ids_of(mut self, before: &Self) -> Self {
        let mut added = std::mem::take(&mut self.addresses);
        for (id, old) in (0..=u8::MAX).map(AddressId).zip(&before.addresses) {
            let kept = added.iter().position(|address| address.fits_slot_of(old));
            if kept.is_none() {
                self.removed.push(id);
            }
            self.addresses.push(kept.map_or_else(|| old.clone(), |index| added.remove(index)));
        }
        self.addresses.append(&mut added);
        self
    }

    /// What remains of a removed group in a cluster with `nodes` node IDs.
    fn as_gone(&self, nodes: usize) -> Self {
        Self {
            priorities: vec![None; nodes],
            seamless: None,
            probe: None,
            removed: (0..=u8::MAX).map(AddressId).take(self.addresses.len()).collect(),
            gone: true,
            ..self.clone()
        }
    }
}

impl Address {
    /// The name that identifies the address on every node, and in the status.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::ElasticIp { allocation_id: id, .. } | Self::Command { id, .. } => id.clone(),
            Self::SecondaryIp { ip, .. } | Self::Announced { ip, .. } => ip.to_string(),
            Self::Route { destination, route_table, .. } => format!("{route_table}_{destination}"),
        }
    }

    /// An address with different settings is a different address. The exception is an Elastic IP's `private_ip`, which
    /// changes with the nodes.
    fn fits_slot_of(&self, old: &Self) -> bool {
        match (self, old) {
            (Self::ElasticIp { .. }, Self::ElasticIp { .. }) => self.name() == old.name(),
            (_, _) => self == old,
        }
    }
}
