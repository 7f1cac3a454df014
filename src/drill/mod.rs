//! Drills: a fault made on purpose, on a living cluster, with a report.
//!
//! ```text
//!  vipward drill (root, on the node that suffers)          the daemons
//!    conditions ──> ask every voter ───────────────────────> core: all well? no other drill?
//!    open ─────────────────────────────────────────────────> observer: probes the service, reads alerts
//!    fault (nft, SIGKILL, busy loops) ──> ends by itself
//!    journals of all nodes <── what was measured, who led when
//!    verdict ──> report ──> archive; its hash into every journal
//! ```
//!
//! No message between nodes starts a fault: a daemon has no code for one. It agrees, and it measures.

mod alerts;
mod archive;
mod asked;
mod conditions;
mod connections;
mod driver;
mod fault;
mod observer;
mod plan;
mod probe;
mod records;
mod report;
mod verdict;
mod voters;

pub use alerts::Alerts;
pub use archive::{Archive, ArchiveError, DIRECTORY, Entry, Kept};
pub use asked::{Asked, Pace};
pub use driver::{DrillError, Ran, add_measured, revert, run, stop};
pub use observer::{Observer, ObserverHandle, spawn_observer};
pub use probe::{Measured, Prober};
pub use report::{Condition, Report, Seen, text};

/// The same report with what was measured elsewhere.
fn with_measured(mut report: Report, measured: Measured) -> Report {
    if report.verdict != "refused" {
        report.measured = Some(Seen { by: "another machine".to_owned(), measured });
        let (verdict, reasons) = verdict::judge(&report);
        (report.verdict, report.reasons) = (verdict.as_str().to_owned(), reasons);
    }
    report
}

#[cfg(test)]
mod tests {
    use vipward_test_support::compat_fixtures::{keys_of, on_the_page};

    #[test]
    fn the_page_of_interfaces_has_every_report_key() {
        on_the_page("drill", &keys_of::<super::Report>());
    }
}
