//! Secondary private IP calls. An address is assigned to one interface at a time, within a subnet.
//!
//! EC2 performs assignments asynchronously
//! (<https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_AssignPrivateIpAddresses.html>), so an acknowledged
//! address may not be remapped yet. Assignments have no ID; the interface ID serves as the association ID.

use std::net::Ipv4Addr;
use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::operation::assign_private_ip_addresses::AssignPrivateIpAddressesOutput;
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
use super::outcome::{answer, failed};

/// Moves an address to `interface`; the flag is always said.
pub(super) async fn assign(
    client: &Client,
    ip: Ipv4Addr,
    interface: &str,
    reassign: bool,
    fence: Option<Fence>,
) -> ProviderResponse<AssociationId> {
    let call = client
        .assign_private_ip_addresses()
        .network_interface_id(interface)
        .private_ip_addresses(ip.to_string())
        .allow_reassignment(reassign);
    let sent = match fence {
        Some(fence) => call.customize().interceptor(crate::sdk::Fenced(fence)).send().await,
        None => call.send().await,
    };
    answer(sent, |output| {
        says(output, interface, ip)?;
        Ok(AssociationId(interface.into()))
    })
}

/// Whether an answer says what was asked for: one that does not is no success.
fn says(
    output: &AssignPrivateIpAddressesOutput,
    interface: &str,
    ip: Ipv4Addr,
) -> Result<(), String> {
    let answer = "the AssignPrivateIpAddresses response";
    match output.network_interface_id().filter(|id| !id.is_empty()) {
        Some(id) if id == interface => {}
        Some(other) => return Err(format!("{answer} names {other} instead of {interface}")),
        None => return Err(format!("{answer} has no networkInterfaceId")),
    }
    // An address that was there already need not be named again.
    let text = ip.to_string();
    let assigned = output.assigned_private_ip_addresses();
    if assigned.is_empty() || assigned.iter().any(|it| it.private_ip_address() == Some(&*text)) {
        return Ok(());
    }
    Err(format!("{answer} does not include {ip}"))
}

/// Takes an address off the interface that was seen to have it.
pub(super) async fn unassign(
    client: &Client,
    ip: Ipv4Addr,
    interface: &str,
    fence: Option<Fence>,
) -> ProviderResponse<()> {
    let call = client
        .unassign_private_ip_addresses()
        .network_interface_id(interface)
        .private_ip_addresses(ip.to_string());
    let sent = match fence {
        Some(fence) => call.customize().interceptor(crate::sdk::Fenced(fence)).send().await,
        None => call.send().await,
    };
    answer(sent, |_| Ok(()))
}

/// The filter for interfaces that have `ip`, as primary or secondary address.
pub(super) fn with_address(ip: Ipv4Addr) -> Filter {
    Filter::builder().name("addresses.private-ip-address").values(ip.to_string()).build()
}

/// Reads who holds `addresses`: one observation for each, or an error. Another VPC may use the
/// same addresses: only interfaces of this node's subnet count.
pub(super) async fn describe(
    client: &Client,
    cluster: &Cluster,
    own: &LocalIdentity,
    group: GroupId,
    addresses: &[AddressId],
) -> ProviderResponse<Vec<Observation>> {
    let Some(subnet) = &own.subnet else {
        return failed("the subnet of this node's network interface is not known yet").into();
    };
    let mut wanted = Filter::builder().name("addresses.private-ip-address");
    let mut ips = Vec::with_capacity(addresses.len());
    for address in addresses {
        let Some(ip) = cluster.secondary(group, *address) else {
            return failed(NO_ADDRESS).into();
        };
        wanted = wanted.values(ip.to_string());
        ips.push((*address, ip));
    }
    let within = Filter::builder().name("subnet-id").values(&**subnet).build();
    let call = client.describe_network_interfaces().filters(wanted.build()).filters(within);
    answer(call.send().await, |output| {
        if output.next_token().is_some_and(|token| !token.is_empty()) {
            return Err("the DescribeNetworkInterfaces response is incomplete".to_owned());
        }
        let shown = output.network_interfaces();
        let observe =
            |(address, ip): &(AddressId, Ipv4Addr)| observation(cluster, own, *address, *ip, shown);
        ips.iter().map(observe).collect()
    })
}

/// Who has `ip` among the interfaces shown.
fn observation(
    cluster: &Cluster,
    own: &LocalIdentity,
    address: AddressId,
    ip: Ipv4Addr,
    shown: &[NetworkInterface],
) -> Result<Observation, String> {
    let text = ip.to_string();
    let has = |interface: &&NetworkInterface| {
        let addresses = interface.private_ip_addresses();
        addresses.iter().any(|address| address.private_ip_address() == Some(&*text))
    };
    let mut holders = shown.iter().filter(has);
    let holder = holders.next();
    if holders.next().is_some() {
        // While it moves EC2 may show both: a later read tells.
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
    Ok(Observation { address, ip: Some(ip.into()), association })
}

/// An address that no interface ever has: link-local, that of instance metadata.
const UNASSIGNABLE_IP: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// What the two calls of a claim meet. They have no `DryRun`, so calls are made that cannot
/// succeed: this node's own primary address is assigned to its own interface, and an address that
/// no interface has is taken off it. Refused for its content means permitted. That EC2 looks at
/// permissions first is an assumption (rule: preflight).
pub(super) async fn try_calls(
    client: &Client,
    interface: &str,
    primary: Ipv4Addr,
    within: Duration,
) -> [(&'static str, Result<(), CallOutcome>); 2] {
    let assign = timeout(within, assign(client, primary, interface, false, None));
    let unassign = timeout(within, unassign(client, UNASSIGNABLE_IP, interface, None));
    let (assigned, unassigned) = tokio::join!(assign, unassign);
    let assigned = assigned.map_or(Err(CallOutcome::Timeout), |answer| answer.result.map(drop));
    let unassigned = unassigned.map_or(Err(CallOutcome::Timeout), |answer| answer.result);
    [("AssignPrivateIpAddresses", assigned), ("UnassignPrivateIpAddresses", unassigned)]
}

/// Whether a try was refused for what it asked for: then it was permitted. Other refusals would
/// meet the real call as well: no such interface, no room on it, no such action.
pub(super) fn refused_for_content(outcome: &CallOutcome) -> bool {
    let CallOutcome::Refused { code } = outcome else { return false };
    let real = ["InvalidNetworkInterface", "PrivateIpAddressLimitExceeded", "InvalidAction"];
    !real.iter().any(|begin| code.starts_with(begin))
}
