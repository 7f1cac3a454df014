//! What people and tools ask a running daemon, and how they are answered.
//!
//! ```text
//!  operators ──> unix socket ──┐                        ┌──> the core's loop (status, orders)
//!                              ├──> routes ──> Handle ──┼──> the journal    (events)
//!  everybody ──> admin.listen ─┘   (read-only)          └──> the metrics
//! ```
//!
//! Nothing here decides. Every question has a deadline, and the numbers of connections, streams
//! and bytes are bounded, so a careless client costs nobody but itself.

mod caller;
mod client;
mod document;
mod drill;
mod explanation;
mod handle;
mod hosts;
mod listen;
mod public;
mod routes;
mod seats;
mod signals;
mod stream;
#[cfg(test)]
mod tests;
mod tuning;

pub use client::{Client, ClientError, EventLines};
pub use document::*;
pub use drill::{DrillRequest, DrillStepDocument};
pub use explanation::*;
pub use handle::{
    AdmitOrder, Ask, BootstrapOrder, CheckReport, EventQuery, EventReceiver, EventSource, Finding,
    Handle, MaintenanceOrder, MetricsSource, Order, Severity, SwitchoverOrder,
};
pub use hosts::Hosts;
pub use listen::{AdminError, OperatorSocket, bind_tcp, bind_unix, serve_tcp, serve_unix};
pub use routes::{operator_routes, public_routes};
pub use signals::{SignalDocument, SignalsDocument};
pub use tuning::{ChoiceDocument, HeardDocument, TuningDocument};
