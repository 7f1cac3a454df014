//! Proptest strategies that generate every kind of message.

use std::cmp::Reverse;

use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use vipward_core::*;

use super::*;

const NODES: [&str; 3] = ["lb-a", "lb-b", "witness"];
const GROUPS: [&str; 2] = ["api", "web"];

/// The names of a test cluster with three nodes and two groups.
pub(crate) fn names() -> Names {
    Names {
        nodes: NODES.iter().map(ToString::to_string).collect(),
        addresses: (1..=3).map(|host| Some(format!("10.0.0.{host}:7400"))).collect(),
        me: NodeId(0),
        groups: GROUPS.iter().map(ToString::to_string).collect(),
    }
}

fn node() -> impl Strategy<Value = NodeId> {
    (0..3u8).prop_map(NodeId)
}

fn group() -> impl Strategy<Value = GroupId> {
    (0..2u8).prop_map(GroupId)
}

fn number() -> impl Strategy<Value = u64> {
    0..1u64 << 53
}

fn term() -> impl Strategy<Value = Term> {
    number().prop_map(Term)
}

fn send() -> impl Strategy<Value = SendNumber> {
    any::<u64>().prop_map(SendNumber)
}

fn duration() -> impl Strategy<Value = Duration> {
    any::<u64>().prop_map(Duration::from_micros)
}

/// A lease up to the longest that can be configured.
fn lease() -> impl Strategy<Value = Duration> {
    (0..=100_000_000u64).prop_map(Duration::from_micros)
}

fn hash() -> impl Strategy<Value = Digest> {
    any::<[u8; 32]>().prop_map(Digest)
}

fn rank() -> impl Strategy<Value = u8> {
    1..=254u8
}

fn standing() -> impl Strategy<Value = Standing> {
    select(vec![
        Standing::Joining,
        Standing::Quarantined,
        Standing::Maintenance,
        Standing::Probation,
        Standing::Ready,
    ])
}

fn cause() -> impl Strategy<Value = Cause> {
    select(vec![
        Cause::MasterSilent,
        Cause::MasterCrashed,
        Cause::Resigned,
        Cause::CheckFailed,
        Cause::Switchover,
        Cause::Preempt,
        Cause::Preventive,
        Cause::Startup,
        Cause::MajorityRegained,
    ])
}

fn elected() -> impl Strategy<Value = Elected> {
    (term(), node()).prop_map(|(term, node)| Elected { term, node })
}

fn withdrawal() -> impl Strategy<Value = Withdrawal> {
    let resign = (option::of(node()), cause())
        .prop_map(|(successor, cause)| WithdrawalKind::Resign { successor, cause });
    (group(), term(), prop_oneof![Just(WithdrawalKind::Release), resign])
        .prop_map(|(group, term, kind)| Withdrawal { group, term, kind })
}

fn reservation() -> impl Strategy<Value = RestartReservation> {
    let left = (0..=3_600_000_000u64).prop_map(Duration::from_micros);
    (node(), term(), left).prop_map(|(node, term, left)| RestartReservation { node, term, left })
}

fn group_beat() -> impl Strategy<Value = GroupBeat> {
    let mastered = (term(), lease()).prop_map(|(term, lease)| MasterLease { term, lease });

    (
        group(),
        option::of(rank()),
        any::<bool>(),
        any::<bool>(),
        (term(), term()),
        option::of(mastered),
        option::of(elected()),
        (
            option::of(reservation()),
            option::of(free_text()),
            any::<[bool; 6]>(),
            option::of(vips()),
        ),
    )
        .prop_map(|(group, rank, healthy, holds, terms, mastered, elected, more)| GroupBeat {
            group,
            priority: rank.map(|rank| Priority::try_from(rank).unwrap()),
            healthy,
            failing: more.1.map(|description| vipward_core::CheckFailure {
                checks: vec!["nginx".into()],
                is_unrunnable: more.2[3],
                description,
            }),
            stalled: more.2[4],
            departing: more.2[5],
            lacks_answer: more.2[1],
            holds,
            unserved: more.2[0],
            seen: terms.0,
            mastered,
            elected,
            elected_term: terms.1,
            hold: more.0,
            vips: more.3,
            stopping: more.2[1],
            has_arbiter_vote: more.2[2],
            failing_weight: u32::from(more.2[1]) * 50,
            comparison: comparison(more.2[1]),
            loan: vipward_core::LoanReport {
                wanted: if holds {
                    vipward_core::DivertedPorts::All
                } else {
                    vipward_core::DivertedPorts::None
                },
                grant: healthy.then_some(vipward_core::LoanGrant {
                    holder: NodeId(0),
                    ports: vipward_core::DivertedPorts::Challenge,
                    is_in_effect: holds,
                }),
            },
            passes_checks: more.2[0],
            probe: more.2[2].then(|| vipward_core::ProbeReport {
                outcome: match healthy {
                    true => vipward_core::ProbeOutcome::Passed(STATUS),
                    false => vipward_core::ProbeOutcome::Failed("status 502".into()),
                },
                age: Duration::from_millis(400),
            }),
        })
}

fn vips() -> impl Strategy<Value = vipward_core::VipReport> {
    (
        any::<[u16; 2]>(),
        any::<u32>(),
        any::<[bool; 3]>(),
        option::of(free_text()),
        any::<Option<(u16, u16, bool)>>(),
    )
        .prop_map(|([able, total], claimed, [configured, routed, disputes], target, lvs)| {
            let lvs = lvs.map(|(working, failing, is_down)| vipward_core::LvsReport {
                working,
                failing,
                is_down,
            });
            let route_target = target.map(vipward_core::AssociationId);
            let claimed = vipward_core::VipSet(claimed);
            vipward_core::VipReport {
                able,
                total,
                claimed,
                configured,
                routed,
                has_lost_link: routed != disputes,
                disputes,
                last_owner: configured.then_some(NodeId(1)),
                route_target,
                lvs,
            }
        })
}

const STATUS: vipward_core::AcceptedStatus =
    vipward_core::AcceptedStatus { code: 404, is_listed: true };

/// An empty report, or one in which every field is set.
fn comparison(is_full: bool) -> vipward_core::ComparisonReport {
    use vipward_core::{CheckReport, ComparativeMove, ComparisonReport, Passes};

    let [first_age, last_age, pause_left] = [3, 2, 1].map(Duration::from_secs);
    let passes = Some(Passes { first_age, last_age, has_clean_start: true });
    let report = ComparisonReport {
        checks: vec![CheckReport {
            name: "site".into(),
            is_passing: false,
            is_failing: true,
            is_unavailable: true,
            passes,
            status: Some(STATUS),
            success_age: Some(first_age),
        }],
        failure: Some("site (status 502)".into()),
        lost_facts: vec![vipward_core::Fact::Pool("app".into())],
        diverted_pool: Some("application".into()),
        has_yielded: true,
        last_move: Some(ComparativeMove { term: Term(7), pause_left }),
    };
    if is_full { report } else { ComparisonReport::default() }
}

/// Free text, such as the reason for a failed check. It has no character that the receiver would escape.
fn free_text() -> impl Strategy<Value = Arc<str>> {
    "[\\PC&&\\P{Zl}&&\\P{Zp}]{0,40}".prop_map(Into::into)
}

/// Generates an arbitrary heartbeat.
pub(crate) fn heartbeat() -> impl Strategy<Value = Heartbeat> {
    (
        (send(), any::<u64>(), standing(), hash(), any::<bool>(), term()),
        (
            duration(),
            hash(),
            option::of(reference()),
            prop::collection::vec(admission(), 0..3),
            option::of(free_text()),
        ),
        prop::collection::vec(node(), 0..3),
        prop::collection::vec(group_beat(), 0..3),
        prop::collection::vec(withdrawal(), 0..3),
        (
            option::of((option::of(any::<u32>()), any::<bool>())),
            option::of(duration()),
            option::of(any::<bool>()),
            prop::collection::vec(alarm(), 0..3),
        ),
    )
        .prop_map(
            |(
                (send, at, standing, digest, preflight_ok, ceiling),
                consistency,
                hears,
                groups,
                withdrawals,
                lvs,
            )| {
                let sent_at = Timestamp::from_nanos(at);
                let (up_for, shared, reference, admissions, preflight_reason) = consistency;
                Heartbeat {
                    send,
                    sent_at,
                    up_for,
                    standing,
                    digest,
                    contents: if preflight_ok { digest } else { shared },
                    loaded: if preflight_ok { shared } else { digest },
                    loadable: shared,
                    in_sync: preflight_ok,
                    revision: reference.map(|_| vipward_core::Revision(at)),
                    changed: preflight_ok.then_some(vipward_core::ChangedSide::Both),
                    lease: reference.map(|_| Duration::from_millis(at % 1_000)),
                    lacks_arbiter: preflight_ok,
                    lease_limit: preflight_ok.then_some(up_for),
                    facts: Vec::from_iter(preflight_reason.is_some().then(|| {
                        vipward_core::FactReport {
                            fact: vipward_core::Fact::Port { port: 443, node: "lb-b".into() },
                            pass_age: Some(Duration::from_secs(1)),
                        }
                    })),
                    handshakes: preflight_reason
                        .iter()
                        .map(|name| (name.clone(), vipward_core::CertificateState::Wrong))
                        .collect(),
                    certificate_files: preflight_reason.clone().map(|path| {
                        vipward_core::CertificateFiles {
                            removed: vec![7],
                            sums: [(3, 7)].into(),
                            unshared: vec![path],
                        }
                    }),
                    expired_certificates: preflight_reason.clone().map(|name| [name].into()),
                    has_unreadable_entries: preflight_ok,
                    discovered_inputs: preflight_reason.clone().map(|name| {
                        let hashes = [(name, preflight_ok.then_some(u64::MAX))].into();
                        vipward_core::DiscoveredInputs { key_id: 7, hashes }.into()
                    }),
                    host_facts: vipward_core::HostFacts {
                        may_limit_probes: preflight_reason.is_some(),
                        loaded_files: preflight_reason.as_ref().map(|_| shared),
                        awaits_port_tests: preflight_ok,
                        has_private_configuration: preflight_reason.is_none(),
                        persistence_cookies: Vec::from_iter(
                            preflight_reason.as_ref().map(|_| "route".into()),
                        ),
                        stopped_unit: preflight_reason.as_ref().map(|_| "nginx.service".into()),
                    },
                    shared,
                    reference,
                    admissions,
                    preflight_ok,
                    preflight_reason,
                    peers_by_link: vec![hears.clone(), Vec::new()],
                    hears,
                    ceiling,
                    groups,
                    withdrawals,
                    leaves_in: lvs.1,
                    is_terminating: lvs.1.is_some(),
                    declining: lvs.2,
                    assignments: replies(at).into_iter().map(|(it, _)| it).collect(),
                    alarms: lvs.3,
                    director: lvs
                        .0
                        .map(|(connections, complete)| DirectorBeat { connections, complete }),
                }
            },
        )
}

fn alarm() -> impl Strategy<Value = AlarmSummary> {
    (
        free_text(),
        prop::sample::select(Severity::ALL.to_vec()),
        duration(),
        prop::collection::vec(free_text(), 0..3),
    )
        .prop_map(|(name, severity, age, groups)| AlarmSummary { name, severity, age, groups })
}

fn version() -> impl Strategy<Value = ReferenceVersion> {
    (term(), number()).prop_map(|(term, count)| ReferenceVersion { term, count })
}

fn reference() -> impl Strategy<Value = Reference> {
    (version(), hash()).prop_map(|(version, digest)| Reference { version, digest })
}

fn admission() -> impl Strategy<Value = Admission> {
    (version(), node(), hash(), hash()).prop_map(|(version, node, digest, over)| Admission {
        version,
        node,
        digest,
        over,
    })
}

fn exception() -> impl Strategy<Value = Exception> {
    prop_oneof![
        Just(Exception::Drift),
        Just(Exception::LastResort),
        Just(Exception::Admitted),
        Just(Exception::ColdStart),
    ]
}

pub(super) fn vote_request() -> impl Strategy<Value = VoteRequest> {
    let dead =
        (node(), any::<u128>()).prop_map(|(node, boot)| CrashEvidence { node, boot: BootId(boot) });

    (
        (send(), group(), term(), lease(), hash(), cause()),
        (any::<bool>(), standing(), any::<bool>(), any::<bool>(), rank(), node()),
        (option::of(reference()), option::of(exception()), option::of(dead)),
    )
        .prop_map(|((send, group, term, lease, digest, cause), place, rest)| {
            let (equal, standing, preflight_ok, holds, rank, name) = place;
            let (priority, name) = (Priority::try_from(rank).unwrap(), Reverse(NameRank(name.0)));
            let rank = Rank { reference: equal, standing, preflight_ok, holds, priority, name };
            let (reference, exception, evidence) = rest;
            VoteRequest {
                send,
                group,
                term,
                lease,
                rank,
                digest,
                reference,
                exception,
                cause,
                evidence,
            }
        })
}

fn share() -> impl Strategy<Value = Permille> {
    (0..=1_000_u16).prop_map(Permille)
}

fn operator_request() -> impl Strategy<Value = OperatorRequest> {
    let waiver = proptest::sample::select(vec![Waiver::Nothing, Waiver::Drift, Waiver::All]);
    let switchover = (group(), option::of(node()), waiver)
        .prop_map(|(group, to, waiver)| PeerCommand::Switchover(Switchover { group, to, waiver }));
    let offer = (group(), term(), any::<bool>())
        .prop_map(|(group, term, force)| PeerCommand::Offer { group, term, force });
    let maintenance = any::<bool>().prop_map(|on| PeerCommand::Maintenance { on });
    let compare = (group(), select(DegradationSignal::ALL.to_vec()), share())
        .prop_map(|(group, signal, value)| PeerCommand::Compare { group, signal, value });
    (
        send(),
        option::of(any::<u128>().prop_map(BootId)),
        prop_oneof![switchover, offer, maintenance, compare],
    )
        .prop_map(|(send, life, command)| OperatorRequest { send, to_boot: life, command })
}

pub(super) fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        heartbeat().prop_map(|beat| Request::Heartbeat(Arc::new(beat))),
        vote_request().prop_map(Request::Vote),
        (send(), prop::collection::vec(withdrawal(), 0..4))
            .prop_map(|(send, list)| Request::Withdrawal(Withdrawals { send, list })),
        operator_request().prop_map(Request::Operator),
    ]
}

fn denial() -> impl Strategy<Value = DenialReason> {
    prop_oneof![
        Just(DenialReason::Muted),
        node().prop_map(DenialReason::PromisedToMaster),
        node().prop_map(DenialReason::PromisedToCandidate),
        node().prop_map(DenialReason::Reserved),
        Just(DenialReason::TermTooLow),
        Just(DenialReason::BetterCandidate),
        standing().prop_map(DenialReason::Standing),
        Just(DenialReason::Digest),
        node().prop_map(DenialReason::ReferenceHeard),
        Just(DenialReason::NotAMember),
        Just(DenialReason::LeaseNotDurable),
        Just(DenialReason::Withdrawn),
    ]
}

fn refusal() -> impl Strategy<Value = Refusal> {
    prop_oneof![
        select(vec![
            Refusal::NoMaster,
            Refusal::NotMaster,
            Refusal::NoSuccessor,
            Refusal::MovesExhausted,
            Refusal::Busy,
            Refusal::Stopping,
            Refusal::CallsPending,
            Refusal::NoMajority,
        ]),
        (node(), standing()).prop_map(|(node, standing)| Refusal::Standing(node, standing)),
        (node(), option::of(share())).prop_map(|(node, value)| Refusal::NoBetter(node, value)),
        (0..14usize, node()).prop_map(|(which, node)| {
            let about = [
                Refusal::NotAMember,
                Refusal::Silent,
                Refusal::Unhealthy,
                Refusal::Drift,
                Refusal::Preflight,
                Refusal::NotElected,
                Refusal::OtherElected,
                Refusal::NotClaimed,
                Refusal::RolledBack,
                Refusal::NoAnswer,
                Refusal::NotABalancer,
                Refusal::NotScanned,
                Refusal::Held,
                Refusal::Restarted,
            ];
            about[which](node)
        }),
    ]
}

fn beat_answer() -> impl Strategy<Value = HeartbeatAnswer> {
    let renewal = prop_oneof![
        Just(Renewal::None),
        any::<bool>().prop_map(|had_run_out| Renewal::Renewed { had_run_out }),
    ];
    let promised =
        (node(), term(), lease()).prop_map(|(node, term, left)| Promised { node, term, left });
    let known = (option::of(elected()), option::of(reservation()));
    let of_group = (group(), renewal, option::of(promised), known).prop_map(
        |(group, renewal, promised, (elected, hold))| GroupBeatAnswer {
            group,
            renewal,
            promised,
            elected,
            hold,
        },
    );

    let voters = || {
        (0..4u8).prop_map(|count| {
            (0..count).map(|node| (format!("lb-{node}"), format!("10.0.0.{node}:7400"))).collect()
        })
    };
    let membership = (voters(), prop::collection::vec(voters(), 0..3))
        .prop_map(|(voters, former)| Membership { voters, former });
    let consistency = (
        option::of(reference()),
        prop::collection::vec(admission(), 0..3),
        option::of(duration()),
        (membership, any::<bool>(), voters()),
    );

    (send(), any::<u64>(), duration(), term(), consistency, prop::collection::vec(of_group, 0..3))
        .prop_map(|(send, at, muted, ceiling, consistency, groups)| {
            let sent_at = Timestamp::from_nanos(at);
            let (reference, admissions, away, (membership, agreed, elsewhere)) = consistency;
            HeartbeatAnswer {
                send,
                sent_at,
                muted,
                ceiling,
                reference,
                admissions,
                away,
                membership,
                agreed,
                elsewhere,
                invites: agreed && at % 2 == 0,
                arbiter: (at % 3 > 0).then(|| ArbiterReport {
                    configured: Digest([1; 32]),
                    bound: (at % 3 > 1).then_some(Digest([2; 32])),
                }),
                contested: !agreed && at % 2 == 0,
                assignments: replies(at),
                groups,
            }
        })
}

/// Up to three replies, one of each kind, to the question whether a VIP belongs to a group.
fn replies(seed: u64) -> Vec<(Assignment, AssignmentReply)> {
    let all = [AssignmentReply::Confirmed, AssignmentReply::Missing, AssignmentReply::Conflict];
    let assignment = |host| Assignment { address: format!("10.0.0.{host}"), group: "new".into() };
    (0..seed % 4).map(assignment).zip(all).collect()
}

pub(super) fn answer() -> impl Strategy<Value = Answer> {
    let denied = (denial(), term(), duration())
        .prop_map(|(reason, seen, left)| Vote::Denied(Denial { reason, seen, left }));
    let vote = (send(), group(), term(), prop_oneof![Just(Vote::Granted), denied])
        .prop_map(|(send, group, term, vote)| VoteAnswer { send, group, term, vote });

    let done = prop_oneof![
        node().prop_map(Done::Leads),
        node().prop_map(Done::AlreadyMaster),
        Just(Done::Accepted),
        node().prop_map(Done::Admitted),
        (node(), any::<bool>()).prop_map(|(node, on)| Done::Maintenance(node, on)),
    ];
    let result = prop_oneof![done.prop_map(Ok), refusal().prop_map(Err)];
    let operator = (send(), result).prop_map(|(send, result)| OperatorAnswer { send, result });

    prop_oneof![
        beat_answer().prop_map(Answer::Heartbeat),
        vote.prop_map(Answer::Vote),
        send().prop_map(|send| Answer::WithdrawalAck { send }),
        operator.prop_map(Answer::Operator),
    ]
}
