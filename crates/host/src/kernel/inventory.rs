//! Records the VIPs that vipward has put on this host's interfaces. The next daemon restores the cloud VIPs after a
//! reboot, and removes the VIPs that left the configuration while no daemon was running.
//!
//! After a reboot, the cloud may still send a VIP's traffic to the node. Unless the group has
//! `on_isolation = "release"`, the daemon therefore adds the node's former VIPs to the kernel again, without announcing
//! them. It keeps each VIP until the cloud sends its traffic elsewhere.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use vipward_config::Config;
use vipward_core::{NodeId, OnIsolation};
use vipward_sys::netlink::{InterfaceAddress, NetworkSnapshot};

use super::{AddressPolicy, local_addresses};
use crate::json_file;

/// The file's name in the state directory.
pub(super) const FILE_NAME: &str = "kernel-addresses.json";

/// The VIPs that vipward has added, and that were still present when it last looked.
pub(super) type Inventory = BTreeSet<Entry>;

/// A VIP on an interface.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Entry {
    ip: IpAddr,
    interface: String,
}

impl Entry {
    /// `None` unless `address` is a host address, the only kind that vipward adds.
    pub(super) fn of(address: &InterfaceAddress, view: &NetworkSnapshot) -> Option<Self> {
        let link = view.links.iter().find(|link| link.index == address.link)?;
        let is_host = address.prefix == if address.ip.is_ipv4() { 32 } else { 128 };
        is_host.then(|| Self { ip: address.ip, interface: link.name.clone() })
    }
}

/// Reads the file. Blocks. A missing or unusable file is an empty inventory.
pub(super) fn load(path: &Path) -> Inventory {
    json_file::load(path, "check `ip address` for removed VIPs")
}

/// The VIPs that are recorded in the state directory `directory`. Blocks.
pub(crate) fn recorded_addresses(directory: &Path) -> Vec<IpAddr> {
    load(&directory.join(FILE_NAME)).into_iter().map(|entry| entry.ip).collect()
}

/// The recorded VIPs that stay on their interfaces until the core decides otherwise, because the cloud may still deliver
/// their traffic to this node (rule: departure). VIPs that only a master may have are excluded.
pub(super) fn inherited(inventory: &Inventory, config: &Config, me: NodeId) -> BTreeSet<IpAddr> {
    let recorded: BTreeSet<IpAddr> = inventory.iter().map(|entry| entry.ip).collect();
    let mut addresses = local_addresses(config, me);
    addresses.retain(|address| {
        let group = config.groups.get(address.id.0.index());
        address.policy == AddressPolicy::OnDemand
            && group.is_some_and(|group| group.on_isolation != OnIsolation::Release)
            && recorded.contains(&address.ip)
    });
    addresses.iter().map(|address| address.ip).collect()
}

/// Deletes the record in the state directory `directory`. Blocks.
pub(crate) fn forget_addresses(directory: &Path) -> io::Result<()> {
    match std::fs::remove_file(directory.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::compat_fixtures::{assert_preserved, compat_path};

    use super::*;

    #[test]
    fn only_recorded_vips_that_a_standby_may_keep_are_inherited() {
        let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
[cloud]
region = "eu-west-1"
[[groups]]
name = "kept"
priority = { a = 2, b = 1 }
addresses = [{ kind = "secondary-ip", ip = "10.0.1.50" }, { kind = "secondary-ip", ip = "10.0.1.51" }]
[[groups]]
name = "released"
priority = { a = 2, b = 1 }
on_isolation = "release"
addresses = [{ kind = "secondary-ip", ip = "10.0.1.52" }]
[[groups]]
name = "announced"
priority = { a = 2, b = 1 }
addresses = [{ kind = "announced", ip = "10.0.1.53" }]
"#;
        let config = vipward_config::parse(text, "vipward.toml").unwrap();

        let ip = |host| IpAddr::from([10, 0, 1, host]);
        let entry = |host| Entry { ip: ip(host), interface: "eth0".to_owned() };
        let recorded = Inventory::from([50, 52, 53, 54].map(entry));
        assert_eq!(inherited(&recorded, &config, NodeId(0)), BTreeSet::from([ip(50)]));
    }

    #[test]
    fn inventories_of_earlier_releases_are_read_completely() {
        for release in ["dbf1fc0", "41a9ede", "797e796", "e71af961"] {
            let path = compat_path(release).join("state/lb-a").join(FILE_NAME);
            assert_preserved(&path, &serde_json::to_value(load(&path)).unwrap());
        }
    }
}
