//! VIPs announced by ARP or neighbour discovery (rule: allow rule). A kernel answers for an announced VIP only while
//! its node is master, and stops before a successor starts.

use vipward_core::Presence::{Absent, Present};
use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::outputs::*;
use crate::starting_states::*;
use crate::storage::pair;

pub(crate) fn announced(me: NodeId) -> Config {
    with(config(me), |config| {
        config.groups[0].addresses = vec![AddressKind::Announced];
        config.groups[0].on_isolation = OnIsolation::Release;
    })
}

fn kernel_reports(presence: Presence) -> Input {
    Input::Kernel { group: WEB, address: SIP, state: KernelState::Is(presence) }
}

fn allow_rule_changes(out: &[Output]) -> Vec<Permit> {
    let permit = |output: &Output| {
        if let Output::Permit { group: WEB, permit } = output { Some(*permit) } else { None }
    };
    out.iter().filter_map(permit).collect()
}

/// A newly elected master whose peers both answer.
fn new_master() -> (Rig, Vec<Output>) {
    elected_over(announced(A), None)
}

#[test]
fn firewall_allow_rule_is_renewed_with_lease_and_needs_no_cloud_calls() {
    // On election, the kernel gets the VIP and an allow rule that lasts until the lease ends.
    let (mut rig, mut out) = new_master();
    let [Permit::Open { until }] = allow_rule_changes(&out)[..] else {
        panic!("{:?}", allow_rule_changes(&out))
    };
    assert!(until > rig.now + OWN_LEASE - H && until <= rig.now + OWN_LEASE);
    assert_eq!(kernel_requests(&out), [(SIP, Present)]);
    // The failover is complete when the kernel has the VIP.
    let reported = rig.input(kernel_reports(Present));
    let finished = |event: &&Event| matches!(event.kind, EventKind::FailoverFinished(_));
    assert_eq!(events(&reported).iter().filter(finished).count(), 1);
    // Each lease renewal extends the allow rule, about once per interval.
    let mut renewed = rig.pass(H * 10);
    assert!(allow_rule_changes(&renewed).iter().all(|it| matches!(it, Permit::Renew { .. })));
    assert!(
        (9..=11).contains(&allow_rule_changes(&renewed).len()),
        "{:?}",
        allow_rule_changes(&renewed)
    );
    out.append(&mut renewed);
    assert!(
        !out.iter().any(|it| matches!(it, Output::Call(_))),
        "announced VIPs need no cloud call"
    );
}

#[test]
fn master_relying_on_arbiter_renews_firewall_allow_rule_before_it_expires() {
    // The cluster has two load balancers and an arbiter, and a lease lasts only two heartbeat intervals.
    let announced = |me| {
        with(pair(me), |config| {
            config.groups[0].addresses = vec![AddressKind::Announced];
            config.groups[0].on_isolation = OnIsolation::Release;
            config.timing = timing(H, 2);
        })
    };
    let mut net = Net::new([announced(A), announced(B)]);
    net.run(H * 30);
    let [master] = net.masters()[..] else { panic!("{:?}", net.masters()) };
    // A partition between the load balancers makes the master depend on the arbiter's vote.
    net.cut(A, B);
    net.run(H * 10);
    net.permits.clear();
    net.run(H * 60);
    // The master always renews the firewall's allow rule before the rule expires.
    let orders: Vec<_> = net.permits.iter().filter(|order| order.1 == master).collect();
    assert!(orders.len() > 30, "{orders:?}");
    for pair in orders.windows(2) {
        let [(_, _, Permit::Renew { until }), (next, _, _)] = pair else { panic!("{pair:?}") };
        assert!(next < until, "{pair:?}");
    }
}

#[test]
fn master_removes_firewall_allow_rule_for_vip_before_announcing_its_resignation() {
    let (mut rig, _) = new_master();
    rig.input(kernel_reports(Present));
    rig.pass(H * 3);
    beat_all(&mut rig);
    // Stopping the master's daemon starts a switchover.
    let mut out = rig.input(Input::Stop);
    for _ in 0..20 {
        out.extend(rig.pass(millis(100)));
    }
    // The firewall's allow rule must be removed before the resignation lets the voters elect a successor.
    let place = |of: fn(&Output) -> bool| out.iter().position(of);
    let closed = place(|it| matches!(it, Output::Permit { permit: Permit::Close, .. }));
    let reported = place(|it| matches!(it, Output::Send { request: Request::Withdrawal(_), .. }));
    assert!(closed.is_some() && reported.is_some() && closed < reported, "{closed:?} {reported:?}");
}

#[test]
fn expired_firewall_allow_rule_is_restored_only_if_lease_is_still_valid() {
    let (mut rig, _) = new_master();
    rig.input(kernel_reports(Present));
    rig.pass(H * 3);
    // An allow rule that expired while the machine was frozen is removed and then added again.
    let out = rig.input(Input::PermitRanOut { group: WEB });
    assert!(
        matches!(allow_rule_changes(&out)[..], [Permit::Close, Permit::Open { .. }]),
        "{:?}",
        allow_rule_changes(&out)
    );
    // The firewall's allow rule is not restored if the master's lease has also expired.
    rig.sleep(LEASE);
    let out = rig.input(Input::PermitRanOut { group: WEB });
    assert_eq!(rig.role(), RoleName::Holding);
    assert!(!allow_rule_changes(&out).iter().any(|it| matches!(it, Permit::Open { .. })));
}

#[test]
fn vip_is_removed_from_kernel_without_quorum() {
    let (mut rig, _) = new_master();
    rig.input(kernel_reports(Present));
    rig.answering.clear();
    let out = rig.pass(LEASE * 2);
    assert_eq!(rig.role(), RoleName::Holding);
    assert_eq!(allow_rule_changes(&out).last(), Some(&Permit::Close));
    assert_eq!(kernel_requests(&out), [(SIP, Absent)]);
    assert!(hooks(&out).iter().any(|hook| hook.point == HookPoint::Backup));
}

#[test]
fn election_waits_quarter_of_heartbeat_interval_after_master_crashes() {
    // The standby detects that the master has crashed: its connection closes, and a new one is refused.
    let mut rig = Rig::new(announced(B));
    follow_master_until(&mut rig, at(10_000));
    rig.input(Input::Connections { peer: A, open: 1 });
    let mut out = rig.input(Input::Connections { peer: A, open: 0 });
    out.extend(rig.connection_refused(A, LINK));
    // The election waits a quarter of a heartbeat interval, so that the crashed master's kernel can stop answering for
    // the VIP.
    out.extend(rig.pass(H / 4 - TICK));
    assert_eq!(requests(&out), []);
    let request = candidacy(&rig.pass(TICK));
    assert_eq!(request.cause, Cause::MasterCrashed);
}

#[test]
fn new_cluster_waits_for_every_node_to_respond() {
    // No cloud API shows the owner, so an unreachable node may be serving the VIP.
    let mut rig = Rig::start(announced(A), 1, None, at(0));
    rig.disk = None;
    rig.node = Node::new(std::sync::Arc::clone(&rig.config), boot(A, 1), 1, None, at(0));
    for second in 1..=30 {
        rig.run_to(at(second * 1_000));
        rig.beat(W, Beat::idle());
    }
    assert_ne!(rig.role(), RoleName::Master);
}

#[test]
fn vip_that_another_program_serves_is_left_alone_until_master_is_known() {
    let mut rig = Rig::new(announced(B));
    let mut out = rig.input(kernel_reports(Present));
    out.extend(rig.pass(LEASE * 3));
    assert_eq!((allow_rule_changes(&out), kernel_requests(&out)), (vec![], vec![]));
}

#[test]
fn standby_removes_its_firewall_allow_rule_exactly_once() {
    let mut net = Net::new([A, B, W].map(announced));
    net.run(H * 30);
    assert_eq!(net.masters(), [A]);
    let orders = net.permits.iter().filter(|order| order.1 == B).map(|order| order.2);
    assert_eq!(orders.collect::<Vec<_>>(), [Permit::Close]);
}

#[test]
fn heartbeat_continues_while_its_resignation_and_votes_wait_for_locked_firewall() {
    let resignation = resignation(1, None);
    let beat = Rig::new(config(B)).heartbeat(A, Beat::idle().withdrawing(resignation));
    let (send, plain) = (beat.send, Heartbeat { withdrawals: Vec::new(), ..(*beat).clone() });
    let to_peer = |request| Output::Send { to: B, request };
    let close = Output::Permit { group: WEB, permit: Permit::Close };
    let answer = Answer::Vote(VoteAnswer { send, group: WEB, term: Term(2), vote: Vote::Granted });
    let vote = Output::Answer { id: RequestId(1), answer };

    let mut held = HeldOutputs::default();
    let outputs = [close.clone(), to_peer(Request::Heartbeat(beat)), vote.clone()];
    let executed: Vec<Output> =
        outputs.into_iter().filter_map(|it| held.submit(it, |_| true)).collect();
    assert_eq!(executed, [close, to_peer(Request::Heartbeat(plain.into()))]);
    assert_eq!(held.release(|_| true), None);

    let released: Vec<Output> = std::iter::from_fn(|| held.release(|_| false)).collect();
    let withdrawals = Withdrawals { send, list: vec![resignation] };
    assert_eq!(released, [to_peer(Request::Withdrawal(withdrawals)), vote]);
    assert!(!held.is_waiting());
}

#[test]
fn revoked_cloud_call_is_not_sent_while_firewall_is_locked() {
    let claim = crate::outputs::mutation(&crate::starting_states::elected().1);
    let revoke = Output::Revoke { call: claim.id };
    let mut held = HeldOutputs::default();
    assert!(
        held.submit(Output::Permit { group: GroupId(1), permit: Permit::Close }, |_| true)
            .is_some()
    );

    // A call that began before the lock is cancelled immediately.
    assert_eq!(held.submit(revoke.clone(), |_| true), Some(revoke.clone()));

    // A call that is still waiting misses its deadline.
    let extend = Output::Extend { call: claim.id, not_after: Timestamp::NEVER };
    for output in [Output::Call(claim.clone()), extend, revoke] {
        assert_eq!(held.submit(output, |_| true), None);
    }
    let released: Vec<Output> = std::iter::from_fn(|| held.release(|_| false)).collect();
    assert_eq!(released, [Output::Call(CloudCall { not_after: Some(at(0)), ..claim })]);
}
