//! Reads the state of EIPs and route entries.

use std::net::IpAddr;

use futures_util::future::join_all;
use serde::Deserialize;
use vipward_core::CallOutcome;

use crate::api::Api;
use crate::reply::{error, excerpt};
use crate::settings::Address;
use crate::sign::Parameters;

pub(crate) const DESCRIBE_EIPS: &str = "DescribeEipAddresses";
pub(crate) const DESCRIBE_ROUTES: &str = "DescribeRouteEntryList";
/// The `InstanceType` of an EIP that is associated with an instance's primary interface.
pub(crate) const ECS_INSTANCE: &str = "EcsInstance";

/// The API's limit on the IDs in one request.
const MAX_IDS: usize = 50;
/// The API's largest page.
const PAGE_SIZE: &str = "100";
/// The limit on the pages of one read. The filters normally leave one.
const MAX_PAGES: u32 = 10;
/// The limit on concurrent reads of route entries.
const MAX_CONCURRENT_READS: usize = 8;

/// What the API shows for an address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum State {
    /// The EIP or the route entry does not exist.
    Missing,
    Free,
    /// The holder's ID. For an EIP that is not on an ECS instance, `TYPE:ID`, because a release needs both.
    Held(String),
    /// An operation is in progress, so the holder is not known.
    Changing,
}

/// An address's state, and its IP address if it is a single one.
pub(crate) type Reading = (State, Option<IpAddr>);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct EipPage {
    #[serde(default)]
    total_count: usize,
    eip_addresses: EipList,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EipList {
    #[serde(default)]
    eip_address: Vec<Eip>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Eip {
    pub(crate) allocation_id: String,
    status: String,
    ip_address: Option<String>,
    instance_id: Option<String>,
    instance_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RoutePage {
    next_token: Option<String>,
    route_entrys: RouteList,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RouteList {
    #[serde(default)]
    route_entry: Vec<RouteEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RouteEntry {
    destination_cidr_block: String,
    status: String,
    next_hops: Option<NextHops>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NextHops {
    #[serde(default)]
    next_hop: Vec<NextHop>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NextHop {
    #[serde(default)]
    next_hop_id: String,
}

impl Eip {
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.ip_address.as_deref()?.parse().ok()
    }

    fn state(&self) -> State {
        let holder = excerpt(self.instance_id.as_deref().unwrap_or_default());
        let kind = excerpt(self.instance_type.as_deref().unwrap_or_default());
        match self.status.as_str() {
            "Available" => State::Free,
            "InUse" if holder.is_empty() => State::Changing,
            "InUse" if kind.is_empty() || kind == ECS_INSTANCE => State::Held(holder),
            "InUse" => State::Held(format!("{kind}:{holder}")),
            _ => State::Changing,
        }
    }
}

impl RouteEntry {
    fn state(&self) -> State {
        if self.status != "Available" {
            return State::Changing;
        }
        // An ECMP route has several next hops, and so belongs to no node.
        let hops = self.next_hops.iter().flat_map(|hops| &hops.next_hop);
        let hops: Vec<&str> = hops.map(|hop| hop.next_hop_id.as_str()).collect();
        let holder = excerpt(&hops.join(","));
        if holder.is_empty() { State::Free } else { State::Held(holder) }
    }
}

/// Reads `addresses`, and returns one reading for each, in their order.
pub(crate) async fn all(api: &Api, addresses: &[Address]) -> Result<Vec<Reading>, CallOutcome> {
    let mut ids: Vec<&str> = Vec::new();
    for address in addresses {
        if let Address::Eip { allocation_id } = address {
            ids.push(allocation_id);
        }
    }

    let mut known = Vec::new();
    for some in ids.chunks(MAX_IDS) {
        let filter = vec![("AllocationId", some.join(","))];
        known.extend(eips(api, filter).await?);
    }

    let mut readings = Vec::new();
    for some in addresses.chunks(MAX_CONCURRENT_READS) {
        let mut reads = Vec::new();
        for address in some {
            reads.push(one(api, address, &known));
        }
        for reading in join_all(reads).await {
            readings.push(reading?);
        }
    }
    Ok(readings)
}

async fn one(api: &Api, address: &Address, known: &[Eip]) -> Result<Reading, CallOutcome> {
    match address {
        Address::Eip { allocation_id } => {
            let eip = known.iter().find(|eip| eip.allocation_id == *allocation_id);
            Ok(eip.map_or((State::Missing, None), |eip| (eip.state(), eip.ip())))
        }
        Address::Route { route_table, destination } => {
            let state = route(api, route_table, destination).await?;
            Ok((state, destination.strip_suffix("/32").and_then(|ip| ip.parse().ok())))
        }
    }
}

/// Lists the EIPs that match `filter`.
pub(crate) async fn eips(api: &Api, filter: Parameters) -> Result<Vec<Eip>, CallOutcome> {
    let mut found = Vec::new();
    for number in 1..=MAX_PAGES {
        let mut parameters = filter.clone();
        parameters.push(("PageSize", PAGE_SIZE.to_owned()));
        if number > 1 {
            parameters.push(("PageNumber", number.to_string()));
        }
        let page = api.call::<EipPage>(DESCRIBE_EIPS, parameters, None).await.result?;
        let is_empty = page.eip_addresses.eip_address.is_empty();
        found.extend(page.eip_addresses.eip_address);
        if is_empty || found.len() >= page.total_count {
            return Ok(found);
        }
    }
    Err(error(format!("{DESCRIBE_EIPS} returned more than {MAX_PAGES} pages")))
}

/// The parameters that identify a route entry.
pub(crate) fn route_parameters(table: &str, destination: &str) -> Parameters {
    vec![("RouteTableId", table.to_owned()), ("DestinationCidrBlock", destination.to_owned())]
}

async fn route(api: &Api, table: &str, destination: &str) -> Result<State, CallOutcome> {
    let mut next: Option<String> = None;
    for _ in 0..MAX_PAGES {
        let mut parameters = route_parameters(table, destination);
        parameters.push(("MaxResult", PAGE_SIZE.to_owned()));
        parameters.extend(next.map(|token| ("NextToken", token)));
        let page = match api.call::<RoutePage>(DESCRIBE_ROUTES, parameters, None).await.result {
            // One deleted table must not hide the routes in the others.
            Err(CallOutcome::Refused { code })
                if code.contains("RouteTable") && code.ends_with("NotFound") =>
            {
                return Ok(State::Missing);
            }
            other => other?,
        };

        let entries = page.route_entrys.route_entry;
        if let Some(entry) = entries.iter().find(|it| it.destination_cidr_block == destination) {
            return Ok(entry.state());
        }

        next = page.next_token.filter(|token| !token.is_empty());
        if next.is_none() {
            return Ok(State::Missing);
        }
    }

    Err(error(format!("{DESCRIBE_ROUTES} returned more than {MAX_PAGES} pages")))
}
