//! Measures the share of seeds and of simulated time that each invariant checks.

use std::fmt;

use crate::clock::{Nanos, SEC};
use crate::plan::Plan;

/// A phase of the simulation run for one random seed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Period {
    RandomFaults,
    Settling,
    SingleFailure,
    /// A copy of the world in which the current faults are permanent, and service must recover.
    Recovery,
    /// A copy of the world in which one failure is injected, to test a prediction or a clearance.
    Prediction,
    /// A copy of the world in which a problem lasts until its alarms are due.
    Alarms,
    /// The second run, in which addresses, groups and voters change.
    Changes,
    /// The extra run with firewalls.
    Firewalls,
    /// The extra run in which backends fail.
    Backends,
    /// The extra run in which single links fail.
    Links,
}

const PERIODS: [Period; 10] = [
    Period::RandomFaults,
    Period::Settling,
    Period::SingleFailure,
    Period::Recovery,
    Period::Prediction,
    Period::Alarms,
    Period::Changes,
    Period::Firewalls,
    Period::Backends,
    Period::Links,
];
const FIRST_RUN: &[Period] = PERIODS.split_at(6).0;

/// For each invariant of `docs/internals/protocol.md`, the parts of a run in which it is checked.
const INVARIANTS: [(&str, &[Period]); 12] = [
    ("I1", &PERIODS),
    ("I2, I4, I7, I8", FIRST_RUN),
    ("I3", &[Period::Settling]),
    ("I5", FIRST_RUN),
    ("I6", &[Period::SingleFailure]),
    ("I9", &PERIODS),
    ("I10, service", &[Period::Recovery]),
    ("I10, status", PERIODS.split_at(4).0),
    ("I11", &[Period::Prediction]),
    ("I12", &[Period::Changes]),
    ("I13", &PERIODS),
    ("I14", &[Period::Alarms, Period::Backends]),
];

/// The simulated time that one seed's run spent in each phase, and how long service took to recover.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coverage {
    /// By period: the simulated time.
    times: [Nanos; PERIODS.len()],
    /// For each availability check in which clients had to wait: the recovery time, and the time allowed.
    pub(crate) recoveries: Vec<(Nanos, Nanos)>,
    /// How many advised switchovers were followed.
    pub(crate) followed_advice: u64,
    /// How many availability checks found a loan or a diversion to judge.
    pub(crate) bridge_checks: u64,
}

impl Coverage {
    pub(crate) fn add(&mut self, period: Period, time: Nanos) {
        self.times[period as usize] += time;
    }

    fn seconds_in(&self, periods: &[Period]) -> f64 {
        periods.iter().map(|period| seconds(self.times[*period as usize])).sum()
    }
}

/// The totals of many seeds.
#[derive(Debug, Default)]
pub(crate) struct Report {
    seeds: u64,
    seconds: f64,
    /// For each invariant: in how many seeds, and for how many simulated seconds, it was checked.
    judged: [(u64, f64); INVARIANTS.len()],
    recoveries: Vec<(Nanos, Nanos)>,
    followed_advice: u64,
    bridge_checks: u64,
}

impl Report {
    pub(crate) fn add(&mut self, plan: &Plan, coverage: &Coverage) {
        self.seeds += 1;
        self.seconds += coverage.seconds_in(&PERIODS);
        self.recoveries.extend(&coverage.recoveries);
        self.followed_advice += coverage.followed_advice;
        self.bridge_checks += coverage.bridge_checks;
        for ((name, periods), (seeds, seconds)) in INVARIANTS.iter().zip(&mut self.judged) {
            let time = coverage.seconds_in(periods);
            if time > 0.0 && can_be_violated(name, plan) {
                *seeds += 1;
                *seconds += time;
            }
        }
    }
}

/// Whether the cluster of a seed has the feature that an invariant is about.
fn can_be_violated(invariant: &str, plan: &Plan) -> bool {
    let mut groups = 0..plan.groups();
    match invariant {
        "I5" => plan.consistency.is_some(),
        "I9" => groups.any(|group| plan.is_announced(group)),
        "I13" => groups.any(|group| plan.addresses(group) > 0),
        _ => true,
    }
}

fn seconds(time: Nanos) -> f64 {
    time as f64 / SEC as f64
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "invariant        seeds   time")?;
        for ((name, _), (seeds, seconds)) in INVARIANTS.iter().zip(self.judged) {
            let seeds = 100.0 * seeds as f64 / self.seeds.max(1) as f64;
            let time = 100.0 * seconds / self.seconds.max(1.0);
            writeln!(out, "{name:16} {seeds:3.0} %  {time:3.0} %")?;
        }
        writeln!(out, "I10: {} advised switchovers were followed", self.followed_advice)?;
        writeln!(out, "I10: {} checks judged a loan or a diversion", self.bridge_checks)?;
        let count = self.recoveries.len();
        let mean = |of: fn(&(Nanos, Nanos)) -> Nanos| {
            self.recoveries.iter().map(of).map(seconds).sum::<f64>() / count.max(1) as f64
        };
        let (took, bound) = (mean(|it| it.0), mean(|it| it.1));
        write!(
            out,
            "I10: {count} recoveries took {took:.1} s on average, with a bound of {bound:.1} s"
        )
    }
}
