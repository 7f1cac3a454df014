//! Calls for secondary private IPv4 addresses and IPv6 addresses. An address is assigned to one interface at a
//! time, within a subnet.
//!
//! EC2 performs assignments asynchronously
//! (<https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_AssignPrivateIpAddresses.html>), so an acknowledged
//! address may not be remapped yet. Assignments have no ID; the interface ID serves as the association ID.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::types::{Filter, NetworkInterface};
use tokio::time::timeout;
use vipward_cloud::ProviderResponse;
use vipward_cloud::fence::Fence;
use vipward_core::{
    AddressId, Association, AssociationId, CallOutcome, GroupId, Holder, Observation,
};

use super::cluster::{Cluster, NO_ADDRESS};
use super::holder::node_of;
use super::identity::LocalIdentity;
use super::ipv6::Ipv6Cache;
use super::outcome::{answer, failed};

/// Sends a call, through the fence if there is one. The SDK's request builders share no trait.
macro_rules! send {
    ($call:expr, $fence:expr) => {
        match $fence {
            Some(fence) => $call.customize().interceptor(crate::sdk::Fenced(fence)).send().await,
            None => $call.send().await,
        }
    };
}

/// Assigns an address to `interface`. Only an IPv4 address can be reassigned from a different interface.
pub(super) async fn assign(
    client: &Client,
    ip: IpAddr,
    interface: &str,
    reassign: bool,
    fence: Option<Fence>,
) -> ProviderResponse<AssociationId> {
    if ip.is_ipv6() {
        let call = client
            .assign_ipv6_addresses()
            .network_interface_id(interface)
            .ipv6_addresses(ip.to_string());
        return answer(send!(call, fence), |output| {
            let listed: Vec<_> =
                output.assigned_ipv6_addresses().iter().map(|it| Some(it.as_str())).collect();
            confirm("AssignIpv6Addresses", output.network_interface_id(), &listed, interface, ip)
        });
    }

    let call = client
        .assign_private_ip_addresses()
        .network_interface_id(interface)
        .private_ip_addresses(ip.to_string())
        .allow_reassignment(reassign);
    answer(send!(call, fence), |output| {
        let listed: Vec<_> = output
            .assigned_private_ip_addresses()
            .iter()
            .map(|it| it.private_ip_address())
            .collect();
        confirm("AssignPrivateIpAddresses", output.network_interface_id(), &listed, interface, ip)
    })
}

/// Accepts a response only if the interface that it names and the addresses that it lists match the request.
fn confirm(
    operation: &str,
    named: Option<&str>,
    listed: &[Option<&str>],
    interface: &str,
    ip: IpAddr,
) -> Result<AssociationId, String> {
    let answer = format!("the {operation} response");
    match named.filter(|id| !id.is_empty()) {
        Some(id) if id == interface => {}
        Some(other) => return Err(format!("{answer} names {other} instead of {interface}")),
        None => return Err(format!("{answer} has no networkInterfaceId")),
    }

    // The response may omit an address that was already assigned.
    if listed.is_empty() || listed.iter().any(|text| is(*text, ip)) {
        return Ok(AssociationId(interface.into()));
    }
    Err(format!("{answer} does not include {ip}"))
}

/// Whether `text` is any spelling of `ip`.
fn is(text: Option<&str>, ip: IpAddr) -> bool {
    text.is_some_and(|text| text.parse::<IpAddr>() == Ok(ip))
}

/// Unassigns an address from the interface that was observed to have it.
pub(super) async fn unassign(
    client: &Client,
    ip: IpAddr,
    interface: &str,
    fence: Option<Fence>,
) -> ProviderResponse<()> {
    if ip.is_ipv6() {
        let call = client
            .unassign_ipv6_addresses()
            .network_interface_id(interface)
            .ipv6_addresses(ip.to_string());
        return answer(send!(call, fence), |_| Ok(()));
    }

    let call = client
        .unassign_private_ip_addresses()
        .network_interface_id(interface)
        .private_ip_addresses(ip.to_string());
    answer(send!(call, fence), |_| Ok(()))
}

/// The filter for interfaces that have one of `ips`, which are of one family, as primary or secondary address.
pub(super) fn with_addresses(ips: &[IpAddr]) -> Filter {
    let name = if ips.iter().any(IpAddr::is_ipv6) {
        "ipv6-addresses.ipv6-address"
    } else {
        "addresses.private-ip-address"
    };
    Filter::builder()
        .name(name)
        .set_values(Some(ips.iter().map(IpAddr::to_string).collect()))
        .build()
}

/// Reads who holds `addresses`: one observation for each, or an error. Another VPC may use the
/// same addresses: only interfaces of this node's subnet count.
pub(super) async fn describe(
    client: &Client,
    cluster: &Cluster,
    own: &LocalIdentity,
    cache: &Ipv6Cache,
    group: GroupId,
    addresses: &[AddressId],
) -> ProviderResponse<Vec<Observation>> {
    let Some(subnet) = &own.subnet else {
        return failed("the subnet of this node's network interface is not known yet").into();
    };
    let mut ips = Vec::with_capacity(addresses.len());
    for address in addresses {
        let Some(ip) = cluster.secondary(group, *address) else {
            return failed(NO_ADDRESS).into();
        };
        ips.push(ip);
    }

    let within = Filter::builder().name("subnet-id").values(&**subnet).build();
    let call = client.describe_network_interfaces().filters(with_addresses(&ips)).filters(within);
    answer(call.send().await, |output| {
        if output.next_token().is_some_and(|token| !token.is_empty()) {
            return Err("the DescribeNetworkInterfaces response is incomplete".to_owned());
        }

        let shown = output.network_interfaces();
        let mut observations = Vec::with_capacity(ips.len());
        for (address, ip) in addresses.iter().zip(&ips) {
            let seen = observation(cluster, own, *address, *ip, shown)?;
            if let IpAddr::V6(ip) = ip {
                cache.record(cluster, *ip, seen.association.as_ref(), shown);
            }
            observations.push(seen);
        }
        Ok(observations)
    })
}

/// Finds the holder of `ip` among the interfaces in a response.
fn observation(
    cluster: &Cluster,
    own: &LocalIdentity,
    address: AddressId,
    ip: IpAddr,
    shown: &[NetworkInterface],
) -> Result<Observation, String> {
    let has = |interface: &&NetworkInterface| {
        interface.private_ip_addresses().iter().any(|it| is(it.private_ip_address(), ip))
            || interface.ipv6_addresses().iter().any(|it| is(it.ipv6_address(), ip))
    };
    let mut holders = shown.iter().filter(has);
    let holder = holders.next();
    if holders.next().is_some() {
        // During a move, EC2 may list both interfaces. A later read resolves this.
        return Err(format!("the DescribeNetworkInterfaces response lists {ip} twice"));
    }

    let association = match holder {
        None => None,
        Some(interface) => {
            let id = interface.network_interface_id().filter(|id| !id.is_empty());
            let id = id.ok_or_else(|| {
                format!(
                    "the DescribeNetworkInterfaces response does not identify the holder of {ip}"
                )
            })?;
            let instance = interface.attachment().and_then(|it| it.instance_id());
            let primary = interface.private_ip_address();
            let holder = node_of(cluster, own, Some(id), instance, primary)
                .unwrap_or_else(|| Holder::Outside(id.into()));
            Some(Association { id: AssociationId(id.into()), holder })
        }
    };

    let entries = holder.into_iter().flat_map(NetworkInterface::private_ip_addresses);
    let has_elastic_ip = entries
        .filter(|entry| is(entry.private_ip_address(), ip))
        .any(|entry| entry.association().is_some());
    Ok(Observation { address, ip: Some(ip), association, has_elastic_ip })
}

/// An address that no interface can have: the link-local address of instance metadata.
const UNASSIGNABLE_IP: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// Tests the permissions for the two calls of a claim. They have no `DryRun`, so this sends calls that cannot succeed:
/// it assigns the interface's own primary address, and unassigns an address that no interface has. A call that is
/// refused for its parameters was permitted. That EC2 checks permissions first is an assumption (rule: preflight).
pub(super) async fn try_calls(
    client: &Client,
    interface: &str,
    primary: Ipv4Addr,
    within: Duration,
) -> [(&'static str, Result<(), CallOutcome>); 2] {
    let assign = timeout(within, assign(client, primary.into(), interface, false, None));
    let unassign = timeout(within, unassign(client, UNASSIGNABLE_IP.into(), interface, None));
    let (assigned, unassigned) = tokio::join!(assign, unassign);
    let assigned = assigned.map_or(Err(CallOutcome::Timeout), |answer| answer.result.map(drop));
    let unassigned = unassigned.map_or(Err(CallOutcome::Timeout), |answer| answer.result);
    [("AssignPrivateIpAddresses", assigned), ("UnassignPrivateIpAddresses", unassigned)]
}

/// Whether a test call was refused for its parameters, and so was permitted. Other refusals would also affect the real
/// call: a missing interface, a full interface, or an unsupported action.
pub(super) fn refused_for_content(outcome: &CallOutcome) -> bool {
    let CallOutcome::Refused { code } = outcome else { return false };
    let real = ["InvalidNetworkInterface", "PrivateIpAddressLimitExceeded", "InvalidAction"];
    !real.iter().any(|begin| code.starts_with(begin))
}
