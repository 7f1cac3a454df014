//! Preflight checks for IPv6 addresses and routes: the network layout, a free slot on the interface, and permissions.
//!
//! Each node judges only whether it can receive an address itself, so a misplaced peer does not fail a healthy node.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::types::{Filter, InstanceType, NetworkInterface};
use ipnet::{IpNet, Ipv6Net};
use tokio::time::timeout;
use vipward_core::{CallOutcome, NodeId};

use super::DESCRIBE_INTERFACES;
use super::api_route::InterfaceFindings;
use super::messages::{problem, sentence};
use crate::ec2::cluster::{AddressIds, Cluster, NodeIds};
use crate::ec2::context::Context;
use crate::ec2::interface::matching_interfaces;
use crate::ec2::outcome::of_error;
use crate::ec2::{ipv6, secondary, subnet};

/// An address of the discard prefix (RFC 6666). No subnet contains it, so a call that names it changes nothing.
const PROBE: IpAddr = IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1));
/// Every instance type with IPv6 allows this many addresses on an interface.
const MIN_SLOTS: usize = 2;
/// The prefix length of the smallest IPv6 subnet.
const SMALLEST_SUBNET: u8 = 64;
const UNPROVEN: &str = "AssignIpv6Addresses and UnassignIpv6Addresses have no DryRun, so a missing permission may \
     go undetected: test it with a switchover.";

/// Checks this node's `interface`, which EC2 describes as `shown`. Makes no request without IPv6 addresses or routes.
pub(super) async fn check(
    context: &Context,
    client: &Client,
    interface: &str,
    shown: &NetworkInterface,
    found: &mut InterfaceFindings,
) {
    let cluster = context.cluster();
    let vips: Vec<Ipv6Addr> = cluster.eligible_addresses().filter_map(AddressIds::ipv6).collect();
    let routes: Vec<Ipv6Net> =
        cluster.eligible_addresses().filter_map(AddressIds::ipv6_destination).collect();
    if vips.is_empty() && routes.is_empty() {
        return;
    }

    let checker = Checker { context, client, cluster: &cluster, interface, shown };
    let ranges = checker.ranges("subnet-ipv6-cidr-blocks").await;
    found.problems.extend(checker.no_own_address(&ranges));

    if !routes.is_empty() {
        let mut vpc = checker.ranges("vpc-ipv6-cidr-blocks").await;
        vpc.extend(smallest_subnets(shown));
        found.problems.extend(routes.iter().filter_map(|route| inside_vpc(&vpc, *route)));
    }

    if !vips.is_empty() {
        checker.check_addresses(&vips, &ranges, found).await;
    }
}

struct Checker<'a> {
    context: &'a Context,
    client: &'a Client,
    cluster: &'a Cluster,
    interface: &'a str,
    shown: &'a NetworkInterface,
}

/// A peer's name and network interface.
type Peer = (String, NetworkInterface);

impl Checker<'_> {
    /// A list of the interface's ranges in instance metadata. Empty if it is not available.
    async fn ranges(&self, name: &str) -> Vec<Ipv6Net> {
        let Some(metadata) = &self.context.metadata else { return Vec::new() };
        metadata.ranges(self.interface, name).await.unwrap_or_default()
    }

    /// Without an address of its own, a standby has no IPv6 configuration or default route to serve with.
    fn no_own_address(&self, ranges: &[Ipv6Net]) -> Option<String> {
        let all = self.cluster.groups.iter().flat_map(|group| &group.addresses);
        let vips: Vec<Ipv6Addr> = all.filter_map(AddressIds::ipv6).collect();
        let (id, assigned) = (self.interface, ipv6::addresses(self.shown));
        if assigned.iter().any(|ip| !vips.contains(ip)) {
            return None;
        }
        let first = if ranges.is_empty() && assigned.is_empty() {
            "add an IPv6 CIDR block to its subnet if it has none, then "
        } else {
            ""
        };
        Some(sentence(&format!(
            "{id} has no IPv6 address of its own, which a node needs to serve IPv6: {first}run `aws ec2 \
             assign-ipv6-addresses --network-interface-id {id} --ipv6-address-count 1`"
        )))
    }

    async fn check_addresses(
        &self,
        vips: &[Ipv6Addr],
        ranges: &[Ipv6Net],
        found: &mut InterfaceFindings,
    ) {
        found.unproven.push(UNPROVEN.to_owned());
        let peers = match self.peers().await {
            Ok(peers) => peers,
            Err(outcome) => {
                found.problems.extend(self.problem(DESCRIBE_INTERFACES, "", &outcome));
                return;
            }
        };
        let (near, far): (Vec<Peer>, Vec<Peer>) =
            peers.into_iter().partition(|(_, peer)| peer.subnet_id() == self.shown.subnet_id());

        for ip in vips {
            if let Some(fault) = misplaced(*ip, ranges, &far) {
                found.problems.push(sentence(&fault));
                found.obstacles.insert(*ip, "this node's subnet cannot have the address");
            }
        }

        if let ([], [(name, _), ..]) = (near.as_slice(), far.as_slice())
            && found.obstacles.is_empty()
        {
            found.warnings.push(format!(
                "No peer is in this node's subnet, so {name} cannot take over its IPv6 addresses: {}.",
                subnet::ACROSS_SUBNETS
            ));
        }

        for ip in self.without_slot(vips, found).await {
            found.obstacles.insert(ip, "this node's interface has no free slot for the address");
        }

        {
            let mut facts = self.context.ipv6.lock();
            let id = |(name, peer): &Peer| {
                Some((name.clone(), Arc::<str>::from(peer.network_interface_id()?)))
            };
            facts.peers.extend(near.iter().filter_map(id));
            for ip in vips.iter().filter(|ip| facts.primary.contains(*ip)) {
                found.obstacles.insert(*ip, "it is a primary IPv6 address");
                found.problems.push(format!(
                    "The address {ip} is the primary IPv6 address of its interface, so EC2 cannot move it: give the \
                     group a different address in the subnet."
                ));
            }
        }

        found.problems.extend(self.probe(&near).await);
    }

    /// Reads the interface of each peer that may hold addresses. A peer that EC2 does not know is omitted.
    async fn peers(&self) -> Result<Vec<Peer>, CallOutcome> {
        let mut peers = Vec::new();
        for (node, ids) in (0..).map(NodeId).zip(&self.cluster.nodes) {
            let is_peer = ids.may_hold && Some(node) != self.cluster.me;
            let Some(filter) = peer_filter(ids).filter(|_| is_peer) else { continue };
            let read = matching_interfaces(self.client, filter);
            let read = timeout(self.context.settings.call_timeout, read).await;
            let read = read.map_err(|_| CallOutcome::Timeout)?.map_err(|error| of_error(&error))?;

            // Other VPCs may use the same private addresses, and an instance may have several interfaces.
            let in_vpc = |it: &&NetworkInterface| it.vpc_id() == self.shown.vpc_id();
            let best = read.iter().filter(in_vpc).min_by_key(|it| {
                let index = it.attachment().and_then(|attachment| attachment.device_index());
                (it.subnet_id() != self.shown.subnet_id(), index)
            });
            peers.extend(best.map(|peer| (ids.name.clone(), peer.clone())));
        }
        Ok(peers)
    }

    /// Reports if the interface has no room for all of `vips`, or if its limit is unknown. Returns those that it lacks
    /// if it is full. Any of them can take a free slot, because groups fail over independently.
    async fn without_slot(
        &self,
        vips: &[Ipv6Addr],
        found: &mut InterfaceFindings,
    ) -> Vec<Ipv6Addr> {
        let assigned = ipv6::addresses(self.shown);
        let absent: Vec<Ipv6Addr> =
            vips.iter().copied().filter(|ip| !assigned.contains(ip)).collect();
        let used = assigned.len() + self.shown.ipv6_prefixes().len();
        let (id, needed) = (self.interface, used + absent.len());
        // The limit for IPv6 is as high as the one for IPv4.
        if needed <= MIN_SLOTS.max(used).max(self.shown.private_ip_addresses().len()) {
            return Vec::new();
        }

        let Some(limit) = self.limit().await else {
            found.unproven.push(format!(
                "Cannot check whether {id} has room for {needed} IPv6 addresses: grant ec2:DescribeInstanceTypes \
                 to the node's role, or test it with a switchover."
            ));
            return Vec::new();
        };
        if needed > limit {
            found.problems.push(sentence(&format!(
                "{id} needs room for {needed} IPv6 addresses, but this instance type allows {limit}: unassign the \
                 unused ones, or use a larger type"
            )));
        }

        if used < limit { Vec::new() } else { absent }
    }

    /// The instance type's limit, if the optional permission to read it is granted.
    async fn limit(&self) -> Option<usize> {
        let cached = self.context.ipv6.lock().limit;
        if cached.is_some() {
            return cached;
        }
        let name = self.context.metadata.as_ref()?.get("instance-type").await.ok()??;
        let read = self.client.describe_instance_types();
        let read = read.instance_types(InstanceType::from(name.as_str())).send();
        let read = timeout(self.context.settings.call_timeout, read).await.ok()?.ok()?;
        let limit =
            read.instance_types().first()?.network_info()?.ipv6_addresses_per_interface()?;
        let limit = usize::try_from(limit).ok();
        self.context.ipv6.lock().limit = limit;
        limit
    }

    /// Sends the calls of a takeover with an address that cannot be assigned, up to the first peer that fails.
    /// That EC2 checks permissions before parameters is an assumption (rule: preflight).
    async fn probe(&self, peers: &[Peer]) -> Vec<String> {
        let within = self.context.settings.call_timeout;
        let judge = |operation: &str, id: &str, ended: Option<CallOutcome>| {
            self.problem(operation, id, &ended.filter(|outcome| !shows_permission(outcome))?)
        };

        let assign = secondary::assign(self.client, PROBE, self.interface, false, None);
        let ended = timeout(within, assign).await;
        let ended = ended.map_or(Some(CallOutcome::Timeout), |answer| answer.result.err());
        let mut problems = Vec::from_iter(judge("AssignIpv6Addresses", self.interface, ended));

        for (_, peer) in peers {
            let Some(id) = peer.network_interface_id() else { continue };
            let ended = timeout(within, secondary::unassign(self.client, PROBE, id, None)).await;
            let ended = ended.map_or(Some(CallOutcome::Timeout), |answer| answer.result.err());
            if let Some(problem) = judge("UnassignIpv6Addresses", id, ended) {
                problems.push(problem);
                break;
            }
        }
        problems
    }

    fn problem(&self, operation: &str, id: &str, outcome: &CallOutcome) -> Option<String> {
        problem(operation, id, outcome, self.context.settings.call_timeout)
    }
}

/// Whether a probe was refused for its address. The codes are not documented, and its interface has just been read.
fn shows_permission(outcome: &CallOutcome) -> bool {
    matches!(outcome, CallOutcome::Refused { code } if &**code != "InvalidAction")
}

/// The filter for a peer's interfaces, by the most specific ID in the configuration.
fn peer_filter(ids: &NodeIds) -> Option<Filter> {
    let by = |name: &str, id: &str| Filter::builder().name(name).values(id).build();
    let interface = ids.network_interface_id.as_deref().map(|id| by("network-interface-id", id));
    let instance = ids.instance_id.as_deref().map(|id| by("attachment.instance-id", id));
    let links: Vec<IpAddr> = ids.links.iter().copied().filter(IpAddr::is_ipv4).collect();
    interface
        .or(instance)
        .or_else(|| (!links.is_empty()).then(|| secondary::with_addresses(&links)))
}

/// The ranges that certainly belong to an interface's subnet.
fn smallest_subnets(interface: &NetworkInterface) -> Vec<Ipv6Net> {
    let range = |ip| Ipv6Net::new(ip, SMALLEST_SUBNET).ok();
    ipv6::addresses(interface).into_iter().filter_map(range).collect()
}

/// Why this node's subnet, whose `ranges` may be unknown, cannot have `ip`. `far` are the peers in other subnets.
fn misplaced(ip: Ipv6Addr, ranges: &[Ipv6Net], far: &[Peer]) -> Option<String> {
    let has = |(_, peer): &&Peer| smallest_subnets(peer).iter().any(|range| range.contains(&ip));
    if let Some((name, _)) = far.iter().find(has) {
        return Some(format!(
            "EC2 cannot assign {ip} to this node, because it belongs to the subnet of {name}: {}",
            subnet::ACROSS_SUBNETS
        ));
    }
    let range = ranges.iter().find(|range| range.contains(&ip)).or(ranges.first())?;
    subnet::fault(IpNet::V6(*range), ip.into())
}

/// Inside the VPC, EC2 routes only the whole block of a subnet, whose prefix length is a multiple of four.
fn inside_vpc(vpc: &[Ipv6Net], destination: Ipv6Net) -> Option<String> {
    let length = destination.prefix_len();
    let may_be_subnet = length <= SMALLEST_SUBNET && length.is_multiple_of(4);
    (!may_be_subnet && vpc.iter().any(|range| range.contains(&destination))).then(|| {
        format!(
            "The destination {destination} is inside the VPC, where EC2 routes only whole subnets: use a destination \
             outside the VPC, such as a unique local address, or a secondary-ip."
        )
    })
}
