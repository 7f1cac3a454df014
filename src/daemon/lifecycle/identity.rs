//! Determines which node of the configuration this machine is.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use vipward_aws::ec2;
use vipward_config::{self as config, Config, HostIdentity, NodeChoice};
use vipward_core::NodeId;
use vipward_sys::netlink::{Netlink, NetworkSnapshot};

use super::start::{RunError, RunOptions};
use super::startup_checks;

/// How long to wait for IMDS to return the instance ID, if the configuration contains instance IDs.
const IMDS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long startup with `node = "auto"` waits for this machine's first IP address. systemd waits for a minute.
const FIRST_ADDRESS_TIMEOUT: Duration = Duration::from_secs(50);
/// The time between checks for the first IP address.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a netlink request for the addresses may time out. On an overloaded machine, some do.
const READ_ATTEMPTS: u32 = 10;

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
pub(crate) async fn identify_at_start(options: &RunOptions) -> Result<NodeIdentity, RunError> {
    let attempt = || identify(&options.config, options.node.as_deref());
    retry_without_address(own_addresses, attempt).await
}

/// Repeats `attempt` while it fails on a machine that had no address when the attempt began.
async fn retry_without_address<T, A, F>(
    addresses: impl Fn() -> A,
    attempt: impl Fn() -> F,
) -> Result<T, RunError>
where
    A: Future<Output = io::Result<Vec<IpAddr>>>,
    F: Future<Output = Result<T, RunError>>,
{
    let deadline = tokio::time::Instant::now() + FIRST_ADDRESS_TIMEOUT;
    loop {
        // Read them first: an address can arrive while the attempt waits for IMDS.
        let had_address = addresses().await.is_ok_and(|held| !held.is_empty());
        let found = attempt().await;

        let may_come = !had_address
            && matches!(found, Err(RunError::Machine(_)))
            && tokio::time::Instant::now() < deadline;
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
            let hostname = config::hostname();
            let (addresses, read_error) = match own_addresses().await {
                Ok(addresses) => (addresses, None),
                // The instance ID or the hostname may be enough.
                Err(error) => (Vec::new(), Some(error)),
            };

            // An IP address can be inherited from a replaced machine, but an instance ID cannot.
            let named = config.nodes.iter().any(|node| node.instance_id.is_some());
            let instance_id = match (named, config.cloud.is_alibaba()) {
                (false, _) => None,
                (true, false) => ec2::instance_id(IMDS_TIMEOUT).await,
                (true, true) => vipward_alibaba::instance_id().await,
            };

            let machine = HostIdentity { hostname, addresses, instance_id };
            config::resolve_auto(&config, &machine).map_err(|problem| match read_error {
                Some(source) => RunError::System {
                    what: "read this machine's IP addresses for node = \"auto\"",
                    source,
                },
                None => RunError::Machine(format!("error: {problem}")),
            })?
        }
    };

    // A name from the file has been validated, so only `--node` can be wrong here.
    let (me, _) = config
        .node(&name)
        .map_err(|error| RunError::Usage(format!("error: {}: --node: {error}", path.display())))?;
    Ok(NodeIdentity { config, name, me })
}

/// The IPv4 addresses of this machine's interfaces, except loopback addresses, which every machine has.
pub(crate) async fn own_addresses() -> io::Result<Vec<IpAddr>> {
    let view = retry_timeouts(network_snapshot).await?;
    let all = view.addresses.iter().map(|held| held.ip);
    Ok(all.filter(|ip| ip.is_ipv4() && !ip.is_loopback()).collect())
}

/// Uses a new socket, because the kernel refuses a dump on one whose last dump is unfinished.
async fn network_snapshot() -> io::Result<NetworkSnapshot> {
    let netlink = Netlink::open()?;
    netlink.snapshot().await
}

/// Calls `read` until it does not time out, at most [`READ_ATTEMPTS`] times.
async fn retry_timeouts<T, F>(read: impl Fn() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    for _ in 1..READ_ATTEMPTS {
        let result = read().await;
        if !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            return result;
        }
    }
    read().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    /// Reads from a source that fails `failures` times. Returns the outcome and the number of calls.
    async fn read_after(failures: u32, kind: io::ErrorKind) -> (Result<(), io::ErrorKind>, u32) {
        let calls = Cell::new(0_u32);
        let read = || {
            calls.set(calls.get() + 1);
            ready(if calls.get() > failures { Ok(()) } else { Err(io::Error::from(kind)) })
        };
        let result = retry_timeouts(read).await;
        (result.map_err(|error| error.kind()), calls.get())
    }

    #[tokio::test]
    async fn only_timeouts_are_retried_and_the_last_one_is_reported() {
        let (timeout, denied) = (io::ErrorKind::TimedOut, io::ErrorKind::PermissionDenied);
        assert_eq!(read_after(2, timeout).await, (Ok(()), 3));
        assert_eq!(read_after(u32::MAX, timeout).await, (Err(timeout), READ_ATTEMPTS));
        assert_eq!(read_after(1, denied).await, (Err(denied), 1));
    }

    #[tokio::test]
    async fn an_address_that_arrives_during_an_attempt_leads_to_one_more() {
        let attempts = Cell::new(0_u32);
        let addresses = || {
            let address = (attempts.get() > 0).then_some(IpAddr::from([192_u8, 0, 2, 1]));
            ready(Ok::<Vec<IpAddr>, io::Error>(address.into_iter().collect()))
        };
        let attempt = || {
            attempts.set(attempts.get() + 1);
            ready(Err::<(), RunError>(RunError::Machine("no node matches".into())))
        };
        let found = retry_without_address(addresses, attempt).await;
        assert!(matches!(found, Err(RunError::Machine(_))));
        assert_eq!(attempts.get(), 2);
    }
}
