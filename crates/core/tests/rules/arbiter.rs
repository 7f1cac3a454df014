//! Two balancers without a third machine: the third vote is a record in a storage
//! (rule: tiebreaker).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::storage::*;

/// A request to the storage and back.
const ROUND_TRIP: Duration = Duration::from_millis(40);

pub(crate) fn arbiter(net: &Net, id: NodeId) -> ArbiterStatus {
    net.status(id).unwrap().arbiter.unwrap()
}

fn message(net: &Net, id: NodeId, alarm: AlarmName) -> String {
    let alarms = net.whole(id).alarms;
    let found = alarms.into_iter().find(|(name, _, _)| *name == alarm);
    found.map_or_else(String::new, |(_, _, message)| message.to_string())
}

/// How long a group is without master, with the silence or the crash of `lb-a` at any phase of the
/// heartbeats: the longest.
fn longest_gap(settled: impl Fn() -> Net, fail: impl Fn(&mut Net)) -> Duration {
    let gap = |phase: u64| {
        let mut net = settled();
        net.run(millis(phase * 10));
        net.forget();
        let failed = net.now;
        fail(&mut net);
        net.run(H * 10);
        let (node, at) = net.elected_at().expect("a successor");
        assert_eq!(node, B);
        assert_eq!(net.moves, [B]);
        at.since(failed)
    };
    (0..110).map(gap).max().unwrap()
}

#[test]
fn while_both_hear_each_other_the_record_is_not_touched() {
    let mut net = Net::settled_pair();
    net.run(Duration::from_secs(3_600));
    assert_eq!(net.storage.requests, [], "not one request in an hour");
    assert_eq!(arbiter(&net, A).counts, Duration::ZERO);
    assert!(net.alarms(A).is_empty() && net.alarms(B).is_empty());
}

#[test]
fn the_master_takes_the_record_when_its_peer_missed_one_and_a_half_intervals() {
    // Given a pair, when the backup falls silent,
    let mut net = Net::settled_pair();
    net.vanish(B);
    net.run(H * 60);
    // then the record is taken 1.5 H after the last heartbeat that was answered, and renewed every
    // third of its lease,
    let takes = net.storage.takes();
    let gaps = takes.windows(2).map(|pair| pair[1].0.since(pair[0].0));
    assert!(takes.len() > 30 && takes.iter().all(|take| take.1 == A), "{takes:?}");
    assert!(gaps.clone().all(|gap| gap == RECORD_LEASE / 3), "{:?}", gaps.collect::<Vec<_>>());
    // the mastership does not end for an instant, and what the record says is plain.
    assert_eq!(net.role_changes(), []);
    assert_eq!(net.moves, []);
    assert_eq!(net.storage.holder().as_deref(), Some("lb-a"));
    assert!(arbiter(&net, A).reason.contains("this node holds"), "{:?}", arbiter(&net, A));
    let alarm = message(&net, A, AlarmName::RedundancyLost);
    assert!(alarm.contains("lb-b"), "{alarm}");
}

#[test]
fn it_is_given_back_when_the_peer_has_answered_for_a_whole_lease() {
    let mut net = Net::settled_pair();
    net.vanish(B);
    net.run(H * 20);
    net.forget();
    // Given a master that counts on the record, when its peer is heard again,
    net.heal();
    let healed = net.now;
    while arbiter(&net, A).counts > Duration::ZERO {
        assert_eq!(net.storage.holder().as_deref(), Some("lb-a"), "counted, and free already");
        net.run(millis(5));
    }
    // then it counts on it for another lease, and stops before it writes `free`.
    assert!(net.now.since(healed) >= LEASE, "{:?}", net.now.since(healed));
    assert_eq!(net.storage.holder().as_deref(), Some("lb-a"));
    net.run(ROUND_TRIP + millis(5));
    assert_eq!(net.storage.holder(), None);
    net.run(H * 5);
    // From then on nobody touches it; nothing moved.
    net.storage.requests.clear();
    net.run(H * 600);
    assert_eq!(net.storage.requests, []);
    assert_eq!((net.role_changes(), net.moves.len()), (Vec::new(), 0));
}

#[test]
fn the_backup_restarts_and_nothing_moves() {
    for phase in 0..10 {
        let mut net = Net::settled_pair();
        net.run(millis(phase * 100));
        net.forget();
        // When the backup's process is killed and starts again, at once or a while later,
        net.kill(B);
        net.run(H * (phase as u32 % 5));
        net.start(B);
        net.run(H * 60);
        // then the master leads on in its term.
        let of_a = net.role_changes().into_iter().filter(|change| change.0 == A);
        assert_eq!(of_a.count(), 0);
        assert_eq!((net.masters(), net.moves.len()), (vec![A], 0));
        assert_eq!(net.storage.holder(), None);
    }
}

#[test]
fn cut_from_each_other_exactly_one_acts_and_that_is_the_master() {
    for phase in 0..10 {
        let mut net = Net::settled_pair();
        net.run(millis(phase * 100));
        net.forget();
        net.cut(A, B);
        net.run(H * 120);
        assert_eq!(net.role_changes(), [], "nobody even stands");
        assert_eq!((net.masters(), net.moves.len()), (vec![A], 0));
        let reason = arbiter(&net, B).reason;
        assert!(reason.starts_with("lb-a holds"), "{reason}");
        net.heal();
        net.run(H * 60);
        assert_eq!((net.role_changes(), net.moves.len()), (Vec::new(), 0));
    }
}

#[test]
fn a_silent_master_is_replaced_hardly_later_than_with_a_witness() {
    let vanish = |net: &mut Net| {
        net.vanish(A);
        net.storage.unreachable.insert(A);
    };
    let witness = longest_gap(Net::settled, vanish);
    let arbiter = longest_gap(Net::settled_pair, vanish);
    assert!(arbiter <= witness + millis(20) + ROUND_TRIP * 2, "{arbiter:?}, not {witness:?}");
}

#[test]
fn so_is_one_that_crashed() {
    let kill = |net: &mut Net| net.kill(A);
    let witness = longest_gap(Net::settled, kill);
    let arbiter = longest_gap(Net::settled_pair, kill);
    assert!(arbiter <= witness + millis(20) + ROUND_TRIP * 2, "{arbiter:?}, not {witness:?}");
    // Its process may be back at once: its vote is muted, and nobody waits for it.
    let arbiter = longest_gap(Net::settled_pair, |net| {
        net.kill(A);
        net.start(A);
    });
    assert!(arbiter <= witness + millis(40) + ROUND_TRIP * 2, "{arbiter:?}, not {witness:?}");
}

#[test]
fn the_version_of_the_free_record_is_known_before_it_is_needed() {
    // Given a pair whose master was replaced, came back, and is a backup now,
    let mut net = Net::settled_pair();
    net.kill(A);
    net.run(H * 5);
    net.start(A);
    net.run(H * 60);
    assert_eq!(net.masters(), [B]);
    net.forget();
    // when the new master crashes as well,
    net.kill(B);
    net.run(H);
    // then the first request is the write that wins.
    let (node, elected) = net.elected_at().expect("a successor");
    assert_eq!(node, A);
    let (asked, _) = net.storage.takes()[0];
    assert!(matches!(net.storage.requests[0].2, ArbiterOperation::Put { .. }));
    assert_eq!(elected.since(asked), ROUND_TRIP);
}

#[test]
fn the_storage_fails_alone_nothing_moves_and_there_is_an_alarm() {
    let mut net = Net::settled_pair();
    net.storage.unreachable.extend([A, B]);
    // Nobody asks it: the preflight finds out.
    for id in [A, B] {
        let problem = Some("s3://web: connection refused; look at the endpoint".into());
        net.give(id, Input::ArbiterChecked { problem, write_time: None });
    }
    net.run(H * 60);
    assert_eq!((net.role_changes(), net.moves.len()), (Vec::new(), 0));
    for id in [A, B] {
        let alarm = message(&net, id, AlarmName::RedundancyLost);
        assert!(alarm.contains("s3://web: conn"), "{alarm}");
        assert!(!net.whole(id).explained.contains(&AlarmName::RedundancyLost));
        assert!(net.status(id).unwrap().quorum, "the other is heard");
        net.give(id, Input::ArbiterChecked { problem: None, write_time: None });
    }
    net.run(H * 2);
    assert!(net.alarms(A).is_empty());
}

#[test]
fn the_storage_fails_and_then_the_master_nobody_can_take_over_until_it_is_back() {
    let mut net = Net::settled_pair();
    net.storage.unreachable.extend([A, B]);
    net.kill(A);
    net.run(H * 60);
    // Nobody leads, and the backup says why in one sentence.
    assert_eq!((net.masters(), net.moves.len()), (vec![], 0));
    let alarm = message(&net, B, AlarmName::NoMajority(WEB));
    assert!(alarm.contains("lb-a") && alarm.contains("connection refused"), "{alarm}");
    assert!(!net.status(B).unwrap().quorum);
    // When the storage is back, it takes over: on probation, since nobody heard it for so long.
    net.storage.unreachable.clear();
    net.run(RECORD_LEASE / 5 + H * 2 + ROUND_TRIP * 2 + millis(100));
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
    net.run(H * 2);
    assert!(!net.alarms(B).contains(&AlarmName::NoMajority(WEB)));
}

#[test]
fn the_storage_fails_and_then_the_backup_the_master_holds_and_regains() {
    let mut net = Net::settled_pair();
    net.storage.unreachable.extend([A, B]);
    net.vanish(B);
    net.run(H * 20);
    assert_eq!(net.status(A).unwrap().role, RoleName::Holding);
    net.storage.unreachable.clear();
    net.run(H * 3);
    assert_eq!((net.masters(), net.moves.len()), (vec![A], 0));
}

#[test]
fn a_record_that_names_another_is_taken_when_it_stayed_unchanged_for_its_lease() {
    // Given balancers cut from each other, of which the master has the record,
    let mut net = Net::settled_pair();
    net.cut(A, B);
    net.run(H * 30);
    net.forget();
    // when its machine dies,
    let last = net.now;
    net.vanish(A);
    net.storage.unreachable.insert(A);
    net.run(RECORD_LEASE * 3);
    // then the backup, which reads every fifth of the lease, waits for the lease and no longer.
    let (node, elected) = net.elected_at().expect("a successor");
    assert_eq!(node, B);
    let waited = elected.since(last);
    assert!(waited >= RECORD_LEASE * 2 / 3, "{waited:?}");
    assert!(waited <= RECORD_LEASE * 6 / 5 + ROUND_TRIP * 2, "{waited:?}");
}

#[test]
fn a_master_whose_peer_is_gone_restarts_and_takes_its_own_record_over() {
    let mut net = Net::settled_pair();
    net.vanish(B);
    net.storage.unreachable.insert(B);
    net.run(H * 20);
    net.forget();
    net.kill(A);
    net.start(A);
    let started = net.now;
    net.run(LEASE * 4);
    let (node, elected) = net.elected_at().expect("a master");
    assert_eq!(node, A);
    // One mute and one skew, as after any restart of all.
    assert!(elected.since(started) <= LEASE + H * 2, "{:?}", elected.since(started));
}

#[test]
fn both_restart_the_holder_leads_again_and_nothing_moves() {
    let mut net = Net::settled_pair();
    for id in [A, B] {
        net.kill(id);
    }
    for id in [A, B] {
        net.start(id);
    }
    net.run(H * 60);
    assert_eq!((net.masters(), net.moves.len()), (vec![A], 0));
    assert_eq!(net.storage.holder(), None);
}

#[test]
fn a_handover_needs_no_record() {
    let mut net = Net::settled_pair();
    let switchover = Switchover { group: WEB, to: Some(B), force: false };
    net.give(A, Input::Switchover { id: OperatorId(1), switchover });
    net.run(H * 5);
    assert_eq!(net.told, [Ok(Done::Leads(B))]);
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
    assert_eq!(net.storage.requests, []);
}

#[test]
fn a_successor_that_is_muted_has_the_arbiters_vote_instead_of_its_own() {
    // Given a backup that restarted just now,
    let mut net = Net::settled_pair();
    net.kill(B);
    net.start(B);
    let started = net.now;
    net.run(H * 3 / 2);
    net.forget();
    // when the master hands over to it,
    let switchover = Switchover { group: WEB, to: Some(B), force: false };
    net.give(A, Input::Switchover { id: OperatorId(1), switchover });
    net.run(H / 2);
    // then it leads while it is still muted: the old master votes for it, and the arbiter.
    assert!(net.now.since(started) < LEASE);
    assert_eq!((net.masters(), net.told.clone()), (vec![B], vec![Ok(Done::Leads(B))]));
    // What it counts on is not given back before that is over.
    assert!(arbiter(&net, B).counts > Duration::ZERO);
    assert_eq!(net.storage.holder().as_deref(), Some("lb-b"));
    net.run(H * 60);
    assert_eq!((net.masters(), net.storage.holder()), (vec![B], None));
}

#[test]
fn a_master_that_stops_votes_for_its_successor_before_it_ends() {
    for phase in 0..10 {
        let mut net = Net::settled_pair();
        net.run(millis(phase * 100));
        net.forget();
        let stopped = net.now;
        net.give(A, Input::Stop);
        net.run(H * 3);
        let (node, elected) = net.elected_at().expect("a successor");
        assert_eq!((node, net.stopped.clone()), (B, vec![A]));
        assert!(elected.since(stopped) < millis(50), "{:?}", elected.since(stopped));
        // From then on the new master is alone, and takes the record.
        net.run(H * 5);
        assert_eq!((net.masters(), net.storage.holder().as_deref()), (vec![B], Some("lb-b")));
    }
}

#[test]
fn a_master_that_stops_alone_gives_the_record_back_first() {
    let mut net = Net::settled_pair();
    net.cut(A, B);
    net.run(H * 20);
    net.forget();
    let stopped = net.now;
    net.give(A, Input::Stop);
    net.run(H);
    assert_eq!(net.stopped, [A]);
    // So the other, though it hears nothing, need not wait for the record's lease.
    net.run(RECORD_LEASE / 5 + H);
    let (node, elected) = net.elected_at().expect("a successor");
    assert_eq!(node, B);
    assert!(elected.since(stopped) < RECORD_LEASE / 5 + H, "{:?}", elected.since(stopped));
}

#[test]
fn a_lost_answer_is_looked_up() {
    let mut net = Net::settled_pair();
    // When the answer to the write that takes the record is lost, though it took effect,
    net.storage.answers_lost = 1;
    net.vanish(B);
    net.run(H * 20);
    // then it is read, found to be this node's, and the lease never ends.
    let mut of_a = net.storage.requests.iter().filter(|(_, node, _)| *node == A);
    assert!(matches!(of_a.nth(1).unwrap().2, ArbiterOperation::Read));
    assert_eq!((net.role_changes(), net.masters()), (Vec::new(), vec![A]));
}

#[test]
fn the_vote_counts_from_when_it_was_asked_for_not_from_the_answer() {
    let mut net = Net::settled_pair();
    net.vanish(B);
    while arbiter(&net, A).counts.is_zero() {
        net.run(millis(1));
    }
    let (asked, _) = net.storage.takes()[0];
    let counted = asked + own_lease(RECORD_LEASE);
    assert!(net.now.since(asked) >= ROUND_TRIP);
    assert_eq!(arbiter(&net, A).counts, counted.left(net.now));
}

#[test]
fn a_repair_waits_for_a_write_made_after_it_was_decided() {
    // Given a master alone with the record, when somebody takes its address away,
    let mut net = Net::settled_pair();
    net.vanish(B);
    net.run(H * 60);
    net.forget();
    let holder = Holder::Outside("i-outside".into());
    net.held = Some(Association { id: AssociationId("assoc-theirs".into()), holder });
    net.give(A, Input::OwnershipHint { group: WEB });
    while net.moves.is_empty() {
        net.run(millis(1));
    }
    // then the call that brings it back was ordered when a write of after the read had succeeded,
    let calls = net.journal.iter().filter_map(|(at, _, event)| {
        let changes = matches!(event.kind, EventKind::CallStarted { address: Some(_), .. });
        changes.then_some(*at)
    });
    let called = calls.min().expect("a call");
    let confirmed = net.storage.takes().into_iter().map(|(at, _)| at + ROUND_TRIP);
    assert!(confirmed.clone().any(|at| at == called), "{called:?}, {:?}", confirmed.max());
    // and nobody waited for the next renewal.
    assert!(called.since(net.storage.requests[0].0) <= ROUND_TRIP);
}

#[test]
fn what_the_record_says_of_the_reference_is_heard_like_a_voters_word() {
    // Given a pair whose backup is gone while the master, alone, loads another configuration,
    let mut net = Net::settled_pair();
    net.kill(B);
    net.run(H * 20);
    net.reload(A, Digest([8; 32]));
    net.run(H * 2);
    // when the master dies and the backup starts with the old one,
    net.kill(A);
    net.start(B);
    net.run(H * 30);
    // then it knows from the record that it may not lead, and says so;
    assert_eq!(net.standing(B), Standing::Quarantined);
    assert_eq!((net.masters(), net.moves.len()), (vec![], 0));
    // an operator may let it, at this very node.
    net.give(B, Input::Admit { id: OperatorId(1), node: B });
    net.run(H * 5);
    assert_eq!(net.told, [Ok(Done::Admitted(B))]);
    assert_eq!((net.masters(), net.moves.clone()), (vec![B], vec![B]));
}

#[test]
fn each_group_has_a_record_of_its_own_so_that_each_master_stays() {
    // Given two groups that the two balancers lead, one each,
    let both = |me| {
        with(pair(me), |config| {
            let mut second = config.groups[0].clone();
            second.name = "api".into();
            second.priorities.reverse();
            second.addresses.clear();
            config.groups.push(second);
        })
    };
    let mut net = Net::new([both(A), both(B)]);
    net.run(H * 30);
    // when they are cut from each other,
    net.forget();
    net.cut(A, B);
    net.run(H * 60);
    // then each goes on leading its own.
    assert_eq!(net.role_changes(), []);
    assert_eq!(net.storage.holder_of(WEB).as_deref(), Some("lb-a"));
    assert_eq!(net.storage.holder_of(GroupId(1)).as_deref(), Some("lb-b"));
}

#[test]
fn a_reload_brings_no_arbiter_and_takes_none_away() {
    let without = with(pair(A), |config| config.arbiter = None);
    let refusals = reload_refusals(&pair(A), &without);
    assert!(refusals[0].starts_with("[arbiter]: "), "{refusals:?}");
    let longer = ArbiterConfig { lease: RECORD_LEASE * 2 };
    let longer = with(pair(A), |config| config.arbiter = Some(longer));
    assert_eq!(reload_refusals(&pair(A), &longer), Vec::<String>::new());
}

#[test]
fn after_a_lost_disk_the_record_tells_the_terms_whoever_else_is_heard() {
    // Given a master that was elected with the arbiter's vote, in a term that the record has,
    let mut net = Net::settled_pair();
    net.kill(A);
    net.run(H * 20);
    let known = net.term(B).unwrap();
    // when both machines are replaced, or one while the other is gone,
    for replaced in [vec![A, B], vec![A]] {
        for id in [A, B] {
            net.kill(id);
            net.lose_disk(id);
        }
        net.forget();
        replaced.iter().for_each(|id| net.start(*id));
        net.run(H * 30);
        // then a new master is elected in a higher term.
        let [master] = net.masters()[..] else { panic!("one master") };
        assert!(net.term(master).unwrap() > known, "{:?}, after {known:?}", net.term(master));
    }
}

#[test]
fn a_new_pair_without_its_storage_says_that_it_waits_for_it() {
    let mut net = Net::new([pair(A), pair(B)]);
    net.storage.unreachable.extend([A, B]);
    net.run(H * 60);
    assert_eq!(net.masters(), []);
    let reason = net.whole(A).standing_reason.unwrap_or_default();
    assert!(reason.contains("cannot be used") && !reason.contains("delete"), "{reason}");
    // It is elected as soon as that answers.
    net.storage.unreachable.clear();
    net.run(H * 60);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn a_record_is_watched_for_the_lease_that_it_names() {
    let lease = |id, seconds| {
        with(pair(id), |config| {
            config.arbiter = Some(ArbiterConfig { lease: Duration::from_secs(seconds) });
        })
    };
    // Given a change of `arbiter.lease` that only the master has been told,
    let mut net = Net::new([lease(A, 20), lease(B, 5)]);
    net.run(Duration::from_secs(30));
    assert_eq!(net.masters(), [A]);
    net.cut(A, B);
    net.run(Duration::from_secs(12));
    assert_eq!(net.storage.holder().as_deref(), Some("lb-a"));
    // when the master loses the storage as well, then `run` finds one master at most.
    net.storage.unreachable.insert(A);
    net.run(Duration::from_secs(60));
    assert_eq!(net.masters(), [B]);
}

#[test]
fn a_master_that_speaks_and_hears_nothing_is_replaced() {
    let brief = |me| with(pair(me), |config| config.restart_grace = LEASE);
    let mut net = Net::new([brief(A), brief(B)]);
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    // Given a master to which nothing comes through any more, the storage's answers neither,
    net.cut_one_way(B, A);
    net.storage.unreachable.insert(A);
    // then the other, which hears it all the time, gets the arbiter's vote.
    net.run(H * 60);
    assert_eq!(net.masters(), [B]);
}
