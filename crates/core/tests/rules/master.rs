//! The master: its lease, its heartbeats, stepping down, and serving on without a quorum (the `Holding` role).

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::*;
use crate::starting_states::*;

/// The time at which the node's lease as master expires.
fn lease_end(rig: &Rig) -> Timestamp {
    rig.now + rig.group().lease_left
}

#[test]
fn lease_runs_from_latest_heartbeat_renewed_by_quorum() {
    // The master's two peers stop answering automatically, so that the test controls each reply.
    let mut rig = master();
    rig.answering.clear();
    let first = next_beat(&mut rig, W);
    rig.pass(millis(1));
    let second = next_beat(&mut rig, W);
    // One voter's renewal forms a quorum with the master's own vote, and so extends the lease.
    let before = lease_end(&rig);
    let input = rig.renewing(W, &first);
    rig.input(input);
    assert_eq!(lease_end(&rig), first.sent_at + OWN_LEASE);
    assert!(lease_end(&rig) > before);
    let input = rig.renewing(B, &second);
    rig.input(input);
    assert_eq!(lease_end(&rig), second.sent_at + OWN_LEASE);
    // A late reply to an older heartbeat does not shorten the lease.
    let input = rig.renewing(B, &first);
    rig.input(input);
    assert_eq!(lease_end(&rig), second.sent_at + OWN_LEASE);
}

#[test]
fn heartbeat_reply_does_not_extend_master_lease_unless_voter_renews_its_vote() {
    let mut rig = master();
    rig.answering.clear();
    let before = lease_end(&rig);
    for _ in 0..2 {
        let beat = next_beat(&mut rig, W);
        let input = rig.answering_beat(W, &beat, Renewal::None, None);
        rig.input(input);
    }
    assert_eq!(lease_end(&rig), before);
}

#[test]
fn late_reply_does_not_revive_expired_lease() {
    // The master's process is suspended until its lease has expired.
    let mut rig = master();
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    let end = lease_end(&rig);
    rig.sleep(end.since(rig.now));
    assert_eq!(rig.role(), RoleName::Holding, "the status must show the expiry before any input");
    assert_eq!(rig.group().lease_left, millis(0));
    // The first input after the suspension is a reply that renews the lease for an earlier heartbeat.
    let input = rig.renewing(W, &beat);
    let out = rig.input(input);
    // Despite the late renewal, the node stops being master.
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(role_changes(&out)[0].1, RoleName::Holding);
    assert_eq!(mutating(&out), []);
}

#[test]
fn master_steps_down_when_any_peer_reports_winner_of_higher_term() {
    let elected = Some(Elected { term: Term(900), node: B });
    type News = fn(&mut Rig, Option<Elected>);
    let news: [(&str, News); 3] = [
        ("a heartbeat from the new master", |rig, _| {
            rig.beat(B, Beat::master(900));
        }),
        ("a heartbeat from the witness", |rig, elected| {
            rig.beat(W, Beat { elected, ..Beat::idle() });
        }),
        ("a reply from the witness", |rig, elected| {
            rig.answering.clear();
            let beat = next_beat(rig, W);
            let groups = vec![GroupBeatAnswer {
                group: WEB,
                renewal: Renewal::None,
                promised: None,
                elected,
                hold: None,
            }];
            let answer = HeartbeatAnswer {
                send: beat.send,
                sent_at: beat.sent_at,
                muted: millis(0),
                ceiling: Term(0),
                reference: None,
                admissions: Vec::new(),
                away: None,
                membership: Membership::settled(rig.config.voters()),
                agreed: true,
                invites: false,
                arbiter: None,
                contested: false,
                assignments: Vec::new(),
                elsewhere: Voters::default(),
                groups,
            };
            let input = rig.answer_from(W, Answer::Heartbeat(answer));
            rig.input(input);
        }),
    ];

    for (name, tell) in news {
        let mut rig = master();
        tell(&mut rig, elected);
        assert_eq!(rig.role(), RoleName::Backup, "{name}");
        assert_eq!(rig.group().term, Term(900), "{name}");
    }
}

#[test]
fn master_steps_down_when_peer_has_stored_election_in_higher_term() {
    // A master's term can be too low if the voters that elected it had lost their disks.
    let mut rig = master();
    // A peer returns whose disk records an election in a higher term.
    let above = TERM + 5_000;
    rig.beat(W, Beat { elected_term: Term(above), seen: Term(above), ..Beat::idle() });
    // The master steps down, because a peer that knows a newer election would never renew its lease.
    assert_eq!(rig.role(), RoleName::Holding);
    // The former master starts an election in a term above the one that the peer reported.
    rig.beat(W, Beat { elected_term: Term(above), ..Beat::idle() });
    assert!(run_until_election(&mut rig).term > Term(above));
}

#[test]
fn higher_term_without_winner_does_not_depose_master() {
    let mut rig = master();
    // The master sees higher election terms in three messages: lb-b requests a vote, lb-b abandons an election, and the
    // witness reports that it has voted for lb-b.
    rig.ask(B, 900);
    rig.withdrawing(B, release(901));
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    let promised = Some(Promised { node: B, term: Term(902), left: LEASE });
    let input = rig.answering_beat(W, &beat, Renewal::None, promised);
    rig.input(input);
    // The master keeps its role, because no election in a higher term was won.
    assert_eq!(rig.role(), RoleName::Master);
    assert!(rig.group().term < Term(900));
}

#[test]
fn master_sends_heartbeats_faster_to_keep_its_lease_after_one_goes_unanswered() {
    // One round of the master's heartbeats is lost.
    let mut rig = master();
    let last = next_beat(&mut rig, W).sent_at;
    rig.answering.clear();
    let lost = rig.run_to(last + H);
    assert_eq!(beats(&lost, W).len(), 1);
    // Once the last answered heartbeat is older than 1.1 intervals, the master sends four heartbeats per interval.
    let out = rig.run_to(last + H * 2);
    let sent: Vec<Timestamp> = beats(&out, W).iter().map(|beat| beat.sent_at).collect();
    assert_eq!(sent.first(), Some(&(last + H + H / 4)), "the first one after 1.1 H, H/4 apart");
    assert!(sent.windows(2).all(|pair| pair[1].since(pair[0]) == H / 4), "{sent:?}");
    assert!(sent.len() >= 4);
    // The master returns to the normal heartbeat interval when a quorum answers.
    rig.answering = vec![W];
    let beat = next_beat(&mut rig, W);
    assert_eq!(rig.role(), RoleName::Master);
    let out = rig.run_to(beat.sent_at + H - TICK);
    assert_eq!(beats(&out, W), []);
}

#[test]
fn heartbeats_go_out_each_interval_to_every_peer_with_rising_numbers() {
    let mut rig = standby_node();
    let out = rig.pass(H * 5);
    for peer in [A, W] {
        let sent = beats(&out, peer);
        assert_eq!(sent.len(), 5);
        assert!(sent.windows(2).all(|pair| pair[1].sent_at.since(pair[0].sent_at) == H));
        assert!(sent.windows(2).all(|pair| pair[1].send > pair[0].send));
    }
    assert_eq!(beats(&out, A), beats(&out, W), "every peer must get the same heartbeats");
}

#[test]
fn node_sends_heartbeat_early_on_receiving_one_if_half_its_interval_has_passed() {
    // `after` is the time since the node sent its last heartbeat.
    for (after, sent) in [(H / 2 - TICK, 0), (H / 2, 1), (H - TICK, 1)] {
        let mut rig = standby_node();
        let last = next_beat(&mut rig, W);
        rig.run_to(last.sent_at + after);
        // The master's heartbeat makes the node send its own immediately, if half an interval has passed.
        let out = rig.beat(A, Beat::master(1));
        assert_eq!(beats(&out, W).len(), sent, "{after:?}");
        // The node's next heartbeat follows one interval after the last one that it sent.
        let from = if sent == 0 { last.sent_at } else { rig.now };
        assert_eq!(next_beat(&mut rig, W).sent_at, from + H);
    }
}

#[test]
fn heartbeat_claims_mastership_only_under_valid_lease() {
    let mut rig = master();
    let term = rig.group().term;
    assert_eq!(next_beat(&mut rig, B).groups[0].mastered, Some(MasterLease { term, lease: LEASE }));
    let mut rig = holding();
    let beat = next_beat(&mut rig, B);
    assert_eq!(beat.groups[0].mastered, None);
    assert_eq!(beat.groups[0].elected, Some(Elected { term: rig.group().term, node: A }));
}

#[test]
fn master_steps_down_if_voter_reports_unexpected_lease_expiry() {
    // By the master's clock, the lease that the witness granted is still valid.
    let mut rig = master();
    rig.answering.clear();
    let beat = next_beat(&mut rig, W);
    // The witness reports that the lease had expired before this renewal, so the master's clock must have stopped.
    let input = rig.answering_beat(W, &beat, Renewal::Renewed { had_run_out: true }, None);
    let out = rig.input(input);
    // The master gives up its lease immediately.
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(mutating(&out), []);
}

#[test]
fn master_keeps_role_if_returning_voter_reports_lease_expired_in_its_absence() {
    // The master gets no reply from the witness for longer than a lease.
    let mut rig = master();
    rig.answering = vec![B];
    rig.pass(LEASE * 2);
    let beat = next_beat(&mut rig, W);
    // The witness returns and reports that the lease it granted had expired. The master knew that, and keeps its role.
    let input = rig.answering_beat(W, &beat, Renewal::Renewed { had_run_out: true }, None);
    rig.input(input);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn master_whose_lease_expired_makes_no_mutating_cloud_calls() {
    let mut rig = master();
    rig.answering.clear();
    let end = lease_end(&rig);
    let out = rig.run_to(end - TICK);
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(role_changes(&out), []);
    let out = rig.pass(TICK);
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(role_changes(&out).len(), 1);
    // Without a lease, the node changes nothing in the cloud, even if the cloud API shows the VIP unassigned.
    rig.held = None;
    let out = rig.pass(H * 60);
    assert_eq!(mutating(&out), []);
    assert_eq!(rig.role(), RoleName::Holding);
}

#[test]
fn former_master_starts_election_as_soon_as_quorum_replies() {
    let mut rig = holding();
    rig.answering = vec![W];
    // The election starts in the step in which the next heartbeat is answered.
    let mut step = || rig.run_to(rig.node.next_deadline());
    let out = (0..30).map(|_| step()).find(|out| !beats(out, W).is_empty());
    let request = candidacy(&out.expect("a heartbeat"));
    assert_eq!(request.cause, Cause::MajorityRegained);
}

#[test]
fn former_master_starts_no_election_while_voter_backs_other_node() {
    let mut rig = holding();
    let mut out = Vec::new();
    for _ in 0..5 {
        let beat = next_beat(&mut rig, W);
        let promised = Some(Promised { node: B, term: Term(900), left: LEASE });
        let input = rig.answering_beat(W, &beat, Renewal::None, promised);
        out.extend(rig.input(input));
        let input = rig.answering_beat(B, &beat, Renewal::None, None);
        out.extend(rig.input(input));
    }
    assert_eq!(requests(&out), []);
    // The election starts once no voter reports that it has promised its vote to a different node.
    let beat = next_beat(&mut rig, W);
    let input = rig.answering_beat(W, &beat, Renewal::None, None);
    assert_eq!(requests(&rig.input(input)).len(), 2);
}

#[test]
fn former_master_does_not_count_old_replies_towards_quorum() {
    // A master that lost its quorum gets a single reply from one voter.
    let mut rig = holding();
    let beat = next_beat(&mut rig, W);
    let promised = Some(Promised { node: B, term: Term(900), left: LEASE });
    let input = rig.answering_beat(W, &beat, Renewal::None, promised);
    rig.input(input);
    // A reply that is older than two heartbeat intervals does not count towards a quorum, so no election starts.
    let out = rig.pass(H * 10);
    assert_eq!(requests(&out), []);
}

#[test]
fn master_that_lost_quorum_becomes_standby_on_learning_of_successor() {
    let mut rig = holding();
    rig.beat(B, Beat::master(900));
    assert_eq!(rig.role(), RoleName::Backup);
    // The former master renews the new master's lease once its vote for itself has expired.
    rig.pass(LEASE);
    assert!(renewed(&rig.beat(B, Beat::master(900))));
    assert_eq!(rig.group().master, Some(B));
}

#[test]
fn reelected_master_does_not_claim_vip_that_it_still_owns() {
    // The master has lost its quorum, but still owns the VIP.
    let mut rig = holding();
    rig.answering = vec![B, W];
    let out = rig.pass(H * 2);
    let request = candidacy(&out);
    // After its re-election, the master only checks the VIP's owner in the cloud, and does not claim the VIP.
    let mut out = rig.vote(W, &request, Vote::Granted);
    out.extend(rig.pass(H * 20));
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(mutating(&out), []);
    assert!(!reads(&out).is_empty());
    assert_eq!(rig.group().addresses[0].ownership, OwnershipName::Owned);
}
