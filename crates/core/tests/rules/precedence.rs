//! A planned move does not delay a failover (rule: failover first), and an automatic move that fails backs off
//! (rule: move backoff).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::storage::pair;
use crate::takeover::{kernel, verdict};

const FATAL: CheckId = CheckId(0);
const WEIGHTED: CheckId = CheckId(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// A planned move from `lb-a` to `lb-b`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Move {
    Failback,
    Switchover,
    /// A switchover to a node with drift, which a quorum must admit first.
    ForcedSwitchover,
    Maintenance,
    Drill,
    Notice,
    Degradation,
    Stop,
    Restart,
}

/// How the master `lb-a` fails.
#[derive(Clone, Copy, Debug, PartialEq)]
enum MasterFault {
    FatalCheck,
    WeightedCheck,
    Interface,
}

/// What happens to the successor `lb-b`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Successor {
    Reachable,
    PortBlocked,
    CannotReceive,
    CannotSend,
    Crashed,
    PoweredOff,
}

/// One step of a scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    StartMove,
    BreakSuccessor,
    BreakMaster,
    /// The master starts a slow cloud call, for which a planned move has to wait.
    StartCall,
    Wait(Duration),
}

#[derive(Clone)]
struct Cluster {
    net: Net,
    master_config: Config,
    nodes: Vec<NodeId>,
}

impl Cluster {
    /// An idle cluster whose master is `lb-a`. `lb-b` has a higher priority, but its failback is not due.
    fn new(layout: fn(NodeId) -> Config) -> Self {
        let check = |name: &str, effect| CheckConfig {
            name: name.into(),
            rise: 1,
            fall: 1,
            effect,
            groups: vec![],
        };
        let config = |me| {
            with(layout(me), |config| {
                config.checks = vec![
                    check("nginx", CheckEffect::Fatal),
                    check("site", CheckEffect::Weight(190)),
                ];
                let group = &mut config.groups[0];
                group.addresses = vec![AddressKind::SecondaryIp];
                group.priorities[B.index()] = Some(priority(250));
                (group.seamless, group.preempt, group.preempt_delay) = (true, true, HOUR * 24);
            })
        };
        let nodes: Vec<NodeId> = config(A).members().collect();
        let mut net = Net::new(nodes.iter().copied().map(config));
        for node in &nodes {
            for check in [FATAL, WEIGHTED] {
                net.input(*node, Input::CheckResult { check, passed: true });
            }
        }

        net.run(H * 60);
        net.input(B, switchover(Some(A), false));
        net.run(HOUR + H * 60);
        assert_eq!(net.holder(), Some(A));
        net.clear_history();
        net.command_results.clear();
        Self { net, master_config: config(A), nodes }
    }

    fn reload_master(&mut self, change: impl FnOnce(&mut Config)) {
        let config = with(self.master_config.clone(), change);
        assert_eq!(self.net.try_reload(A, config), Vec::<String>::new());
    }

    /// Creates the conditions that a move requires, without starting it.
    fn prepare(&mut self, planned: Move) {
        if planned == Move::ForcedSwitchover {
            self.net.reload(B, Digest([42; 32]));
        }
        if planned == Move::Restart {
            self.reload_master(|config| config.on_stop = OnStop::Hold);
        }
        if planned == Move::Degradation {
            self.nodes.iter().for_each(|node| self.net.input(*node, memory_use(100)));
        }
        self.net.run(H * 2);
    }

    fn start(&mut self, planned: Move) {
        let (net, id) = (&mut self.net, OperatorId(1));
        match planned {
            Move::Failback => self.reload_master(|it| it.groups[0].preempt_delay = Duration::ZERO),
            Move::Switchover => net.input(A, switchover(Some(B), false)),
            Move::ForcedSwitchover => net.input(A, switchover(Some(B), true)),
            Move::Maintenance => net.input(A, Input::Maintenance { id, node: A, on: true }),
            Move::Drill => {
                let drill = Drill {
                    asked_at: 1,
                    kind: DrillKind::Switchover,
                    node: A,
                    observer: None,
                    lasts: H * 300,
                };
                net.input(
                    A,
                    Input::Drill {
                        id,
                        to: A,
                        order: DrillCommand { drill, step: DrillStep::Open },
                    },
                );
                if net.node_status(A).drill.is_some() {
                    net.input(A, switchover(Some(B), false));
                }
            }
            Move::Notice => net.input(A, crate::notices::announced(net, NoticeKind::Ends, H * 120)),
            Move::Degradation => net.input(A, memory_use(950)),
            Move::Stop | Move::Restart => net.input(A, Input::Stop),
        }
    }

    fn break_successor(&mut self, successor: Successor) {
        match successor {
            Successor::Reachable => {}
            Successor::PortBlocked => self.net.block_port(B),
            Successor::CannotReceive => self.net.cut_one_way(A, B),
            Successor::CannotSend => self.net.cut_one_way(B, A),
            Successor::Crashed => self.net.kill(B),
            Successor::PoweredOff => {
                self.net.isolate(B);
                self.net.kill(B);
            }
        }
    }

    fn break_master(&mut self, fault: MasterFault) {
        let input = match fault {
            MasterFault::FatalCheck => Input::CheckResult { check: FATAL, passed: false },
            MasterFault::WeightedCheck => Input::CheckResult { check: WEIGHTED, passed: false },
            MasterFault::Interface => {
                kernel(KernelState::Interface { problem: Some("no carrier".into()) })
            }
        };
        self.net.input(A, input);
    }

    fn start_call(&mut self) {
        let net = &mut self.net;
        let usual = std::mem::replace(&mut net.write_time, H);
        net.held = None;
        net.claims.clear();
        net.input(A, Input::OwnershipHint { group: WEB });
        for _ in 0..500 {
            if net.claims.is_empty() {
                net.run(millis(10));
            }
        }
        assert_eq!(net.claims.len(), 1, "the master reclaims the VIP");
        net.write_time = usual;
    }

    /// Runs a scenario. Returns `None` if the master's daemon has exited before the fault, which it then cannot detect.
    fn play(
        &self,
        steps: &[Step],
        planned: Option<Move>,
        successor: Successor,
        fault: MasterFault,
    ) -> Option<Self> {
        let mut cluster = self.clone();
        for step in steps {
            match step {
                Step::StartMove => planned.into_iter().for_each(|it| cluster.start(it)),
                Step::BreakSuccessor => cluster.break_successor(successor),
                Step::BreakMaster if cluster.net.stopped.contains(&A) => return None,
                Step::BreakMaster => cluster.break_master(fault),
                Step::StartCall => cluster.start_call(),
                Step::Wait(duration) => cluster.net.run(*duration),
            }
        }
        Some(cluster)
    }

    /// The time until a running standby owns the VIP, if that happens within `limit`.
    fn outage(&mut self, limit: Duration) -> Option<Duration> {
        let (began, net) = (self.net.now, &mut self.net);
        while net.now.since(began) <= limit {
            if net.holder().is_some_and(|it| it != A && net.status(it).is_some()) {
                return Some(net.now.since(began));
            }
            net.run(millis(100));
        }
        None
    }

    /// The number of failed moves in the master's event log.
    fn logged_failures(&self) -> usize {
        let events = self.net.journal.iter();
        events.filter(|(.., event)| matches!(event.kind, EventKind::HandoverRefused { .. })).count()
    }
}

fn memory_use(permille: u16) -> Input {
    let (signal, value) = (DegradationSignal::Memory, Permille(permille));
    let decline = Degradation { signal, value, what: "memory is short".into(), moves: true };
    let declines = (permille > 900).then_some(decline).into_iter().collect();
    Input::Vitals(Some(Vitals {
        declines,
        values: vec![(signal, value)],
        overload: vec![],
        acts: true,
    }))
}

/// Scenarios in which the master fails at each stage of a move.
fn scenarios() -> Vec<Vec<Step>> {
    use Step::{BreakMaster, BreakSuccessor, StartCall, StartMove, Wait};

    let mut all = vec![
        vec![BreakSuccessor, BreakMaster, StartMove],
        vec![StartCall, BreakSuccessor, StartMove, BreakMaster],
        vec![BreakSuccessor, Wait(H * 12), StartMove, Wait(H), BreakMaster],
    ];
    // Each stage takes a millisecond: the offer, its answer, the preparation of the bridge, and the resignation.
    all.extend(
        (0..4).map(|stage| vec![StartMove, Wait(millis(stage)), BreakSuccessor, BreakMaster]),
    );
    // The offer is unanswered, has timed out, or has been repeated.
    all.extend(
        [H, H * 3, H * 6, H * 20].map(|it| vec![BreakSuccessor, StartMove, Wait(it), BreakMaster]),
    );
    all
}

/// Compares each failover during `planned` with the same failover without it, and describes those that are late.
fn late_failovers(cluster: &Cluster, planned: Move) -> Vec<String> {
    use MasterFault::{FatalCheck, Interface, WeightedCheck};
    use Successor::{CannotReceive, CannotSend, Crashed, PortBlocked, PoweredOff, Reachable};

    let successors = [Reachable, PortBlocked, CannotReceive, CannotSend, Crashed, PoweredOff];
    let cases =
        successors.map(|it| [FatalCheck, WeightedCheck, Interface].map(|fault| (it, fault)));
    let (mut late, mut compared) = (Vec::new(), 0);

    for steps in scenarios() {
        for (successor, fault) in cases.into_iter().flatten() {
            let mut control = cluster.play(&steps, None, successor, fault).unwrap();
            let Some(usual) = control.outage(LEASE * 6) else { continue };
            let Some(mut moving) = cluster.play(&steps, Some(planned), successor, fault) else {
                continue;
            };

            // A standby that receives nothing after it has reserved the role cannot learn that the restart was
            // abandoned. It waits for `restart_grace`, as it does if the fault occurs after the daemon has exited.
            let is_uninformed = (planned, successor, cluster.nodes.len())
                == (Move::Restart, CannotReceive, 2)
                && steps[0] == Step::StartMove;
            let reserved =
                if is_uninformed { cluster.master_config.restart_grace } else { Duration::ZERO };

            compared += 1;
            let outage = moving.outage(LEASE * 12);
            if outage.is_none_or(|it| it > usual + LEASE + reserved) {
                late.push(format!(
                    "{planned:?}, {successor:?}, {fault:?}, {steps:?}: {outage:?}, not {usual:?}"
                ));
            }
        }
    }

    assert!(compared >= 20, "only {compared} failovers were compared for {planned:?}");
    late
}

fn assert_no_move_delays_failover(layout: fn(NodeId) -> Config) {
    let moves = [
        Move::Failback,
        Move::Switchover,
        Move::ForcedSwitchover,
        Move::Maintenance,
        Move::Drill,
        Move::Notice,
        Move::Degradation,
        Move::Stop,
        Move::Restart,
    ];
    let idle = Cluster::new(layout);
    let mut late = Vec::new();

    for planned in moves {
        let mut cluster = idle.clone();
        cluster.prepare(planned);
        late.extend(late_failovers(&cluster, planned));

        cluster.start(planned);
        let has_moved = cluster.outage(LEASE).is_some();
        assert_eq!(has_moved, planned != Move::Restart, "{planned:?} without a fault");
    }

    assert!(late.is_empty(), "{} late failovers:\n{}", late.len(), late.join("\n"));
}

#[test]
fn no_planned_move_delays_failover_with_witness() {
    assert_no_move_delays_failover(config);
}

#[test]
fn no_planned_move_delays_failover_with_arbiter() {
    assert_no_move_delays_failover(pair);
}

#[test]
fn no_planned_move_delays_failover_with_three_load_balancers() {
    assert_no_move_delays_failover(three_balancers);
}

#[test]
fn failback_to_node_behind_firewall_does_not_block_failover() {
    for layout in [config, pair, three_balancers] {
        let mut stuck = Cluster::new(layout);
        stuck.break_successor(Successor::PortBlocked);
        stuck.start(Move::Failback);
        stuck.net.run(H * 12);

        for fault in [MasterFault::FatalCheck, MasterFault::WeightedCheck, MasterFault::Interface] {
            let mut cluster = stuck.clone();
            cluster.break_master(fault);
            assert!(cluster.outage(LEASE * 2).is_some(), "{fault:?}");
        }
    }
}

#[test]
fn master_resigns_immediately_during_switchover_and_reports_who_took_over() {
    let mut cluster = Cluster::new(three_balancers);
    cluster.break_successor(Successor::PoweredOff);
    cluster.start(Move::Switchover);

    cluster.break_master(MasterFault::FatalCheck);
    assert_eq!(cluster.net.masters(), []);

    cluster.net.run(H);
    assert_eq!(cluster.net.holder(), Some(W));
    assert_eq!(cluster.net.command_results, [Err(Refusal::OtherElected(B))]);
}

#[test]
fn failed_failback_backs_off_and_is_logged_once_and_explained() {
    let mut cluster = Cluster::new(config);
    cluster.break_successor(Successor::PortBlocked);
    cluster.start(Move::Failback);
    cluster.net.run(H * 300);

    assert_eq!(cluster.logged_failures(), 1);
    let causes = verdict(&cluster.net, A).why.join("\n");
    assert!(
        causes.contains("the failback to lb-b has failed 9 times: lb-b did not respond"),
        "{causes}"
    );

    cluster.net.heal();
    assert!(cluster.outage(H * 61).is_some());
    assert!(!verdict(&cluster.net, A).why.join("\n").contains("failback"));
}

#[test]
fn failed_automatic_move_tries_next_standby_only_if_that_serves_its_purpose() {
    fn preferred_third(me: NodeId) -> Config {
        with(three_balancers(me), |it| it.groups[0].priorities[W.index()] = Some(priority(220)))
    }

    let cases = [
        (Cluster::new(preferred_third), Move::Failback, W),
        (Cluster::new(three_balancers), Move::Failback, A),
        (Cluster::new(three_balancers), Move::Notice, W),
    ];
    for (mut cluster, planned, holder) in cases {
        cluster.break_successor(Successor::PortBlocked);
        cluster.start(planned);
        cluster.net.run(H * 15);
        assert_eq!(cluster.net.holder(), Some(holder), "{planned:?}");
    }
}

#[test]
fn master_with_failing_weighted_check_does_not_resign_for_standby_that_lost_power() {
    let mut cluster = Cluster::new(config);
    cluster.break_successor(Successor::PoweredOff);
    cluster.break_master(MasterFault::WeightedCheck);
    cluster.net.run(H * 30);
    assert_eq!(cluster.net.role_changes(), []);
}
