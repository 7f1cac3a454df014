//! Voters reserve the master role for a master whose daemon restarts, so that no VIP moves (rule: reserved role).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::{answer_offer, offer};
use crate::network::Net;
use crate::outputs::*;
use crate::starting_states::*;

/// The tests' `restart_grace`: how long voters reserve the master role for a restarting master.
const GRACE: Duration = Duration::from_secs(15);

fn reserving_config(me: NodeId) -> Config {
    with(config(me), |config| config.on_stop = OnStop::Hold)
}

/// The reservation of the master role that `lb-a` requests when it stops as master of `term`.
fn reservation(term: u64, left: Duration) -> RestartReservation {
    RestartReservation { node: A, term: Term(term), left }
}

/// `lb-b`, which has just received `lb-a`'s request to reserve the master role.
fn standby_with_reservation() -> Rig {
    let mut rig = standby_node();
    let out = rig.beat(A, Beat { hold: Some(reservation(TERM, GRACE)), ..Beat::master(TERM) });
    assert_eq!(beat_answer(&out).hold, Some(reservation(TERM, GRACE)));
    rig
}

/// A cluster in which `lb-a` is master, and in which a master keeps its role while its daemon restarts.
fn settled() -> Net {
    let mut net = Net::new([reserving_config(A), reserving_config(B), reserving_config(W)]);
    net.run(Duration::from_secs(20));
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    net.clear_history();
    net
}

fn refusals(out: &[Output]) -> Vec<&'static str> {
    let refused = events(out).into_iter().filter_map(|event| {
        let EventKind::HoldRefused { reason } = event.kind else { return None };
        Some(reason)
    });
    refused.collect()
}

// Tests of the stopping master.

#[test]
fn master_exits_when_all_reachable_voters_reserve_its_role() {
    // The master stops with `on_stop = "hold"`, which keeps its role during a restart.
    let mut rig = master_of(reserving_config(A));
    rig.answering.clear();
    let out = rig.input(Input::Stop);
    // The master immediately asks the voters to reserve its role, and remains master meanwhile.
    let beat = last_beat(&out).expect("a heartbeat");
    let asked = beat.groups[0].hold.expect("a request to reserve the role");
    assert_eq!((asked.node, asked.left), (A, GRACE));
    assert_eq!(Some(asked.term), beat.groups[0].mastered.map(|it| it.term));
    assert!(!stopped(&out));
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(withdrawals(&out), []);
    // The daemon exits when both peers have confirmed that they reserve the master role.
    rig.hold = Some(asked);
    let input = rig.renewing(W, &beat);
    assert!(!stopped(&rig.input(input)), "lb-b is reachable and has not answered");
    let input = rig.renewing(B, &beat);
    let out = rig.input(input);
    assert!(stopped(&out));
    assert_eq!(role_changes(&out), []);
}

#[test]
fn restarting_master_waits_only_one_heartbeat_for_last_voter_to_reserve_its_role() {
    let mut rig = master_of(reserving_config(A));
    rig.answering.clear();
    let beat = last_beat(&rig.input(Input::Stop)).unwrap();
    rig.hold = beat.groups[0].hold;
    let input = rig.renewing(W, &beat);
    let mut out = rig.input(input);
    assert!(!stopped(&out));
    let asked_at = rig.now;
    while !stopped(&out) {
        out = rig.run_to(rig.node.next_deadline());
    }
    assert_eq!(rig.now.since(asked_at), H);
}

#[test]
fn stopping_master_switches_over_if_no_quorum_reserves_its_role() {
    // The voters run an earlier release, which renews leases but cannot reserve the master role.
    let mut rig = master_of(reserving_config(A));
    let mut out = rig.input(Input::Stop);
    let asked_at = rig.now;
    // After waiting one lease for the voters, the stopping master falls back to an ordinary switchover.
    while commands(&out).is_empty() {
        assert!(rig.now.since(asked_at) <= LEASE + H);
        out = rig.run_to(rig.node.next_deadline());
        beat_all(&mut rig);
    }
    assert!(rig.now.since(asked_at) >= LEASE);
    assert_eq!(refusals(&out), ["a majority of voters did not respond in time"]);
    let (to, request) = offer(&out);
    assert_eq!(to, B);
    answer_offer(&mut rig, B, request.send, Ok(Done::Accepted));
    assert!(stopped(&rig.beat(B, Beat::owner(900))));
}

#[test]
fn machine_shutdown_causes_switchover() {
    // The machine's shutdown is detected before the daemon is asked to stop.
    let mut rig = master_of(reserving_config(A));
    rig.input(Input::ShutsDown);
    let out = rig.input(Input::Stop);
    assert_eq!(refusals(&out), ["the machine is shutting down"]);
    assert_eq!(offer(&out).0, B);
    // The machine's shutdown is detected while the master is waiting for the voters to reserve its role.
    let mut rig = master_of(reserving_config(A));
    assert_eq!(commands(&rig.input(Input::Stop)), []);
    assert_eq!(offer(&rig.input(Input::ShutsDown)).0, B);
}

#[test]
fn full_nat_master_reserves_its_role_only_for_a_restart() {
    let full_nat_master =
        || master_of(with(config(A), |config| config.on_stop = OnStop::HoldForRestart));
    assert_eq!(offer(&full_nat_master().input(Input::Stop)).0, B);

    let mut rig = full_nat_master();
    rig.input(Input::Restarts);
    let out = rig.input(Input::Stop);
    assert_eq!(commands(&out), []);
    assert_eq!(last_beat(&out).unwrap().groups[0].hold.unwrap().left, GRACE);

    // Any other master switches over for a restart too.
    let mut rig = master_of(config(A));
    rig.input(Input::Restarts);
    assert_eq!(offer(&rig.input(Input::Stop)).0, B);
}

#[test]
fn unhealthy_master_resigns_on_stop_instead_of_reserving_its_role() {
    let fatal = CheckConfig {
        name: "nginx".into(),
        rise: 1,
        fall: 1,
        effect: CheckEffect::Fatal,
        groups: Vec::new(),
    };
    let mut rig = master_of(with(reserving_config(A), |config| config.checks = vec![fatal]));
    rig.beat(B, Beat { healthy: false, ..Beat::idle() }); // Prevents a failover to lb-b before the stop.
    rig.input(Input::CheckResult { check: CheckId(0), passed: false });
    let out = rig.input(Input::Stop);
    assert_eq!(refusals(&out), ["this node is not eligible to be master"]);
    assert_eq!(withdrawals(&out).len(), 2);
}

#[test]
fn stopping_master_exits_only_after_its_cloud_call_to_move_vip_completes() {
    // The master is asked to stop while its claim of the VIP is in progress.
    let (mut rig, out) = elected_of(reserving_config(A));
    let call = mutation(&out);
    beat_all(&mut rig);
    rig.hold = Some(reservation(rig.group().term.0, GRACE));
    let mut out = rig.input(Input::Stop);
    out.extend(rig.pass(LEASE * 2));
    assert!(!stopped(&out));
    // The daemon exits when its claim of the VIP completes.
    rig.held = held_by("assoc-mine", A);
    assert!(stopped(&rig.finish(&call, associated("assoc-mine"))));
}

#[test]
fn stopping_master_whose_claim_fails_switches_over() {
    let (mut rig, out) = elected_of(reserving_config(A));
    beat_all(&mut rig);
    rig.hold = Some(reservation(rig.group().term.0, GRACE));
    rig.input(Input::Stop);
    let mut out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    while commands(&out).is_empty() {
        out = rig.run_to(rig.node.next_deadline());
        beat_all(&mut rig);
    }
    assert_eq!(refusals(&out), ["not all of its VIPs are claimed"]);
}

#[test]
fn standby_stops_immediately_without_reserving_role() {
    let mut rig = standby_of(reserving_config(B));
    assert!(stopped(&rig.input(Input::Stop)));
}

// Tests of the voters that reserve the master role.

#[test]
fn master_role_stays_reserved_after_master_process_is_proven_dead() {
    // The standby has reserved the master role for lb-a.
    let mut rig = standby_with_reservation();
    let asked_at = rig.now;
    // Closed and refused connections prove that the master's process is dead.
    rig.input(Input::Connections { peer: A, open: 2 });
    rig.input(Input::Connections { peer: A, open: 0 });
    let mut out = rig.connection_refused(A, LINK);
    assert!(events(&out).iter().any(|it| matches!(it.kind, EventKind::PeerDown { .. })));
    // The standby starts an election only after `restart_grace`, one lease and its priority-based delay.
    while requests(&out).is_empty() {
        out = rig.run_to((rig.now + H).min(rig.node.next_deadline()));
        out.extend(rig.beat(W, Beat::idle()));
    }
    assert_eq!(rig.now.since(asked_at), GRACE + LEASE + SKEW_B);
    assert_eq!(candidacy(&out).cause, Cause::MasterSilent);
}

#[test]
fn voter_denies_other_candidates_until_role_reservation_expires() {
    let mut rig = witness();
    rig.beat(A, Beat { hold: Some(reservation(TERM, GRACE)), ..Beat::master(TERM) });
    rig.pass(LEASE * 2);
    let denial = rig.expect_denial(B, 50);
    assert_eq!(denial.reason, DenialReason::Reserved(A));
    assert!(denial.left > LEASE * 2);
    rig.pass(GRACE);
    assert_eq!(votes(&rig.ask(B, 60)), [Vote::Granted]);
}

#[test]
fn restarted_master_gets_vote_immediately_if_master_role_is_reserved_for_it() {
    // The witness has reserved the master role for lb-a, and the lease of lb-a's old process is still valid.
    let mut rig = witness();
    rig.beat(A, Beat { hold: Some(reservation(TERM, GRACE)), ..Beat::master(TERM) });
    let old = rig.boot(A);
    // lb-a's new process gets the vote without proof that the old process is dead.
    rig.incarnations[A.index()] = 2;
    assert_eq!(votes(&rig.ask(A, 50)), [Vote::Granted]);
    // A late heartbeat from lb-a's old process does not renew its lease.
    let late =
        rig.heartbeat(A, Beat { hold: Some(reservation(TERM, GRACE)), ..Beat::master(TERM) });
    let (id, request) = (RequestId(9_999), Request::Heartbeat(late));
    let out = rig.input(Input::Request { from: A, boot: old, link: LINK, id, request });
    assert!(beat_answers(&out).iter().all(|it| it.groups[0].renewal == Renewal::None));
}

#[test]
fn resignation_or_new_election_ends_role_reservation() {
    let cancelled = Some(reservation(TERM, Duration::ZERO));
    for (ends, reported) in [
        (Beat::idle().withdrawing(crate::peer_messages::resignation(TERM, None)), cancelled),
        (Beat { elected: Some(Elected { term: Term(TERM + 1), node: A }), ..Beat::idle() }, None),
    ] {
        let mut rig = witness();
        rig.beat(A, Beat { hold: Some(reservation(TERM, GRACE)), ..Beat::master(TERM) });
        let out = rig.beat(A, ends);
        assert_eq!(beat_answer(&out).hold, reported);
    }
}

#[test]
fn deposed_master_cannot_reserve_master_role() {
    let mut rig = witness();
    rig.beat(B, Beat::master(TERM + 1));
    let out = rig.beat(A, Beat { hold: Some(reservation(TERM, GRACE)), ..Beat::master(TERM) });
    assert_eq!(beat_answer(&out).hold, None);
}

#[test]
fn restarted_voter_learns_role_reservation_from_peers() {
    // The witness restarts while the master role is reserved for lb-a.
    let mut rig = witness();
    rig.restart();
    // When lb-b reports that the master role is reserved, the witness reserves it too for the remaining time.
    let out = rig.beat(B, Beat { hold: Some(reservation(TERM, H * 5)), ..Beat::idle() });
    assert_eq!(beat_answer(&out).hold, Some(reservation(TERM, H * 5)));
    // Repeated reports from lb-b do not extend the time for which the witness reserves the master role for lb-a.
    rig.pass(H * 3);
    let out = rig.beat(B, Beat { hold: Some(reservation(TERM, H * 5)), ..Beat::idle() });
    assert_eq!(beat_answer(&out).hold, Some(reservation(TERM, H * 2)));
    rig.pass(H * 2);
    let out = rig.beat(B, Beat { hold: Some(reservation(TERM, H * 5)), ..Beat::idle() });
    assert_eq!(beat_answer(&out).hold, None);
}

#[test]
fn status_shows_for_which_node_master_role_is_reserved() {
    let mut rig = standby_with_reservation();
    for _ in 0..4 {
        rig.pass(H);
        rig.beat(W, Beat::idle());
    }
    rig.pass(TICK);
    assert_eq!(rig.group().held, Some((A, GRACE - H * 4 - TICK)));
    assert_eq!(rig.group().master, None);
    // A planned restart of the master does not raise the alarm for lost redundancy.
    assert!(!rig.alarms().contains(&AlarmName::RedundancyLost));
}

// Tests of a whole cluster.

#[test]
fn planned_restart_of_master_moves_no_vip() {
    for away in [millis(0), millis(50), millis(500), H * 4, H * 14] {
        let mut net = settled();
        // The master's daemon stops, and starts again within `restart_grace`.
        net.input(A, Input::Stop);
        net.run(millis(10));
        assert_eq!(net.stopped, [A], "one round trip is enough");
        net.run(away);
        net.start(A);
        let back = net.now;
        net.run(H * 20);
        // The restarted master is re-elected as soon as it is reachable, and no VIP has moved.
        let (node, elected_at) = net.elected_at().expect("a master");
        assert_eq!((node, net.masters()), (A, vec![A]));
        assert!(elected_at.since(back) <= millis(20), "{:?}", elected_at.since(back));
        assert_eq!(net.moves, []);
        assert_eq!(net.standing(A), Standing::Ready);
        let changed: Vec<NodeId> = net.role_changes().into_iter().map(|it| it.0).collect();
        assert!(changed.iter().all(|node| *node == A), "{changed:?}");
    }
}

#[test]
fn absent_master_is_replaced_after_restart_grace() {
    let mut net = settled();
    net.input(A, Input::Stop);
    net.run(millis(10));
    let left = net.now;
    net.run(GRACE);
    assert_eq!(net.masters(), []);
    net.run(LEASE + H * 2);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!((node, net.holder()), (B, Some(B)));
    let waited = elected_at.since(left);
    assert!(waited <= GRACE + LEASE + SKEW_B + millis(50), "{waited:?}");
    // A master that returns too late becomes a standby.
    net.start(A);
    net.run(H * 20);
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
}

#[test]
fn stopping_restarted_master_again_does_not_extend_time_its_role_is_reserved() {
    let mut net = settled();
    net.input(A, Input::Stop);
    net.run(H * 10);
    // The restarted daemon stops again before it is elected, so it has no master role to reserve.
    net.start(A);
    net.input(A, Input::Stop);
    net.run(millis(2)); // The clean stop is written first.
    assert_eq!(net.stopped, [A, A]);
    net.run(H * 4);
    assert_eq!(net.masters(), []);
    net.run(LEASE + H * 3);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn repeated_restarts_move_nothing() {
    let mut net = settled();
    for _ in 0..10 {
        net.input(A, Input::Stop);
        net.run(millis(200));
        net.start(A);
        net.run(millis(300));
        assert_eq!(net.masters(), [A]);
    }
    assert_eq!(net.moves, []);
}

#[test]
fn voter_restart_while_master_role_is_reserved_moves_no_vip() {
    for other in [B, W] {
        let mut net = settled();
        net.input(A, Input::Stop);
        net.run(H);
        net.kill(other);
        net.start(other);
        net.run(H * 8);
        assert_eq!(net.masters(), []);
        net.start(A);
        net.run(H * 5);
        assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]), "{other:?}");
    }
}

#[test]
fn restarted_master_is_reelected_only_after_one_lease_period_if_witness_is_down() {
    let mut net = settled();
    net.kill(W);
    net.run(H * 5);
    net.clear_history();
    net.input(A, Input::Stop);
    net.run(H);
    assert_eq!(net.stopped, [A]);
    net.start(A);
    let back = net.now;
    net.run(H * 10);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!((node, net.moves.clone()), (A, vec![]));
    let waited = elected_at.since(back);
    assert!(waited >= LEASE && waited <= LEASE + H, "{waited:?}");
}

#[test]
fn master_restarted_with_new_config_keeps_role_if_peers_already_have_that_config() {
    for restarts in [false, true] {
        // The peers get a new configuration first, by a reload or a restart, and the master gets it last.
        let mut net = settled();
        let new = Digest([9; 32]);
        for other in [B, W] {
            if restarts {
                net.restart_with(other, new);
            } else {
                net.reload(other, new);
            }
            net.run(H * 5);
        }
        let other = if restarts { Standing::Quarantined } else { Standing::Ready };
        assert_eq!(net.standing(B), other);
        net.input(A, Input::Stop);
        net.run(millis(100));
        net.reconfigure(A, new);
        net.start(A);
        net.run(H * 10);
        // The restarted master resumes its role with the new configuration, and no VIP has moved.
        assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]), "{restarts}");
        assert_eq!(net.node_status(W).reference.map(|it| it.digest), Some(new));
    }
}

#[test]
fn master_whose_daemon_restarts_with_different_config_does_not_keep_its_role() {
    let mut net = settled();
    net.input(A, Input::Stop);
    net.run(millis(100));
    net.reconfigure(A, Digest([9; 32]));
    net.start(A);
    net.run(H * 10);
    assert_eq!((net.masters(), net.standing(A)), (vec![B], Standing::Ready));
    assert_eq!(net.node_status(A).consistent, Some(false));
    assert_eq!(net.moves, [B]);
}

#[test]
fn vip_that_moved_during_restart_is_reclaimed_when_two_cloud_reads_agree() {
    let mut net = settled();
    net.input(A, Input::Stop);
    net.run(millis(100));
    net.held = held_by("assoc-of-a-thief", B);
    net.start(A);
    net.run(H);
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
    net.run(H * 3);
    assert_eq!((net.moves.clone(), net.holder()), (vec![A], Some(A)));
}

#[test]
fn switchover_needs_force_while_master_role_is_reserved_for_restarting_master() {
    for (asked, to) in [(B, None), (B, Some(B)), (W, None), (W, Some(B))] {
        let mut net = settled();
        net.input(A, Input::Stop);
        net.run(H * 4);
        let ask = |force| {
            let switchover = Switchover { group: WEB, to, waiver: Waiver::forced_if(force) };
            Input::Switchover { id: OperatorId(1), switchover }
        };
        net.input(asked, ask(false));
        assert_eq!(net.command_results, [Err(Refusal::Held(A))]);
        net.run(H);
        assert_eq!(net.masters(), []);
        net.input(asked, ask(true));
        net.run(H);
        assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]), "{asked:?} {to:?}");
        assert_eq!(net.command_results[1..], [Ok(Done::Leads(B))]);
        // After the forced switchover, lb-a does not get the master role back when it returns.
        net.start(A);
        net.run(H * 20);
        assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
    }
}

#[test]
fn role_reservation_does_not_override_vote_granted_to_other_node() {
    let mut rig = free_witness();
    // The witness missed the master's last heartbeats, and votes for lb-b.
    let request = rig.vote_request(B, 6);
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(votes(&out), [Vote::Granted]);
    // The witness learns that its peers have reserved the master role for lb-a, and lb-a returns.
    let hold = RestartReservation { node: A, term: Term(TERM), left: Duration::from_secs(30) };
    rig.beat_without_reply(B, Beat { hold: Some(hold), ..Beat::idle() });
    rig.incarnations[A.index()] = 2;
    let mut out = rig.ask(A, 9);
    out.extend(rig.pass(H));
    // The witness does not vote for lb-a, because its vote is still promised to lb-b.
    assert!(!votes(&out).contains(&Vote::Granted), "{:?}", votes(&out));
}

#[test]
fn stopping_master_resigns_if_its_vip_claim_does_not_finish_in_time() {
    let config = with(reserving_config(A), |config| {
        config.groups[0].addresses = vec![AddressKind::Command {
            fencing: Fencing::None,
            marked: false,
            reassigns: true,
            queue: None,
        }];
        config.move_timeout = millis(120_000);
    });
    let (mut rig, out) = elected_of(config);
    assert_eq!(mutating(&out).len(), 1);
    let mut out = rig.input(Input::Stop);
    while !stopped(&out) {
        out.extend(rig.pass(H / 2));
        beat_all(&mut rig);
    }
    assert_eq!(refusals(&out), ["a VIP is still being moved"]);
    assert_eq!(rig.role(), RoleName::Holding);
}
