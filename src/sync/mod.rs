//! `vipward sync`: makes this node's configuration match a peer's.
//!
//! ```text
//!  proposal ──> report (diff, consent) ──> apply: swap, test, reload, commit or roll back
//!    ├─ settings, toml_patch: the new vipward.toml        └─ records: lock, rollback record, recovery guard
//!    ├─ files: the compared files that can be copied
//!    ├─ undo: instead of a peer's files, those that the last sync replaced
//!    ├─ objections: why an unattended sync refuses the source
//!    └─ balancer: the test and reload commands
//! ```
//!
//! The command runs as root, and everything about the peer comes from the unprivileged daemon. Patterns and commands
//! therefore come only from this node's own `vipward.toml` and its running load balancer. See docs/security.md.
//!
//! These rules hold even if the daemon is compromised:
//!
//! - `sync` copies no setuid or setgid file, and no link to a path outside the patterns.
//! - A discovered program runs as the user of its process. `consistency.commands` run only in the daemon.
//! - The sync that installs changed patterns and commands does not use them. A peer cannot set node-local keys.
//! - Each file is fetched once. The diff is computed from the bytes that will be written, and escapes control
//!   characters. A local edit after the diff cancels the sync.
//! - The staging directories and rollback records belong to root, and `--recover` acts only on those records. Nothing
//!   is read from the daemon's state directory.

mod apply;
mod balancer;
mod files;
mod objections;
pub(crate) mod paths;
mod proposal;
mod records;
mod report;
mod settings;
mod toml_patch;
mod trust;
mod undo;

pub(crate) use apply::{apply, recover};
pub(crate) use objections::Consent;
pub(crate) use proposal::Proposal;
pub(crate) use records::{Records, RecoveryGuard};
pub(crate) use report::{Outcome, Report, describe};
pub(crate) use settings::{CommandChange, LocalFile};
