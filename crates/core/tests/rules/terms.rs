//! Election terms and lease lengths on disk. A node reserves a range of terms in advance, so that a failover needs no
//! disk write, and learns the range from its peers after losing its disk (rule: reserved terms).

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

fn durable(ceiling: u64) -> PersistentState {
    PersistentState { ceiling: Term(ceiling), ..PersistentState::default() }
}

#[test]
fn node_preallocates_election_terms_on_disk_at_startup() {
    let mut rig = Rig::start(config(B), 2, Some(durable(1_000)), at(0));
    let out = rig.input(Input::DeadlineReached);
    let first = persists(&out).remove(0);
    assert!(first.ceiling > Term(1_000), "{:?}", first.ceiling);
    assert!(first.longest_promise >= LEASE);
}

#[test]
fn restarted_node_uses_term_above_highest_term_saved_on_disk() {
    let mut rig = Rig::start(config(B), 2, Some(durable(4_321)), at(0));
    rig.beat(W, Beat::idle());
    assert!(run_until_election(&mut rig).term > Term(4_321));
}

#[test]
fn node_preallocates_more_election_terms_before_they_run_out() {
    // Each node saves an upper bound for its election terms (`ceiling`) in advance, so elections need no disk write.
    let mut rig = standby_node();
    rig.pass(LEASE);
    rig.beat(W, Beat::idle());
    let ceiling = rig.disk.clone().unwrap().ceiling;
    // Vote requests raise the election term in steps of 100, towards the upper bound that is saved on disk.
    for term in (0..ceiling.0).step_by(100) {
        rig.ask(A, TERM + 1 + term);
        // The upper bound saved on disk always stays above the election term in use.
        assert!(rig.disk.clone().unwrap().ceiling > Term(TERM + 1 + term));
    }
    assert!(rig.disk.unwrap().ceiling > ceiling);
}

#[test]
fn failover_needs_no_disk_write() {
    // The standby's disk hangs some time after the daemon has started.
    let mut rig = standby_node();
    rig.writes = false;
    // When the master stops responding, the standby wins an election without any disk write completing.
    let request = run_until_election(&mut rig);
    rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn unwritable_disk_raises_alarm_and_voting_continues() {
    let mut rig = Rig::start(config(W), 2, Some(durable(1_000)), at(0));
    rig.writes = false;
    let out = rig.input(Input::DeadlineReached);
    assert_eq!(persists(&out).len(), 1);
    rig.input(Input::PersistFailed);
    assert_eq!(rig.alarms(), [AlarmName::StateNotWritable]);
    rig.run_to(at(3_000));
    assert_eq!(votes(&rig.ask(B, 2_000)), [Vote::Granted]);
    // The alarm ends when a write succeeds.
    rig.input(Input::Persisted(Box::new(durable(3_000))));
    assert!(!rig.alarms().contains(&AlarmName::StateNotWritable));
}

#[test]
fn unwritable_disk_does_not_prevent_candidacy() {
    let mut rig = Rig::start(config(B), 2, Some(durable(1_000)), at(0));
    rig.writes = false;
    rig.beat(W, Beat::idle());
    rig.input(Input::PersistFailed);
    assert!(run_until_election(&mut rig).term > Term(1_000));
}

#[test]
fn heartbeats_report_raised_limit_on_election_terms_only_once_it_is_on_disk() {
    // The node is raising the saved upper bound for its election terms, but the disk write is still pending.
    let mut rig = Rig::start(config(B), 2, Some(durable(1_000)), at(0));
    rig.writes = false;
    let out = rig.input(Input::DeadlineReached);
    assert_eq!(beats(&out, W)[0].ceiling, Term(1_000));
    let ordered = persists(&out).remove(0);
    rig.input(Input::Persisted(Box::new(ordered.clone())));
    assert_eq!(next_beat(&mut rig, W).ceiling, ordered.ceiling);
    let out = rig.beat(W, Beat::idle());
    assert_eq!(beat_answers(&out)[0].ceiling, ordered.ceiling);
}

#[test]
fn node_raises_its_saved_limit_on_election_terms_to_at_least_that_of_its_peer() {
    let mut rig = standby_node();
    rig.beat(W, Beat { ceiling: Term(50_000), ..Beat::idle() });
    assert!(rig.disk.unwrap().ceiling >= Term(50_000));
}

#[test]
fn restarted_voter_still_refuses_to_renew_lease_of_master_from_older_term() {
    // The voter has stored that a master was elected in term 5.
    let mut rig = witness();
    assert_eq!(rig.disk.clone().unwrap().elected, [Term(TERM)]);
    // After a restart, the voter still refuses to renew the lease of a master with a lower term.
    rig.restart();
    rig.pass(LEASE);
    assert!(!renewed(&rig.beat(B, Beat::master(TERM - 1))));
    assert!(renewed(&rig.beat(A, Beat::master(TERM))));
}

#[test]
fn node_without_state_learns_terms_from_quorum_before_election() {
    // The node has lost its disk. Its peers may have used any election term up to 5,000.
    let mut rig = Rig::start(config(B), 2, None, at(0));
    // While no peer is reachable, the node starts no election.
    let out = rig.run_to(at(10_000));
    assert_eq!(requests(&out), []);
    assert_eq!(rig.node.status(rig.now).standing, Standing::Joining);
    // Once its peers respond, the node uses an election term above any that they may have used.
    rig.beat(W, Beat { ceiling: Term(5_000), ..Beat::idle() });
    rig.beat(A, Beat { ceiling: Term(5_000), healthy: false, ..Beat::idle() });
    assert!(run_until_election(&mut rig).term > Term(5_000));
}

#[test]
fn wiped_node_waits_until_peers_report_their_election_terms() {
    // The node starts without stored state, as after losing its disk.
    let mut rig = Rig::start(config(B), 2, None, at(0));
    // The peers' first replies contain only their boot IDs, like the transport's HTTP 409 response.
    for peer in [A, W] {
        let boot = rig.boot(peer);
        rig.input(Input::BootAnswered { peer, boot, link: LINK });
    }
    // Later heartbeats report the highest election term that each peer may have used.
    rig.pass(millis(10));
    rig.beat(W, Beat { ceiling: Term(5_000), ..Beat::idle() });
    rig.beat(A, Beat { ceiling: Term(5_000), healthy: false, ..Beat::idle() });
    // The node's election uses a term above any that its peers may have used.
    let term = run_until_election(&mut rig).term;
    assert!(term > Term(5_000), "the election used {term:?}");
}

#[test]
fn voter_renews_longer_lease_only_after_saving_its_length() {
    // The voter's disk writes stay pending until the test completes them.
    let mut rig = witness();
    rig.writes = false;
    // The voter does not yet renew a lease that is longer than the length stored on its disk.
    let longer = || Beat::master(TERM).lease(millis(4_000));
    let out = rig.beat(A, longer());
    assert!(!renewed(&out));
    // The voter writes the new lease length, and renews the lease once that length is on disk.
    let ordered = persists(&out).pop().expect("a write");
    assert_eq!(ordered.longest_promise, millis(4_000));
    assert!(!renewed(&rig.beat(A, longer())));
    rig.input(Input::Persisted(Box::new(ordered)));
    assert!(renewed(&rig.beat(A, longer())));
}

#[test]
fn voter_does_not_renew_long_lease_while_saving_shorter_lease_duration() {
    // The voter has granted a longer lease than its own configuration specifies.
    let longer = || Beat::master(TERM).lease(millis(4_000));
    let mut rig = witness();
    rig.beat(A, longer());
    assert!(renewed(&rig.beat(A, longer())));
    // The master requests the longer lease again while a slow disk write is lowering the stored lease length.
    rig.writes = false;
    let forgotten = loop {
        if let Some(ordered) = persists(&rig.pass(H)).pop() {
            break ordered;
        }
    };
    assert_eq!(forgotten.longest_promise, LEASE);
    let asked = rig.beat(A, longer());
    // The voter renews the lease only after the longer length has been written to disk again.
    assert!(!renewed(&asked));
    assert!(!renewed(&rig.beat(A, longer())));
    rig.input(Input::Persisted(Box::new(forgotten)));
    assert!(!renewed(&rig.beat(A, longer())));
    rig.input(Input::Persisted(Box::new(persists(&asked).pop().expect("a write"))));
    assert!(renewed(&rig.beat(A, longer())));
}

#[test]
fn voter_grants_vote_with_longer_lease_only_after_saving_its_length() {
    let mut rig = witness();
    rig.pass(LEASE);
    rig.writes = false;
    let mut request = rig.vote_request(B, 9);
    request.lease = millis(4_000);
    let out = rig.request(B, Request::Vote(request.clone()));
    assert_eq!(votes(&out), [], "the vote must wait for the disk write");
    let ordered = persists(&out).pop().expect("a write");
    let out = rig.input(Input::Persisted(Box::new(ordered)));
    assert_eq!(votes(&out), [Vote::Granted]);
    // If the disk write does not complete, the vote is denied after one heartbeat interval.
    let mut rig = witness();
    rig.pass(LEASE);
    rig.writes = false;
    rig.request(B, Request::Vote(request));
    assert_eq!(denial(&rig.pass(H)).reason, DenialReason::LeaseNotDurable);
}

#[test]
fn voter_saves_new_lease_duration_from_reload_before_granting_it() {
    // A reload raises the voter's lease from 3 s to 5 s while its disk hangs.
    let mut rig = witness();
    rig.writes = false;
    let longer = with(config(W), |config| config.timing = timing(H, 5));
    let out = rig.input(Input::Reload(std::sync::Arc::new(longer)));
    // The voter renews a 5 s lease only after saving that duration. Otherwise, if it restarted with the old
    // configuration file, it could vote for a different node after only 3 s.
    assert!(!renewed(&rig.beat(A, Beat::master(TERM).lease(millis(5_000)))));
    let ordered = persists(&out).pop().expect("a write");
    assert_eq!(ordered.longest_promise, millis(5_000));
    rig.input(Input::Persisted(Box::new(ordered)));
    assert!(renewed(&rig.beat(A, Beat::master(TERM).lease(millis(5_000)))));
}

#[test]
fn reload_does_not_immediately_lower_lease_duration_saved_on_disk() {
    let mut rig = witness();
    let shorter = with(config(W), |config| config.timing = timing(millis(500), 2));
    rig.input(Input::Reload(std::sync::Arc::new(shorter)));
    rig.pass(H);
    assert_eq!(rig.disk.unwrap().longest_promise, LEASE);
}

#[test]
fn reload_during_first_disk_write_does_not_lower_saved_lease_duration() {
    // The node's first disk write is still in progress.
    let mut rig = Rig::start(config(W), 2, Some(durable(1_000)), at(0));
    rig.writes = false;
    let mut ordered = persists(&rig.input(Input::DeadlineReached));
    // After a reload to a shorter lease, the node still writes the previous, longer lease length.
    let shorter = with(config(W), |config| config.timing = timing(millis(500), 2));
    ordered.extend(persists(&rig.input(Input::Reload(std::sync::Arc::new(shorter)))));
    ordered.extend(persists(&rig.pass(H)));
    assert!(ordered.iter().all(|durable| durable.longest_promise == LEASE), "{ordered:?}");
}
