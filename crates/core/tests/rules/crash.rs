//! What proves that a peer has crashed, and what follows from the proof (rule: crash evidence).

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

const SECOND: LinkId = LinkId(1);

/// `lb-b` with two links to each peer and two open connections with the master.
fn two_links() -> Rig {
    let config = with(config(B), |config| {
        config.nodes.iter_mut().for_each(|node| node.links = 2);
    });
    let mut rig = standby_of(config);
    rig.input(Input::Connections { peer: A, open: 2 });
    rig
}

#[test]
fn crash_is_detected_when_connections_close_and_all_links_refuse_new_ones() {
    let mut rig = two_links();
    // When its last connection to the master closes, the standby immediately probes the master.
    let out = rig.input(Input::Connections { peer: A, open: 0 });
    assert_eq!(probes(&out), [A]);
    assert_eq!(requests(&out), []);
    // A refused connection on one link proves no crash. Once both links refuse, the election starts immediately.
    assert_eq!(requests(&rig.connection_refused(A, LINK)), []);
    let out = rig.connection_refused(A, SECOND);
    let request = candidacy(&out);
    assert_eq!(request.cause, Cause::MasterCrashed);
    assert_eq!(request.evidence, Some(CrashEvidence { node: A, boot: boot(A, 1) }));
    assert!(
        events(&out)
            .iter()
            .any(|event| { matches!(event.kind, EventKind::PeerDown { peer: A, .. }) })
    );
}

#[test]
fn crash_is_logged_once_although_a_rejected_daemon_keeps_connecting() {
    let mut rig = standby_of(config(B));
    let mut out = Vec::new();
    for _ in 0..5 {
        out.extend(rig.input(Input::Connections { peer: A, open: 1 }));
        out.extend(rig.input(Input::Connections { peer: A, open: 0 }));
        out.extend(rig.connection_refused(A, LINK));
    }

    let logged =
        events(&out).into_iter().filter(|it| matches!(it.kind, EventKind::PeerDown { .. }));
    assert_eq!(logged.count(), 1);
}

#[test]
fn refused_connection_on_one_of_two_links_does_not_prove_crash() {
    let mut rig = two_links();
    rig.input(Input::Connections { peer: A, open: 0 });
    let mut out = rig.connection_refused(A, LINK);
    out.extend(rig.connection_refused(A, LINK));
    out.extend(rig.run_to(at(10_000) + LEASE + SKEW_B - TICK));
    assert_eq!(requests(&out), [], "the standby must wait for the heartbeat timeout");
}

#[test]
fn refused_connections_do_not_prove_crash_while_one_connection_is_open() {
    let mut rig = two_links();
    rig.input(Input::Connections { peer: A, open: 1 });
    let mut out = rig.connection_refused(A, LINK);
    out.extend(rig.connection_refused(A, SECOND));
    assert_eq!(requests(&out), []);
    // Refusals from before the last connection closed do not count, because a firewall may have sent them.
    let tried_at = rig.now;
    rig.pass(millis(1));
    let out = rig.input(Input::Connections { peer: A, open: 0 });
    assert_eq!((requests(&out), probes(&out)), (vec![], vec![A]));
    for link in [LINK, SECOND] {
        assert_eq!(requests(&rig.input(Input::ConnectRefused { peer: A, link, tried_at })), []);
    }
    // Connection attempts that are refused after the last connection closed do prove the crash.
    rig.connection_refused(A, LINK);
    assert_eq!(requests(&rig.connection_refused(A, SECOND)).len(), 2);
}

#[test]
fn voter_does_not_treat_master_as_crashed_while_connection_to_master_is_open() {
    // The witness has promised its vote to the master, and has an open connection to the master.
    let mut rig = witness();
    rig.beat(A, Beat::master(TERM));
    rig.input(Input::Connections { peer: A, open: 1 });
    // The witness still votes for no other node after a new connection to the master is refused, because a firewall may
    // have caused the refusal.
    rig.connection_refused(A, LINK);
    assert_eq!(denial(&rig.ask(B, TERM + 1)).reason, DenialReason::PromisedToMaster(A));
    // The witness is free to vote once its connection to the master has closed and a new attempt is refused.
    rig.input(Input::Connections { peer: A, open: 0 });
    rig.connection_refused(A, LINK);
    assert_eq!(votes(&rig.ask(B, TERM + 2)), [Vote::Granted]);
}

#[test]
fn connections_refused_before_peers_last_message_do_not_prove_crash() {
    let mut rig = two_links();
    rig.input(Input::Connections { peer: A, open: 0 });
    rig.connection_refused(A, LINK);
    // A heartbeat shows that the master is running, so the earlier refused connection no longer counts.
    rig.beat(A, Beat::master(TERM));
    assert_eq!(requests(&rig.connection_refused(A, SECOND)), []);
    let out = rig.connection_refused(A, LINK);
    assert_eq!(requests(&out).len(), 2, "both links have refused since the last heartbeat");
}

#[test]
fn lack_of_response_does_not_prove_crash() {
    let mut rig = two_links();
    let out = rig.input(Input::Connections { peer: A, open: 0 });
    assert_eq!(requests(&out), []);
    let out = rig.run_to(at(10_000) + LEASE);
    assert_eq!(requests(&out), []);
}

#[test]
fn replies_from_restarted_peer_prove_that_its_previous_process_is_dead() {
    // The master has restarted, and at first its new process replies on only one of two links.
    let mut rig = two_links();
    rig.input(Input::Connections { peer: A, open: 0 });
    let out = rig.new_incarnation_answers(A, 2, LINK);
    assert_eq!(requests(&out), []);
    let out = rig.new_incarnation_answers(A, 2, SECOND);
    // The master's old process is proven dead once every link reaches the new process or refuses connections.
    assert_eq!(candidacy(&out).evidence, Some(CrashEvidence { node: A, boot: boot(A, 1) }));
    let mut rig = two_links();
    rig.input(Input::Connections { peer: A, open: 0 });
    rig.new_incarnation_answers(A, 2, LINK);
    let out = rig.connection_refused(A, SECOND);
    assert_eq!(candidacy(&out).evidence, Some(CrashEvidence { node: A, boot: boot(A, 1) }));
}

#[test]
fn request_with_new_boot_id_triggers_heartbeat_but_does_not_prove_crash() {
    // The standby receives a request with its master's name and a new boot ID.
    let mut rig = standby_node();
    rig.pass(millis(300));
    rig.incarnations[A.index()] = 2;
    let out = rig.beat(A, Beat::idle());
    // The standby sends a heartbeat immediately, because only a reply proves that the master's old process is dead.
    let beat = beats(&out, A).pop().expect("an immediate heartbeat");
    assert_eq!(requests(&out), []);
    let input = rig.answering_beat(A, &beat, Renewal::None, None);
    assert_eq!(candidacy(&rig.input(input)).cause, Cause::MasterCrashed);
}

#[test]
fn new_boot_id_alone_triggers_heartbeat_but_no_election() {
    let mut rig = standby_node();
    rig.pass(millis(300));
    let out = rig.input(Input::BootAnswered { peer: A, boot: boot(A, 2), link: LINK });
    assert_eq!(beats(&out, A).len(), 1);
    assert_eq!(requests(&out), []);
}

#[test]
fn repeatedly_seeing_same_new_boot_id_triggers_only_one_extra_heartbeat() {
    let mut rig = standby_node();
    rig.answering.clear();
    rig.pass(millis(300));
    let reports = [2, 3].repeat(20).into_iter();
    let out: Vec<Output> = reports
        .flat_map(|incarnation| {
            rig.input(Input::BootAnswered { peer: A, boot: boot(A, incarnation), link: LINK })
        })
        .collect();
    assert_eq!(beats(&out, A).len(), 2);
}

#[test]
fn late_reply_from_before_peer_restarted_does_not_restore_its_old_boot_id() {
    // This node sends a heartbeat to lb-a. lb-a restarts, and its new process answers a later heartbeat.
    let mut rig = standby_node();
    let old = next_beat(&mut rig, A);
    rig.new_incarnation_answers(A, 2, LINK);
    // A late reply from lb-a's old process does not replace the boot ID of its new process.
    rig.incarnations[A.index()] = 1;
    let late = rig.answering_beat(A, &old, Renewal::None, None);
    rig.input(late);
    assert_eq!(rig.node.status(rig.now).peers[0].boot, Some(boot(A, 2)));
}

#[test]
fn late_reply_with_previously_unseen_boot_id_does_not_replace_peers_current_one() {
    // lb-a restarts after this node has sent it a heartbeat. The first message to arrive is from lb-a's new process.
    let mut rig = Rig::new(config(B));
    let old = next_beat(&mut rig, A);
    rig.pass(millis(10));
    rig.incarnations[A.index()] = 2;
    rig.beat(A, Beat::idle());
    // A late reply from lb-a's dead process does not replace the boot ID of its running process.
    rig.incarnations[A.index()] = 1;
    let late = rig.answering_beat(A, &old, Renewal::None, None);
    rig.input(late);
    assert_eq!(rig.node.status(rig.now).peers[0].boot, Some(boot(A, 2)));
    // This node still answers the heartbeats of lb-a's running process.
    rig.incarnations[A.index()] = 2;
    assert_eq!(beat_answers(&rig.beat(A, Beat::idle())).len(), 1);
}

#[test]
fn heartbeats_from_old_process_of_restarted_peer_are_always_ignored() {
    let mut rig = standby_node();
    rig.new_incarnation_answers(A, 2, LINK);
    // A heartbeat from the process that lb-a ran before its restart gets no reply.
    rig.incarnations[A.index()] = 1;
    let out = rig.beat(A, Beat::master(TERM));
    assert_eq!(beat_answers(&out), []);
    // Continued heartbeats mean that two processes use one name, which raises an alarm.
    for _ in 0..5 {
        rig.beat(A, Beat::master(TERM));
    }
    assert!(rig.alarms().contains(&AlarmName::DuplicateNode(A)));
}

#[test]
fn voter_may_vote_again_once_process_that_it_voted_for_has_crashed() {
    // The master's heartbeat makes the witness promise its vote to the master.
    let mut rig = witness();
    rig.beat(A, Beat::master(TERM));
    // A refused connection proves that the master has crashed, so the next candidate gets the vote immediately.
    rig.connection_refused(A, LINK);
    assert_eq!(votes(&rig.ask(B, TERM + 1)), [Vote::Granted]);
}

#[test]
fn voter_honours_restarted_masters_new_lease_although_its_old_process_crashed() {
    // lb-a restarts, so the witness knows that lb-a's old process is dead. The witness then promises its vote to the
    // new process.
    let mut rig = Rig::new(config(W));
    rig.run_to(at(3_000));
    rig.beat(A, Beat::idle());
    rig.new_incarnation_answers(A, 2, LINK);
    rig.beat(A, Beat::master(TERM));
    // The witness denies lb-b's vote request, because the lease that it granted to lb-a's new process is still valid.
    assert_eq!(denial(&rig.ask(B, TERM + 1)).reason, DenialReason::PromisedToMaster(A));
}

#[test]
fn standbys_start_elections_quarter_heartbeat_interval_apart_after_master_crashes() {
    let election_delay = |me: NodeId| {
        let mut rig = Rig::new(three_balancers(me));
        let other = if me == B { W } else { B };
        for second in 1..=10 {
            rig.run_to(at(second * 1_000));
            rig.beat(other, Beat::idle());
            rig.beat(A, Beat::master(TERM));
        }
        let mut out = rig.connection_refused(A, LINK);
        let from = rig.now;
        while requests(&out).is_empty() {
            let next = rig.node.next_deadline();
            out = rig.run_to(next);
        }
        rig.now.since(from)
    };
    assert_eq!(election_delay(B), millis(0));
    assert_eq!(election_delay(W), H / 4);
}

#[test]
fn voter_probes_before_accepting_reported_crash() {
    // The witness has promised its vote to the master, and has detected no crash.
    let mut rig = witness();
    rig.beat(A, Beat::master(TERM));
    let mut request = rig.vote_request(B, TERM + 1);
    request.evidence = Some(CrashEvidence { node: A, boot: boot(A, 1) });
    // When a vote request reports that the master has crashed, the witness defers its vote and probes the master.
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(probes(&out), [A]);
    assert_eq!(votes(&out), []);
    // The witness grants the vote once its own connection to the master is refused.
    rig.pass(millis(1));
    assert_eq!(votes(&rig.connection_refused(A, LINK)), [Vote::Granted]);
}

#[test]
fn vote_is_denied_after_one_interval_if_voter_cannot_confirm_reported_crash() {
    let mut rig = witness();
    rig.beat(A, Beat::master(TERM));
    let mut request = rig.vote_request(B, TERM + 1);
    request.evidence = Some(CrashEvidence { node: A, boot: boot(A, 1) });
    rig.request(B, Request::Vote(request.clone()));
    // The witness's probe of the master gets no response, so the witness denies the vote after one heartbeat interval.
    assert_eq!(votes(&rig.pass(H - TICK)), []);
    let denied = denial(&rig.pass(TICK));
    assert_eq!(denied.reason, DenialReason::PromisedToMaster(A));
    assert_eq!(denied.left, LEASE - H);
}

#[test]
fn voter_ignores_report_of_master_crash_if_boot_id_does_not_match() {
    let mut rig = witness();
    rig.beat(A, Beat::master(TERM));
    let mut request = rig.vote_request(B, TERM + 1);
    request.evidence = Some(CrashEvidence { node: A, boot: boot(A, 9) });
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(denial(&out).reason, DenialReason::PromisedToMaster(A));
}

#[test]
fn master_ignores_evidence_of_own_crash() {
    let mut rig = master();
    let mut request = rig.vote_request(B, 900);
    request.evidence = Some(CrashEvidence { node: A, boot: rig.me() });
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(denial(&out).reason, DenialReason::PromisedToMaster(A));
    assert_eq!(probes(&out), []);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn refused_connections_are_ignored_if_crash_detection_is_disabled() {
    let off = |me| {
        with(config(me), |config| {
            config.timing = Timing::new(H, 3, millis(30_000), false).unwrap();
        })
    };
    let mut rig = standby_of(off(B));
    rig.input(Input::Connections { peer: A, open: 2 });
    let mut out = rig.input(Input::Connections { peer: A, open: 0 });
    out.extend(rig.connection_refused(A, LINK));
    assert!(rig.node.status(rig.now).peers[0].up, "the peer has just sent a heartbeat");
    out.extend(rig.run_to(at(10_000) + LEASE + SKEW_B - TICK));
    assert_eq!(requests(&out), []);
    assert_eq!(probes(&out), []);
    // With crash detection off, a crash that a vote request reports is ignored too.
    let mut rig = witness_of(off(W));
    let mut request = rig.vote_request(B, TERM + 1);
    request.evidence = Some(CrashEvidence { node: A, boot: boot(A, 1) });
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(probes(&out), []);
    assert_eq!(denial(&out).reason, DenialReason::PromisedToMaster(A));
}

#[test]
fn crash_of_standby_or_witness_causes_no_failover() {
    let mut rig = master();
    let out = rig.connection_refused(B, LINK);
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(mutating(&out), []);
    let mut rig = standby_node();
    let out = rig.connection_refused(W, LINK);
    assert_eq!(requests(&out), []);
    assert_eq!(rig.role(), RoleName::Backup);
}

#[test]
fn connection_refused_before_last_connection_closed_does_not_prove_crash() {
    let two = with(config(W), |config| config.nodes.iter_mut().for_each(|node| node.links = 2));
    let mut rig = Rig::new(two);
    rig.input(Input::Connections { peer: A, open: 2 });
    for second in 1..=10 {
        rig.run_to(at(second * 1_000));
        rig.beat(B, Beat::idle());
        rig.beat(A, Beat::master(TERM));
    }
    // A is frozen. A firewall refuses connections on one link, and two intervals later on the other.
    rig.connection_refused(A, LinkId(0));
    rig.pass(millis(2_200));
    rig.connection_refused(A, LinkId(1));
    let out = rig.input(Input::Connections { peer: A, open: 0 });
    let dead =
        events(&out).into_iter().any(|event| matches!(event.kind, EventKind::PeerDown { .. }));
    assert!(!dead, "{:?}", events(&out));
}
