//! Route calls. A destination in a route table targets one interface at a time.
//!
//! `ReplaceRoute` is unconditional and returns no ID for the change
//! (<https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_ReplaceRoute.html>). The interface ID serves as the
//! association ID, as for a secondary private address.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::operation::RequestId;
use aws_sdk_ec2::operation::replace_route::builders::ReplaceRouteFluentBuilder;
use aws_sdk_ec2::types::{Filter, NetworkInterface, Route, RouteTable};
use ipnet::IpNet;
use tokio::time::timeout;
use vipward_cloud::ProviderResponse;
use vipward_cloud::fence::Fence;
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallOutcome, GroupId, Holder, Observation,
};

use super::cluster::{AddressIds, Cluster, Destination, NO_ADDRESS, RouteIds};
use super::holder::node_of;
use super::identity::LocalIdentity;
use super::outcome::{answer, failed, of_error, tried};
use super::preflight::messages::{problem, sentence};

impl RouteIds {
    fn is_shown_by(&self, shown: &Route) -> bool {
        match &self.destination {
            Destination::Prefix(prefix) => {
                let block = match prefix {
                    IpNet::V4(_) => shown.destination_cidr_block(),
                    IpNet::V6(_) => shown.destination_ipv6_cidr_block(),
                };
                block.and_then(|it| it.parse::<IpNet>().ok()) == Some(*prefix)
            }
            Destination::PrefixList(id) => shown.destination_prefix_list_id() == Some(id.as_str()),
        }
    }

    fn replace(&self, client: &Client, interface: &str) -> ReplaceRouteFluentBuilder {
        let call = client
            .replace_route()
            .route_table_id(&self.route_table)
            .network_interface_id(interface);
        match &self.destination {
            Destination::Prefix(IpNet::V4(prefix)) => {
                call.destination_cidr_block(prefix.to_string())
            }
            Destination::Prefix(IpNet::V6(prefix)) => {
                call.destination_ipv6_cidr_block(prefix.to_string())
            }
            Destination::PrefixList(id) => call.destination_prefix_list_id(id),
        }
    }

    /// The AWS CLI command with which an operator creates the route.
    fn command(&self, interface: &str) -> String {
        let (option, destination) = match &self.destination {
            Destination::Prefix(IpNet::V4(prefix)) => ("cidr-block", prefix.to_string()),
            Destination::Prefix(IpNet::V6(prefix)) => ("ipv6-cidr-block", prefix.to_string()),
            Destination::PrefixList(id) => ("prefix-list-id", id.clone()),
        };
        format!(
            "aws ec2 create-route --route-table-id {} --destination-{option} {destination} \
             --network-interface-id {interface}",
            self.route_table
        )
    }
}

/// Makes `interface` the target of a route.
pub(super) async fn replace(
    client: &Client,
    route: &RouteIds,
    interface: &str,
    fence: Fence,
) -> ProviderResponse<AssociationId> {
    let sent = route
        .replace(client, interface)
        .customize()
        .interceptor(crate::sdk::Fenced(fence))
        .send()
        .await;
    // The response has no content to verify, except its request ID.
    answer(sent, |output| match output.request_id() {
        Some(_) => Ok(AssociationId(interface.into())),
        None => Err("the ReplaceRoute response has no request ID".to_owned()),
    })
}

/// A filter for route tables. Unlike a list of IDs, a filter does not fail if one table is missing, and still returns
/// the others.
fn of_tables<'a>(ids: impl IntoIterator<Item = &'a str>) -> Filter {
    let ids = ids.into_iter().map(str::to_owned).collect();
    Filter::builder().name("route-table-id").set_values(Some(ids)).build()
}

/// A read whose only purpose is to keep a connection open.
pub(super) fn table_read(
    client: &Client,
    route: &RouteIds,
) -> aws_sdk_ec2::operation::describe_route_tables::builders::DescribeRouteTablesFluentBuilder {
    client.describe_route_tables().filters(of_tables([&*route.route_table]))
}

/// Reads the tables of these routes, following pagination.
async fn read_tables(client: &Client, routes: &[&RouteIds]) -> ProviderResponse<Vec<RouteTable>> {
    let ids: BTreeSet<&str> = routes.iter().map(|route| &*route.route_table).collect();
    let call = client.describe_route_tables().filters(of_tables(ids));
    let (mut tables, mut next) = (Vec::new(), None);
    loop {
        let page = match call.clone().set_next_token(next).send().await {
            Ok(page) => page,
            Err(error) => {
                let request_id = error.request_id().map(Into::into);
                return ProviderResponse { result: Err(of_error(&error)), request_id };
            }
        };

        tables.extend_from_slice(page.route_tables());
        next = page.next_token().filter(|token| !token.is_empty()).map(str::to_owned);
        if next.is_none() {
            return ProviderResponse { result: Ok(tables), request_id: None };
        }
    }
}

/// The routes of a group, by address.
fn of_group<'a>(
    cluster: &'a Cluster,
    group: GroupId,
    addresses: &[AddressId],
) -> Option<Vec<(AddressId, &'a RouteIds)>> {
    let route = |address: &AddressId| Some((*address, cluster.route(group, *address)?));
    addresses.iter().map(route).collect()
}

/// Reads the targets of routes, and returns one observation for each. A missing route has no holder.
pub(super) async fn describe(
    client: &Client,
    cluster: &Cluster,
    own: &LocalIdentity,
    group: GroupId,
    addresses: &[AddressId],
) -> ProviderResponse<Vec<Observation>> {
    let Some(routes) = of_group(cluster, group, addresses) else {
        return failed(NO_ADDRESS).into();
    };

    let ids: Vec<&RouteIds> = routes.iter().map(|(_, route)| *route).collect();
    let observe = |tables: &[RouteTable], (address, route): &(AddressId, &RouteIds)| {
        let shown = shown(tables, route).ok().flatten();
        let ip = match &route.destination {
            Destination::Prefix(prefix) if prefix.prefix_len() == prefix.max_prefix_len() => {
                Some(prefix.addr())
            }
            Destination::Prefix(_) | Destination::PrefixList(_) => None,
        };
        let association = shown.and_then(|shown| association(cluster, own, shown));
        Observation::new(*address, ip, association)
    };

    let read = read_tables(client, &ids).await;
    read.map(|tables| routes.iter().map(|route| observe(&tables, route)).collect())
}

/// The route table is not in the response.
struct NoTable;

fn shown<'a>(tables: &'a [RouteTable], route: &RouteIds) -> Result<Option<&'a Route>, NoTable> {
    let mut all = tables.iter();
    let table = all.find(|table| table.route_table_id() == Some(route.route_table.as_str()));
    let table = table.ok_or(NoTable)?;
    Ok(table.routes().iter().find(|shown| route.is_shown_by(shown)))
}

/// The target of a route. `None` if the target was deleted and the route no longer has its ID.
fn association(cluster: &Cluster, own: &LocalIdentity, shown: &Route) -> Option<Association> {
    let present = |id: Option<&str>| id.filter(|id| !id.is_empty()).map(str::to_owned);
    let interface = present(shown.network_interface_id());
    let instance = present(shown.instance_id());
    let other = [
        shown.gateway_id(),
        shown.egress_only_internet_gateway_id(),
        shown.nat_gateway_id(),
        shown.transit_gateway_id(),
        shown.vpc_peering_connection_id(),
        shown.local_gateway_id(),
        shown.carrier_gateway_id(),
        shown.core_network_arn(),
    ];
    let other = other.into_iter().find_map(present);

    let id = interface.clone().or(instance.clone()).or(other)?;
    let holder = node_of(cluster, own, interface.as_deref(), instance.as_deref(), None)
        .unwrap_or_else(|| Holder::Outside(id.as_str().into()));
    Some(Association { id: AssociationId(id.as_str().into()), holder })
}

/// The routes that do not exist, each with a message. vipward replaces routes, but never creates them.
pub(super) async fn missing<'a>(
    client: &Client,
    cluster: &'a Cluster,
    interface: &str,
    within: Duration,
) -> Vec<(&'a RouteIds, String)> {
    let routes: Vec<&'a RouteIds> = cluster
        .eligible_addresses()
        .filter_map(|address| match address {
            AddressIds::Route(route) => Some(route),
            AddressIds::ElasticIp { .. }
            | AddressIds::SecondaryIp { .. }
            | AddressIds::Unmanaged(_) => None,
        })
        .collect();
    if routes.is_empty() {
        return Vec::new();
    }

    // A failing read has already been reported, when the holders were read.
    let Ok(ProviderResponse { result: Ok(tables), .. }) =
        timeout(within, read_tables(client, &routes)).await
    else {
        return Vec::new();
    };

    let fault = |route: &'a RouteIds| {
        let fault = match shown(&tables, route) {
            Ok(Some(_)) => return None,
            Ok(None) => format!(
                "{} has no route to {}, and vipward only replaces routes: create it with `{}`",
                route.route_table,
                route.destination,
                route.command(interface)
            ),
            Err(NoTable) => format!(
                "EC2 cannot find the route table {} in this region: correct route_tables, or the region",
                route.route_table
            ),
        };
        Some((route, sentence(&fault)))
    };
    routes.into_iter().filter_map(fault).collect()
}

/// Dry-runs `ReplaceRoute`, and returns the problem, if any.
pub(super) async fn try_call(
    client: &Client,
    route: &RouteIds,
    interface: &str,
    within: Duration,
) -> Option<String> {
    let call = route.replace(client, interface).dry_run(true);
    let tried = async { tried(call.send().await) };
    let tried = timeout(within, tried).await.unwrap_or(CallOutcome::Timeout);
    problem("ReplaceRoute", &route.to_string(), &tried, within)
}

/// Unless its source/destination check is off, an interface can neither receive the packets of a route nor forward
/// packets with a client's source address.
pub(super) fn drops_packets(
    cluster: &Cluster,
    interface: &str,
    shown: &NetworkInterface,
) -> Option<String> {
    let routed = cluster.routes_directly || cluster.has(AddressKind::Route { in_kernel: false });
    (routed && shown.source_dest_check() == Some(true)).then(|| {
        sentence(&format!(
            "the source/destination check of {interface} is enabled, so EC2 drops traffic routed through this node: \
             disable it with `aws ec2 modify-network-interface-attribute --network-interface-id {interface} \
             --no-source-dest-check`"
        ))
    })
}
