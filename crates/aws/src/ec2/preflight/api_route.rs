//! Preflight checks of this node's interface, mainly whether its only route to the EC2 API depends on an address that
//! moves.
//!
//! EC2 releases an interface's auto-assigned public address when an Elastic IP is associated. When the Elastic IP moves
//! away, EC2 assigns a new one minutes later or never. In a subnet that uses an internet gateway, the node then cannot
//! reach the API, so it could become master only once. This is detectable in advance: requests to a public endpoint
//! come from the private address that the Elastic IP is or will be associated with, and which has no other public
//! address.
//!
//! The check inspects the connection that carried the last call, because a proxy, an endpoint in a VPC with public
//! ranges, and IPv6 are all independent routes.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::interceptors::BeforeDeserializationInterceptorContextRef;
use aws_sdk_ec2::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_ec2::error::BoxError;
use aws_sdk_ec2::types::NetworkInterface;
use aws_smithy_runtime_api::client::connection::CaptureSmithyConnection;
use ipnet::Ipv4Net;
use tokio::time::timeout;

use super::messages::sentence;
use crate::ec2::cluster::{AddressIds, Cluster};
use crate::ec2::context::Context;
use crate::ec2::identity::LocalIdentity;
use crate::ec2::route;

/// What this node's interface shows, where this node may read it. Without the permission, or
/// without an answer, nothing: other tries tell those problems.
pub(super) async fn hints(
    context: &Context,
    client: &Client,
    own: &LocalIdentity,
    interface: &str,
) -> Vec<String> {
    let (cluster, recorder) = (context.cluster(), EndpointRecorder::default());
    let read = client.describe_network_interfaces().network_interface_ids(interface).customize();
    let read = read.interceptor(recorder.clone()).send();
    let Ok(Ok(read)) = timeout(context.settings.call_timeout, read).await else {
        return Vec::new();
    };
    let [shown] = read.network_interfaces() else { return Vec::new() };
    let mut hints = Vec::new();
    hints.extend(attached_elsewhere(own, interface, shown));
    hints.extend(bound_to_nothing(&cluster, interface, shown));
    hints.extend(route::drops_packets(&cluster, interface, shown));
    if let Some(endpoints @ Endpoints { to, .. }) = recorder.0.get() {
        // Whoever asks for that has a public address there, and mostly none in the VPC.
        let inside = match &context.metadata {
            Some(metadata) if is_public(*to) => metadata.vpc_ranges(interface).await,
            Some(_) | None => Ok(Vec::new()),
        };
        hints.extend(moving_way_out(
            &cluster,
            interface,
            shown,
            endpoints,
            &inside.unwrap_or_default(),
        ));
    }
    hints
}

/// The interface is attached to another instance than this node is.
fn attached_elsewhere(
    own: &LocalIdentity,
    interface: &str,
    shown: &NetworkInterface,
) -> Option<String> {
    let attached = shown.attachment()?.instance_id().filter(|id| !id.is_empty())?;
    let own = own.instance_id.as_deref()?;
    (attached != own).then(|| {
        sentence(&format!(
            "the interface {interface} belongs to {attached}, but this node is {own}: \
             correct its network_interface_id, or its instance_id"
        ))
    })
}

/// Elastic IPs whose private address the interface does not have: `DryRun` does not look at it.
fn bound_to_nothing(
    cluster: &Cluster,
    interface: &str,
    shown: &NetworkInterface,
) -> impl Iterator<Item = String> {
    let has = |ip: &str| {
        let mut addresses = shown.private_ip_addresses().iter();
        addresses.any(|address| address.private_ip_address() == Some(ip))
    };
    cluster.eligible_addresses().filter_map(move |address| match address {
        AddressIds::ElasticIp { allocation_id, private_ip: Some(ip) } if !has(ip) => {
            Some(sentence(&format!(
                "{ip}, the private_ip of {allocation_id} at this node, is no address of \
                 {interface}: assign it there in EC2, or correct private_ip"
            )))
        }
        AddressIds::ElasticIp { .. }
        | AddressIds::SecondaryIp { .. }
        | AddressIds::Route(_)
        | AddressIds::Unmanaged(_) => None,
    })
}

/// Requests leave by an address that a move of an elastic IP takes away.
fn moving_way_out(
    cluster: &Cluster,
    interface: &str,
    shown: &NetworkInterface,
    endpoints: &Endpoints,
    inside: &[Ipv4Net],
) -> Option<String> {
    let is_inside =
        |ip: IpAddr| matches!(ip, IpAddr::V4(ip) if inside.iter().any(|it| it.contains(&ip)));
    if !is_public(endpoints.to) || is_inside(endpoints.to) {
        return None;
    }
    let source = endpoints.from.to_string();
    let addresses = shown.private_ip_addresses();
    let from = addresses.iter().find(|a| a.private_ip_address() == Some(&*source))?;
    // Elastic IPs are associated with the primary private address.
    let association = from.association().filter(|_| from.primary() == Some(true))?;
    let public = association.public_ip().unwrap_or("its public address");
    let mut moving = cluster.eligible_addresses().filter_map(AddressIds::allocation);
    let moves = moving.any(|id| association.allocation_id() == Some(id));
    let automatic = association.ip_owner_id() == Some("amazon");
    (moves || automatic).then(|| {
        sentence(&format!(
            "after handing an elastic IP over this node cannot reach the EC2 API any more, or only minutes later, \
             when EC2 gives it an automatic address again: its requests leave by {public} of {interface}; add a VPC \
             endpoint for ec2, or a second elastic IP on another address of the node and send them from there"
        ))
    })
}

/// Neither in a VPC nor on this host.
fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !ip.is_private() && !ip.is_loopback() && !ip.is_link_local(),
        // An elastic IP is an IPv4 address: a way out by IPv6 stays.
        IpAddr::V6(_) => false,
    }
}

/// The local and remote addresses of a connection.
#[derive(Clone, Copy, Debug)]
struct Endpoints {
    from: IpAddr,
    to: IpAddr,
}

/// An interceptor that records the addresses of the connection that carried a call, unless it used a proxy.
#[derive(Clone, Debug, Default)]
struct EndpointRecorder(Arc<OnceLock<Endpoints>>);

impl Intercept for EndpointRecorder {
    fn name(&self) -> &'static str {
        "way out"
    }

    fn read_before_deserialization(
        &self,
        _: &BeforeDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        bag: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let connection =
            bag.load::<CaptureSmithyConnection>().and_then(CaptureSmithyConnection::get);
        let ends = connection.and_then(|it| Some((it.local_addr()?, it.remote_addr()?)));
        if let Some((from, to)) = ends {
            let ip = |at: SocketAddr| at.ip().to_canonical();
            let _ = self.0.set(Endpoints { from: ip(from), to: ip(to) });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::{NetworkInterfaceAssociation, NetworkInterfacePrivateIpAddress};

    use super::*;
    use crate::ec2::cluster::GroupAddresses;

    const PUBLIC: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 7));

    /// An interface whose address 10.0.1.10 has this public one.
    fn shown(primary: bool, association: Option<NetworkInterfaceAssociation>) -> NetworkInterface {
        let address = NetworkInterfacePrivateIpAddress::builder()
            .private_ip_address("10.0.1.10")
            .primary(primary)
            .set_association(association);
        NetworkInterface::builder().private_ip_addresses(address.build()).build()
    }

    fn hint(shown: &NetworkInterface, to: IpAddr, source: &str, inside: &[&str]) -> Option<String> {
        let addresses = vec![AddressIds::ElasticIp {
            allocation_id: "eipalloc-1".to_owned(),
            private_ip: None,
        }];
        let group = GroupAddresses { eligible: true, addresses, ..GroupAddresses::default() };
        let cluster = Cluster { groups: vec![group], ..Cluster::default() };
        let inside: Vec<Ipv4Net> = inside.iter().map(|range| range.parse().unwrap()).collect();
        moving_way_out(
            &cluster,
            "eni-a",
            shown,
            &Endpoints { from: source.parse().unwrap(), to },
            &inside,
        )
    }

    #[test]
    fn a_way_out_that_a_move_takes_away_is_seen() {
        let association = |allocation: Option<&str>, owner: &str| {
            let association = NetworkInterfaceAssociation::builder().public_ip("198.51.100.10");
            let association = association.ip_owner_id(owner);
            association.set_allocation_id(allocation.map(str::to_owned)).build()
        };
        let moving = association(Some("eipalloc-1"), "123456789012");
        let automatic = association(None, "amazon");
        let fixed = association(Some("eipalloc-9"), "123456789012");
        let inside = IpAddr::from([10, 0, 1, 99]);
        for (seen, shown, endpoint, source) in [
            (true, shown(true, Some(moving.clone())), PUBLIC, "10.0.1.10"),
            (true, shown(true, Some(automatic)), PUBLIC, "10.0.1.10"),
            (false, shown(true, Some(fixed)), PUBLIC, "10.0.1.10"),
            (false, shown(true, None), PUBLIC, "10.0.1.10"),
            (false, shown(false, Some(moving.clone())), PUBLIC, "10.0.1.10"),
            (false, shown(true, Some(moving.clone())), PUBLIC, "10.0.9.10"),
            (false, shown(true, Some(moving)), inside, "10.0.1.10"),
        ] {
            assert_eq!(hint(&shown, endpoint, source, &[]).is_some(), seen, "{shown:?} {endpoint}");
        }
        // An endpoint in a VPC with public ranges, and one that is reached by IPv6, stay.
        let automatic = shown(true, Some(association(None, "amazon")));
        assert!(hint(&automatic, PUBLIC, "10.0.1.10", &["203.0.113.0/24"]).is_none());
        assert!(hint(&automatic, PUBLIC, "10.0.1.10", &["198.51.100.0/24"]).is_some());
        assert!(hint(&automatic, "2600:1f18::1".parse().unwrap(), "10.0.1.10", &[]).is_none());
    }
}
