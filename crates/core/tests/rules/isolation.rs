//! With `on_isolation = "release"`, a node without a quorum removes the VIPs from its kernel, so that two nodes do not
//! answer for them (rule: release on isolation).

use vipward_core::Presence::{Absent, Present};
use vipward_core::*;

use crate::fixture::*;
use crate::handover::offer;
use crate::outputs::*;
use crate::starting_states::*;

fn releasing(me: NodeId) -> Config {
    with(secondary(me), |config| config.groups[0].on_isolation = OnIsolation::Release)
}

fn kernel_reports(presence: Presence) -> Input {
    Input::Kernel { group: WEB, address: SIP, state: KernelState::Is(presence) }
}

/// `lb-a` when its lease has just expired, and the outputs of that step.
fn isolated() -> (Rig, Vec<Output>) {
    let mut rig = master_of(releasing(A));
    rig.input(kernel_reports(Present));
    rig.answering.clear();
    let mut out = Vec::new();
    while rig.role() == RoleName::Master || role_changes(&out).is_empty() {
        out = rig.run_to(rig.node.next_deadline());
    }
    (rig, out)
}

#[test]
fn isolated_master_removes_vip_when_lease_ends() {
    let (rig, out) = isolated();
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    assert!(hooks(&out).iter().any(|hook| hook.point == HookPoint::Holding));
    assert_eq!(rig.group().on_isolation, OnIsolation::Release);
}

#[test]
fn reelection_restores_vip() {
    let (mut rig, _) = isolated();
    rig.input(kernel_reports(Absent));
    beat_all(&mut rig);
    let beat = next_beat(&mut rig, W);
    let input = rig.answering_beat(W, &beat, Renewal::None, None);
    let out = rig.input(input);
    assert_eq!(kernel_requests(&out), [], "the VIP must not be added before the election");
    let request = candidacy(&out);
    let out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(kernel_requests(&out), [(SIP, Present)]);
}

#[test]
fn node_that_starts_isolated_removes_leftover_vip_after_one_lease() {
    // The daemon starts with the VIP in its kernel and no reachable peer.
    let mut rig = Rig::new(releasing(A));
    rig.held = held_by("eni-a", A);
    let mut out = rig.input(kernel_reports(Present));
    // The node keeps the VIP for one lease, because all nodes may have restarted together.
    out.extend(rig.run_to(at(0) + LEASE));
    assert_eq!(kernel_requests(&out), []);
    let out = rig.pass(H);
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
}

#[test]
fn newly_started_standby_with_quorum_keeps_leftover_vip_on_interface() {
    let mut rig = Rig::new(releasing(B));
    rig.input(kernel_reports(Present));
    let mut out = Vec::new();
    while rig.now < at(2_900) {
        out.extend(rig.pass(millis(100)));
        out.extend(rig.beat(W, Beat::idle()));
    }
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn release_on_isolation_makes_stopping_master_switch_over_instead_of_keeping_role() {
    // `on_stop = "hold"` is ignored, because nothing would remove the VIP from the kernel if the daemon never
    // restarted.
    let config = with(releasing(A), |config| config.on_stop = OnStop::Hold);
    let mut rig = master_of(config);
    assert_eq!(offer(&rig.input(Input::Stop)).0, B);
}
