//! A check that counts against a node only while a peer passes it (rule: comparative check), and the defects that block
//! planned moves (rule: weaker standby).

use std::ops::Range;
use std::time::Duration;

use vipward_core::CertificateState::{self, Expired, Untrusted, Unverified, Valid, Wrong};
use vipward_core::RunOutcome::{Failed, Inconclusive, Passed, Queued, Unavailable};
use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::notices::announced;
use crate::rejoin_fixture::OTHER;
use crate::takeover::verdict;

/// Two load balancers, each of which runs a comparative check once a second.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) net: Net,
    /// How many milliseconds after `lb-a` the check runs on `lb-b`.
    phase: u64,
}

impl Site {
    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(crate) fn with(change: fn(&mut Config)) -> Self {
        let mut net = Net::new([A, B, W].map(|node| {
            with(config(node), |config| {
                let (name, effect) = ("site".into(), CheckEffect::Comparative);
                config.checks =
                    vec![CheckConfig { name, rise: 2, fall: 3, effect, groups: Vec::new() }];
                config.timing = timing(millis(200), 3);
                change(config);
            })
        }));
        net.slow_checks.extend([A, B, W]);

        let mut site = Self { net, phase: 500 };
        site.steady(40, [Passed, Passed]);
        assert_eq!(site.net.masters(), [A]);
        site.net.clear_history();
        site
    }

    /// `outcome` gives the result on a node at a time in milliseconds.
    pub(crate) fn run(
        &mut self,
        seconds: u64,
        mut outcome: impl FnMut(&Net, NodeId, u64) -> RunOutcome,
    ) {
        for second in 0..seconds {
            for (node, from, until) in [(A, 0, self.phase), (B, self.phase, 1_000)] {
                let outcome = outcome(&self.net, node, second * 1_000 + from);
                self.net.input(
                    node,
                    Input::ComparativeResult { check: CheckId(0), outcome, took: millis(2) },
                );
                self.net.run(millis(until - from));
            }
        }
    }

    pub(crate) fn steady(&mut self, seconds: u64, outcomes: [RunOutcome; 2]) {
        self.run(seconds, |_, node, _| outcomes[node.index()]);
    }

    fn sheds_clients(&self, node: NodeId) -> bool {
        self.net.status(node).unwrap().bridge.diversion.is_some()
    }

    pub(crate) fn command(&mut self, input: Input) -> OperatorResult {
        self.net.input(A, input);
        self.net.run(millis(500));
        self.net.command_results.pop().unwrap()
    }
}

pub(crate) fn fails_if(condition: bool) -> RunOutcome {
    if condition { Failed } else { Passed }
}

#[test]
fn master_that_alone_fails_gives_up_the_group_and_its_clients_within_four_seconds() {
    for phase in [10, 190, 500, 990] {
        let mut site = Site { phase, ..Site::new() };
        site.steady(4, [Failed, Passed]);

        assert_eq!(site.net.moves, [B], "phase {phase}");
        assert_eq!([A, B].map(|node| site.sheds_clients(node)), [true, false]);
    }
}

#[test]
fn established_connections_leave_only_after_fifteen_seconds_of_uninterrupted_failure() {
    let eviction = |site: &Site| site.net.status(A).unwrap().bridge.eviction;
    let mut site = Site::new();
    for _ in 0..2 {
        site.steady(1, [Passed, Passed]);
        site.steady(15, [Failed, Passed]);
        assert_eq!((site.sheds_clients(A), eviction(&site)), (true, None));
    }

    site.steady(1, [Failed, Passed]);
    assert_eq!(eviction(&site), Some(EvictionScope::Site(Some(CheckId(0)))));

    site.steady(2, [Failed, Failed]);
    assert_eq!(eviction(&site), None);
}

#[test]
fn reloads_do_not_delay_the_move() {
    let mut site = Site::new();
    for release in [41, 42] {
        site.net.reload(A, Digest([release; 32]));
        site.net.reload(B, Digest([release; 32]));
        site.steady(2, [Failed, Passed]);
    }
    assert_eq!(site.net.moves, [B]);
}

#[test]
fn standby_that_first_passed_just_before_the_failure_takes_over_without_delay() {
    for earlier in [Inconclusive, Failed] {
        let mut site = Site::new();
        site.steady(6, [Passed, earlier]);
        site.steady(1, [Passed, Passed]);

        site.steady(4, [Failed, Passed]);
        assert_eq!(site.net.moves, [B], "{earlier:?}");
    }
}

#[test]
fn failures_within_two_seconds_and_recoveries_within_twenty_move_nothing() {
    let mut outages: Vec<[Range<u64>; 2]> = Vec::new();
    for start in [3_000, 3_100, 3_950] {
        for peer_start in [start - 2_000, start, start + 2_000] {
            for length in [1_000, 3_500, 10_000] {
                let end = peer_start + length;
                outages.extend([0, 3_000, 20_000].map(|lag| [start..end + lag, peer_start..end]));
            }
        }
    }

    for base in [Site::new(), Site::with(|config| config.checks[0].fall = 1)] {
        for (phase, outage) in [50, 900]
            .into_iter()
            .flat_map(|phase| outages.iter().map(move |outage| (phase, outage)))
        {
            let mut site = Site { phase, ..base.clone() };
            site.run(38, |net, node, time| {
                assert!(
                    net.status(A).unwrap().bridge.diversion.is_none(),
                    "{outage:?}, phase {phase}"
                );
                fails_if(outage[node.index()].contains(&time))
            });
            assert_eq!(site.net.moves, [], "{outage:?}, phase {phase}");
        }
    }
}

#[test]
fn master_that_does_not_recover_from_a_shared_failure_yields_after_thirty_seconds() {
    let mut site = Site::new();
    site.steady(5, [Failed, Failed]);
    site.steady(29, [Failed, Passed]);
    assert_eq!(site.net.moves, []);

    site.steady(3, [Failed, Passed]);
    assert_eq!(site.net.moves, [B]);
}

#[test]
fn every_node_reports_a_shared_failure_as_down_while_it_lasts() {
    let mut site = Site::new();
    site.steady(4, [Failed, Failed]);
    for node in [A, B, W] {
        let verdict = verdict(&site.net, node);
        assert_eq!(verdict.finding, Finding::Down(Outage::SiteFails { holder: A }));
        assert_eq!(verdict.clearance, Clearance::AwaitsChecks);
        assert_eq!(site.net.alarms(node), []);
    }

    site.steady(3, [Passed, Passed]);
    assert_eq!([A, B, W].map(|node| verdict(&site.net, node).finding.level()), [Level::Ok; 3]);
}

#[test]
fn failing_probe_does_not_hide_a_known_cause() {
    let mut shared_failure = Site::new();
    shared_failure.steady(4, [Failed, Failed]);

    for (mut site, cause) in
        [(shared_failure, "no standby passes"), (with_expired(&["www.crt"], &[]), "www.crt")]
    {
        for node in [B, W] {
            let with = AlarmName::VipUnreachable(GroupId(0));
            site.net.input(node, Input::Problems { with, problems: vec!["fails".into()] });
        }
        site.net.run(millis(500));

        for verdict in [A, B, W].map(|node| verdict(&site.net, node)) {
            assert_eq!(verdict.finding.level(), Level::Down);
            assert!(verdict.why.concat().contains(cause), "{verdict:?}");
        }
    }
}

#[test]
fn standby_that_cannot_probe_reports_the_outage_that_the_witness_has_found() {
    let mut net = Net::settled();
    for (node, with, expected) in [
        (W, AlarmName::VipUnreachable(WEB), Level::Ok),
        (B, AlarmName::ProbeUnanswered(WEB), Level::Down),
    ] {
        net.input(node, Input::Problems { with, problems: vec!["no response".into()] });
        net.run(H * 2);
        assert_eq!(verdict(&net, B).finding.level(), expected);
    }
}

#[test]
fn lasting_random_errors_of_a_shared_backend_move_nothing() {
    let (mut site, mut random) = (Site::new(), Random::new(1));
    site.run(1_800, |_, _, _| fails_if(random.below(100) < 30));
    assert_eq!(site.net.moves, []);
}

#[test]
fn overload_that_follows_the_vip_moves_it_once_an_hour_and_pages_meanwhile() {
    let overload = |net: &Net, node, _| fails_if(net.holder() == Some(node));
    let mut site = Site::with(|config| config.on_stop = OnStop::Hold);
    site.run(10, overload);

    site.net.stop(B);
    site.net.start(B);
    site.run(3_500, overload);
    assert_eq!((site.net.masters(), site.sheds_clients(B)), (vec![B], false));
    assert!(!site.net.moves.contains(&A));
    assert!(site.net.alarms(B).contains(&AlarmName::NotServing(GroupId(0))));
    assert_eq!(verdict(&site.net, W).finding, Finding::Down(Outage::ReturnsErrors { holder: B }));

    site.run(200, overload);
    assert_eq!(site.net.masters(), [A]);
}

#[test]
fn maintenance_page_moves_nothing_whichever_node_gets_it_first() {
    let cases = [
        (A, [Inconclusive, Passed]),
        (A, [Unavailable, Passed]),
        (B, [Failed, Inconclusive]),
        (B, [Passed, Unavailable]),
    ];
    for (changed, outcomes) in cases {
        let mut site = Site::new();
        site.net.reload(changed, OTHER);
        site.steady(40, outcomes);

        assert_eq!(site.net.moves, [], "{outcomes:?}");
    }
}

#[test]
fn queue_moves_nothing_and_does_not_delay_a_later_move() {
    let mut site = Site::new();
    site.steady(60, [Queued, Passed]);
    assert_eq!((site.net.masters(), site.sheds_clients(A)), (vec![A], false));

    site.steady(4, [Unavailable, Passed]);
    assert_eq!(site.net.moves, [B]);
}

#[test]
fn unavailable_master_yields_to_a_standby_with_the_same_configuration() {
    let mut site = Site::new();
    site.steady(4, [Unavailable, Passed]);
    assert_eq!(site.net.moves, [B]);
}

#[test]
fn status_names_a_change_that_the_move_has_reverted() {
    let mut site = Site::new();
    site.net.reload(A, OTHER);
    site.steady(10, [Failed, Passed]);

    assert_eq!((site.net.masters(), site.net.standing(A)), (vec![B], Standing::Ready));
    for node in [A, B, W] {
        let causes = verdict(&site.net, node).why.join("; ");
        assert!(causes.contains("reverted a change that only lb-a has"), "{causes}");
    }
    let reason = format!("{:?}", site.net.node_status(A).alarms);
    assert!(
        reason.contains("correct or undo") && !reason.contains("finish the rollout"),
        "{reason}"
    );
}

#[test]
fn former_master_on_probation_is_neither_quarantined_nor_repaired() {
    let mut site = Site::with(|config| {
        (config.repair, config.restart_grace) = (Repair::Pull, Duration::from_secs(3));
        config.probation = Duration::from_secs(600);
    });
    for (node, downtime) in [(B, 10), (A, 2)] {
        site.net.kill(node);
        site.steady(downtime, [Passed, Passed]);
        site.net.start(node);
        site.steady(5, [Passed, Passed]);
    }
    assert_eq!((site.net.masters(), site.net.standing(B)), (vec![B], Standing::Probation));

    site.net.reload(A, Digest([42; 32]));
    site.net.reload(B, OTHER);
    site.steady(40, [Passed, Failed]);
    assert_eq!((site.net.masters(), site.net.standing(B)), (vec![A], Standing::Probation));
}

#[test]
fn clients_keep_leaving_the_former_master_while_the_cloud_refuses_the_move() {
    let mut site = Site::new();
    site.net.denies = true;
    site.steady(60, [Failed, Passed]);
    assert_eq!((site.net.masters(), site.sheds_clients(A)), (vec![B], true));
}

#[test]
fn failback_waits_until_the_preferred_node_passes() {
    let mut site = Site::with(|config| {
        (config.groups[0].preempt, config.groups[0].preempt_delay) = (true, Duration::ZERO)
    });
    site.steady(20, [Failed, Passed]);
    site.steady(3_700, [Failed, Failed]);
    assert_eq!(site.net.moves, [B]);

    site.steady(5, [Passed, Passed]);
    assert_eq!(site.net.moves, [B, A]);
}

fn with_expired(on_master: &[&str], on_standby: &[&str]) -> Site {
    let mut site = Site::new();
    for (node, names) in [(A, on_master), (B, on_standby)] {
        site.net.input(
            node,
            Input::ExpiredCertificates(Some(names.iter().map(|name| (*name).into()).collect())),
        );
    }
    site.steady(1, [Passed, Passed]);
    site
}

#[test]
fn withdrawn_certificates_are_unknown_instead_of_valid() {
    let mut site = with_expired(&["shop"], &[]);
    assert_eq!(verdict(&site.net, W).finding.level(), Level::AtRisk);

    site.net.input(B, Input::ExpiredCertificates(None));
    site.steady(1, [Passed, Passed]);
    assert_eq!(verdict(&site.net, W).finding.level(), Level::Ok);
}

/// Both nodes also have more valid names than a heartbeat could list.
pub(crate) fn with_handshakes(
    on_master: Option<CertificateState>,
    on_standby: Option<CertificateState>,
) -> Site {
    let mut site = Site::new();
    for (node, state) in [(A, on_master), (B, on_standby)] {
        let others = (0..300).map(|number| (number.to_string().into(), Valid));
        let results = others.chain(state.map(|state| ("shop".into(), state)));
        site.net.input(node, Input::Handshakes(results.collect()));
    }
    site.steady(2, [Passed, Passed]);
    site
}

#[test]
fn a_handshake_counts_only_against_a_better_result_for_the_same_name() {
    for (on_master, on_standby, cause) in [
        (Some(Valid), Some(Wrong), Some("lb-b has a wrong certificate (shop)")),
        (Some(Wrong), Some(Valid), Some("lb-a has a wrong certificate (shop)")),
        (Some(Wrong), Some(Expired), Some("lb-b has an expired certificate (shop)")),
        (Some(Valid), Some(Untrusted), Some("lb-b has an untrusted certificate (shop)")),
        (Some(Unverified), Some(Wrong), Some("lb-b has a wrong certificate (shop)")),
        (Some(Untrusted), Some(Untrusted), None),
        (Some(Unverified), Some(Untrusted), None),
        (Some(Valid), Some(Unverified), None),
        (Some(Wrong), Some(Wrong), None),
        (Some(Valid), None, None),
        (None, Some(Wrong), None),
        (None, Some(Expired), None),
    ] {
        let site = with_handshakes(on_master, on_standby);
        for node in [A, B, W] {
            let verdict = verdict(&site.net, node);
            assert_eq!(verdict.why.first().map(|why| &**why), cause);
            assert_eq!(verdict.finding.level() == Level::AtRisk, cause.is_some());
        }
    }
}

pub(crate) fn defective_standbys() -> [Site; 4] {
    let (mut failing, mut unresponsive) = (Site::new(), Site::new());
    unresponsive.steady(10, [Passed, Queued]);
    failing.steady(10, [Passed, Failed]);
    [
        failing,
        unresponsive,
        with_expired(&["old.crt"], &["old.crt", "www.crt"]),
        with_handshakes(Some(Valid), Some(Wrong)),
    ]
}

#[test]
fn planned_move_to_a_defective_standby_must_be_forced() {
    for mut site in defective_standbys() {
        for node in [A, B, W] {
            let finding = verdict(&site.net, node).finding;
            assert!(
                matches!(finding, Finding::AtRisk { risk: Risk::WeakerStandby { next: B }, .. }),
                "{finding:?}"
            );
        }

        assert_eq!(site.command(switchover(Some(B), false)), Err(Refusal::Unhealthy(B)));
        assert_eq!(
            site.command(Input::Maintenance { id: OperatorId(1), node: A, on: true }),
            Err(Refusal::NoSuccessor)
        );

        site.net.input(A, switchover(Some(B), true));
        site.net.run(millis(500));
        assert_eq!(site.net.elected_at().map(|(node, _)| node), Some(B));
    }
}

#[test]
fn status_is_not_ok_while_only_the_master_has_an_expired_certificate() {
    let verdict = verdict(&with_expired(&["www.crt"], &[]).net, W);
    assert_eq!(verdict.finding.level(), Level::AtRisk);
    assert_eq!(verdict.why, ["lb-a has an expired certificate (www.crt)".into()]);
}

#[test]
fn certificate_that_has_expired_on_both_nodes_blocks_nothing() {
    let mut site = with_expired(&["old.crt"], &["old.crt"]);
    assert_eq!(site.command(switchover(Some(B), false)), Ok(Done::Leads(B)));
}

#[test]
fn death_shutdown_and_urgent_notice_hand_over_to_a_defective_standby() {
    let events: [fn(&mut Net); 3] = [
        |net| net.kill(A),
        |net| {
            net.input(A, Input::ShutsDown);
            net.input(A, Input::Stop);
        },
        |net| net.input(A, announced(net, NoticeKind::Ends, Duration::from_secs(120))),
    ];

    for (index, event) in events.into_iter().enumerate() {
        for mut site in defective_standbys() {
            event(&mut site.net);
            site.net.run(millis(3_000));
            assert_eq!(site.net.moves, [B], "event {index}");
        }
    }
}

#[test]
fn group_fails_back_only_when_errors_could_move_it_again() {
    let mut site = Site::with(|config| config.groups[0].preempt = true);
    site.steady(10, [Failed, Passed]);
    site.steady(3_500, [Passed, Passed]);
    assert_eq!(site.net.moves, [B]);

    site.steady(200, [Passed, Passed]);
    site.steady(10, [Failed, Passed]);
    assert_eq!(site.net.moves, [B, A, B]);
}
