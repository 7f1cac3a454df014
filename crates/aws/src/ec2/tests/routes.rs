//! Tests of reading and replacing routes.

use super::*;

const TABLES: &str = "DescribeRouteTables";
const REPLACE: &str = "ReplaceRoute";
const INTERFACES: &str = "DescribeNetworkInterfaces";

fn route(table: &str, destination: Destination) -> AddressIds {
    AddressIds::Route(RouteIds { route_table: table.to_owned(), destination })
}

fn prefix(text: &str) -> Destination {
    Destination::Prefix(text.parse().unwrap())
}

/// The usual two nodes, and a group of an overlay address in two tables and a prefix list.
fn settings(url: &str) -> Settings {
    let mut settings = super::settings(url);
    settings.cluster.groups[0].addresses = vec![
        route("rtb-1", prefix("172.31.255.1/32")),
        route("rtb-2", prefix("172.31.255.1/32")),
        route("rtb-1", Destination::PrefixList("pl-1".to_owned())),
    ];
    settings
}

async fn cloud(stub: &Stub) -> Cloud {
    let cloud = connect(settings(&stub.url)).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    cloud
}

fn item(destination: &str, target: &str) -> String {
    format!("<item><{destination}{target}</item>")
}

fn table(id: &str, routes: &str) -> String {
    format!("<item><routeTableId>{id}</routeTableId><routeSet>{routes}</routeSet></item>")
}

const OVERLAY: &str = "destinationCidrBlock>172.31.255.1/32</destinationCidrBlock>";
const LIST: &str = "destinationPrefixListId>pl-1</destinationPrefixListId>";

/// Both route tables, with `interface` as the target of all routes.
fn both(interface: &str) -> String {
    let target = format!("<networkInterfaceId>{interface}</networkInterfaceId>");
    let first = item(OVERLAY, &target) + &item(LIST, &target);
    table("rtb-1", &first) + &table("rtb-2", &item(OVERLAY, &target))
}

fn shows(form: &stub::Form, tables: &str) -> Reply {
    match &*form["Action"] {
        TABLES => ok(TABLES, &format!("<routeTableSet>{tables}</routeTableSet>")),
        REPLACE if form.contains_key("DryRun") => error(412, "DryRunOperation"),
        REPLACE => ok(REPLACE, "<return>true</return>"),
        INTERFACES => {
            let shown = "<item><networkInterfaceId>eni-a</networkInterfaceId>\
                         <sourceDestCheck>false</sourceDestCheck></item>";
            ok(INTERFACES, &format!("<networkInterfaceSet>{shown}</networkInterfaceSet>"))
        }
        _ => error(403, "UnauthorizedOperation"),
    }
}

fn replace(address: u8) -> CloudCall {
    claim(AddressKind::Route { in_kernel: false }, AddressId(address), true)
}

fn read() -> CloudCall {
    let addresses = (0..3).map(AddressId).collect();
    call(Operation::Observe { kind: AddressKind::Route { in_kernel: false }, addresses })
}

#[tokio::test]
async fn one_call_replaces_a_route_or_all_of_a_prefix_list() {
    let stub = Stub::new(|form| shows(form, &both("eni-b"))).await;
    let cloud = cloud(&stub).await;
    for address in 0..3 {
        let ended = cloud.execute(replace(address), &clock()).await;
        let id = AssociationId("eni-a".into());
        assert_eq!(ended.outcome, CallOutcome::Ok(CallReply::Associated(id)));
        assert_eq!(ended.request_id.as_deref(), Some("req-1"));
    }
    let sent = stub.requests(REPLACE);
    let said = |form: &stub::Form, key: &str| form.get(key).cloned().unwrap_or_default();
    let keys = ["RouteTableId", "DestinationCidrBlock", "DestinationPrefixListId"];
    let said: Vec<_> = sent.iter().map(|form| keys.map(|key| said(form, key))).collect();
    let overlay = "172.31.255.1/32";
    assert_eq!(said, [["rtb-1", overlay, ""], ["rtb-2", overlay, ""], ["rtb-1", "", "pl-1"]]);
    assert!(sent.iter().all(|form| form["NetworkInterfaceId"] == "eni-a"));
}

#[tokio::test]
async fn a_read_shows_the_target_of_each_route_even_if_a_table_is_missing() {
    for (interface, holder) in [
        ("eni-a", Holder::Node(NodeId(0))),
        ("eni-b", Holder::Node(NodeId(1))),
        ("eni-z", Holder::Outside("eni-z".into())),
    ] {
        let target = format!("<networkInterfaceId>{interface}</networkInterfaceId>");
        let first = table("rtb-1", &item(OVERLAY, &target));
        let stub = Stub::new(move |form| shows(form, &first)).await;
        let ended = cloud(&stub).await.execute(read(), &clock()).await;

        let association = Association { id: AssociationId(interface.into()), holder };
        let ip = Some("172.31.255.1".parse().unwrap());
        let expected = vec![
            Observation::new(AddressId(0), ip, Some(association)),
            Observation::new(AddressId(1), ip, None),
            Observation::new(AddressId(2), None, None),
        ];
        assert_eq!(ended.outcome, CallOutcome::Ok(CallReply::Described(expected)));

        // The request uses a filter, which tolerates a missing table, and names each table once.
        let asked = stub.requests(TABLES).into_iter().next_back().unwrap();
        assert_eq!(asked["Filter.1.Name"], "route-table-id");
        assert_eq!(asked["Filter.1.Value.2"], "rtb-2");
        assert!(!asked.contains_key("Filter.1.Value.3") && !asked.contains_key("RouteTableId.1"));
    }
}

#[tokio::test]
async fn a_paginated_response_is_read_completely() {
    let stub = Stub::new(|form| {
        let target = "<networkInterfaceId>eni-b</networkInterfaceId>";
        let (set, next) = match form.get("NextToken") {
            Some(_) => (table("rtb-2", &item(OVERLAY, target)), ""),
            None => (table("rtb-1", &item(OVERLAY, target)), "<nextToken>more</nextToken>"),
        };
        ok(TABLES, &format!("<routeTableSet>{set}</routeTableSet>{next}"))
    });
    let stub = stub.await;
    let ended = cloud(&stub).await.execute(read(), &clock()).await;
    let CallOutcome::Ok(CallReply::Described(seen)) = ended.outcome else { panic!("{ended:?}") };
    assert!(seen[0].association.is_some() && seen[1].association.is_some());
}

#[tokio::test]
async fn a_preflight_dry_runs_the_exact_calls() {
    let stub = Stub::new(|form| shows(form, &both("eni-b"))).await;
    assert_eq!(cloud(&stub).await.provider().preflight().await, Vec::<String>::new());
    let tried = stub.requests(REPLACE);
    assert_eq!(tried.len(), 3);
    assert!(tried.iter().all(|form| form["DryRun"] == "true"));
}

#[tokio::test]
async fn a_preflight_reports_missing_routes_missing_permissions_and_dropped_packets() {
    let target = "<networkInterfaceId>eni-b</networkInterfaceId>";
    let no_route = table("rtb-1", &item(LIST, target)) + &table("rtb-2", &item(OVERLAY, target));
    let no_table = table("rtb-1", &(item(OVERLAY, target) + &item(LIST, target)));
    let found = async |tables: String, action: &'static str, reply: Reply| {
        let stub = Stub::new(move |form| match &*form["Action"] {
            asked if asked == action => reply.clone(),
            _ => shows(form, &tables),
        });
        cloud(&stub.await).await.provider().preflight().await
    };

    let checked = "<networkInterfaceSet><item><networkInterfaceId>eni-a</networkInterfaceId>\
                   <sourceDestCheck>true</sourceDestCheck></item></networkInterfaceSet>";
    let denied = || error(403, "UnauthorizedOperation");
    for (tables, action, reply, count, word) in [
        (
            no_route,
            "",
            denied(),
            1,
            "create it with `aws ec2 create-route --route-table-id rtb-1 \
          --destination-cidr-block 172.31.255.1/32 --network-interface-id eni-a`",
        ),
        (no_table, "", denied(), 1, "cannot find the route table rtb-2 in this region"),
        (both("eni-b"), REPLACE, denied(), 3, "grant ec2:ReplaceRoute to the node's role"),
        (both("eni-b"), TABLES, denied(), 1, "grant ec2:DescribeRouteTables to the node's role"),
        (both("eni-b"), INTERFACES, ok(INTERFACES, checked), 1, "--no-source-dest-check"),
        (both("eni-z"), "", denied(), 3, "rtb-1_172.31.255.1/32 is held by eni-z"),
    ] {
        let found = found(tables, action, reply).await;
        assert_eq!(found.len(), count, "{found:?}");
        assert!(found[0].contains(word) && found[0].ends_with('.'), "{found:?}");
    }
}

#[tokio::test]
async fn a_failed_read_of_the_interface_does_not_clear_its_problem() {
    let checked = "<networkInterfaceSet><item><networkInterfaceId>eni-a</networkInterfaceId>\
                   <sourceDestCheck>true</sourceDestCheck></item></networkInterfaceSet>";
    let (reply, current_reply) = tokio::sync::watch::channel(None::<Reply>);
    let stub = Stub::new(move |form| match current_reply.borrow().clone() {
        Some(reply) if form["Action"] == INTERFACES => reply,
        _ => shows(form, &both("eni-b")),
    });
    let stub = stub.await;
    let cloud = cloud(&stub).await;

    let throttled = || Some(error(503, "RequestLimitExceeded"));
    for (next_reply, has_problem) in [
        (Some(ok(INTERFACES, checked)), true),
        (throttled(), true),
        (None, false),
        (throttled(), false),
    ] {
        reply.send_replace(next_reply);
        let found = cloud.provider().preflight().await.concat();
        assert_eq!(found.contains("--no-source-dest-check"), has_problem, "{found}");
        assert_eq!(found.is_empty(), !has_problem, "{found}");
    }
}

#[tokio::test]
async fn a_periodic_preflight_checks_one_batch_and_a_full_one_checks_all() {
    let stub = Stub::new(|form| {
        let target = "<networkInterfaceId>eni-b</networkInterfaceId>";
        let destination = |n| format!("destinationCidrBlock>10.9.{n}.0/24</destinationCidrBlock>");
        let routes: String = (0..7).map(|n| item(&destination(n), target)).collect();
        shows(form, &table("rtb-1", &routes))
    });
    let stub = stub.await;
    let mut settings = settings(&stub.url);
    settings.cluster.groups[0].addresses =
        (0..7).map(|n| route("rtb-1", prefix(&format!("10.9.{n}.0/24")))).collect();
    let cloud = connect(settings).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);

    assert_eq!(cloud.provider().preflight().await, Vec::<String>::new());
    assert_eq!(stub.requests(REPLACE).len(), 5);

    cloud.provider().full_preflight().await;
    let mut tried: Vec<_> =
        stub.requests(REPLACE).iter().map(|form| form["DestinationCidrBlock"].clone()).collect();
    tried.sort();
    tried.dedup();
    assert_eq!(tried.len(), 7);
}

#[test]
fn direct_routing_requires_a_disabled_source_destination_check() {
    let shown = aws_sdk_ec2::types::NetworkInterface::builder().source_dest_check(true).build();
    for routes_directly in [false, true] {
        let cluster = Cluster { routes_directly, ..Cluster::default() };
        assert_eq!(
            crate::ec2::route::drops_packets(&cluster, "eni-a", &shown).is_some(),
            routes_directly
        );
    }
}
