//! Failover when only the master returns errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use crate::fixture::{GROUP, NAMES, Plan, holds_for, http, serve_on_socket};

/// Longer than the time after which a failure moves the group.
const QUIET_PERIOD: Duration = Duration::from_secs(4);

/// The nodes need the same file, so each finds its load balancer through its working directory.
const CHECK: &str = r#"
[[checks]]
name = "site"
http = { url = "http://shop.example/", unix_socket = "/proc/self/cwd/site.sock", status = ["200-499"] }
interval = "500ms"
comparative = true
"#;

#[test]
fn errors_on_the_master_move_the_group_but_a_maintenance_page_does_not() {
    let mut plan = Plan::new();
    plan.config += CHECK;
    let [set_first, set_second] = [0, 1].map(|node| {
        let status = Arc::new(AtomicU16::new(200));
        let current = Arc::clone(&status);
        let socket = plan.path(NAMES[node]).join("site.sock");
        serve_on_socket(&socket, move |_| http(current.load(Ordering::SeqCst), "", ""));
        move |new| status.store(new, Ordering::SeqCst)
    });
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    set_first(503);
    cluster.wait_status(0, "the maintenance page", |status| {
        status["checks"][0]["reason"] == "status 503"
    });
    holds_for(QUIET_PERIOD, "the VIP stays", || cluster.cloud.done("AssociateAddress").len() == 1);
    cluster.assert_undisturbed();

    set_first(502);
    cluster.wait_leads(1);
    cluster.ask(1, &["switchover", GROUP, "--to", "lb-a"]).exits(1);
    for node in 0..NAMES.len() {
        cluster.wait_status(node, "no sound standby", |status| {
            status["verdict"]["level"] == "at-risk"
        });
        cluster.ask(node, &["wait", "--timeout", "0s"]).exits(1);
    }
    cluster.ask(0, &["wait", "--timeout", "30s", "--allow-errors"]).exits(0);

    // A rate limit does not show that the site works, although `status` includes it.
    set_second(429);
    cluster
        .wait_status(1, "the rate limit", |status| status["checks"][0]["reason"] == "status 429");
}

#[test]
fn a_slow_page_is_no_outage_but_a_master_without_any_response_is_replaced() {
    let mut plan = Plan::new();
    plan.config += CHECK;
    let delays = [0, 1].map(|node| {
        let seconds = Arc::new(AtomicU16::new(0));
        let current = Arc::clone(&seconds);
        serve_on_socket(&plan.path(NAMES[node]).join("site.sock"), move |_| {
            // The page's response time.
            std::thread::sleep(Duration::from_secs(current.load(Ordering::SeqCst).into()));
            http(200, "", "")
        });
        seconds
    });
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    // First only the master is slow, and then both nodes are.
    for (node, delay) in delays.iter().enumerate() {
        delay.store(2, Ordering::SeqCst);
        cluster
            .wait_status(node, "the slow page", |status| status["checks"][0]["reason"].is_string());
        holds_for(QUIET_PERIOD, "the VIP stays", || {
            cluster.cloud.done("AssociateAddress").len() == 1
        });
        cluster.ask(node, &["wait", "--timeout", "30s"]).exits(0);
    }

    delays[1].store(0, Ordering::SeqCst);
    cluster.wait_status(1, "a quick page", |status| status["checks"][0]["reason"].is_null());
    delays[0].store(60, Ordering::SeqCst);
    cluster.wait_leads(1);
}
