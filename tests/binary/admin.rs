//! The read-only HTTP API on `admin.listen`.

use std::net::SocketAddr;

use serde_json::Value;

use crate::daemon::assert_whole;
use crate::fixture::{Cluster, Plan, WITNESS, get, request, stream, vipward, wait_for, wait_until};

/// The metric names that dashboards may depend on.
const METRICS: [&str; 20] = [
    "vipward_role",
    "vipward_term",
    "vipward_lease_remaining_seconds",
    "vipward_standing",
    "vipward_quorum",
    "vipward_peer_up",
    "vipward_heartbeat_rtt_seconds",
    "vipward_heartbeats_lost_total",
    "vipward_failovers_total",
    "vipward_failover_stage_seconds",
    "vipward_address_owned",
    "vipward_cloud_calls_total",
    "vipward_cloud_call_seconds",
    "vipward_preflight_ok",
    "vipward_config_consistent",
    "vipward_alarm",
    "vipward_check_state",
    "vipward_messages_rejected_total",
    "vipward_loop_stall_seconds",
    "vipward_credentials_expiry_seconds",
];

#[test]
fn self_listens_only_on_the_nodes_first_link_address() {
    let plan = Plan::new().with("ADMIN", "self:7455");
    let _cloud = plan.start_cloud();
    let address = |node| SocketAddr::new(plan.link(node).ip(), 7455);
    let _daemons = [0, WITNESS].map(|node| plan.start_node(node));

    for (node, name) in [(0, "lb-a"), (WITNESS, "witness")] {
        let status = wait_for("the status", || get(address(node), "/v1/status"));
        assert_eq!(status.json()["node"], name);
        assert_eq!(
            request(address(node), "POST", "/v1/switchover", &[], b"{}").unwrap().status,
            404
        );
    }
    assert!(get(address(1), "/v1/status").is_none());
}

#[test]
fn a_listen_address_of_a_different_machine_raises_an_alarm() {
    let plan = Plan::new().with("ADMIN", "192.0.2.1:7401");
    let _cloud = plan.start_cloud();
    let _daemon = plan.start_node(0);

    let socket = plan.path("lb-a").join("admin.sock");
    wait_until("the alarm", || {
        let status = vipward(["status", "--json", "--socket", socket.to_str().unwrap()]).stdout;
        status.contains("link-address")
            && status.contains("admin.listen: 192.0.2.1 is not an address")
    });
}

#[test]
fn only_a_browser_gets_the_rendered_runbook() {
    let plan = Plan::new();
    let _cloud = plan.start_cloud();
    let _daemon = plan.start_node(0);

    for (accept, is_rendered) in [("text/html,*/*;q=0.8", true), ("*/*", false)] {
        let headers = [("Accept".to_owned(), accept.to_owned())];
        let fetch = || request(plan.admin(0), "GET", "/runbook", &headers, b"").ok();
        let reply = wait_for("the runbook", fetch);
        assert_eq!(reply.text().contains("<h3 id=\"no-standby\">"), is_rendered);
        assert_eq!(reply.text().contains("### `no-standby`"), !is_rendered);
    }
}

#[test]
fn the_health_readiness_status_and_master_routes_follow_their_contract() {
    let cluster = Cluster::settled();
    for node in 0..3 {
        let at = cluster.plan.admin(node);
        assert_eq!(get(at, "/healthz").unwrap().status, 200);
        let ready = get(at, "/readyz").unwrap();
        assert_eq!(ready.status, 200, "{ready:?}");

        let status = get(at, "/v1/status").unwrap();
        assert_eq!(status.header("content-type"), Some("application/json"));
        assert_whole(&status.json());
        let by_command = cluster.ask(node, &["status", "--json"]).exits(0).json();
        assert_eq!(shape(&status.json()), shape(&by_command));

        let master = get(at, "/v1/groups/web/master").unwrap();
        assert_eq!(master.status, if node == 0 { 200 } else { 503 });
        let role = ["master", "backup", "none"][node];
        assert_eq!(master.header("x-vipward-role"), Some(role));
        assert_eq!(get(at, "/v1/groups/mail/master").unwrap().status, 404);
        assert_eq!(get(at, "/v1/nothing").unwrap().status, 404);

        // It is read-only.
        for (path, method) in [("/v1/status", "POST"), ("/v1/switchover", "POST"), ("/", "PUT")] {
            let reply = request(at, method, path, &[], b"{\"group\":\"web\"}").unwrap();
            assert!(matches!(reply.status, 404 | 405), "{method} {path}: {reply:?}");
        }
    }

    let page = get(cluster.plan.admin(1), "/").unwrap();
    assert!(page.header("content-type").unwrap().starts_with("text/html"));
    assert!(page.text().contains("vipward") && page.text().contains("/v1/"), "{}", page.text());
}

/// Reduces a document to its keys, recursively.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(object) => {
            object.iter().map(|(key, value)| (key.clone(), shape(value))).collect()
        }
        Value::Array(list) => list.iter().map(shape).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Value::Null,
    }
}

#[test]
fn a_failover_shows_in_the_metrics_the_stream_and_the_health_checks() {
    let mut cluster = Cluster::settled();
    let at = cluster.plan.admin(1);
    let mut events = stream(at, "/v1/events?since=1h").filter_map(|line| {
        let data = line.strip_prefix("data: ")?.to_owned();
        Some(serde_json::from_str::<Value>(&data).unwrap())
    });
    assert_eq!(get(at, "/v1/groups/web/master").unwrap().status, 503);

    cluster.kill(0);
    let led = events.find(|event| event["event"] == "role-changed" && event["to"] == "master");
    assert_eq!(led.expect("the stream goes on")["cause"], "master-crashed");
    wait_until("lb-b passes the health check", || {
        get(at, "/v1/groups/web/master").unwrap().status == 200
    });

    cluster.wait_leads(1);
    cluster.wait_status(1, "tells of the failover", |status| {
        status["last_failover"]["verify_ms"].is_number()
    });
    let failover = cluster.status(1).unwrap()["last_failover"].clone();
    for key in ["group", "term", "from", "to", "cause", "detect_ms", "elect_ms", "claim_ms", "at"] {
        assert!(!failover[key].is_null(), "{key} in {failover}");
    }
    assert_eq!((&failover["from"], &failover["to"]), (&"lb-a".into(), &"lb-b".into()));

    // The gauges follow within a second.
    wait_until("the gauges show the new role", || {
        metrics(at).contains("vipward_role{group=\"web\",role=\"master\"} 1")
    });
    let text = metrics(at);
    let static_credentials = "vipward_credentials_expiry_seconds"; // They never expire.
    let no_checks = "vipward_check_state";
    for name in METRICS.iter().filter(|name| ![static_credentials, no_checks].contains(name)) {
        assert!(text.contains(&format!("# TYPE {name} ")), "{name} is not in\n{text}");
    }

    for line in [
        "vipward_failovers_total{cause=\"master-crashed\",group=\"web\"} 1",
        "vipward_address_owned{address=\"eipalloc-0abc\",group=\"web\"} 1",
        "vipward_preflight_ok 1",
        "vipward_peer_up{link=\"0\",peer=\"lb-a\"} 0",
        "vipward_peer_up{link=\"0\",peer=\"witness\"} 1",
        "vipward_quorum{group=\"web\"} 1",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is not in\n{text}");
    }

    for stage in ["detect", "elect", "claim", "verify"] {
        let name =
            format!("vipward_failover_stage_seconds_count{{group=\"web\",stage=\"{stage}\"}} 1");
        assert!(text.contains(&name), "{name} is not in\n{text}");
    }
    assert!(
        text.contains("vipward_cloud_calls_total{operation=\"AssociateAddress\",outcome=\"ok\"} 1")
    );
}

fn metrics(at: std::net::SocketAddr) -> String {
    let reply = get(at, "/metrics").unwrap();
    assert!(reply.header("content-type").unwrap().starts_with("text/plain; version=0.0.4"));
    reply.text()
}

#[test]
fn checks_have_their_state_in_status_and_metrics() {
    let mut plan = crate::fixture::Plan::new();
    plan.config += "\n[[checks]]\nname = \"lamp\"\ncommand = [\"/bin/true\"]\ninterval = \"1s\"\n\
                    weight = 5\n";
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    let status = cluster
        .wait_status(0, "its check passes", |status| status["checks"][0]["state"] == "passing");
    assert_eq!(status["checks"][0]["name"], "lamp");
    assert!(status["checks"][0]["since"].as_str().unwrap().ends_with('Z'), "{status}");
    let at = cluster.plan.admin(0);
    wait_until("the gauge shows it", || metrics(at).contains("vipward_check_state{"));
}

#[test]
fn a_muted_witness_is_not_ready() {
    // The voting delay lasts one lease period, which is 30 s here.
    let plan = Plan::new().with("\"100ms\"", "\"3s\"");
    let cloud = plan.start_cloud();
    let cluster = Cluster::new([None, None, Some(plan.start_node(WITNESS))], cloud, plan);
    cluster.wait_status(WITNESS, "the voting delay", |status| status["muted_ms"] != 0);

    let reply = get(cluster.plan.admin(WITNESS), "/readyz").unwrap();
    assert_eq!(reply.status, 503);
    assert!(String::from_utf8_lossy(&reply.body).contains("cannot vote"));
}

#[test]
fn a_restarted_witness_becomes_ready() {
    let mut cluster = Cluster::settled();
    cluster.kill(WITNESS);
    cluster.start_again(WITNESS);
    let at = cluster.plan.admin(WITNESS);
    // After a restart, the witness does not vote for one lease period.
    wait_until("it is ready", || get(at, "/readyz").is_some_and(|reply| reply.status == 200));
    cluster.wait_leads(0);
    cluster.assert_undisturbed();
}

#[test]
fn the_live_feed_repeats_the_status_of_an_idle_cluster() {
    let cluster = Cluster::settled();
    let at = cluster.plan.admin(WITNESS);
    wait_until("it is ready", || get(at, "/readyz").is_some_and(|reply| reply.status == 200));
    let documents = stream(at, "/v1/live").filter(|line| line.starts_with("data: {"));
    assert_eq!(documents.take(2).count(), 2);
}
