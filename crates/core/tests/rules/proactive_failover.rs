//! Switchovers from a degraded master (rule: proactive failover).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// A cluster whose load balancers receive host measurements periodically, as in the daemon.
struct Machines {
    net: Net,
    acts: bool,
    /// For each load balancer: its host metrics (such as memory use), as metric, per mille value and degraded flag.
    signals: [Vec<(DegradationSignal, u16, bool)>; 2],
}

impl Machines {
    fn new(acts: bool) -> Self {
        Self { net: Net::settled(), acts, signals: [Vec::new(), Vec::new()] }
    }

    fn vitals(&self, node: usize) -> Vitals {
        let signals = &self.signals[node];
        let raised = signals.iter().filter(|(_, _, raised)| *raised);
        let declines = raised.map(|(signal, value, _)| Degradation {
            signal: *signal,
            value: Permille(*value),
            what: format!("{} {}", signal.as_str(), Permille(*value)).into(),
            moves: true,
        });
        let mut values: Vec<_> = DegradationSignal::ALL.map(|it| (it, Permille(0))).into();
        for (signal, value, _) in signals {
            values.retain(|(known, _)| known != signal);
            values.push((*signal, Permille(*value)));
        }
        Vitals { declines: declines.collect(), values, overload: vec![], acts: self.acts }
    }

    fn run(&mut self, duration: Duration) {
        let until = self.net.now + duration;
        while self.net.now < until {
            for (node, id) in [A, B].into_iter().enumerate() {
                let vitals = self.vitals(node);
                self.net.input(id, Input::Vitals(Some(vitals)));
            }
            self.net.run(Duration::from_secs(10));
        }
    }

    fn decided(&self) -> Vec<(PreventionOutcome, String)> {
        let events = self.net.journal.iter().filter_map(|(_, _, event)| {
            let EventKind::PreventionDecided { outcome, reason, .. } = &event.kind else {
                return None;
            };
            Some((*outcome, reason.to_string()))
        });
        events.collect()
    }

    fn alarm(&self, node: NodeId, name: &str) -> Option<(Severity, String)> {
        let alarms = self.net.node_status(node).alarms;
        let found = alarms.iter().find(|(alarm, ..)| alarm.as_str() == name);
        found.map(|(alarm, _, reported)| (alarm.severity(), reported.to_string()))
    }
}

#[test]
fn degraded_master_switches_over_to_healthier_standby() {
    let mut machines = Machines::new(true);
    machines.run(MINUTE);
    machines.signals[0] = vec![(DegradationSignal::Memory, 910, true)];
    machines.signals[1] = vec![(DegradationSignal::Memory, 380, false)];
    machines.run(MINUTE);
    assert_eq!(machines.net.masters(), [B]);
    let expected = "handed web over to lb-b: memory 91 %; lb-b has 38 %";
    assert_eq!(machines.decided(), [(PreventionOutcome::Moved, expected.into())]);
    let (severity, reported) = machines.alarm(A, "declining").unwrap();
    assert_eq!(severity, Severity::Ticket);
    assert!(reported.contains("memory 91 %"), "{reported}");
    // When lb-a's memory use returns to normal, its alarm ends, but the VIP does not fail back automatically.
    machines.signals[0].clear();
    machines.run(HOUR);
    assert_eq!((machines.net.masters(), machines.alarm(A, "declining")), (vec![B], None));
}

#[test]
fn report_only_mode_logs_recommended_switchover_once_and_moves_nothing() {
    let mut machines = Machines::new(false);
    machines.signals[0] = vec![(DegradationSignal::DiskStall, 860, true)];
    machines.run(HOUR);
    assert_eq!(machines.net.masters(), [A]);
    let expected = "would have handed web over to lb-b: disk-stall 86 %; lb-b has 0 %";
    assert_eq!(machines.decided(), [(PreventionOutcome::WouldMove, expected.into())]);
    assert!(machines.alarm(A, "declining").unwrap().1.contains("watch mode"));
}

#[test]
fn no_switchover_to_similarly_degraded_standby() {
    for (signal, own, theirs, moves) in [
        (DegradationSignal::Memory, 900, 631, false),
        (DegradationSignal::Memory, 900, 630, true),
        // A switchover requires the master to reach at least a third fewer backends than the standby. Five against
        // eight is enough, but five against seven is not.
        (DegradationSignal::Backends, 375, 0, true),
        (DegradationSignal::Backends, 333, 0, true),
        (DegradationSignal::Backends, 333, 333, false),
        (DegradationSignal::Backends, 375, 125, false),
        (DegradationSignal::Backends, 1_000, 1_000, false),
    ] {
        let mut machines = Machines::new(true);
        machines.signals[0] = vec![(signal, own, true)];
        machines.signals[1] = vec![(signal, theirs, false)];
        machines.run(MINUTE);
        let expected = if moves { B } else { A };
        assert_eq!(machines.net.masters(), [expected], "{signal:?} {own} {theirs}");
        let (outcome, reported) = machines.decided().pop().unwrap();
        assert_eq!(outcome == PreventionOutcome::Moved, moves);
        if signal == DegradationSignal::Backends && !moves {
            assert!(reported.contains(&format!("lb-b has {}", Permille(theirs))), "{reported}");
        }
        if !moves {
            let (severity, reported) = machines.alarm(A, "declining").unwrap();
            assert_eq!(severity, Severity::Ticket, "{reported}");
        }
    }
}

#[test]
fn no_switchover_to_standby_that_is_degraded_in_different_way() {
    let mut machines = Machines::new(true);
    machines.signals[0] = vec![(DegradationSignal::Steal, 200, true)];
    machines.signals[1] = vec![(DegradationSignal::DiskFull, 960, true)];
    machines.run(MINUTE * 30);
    assert_eq!(machines.net.masters(), [A]);
}

#[test]
fn host_overload_caused_by_traffic_moves_group_only_once_per_day() {
    let mut machines = Machines::new(true);
    let load = vec![(DegradationSignal::Steal, 200, true)];
    let mut moves = 0;
    for _ in 0..23 * 12 {
        let master = machines.net.masters()[0];
        // The load follows the VIPs to the current master.
        machines.signals = [Vec::new(), Vec::new()];
        machines.signals[master.index()].clone_from(&load);
        machines.run(MINUTE * 5);
        moves += usize::from(machines.net.masters() != [master]);
    }
    assert_eq!((moves, machines.net.masters()), (1, vec![B]));
    let (severity, reported) = machines.alarm(B, "capacity").unwrap();
    assert_eq!(severity, Severity::Ticket);
    assert!(reported.starts_with("steal 20 %"), "{reported}");
}

#[test]
fn at_most_two_proactive_moves_per_day() {
    let mut machines = Machines::new(true);
    let declines = [
        DegradationSignal::Memory,
        DegradationSignal::DiskStall,
        DegradationSignal::DiskFull,
        DegradationSignal::Steal,
    ];
    for signal in declines {
        let master = machines.net.masters()[0];
        machines.signals = [Vec::new(), Vec::new()];
        machines.signals[master.index()] = vec![(signal, 990, true)];
        machines.run(MINUTE * 40);
    }
    let outcomes: Vec<PreventionOutcome> =
        machines.decided().into_iter().map(|(outcome, _)| outcome).collect();
    assert_eq!(outcomes[..2], [PreventionOutcome::Moved; 2], "{:?}", machines.decided());
    assert!(outcomes[2..].iter().all(|it| *it == PreventionOutcome::Stayed), "{outcomes:?}");
    let (_, reported) = machines.decided().pop().unwrap();
    assert!(reported.contains("2 of today's 2"), "{reported}");
    // A day later, moves are allowed again.
    machines.run(HOUR * 24);
    assert_eq!(machines.decided().pop().unwrap().0, PreventionOutcome::Moved);
}

#[test]
fn no_proactive_move_while_voter_is_missing_or_soon_after_move() {
    let mut machines = Machines::new(true);
    machines.net.kill(W);
    machines.run(MINUTE);
    machines.signals[0] = vec![(DegradationSignal::Memory, 990, true)];
    machines.run(MINUTE * 5);
    assert_eq!(machines.net.masters(), [A]);
    assert!(machines.decided().pop().unwrap().1.contains("witness"));
    machines.net.start(W);
    machines.run(MINUTE * 15);
    assert_eq!(machines.net.masters(), [B]);
    // An operator can move the group back immediately, but the next proactive move waits ten minutes.
    machines.net.input(B, crate::handover::switchover(Some(A), true));
    machines.run(MINUTE * 9);
    assert_eq!(machines.net.masters(), [A]);
    machines.run(MINUTE * 3);
    assert_eq!(machines.net.masters(), [B]);
}

#[test]
fn degraded_master_does_not_switch_over_to_standby_that_reports_no_host_metrics() {
    let mut machines = Machines::new(true);
    machines.signals[0] = vec![(DegradationSignal::Memory, 990, true)];
    for _ in 0..60 {
        let vitals = machines.vitals(0);
        machines.net.input(A, Input::Vitals(Some(vitals)));
        machines.net.run(Duration::from_secs(10));
    }
    assert_eq!(machines.net.masters(), [A]);
    assert!(machines.alarm(A, "declining").unwrap().1.contains("no healthy standby"));
}

#[test]
fn degraded_standby_still_replaces_dead_master() {
    let mut machines = Machines::new(true);
    machines.signals[1] = vec![(DegradationSignal::Memory, 990, true)];
    machines.run(MINUTE);
    machines.net.kill(A);
    machines.run(MINUTE);
    assert_eq!(machines.net.masters(), [B]);
}

#[test]
fn stale_host_measurements_raise_no_alarm() {
    let mut machines = Machines::new(true);
    machines.signals[0] = vec![(DegradationSignal::Memory, 990, true)];
    machines.net.input(W, Input::DeadlineReached);
    let vitals = machines.vitals(0);
    machines.net.input(A, Input::Vitals(Some(vitals)));
    machines.net.run(MINUTE);
    assert_eq!(machines.alarm(A, "declining"), None);
}
