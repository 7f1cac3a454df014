//! The daemon: builds every part, hands each what it needs, and ends them in order.
//!
//! ```text
//!  main runtime (threads)                        heartbeat thread (current-thread runtime,
//!    cloud ─┐                                     real-time priority, locked memory)
//!    checks ─┼── Input ──> bounded queue ──────────> heart: Node::step ──┐
//!    state ──┘                                        ▲    transport <───┤
//!    narrator <── Event ── bounded queue <────────────┼──────────────────┤
//!    cloud    <── CloudCall                           │                  │
//!    arbiter  <── ArbiterCall                         │                  │
//!    state    <── Durable (newest only) <─────────────┼──────────────────┘
//!    admin ── Ask (status, switchover) ───────────────┘
//! ```
//!
//! `heart` is the loop, `translate` turns the configuration into the settings of each part,
//! `reload` and `start` do what their names say, `ask` answers the admin interface, `orders` what operators
//! order there, `live` keeps pages up to date, `journals` reads those of all nodes, `certificates` keeps
//! those of the links fresh, `balanced` shows what LVS does, `signals` how well the machine is, `identity` finds out which
//! node this is, `gauges` shows the state to the metrics.

mod addresses;
mod alarm;
mod ask;
mod balanced;
mod certificates;
mod crowding;
mod drills;
mod gauges;
mod heart;
mod identity;
mod journals;
mod live;
mod manifests;
mod narrator;
mod observers;
mod orders;
pub(crate) mod providers;
mod queues;
mod realtime;
mod reload;
mod repeats;
mod seamless;
mod signals;
mod start;
mod subsystems;
mod thread;
mod translate;
mod tuning;
mod verdict;

pub(crate) use certificates::Certificates;
pub(crate) use identity::{Identified, identify};
pub(crate) use start::read_keys;
pub use start::{Protocol, RunError, RunOptions, run};
pub(crate) use translate::arbiter as arbiter_settings;
pub(crate) use translate::cloud as cloud_settings;
pub(crate) use translate::links as link_settings;
pub(crate) use verdict::{machine_problems, startable};
