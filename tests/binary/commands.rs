//! Commands that need no daemon.

use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::fixture::{ADDRESS, ALLOCATION, NAMES, Plan, command, vipward};

#[test]
fn keygen_generates_distinct_keys_that_check_accepts() {
    let [first, second] = [0, 1].map(|_| vipward(["keygen"]).exits(0));
    for ran in [&first, &second] {
        assert_eq!(ran.stderr, "");
        assert_eq!(ran.stdout.lines().count(), 1, "{ran:?}");
        assert!(STANDARD.decode(ran.stdout.trim()).unwrap().len() >= 32, "{ran:?}");
    }
    assert_ne!(first.stdout, second.stdout);

    let plan = Plan::new();
    // Two keys, as during a key rotation.
    std::fs::write(plan.path("cluster.key"), first.stdout + &second.stdout).unwrap();
    let _cloud = plan.start_cloud();
    plan.check(0, &["--cloud"]).exits(0);
}

#[test]
fn the_schema_is_json_and_has_every_table() {
    let schema = vipward(["schema"]).exits(0).json();
    assert!(schema["$schema"].is_string(), "{schema}");
    let mut keys: Vec<_> = schema["properties"].as_object().unwrap().keys().collect();
    keys.sort();
    assert_eq!(
        keys,
        [
            "admin",
            "arbiter",
            "checks",
            "cloud",
            "cluster",
            "consistency",
            "drills",
            "groups",
            "hooks",
            "limits",
            "lvs",
            "node",
            "nodes",
            "prevention",
            "security",
            "site",
            "state",
            "telemetry",
            "timing",
            "webhooks"
        ]
    );
}

#[test]
fn the_version_has_the_commit() {
    let version = vipward(["--version"]).exits(0).stdout;
    let (name, rest) = version.trim().split_once(' ').unwrap();
    assert_eq!(name, "vipward");
    assert!(rest.starts_with(env!("CARGO_PKG_VERSION")), "{version}");
    let commit = rest.trim_end_matches(')').rsplit_once('(').expect("a commit").1;
    let hex = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    // A build from a source archive has no commit.
    assert!(hex || commit == "unknown commit", "{version}");
}

#[test]
fn wrong_usage_is_2_and_help_is_0() {
    for args in [
        &["run", "--config", "/nonexistent.toml"][..],
        &["check"],
        &["admit"],
        &["nonsense"],
        &["status", "--jason"],
        &["demo", "--fault", "boredom"],
        &["events", "--since", "last week"],
        &["bootstrap", "--force"],
        &["wait", "--timeout", "soon", "--socket", "/nonexistent/admin.sock"],
        &["simulated-cloud", "--listen", "nowhere"],
        &[],
    ] {
        let ran = vipward(args.iter().copied()).exits(2);
        assert_eq!(ran.stdout, "", "{args:?}");
        assert_ne!(ran.stderr, "", "{args:?}");
    }

    let help = vipward(["--help"]).exits(0).stdout;
    for command in [
        "demo",
        "simulated-cloud",
        "run",
        "check",
        "status",
        "switchover",
        "bootstrap",
        "events",
        "keygen",
        "schema",
    ] {
        assert!(help.contains(command), "{help}");
    }
}

#[test]
fn without_a_daemon_commands_exit_with_3_and_one_message() {
    let nowhere = "/nonexistent/admin.sock";
    for args in [
        &["status"][..],
        &["status", "--json"],
        &["switchover", "web"],
        &["bootstrap"],
        &["lvs", "drain", "10.0.2.11"],
        &["reload"],
        &["events", "--follow"],
        &["events", "--config", "/nonexistent/vipward.toml"],
    ] {
        let ran = vipward(args.iter().copied().chain(["--socket", nowhere])).exits(3);
        assert_eq!(ran.stdout, "", "{args:?}");
        let sentence = ran.sentence();
        assert!(sentence.contains(nowhere) && sentence.contains("--socket"), "{sentence}");
    }
}

#[test]
fn check_accepts_a_valid_file_on_any_machine() {
    let plan = Plan::new();
    let ran = plan.check(0, &[]).exits(0);
    assert_eq!(ran.stderr, "");
    // Without `--cloud`, the key file, the state directory and the node name need not match this machine.
    let plan = plan.with("/cluster.key", "/none.key").with("/NODE/state\"", "/none\"");
    plan.check(0, &[]).exits(0);
    let file = plan.file(0);
    vipward(["check", "--config", file.to_str().unwrap()]).exits(0);
}

#[test]
fn check_cloud_tests_the_permissions_for_a_failover() {
    let plan = Plan::new();
    let cloud = plan.start_cloud();

    // Unreachable peers are only warnings, because they may not have started yet.
    let ran = plan.check(0, &["--cloud"]).exits(0);
    // The address has no association yet, so one of the two calls cannot be tested.
    assert!(ran.stderr.contains("permission-unproven: DisassociateAddress"), "{ran:?}");
    assert!(!ran.stdout.contains("is permitted"), "{ran:?}");

    // The discovered IDs can be copied into the file.
    for found in [
        "instance_id = \"i-0aaa\", network_interface_id = \"eni-0aaa\", region = \"eu-west-1\"",
        "eni-0aaa has the private addresses ",
        &format!("{ALLOCATION} ({ADDRESS}) is held by no machine"),
    ] {
        assert!(ran.stdout.contains(found), "{found}: {ran:?}");
    }

    for peer in [NAMES[1], NAMES[2]] {
        let named = |line: &str| line.starts_with("warning: ") && line.contains(peer);
        assert!(ran.stderr.lines().any(named), "{ran:?}");
    }
    assert!(cloud.record().iter().all(|call| call["outcome"] != "done"), "it changed something");

    cloud.faults(&serde_json::json!({"deny": ["AssociateAddress"]}));
    let ran = plan.check(0, &["--cloud"]).exits(1);
    assert!(ran.stderr.contains("ec2:AssociateAddress"), "{ran:?}");

    // A witness makes no cloud calls.
    plan.check(2, &["--cloud"]).exits(0);
}

#[test]
fn an_unwritable_stdout_fails_the_command_without_a_panic() {
    let plan = Plan::new();
    let file = plan.file(0);
    for args in [&["keygen"][..], &["schema"], &["check", "--config", file.to_str().unwrap()]] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let ended = command(args, &[]).stdout(full).stderr(Stdio::piped()).output().unwrap();
        let told = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(1), "{args:?}: {told}");
        assert!(told.starts_with("error: the result cannot be written to stdout: "), "{told}");
        assert_eq!(told.lines().count(), 1, "{told}");

        // A pipe that the reader has closed is not an error.
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let (silent, both) = (writer.try_clone().unwrap(), writer);
        let ended = command(args, &[]).stdout(both).stderr(silent).status().unwrap();
        assert_eq!(ended.code(), Some(0), "{args:?}");
    }
}

#[test]
fn a_long_list_of_errors_is_truncated() {
    let mut plan = Plan::new();
    let unknown: Vec<String> = (0..500).map(|number| format!("unknown_{number} = 1\n")).collect();
    plan.config = unknown.concat() + &plan.config;
    let ran = plan.check(0, &[]).exits(2);
    assert_eq!(ran.stderr.lines().count(), 51, "{ran:?}");
}
