//! What this node's network interface is: its MAC for the kernel, its subnet for reads, its primary
//! address for the preflight.

use std::time::Duration;

use aws_sdk_ec2::Client;
use tokio::time::timeout;
use vipward_core::{AddressKind, CallOutcome};

use super::access::Access;
use super::cluster::AddressIds;
use super::identity::{Mac, Own};
use super::outcome::{failed, of_error};
use super::subnet;

/// Pause between two tries to learn what this node's interface is: doubled up to [`RETRY_MOST`].
const RETRY: Duration = Duration::from_millis(50);
const RETRY_MOST: Duration = Duration::from_secs(5);
/// A reload may bring the first secondary address.
const LOOK: Duration = Duration::from_secs(30);

/// Learns what this node's interface is: its MAC for the kernel, its subnet for reads, its primary
/// address for the preflight. Only where there is a secondary address, or one may come.
pub(super) async fn learn_own(access: &Access) {
    let mut pause = RETRY;
    let mut ids = access.own.subscribe();
    if ids.wait_for(|own| own.interface_id.is_some()).await.is_err() {
        return;
    }
    loop {
        let cluster = access.cluster();
        if !cluster.has(AddressKind::SecondaryIp) && !cluster.binds_private() {
            tokio::time::sleep(LOOK).await;
            continue;
        }
        if learn_once(access).await {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MOST);
    }
}

async fn learn_once(access: &Access) -> bool {
    let within = access.settings.call_timeout;
    let interface = access.own.borrow().interface_id.clone();
    let (Some(interface), Some(connections)) = (interface, access.connections()) else {
        return false;
    };
    // Metadata is nearer, and there when the API is not.
    if let Some(metadata) = &access.metadata
        && let Ok(Some(mac)) = metadata.mac_of(&interface).await
        && let Some(mac) = parse_mac(&mac)
    {
        access.mac.send_replace(Some(mac));
    }
    if !access.credentials.loaded(within).await {
        return false;
    }
    let client = connections.pool().client;
    matches!(timeout(within, look(access, &client, &interface)).await, Ok(Ok(_)))
}

/// Which secondary addresses no call can bring to this node, for its subnet's sake. Only metadata
/// tells the range: the API would take a further permission.
pub(super) async fn misplaced(access: &Access, interface: &str) -> Vec<String> {
    let known = access.own.borrow().range;
    let range = match (known, &access.metadata) {
        (Some(range), _) => range,
        (None, None) => return Vec::new(),
        (None, Some(metadata)) => {
            let Ok(Some(range)) = metadata.subnet_range(interface).await else { return Vec::new() };
            access.own.send_modify(|own| own.range = Some(range));
            range
        }
    };
    let cluster = access.cluster();
    let fault = |address: &AddressIds| match address {
        AddressIds::SecondaryIp { ip } => subnet::fault(range, *ip),
        AddressIds::ElasticIp { .. } | AddressIds::Route(_) | AddressIds::Elsewhere(_) => None,
    };
    cluster.mine().filter_map(fault).collect()
}

/// What this node knows of itself, its subnet included: read now if nothing has told it yet.
pub(super) async fn with_subnet(
    access: &Access,
    client: &Client,
    interface: &str,
) -> Result<Own, CallOutcome> {
    let own = access.own();
    if own.subnet.is_some() { Ok(own) } else { look(access, client, interface).await }
}

/// Reads this node's interface once, and keeps what it shows.
async fn look(access: &Access, client: &Client, interface: &str) -> Result<Own, CallOutcome> {
    let read = client.describe_network_interfaces().network_interface_ids(interface).send().await;
    let read = read.map_err(|error| of_error(&error))?;
    let unknown = |what: &str| {
        failed(format!("the answer to DescribeNetworkInterfaces does not show {what}"))
    };
    let [shown] = read.network_interfaces() else { return Err(unknown(interface)) };
    if let Some(mac) = shown.mac_address().and_then(parse_mac) {
        access.mac.send_replace(Some(mac));
    }
    let subnet = shown.subnet_id().filter(|id| !id.is_empty());
    let subnet = subnet.ok_or_else(|| unknown(&format!("the subnet of {interface}")))?;
    access.own.send_modify(|own| {
        own.subnet = Some(subnet.into());
        own.primary = shown.private_ip_address().and_then(|ip| ip.parse().ok());
    });
    Ok(access.own())
}

fn parse_mac(text: &str) -> Option<Mac> {
    let mut mac = [0; 6];
    let mut parts = text.split(':');
    for byte in &mut mac {
        *byte = u8::from_str_radix(parts.next()?, 16).ok()?;
    }
    parts.next().is_none().then_some(mac)
}
