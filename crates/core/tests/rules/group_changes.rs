//! Addresses and groups change while the cluster runs (rule: confirmed address).

use std::sync::Arc;
use std::time::Duration;

use vipward_core::*;

use crate::arbiter_membership::replaced;
use crate::config_class::scan_of;
use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::oracle::Files;
use crate::outputs::*;
use crate::starting_states::*;
use crate::storage::pair;

const API: GroupId = GroupId(1);
const SECOND: AddressId = AddressId(1);
/// Long enough for the peers to confirm an added address and the master to claim it, or for a failover.
const SETTLE: Duration = Duration::from_secs(15);

type File = fn(NodeId) -> Config;

/// Gives `config` these groups, each with Elastic IPs of these names. A leading `-` marks a removed group or address.
fn with_groups(mut config: Config, groups: &[(&str, &[&str])]) -> Config {
    let template = config.groups[0].clone();
    let plain = |name: &str| name.trim_start_matches('-').to_owned();
    config.groups.clear();
    for (name, addresses) in groups {
        let ids = (0..).map(AddressId).zip(addresses.iter());
        config.groups.push(GroupConfig {
            name: plain(name),
            addresses: vec![AddressKind::ElasticIp; addresses.len()],
            address_names: addresses.iter().map(|it| plain(it)).collect(),
            removed: ids.filter(|(_, it)| it.starts_with('-')).map(|(id, _)| id).collect(),
            gone: name.starts_with('-'),
            ..template.clone()
        });
    }
    config
}

/// Changes the digest of `config`, as editing the configuration file would.
fn edited(config: Config) -> Config {
    with(config, |config| config.shared = Digest([9; 32]))
}

fn one(base: Config) -> Config {
    with_groups(base, &[("web", &["x"])])
}

fn two(base: Config) -> Config {
    edited(with_groups(base, &[("web", &["x", "y"])]))
}

fn settled(configs: impl IntoIterator<Item = Config>) -> Net {
    let mut net = Net::new(configs);
    net.run(Duration::from_secs(30));
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    net
}

fn reload(net: &mut Net, node: NodeId, config: Config) {
    assert_eq!(net.try_reload(node, config), [""; 0]);
    net.run(SETTLE);
}

/// The mutating cloud calls since the last [`Net::clear_history`].
fn claims(net: &Net) -> Vec<(NodeId, GroupId, AddressId)> {
    let claims = net.journal.iter().filter_map(|(_, node, event)| {
        let EventKind::CallStarted { address, .. } = event.kind else { return None };
        Some((*node, event.group?, address?))
    });
    claims.collect()
}

fn waiting(group: GroupId, address: Option<AddressId>, node: NodeId) -> Pending {
    Pending { group, address, waits_for: vec![node] }
}

#[test]
fn added_vip_is_claimed_once_it_is_in_config_of_every_load_balancer() {
    for base in [config as File, pair] {
        for (first, last) in [(A, B), (B, A)] {
            let mut net =
                settled(base(A).members().map(|node| one(base(node))).collect::<Vec<_>>());
            reload(&mut net, first, two(base(first)));
            assert_eq!(net.node_status(first).pending, [waiting(WEB, Some(SECOND), last)]);
            assert_eq!(claims(&net), []);

            reload(&mut net, last, two(base(last)));
            assert_eq!(claims(&net), [(A, WEB, SECOND)]);
            assert_eq!(net.role_changes(), []);
            assert!(net.node_status(A).pending.is_empty() && net.node_status(B).pending.is_empty());
        }
    }
}

#[test]
fn master_that_restarts_during_rollout_of_new_vip_is_not_quarantined() {
    for base in [config as File, pair] {
        let mut net = settled(base(A).members().map(|node| one(base(node))).collect::<Vec<_>>());
        net.kill(B);
        reload(&mut net, A, two(base(A)));
        for _ in 0..2 {
            net.kill(A);
            net.start(A);
            net.run(SETTLE * 2);
            assert_eq!(net.masters(), [A]);
        }
        assert!(claims(&net).iter().all(|(_, _, address)| *address == EIP));
    }
}

#[test]
fn former_master_with_extra_vip_is_quarantined_if_peer_took_over_meanwhile() {
    let mut net = settled([A, B, W].map(|node| one(config(node))));
    net.kill(B);
    reload(&mut net, A, two(config(A)));
    net.kill(A);
    net.start(B);
    net.run(SETTLE);
    net.kill(B);
    net.reboot(A);
    net.run(SETTLE);
    assert_eq!(net.standing(A), Standing::Quarantined);
}

#[test]
fn master_without_api_access_keeps_role_if_it_cannot_claim_added_address() {
    let mut net = settled([A, B, W].map(|node| one(config(node))));
    net.failing.insert(A, CallOutcome::Timeout);
    net.unassigned = Some(SECOND);
    [A, B, W].into_iter().for_each(|node| reload(&mut net, node, two(config(node))));
    net.run(SETTLE * 10);
    assert_eq!(net.role_changes(), []);
}

/// Adds an address that only the nodes outside `refused` can claim, and switches over to lb-b after a restart of its
/// daemon.
fn moves_after_addition_and_switchover(refused: &[NodeId]) -> Vec<NodeId> {
    let file = |node| with(config(node), |it| it.groups[0].preempt = false);
    let mut net = settled([A, B, W].map(|node| one(file(node))));
    net.refused.extend(refused.iter().map(|node| (*node, SECOND)));
    net.unassigned = Some(SECOND);
    [A, B, W].into_iter().for_each(|node| reload(&mut net, node, two(file(node))));

    net.kill(B);
    net.start(B);
    net.run(SETTLE * 10);
    net.clear_history();

    net.input(W, switchover(Some(B), true));
    net.run(SETTLE * 10);
    let elections = net.role_changes().into_iter().filter(|(.., to)| *to == RoleName::Master);
    elections.map(|(node, ..)| node).collect()
}

#[test]
fn later_master_keeps_role_if_it_cannot_claim_added_address_that_no_node_has_owned() {
    assert_eq!(moves_after_addition_and_switchover(&[A, B]), [B]);
}

#[test]
fn later_master_resigns_if_it_cannot_claim_added_address_that_was_in_use() {
    assert_eq!(moves_after_addition_and_switchover(&[B]), [B, A]);
}

#[test]
fn added_vip_is_not_claimed_while_removed_node_may_hold_arbiter_lease() {
    let files = [replaced(A, false), replaced(B, false), replaced(W, true)];
    let mut net = Net::new(files.map(one));
    net.kill(W);
    net.run(H * 200);
    net.kill(B);
    net.set_config(W, two(replaced(W, true)));
    net.start(W);
    assert_eq!(net.try_reload(A, two(replaced(A, true))), [""; 0]);
    net.clear_history();
    let completed = Some(Membership::settled(replaced(A, true).voters()));
    let is_completed = (0..60).any(|_| {
        net.run(H);
        net.membership(A) == completed
    });
    assert!(is_completed);
    net.run(LEASE + H * 2);
    assert!(!claims(&net).contains(&(A, WEB, SECOND)));
    net.run(SETTLE);
    assert!(claims(&net).contains(&(A, WEB, SECOND)));
}

/// Adds an unassigned VIP to the master's configuration, and has lb-b confirm that it has the VIP in the same group.
fn with_unowned_address(rig: &mut Rig) -> Vec<Output> {
    rig.held_overrides.insert(SECOND, None);
    let mut out = rig.input(Input::Reload(Arc::new(two(config(A)))));
    let beat = next_beat(rig, B);
    let Input::Answer { answer: Answer::Heartbeat(mut answer), .. } = rig.renewing(B, &beat) else {
        panic!("a heartbeat's answer")
    };
    let confirmed = |it: &Assignment| (it.clone(), AssignmentReply::Confirmed);
    answer.assignments = beat.assignments.iter().map(confirmed).collect();
    out.extend(rig.input(rig.answer_from(B, Answer::Heartbeat(answer))));
    out
}

#[test]
fn denied_claim_of_added_address_is_no_outage_and_causes_no_failover() {
    let mut rig = master_of(one(config(A)));
    rig.input(Input::Preflight { problems: vec!["y does not exist".into()] });
    let mut out = with_unowned_address(&mut rig);
    for _ in 0..60 {
        for call in mutating(&std::mem::take(&mut out)) {
            let denied = CallOutcome::Denied { code: "UnauthorizedOperation".into() };
            out.extend(rig.finish(&call, denied));
        }
        out.extend(rig.pass(H));
        out.extend(rig.beat(B, Beat::idle()));
        out.extend(rig.beat(W, Beat::idle()));
        assert_eq!(rig.role(), RoleName::Master);
        assert_ne!(rig.node.status(rig.now).verdict[0].finding.level(), Level::Down);
    }
    let alarms = rig.node.status(rig.now).alarms;
    assert!(alarms.iter().any(|(name, _, _)| *name == AlarmName::ClaimFailing(WEB, SECOND)));
}

#[test]
fn group_removed_on_only_some_nodes_pages_only_if_rollout_stalls() {
    let removed = |node| edited(with_groups(config(node), &[("web", &["x"]), ("-api", &[])]));
    let pages = |net: &Net, node| {
        net.alarms(node).iter().any(|it| it.group() == Some(API) && it.severity() == Severity::Page)
    };
    let mut net = settled([A, B, W].map(in_web));
    reload(&mut net, A, removed(A));
    reload(&mut net, B, removed(B));
    assert!(!pages(&net, W));
    net.run(Duration::from_secs(90));
    assert!(pages(&net, W));
}

#[test]
fn group_is_at_risk_if_it_is_missing_from_witness_config() {
    let removed = edited(with_groups(config(W), &[("web", &["x"]), ("-api", &[])]));
    let mut net = settled([A, B, W].map(in_web));
    reload(&mut net, W, removed);
    let verdicts = net.node_status(A).verdict;
    let level = |group| verdicts.iter().find(|it| it.group == group).unwrap().finding.level();
    assert_eq!((level(WEB), level(API)), (Level::Ok, Level::AtRisk));
}

#[test]
fn existing_vips_fail_over_during_rollout_of_new_vip() {
    for base in [config as File, pair] {
        for reloaded in [A, B] {
            let mut net =
                settled(base(A).members().map(|node| one(base(node))).collect::<Vec<_>>());
            reload(&mut net, reloaded, two(base(reloaded)));
            net.kill(A);
            net.run(SETTLE);
            assert_eq!(net.masters(), [B]);
            assert_eq!(claims(&net), [(B, WEB, EIP)]);
        }
    }
}

#[test]
fn dead_load_balancer_blocks_use_of_added_vip_and_is_named_in_alarm() {
    let mut net = settled([A, B, W].map(|node| one(config(node))));
    net.kill(B);
    reload(&mut net, A, two(config(A)));
    net.run(Duration::from_secs(60));
    let alarms = net.node_status(A).alarms;
    let alarm = alarms.iter().find(|(name, _, _)| *name == AlarmName::AddressPending).unwrap();
    assert!(alarm.2.contains("y in group web") && alarm.2.contains("lb-b"), "{}", alarm.2);
    assert_eq!(claims(&net), []);

    net.set_config(B, two(config(B)));
    net.start(B);
    net.run(SETTLE);
    assert_eq!(claims(&net), [(A, WEB, SECOND)]);
    assert!(!net.alarms(A).contains(&AlarmName::AddressPending));
    let quarantines = |event: &Event| {
        matches!(event.kind, EventKind::StandingChanged { to: Standing::Quarantined, .. })
    };
    assert!(!net.journal.iter().any(|(_, _, event)| quarantines(event)));
}

#[test]
fn added_address_stays_pending_while_no_peer_confirms_it() {
    // The scripted peers renew the lease, but never confirm which group a VIP is in.
    let mut rig = master_of(one(config(A)));
    let mut out = rig.input(Input::Reload(Arc::new(two(config(A)))));
    out.extend(rig.pass(SETTLE));
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(mutating(&out), []);
    assert_eq!(rig.node.status(rig.now).pending, [waiting(WEB, Some(SECOND), B)]);
}

#[test]
fn heartbeats_omit_vip_to_group_mapping_if_it_is_already_confirmed() {
    let active = Assignment { address: "x".into(), group: "web".into() };
    let disk = PersistentState { addresses: Some(vec![active].into()), ..Default::default() };
    let mut rig = Rig::start(one(config(A)), 2, Some(disk), at(0));
    assert_eq!(next_beat(&mut rig, B).assignments, []);
}

fn in_web(node: NodeId) -> Config {
    with_groups(config(node), &[("web", &["x"]), ("api", &[])])
}

/// A configuration with the address `x` in group `api` instead of `web`. The digest is unchanged, so the node is not
/// quarantined.
fn in_api(node: NodeId) -> Config {
    with_groups(config(node), &[("web", &[]), ("api", &["x"])])
}

#[test]
fn vip_moved_to_different_group_is_not_claimed_until_peer_config_agrees() {
    let mut net = settled([A, B, W].map(in_web));
    net.kill(B);
    net.set_config(B, in_api(B));
    net.cut(A, B);
    net.start(B);
    net.run(SETTLE);
    assert_eq!(net.node_status(B).pending, [waiting(API, Some(EIP), A)]);

    net.heal();
    net.kill(A);
    net.run(SETTLE);
    assert_eq!(net.node_status(B).groups[1].role, RoleName::Master);
    assert_eq!(claims(&net), []);

    net.set_config(A, in_api(A));
    net.start(A);
    net.run(SETTLE);
    assert_eq!(claims(&net), [(B, API, EIP)]);
}

#[test]
fn wiped_node_does_not_use_vip_that_peer_has_in_different_group() {
    let mut net = settled([A, B, W].map(in_web));
    net.kill(B);
    net.lose_disk(B);
    net.set_config(B, in_api(B));
    net.start(B);
    net.run(SETTLE);
    assert_eq!(net.node_status(B).pending, [waiting(API, Some(EIP), A)]);
}

#[test]
fn new_node_checks_its_vips_with_load_balancer_that_its_first_config_omitted() {
    let mut net = settled([A, B, W].map(in_web));
    net.kill(B);
    net.lose_disk(B);
    net.set_config(B, with(in_api(B), |config| config.nodes[A.index()].gone = true));
    net.start(B);
    net.run(SETTLE);
    assert_eq!(net.membership(B), None);

    reload(&mut net, B, in_api(B));
    assert!(net.membership(B).is_some());
    assert_eq!(net.node_status(B).pending, [waiting(API, Some(EIP), A)]);
}

/// An edited configuration that has the address `x` in group `api`, and lists the load balancer `A` as a witness.
fn in_api_with_wrong_role(node: NodeId) -> Config {
    with(edited(in_api(node)), |config| {
        config.nodes[A.index()].witness = true;
        config.groups.iter_mut().for_each(|group| group.priorities[A.index()] = None);
    })
}

#[test]
fn node_that_alone_lists_unreachable_load_balancer_as_witness_does_not_use_its_vip() {
    for is_wiped in [false, true] {
        let mut net = settled([A, B, W].map(in_web));
        net.kill(B);
        if is_wiped {
            net.lose_disk(B);
        }

        net.set_config(B, in_api_with_wrong_role(B));
        net.cut(A, B);
        net.start(B);
        net.run(SETTLE * 2);
        assert!(!net.standing(B).is_eligible(), "wiped: {is_wiped}");

        net.heal();
        net.run(SETTLE);
        assert_eq!(net.node_status(B).pending, [waiting(API, Some(EIP), A)], "wiped: {is_wiped}");
        assert_eq!(claims(&net), []);
    }
}

#[test]
fn peer_that_runs_as_load_balancer_must_confirm_vip_even_if_others_list_it_as_witness() {
    let mut net = settled([A, B, W].map(in_web));
    for node in [W, B] {
        net.kill(node);
        net.set_config(node, in_api_with_wrong_role(node));
        net.start(node);
        net.run(SETTLE);
    }

    assert_eq!(net.node_status(B).pending, [waiting(API, Some(EIP), A)]);
    assert_eq!(claims(&net), []);
}

#[test]
fn vip_is_added_while_witness_has_been_down_since_load_balancers_started() {
    let mut net = settled([A, B, W].map(|node| one(config(node))));
    for node in [W, A, B] {
        net.kill(node);
    }

    for node in [A, B] {
        net.set_config(node, two(config(node)));
        net.start(node);
    }
    net.run(SETTLE * 2);
    assert_eq!(net.masters(), [A]);
    assert!(claims(&net).contains(&(A, WEB, SECOND)), "{:?}", claims(&net));
}

/// The two configurations that move the address `x` between groups: the first removes it from `from`, and the second
/// adds it to the other group. Each has its own digest.
fn move_steps(base: Config, from: GroupId) -> [Config; 2] {
    let step = |target: &[&str], digest| {
        let source: &[&str] = &["-x"];
        let (web, api) = if from == WEB { (source, target) } else { (target, source) };
        let file = with_groups(base.clone(), &[("web", web), ("api", api)]);
        with(file, |config| config.shared = Digest([digest; 32]))
    };
    [step(&[], 8), step(&["x"], 9)]
}

/// The digest of the reference configuration that `node` has saved on disk.
fn stored_reference(net: &Net, node: NodeId) -> Digest {
    net.disk(node).unwrap().reference.unwrap().digest
}

#[test]
fn reference_config_is_not_updated_while_peer_may_have_vip_in_old_group() {
    for reachable in [true, false] {
        let mut net = settled([A, B, W].map(in_api));
        if !reachable {
            net.cut(A, B);
        }
        let [removed, moved] = move_steps(config(A), API);
        reload(&mut net, A, removed.clone());
        reload(&mut net, A, moved.clone());
        assert_eq!(net.masters(), [A]);
        assert_eq!(stored_reference(&net, W), removed.shared);

        net.heal();
        let [removed, _] = move_steps(config(B), API);
        reload(&mut net, B, removed);
        assert_eq!(stored_reference(&net, W), moved.shared);
    }
}

#[test]
fn node_is_quarantined_if_it_loses_saved_vip_list_while_vip_changes_group() {
    let mut net = settled([A, B, W].map(in_api));
    net.cut(A, B);
    for file in move_steps(config(A), API) {
        reload(&mut net, A, file);
    }
    // Downgrading and upgrading vipward erases these fields of lb-a's state. The partitioned lb-b cannot report that it
    // has the address in a different group.
    net.kill(A);
    let disk = PersistentState {
        addresses: None,
        master_contents: None,
        in_service: None,
        loads: Loads::default(),
        history: ChangeHistory::default(),
        ..net.disk(A).unwrap()
    };
    net.set_disk(A, disk);
    net.start(A);
    net.run(SETTLE);
    assert_eq!(net.standing(A), Standing::Quarantined);
    assert!(claims(&net).iter().all(|(_, group, _)| *group == API));
}

#[test]
fn vip_is_not_used_in_new_group_while_reference_config_has_it_in_old_group() {
    // Only lb-a may be master of `web`, and it will be in maintenance, so no node updates the reference configuration.
    let base = |node| with(config(node), |config| config.groups[0].priorities[B.index()] = None);
    let file = |mut config: Config| {
        config.groups[1].priorities[B.index()] = Some(priority(100));
        config
    };
    let first = |node| file(with_groups(base(node), &[("web", &["x"]), ("api", &[])]));
    let mut net = settled([A, B, W].map(first));
    net.kill(A);
    net.set_disk(A, PersistentState { maintenance: true, ..net.disk(A).unwrap() });
    net.start(A);
    for node in [A, B] {
        for step in move_steps(base(node), WEB) {
            reload(&mut net, node, file(step));
        }
    }
    assert_eq!(stored_reference(&net, W), first(W).shared);
    let pending = Pending { group: API, address: Some(EIP), waits_for: Vec::new() };
    assert_eq!(net.node_status(B).pending, [pending]);
    assert_eq!(claims(&net), []);
}

#[test]
fn standby_without_saved_vip_list_still_takes_over_from_dead_master() {
    let mut net = settled([A, B, W].map(|node| one(config(node))));
    net.kill(A);
    net.kill(B);
    net.set_disk(B, PersistentState { addresses: None, ..net.disk(B).unwrap() });
    net.start(B);
    net.run(SETTLE);
    assert_eq!(claims(&net), [(B, WEB, EIP)]);
}

#[test]
fn removal_of_address_from_group_is_complete_only_when_saved_on_disk() {
    let removed = |node| with_groups(config(node), &[("web", &["-x"]), ("api", &[])]);
    let moved = |node| with_groups(config(node), &[("web", &["-x"]), ("api", &["x"])]);
    let mut net = settled([A, B, W].map(in_web));
    net.unwritable.insert(B);
    for node in [A, B] {
        reload(&mut net, node, removed(node));
        reload(&mut net, node, moved(node));
    }
    // lb-a must not use the address in `api` yet, because lb-b could not save its removal from `web`. If lb-b restarted
    // with its original configuration, it would use the address in `web` immediately.
    assert_eq!(net.node_status(A).pending, [waiting(API, Some(EIP), B)]);
    assert_eq!(claims(&net), []);
}

fn of_kind(kind: AddressKind, address: &str) -> Config {
    let file = with_groups(config(A), &[("web", &[address])]);
    with(file, |config| config.groups[0].addresses = vec![kind])
}

#[test]
fn removed_vip_is_reported_in_use_until_its_cloud_call_ends_and_it_leaves_interface() {
    let (mut rig, out) = elected_of(of_kind(AddressKind::SecondaryIp, "x"));
    let call = mutation(&out);
    let is =
        |presence| Input::Kernel { group: WEB, address: SIP, state: KernelState::Is(presence) };
    rig.input(is(Presence::Present));
    let reply = |rig: &mut Rig| {
        let assignments = vec![Assignment { address: "x".into(), group: "api".into() }];
        let beat = Heartbeat { assignments, ..(*rig.heartbeat(B, Beat::idle())).clone() };
        beat_answers(&rig.request(B, Request::Heartbeat(Arc::new(beat))))[0].assignments[0].1
    };

    let out = rig.input(Input::Reload(Arc::new(of_kind(AddressKind::SecondaryIp, "-x"))));
    assert!(out.contains(&Output::Revoke { call: call.id }));
    assert_eq!(kernel_requests(&out), [(SIP, Presence::Absent)]);
    assert_eq!(rig.group().addresses, []);

    let out = rig.finish(&call, CallOutcome::NotStarted);
    assert_eq!(mutating(&out), []);
    assert_eq!(reply(&mut rig), AssignmentReply::Conflict);
    rig.input(is(Presence::Absent));
    assert_eq!(reply(&mut rig), AssignmentReply::Missing);
    assert_eq!(rig.role(), RoleName::Master);
}

#[test]
fn removing_last_layer_2_vip_removes_firewall_allow_rule() {
    let (mut rig, _) = elected_over(of_kind(AddressKind::Announced, "x"), None);
    let out = rig.input(Input::Reload(Arc::new(of_kind(AddressKind::Announced, "-x"))));
    assert!(out.contains(&Output::Permit { group: WEB, permit: Permit::Close }));
    assert_eq!(kernel_requests(&out), [(SIP, Presence::Absent)]);
}

#[test]
fn adding_and_removing_second_group_does_not_disturb_first_group() {
    for base in [config as File, pair] {
        let nodes: Vec<NodeId> = base(A).members().collect();
        let added = |node| edited(with_groups(base(node), &[("web", &["x"]), ("api", &["y"])]));
        let removed = |node| with_groups(base(node), &[("web", &["x"]), ("-api", &["y"])]);
        let mut net = settled(nodes.iter().map(|node| one(base(*node))));
        for _ in 0..2 {
            reload(&mut net, B, added(B));
            let status = net.node_status(B);
            assert_eq!((status.groups.len(), status.pending[0].address), (1, None));
            assert!(status.pending[0].waits_for.contains(&A));
            nodes.iter().for_each(|node| reload(&mut net, *node, added(*node)));
            assert!(nodes.iter().all(|node| net.node_status(*node).pending.is_empty()));
            let master = net.node_status(A).groups[1].master.expect("the new group has a master");
            assert_eq!(
                net.node_status(master).groups[1].addresses[0].ownership,
                OwnershipName::Owned
            );

            nodes.iter().rev().for_each(|node| reload(&mut net, *node, removed(*node)));
            for status in nodes.iter().map(|node| net.node_status(*node)) {
                assert_eq!(status.groups.len(), 1);
                assert!(status.alarms.iter().all(|(name, _, _)| name.group() != Some(API)));
            }
        }
        let moved = |event: &Event| {
            event.group == Some(WEB) && matches!(event.kind, EventKind::RoleChanged { .. })
        };
        assert!(!net.journal.iter().any(|(_, _, event)| moved(event)));
    }
}

#[test]
fn unsafe_group_changes_are_refused_with_advice_on_safe_steps() {
    let refusals = |groups: &[(&str, &[&str])]| {
        reload_refusals(&in_web(A), &with_groups(config(A), groups)).join("\n")
    };
    let moved = refusals(&[("web", &["-x"]), ("api", &["x"])]);
    assert!(moved.contains("move x from web to api") && moved.contains("remove the address"));
    assert!(refusals(&[("web", &["-x", "x"]), ("api", &[])]).contains("change x in web"));
    assert!(refusals(&[("-web", &["x"]), ("api", &[])]).contains("first group"));
    assert_eq!(refusals(&[("web", &["-x", "y"]), ("-api", &[]), ("mail", &["z"])]), "");
}

#[test]
fn former_master_stays_electable_if_last_vip_is_removed_just_after_failover() {
    let file = |node, address| {
        let slow = with(config(node), |config| config.propagation_delay = SETTLE * 4);
        with_groups(slow, &[("web", &[address])])
    };
    let mut net = settled([A, B, W].map(|node| file(node, "x")));
    net.cut(A, B);
    net.cut(A, W);
    net.run(Duration::from_secs(5));
    net.heal();
    reload(&mut net, A, file(A, "-x"));
    assert_eq!(net.masters(), [B]);

    net.kill(B);
    net.run(SETTLE * 6);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn standby_with_same_unloaded_edit_rejoins_while_added_vip_waits_for_reference() {
    let scanned = |node| with(config(node), |config| config.scanned = true);
    let scan = |disk| Input::Manifest(scan_of(Files { disk, loaded: 0 }));
    let mut net = Net::new([A, B, W].map(|node| one(scanned(node))));
    [A, B].into_iter().for_each(|node| net.input(node, scan(0)));
    net.run(SETTLE * 2);

    // The master's unloaded file keeps the new `vipward.toml` from becoming the reference.
    net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
    for node in [A, B, W] {
        net.input(node, scan(1));
        reload(&mut net, node, two(scanned(node)));
    }
    net.input(B, Input::Maintenance { id: OperatorId(2), node: B, on: false });
    net.run(SETTLE * 4);

    assert_eq!(net.standing(B), Standing::Ready);
    assert!(!net.alarms(A).contains(&AlarmName::ConfigDrift(B)));
    assert_eq!(net.node_status(B).pending.len(), 1);

    // A node without stored addresses would use the added VIP at once.
    let mut wiped = net.clone();
    wiped.kill(B);
    wiped.lose_disk(B);
    wiped.start(B);
    wiped.input(B, scan(1));
    wiped.run(SETTLE * 4);
    assert_eq!(wiped.standing(B), Standing::Quarantined);

    // Reloading the master's load balancer ends the wait.
    net.input(A, Input::Manifest(scan_of(Files { disk: 1, loaded: 1 })));
    net.run(SETTLE);
    assert_eq!(claims(&net).last(), Some(&(A, WEB, SECOND)));
}
