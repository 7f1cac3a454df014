//! Pull (repair): replaces this node's files with the master's, either completely or not at all.
//!
//! ```text
//!   Plan::new -> Staging::begin -> add … -> finish -> Staged::swap -> Swapped
//!                    |                        |            |            | pull_test
//!                    v                        v            v            | reloading, pull_reload
//!                 abandon                  abandon     rolled back      | verify
//!                                                                       v
//!                                                              commit, or rollback
//! ```
//!
//! This module neither runs programs nor contacts peers. Between the stages, the caller fetches contents and runs
//! commands, on a thread that may block. If an operator reviews the changes, [`Preview`] takes the place of [`Staging`].
//! [`Preview::restoration`] reverses the last pull, through the same stages.
//!
//! - **Staging**: new files are written to `.vipward-pull` in each pattern's fixed directory, so that a rename
//!   installs them. The state directory is unsuitable: on most machines it is a different file system or mount.
//! - **Atomicity**: a record in the state directory lists every change before the first is made. Each file is
//!   exchanged atomically; if the replaced file is not the one that was compared, everything is rolled back. After
//!   an interruption, [`recover`] restores the old tree, or completes the new one if it was committed. Between the
//!   first and last rename the disk briefly holds files of both; the running load balancer read its files earlier.
//! - **Testing in place**: `pull_test` sees the new tree at its final path. A separate mount would require
//!   privileges that the daemon lacks.
//! - **Confinement**: paths are resolved from the pattern's fixed directory, one component at a time, and never
//!   through a symbolic link.

mod attributes;
mod backup;
mod crash_point;
mod location;
mod merge;
mod plan;
mod preview;
mod record;
mod restoration;
mod stage;
mod swap;
mod transaction;
mod undo;

use std::io;

use vipward_sys::terminal::printable;

pub use merge::Substitutions;
pub use plan::{Plan, PlanError, PullItem, SANDBOXED};
pub use preview::Preview;
pub use stage::{PullContext, Staged, Staging};
pub use swap::{CommitOutcome, Swapped};
pub use undo::{Recovered, RolledBack, confirm_reload, recover};

/// The name of the staging directory in a pattern's fixed directory. Scans must skip it.
pub const STAGING_DIR: &str = ".vipward-pull";

/// The reason why a pull failed.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The pull was rejected and the files are unchanged. A retry fails too, until either node's files change.
    #[error("{0}")]
    Refused(String),
    /// A local operation failed and the files are unchanged. A retry may succeed once the cause is fixed.
    #[error("{what}: {source}")]
    Failed {
        /// The failed operation, as the start of a sentence.
        what: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The rollback failed, so old and new files may be mixed. The record is kept, and [`recover`] retries.
    #[error(
        "{what}; some previous files could not be restored, and their copies are kept: {source}"
    )]
    Torn {
        /// The failed operation, as the start of a sentence.
        what: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

impl PullError {
    fn failed(what: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self::Failed { what: what.into(), source: source.into() }
    }

    fn torn(what: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self::Torn { what: what.into(), source: source.into() }
    }
}

/// The error for a file that a different process changed after it was compared.
fn changed_meanwhile(path: &str) -> PullError {
    PullError::Refused(format!(
        "file {} was changed by another process after it was compared",
        printable(path)
    ))
}

#[cfg(test)]
mod attribute_tests;
#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod concurrent_tests;
#[cfg(test)]
mod earlier_tests;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod kill_tests;
#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod restoration_tests;
#[cfg(test)]
mod tests;
