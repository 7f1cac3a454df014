//! The preflight's interval, and findings that must not keep a working cluster from moving its address.

use crate::fixture::{Cloud, Cluster, Plan, WITNESS, now, request, wait_until};

/// Waits until a preflight passes that ends after this call. The default interval is longer than the time limit.
fn wait_next_preflight(cluster: &Cluster) {
    let start = now();
    wait_until("another preflight passes", || {
        let elapsed = now().duration_since(start).as_millis();
        cluster.status(0).is_some_and(|status| {
            let age = status["preflight"]["checked_ms_ago"].as_u64().map(u128::from);
            status["preflight"]["ok"] == true && age.is_some_and(|age| age < elapsed)
        })
    });
}

#[test]
fn the_interval_applies_from_the_start_and_after_a_reload() {
    let short = "[cloud]\npreflight_interval = \"10s\"";
    // One node without a quorum, so that no election requests a preflight.
    let plans = [Plan::new().with("[cloud]", short), Plan::new()];
    let [started, mut reloaded] = plans.map(|plan| {
        let cloud = plan.start_cloud();
        let cluster = Cluster::new([Some(plan.start_node(0)), None, None], cloud, plan);
        cluster.wait_status(0, "passes its first preflight", |status| {
            status["preflight"]["ok"] == true && !status["preflight"]["checked_ms_ago"].is_null()
        });
        cluster
    });

    reloaded.plan.config = reloaded.plan.config.replacen("[cloud]", short, 1);
    reloaded.plan.file(0);
    reloaded.ask(0, &["reload"]).exits(0);

    std::thread::scope(|scope| {
        scope.spawn(|| wait_next_preflight(&started));
        // The first may be the one that the reload starts.
        wait_next_preflight(&reloaded);
        wait_next_preflight(&reloaded);
    });
}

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
    assert!(page.contains("warning: cloud-setup: "), "{page}");
    // The master's interface has only the cluster's VIP.
    let master = cluster.plan.check(0, &["--cloud"]).exits(0);
    assert!(!master.stderr.contains("Elastic IP"), "{master:#?}");
    assert!(master.stdout.contains("every call that a failover needs is permitted"), "{master:#?}");

    cluster.ask(0, &["switchover", "web"]).exits(0);
    cluster.wait_leads(1);
}

#[test]
fn the_first_claim_waits_while_it_would_displace_an_own_elastic_ip() {
    let plan = Plan::new();
    let own = ["--allocation", "eipalloc-0a=198.51.100.11"];
    let cloud = Cloud::start(plan.endpoint(), &plan.path(""), &own);
    let api = cloud.at;
    let associate_own = |interface: &str| {
        let call = format!(
            "Action=AssociateAddress&Version=2016-11-15&AllocationId=eipalloc-0a&NetworkInterfaceId={interface}"
        );
        assert_eq!(request(api, "POST", "/", &[], call.as_bytes()).unwrap().status, 200);
    };

    associate_own("eni-0aaa");
    let nodes = [Some(plan.start_node(0)), None, Some(plan.start_node(WITNESS))];
    let cluster = Cluster::new(nodes, cloud, plan);
    cluster.wait_status(0, "gives the fix", |status| {
        status["verdict"].to_string().contains("assign a secondary private address")
    });
    assert_eq!(cluster.cloud.holder(), None);

    associate_own("eni-0bbb");
    wait_until("the claim proceeds", || cluster.cloud.holder().as_deref() == Some("eni-0aaa"));
}
