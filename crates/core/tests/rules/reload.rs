//! Reloading: what it may change, and what it refuses.

use std::sync::Arc;

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

fn reload(config: Config) -> Input {
    Input::Reload(Arc::new(config))
}

#[test]
fn refuses_changes_to_node_identity_role_or_order() {
    type Change = fn(&mut Config);
    let changes: [(&str, Change); 6] = [
        ("its own links", |config| config.nodes[0].at = "elsewhere:7400".into()),
        ("this node removed", |config| config.nodes[0].gone = true),
        ("a different identity", |config| config.me = B),
        ("a different role", |config| config.nodes[2].witness = false),
        ("a different order", |config| config.nodes.swap(1, 2)),
        ("a missing node ID", |config| drop(config.nodes.pop())),
    ];
    for (name, change) in changes {
        let new = with(config(A), change);
        let refusals = reload_refusals(&config(A), &new);
        assert_eq!(refusals.len(), 1, "{name}");
        assert!(refusals[0].contains("nodes"), "{name}: {}", refusals[0]);
    }
}

#[test]
fn reload_is_refused_if_internal_ids_of_groups_or_vips_would_change() {
    type Change = fn(&mut Config);
    let changes: [Change; 3] = [
        |config| config.groups[0].name = "mail".into(),
        |config| config.groups[0].addresses.push(AddressKind::ElasticIp),
        |config| config.groups.clear(),
    ];
    for change in changes {
        let refusals = reload_refusals(&config(A), &with(config(A), change));
        assert_eq!(refusals.len(), 1);
        assert!(refusals[0].contains("groups"), "{}", refusals[0]);
    }
}

#[test]
fn refused_reload_lists_every_disallowed_config_change() {
    let new = with(config(A), |config| {
        config.nodes.pop();
        config.groups.clear();
    });
    assert_eq!(reload_refusals(&config(A), &new).len(), 2);
}

#[test]
fn reload_may_change_timings_priorities_and_limits() {
    let new = with(config(A), |config| {
        config.timing = timing(millis(500), 4);
        config.groups[0].priorities = vec![Some(priority(10)), Some(priority(20)), None];
        config.groups[0].preempt = true;
        config.shared = Digest([9; 32]);
        config.claim = ClaimMode::Fenced;
        config.moves_per_hour = 1;
        config.repairs = 9;
    });
    assert_eq!(reload_refusals(&config(A), &new), Vec::<String>::new());
}

#[test]
fn refused_reload_changes_nothing() {
    let mut rig = master();
    let before = rig.node.clone();
    let new = with(config(A), |config| {
        config.nodes.pop();
        config.timing = timing(millis(500), 2);
    });
    let out = rig.input(reload(new));
    assert_eq!(out, []);
    assert_eq!(rig.node, before);
}

#[test]
fn node_sends_heartbeat_with_new_settings_immediately_after_reload() {
    let mut rig = master();
    let new = with(config(A), |config| {
        config.timing = timing(H, 5);
        config.shared = Digest([9; 32]);
        config.groups[0].priorities[0] = Some(priority(30));
    });
    let out = rig.input(reload(new));
    let beat = beats(&out, B).pop().expect("an immediate heartbeat");
    assert_eq!(beat.digest, Digest([9; 32]));
    assert_eq!(beat.groups[0].priority, Some(priority(30)));
    assert_eq!(beat.groups[0].mastered.unwrap().lease, H * 5);
    assert_eq!(rig.role(), RoleName::Master, "the master must keep its role");
    assert_eq!(mutating(&out), []);
}

#[test]
fn reload_to_longer_interval_does_not_end_lease() {
    let mut rig = master();
    rig.input(reload(with(config(A), |config| config.timing = timing(H * 3, 3))));
    rig.pass(H * 60);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn master_resigns_when_reload_removes_its_priority() {
    let unnamed = || with(config(A), |config| config.groups[0].priorities[0] = None);
    let mut rig = master();
    let out = rig.input(reload(unnamed()));
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(withdrawals(&out).len(), 2, "both peers must receive the resignation");
    // A master whose priority is removed keeps its role if no standby can take over.
    let mut rig = master();
    rig.beat(B, Beat { healthy: false, ..Beat::idle() });
    rig.input(reload(unnamed()));
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn witness_given_priority_can_start_election() {
    let mut rig = witness();
    let new = with(config(W), |config| config.groups[0].priorities[2] = Some(priority(5)));
    rig.input(reload(new));
    assert_eq!(rig.role(), RoleName::Backup);
    run_until_election(&mut rig);
}

#[test]
fn reload_keeps_results_of_health_checks_whose_config_is_unchanged() {
    let checked = |fall| {
        with(config(A), |config| {
            let (name, effect) = ("nginx".into(), CheckEffect::Weight(50));
            config.checks.push(CheckConfig { name, rise: 1, fall, effect, groups: Vec::new() });
        })
    };
    let mut rig = master_of(checked(1));
    rig.input(Input::CheckResult { check: CheckId(0), passed: false });
    rig.input(reload(with(checked(1), |config| config.repairs = 9)));
    assert_eq!(rig.node.status(rig.now).checks[0].0, CheckState::Failing);
    // A reload resets a health check to `Unknown` if its settings changed. A late result of a removed check is ignored.
    rig.input(reload(checked(2)));
    assert_eq!(rig.node.status(rig.now).checks[0].0, CheckState::Unknown);
    rig.input(reload(config(A)));
    rig.input(Input::CheckResult { check: CheckId(0), passed: false });
    assert_eq!(rig.node.status(rig.now).checks.len(), 0);
}

#[test]
fn voter_grants_newly_configured_longer_lease_even_if_its_disk_fails() {
    // A reload configures a longer lease on a voter whose disk cannot be written.
    let mut rig = witness();
    rig.writes = false;
    rig.input(Input::PersistFailed);
    let slower = with(config(W), |config| config.timing = timing(H, 5));
    rig.input(reload(slower));
    rig.input(Input::PersistFailed);
    // Renewing a lease of the configured length needs no disk write, because a restarted voter always waits at least
    // that long before it votes.
    rig.pass(H);
    assert!(renewed(&rig.beat(A, Beat::master(TERM).lease(H * 5))));
    rig.pass(H);
    assert!(
        !renewed(&rig.beat(A, Beat::master(TERM).lease(H * 6))),
        "longer than the configured lease"
    );
}
