//! Preflight checks of this node's interface, mainly whether a claim would take away one of its public addresses.
//!
//! A private address has at most one public address, so a claim disassociates any Elastic IP that is already there.
//! That is a problem if the node reaches the EC2 API through it. Otherwise failover works and it is only a warning,
//! because a failing preflight blocks switchovers.
//!
//! EC2 releases an auto-assigned public address when an Elastic IP takes its private address. When the Elastic IP moves
//! away, EC2 assigns a new one minutes later or never. In a subnet that uses an internet gateway, the node then cannot
//! reach the API, so it could become master only once. This is detectable in advance: requests to a public endpoint
//! come from the private address that the Elastic IP is or will be associated with, and which has no other public
//! address.
//!
//! The check inspects the connection that carried the last call, because a proxy, an endpoint in a VPC with public
//! ranges, and IPv6 are all independent routes.
//!
//! If a claim would displace the public IP through which the node reaches the API, the preflight fails. If it would
//! displace the node's own Elastic IP that API calls do not use, the preflight warns. In both cases, the first claim of
//! a new VIP waits. Displacing an auto-assigned IP that API calls do not use has no effect.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::interceptors::BeforeDeserializationInterceptorContextRef;
use aws_sdk_ec2::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_sdk_ec2::error::BoxError;
use aws_sdk_ec2::types::{NetworkInterface, NetworkInterfacePrivateIpAddress};
use aws_smithy_runtime_api::client::connection::CaptureSmithyConnection;
use ipnet::Ipv4Net;
use tokio::time::timeout;
use vipward_core::{AddressKind, CallOutcome};

use super::messages::{problem, sentence};
use super::{DESCRIBE_INTERFACES, ipv6};
use crate::ec2::cluster::{AddressIds, Cluster};
use crate::ec2::context::Context;
use crate::ec2::identity::LocalIdentity;
use crate::ec2::ipv6::Obstacles;
use crate::ec2::{outcome, route};

/// The remedy for an Elastic IP that is on a node's primary address instead of its `private_ip`.
const REBIND: &str = "in CloudShell, run the script that `vipward check --prerequisites --script` prints, which moves \
    the Elastic IP and gives this node a public IP of its own";

/// The result of [`check_interface`].
#[derive(Debug, Default)]
pub(super) struct InterfaceFindings {
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) unproven: Vec<String>,
    /// The allocation IDs of the Elastic IPs that are on this interface, but not on their `private_ip`.
    pub(super) misbound: Vec<String>,
    /// Whether the interface's source/destination check is enabled, although this node needs it disabled.
    pub(super) drops_routes: bool,
    pub(super) obstacles: Obstacles,
    /// The findings about claims that would displace an address that this node depends on, by allocation ID.
    displacements: BTreeMap<String, String>,
}

/// Reads this node's interface and checks it. If EC2 does not respond, other checks report that, and the earlier
/// problems remain (rule: same evidence).
pub(super) async fn check_interface(
    context: &Context,
    client: &Client,
    own: &LocalIdentity,
    interface: &str,
) -> InterfaceFindings {
    let (cluster, within) = (context.cluster(), context.settings.call_timeout);
    let mut found = InterfaceFindings::default();
    let (shown, source) = match read_interface(context, client, interface).await {
        Ok(Some(read)) => read,
        Ok(None) => return found,
        Err(outcome) => {
            found.problems.clone_from(&context.interface_problems.borrow());
            // All checks of IPv6 addresses depend on this read.
            if cluster.has(AddressKind::SecondaryIpv6) || !found.problems.is_empty() {
                found.problems.extend(problem(DESCRIBE_INTERFACES, "", &outcome, within));
            }
            let denied = matches!(outcome, CallOutcome::Denied { .. });
            if denied && cluster.has(AddressKind::ElasticIp) {
                found.warnings.push(format!(
                    "Cannot check whether a claim would displace a public address of {interface}: grant \
                     ec2:DescribeNetworkInterfaces to the node's role."
                ));
            }
            return found;
        }
    };

    let shown = &shown;
    found.problems.extend(attached_elsewhere(own, interface, shown));
    found.problems.extend(bound_to_nothing(&cluster, interface, shown));
    let source_check = route::drops_packets(&cluster, interface, shown);
    found.drops_routes = source_check.is_some();
    found.problems.extend(source_check);
    ipv6::check(context, client, interface, shown, &mut found).await;
    check_bindings(&cluster, shown, &mut found);
    check_public_addresses(&cluster, interface, shown, source, &mut found);
    context.interface_problems.send_replace(found.problems.clone());
    found
}

/// Why the first claim of the Elastic IP `vip` must wait, if it must (rule: harmless first claim).
pub(in crate::ec2) async fn displacement(context: &Context, vip: &str) -> Option<String> {
    // Without these, the claim itself is not sent.
    let (connections, interface) = context.connections().zip(context.own().interface_id)?;
    let pool = connections.pool();
    match read_interface(context, &pool.client, &interface).await {
        Ok(read) => {
            let ((shown, source), mut found) = (read?, InterfaceFindings::default());
            check_public_addresses(&context.cluster(), &interface, &shown, source, &mut found);
            found.displacements.remove(vip)
        }
        // Elastic IPs work without this permission, and the preflight warns about its absence.
        Err(CallOutcome::Denied { .. }) => None,
        Err(outcome) => {
            if outcome == CallOutcome::Timeout {
                connections.replace(&pool);
            }
            problem(DESCRIBE_INTERFACES, &interface, &outcome, context.settings.call_timeout)
        }
    }
}

/// Reads an interface. Also returns the private address from which the request went to the internet, if it did.
async fn read_interface(
    context: &Context,
    client: &Client,
    interface: &str,
) -> Result<Option<(NetworkInterface, Option<IpAddr>)>, CallOutcome> {
    let recorder = EndpointRecorder::default();
    let read = client.describe_network_interfaces().network_interface_ids(interface).customize();
    let read = timeout(context.settings.call_timeout, read.interceptor(recorder.clone()).send());
    let read = read.await.map_err(|_| CallOutcome::Timeout)?;
    let read = read.map_err(|error| outcome::of_error(&error))?;
    let [shown] = read.network_interfaces() else { return Ok(None) };

    let mut source = None;
    if let Some(endpoints @ Endpoints { to, .. }) = recorder.0.get() {
        // A VPC may have public ranges, so a public address may belong to a VPC endpoint.
        let inside = match &context.metadata {
            Some(metadata) if is_public(*to) => {
                metadata.ranges::<Ipv4Net>(interface, "vpc-ipv4-cidr-blocks").await
            }
            Some(_) | None => Ok(Vec::new()),
        };
        source = endpoints.internet_source(&inside.unwrap_or_default());
    }
    Ok(Some((shown.clone(), source)))
}

/// Reports if the interface is attached to a different instance from this node's.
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

/// Reports the Elastic IPs whose private address is not on the interface, which `DryRun` does not check.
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
                "{ip}, this node's private_ip for {allocation_id}, is not assigned to {interface}: assign it in EC2, \
                 or correct private_ip"
            )))
        }
        AddressIds::ElasticIp { .. }
        | AddressIds::SecondaryIp { .. }
        | AddressIds::Route(_)
        | AddressIds::Unmanaged(_) => None,
    })
}

/// The `private_ip` that this node's configuration gives an Elastic IP.
fn configured_private_ip<'a>(cluster: &'a Cluster, allocation: &str) -> Option<&'a str> {
    cluster.eligible_addresses().find_map(|address| {
        let AddressIds::ElasticIp { allocation_id, private_ip } = address else { return None };
        private_ip.as_deref().filter(|_| allocation_id == allocation)
    })
}

/// Warns about each Elastic IP that is on this interface, but not on its `private_ip`, as on a site that predates
/// vipward. It still counts as owned, because rebinding it would end connections, and could take the node's only public IP.
fn check_bindings(cluster: &Cluster, shown: &NetworkInterface, found: &mut InterfaceFindings) {
    for address in shown.private_ip_addresses() {
        let Some((actual, association)) = address.private_ip_address().zip(address.association())
        else {
            continue;
        };
        let Some(vip) = association.allocation_id() else { continue };
        let Some(configured) = configured_private_ip(cluster, vip).filter(|ip| *ip != actual)
        else {
            continue;
        };

        let remedy = if address.primary() == Some(true) {
            REBIND
        } else {
            "the next switchover corrects that"
        };
        found.warnings.push(format!(
            "The Elastic IP {} is on {actual}, and not on its private_ip {configured}: {remedy}.",
            association.public_ip().unwrap_or(vip)
        ));
        found.misbound.push(vip.to_owned());
    }
}

/// Reports the public addresses that this node loses by claiming or handing over an Elastic IP. `source` is the private
/// address from which it reaches the EC2 API over the internet, if it does.
fn check_public_addresses(
    cluster: &Cluster,
    interface: &str,
    shown: &NetworkInterface,
    source: Option<IpAddr>,
    found: &mut InterfaceFindings,
) {
    let source = source.map(|source| source.to_string());
    for address in shown.private_ip_addresses() {
        let (Some(private), Some(association)) =
            (address.private_ip_address(), address.association())
        else {
            continue;
        };

        let public = association.public_ip().unwrap_or("its public address");
        let reaches_api = source.as_deref() == Some(private);
        let allocation = association.allocation_id().filter(|id| !id.is_empty());
        let is_vip = allocation.is_some_and(|id| is_vip(cluster, id));
        let vip = vip_claimed_at(cluster, address);
        let Some(vip) = vip.or(allocation.filter(|_| is_vip)) else { continue };

        let fix = match configured_private_ip(cluster, vip) {
            Some(configured) if configured != private => REBIND.to_owned(),
            Some(_) if address.primary() != Some(true) => {
                format!("associate {public} with a different private address")
            }
            Some(_) | None => format!(
                "assign a secondary private address to {interface}, and set it as the private_ip of {vip}"
            ),
        };
        let message = if is_vip || association.ip_owner_id() == Some("amazon") {
            if !reaches_api || address.primary() != Some(true) {
                continue;
            }
            format!(
                "After handing over {vip}, this node cannot reach the EC2 API until EC2 assigns a new public IP, which \
                 can take minutes, because its requests use {public}: add a VPC endpoint for ec2, or {fix}."
            )
        } else if let Some(own) = allocation {
            let consequence =
                if reaches_api { ", through which it reaches the EC2 API" } else { "" };
            format!(
                "Claiming {vip} would disassociate this node's own Elastic IP {public} ({own}){consequence}, \
                 because both would use {private}: {fix}."
            )
        } else {
            continue;
        };

        if !is_vip {
            found.displacements.insert(vip.to_owned(), message.clone());
        }
        if reaches_api { &mut found.problems } else { &mut found.warnings }.push(message);
    }
}

/// Whether the Elastic IP belongs to any group of the cluster. Its master restores it if it is displaced.
fn is_vip(cluster: &Cluster, allocation: &str) -> bool {
    let mut addresses = cluster.groups.iter().flat_map(|group| &group.addresses);
    addresses.any(|address| address.allocation() == Some(allocation))
}

/// The allocation ID of the Elastic IP that this node would associate with a private address.
fn vip_claimed_at<'a>(
    cluster: &'a Cluster,
    target: &NetworkInterfacePrivateIpAddress,
) -> Option<&'a str> {
    cluster.eligible_addresses().find_map(|address| {
        let AddressIds::ElasticIp { allocation_id, private_ip } = address else { return None };
        let claimed = match private_ip {
            Some(ip) => target.private_ip_address() == Some(ip),
            None => target.primary() == Some(true),
        };
        claimed.then_some(allocation_id.as_str())
    })
}

/// Whether `ip` is a public IPv4 address.
fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !ip.is_private() && !ip.is_loopback() && !ip.is_link_local(),
        // An Elastic IP is an IPv4 address, so moving it does not affect IPv6 connectivity.
        IpAddr::V6(_) => false,
    }
}

/// The local and remote addresses of a connection.
#[derive(Clone, Copy, Debug)]
struct Endpoints {
    from: IpAddr,
    to: IpAddr,
}

impl Endpoints {
    /// The local address, if the connection leaves the VPC, whose ranges are `inside`, by a public IPv4 address.
    fn internet_source(&self, inside: &[Ipv4Net]) -> Option<IpAddr> {
        let is_inside =
            matches!(self.to, IpAddr::V4(ip) if inside.iter().any(|range| range.contains(&ip)));
        (is_public(self.to) && !is_inside).then_some(self.from)
    }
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
    use aws_sdk_ec2::types::NetworkInterfaceAssociation;

    use super::*;
    use crate::ec2::cluster::GroupAddresses;

    const PRIMARY: &str = "10.0.1.10";
    const SECONDARY: &str = "10.0.1.20";
    const AUTOMATIC: &str = "automatic";

    fn elastic_ip(allocation: &str, private_ip: Option<&str>) -> AddressIds {
        let private_ip = private_ip.map(str::to_owned);
        AddressIds::ElasticIp { allocation_id: allocation.to_owned(), private_ip }
    }

    /// Checks a node that may claim `vip`, has the public address `held` at `at`, and calls the API from `source`.
    fn check(vip: AddressIds, (held, at): (&str, &str), source: Option<&str>) -> InterfaceFindings {
        let group = |eligible, address| GroupAddresses {
            eligible,
            addresses: vec![address],
            ..GroupAddresses::default()
        };
        let groups = vec![group(true, vip), group(false, elastic_ip("eipalloc-other", None))];

        let association = NetworkInterfaceAssociation::builder().public_ip("198.51.100.10");
        let association = match held {
            AUTOMATIC => association.ip_owner_id("amazon"),
            allocation => association.ip_owner_id("123456789012").allocation_id(allocation),
        };
        let addresses = [PRIMARY, SECONDARY].map(|ip| {
            NetworkInterfacePrivateIpAddress::builder()
                .private_ip_address(ip)
                .primary(ip == PRIMARY)
                .set_association((ip == at).then(|| association.clone().build()))
                .build()
        });
        let shown = NetworkInterface::builder().set_private_ip_addresses(Some(addresses.into()));

        let (cluster, mut found) =
            (Cluster { groups, ..Cluster::default() }, InterfaceFindings::default());
        let source = source.map(|source| source.parse().unwrap());
        let shown = shown.build();
        check_bindings(&cluster, &shown, &mut found);
        check_public_addresses(&cluster, "eni-a", &shown, source, &mut found);
        found
    }

    #[test]
    fn losing_a_public_address_is_a_problem_only_if_api_calls_use_it() {
        for (bound_to, held, source, problems, warnings) in [
            // The node's own Elastic IP.
            (None, ("eipalloc-own", PRIMARY), Some(PRIMARY), 1, 0),
            (None, ("eipalloc-own", PRIMARY), None, 0, 1),
            (None, ("eipalloc-own", PRIMARY), Some(SECONDARY), 0, 1),
            (None, ("eipalloc-own", SECONDARY), Some(SECONDARY), 0, 0),
            (Some(PRIMARY), ("eipalloc-own", PRIMARY), Some(PRIMARY), 1, 0),
            (Some(SECONDARY), ("eipalloc-own", PRIMARY), Some(PRIMARY), 0, 0),
            (Some(SECONDARY), ("eipalloc-own", SECONDARY), Some(PRIMARY), 0, 1),
            // The cluster's VIPs are never the node's own.
            (None, ("eipalloc-vip", PRIMARY), None, 0, 0),
            (None, ("eipalloc-other", PRIMARY), None, 0, 0),
            (Some(SECONDARY), ("eipalloc-vip", SECONDARY), Some(PRIMARY), 0, 0),
            (None, ("eipalloc-vip", PRIMARY), Some(PRIMARY), 1, 0),
            (None, ("eipalloc-vip", PRIMARY), Some("10.0.9.10"), 0, 0),
            // An auto-assigned public address.
            (None, (AUTOMATIC, PRIMARY), Some(PRIMARY), 1, 0),
            (None, (AUTOMATIC, PRIMARY), None, 0, 0),
            (Some(SECONDARY), (AUTOMATIC, PRIMARY), Some(PRIMARY), 0, 0),
        ] {
            let found = check(elastic_ip("eipalloc-vip", bound_to), held, source);
            let counts = (found.problems.len(), found.warnings.len());
            assert_eq!(counts, (problems, warnings), "{bound_to:?} {held:?} {source:?}: {found:?}");
            let waits = problems + warnings > 0 && held.0 != "eipalloc-vip";
            assert_eq!(found.displacements.contains_key("eipalloc-vip"), waits, "{found:?}");
        }
    }

    #[test]
    fn an_elastic_ip_that_is_not_on_its_private_ip_is_a_warning_that_names_both() {
        for (source, problems) in [(None, 0), (Some(PRIMARY), 1)] {
            let vip = elastic_ip("eipalloc-vip", Some(SECONDARY));
            let found = check(vip, ("eipalloc-vip", PRIMARY), source);

            assert_eq!((found.problems.len(), found.warnings.len()), (problems, 1), "{found:?}");
            assert!(found.warnings[0].contains(PRIMARY) && found.warnings[0].contains(SECONDARY));
            assert!(found.problems.iter().chain(&found.warnings).all(|text| text.contains(REBIND)));
            assert_eq!(found.misbound, ["eipalloc-vip"]);
            assert!(found.displacements.is_empty(), "{found:?}");
        }
    }

    #[test]
    fn no_advice_asks_for_the_private_ip_that_is_already_set() {
        let vip = elastic_ip("eipalloc-vip", Some(SECONDARY));
        let found = check(vip, ("eipalloc-own", SECONDARY), None);
        assert!(!found.warnings[0].contains("private_ip"), "{found:?}");
    }

    #[test]
    fn without_elastic_ips_no_public_address_is_lost() {
        for held in [AUTOMATIC, "eipalloc-own"] {
            let vip = AddressIds::SecondaryIp { ip: [10, 0, 1, 50].into() };
            let found = check(vip, (held, PRIMARY), Some(PRIMARY));
            assert!(found.problems.is_empty() && found.warnings.is_empty(), "{found:?}");
        }
    }

    #[test]
    fn only_a_public_ipv4_endpoint_outside_the_vpc_needs_a_public_address() {
        for (to, vpc, needed) in [
            ("203.0.113.7", "198.51.100.0/24", true),
            ("203.0.113.7", "203.0.113.0/24", false),
            ("10.0.1.99", "198.51.100.0/24", false),
            ("2600:1f18::1", "198.51.100.0/24", false),
        ] {
            let endpoints = Endpoints { from: PRIMARY.parse().unwrap(), to: to.parse().unwrap() };
            let source = endpoints.internet_source(&[vpc.parse().unwrap()]);
            assert_eq!(source.is_some(), needed, "{to} {vpc}");
        }
    }
}
