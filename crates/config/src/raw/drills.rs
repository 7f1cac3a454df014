//! `[drills]`: failover drills.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{HumanDuration, Kind, Window};

/// `[drills]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawDrills {
    /// What clients ask, by the address that moves: another node asks it all the time while a drill runs.
    #[schemars(required, extend("x-kind" = Kind::Url))]
    pub probe: Option<String>,
    /// The balancer's ports, for `silence` and `balancer`.
    #[schemars(length(max = 64))]
    pub ports: Vec<u16>,
    /// When drills are allowed, in UTC, like "Mon..Thu 09:00-16:00"; at any time when absent.
    pub window: Option<Window>,
    /// A drill fails if its probe measures a longer client outage. The default is 15 s if a cloud API moves any
    /// address, and otherwise 5 s.
    #[schemars(extend("x-minimum" = "10ms", "x-maximum" = "10min"))]
    pub max_outage: Option<HumanDuration>,
    /// Abort the drill if the client outage that its probe measures exceeds this duration.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "10min"))]
    pub abort_after: HumanDuration,
    /// How long a group must have kept its master before a drill may start.
    #[schemars(extend("x-minimum" = "0s", "x-maximum" = "1h"))]
    pub settle_time: HumanDuration,
    /// Alertmanagers that are asked whether somebody would have been told.
    #[schemars(length(max = 8), extend("x-item-kind" = Kind::Url))]
    pub alertmanager: Vec<String>,
    /// By fault, the alerts that should fire.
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
