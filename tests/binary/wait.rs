//! `vipward wait` in rolling restarts and configuration changes.

use rustix::process::Signal;

use crate::fixture::{Cluster, NAMES, Plan, WITNESS, vipward};

/// The standby first and the master last.
const ROLLING_ORDER: [usize; 3] = [1, WITNESS, 0];

fn wait(cluster: &Cluster, node: usize) {
    let result = cluster.ask(node, &["wait", "--timeout", "40s", "--json"]).exits(0).json();
    assert_eq!(result["safe"], true);
}

/// Asserts that `wait` times out, and reports `condition` both in JSON and on stderr.
fn assert_times_out(cluster: &Cluster, node: usize, condition: &str) {
    let ran = cluster.ask(node, &["wait", "--timeout", "300ms", "--json"]).exits(1);
    let result = ran.json();
    assert_eq!(result["safe"], false);
    let mut unmet = result["waiting_for"].as_array().unwrap().iter();
    let found = unmet.find(|it| it["condition"] == condition);
    let found = found.unwrap_or_else(|| panic!("no {condition} in {result}"));
    assert!(ran.stderr.contains(found["message"].as_str().unwrap()), "{ran:?}");
}

#[test]
fn after_each_restart_it_returns_when_the_node_votes_and_the_group_is_served() {
    let mut cluster = Cluster::settled();
    for node in ROLLING_ORDER {
        cluster.node(node).signal(Signal::TERM);
        assert_eq!(cluster.node(node).wait_end(), Some(0));
        cluster.start_again(node);
        wait(&cluster, node);
        let status = cluster.status(node).unwrap();
        assert!(status["standing"] == "ready" && status["muted_ms"] == 0, "{status}");
        assert_eq!(status["verdict"]["level"], "ok", "{status}");
    }
}

#[test]
fn it_accepts_a_half_finished_change_but_not_a_refused_file() {
    let mut cluster = Cluster::settled();
    cluster.plan.config = cluster.plan.config.replace("lb-b = 100", "lb-b = 90");
    for node in ROLLING_ORDER {
        cluster.plan.file(node);
        cluster.ask(node, &["reload"]).exits(0);
        if node == 1 {
            cluster.wait_status(node, "drifts", |it| it["reference"]["consistent"] == false);
        }
        wait(&cluster, node);
    }

    cluster.plan.config.push_str("[limits\n");
    cluster.plan.file(1);
    cluster.ask(1, &["reload"]).exits(1);
    assert_times_out(&cluster, 1, "reload");
    cluster.assert_undisturbed();
}

#[test]
fn a_wrong_key_is_noticed_before_the_heartbeat_timeout() {
    let mut plan = Plan::new();
    plan.config = plan.config.replace("\"100ms\"", "\"400ms\"");
    let mut cluster = plan.start();
    cluster.wait_leads(0);
    wait(&cluster, 1);

    std::fs::write(cluster.plan.path("cluster.key"), vipward(["keygen"]).exits(0).stdout).unwrap();
    cluster.ask(1, &["reload"]).exits(0);

    let ran = cluster.ask(1, &["wait", "--timeout", "2s"]).exits(1);
    assert!(ran.stderr.contains("lb-b cannot reach lb-a, witness"), "{ran:?}");
}

#[test]
fn on_timeout_it_reports_the_unmet_conditions() {
    let mut cluster = Cluster::settled();
    cluster.ask(1, &["maintenance", "on"]).exits(0);
    assert_times_out(&cluster, 1, "eligible");
    cluster.wait_status(WITNESS, "has no standby", |it| it["verdict"]["able"][0]["able"] == false);
    assert_times_out(&cluster, WITNESS, "standby");

    cluster.kill(WITNESS);
    cluster.wait_status(0, "misses the witness", |status| {
        let mut peers = status["peers"].as_array().unwrap().iter();
        peers.any(|peer| peer["name"] == NAMES[WITNESS] && peer["standing"].is_null())
    });
    assert_times_out(&cluster, 0, "quorum");
}

#[test]
fn without_a_daemon_it_times_out_with_3() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("admin.sock");
    let args = ["wait", "--timeout", "0s", "--json", "--socket", socket.to_str().unwrap()];
    assert_eq!(vipward(args).exits(3).json()["waiting_for"][0]["condition"], "daemon");
}

#[test]
fn a_permission_that_the_standby_lost_after_its_last_preflight_is_noticed() {
    let cluster = Cluster::settled();
    wait(&cluster, 1);
    cluster.cloud.faults(&serde_json::json!({ "deny": ["AssociateAddress"] }));
    assert_times_out(&cluster, 1, "eligible");
}
