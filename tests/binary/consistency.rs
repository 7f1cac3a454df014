//! The configuration consistency check as an operator uses it: a node that rejoins with a different
//! configuration, `diff`, `admit` and `maintenance`.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;

use rustix::process::Signal;
use serde_json::Value;

use crate::fixture::{Cluster, NAMES, Plan, WITNESS, get, now, vipward, wait_until};

/// The output of `ipvsadm-save -n` 1.31 on Linux 6.1. It did not depend on the order in which
/// services and servers were added.
const LVS: &str = "\
-A -t 10.0.1.50:80 -s wrr
-a -t 10.0.1.50:80 -r 10.0.2.21:8080 -m -w 100
-a -t 10.0.1.50:80 -r 10.0.2.22:8080 -m -w 100
-A -t 10.0.1.50:443 -s mh -b mh-port
-a -t 10.0.1.50:443 -r 10.0.2.21:443 -g -w 1
-A -u 10.0.1.50:53 -s rr -p 300
-a -u 10.0.1.50:53 -r 10.0.2.23:53 -i -w 1 --tun-type ipip
";

/// A cluster that compares the output of `command`, which runs in each node's own directory.
fn comparing(command: &str) -> Plan {
    let consistency = format!("[consistency]\ncommands = [\"{command}\"]\n\n[limits]");
    Plan::new()
        .with("[limits]", &consistency)
        .with("[security]", "restart_grace = \"1s\"\nprobation = \"1s\"\n\n[security]")
}

/// A cluster that compares what `cat site.conf` prints.
fn compared() -> Cluster {
    let plan = comparing("cat site.conf");
    for node in [0, 1] {
        site(&plan, node, "4");
    }
    let mut cluster = plan.start();
    cluster.wait_leads(0);
    cluster
}

fn site(plan: &Plan, node: usize, workers: &str) {
    let text = format!("listen 80;\nworkers {workers};\n");
    std::fs::write(plan.path(NAMES[node]).join("site.conf"), text).unwrap();
}

/// Kills the standby, and restarts it with a different configuration.
fn back_with_another() -> Cluster {
    let mut cluster = compared();
    cluster.kill(1);
    site(&cluster.plan, 1, "2");
    cluster.start_again(1);
    wait_standing(&cluster, 1, "quarantined");
    cluster
}

fn wait_standing(cluster: &Cluster, node: usize, standing: &str) -> Value {
    cluster.wait_status(node, standing, |status| status["standing"] == standing)
}

#[test]
fn an_edit_of_vipward_toml_quarantines_a_restarted_node_only_if_it_was_made_after_the_stop() {
    for mut cluster in [compared(), Cluster::settled()] {
        let original = cluster.plan.config.clone();
        let with_priority =
            |priority| original.replace("lb-b = 100", &format!("lb-b = {priority}"));

        for (priority_at_start, standing) in [(101, "ready"), (102, "quarantined")] {
            cluster.plan.config = with_priority(101);
            cluster.plan.file(1);
            cluster.node(1).signal(Signal::TERM);
            cluster.node(1).wait_end();

            cluster.plan.config = with_priority(priority_at_start);
            cluster.start_again(1);
            assert_eq!(wait_standing(&cluster, 1, standing)["reference"]["consistent"], false);
        }
    }
}

#[test]
fn a_node_that_rejoins_with_a_different_configuration_is_quarantined_until_it_is_in_sync() {
    let mut cluster = back_with_another();

    // The node reports the difference and the fix.
    let status = cluster.wait_status(1, "tells what differs", |status| {
        let reason = status["standing_reason"].as_str().unwrap_or_default();
        reason.contains("`cat ...`") && reason.contains("vipward diff lb-a")
    });
    assert_eq!(status["reference"]["consistent"], false, "{status:#}");
    let diff = cluster.ask(1, &["diff", "lb-a"]).exits(0);
    assert!(diff.stdout.contains("lb-b is outdated"), "{diff:?}");
    assert!(status["alarms"].as_array().unwrap().iter().any(|it| it["name"] == "quarantined"));
    let ready = get(cluster.plan.admin(1), "/readyz").unwrap();
    assert_eq!(ready.status, 503);
    assert!(ready.text().contains("quarantined"), "{}", ready.text());

    // A switchover to it is refused, even with `--force`.
    for force in [&[][..], &["--force"]] {
        let args = [&["switchover", "web", "--to", "lb-b"], force].concat();
        let ran = cluster.ask(0, &args).exits(1);
        assert!(ran.sentence().contains("quarantined"), "{ran:?}");
        assert!(!ran.sentence().contains("--force"), "{ran:?}");
    }

    // Both nodes show the difference.
    let shown = cluster.ask(1, &["diff", "lb-a"]).exits(0).stdout;
    for line in ["-workers 2;", "+workers 4;", " listen 80;"] {
        assert!(shown.contains(line), "{line} is not in\n{shown}");
    }
    assert!(cluster.ask(WITNESS, &["diff"]).exits(2).stderr.contains("(lb-a, lb-b)"));
    let document = cluster.ask(0, &["diff", "--json"]).exits(0).json();
    assert_eq!((&document["equal"], &document["there"]), (&false.into(), &"lb-b".into()));

    // After the fix, the node passes probation and becomes ready, without a failover.
    site(&cluster.plan, 1, "4");
    wait_standing(&cluster, 1, "probation");
    cluster.wait_leads(0);
    let equal = cluster.ask(1, &["diff", "lb-a", "--json"]).exits(0).json();
    assert_eq!(equal["equal"], true, "{equal:#}");

    let standings: Vec<Value> = cluster.journal(1).into_iter().rev().collect();
    let standings: Vec<&str> = standings
        .iter()
        .filter(|entry| entry["event"] == "standing-changed")
        .filter_map(|entry| entry["to"].as_str())
        .take(3)
        .collect();
    assert_eq!(standings, ["ready", "probation", "quarantined"]);
    cluster.assert_undisturbed();
}

/// LVS has no process that reports its loaded configuration, and this kernel may lack LVS. The
/// program that prints the table is therefore a mock, but the table is real output.
#[test]
fn a_node_whose_lvs_table_differs_is_quarantined() {
    let plan = comparing("./ipvsadm-save -n");
    let prints = |plan: &Plan, node: usize, table: &str| {
        let path = plan.path(NAMES[node]).join("ipvsadm-save");
        std::fs::write(&path, format!("#!/bin/sh\ncat <<END\n{table}END\n")).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    };

    prints(&plan, 0, LVS);
    prints(&plan, 1, LVS);
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    cluster.kill(1);
    let server = "-a -t 10.0.1.50:80 -r 10.0.2.22:8080 -m -w 100";
    prints(&cluster.plan, 1, &LVS.replace(&format!("{server}\n"), ""));
    cluster.start_again(1);
    wait_standing(&cluster, 1, "quarantined");
    let shown = cluster.ask(1, &["diff", "lb-a"]).exits(0).stdout;
    assert!(shown.contains(&format!("+{server}")), "{shown}");

    prints(&cluster.plan, 1, LVS);
    wait_standing(&cluster, 1, "ready");
    cluster.assert_undisturbed();
}

/// A command's output is otherwise scanned only every 10 s.
#[test]
fn a_switchover_directly_after_a_change_is_refused() {
    let cluster = compared();
    wait_standing(&cluster, 1, "ready");

    site(&cluster.plan, 0, "8");
    let refused = cluster.ask(0, &["switchover", "web", "--to", "lb-b"]).exits(1);
    assert!(refused.sentence().contains("a different configuration"), "{refused:?}");
}

#[test]
fn a_stop_directly_after_a_change_reserves_the_role() {
    let mut cluster = compared();
    wait_standing(&cluster, 1, "ready");

    site(&cluster.plan, 0, "8");
    cluster.node(0).signal(Signal::TERM);
    cluster.wait_journal(WITNESS, "the reservation", |entry| entry["event"] == "place-kept");
}

#[test]
fn an_operator_can_admit_a_node_with_a_different_configuration() {
    let mut cluster = back_with_another();

    // Any node accepts the command, but only a reachable load balancer can be admitted.
    for (node, says) in [("lb-x", "lb-x"), ("witness", "witness")] {
        let ran = cluster.ask(0, &["admit", node]).exits(1);
        assert!(ran.sentence().contains(says), "{ran:?}");
    }

    let done = cluster.ask(WITNESS, &["admit", "lb-b"]).exits(0);
    assert!(done.stdout.contains("lb-b is admitted"), "{done:?}");
    wait_standing(&cluster, 1, "ready");
    let admitted =
        cluster.wait_journal(WITNESS, "the admission", |entry| entry["event"] == "admitted");
    assert_eq!(admitted["peer"], "lb-b", "{admitted}");

    // The admitted node replaces a failed master, and its configuration becomes the reference.
    cluster.kill(0);
    cluster.wait_status(1, "leads", |status| status["groups"][0]["role"] == "master");
    cluster.wait_status(1, "is the reference", |status| {
        status["reference"]["digest"] == status["digest"]
    });

    cluster.start_again(0);
    wait_standing(&cluster, 0, "quarantined");
}

#[test]
fn maintenance_mode_can_be_enabled_and_disabled() {
    let mut cluster = compared();
    let on = cluster.ask(0, &["maintenance", "on", "--node", "lb-b"]).exits(0);
    assert!(on.stdout.contains("lb-b is in maintenance"), "{on:?}");
    wait_standing(&cluster, 1, "maintenance");
    let ran = cluster.ask(0, &["switchover", "web"]).exits(1);
    assert!(!ran.sentence().is_empty());

    // Maintenance mode survives a restart, so the master has no standby to switch over to.
    cluster.kill(1);
    cluster.start_again(1);
    wait_standing(&cluster, 1, "maintenance");
    let ran = cluster.ask(0, &["maintenance", "on"]).exits(1);
    assert!(ran.sentence().contains("no standby"), "{ran:?}");
    cluster.assert_undisturbed();

    let off = cluster.ask(1, &["maintenance", "off"]).exits(0);
    assert!(off.stdout.contains("maintenance"), "{off:?}");
    cluster.wait_leads(0);

    // A master switches over first.
    cluster.ask(0, &["maintenance", "on"]).exits(0);
    wait_standing(&cluster, 0, "maintenance");
    let led = cluster.wait_journal(1, "its mastership", |entry| {
        entry["event"] == "role-changed" && entry["to"] == "master"
    });
    assert_eq!(led["cause"], "switchover", "{led}");
    wait_until("the other holds the address", || {
        cluster.cloud.holder().as_deref() == Some("eni-0bbb")
    });
    assert_eq!(cluster.cloud.done("AssociateAddress").len(), 2);
}

#[test]
fn a_diff_that_cannot_be_made_reports_the_reason_in_time() {
    let mut cluster = compared();
    for (args, says) in [
        (&["diff", "lb-x"][..], "lb-x"),
        (&["diff", "lb-a"], "this node"),
        (&["maintenance", "on", "--node", "lb-x"], "lb-x"),
    ] {
        let ran = cluster.ask(0, args).exits(1);
        assert!(ran.sentence().contains(says), "{ran:?}");
    }

    // A witness compares only vipward's own configuration.
    let ran = cluster.ask(0, &["diff", "witness", "--json"]).exits(0);
    assert_eq!(ran.json()["equal"], true, "{ran:?}");

    // A hung peer accepts connections, but does not respond.
    cluster.node(1).signal(Signal::STOP);
    let asked = now();
    let ran = cluster.ask(0, &["diff", "lb-b"]).exits(1);
    assert!(ran.sentence().contains("lb-b"), "{ran:?}");
    assert!(asked.elapsed() < std::time::Duration::from_secs(10), "{:?}", asked.elapsed());

    cluster.kill(1);
    let ran = cluster.ask(0, &["diff", "lb-b"]).exits(1);
    assert!(ran.sentence().contains("lb-b"), "{ran:?}");

    for args in [&["diff", "lb-b"][..], &["admit", "lb-b"], &["maintenance", "off"]] {
        let nobody = ["--socket", "/nonexistent/admin.sock"];
        vipward([args, &nobody].concat()).exits(3);
    }
    vipward(["maintenance", "maybe"]).exits(2);
}

#[test]
fn restarting_the_daemon_keeps_drift_and_keeps_a_quarantine() {
    let mut cluster = compared();
    let restart = |cluster: &mut Cluster| {
        cluster.node(1).signal(Signal::TERM);
        cluster.node(1).wait_end();
        cluster.start_again(1);
        let status = cluster.wait_status(1, "has rejoined", |it| it["standing"] != "joining");
        status["standing"] == "quarantined"
    };

    site(&cluster.plan, 1, "2");
    site(&cluster.plan, 0, "3");
    cluster.ask(1, &["diff", "lb-a"]).exits(0);
    cluster.ask(0, &["diff", "lb-b"]).exits(0);
    let digest = cluster.ask(0, &["status", "--json"]).json()["digest"].clone();
    cluster
        .wait_status(1, "has the new reference", |status| status["reference"]["digest"] == digest);
    cluster.wait_status(0, "warns of the standby's reboot", |status| {
        let message = status["reboot_warnings"][0]["message"].as_str().unwrap_or_default();
        message.starts_with("lb-b would be quarantined") && message.contains("`cat ...`")
    });

    assert!(!restart(&mut cluster));

    cluster.kill(1);
    site(&cluster.plan, 1, "1");
    cluster.start_again(1);
    wait_standing(&cluster, 1, "quarantined");
    assert!(restart(&mut cluster));
}

#[test]
fn standby_with_newer_files_survives_a_clean_reboot_but_not_a_crash() {
    let mut cluster = compared();
    site(&cluster.plan, 1, "2");
    cluster.ask(1, &["diff", "lb-a"]).exits(0);
    cluster.wait_status(0, "knows which side changed", |status| {
        status["peers"][0]["changed"] == "node"
    });
    let shown = cluster.ask(0, &["diff", "lb-b"]).exits(0).stdout;
    assert!(
        shown.contains("Action: finish the rollout on lb-a")
            && shown.contains("lb-b has a change that lb-a lacks"),
        "{shown}"
    );

    for (signal, expected) in [(Signal::TERM, "ready"), (Signal::KILL, "quarantined")] {
        cluster.node(1).signal(signal);
        cluster.node(1).wait_end();

        let path = cluster.plan.path(NAMES[1]).join("state/state.json");
        let mut state: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        state["rejoin"].as_object_mut().unwrap().remove("in_service"); // As a reboot does.
        std::fs::write(path, state.to_string()).unwrap();

        cluster.start_again(1);
        wait_standing(&cluster, 1, expected);
    }
}

#[test]
fn status_warns_of_a_file_that_changed_without_a_reload() {
    let cluster = Cluster::settled();
    let text = std::fs::read_to_string(cluster.plan.file(1)).unwrap();
    std::fs::write(cluster.plan.file(1), format!("{text}\n[consistency]\nlast_resort = true\n"))
        .unwrap();
    cluster.wait_status(1, "warns of its next restart", |it| {
        it["reboot_warnings"][0]["node"] == "lb-b"
    });
    let shown = cluster.ask(1, &["status"]).exits(0).stdout;
    assert!(shown.contains("warning: settings-unloaded: lb-b may be quarantined"), "{shown}");
    assert!(shown.contains("vipward.toml has changed since it was loaded"), "{shown}");
}

#[test]
fn check_waits_for_the_first_scan_of_a_restarted_daemon() {
    let plan = comparing("sh scan");
    let script = |plan: &Plan, node: usize, text: &str| {
        std::fs::write(plan.path(NAMES[node]).join("scan"), text).unwrap();
    };
    script(&plan, 0, "echo same");
    script(&plan, 1, "echo same");
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    cluster.kill(1);
    script(&cluster.plan, 1, "sleep 2; echo same");
    cluster.start_again(1);
    cluster.wait_status(1, "responds", |_| true);

    let checked = cluster.plan.check(1, &["--cloud"]).exits(0);
    assert!(checked.stdout.contains("PASSED"), "{checked:?}");
}

/// Runs `diff` on lb-b as a member of the socket's group.
fn diff_by_operator(cluster: &Cluster) -> String {
    let socket = cluster.socket(1);
    for directory in
        socket.ancestors().skip(1).take_while(|path| path.starts_with(cluster.plan.path("")))
    {
        std::fs::set_permissions(directory, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let program = cluster.plan.path("vipward");
    if !program.exists() {
        std::fs::copy(env!("CARGO_BIN_EXE_vipward"), &program).unwrap();
    }

    let mut command = std::process::Command::new(program);
    command.args(["diff", "lb-a", "--socket"]).arg(socket).uid(4242).gid(0);
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
fn diff_shows_an_operator_without_root_nothing_that_may_be_private() {
    if !rustix::process::geteuid().is_root() {
        return vipward_test_support::skip("the test requires root");
    }

    // Given a command whose output differs, when an operator and root compare the nodes,
    let cluster = compared();
    site(&cluster.plan, 1, "2");
    let by_root = cluster.ask(1, &["diff", "lb-a"]).exits(0).stdout;
    let by_operator = diff_by_operator(&cluster);

    // then only root sees the lines.
    assert!(by_root.contains("-workers 2;"), "{by_root}");
    assert!(by_operator.contains("use sudo") && !by_operator.contains("workers"), "{by_operator}");
}

#[test]
fn diff_shows_an_operator_the_settings_only_if_they_are_public_on_both_nodes() {
    if !rustix::process::geteuid().is_root() {
        return vipward_test_support::skip("the test requires root");
    }

    let mut cluster = Cluster::settled();
    let files = [0, 1].map(|node| cluster.plan.file(node));
    cluster.kill(1);
    cluster.plan.config =
        cluster.plan.config.replace("moves_per_hour = 1000", "moves_per_hour = 987");
    cluster.start_again(1);

    for file in files {
        wait_until("the setting is shown", || diff_by_operator(&cluster).contains("987"));
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();

        wait_until("the setting is hidden", || diff_by_operator(&cluster).contains("use sudo"));
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    }
}
