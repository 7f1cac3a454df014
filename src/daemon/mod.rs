//! The daemon: builds the core and the subsystems, connects them, and shuts them down in order.
//!
//! ```text
//!  main runtime (multi-threaded)                     heartbeat thread (real-time priority, locked memory)
//!    cloud, checks, state, ... ── Input ───────────> ┌────────────┐
//!    admin ────────────────────── CoreRequest ─────> │ event_loop │
//!    event_sink <──────────────── Event ──────────── │            │ <──> transport <──> peers
//!    cloud, arbiter, hooks, ... <─ calls, commands ─ │ Node::step │
//!    state <───────────────────── latest state ───── └────────────┘
//! ```
//!
//! Every queue between the two sides is bounded. ARCHITECTURE.md lists the modules.

mod admin;
mod cloud;
mod heartbeat;
mod host;
mod lifecycle;
mod lvs;
mod peers;
mod reload;
mod site;
mod telemetry;
mod translate;

pub(crate) use admin::socket_link::linked_socket;
pub(crate) use cloud::arbiter_findings::arbiter_findings;
pub(crate) use cloud::providers::ProviderSet;
pub(crate) use lifecycle::identity::{NodeIdentity, identify, identify_in};
pub(crate) use lifecycle::start::read_keys;
pub use lifecycle::start::{ProtocolVersion, RunError, RunOptions, run};
pub(crate) use lifecycle::startup_checks::{check_startable, machine_problems};
pub(crate) use peers::certificates::Certificates;
pub(crate) use telemetry::notifications::unusable_hooks;
pub(crate) use translate::arbiter as arbiter_settings;
pub(crate) use translate::cloud as cloud_settings;
pub(crate) use translate::links as link_settings;
