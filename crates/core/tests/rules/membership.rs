//! Changing the voters of a running cluster (rule: joint quorum).

use std::sync::Arc;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::outputs::*;
use crate::rejoin_fixture::OTHER;
use crate::starting_states::*;

/// The node that the tests add to the three-node cluster. It gets the highest node ID, whatever its name.
pub(crate) const D: NodeId = NodeId(3);

fn node(name: &str, at: &str, witness: bool) -> NodeConfig {
    NodeConfig { name: name.into(), at: at.into(), witness, links: 1, gone: false }
}

/// `lb-0`, a third load balancer, is added.
pub(crate) fn added(config: Config) -> Config {
    with(config, |config| {
        config.nodes.push(node("lb-0", "lb-0:7400", false));
        config.groups[0].priorities.push(Some(priority(50)));
    })
}

/// The witness is replaced by one with different link addresses.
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

/// Reloads the node with `config`, which it must accept.
fn reload(rig: &mut Rig, config: Config) -> Vec<Output> {
    assert_eq!(rig.node.reload_refusals(&config), Vec::<String>::new());
    rig.incarnations.resize(config.nodes.len(), 1);
    rig.config = Arc::new(config);
    let config = Arc::clone(&rig.config);
    rig.input(Input::Reload(config))
}

/// Reloads the node with `config`, whose last node is new. That node reports that it has joined, so the
/// addition becomes active.
fn add_running_node(rig: &mut Rig, config: Config) -> Vec<Output> {
    let (answering, lists) = (rig.answering.clone(), rig.lists.clone());
    let new = config.members().last().unwrap();
    let joint = Membership { voters: config.voters(), former: vec![rig.config.voters()] };
    rig.answering.clear();
    let mut out = reload(rig, config);

    rig.lists.insert(new, joint);
    let answer = rig.renewing(new, &last_beat(&out).unwrap());
    out.extend(rig.input(answer));
    (rig.answering, rig.lists) = (answering, lists);
    out
}

/// The cluster memberships (voter lists) that took effect according to the events in `out`.
fn changes(out: &[Output]) -> Vec<Membership> {
    let changes = out.iter().filter_map(|output| {
        if let Output::Event(Event { kind: EventKind::VotersChanged { membership }, .. }) = output {
            return Some(membership.clone());
        }
        None
    });
    changes.collect()
}

/// Makes every peer report that it uses only the configured voter list, with no change in progress.
fn all_report(rig: &mut Rig) {
    let membership = Membership::settled(rig.config.voters());
    let peers: Vec<NodeId> = rig.config.peers().collect();
    rig.lists = peers.iter().map(|peer| (*peer, membership.clone())).collect();
    rig.answering = peers;
}

#[test]
fn restarting_master_waits_for_quorum_of_new_voter_list_to_reserve_its_role() {
    let mut rig = master_of(with(config(A), |config| config.on_stop = OnStop::Hold));
    rig.answering.clear();
    let beat = last_beat(&rig.input(Input::Stop)).unwrap();
    rig.hold = beat.groups[0].hold;
    let input = rig.renewing(W, &beat);
    assert!(!stopped(&rig.input(input)), "lb-b has one interval to respond");
    let config = added((*rig.config).clone());
    let mut out = add_running_node(&mut rig, config);
    out.extend(rig.pass(H));
    assert!(!stopped(&out), "two of four voters are not a quorum");
}

#[test]
fn drifted_node_does_not_wait_for_a_peer_that_lacks_a_quorum_of_its_new_voters() {
    let without_d = |me| with(added(config(me)), |it| it.nodes[D.index()].gone = true);
    let only_d = with(added(config(A)), |it| it.me = D);
    let mut net = Net::new([without_d(A), without_d(B), without_d(W), only_d]);
    net.kill(D);
    net.run(H * 200);

    // Only the master counts the new node. That node answers its heartbeats, but cannot join.
    net.start(D);
    net.reload(B, OTHER);
    net.run(H * 5);
    let membership = net.membership(A).unwrap().change_to(&added(config(A)).voters()).ok();
    net.stop(A);
    net.set_disk(A, PersistentState { membership, ..net.disk(A).unwrap() });
    net.set_config(A, added(config(A)));
    net.start(A);
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);

    // The two load balancers are a majority of the standby's three voters, but not of the master's four.
    net.kill(W);
    net.run(H * 40);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn reload_may_change_only_one_voter() {
    let rig = master();
    let one = [added(config(A)), replaced(config(A)), removed(config(A), B)];
    for config in one {
        assert_eq!(rig.node.reload_refusals(&config), Vec::<String>::new());
    }
    let renamed = with(removed(config(A), B), |config| {
        config.nodes.push(node("lb-z", "lb-b:7400", false));
    });
    assert_eq!(rig.node.reload_refusals(&renamed), Vec::<String>::new(), "a rename is one change");
    let two = with(added(replaced(config(A))), |config| config.nodes.swap(3, 4));
    let [refusal] = &rig.node.reload_refusals(&two)[..] else { panic!("one refusal") };
    assert!(refusal.contains("lb-0 is added, witness has different links"), "{refusal}");
    let both = removed(removed(config(A), B), W);
    let [refusal] = &rig.node.reload_refusals(&both)[..] else { panic!("one refusal") };
    assert!(refusal.contains("lb-b is removed, witness is removed"), "{refusal}");
}

#[test]
fn new_voter_list_takes_effect_once_on_disk() {
    let mut rig = master();
    rig.writes = false;
    let out = add_running_node(&mut rig, added(config(A)));
    assert_eq!(changes(&out), []);
    let Some(Output::Persist(ordered)) =
        out.iter().find(|output| matches!(output, Output::Persist(_)))
    else {
        panic!("the voter list was not written")
    };
    let membership = ordered.membership.clone().unwrap();
    assert_eq!(membership.voters, added(config(A)).voters());
    assert_eq!(membership.former, [config(A).voters()]);
    let out = rig.input(Input::Persisted(ordered.clone()));
    assert_eq!(changes(&out), [membership]);
}

#[test]
fn quorum_during_voter_change_needs_majority_of_old_and_new_list() {
    // Two of three voters are a quorum.
    let mut rig = master();
    rig.answering = vec![B];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Master);
    // Without lb-b, this node would be alone.
    let [refusal] = &rig.node.reload_refusals(&removed(config(A), B))[..] else {
        panic!("expected one refusal")
    };
    assert!(refusal.contains("witness"), "{refusal}");
    rig.answering = vec![B, W];
    rig.pass(H * 2);
    add_running_node(&mut rig, added(config(A)));
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Master);
    rig.answering = vec![B];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Holding);
    // A majority of the new list alone is not enough: this node is the only reachable voter of the old one.
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    rig.answering = vec![D];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Holding);
}

#[test]
fn voter_change_ends_when_every_voter_reports_new_list() {
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    all_report(&mut rig);
    // One voter still reports the old list.
    rig.lists.insert(B, Membership::settled(config(A).voters()));
    let out = rig.pass(H * 3);
    assert_eq!(changes(&out), []);
    all_report(&mut rig);
    let out = rig.pass(H * 3);
    assert_eq!(changes(&out), [Membership::settled(replaced(config(A)).voters())]);
    assert_eq!(rig.role(), RoleName::Master);
    // After the membership change has ended, a majority of the new voter list alone is a quorum.
    rig.answering = vec![D];
    rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn voter_change_is_not_confirmed_by_replies_received_before_it_began() {
    let mut rig = master();
    all_report(&mut rig);
    // All peers reported the new list before the reload, but may have reverted it since.
    rig.lists.values_mut().for_each(|it| *it = Membership::settled(replaced(config(A)).voters()));
    rig.pass(H * 2);
    rig.answering.clear();
    rig.pass(millis(10));
    let out = reload(&mut rig, replaced(config(A)));
    assert_eq!(changes(&out).len(), 1, "{:?}", changes(&out));
    assert!(!changes(&out)[0].is_settled());
}

#[test]
fn existing_voter_can_confirm_end_of_membership_change_but_added_node_cannot() {
    let over = Membership::settled(added(config(A)).voters());
    let still = Membership { former: vec![config(A).voters()], ..over.clone() };
    for (from, ends) in [(B, true), (D, false)] {
        let mut rig = master();
        add_running_node(&mut rig, added(config(A)));
        rig.lists = [(B, still.clone()), (from, over.clone())].into();
        rig.answering = vec![B, from];
        let out = rig.pass(H * 3);
        // Only an existing voter can confirm that the membership change is complete. The added node's confirmation is
        // ignored, because it may refer to an earlier, identical change.
        assert_eq!(changes(&out).len(), usize::from(ends), "{from:?}");
    }
}

#[test]
fn voter_that_lost_its_disk_cannot_confirm_membership_change() {
    // During a membership change, a voter that lost its disk reports the voter list from its configuration file.
    let mut rig = master();
    add_running_node(&mut rig, added(config(A)));
    rig.lists = [(B, Membership::settled(added(config(A)).voters()))].into();
    rig.answering = vec![B];
    rig.agreed = false;
    // The membership change stays unfinished, because a majority may still use the old voter list.
    assert_eq!(changes(&rig.pass(H * 3)), []);
}

#[test]
fn unfinished_voter_change_does_not_block_next_change() {
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    rig.pass(H * 6);
    assert!(rig.alarms().contains(&AlarmName::VotersChanging));
    // Revert to the old witness, because its replacement never started.
    let back = with(replaced(config(A)), |config| {
        config.nodes[2].gone = false;
        config.nodes[3].gone = true;
    });
    let out = reload(&mut rig, back.clone());
    let both = [config(A).voters(), replaced(config(A)).voters()];
    assert_eq!(changes(&out)[0].lists().cloned().collect::<Vec<_>>(), both);
    // A further change adds a third voter list. All three lists stay active until every voter reports the third list.
    let further = with(back, |config| {
        config.nodes.push(node("lb-0", "lb-0:7400", false));
        config.groups[0].priorities =
            vec![Some(priority(200)), Some(priority(100)), None, None, Some(priority(50))];
    });
    let out = add_running_node(&mut rig, further.clone());
    assert_eq!(changes(&out)[0].former, both);
    all_report(&mut rig);
    let out = rig.pass(H * 3);
    assert_eq!(changes(&out), [Membership::settled(further.voters())]);
    assert!(!rig.alarms().contains(&AlarmName::VotersChanging));
}

#[test]
fn voter_that_reverted_change_does_not_confirm_new_voter_list() {
    // lb-b has made a second membership change: either back to the old voter list, or on to a third list.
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
        // If lb-b has reverted the membership change, this node must not complete it. Otherwise, the two nodes would
        // end up with different voter lists.
        let out = rig.pass(LEASE * 3);
        assert_eq!(changes(&out) == [Membership::settled(new.clone())], ends, "{of_b:?}");
    }
}

#[test]
fn old_voter_list_stays_active_if_majority_of_old_voters_were_replaced() {
    // Two of the three voters are replaced before either membership change has completed.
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
    rig.incarnations.resize(5, 1);
    rig.disk.as_mut().unwrap().membership =
        Some(Membership { voters: replaced(config(A)).voters(), former: vec![config(A).voters()] });
    rig.config = Arc::new(twice);
    rig.restart();
    // Every voter in the newest voter list reports that list.
    all_report(&mut rig);
    let out = rig.pass(LEASE * 4);
    // The original voter list stays active, because the replaced lb-b and witness could still elect a master.
    assert!(
        changes(&out).iter().all(|it| it.former.contains(&config(A).voters())),
        "{:?}",
        changes(&out)
    );
    assert_ne!(rig.role(), RoleName::Master);
}

#[test]
fn candidate_gets_no_vote_unless_it_is_in_every_active_voter_list() {
    let mut rig = free_witness();
    add_running_node(&mut rig, added(config(W)));
    let denial = rig.expect_denial(D, 9);
    assert_eq!(denial.reason, DenialReason::NotAMember);
    assert!(!denial.left.is_zero(), "the denial must tell the candidate when to retry");
    // This voter has not completed the membership change. It therefore does not renew the added node's lease, even if
    // other voters have elected that node.
    let out = rig.beat(D, Beat::master(10));
    assert_eq!(beat_answers(&out)[0].groups[0].renewal, Renewal::None);
    all_report(&mut rig);
    rig.pass(H * 2);
    let out = rig.beat(D, Beat::master(10));
    assert_ne!(beat_answers(&out)[0].groups[0].renewal, Renewal::None);
}

#[test]
fn removed_node_is_ignored() {
    let mut rig = free_witness();
    reload(&mut rig, removed(config(W), B));
    assert_eq!(rig.ask(B, 9), []);
    assert_eq!(rig.beat_without_reply(B, Beat::master(9)), []);
    assert_eq!(rig.node.status(rig.now).peers.len(), 1);
}

#[test]
fn active_master_cannot_be_removed() {
    let mut rig = standby_node();
    let [refusal] = &rig.node.reload_refusals(&removed(config(B), A))[..] else {
        panic!("one refusal")
    };
    assert!(refusal.contains("vipward switchover web"), "{refusal}");
    // The simulation tests match this text to decide what their simulated operator does.
    assert!(refusal.contains("stop its daemon"), "{refusal}");
    // An unreachable master can be removed.
    rig.pass(LEASE * 2);
    assert_eq!(rig.node.reload_refusals(&removed(config(B), A)), Vec::<String>::new());
}

#[test]
fn restart_with_different_voter_list_starts_membership_change() {
    let disk = PersistentState {
        membership: Some(Membership::settled(config(A).voters())),
        ..PersistentState::default()
    };
    let mut rig = Rig::start(replaced(config(A)), 1, Some(disk), at(0));
    let out = rig.input(Input::DeadlineReached);
    let both =
        Membership { voters: replaced(config(A)).voters(), former: vec![config(A).voters()] };
    assert_eq!(changes(&out), [both]);
    // A node that restarts during a membership change resumes the change.
    let disk = rig.disk.clone();
    let mut rig = Rig::start(replaced(config(A)), 2, disk, rig.now);
    all_report(&mut rig);
    let out = rig.pass(H * 2);
    assert_eq!(changes(&out), [Membership::settled(replaced(config(A)).voters())]);
}

#[test]
fn restart_with_two_voters_changed_keeps_stored_voter_list() {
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
    // The simulation tests match this text to decide what their simulated operator does.
    assert!(sentence.contains("empty its state directory"), "{sentence}");
}

#[test]
fn membership_change_completes_if_peer_has_already_moved_on_to_next_change() {
    let now = added(config(A)).voters();
    let next = removed(added(config(A)), W).voters();
    for (of_b, ends) in [
        (Membership { voters: next.clone(), former: vec![now.clone()] }, true),
        // lb-b is changing back to the original voter list, so its report does not prove that the change completed.
        (Membership { voters: config(A).voters(), former: vec![now.clone()] }, false),
    ] {
        let mut rig = master();
        add_running_node(&mut rig, added(config(A)));
        rig.lists.insert(B, of_b.clone());
        rig.answering = vec![B, W];
        let out = rig.pass(H * 3);
        assert_eq!(!changes(&out).is_empty(), ends, "{of_b:?}");
    }
}

#[test]
fn first_of_two_pending_voter_changes_ends_when_original_voter_reports_it_done() {
    let lists = [config(A), replaced(config(A)), added(replaced(config(A)))].map(|it| it.voters());
    let [first, second, third] = lists.clone();
    let settled = Membership::settled(second.clone());
    let still = Membership { former: vec![first.clone()], ..settled.clone() };
    let on = Membership { voters: added(config(A)).voters(), former: vec![second.clone()] };
    // Two membership changes are unfinished. lb-b is in all three voter lists, and node `D` only in the last two.
    for (from, reported, ends) in
        [(B, &settled, true), (B, &on, true), (B, &still, false), (D, &settled, false)]
    {
        let mut rig = master();
        reload(&mut rig, replaced(config(A)));
        rig.answering = vec![B, D];
        rig.lists = [(B, still.clone()), (D, still.clone())].into();
        rig.pass(H * 2);
        add_running_node(&mut rig, added(replaced(config(A))));
        rig.lists = [(from, reported.clone())].into();
        rig.answering = vec![from];
        // This node drops the first voter list only if lb-b, which is in every list, has dropped it.
        let left = Membership { voters: third.clone(), former: vec![second.clone()] };
        let wanted = if ends { vec![left] } else { Vec::new() };
        assert_eq!(changes(&rig.pass(H * 3)), wanted, "{from:?} {reported:?}");
    }
}

#[test]
fn next_voter_change_is_refused_until_end_of_previous_one_is_on_disk() {
    // A membership change has ended, but the disk write that records its end is still pending.
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    all_report(&mut rig);
    rig.lists.values_mut().for_each(|it| it.former = vec![config(A).voters()]);
    rig.pass(LEASE / 2);
    rig.writes = false;
    let ordered = rig.pass(LEASE * 2);
    // The next configuration omits a majority of the original voter list.
    let next = with(replaced(config(A)), |config| {
        config.nodes[B.index()].gone = true;
        config.nodes.push(node("lb-b", "elsewhere:7401", false));
        config.groups[0].priorities.push(Some(priority(100)));
    });
    // The reload is refused, because the completion of the first change is not on disk yet. After a crash, no remaining
    // voter could confirm that completion.
    assert_eq!(rig.node.reload_refusals(&next).len(), 1);
    // The reload is accepted once the end of the first membership change is on disk.
    let durable = persists(&ordered).last().unwrap().clone();
    rig.input(Input::Persisted(Box::new(durable)));
    assert_eq!(rig.node.reload_refusals(&next), Vec::<String>::new());
}

#[test]
fn node_catches_up_on_missed_membership_changes_from_peer() {
    let come = NodeId(4);
    let file = removed(replaced(added(config(A))), D);
    let lists = [config(A), added(config(A)), replaced(added(config(A)))].map(|it| it.voters());
    let [first, second, third] = lists;
    // The node missed the end of one membership change, and its configuration file is two further changes ahead.
    let own = Membership { voters: second.clone(), former: vec![first.clone()] };
    for (former, taken) in [
        // The peer still uses this node's newest voter list (`second`), so this node adds the peer's lists to its own.
        (vec![third.clone(), second.clone()], Some(vec![third.clone(), second, first])),
        // The peer and this node have no stored voter list in common, so this node does not adopt the peer's lists.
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
fn node_without_state_adopts_peer_membership_that_matches_its_config() {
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
        assert_eq!(written.as_ref(), taken, "the peer's active lists must be adopted together");
        out.extend(rig.pass(LEASE * 3));
        assert_eq!(!requests(&out).is_empty(), taken.is_some(), "{of_b:?}");
    }
}

#[test]
fn node_raises_alarm_when_peer_rejects_it_as_non_member() {
    let mut rig = Rig::start(config(A), 1, None, at(0));
    rig.input(Input::Refused { peer: B, differs: Mismatch::List });
    let reason = rig.node.status(rig.now).standing_reason.unwrap();
    assert!(reason.contains("lb-b does not list this node"), "{reason}");
    rig.pass(H * 6);
    assert!(rig.alarms().contains(&AlarmName::Unlisted));
    rig.answering = vec![B];
    rig.pass(H * 2);
    assert!(!rig.alarms().contains(&AlarmName::Unlisted));
}

#[test]
fn tied_candidates_are_ranked_by_name_not_by_node_id() {
    // lb-0 was added last, so it has the highest ID, but its name sorts first.
    let config = with(added(config(B)), |config| {
        config.groups[0].priorities = vec![None, Some(priority(100)), None, Some(priority(100))];
    });
    assert_eq!(config.name_rank(D), NameRank(0));
    assert!(config.name_rank(D) < config.name_rank(B));
}

#[test]
fn old_voter_list_stays_active_until_its_leases_expire() {
    // The witness is replaced, and every voter reports the new voter list.
    let mut rig = master();
    reload(&mut rig, replaced(config(A)));
    all_report(&mut rig);
    for list in rig.lists.values_mut() {
        list.former = vec![config(A).voters()]; // No peer has dropped the old voter list yet.
    }
    let ended = |out: &[Output]| changes(out).iter().any(Membership::is_settled);
    // Both voter lists stay active for one more lease, because the old voters may just have elected a master.
    assert!(!ended(&rig.pass(LEASE)));
    assert!(ended(&rig.pass(H * 2)));
}

#[test]
fn node_probes_peer_less_often_when_peer_keeps_closing_connections() {
    // A running peer does not have this node in its configuration, and so closes each connection.
    let mut rig = Rig::new(config(B));
    let mut probes = 0;
    rig.input(Input::Connections { peer: A, open: 1 });
    let mut out = rig.input(Input::Connections { peer: A, open: 0 });
    let until = rig.now + H * 10;
    while rig.now < until {
        // The peer answers each probe immediately, and then closes the connection again.
        let probed = out.iter().filter(|it| **it == Output::Probe { peer: A }).count();
        out.clear();
        if probed > 0 {
            probes += probed;
            let boot = boot(A, 1);
            rig.input(Input::Connections { peer: A, open: 1 });
            rig.input(Input::BootAnswered { peer: A, boot, link: LINK });
            out = rig.input(Input::Connections { peer: A, open: 0 });
        }
        if out.is_empty() {
            rig.now = rig.now.max(rig.node.next_deadline());
            out = rig.input(Input::DeadlineReached);
        }
    }
    // The first probes are immediate, and later ones slow down to at most one per heartbeat interval.
    assert!((7..20).contains(&probes), "{probes} probes in ten intervals");
}

/// The states that the node requested to persist.
fn persists(out: &[Output]) -> impl Iterator<Item = &PersistentState> {
    out.iter().filter_map(|output| {
        let Output::Persist(durable) = output else { return None };
        Some(durable.as_ref())
    })
}

/// The cluster membership (voter lists) in each disk write that `out` requests.
fn written(out: &[Output]) -> Vec<Option<Membership>> {
    persists(out).map(|durable| durable.membership.clone()).collect()
}

#[test]
fn restart_keeps_voter_list_on_disk() {
    let mut rig = master();
    let known = Some(Membership::settled(config(A).voters()));
    rig.restart();
    let written = written(&rig.pass(LEASE * 2));
    assert!(!written.is_empty() && written.iter().all(|list| *list == known), "{written:?}");
}

#[test]
fn voter_list_is_not_written_while_previous_write_is_pending() {
    // The operator reverts to the old voter list while the disk write of the new list is pending.
    let mut rig = master();
    rig.writes = false;
    let out = add_running_node(&mut rig, added(config(A)));
    let [Some(first)] = &written(&out)[..] else { panic!("one list") };
    let ordered = persists(&out).next().unwrap().clone();
    let former = with(added(config(A)), |config| config.nodes[D.index()].gone = true);
    let out = reload(&mut rig, former);
    // The node waits for the pending write before it writes the old voter list. Otherwise, it would alternate between
    // the two lists forever.
    assert!(written(&out).iter().all(|list| list.as_ref() == Some(first)), "{:?}", written(&out));
    let out = rig.input(Input::Persisted(Box::new(ordered)));
    assert_eq!(written(&out).last().unwrap().as_ref().unwrap().voters, config(A).voters());
}

#[test]
fn node_accepts_switchover_from_master_that_it_did_not_list_when_it_learned_of_election() {
    let mut rig = standby_node();
    let elected = Some(Elected { term: Term(900), node: NodeId::UNLISTED });
    rig.beat(W, Beat { elected, ..Beat::idle() });
    rig.beat(A, Beat::master(900));

    let command = PeerCommand::Offer { group: WEB, term: Term(900), force: false };
    let request = OperatorRequest { send: SendNumber(9_000), to_boot: None, command };
    assert_eq!(operator_answers(&rig.request(A, Request::Operator(request))), [Ok(Done::Accepted)]);
}
