//! The bridge tunnels client connections to a peer. These tests check which of its nftables set elements the daemon
//! renews and removes (rule: bridge; rule: drain; rule: tunnel test).

use std::time::Duration;

use vipward_core::bridge::{
    Action, Blockage, Bridge, Cut, FAST_PROBE_INTERVAL, Path, PeerProblem, Plan, RENEW_INTERVAL,
    Report, TestOutcome,
};
use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::starting_states::*;

use Action::{Leave, Remove, Renew};

const GROUP: GroupId = GroupId(0);
/// A third load balancer.
const C: NodeId = W;
const DRAIN: Duration = Duration::from_secs(60);
const PROPAGATION: Duration = Duration::from_secs(5);

/// The bridge of `lb-a`, with the peers `lb-b` and `lb-c`.
struct Bench {
    bridge: Bridge,
    now: Timestamp,
    status: GroupStatus,
    /// The peers that return tunnel probes. `daemons` lists the peers whose daemons report their connection counts.
    tunnels: Vec<NodeId>,
    daemons: Vec<NodeId>,
    /// The number of client connections that `lb-b` reports.
    connections: u32,
}

impl Bench {
    /// A daemon that has just started as master.
    fn new() -> Self {
        let bridge = BridgeView {
            is_owner: true,
            may_receive: true,
            is_willing: true,
            diversion: None,
            eviction: None,
            is_partly_hung: false,
            successors: vec![B, C],
            serving_peer: None,
        };
        let status = GroupStatus { bridge, propagation_delay: PROPAGATION, ..master().group() };
        let (now, tunnels, daemons) = (at(0), vec![B, C], vec![B, C]);
        Self { bridge: Bridge::new(now), now, status, tunnels, daemons, connections: 0 }
    }

    fn settled() -> Self {
        let mut bench = Self::new();
        bench.pass(10);
        bench
    }

    /// A master that has just taken over from `lb-b`, which has seven connections.
    fn after_move() -> Self {
        let mut bench = Self { connections: 7, ..Self::new() };
        bench.status.master = Some(B);
        bench.plan();
        bench.status.master = Some(A);
        bench
    }

    fn bridge_connections(&mut self, count: u32) {
        self.connections += count;
        self.bridge.on_bridged(self.now, GROUP, count.into());
        self.pass(2);
    }

    fn plan(&mut self) -> Plan {
        self.bridge.plan(self.now, &self.status, &[B, C], DRAIN)
    }

    /// Simulates one round of tunnel probes and peer reports per second, and returns the last plan of nftables changes.
    fn pass(&mut self, seconds: u32) -> Plan {
        let mut second = || {
            for peer in [B, C] {
                self.bridge.on_probe_sent(peer);
                if self.tunnels.contains(&peer) {
                    self.bridge.on_probe_returned(peer);
                }
                let count = if peer == B { self.connections } else { 0 };
                let report = Report { groups: [(GROUP, Some(count))].into(), ..Report::default() };
                self.bridge.on_report(
                    peer,
                    self.now,
                    self.daemons.contains(&peer).then_some(report),
                );
            }
            self.now = self.now + RENEW_INTERVAL;
            self.plan()
        };
        (0..seconds).map(|_| second()).collect::<Vec<_>>().pop().unwrap()
    }
}

fn next(plan: &Plan) -> [Action; 2] {
    [B, C].map(|peer| plan.peers[&peer].next)
}

fn holds(plan: &Plan) -> [Action; 2] {
    [B, C].map(|peer| plan.peers[&peer].holds)
}

#[test]
fn master_picks_exactly_one_standby_as_tunnel_target_for_new_connections() {
    let plan = Bench::settled().plan();
    assert_eq!((plan.settled, plan.moving, plan.diverted), (Renew, Remove, DivertedPorts::None));
    assert_eq!((next(&plan), holds(&plan)), ([Renew, Remove], [Leave, Leave]));
    // The master keeps the nftables elements that let every peer relay its replies to clients, because the VIP's
    // traffic may move to any peer if the master's daemon dies.
    assert!(plan.peers.values().all(|peer| peer.mirror == Renew));
}

#[test]
fn restarted_daemon_keeps_existing_nftables_elements_until_it_knows_peers() {
    let mut bench = Bench::new();
    let plan = bench.plan();
    assert!(plan.peers.values().all(|it| [it.next, it.holds, it.mirror] == [Leave, Renew, Renew]));
    bench.status.bridge.successors.clear();
    assert_eq!(next(&bench.pass(2)), [Leave, Leave]);
    assert_eq!(next(&bench.pass(1)), [Remove, Remove]);
}

#[test]
fn no_traffic_is_forwarded_to_peer_without_working_tunnel() {
    let mut bench = Bench::settled();
    bench.tunnels = vec![C];
    assert_eq!(next(&bench.pass(3)), [Renew, Remove]);
    let plan = bench.pass(1);
    assert_eq!(
        (next(&plan), plan.peers[&B].holds, plan.peers[&B].mirror),
        ([Remove, Renew], Remove, Remove)
    );
    assert_eq!(bench.bridge.problem(GROUP, B), Some(PeerProblem::Tunnel));
    bench.daemons = vec![C];
    bench.pass(1);
    assert_eq!(bench.bridge.problem(GROUP, B), Some(PeerProblem::Unreachable));
}

#[test]
fn no_connection_is_forwarded_to_peer_without_bridge_rules_for_group() {
    let mut bench = Bench::settled();
    bench.bridge.on_report(B, bench.now, Some(Report::default()));
    assert_eq!(next(&bench.plan()), [Remove, Renew]);
    assert_eq!(bench.bridge.problem(GROUP, B), Some(PeerProblem::NotEnabled));
}

#[test]
fn former_master_keeps_bridging_what_a_slow_cloud_still_delivers() {
    let mut bench = Bench::settled();
    (bench.status.bridge.is_owner, bench.status.bridge.may_receive) = (false, false);
    assert_eq!(next(&bench.pass(29)), [Leave, Remove]);
    assert_eq!(next(&bench.pass(1)), [Remove, Remove]);
}

#[test]
fn standby_keeps_rules_to_tunnel_established_but_not_new_connections_to_peers() {
    let mut bench = Bench::new();
    (bench.status.bridge.is_owner, bench.status.bridge.may_receive) = (false, false);
    let plan = bench.pass(100);
    assert_eq!((next(&plan), holds(&plan)), ([Remove, Remove], [Renew, Renew]));
    assert_eq!((plan.settled, plan.moving, plan.peers[&B].mirror), (Remove, Remove, Leave));
}

#[test]
fn replies_to_clients_are_also_sent_via_peers_for_limited_time_while_vip_moves() {
    let mut bench = Bench::settled();
    bench.status.bridge.is_owner = false;
    assert_eq!((bench.plan().settled, bench.plan().moving), (Remove, Renew));
    assert_eq!(bench.pass(30).moving, Remove);
    bench.status.bridge.is_owner = true;
    bench.plan();
    assert_eq!((bench.pass(4).moving, bench.plan().settled), (Renew, Remove));
    assert_eq!((bench.pass(1).moving, bench.plan().settled), (Remove, Renew));
}

#[test]
fn drain_ends_on_timeout_or_when_peer_has_no_connections() {
    for (remaining, seconds) in [(0, 1), (7, 34)] {
        let mut bench = Bench::after_move();
        assert_eq!(holds(&bench.pass(30)), [Renew, Leave]);
        bench.connections = remaining;
        assert_eq!(holds(&bench.pass(seconds))[0], Remove);
        // After the drain, the daemon leaves the peer's nftables element alone, because the kernel may add it again for
        // a newly forwarded connection.
        assert_eq!(holds(&bench.pass(1))[0], Leave);

        let cut = Cut { peer: B, connections: 7, is_tunnel_broken: false };
        assert_eq!(bench.bridge.take_cuts(GROUP), Vec::from_iter((remaining > 0).then_some(cut)));
        assert_eq!(bench.bridge.ended(GROUP).count(), usize::from(remaining > 0));
    }
}

#[test]
fn drain_continues_if_peer_daemon_dies_but_ends_if_peer_host_dies() {
    let mut bench = Bench { connections: 7, ..Bench::new() };
    bench.pass(10);
    bench.daemons = vec![C];
    assert_eq!(holds(&bench.pass(40))[0], Renew);
    bench.tunnels = vec![C];
    assert_eq!(holds(&bench.pass(4))[0], Remove);
    assert_eq!(bench.bridge.drains(GROUP).count(), 0);
}

#[test]
fn missing_heartbeats_end_a_drain_quickly_unless_a_probe_returns() {
    for (lost_probes, expected) in [(0, Renew), (2, Renew), (u32::MAX, Remove)] {
        let mut bench = Bench::after_move();
        bench.bridge.on_reachability(B, true);
        bench.pass(2);
        bench.bridge.on_probe_sent(B);
        assert!(!bench.bridge.needs_fast_probe(B));
        bench.bridge.on_probe_returned(B);

        bench.bridge.on_reachability(B, false);
        let mut sent = 0;
        while bench.bridge.needs_fast_probe(B) {
            bench.bridge.on_probe_sent(B);
            sent += 1;
            if sent > lost_probes {
                bench.bridge.on_probe_returned(B);
            }

            bench.bridge.on_reachability(B, false);
            assert!(FAST_PROBE_INTERVAL * sent < Duration::from_millis(500));
        }

        assert_eq!(holds(&bench.plan())[0], expected, "{lost_probes} lost probes");
    }
}

#[test]
fn bridged_connections_have_no_time_limit_even_after_an_earlier_move_or_a_reelection() {
    for mut bench in [Bench::settled(), Bench::after_move()] {
        bench.bridge_connections(3);
        assert_eq!(holds(&bench.pass(200))[0], Renew);

        bench.status.term = Term(bench.status.term.0 + 1);
        assert_eq!(holds(&bench.pass(200))[0], Renew);

        bench.bridge = Bridge::new(bench.now); // The master's daemon restarts.
        assert_eq!(holds(&bench.pass(200))[0], Renew);
    }
}

#[test]
fn drain_time_applies_to_bridged_connections_while_the_standby_is_withdrawn() {
    for standing in [Standing::Maintenance, Standing::Quarantined] {
        let mut bench = Bench::settled();
        bench.bridge_connections(3);
        bench.bridge.on_standing(bench.now, B, standing);
        bench.pass(30);
        bench.bridge.on_standing(bench.now, B, Standing::Probation);
        assert_eq!(holds(&bench.pass(200))[0], Renew);

        bench.bridge.on_standing(bench.now, B, standing);
        assert_eq!(holds(&bench.pass(59))[0], Renew);
        assert_eq!(holds(&bench.pass(1))[0], Remove);
    }
}

#[test]
fn peer_learns_after_a_partition_that_its_connections_were_cut() {
    let mut bench = Bench::settled();
    bench.bridge_connections(3);
    (bench.daemons, bench.tunnels) = (vec![C], vec![C]);
    bench.pass(100);
    assert_eq!(
        bench.bridge.take_cuts(GROUP),
        [Cut { peer: B, connections: 3, is_tunnel_broken: true }]
    );

    (bench.daemons, bench.tunnels) = (vec![B, C], vec![B, C]);
    bench.pass(3);
    assert_eq!(bench.bridge.ended(GROUP).count(), 1);
    bench.pass(3);
    assert_eq!(bench.bridge.ended(GROUP).count(), 0);
}

#[test]
fn standby_keeps_the_reply_path_of_idle_connections() {
    let mut bench = Bench::new();
    (bench.status.bridge.is_owner, bench.status.bridge.may_receive) = (false, false);
    bench.bridge.on_serving(GROUP, 1);
    assert_eq!(bench.pass(100).peers[&B].mirror, Renew);
}

#[test]
fn stale_report_of_zero_connections_does_not_end_drain() {
    let mut bench = Bench::settled();
    bench.bridge.on_bridged(bench.now, GROUP, 3);
    bench.plan();
    assert_eq!(holds(&bench.pass(2)), [Renew, Leave]);
    bench.connections = 3;
    assert_eq!(holds(&bench.pass(10)), [Renew, Leave]);
}

#[test]
fn load_balancer_is_in_crash_loop_if_checks_pass_but_clients_keep_being_tunnelled() {
    for is_failing in [false, true] {
        let mut bench = Bench::settled();
        let reason = if is_failing {
            DiversionReason::FailingCheck
        } else {
            DiversionReason::ClosedListener
        };
        bench.status.bridge.diversion = Some(Diversion { reason, substitutes: vec![B, C] });
        assert_eq!(bench.plan().diverted == DivertedPorts::All, is_failing);
        for _ in 0..3 {
            assert!(!bench.bridge.is_crash_loop(bench.now, GROUP));
            for _ in 0..2 {
                assert_eq!(bench.bridge.take_episode(bench.now, GROUP), None);
                bench.bridge.on_bridged(bench.now, GROUP, 4);
                bench.pass(5);
            }
            assert_eq!(bench.bridge.take_episode(bench.now, GROUP), Some(8));
        }
        assert_eq!(bench.bridge.is_crash_loop(bench.now, GROUP), !is_failing);
        bench.pass(270);
        assert!(!bench.bridge.is_crash_loop(bench.now, GROUP));
    }
}

#[test]
fn shutdown_waits_for_drain_only_if_new_master_can_tunnel_to_this_node() {
    let mut bench = Bench::settled();
    let timeouts = |bench: &Bench| {
        [false, true].map(|it| bench.bridge.stop_timeout(&bench.status, it).as_secs())
    };
    assert_eq!(timeouts(&bench), [0, 0]);
    bench.status.master = Some(B);
    assert_eq!(timeouts(&bench), [12, 20]);
    bench.tunnels.clear();
    bench.pass(4);
    assert_eq!(timeouts(&bench), [0, 0]);
}

#[test]
fn only_eligible_and_healthy_peer_may_receive_new_tunnelled_connections() {
    let cases = [
        (Beat::idle(), true),
        (Beat { standing: Standing::Probation, ..Beat::idle() }, true),
        (Beat { standing: Standing::Quarantined, ..Beat::idle() }, false),
        (Beat { standing: Standing::Maintenance, ..Beat::idle() }, false),
        (Beat { standing: Standing::Joining, ..Beat::idle() }, false),
        (Beat { healthy: false, ..Beat::idle() }, false),
    ];
    for (beat, is_successor) in cases {
        let mut rig = master();
        rig.beat(B, beat);
        assert_eq!(rig.group().bridge.successors, if is_successor { vec![B] } else { vec![] });
    }
}

#[test]
fn bridge_status_shows_new_vip_owner_after_failover() {
    let mut net = Net::settled();
    let view = |net: &Net, node| net.status(node).unwrap().bridge;
    let flags = |it: BridgeView| (it.is_owner, it.may_receive, it.is_willing, it.successors);
    assert_eq!(flags(view(&net, A)), (true, true, true, vec![B]));
    assert_eq!(flags(view(&net, B)), (false, false, true, vec![A]));
    net.kill(A);
    net.run(H * 10);
    assert_eq!(flags(view(&net, B)), (true, true, true, vec![]));
}

#[test]
fn drain_on_blocked_path_continues_only_if_its_packets_pass() {
    let path = Path { group: GROUP, peer: B, vip: 1, port: 80 };

    for (outcome, silent_seconds, holds) in [
        (TestOutcome::Open, 20, Renew),
        (TestOutcome::Blocked(Blockage::PeerInput), 1, Renew),
        (TestOutcome::Blocked(Blockage::PeerInput), 20, Remove),
        (TestOutcome::Blocked(Blockage::PeerOutput), 1, Remove),
    ] {
        let mut bench = Bench::after_move();
        bench.pass(10);
        for _ in 0..3 {
            bench.bridge.start_tests(bench.now, [path].into(), &[GROUP].into());
            bench.bridge.on_test_ended(bench.now, path, outcome);
        }

        bench.bridge.on_connections(path, bench.now, Duration::from_secs(silent_seconds));
        assert_eq!(
            bench.plan().peers[&B].holds,
            holds,
            "{outcome:?}, silent for {silent_seconds} s"
        );
    }
}

#[test]
fn suspicion_diverts_only_to_a_substitute_and_is_no_crash_loop() {
    let mut bench = Bench::settled();
    for _ in 0..3 {
        bench.status.bridge.diversion =
            Some(Diversion { reason: DiversionReason::Stall, substitutes: vec![C] });
        let plan = bench.plan();
        assert_eq!(plan.diverted, DivertedPorts::All);
        assert_eq!([plan.suspected, plan.peers[&C].next], [Renew; 2]);

        // The connection is counted after the stall has ended.
        bench.status.bridge.diversion = None;
        assert_eq!(bench.pass(1).diverted, DivertedPorts::None);
        bench.bridge_connections(1);
        bench.pass(10);
        assert_eq!(bench.bridge.take_episode(bench.now, GROUP), Some(1));
    }
    assert!(!bench.bridge.is_crash_loop(bench.now, GROUP));

    bench.status.bridge.diversion =
        Some(Diversion { reason: DiversionReason::Stall, substitutes: vec![C] });
    bench.tunnels = vec![B];
    assert_eq!(bench.pass(5).diverted, DivertedPorts::None);
}

#[test]
fn blocked_replies_prevent_a_drain_but_do_not_reset_bridged_connections() {
    let path = Path { group: GROUP, peer: B, vip: 1, port: 80 };

    for (mut bench, blockage, expected) in [
        (Bench::after_move(), Blockage::OutputToClient, true),
        (Bench::after_move(), Blockage::PeerInput, false),
        (Bench::new(), Blockage::OutputToClient, false),
    ] {
        bench.pass(1);
        for _ in 0..3 {
            bench.bridge.start_tests(bench.now, [path].into(), &[GROUP].into());
            bench.bridge.on_test_ended(bench.now, path, TestOutcome::Blocked(blockage));
        }

        assert_eq!(bench.bridge.is_undrainable(path), expected, "{blockage:?}");
        assert!(!bench.bridge.is_undrainable(Path { port: 443, ..path }));
    }
}

#[test]
fn partly_hung_peer_gets_refused_connections_only_if_no_peer_is_healthy() {
    let mut bench = Bench::settled();
    let mut next = |successors: &[NodeId], is_partly_hung| {
        bench.status.bridge.successors = successors.into();
        bench.bridge.on_partly_hung(GROUP, B, is_partly_hung);
        bench.plan().peers[&B].next
    };

    assert_eq!([next(&[C], true), next(&[], true), next(&[], false)], [Remove, Renew, Remove]);
}

#[test]
fn successor_counts_as_serving_after_its_daemon_has_died() {
    let mut net = crate::config_class::cluster(config);
    let serving_peer = |net: &Net| net.status(A).unwrap().bridge.serving_peer;
    assert_eq!(serving_peer(&net), None);

    net.input(A, Input::CheckResult { check: CheckId(0), passed: false });
    net.run(H * 10);
    assert_eq!(serving_peer(&net), Some(B));

    net.kill(B);
    net.run(H * 10);
    assert_eq!(serving_peer(&net), Some(B));
}
