//! What the nodes conclude from responses that pass, from their probes, and from a cloud that drops a VIP's packets.

use vipward_core::*;

use crate::comparison::Site;
use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::rejoin_fixture::OTHER;
use crate::takeover::verdict;

pub(crate) fn status(code: u16) -> RunOutcome {
    RunOutcome::Accepted(AcceptedStatus { code, is_listed: false })
}

fn probe(net: &mut Net, node: NodeId, outcome: Option<ProbeOutcome>) {
    net.input(node, Input::ProbeResult { group: WEB, outcome });
    net.run(H * 2);
}

fn passed(code: u16) -> Option<ProbeOutcome> {
    Some(ProbeOutcome::Passed(AcceptedStatus { code, is_listed: false }))
}

/// The warnings, which must be the same on every node.
fn warnings(net: &Net) -> String {
    let [on_master, on_standby, on_witness] = [A, B, W].map(|node| net.node_status(node).warnings);
    assert_eq!((&on_master, &on_standby), (&on_witness, &on_witness));
    let lines = on_master.iter().map(|it| format!("{}: {}", it.name.as_str(), it.message));
    lines.collect::<Vec<_>>().join("\n")
}

fn serving_site(change: fn(&mut Config)) -> Site {
    let mut site = Site::with(change);
    site.steady(40, [status(200); 2]);
    site
}

#[test]
fn a_master_that_alone_answers_4xx_loses_the_group_and_gets_no_failback() {
    for code in [400, 403, 404] {
        let mut site = serving_site(|config| config.groups[0].preempt = true);
        site.steady(6, [status(code), status(302)]);
        assert_eq!(site.net.moves, [B]);

        site.steady(3_700, [status(code), status(200)]);
        assert_eq!(site.net.moves, [B]);
        site.steady(200, [status(200); 2]);
        assert_eq!(site.net.moves, [B, A]);
    }
}

#[test]
fn a_standby_with_a_worse_status_is_at_risk_whatever_its_files() {
    for outcome in [status(403), RunOutcome::Unavailable, RunOutcome::Maintenance] {
        for has_drifted in [false, true] {
            let mut site = serving_site(|_| {});
            if has_drifted {
                site.net.reload(B, OTHER);
            }
            site.steady(5, [status(200), outcome]);

            let verdict = verdict(&site.net, W);
            assert_eq!(verdict.finding.level(), Level::AtRisk, "{outcome:?}");
            assert_eq!(verdict.able[0].defect.as_deref(), Some("is not passing check site"));
        }
    }
}

#[test]
fn a_masters_status_that_may_be_deliberate_pages_instead_of_moving() {
    for (outcome, has_drifted) in [
        (status(403), true),
        (RunOutcome::Unavailable, true),
        (RunOutcome::Maintenance, true),
        (RunOutcome::Maintenance, false),
    ] {
        let mut site = serving_site(|_| {});
        if has_drifted {
            site.net.reload(A, OTHER);
        }
        site.steady(60, [outcome, status(200)]);

        assert_eq!((site.net.moves.len(), verdict(&site.net, W).finding.level()), (0, Level::Down));
        assert!(site.net.alarms(A).contains(&AlarmName::NotServing(WEB)), "{outcome:?}");
    }
}

#[test]
fn a_page_that_all_nodes_have_is_removed_from_the_standby_first_without_an_alarm() {
    for page in [status(401), RunOutcome::Maintenance] {
        let mut site = serving_site(|_| {});
        site.steady(30, [page; 2]);
        site.net.reload(B, OTHER);
        site.steady(60, [page, status(200)]);

        assert_eq!((site.net.moves.len(), verdict(&site.net, W).finding.level()), (0, Level::Ok));
        assert!(!site.net.alarms(A).contains(&AlarmName::NotServing(WEB)), "{page:?}");
    }
}

#[test]
fn a_4xx_is_no_failure_if_it_is_listed_or_no_peer_gets_a_success() {
    let listed = RunOutcome::Accepted(AcceptedStatus { code: 404, is_listed: true });
    for outcomes in
        [[listed, status(200)], [status(404), RunOutcome::Passed], [status(404), status(401)]]
    {
        let mut site = serving_site(|_| {});
        site.steady(60, outcomes);
        assert_eq!((site.net.moves.len(), verdict(&site.net, W).finding.level()), (0, Level::Ok));
    }
}

#[test]
fn a_404_that_both_nodes_get_at_times_moves_nothing() {
    let mut site = serving_site(|_| {});
    site.steady(2, [status(404); 2]);

    // The standby has just recovered whenever the master's series of errors begins.
    site.run(300, |_, node, millis| {
        let is_masters_turn = millis / 10_000 % 2 == 0;
        status(if is_masters_turn == (node == A) { 404 } else { 200 })
    });
    assert_eq!(site.net.moves, []);
}

#[test]
fn a_request_that_every_node_is_denied_gets_one_warning_until_its_status_is_listed() {
    let mut site = serving_site(|_| {});
    probe(&mut site.net, W, passed(403));
    site.steady(5, [status(403); 2]);

    let warning = warnings(&site.net);
    assert!(
        warning.starts_with("backend-untested: check site and the probe of web may not reach")
            && !warning.contains('\n'),
        "{warning}"
    );
    assert_eq!(verdict(&site.net, A).finding.level(), Level::Ok);

    let status = AcceptedStatus { code: 403, is_listed: true };
    probe(&mut site.net, W, Some(ProbeOutcome::Passed(status)));
    site.steady(2, [RunOutcome::Accepted(status); 2]);
    assert_eq!(warnings(&site.net), "");
}

#[test]
fn the_master_shows_a_reachable_peers_result_and_prefers_a_failure() {
    let mut net = Net::settled();
    let shown = |net: &Net, node| {
        net.status(node).unwrap().probe.map(|(node, report)| (node, report.status().is_some()))
    };
    assert_eq!(shown(&net, A), None);

    probe(&mut net, B, passed(200));
    net.run(H * 5);
    assert_eq!(shown(&net, A), Some((B, true)));
    assert!(net.status(A).unwrap().probe.unwrap().1.age >= H * 6);

    probe(&mut net, W, Some(ProbeOutcome::Failed("status 502".into())));
    assert_eq!((shown(&net, A), shown(&net, B)), (Some((W, false)), Some((B, true))));

    probe(&mut net, B, None);
    net.kill(W);
    net.run(H * 5);
    assert_eq!(shown(&net, A), None);
}

#[test]
fn clients_are_called_unaffected_only_if_nothing_suggests_otherwise() {
    let caution = |net: &Net| verdict(net, A).safe.unwrap().to_string();
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 5);
    assert!(caution(&net).starts_with("clients are not affected"));

    net.input(A, Input::Preflight { problems: vec!["a problem".into()] });
    assert!(caution(&net).starts_with("it is unknown whether"), "{}", caution(&net));
    probe(&mut net, W, passed(200));
    assert!(caution(&net).starts_with("clients are not affected"));
    probe(&mut net, W, Some(ProbeOutcome::Failed("no response".into())));
    assert!(caution(&net).starts_with("clients may be affected"));
}

fn silence(net: &mut Net, node: NodeId) {
    net.input(node, Input::ProbeSilence { group: WEB, is_silent: true });
    net.run(H * 3);
}

#[test]
fn silence_after_a_move_is_a_risk_until_a_probe_passes() {
    let levels = |net: &Net| [A, B, W].map(|node| verdict(net, node).finding.level());
    let mut net = Net::settled();
    silence(&mut net, B);
    silence(&mut net, W);
    assert_eq!(levels(&net), [Level::Ok; 3]);

    net.input(A, crate::handover::switchover(Some(B), false));
    net.input(B, Input::ProbeSilence { group: WEB, is_silent: false });
    net.run(H * 60);
    assert_eq!((net.masters(), levels(&net)), (vec![B], [Level::Ok; 3]));

    silence(&mut net, A);
    net.run(millis(180_000));
    assert_eq!(levels(&net), [Level::AtRisk; 3]);
    assert!(verdict(&net, B).sentence.contains("the probe from lb-a gets no answer"));
    // The probe raises its own ticket.
    assert_eq!([A, B, W].map(|node| net.alarms(node)), [[], [], []]);

    probe(&mut net, W, passed(200));
    assert_eq!(levels(&net), [Level::Ok; 3]);
}

#[test]
fn silence_after_a_move_is_still_a_risk_after_the_former_master_has_restarted() {
    let mut net = Net::settled();
    net.input(A, crate::handover::switchover(Some(B), false));
    net.run(H * 60);
    net.kill(A);
    net.start(A);
    net.run(millis(180_000));

    silence(&mut net, A);
    let finding = verdict(&net, B).finding;
    assert!(
        matches!(finding, Finding::AtRisk { risk: Risk::Unanswered { prober: A }, .. }),
        "{finding:?}"
    );
}

#[test]
fn a_witness_reports_that_a_master_with_passing_checks_serves() {
    let mut net = Net::new([A, B, W].map(|node| {
        let check = CheckConfig {
            name: "nginx".into(),
            rise: 1,
            fall: 1,
            effect: CheckEffect::Fatal,
            groups: Vec::new(),
        };
        with(config(node), |config| config.checks = Vec::from_iter((node != W).then_some(check)))
    }));
    net.run(H * 40);
    assert!(verdict(&net, W).sentence.starts_with("lb-a serves"), "{:?}", verdict(&net, W));
}

fn drop_packets(net: &mut Net, node: NodeId) {
    let path = VipPath { links: Vec::new(), obstacle: Some("the cloud drops the packets".into()) };
    net.input(node, Input::VipPaths([((WEB, AddressId(0)), path)].into()));
}

#[test]
fn a_master_whose_packets_the_cloud_drops_hands_over() {
    let mut net = Net::settled();
    drop_packets(&mut net, A);
    net.run(H * 5);

    assert_eq!(net.holder(), Some(B));
    assert!(verdict(&net, B).why.concat().contains("vip-interface (the cloud drops the packets)"));
}

#[test]
fn the_group_is_down_but_stays_if_the_cloud_drops_every_nodes_packets() {
    let mut net = Net::settled();
    drop_packets(&mut net, B);
    net.run(H * 2);
    drop_packets(&mut net, A);
    net.run(H * 30);

    assert_eq!(net.holder(), Some(A));
    for node in [A, B, W] {
        assert_eq!(verdict(&net, node).finding.level(), Level::Down);
    }
}

fn set_names(
    net: &mut Net,
    node: NodeId,
    names: impl IntoIterator<Item = (String, CertificateState)>,
) {
    net.input(
        node,
        Input::Handshakes(names.into_iter().map(|(name, state)| (name.into(), state)).collect()),
    );
}

#[test]
fn a_wrong_certificate_is_found_among_any_number_of_equal_ones() {
    use CertificateState::{Valid, Wrong};
    let equal = || (0..1_000).map(|number| (format!("for a{number}.example"), Wrong));
    let with_shop = |state| equal().chain([("for shop.example".to_owned(), state)]);

    // After a change, the new result comes first. After a start, it must wait for its turn.
    for (was_valid, heartbeats) in [(true, 3), (false, 90)] {
        let mut net = Net::settled();
        set_names(&mut net, A, with_shop(Valid));
        if was_valid {
            set_names(&mut net, B, with_shop(Valid));
        }
        set_names(&mut net, B, with_shop(Wrong));
        net.run(H * heartbeats);

        for _ in 0..100 {
            for node in [A, B, W] {
                assert!(verdict(&net, node).why.concat().contains("shop.example"), "{was_valid}");
            }
            net.run(H);
        }
    }
}

#[test]
fn nodes_that_each_lack_a_name_of_the_other_get_only_a_warning_unless_one_has_expired() {
    use CertificateState::{Expired, Valid, Wrong};
    let names = |states: [_; 3]| {
        ["for edge1", "for edge2", "for shop"].map(str::to_owned).into_iter().zip(states)
    };
    let mut net = Net::settled();
    set_names(&mut net, A, names([Valid, Wrong, Valid]));
    set_names(&mut net, B, names([Wrong, Valid, Valid]));
    net.run(H * 3);

    assert_eq!(verdict(&net, W).finding.level(), Level::Ok);
    assert!(warnings(&net).starts_with(
        "certificates-differ: only lb-a has a certificate for edge1, and only lb-b has a certificate for edge2"
    ));

    set_names(&mut net, B, names([Wrong, Valid, Expired]));
    net.run(H * 3);
    net.input(A, switchover(Some(B), false));
    assert_eq!(net.command_results, [Err(Refusal::Unhealthy(B))]);
}

fn files(count: u32) -> Input {
    Input::CertificateFiles(
        (0..count).map(|number| format!("/certs/{number}.pem").into()).collect(),
    )
}

#[test]
fn a_certificate_file_may_be_added_or_retired_on_the_standby_first() {
    for (count, level_after_an_hour) in [(4, Level::Ok), (2, Level::AtRisk)] {
        let mut net = Net::settled();
        net.input(A, files(3));
        net.input(B, files(3));
        net.input(B, files(count));
        net.run(H * 3);
        assert_eq!(verdict(&net, W).finding.level(), Level::Ok);

        net.run(std::time::Duration::from_secs(3600));
        assert_eq!(verdict(&net, W).finding.level(), level_after_an_hour);
    }
}

#[test]
fn a_certificate_file_that_the_standby_lacks_is_a_defect() {
    for count in [1, 30, 1_000] {
        let mut net = Net::settled();
        net.input(A, files(count + 1));
        net.run(H * 3);
        assert_eq!(warnings(&net), "", "the standby's files are unknown");

        net.input(B, files(count));
        net.run(H * 3);
        let verdict = verdict(&net, W);
        assert_eq!(verdict.finding.level(), Level::AtRisk);
        assert!(verdict.why.concat().contains(&format!("/certs/{count}.pem")), "{verdict:?}");
        assert_eq!(warnings(&net), "", "the health status names the file");

        net.input(B, files(count + 2));
        net.run(H * 3);
        let named = format!("certificates-differ: lb-b has /certs/{}.pem, which a", count + 1);
        assert!(warnings(&net).starts_with(&named), "{}", warnings(&net));

        net.input(B, files(count + 1));
        net.run(H * 3);
        assert_eq!(warnings(&net), "");
    }
}

#[test]
fn all_nodes_test_quickly_for_thirty_seconds_after_a_failure_or_a_move_but_not_after_a_reload() {
    let paces = |site: &Site| [A, B, W].map(|node| site.net.pace(node));
    let events: [fn(&mut Site); 3] = [
        |site| site.steady(1, [status(200), RunOutcome::Failed]),
        |site| {
            probe(&mut site.net, W, Some(ProbeOutcome::Failed("status 502".into())));
            probe(&mut site.net, W, passed(200));
        },
        |site| assert_eq!(site.command(switchover(Some(B), false)), Ok(Done::Leads(B))),
    ];

    let mut idle = serving_site(|_| {});
    [A, B].into_iter().for_each(|node| idle.net.reload(node, OTHER));
    idle.steady(1, [status(200); 2]);
    assert_eq!(paces(&idle), [Pace::Master, Pace::Idle, Pace::Idle]);

    for event in events {
        let mut site = idle.clone();
        event(&mut site);
        site.steady(28, [status(200); 2]);
        assert!(paces(&site)[..2] == [Pace::Quick; 2], "{:?}", paces(&site));

        site.steady(4, [status(200); 2]);
        assert!(!paces(&site).contains(&Pace::Quick));
    }
}
