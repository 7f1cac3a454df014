//! A quarantined node repairs its configuration by fetching the master's files (rule: repair).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::rejoin_fixture::*;
use crate::starting_states::*;

fn pulls(out: &[Output]) -> Vec<(NodeId, Digest)> {
    let pulls = out.iter().filter_map(|output| {
        if let Output::Pull { from, digest } = output {
            return Some((*from, *digest));
        }
        None
    });
    pulls.collect()
}

fn pulling() -> Config {
    with(scanned(B), |config| config.repair = Repair::Pull)
}

/// A newly quarantined node, and the outputs of that transition.
fn quarantined() -> (Rig, Vec<Output>) {
    let mut rig = rejoining(pulling(), OTHER);
    rig.input(scan_result(OURS));
    let out = beat_from_peers(&mut rig, OTHER);
    assert_eq!(standing(&rig), Standing::Quarantined);
    rig.answering = vec![A, W];
    (rig, out)
}

/// A quarantined node that knows its differences, and has therefore raised its alarm.
fn quarantined_with_alarm() -> Rig {
    let (mut rig, _) = quarantined();
    let differences =
        Differences { exclusions: None, named: vec!["/etc/nginx/nginx.conf".into()], total: 1 };
    rig.input(Input::Compared { with: A, differences });
    rig
}

fn failed(what: &str) -> Input {
    Input::PullFinished(PullOutcome::Failed { what: what.into() })
}

#[test]
fn quarantined_node_fetches_config_files_from_master_exactly_once() {
    let (mut rig, out) = quarantined();
    assert_eq!(pulls(&out), [(A, OTHER)]);
    let minute = rig.now + Duration::from_secs(60);
    assert_eq!(pulls(&beat_from_peers_until(&mut rig, minute, OTHER)), []);
    // After a successful repair, the node passes the consistency check and goes on probation.
    rig.input(scan_result(OTHER));
    assert_eq!(standing(&rig), Standing::Probation);
    let out = rig.input(Input::PullFinished(PullOutcome::Applied { files: 1 }));
    let applied = EventKind::PullFinished { from: A, outcome: PullOutcome::Applied { files: 1 } };
    assert!(events(&out).iter().any(|event| event.kind == applied));
    // For ten minutes, an alarm reports that the files came from a peer.
    let reported = rig.node.status(rig.now).alarms;
    let [(AlarmName::ConfigPulled, _, message)] = &reported[..] else { panic!("{reported:?}") };
    assert!(message.contains("lb-a") && message.contains("(1 changed)"), "{message}");
    let later = rig.now + Duration::from_secs(601);
    beat_from_peers_until(&mut rig, later, OTHER);
    assert_eq!(rig.alarms(), []);
}

#[test]
fn repair_runs_only_if_configured() {
    let mut rig = rejoining(scanned(B), OTHER);
    rig.input(scan_result(OURS));
    assert_eq!(pulls(&beat_from_peers(&mut rig, OTHER)), []);
}

#[test]
fn config_files_are_not_fetched_from_master_while_masters_own_config_has_drifted() {
    // The master's configuration differs from the reference configuration, so its files must not be fetched.
    let mut rig = rejoining(pulling(), OTHER);
    rig.input(scan_result(OURS));
    let third = Digest([9; 32]);
    let mut out = rig.beat(W, Beat::idle());
    out.extend(rig.beat(A, master_beat(third)));
    assert_eq!((standing(&rig), pulls(&out)), (Standing::Quarantined, vec![]));
    // This node fetches the master's files once the master has the reference configuration again.
    assert_eq!(pulls(&rig.beat(A, master_beat(OTHER))), [(A, OTHER)]);
}

#[test]
fn failed_repairs_back_off() {
    let mut rig = quarantined_with_alarm();
    let mut pauses = Vec::new();
    for _ in 0..12 {
        let out = rig.input(failed("nginx -t: unknown directive"));
        assert_eq!(pulls(&out), []);
        assert_eq!(rig.alarms()[..2], [AlarmName::Quarantined, AlarmName::PullFailed]);
        let failed_at = rig.now;
        loop {
            let mut out = rig.pass(millis(500));
            out.extend(beat_from_peers(&mut rig, OTHER));
            if !pulls(&out).is_empty() {
                break;
            }
            assert!(
                rig.now.since(failed_at) < Duration::from_secs(400),
                "the repair was not retried"
            );
        }
        pauses.push(rig.now.since(failed_at).as_secs());
    }
    assert_eq!(pauses[..5], [1, 2, 4, 8, 16]);
    assert_eq!(pauses[10..], [300, 300]);
    assert!(reason(&rig).contains("unknown directive"), "{}", reason(&rig));
}

#[test]
fn config_change_resets_repair_backoff() {
    let (mut rig, _) = quarantined();
    for _ in 0..6 {
        rig.input(failed("no"));
        let later = rig.now + Duration::from_secs(40);
        beat_from_peers_until(&mut rig, later, OTHER);
    }
    rig.input(failed("no"));
    rig.input(scan_result(Digest([9; 32])));
    let mut out = rig.pass(millis(900));
    assert_eq!(pulls(&out), []);
    for _ in 0..2 {
        out.extend(beat_from_peers(&mut rig, OTHER));
        out.extend(rig.pass(H));
    }
    assert_eq!(pulls(&out), [(A, OTHER)]);
}

#[test]
fn repair_counts_as_failed_if_config_still_differs() {
    let mut rig = quarantined_with_alarm();
    rig.input(scan_result(Digest([9; 32])));
    rig.input(Input::PullFinished(PullOutcome::Applied { files: 1 }));
    let alarms = [AlarmName::Quarantined, AlarmName::PullFailed, AlarmName::ConfigPulled];
    assert_eq!(rig.alarms(), alarms);
    assert!(reason(&rig).contains("still differs"), "{}", reason(&rig));
}

#[test]
fn node_is_quarantined_again_if_repair_installs_outdated_files() {
    // While this node is fetching the master's files, the master reverts to this node's configuration.
    let (mut rig, _) = quarantined();
    rig.reference = Some(reference(REFERENCE_TERM, 1, OURS));
    beat_from_peers(&mut rig, OURS);
    assert_eq!(standing(&rig), Standing::Probation);
    // The repair finishes, and installs the master's previous files, which are now outdated.
    rig.input(scan_result(OTHER));
    assert_eq!(standing(&rig), Standing::Probation);
    rig.input(Input::PullFinished(PullOutcome::Applied { files: 1 }));
    // The outdated files put the node back in quarantine, and it starts a second repair.
    assert_eq!(standing(&rig), Standing::Quarantined);
    let later = rig.now + Duration::from_secs(2);
    assert_eq!(pulls(&beat_from_peers_until(&mut rig, later, OURS)), [(A, OURS)]);
}

#[test]
fn hanging_repair_times_out() {
    let (mut rig, _) = quarantined();
    let later = rig.now + Duration::from_secs(601);
    let out = beat_from_peers_until(&mut rig, later, OTHER);
    let gave_up = |event: &vipward_core::Event| {
        matches!(event.kind, EventKind::PullFinished { outcome: PullOutcome::Failed { .. }, .. })
    };
    assert!(events(&out).iter().any(gave_up));
}

#[test]
fn result_of_unrequested_config_repair_is_ignored() {
    let mut rig = standby_node();
    let out = rig.input(failed("what?"));
    assert_eq!((events(&out), rig.alarms()), (vec![], vec![]));
}

#[test]
fn config_comparison_with_master_is_repeated_after_timeout_or_config_change() {
    let compared = |out: &[Output]| {
        out.iter().filter(|output| matches!(output, Output::Compare { with: A })).count()
    };
    let (mut rig, out) = quarantined();
    assert_eq!(compared(&out), 1);
    let later = rig.now + Duration::from_secs(9);
    assert_eq!(compared(&beat_from_peers_until(&mut rig, later, OTHER)), 0);
    let later = rig.now + Duration::from_secs(2);
    assert_eq!(compared(&beat_from_peers_until(&mut rig, later, OTHER)), 1, "after the timeout");
    let differences = Differences { exclusions: None, named: vec!["vipward".into()], total: 1 };
    rig.input(Input::Compared { with: A, differences });
    let later = rig.now + Duration::from_secs(60);
    assert_eq!(compared(&beat_from_peers_until(&mut rig, later, OTHER)), 0);
    let mut out = rig.input(scan_result(Digest([9; 32])));
    let later = rig.now + Duration::from_secs(2);
    out.extend(beat_from_peers_until(&mut rig, later, OTHER));
    assert_eq!(compared(&out), 1, "after the configuration change");
}
