//! `vipward sync` for `vipward.toml`, with real daemons. tests/sync covers the files of a real nginx.

use std::fs;
use std::path::PathBuf;

use crate::fixture::{Cluster, NAMES, Plan, Ran, WITNESS};

fn config_path(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.plan.path(&format!("{}.toml", NAMES[node]))
}

fn config(cluster: &Cluster, node: usize) -> String {
    fs::read_to_string(config_path(cluster, node)).unwrap()
}

fn sync(cluster: &Cluster, node: usize, options: &[&str]) -> Ran {
    let path = config_path(cluster, node);
    cluster.ask(node, &[&["sync", "--config", path.to_str().unwrap()], options].concat())
}

#[test]
fn a_standby_and_a_witness_get_the_masters_settings_and_keep_their_own_keys() {
    let mut cluster = Cluster::settled();
    cluster.plan.config = cluster.plan.config.replace("lb-b = 100", "lb-b = 90");
    cluster.plan.file(0);
    cluster.ask(0, &["reload"]).exits(0);

    for node in [1, WITNESS] {
        let before = config(&cluster, node);
        let shown = sync(&cluster, node, &["--dry-run"]).exits(0).stdout;
        assert!(shown.contains("+priority = { lb-a = 200, lb-b = 90 }"), "{shown}");
        assert!(sync(&cluster, node, &[]).exits(1).stderr.contains("--yes"));
        assert_eq!(config(&cluster, node), before);

        assert_eq!(sync(&cluster, node, &["--yes", "--json"]).exits(0).json()["outcome"], "synced");
        assert_eq!(config(&cluster, node), before.replace("lb-b = 100", "lb-b = 90"));
        cluster
            .wait_journal(node, "the sync", |it| it["event"] == "synced" && it["from"] == "lb-a");
        assert_eq!(sync(&cluster, node, &["--json"]).exits(0).json()["outcome"], "unchanged");
    }

    cluster.wait_status(1, "is in sync", |it| it["reference"]["consistent"] == true);
    assert!(sync(&cluster, 0, &["--yes"]).exits(1).stderr.contains("lb-a is the master"));
    assert!(sync(&cluster, 1, &["--from", "lb-x"]).exits(1).stderr.contains("lb-x"));
    cluster.assert_undisturbed();
}

#[test]
fn status_and_sync_say_unknown_while_neither_daemon_can_read_a_file() {
    let plan = Plan::new();
    let path = plan.path("users");
    // A file above the size limit is unreadable even for root.
    fs::File::create(&path).unwrap().set_len(17 << 20).unwrap();
    let consistency = format!("[consistency]\nfiles = ['{}']\n\n[limits]", path.display());
    let mut cluster = plan.with("[limits]", &consistency).start();
    cluster.wait_leads(0);
    cluster
        .wait_status(1, "is ready", |it| it["standing"] == "ready" && it["reference"].is_object());

    for node in [0, 1, WITNESS] {
        let status = cluster.ask(node, &["status"]).stdout;
        let row = status.lines().skip(1).find(|line| line.starts_with("lb-b "));
        assert!(row.is_some_and(|row| row.contains("unknown") && row.contains("yes")), "{status}");
    }
    let report = sync(&cluster, 1, &["--yes", "--json"]).exits(0).json();
    assert_eq!(report["outcome"], "unknown");
    assert!(report["message"].to_string().contains("users"), "{report}");

    fs::write(&path, "").unwrap();
    cluster.wait_status(1, "is in sync", |it| it["reference"]["consistent"] == true);
    assert_eq!(sync(&cluster, 1, &["--json"]).exits(0).json()["outcome"], "unchanged");
}

#[test]
fn warns_before_it_overwrites_a_change_that_only_this_node_has() {
    let mut cluster = Cluster::settled();
    cluster.plan.config = cluster.plan.config.replace("lb-b = 100", "lb-b = 90");
    cluster.plan.file(1);
    cluster.ask(1, &["reload"]).exits(0);
    cluster.wait_status(0, "knows which side changed", |status| {
        status["peers"][0]["changed"] == "node"
    });

    let warnings = |node, from| {
        sync(&cluster, node, &["--dry-run", "--json", "--from", from]).exits(0).json()["warnings"]
            .to_string()
    };
    assert!(warnings(1, "lb-a").contains("overwrites a change that lb-b has and lb-a lacks"));
    assert!(!warnings(0, "lb-b").contains("overwrites"));
}

#[test]
fn a_setting_that_requires_a_restart_is_refused_with_its_procedure() {
    let mut cluster = Cluster::settled();
    cluster.kill(1);
    sync(&cluster, 1, &["--yes"]).exits(3);
    cluster.plan.config = cluster.plan.config.replace("eu-west-1", "eu-west-2");
    cluster.start_again(1);
    cluster.wait_status(1, "is quarantined", |it| it["standing"] == "quarantined");
    let before = config(&cluster, 1);

    for option in ["--dry-run", "--yes"] {
        let error = sync(&cluster, 1, &[option, "--from", "lb-a"]).exits(1).stderr;
        assert!(
            error.contains("region") && error.contains("Settings that require a restart"),
            "{error}"
        );
    }

    assert_eq!(config(&cluster, 1), before);
    assert!(cluster.journal(1).iter().all(|it| it["event"] != "reload-refused"));
}

#[test]
fn an_undo_restores_the_settings_once_and_only_while_they_are_unchanged() {
    let mut cluster = Cluster::settled();
    let refusal = |cluster: &Cluster| sync(cluster, 0, &["--undo", "--yes"]).exits(1).stderr;
    assert!(refusal(&cluster).contains("no sync has changed a file"));

    let before = config(&cluster, 0);
    cluster.plan.config = cluster.plan.config.replace("lb-b = 100", "lb-b = 110");
    cluster.plan.file(1);
    cluster.ask(1, &["reload"]).exits(0);
    sync(&cluster, 0, &["--from", "lb-b", "--yes"]).exits(0);
    let synced = config(&cluster, 0);

    fs::write(config_path(&cluster, 0), format!("{synced}# a later edit\n")).unwrap();
    assert!(refusal(&cluster).contains("has changed since the last sync"));
    fs::write(config_path(&cluster, 0), &synced).unwrap();

    let shown = sync(&cluster, 0, &["--undo", "--dry-run"]).exits(0).stdout;
    assert!(shown.contains("+priority = { lb-a = 200, lb-b = 100 }"), "{shown}");
    assert!(sync(&cluster, 0, &["--undo"]).exits(1).stderr.contains("--yes"));
    assert_eq!(config(&cluster, 0), synced);

    let report = sync(&cluster, 0, &["--undo", "--yes", "--json"]).exits(0).json();
    assert_eq!(report["outcome"], "undone");
    assert_eq!(config(&cluster, 0), before);
    assert!(refusal(&cluster).contains("already been undone"));

    // The daemon has loaded the restored file, so the standby can copy it.
    assert_eq!(sync(&cluster, 1, &["--yes", "--json"]).exits(0).json()["outcome"], "synced");
    assert!(config(&cluster, 1).contains("lb-b = 100"));
    cluster.assert_undisturbed();
}

#[test]
fn an_undo_after_a_failed_sync_does_not_reverse_an_earlier_one() {
    let mut cluster = Cluster::settled();
    let deploy = |cluster: &mut Cluster, from: &str, to: &str| {
        cluster.plan.config = cluster.plan.config.replace(from, to);
        cluster.plan.file(1);
        cluster.ask(1, &["reload"]).exits(0);
    };
    deploy(&mut cluster, "lb-b = 100", "lb-b = 110");
    sync(&cluster, 0, &["--from", "lb-b", "--yes"]).exits(0);
    let synced = config(&cluster, 0);

    // Neither a repetition nor a sync without consent is a failed attempt.
    sync(&cluster, 0, &["--from", "lb-b", "--yes"]).exits(0);
    deploy(&mut cluster, "lb-b = 110", "lb-b = 120");
    sync(&cluster, 0, &["--from", "lb-b"]).exits(1);
    sync(&cluster, 0, &["--undo", "--dry-run"]).exits(0);

    sync(&cluster, 0, &["--from", "lb-x", "--yes"]).exits(1);
    let refusal = sync(&cluster, 0, &["--undo", "--yes"]).exits(1).stderr;
    assert!(
        refusal.contains("the last sync has failed") && refusal.contains("pull/backups"),
        "{refusal}"
    );
    assert_eq!(config(&cluster, 0), synced);

    sync(&cluster, 0, &["--from", "lb-b", "--yes"]).exits(0);
    sync(&cluster, 0, &["--undo", "--yes"]).exits(0);
    assert_eq!(config(&cluster, 0), synced);
}
