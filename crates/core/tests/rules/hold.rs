//! Planned restarts without a move (rule: reserved role).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::{answer_offer, offer};
use crate::network::Net;
use crate::reading::*;
use crate::scenes::*;

/// `restart_grace` of the tests.
const GRACE: Duration = Duration::from_secs(15);

fn holds(me: NodeId) -> Config {
    with(config(me), |config| config.on_stop = OnStop::Hold)
}

/// What `lb-a` asks for when it leaves the term of the scenes.
fn place(term: u64, left: Duration) -> RestartReservation {
    RestartReservation { node: A, term: Term(term), left }
}

/// `lb-b`, which heard `lb-a` ask for its place in its last heartbeat, just now.
fn keeping() -> Rig {
    let mut rig = backup();
    let out = rig.beat(A, Beat { hold: Some(place(TERM, GRACE)), ..Beat::master(TERM) });
    assert_eq!(beat_answer(&out).hold, Some(place(TERM, GRACE)));
    rig
}

/// A cluster that serves, whose daemons restart without a move.
fn settled() -> Net {
    let mut net = Net::new([holds(A), holds(B), holds(W)]);
    net.run(Duration::from_secs(20));
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    net.forget();
    net
}

fn refusals(out: &[Output]) -> Vec<&'static str> {
    let refused = events(out).into_iter().filter_map(|event| {
        let EventKind::HoldRefused { reason } = event.kind else { return None };
        Some(reason)
    });
    refused.collect()
}

// --- the master that leaves ----------------------------------------------------------------------

#[test]
fn a_master_leaves_when_all_who_are_heard_keep_its_place() {
    // Given a master that is stopped to come back,
    let mut rig = master_of(holds(A));
    rig.answering.clear();
    let out = rig.give(Input::Stop);
    // then it asks for its place at once, and goes on leading meanwhile;
    let beat = last_beat(&out).expect("a heartbeat");
    let asked = beat.groups[0].hold.expect("it asks");
    assert_eq!((asked.node, asked.left), (A, GRACE));
    assert_eq!(Some(asked.term), beat.groups[0].mastered.map(|it| it.term));
    assert!(!stopped(&out));
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(take_backs(&out), []);
    // and it leaves when both have answered that they keep it.
    rig.hold = Some(asked);
    let input = rig.renewing(W, &beat);
    assert!(!stopped(&rig.give(input)), "lb-b is heard and has not answered");
    let input = rig.renewing(B, &beat);
    let out = rig.give(input);
    assert!(stopped(&out));
    assert_eq!(role_changes(&out), []);
}

#[test]
fn a_majority_is_enough_after_one_interval() {
    let mut rig = master_of(holds(A));
    rig.answering.clear();
    let beat = last_beat(&rig.give(Input::Stop)).unwrap();
    rig.hold = beat.groups[0].hold;
    let input = rig.renewing(W, &beat);
    let mut out = rig.give(input);
    assert!(!stopped(&out));
    let asked_at = rig.now;
    while !stopped(&out) {
        out = rig.run_to(rig.node.next_deadline());
    }
    assert_eq!(rig.now.since(asked_at), H);
}

#[test]
fn without_a_majority_that_keeps_its_place_it_hands_over() {
    // Given voters that renew, and do not know what a place is (an older version),
    let mut rig = master_of(holds(A));
    let mut out = rig.give(Input::Stop);
    let asked_at = rig.now;
    // when a lease has passed, then it hands over as if it had never asked.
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
fn when_the_machine_shuts_down_it_hands_over() {
    // Told before the stop,
    let mut rig = master_of(holds(A));
    rig.give(Input::ShutsDown);
    let out = rig.give(Input::Stop);
    assert_eq!(refusals(&out), ["the machine is shutting down"]);
    assert_eq!(offer(&out).0, B);
    // or while it waits for answers.
    let mut rig = master_of(holds(A));
    assert_eq!(commands(&rig.give(Input::Stop)), []);
    assert_eq!(offer(&rig.give(Input::ShutsDown)).0, B);
}

#[test]
fn one_that_is_not_fit_to_lead_does_not_keep_its_place() {
    let fatal = CheckConfig {
        name: "nginx".into(),
        rise: 1,
        fall: 1,
        effect: CheckEffect::Fatal,
        groups: Vec::new(),
    };
    let mut rig = master_of(with(holds(A), |config| config.checks = vec![fatal]));
    rig.beat(B, Beat { healthy: false, ..Beat::idle() }); // Or it would have handed over before.
    rig.give(Input::CheckResult { check: CheckId(0), passed: false });
    let out = rig.give(Input::Stop);
    assert_eq!(refusals(&out), ["this node is not eligible to be master"]);
    assert_eq!(take_backs(&out).len(), 2);
}

#[test]
fn a_claim_under_way_is_ended_first() {
    // Given a master whose first call is under way,
    let (mut rig, out) = elected_of(holds(A));
    let call = mutation(&out);
    beat_all(&mut rig);
    rig.hold = Some(place(rig.group().term.0, GRACE));
    let mut out = rig.give(Input::Stop);
    out.extend(rig.pass(LEASE * 2));
    assert!(!stopped(&out));
    // when it has the address, then it leaves.
    rig.held = held_by("assoc-mine", A);
    assert!(stopped(&rig.finish(&call, associated("assoc-mine"))));
}

#[test]
fn a_master_whose_claim_fails_hands_over() {
    let (mut rig, out) = elected_of(holds(A));
    beat_all(&mut rig);
    rig.hold = Some(place(rig.group().term.0, GRACE));
    rig.give(Input::Stop);
    let mut out = rig.finish(&mutation(&out), CallOutcome::Timeout);
    while commands(&out).is_empty() {
        out = rig.run_to(rig.node.next_deadline());
        beat_all(&mut rig);
    }
    assert_eq!(refusals(&out), ["not all of its VIPs are claimed"]);
}

#[test]
fn a_backup_and_a_witness_stop_at_once() {
    let mut rig = backup_of(holds(B));
    assert!(stopped(&rig.give(Input::Stop)));
}

// --- the voters ----------------------------------------------------------------------------------

#[test]
fn neither_crash_evidence_nor_silence_releases_the_place() {
    // Given a backup that keeps the master's place,
    let mut rig = keeping();
    let asked_at = rig.now;
    // when that is proven dead,
    rig.give(Input::Connections { peer: A, open: 2 });
    rig.give(Input::Connections { peer: A, open: 0 });
    let mut out = rig.refuses(A, LINK);
    assert!(events(&out).iter().any(|it| matches!(it.kind, EventKind::PeerDown { .. })));
    // then it does not stand before the end of restart_grace, a lease and its skew.
    while requests(&out).is_empty() {
        out = rig.run_to((rig.now + H).min(rig.node.next_deadline()));
        out.extend(rig.beat(W, Beat::idle()));
    }
    assert_eq!(rig.now.since(asked_at), GRACE + LEASE + SKEW_B);
    assert_eq!(candidacy(&out).cause, Cause::MasterSilent);
}

#[test]
fn a_voter_votes_for_nobody_else_until_its_end() {
    let mut rig = witness();
    rig.beat(A, Beat { hold: Some(place(TERM, GRACE)), ..Beat::master(TERM) });
    rig.pass(LEASE * 2);
    let denial = rig.refused(B, 50);
    assert_eq!(denial.reason, DenialReason::Reserved(A));
    assert!(denial.left > LEASE * 2);
    rig.pass(GRACE);
    assert_eq!(votes(&rig.ask(B, 60)), [Vote::Granted]);
}

#[test]
fn a_new_life_gets_the_vote_at_once_and_an_old_one_counts_no_more() {
    // Given a witness that keeps the place, whose promise to the old life still runs,
    let mut rig = witness();
    rig.beat(A, Beat { hold: Some(place(TERM, GRACE)), ..Beat::master(TERM) });
    let old = rig.boot(A);
    // when a new incarnation asks, then it is granted without any evidence.
    rig.lives[A.index()] = 2;
    assert_eq!(votes(&rig.ask(A, 50)), [Vote::Granted]);
    // What the old life said before is not heeded any more.
    let late = rig.heartbeat(A, Beat { hold: Some(place(TERM, GRACE)), ..Beat::master(TERM) });
    let (id, request) = (RequestId(9_999), Request::Heartbeat(late));
    let out = rig.give(Input::Request { from: A, boot: old, link: LINK, id, request });
    assert!(beat_answers(&out).iter().all(|it| it.groups[0].renewal == Renewal::None));
}

#[test]
fn a_resignation_or_another_election_ends_it() {
    for ends in [
        Beat::idle().taking_back(crate::said::resignation(TERM, None)),
        Beat { elected: Some(Elected { term: Term(TERM + 1), node: A }), ..Beat::idle() },
    ] {
        let mut rig = witness();
        rig.beat(A, Beat { hold: Some(place(TERM, GRACE)), ..Beat::master(TERM) });
        let out = rig.beat(A, ends);
        assert_eq!(beat_answer(&out).hold, None);
    }
}

#[test]
fn a_master_that_is_over_gets_no_place() {
    let mut rig = witness();
    rig.beat(B, Beat::master(TERM + 1));
    let out = rig.beat(A, Beat { hold: Some(place(TERM, GRACE)), ..Beat::master(TERM) });
    assert_eq!(beat_answer(&out).hold, None);
}

#[test]
fn a_voter_that_restarted_meanwhile_hears_of_it_from_the_others() {
    // Given a witness that restarts while a place is kept,
    let mut rig = witness();
    rig.restart();
    // when lb-b says that it keeps it, then it does as well, for as long as is left.
    let out = rig.beat(B, Beat { hold: Some(place(TERM, H * 5)), ..Beat::idle() });
    assert_eq!(beat_answer(&out).hold, Some(place(TERM, H * 5)));
    // Nobody prolongs it so.
    rig.pass(H * 3);
    let out = rig.beat(B, Beat { hold: Some(place(TERM, H * 5)), ..Beat::idle() });
    assert_eq!(beat_answer(&out).hold, Some(place(TERM, H * 2)));
    rig.pass(H * 2);
    let out = rig.beat(B, Beat { hold: Some(place(TERM, H * 5)), ..Beat::idle() });
    assert_eq!(beat_answer(&out).hold, None);
}

#[test]
fn the_status_says_for_whom_the_group_is_kept() {
    let mut rig = keeping();
    for _ in 0..4 {
        rig.pass(H);
        rig.beat(W, Beat::idle());
    }
    rig.pass(TICK);
    assert_eq!(rig.group().held, Some((A, GRACE - H * 4 - TICK)));
    assert_eq!(rig.group().master, None);
    // A restart that was announced is no loss of redundancy.
    assert!(!rig.alarms().contains(&AlarmName::RedundancyLost));
}

// --- the whole cluster ---------------------------------------------------------------------------

#[test]
fn a_restart_of_the_master_moves_nothing_and_calls_nothing() {
    for away in [millis(0), millis(50), millis(500), H * 4, H * 14] {
        let mut net = settled();
        // When the master's daemon stops and is back within restart_grace,
        net.give(A, Input::Stop);
        net.run(millis(10));
        assert_eq!(net.stopped, [A], "one round trip is enough");
        net.run(away);
        net.start(A);
        let back = net.now;
        net.run(H * 20);
        // then it leads again as soon as it is heard, and nothing has moved.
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
fn one_that_does_not_come_back_is_replaced_when_its_time_is_over() {
    let mut net = settled();
    net.give(A, Input::Stop);
    net.run(millis(10));
    let left = net.now;
    net.run(GRACE);
    assert_eq!(net.masters(), []);
    net.run(LEASE + H * 2);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!((node, net.holder()), (B, Some(B)));
    let waited = elected_at.since(left);
    assert!(waited <= GRACE + LEASE + SKEW_B + millis(50), "{waited:?}");
    // Who comes back too late is a backup.
    net.start(A);
    net.run(H * 20);
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
}

#[test]
fn a_second_stop_does_not_prolong_it() {
    let mut net = settled();
    net.give(A, Input::Stop);
    net.run(H * 10);
    // Its next life is stopped before it was heard: it leads nothing, and has nothing to keep.
    net.start(A);
    net.give(A, Input::Stop);
    assert_eq!(net.stopped, [A, A]);
    net.run(H * 4);
    assert_eq!(net.masters(), []);
    net.run(LEASE + H * 3);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn restarted_again_and_again_nothing_moves() {
    let mut net = settled();
    for _ in 0..10 {
        net.give(A, Input::Stop);
        net.run(millis(200));
        net.start(A);
        net.run(millis(300));
        assert_eq!(net.masters(), [A]);
    }
    assert_eq!(net.moves, []);
}

#[test]
fn a_voter_that_restarts_meanwhile_changes_nothing() {
    for other in [B, W] {
        let mut net = settled();
        net.give(A, Input::Stop);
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
fn with_the_witness_gone_it_needs_its_own_vote_after_one_lease() {
    let mut net = settled();
    net.kill(W);
    net.run(H * 5);
    net.forget();
    net.give(A, Input::Stop);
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
fn a_configuration_that_all_have_comes_with_the_restart() {
    for restarts in [false, true] {
        // Given that the others were changed before, by a reload or a restart, and the master last,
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
        net.give(A, Input::Stop);
        net.run(millis(100));
        net.reconfigure(A, new);
        net.start(A);
        net.run(H * 10);
        // then it leads with the new one, and nothing has moved.
        assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]), "{restarts}");
        assert_eq!(net.whole(W).reference.map(|it| it.digest), Some(new));
    }
}

#[test]
fn one_that_comes_back_with_a_configuration_of_its_own_gives_its_place_up() {
    let mut net = settled();
    net.give(A, Input::Stop);
    net.run(millis(100));
    net.reconfigure(A, Digest([9; 32]));
    net.start(A);
    net.run(H * 10);
    assert_eq!((net.masters(), net.standing(A)), (vec![B], Standing::Quarantined));
    assert_eq!(net.moves, [B]);
}

#[test]
fn an_address_that_moved_meanwhile_is_claimed_when_two_reads_agree() {
    let mut net = settled();
    net.give(A, Input::Stop);
    net.run(millis(100));
    net.held = held_by("assoc-of-a-thief", B);
    net.start(A);
    net.run(H);
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
    net.run(H * 3);
    assert_eq!((net.moves.clone(), net.holder()), (vec![A], Some(A)));
}

#[test]
fn an_operator_takes_the_group_meanwhile_only_by_force() {
    for (asked, to) in [(B, None), (B, Some(B)), (W, None), (W, Some(B))] {
        let mut net = settled();
        net.give(A, Input::Stop);
        net.run(H * 4);
        let ask = |force| {
            let switchover = Switchover { group: WEB, to, force };
            Input::Switchover { id: OperatorId(1), switchover }
        };
        net.give(asked, ask(false));
        assert_eq!(net.told, [Err(Refusal::Held(A))]);
        net.run(H);
        assert_eq!(net.masters(), []);
        net.give(asked, ask(true));
        net.run(H);
        assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]), "{asked:?} {to:?}");
        assert_eq!(net.told[1..], [Ok(Done::Leads(B))]);
        // Who comes back finds another.
        net.start(A);
        net.run(H * 20);
        assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
    }
}

#[test]
fn a_place_that_is_kept_overrides_no_promise_to_another() {
    let mut rig = free_witness();
    // Given a voter that restarted or missed the master's last heartbeats, and voted for lb-b,
    let request = rig.vote_request(B, 6);
    let out = rig.request(B, Request::Vote(request));
    assert_eq!(votes(&out), [Vote::Granted]);
    // when it hears that others keep lb-a's place, and lb-a comes back,
    let hold = RestartReservation { node: A, term: Term(TERM), left: Duration::from_secs(30) };
    rig.hear(B, Beat { hold: Some(hold), ..Beat::idle() });
    rig.lives[A.index()] = 2;
    let mut out = rig.ask(A, 9);
    out.extend(rig.pass(H));
    // then lb-b's promise stands.
    assert!(!votes(&out).contains(&Vote::Granted), "{:?}", votes(&out));
}

#[test]
fn a_master_whose_move_outlasts_the_stop_resigns() {
    let config = with(holds(A), |config| {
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
    let mut out = rig.give(Input::Stop);
    while !stopped(&out) {
        out.extend(rig.pass(H / 2));
        beat_all(&mut rig);
    }
    assert_eq!(refusals(&out), ["a VIP is still being moved"]);
    assert_eq!(rig.role(), RoleName::Holding);
}
