//! A former master keeps serving until the cloud has moved its traffic (rule: departure).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::{answer_offer, offer};
use crate::outputs::*;
use crate::starting_states::*;

const DELAY: Duration = Duration::from_secs(5);

/// A stopping master that has resigned in favour of `lb-b`.
fn resigned(config: Config) -> Rig {
    let mut rig = master_of(with(config, |config| config.propagation_delay = DELAY));
    let (_, request) = offer(&rig.input(Input::Stop));
    assert!(!stopped(&answer_offer(&mut rig, B, request.send, Ok(Done::Accepted))));
    rig
}

/// Lets time pass while `lb-b` sends this heartbeat.
fn run_with_heartbeats(rig: &mut Rig, beat: &Beat, duration: Duration) -> Vec<Output> {
    let (until, mut out) = (rig.now + duration, Vec::new());
    while rig.now < until && !stopped(&out) {
        out.extend(rig.beat(B, beat.clone()));
        out.extend(rig.beat(W, Beat::idle()));
        out.extend(rig.run_to(until.min(rig.now + H / 2)));
    }
    out
}

#[test]
fn stopping_master_exits_only_after_vip_move_has_propagated() {
    let mut rig = resigned(config(A));
    assert!(!stopped(&run_with_heartbeats(&mut rig, &Beat::master(900), millis(4_000))));
    assert!(!stopped(&run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY - millis(1))));
    assert!(stopped(&rig.pass(millis(1))));
}

#[test]
fn propagation_delay_restarts_if_successor_stops_reporting_that_it_owns_vip() {
    let mut rig = resigned(config(A));
    run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY / 2);
    run_with_heartbeats(&mut rig, &Beat::master(900), H);
    assert!(!stopped(&run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY - millis(1))));
    assert!(stopped(&rig.pass(millis(1))));
}

#[test]
fn slow_cloud_does_not_delay_stop_beyond_its_timeout() {
    let mut rig = resigned(with(secondary(A), |config| config.call_timeout = millis(60_000)));
    let mut out = run_with_heartbeats(&mut rig, &Beat::master(900), STOP_TIMEOUT - millis(1));
    assert!(!stopped(&out));
    out.extend(rig.pass(millis(1)));
    assert!(stopped(&out));
    // The cloud still sends client traffic to this node, so removing the VIP would cause an outage.
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn stopping_master_does_not_wait_for_dead_successor() {
    let mut rig = resigned(config(A));
    run_with_heartbeats(&mut rig, &Beat::master(900), H);
    rig.answering = vec![W];
    assert!(stopped(&rig.pass(LEASE + H)));
}

#[test]
fn former_master_keeps_vip_on_interface_until_cloud_has_redirected_traffic() {
    let mut rig = resigned(secondary(A));
    rig.held = held_by("eni-b", B);
    let out = run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY - millis(1));
    assert_eq!(kernel_requests(&out), []);
    assert_eq!(kernel_requests(&rig.pass(millis(1))), [(SIP, Presence::Absent)]);
}

#[test]
fn shutdown_just_after_switchover_waits_for_remaining_propagation_delay() {
    let mut rig = master_of(with(config(A), |config| config.propagation_delay = DELAY));
    rig.held = held_by("assoc-b", B);
    run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY / 2);
    assert!(!stopped(&rig.input(Input::Stop)));
    assert!(!stopped(&run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY / 2 - millis(1))));
    assert!(stopped(&rig.pass(millis(1))));
}

#[test]
fn kernel_keeps_address_while_successor_cannot_claim_it() {
    let mut rig = master_of(with(secondary(A), |config| config.propagation_delay = DELAY));
    rig.reads = false;
    assert_eq!(kernel_requests(&run_with_heartbeats(&mut rig, &Beat::master(900), H * 120)), []);
}

#[test]
fn restarted_node_keeps_vip_until_move_to_new_master_has_propagated() {
    let mut rig = Rig::new(with(secondary(A), |config| config.propagation_delay = DELAY));
    rig.reads = false;
    assert_eq!(kernel_requests(&run_with_heartbeats(&mut rig, &Beat::master(900), H * 30)), []);
    assert_eq!(
        kernel_requests(&run_with_heartbeats(&mut rig, &Beat::owner(900), DELAY - millis(1))),
        []
    );
    assert_eq!(kernel_requests(&rig.pass(millis(1))), [(SIP, Presence::Absent)]);
}

#[test]
fn former_master_keeps_vip_in_kernel_while_cloud_still_shows_it_as_owner() {
    let mut rig = master_of(with(secondary(A), |config| config.propagation_delay = DELAY));
    rig.held = held_by("eni-a", A);
    assert_eq!(kernel_requests(&run_with_heartbeats(&mut rig, &Beat::owner(900), H * 10)), []);
    rig.held = held_by("eni-b", B);
    assert_eq!(
        kernel_requests(&run_with_heartbeats(&mut rig, &Beat::owner(900), H * 10)),
        [(SIP, Presence::Absent)]
    );
}

#[test]
fn former_master_removes_vip_only_if_successor_has_claimed_same_vips() {
    let cases = [
        (VipSet::default(), vec![]),
        (VipSet::of("10.0.1.51"), vec![]),
        (VipSet::of("10.0.1.50"), vec![(SIP, Presence::Absent)]),
    ];
    for (claimed, expected) in cases {
        let named = with(secondary(A), |it| it.groups[0].address_names = vec!["10.0.1.50".into()]);
        let mut rig = master_of(named);
        rig.reads = false;
        let vips = VipReport {
            has_lost_link: false,
            last_owner: None,
            able: 1,
            total: 1,
            claimed,
            configured: true,
            routed: false,
            disputes: false,
            route_target: None,
            lvs: None,
        };
        let beat = Beat { vips: Some(vips), ..Beat::owner(900) };
        assert_eq!(kernel_requests(&run_with_heartbeats(&mut rig, &beat, H * 30)), expected);
    }
}

#[test]
fn peer_is_recognized_as_route_owner_by_interface_id_in_its_heartbeat() {
    let mut rig = Rig::new(routes(A));
    let target = AssociationId("eni-b".into());
    rig.held = Some(Association { id: target.clone(), holder: Holder::Outside("eni-b".into()) });
    let vips = VipReport {
        has_lost_link: false,
        last_owner: None,
        able: 2,
        total: 2,
        claimed: [VipSet::of(""); 2].into_iter().sum(),
        configured: true,
        routed: false,
        disputes: false,
        route_target: Some(target),
        lvs: None,
    };
    run_with_heartbeats(&mut rig, &Beat { vips: Some(vips), ..Beat::owner(900) }, H * 10);
    assert_eq!(rig.group().addresses[0].holder, Some(Holder::Node(B)));
}
