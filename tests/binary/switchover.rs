//! Planned switchovers, requested on each kind of node.

use crate::fixture::{Cluster, NAMES, Plan, WITNESS};

#[test]
fn a_switchover_from_any_node_moves_the_vip_once_and_waits_for_the_result() {
    let mut cluster = Cluster::settled();
    // Request it on the master and on the standby with a target, and on the witness without one.
    let rounds = [(0, Some("lb-b")), (0, Some("lb-a")), (WITNESS, None)];
    for (round, (asked, to)) in rounds.into_iter().enumerate() {
        let master = 1 - round % 2;
        let mut args = vec!["switchover", "web"];
        args.extend(to.iter().flat_map(|to| ["--to", to]));
        let ran = cluster.ask(asked, &args).exits(0);

        // The VIP has moved by the time the command returns.
        let sentence = ran.stdout.trim();
        assert!(sentence.starts_with(NAMES[master]), "{sentence}");
        assert_eq!(ran.stderr, "");
        let interface = ["eni-0aaa", "eni-0bbb"][master];
        assert_eq!(cluster.cloud.holder().as_deref(), Some(interface));
        assert_eq!(cluster.cloud.done("AssociateAddress").len(), round + 2);

        cluster.wait_leads(master);
        let led = cluster.wait_journal(master, "its mastership", |entry| {
            entry["event"] == "role-changed"
                && entry["to"] == "master"
                && entry["term"].as_u64() > Some(cluster.first_term())
        });
        assert_eq!(led["cause"], "switchover", "{led}");
    }
}

#[test]
fn refusals_give_a_reason_and_a_switchover_to_the_master_succeeds() {
    let mut cluster = Cluster::settled();
    for node in 0..3 {
        let ran = cluster.ask(node, &["switchover", "web", "--to", "lb-a"]).exits(0);
        assert!(ran.stdout.contains("already"), "{ran:?}");
        for (args, says) in [
            (&["switchover", "web", "--to", "lb-x"][..], "lb-x"),
            (&["switchover", "web", "--to", "witness"], "witness"),
            (&["switchover", "mail"], "mail"),
        ] {
            let ran = cluster.ask(node, args).exits(1);
            assert_eq!(ran.stdout, "");
            assert!(ran.sentence().contains(says), "{ran:?}");
        }
    }
    cluster.assert_undisturbed();

    // Without the other load balancer, there is no successor.
    cluster.kill(1);
    cluster.wait_status(0, "misses lb-b", |status| {
        let mut peers = status["peers"].as_array().unwrap().iter();
        peers.any(|peer| peer["name"] == "lb-b" && peer["links"][0]["up"] == false)
    });

    for node in [0, WITNESS] {
        for to in [None, Some("lb-b")] {
            let mut args = vec!["switchover", "web"];
            args.extend(to.iter().flat_map(|to| ["--to", to]));
            let ran = cluster.ask(node, &args).exits(1);
            assert!(!ran.sentence().is_empty());
        }
    }

    assert_eq!(cluster.group(0).unwrap()["role"], "master");
    assert_eq!(cluster.cloud.done("AssociateAddress").len(), 1);
}

#[test]
fn a_standby_with_a_failing_fatal_check_is_refused_even_with_force() {
    let check = "\n[[checks]]\nname = \"lamp\"\ncommand = [\"/usr/bin/test\", \"-e\", \"lamp\"]\n\
                 interval = \"500ms\"\ntimeout = \"450ms\"\nrise = 1\nfall = 2\nfatal = true\n";
    let mut plan = Plan::new();
    plan.config += check; // The check runs in each daemon's own directory.
    for name in NAMES {
        std::fs::write(plan.path(name).join("lamp"), "").unwrap();
    }

    let mut cluster = plan.start();
    cluster.wait_leads(0);
    cluster.wait_status(0, "its check passes", |status| status["checks"][0]["state"] == "passing");

    std::fs::remove_file(cluster.plan.path("lb-b/lamp")).unwrap();
    cluster.wait_status(1, "its check fails", |status| status["checks"][0]["state"] == "failing");
    for force in [false, true] {
        let mut args = vec!["switchover", "web", "--to", "lb-b"];
        args.extend(force.then_some("--force"));
        crate::fixture::wait_until("it is refused", || {
            let ran = cluster.ask(0, &args);
            ran.code == 1 && ran.sentence().contains("lb-b")
        });
    }
    assert_eq!(cluster.cloud.done("AssociateAddress").len(), 1);

    // A master whose fatal check fails switches over automatically to a healthy standby.
    std::fs::write(cluster.plan.path("lb-b/lamp"), "").unwrap();
    cluster.wait_status(1, "its check passes", |status| status["checks"][0]["state"] == "passing");
    std::fs::remove_file(cluster.plan.path("lb-a/lamp")).unwrap();
    cluster.wait_leads(1);
    let led = cluster.wait_journal(1, "its mastership", |entry| {
        entry["event"] == "role-changed" && entry["to"] == "master"
    });
    assert_eq!(led["cause"], "check-failed", "{led}");
}

#[test]
fn planned_moves_wait_for_the_traffic_and_report_that_the_load_balancer_can_stop() {
    let mut cluster =
        Plan::new().with("propagation_delay = \"0s\"", "propagation_delay = \"1s\"").start();
    cluster.wait_leads(0);
    for (old, command) in
        [(0, &["switchover", "web"][..]), (1, &["maintenance", "on", "--node", "lb-b"])]
    {
        let began = vipward_sys::clock::now();
        let message = cluster.ask(WITNESS, command).exits(0).stdout;
        assert!(vipward_sys::clock::now().since(began).as_secs() >= 1, "{command:?}");
        let safe = format!("safe to stop the load balancer on {}", NAMES[old]);
        assert!(message.contains(&safe), "{message}");
        assert_eq!(cluster.cloud.holder().as_deref(), Some(["eni-0bbb", "eni-0aaa"][old]));
    }
}

#[test]
fn the_only_group_may_be_omitted_and_json_reports_success_and_refusal() {
    let cluster = Cluster::settled();
    for (to, code) in [("lb-b", 0), ("unknown", 1)] {
        let ran = cluster.ask(0, &["switchover", "--to", to, "--json"]).exits(code);
        let result: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!(result["ok"], code == 0);
        assert!(result["message"].as_str().unwrap().contains(to), "{result}");
    }
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0bbb"));
}

fn with_preemption(delay: &str) -> Plan {
    Plan::new()
        .with("[[groups]]", &format!("[[groups]]\npreempt = true\npreempt_delay = \"{delay}\""))
}

#[test]
fn a_switchover_announces_its_failback_whichever_node_is_asked() {
    let mut cluster = with_preemption("10m").start();
    cluster.wait_leads(0);

    for asked in 0..3 {
        let away = cluster.ask(asked, &["switchover"]).exits(0).stdout;
        assert!(away.contains("fail back to it 10m after"), "{away}");
        assert!(away.contains("maintenance on --node lb-a"), "{away}");
        assert!(!away.contains("safe to stop"), "{away}");
        cluster.wait_leads(1);

        let back = cluster.ask(asked, &["switchover"]).exits(0).stdout;
        assert!(back.contains("safe to stop") && !back.contains("preempt"), "{back}");
        cluster.wait_leads(0);
    }
}

#[test]
fn an_immediate_failback_is_reported_and_maintenance_prevents_it() {
    let plan =
        with_preemption("0s").with("propagation_delay = \"0s\"", "propagation_delay = \"1s\"");
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    let undone = cluster.ask(0, &["switchover"]).exits(0).stdout;
    assert!(undone.contains("maintenance on --node lb-a"), "{undone}");
    assert!(!undone.contains("safe to stop"), "{undone}");
    cluster.wait_leads(0);

    let kept = cluster.ask(WITNESS, &["maintenance", "on", "--node", "lb-a"]).exits(0).stdout;
    assert!(kept.contains("safe to stop the load balancer on lb-a"), "{kept}");
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0bbb"));
}

#[test]
fn stopping_is_not_called_safe_while_a_weighted_check_fails_on_the_new_master() {
    let mut plan = Plan::new();
    plan.config +=
        "\n[[checks]]\nname = \"site\"\ncommand = [\"test\", \"-e\", \"site\"]\nweight = 5\n";
    std::fs::write(plan.path("lb-a").join("site"), "").unwrap();
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    cluster.wait_status(0, "is at risk", |it| {
        it["peers"][0]["weakened"] == true && it["verdict"]["level"] == "at-risk"
    });
    for (node, command) in [
        (0, &["maintenance", "on"][..]),
        (0, &["wait", "--timeout", "1s"]),
        (1, &["wait", "--timeout", "3s"]),
    ] {
        let refused = format!("{:?}", cluster.ask(node, command).exits(1));
        assert!(refused.contains("a weighted check is not passing on lb-b"), "{refused}");
    }

    let advice = cluster.ask(0, &["switchover"]).exits(0).stdout;
    assert!(advice.contains("a weighted check is not passing on lb-b"), "{advice}");
    assert!(!advice.contains("safe to stop"), "{advice}");
}

#[test]
fn a_repeated_wait_for_maintenance_fails_until_the_vip_has_left() {
    let cluster = Cluster::settled();
    let wait = |timeout| ["maintenance", "on", "--wait", "--timeout", timeout];
    cluster.cloud.faults(&serde_json::json!({"black_hole": true}));
    cluster.ask(0, &wait("1s")).exits(1);
    cluster.wait_status(0, "knows its successor", |status| status["groups"][0]["master"] == "lb-b");

    let refusal = cluster.ask(0, &wait("1s")).exits(1).stderr;
    assert!(refusal.contains("timed out after 1s: lb-a is still needed"), "{refusal}");
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0aaa"));

    cluster.cloud.no_faults();
    cluster.ask(0, &wait("1m")).exits(0);
    assert_eq!(cluster.cloud.holder().as_deref(), Some("eni-0bbb"));
}
