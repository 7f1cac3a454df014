//! Determines which node of the configuration this machine is.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use vipward_aws::ec2;
use vipward_config::{self as config, Config, HostIdentity, NodeChoice};
use vipward_core::NodeId;
use vipward_sys::netlink::Netlink;

use super::start::{RunError, RunOptions};
use super::startup_checks;

/// How long to wait for IMDS to return the instance ID, if the configuration contains instance IDs.
const IMDS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long startup with `node = "auto"` waits for this machine's first IP address. systemd waits for a minute.
const FIRST_ADDRESS_TIMEOUT: Duration = Duration::from_secs(50);
/// The time between checks for the first IP address.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A configuration, together with the node in it that this machine is.
#[derive(Clone, Debug)]
pub(crate) struct NodeIdentity {
    pub(crate) config: Config,
    pub(crate) name: String,
    pub(crate) me: NodeId,
}

impl NodeIdentity {
    /// Renumbers the nodes, groups and addresses so that they keep the IDs that they have in `before`.
    pub(crate) fn in_places_of(self, before: &Self) -> Self {
        let config = self.config.with_ids_of(&before.config);
        let me = config.node(&self.name).map_or(self.me, |(me, _)| me);
        Self { config, me, ..self }
    }
}

/// Loads the configuration file and determines which node this machine is.
pub(crate) async fn identify(path: &Path, node: Option<&str>) -> Result<NodeIdentity, RunError> {
    identify_in(config::load(path)?, path, node).await
}

/// Like [`identify`], but waits for an IP address, which a machine that has just booted may not have yet.
pub(super) async fn identify_at_start(options: &RunOptions) -> Result<NodeIdentity, RunError> {
    let deadline = tokio::time::Instant::now() + FIRST_ADDRESS_TIMEOUT;
    loop {
        let found = identify(&options.config, options.node.as_deref()).await;
        let may_come = matches!(found, Err(RunError::Machine(_)))
            && tokio::time::Instant::now() < deadline
            && own_addresses().await.is_empty();
        if !may_come {
            return found;
        }
        tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
    }
}

/// Like [`identify`], for a configuration that is already loaded.
pub(crate) async fn identify_in(
    config: Config,
    path: &Path,
    node: Option<&str>,
) -> Result<NodeIdentity, RunError> {
    startup_checks::check_startable(&config)
        .map_err(|why| RunError::Usage(format!("error: {}: {why}", path.display())))?;
    let name = match (node, &config.node) {
        (Some(name), _) => name.to_owned(),
        (None, NodeChoice::Named(name)) => name.clone(),
        (None, NodeChoice::Auto) => {
            let (hostname, addresses) = (config::hostname(), own_addresses().await);
            // An address may be that of the machine before; its instance id is not.
            let named = config.nodes.iter().any(|node| node.instance_id.is_some());
            let instance_id = if named { ec2::instance_id(IMDS_TIMEOUT).await } else { None };
            let machine = HostIdentity { hostname, addresses, instance_id };
            config::resolve_auto(&config, &machine)
                .map_err(|problem| RunError::Machine(format!("error: {problem}")))?
        }
    };
    // What the file names, it has: only the command line can be wrong here.
    let (me, _) = config
        .node(&name)
        .map_err(|error| RunError::Usage(format!("error: {}: --node: {error}", path.display())))?;
    Ok(NodeIdentity { config, name, me })
}

/// The IPv4 addresses of this machine's interfaces. Every machine has those of loopback.
pub(super) async fn own_addresses() -> Vec<IpAddr> {
    let Ok(netlink) = Netlink::open() else { return Vec::new() };
    let held = netlink.snapshot().await.map(|view| view.addresses).unwrap_or_default();
    held.iter().map(|held| held.ip).filter(|ip| ip.is_ipv4() && !ip.is_loopback()).collect()
}
