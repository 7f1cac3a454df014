//! Compares crash failovers of this build and another one. Runs alternate, so that background load affects both
//! equally.

use std::path::PathBuf;

use anyhow::Context;
use serde::Serialize;
use vipward::demo::trial::Trial;

use super::suite::{Spread, crash, settings};

/// One measurement of both builds, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Comparison {
    /// The median of this build.
    this: f64,
    /// The median of the other build.
    other: f64,
    /// The median of this build, divided by that of the other build.
    ratio: f64,
    /// The median difference between the two runs of a pair. It is positive if this build is slower.
    difference: f64,
}

impl Comparison {
    /// Each pair has this build's value first.
    fn of(pairs: &[(f64, f64)]) -> Self {
        let median = |of: fn(&(f64, f64)) -> f64| Spread::of(pairs.iter().map(of).collect()).median;
        let (this, other) = (median(|pair| pair.0), median(|pair| pair.1));
        Self { this, other, ratio: this / other, difference: median(|pair| pair.0 - pair.1) }
    }
}

#[derive(Debug, Serialize)]
struct Report {
    runs: usize,
    other: PathBuf,
    outage_ms: Comparison,
    moved_ms: Comparison,
    own_overhead_ms: Comparison,
    /// The trials of either build in which the address did not move exactly once, or was not served again.
    failed: usize,
}

/// Runs `runs` pairs of trials and prints the comparison. Returns whether every trial passed.
pub(super) async fn bench(
    program: PathBuf,
    other: PathBuf,
    runs: usize,
    json: bool,
) -> anyhow::Result<bool> {
    let programs = [settings(&program), settings(&other)];
    let mut pairs = Vec::with_capacity(runs);
    for run in 1..=runs {
        let mut pair = Vec::with_capacity(programs.len());
        for settings in &programs {
            let trial = crash(settings).await;
            pair.push(trial.with_context(|| {
                format!("run {run} of {}: the lab could not be built", settings.program.display())
            })?);
        }
        pairs.extend(<[Trial; 2]>::try_from(pair));
        eprint!("\rcrash {run:>4} of {runs}");
    }
    eprintln!();
    let report = report(runs, other, &pairs);
    if json {
        println!("{}", serde_json::to_string(&report).context("cannot write JSON")?);
    } else {
        print(&report);
    }
    Ok(report.failed == 0)
}

fn report(runs: usize, other: PathBuf, pairs: &[[Trial; 2]]) -> Report {
    let compared = |of: fn(&Trial) -> Option<f64>| {
        let both = pairs.iter().filter_map(|[this, other]| Some((of(this)?, of(other)?)));
        Comparison::of(&both.collect::<Vec<_>>())
    };
    Report {
        runs,
        other,
        outage_ms: compared(|trial| Some(trial.outage_ms)),
        moved_ms: compared(|trial| trial.moved_ms),
        own_overhead_ms: compared(|trial| trial.own_overhead_ms),
        failed: pairs.iter().flatten().filter(|trial| !trial.passed()).count(),
    }
}

fn print(report: &Report) {
    println!(
        "{} crashes of each, in turn; the other is {}\n\n\
         | milliseconds, median | this build | the other | ratio | difference |\n\
         | --- | ---: | ---: | ---: | ---: |",
        report.runs,
        report.other.display()
    );
    for (name, compared) in [
        ("client outage", report.outage_ms),
        ("until the address moved", report.moved_ms),
        ("own overhead (neither detection nor cloud)", report.own_overhead_ms),
    ] {
        let Comparison { this, other, ratio, difference } = compared;
        println!("| {name} | {this:.2} | {other:.2} | {ratio:.2} | {difference:+.2} |");
    }
    println!(
        "\nThe difference is the median of the pairs'. Trials that did not end well: {}.",
        report.failed
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_compared_by_medians_and_pair_by_pair() {
        // The machine was slow in the second pair: both took longer, and the difference is the same.
        let compared = Comparison::of(&[(6.0, 4.0), (102.0, 100.0), (10.0, 8.0)]);
        assert_eq!(compared, Comparison { this: 10.0, other: 8.0, ratio: 1.25, difference: 2.0 });
    }

    #[test]
    fn one_bad_pair_moves_no_figure_far() {
        let compared = Comparison::of(&[(4.0, 5.0), (4.0, 5.0), (900.0, 5.0)]);
        assert_eq!(compared, Comparison { this: 4.0, other: 5.0, ratio: 0.8, difference: -1.0 });
    }
}
