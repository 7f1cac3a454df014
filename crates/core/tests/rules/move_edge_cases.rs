//! Edge cases of switchovers, firewall rules and failover drills that could leave a group's VIPs without service.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;

const C: NodeId = NodeId(3);

fn ends_in(net: &Net, within: Duration) -> Input {
    let (kind, at) = (NoticeKind::Ends, net.now + within);
    Input::Notices(vec![Notice { kind, at, what: "the instance ends".into() }])
}

fn vitals(declining: bool) -> Input {
    let (signal, value) = (DegradationSignal::Memory, Permille(if declining { 950 } else { 100 }));
    let decline = Degradation { signal, value, what: "memory".into(), moves: true };
    let declines = declining.then_some(decline).into_iter().collect();
    let values = vec![(signal, value)];
    Input::Vitals(Some(Vitals { declines, values, overload: vec![], acts: true }))
}

/// lb-c, which outranks lb-b, is being added. The witness cannot store the new list, so the change stays unfinished.
fn half_added() -> Net {
    let file = |me, added: bool| {
        with(config(me), |config| {
            let (name, at) = ("lb-c".into(), "lb-c:7400".into());
            config.nodes.push(NodeConfig { name, at, witness: false, links: 1, gone: !added });
            config.groups[0].priorities.push(Some(priority(150)));
        })
    };
    let mut net = Net::new([file(A, false), file(B, false), file(W, false), file(C, true)]);
    net.kill(C);
    net.run(H * 60);
    net.start(C);
    net.unwritable.insert(W);
    for id in [A, B, W] {
        assert_eq!(net.try_reload(id, file(id, true)), Vec::<String>::new());
        net.run(H * 5);
    }
    net.run(H * 60);
    assert_eq!((net.masters(), net.standing(C)), (vec![A], Standing::Ready));
    net.clear_history();
    net
}

#[test]
fn switchover_skips_preferred_standby_that_is_still_being_added_to_cluster() {
    let mut net = half_added();
    net.input(A, ends_in(&net, H * 120));
    let mut without_master = 0;
    for _ in 0..1_200 {
        net.run(H / 10);
        without_master += u32::from(net.masters().is_empty());
    }
    let resigned = net.role_changes().iter().filter(|it| it.2 == RoleName::Holding).count();
    let gap = H / 10 * without_master;
    assert!(
        net.masters() == [B] && gap < H,
        "{:?} is master after {resigned} resignations and {gap:?} without a master",
        net.masters()
    );
}

#[test]
fn imminent_termination_moves_group_despite_earlier_manual_failback() {
    // The group leaves lb-a because its instance will be retired next week, and an operator moves the group back.
    let mut net = Net::settled();
    net.input(A, ends_in(&net, H * 600_000));
    net.run(H * 30);
    assert_eq!(net.masters(), [B]);
    net.input(B, switchover(Some(A), false));
    net.run(H * 30);
    assert_eq!(net.masters(), [A]);
    net.input(A, ends_in(&net, H * 120));
    net.run(H * 119);
    assert_eq!(net.masters(), [B], "the VIP must move before the instance terminates");
}

#[test]
fn failed_switchover_is_retried_before_termination_despite_move_limit() {
    let few = |me| with(config(me), |config| config.moves_per_hour = 1);
    let mut net = Net::new([few(A), few(B), few(W)]);
    net.run(H * 30);
    net.input(A, switchover(Some(B), false));
    net.run(H * 30);
    assert_eq!(net.masters(), [B]);
    net.cut(A, B);
    net.input(B, ends_in(&net, H * 120));
    net.run(millis(10));
    net.heal();
    net.run(H * 119);
    assert_eq!(net.masters(), [A], "the VIP must move before the instance terminates");
}

#[test]
fn switchover_command_is_answered_while_automatic_switchover_is_being_prepared() {
    let mut net = Net::new([A, B, W].map(three_balancers));
    net.run(H * 30);
    net.input(B, vitals(false));
    net.run(H * 2);
    // lb-a asks lb-b whether it is healthier. Before the reply, an operator requests a switchover to lb-c.
    net.input(A, vitals(true));
    net.input(A, switchover(Some(W), false));
    net.run(H * 120);
    assert_eq!(
        net.command_results.len(),
        1,
        "the command was never answered; {:?} is master",
        net.masters()
    );
}

#[test]
fn degraded_master_pages_operator_if_standby_is_dead() {
    let mut net = Net::settled();
    net.kill(B);
    for _ in 0..90 {
        net.input(A, vitals(true));
        net.run(H * 10);
    }
    let paged = net.alarms(A).contains(&AlarmName::Declining(Severity::Page));
    assert!(paged, "{:?}", net.node_status(A).alarms);
}

fn announced() -> Net {
    let mut net = Net::new([A, B, W].map(|me| {
        with(config(me), |config| {
            config.groups[0].addresses = vec![AddressKind::Announced];
            config.groups[0].on_isolation = OnIsolation::Release;
        })
    }));
    net.run(H * 30);
    assert_eq!(net.masters(), [A]);
    net.input(A, kernel(KernelState::Is(Presence::Present)));
    net
}

fn kernel(state: KernelState) -> Input {
    Input::Kernel { group: WEB, address: SIP, state }
}

#[test]
fn master_fails_over_when_kernel_refuses_firewall_rule_for_vip() {
    let mut net = announced();
    net.permits.clear();
    for _ in 0..6_000 {
        net.run(H / 20);
        // The daemon reports `PermitRanOut` whenever nftables rejects the rule that allows the VIP's traffic.
        while let Some((_, node, permit)) = net.permits.pop() {
            if node == A && permit != Permit::Close {
                net.input(A, Input::PermitRanOut { group: WEB });
            }
        }
    }
    assert_eq!(net.masters(), [B], "five minutes without service; alarms: {:?}", net.alarms(A));
}

#[test]
fn master_fails_over_when_kernel_refuses_layer_2_vip() {
    let mut net = announced();
    net.input(A, kernel(KernelState::Is(Presence::Absent)));
    net.input(A, kernel(KernelState::Failed { what: "no interface has that subnet".into() }));
    net.run(H * 300);
    assert_eq!(net.masters(), [B], "five minutes without service; alarms: {:?}", net.alarms(A));
}

fn all_agree(net: &mut Net, step: DrillStep) -> bool {
    let (kind, lasts) = (DrillKind::Crash, H * 300);
    let drill = Drill { asked_at: 1, kind, node: A, observer: Some(W), lasts };
    net.command_results.clear();
    for to in [A, B, W] {
        net.input(A, Input::Drill { id: OperatorId(9), to, order: DrillCommand { drill, step } });
        net.run(millis(10));
    }
    assert_eq!(net.command_results.len(), 3);
    net.command_results.iter().all(Result::is_ok)
}

#[test]
fn drill_injects_no_fault_after_standby_check_fails() {
    let mut net = Net::new([A, B, W].map(|me| {
        with(config(me), |config| {
            let (name, effect) = ("nginx".into(), CheckEffect::Fatal);
            config.checks = vec![CheckConfig { name, rise: 1, fall: 1, effect, groups: vec![] }];
        })
    }));
    let check = |passed| Input::CheckResult { check: CheckId(0), passed };
    [A, B].into_iter().for_each(|id| net.input(id, check(true)));
    net.run(H * 60);
    assert!(all_agree(&mut net, DrillStep::Open), "{:?}", net.command_results);
    net.input(B, check(false));
    net.run(LEASE);
    assert!(!all_agree(&mut net, DrillStep::Strike), "all agree to kill the only healthy balancer");
}

#[test]
fn expired_drill_injects_no_fault() {
    let mut net = Net::settled();
    assert!(all_agree(&mut net, DrillStep::Open), "{:?}", net.command_results);
    net.run(H * 400);
    assert_eq!(net.node_status(A).drill, None);
    assert!(!all_agree(&mut net, DrillStep::Strike), "all agree although the drill has expired");
}

/// Found by simulation seed 1009237.
#[test]
fn candidate_that_receives_nothing_does_not_block_election() {
    // lb-b and the witness stay connected throughout.
    let mut net = Net::new([A, B, W].map(|me| {
        with(config(me), |config| {
            config.restart_grace = H * 120;
            config.timing = Timing::new(H, 3, H * 30, false).unwrap();
            config.groups[0].addresses.clear();
        })
    }));
    net.run(H * 30);
    net.input(A, switchover(Some(B), false));
    net.run(H * 30);
    // The master's daemon restarts. A moment later lb-a can send, but receives nothing.
    net.kill(B);
    net.start(B);
    net.run(H / 2);
    net.cut_one_way(B, A);
    net.cut_one_way(W, A);
    let began = net.now;
    while net.masters().is_empty() && net.now.since(began) < H * 300 {
        net.run(H);
    }
    assert!(net.now.since(began) <= LEASE * 10, "no master for {:?}", net.now.since(began));
}
