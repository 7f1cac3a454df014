//! Diverting because of a lost pool (rule: lost pool), its exception (rule: passive standby), the resets that may follow
//! (rule: eviction), and tolerating a restart (rule: closed listener).

use std::sync::Arc;

use vipward_core::RunOutcome::{Failed, Passed};
use vipward_core::*;

use crate::comparison::{Site, fails_if};
use crate::fixture::*;
use crate::network::Net;
use crate::rejoin_fixture::OTHER;
use crate::takeover::verdict;

fn pool() -> Fact {
    Fact::Pool("app".into())
}

fn bridging(covers_all_clients: bool) -> Input {
    let (ports, diverted) = ([80].into(), DivertedPorts::None);
    Input::Bridging(WEB, Bridging { to: Some(B), ports, covers_all_clients, diverted })
}

/// One test of the pool, and the time that its result needs to reach the peer.
pub(crate) fn test(site: &mut Site, node: NodeId, passed: bool) {
    site.net.run(millis(2));
    site.net.input(node, Input::FactResult { fact: pool(), passed: Some(passed), took: millis(1) });
    site.net.run(millis(20));
}

/// The site's GET is routed to the pool.
pub(crate) fn bridged_site(may_be_helper: bool) -> Site {
    site_with(&FactScope {
        groups: vec![WEB],
        is_local: may_be_helper,
        may_be_helper,
        is_main: true,
    })
}

/// The site's GET does not use the pool.
fn site_with_side_pool() -> Site {
    site_with(&FactScope { groups: vec![WEB], ..FactScope::default() })
}

fn site_with_hook(is_local: bool) -> Site {
    let site = Site::with(|config| {
        config.groups[0].seamless = true;
        config.hooks.on_master = true;
    });
    with_pool(
        site,
        &FactScope { groups: vec![WEB], is_local, may_be_helper: is_local, is_main: true },
    )
}

fn site_with(scope: &FactScope) -> Site {
    with_pool(Site::with(|config| config.groups[0].seamless = true), scope)
}

fn with_pool(mut site: Site, scope: &FactScope) -> Site {
    for node in [A, B] {
        let plan = [(pool(), scope.clone())];
        site.net.input(node, Input::Facts(Arc::new(plan.into())));
        test(&mut site, node, true);
    }
    site.net.input(A, bridging(true));
    site
}

pub(crate) fn reason(net: &Net) -> Option<DiversionReason> {
    net.status(A).unwrap().bridge.diversion.map(|diversion| diversion.reason)
}

fn is_diverted(site: &Site) -> bool {
    reason(&site.net) == Some(DiversionReason::LostPool("app".into()))
}

fn lose_pool(site: &mut Site) {
    [(A, false), (B, true), (A, false)]
        .into_iter()
        .for_each(|(node, passed)| test(site, node, passed));
}

/// Runs both nodes' tests every second. Each pair has the results of the pool and of the GET.
fn run(site: &mut Site, seconds: u64, results: [(bool, bool); 2]) {
    for _ in 0..seconds {
        [A, B].into_iter().for_each(|node| test(site, node, results[node.index()].0));
        site.steady(1, results.map(|(_, answers)| fails_if(!answers)));
    }
}

#[test]
fn only_failures_before_and_after_the_standbys_pass_divert() {
    for (results, diverts) in [
        (&[(A, false), (B, true), (A, false)][..], true),
        (&[(A, false), (B, true)], false),
        (&[(B, true), (A, false), (A, false)], false),
        (&[(A, false), (B, false), (A, false)], false),
        (&[(A, false), (B, true), (A, true), (A, false)], false),
    ] {
        let mut site = bridged_site(false);
        results.iter().for_each(|(node, passed)| test(&mut site, *node, *passed));
        assert_eq!(is_diverted(&site), diverts, "{results:?}");
    }
}

#[test]
fn a_pass_is_no_answer_to_a_later_failure_although_the_standby_has_missed_the_recovery() {
    let mut site = bridged_site(false);
    [(A, false), (B, true)].into_iter().for_each(|(node, passed)| test(&mut site, node, passed));

    site.net.cut_one_way(A, B);
    [true, false, false].into_iter().for_each(|passed| test(&mut site, A, passed));
    assert!(!is_diverted(&site));
}

#[test]
fn a_lost_pool_diverts_only_to_a_standby_that_is_known_to_help() {
    let preparations: [fn(&mut Site); 3] = [
        |site| site.net.reload(B, OTHER),
        |site| site.steady(1, [Passed, Failed]),
        |site| site.net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true }),
    ];
    for prepare in preparations {
        let mut site = bridged_site(false);
        prepare(&mut site);
        site.net.run(millis(500));
        lose_pool(&mut site);
        assert_eq!(reason(&site.net), None);
    }
}

#[test]
fn a_local_pool_diverts_only_if_the_site_fails_too() {
    let mut site = bridged_site(true);
    lose_pool(&mut site);
    assert!(!is_diverted(&site));

    site.steady(1, [Failed, Passed]);
    assert!(is_diverted(&site));
}

#[test]
fn a_local_pool_moves_the_group_only_if_the_site_fails_too() {
    // If the pool drops packets, a request to HAProxy times out. That timeout alone does not move the group.
    for (outcome, moves) in [(Passed, vec![]), (RunOutcome::Queued, vec![B])] {
        let mut site = bridged_site(true);
        for _ in 0..40 {
            [(A, false), (B, true)]
                .into_iter()
                .for_each(|(node, passed)| test(&mut site, node, passed));
            site.steady(1, [outcome, Passed]);
        }
        assert_eq!(site.net.moves, moves, "{outcome:?}");
    }
}

#[test]
fn a_diversion_outlasts_the_pool_until_the_site_answers_and_neither_moves_nor_pages() {
    let mut site = bridged_site(false);
    lose_pool(&mut site);
    run(&mut site, 15, [(false, false), (true, true)]);
    run(&mut site, 10, [(true, false), (true, true)]);

    assert!(is_diverted(&site));
    for node in [A, B, W] {
        let verdict = verdict(&site.net, node);
        assert_eq!(verdict.finding.level(), Level::AtRisk);
        assert!(verdict.why.concat().contains("pool app"), "{verdict:?}");
        assert_eq!(site.net.alarms(node), []);
    }

    run(&mut site, 3, [(true, true), (true, true)]);
    assert_eq!((reason(&site.net), site.net.moves.len()), (None, 0));
}

#[test]
fn a_request_from_before_the_recovery_ends_no_diversion() {
    let mut site = bridged_site(false);
    lose_pool(&mut site);
    site.net.run(millis(3_000));
    test(&mut site, A, true);

    let (check, took) = (CheckId(0), millis(2_500));
    site.net.input(A, Input::ComparativeResult { check, outcome: Passed, took });
    assert!(is_diverted(&site));

    run(&mut site, 2, [(true, true), (true, true)]);
    assert!(!is_diverted(&site));
}

#[test]
fn a_pool_that_the_get_does_not_use_must_pass_for_ten_seconds_in_a_row() {
    let mut site = site_with_side_pool();
    lose_pool(&mut site);
    for seconds in [5, 9] {
        run(&mut site, 1, [(false, true), (true, true)]);
        run(&mut site, seconds, [(true, true), (true, true)]);
        assert!(is_diverted(&site));
    }

    run(&mut site, 2, [(true, true), (true, true)]);
    assert_eq!((reason(&site.net), site.net.moves.len()), (None, 0));
}

#[test]
fn the_standby_keeps_testing_a_recovered_pool_only_if_that_is_local() {
    for (is_local, expected) in [(true, vec![(pool(), Urgency::Soon)]), (false, vec![])] {
        let mut site =
            site_with(&FactScope { groups: vec![WEB], is_local, ..FactScope::default() });
        lose_pool(&mut site);
        run(&mut site, 3, [(true, true), (true, true)]);
        assert!(is_diverted(&site));
        assert_eq!(site.net.disputed_facts(B), expected);

        run(&mut site, 9, [(true, true), (true, true)]);
        assert_eq!((reason(&site.net), site.net.disputed_facts(B)), (None, vec![]));
    }
}

#[test]
fn two_tests_on_the_standby_suffice_to_divert_and_to_move() {
    let mut site = site_with_side_pool();
    site.net.input(A, bridging(false));

    let mut requests = Vec::new();
    for _ in 0..8 {
        test(&mut site, A, false);
        let request = site.net.disputed_facts(B);
        assert!(matches!(request[..], [(_, Urgency::Once(_))]), "{request:?}");
        if !requests.contains(&request) {
            requests.push(request);
            test(&mut site, B, true);
        }
        site.steady(1, [Passed, Passed]);
    }
    assert_eq!((requests.len(), site.net.moves), (2, vec![B]));
}

#[test]
fn a_failed_test_is_repeated_only_while_a_peer_passes_and_for_a_minute() {
    let mut site = site_with_side_pool();
    run(&mut site, 3, [(false, true), (false, true)]);
    assert_eq!([A, B].map(|node| site.net.disputed_facts(node)), [[], []]);

    run(&mut site, 55, [(false, true), (true, true)]);
    assert_eq!(site.net.disputed_facts(A), [(pool(), Urgency::Now)]);
    run(&mut site, 6, [(false, true), (true, true)]);
    assert_eq!(site.net.disputed_facts(A), []);
}

fn eviction(site: &Site) -> Option<EvictionScope> {
    site.net.status(A).unwrap().bridge.eviction
}

#[test]
fn a_diversion_resets_nothing_until_the_check_has_failed_for_fifteen_seconds() {
    let mut site = bridged_site(false);
    lose_pool(&mut site);
    run(&mut site, 14, [(false, false), (true, true)]);
    assert_eq!((is_diverted(&site), eviction(&site)), (true, None));

    run(&mut site, 2, [(false, false), (true, true)]);
    assert_eq!(eviction(&site), Some(EvictionScope::Site(Some(CheckId(0)))));
}

#[test]
fn nothing_is_reset_while_the_load_balancer_only_avoids_a_recovered_pool() {
    let mut site = bridged_site(false);
    lose_pool(&mut site);
    run(&mut site, 11, [(false, false), (true, true)]);
    run(&mut site, 10, [(true, false), (true, true)]);
    assert_eq!((is_diverted(&site), eviction(&site)), (true, None));

    run(&mut site, 10, [(true, false), (true, true)]);
    assert!(eviction(&site).is_some());
}

#[test]
fn a_side_pool_resets_connections_only_after_the_move_and_fifteen_seconds_and_while_it_fails() {
    for (is_covered, seconds, moves) in [(true, 28, vec![]), (false, 13, vec![B])] {
        let mut site = site_with_side_pool();
        site.net.input(A, bridging(is_covered));
        lose_pool(&mut site);
        run(&mut site, seconds, [(false, true), (true, true)]);
        assert_eq!((eviction(&site), &site.net.moves), (None, &moves));

        run(&mut site, 4, [(false, true), (true, true)]);
        assert_eq!(eviction(&site), Some(EvictionScope::Site(None)));
        assert_eq!(site.net.moves, [B]);

        run(&mut site, 1, [(true, true), (true, true)]);
        assert_eq!(eviction(&site), None);
    }
}

/// The master's application is down for 6 s, and then works for `uptime` seconds.
fn crash(site: &mut Site, uptime: u64) {
    run(site, 6, [(false, false), (true, true)]);
    run(site, uptime, [(true, true), (true, true)]);
}

#[test]
fn the_third_loss_of_a_pool_within_five_minutes_postpones_no_move() {
    for (uptime, moves) in [(10, vec![B]), (130, vec![B]), (150, vec![])] {
        for mut site in [bridged_site(true), site_with_hook(true)] {
            crash(&mut site, uptime);
            crash(&mut site, uptime);
            assert_eq!(site.net.moves, []);

            crash(&mut site, 0);
            assert_eq!(site.net.moves, moves, "{uptime}");
        }
    }
}

#[test]
fn with_a_hook_a_local_pool_diverts_nothing_and_moves_the_group_after_fifteen_seconds() {
    let mut site = site_with_hook(true);
    for _ in 0..14 {
        run(&mut site, 1, [(false, false), (true, true)]);
        assert_eq!((reason(&site.net), eviction(&site), site.net.moves.len()), (None, None, 0));
    }

    let mut recovered = site.clone();
    run(&mut recovered, 20, [(true, true), (true, true)]);
    assert_eq!(recovered.net.moves, []);

    run(&mut site, 3, [(false, false), (true, true)]);
    assert_eq!(site.net.moves, [B]);
    assert!(reason(&site.net).is_some() && eviction(&site).is_some());
}

#[test]
fn with_a_hook_the_clients_stay_while_the_load_balancer_avoids_the_restarted_application() {
    let mut site = site_with_hook(true);
    run(&mut site, 3, [(false, false), (true, true)]);
    run(&mut site, 10, [(true, false), (true, true)]);
    assert_eq!((reason(&site.net), site.net.moves.len()), (None, 0));
}

#[test]
fn with_a_hook_a_remote_pool_still_diverts() {
    let mut site = site_with_hook(false);
    lose_pool(&mut site);
    assert!(is_diverted(&site));
}

#[test]
fn a_diversion_ends_when_the_standby_fails_too() {
    for (standby, seconds) in [((false, true), 1), ((true, false), 4)] {
        let mut site = bridged_site(false);
        lose_pool(&mut site);
        run(&mut site, seconds, [(false, true), standby]);
        assert_eq!((reason(&site.net), site.net.moves.len()), (None, 0));
    }
}

#[test]
fn the_move_waits_for_thirty_seconds_only_while_every_client_port_is_bridged() {
    for site_answers in [false, true] {
        for (is_covered, seconds) in [(true, 28), (false, 1)] {
            let mut site = bridged_site(false);
            site.net.input(A, bridging(is_covered));
            lose_pool(&mut site);

            run(&mut site, seconds, [(false, site_answers), (true, true)]);
            assert_eq!(site.net.moves, []);
            run(&mut site, 5, [(false, site_answers), (true, true)]);
            assert_eq!(site.net.moves, [B]);
        }
    }
}

/// Refuses the fatal check's connection to `port` once a second.
fn refuse(net: &mut Net, port: u16, seconds: u64) {
    for _ in 0..seconds {
        net.input(A, Input::ConnectionRefused { check: CheckId(0), port });
        net.run(millis(1_000));
    }
}

fn checked_site() -> Net {
    let mut net = Site::with(|config| config.groups[0].seamless = true).net;
    for node in [A, B] {
        let (name, effect) = ("port".into(), CheckEffect::Fatal);
        let check = CheckConfig { name, rise: 2, fall: 3, effect, groups: Vec::new() };
        net.input(node, Input::Checks(vec![check]));
        net.input(node, Input::CheckResult { check: CheckId(0), passed: true });
    }
    net.input(A, bridging(true));
    net.run(millis(1_000));
    net
}

#[test]
fn a_bridged_port_may_refuse_connections_for_ten_seconds_at_a_time() {
    let mut net = checked_site();
    for _ in 0..2 {
        net.input(A, Input::CheckResult { check: CheckId(0), passed: true });
        assert_eq!(reason(&net), None);

        refuse(&mut net, 80, 10);
        assert_eq!((reason(&net), net.moves.len()), (Some(DiversionReason::ClosedListener), 0));
    }

    refuse(&mut net, 80, 2);
    assert_eq!(net.moves, [B]);
}

#[test]
fn a_hang_or_an_unbridged_port_fails_as_quickly_as_ever() {
    let mut unbridged = checked_site();
    refuse(&mut unbridged, 5432, 4);
    assert_eq!(unbridged.moves, [B]);

    let mut hung = checked_site();
    (0..3).for_each(|_| hung.input(A, Input::CheckResult { check: CheckId(0), passed: false }));
    hung.run(millis(2_000));
    assert_eq!(hung.moves, [B]);
}
