//! How the reference configuration is set and superseded (rule: reference).

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::rejoin_fixture::*;
use crate::starting_states::*;

fn known(rig: &Rig) -> Option<Reference> {
    rig.node.status(rig.now).reference
}

#[test]
fn first_master_broadcasts_its_config_as_reference_config() {
    let (rig, out) = elected();
    let term = rig.group().term.0;
    assert_eq!(known(&rig), Some(reference(term, 0, OURS)));
    // The first heartbeat after the election carries the reference configuration's digest, so no extra message is sent.
    assert_eq!(beats(&out, B).len(), 1);
    assert_eq!(beats(&out, B)[0].reference, known(&rig));
    let set = EventKind::ReferenceSet {
        version: known(&rig).unwrap().version,
        digest: OURS,
        by: Some(A),
    };
    assert!(events(&out).iter().any(|event| event.kind == set));
    assert!(persists(&out).iter().any(|durable| durable.reference == known(&rig)));
}

#[test]
fn config_that_nodes_must_match_changes_when_master_reloads() {
    let mut rig = master();
    let term = rig.group().term.0;
    reload(&mut rig, OTHER);
    assert_eq!(known(&rig), Some(reference(term, 1, OTHER)));
    reload(&mut rig, OURS);
    assert_eq!(known(&rig), Some(reference(term, 2, OURS)));
    assert_eq!(rig.alarms(), []);
}

#[test]
fn files_not_loaded_by_load_balancer_do_not_become_reference_config() {
    let mut rig = Rig::new(scanned(A));
    rig.input(scan_result(OURS));
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.answering = vec![B, W];
    rig.vote(W, &request, Vote::Granted);
    let term = rig.group().term.0;
    assert_eq!(known(&rig), Some(reference(term, 0, OURS)));
    // The master's configuration files change, but the load balancer has not loaded them.
    rig.input(unapplied(OTHER));
    rig.pass(H * 10);
    // The reference configuration is unchanged, and an alarm reports the files that are not loaded.
    assert_eq!(known(&rig), Some(reference(term, 0, OURS)));
    assert!(rig.alarms().contains(&AlarmName::ConfigUnapplied));
    // The changed files become the reference configuration once the load balancer has loaded them.
    rig.input(scan_result(OTHER));
    assert_eq!(known(&rig), Some(reference(term, 1, OTHER)));
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    rig.pass(H);
    assert_eq!(rig.alarms(), []);
}

#[test]
fn new_master_keeps_reference_config_if_its_changed_files_are_not_loaded_yet() {
    let mut rig = Rig::new(scanned(A));
    rig.reference = Some(reference(1, 4, OURS));
    rig.away = Some(H);
    rig.input(scan_result(OURS));
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    rig.input(unapplied(OTHER));
    rig.reference = Some(reference(1, 4, OURS));
    // lb-b stops responding, so no reachable node has the reference configuration.
    for _ in 0..5 {
        rig.pass(H);
        rig.beat(W, Beat::idle());
    }
    let request = run_until_election(&mut rig);
    assert_eq!(request.exception, Some(Exception::Drift));
    rig.vote(W, &request, Vote::Granted);
    let term = rig.group().term.0;
    assert_eq!(known(&rig), Some(reference(term, 0, OURS)));
}

#[test]
fn master_that_lost_quorum_does_not_change_reference_config() {
    let mut rig = holding();
    let before = known(&rig);
    reload(&mut rig, OTHER);
    rig.pass(H * 5);
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(known(&rig), before);
}

#[test]
fn only_master_of_first_group_sets_reference_config() {
    // The node becomes master of the second group only.
    let config = with(config(A), |config| {
        let mut second = config.groups[0].clone();
        second.name = "mail".into();
        config.groups.push(second);
    });
    let mut rig = Rig::new(config);
    rig.answering = vec![B, W];
    for _ in 0..6 {
        rig.pass(H);
        rig.beat(W, Beat::idle());
        rig.beat(B, Beat::master(TERM));
    }
    let out = rig.pass(H * 2);
    let request = requests(&out).into_iter().find(|(_, it)| it.group == GroupId(1));
    if let Some((_, request)) = request {
        rig.vote(W, &request, Vote::Granted);
    }
    let groups = rig.node.status(rig.now).groups;
    assert_eq!((groups[0].role, groups[1].role), (RoleName::Backup, RoleName::Master));
    assert_eq!(known(&rig), None);
}

#[test]
fn newest_reference_config_is_adopted_and_survives_restart() {
    let mut rig = witness();
    rig.reference = Some(reference(6, 1, OURS));
    rig.beat(B, Beat::idle());
    assert_eq!(known(&rig), rig.reference);
    rig.reference = Some(reference(6, 0, OTHER));
    rig.beat(A, Beat::master(TERM));
    assert_eq!(known(&rig), Some(reference(6, 1, OURS)), "an older version must be ignored");
    rig.restart();
    assert_eq!(known(&rig), Some(reference(6, 1, OURS)), "the reference must survive a restart");
    // A node also learns of a newer reference configuration from a vote request.
    let mut request = rig.vote_request(B, 20);
    request.reference = Some(reference(7, 0, OTHER));
    rig.request(B, Request::Vote(request));
    assert_eq!(known(&rig), Some(reference(7, 0, OTHER)));
}

#[test]
fn new_master_supersedes_reference_config_of_partitioned_master() {
    // The master's configuration changes just after the master is partitioned from its peers.
    let mut rig = master();
    let term = rig.group().term.0;
    rig.answering.clear();
    rig.pass(millis(500));
    reload(&mut rig, OTHER);
    assert_eq!(known(&rig), Some(reference(term, 1, OTHER)), "the lease is still valid");
    rig.pass(H * 30);
    // The partitioned node learns of a new master.
    rig.reference = Some(reference(term + 1, 0, OURS));
    rig.beat(B, Beat::master(term + 1));
    // The former master adopts the new master's reference configuration, and is quarantined because its own differs.
    assert_eq!(known(&rig), Some(reference(term + 1, 0, OURS)));
    assert_eq!(standing(&rig), Standing::Quarantined);
}

#[test]
fn master_that_sets_first_reference_while_rejoining_has_missed_no_change() {
    let mut rig = Rig::new(with(scanned(A), |it| {
        it.groups[0].addresses.clear();
        it.groups.push(GroupConfig { name: "api".into(), ..it.groups[0].clone() });
    }));
    rig.input(unapplied(OURS));
    rig.answering = vec![B, W];
    while rig.node.status(rig.now).groups.iter().any(|group| group.role != RoleName::Master) {
        assert!(rig.now < at(60_000), "the node was not elected in both groups");
        let mut out = rig.pass(H / 10);
        out.extend([B, W].into_iter().flat_map(|peer| rig.beat(peer, Beat::idle())));
        for (_, request) in requests(&out) {
            rig.vote(W, &request, Vote::Granted);
        }
    }
    assert_eq!(known(&rig), None);

    // The node is replaced in the second group, and its load balancer reloads before any peer has replied.
    rig.answering.clear();
    rig.pass(H / 10);
    let mut beat = Heartbeat::clone(&rig.heartbeat(B, Beat::idle()));
    let term = Term(rig.node.status(rig.now).groups[1].term.0 + 10);
    beat.groups[1].elected = Some(Elected { term, node: B });
    beat.groups[1].elected_term = term;
    rig.request(B, Request::Heartbeat(beat.into()));
    rig.input(scan_result(OURS));
    assert_eq!(standing(&rig), Standing::Joining);
    rig.reference = known(&rig);
    assert!(rig.reference.is_some());

    rig.restart();
    rig.input(scan_result(OTHER));
    for _ in 0..7 {
        rig.pass(H);
        rig.beat(B, Beat::idle());
        rig.beat(W, Beat::idle());
    }
    assert!(standing(&rig).is_eligible(), "{}", reason(&rig));
}
