//! Fuzzing: a node must not panic or loop forever on any values that a peer's message can carry.

use std::sync::Arc;
use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::storage::pair;

struct Rng(Random);

impl Rng {
    fn n(&mut self, most: u64) -> u64 {
        self.0.below(most)
    }
    fn b(&mut self) -> bool {
        self.n(2) == 0
    }
    fn big(&mut self) -> u64 {
        match self.n(5) {
            0 => u64::MAX,
            1 => u64::MAX - self.n(3),
            2 => self.0.draw(),
            3 => 0,
            _ => self.n(50),
        }
    }
    fn d(&mut self) -> Duration {
        Duration::from_micros(if self.b() { self.n(10_000_000) } else { self.big() })
    }
    fn node(&mut self) -> NodeId {
        NodeId([0, 1, 2, 3, 255][self.n(5) as usize])
    }
    fn group(&mut self) -> GroupId {
        GroupId([0, 0, 0, 1, 255][self.n(5) as usize])
    }
    fn digest(&mut self) -> Digest {
        Digest([self.n(4) as u8 + 5; 32])
    }
    fn version(&mut self) -> ReferenceVersion {
        ReferenceVersion { term: Term(self.big()), count: self.big() }
    }
    fn reference(&mut self) -> Option<Reference> {
        self.b().then(|| Reference { version: self.version(), digest: self.digest() })
    }
    fn standing(&mut self) -> Standing {
        [
            Standing::Joining,
            Standing::Quarantined,
            Standing::Maintenance,
            Standing::Probation,
            Standing::Ready,
        ][self.n(5) as usize]
    }
    fn cause(&mut self) -> Cause {
        [Cause::MasterSilent, Cause::Startup, Cause::Preempt, Cause::MasterCrashed, Cause::Resigned]
            [self.n(5) as usize]
    }
    fn hold(&mut self) -> Option<RestartReservation> {
        self.b().then(|| RestartReservation {
            node: self.node(),
            term: Term(self.big()),
            left: self.d(),
        })
    }
    fn elected(&mut self) -> Option<Elected> {
        self.b().then(|| Elected { term: Term(self.big()), node: self.node() })
    }
    fn withdrawal(&mut self) -> Withdrawal {
        let kind = if self.b() {
            WithdrawalKind::Release
        } else {
            WithdrawalKind::Resign { successor: self.b().then(|| self.node()), cause: self.cause() }
        };
        Withdrawal { group: self.group(), term: Term(self.big()), kind }
    }
    fn admissions(&mut self) -> Vec<Admission> {
        (0..self.n(3))
            .map(|_| Admission {
                version: self.version(),
                node: self.node(),
                digest: self.digest(),
                over: self.digest(),
            })
            .collect()
    }
    fn priority(&mut self) -> Option<Priority> {
        Priority::try_from(self.n(256) as u8).ok()
    }
}

fn input(rng: &mut Rng, rig: &Rig, sends: &[(SendNumber, Timestamp)], ids: &mut u64) -> Input {
    let from = rng.node();
    let boot = BootId(u128::from(rng.n(4)));
    let link = LinkId([0, 1, 31, 32, 255][rng.n(5) as usize]);
    *ids += 1;
    let id = RequestId(*ids);
    let (send, sent_at) = if sends.is_empty() || rng.n(4) == 0 {
        (SendNumber(rng.big()), Timestamp::from_nanos(rng.big()))
    } else {
        sends[rng.n(sends.len() as u64) as usize]
    };
    let to_boot = if rng.n(8) == 0 { BootId(9) } else { rig.me() };

    let request = |request| Input::Request { from, boot, link, id, request };
    let answer = |answer| Input::Answer { from, boot, to_boot, link, answer };

    match rng.n(12) {
        0..=2 => {
            let groups = (0..rng.n(4))
                .map(|_| GroupBeat {
                    group: rng.group(),
                    priority: rng.priority(),
                    healthy: rng.b(),
                    failing: None,
                    stalled: rng.b(),
                    departing: rng.b(),
                    lacks_answer: rng.b(),
                    holds: rng.b(),
                    unserved: rng.b(),
                    seen: Term(rng.big()),
                    mastered: rng
                        .b()
                        .then(|| MasterLease { term: Term(rng.big()), lease: rng.d() }),
                    elected: rng.elected(),
                    elected_term: Term(rng.big()),
                    vips: rng.b().then(|| VipReport {
                        able: rng.big() as u16,
                        total: rng.big() as u16,
                        claimed: VipSet(rng.big() as u32),
                        configured: rng.b(),
                        routed: rng.b(),
                        has_lost_link: false,
                        last_owner: None,
                        disputes: rng.b(),
                        route_target: None,
                        lvs: rng.b().then(|| LvsReport {
                            working: rng.big() as u16,
                            failing: rng.big() as u16,
                            is_down: rng.b(),
                        }),
                    }),
                    stopping: rng.b(),
                    has_arbiter_vote: rng.b(),
                    passes_checks: false,
                    probe: None,
                    failing_weight: if rng.b() { u32::MAX } else { 0 },
                    loan: LoanReport {
                        wanted: if rng.b() { DivertedPorts::All } else { DivertedPorts::None },
                        grant: rng.hold().map(|hold| LoanGrant {
                            holder: hold.node,
                            ports: DivertedPorts::Challenge,
                            is_in_effect: rng.b(),
                        }),
                    },
                    comparison: ComparisonReport {
                        failure: rng.b().then(|| "site".into()),
                        diverted_pool: rng.b().then(|| "app".into()),
                        has_yielded: rng.b(),
                        last_move: rng.reference().map(|reference| ComparativeMove {
                            term: reference.version.term,
                            pause_left: rng.d(),
                        }),
                        checks: Vec::new(),
                        lost_facts: Vec::from_iter(
                            rng.b().then(|| vipward_core::Fact::Pool("app".into())),
                        ),
                    },
                    hold: rng.hold(),
                })
                .collect();
            let withdrawals = (0..rng.n(3)).map(|_| rng.withdrawal()).collect();
            request(Request::Heartbeat(Arc::new(Heartbeat {
                send: SendNumber(rng.big()),
                sent_at: Timestamp::from_nanos(rng.big()),
                up_for: rng.d(),
                standing: rng.standing(),
                digest: rng.digest(),
                contents: rng.digest(),
                loaded: rng.digest(),
                loadable: rng.digest(),
                in_sync: rng.b(),
                revision: rng.reference().map(|reference| Revision(reference.version.count)),
                changed: rng.reference().map(|_| ChangedSide::Node),
                lease: rng.reference().map(|_| rng.d()),
                certificate_files: None,
                peers_by_link: Vec::new(),
                lacks_arbiter: false,
                lease_limit: rng.reference().map(|_| rng.d()),
                facts: vec![vipward_core::FactReport {
                    fact: vipward_core::Fact::Pool("app".into()),
                    pass_age: Some(rng.d()),
                }],
                handshakes: [("site".into(), vipward_core::CertificateState::Wrong)].into(),
                expired_certificates: rng.b().then(|| ["site.crt".into()].into()),
                host_facts: vipward_core::HostFacts::default(),
                has_unreadable_entries: false,
                discovered_inputs: None,
                shared: rng.digest(),
                reference: rng.reference(),
                admissions: rng.admissions(),
                preflight_ok: rng.b(),
                preflight_reason: None,
                hears: vec![rng.node()],
                ceiling: Term(rng.big()),
                groups,
                withdrawals,
                director: rng.b().then(|| DirectorBeat {
                    connections: rng.b().then(|| u32::try_from(rng.n(1 << 20)).unwrap_or(u32::MAX)),
                    complete: rng.b(),
                }),
                alarms: Vec::new(),
                leaves_in: rng.b().then(|| rng.d()),
                is_terminating: rng.b(),
                declining: rng.b().then(|| rng.b()),
                assignments: Vec::new(),
            })))
        }
        3 | 4 => request(Request::Vote(VoteRequest {
            send: SendNumber(rng.big()),
            group: rng.group(),
            term: Term(rng.big()),
            lease: rng.d(),
            rank: Rank {
                reference: rng.b(),
                standing: rng.standing(),
                preflight_ok: rng.b(),
                holds: rng.b(),
                priority: rng.priority().unwrap_or(Priority::LEAST),
                name: std::cmp::Reverse(NameRank(rng.n(256) as u8)),
            },
            digest: rng.digest(),
            reference: rng.reference(),
            exception: rng.b().then_some(Exception::ColdStart),
            cause: rng.cause(),
            evidence: rng.b().then(|| CrashEvidence { node: rng.node(), boot }),
        })),
        5 => {
            let list = (0..rng.n(3)).map(|_| rng.withdrawal()).collect();
            request(Request::Withdrawal(Withdrawals { send: SendNumber(rng.big()), list }))
        }
        6 | 7 => {
            let groups = (0..rng.n(3))
                .map(|_| GroupBeatAnswer {
                    group: rng.group(),
                    renewal: if rng.b() {
                        Renewal::None
                    } else {
                        Renewal::Renewed { had_run_out: rng.b() }
                    },
                    promised: rng.b().then(|| Promised {
                        node: rng.node(),
                        term: Term(rng.big()),
                        left: rng.d(),
                    }),
                    elected: rng.elected(),
                    hold: rng.hold(),
                })
                .collect();
            answer(Answer::Heartbeat(HeartbeatAnswer {
                send,
                sent_at,
                muted: rng.d(),
                ceiling: Term(rng.big()),
                reference: rng.reference(),
                admissions: rng.admissions(),
                away: rng.b().then(|| rng.d()),
                membership: Membership::settled(rig.config.voters()),
                agreed: rng.b(),
                invites: rng.b(),
                arbiter: None,
                contested: rng.b(),
                assignments: Vec::new(),
                elsewhere: Voters::default(),
                groups,
            }))
        }
        8 => {
            let vote = if rng.b() {
                Vote::Granted
            } else {
                Vote::Denied(Denial {
                    reason: DenialReason::Muted,
                    seen: Term(rng.big()),
                    left: rng.d(),
                })
            };
            answer(Answer::Vote(VoteAnswer {
                send,
                group: rng.group(),
                term: Term(rng.big()),
                vote,
            }))
        }
        9 => Input::ConnectRefused { peer: from, link, tried_at: Timestamp::from_nanos(rng.big()) },
        10 => Input::Connections { peer: from, open: rng.n(3) as u16 },
        _ if rng.n(2) == 0 => Input::SilentConnectionClosed { peer: from, boot },
        _ => Input::BootAnswered { peer: from, boot, link },
    }
}

#[test]
fn arbitrary_messages_cause_no_panic() {
    for seed in 0..400 {
        let mut rng = Rng(Random::new(seed));
        let file = if seed % 3 == 0 { pair(A) } else { config(NodeId((seed % 3) as u8)) };
        let mut rig = Rig::new(file);
        let (mut sends, mut ids) = (Vec::new(), 1_000_000);
        for step in 0..400 {
            let next = input(&mut rng, &rig, &sends, &mut ids);
            let said = format!("{next:?}");
            let out = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                let mut out = rig.input(next);
                out.extend(rig.pass(Duration::from_millis(40)));
                out
            }));
            let Ok(out) = out else { panic!("seed {seed}, step {step}: {said}") };
            for output in out {
                if let Output::Send { request, .. } = output {
                    match request {
                        Request::Heartbeat(beat) => sends.push((beat.send, beat.sent_at)),
                        Request::Vote(vote) => sends.push((vote.send, rig.now)),
                        Request::Withdrawal(_) | Request::Operator(_) => {}
                    }
                }
            }
            let most = sends.len().saturating_sub(20);
            sends.drain(..most);
        }
    }
}
