//! Records metric values and their labels. The metric names are defined in `instruments`.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::metrics::MeterProvider as _;
use opentelemetry_otlp::MetricExporter;
use opentelemetry_sdk::metrics::{PeriodicReader, SdkMeterProvider};
use prometheus::{Registry, TextEncoder};
use vipward_core::{
    AlarmName, Cause, CheckState, DrillKind, DrillVerdict, Event, EventKind, Failover, GroupStatus,
    Level, LinkId, NodeId, OwnershipName, PeerStatus, PreventionOutcome, RoleName, Severity,
    Standing, Status, Timestamp, Verdict, Warning, WarningName,
};

use super::instruments::{Instruments, lvs_server_up, series_limit};
use super::otlp::resource;
use super::{TelemetryError, TelemetrySettings};
use crate::names::Names;

/// Every eligibility state, for the gauge that is 1 for the current one.
const STANDINGS: [Standing; 5] = [
    Standing::Joining,
    Standing::Probation,
    Standing::Ready,
    Standing::Quarantined,
    Standing::Maintenance,
];

/// The outcomes of cloud calls that alert rules watch, exported as 0 from an operation's first call.
const CALL_FAILURES: [&str; 4] = ["denied", "throttled", "timeout", "error"];

/// The current load of an LVS virtual service.
#[derive(Clone, Copy, Debug, Default)]
pub struct LvsServiceLoad {
    /// Established connections.
    pub connections: u64,
    /// New connections per second.
    pub connections_per_second: u64,
    /// Bytes per second from clients.
    pub bytes_in_per_second: u64,
    /// Bytes per second to clients.
    pub bytes_out_per_second: u64,
    /// The number of real servers that receive new connections.
    pub servers: u64,
    /// The number of real servers that receive no new connections.
    pub drained: u64,
    /// The number of declared real servers whose checks fail.
    pub down: u64,
}

/// A handle for recording and rendering metrics. Cheap to clone.
#[derive(Clone)]
pub struct Metrics {
    registry: Registry,
    provider: SdkMeterProvider,
    instruments: Arc<Instruments>,
}

impl Metrics {
    /// The metrics, shown by [`Metrics::render`] and sent by `exporter` if there is one.
    pub(super) fn new(
        settings: &TelemetrySettings,
        exporter: Option<PeriodicReader<MetricExporter>>,
    ) -> Result<Self, TelemetryError> {
        let registry = Registry::new();
        // The metric names are complete, so the exporter must not add suffixes.
        let reader = opentelemetry_prometheus::exporter()
            .with_registry(registry.clone())
            .without_units()
            .without_counter_suffixes()
            .without_target_info()
            .scope_info_enabled(false)
            .build()
            .map_err(|error| TelemetryError::Metrics(error.to_string()))?;

        let mut provider =
            SdkMeterProvider::builder().with_reader(reader).with_resource(resource(settings));
        if let Some(exporter) = exporter {
            provider = provider.with_reader(exporter);
        }
        let provider = provider.with_view(series_limit).build();

        let instruments = Arc::new(Instruments::new(&provider.meter("vipward")));
        Ok(Self { registry, provider, instruments })
    }

    /// Creates metrics without an OTLP exporter, for tools and tests.
    ///
    /// # Errors
    ///
    /// [`TelemetryError::Metrics`] if the registry refuses them.
    pub fn local(settings: &TelemetrySettings) -> Result<Self, TelemetryError> {
        Self::new(settings, None)
    }

    /// Renders all metrics in the Prometheus text format.
    #[must_use]
    pub fn render(&self) -> String {
        TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }

    /// Counts failovers, their stages and proactive failover decisions. Cloud API calls are counted by
    /// [`Metrics::cloud_call`] instead, because the core does not report successful reads.
    pub fn observe_event(&self, event: &Event, names: &Names) {
        match &event.kind {
            EventKind::FailoverFinished(failover) => self.failover(failover, names),
            EventKind::PreventionDecided { signal, outcome, .. } => {
                let labels = [label("signal", signal.as_str()), label("outcome", outcome.as_str())];
                self.instruments.counters.preventive.add(1, &labels);
            }
            EventKind::CallFinished { .. }
            | EventKind::StandingChanged { .. }
            | EventKind::RoleChanged { .. }
            | EventKind::MasterElected { .. }
            | EventKind::FailoverIncomplete(_)
            | EventKind::VoteGranted { .. }
            | EventKind::VoteDenied { .. }
            | EventKind::CallStarted { .. }
            | EventKind::OwnershipChanged { .. }
            | EventKind::KernelChanged { .. }
            | EventKind::ArbiterChanged { .. }
            | EventKind::PeerUp { .. }
            | EventKind::PeerDown { .. }
            | EventKind::LinkUp { .. }
            | EventKind::LinkDown { .. }
            | EventKind::CheckChanged { .. }
            | EventKind::ConfigDrift { .. }
            | EventKind::ReferenceSet { .. }
            | EventKind::Admitted { .. }
            | EventKind::PullFinished { .. }
            | EventKind::PlaceKept { .. }
            | EventKind::HoldRefused { .. }
            | EventKind::SuccessorDiffers { .. }
            | EventKind::VotersChanged { .. }
            | EventKind::HandoverRefused { .. }
            | EventKind::DrillStarted { .. }
            | EventKind::DrillStruck { .. }
            | EventKind::DrillEnded { .. }
            | EventKind::DrillFinished { .. }
            | EventKind::AlarmRaised { .. }
            | EventKind::AlarmCleared { .. } => {}
        }
    }

    fn failover(&self, failover: &Failover, names: &Names) {
        let group = names.group(failover.group);
        let cause = failover.cause.map_or("unknown", Cause::as_str);
        self.instruments.counters.failovers.add(1, &[label("group", group), label("cause", cause)]);
        for (stage, took) in [
            ("detect", failover.detect),
            ("elect", failover.elect),
            ("claim", failover.claim),
            ("verify", failover.verify),
        ] {
            if let Some(took) = took {
                let labels = [label("group", group), label("stage", stage)];
                self.instruments.histograms.failover_stage.record(took.as_secs_f64(), &labels);
            }
        }
    }

    /// Sets all gauges that derive from the core's status.
    pub fn observe_status(&self, status: &Status, names: &Names) {
        let all = &self.instruments;
        for group in &status.groups {
            self.group(group, names);
        }
        for standing in STANDINGS {
            let labels = [label("standing", standing.as_str())];
            all.gauges.standing.record(u64::from(standing == status.standing), &labels);
        }

        for peer in &status.peers {
            self.peer(peer, status, names);
        }
        self.consistent(names.my_name(), status.consistent, status.drift_since, status.at);

        for ((state, _), check) in status.checks.iter().zip(&names.checks) {
            let state = match state {
                CheckState::Passing => 1,
                CheckState::Failing => 0,
                CheckState::Unknown => -1,
            };
            all.gauges.check_state.record(state, &[label("check", check)]);
        }
        all.gauges.preflight_ok.record(u64::from(status.preflight_problems.is_empty()), &[]);
        all.gauges.certificate_worse.record(u64::from(status.has_worse_certificate), &[]);

        for known in AlarmName::all() {
            let name = known.as_str();
            let raised = status.alarms.iter().any(|(raised, ..)| raised.as_str() == name);
            all.gauges.alarm.record(u64::from(raised), &[label("name", name)]);
        }
        for severity in Severity::ALL {
            let raised = status.alarms.iter().filter(|(name, ..)| name.severity() == severity);
            let raised = u64::try_from(raised.count()).unwrap_or(u64::MAX);
            all.gauges.alarms.record(raised, &[label("severity", severity.as_str())]);
        }

        let Names { cluster, version, .. } = names;
        let labels =
            [label("cluster", cluster), label("node", names.my_name()), label("version", version)];
        all.gauges.info.record(1, &labels);

        for verdict in &status.verdict {
            self.verdict(verdict, names);
        }
        all.gauges.publish_groups();

        if let Some(followed) = status.followed.filter(|it| it.of > 0) {
            let share = f64::from(followed.known) / f64::from(followed.of);
            all.gauges.lvs_synced.record(share.min(1.0), &[]);
        }
    }

    /// Sets the gauge of every kind of warning.
    pub fn observe_warnings(&self, warnings: &[Warning]) {
        for name in WarningName::all() {
            let is_active = warnings.iter().any(|warning| warning.name == name);
            self.instruments
                .gauges
                .warning
                .record(u64::from(is_active), &[label("name", name.as_str())]);
        }
    }

    fn verdict(&self, verdict: &Verdict, names: &Names) {
        let group = names.group(verdict.group);
        for level in Level::ALL {
            let labels = [label("group", group), label("level", level.as_str())];
            let is = level == verdict.finding.level();
            self.instruments.gauges.verdict.record(u64::from(is), &labels);
        }
        let able = verdict.able.iter().any(|able| able.obstacle.is_none());
        self.instruments.gauges.standby_able.record(u64::from(able), &[label("group", group)]);
    }

    fn group(&self, group: &GroupStatus, names: &Names) {
        let all = &self.instruments;
        let name = names.group(group.group);
        let labels = [label("group", name)];
        for role in RoleName::ALL {
            let labels = [label("group", name), label("role", role.as_str())];
            all.gauges.role.record(u64::from(role == group.role), &labels);
        }

        // Prometheus detects an increase only in a series that already existed.
        for cause in Cause::ALL.into_iter().filter(|_| group.priority.is_some()) {
            all.counters.failovers.add(0, &[label("group", name), label("cause", cause.as_str())]);
        }

        all.gauges.term.record(group.term.0, &labels);
        all.gauges.lease_remaining.record(group.lease_left.as_secs_f64(), &labels);
        all.gauges.quorum.record(u64::from(group.quorum), &labels);
        for address in &group.addresses {
            let id = names.address(group.group, address.address);
            let labels = [label("group", name), label("address", id)];
            let owned = address.ownership == OwnershipName::Owned;
            all.gauges.address_owned.record(u64::from(owned), &labels);
        }
    }

    fn peer(&self, peer: &PeerStatus, status: &Status, names: &Names) {
        for (link, (up, _)) in (0..=u8::MAX).zip(&peer.links) {
            let labels = link_labels(names, peer.node, LinkId(link));
            self.instruments.gauges.peer_up.record(u64::from(*up), &labels);
            self.instruments.counters.heartbeats_lost.add(0, &labels);
        }
        // An unreachable peer is not known to differ.
        self.consistent(names.node(peer.node), peer.consistent, peer.drift_since, status.at);
    }

    fn consistent(
        &self,
        node: &str,
        equal: Option<bool>,
        drift_since: Option<Timestamp>,
        now: Timestamp,
    ) {
        let labels = [label("peer", node)];
        if let Some(equal) = equal {
            self.instruments.gauges.config_consistent.record(u64::from(equal), &labels);
        }
        let age = drift_since.map_or(Duration::ZERO, |since| now.since(since));
        self.instruments.gauges.config_drift.record(age.as_secs_f64(), &labels);
    }

    /// Records the round-trip time of an answered heartbeat.
    pub fn round_trip(&self, names: &Names, peer: NodeId, link: LinkId, took: Duration) {
        let labels = link_labels(names, peer, link);
        self.instruments.histograms.heartbeat_rtt.record(took.as_secs_f64(), &labels);
    }

    /// Counts a heartbeat that was not answered in time.
    pub fn heartbeat_lost(&self, names: &Names, peer: NodeId, link: LinkId) {
        self.instruments.counters.heartbeats_lost.add(1, &link_labels(names, peer, link));
    }

    /// Counts an incoming message that the transport rejected.
    pub fn message_rejected(&self, reason: &'static str) {
        self.instruments.counters.messages_rejected.add(1, &[label("reason", reason)]);
    }

    /// Counts a connection to `admin.listen` that was closed at the connection limit.
    pub fn admin_crowded(&self) {
        self.instruments.counters.admin_crowded.add(1, &[]);
    }

    /// Counts new connections of a group that a peer accepted in this node's place.
    pub fn bridged_connections(&self, group: &str, count: u64) {
        self.instruments.counters.bridged_connections.add(count, &[label("group", group)]);
    }

    /// Counts a message from this node that a peer rejected.
    pub fn refused_by_peer(&self, names: &Names, peer: NodeId, reason: &'static str) {
        let labels = [label("peer", names.node(peer)), label("reason", reason)];
        self.instruments.counters.messages_refused.add(1, &labels);
    }

    /// Records the outcome and duration of a cloud API call.
    pub fn cloud_call(&self, operation: &'static str, outcome: &'static str, took: Duration) {
        for failure in CALL_FAILURES {
            let labels = [label("operation", operation), label("outcome", failure)];
            self.instruments.counters.cloud_calls.add(0, &labels);
        }
        let labels = [label("operation", operation), label("outcome", outcome)];
        self.instruments.counters.cloud_calls.add(1, &labels);
        let labels = [label("operation", operation)];
        self.instruments.histograms.cloud_call.record(took.as_secs_f64(), &labels);
    }

    /// Counts a hook command or webhook request that finished or was dropped.
    pub fn hook(&self, hook: &'static str, outcome: &'static str) {
        let labels = [label("hook", hook), label("outcome", outcome)];
        self.instruments.counters.hooks.add(1, &labels);
    }

    /// Records the load of an LVS virtual service.
    pub fn lvs_service(&self, service: &str, load: &LvsServiceLoad) {
        let gauges = &self.instruments.gauges;
        let labels = [label("service", service)];
        gauges.lvs_connections.record(load.connections, &labels);
        gauges.lvs_connection_rate.record(load.connections_per_second, &labels);
        for (direction, bytes) in
            [("in", load.bytes_in_per_second), ("out", load.bytes_out_per_second)]
        {
            let labels = [label("service", service), label("direction", direction)];
            gauges.lvs_byte_rate.record(bytes, &labels);
        }
        for (state, servers) in
            [("up", load.servers), ("drained", load.drained), ("down", load.down)]
        {
            let labels = [label("service", service), label("state", state)];
            gauges.lvs_servers.record(servers, &labels);
        }
    }

    /// Replaces the series of all managed real servers. Each item is a service, a server, and whether it is up.
    pub fn lvs_servers(&self, servers: impl IntoIterator<Item = (String, String, bool)>) {
        let gauge = &self.instruments.gauges.lvs_server_up;
        for (service, server, up) in servers {
            let labels = [KeyValue::new("server", server), KeyValue::new("service", service)];
            let create = || lvs_server_up(&self.provider.meter("vipward"));
            gauge.get_or_init(create).record(u64::from(up), &labels);
        }
        if let Some(gauge) = gauge.get() {
            gauge.publish();
        }
    }

    /// Records whether a drill is active.
    pub fn drill_running(&self, open: bool) {
        self.instruments.gauges.drill_running.record(u64::from(open), &[]);
    }

    /// Records the result, time and client outage of a finished drill.
    pub fn drill(&self, kind: DrillKind, verdict: DrillVerdict, at: u64, outage: Option<Duration>) {
        let gauges = &self.instruments.gauges;
        let fault = label("fault", kind.as_str());
        gauges.drill_last.record(at, &[fault.clone(), label("verdict", verdict.as_str())]);
        if let Some(outage) = outage {
            gauges.drill_outage.record(outage.as_secs_f64(), &[fault]);
        }
    }

    /// Records the value of a host metric, and whether its signal is raised.
    pub fn signal(&self, signal: &'static str, value: f64, raised: bool) {
        let labels = [label("signal", signal)];
        self.instruments.gauges.signal.record(value, &labels);
        self.instruments.gauges.signal_state.record(u64::from(raised), &labels);
        for outcome in PreventionOutcome::ALL {
            let labels = [label("signal", signal), label("outcome", outcome.as_str())];
            self.instruments.counters.preventive.add(0, &labels);
        }
    }

    /// Records the time until the certificate that an HTTPS check saw expires.
    pub fn check_certificate_expiry(&self, check: &str, left: Duration) {
        let gauge = &self.instruments.gauges.check_certificate_expiry;
        gauge.record(left.as_secs_f64(), &[label("check", check)]);
    }

    /// Records whether a request of the VIP probe passed; `None` if this node cannot probe.
    pub fn probe_state(&self, group: &str, passed: Option<bool>) {
        self.instruments
            .gauges
            .probe_state
            .record(passed.map_or(-1, i64::from), &[label("group", group)]);
        for (outcome, result) in [("passed", true), ("failed", false)] {
            let labels = [label("group", group), label("outcome", outcome)];
            self.instruments
                .counters
                .probe_requests
                .add(u64::from(passed == Some(result)), &labels);
        }
    }

    /// Records how late the event loop woke up.
    pub fn loop_stall(&self, late: Duration) {
        self.instruments.histograms.loop_stall.record(late.as_secs_f64(), &[]);
    }

    /// Records the time until the cloud credentials expire.
    pub fn credentials_expiry(&self, left: Duration) {
        self.instruments.gauges.credentials_expiry.record(left.as_secs_f64(), &[]);
    }

    /// Records the time until the TLS certificate of the peer links expires.
    pub fn certificate_expiry(&self, left: Duration) {
        self.instruments.gauges.certificate_expiry.record(left.as_secs_f64(), &[]);
    }

    /// Exports the remaining metrics and stops.
    pub(super) fn shutdown(&self, timeout: Duration) {
        // During shutdown, there is nowhere to report an error.
        let _ = self.provider.shutdown_with_timeout(timeout);
    }
}

fn label(key: &'static str, value: &str) -> KeyValue {
    KeyValue::new(key, value.to_owned())
}

fn link_labels(names: &Names, peer: NodeId, link: LinkId) -> [KeyValue; 2] {
    [label("peer", names.node(peer)), KeyValue::new("link", link.0.to_string())]
}
