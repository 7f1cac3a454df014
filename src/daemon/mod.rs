//! The daemon: builds the core and the subsystems, connects them, and shuts them down in order.
//!
//! ```text
//!  main runtime (multi-threaded)                     heartbeat thread (real-time priority, locked memory)
//!    cloud, checks, state, ... ── Input ───────────> ┌────────────┐
//!    admin_handler ────────────── CoreRequest ─────> │ event_loop │
//!    event_sink <──────────────── Event ──────────── │            │ <──> transport <──> peers
//!    cloud, arbiter, hooks, ... <─ calls, commands ─ │ Node::step │
//!    state <───────────────────── latest state ───── └────────────┘
//! ```
//!
//! Every queue between the two sides is bounded.
//!
//! | Area | Module | Purpose |
//! | --- | --- | --- |
//! | Lifecycle | `start` | Startup and shutdown |
//! | | `identity` | Determines which node this machine is |
//! | | `startup_checks` | Checks that a configuration can run on this machine |
//! | | `translate` | Derives this node's settings from the configuration |
//! | | `subsystems` | Starts, reloads and stops everything on the main runtime |
//! | | `reload`, `reload_limits` | Unix signals and reloads; the settings that require a restart |
//! | | `reload_addresses` | Passes reloaded groups and addresses to the adapters |
//! | | `watchdog` | Ends the process if the main runtime hangs |
//! | Heartbeat thread | `heartbeat_thread`, `realtime` | Starts the thread and sets its priority |
//! | | `event_loop`, `timer` | Runs the core and wakes it at its deadlines |
//! | | `queues` | Carries the core's outputs to the subsystems |
//! | Adapters | `providers` | Routes cloud calls to EC2 or to external programs |
//! | | `certificates`, `listen_watch` | Watch the TLS files and local addresses of the links |
//! | | `peer_queries` | Answers queries from peers and fetches their manifests |
//! | | `bridge`, `drills`, `host_metrics` | Connect the bridge, drills and host monitoring |
//! | | `lvs_directors` | Shares drained real servers between the LVS directors |
//! | Admin API | `admin_handler`, `commands` | Handle queries and operator commands |
//! | | `sync` | Fetches a peer's files for `vipward sync`, and suspends the consistency check meanwhile |
//! | | `departure`, `failback` | Advise the operator after a planned move |
//! | | `journals`, `tuning` | Collect the journals and heartbeat statistics of all nodes |
//! | | `status_feed`, `lvs_status` | Live status updates; the state of LVS |
//! | | `socket_link` | Lets commands find the admin socket without the configuration file |
//! | | `admin_overload` | Raises an alarm when the read-only port is over its connection limit |
//! | Telemetry | `event_sink`, `repeat_filter` | Record the core's events and limit repeated ones |
//! | | `notifications` | Feeds the webhooks, and reports failed hooks and webhooks |
//! | | `observers`, `gauges` | Record the activity of subsystems and the daemon's state |

mod admin_handler;
mod admin_overload;
mod arbiter_findings;
mod bridge;
mod certificate_watch;
mod certificates;
mod check_watch;
mod commands;
mod departure;
mod drills;
mod event_loop;
mod event_sink;
mod failback;
mod former_arbiter;
mod gauges;
mod heartbeat_thread;
mod host_facts;
mod host_metrics;
mod identity;
mod inbox;
mod input_watch;
mod journals;
mod listen_watch;
mod lvs_directors;
mod lvs_role;
mod lvs_status;
mod network_watch;
mod notifications;
mod observers;
mod own_change;
mod peer_queries;
mod previous_service;
pub(crate) mod providers;
mod queues;
mod realtime;
mod refusals;
mod reload;
mod reload_addresses;
mod reload_limits;
mod repeat_filter;
mod resets;
mod site_watch;
mod socket_link;
mod start;
mod startup_checks;
mod status_feed;
mod subsystems;
mod sync;
mod timer;
mod translate;
mod tuning;
mod unloaded_file;
mod vip_probe;
mod watchdog;

pub(crate) use arbiter_findings::arbiter_findings;
pub(crate) use certificates::Certificates;
pub(crate) use identity::{NodeIdentity, identify, identify_in};
pub(crate) use notifications::unusable_hooks;
pub(crate) use socket_link::linked_socket;
pub(crate) use start::read_keys;
pub use start::{ProtocolVersion, RunError, RunOptions, run};
pub(crate) use startup_checks::{check_startable, machine_problems};
pub(crate) use translate::arbiter as arbiter_settings;
pub(crate) use translate::cloud as cloud_settings;
pub(crate) use translate::links as link_settings;
