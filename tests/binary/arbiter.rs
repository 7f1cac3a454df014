//! Two load balancers without a witness. The tiebreaker is a record in the simulated cloud.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::fixture::{Cluster, NAMES, Plan, Process, http, serve, wait_until};
use crate::{credentials, programs};

/// A cluster without the witness, whose arbiter uses the endpoint of the EC2 API.
fn pair() -> Plan {
    with_arbiter(Plan::new(), None)
}

/// A pair whose address a program moves. It has no region and no EC2 IDs.
pub(crate) fn outside_aws(store: Option<SocketAddr>) -> Plan {
    with_arbiter(programs::plan(), store)
}

/// Replaces the witness with a bucket in `store`, or else at the plan's endpoint.
fn with_arbiter(mut plan: Plan, store: Option<SocketAddr>) -> Plan {
    let begin = plan.config.find("[[nodes]]\nname = \"witness\"").unwrap();
    let end = plan.config.find("[[groups]]").unwrap();
    let endpoint = store.unwrap_or(plan.endpoint());
    let arbiter = format!(
        "[arbiter]\nkind = \"s3\"\nbucket = \"records\"\nendpoint_url = \"http://{endpoint}\"\n"
    );
    plan.config.replace_range(begin..end, &arbiter);
    plan
}

#[test]
fn the_standby_replaces_a_killed_master_with_the_arbiters_vote() {
    // Given two load balancers, and an arbiter whose vote is free while they can reach each other,
    let plan = pair();
    let cloud = plan.start_cloud();
    let first = plan.start_node(0);
    let mut cluster = Cluster::new([Some(first), None, None], cloud, plan);
    cluster.wait_status(0, "leads", |status| status["groups"][0]["role"] == "master");
    cluster.start_again(1);
    cluster.wait_leads(0);
    for node in [0, 1] {
        cluster.wait_status(node, "the vote is free", |status| {
            status["groups"][0]["arbiter"]["vote"] == "free"
        });
    }
    let checked = cluster.plan.check(1, &["--cloud"]).exits(0);
    assert!(checked.stdout.contains("conditional writes work"), "{}", checked.stdout);

    // when the master dies,
    cluster.kill(0);

    // then the standby gets the arbiter's vote, and claims the VIP with one call.
    cluster.wait_leads(1);
    let group = cluster.group(1).expect("the master answers");
    assert_eq!(group["arbiter"]["holder"], "lb-b", "{group}");
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0bbb"));
    assert_eq!(cluster.cloud.done("AssociateAddress").len(), 2);
}

#[test]
fn a_record_left_from_a_migration_to_a_witness_admits_no_wiped_node() {
    let plan = Plan::new();
    let with_witness = plan.config.clone();
    let plan = with_arbiter(plan, None);
    let with_record = plan.config.clone();
    let cloud = plan.start_cloud();
    let nodes = [Some(plan.start_node(0)), Some(plan.start_node(1)), None];
    let mut cluster = Cluster::new(nodes, cloud, plan);
    cluster.wait_leads(cluster.wait_master());

    [1, 0].into_iter().for_each(|node| cluster.kill(node));
    cluster.plan.config = with_witness;
    (0..3).for_each(|node| cluster.start_again(node));
    let state = |node: usize| cluster.plan.path(NAMES[node]).join("state");
    let states = [state(0), state(1)];
    wait_until("a node has retired the record", || {
        states.iter().any(|state| !state.join("arbiter.json").exists())
    });

    // A partition would look the same to lb-b as these stopped daemons do.
    (0..3).for_each(|node| cluster.kill(node));
    std::fs::remove_dir_all(&states[1]).unwrap();
    std::fs::create_dir(&states[1]).unwrap();
    cluster.plan.config = with_record;
    cluster.start_again(1);
    cluster.wait_status(1, "the record objects", |status| {
        status["standing_reason"].as_str().is_some_and(|it| it.contains("lists different nodes"))
    });
    assert_eq!(cluster.group(1).unwrap()["role"], "backup");
}

#[test]
fn an_arbiter_that_changes_during_an_upgrade_is_unused_until_the_peer_has_it_too() {
    let plan = pair();
    let cloud = plan.start_cloud();
    let nodes = [Some(plan.start_node(0)), Some(plan.start_node(1)), None];
    let mut cluster = Cluster::new(nodes, cloud, plan);
    cluster.wait_leads(cluster.wait_master());

    let path = cluster.plan.path(NAMES[1]).join("state/state.json");
    let read = || serde_json::from_slice::<serde_json::Value>(&std::fs::read(&path).ok()?).ok();
    wait_until("lb-b has stored its membership", || {
        read().is_some_and(|it| it["voters"].is_object())
            && path.with_file_name("arbiter.json").exists()
    });
    (0..2).for_each(|node| cluster.kill(node));

    // Release 0.2.0 stores the location only in `arbiter.json`.
    let mut state = read().unwrap();
    state.as_object_mut().unwrap().remove("arbiter").unwrap();
    std::fs::write(&path, state.to_string()).unwrap();

    cluster.plan.config = cluster.plan.config.replace("[arbiter]", "[arbiter]\nprefix = \"new/\"");
    cluster.start_again(1);
    cluster.wait_status(1, "the arbiter is unconfirmed", |status| {
        status["groups"][0]["arbiter"].to_string().contains("has not confirmed")
    });

    cluster.start_again(0);
    for node in 0..2 {
        cluster.wait_status(node, "the vote is free", |status| {
            status["groups"][0]["arbiter"]["vote"] == "free"
        });
    }
}

#[test]
fn check_reports_an_arbiter_without_write_permission() {
    let plan = pair();
    let cloud = plan.start_cloud();
    cloud.faults(&json!({"deny": ["PutObject"]}));
    let checked = plan.check(0, &["--cloud"]).exits(1);
    let says = "the arbiter cannot be used: PutObject in the bucket records is not permitted";
    assert!(checked.stderr.contains(says), "{}", checked.stderr);
}

/// Starts a pair without AWS, kills its master, and asserts that the standby takes over with the store's vote.
fn assert_failover_outside_aws(store: Option<SocketAddr>) {
    let plan = outside_aws(store);
    // The keys that `tests/arbiter/run` gives to MinIO.
    credentials::write_key(&plan, "test", "test-secret");
    let cloud = plan.start_cloud();
    let first = credentials::start_node(&plan, 0);
    let mut cluster = Cluster::new([Some(first), None, None], cloud, plan);
    cluster.wait_status(0, "leads", |status| status["groups"][0]["role"] == "master");
    cluster.nodes[1] = Some(credentials::start_node(&cluster.plan, 1));
    cluster.wait_leads(0);

    for node in [0, 1] {
        cluster.wait_status(node, "the vote is free", |status| {
            status["groups"][0]["arbiter"]["vote"] == "free"
        });
    }
    let checked = cluster.plan.check(1, &["--cloud"]).exits(0);
    assert!(checked.stdout.contains("conditional writes work"), "{}", checked.stdout);

    cluster.kill(0);
    cluster.wait_leads(1);
    let group = cluster.group(1).expect("the master answers");
    assert_eq!(group["arbiter"]["holder"], "lb-b", "{group}");
    assert_eq!(std::fs::read_to_string(cluster.plan.path("4711")).unwrap(), "held 43\n");
}

#[test]
fn a_pair_outside_aws_fails_over_without_a_region() {
    assert_failover_outside_aws(None);
}

#[test]
#[ignore = "needs a server: tests/run arbiter"]
fn a_pair_fails_over_with_minio() {
    let store = std::env::var("VIPWARD_MINIO").expect("VIPWARD_MINIO is set by tests/arbiter/run");
    assert_failover_outside_aws(Some(store.parse().unwrap()));
}

#[test]
fn check_outside_aws_needs_no_region_and_no_sts() {
    let plan = outside_aws(None);
    let _store = plan.start_cloud();
    let checked = plan.check(0, &["--cloud"]).exits(0);
    assert!(checked.stdout.contains("conditional writes work"), "{checked:#?}");
    assert!(!checked.stdout.contains("IAM identity"), "{checked:#?}");
}

#[test]
fn an_ec2_instance_with_a_store_outside_aws_reads_its_region_and_notices_from_metadata() {
    let plan = outside_aws(None);

    // One server acts as instance metadata and as the store.
    let requests = Arc::new(Mutex::new(String::new()));
    let recorded = Arc::clone(&requests);
    serve(plan.endpoint(), move |asked| {
        let line = format!("{} {}\n", asked.path, asked.header("authorization"));
        recorded.lock().unwrap().push_str(&line);
        match asked.path.as_str() {
            "/latest/api/token" => {
                http(200, "x-aws-ec2-metadata-token-ttl-seconds: 21600\r\n", "token")
            }
            "/latest/meta-data/placement/region" => http(200, "", "eu-north-1"),
            _ => http(404, "", ""),
        }
    });

    let (file, url) = (plan.file(0), format!("http://{}", plan.endpoint()));
    let args = ["run", "--config", file.to_str().unwrap(), "--node", NAMES[0]];
    let environment = [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url.as_str()),
        ("AWS_ENDPOINT_URL", url.as_str()),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ];
    let log = plan.path("lb-a.log");
    let _daemon = Process::start_in(&plan.path(NAMES[0]), args, &environment, &log);

    for expected in ["/eu-north-1/s3/aws4_request", "/events/maintenance/scheduled"] {
        wait_until(expected, || requests.lock().unwrap().contains(expected));
    }
}
