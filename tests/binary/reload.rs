//! `vipward reload`: its result, its dry run, and how it finds the daemon.

use serde_json::{Value, json};

use crate::fixture::{Cluster, Plan, Process, WITNESS, vipward_with, wait_until};

/// Replaces text in the file of `lb-a`.
fn edit(cluster: &mut Cluster, old: &str, new: &str) {
    assert!(cluster.plan.config.contains(old), "{old}");
    cluster.plan.config = cluster.plan.config.replacen(old, new, 1);
    cluster.plan.file(0);
}

fn priority(cluster: &Cluster) -> Value {
    cluster.group(0).unwrap()["priority"].clone()
}

fn has_alarm(cluster: &Cluster) -> bool {
    let status = cluster.status(0).unwrap();
    status["alarms"].as_array().unwrap().iter().any(|alarm| alarm["name"] == "reload-refused")
}

#[test]
fn a_dry_run_lists_the_changed_keys_and_a_reload_applies_them() {
    let mut cluster = Cluster::settled();
    edit(&mut cluster, "lb-a = 200", "lb-a = 150");
    edit(&mut cluster, "[limits]", "[hooks]\non_master = [[\"/bin/true\", \"s3cret\"]]\n[limits]");
    let changes = json!([
        {"key": "groups[web].priority.lb-a", "change": "changed"},
        {"key": "hooks", "change": "added"},
    ]);

    let result = cluster.ask(0, &["reload", "--dry-run", "--json"]).exits(0).json();
    assert_eq!(result["changes"], changes);
    assert!(result["accepted"] == true && result["dry_run"] == true, "{result}");
    let text = cluster.ask(0, &["reload", "--dry-run"]).exits(0).stdout;
    assert!(text.contains("groups[web].priority.lb-a"), "{text}");
    assert!(!format!("{text}{result}").contains("s3cret"), "{text}{result}");
    assert_eq!(priority(&cluster), 200);

    let result = cluster.ask(0, &["reload", "--json"]).exits(0).json();
    assert_eq!(result["changes"], changes);
    assert_eq!(priority(&cluster), 150);
    cluster.wait_journal(0, "the reload and its user", |event| {
        event["event"] == "reloaded" && event["by"].is_string()
    });
    assert_eq!(cluster.ask(0, &["reload", "--json"]).exits(0).json()["changes"], json!([]));
    cluster.assert_undisturbed();
}

#[test]
fn a_refused_reload_fails_with_the_reason_and_changes_nothing() {
    let mut cluster = Cluster::settled();
    let good = cluster.plan.config.replace("lb-a = 200", "lb-a = 199");
    for (old, new, reason) in [
        ("[limits]", "[limits", "invalid TOML"),
        ("lb-b = 100", "lb-x = 100", "groups[0].priority.lb-x"),
        ("/admin.sock", "/new.sock", "[admin]"),
        ("[timing]", "node = \"lb-b\"\n[timing]", "`node`"),
    ] {
        cluster.plan.config.clone_from(&good);
        edit(&mut cluster, old, new);
        let before = priority(&cluster);

        let result = cluster.ask(0, &["reload", "--dry-run", "--json"]).exits(1).json();
        assert_eq!(result["accepted"], false);
        assert!(result["problems"].to_string().contains(reason), "{result}");
        assert!(!has_alarm(&cluster), "{reason}");

        let ran = cluster.ask(0, &["reload"]).exits(1);
        assert!(ran.stderr.contains(reason), "{ran:?}");
        assert!(has_alarm(&cluster), "{reason}");
        assert_eq!(priority(&cluster), before);

        // The daemon would clear the alarm automatically if the file matched the active text again.
        cluster.plan.config += &format!("\n# {reason}\n");
        edit(&mut cluster, new, old);
        cluster.ask(0, &["reload", "--dry-run"]).exits(0);
        assert!(has_alarm(&cluster), "{reason}");
        cluster.ask(0, &["reload"]).exits(0);
        assert!(!has_alarm(&cluster), "{reason}");
    }
    cluster.assert_undisturbed();
}

#[test]
fn in_a_systemd_unit_the_daemon_is_found_whatever_the_file_contains() {
    let plan = Plan::new();
    let (file, runtime) = (plan.file(WITNESS), plan.path("witness"));
    let mut environment = vec![("RUNTIME_DIRECTORY", runtime.to_str().unwrap())];
    environment.extend(Plan::environment(WITNESS));
    let args = ["run", "--config", file.to_str().unwrap(), "--node", "witness"];
    let _daemon = Process::start_in(&runtime, args, &environment, &plan.path("witness.log"));
    // Without the link, the commands below would use this machine's default socket.
    wait_until("the link leads to the socket", || runtime.join("admin.link").exists());
    vipward_with(["reload"], &environment).exits(0);

    let good = std::fs::read_to_string(&file).unwrap();
    for (old, new, reason) in
        [("[limits]", "[limits", "invalid TOML"), ("/admin.sock", "/new.sock", "[admin]")]
    {
        std::fs::write(&file, good.replace(old, new)).unwrap();
        let ran = vipward_with(["reload"], &environment).exits(1);
        assert!(ran.stderr.contains(reason), "{ran:?}");
    }
}

/// Only for 0.6.0 peers: their unit may stay installed.
#[test]
fn the_option_of_the_previous_systemd_unit_is_ignored() {
    let mut cluster = Cluster::settled();
    edit(&mut cluster, "lb-a = 200", "lb-a = 150");
    let pid = cluster.node(0).id().to_string();

    cluster.ask(0, &["reload", "--fallback-pid", &pid]).exits(0);
    wait_until("the new priority applies", || priority(&cluster) == 150);
}
