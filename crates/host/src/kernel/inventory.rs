//! Records the VIPs that vipward has put on this host's interfaces, so that it can remove those that left the
//! configuration while the daemon was not running.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use vipward_sys::netlink::{InterfaceAddress, NetworkSnapshot};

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
    let read = || -> io::Result<Inventory> { Ok(serde_json::from_slice(&std::fs::read(path)?)?) };
    read().unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "cannot read {}; check `ip address` for removed VIPs", path.display());
        }
        Inventory::new()
    })
}

/// The VIPs that are recorded in the state directory `directory`. Blocks.
pub(crate) fn recorded_addresses(directory: &Path) -> Vec<IpAddr> {
    load(&directory.join(FILE_NAME)).into_iter().map(|entry| entry.ip).collect()
}

/// Writes the file whenever the inventory changes. There is no `fsync`, because addresses do not survive a reboot.
pub(super) async fn store(path: PathBuf, mut inventory: watch::Receiver<Inventory>) {
    let temporary = path.with_extension("json.new");
    while inventory.changed().await.is_ok() {
        let bytes = serde_json::to_vec(&*inventory.borrow_and_update());
        let written = async {
            tokio::fs::write(&temporary, bytes?).await?;
            tokio::fs::rename(&temporary, &path).await
        };
        if let Err(error) = written.await {
            tracing::warn!(%error, "cannot write {}", path.display());
        }
    }
}
