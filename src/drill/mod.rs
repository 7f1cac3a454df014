//! Failover drills: inject a fault into a running cluster, measure the effect, and write a report.
//!
//! ```text
//!  vipward drill (root, on the target node)           the daemons
//!    check preconditions, ask every voter ──────────> core: cluster healthy? no other drill?
//!    open the drill ────────────────────────────────> observer: probes the service, polls alerts
//!    inject the fault (nft, SIGKILL, CPU load), which ends automatically
//!    read the journals of all nodes <──────────────── measurements and role changes
//!    move the VIPs back if the drill caused an outage
//!    decide the verdict, archive the report ────────> the report's hash, in every journal
//! ```
//!
//! No message between nodes can start a fault, because the daemon has no code that injects one. It only agrees to a
//! drill and measures it.

mod alerts;
mod archive;
mod conditions;
mod connections;
mod driver;
mod execution;
mod fault;
mod measurement;
mod minimum;
mod observer;
mod options;
mod plan;
mod probe;
mod records;
mod report;
mod targets;
mod text;
mod verdict;
mod voters;

pub use alerts::Alerts;
pub use archive::{ARCHIVE_DIRECTORY, Archive, ArchiveError, ArchiveListing, Entry};
pub use driver::{DrillError, DrillOutcome, MAX_DRILL_DURATION, add_measured, revert, run, stop};
pub use measurement::{GroupResults, worst};
pub use observer::{Observer, ObserverHandle, spawn_observer};
pub use options::{DrillOptions, DrillTiming};
pub use probe::{ProbeResults, Prober};
pub use report::{Condition, Observation, Report};
pub use text::{format_outage, format_report};

/// Adds measurements from another machine to a report, and evaluates it again. They do not name their group, so they
/// replace the drill's own measurements only if it affected a single group.
fn with_measured(mut report: Report, measured: ProbeResults) -> Report {
    if report.verdict != "refused" {
        report.measured = Some(Observation { by: "another machine".to_owned(), measured });
        if report.group_outages.len() == 1 {
            report.group_outages.clear();
        }
        verdict::judge(&mut report);
    }
    report
}

#[cfg(test)]
mod tests {
    use vipward_test_support::compat_fixtures::{assert_documented_table, json_key_table};

    #[test]
    fn the_page_of_interfaces_has_every_report_key() {
        assert_documented_table("drill", &json_key_table::<super::Report>());
    }
}
