use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::sync::mpsc;
use std::sync::{Arc, Mutex};

use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use vipward_core::{
    AddressId, AddressStatus, AlarmName, CallId, Cause, CheckState, Digest, Event, EventKind,
    Failover, Finding, GroupId, GroupStatus, LinkId, LvsSyncProgress, NodeId, OnIsolation,
    OwnershipName, PeerStatus, Reference, ReferenceVersion, RoleName, Standing, Status, Term,
    Timestamp, Timing, Verdict, WarningName,
};
use vipward_test_support::compat_fixtures::{assert_documented_table, read_interface_fixture};

use super::*;
use crate::names::tests::names;

fn settings() -> TelemetrySettings {
    TelemetrySettings {
        log: LogFormat::Json,
        level: "info".to_owned(),
        otlp_endpoint: None,
        cluster: "web-prod".to_owned(),
        node: "lb-a".to_owned(),
        version: "0.1.0".to_owned(),
    }
}

fn status() -> Status {
    Status {
        drift_advice: None,
        warnings: Vec::new(),
        has_worse_certificate: false,
        settled_voters: None,
        arbiter_write_budget: None,
        failing: None,
        at: Timestamp::from_millis(1),
        standing: Standing::Ready,
        timing: Timing::new(Duration::from_millis(100), 3, Duration::from_secs(30), true).unwrap(),
        slowest_standby: None,
        standing_reason: None,
        muted: Duration::ZERO,
        digest: Digest([1; 32]),
        reference: Some(Reference {
            version: ReferenceVersion::default(),
            digest: Digest([1; 32]),
        }),
        consistent: Some(true),
        changed: None,
        drift_since: None,
        pending: Vec::new(),
        groups: vec![GroupStatus {
            group: GroupId(0),
            role: RoleName::Master,
            term: Term(42),
            master: Some(NodeId(0)),
            lease_left: Duration::from_millis(512),
            priority: None,
            effective_priority: None,
            quorum: true,
            held: None,
            on_isolation: OnIsolation::Hold,
            propagation_delay: Duration::ZERO,
            seamless: false,
            probe: None,
            is_master_weakened: false,
            preemption: None,
            supply: vipward_core::SupplyView::default(),
            bridge: vipward_core::BridgeView::default(),
            arbiter: None,
            addresses: vec![AddressStatus {
                address: AddressId(0),
                ip: Some(Ipv4Addr::LOCALHOST.into()),
                ownership: OwnershipName::Owned,
                holder: None,
                verified_ago: None,
                kernel: None,
            }],
        }],
        peers: vec![PeerStatus {
            drift_advice: None,
            own_failure: None,
            node: NodeId(1),
            one_way: None,
            is_heard: true,
            boot: None,
            standing: None,
            digest: Some(Digest([2; 32])),
            consistent: Some(false),
            changed: None,
            drift_since: Some(Timestamp::from_millis(0)),
            failing: None,
            is_weakened: false,
            host_facts: vipward_core::HostFacts::default(),
            unequal_inputs: Vec::new(),
            preflight_ok: Some(true),
            preflight_reason: None,
            alarms: Vec::new(),
            up: true,
            links: vec![(true, None), (false, None)],
        }],
        checks: vec![(CheckState::Failing, Timestamp::from_millis(0))],
        preflight_problems: Vec::new(),
        alarms: vec![(AlarmName::ConfigDrift(NodeId(1)), Timestamp::from_millis(0), "x".into())],
        explained: Vec::new(),
        last_failover: None,
        drill: None,
        loan: None,
        followed: None,
        delivered: None,
        verdict: vec![Verdict {
            commands: Vec::new(),
            clearance: vipward_core::Clearance::AwaitsStandby,
            departing: Vec::new(),
            required: Vec::new(),
            group: GroupId(0),
            finding: Finding::CutOff { holder: None },
            sentence: "it hears nobody".into(),
            why: Vec::new(),
            remedy: Vec::new(),
            safe: None,
            able: Vec::new(),
        }],
    }
}

fn observed() -> Metrics {
    let metrics = Metrics::local(&settings()).unwrap();
    let names = names();
    metrics.observe_status(&status(), &names);
    metrics.observe_warnings(&[]);

    let millis = Duration::from_millis;
    let failover = Failover {
        group: GroupId(0),
        previous_term: Some(Term(41)),
        term: Term(42),
        from: None,
        to: NodeId(0),
        cause: Some(Cause::MasterSilent),
        detect: Some(millis(640)),
        elect: Some(millis(1)),
        claim: Some(millis(212)),
        verify: Some(millis(95)),
        at: Timestamp::from_millis(0),
    };
    let call = EventKind::CallFinished {
        call: CallId(1),
        operation: "AssociateAddress",
        address: None,
        outcome: "ok",
        detail: None,
        request_id: None,
        took: millis(200),
    };
    for kind in [EventKind::FailoverFinished(failover), call] {
        metrics.observe_event(&Event { group: None, term: None, cause: None, kind }, &names);
    }

    metrics.round_trip(&names, NodeId(1), LinkId(0), Duration::from_micros(310));
    metrics.heartbeat_lost(&names, NodeId(1), LinkId(1));
    metrics.message_rejected("replay");
    metrics.cloud_call("AssociateAddress", "ok", Duration::from_millis(212));
    metrics.loop_stall(Duration::from_micros(40));
    metrics.credentials_expiry(Duration::from_secs(3600));
    metrics
}

#[test]
fn every_warning_has_a_metric_that_is_1_only_while_it_is_active() {
    let metrics = observed();
    for active in WarningName::all() {
        metrics.observe_warnings(&[active.with("a message")]);
        let text = metrics.render();
        for name in WarningName::all() {
            let line = format!(
                "vipward_warning{{name=\"{}\"}} {}",
                name.as_str(),
                u8::from(name == active)
            );
            assert!(text.lines().any(|it| it == line), "{line}");
        }
    }
}

#[test]
fn every_metric_has_exactly_the_documented_name_and_labels() {
    let text = observed().render();
    for line in [
        r#"vipward_role{group="web",role="master"} 1"#,
        r#"vipward_role{group="web",role="backup"} 0"#,
        r#"vipward_role{group="web",role="holding"} 0"#,
        r#"vipward_term{group="web"} 42"#,
        r#"vipward_lease_remaining_seconds{group="web"} 0.512"#,
        r#"vipward_standing{standing="ready"} 1"#,
        r#"vipward_standing{standing="quarantined"} 0"#,
        r#"vipward_quorum{group="web"} 1"#,
        r#"vipward_peer_up{link="0",peer="lb-b"} 1"#,
        r#"vipward_peer_up{link="1",peer="lb-b"} 0"#,
        r#"vipward_heartbeat_rtt_seconds_count{link="0",peer="lb-b"} 1"#,
        r#"vipward_heartbeat_rtt_seconds_bucket{link="0",peer="lb-b",le="0.00025"} 0"#,
        r#"vipward_heartbeat_rtt_seconds_bucket{link="0",peer="lb-b",le="0.0005"} 1"#,
        r#"vipward_heartbeats_lost_total{link="0",peer="lb-b"} 0"#,
        r#"vipward_heartbeats_lost_total{link="1",peer="lb-b"} 1"#,
        r#"vipward_failovers_total{cause="master-silent",group="web"} 1"#,
        r#"vipward_failover_stage_seconds_sum{group="web",stage="detect"} 0.64"#,
        r#"vipward_failover_stage_seconds_count{group="web",stage="verify"} 1"#,
        r#"vipward_address_owned{address="eipalloc-0abc",group="web"} 1"#,
        r#"vipward_cloud_calls_total{operation="AssociateAddress",outcome="ok"} 1"#,
        r#"vipward_cloud_call_seconds_count{operation="AssociateAddress"} 1"#,
        "vipward_preflight_ok 1",
        "vipward_credentials_expiry_seconds 3600",
        r#"vipward_config_consistent{peer="lb-b"} 0"#,
        r#"vipward_config_drift_seconds{peer="lb-b"} 0.001"#,
        r#"vipward_alarm{name="config-drift"} 1"#,
        r#"vipward_alarm{name="no-standby"} 0"#,
        r#"vipward_alarms{severity="ticket"} 1"#,
        r#"vipward_alarms{severity="page"} 0"#,
        r#"vipward_verdict{group="web",level="cut-off"} 1"#,
        r#"vipward_verdict{group="web",level="ok"} 0"#,
        r#"vipward_standby_able{group="web"} 0"#,
        r#"vipward_info{cluster="web-prod",node="lb-a",version="0.1.0"} 1"#,
        r#"vipward_check_state{check="nginx"} 0"#,
        r#"vipward_messages_rejected_total{reason="replay"} 1"#,
        r#"vipward_messages_rejected_total{reason="bad-mac"} 0"#,
        "vipward_loop_stall_seconds_count 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in:\n{text}");
    }

    // Only the names in `CONTRACT` and the drift gauge exist, each with its help and type.
    let mut typed: Vec<_> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .filter_map(|line| line.split_once(' '))
        .filter(|(name, _)| *name != "vipward_config_drift_seconds")
        .collect();
    typed.sort_unstable();
    let names: Vec<_> = typed.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, CONTRACT);

    for (name, kind) in typed {
        let expected = match name {
            name if name.ends_with("_total") => "counter",
            "vipward_lease_remaining_seconds" | "vipward_credentials_expiry_seconds" => "gauge",
            name if name.ends_with("_seconds") => "histogram",
            _ => "gauge",
        };
        assert_eq!(kind, expected, "{name}");
        assert!(text.contains(&format!("# HELP {name} ")));
    }
    assert!(!text.contains("otel_") && !text.contains("target_info"));
}

const CONTRACT: [&str; 27] = [
    "vipward_address_owned",
    "vipward_admin_crowded_total",
    "vipward_alarm",
    "vipward_alarms",
    "vipward_certificate_worse",
    "vipward_check_state",
    "vipward_cloud_call_seconds",
    "vipward_cloud_calls_total",
    "vipward_config_consistent",
    "vipward_credentials_expiry_seconds",
    "vipward_failover_stage_seconds",
    "vipward_failovers_total",
    "vipward_heartbeat_rtt_seconds",
    "vipward_heartbeats_lost_total",
    "vipward_info",
    "vipward_lease_remaining_seconds",
    "vipward_loop_stall_seconds",
    "vipward_messages_rejected_total",
    "vipward_peer_up",
    "vipward_preflight_ok",
    "vipward_quorum",
    "vipward_role",
    "vipward_standby_able",
    "vipward_standing",
    "vipward_term",
    "vipward_verdict",
    "vipward_warning",
];

/// Renders the text with every metric recorded.
fn whole() -> String {
    let metrics = observed();
    let followed = Some(LvsSyncProgress {
        known: 150,
        of: 200,
        master: NodeId(1),
        standby: NodeId(0),
        standby_uptime: Duration::from_secs(1),
    });
    metrics.observe_status(&Status { followed, ..status() }, &names());
    metrics.lvs_service(
        "tcp 10.0.0.50:80",
        &LvsServiceLoad { servers: 3, drained: 1, ..LvsServiceLoad::default() },
    );
    metrics.lvs_servers([("tcp 10.0.0.50:80".to_owned(), "10.0.1.11:80".to_owned(), true)]);
    metrics.hook("on_master", "ok");
    metrics.refused_by_peer(&names(), NodeId(1), "bad-mac");
    metrics.certificate_expiry(Duration::from_secs(3600));
    metrics.check_certificate_expiry("nginx", Duration::from_secs(3600));
    metrics.probe_state("web", Some(true));
    metrics.bridged_connections("web", 3);
    metrics.signal("memory", 0.5, false);
    metrics.drill_running(false);
    let (kind, verdict) = (vipward_core::DrillKind::Switchover, vipward_core::DrillVerdict::Passed);
    metrics.drill(kind, verdict, 1, Some(Duration::from_millis(20)));
    metrics.render()
}

#[test]
fn the_reference_is_generated_from_every_instrument() {
    let text = whole();
    let names = include_str!("instruments.rs").split('"').filter(|it| it.starts_with("vipward_"));
    for name in names {
        assert!(text.contains(&format!("# TYPE {name} ")), "`whole` does not record {name}");
    }
}

#[test]
fn counters_of_rare_events_start_at_zero() {
    let (metrics, mut status) = (observed(), status());
    status.groups[0].priority = vipward_core::Priority::try_from(100_u8).ok();
    metrics.observe_status(&status, &names());
    metrics.bridged_connections("web", 3);
    metrics.signal("memory", 0.5, false);
    let text = metrics.render();
    for line in [
        r#"vipward_failovers_total{cause="master-crashed",group="web"} 0"#,
        r#"vipward_cloud_calls_total{operation="AssociateAddress",outcome="denied"} 0"#,
        r#"vipward_preventive_total{outcome="moved",signal="memory"} 0"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in:\n{text}");
    }
}

/// The labels of each line of a metric.
fn series<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let rest = move |line: &'a str| {
        let rest = line.strip_prefix(name)?;
        let parts = ["_bucket", "_sum", "_count"];
        Some(parts.iter().find_map(|part| rest.strip_prefix(part)).unwrap_or(rest))
    };
    text.lines().filter_map(rest).filter(|rest| rest.starts_with(['{', ' ']))
}

#[test]
fn lvs_load_is_measured_by_service() {
    let text = whole();
    for line in [
        r#"vipward_lvs_servers{service="tcp 10.0.0.50:80",state="up"} 3"#,
        r#"vipward_lvs_servers{service="tcp 10.0.0.50:80",state="drained"} 1"#,
        r#"vipward_lvs_server_up{server="10.0.1.11:80",service="tcp 10.0.0.50:80"} 1"#,
        "vipward_lvs_synced_ratio 0.75",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in:\n{text}");
    }
}

#[test]
fn exactly_the_current_real_servers_have_a_series() {
    let metrics = observed();
    for count in [4096, 1, 0] {
        let server = |port: usize| ("mark 1".to_owned(), format!("10.0.1.11:{port}"), true);
        metrics.lvs_servers((0..count).map(server));
        assert_eq!(series(&metrics.render(), "vipward_lvs_server_up").count(), count);
    }
}

#[test]
fn the_page_of_interfaces_lists_every_metric() {
    let text = whole();
    let mut table = "| Metric | Type | Description |\n| --- | --- | --- |\n".to_owned();
    for line in text.lines().filter_map(|line| line.strip_prefix("# HELP ")) {
        let (name, help) = line.split_once(' ').unwrap();
        let kind = text.split_once(&format!("# TYPE {name} ")).unwrap().1.lines().next().unwrap();
        let first = series(&text, name).next().unwrap();
        let labels = first.split(['{', ',']).filter_map(|label| Some(label.split_once('=')?.0));
        let labels = labels.filter(|label| *label != "le").collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        table += &format!("| `{name}{labels}` | {kind} | {help} |\n");
    }
    assert_documented_table("metrics", &table);
}

#[test]
fn every_metric_of_an_earlier_version_is_there_with_its_type_and_labels() {
    let text = whole();
    for line in read_interface_fixture("metrics.txt").lines() {
        let mut words = line.split(' ');
        let (name, kind) = (words.next().unwrap(), words.next().unwrap());
        assert!(text.contains(&format!("# TYPE {name} {kind}\n")), "{name} is no {kind}");
        for label in words {
            let label = match label.split_once('=') {
                Some((label, value)) => format!("{label}=\"{value}\""),
                None => format!("{label}=\""),
            };
            assert!(series(&text, name).any(|it| it.contains(&label)), "{name} has no {label}");
        }
    }
}

#[test]
fn a_removed_group_has_no_gauges() {
    let metrics = observed();
    let gauges = ["vipward_role{", "vipward_verdict{", "vipward_address_owned{"];
    let before = metrics.render();
    assert!(gauges.iter().all(|gauge| before.contains(gauge)), "{before}");
    metrics
        .observe_status(&Status { groups: Vec::new(), verdict: Vec::new(), ..status() }, &names());
    let after = metrics.render();
    assert!(!gauges.iter().any(|gauge| after.contains(gauge)), "{after}");
}

#[test]
fn a_cleared_alarm_shows_zero() {
    let metrics = observed();
    let over = Status { alarms: Vec::new(), ..status() };
    metrics.observe_status(&over, &names());
    assert!(metrics.render().contains("vipward_alarm{name=\"config-drift\"} 0\n"));
}

#[test]
fn a_level_is_checked() {
    for (level, good) in
        [("info", true), ("DEBUG", true), ("warn,vipward=trace", true), ("loud", false)]
    {
        assert_eq!(filter(level, None).is_ok(), good, "{level}");
    }
    let ours = filter("debug", None).unwrap().to_string();
    assert!(ours.contains("vipward=debug") && ours.contains("warn"), "{ours}");
    assert_eq!(filter("debug", Some("error".to_owned())).unwrap().to_string(), "error");
}

/// A sink that blocks until it is released.
struct Stuck(mpsc::Receiver<()>, Arc<Mutex<Vec<u8>>>);

impl Write for Stuck {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Once the sender is dropped, writes no longer block.
        let _ = self.0.recv();
        self.1.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_json_log_line_has_its_event_fields_as_an_object() {
    let written = Arc::new(Mutex::new(Vec::new()));
    let log = LogQueue::start(Stuck(mpsc::channel().1, Arc::clone(&written))).unwrap();
    let layer = log_layer(&settings(), false, log.clone()).unwrap();
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
        let detail = r#"{"peer":"lb-b"}"#;
        tracing::info!(target: "vipward::journal", %detail, "peer-down");
    });
    log.flush(Duration::from_secs(30));
    let line: serde_json::Value = serde_json::from_slice(&written.lock().unwrap()).unwrap();
    assert_eq!(line["data"]["peer"], "lb-b");
    assert!(line["detail"].is_string());
}

#[test]
fn a_stuck_sink_blocks_no_logger_and_lines_are_complete() {
    let (gate, closed) = mpsc::channel();
    let written = Arc::new(Mutex::new(Vec::new()));
    let log = LogQueue::start(Stuck(closed, Arc::clone(&written))).unwrap();
    let layer = log_layer(&settings(), false, log.clone()).unwrap();
    let subscriber = tracing_subscriber::registry().with(layer);

    tracing::subscriber::with_default(subscriber, || {
        for number in 0..10_000 {
            tracing::info!(target: "vipward::test", number, "a line");
        }
    });
    assert!(log.dropped() > 5_000);

    drop(gate);
    log.flush(Duration::from_secs(10));
    let text = String::from_utf8(written.lock().unwrap().clone()).unwrap();
    let first: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    assert_eq!((&first["number"], &first["message"]), (&0.into(), &"a line".into()));
    assert!(text.lines().any(|line| line.contains("log_lines_dropped")));
}

#[tokio::test]
async fn an_unresponsive_collector_delays_shutdown_only_until_the_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let settings = TelemetrySettings { otlp_endpoint: Some(endpoint.clone()), ..settings() };
    let otlp = Otlp::start(&endpoint, &settings).unwrap();
    let metrics = Metrics::new(&settings, Some(otlp.metrics().unwrap())).unwrap();
    let traces = Traces::new(Some(otlp.tracer()), &settings.cluster);

    for _ in 0..10_000 {
        traces.storage_failed("PutObject", "timeout", Duration::ZERO);
    }
    metrics.message_rejected("replay");
    let (mut stream, _) = silent.accept().await.unwrap();

    let started = tokio::time::Instant::now();
    tokio::task::spawn_blocking(move || otlp.shutdown(&metrics, Duration::from_millis(200)))
        .await
        .unwrap();
    assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());

    // What was sent is gRPC.
    let mut preface = [0; 14];
    stream.read_exact(&mut preface).await.unwrap();
    assert_eq!(&preface, b"PRI * HTTP/2.0");
}

#[test]
fn an_endpoint_must_be_a_url() {
    let refused = Otlp::start("not a url", &settings()).err().unwrap().to_string();
    assert!(refused.contains("otlp_endpoint"), "{refused}");
}

#[tokio::test]
async fn check_and_start_accept_the_same_endpoints() {
    for endpoint in [
        "http://127.0.0.1:4317",
        "http://collector.example.com:4317/",
        "https://collector.example.com:4317",
        "127.0.0.1:4317",
        "http://",
        "unix:/run/otel.sock",
        "not a url",
    ] {
        let settings = TelemetrySettings { otlp_endpoint: Some(endpoint.to_owned()), ..settings() };
        let started = super::otlp::Otlp::start(endpoint, &settings).is_ok();
        assert_eq!(super::check(&settings).is_ok(), started, "{endpoint}");
    }
}
