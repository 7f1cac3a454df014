//! Duplicate and late messages, and the instants from which leases count. Random runs rarely reach these cases.

use vipward_core::*;

use crate::candidate_order::standby_of_three;
use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

#[test]
fn duplicate_vote_counts_once() {
    // The cluster has five voters, so the candidate needs three votes, including its own.
    let mut rig = Rig::new(five());
    for peer in [W, NodeId(3), NodeId(4)] {
        rig.beat(peer, Beat::idle());
    }
    let request = run_until_election(&mut rig);
    // The same voter's vote arrives four times, as if over several links.
    for _ in 0..4 {
        rig.vote(W, &request, Vote::Granted);
    }
    // The duplicates count as one vote, so the candidate still needs a second peer's vote.
    assert_eq!(rig.role(), RoleName::Candidate);
    rig.vote(NodeId(3), &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
}

/// The configuration of `lb-b` in a cluster of five voters.
fn five() -> Config {
    with(config(B), |config| {
        for name in ["witness-2", "witness-3"] {
            config.nodes.push(NodeConfig {
                name: name.into(),
                witness: true,
                links: 1,
                ..NodeConfig::default()
            });
            config.groups[0].priorities.push(None);
        }
    })
}

#[test]
fn duplicate_renewal_counts_once() {
    // The cluster has five voters, so three must renew the master's lease, including the master.
    let mut rig = Rig::new(five());
    for peer in [W, NodeId(3), NodeId(4)] {
        rig.beat(peer, Beat::idle());
    }
    let request = run_until_election(&mut rig);
    rig.vote(W, &request, Vote::Granted);
    rig.vote(NodeId(3), &request, Vote::Granted);
    let end = rig.now + rig.group().lease_left;
    // The same voter's reply to a heartbeat arrives four times.
    rig.pass(millis(900));
    let beat = next_beat(&mut rig, W);
    for _ in 0..4 {
        let input = rig.renewing(W, &beat);
        rig.input(input);
    }
    // The duplicate replies do not extend the lease, but a second peer's reply does.
    assert_eq!(rig.now + rig.group().lease_left, end);
    let input = rig.renewing(NodeId(4), &beat);
    rig.input(input);
    assert_eq!(rig.now + rig.group().lease_left, beat.sent_at + OWN_LEASE);
}

#[test]
fn candidate_ignores_vote_addressed_to_its_previous_boot_id() {
    let (mut rig, request) = candidate();
    let answer =
        VoteAnswer { send: request.send, group: WEB, term: request.term, vote: Vote::Granted };
    // A vote that is addressed to a different boot ID of the candidate does not count.
    let (from, to_boot) = (W, boot(B, 77));
    let answer = Answer::Vote(answer);
    let boot = rig.boot(W);
    rig.input(Input::Answer { from, boot, to_boot, link: LINK, answer });
    assert_eq!(rig.role(), RoleName::Candidate);
}

#[test]
fn master_ignores_lease_renewal_addressed_to_its_previous_boot_id() {
    let mut rig = master();
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    let before = rig.now + rig.group().lease_left;
    let Input::Answer { from, boot: incarnation, link, answer, .. } = rig.renewing(W, &beat) else {
        panic!("an answer")
    };
    let to_boot = boot(A, 77);
    rig.input(Input::Answer { from, boot: incarnation, to_boot, link, answer: answer.clone() });
    assert_eq!(rig.now + rig.group().lease_left, before);
    let to_boot = rig.me();
    rig.input(Input::Answer { from, boot: incarnation, to_boot, link, answer });
    assert_eq!(rig.now + rig.group().lease_left, beat.sent_at + OWN_LEASE);
}

#[test]
fn master_ignores_late_lease_renewal_from_old_process_of_restarted_voter() {
    // The witness restarts, and its new process replies to the master before the old process's reply arrives.
    let mut rig = master();
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    let before = rig.now + rig.group().lease_left;
    let late = rig.renewing(W, &beat);
    rig.new_incarnation_answers(W, 2, LINK);
    // The late reply from the witness's old process does not renew the master's lease.
    rig.input(late);
    assert_eq!(rig.now + rig.group().lease_left, before);
}

#[test]
fn reply_to_unknown_heartbeat_is_ignored() {
    let mut rig = master();
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    let before = rig.now + rig.group().lease_left;
    let unknown = Heartbeat { send: SendNumber(beat.send.0 + 50), ..(*beat).clone() };
    let untrue = Heartbeat { sent_at: beat.sent_at + TICK, ..(*beat).clone() };
    for answered in [unknown, untrue] {
        let input = rig.renewing(W, &answered);
        rig.input(input);
        assert_eq!(rig.now + rig.group().lease_left, before);
    }
}

#[test]
fn duplicate_heartbeat_does_not_extend_granted_lease() {
    // The first copy of a heartbeat makes the voter renew the master's lease.
    let mut rig = witness();
    let beat = rig.heartbeat(A, Beat::master(TERM));
    assert!(renewed(&rig.request(A, Request::Heartbeat(beat.clone()))));
    let renewed_at = rig.now;
    // When a second copy of the heartbeat arrives 900 ms later, the reply still reports the renewal.
    rig.pass(millis(900));
    let out = rig.request(A, Request::Heartbeat(beat));
    assert_eq!(beat_answer(&out).renewal, Renewal::Renewed { had_run_out: false });
    // The voter may vote for a different node one lease after the first copy of the master's heartbeat, regardless of
    // the second copy.
    rig.run_to(renewed_at + LEASE - TICK);
    assert_eq!(votes(&rig.ask(B, 9)), []);
    assert_eq!(votes(&rig.pass(TICK)), [Vote::Granted]);
}

#[test]
fn heartbeat_that_arrives_after_newer_one_does_not_renew_masters_lease() {
    let mut rig = witness();
    let older = rig.heartbeat(A, Beat::master(TERM));
    rig.beat(A, Beat::master(TERM));
    let renewed_at = rig.now;
    rig.pass(millis(900));
    assert!(!renewed(&rig.request(A, Request::Heartbeat(older))));
    rig.run_to(renewed_at + LEASE);
    assert_eq!(votes(&rig.ask(B, 9)), [Vote::Granted]);
}

#[test]
fn duplicate_heartbeat_does_not_revive_expired_lease() {
    let mut rig = witness();
    let beat = rig.heartbeat(A, Beat::master(TERM));
    rig.request(A, Request::Heartbeat(beat.clone()));
    rig.pass(LEASE);
    assert!(!renewed(&rig.request(A, Request::Heartbeat(beat))));
    assert_eq!(votes(&rig.ask(B, 9)), [Vote::Granted]);
}

#[test]
fn master_counts_lease_from_send_time() {
    // The reply to the master's heartbeat takes 800 ms.
    let mut rig = master();
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    let sent_at = beat.sent_at;
    rig.sleep(millis(800));
    // The renewed lease starts when the heartbeat was sent, not when the reply arrived.
    let input = rig.renewing(W, &beat);
    rig.input(input);
    assert_eq!(rig.now + rig.group().lease_left, sent_at + OWN_LEASE);
}

#[test]
fn voter_measures_lease_from_receipt_of_heartbeat_on_its_own_clock() {
    // The master's clock, which timestamps the heartbeat, is a day ahead of the voter's.
    let mut rig = witness();
    let beat = rig.heartbeat(A, Beat::master(TERM));
    let beat = Heartbeat { sent_at: at(86_400_000), ..(*beat).clone() };
    rig.pass(millis(600));
    rig.request(A, Request::Heartbeat(std::sync::Arc::new(beat)));
    // The voter votes for no other node until one lease after it received the master's heartbeat.
    let received_at = rig.now;
    rig.run_to(received_at + LEASE - TICK);
    assert_eq!(votes(&rig.ask(B, 9)), []);
    assert_eq!(votes(&rig.pass(TICK)), [Vote::Granted]);
}

#[test]
fn delayed_vote_request_cannot_obtain_longer_lease() {
    // lb-b requests a long lease and is elected by the other voters. Its vote request to this voter is delayed.
    let mut rig = standby_of_three(W);
    let request = VoteRequest { lease: LEASE * 2, ..rig.vote_request(B, TERM + 1) };
    rig.pass(LEASE * 2);
    // The voter renews lb-b's lease for a shorter time than lb-b's delayed vote request asks for.
    rig.beat(B, Beat::master(TERM + 1));
    // The delayed vote request is not granted, because it asks for a longer lease than the voter has promised.
    let out = rig.request(B, Request::Vote(request));
    assert_ne!(votes(&out), [Vote::Granted]);
}
