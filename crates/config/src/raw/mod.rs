//! The file as written, with one struct per table. Key names, descriptions, bounds and formats are defined only here.
//! The JSON Schema is generated from them, and `read` checks a file against that schema.
//!
//! An invalid value is reported and omitted, so that the rest can still be checked. Every field is therefore optional
//! or has a default, and mandatory keys are marked `required`.

mod arbiter;
mod cluster;
mod consistency;
mod drills;
mod hooks;
mod http;
mod local;
mod lvs;
mod prevention;

use std::net::SocketAddr;

pub(super) use arbiter::*;
pub(super) use cluster::*;
pub(super) use consistency::*;
pub(super) use drills::*;
pub(super) use hooks::*;
pub(super) use http::*;
pub(super) use local::*;
pub(super) use lvs::*;
pub(super) use prevention::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::scalars::{Command, HumanDuration, Kind};

/// The configuration of a vipward cluster: the same file on every node.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(title = "vipward")]
pub(super) struct RawConfig {
    /// Name of the cluster. Nodes of another cluster are refused.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "restart"))]
    pub cluster: Option<String>,
    /// Which of `[[nodes]]` this machine is: a name, or "auto" for the one with this
    /// machine's `instance_id`, a link on its address, or its hostname. May differ between files.
    #[schemars(extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "restart"))]
    pub node: String,
    /// The protocol's durations.
    #[schemars(extend("x-change" = "reload"))]
    pub timing: RawTiming,
    /// How nodes recognise each other.
    pub security: RawSecurity,
    /// Every voter of the cluster: balancers and witnesses.
    #[schemars(required, length(min = 1, max = 9))]
    pub nodes: Option<Vec<RawNode>>,
    /// What moves together. Several groups with different priorities make active-active.
    #[schemars(required, length(min = 1, max = 64))]
    pub groups: Option<Vec<RawGroup>>,
    /// The cloud that holds the addresses.
    pub cloud: RawCloud,
    /// Budgets, so that a fault cannot make addresses fly back and forth.
    #[schemars(extend("x-change" = "reload"))]
    pub limits: RawLimits,
    /// A third vote in storage, for two balancers without a third voter.
    #[schemars(extend("x-change" = "restart"))]
    pub arbiter: Option<RawArbiter>,
    /// Health checks, run by every balancer of itself.
    #[schemars(length(max = 64))]
    #[schemars(extend("x-change" = "reload"))]
    pub checks: Vec<RawCheck>,
    /// What must be equal on all nodes beside this file, for a node to be elected.
    #[schemars(extend("x-change" = "reload"))]
    pub consistency: Option<RawConsistency>,
    /// Where LVS is the balancer: what it needs for connections to outlive a takeover.
    #[schemars(extend("x-change" = "reload"))]
    pub lvs: Option<RawLvs>,
    /// Moves in good time, while all is well.
    #[schemars(extend("x-change" = "reload"))]
    pub prevention: RawPrevention,
    /// Faults made on purpose, by `vipward drill`: without this table there are none.
    #[schemars(extend("x-change" = "reload"))]
    pub drills: Option<RawDrills>,
    /// Commands run when this node's role in a group changes, or an alarm is raised.
    #[schemars(extend("x-change" = "reload"))]
    pub hooks: Option<RawHooks>,
    /// Where operators and tools ask.
    #[schemars(extend("x-change" = "restart"))]
    pub admin: RawAdmin,
    /// What this node keeps on disk.
    #[schemars(extend("x-change" = "restart"))]
    pub state: RawState,
    /// What this node tells of itself.
    #[schemars(extend("x-change" = "restart"))]
    pub telemetry: RawTelemetry,
}

impl Default for RawConfig {
    fn default() -> Self {
        Self {
            cluster: None,
            node: "auto".to_owned(),
            timing: RawTiming::default(),
            security: RawSecurity::default(),
            nodes: None,
            groups: None,
            cloud: RawCloud::default(),
            limits: RawLimits::default(),
            arbiter: None,
            checks: Vec::new(),
            consistency: None,
            lvs: None,
            prevention: RawPrevention::default(),
            drills: None,
            hooks: None,
            admin: RawAdmin::default(),
            state: RawState::default(),
            telemetry: RawTelemetry::default(),
        }
    }
}

/// `[cloud]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawCloud {
    /// Who is asked to move addresses.
    #[schemars(extend("x-change" = "restart"))]
    pub provider: RawProvider,
    /// The region. Read from the AWS SDK's own sources, instance metadata last, when absent.
    #[schemars(length(min = 1))]
    #[schemars(extend("x-change" = "restart"))]
    pub region: Option<String>,
    /// The API's URL: the AWS SDK's own rules when absent.
    #[schemars(extend("x-kind" = Kind::Url))]
    #[schemars(extend("x-change" = "restart"))]
    pub endpoint_url: Option<String>,
    /// The timeout of one API call, and of a program's `observe` and `prove`.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "1min"))]
    #[schemars(extend("x-change" = "reload"))]
    pub call_timeout: HumanDuration,
    /// How long traffic may still reach the old master after the cloud has confirmed a move. The old master keeps
    /// serving for this long. The default is 5s, or 0s with the simulated provider.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "15s"))]
    #[schemars(extend("x-change" = "reload"))]
    pub propagation_delay: Option<HumanDuration>,
    /// The timeout of a program's `claim` or `release`, and how long an address may be busy. The default is 2min if an
    /// address has `reassigns = false`, and otherwise `call_timeout`.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "10min"))]
    #[schemars(extend("x-change" = "reload"))]
    pub move_timeout: Option<HumanDuration>,
    /// The number of calls per minute that each node may make, including reads. When absent, only mutating calls are
    /// limited, to EC2's rate of 300.
    #[schemars(range(min = 6, max = 60_000))]
    #[schemars(extend("x-change" = "reload"))]
    pub calls_per_minute: Option<u32>,
    /// The number of calls that each node may make at once before the rate limit applies.
    #[schemars(range(min = 10, max = 10_000))]
    #[schemars(extend("x-change" = "reload"))]
    pub call_burst: u32,
    /// How addresses are claimed.
    #[schemars(extend("x-change" = "reload"))]
    pub claim: RawClaim,
}

impl Default for RawCloud {
    fn default() -> Self {
        Self {
            provider: RawProvider::Aws,
            region: None,
            endpoint_url: None,
            call_timeout: HumanDuration::from_secs(5),
            propagation_delay: None,
            move_timeout: None,
            calls_per_minute: None,
            call_burst: vipward_core::Throttle::EC2.burst,
            claim: RawClaim::Fast,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawProvider {
    /// Amazon EC2, or anything that speaks its API at `endpoint_url`.
    Aws,
    /// A `vipward simulated-cloud` at `endpoint_url`.
    Simulated,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawClaim {
    /// One unconditional call, repaired if it lands late.
    Fast,
    /// One call more, refused if it lands late.
    Fenced,
}

/// `[limits]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawLimits {
    /// Moves per group and hour after which optional moves are refused. Flap damping starts after a quarter as many failovers from a master that cannot serve.
    #[schemars(range(min = 1, max = 1000))]
    pub moves_per_hour: u32,
    /// Repairs of one address in a minute; beyond it an alarm instead of a fight.
    #[schemars(range(min = 1, max = 60))]
    pub repairs: u32,
}

impl Default for RawLimits {
    fn default() -> Self {
        Self { moves_per_hour: 12, repairs: 3 }
    }
}

/// `[[checks]]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawCheck {
    /// Its name: letters, digits, `.`, `-` and `_`.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    pub name: Option<String>,
    /// Passes when this HTTP or HTTPS request gets the expected response, by default any 2xx or 3xx status.
    pub http: Option<RawHttp>,
    /// Passes when a connection to this `IP:port` is accepted.
    #[schemars(extend("x-kind" = Kind::Socket))]
    pub tcp: Option<SocketAddr>,
    /// Passes when this command exits with 0. No shell runs it.
    pub command: Option<Command>,
    /// Passes while a process of this name runs.
    #[schemars(length(min = 1))]
    pub process: Option<String>,
    /// Passes while this systemd unit is active, as `systemctl is-active` sees it.
    #[schemars(length(min = 1))]
    pub unit: Option<String>,
    /// Enables immediate detection of the exit of `process` or `unit`: the check fails when it has been gone for this
    /// long, regardless of `interval` and `fall`. A shorter restart causes no failover. Recommended: 500ms.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub grace: Option<HumanDuration>,
    /// Passes while this network interface is up and has a carrier.
    #[schemars(length(min = 1))]
    pub interface: Option<String>,
    /// Time from one run to the next.
    #[schemars(extend("x-minimum" = "50ms", "x-maximum" = "1h"))]
    pub interval: HumanDuration,
    /// When a run counts as failed: 500ms when absent, or `interval` if that is shorter.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10min"))]
    pub timeout: Option<HumanDuration>,
    /// So many passes in a row make it pass.
    #[schemars(range(min = 1, max = 100))]
    pub rise: u32,
    /// So many failures in a row make it fail.
    #[schemars(range(min = 1, max = 100))]
    pub fall: u32,
    /// Taken off the priority while it fails; the effective priority never falls below 1.
    #[schemars(range(min = 1, max = 253))]
    pub weight: Option<u32>,
    /// While it fails, the node stands for no election, and resigns if a standby can take over.
    pub fatal: bool,
    /// The groups concerned: all when absent.
    #[schemars(length(min = 1))]
    pub groups: Option<Vec<String>>,
}

impl Default for RawCheck {
    fn default() -> Self {
        Self {
            name: None,
            http: None,
            tcp: None,
            command: None,
            process: None,
            unit: None,
            grace: None,
            interface: None,
            interval: HumanDuration::from_secs(1),
            timeout: None,
            rise: 2,
            fall: 3,
            weight: None,
            fatal: false,
            groups: None,
        }
    }
}
