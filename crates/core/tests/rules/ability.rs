//! The node that can serve the most VIPs is master (rule: ability).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::storage::pair;
use crate::takeover::{announced, checked, kernel, running, verdict};

const SECOND: AddressId = AddressId(1);

pub(crate) fn with_two_vips(config: Config) -> Config {
    with(config, |it| it.groups[0].addresses = vec![it.groups[0].addresses[0]; 2])
}

fn set_second_carrier(net: &mut Net, node: NodeId, is_up: bool) {
    let state = KernelState::Interface { problem: (!is_up).then(|| "no carrier".into()) };
    net.input(node, Input::Kernel { group: WEB, address: SECOND, state });
    net.run(H);
}

fn elected(net: &Net) -> Vec<NodeId> {
    net.role_changes().into_iter().filter(|it| it.2 == RoleName::Master).map(|it| it.0).collect()
}

/// Makes the mock cloud refuse `node`'s claims of the second VIP. Cloud API reads fail too, because the mock cannot
/// report a different owner for each VIP.
fn refuse_second_vip(net: &mut Net, node: NodeId) {
    net.refused.insert((node, SECOND));
    net.reads_fail = true;
}

#[test]
fn switchover_is_refused_if_target_cannot_add_vip_to_its_interface() {
    let mut net = running([A, B, W].map(secondary));
    net.input(B, kernel(KernelState::Interface { problem: Some("no CAP_NET_ADMIN".into()) }));
    net.run(H);
    assert!(matches!(verdict(&net, A).finding, Finding::AtRisk { risk: Risk::NoStandby, .. }));
    net.input(A, switchover(Some(B), true));
    assert_eq!(net.command_results, [Err(Refusal::Unhealthy(B))]);
}

#[test]
fn failure_to_add_vip_to_masters_kernel_causes_outage_and_failover() {
    let mut net = running([A, B, W].map(secondary));
    net.input(A, kernel(KernelState::Is(Presence::Absent)));
    net.input(A, kernel(KernelState::Failed { what: "not permitted".into() }));
    net.run(H);
    for node in [A, B, W] {
        assert_eq!(verdict(&net, node).finding, Finding::Down(Outage::NotConfigured { holder: A }));
    }
    net.run(LEASE + H);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn vip_missing_from_owners_kernel_raises_alarm_while_group_has_no_master() {
    let mut net = running([A, B, W].map(secondary));
    net.kill(B);
    net.restart_with(A, Digest([42; 32]));
    net.input(A, kernel(KernelState::Is(Presence::Absent)));
    net.run(H * 30);
    for node in [A, W] {
        assert_eq!(verdict(&net, node).finding, Finding::Down(Outage::NotConfigured { holder: A }));
    }
    assert!(net.alarms(A).contains(&AlarmName::NotServing(WEB)));
}

#[test]
fn interface_failure_on_both_nodes_neither_causes_nor_blocks_failover() {
    let mut net = running([A, B].map(pair).map(announced).map(with_two_vips));
    [B, A].into_iter().for_each(|node| set_second_carrier(&mut net, node, false));
    net.cut(A, B);
    net.run(H * 10);
    net.heal();
    net.run(H * 20);
    assert_eq!((net.masters(), elected(&net)), (vec![A], vec![]));
    assert_eq!(verdict(&net, B).finding.level(), Level::Down);
    net.kill(A);
    net.run(H * 10);
    assert_eq!(net.masters(), [B]);
}

#[test]
fn standby_takes_over_if_it_can_serve_more_vips_than_master() {
    let mut net = running([A, B, W].map(config).map(announced).map(with_two_vips));
    [B, A].into_iter().for_each(|node| set_second_carrier(&mut net, node, false));
    set_second_carrier(&mut net, B, true);
    assert_eq!(elected(&net), [B]);
}

#[test]
fn switchover_that_claims_only_some_vips_is_undone() {
    let mut net = running([A, B, W].map(config).map(with_two_vips));
    refuse_second_vip(&mut net, B);
    net.input(A, switchover(Some(B), false));
    net.run(H * 10);
    assert_eq!(elected(&net), [B, A]);
    assert_eq!(net.command_results, [Err(Refusal::RolledBack(B))]);
}

#[test]
fn unclaimable_vip_does_not_cause_endless_failovers() {
    let mut net = running([A, B, W].map(config).map(with_two_vips));
    [A, B].into_iter().for_each(|node| refuse_second_vip(&mut net, node));
    net.input(A, switchover(Some(B), false));
    net.run(H * 500);
    assert_eq!(net.try_reload(B, checked(with_two_vips(config(B)))), Vec::<String>::new());
    net.run(H * 100);
    assert_eq!(elected(&net), [B, A]);
}

#[test]
fn node_that_claimed_only_some_vips_preempts_again_only_after_reload() {
    let preempting = |me| with(with_two_vips(config(me)), |it| it.groups[0].preempt = true);
    let mut net = running([A, B, W].map(preempting));
    refuse_second_vip(&mut net, A);
    net.kill(A);
    net.run(H * 5);
    net.start(A);
    net.run(H * 1_000);
    assert_eq!(elected(&net), [B, A, B]);
    net.refused.clear();
    assert_eq!(net.try_reload(A, checked(preempting(A))), Vec::<String>::new());
    net.run(H * 100);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn lower_priority_standby_eventually_counts_as_healthy_after_failed_claim() {
    let preempting = |me| with(with_two_vips(config(me)), |it| it.groups[0].preempt = true);
    let mut net = running([A, B, W].map(preempting));
    refuse_second_vip(&mut net, B);
    net.input(A, switchover(Some(B), false));
    net.run(H * 10);
    assert_eq!(verdict(&net, A).finding.level(), Level::AtRisk);
    net.run(H * 200);
    assert_eq!(verdict(&net, A).finding.level(), Level::Ok);
}

#[test]
fn switchover_succeeds_if_both_nodes_have_same_interface_problem() {
    let mut net = running([A, B, W].map(secondary).map(with_two_vips));
    [B, A].into_iter().for_each(|node| set_second_carrier(&mut net, node, false));
    net.input(A, switchover(Some(B), false));
    net.run(H * 3);
    assert_eq!(net.command_results, [Ok(Done::Leads(B))]);
}

#[test]
fn master_with_interface_down_does_not_fail_over_to_just_started_standby() {
    let mut net = running([A, B, W].map(secondary).map(with_two_vips));
    [B, A].into_iter().for_each(|node| set_second_carrier(&mut net, node, false));
    net.kill(B);
    net.start(B);
    net.run(LEASE * 2);
    set_second_carrier(&mut net, B, false);
    net.run(H * 60);
    assert_eq!(elected(&net), []);
}

fn outside() -> Option<Association> {
    Some(Association { id: AssociationId("taken".into()), holder: Holder::Outside("eni-9".into()) })
}

#[test]
fn master_without_api_access_resigns_only_after_losing_vip() {
    for owner in [None, outside()] {
        let mut net = running([A, B, W].map(config));
        net.failing.insert(A, CallOutcome::Timeout);
        net.run(H * 200);
        assert_eq!(elected(&net), []);
        net.held = owner;
        net.run(H * 100);
        assert_eq!((elected(&net), net.holder()), (vec![B], Some(B)));
    }
}

#[test]
fn no_failover_if_standby_sees_vip_on_unknown_eni_that_may_belong_to_master() {
    let mut net = running([A, B, W].map(config));
    net.failing.insert(A, CallOutcome::Timeout);
    net.held = outside();
    net.kill(B);
    net.start(B);
    net.run(H * 200);
    assert_eq!(elected(&net), []);
}

#[test]
fn standby_restart_causes_no_failover_if_neither_node_can_add_vip_to_kernel() {
    let mut net = running([A, B, W].map(config));
    let refuse = |net: &mut Net, node| {
        net.input(node, kernel(KernelState::Is(Presence::Absent)));
        net.input(node, kernel(KernelState::Failed { what: "no such interface".into() }));
    };
    net.kill(B);
    refuse(&mut net, A);
    net.run(LEASE * 2);
    net.start(B);
    net.run(LEASE);
    refuse(&mut net, B);
    net.run(H * 60);
    assert_eq!(elected(&net), []);
}

#[test]
fn third_node_takes_over_from_two_failing_nodes_despite_flap_damping() {
    let mut net = running([A, B, W].map(|me| {
        with(config(me), |it| {
            it.nodes[W.index()].witness = false;
            it.groups[0].priorities[W.index()] = Some(priority(1));
            (it.moves_per_hour, it.call_timeout) = (4, millis(500));
        })
    }));
    net.reads_fail = true;
    net.refused.extend([A, B].map(|node| (node, AddressId(0))));
    // `A` and `B` both fail to claim the VIP, and take turns as master until the pause between failovers has reached
    // its maximum.
    net.kill(W);
    net.input(A, switchover(Some(B), true));
    net.run(millis(600_000));
    assert!(elected(&net).len() > 8, "{:?}", elected(&net));
    net.start(W);
    net.run(millis(240_000));
    assert_eq!(net.masters(), [W]);
}

pub(crate) fn default_route(state: DefaultRoute) -> Input {
    Input::DefaultRoutes([((WEB, AddressId(0)), state)].into())
}

#[test]
fn standby_started_without_default_route_is_unhealthy_only_if_master_has_one() {
    let mut net = running([A, B, W].map(config));
    net.input(B, default_route(DefaultRoute::Absent));
    for (on_master, level) in
        [(DefaultRoute::Absent, Level::Ok), (DefaultRoute::Present, Level::AtRisk)]
    {
        net.input(A, default_route(on_master));
        net.run(H * 3);
        assert_eq!(verdict(&net, A).finding.level(), level);
    }
}

#[test]
fn standby_that_can_serve_no_vip_leaves_them_to_an_unreachable_master() {
    let no_interface = || kernel(KernelState::Interface { problem: Some("no carrier".into()) });
    for fail in [Net::kill, Net::isolate] {
        for problem in [default_route(DefaultRoute::Lost), no_interface()] {
            let mut net = running([A, B, W].map(secondary));
            net.input(B, problem);
            net.run(H * 3);

            // The master's load balancer may still be serving clients.
            fail(&mut net, A);
            net.run(H * 60);
            assert_eq!((net.holder(), elected(&net)), (Some(A), vec![]));

            net.input(B, default_route(DefaultRoute::Present));
            net.input(B, kernel(KernelState::Interface { problem: None }));
            net.run(H * 10);
            assert_eq!(net.holder(), Some(B));
        }
    }
}

#[test]
fn standby_without_default_route_takes_vips_that_the_unreachable_master_cannot_serve() {
    let take_over = |mut net: Net| {
        net.input(B, default_route(DefaultRoute::Lost));
        net.run(H * 3);
        net.isolate(A);
        net.run(H * 10);
        assert_eq!(net.masters(), [B]);
    };

    // An isolated master releases its announced VIPs.
    take_over(running([A, B, W].map(config).map(announced)));

    let mut net = running([A, B, W].map(secondary));
    net.input(B, default_route(DefaultRoute::Lost));
    net.run(H * 3);
    net.input(A, default_route(DefaultRoute::Lost));
    take_over(net);
}

#[test]
fn a_master_without_its_default_route_yields_only_to_a_standby_that_has_one() {
    let mut net = running([A, B, W].map(config).map(announced));
    net.input(A, kernel(KernelState::Is(Presence::Present)));
    assert_eq!(verdict(&net, A).finding.level(), Level::Ok);
    for node in [B, A] {
        net.input(node, default_route(DefaultRoute::Lost));
        net.run(H * 10);
    }
    assert_eq!((net.masters(), elected(&net)), (vec![A], vec![]));
    assert_eq!(verdict(&net, W).finding.level(), Level::Down);
    net.input(B, default_route(DefaultRoute::Present));
    net.run(H * 2);
    assert_eq!(net.masters(), [B]);
    net.input(B, kernel(KernelState::Is(Presence::Present)));
    assert_eq!(verdict(&net, B).finding.level(), Level::AtRisk);
}

/// `lb-a` fails together with the API. It returns as master before the API does.
fn returned_before_the_api() -> Net {
    let mut net = Net::settled();
    for node in [A, B] {
        net.failing.insert(node, CallOutcome::Timeout);
    }
    crate::health_status::fail_preflight(&mut net, B);
    net.kill(A);
    net.run(Duration::from_secs(30));
    net.reboot(A);
    crate::health_status::fail_preflight(&mut net, A);
    net.run(Duration::from_secs(120));
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
    net
}

fn restore_api(net: &mut Net, node: NodeId) {
    net.failing.remove(&node);
    net.input(node, Input::Preflight { problems: Vec::new() });
    net.run(Duration::from_secs(60));
}

#[test]
fn last_known_owner_is_not_down_and_stays_while_its_reads_fail() {
    let mut net = returned_before_the_api();
    assert_eq!(net.node_status(A).verdict[0].finding.served_by(), Some(A));

    restore_api(&mut net, B);
    assert_eq!((net.masters(), net.moves.clone()), (vec![A], vec![]));
}

#[test]
fn master_whose_reads_fail_hands_over_once_the_standby_sees_the_vip_elsewhere() {
    let mut net = returned_before_the_api();
    net.held = None;
    restore_api(&mut net, B);
    assert_eq!((net.masters(), net.holder()), (vec![B], Some(B)));
}
