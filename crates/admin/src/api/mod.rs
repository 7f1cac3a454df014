//! The admin HTTP API: its server, its client and its JSON documents.
//!
//! ```text
//!  operators ──> unix socket ──┐                              ┌──> event loop (status, commands)
//!                              ├──> routes ──> DaemonHandle ──┼──> journal    (events)
//!  anyone ─────> admin.listen ─┘                              └──> metrics
//!                (read-only)
//! ```
//!
//! The API makes no decisions. Every request has a timeout, and connections, streams and message sizes are limited,
//! so a misbehaving client affects only itself.

mod allowed_hosts;
mod caller;
mod client;
mod connection_limit;
mod divert;
mod document;
mod drill;
mod explanation;
mod handle;
mod listen;
mod redact;
mod reload;
mod routes;
mod runbook;
mod signals;
mod stream;
mod sync;
#[cfg(test)]
mod tests;
mod tuning;
mod unloaded;

pub use allowed_hosts::AllowedHosts;
pub use client::{Client, ClientError, EventLines};
pub use divert::{DivertCommand, DivertDocument};
pub use document::*;
pub use drill::{DrillRequest, DrillStepDocument};
pub use explanation::*;
pub use handle::{
    AdminRequest, AdmitCommand, BootstrapCommand, CheckFinding, CheckReport, DaemonHandle,
    EventQuery, EventQueryError, EventReceiver, EventSource, FindingSeverity, LvsDrainCommand,
    MaintenanceCommand, MetricsSource, OperatorCommand, SwitchoverCommand,
};
pub use listen::{AdminError, OperatorSocket, bind_tcp, bind_unix, serve_tcp, serve_unix};
pub use reload::{KeyChangeDocument, ReloadCommand, ReloadDocument, ReloadRequest};
pub use routes::{operator_routes, public_routes};
pub use signals::{SignalDocument, SignalsDocument};
pub use sync::{SyncManifests, SyncRequest};
pub use tuning::{HeartbeatStatsDocument, TimingDocument, TuningDocument};
pub use unloaded::UnloadedDocument;
