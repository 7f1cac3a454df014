//! Records the VIPs that vipward has put on this host's interfaces, so that it can remove those that left the
//! configuration while the daemon was not running.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use vipward_sys::netlink::{InterfaceAddress, NetworkSnapshot};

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
