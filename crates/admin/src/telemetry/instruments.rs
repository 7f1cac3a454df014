//! The name and help text of every metric. The names are a stable interface, because dashboards depend on them.

use std::sync::OnceLock;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Gauge, Histogram, Meter};
use opentelemetry_sdk::metrics::{Instrument, Stream};

use super::group_gauge::GroupGauge;

/// From a round trip within a machine to a call that timed out, in seconds.
const BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// The reasons for refusing a message: shown as 0 from the start.
const REJECTIONS: [&str; 8] =
    ["bad-mac", "replay", "stranger", "wrong-cluster", "oversized", "malformed", "version", "tls"];

/// Raises the SDK's limit of 2,000 series per metric to what the largest valid configuration needs.
pub(super) fn series_limit(instrument: &Instrument) -> Option<Stream> {
    let limit = match instrument.name() {
        "vipward_lvs_servers" | "vipward_lvs_bytes_per_second" => 4096,
        // The size limit of the configuration file allows about half as many servers.
        "vipward_lvs_server_up" => 100_000,
        _ => return None,
    };
    Stream::builder().with_cardinality_limit(limit).build().ok()
}

/// Creates the gauge of real servers. The SDK allocates for the series limit at once, so this waits for the first use.
pub(super) fn lvs_server_up(meter: &Meter) -> GroupGauge<u64> {
    let (gauge, instrument) =
        GroupGauge::attach(meter.u64_observable_gauge("vipward_lvs_server_up"));
    instrument.with_description("1 if the real server passes vipward's health checks.").build();
    gauge
}

/// All instruments, grouped by type.
pub(super) struct Instruments {
    pub(super) gauges: Gauges,
    pub(super) counters: Counters,
    pub(super) histograms: Histograms,
}

/// Current values.
pub(super) struct Gauges {
    pub(super) role: GroupGauge<u64>,
    pub(super) term: GroupGauge<u64>,
    pub(super) lease_remaining: GroupGauge<f64>,
    pub(super) standing: Gauge<u64>,
    pub(super) quorum: GroupGauge<u64>,
    pub(super) peer_up: Gauge<u64>,
    pub(super) address_owned: GroupGauge<u64>,
    pub(super) preflight_ok: Gauge<u64>,
    pub(super) certificate_worse: Gauge<u64>,
    pub(super) credentials_expiry: Gauge<f64>,
    pub(super) certificate_expiry: Gauge<f64>,
    pub(super) config_consistent: Gauge<u64>,
    pub(super) config_drift: Gauge<f64>,
    pub(super) alarm: Gauge<u64>,
    pub(super) check_state: Gauge<i64>,
    pub(super) check_certificate_expiry: Gauge<f64>,
    pub(super) probe_state: Gauge<i64>,
    pub(super) alarms: Gauge<u64>,
    pub(super) warning: Gauge<u64>,
    pub(super) info: Gauge<u64>,
    pub(super) verdict: GroupGauge<u64>,
    pub(super) standby_able: GroupGauge<u64>,
    pub(super) lvs_connections: Gauge<u64>,
    pub(super) lvs_connection_rate: Gauge<u64>,
    pub(super) lvs_byte_rate: Gauge<u64>,
    pub(super) lvs_server_up: OnceLock<GroupGauge<u64>>,
    pub(super) lvs_servers: Gauge<u64>,
    pub(super) lvs_synced: Gauge<f64>,
    pub(super) signal: Gauge<f64>,
    pub(super) signal_state: Gauge<u64>,
    pub(super) drill_running: Gauge<u64>,
    pub(super) drill_last: Gauge<u64>,
    pub(super) drill_outage: Gauge<f64>,
}

/// Counts of events.
pub(super) struct Counters {
    pub(super) heartbeats_lost: Counter<u64>,
    pub(super) failovers: Counter<u64>,
    pub(super) cloud_calls: Counter<u64>,
    pub(super) hooks: Counter<u64>,
    pub(super) messages_rejected: Counter<u64>,
    pub(super) messages_refused: Counter<u64>,
    pub(super) admin_crowded: Counter<u64>,
    pub(super) bridged_connections: Counter<u64>,
    pub(super) probe_requests: Counter<u64>,
    pub(super) preventive: Counter<u64>,
}

/// Distributions of durations.
pub(super) struct Histograms {
    pub(super) heartbeat_rtt: Histogram<f64>,
    pub(super) failover_stage: Histogram<f64>,
    pub(super) cloud_call: Histogram<f64>,
    pub(super) loop_stall: Histogram<f64>,
}

impl Instruments {
    pub(super) fn new(meter: &Meter) -> Self {
        Self {
            gauges: Gauges::new(meter),
            counters: Counters::new(meter),
            histograms: Histograms::new(meter),
        }
    }
}

impl Gauges {
    /// Exports the series of groups and addresses that were recorded since the last call, and drops all others.
    pub(super) fn publish_groups(&self) {
        let Self { role, term, quorum, address_owned, verdict, standby_able, .. } = self;
        for gauge in [role, term, quorum, address_owned, verdict, standby_able] {
            gauge.publish();
        }
        self.lease_remaining.publish();
    }

    fn new(meter: &Meter) -> Self {
        let per_group = |name: &'static str, help: &'static str| {
            let (gauge, instrument) = GroupGauge::attach(meter.u64_observable_gauge(name));
            instrument.with_description(help).build();
            gauge
        };
        let seconds_per_group = |name: &'static str, help: &'static str| {
            let (gauge, instrument) = GroupGauge::attach(meter.f64_observable_gauge(name));
            instrument.with_description(help).with_unit("s").build();
            gauge
        };
        let gauge = |name, help| meter.u64_gauge(name).with_description(help).build();
        let seconds =
            |name, help| meter.f64_gauge(name).with_description(help).with_unit("s").build();

        Self {
            role: per_group("vipward_role", "1 for this node's current role in the group, 0 for the other roles."),
            term: per_group("vipward_term", "The term (election number) of the latest successful election that this node knows of."),
            lease_remaining: seconds_per_group(
                "vipward_lease_remaining_seconds",
                "Remaining time of this node's lease; 0 unless it is master.",
            ),
            standing: gauge("vipward_standing", "The node's eligibility to become master: 1 for its current state, 0 for the other states."),
            quorum: per_group("vipward_quorum", "1 if a majority of voters is reachable."),
            peer_up: gauge("vipward_peer_up", "1 if the peer is reachable on the link."),
            address_owned: per_group(
                "vipward_address_owned",
                "1 if the cloud reports this node as the owner of the address.",
            ),
            preflight_ok: gauge("vipward_preflight_ok", "1 if this node passes its preflight, which tests the API calls that a failover requires."),
            certificate_worse: gauge("vipward_certificate_worse", "1 if the load balancer has a wrong or expired certificate, but a peer does not."),
            credentials_expiry: seconds(
                "vipward_credentials_expiry_seconds",
                "Time until the cloud credentials expire.",
            ),
            certificate_expiry: seconds(
                "vipward_certificate_expiry_seconds",
                "Time until this node's TLS certificate expires.",
            ),
            config_consistent: gauge(
                "vipward_config_consistent",
                "1 if the node in the `peer` label is in sync with the master.",
            ),
            config_drift: seconds(
                "vipward_config_drift_seconds",
                "How long the configuration of `peer` has differed from the master's reference configuration; 0 if they match.",
            ),
            alarm: gauge("vipward_alarm", "1 while the alarm is active."),
            alarms: gauge("vipward_alarms", "Number of active alarms, by severity."),
            warning: gauge("vipward_warning", "1 while this node reports the warning."),
            info: gauge("vipward_info", "Always 1. The labels give the cluster name, the node name and the vipward version."),
            verdict: per_group(
                "vipward_verdict",
                "The group's health as seen by this node: 1 for the current level, 0 for the other levels.",
            ),
            standby_able: per_group(
                "vipward_standby_able",
                "1 if a standby can take over the group.",
            ),
            lvs_connections: gauge(
                "vipward_lvs_connections",
                "Established connections in this node's LVS table, by service.",
            ),
            lvs_connection_rate: gauge(
                "vipward_lvs_connections_per_second",
                "New connections through this node's LVS, by service.",
            ),
            lvs_byte_rate: gauge(
                "vipward_lvs_bytes_per_second",
                "Throughput of this node's LVS, by service and direction.",
            ),
            lvs_server_up: OnceLock::new(),
            lvs_servers: gauge(
                "vipward_lvs_servers",
                "Real servers in LVS, by service and state: up, drained (weight 0, which includes suspended servers) or down (failing vipward's health checks).",
            ),
            lvs_synced: meter
                .f64_gauge("vipward_lvs_synced_ratio")
                .with_description(
                    "Fraction of the master's LVS connections that are synchronized to this standby.",
                )
                .build(),
            signal: meter
                .f64_gauge("vipward_signal")
                .with_description(
                    "Value of a monitored host metric: a ratio, or events per minute.",
                )
                .build(),
            drill_running: gauge("vipward_drill_running", "1 while a drill is in progress."),
            drill_last: gauge(
                "vipward_drill_last_seconds",
                "Unix time of the last drill with this fault and result.",
            ),
            drill_outage: seconds(
                "vipward_drill_outage_seconds",
                "Longest client outage (upper bound) in the most recent drill, by kind of fault.",
            ),
            signal_state: gauge("vipward_signal_state", "1 while the monitored host metric indicates degradation or high load."),
            check_certificate_expiry: seconds(
                "vipward_check_certificate_expiry_seconds",
                "Remaining validity of the server certificate that the HTTPS check last received; 0 if it has expired.",
            ),
            probe_state: meter
                .i64_gauge("vipward_probe_state")
                .with_description("1 if this node's last probe of the group's VIP passed, 0 if it failed, -1 if this node cannot probe.")
                .build(),
            check_state: meter
                .i64_gauge("vipward_check_state")
                .with_description("1 if the check passes, 0 if it fails, -1 if not known yet.")
                .build(),
        }
    }
}

impl Counters {
    fn new(meter: &Meter) -> Self {
        let counter = |name, help| meter.u64_counter(name).with_description(help).build();
        let messages_rejected = counter(
            "vipward_messages_rejected_total",
            "Incoming messages that this node rejected, by reason.",
        );
        for reason in REJECTIONS {
            messages_rejected.add(0, &[KeyValue::new("reason", reason)]);
        }

        let admin_crowded = counter(
            "vipward_admin_crowded_total",
            "Connections to admin.listen that were closed because the connection limit was reached.",
        );
        admin_crowded.add(0, &[]);

        Self {
            heartbeats_lost: counter(
                "vipward_heartbeats_lost_total",
                "Heartbeats from this node that the peer did not answer before the request timed out or failed.",
            ),
            failovers: counter(
                "vipward_failovers_total",
                "How many times this node won an election and then claimed the group's VIPs, by cause.",
            ),
            cloud_calls: counter("vipward_cloud_calls_total", "Cloud calls, by outcome."),
            hooks: counter(
                "vipward_hooks_total",
                "Hook commands and webhook requests, by outcome.",
            ),
            messages_rejected,
            messages_refused: counter(
                "vipward_messages_refused_total",
                "Messages from this node that a peer rejected, by reason.",
            ),
            admin_crowded,
            bridged_connections: counter(
                "vipward_bridged_connections_total",
                "New client connections that this node passed to a different node, in a group with `seamless`.",
            ),
            probe_requests: counter(
                "vipward_probe_requests_total",
                "Requests of the VIP probe, by outcome: `passed` or `failed`.",
            ),
            preventive: counter(
                "vipward_preventive_total",
                "Proactive failover decisions, by signal and outcome.",
            ),
        }
    }
}

impl Histograms {
    fn new(meter: &Meter) -> Self {
        let histogram = |name, help| {
            let histogram = meter.f64_histogram(name).with_description(help).with_unit("s");
            histogram.with_boundaries(BUCKETS.to_vec()).build()
        };

        Self {
            heartbeat_rtt: histogram(
                "vipward_heartbeat_rtt_seconds",
                "Round-trip time of heartbeats.",
            ),
            failover_stage: histogram(
                "vipward_failover_stage_seconds",
                "Duration of each failover stage at the new master. The client outage can be longer, because the cloud takes additional time to redirect traffic.",
            ),
            cloud_call: histogram(
                "vipward_cloud_call_seconds",
                "Time from the start of a cloud call to its response or timeout. Excludes the time that the cloud then takes to redirect traffic.",
            ),
            loop_stall: histogram(
                "vipward_loop_stall_seconds",
                "How much later than scheduled the daemon's event loop woke up.",
            ),
        }
    }
}
