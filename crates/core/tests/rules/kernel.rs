//! The kernel's VIPs follow the node's role. A VIP must be configured where the cloud sends its traffic, and nowhere
//! else once a different node serves it.

use vipward_core::Presence::{Absent, Present};
use vipward_core::*;

use crate::fixture::*;
use crate::handover::{answer_offer, offer};
use crate::outputs::*;
use crate::starting_states::*;

fn kernel_reports(presence: Presence) -> Input {
    Input::Kernel { group: WEB, address: SIP, state: KernelState::Is(presence) }
}

fn failed(what: &str) -> Input {
    let state = KernelState::Failed { what: what.into() };
    Input::Kernel { group: WEB, address: SIP, state }
}

/// The logged changes to the kernel's addresses, with their reasons.
fn changes(out: &[Output]) -> Vec<(Presence, &'static str)> {
    let changes = events(out).into_iter().filter_map(|event| {
        let EventKind::KernelChanged { presence, reason, .. } = event.kind else { return None };
        Some((presence, reason))
    });
    changes.collect()
}

/// A master with a secondary private IP configured in its kernel.
fn serving_master() -> Rig {
    let mut rig = master_of(secondary(A));
    rig.input(kernel_reports(Present));
    rig
}

/// The node of [`serving_master`] just after losing its quorum: it has no lease, but still has the VIP.
fn holding_node() -> Rig {
    let mut rig = serving_master();
    rig.answering.clear();
    while rig.role() != RoleName::Holding {
        assert_eq!(kernel_requests(&rig.pass(millis(100))), []);
    }
    rig
}

/// A heartbeat that reports the election of `lb-b`.
fn elected_elsewhere(term: u64) -> Beat {
    let elected = Some(Elected { term: Term(term), node: B });
    Beat { elected, ..Beat::idle() }
}

#[test]
fn new_master_adds_vip_to_its_interface_before_moving_it_with_cloud_api() {
    for claim in [ClaimMode::Fast, ClaimMode::Fenced] {
        let (_, out) = elected_of(with(secondary(A), |config| config.claim = claim));
        // The step that wins the election configures the kernel first, and then calls the cloud.
        assert_eq!(kernel_requests(&out), [(SIP, Present)]);
        let place = |of: fn(&Output) -> bool| out.iter().position(of).unwrap();
        let ordered = place(|it| matches!(it, Output::Kernel { .. }));
        let called =
            place(|it| matches!(it, Output::Call(call) if call.operation.mutates().is_some()));
        assert!(ordered < called);
    }
}

#[test]
fn elastic_ip_is_not_configured_in_kernel() {
    let (_, out) = elected_of(mixed(A));
    assert_eq!(kernel_requests(&out), [(AddressId(1), Present)]);
    let (_, out) = elected();
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn master_asks_kernel_to_add_vip_only_once() {
    let mut rig = serving_master();
    let mut out = Vec::new();
    for _ in 0..60 {
        out.extend(rig.pass(H));
        beat_all(&mut rig);
        out.extend(rig.input(Input::OwnershipHint { group: WEB }));
    }
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn election_candidate_neither_adds_nor_removes_vip_on_its_interface() {
    let mut rig = Rig::new(secondary(B));
    rig.held = held_by("eni-b", B);
    let mut out = rig.beat(W, Beat::idle());
    run_until_election(&mut rig);
    assert_eq!(rig.role(), RoleName::Candidate);
    out.extend(rig.input(Input::DeadlineReached));
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn master_that_lost_quorum_keeps_vip_in_kernel() {
    let mut rig = holding_node();
    let mut out = rig.pass(H * 60);
    // The former master keeps the VIP in its kernel even if the cloud shows a different owner, because no other node
    // has reported that it serves the VIP.
    rig.held = held_by("eni-b", B);
    out.extend(rig.input(Input::OwnershipHint { group: WEB }));
    rig.held = None;
    out.extend(rig.input(Input::OwnershipHint { group: WEB }));
    out.extend(rig.pass(H * 60));
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn master_reelected_after_quorum_loss_does_not_add_vip_to_interface_again() {
    let mut rig = holding_node();
    rig.answering = vec![B, W];
    let request = run_until_election(&mut rig);
    let mut out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    out.extend(rig.pass(H * 10));
    assert_eq!(kernel_requests(&out), [], "the kernel already has the VIP");
}

#[test]
fn vip_is_removed_after_successor_claims_it() {
    // The node has either lost its quorum, or still considers itself master.
    for mut rig in [holding_node(), serving_master()] {
        // The witness reports that lb-b has won an election in a higher term.
        let out = rig.beat(W, elected_elsewhere(900));
        // The VIP stays in the former master's kernel until lb-b has claimed it, and is then removed once.
        assert_eq!((rig.role(), kernel_requests(&out)), (RoleName::Backup, vec![]));
        let out = rig.beat(B, Beat::owner(900));
        assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
        let mut out = rig.input(kernel_reports(Absent));
        assert_eq!(changes(&out), [(Absent, "required by this node's role")]);
        for _ in 0..20 {
            out.extend(rig.pass(H));
            out.extend(rig.beat(B, Beat::master(900)));
        }
        assert_eq!(kernel_requests(&out), []);
    }
}

#[test]
fn suspended_master_removes_vip_on_learning_of_successor() {
    let mut rig = serving_master();
    rig.answering.clear();
    rig.sleep(LEASE * 4);
    let out = rig.input(Input::DeadlineReached);
    assert_eq!(kernel_requests(&out), [], "no new master is known");
    let out = rig.beat(B, Beat::owner(900));
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    assert_eq!(mutating(&out), []);
}

#[test]
fn reelected_node_configures_vip_again() {
    let mut rig = serving_master();
    rig.beat(B, Beat::owner(900));
    rig.input(kernel_reports(Absent));
    let request = run_until_election(&mut rig);
    let out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(kernel_requests(&out), [(SIP, Present)]);
}

#[test]
fn restarted_daemon_keeps_vip_in_kernel_while_no_other_owner_is_known() {
    // The restarted node may still own the VIP, because the cloud API shows no different owner.
    for held in [held_by("eni-a", A), None] {
        let mut rig = Rig::new(secondary(A));
        rig.held = held;
        let mut out = rig.input(kernel_reports(Present));
        out.extend(rig.beat(W, Beat::idle()));
        out.extend(rig.pass(millis(500)));
        out.extend(rig.input(Input::OwnershipHint { group: WEB }));
        // Learning that this node itself won the last election does not change the kernel's addresses.
        let elected = Some(Elected { term: Term(900), node: A });
        out.extend(rig.beat(W, Beat { elected, ..Beat::idle() }));
        assert_eq!(rig.role(), RoleName::Backup);
        assert_eq!(kernel_requests(&out), []);
    }
    let mut rig = Rig::new(secondary(A));
    rig.reads = false;
    let mut out = rig.input(kernel_reports(Present));
    out.extend(rig.pass(millis(500)));
    assert_eq!(kernel_requests(&out), [], "the VIP's owner is unknown");
}

#[test]
fn restarted_daemon_removes_vip_from_kernel_only_after_move_is_confirmed() {
    // The daemon has just restarted, and the kernel still has the VIP.
    let start = || {
        let mut rig = Rig::new(secondary(A));
        rig.reads = false;
        rig.input(kernel_reports(Present));
        rig
    };
    // A peer's election does not prove that the VIP has moved, but that peer's completed claim does.
    let mut rig = start();
    assert_eq!(kernel_requests(&rig.beat(W, elected_elsewhere(5))), []);
    assert_eq!(kernel_requests(&rig.beat(B, Beat::master(5))), []);
    assert_eq!(kernel_requests(&rig.beat(B, Beat::owner(5))), [(SIP, Absent)]);
    // Two cloud API reads, two seconds apart, prove a move if they show a different owner, even outside the cluster. A
    // single read may show the state from before the previous daemon process claimed the VIP.
    let outside = Association {
        id: AssociationId("eni-x".into()),
        holder: Holder::Outside("i-0stranger".into()),
    };
    for held in [held_by("eni-b", B), Some(outside)] {
        let mut rig = Rig::new(secondary(A));
        rig.held = held;
        let mut out = rig.input(kernel_reports(Present));
        out.extend(rig.run_to(at(1_999)));
        assert_eq!(kernel_requests(&out), []);
        out.extend(rig.input(Input::OwnershipHint { group: WEB }));
        assert_eq!(kernel_requests(&out), []);
        out.extend(rig.pass(millis(1)));
        assert_eq!(rig.role(), RoleName::Backup);
        assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    }
}

#[test]
fn one_stale_cloud_read_does_not_remove_vip_from_kernel() {
    // The master restarted just after claiming the VIP. Its first cloud API read is stale, and the second is current.
    let mut rig = Rig::new(secondary(A));
    rig.held = held_by("eni-b", B);
    let mut out = rig.input(kernel_reports(Present));
    assert_eq!(reads(&out).len(), 1);
    rig.held = held_by("eni-a", A);
    out.extend(rig.pass(millis(2_000)));
    assert!(reads(&out).len() >= 2, "the node must read the owner again");
    // A further stale read does not remove the VIP from the kernel, because removal needs two consecutive reads that
    // show a different owner.
    rig.held = held_by("eni-b", B);
    out.extend(rig.input(Input::OwnershipHint { group: WEB }));
    assert_eq!(rig.role(), RoleName::Backup);
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn restarted_master_configures_vip_on_reelection() {
    let mut rig = serving_master();
    rig.restart();
    rig.answering.clear();
    rig.incarnations[A.index()] = 2;
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.answering = vec![B, W];
    let out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    assert_eq!(kernel_requests(&out), [(SIP, Present)], "a new process must repeat the request");
}

#[test]
fn witness_neither_adds_nor_removes_vip_on_its_interface() {
    let mut rig = Rig::new(secondary(W));
    let mut out = Vec::new();
    for _ in 0..10 {
        out.extend(rig.pass(H));
        out.extend(rig.beat(A, Beat::master(TERM)));
    }
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn failure_to_add_or_remove_vip_on_interface_raises_alarm_until_it_succeeds() {
    let alarm = AlarmName::KernelAddress(WEB, SIP);
    let (mut rig, out) = elected_of(secondary(A));
    claim(&mut rig, &out);
    rig.input(failed("no permission to change addresses: give the unit CAP_NET_ADMIN"));
    assert!(rig.alarms().contains(&alarm));
    let status = rig.node.status(rig.now);
    let (_, _, message) = status.alarms.iter().find(|(name, _, _)| *name == alarm).unwrap();
    assert!(message.contains("CAP_NET_ADMIN"), "{message}");
    // The alarm about the failure to add the VIP lasts until the kernel reports that the VIP is on the interface.
    rig.input(kernel_reports(Absent));
    assert!(rig.alarms().contains(&alarm));
    rig.input(kernel_reports(Present));
    assert!(!rig.alarms().contains(&alarm));
    // A failed removal of the VIP also raises the alarm, until the VIP is gone.
    rig.beat(B, Beat::owner(900));
    rig.input(failed("device busy"));
    assert!(rig.alarms().contains(&alarm));
    rig.input(kernel_reports(Absent));
    assert!(!rig.alarms().contains(&alarm));
}

#[test]
fn alarm_about_failure_to_add_vip_to_interface_ends_when_peer_takes_over_vip() {
    // Adding the VIP to the master's kernel fails.
    let (mut rig, out) = elected_of(secondary(A));
    claim(&mut rig, &out);
    rig.input(kernel_reports(Absent));
    rig.input(failed("device busy"));
    assert!(rig.alarms().contains(&AlarmName::KernelAddress(WEB, SIP)));
    // Once lb-b owns the VIP, this node no longer needs it, so the alarm ends without a new report from the kernel.
    let out = rig.beat(B, Beat::owner(900));
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    assert!(!rig.alarms().contains(&AlarmName::KernelAddress(WEB, SIP)));
}

#[test]
fn vip_changes_on_interface_are_logged_even_if_other_process_made_them() {
    let (mut rig, out) = elected_of(secondary(A));
    claim(&mut rig, &out);
    // The kernel's first report, that the VIP is absent, is not logged as a change.
    assert_eq!(changes(&rig.input(kernel_reports(Absent))), []);
    assert_eq!(
        changes(&rig.input(kernel_reports(Present))),
        [(Present, "required by this node's role")]
    );
    assert_eq!(
        changes(&rig.input(kernel_reports(Present))),
        [],
        "an unchanged state is not logged"
    );
    let put_back = "restored after something else removed it";
    assert_eq!(changes(&rig.input(kernel_reports(Absent))), [(Absent, put_back)]);
    assert_eq!(
        changes(&rig.input(kernel_reports(Present))),
        [(Present, "required by this node's role")]
    );
    // A VIP that the previous daemon process left on the interface is logged.
    let mut rig = Rig::new(secondary(A));
    assert_eq!(
        changes(&rig.input(kernel_reports(Present))),
        [(Present, "already configured on the interface")]
    );
}

#[test]
fn status_shows_whether_kernel_has_vip() {
    let shown = |rig: &Rig| rig.group().addresses[0].kernel;
    let (mut rig, _) = elected_of(secondary(A));
    assert_eq!(shown(&rig), None);
    for presence in [Absent, Present] {
        rig.input(kernel_reports(presence));
        assert_eq!(shown(&rig), Some(presence));
    }
}

#[test]
fn kernel_report_about_unknown_address_is_ignored() {
    let mut rig = serving_master();
    let address = AddressId(7);
    let state = KernelState::Failed { what: "?".into() };
    rig.input(Input::Kernel { group: WEB, address, state: state.clone() });
    rig.input(Input::Kernel { group: GroupId(7), address: SIP, state });
    assert_eq!(rig.alarms(), []);
}

/// A stopping master whose resignation in favour of `lb-b` has been acknowledged by every peer.
fn stopping() -> Rig {
    let mut rig = serving_master();
    let (_, request) = offer(&rig.input(Input::Stop));
    let out = answer_offer(&mut rig, B, request.send, Ok(Done::Accepted));
    assert_eq!(rig.role(), RoleName::Holding);
    assert!(!stopped(&out), "traffic still arrives at this node");
    assert_eq!(kernel_requests(&out), []);
    rig
}

#[test]
fn stopping_master_waits_for_successor_and_removes_vip() {
    let mut rig = stopping();
    // The daemon keeps running although every peer has acknowledged its resignation.
    let out = rig.pass(H);
    assert!(!stopped(&out));
    // Once the successor has claimed the VIP, the stopping node asks its kernel to remove the VIP.
    let out = rig.beat(B, Beat::owner(900));
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    assert!(!stopped(&out), "exiting now would cancel the removal of the VIP");
    // The daemon exits when the kernel confirms that the VIP is removed.
    assert!(stopped(&rig.input(kernel_reports(Absent))));
}

#[test]
fn stopping_master_exits_after_timeout_if_vip_stays_in_kernel() {
    // Either the successor is never elected, or the kernel fails to remove the VIP.
    for (elected, patience) in [(false, STOP_TIMEOUT), (true, config(A).call_timeout + LEASE * 2)] {
        let mut rig = stopping();
        let asked_at = rig.now;
        let mut out = Vec::new();
        if elected {
            out = rig.beat(B, Beat::owner(900));
            out.extend(rig.input(failed("device busy")));
        }
        while !stopped(&out) {
            assert!(rig.now.since(asked_at) <= patience, "the daemon did not stop in time");
            out = rig.run_to((rig.now + millis(500)).min(rig.node.next_deadline()));
            if !stopped(&out) {
                out.extend(rig.beat(W, Beat::idle()));
                out.extend(rig.beat(B, Beat::idle()));
            }
        }
        assert_eq!(rig.now, asked_at + patience);
    }
}

#[test]
fn stopping_master_waits_for_successor_with_config_drift() {
    // The only possible successor has a different configuration, which a master accepts at a shutdown.
    let mut rig = serving_master();
    let drifted = Beat { digest: Digest([8; 32]), ..Beat::idle() };
    rig.beat(B, drifted.clone());
    rig.input(Input::ShutsDown);
    let (_, request) = offer(&rig.input(Input::Stop));
    let out = answer_offer(&mut rig, B, request.send, Ok(Done::Accepted));
    // The daemon does not exit until the successor has taken over the VIP.
    assert!(!stopped(&out));
    let out = rig.beat(B, Beat { digest: drifted.digest, ..Beat::owner(900) });
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    assert!(stopped(&rig.input(kernel_reports(Absent))));
}

#[test]
fn stop_without_successor_or_quorum_keeps_vip() {
    // No node can take over, so the daemon exits immediately and leaves the VIP serving.
    let mut rig = serving_master();
    rig.beat(B, Beat { healthy: false, ..Beat::idle() });
    let out = rig.input(Input::Stop);
    assert!(stopped(&out));
    assert_eq!(kernel_requests(&out), []);
    let mut rig = holding_node();
    rig.pass(LEASE * 2);
    let out = rig.input(Input::Stop);
    assert!(stopped(&out));
    assert_eq!(kernel_requests(&out), []);
}

#[test]
fn stopping_standby_exits_immediately_if_vip_is_not_on_its_interface() {
    let mut rig = Rig::new(secondary(B));
    rig.beat(A, Beat::master(TERM));
    rig.input(kernel_reports(Absent));
    assert!(stopped(&rig.input(Input::Stop)));
}

#[test]
fn standby_raises_alarm_if_private_ip_behind_elastic_ip_cannot_be_added() {
    // The Elastic IP maps to a dedicated private address on each node.
    let mut rig = Rig::new(config(B));
    rig.beat(A, Beat::master(TERM));
    // A standby that cannot configure its private address raises an alarm before any failover needs the address.
    rig.input(kernel_reports(Absent));
    let alarm = AlarmName::KernelAddress(WEB, SIP);
    rig.input(failed("10.0.1.20 has no place"));
    assert!(rig.alarms().contains(&alarm));
    // The alarm ends once the private address is configured, although the node is still a standby.
    assert_eq!(
        changes(&rig.input(kernel_reports(Present))),
        [(Present, "this node keeps the address in every role")]
    );
    assert!(!rig.alarms().contains(&alarm));
}
