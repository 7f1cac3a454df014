//! Executes the core's [`vipward_core::CloudCall`]s through an [`AddressProvider`]. This crate makes no failover
//! decisions.
//!
//! ```text
//!   CloudCall ──> run ──> CallExecutor::execute ──> AddressProvider
//!                           │                         │
//!   Input::CallFinished <───┘                         └─ Fence: blocks a request that is past `not_after`
//!   Input::Preflight    <── run_preflight                or was revoked through PendingCalls
//! ```
//!
//! [`AddressProvider`] is the interface that each cloud implements. This crate has one implementation,
//! [`command::CommandProvider`], which runs an external program; the rest of the crate is provider-independent. The clouds'
//! implementations are in `vipward-aws` and `vipward-alibaba`. The daemon's `ProviderSet` (`src/daemon/cloud/providers.rs`) routes each call to the
//! provider that manages the address, so a group can mix providers.

mod call;
pub mod command;
pub mod fence;
mod pending;
mod preflight_notes;
mod provider;
mod run;
#[cfg(test)]
mod tests;

pub use call::{CallExecutor, CallObserver, CallResult};
pub use pending::{PendingCalls, QueuedCall};
pub use preflight_notes::PreflightNotes;
pub use provider::{AddressProvider, ProviderResponse};
pub use run::{run, run_preflight};

pub use crate::fence::{Clock, Fence};
