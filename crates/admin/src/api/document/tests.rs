use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::json;
use vipward_core::{
    AddressId, AddressStatus, AlarmName, ArbiterStatus, ArbiterVote, BootId, Cause, CheckState,
    Digest, Failover, Finding, GroupId, GroupStatus, Holder, LinkId, LvsSyncProgress, NodeId,
    Obstacle, OnIsolation, OwnershipName, PeerStatus, Priority, Reference, ReferenceVersion, Risk,
    RoleName, ServiceHealth, StandbyReadiness, Standing, Status, Term, Timestamp, Timing, Verdict,
    Warning, WarningName,
};
use vipward_test_support::compat_fixtures::{
    assert_documented_table, first_incompatibility, json_key_table, read_interface_fixture,
};

use super::*;
use crate::api::{ExplainDocument, SignalsDocument, TuningDocument};
use crate::journal::FailoverSummary;
use crate::names::tests::names;

/// A master at 100 s on its clock.
pub(in crate::api) fn status() -> Status {
    let at = Timestamp::from_millis(100_000);
    let ago = |ms| at - Duration::from_millis(ms);
    Status {
        drift_advice: None,
        warnings: Vec::new(),
        has_worse_certificate: false,
        settled_voters: None,
        arbiter_write_budget: None,
        at,
        standing: Standing::Ready,
        timing: Timing::new(Duration::from_millis(100), 3, Duration::from_secs(30), true).unwrap(),
        slowest_standby: None,
        standing_reason: None,
        muted: Duration::ZERO,
        digest: Digest([0xab; 32]),
        reference: Some(Reference {
            version: ReferenceVersion { term: Term(42), count: 1 },
            digest: Digest([0xab; 32]),
        }),
        consistent: Some(true),
        changed: None,
        drift_since: None,
        pending: vec![vipward_core::Pending {
            group: GroupId(0),
            address: Some(AddressId(0)),
            waits_for: vec![NodeId(1)],
        }],
        groups: vec![GroupStatus {
            group: GroupId(0),
            role: RoleName::Master,
            term: Term(42),
            master: Some(NodeId(0)),
            lease_left: Duration::from_micros(512_900),
            priority: Priority::try_from(200).ok(),
            effective_priority: Priority::try_from(150).ok(),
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
            arbiter: Some(ArbiterStatus {
                vote: Some(ArbiterVote::Held { node: "lb-b".into(), boot: BootId(9) }),
                counts: Duration::from_millis(3_200),
                problem: None,
                reason: "its vote is that of lb-b".into(),
            }),
            addresses: vec![AddressStatus {
                address: AddressId(0),
                ip: Some(Ipv4Addr::new(198, 51, 100, 10).into()),
                ownership: OwnershipName::Owned,
                holder: Some(Holder::Node(NodeId(0))),
                verified_ago: Some(Duration::from_millis(812)),
                kernel: None,
            }],
        }],
        peers: vec![
            PeerStatus {
                drift_advice: None,
                own_failure: None,
                node: NodeId(1),
                one_way: None,
                is_heard: true,
                boot: Some(BootId(9)),
                standing: Some(Standing::Probation),
                digest: Some(Digest([0xab; 32])),
                consistent: Some(true),
                changed: None,
                drift_since: None,
                failing: Some("nginx (status 503)".into()),
                is_weakened: false,
                host_facts: vipward_core::HostFacts::default(),
                unequal_inputs: Vec::new(),
                preflight_ok: Some(false),
                preflight_reason: Some("no credentials".into()),
                alarms: vec![vipward_core::AlarmSummary {
                    groups: Vec::new(),
                    name: "preflight".into(),
                    severity: vipward_core::Severity::Ticket,
                    age: Duration::from_secs(60),
                }],
                up: true,
                links: vec![(true, Some(Duration::from_millis(90))), (false, None)],
            },
            PeerStatus {
                drift_advice: None,
                own_failure: None,
                node: NodeId(2),
                one_way: None,
                is_heard: false,
                boot: None,
                standing: None,
                digest: None,
                consistent: None,
                changed: None,
                drift_since: None,
                failing: None,
                is_weakened: false,
                host_facts: vipward_core::HostFacts::default(),
                unequal_inputs: Vec::new(),
                preflight_ok: None,
                preflight_reason: None,
                alarms: Vec::new(),
                up: false,
                links: vec![(false, None), (false, None)],
            },
        ],
        checks: vec![(CheckState::Passing, ago(60_000))],
        failing: None,
        preflight_problems: vec!["no credentials".into()],
        alarms: vec![(AlarmName::Preflight, ago(1_500), "no credentials".into())],
        explained: Vec::new(),
        drill: None,
        loan: None,
        last_failover: Some(Failover {
            group: GroupId(0),
            previous_term: Some(Term(41)),
            term: Term(42),
            from: Some(NodeId(1)),
            to: NodeId(0),
            cause: Some(Cause::MasterSilent),
            detect: Some(Duration::from_micros(640_210)),
            elect: Some(Duration::from_micros(1_400)),
            claim: Some(Duration::from_millis(212)),
            verify: None,
            at: ago(50_000),
        }),
        followed: Some(LvsSyncProgress {
            known: 180,
            of: 200,
            master: NodeId(1),
            standby: NodeId(0),
            standby_uptime: Duration::from_secs(1),
        }),
        delivered: None,
        verdict: vec![Verdict {
            commands: Vec::new(),
            clearance: vipward_core::Clearance::AwaitsStandby,
            departing: Vec::new(),
            required: Vec::new(),
            group: GroupId(0),
            finding: Finding::AtRisk {
                holder: NodeId(0),
                service: ServiceHealth::Passes,
                risk: Risk::NoStandby,
            },
            sentence: "no standby can take over".into(),
            why: vec!["lb-b is in maintenance".into()],
            remedy: vec!["vipward maintenance off --node lb-b".into()],
            safe: Some("do not stop lb-a".into()),
            able: vec![StandbyReadiness {
                node: NodeId(1),
                obstacle: Some(Obstacle::Standing(Standing::Maintenance)),
                why: Some("is in maintenance".into()),
                remedy: None,
                defect: None,
                objections: Vec::new(),
            }],
        }],
    }
}

pub(in crate::api) fn document(status: &Status) -> StatusDocument {
    let round_trip =
        |peer, link| (peer == NodeId(1) && link == LinkId(0)).then_some(Duration::from_micros(310));
    let wall = "2026-01-01T01:00:00Z".parse().unwrap();
    let preflight_checked_ago = Some(Duration::from_millis(20_411));
    let names = names();
    let check_reason = |_| Some("status 503".to_owned());
    let around = StatusContext {
        names: &names,
        wall,
        round_trip: &round_trip,
        check_reason: &check_reason,
        check_runs: &|_| true,
        preflight_checked_ago,
        warnings: &[
            Warning {
                node: Some(NodeId(1)),
                ..WarningName::RebootQuarantine.with("lb-b would be quarantined")
            },
            WarningName::ConsistencyUnmatched.with("no file matches `/etc/ngnix/*`"),
        ],
        is_simulated: false,
        bridges: Vec::new(),
        drains: Vec::new(),
        lvs: Some(LvsDocument {
            connections: 180,
            synced: Some(true),
            followed: None,
            failure: None,
            delivered: None,
            remark: None,
            services: vec![LvsServiceDocument {
                name: "tcp 10.0.0.50:80".to_owned(),
                scheduler: "mh".to_owned(),
                managed: true,
                too_few: false,
                connections_per_second: 7,
                bytes_in_per_second: 800,
                bytes_out_per_second: 0,
                servers: vec![LvsServerDocument {
                    remaining: None,
                    address: "10.0.1.11:80".to_owned(),
                    weight: 1,
                    active: 180,
                    inactive: 3,
                    state: Some("up".to_owned()),
                    drained: false,
                    checked: true,
                    passed_within_ms: None,
                    http_status: None,
                    reason: Some("status 503".to_owned()),
                }],
            }],
        }),
    };
    StatusDocument::new(status, &around)
}

#[test]
fn the_status_document_has_the_documented_format() {
    let digest = format!("sha256:{}", "ab".repeat(32));
    let verdict = json!({"group":"web","level":"at-risk","served_by":"lb-a","clearance":"awaits-standby","sentence":"no standby can take over",
        "why":["lb-b is in maintenance"],"do":["vipward maintenance off --node lb-b"],
        "safe":"do not stop lb-a","commands":[],
        "able":[{"node":"lb-b","able":false,"obstacle":"maintenance","why":"is in maintenance","do":null,"defect":null}]});
    let lvs = json!({"connections":180,"synced":true,"remark":null,
        "followed":{"known":180,"of":200,"master":"lb-b","standby":"lb-a","standby_uptime_ms":1000,"lags":false},"delivered":null,
        "services":[{"name":"tcp 10.0.0.50:80","scheduler":"mh","connections_per_second":7,
            "managed":true,"too_few":false,
            "bytes_in_per_second":800,"bytes_out_per_second":0,
            "servers":[{"address":"10.0.1.11:80","weight":1,"active":180,"inactive":3,
                "state":"up","drained":false,"checked":true,"reason":"status 503"}]}]});

    let warnings = serde_json::json!([
        {"name":"reboot-quarantine","node":"lb-b","message":"lb-b would be quarantined","minor":false},
        {"name":"consistency-unmatched","node":"lb-a","message":"no file matches `/etc/ngnix/*`","minor":true}]);
    let groups = json!([{"name":"web","role":"master","term":42,"master":"lb-a","lease_left_ms":512,
            "priority":200,"effective_priority":150,"quorum":true,"held":null,"on_isolation":"hold","drain_s":null,
            "arbiter":{"vote":"held","holder":"lb-b","lease_left_ms":3200,"problem":null,
                "reason":"its vote is that of lb-b"},
            "verdict":verdict,"probe":null,"tested":null,
            "addresses":[{"kind":"elastic-ip","id":"eipalloc-0abc","address":"198.51.100.10",
                "ownership":"owned","holder":"lb-a","verified_ms_ago":812,"kernel":null}]}]);
    let peers = json!([
            {"name":"lb-b","role":"balancer","standing":"probation","digest":digest,"consistent":true,"changed":null,"advice":null,
                "failing":"nginx (status 503)","weakened":false,"preflight_ok":false,"preflight_reason":"no credentials",
                "alarms":[{"name":"preflight","severity":"ticket","since":"2026-01-01T00:59:00.000Z"}],"one_way":null,"own_failure":null,"unequal_inputs":[],"links":[
                {"address":"10.0.1.11:7400","up":true,"rtt_us":310,"last_heard_ms":90},
                {"address":"10.0.9.11:7400","up":false,"rtt_us":null,"last_heard_ms":null}]},
            {"name":"witness","role":"witness","standing":null,"digest":null,"consistent":null,"changed":null,"advice":null,
                "failing":null,"weakened":false,"preflight_ok":null,"preflight_reason":null,"alarms":[],"one_way":null,"own_failure":null,"unequal_inputs":[],"links":[
                {"address":"10.0.2.5:7400","up":false,"rtt_us":null,"last_heard_ms":null},
                {"address":"10.0.2.5:7400","up":false,"rtt_us":null,"last_heard_ms":null}]}]);
    let last_failover = json!({"group":"web","term":42,"from":"lb-b","to":"lb-a","cause":"master-silent",
            "detect_ms":640.2,"elect_ms":1.4,"claim_ms":212.0,"verify_ms":null,
            "at":"2026-01-01T00:59:10.000Z"});
    let expected = json!({
        "cluster":"web-prod","node":"lb-a","links":["10.0.1.10:7400","10.0.9.10:7400"],"version":"0.1.0","verdict":verdict,
        "boot":"00000000000000000000000000000007","standing":"ready",
        "standing_reason":null,"needed":null,"muted_ms":0,"digest":digest,
        "reference":{"digest":digest,"version":"42.1","consistent":true,"changed":null,"advice":null},
        "groups":groups,
        "warnings":warnings,
        "reboot_warnings":[{"node":"lb-b","message":"lb-b would be quarantined"}],
        "pending":[{"group":"web","address":"eipalloc-0abc","waits_for":["lb-b"]}],
        "peers":peers,
        "checks":[{"name":"nginx","target":"http://127.0.0.1/health","state":"passing","since":"2026-01-01T00:59:00.000Z","reason":"status 503","fatal":false,"comparative":false,"passed_ms_ago":null,"runs":true,"certificate_expires":null}],"failing":null,
        "preflight":{"ok":false,"checked_ms_ago":20411,"problems":["no credentials"],"unproven":[],"warnings":[]},
        "alarms":[{"name":"preflight","since":"2026-01-01T00:59:58.500Z","message":"no credentials",
            "severity":"ticket","explained":false,"group":null}],
        "cloud":"aws","remarks":["no file matches `/etc/ngnix/*`"],"site_warnings":[],"ignored_facts":[],
        "lvs":lvs,
        "bridges":[],"drains":[],"draining":null,
        "drill":null,
        "last_failover":last_failover,
    });

    let document = document(&status());
    assert_eq!(serde_json::to_value(&document).unwrap(), expected);
    assert_eq!(serde_json::from_value::<StatusDocument>(expected).unwrap(), document);
}

#[test]
fn every_warning_is_shown_even_if_the_daemon_sends_only_the_older_keys() {
    let mut document = document(&status());
    for name in WarningName::all() {
        document.add_warning(name.with(name.as_str()), &names());
    }
    let shown = |document: &StatusDocument| {
        let mut shown: Vec<_> =
            document.warnings.iter().map(|it| (it.message.clone(), it.minor)).collect();
        shown.sort();
        shown
    };

    let older = StatusDocument { warnings: Vec::new(), ..document.clone() };
    assert_eq!(shown(&older.with_unnamed_warnings()), shown(&document));
    assert_eq!(document.clone().with_unnamed_warnings(), document);
}

#[test]
fn ready_means_that_it_could_take_over() {
    let mut status = status();
    assert!(!document(&status).is_ready());
    status.preflight_problems.clear();
    assert!(document(&status).is_ready());
    status.standing = Standing::Quarantined;
    assert!(!document(&status).is_ready());
    // A witness is ready when it can vote, regardless of its eligibility state.
    status.groups[0].priority = None;
    assert!(document(&status).is_ready());
    status.muted = Duration::from_millis(10);
    assert!(!document(&status).is_ready());
}

#[test]
fn the_page_of_interfaces_lists_every_key() {
    assert_documented_table("status", &json_key_table::<StatusDocument>());
    assert_documented_table("explanation", &json_key_table::<ExplainDocument>());
    assert_documented_table("moves", &json_key_table::<FailoverSummary>());
    assert_documented_table("signals", &json_key_table::<SignalsDocument>());
    assert_documented_table("tuning", &json_key_table::<TuningDocument>());
}

/// The command line reads the status of the local daemon, which may still be the previous version.
#[test]
fn documents_of_an_earlier_version_round_trip() {
    let told = read_interface_fixture("status.jsonl");
    for line in told.lines() {
        let read: StatusDocument = serde_json::from_str(line).unwrap();
        let old = serde_json::from_str(line).unwrap();
        assert_eq!(first_incompatibility(&old, &serde_json::to_value(&read).unwrap()), None);
    }
    assert_eq!(told.lines().count(), 4);
    let told = read_interface_fixture("diff.json");
    let read: vipward_manifest::DiffDocument = serde_json::from_str(&told).unwrap();
    let old = serde_json::from_str(&told).unwrap();
    assert_eq!(first_incompatibility(&old, &serde_json::to_value(&read).unwrap()), None);
}
