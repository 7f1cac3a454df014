//! Configuration drift alone does not quarantine a rejoining node, provided that the node missed no configuration
//! change while it was absent.

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::rejoin_fixture::*;

/// Configuration digests of nodes that have the contents `OTHER` on disk, but whose load balancer has not loaded all
/// files. The two digests differ in which files are not loaded.
const UNLOADED: Digest = Digest([9; 32]);
const OTHERWISE_UNLOADED: Digest = Digest([10; 32]);

fn scan(digest: Digest, contents: Digest, is_loaded: bool) -> Input {
    let unapplied = if is_loaded { Vec::new() } else { vec!["/etc/haproxy/blocked.acl".into()] };
    Input::Manifest(ConfigScan {
        digest,
        contents,
        loadable: contents,
        shared: Digest::UNKNOWN,
        stopped: false,
        reload_id: None,
        at_load: None,
        unapplied,
        problems: Vec::new(),
    })
}

/// `lb-b` starts with `disk`, scans its files, and then receives heartbeats from the witness and from `master`.
fn restarted(disk: PersistentState, scan: Input, master: Option<Beat>, known: Reference) -> Rig {
    let disk = PersistentState { addresses: Some([].into()), ..disk };
    let mut rig = Rig::start(scanned(B), 2, Some(disk), at(100_000));
    (rig.reference, rig.away) = (Some(known), Some(H));
    rig.held = held_by("assoc-a", A);
    rig.input(scan);
    for _ in 0..8 {
        rig.beat(W, Beat::idle());
        if let Some(master) = &master {
            rig.beat(A, master.clone());
        }
        rig.run_to(rig.now + H);
    }
    rig
}

fn current_reference() -> Reference {
    reference(REFERENCE_TERM, 0, OURS)
}

#[test]
fn node_with_config_drift_stays_eligible_after_daemon_restart_if_no_config_changed() {
    let cases = [
        ("nothing changed", Some((OTHER, OURS)), Standing::Ready),
        ("an upgrade that changed nothing", Some((Digest::UNKNOWN, OURS)), Standing::Ready),
        ("its files changed", Some((UNLOADED, OURS)), Standing::Quarantined),
        ("the reference changed", Some((OTHER, UNLOADED)), Standing::Quarantined),
        ("it rebooted or was quarantined", None, Standing::Quarantined),
    ];
    for (case, before, expected) in cases {
        let in_service = before.map(|(digest, reference)| InService { digest, reference });
        let disk = PersistentState { in_service, ..PersistentState::default() };
        let rig = restarted(disk, scan_result(OTHER), Some(master_beat(OURS)), current_reference());
        assert_eq!(standing(&rig), expected, "{case}");
    }
}

#[test]
fn quarantine_survives_daemon_restart() {
    let mut net = Net::settled();
    net.reload(B, OTHER);
    for expected in [Standing::Ready, Standing::Quarantined, Standing::Quarantined] {
        net.run(H);
        net.kill(B);
        net.start(B);
        net.run(H * 10);
        assert_eq!(net.standing(B), expected);
        if expected == Standing::Ready {
            net.reboot(B);
            net.run(H * 10);
        }
    }
}

#[test]
fn node_with_same_config_files_as_master_rejoins_unless_it_missed_reload() {
    let master = Beat { contents: Some(OTHER), ..master_beat(UNLOADED) };
    let cases = [
        ("it has loaded them", scan(OTHER, OTHER, true), None, true),
        ("the same files are unapplied on both", scan(UNLOADED, OTHER, false), Some(OURS), true),
        ("it has also missed a load", scan(UNLOADED, OTHER, false), Some(Digest([6; 32])), false),
        (
            "different files are unapplied",
            scan(OTHERWISE_UNLOADED, OTHER, false),
            Some(OURS),
            false,
        ),
        ("it has different contents", scan_result(Digest([11; 32])), Some(OURS), false),
    ];
    for (case, scan, served_with, rejoins) in cases {
        let in_service = served_with.map(|digest| InService { digest, reference: digest });
        let disk = PersistentState { in_service, ..PersistentState::default() };
        let rig = restarted(disk, scan, Some(master.clone()), current_reference());
        assert_eq!(standing(&rig).is_eligible(), rejoins, "{case}");
    }
}

#[test]
fn rejoining_node_is_quarantined_if_it_matches_only_old_config_of_master() {
    let master_contents = Some(reference(REFERENCE_TERM, 0, OTHER));
    let disk = PersistentState {
        master_contents,
        reference: Some(current_reference()),
        ..Default::default()
    };
    let rig = restarted(disk, scan_result(OTHER), Some(master_beat(OURS)), current_reference());
    assert_eq!(standing(&rig), Standing::Quarantined);
}

#[test]
fn restarted_node_is_eligible_if_its_config_matches_last_config_of_dead_master() {
    let master_contents = Some(reference(REFERENCE_TERM, 0, OTHER));
    for (known, rejoins) in
        [(current_reference(), true), (reference(REFERENCE_TERM, 1, UNLOADED), false)]
    {
        let disk = PersistentState {
            master_contents,
            reference: Some(current_reference()),
            ..PersistentState::default()
        };
        let rig = restarted(disk, scan_result(OTHER), None, known);
        assert_eq!(standing(&rig).is_eligible(), rejoins, "{known:?}");
    }
}

#[test]
fn load_of_former_master_is_not_combined_with_its_earlier_files() {
    let master = Some(master_beat(OURS));
    let mut rig =
        restarted(PersistentState::default(), scan_result(OTHER), master, current_reference());
    rig.input(scan(UNLOADED, OURS, false));
    assert_eq!(standing(&rig), Standing::Quarantined);

    rig.beat(A, Beat { digest: OTHER, ..Beat::idle() });
    assert_eq!(standing(&rig), Standing::Quarantined);
}

#[test]
fn master_that_restarts_with_unloaded_edit_keeps_its_role() {
    let holding = |node| with(scanned(node), |config| config.on_stop = OnStop::Hold);
    let mut net = Net::new([A, B, W].map(holding));
    net.input(A, scan_result(OURS));
    net.input(B, scan_result(OURS));
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    net.input(A, scan(UNLOADED, OTHER, false));
    net.input(A, Input::Stop);
    net.run(H * 2);
    net.kill(A);
    net.start(A);
    net.input(A, scan(UNLOADED, OTHER, false));
    net.run(H * 7);
    assert_eq!((net.standing(A), net.masters()), (Standing::Ready, vec![A]));
}

#[test]
fn every_node_warns_if_reboot_would_quarantine_load_balancer() {
    let mut net = Net::settled();
    net.reload(B, OTHER);
    net.run(H * 2);
    assert_eq!(net.node_status(A).warnings, []);

    net.reload(A, UNLOADED);
    net.run(H * 2);
    for node in [A, B, W] {
        let message = "lb-b would be quarantined at its next reboot: its configuration differs from that of lb-a, the master";
        let warning = Warning { node: Some(B), ..WarningName::RebootQuarantine.with(message) };
        assert_eq!(net.node_status(node).warnings, [warning]);
        let remedy = net.node_status(node).verdict[0].remedy.join("; ");
        assert!(remedy.contains("sudo vipward diff"), "{remedy}");
    }
}

/// Restarts a node whose configuration has drifted, and returns its final eligibility state. The node rejoins on
/// probation. The witness then reports `later` as the reference configuration, and finally that the node was absent
/// only briefly.
fn standing_after_short_absence(disk: PersistentState, later: Reference) -> Standing {
    let disk = PersistentState { addresses: Some([].into()), ..disk };
    let mut rig = Rig::start(scanned(B), 2, Some(disk), at(100_000));
    rig.input(scan(OTHER, OTHER, true));
    for (known, away) in [(current_reference(), H * 100_000), (later, H * 100_000), (later, H)] {
        (rig.reference, rig.away) = (Some(known), Some(away));
        for _ in 0..8 {
            rig.beat(W, Beat::idle());
            rig.run_to(rig.now + H);
        }
    }
    rig.node.status(rig.now).standing
}

#[test]
fn drifted_node_does_not_skip_probation_after_reference_config_changed() {
    for (later, expected) in [
        (current_reference(), Standing::Ready),
        (reference(REFERENCE_TERM, 1, UNLOADED), Standing::Probation),
    ] {
        let in_service = Some(InService { digest: OTHER, reference: OURS });
        let disk = PersistentState { in_service, ..Default::default() };
        assert_eq!(standing_after_short_absence(disk, later), expected);
    }
}

#[test]
fn node_with_config_drift_does_not_skip_probation_if_it_missed_election() {
    for (later, expected) in [
        (current_reference(), Standing::Ready),
        (reference(REFERENCE_TERM + 1, 0, OURS), Standing::Probation),
    ] {
        let master_contents = Some(reference(REFERENCE_TERM, 0, OTHER));
        let disk = PersistentState {
            master_contents,
            reference: Some(current_reference()),
            ..Default::default()
        };
        assert_eq!(standing_after_short_absence(disk, later), expected);
    }
}
