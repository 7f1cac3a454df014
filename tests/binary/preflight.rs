//! Preflight findings that must not keep a working cluster from moving its address.

use crate::fixture::{Cloud, Cluster, Plan, WITNESS, request};

#[test]
fn displacing_an_own_elastic_ip_is_a_warning_if_api_calls_do_not_use_it() {
    let plan = Plan::new();
    let own = ["--allocation", "eipalloc-0b=198.51.100.11"];
    let cloud = Cloud::start(plan.endpoint(), &plan.path(""), &own);
    let call = b"Action=AssociateAddress&Version=2016-11-15&AllocationId=eipalloc-0b&NetworkInterfaceId=eni-0bbb";
    assert_eq!(request(cloud.at, "POST", "/", &[], call).unwrap().status, 200);
    let nodes = [Some(plan.start_node(0)), None, Some(plan.start_node(WITNESS))];
    let mut cluster = Cluster::new(nodes, cloud, plan);
    cluster.wait_status(0, "leads", |status| status["groups"][0]["role"] == "master");
    cluster.start_again(1);
    cluster.wait_leads(0);

    let warning = "own Elastic IP 198.51.100.11 (eipalloc-0b)";
    let standby = cluster.plan.check(1, &["--cloud"]).exits(0);
    assert!(standby.stderr.contains(warning), "{standby:#?}");
    let page = cluster.ask(1, &["status"]).stdout;
    assert!(page.contains("preflight warning"), "{page}");
    // The master's interface has only the cluster's VIP.
    let master = cluster.plan.check(0, &["--cloud"]).exits(0);
    assert!(!master.stderr.contains("Elastic IP"), "{master:#?}");
    assert!(master.stdout.contains("every call that a failover needs is permitted"), "{master:#?}");

    cluster.ask(0, &["switchover", "web"]).exits(0);
    cluster.wait_leads(1);
}
