//! `[drills]`: failover drills.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{HumanDuration, Kind, Window};

/// `[drills]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawDrills {
    /// A URL that reaches your service through a VIP. A drill requests it every 50ms instead of the `probe.http` of that
    /// VIP's group. With several groups, its host must be the VIP, or the host of the group's `probe.http`.
    pub probe: Option<super::RawHttp>,
    /// The load balancer's TCP ports. `vipward drill silence` and `vipward drill balancer` block these ports. `vipward
    /// drill link` leaves them open, so that clients can still connect.
    #[schemars(length(max = 64))]
    pub ports: Vec<u16>,
    /// When drills may start, in UTC, such as "Mon..Thu 09:00-16:00". Default: any time.
    pub window: Option<Window>,
    /// The longest client outage with which a drill still passes. Default: 15s if a cloud API moves any address,
    /// otherwise 5s. On a slow cloud (`cloud.move_timeout` exceeds `cloud.call_timeout`), the default is extended by
    /// the time allowed for moving the VIPs.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10min"))]
    pub max_outage: Option<HumanDuration>,
    /// If the client outage exceeds this duration, the drill removes the injected fault and moves the VIPs back. On a
    /// slow cloud (`cloud.move_timeout` exceeds `cloud.call_timeout`), a value of exactly 30s is extended by the time
    /// allowed for moving the VIPs. The extension applies even if you set 30s explicitly.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "10min"))]
    pub abort_after: HumanDuration,
    /// The minimum time between a group's last change of master and a drill.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub settle_time: HumanDuration,
    /// The Alertmanagers that a drill queries for the cluster's alerts.
    #[schemars(length(max = 8), extend("x-item-kind" = Kind::Url))]
    pub alertmanager: Vec<String>,
    /// The Prometheus alerts that must fire during each kind of drill.
    pub alerts: BTreeMap<String, Vec<String>>,
}

impl Default for RawDrills {
    fn default() -> Self {
        Self {
            probe: None,
            ports: Vec::new(),
            window: None,
            max_outage: None,
            abort_after: HumanDuration::from_secs(30),
            settle_time: HumanDuration::from_secs(3600),
            alertmanager: Vec::new(),
            alerts: BTreeMap::new(),
        }
    }
}
