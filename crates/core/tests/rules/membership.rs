//! Changing the voters of a running cluster (rule: joint quorum).

use std::sync::Arc;

use vipward_core::*;

use crate::fixture::*;
use crate::reading::*;
use crate::scenes::*;

/// The node that comes: an id after all others, whatever its name.
const D: NodeId = NodeId(3);

fn node(name: &str, at: &str, witness: bool) -> NodeConfig {
    NodeConfig { name: name.into(), at: at.into(), witness, links: 1, gone: false }
}

/// `lb-0`, a third balancer, is added.
fn added(config: Config) -> Config {
    with(config, |config| {
        config.nodes.push(node("lb-0", "lb-0:7400", false));
        config.groups[0].priorities.push(Some(priority(50)));
    })
}

/// The witness is replaced by one at other links.
fn replaced(config: Config) -> Config {
    with(config, |config| {
        config.nodes[2].gone = true;
        config.nodes.push(node("witness", "elsewhere:7400", true));
        config.groups[0].priorities.push(None);
    })
}

fn removed(config: Config, gone: NodeId) -> Config {
    with(config, |config| {
        config.nodes[gone.index()].gone = true;
        config.groups[0].priorities[gone.index()] = None;
    })
}

/// The file is edited and the daemon told.
fn reload(rig: &mut Rig, config: Config) -> Vec<Output> {
    assert_eq!(rig.node.reload_refusals(&config), Vec::<String>::new());
    rig.lives.resize(config.nodes.len(), 1);
    rig.config = Arc::new(config);
    let config = Arc::clone(&rig.config);
    rig.give(Input::Reload(config))
}

/// The lists that came into force.
fn changes(out: &[Output]) -> Vec<Membership> {
    let changes = out.iter().filter_map(|output| {
        if let Output::Event(Event { kind: EventKind::VotersChanged { membership }, .. }) = output {
            return Some(membership.clone());
        }
        None
    });
    changes.collect()
}

/// Every voter of the list says that it has it.
fn all_report(rig: &mut Rig) {
    let membership = Membership::settled(rig.config.voters());
    let peers: Vec<NodeId> = rig.config.peers().collect();
    rig.lists = peers.iter().map(|peer| (*peer, membership.clone())).collect();
    rig.answering = peers;
}

#[test]
fn a_restarting_master_needs_a_reservation_by_a_quorum_of_the_new_voters() {
    let mut rig = master_of(with(config(A), |config| config.on_stop = OnStop::Hold));
    rig.answering.clear();
    let beat = last_beat(&rig.give(Input::Stop)).unwrap();
    rig.hold = beat.groups[0].hold;
    let input = rig.renewing(W, &beat);
    assert!(!stopped(&rig.give(input)), "lb-b has one interval to respond");
    let config = added((*rig.config).clone());
    let mut out = reload(&mut rig, config);
    out.extend(rig.pass(H));
    assert!(!stopped(&out), "two of four voters are not a quorum");
}

#[test]
fn one_voter_is_added_removed_or_replaced_at_a_time() {
    let rig = master();
    let one = [added(config(A)), replaced(config(A)), removed(config(A), B)];
    for config in one {
        assert_eq!(rig.node.reload_refusals(&config), Vec::<String>::new());
    }
    let renamed = with(removed(config(A), B), |config| {
        config.nodes.push(node("lb-z", "lb-b:7400", false));
    });
    assert_eq!(rig.node.reload_refusals(&renamed), Vec::<String>::new(), "a rename replaces one");
    let two = with(added(replaced(config(A))), |config| config.nodes.swap(3, 4));
    let [refusal] = &rig.node.reload_refusals(&two)[..] else { panic!("one refusal") };
    assert!(refusal.contains("lb-0 is added, witness has different links"), "{refusal}");
    let both = removed(removed(config(A), B), W);
    let [refusal] = &rig.node.reload_refusals(&both)[..] else { panic!("one refusal") };
    assert!(refusal.contains("lb-b is removed, witness is removed"), "{refusal}");
}

#[test]
fn a_list_comes_into_force_when_it_is_on_disk() {
    let mut rig = master();
    rig.writes = false;
    let out = reload(&mut rig, added(config(A)));
    assert_eq!(changes(&out), []);
    let Some(Output::Persist(ordered)) =
        out.iter().find(|output| matches!(output, Output::Persist(_)))
    else {
        panic!("the list is to be written")
    };
    let membership = ordered.membership.clone().unwrap();
    assert_eq!(membership.voters, added(config(A)).voters());
    assert_eq!(membership.former, [config(A).voters()]);
    let out = rig.give(Input::Persisted(ordered.clone()));
    assert_eq!(changes(&out), [membership]);
}

#[test]
fn from_then_on_a_majority_of_both_lists_is_needed() {
    // Two of three are enough,
    let mut rig = master();
    rig.answering = vec![B];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Master);
    // but two of four are not: so nobody is added while one is silent.
    let [refusal] = &rig.node.reload_refusals(&added(config(A)))[..] else { panic!("one") };
    assert!(refusal.contains("witness"), "{refusal}");
    rig.answering = vec![B, W];
    rig.pass(H * 2);
    reload(&mut rig, added(config(A)));
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Master);
    rig.answering = vec![B];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Holding);
    // A majority of the new list alone is none either: of the old one only this node is left.
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    rig.answering = vec![D];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Holding);
}

#[test]
fn until_every_voter_of_the_new_list_reports_it() {
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    all_report(&mut rig);
    // One still has the old list: it said so before it was reloaded, or never.
    rig.lists.insert(B, Membership::settled(config(A).voters()));
    let out = rig.pass(H * 3);
    assert_eq!(changes(&out), []);
    all_report(&mut rig);
    let out = rig.pass(H * 3);
    assert_eq!(changes(&out), [Membership::settled(replaced(config(A)).voters())]);
    assert_eq!(rig.role(), RoleName::Master);
    // Now the new majority is enough.
    rig.answering = vec![D];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn what_was_reported_before_the_change_does_not_end_it() {
    let mut rig = master();
    all_report(&mut rig);
    // All had the list once; since then it was changed and changed back elsewhere.
    rig.lists.values_mut().for_each(|it| *it = Membership::settled(replaced(config(A)).voters()));
    rig.pass(H * 2);
    rig.answering.clear();
    rig.pass(millis(10));
    let out = reload(&mut rig, replaced(config(A)));
    assert_eq!(changes(&out).len(), 1, "{:?}", changes(&out));
    assert!(!changes(&out)[0].is_settled());
}

#[test]
fn one_that_saw_all_reports_is_enough_if_it_is_in_both_lists() {
    let over = Membership::settled(added(config(A)).voters());
    let still = Membership { former: vec![config(A).voters()], ..over.clone() };
    for (from, ends) in [(B, true), (D, false)] {
        let mut rig = master();
        reload(&mut rig, added(config(A)));
        rig.lists = [(B, still.clone()), (from, over.clone())].into();
        rig.answering = vec![B, from];
        let out = rig.pass(H * 3);
        // The one that comes may have seen the end of another such change, long ago.
        assert_eq!(changes(&out).len(), usize::from(ends), "{from:?}");
    }
}

#[test]
fn one_that_lost_its_disk_has_seen_no_end() {
    // Given a change, when a voter that lost its disk tells what is in its file,
    let mut rig = master();
    reload(&mut rig, added(config(A)));
    rig.lists = [(B, Membership::settled(added(config(A)).voters()))].into();
    rig.answering = vec![B];
    rig.agreed = false;
    // then the change goes on: another majority may still count by the list of before.
    assert_eq!(changes(&rig.pass(H * 3)), []);
}

#[test]
fn a_change_that_does_not_end_keeps_no_other_from_being_made() {
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    rig.pass(H * 6);
    assert!(rig.alarms().contains(&AlarmName::VotersChanging));
    // The old witness comes back to its place, and the one that never came is gone.
    let back = with(replaced(config(A)), |config| {
        config.nodes[2].gone = false;
        config.nodes[3].gone = true;
    });
    let out = reload(&mut rig, back.clone());
    let both = [config(A).voters(), replaced(config(A)).voters()];
    assert_eq!(changes(&out)[0].lists().cloned().collect::<Vec<_>>(), both);
    // And a third list counts beside those two, until every voter of it has reported it.
    let further = with(back, |config| {
        config.nodes.push(node("lb-0", "lb-0:7400", false));
        config.groups[0].priorities =
            vec![Some(priority(200)), Some(priority(100)), None, None, Some(priority(50))];
    });
    let out = reload(&mut rig, further.clone());
    assert_eq!(changes(&out)[0].former, both);
    all_report(&mut rig);
    let out = rig.pass(H * 3);
    assert_eq!(changes(&out), [Membership::settled(further.voters())]);
    assert!(!rig.alarms().contains(&AlarmName::VotersChanging));
}

#[test]
fn one_that_went_back_has_not_reported_the_new_list() {
    // Given a change that one voter has taken back, though it still counts by the new list as well,
    let (old, new) = (config(A).voters(), replaced(config(A)).voters());
    let back = Membership { voters: old.clone(), former: vec![new.clone()] };
    let on =
        Membership { voters: added(replaced(config(A))).voters(), former: vec![new.clone(), old] };
    for (of_b, ends) in [(back, false), (on, true)] {
        let mut rig = master();
        reload(&mut rig, replaced(config(A)));
        all_report(&mut rig);
        rig.lists.values_mut().for_each(|it| it.former = vec![config(A).voters()]);
        rig.lists.insert(B, of_b.clone());
        // then the change ends for nobody, or each would drop the other's list.
        let out = rig.pass(LEASE * 3);
        assert_eq!(changes(&out) == [Membership::settled(new.clone())], ends, "{of_b:?}");
    }
}

#[test]
fn a_former_list_counts_while_most_of_it_may_know_of_no_other() {
    // Given a list of which two voters were replaced before the others were told,
    let three = |names: [&str; 3]| -> Voters {
        names.map(|name| (name.to_owned(), name.to_owned())).into_iter().collect()
    };
    let old = three(["lb-a", "lb-b", "w"]);
    let step = old.clone();
    let once = Membership::settled(step).change_to(&three(["lb-a", "lb-b", "w2"])).unwrap();
    let mut rig = master();
    let twice = with(replaced(config(A)), |config| {
        config.nodes[1].gone = true;
        config.nodes.push(node("lb-b", "elsewhere:7401", false));
        config.groups[0].priorities.push(Some(priority(100)));
    });
    assert_eq!(once.former, [old]);
    rig.lives.resize(5, 1);
    rig.disk.as_mut().unwrap().membership =
        Some(Membership { voters: replaced(config(A)).voters(), former: vec![config(A).voters()] });
    rig.config = Arc::new(twice);
    rig.restart();
    // when every voter of the newest list has reported it,
    all_report(&mut rig);
    let out = rig.pass(LEASE * 4);
    // then the first one counts on: its lb-b and witness may live, and elect one of them.
    assert!(
        changes(&out).iter().all(|it| it.former.contains(&config(A).voters())),
        "{:?}",
        changes(&out)
    );
    assert_ne!(rig.role(), RoleName::Master);
}

#[test]
fn no_vote_for_a_node_that_is_not_in_every_list() {
    let mut rig = free_witness();
    reload(&mut rig, added(config(W)));
    let denial = rig.refused(D, 9);
    assert_eq!(denial.reason, DenialReason::NotAMember);
    assert!(!denial.left.is_zero(), "it is to ask again when the change is over");
    // Nor is its mastership renewed, should others know more.
    let out = rig.beat(D, Beat::master(10));
    assert_eq!(beat_answers(&out)[0].groups[0].renewal, Renewal::None);
    all_report(&mut rig);
    rig.pass(H * 2);
    let out = rig.beat(D, Beat::master(10));
    assert_ne!(beat_answers(&out)[0].groups[0].renewal, Renewal::None);
}

#[test]
fn nothing_is_heard_of_a_node_that_is_gone() {
    let mut rig = free_witness();
    reload(&mut rig, removed(config(W), B));
    assert_eq!(rig.ask(B, 9), []);
    assert_eq!(rig.hear(B, Beat::master(9)), []);
    assert_eq!(rig.node.status(rig.now).peers.len(), 1);
}

#[test]
fn a_master_is_not_taken_out_before_it_has_handed_over() {
    let mut rig = backup();
    let [refusal] = &rig.node.reload_refusals(&removed(config(B), A))[..] else {
        panic!("one refusal")
    };
    assert!(refusal.contains("vipward switchover web"), "{refusal}");
    // The simulation's operator recognizes this refusal by its advice.
    assert!(refusal.contains("stop its daemon"), "{refusal}");
    // One that is silent leads no more.
    rig.pass(LEASE * 2);
    assert_eq!(rig.node.reload_refusals(&removed(config(B), A)), Vec::<String>::new());
}

#[test]
fn a_restart_with_another_list_is_a_reload() {
    let disk = PersistentState {
        membership: Some(Membership::settled(config(A).voters())),
        ..PersistentState::default()
    };
    let mut rig = Rig::start(replaced(config(A)), 1, Some(disk), at(0));
    let out = rig.give(Input::DeadlineReached);
    let both =
        Membership { voters: replaced(config(A)).voters(), former: vec![config(A).voters()] };
    assert_eq!(changes(&out), [both]);
    // And one in the middle of a change goes on with it.
    let disk = rig.disk.clone();
    let mut rig = Rig::start(replaced(config(A)), 2, disk, rig.now);
    all_report(&mut rig);
    let out = rig.pass(H * 2);
    assert_eq!(changes(&out), [Membership::settled(replaced(config(A)).voters())]);
}

#[test]
fn a_restart_with_two_changes_stays_with_the_list_of_before() {
    let disk = PersistentState {
        membership: Some(Membership::settled(config(A).voters())),
        ..PersistentState::default()
    };
    let two = added(replaced(config(A)));
    let mut rig = Rig::start(two, 1, Some(disk), at(0));
    rig.answering = vec![B, W];
    let out = rig.pass(H * 6);
    assert_eq!(changes(&out), []);
    let alarms = rig.node.status(rig.now).alarms;
    let (_, _, sentence) =
        alarms.iter().find(|(name, _, _)| *name == AlarmName::VotersChanging).expect("an alarm");
    assert!(sentence.contains("only one voter"), "{sentence}");
    // The simulation's operator recognizes this refusal by its advice.
    assert!(sentence.contains("empty its state directory"), "{sentence}");
}

#[test]
fn one_that_went_on_to_the_next_change_has_seen_the_end_of_this_one() {
    let now = added(config(A)).voters();
    let next = removed(added(config(A)), W).voters();
    for (of_b, ends) in [
        (Membership { voters: next.clone(), former: vec![now.clone()] }, true),
        // That one may as well have gone back.
        (Membership { voters: config(A).voters(), former: vec![now.clone()] }, false),
    ] {
        let mut rig = master();
        reload(&mut rig, added(config(A)));
        rig.lists.insert(B, of_b.clone());
        rig.answering = vec![B, W];
        let out = rig.pass(H * 3);
        assert_eq!(!changes(&out).is_empty(), ends, "{of_b:?}");
    }
}

#[test]
fn of_several_changes_those_are_over_whose_end_a_voter_of_all_lists_has_seen() {
    let lists = [config(A), replaced(config(A)), added(replaced(config(A)))].map(|it| it.voters());
    let [first, second, third] = lists.clone();
    let settled = Membership::settled(second.clone());
    let still = Membership { former: vec![first.clone()], ..settled.clone() };
    let on = Membership { voters: added(config(A)).voters(), former: vec![second.clone()] };
    // Given two changes that are not over here, when one that votes in all three lists counts by the second, and
    // not by the first any more,
    for (from, told, ends) in
        [(B, &settled, true), (B, &on, true), (B, &still, false), (D, &settled, false)]
    {
        let mut rig = master();
        reload(&mut rig, replaced(config(A)));
        rig.answering = vec![B, D];
        rig.lists = [(B, still.clone()), (D, still.clone())].into();
        rig.pass(H * 2);
        reload(&mut rig, added(replaced(config(A))));
        rig.lists = [(from, told.clone())].into();
        rig.answering = vec![from];
        // then the first is over here, too.
        let left = Membership { voters: third.clone(), former: vec![second.clone()] };
        let wanted = if ends { vec![left] } else { Vec::new() };
        assert_eq!(changes(&rig.pass(H * 3)), wanted, "{from:?} {told:?}");
    }
}

#[test]
fn a_file_waits_until_the_end_of_the_change_before_is_on_disk() {
    // Given a change whose end was seen and cannot be written yet,
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    all_report(&mut rig);
    rig.lists.values_mut().for_each(|it| it.former = vec![config(A).voters()]);
    rig.pass(LEASE / 2);
    rig.writes = false;
    let ordered = rig.pass(LEASE * 2);
    // when the next file leaves no majority of the list before that,
    let next = with(replaced(config(A)), |config| {
        config.nodes[B.index()].gone = true;
        config.nodes.push(node("lb-b", "elsewhere:7401", false));
        config.groups[0].priorities.push(Some(priority(100)));
    });
    // then it is refused: with it nobody would answer who saw the end, should the disk forget it.
    assert_eq!(rig.node.reload_refusals(&next).len(), 1);
    // What was ordered is written at last.
    let durable = persists(&ordered).last().unwrap().clone();
    rig.give(Input::Persisted(durable));
    assert_eq!(rig.node.reload_refusals(&next), Vec::<String>::new());
}

#[test]
fn one_that_missed_changes_takes_over_the_lists_of_a_voter_and_keeps_its_own() {
    let come = NodeId(4);
    let file = removed(replaced(added(config(A))), D);
    let lists = [config(A), added(config(A)), replaced(added(config(A)))].map(|it| it.voters());
    let [first, second, third] = lists;
    // Given a node that did not see the end of one change, and has the file of the next but one,
    let own = Membership { voters: second.clone(), former: vec![first.clone()] };
    for (former, taken) in [
        // when a voter got there from this node's list, then every list of both counts here;
        (vec![third.clone(), second.clone()], Some(vec![third.clone(), second, first])),
        // and none does when it came from elsewhere.
        (vec![third], None),
    ] {
        let of = |former| Membership { voters: file.voters(), former };
        let disk = PersistentState { membership: Some(own.clone()), ..PersistentState::default() };
        let mut rig = Rig::start(file.clone(), 1, Some(disk), at(0));
        rig.lists.insert(come, of(former));
        rig.answering = vec![come];
        let out = rig.pass(H * 3);
        assert_eq!(changes(&out).first(), taken.map(of).as_ref());
    }
}

#[test]
fn a_node_without_a_stored_list_takes_over_that_of_a_voter() {
    let same = Membership::settled(config(A).voters());
    let other = Membership::settled(replaced(config(A)).voters());
    let changing = Membership { former: vec![other.voters.clone()], ..same.clone() };
    for (of_b, taken) in [(&same, Some(&same)), (&changing, Some(&changing)), (&other, None)] {
        let mut rig = Rig::start(config(A), 1, None, at(0));
        rig.lists = [(B, of_b.clone()), (W, same.clone())].into();
        rig.answering = vec![B, W];
        rig.beat(B, Beat::idle());
        let mut out = rig.pass(H * 2);
        let written = rig.disk.as_ref().and_then(|disk| disk.membership.clone());
        assert_eq!(written.as_ref(), taken, "every list that counts at that voter counts here");
        out.extend(rig.pass(LEASE * 3));
        assert_eq!(!requests(&out).is_empty(), taken.is_some(), "{of_b:?}");
    }
}

#[test]
fn a_node_that_others_do_not_have_says_so() {
    let mut rig = Rig::start(config(A), 1, None, at(0));
    rig.give(Input::Refused { peer: B, differs: Mismatch::List });
    let reason = rig.node.status(rig.now).standing_reason.unwrap();
    assert!(reason.contains("lb-b does not list this node"), "{reason}");
    rig.pass(H * 6);
    assert!(rig.alarms().contains(&AlarmName::Unlisted));
    rig.answering = vec![B];
    rig.pass(H * 2);
    assert!(!rig.alarms().contains(&AlarmName::Unlisted));
}

#[test]
fn of_equals_the_smaller_name_wins_whoever_came_last() {
    // lb-0 came last and has the last id.
    let config = with(added(config(B)), |config| {
        config.groups[0].priorities = vec![None, Some(priority(100)), None, Some(priority(100))];
    });
    assert_eq!(config.name_place(D), NameRank(0));
    assert!(config.name_place(D) < config.name_place(B));
}

#[test]
fn what_the_former_list_promised_runs_out_before_it_is_forgotten() {
    // Given a voter that is replaced, when every voter has reported the new list,
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    all_report(&mut rig);
    for list in rig.lists.values_mut() {
        list.former = vec![config(A).voters()]; // None of them has seen the end either.
    }
    let ended = |out: &[Output]| changes(out).iter().any(Membership::is_settled);
    // then both lists count for a lease more: one of the former may have been elected until then.
    assert!(!ended(&rig.pass(LEASE)));
    assert!(ended(&rig.pass(H * 2)));
}

#[test]
fn one_that_refuses_this_node_is_not_probed_without_end() {
    // Given a peer that lives, does not have this node in its list, and closes each connection,
    let mut rig = Rig::new(config(B));
    let mut probes = 0;
    rig.give(Input::Connections { peer: A, open: 1 });
    let mut out = rig.give(Input::Connections { peer: A, open: 0 });
    let until = rig.now + H * 10;
    while rig.now < until {
        // when each probe is answered at once, and the connection closed again,
        let probed = out.iter().filter(|it| **it == Output::Probe { peer: A }).count();
        out.clear();
        if probed > 0 {
            probes += probed;
            let boot = boot(A, 1);
            rig.give(Input::Connections { peer: A, open: 1 });
            rig.give(Input::BootAnswered { peer: A, boot, link: LINK });
            out = rig.give(Input::Connections { peer: A, open: 0 });
        }
        if out.is_empty() {
            rig.now = rig.now.max(rig.node.next_deadline());
            out = rig.give(Input::DeadlineReached);
        }
    }
    // then it is probed at once, and soon no more than once an interval.
    assert!((7..20).contains(&probes), "{probes} probes in ten intervals");
}

/// What is to be written.
fn persists(out: &[Output]) -> impl Iterator<Item = &PersistentState> {
    out.iter().filter_map(|output| {
        let Output::Persist(durable) = output else { return None };
        Some(durable)
    })
}

/// The lists in that.
fn written(out: &[Output]) -> Vec<Option<Membership>> {
    persists(out).map(|durable| durable.membership.clone()).collect()
}

#[test]
fn a_restart_keeps_the_list_on_disk() {
    let mut rig = master();
    let known = Some(Membership::settled(config(A).voters()));
    rig.restart();
    let written = written(&rig.pass(LEASE * 2));
    assert!(!written.is_empty() && written.iter().all(|list| *list == known), "{written:?}");
}

#[test]
fn one_list_is_written_at_a_time() {
    // Given a list on its way to the disk, when the operator goes back to the former one,
    let mut rig = master();
    rig.writes = false;
    let out = reload(&mut rig, added(config(A)));
    let [Some(first)] = &written(&out)[..] else { panic!("one list") };
    let ordered = persists(&out).next().unwrap().clone();
    let former = with(added(config(A)), |config| config.nodes[D.index()].gone = true);
    let out = reload(&mut rig, former);
    // then that is written when the other is there: each would undo the other for ever.
    assert!(written(&out).iter().all(|list| list.as_ref() == Some(first)), "{:?}", written(&out));
    let out = rig.give(Input::Persisted(ordered));
    assert_eq!(written(&out).last().unwrap().as_ref().unwrap().voters, config(A).voters());
}
