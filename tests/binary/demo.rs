//! The demo's text output, JSON document and exit codes.

use rustix::process::Signal;
use serde_json::Value;

use crate::earlier::missing;
use crate::fixture::{Process, vipward, wait_until};

fn demo(fault: &str, cloud: &str) -> Value {
    let ran = vipward(["demo", "--fault", fault, "--cloud", cloud, "--json"]).exits(0);
    assert_eq!(ran.stdout.lines().count(), 1, "one document: {ran:?}");
    let told = ran.json();

    for key in [
        "fault",
        "old_master",
        "new_master",
        "term",
        "cause",
        "detect_ms",
        "elect_ms",
        "claim_ms",
        "visible_ms",
        "outage_ms",
        "requests",
        "calls",
        "keepalived_ms",
        "served_again",
        "moves",
    ] {
        assert!(told.get(key).is_some_and(|value| !value.is_null()), "{key} in {told:#}");
    }

    assert_eq!(told["fault"], fault);
    assert_eq!(told["cloud"], cloud);
    assert_eq!((&told["served_again"], &told["moves"]), (&true.into(), &1.into()), "{told:#}");
    assert_ne!(told["old_master"], told["new_master"]);
    let crashes = matches!(fault, "crash" | "rejoin");
    let cause = if crashes { "master-crashed" } else { "master-silent" };
    assert_eq!(told["cause"], cause, "{told:#}");

    let requests = &told["requests"];
    assert!(requests["lost"].as_u64() < requests["sent"].as_u64(), "{told:#}");
    let call = &told["calls"][0];
    for key in ["node", "operation", "outcome", "ms"] {
        assert!(call.get(key).is_some(), "{key} in {call}");
    }

    told
}

#[test]
fn crash() {
    let told = demo("crash", "realistic");
    assert!(told["outage_ms"].as_f64().unwrap() > 1_400.0, "a write takes 1.5 s: {told:#}");
}

#[test]
fn freeze() {
    let _ = demo("freeze", "realistic");
}

#[test]
fn partition() {
    let _ = demo("partition", "instant");
}

#[test]
fn rejoin() {
    let told = demo("rejoin", "instant");
    // It has every key that it had in the previous release.
    let before = serde_json::from_str(include_str!("../compat/e71af961/demo.json")).unwrap();
    assert_eq!(missing(&before, &told), None);

    let rejoin = &told["rejoin"];
    let says = |key: &str, word: &str| {
        assert!(rejoin[key].as_str().unwrap().contains(word), "{key} lacks {word}: {rejoin:#}");
    };
    says("reason", "vipward diff");
    says("refusal", "quarantined");
    says("diff", "+    \"moves_per_hour\": 1000");
    assert!(rejoin["ready_ms"].as_f64().unwrap() > 2_000.0, "no probation: {rejoin:#}");
    assert_eq!((&rejoin["lost"], &rejoin["calls"]), (&0.into(), &0.into()), "{rejoin:#}");
}

#[test]
fn an_interrupted_demo_leaves_no_files_in_an_oddly_named_directory() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("a \"b\" \\é");
    std::fs::create_dir(&directory).unwrap();
    let entries = || std::fs::read_dir(&directory).unwrap().flatten();

    let environment = [("TMPDIR", directory.to_str().unwrap())];
    let mut demo =
        Process::start_in(root.path(), ["demo"], &environment, &root.path().join("demo.log"));
    wait_until("a daemon is running", || {
        entries().any(|entry| entry.path().join("lb-a/admin.sock").exists())
    });

    demo.signal(Signal::INT);
    demo.wait_end();
    assert_eq!(entries().count(), 0);
}

#[test]
fn json_without_a_fault_reports_only_the_crash() {
    let document = vipward(["demo", "--cloud", "instant", "--json"]).exits(0).json();
    assert_eq!((&document["fault"], document.get("rejoin")), (&"crash".into(), None));
}

#[test]
fn the_plain_demo_shows_a_failover_a_quarantine_and_a_rejoin_on_one_screen() {
    let screen = vipward(["demo"]).exits(0).stdout;
    assert!(screen.lines().count() <= 40, "{screen}");

    let mut rest = screen.as_str();
    for text in [
        "assumed",
        "detect",
        "elect",
        "claim",
        "client outage",
        "to API call",
        "`seamless`",
        "keepalived",
        "is quarantined",
        ":web.conf",
        "-add_header Cache-Control max-age=3600;",
        "+add_header Cache-Control no-store;",
        "is ready",
        ": 0 requests lost",
    ] {
        (_, rest) = rest.split_once(text).unwrap_or_else(|| panic!("no {text} in\n{screen}"));
    }
}
