//! Looks up this node's network interface (ENI): its MAC address for configuring the kernel, its subnet for reads, and
//! its primary address for the preflight.

use std::net::IpAddr;
use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::error::SdkError;
use aws_sdk_ec2::operation::describe_network_interfaces::DescribeNetworkInterfacesError;
use aws_sdk_ec2::types::{Filter, NetworkInterface};
use tokio::time::timeout;
use vipward_core::CallOutcome;

use super::cluster::AddressIds;
use super::context::Context;
use super::identity::{LocalIdentity, Mac};
use super::outcome::{failed, of_error};
use super::subnet;

/// The initial backoff between lookups of the interface. It doubles up to [`MAX_RETRY_DELAY`].
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_PAGE_SIZE: i32 = 1000;

/// Looks up this node's interface, retrying until that succeeds. Starts only once the configuration, possibly after a
/// reload, has a secondary address or an Elastic IP that is bound to one.
pub(super) async fn learn_own(context: &Context) {
    let mut pause = INITIAL_RETRY_DELAY;
    let mut ids = context.own.subscribe();
    if ids.wait_for(|own| own.interface_id.is_some()).await.is_err() {
        return;
    }

    let mut cluster = context.watch_cluster();
    if cluster.wait_for(|it| it.has_secondary() || it.binds_private()).await.is_err() {
        return;
    }

    loop {
        if learn_once(context).await {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_RETRY_DELAY);
    }
}

async fn learn_once(context: &Context) -> bool {
    let within = context.settings.call_timeout;
    let interface = context.own.borrow().interface_id.clone();
    let (Some(interface), Some(connections)) = (interface, context.connections()) else {
        return false;
    };

    // Instance metadata is faster than the API, and is available when the API is not.
    if let Some(metadata) = &context.metadata
        && let Ok(Some(mac)) = metadata.mac_of(&interface).await
        && let Some(mac) = parse_mac(&mac)
    {
        context.mac.send_replace(Some(mac));
    }

    if !context.credentials.loaded(within).await {
        return false;
    }
    let client = connections.pool().client;
    matches!(timeout(within, look(context, &client, &interface)).await, Ok(Ok(_)))
}

/// Reports the secondary IPv4 addresses that cannot be assigned in this node's subnet. The subnet's range is read only
/// from instance metadata, because the API would require an additional permission.
pub(super) async fn misplaced(context: &Context, interface: &str) -> Vec<String> {
    let known = context.own.borrow().range;
    let range = match (known, &context.metadata) {
        (Some(range), _) => range,
        (None, None) => return Vec::new(),
        (None, Some(metadata)) => {
            let Ok(Some(range)) = metadata.subnet_range(interface).await else { return Vec::new() };
            context.own.send_modify(|own| own.range = Some(range));
            range
        }
    };

    let cluster = context.cluster();
    let fault = |address: &AddressIds| match address {
        AddressIds::SecondaryIp { ip: ip @ IpAddr::V4(_) } => subnet::fault(range.into(), *ip),
        AddressIds::SecondaryIp { ip: IpAddr::V6(_) }
        | AddressIds::ElasticIp { .. }
        | AddressIds::Route(_)
        | AddressIds::Unmanaged(_) => None,
    };
    cluster.eligible_addresses().filter_map(fault).collect()
}

/// This machine's IDs, including its subnet, which is read now if it is not known yet.
pub(super) async fn with_subnet(
    context: &Context,
    client: &Client,
    interface: &str,
) -> Result<LocalIdentity, CallOutcome> {
    let own = context.own();
    if own.subnet.is_some() { Ok(own) } else { look(context, client, interface).await }
}

/// Reads this node's interface once, and caches the result.
async fn look(
    context: &Context,
    client: &Client,
    interface: &str,
) -> Result<LocalIdentity, CallOutcome> {
    let read = client.describe_network_interfaces().network_interface_ids(interface).send().await;
    let read = read.map_err(|error| of_error(&error))?;
    let unknown = |what: &str| {
        failed(format!("the DescribeNetworkInterfaces response does not include {what}"))
    };
    let [shown] = read.network_interfaces() else { return Err(unknown(interface)) };

    if let Some(mac) = shown.mac_address().and_then(parse_mac) {
        context.mac.send_replace(Some(mac));
    }

    let subnet = shown.subnet_id().filter(|id| !id.is_empty());
    let subnet = subnet.ok_or_else(|| unknown(&format!("the subnet of {interface}")))?;
    context.own.send_modify(|own| {
        own.subnet = Some(subnet.into());
        own.primary = shown.private_ip_address().and_then(|ip| ip.parse().ok());
    });
    Ok(context.own())
}

/// Reads all pages of the interfaces that match `filter`. In an account with very many interfaces, EC2 refuses most
/// filters without pagination.
pub(super) async fn matching_interfaces(
    client: &Client,
    filter: Filter,
) -> Result<Vec<NetworkInterface>, SdkError<DescribeNetworkInterfacesError>> {
    let pages = client.describe_network_interfaces().filters(filter).into_paginator();
    pages.page_size(MAX_PAGE_SIZE).items().send().try_collect().await
}

fn parse_mac(text: &str) -> Option<Mac> {
    let mut mac = [0; 6];
    let mut parts = text.split(':');
    for byte in &mut mac {
        *byte = u8::from_str_radix(parts.next()?, 16).ok()?;
    }
    parts.next().is_none().then_some(mac)
}
