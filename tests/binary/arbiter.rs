//! Two balancers and no third machine: the third vote is an object of the simulated cloud.

use serde_json::json;

use crate::fixture::{Cluster, Plan};

/// Without the witness, and with a record beside the EC2 API.
fn pair() -> Plan {
    let mut plan = Plan::new();
    let begin = plan.config.find("[[nodes]]\nname = \"witness\"").unwrap();
    let end = plan.config.find("[[groups]]").unwrap();
    let endpoint = plan.endpoint();
    let arbiter = format!(
        "[arbiter]\nkind = \"s3\"\nbucket = \"records\"\nendpoint_url = \"http://{endpoint}\"\n"
    );
    plan.config.replace_range(begin..end, &arbiter);
    plan
}

#[test]
fn a_killed_master_is_followed_by_the_vote_of_a_record() {
    // Given two balancers, and a record that is free while they hear each other,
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
    // then the other has the record's vote, and the address by one call.
    cluster.wait_leads(1);
    let group = cluster.group(1).expect("the master answers");
    assert_eq!(group["arbiter"]["holder"], "lb-b", "{group}");
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0bbb"));
    assert_eq!(cluster.cloud.done("AssociateAddress").len(), 2);
}

#[test]
fn an_arbiter_that_may_not_be_written_is_told_by_check() {
    let plan = pair();
    let cloud = plan.start_cloud();
    cloud.faults(&json!({"deny": ["PutObject"]}));
    let checked = plan.check(0, &["--cloud"]).exits(1);
    let says = "the arbiter cannot be used: PutObject in the bucket records is not permitted";
    assert!(checked.stderr.contains(says), "{}", checked.stderr);
}
