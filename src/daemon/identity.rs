//! Which node of the file this machine is.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use vipward_aws::ec2;
use vipward_config::{self as config, Config, Machine, NodeChoice};
use vipward_core::NodeId;
use vipward_sys::netlink::Netlink;

use super::start::{RunError, RunOptions};
use super::verdict;

/// How long instance metadata is asked who this machine is, where the file names instances.
const IDENTITY_PATIENCE: Duration = Duration::from_secs(5);
/// How long a start with `node = "auto"` waits for this machine's first address; systemd waits for a minute.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(50);
/// From one look at the addresses to the next.
const ADDRESS_PAUSE: Duration = Duration::from_millis(500);

/// A configuration, and which of its nodes this machine is.
#[derive(Clone, Debug)]
pub(crate) struct Identified {
    pub(crate) config: Config,
    pub(crate) name: String,
    pub(crate) me: NodeId,
}

impl Identified {
    /// The same, with the ids that a process has which started with `before`.
    pub(crate) fn in_places_of(self, before: &Self) -> Self {
        let config = self.config.in_places_of(&before.config);
        let me = config.node(&self.name).map_or(self.me, |(me, _)| me);
        Self { config, me, ..self }
    }
}

/// Reads the file and finds out which node this machine is.
pub(crate) async fn identify(path: &Path, node: Option<&str>) -> Result<Identified, RunError> {
    identify_in(config::load(path)?, path, node).await
}

/// The same when the machine has just booted: its address may still be on its way.
pub(super) async fn identify_at_start(options: &RunOptions) -> Result<Identified, RunError> {
    let patience = tokio::time::Instant::now() + ADDRESS_PATIENCE;
    loop {
        let found = identify(&options.config, options.node.as_deref()).await;
        let may_come = matches!(found, Err(RunError::Machine(_)))
            && tokio::time::Instant::now() < patience
            && own_addresses().await.is_empty();
        if !may_come {
            return found;
        }
        tokio::time::sleep(ADDRESS_PAUSE).await;
    }
}

/// The same for a file that was read already.
pub(crate) async fn identify_in(
    config: Config,
    path: &Path,
    node: Option<&str>,
) -> Result<Identified, RunError> {
    verdict::startable(&config)
        .map_err(|why| RunError::Usage(format!("error: {}: {why}", path.display())))?;
    let name = match (node, &config.node) {
        (Some(name), _) => name.to_owned(),
        (None, NodeChoice::Named(name)) => name.clone(),
        (None, NodeChoice::Auto) => {
            let (hostname, addresses) = (config::hostname(), own_addresses().await);
            // An address may be that of the machine before; its instance id is not.
            let named = config.nodes.iter().any(|node| node.instance_id.is_some());
            let instance_id = if named { ec2::instance_id(IDENTITY_PATIENCE).await } else { None };
            let machine = Machine { hostname, addresses, instance_id };
            config::resolve_auto(&config, &machine)
                .map_err(|problem| RunError::Machine(format!("error: {problem}")))?
        }
    };
    // What the file names, it has: only the command line can be wrong here.
    let (me, _) = config
        .node(&name)
        .map_err(|error| RunError::Usage(format!("error: {}: --node: {error}", path.display())))?;
    Ok(Identified { config, name, me })
}

/// The IPv4 addresses of this machine's interfaces. Every machine has those of loopback.
pub(super) async fn own_addresses() -> Vec<IpAddr> {
    let Ok(netlink) = Netlink::open() else { return Vec::new() };
    let held = netlink.view().await.map(|view| view.held).unwrap_or_default();
    held.iter().map(|held| held.ip).filter(|ip| ip.is_ipv4() && !ip.is_loopback()).collect()
}
