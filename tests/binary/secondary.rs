//! A secondary private IP that moves in the simulated cloud. Adding it to the kernel fails on
//! purpose: the configured interface does not exist, so no test changes this machine's interfaces.

use serde_json::Value;

use crate::fixture::{ALLOCATION, Cloud, Cluster, Plan, get, wait_until};

const IP: &str = "10.0.1.50";
const ASSIGN: &str = "AssignPrivateIpAddresses";
const UNASSIGN: &str = "UnassignPrivateIpAddresses";

fn plan() -> Plan {
    let elastic = format!("kind = \"elastic-ip\", allocation_id = \"{ALLOCATION}\"");
    let nowhere = format!("kind = \"secondary-ip\", ip = \"{IP}\", interface = \"no-such-link\"");
    Plan::new().with(&elastic, &nowhere)
}

/// The interfaces that have the address.
fn holders(cloud: &Cloud) -> Vec<String> {
    let resources = get(cloud.at, "/_vipward/resources").unwrap().json();
    let interfaces = resources["interfaces"].as_array().unwrap();
    let has = |it: &&Value| it["private_ips"].as_array().unwrap().iter().any(|ip| ip == IP);
    interfaces.iter().filter(has).map(|it| it["id"].as_str().unwrap().to_owned()).collect()
}

fn settled(plan: Plan) -> Cluster {
    let mut cluster = plan.start();
    cluster.wait_leads(0);
    assert_eq!(holders(&cluster.cloud), ["eni-0aaa"]);
    cluster
}

/// Asserts that a node has raised an alarm because it could not add the address to its interface.
fn kernel_failed(cluster: &Cluster, node: usize) {
    let raised = cluster.wait_journal(node, "the alarm", |entry| {
        entry["event"] == "alarm-raised" && entry["name"] == "kernel-address"
    });
    let message = raised["message"].as_str().unwrap();
    let lacks_capability =
        !rustix::process::geteuid().is_root() && message.contains("CAP_NET_ADMIN");
    assert!(message.contains("no-such-link") || lacks_capability, "{raised}");
}

#[test]
fn a_secondary_ip_fails_over_with_one_call() {
    // Given a cluster that has claimed the address in the cloud, although it cannot add it to an interface,
    let mut cluster = settled(plan());
    kernel_failed(&cluster, 0);

    // when its master is killed,
    cluster.kill(0);
    cluster.wait_leads(1);

    // then the standby gets the address with one call that allows reassignment,
    assert_eq!(holders(&cluster.cloud), ["eni-0bbb"]);
    let moved = cluster.cloud.done(ASSIGN);
    assert_eq!(moved.len(), 2, "{moved:#?}");
    assert_eq!(moved[1]["parameters"]["AllowReassignment"], "true");
    assert_eq!(moved[1]["parameters"]["NetworkInterfaceId"], "eni-0bbb");
    assert!(cluster.cloud.done(UNASSIGN).is_empty());

    // and the event log records that call.
    let call = cluster.wait_journal(1, "the end of its call", |entry| {
        entry["event"] == "call-finished" && entry["operation"] == ASSIGN
    });
    assert_eq!(call["outcome"], "ok", "{call}");
    assert_eq!(call["request_id"], moved[1]["request_id"]);
    kernel_failed(&cluster, 1);

    // The preflight's calls had no effect, because their parameters were invalid.
    wait_until("every call has landed", || {
        cluster.cloud.record().iter().all(|call| call["outcome"] != "pending")
    });
    for call in cluster.cloud.record() {
        let tried = call["outcome"] == "refused" && call["error"] == "InvalidParameterValue";
        assert!(tried || call["parameters"]["PrivateIpAddress.1"] == IP, "{call:#}");
    }
}

#[test]
fn a_fenced_claim_unassigns_from_the_observed_owner_and_forbids_reassignment() {
    let mut cluster = settled(plan().with("[limits]", "claim = \"fenced\"\n[limits]"));
    cluster.kill(0);
    cluster.wait_leads(1);

    assert_eq!(holders(&cluster.cloud), ["eni-0bbb"]);
    let off = cluster.cloud.done(UNASSIGN);
    assert_eq!(off.len(), 1, "{:#?}", cluster.cloud.record());
    assert_eq!(off[0]["parameters"]["NetworkInterfaceId"], "eni-0aaa");
    for call in cluster.cloud.done(ASSIGN) {
        assert_eq!(call["parameters"]["AllowReassignment"], "false", "{call:#}");
    }
}

#[test]
fn an_elastic_ip_follows_its_secondary_ip_which_is_then_reported_as_not_fenced() {
    // Given a fenced cluster whose VIP has only just got an Elastic IP,
    let mut cluster = settled(plan().with("[limits]", "claim = \"fenced\"\n[limits]"));
    let warning = format!("warning: cloud: {IP} is not fenced");
    assert!(!cluster.plan.check(1, &["--cloud"]).stderr.contains(&warning));

    let associate = format!(
        "/?Action=AssociateAddress&AllocationId={ALLOCATION}&NetworkInterfaceId=eni-0aaa&PrivateIpAddress={IP}"
    );
    assert_eq!(get(cluster.cloud.at, &associate).unwrap().status, 200);

    // when its master is killed,
    cluster.kill(0);
    cluster.wait_leads(1);

    // then both addresses move,
    assert_eq!(holders(&cluster.cloud), ["eni-0bbb"]);
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0bbb"));

    // and `check --cloud` reports the exception, with and without a daemon.
    for node in [0, 1] {
        let checked = cluster.plan.check(node, &["--cloud"]);
        assert!(checked.stderr.contains(&warning), "{}", checked.stderr);
    }
}
