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
mod site;
mod webhooks;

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
pub(super) use site::*;
pub(super) use webhooks::*;

use super::scalars::{Command, Grace, HumanDuration, Interval, Kind};

/// The default time between a check's runs, which is also the shortest with "auto".
pub(super) const CHECK_INTERVAL: HumanDuration = HumanDuration::from_secs(1);

/// The configuration of a vipward cluster. Every node uses the same file.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(title = "vipward")]
pub(super) struct RawConfig {
    /// The cluster name. Messages from other clusters are rejected.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "restart"))]
    pub cluster: Option<String>,
    /// The local node's name. "auto" selects the `[[nodes]]` entry that matches this host's instance ID, IP address or
    /// hostname.
    #[schemars(extend("x-kind" = Kind::Name))]
    #[schemars(extend("x-change" = "restart"))]
    pub node: String,
    /// Heartbeat intervals and protocol timeouts.
    #[schemars(extend("x-change" = "reload"))]
    pub timing: RawTiming,
    /// Authentication and encryption between nodes.
    pub security: RawSecurity,
    /// The cluster's members: load balancers and witnesses.
    #[schemars(required, length(min = 1, max = 9))]
    pub nodes: Option<Vec<RawNode>>,
    /// Groups of virtual IPs (VIPs) that move together. For an active-active cluster, give the groups different
    /// masters.
    #[schemars(required, length(min = 1, max = 64))]
    pub groups: Option<Vec<RawGroup>>,
    /// The cloud API that moves the VIPs.
    pub cloud: RawCloud,
    /// Limits that prevent VIPs from flapping between nodes.
    #[schemars(extend("x-change" = "reload"))]
    pub limits: RawLimits,
    /// A tiebreaker record in S3 or DynamoDB, for two load balancers without a witness.
    #[schemars(extend("x-change" = "restart"))]
    pub arbiter: Option<RawArbiter>,
    /// Health checks that each load balancer runs locally.
    #[schemars(length(max = 64))]
    #[schemars(extend("x-change" = "reload"))]
    pub checks: Vec<RawCheck>,
    /// The comparison of the pools, ports and server names that the load balancers can serve.
    #[schemars(extend("x-change" = "reload"))]
    pub site: RawSite,
    /// The files, command output and package versions that are compared between nodes. On the master, these items form
    /// the reference configuration. A standby that differs has drifted or is quarantined.
    #[schemars(extend("x-change" = "reload"))]
    pub consistency: Option<RawConsistency>,
    /// Monitoring and connection synchronization for Linux Virtual Server (LVS).
    #[schemars(extend("x-change" = "reload"))]
    pub lvs: Option<RawLvs>,
    /// Proactive failover: switching over before a degraded host fails.
    #[schemars(extend("x-change" = "reload"))]
    pub prevention: RawPrevention,
    /// Failover drills. `vipward drill` is disabled without this table.
    #[schemars(extend("x-change" = "reload"))]
    pub drills: Option<RawDrills>,
    /// Commands to run on role changes and alarms.
    #[schemars(extend("x-change" = "reload"))]
    pub hooks: Option<RawHooks>,
    /// HTTP endpoints that are notified of failovers and alarms.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[schemars(extend("x-change" = "reload"))]
    pub webhooks: Vec<RawWebhook>,
    /// The admin socket and the read-only HTTP API.
    #[schemars(extend("x-change" = "restart"))]
    pub admin: RawAdmin,
    /// The node's persistent state.
    #[schemars(extend("x-change" = "restart"))]
    pub state: RawState,
    /// Logging and OpenTelemetry export.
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
            site: RawSite::default(),
            consistency: None,
            lvs: None,
            prevention: RawPrevention::default(),
            drills: None,
            hooks: None,
            webhooks: Vec::new(),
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
    /// The cloud provider.
    #[schemars(extend("x-change" = "restart"))]
    pub provider: RawProvider,
    /// The region. Default: from the AWS SDK's configuration, or instance metadata.
    #[schemars(length(min = 1))]
    #[schemars(extend("x-change" = "restart"))]
    pub region: Option<String>,
    /// The API's URL. Default: the region's endpoint.
    #[schemars(extend("x-kind" = Kind::Url))]
    #[schemars(extend("x-change" = "restart"))]
    pub endpoint_url: Option<String>,
    /// The timeout of one API call. For an address with `kind = "command"`, this is the timeout of the program's
    /// `observe` (read the owner) and `prove` (test permissions) operations.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "1min"))]
    #[schemars(extend("x-change" = "reload"))]
    pub call_timeout: HumanDuration,
    /// How long the old master keeps serving after the cloud confirms a move, because the cloud takes time to redirect
    /// traffic. Default: 5s, or 0s with the simulated provider.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "15s"))]
    #[schemars(extend("x-change" = "reload"))]
    pub propagation_delay: Option<HumanDuration>,
    /// The timeout for attaching or detaching a `command` or Alibaba Cloud VIP. A move also counts as failing if the
    /// cloud reports the VIP as busy for longer than this. Default: `call_timeout`. On Alibaba Cloud, or if any VIP has
    /// `reassigns = false`, the default is 2min.
    #[schemars(extend("x-minimum" = "100ms", "x-maximum" = "10min"))]
    #[schemars(extend("x-change" = "reload"))]
    pub move_timeout: Option<HumanDuration>,
    /// The time from a successful preflight to the next one. A preflight tests the API calls that a failover requires.
    /// On AWS, the preflight's dry-run calls appear in CloudTrail.
    #[schemars(extend("x-minimum" = "10s", "x-maximum" = "1day"))]
    #[schemars(extend("x-change" = "reload"))]
    pub preflight_interval: HumanDuration,
    /// Each node's API rate limit. If you set this key, both reads and mutating calls count towards the limit. If you
    /// omit it, the limit is 300 mutating calls. On Alibaba Cloud, reads always count.
    #[schemars(range(min = 6, max = 60_000))]
    #[schemars(extend("x-change" = "reload"))]
    pub calls_per_minute: Option<u32>,
    /// How many API calls a node may make in a burst before `calls_per_minute` applies.
    #[schemars(range(min = 10, max = 10_000))]
    #[schemars(extend("x-change" = "reload"))]
    pub call_burst: u32,
    /// How the master moves a VIP to itself.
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
            preflight_interval: HumanDuration::from_secs(60),
            calls_per_minute: None,
            call_burst: vipward_core::Throttle::EC2.burst,
            claim: RawClaim::Fast,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawProvider {
    /// Amazon EC2, or a compatible API.
    Aws,
    /// Alibaba Cloud (experimental).
    Alibaba,
    /// The mock EC2 API that `vipward simulated-cloud` serves at `endpoint_url`.
    Simulated,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawClaim {
    /// Use one unconditional call. If a former master's delayed request moves the VIP away, the master takes it back.
    Fast,
    /// Detach the VIP, then request it on condition that it has no owner. A former master's delayed request has the
    /// same condition, so it fails once the VIP has a new owner. Routes cannot be fenced, nor can a secondary IP with
    /// which an Elastic IP is associated.
    Fenced,
}

/// `[limits]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawLimits {
    /// How many times a group may change its master within an hour. At this limit, vipward refuses planned moves,
    /// except `switchover --force`, `maintenance on` and moves for urgent EC2 notices. A group at the limit still
    /// replaces an unreachable master, but waits ten times as long (`10 * misses * heartbeat_interval`). Flap damping
    /// separately counts the last hour's failovers from running but unhealthy masters. Once this count reaches
    /// `moves_per_hour / 4`, vipward spaces those failovers 1s to 60s apart.
    #[schemars(range(min = 1, max = 1000))]
    pub moves_per_hour: u32,
    /// How many times per minute the master may take back a VIP that was moved away, for example by a script. Beyond
    /// this limit, the master raises an alarm instead.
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
pub(crate) struct RawCheck {
    /// The check name.
    #[schemars(required, extend("x-kind" = Kind::Name))]
    pub name: Option<String>,
    /// Passes when this HTTP or HTTPS request gets the expected response.
    pub http: Option<RawHttp>,
    /// Passes when this address accepts a TCP connection.
    #[schemars(extend("x-kind" = Kind::Socket))]
    pub tcp: Option<SocketAddr>,
    /// Passes when this command exits with status 0.
    pub command: Option<Command>,
    /// Passes while a process with this name is running.
    #[schemars(length(min = 1))]
    pub process: Option<String>,
    /// Passes while this systemd unit is active.
    #[schemars(length(min = 1))]
    pub unit: Option<String>,
    /// How long the monitored `process` or `unit` may be down before the check fails. `interval` and `fall` do not
    /// delay this failure. Recommended: 500ms, or "auto" with `seamless`, which is 5s while the bridge is usable and
    /// otherwise 500ms.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub grace: Option<Grace>,
    /// Passes while this network interface is up and has a carrier.
    #[schemars(length(min = 1))]
    pub interface: Option<String>,
    /// Passes unless an accept queue of one of these TCP ports has stopped moving. If the check is fatal, `seamless` bridges
    /// new connections before the check fails. Not suitable for HAProxy.
    #[schemars(length(min = 1, max = 16))]
    pub accept_queue: Option<Vec<u16>>,
    /// The time between runs. For a comparative `http` check, "auto" means 2s on a master and 5s on a standby, and 1s after
    /// a failure or during a move.
    #[schemars(extend("x-minimum" = "50ms", "x-maximum" = "1h"))]
    pub interval: Interval,
    /// The timeout of one run. Default: 500ms, or `interval` if that is shorter. A comparative HTTP check waits up to 5s,
    /// or the longest `probe.timeout`, and counts a late success as neither failure nor success.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10min"))]
    pub timeout: Option<HumanDuration>,
    /// Consecutive successes that mark the check as passing.
    #[schemars(range(min = 1, max = 100))]
    pub rise: u32,
    /// Consecutive failures that mark the check as failing.
    #[schemars(range(min = 1, max = 100))]
    pub fall: u32,
    /// Subtracted from the node's priority while the check fails. The priority never drops below 1.
    #[schemars(range(min = 1, max = 253))]
    pub weight: Option<u32>,
    /// Whether a failing check makes the node ineligible to be master. A master on which the check fails resigns if a
    /// standby can take over.
    pub fatal: bool,
    /// Whether a failing check counts against the node only while an eligible peer passes it. Use this instead of `fatal`
    /// or `weight` for a check that depends on a backend. It moves a group at most once an hour.
    pub comparative: bool,
    /// The groups that the check affects. Default: all.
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
            accept_queue: None,
            interval: Interval::Fixed(CHECK_INTERVAL),
            timeout: None,
            rise: 2,
            fall: 3,
            weight: None,
            fatal: false,
            comparative: false,
            groups: None,
        }
    }
}
