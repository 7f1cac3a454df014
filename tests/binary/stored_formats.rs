//! The commands open the files that earlier releases wrote; see `tests/compat/README.md`.

use std::fs::{self, File};
use std::path::Path;

use serde_json::{Value, json};
use vipward_test_support::compat_fixtures::{
    RELEASES, compat_entries, compat_json, compat_path, first_incompatibility,
};

use crate::fixture::{Plan, Ran, command, vipward};

/// A node that has lb-a's state directory of an earlier release, and no running daemon.
struct StoppedNode(Plan);

impl StoppedNode {
    fn of(release: &str) -> Self {
        let plan = Plan::new();
        copy_directory(&compat_path(&format!("{release}/state/lb-a")), &plan.path("lb-a/state"));
        Self(plan)
    }

    fn run(&self, args: &[&str]) -> Ran {
        let file = self.0.file(0);
        let mut args = args.to_vec();
        args.extend(["--config", file.to_str().unwrap()]);
        vipward(args).exits(0)
    }

    /// Runs a command that would ask the daemon if it were running.
    fn query(&self, args: &[&str]) -> Ran {
        let socket = self.0.path("lb-a/admin.sock");
        let mut args = args.to_vec();
        args.extend(["--json", "--socket", socket.to_str().unwrap()]);
        self.run(&args)
    }
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let source = entry.unwrap().path();
        let target = to.join(source.file_name().unwrap());
        if source.is_dir() {
            copy_directory(&source, &target);
        } else {
            fs::copy(&source, &target).unwrap();
        }
    }
}

#[test]
fn configuration_files_of_every_release_are_valid() {
    for release in RELEASES {
        for file in compat_entries(&format!("{release}/config")) {
            vipward(["check", "--config", file.to_str().unwrap()]).exits(0);
        }
    }
}

#[test]
fn event_logs_of_every_release_are_read_completely() {
    for release in RELEASES {
        let directory = compat_path(&format!("{release}/state/lb-a"));
        let rotated = fs::read_to_string(directory.join("journal.jsonl.1")).unwrap_or_default();
        let current = fs::read_to_string(directory.join("journal.jsonl")).unwrap();

        let events = StoppedNode::of(release).query(&["events"]);
        assert_eq!(events.stdout, format!("{rotated}{current}"), "{release}");
    }
}

#[test]
fn drill_reports_keep_their_contents_and_their_hash_chain() {
    for (release, count) in [("83b0ec1", 3), ("dbf1fc0", 2), ("e71af961", 2)] {
        let node = StoppedNode::of(release);
        let history = node.run(&["drill", "history", "--json"]).json();
        let history = history.as_array().unwrap();
        assert_eq!(history.len(), count, "{release}");

        for entry in history {
            let id = entry["id"].as_str().unwrap();
            let report = node.query(&["drill", "report", id]).json();
            let path = compat_path(&format!("{release}/state/lb-a/drills/{id}.json"));
            assert_eq!(first_incompatibility(&expected_report(&path), &report), None, "{id}");
        }
    }
}

/// A stored report with an intact hash chain, and with the notes and the measurement that were added to it later.
fn expected_report(path: &Path) -> Value {
    let mut report = compat_json(path);
    report["changed"] = json!(false);
    report["gap"] = json!(false);

    let notes = fs::read_to_string(path.with_extension("notes")).unwrap_or_default();
    let notes: Vec<&str> = notes.lines().collect();
    report["notes"] = json!(notes);

    let measured = path.with_extension("measured");
    if measured.exists() {
        report["measured"] = compat_json(&measured);
    }
    report
}

#[test]
fn a_signal_recording_is_replayed_completely() {
    let recording = compat_path("83b0ec1/state/lb-a/signals/2026-12-25.csv");
    let replay =
        StoppedNode::of("83b0ec1").run(&["signals", "--replay", recording.to_str().unwrap()]);
    assert!(replay.stdout.starts_with("8 samples over 1 min"), "{replay:?}");
}

#[test]
fn a_join_token_installs_its_configuration_and_key() {
    let directory = tempfile::tempdir().unwrap();
    let joined = directory.path().join("joined");
    let token = File::open(compat_path("dbf1fc0/join-token.txt")).unwrap();

    let args = ["init", "--join", "--dir", joined.to_str().unwrap()];
    let output =
        command(args, &[("AWS_EC2_METADATA_DISABLED", "true")]).stdin(token).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let read = |path: &Path| fs::read_to_string(path).unwrap();
    assert_eq!(
        read(&joined.join("vipward.toml")),
        read(&compat_path("dbf1fc0/config/init-lvs.toml"))
    );
    assert_eq!(read(&joined.join("cluster.key")), "POA9+1UcVU5dWlxIJuZ6WqgSKyKEEYe+WrcuuX7Yu4o=\n");
}
