//! Problems on the machine: key files, directories, ports, disks and names. Each gives exit code 1,
//! and one message with the location and the fix.

use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::fixture::{
    Cloud, Cluster, Plan, Process, Ran, WITNESS, get, vipward, wait_for, wait_until,
};

/// Asserts that `run` and `check --cloud` both fail, with exactly one error that contains all of `says`.
#[track_caller]
fn refused(plan: &Plan, says: &[&str]) {
    let says_it = |ran: &Ran| {
        let fits = |line: &&str| {
            line.starts_with("error: ") && says.iter().all(|part| line.contains(part))
        };
        let errors = ran.stderr.lines().filter(|line| line.starts_with("error: "));
        assert_eq!(errors.filter(fits).count(), 1, "no one sentence with {says:?}: {ran:#?}");
    };

    says_it(&plan.run(0).exits(1));
    // `check` also prints warnings about the unreachable peers.
    says_it(&plan.check(0, &["--cloud"]).exits(1));
}

fn plan_with_cloud() -> (Plan, Cloud) {
    let plan = Plan::new();
    let cloud = plan.start_cloud();
    (plan, cloud)
}

#[test]
fn a_missing_key_file() {
    let (plan, _cloud) = plan_with_cloud();
    std::fs::remove_file(plan.path("cluster.key")).unwrap();
    refused(&plan, &["security.key_file: ", "/cluster.key does not exist", "vipward keygen"]);
}

#[test]
fn a_world_readable_key_file() {
    let (plan, _cloud) = plan_with_cloud();
    let key = plan.path("cluster.key");
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o644)).unwrap();
    refused(&plan, &["security.key_file: ", "0644", "chmod 600"]);
}

#[test]
fn a_key_file_without_a_key() {
    let (plan, _cloud) = plan_with_cloud();
    std::fs::write(plan.path("cluster.key"), "not base64!\n").unwrap();
    refused(&plan, &["security.key_file: ", "line 1 is not base64", "vipward keygen"]);
    let checked = plan.check(0, &[]).exits(0);
    assert!(checked.stderr.contains("line 1 is not base64"), "{checked:#?}");

    std::fs::write(plan.path("cluster.key"), "c2hvcnQ=\n").unwrap();
    refused(&plan, &["security.key_file: ", "has 5 bytes, but 32 or more"]);
    std::fs::write(plan.path("cluster.key"), "\n").unwrap();
    refused(&plan, &["security.key_file: ", "no key", "vipward keygen"]);
}

#[test]
fn a_missing_state_directory() {
    let (plan, _cloud) = plan_with_cloud();
    std::fs::remove_dir(plan.path("lb-a/state")).unwrap();
    refused(&plan, &["state.directory: ", "/lb-a/state does not exist", "install -d -m 0700"]);
}

#[test]
fn a_state_directory_that_is_a_file() {
    let (plan, _cloud) = plan_with_cloud();
    let plan = plan.with("directory = \"", "directory = \"/dev/null\" # ");
    refused(&plan, &["state.directory: ", "/dev/null is not a directory"]);
}

#[test]
fn a_link_port_in_use() {
    let (plan, _cloud) = plan_with_cloud();
    let _other = TcpListener::bind(plan.link(0)).unwrap();
    let link = plan.link(0);
    refused(&plan, &[&link.ip().to_string(), "7400", "in use"]);
}

#[test]
fn an_admin_port_in_use() {
    let (plan, _cloud) = plan_with_cloud();
    let _other = TcpListener::bind(plan.admin(0)).unwrap();
    refused(&plan, &["admin.listen", &plan.admin(0).ip().to_string(), "7401", "in use"]);
}

#[test]
fn a_missing_link_address_raises_an_alarm_and_the_daemon_keeps_running() {
    let (plan, _cloud) = plan_with_cloud();
    let (a, b, witness) = (plan.link(0), plan.link(1), plan.link(WITNESS));
    // No machine has these documentation addresses (RFC 5737).
    let plan = plan.with(&a.to_string(), "192.0.2.1:7400");
    let plan = plan.with(&b.to_string(), "192.0.2.2:7400");
    let plan = plan.with(&witness.to_string(), "192.0.2.3:7400");

    let checked = plan.check(0, &["--cloud"]).exits(1);
    assert!(checked.stderr.contains("192.0.2.1 is not an address"), "{checked:#?}");

    let _daemon = plan.start_node(0);
    let alarm = wait_for("the alarm", || {
        let status = get(plan.admin(0), "/v1/status")?.json();
        status["alarms"].as_array()?.iter().find(|alarm| alarm["name"] == "link-address").cloned()
    });
    let message = alarm["message"].as_str().unwrap();
    assert!(message.contains("links[0]: 192.0.2.1 is not an address"), "{message}");
}

#[test]
fn an_unknown_node_name() {
    let (plan, _cloud) = plan_with_cloud();
    let file = plan.file(0);
    for command in [&["run"][..], &["check"], &["check", "--cloud"]] {
        let more = ["--config", file.to_str().unwrap(), "--node", "lb-x"];
        // This is a usage error, and not a problem of the machine.
        let ran = vipward(command.iter().copied().chain(more)).exits(2);
        let sentence = ran.sentence();
        assert!(sentence.contains("lb-x") && sentence.contains("lb-a"), "{sentence}");
    }
}

#[test]
fn a_second_daemon_of_the_same_node() {
    let (plan, _cloud) = plan_with_cloud();
    let mut first = plan.start_node(0);
    wait_until("it answers", || get(plan.admin(0), "/healthz").is_some());
    let ran = plan.run(0).exits(1);
    let errors: Vec<_> = ran.stderr.lines().filter(|it| it.starts_with("error: ")).collect();
    assert!(matches!(errors[..], [one] if one.contains("in use")), "{ran:#?}");
    assert!(first.is_alive());
}

/// Runs `script` in a new mount namespace, with the command line of lb-b's daemon as its arguments. Requires root.
fn unshared(script: &str, plan: &Plan) -> Option<Process> {
    let possible = Command::new("unshare").args(["-m", "true"]).status();
    if !possible.is_ok_and(|status| status.success()) {
        vipward_test_support::skip("mounting needs root and `unshare`");
        return None;
    }

    let file = plan.file(1);
    let state = plan.path("lb-b/state");
    let script = format!("state={}\n{script}", state.display());
    let mut shell = Command::new("unshare");
    shell.args(["-m", "sh", "-ec", &script, "sh", env!("CARGO_BIN_EXE_vipward"), "run"]);
    shell.args(["--node", "lb-b", "--config"]).arg(file);
    shell.envs(Plan::environment(1));
    Some(Process::spawn(shell, &plan.path("lb-b.log")))
}

#[test]
fn a_read_only_disk() {
    let (plan, _cloud) = plan_with_cloud();
    let script = "mount -t tmpfs -o ro none $state; exec \"$@\"";
    let Some(mut process) = unshared(script, &plan) else { return };
    assert_eq!(process.wait_end(), Some(1));
    let said = process.said();
    let errors: Vec<_> = said.lines().filter(|line| line.starts_with("error: ")).collect();
    let [sentence] = errors[..] else { panic!("{said}") };
    for part in ["state.directory: ", "/lb-b/state", "read-only", "remount"] {
        assert!(sentence.contains(part), "{sentence}");
    }
}

#[test]
fn a_full_disk_does_not_prevent_a_failover_and_leaves_a_gap_in_the_event_log() {
    let plan = Plan::new();
    let script = "mount -t tmpfs -o size=256k none $state; exec \"$@\"";
    let Some(process) = unshared(script, &plan) else { return };
    let cloud = plan.start_cloud();
    let inside = process.id();
    let nodes = [Some(plan.start_node(0)), Some(process), Some(plan.start_node(WITNESS))];
    let mut cluster = Cluster::new(nodes, cloud, plan);

    let master = cluster.wait_master();
    cluster.wait_leads(master);
    if master == 1 {
        cluster.ask(0, &["switchover", "web"]).exits(0);
        cluster.wait_leads(0);
    }

    let seen = format!("/proc/{inside}/root{}", cluster.plan.path("lb-b/state").display());
    let filler = format!("{seen}/filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while file.write_all(&[0; 4096]).is_ok() {}

    cluster.kill(0);
    cluster.wait_leads(1);
    cluster.start_again(0);
    cluster.wait_leads(1);

    // Generate enough events to fill the file's last block.
    for master in [0, 1] {
        cluster.ask(0, &["switchover", "web"]).exits(0);
        cluster.wait_leads(master);
    }

    drop(file);
    std::fs::remove_file(filler).unwrap();
    cluster.ask(0, &["switchover", "web"]).exits(0);
    wait_until("the journal tells of its gap", || {
        let text = std::fs::read_to_string(format!("{seen}/journal.jsonl")).unwrap_or_default();
        text.lines().any(|it| it.contains("\"journal-gap\"") && it.contains("\"lost\":"))
    });

    // Each sequence number either has a line or is counted by a gap record.
    let mut expected = 1;
    for entry in std::fs::read_to_string(format!("{seen}/journal.jsonl")).unwrap().lines() {
        let entry: serde_json::Value = serde_json::from_str(entry).expect("no torn line");
        let lost = entry["lost"].as_u64().unwrap_or(1);
        assert_eq!(entry["seq"].as_u64(), Some(expected + lost - 1), "{entry}");
        expected += lost;
    }

    let said = cluster.node(1).said();
    assert!(!said.contains("panicked"), "{said}");
}
