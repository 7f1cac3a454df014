//! Pools and ports that fail on one node and pass on another (rule: lost fact).

use std::sync::Arc;

use vipward_core::RunOutcome::{Failed, Passed};
use vipward_core::*;

use crate::comparison::Site;
use crate::fixture::*;
use crate::handover::switchover;
use crate::rejoin_fixture::OTHER;
use crate::takeover::verdict;

pub(crate) fn pool(name: &str) -> Fact {
    Fact::Pool(name.into())
}

/// Port 443 of the other load balancer, as `node` tests it.
pub(crate) fn port_of_peer(node: NodeId) -> Fact {
    Fact::Port { port: 443, node: if node == A { "lb-b" } else { "lb-a" }.into() }
}

fn facts_of(node: NodeId) -> Vec<Fact> {
    vec![pool("app"), pool("api"), pool("local"), pool("other-group"), port_of_peer(node)]
}

fn load(site: &mut Site, node: NodeId, facts: impl IntoIterator<Item = Fact>) {
    let with_scope = |fact: Fact| {
        let groups = Vec::from_iter((fact != pool("other-group")).then_some(WEB));
        let may_be_helper = fact == pool("local");
        (fact, FactScope { groups, is_local: may_be_helper, may_be_helper, is_main: false })
    };
    site.net.input(node, Input::Facts(Arc::new(facts.into_iter().map(with_scope).collect())));
}

/// Tests each fact once a second. `result` gets the node, the fact and the second.
fn run(site: &mut Site, seconds: u64, result: impl Fn(NodeId, &Fact, u64) -> Option<bool>) {
    for second in 0..seconds {
        for node in [A, B] {
            for fact in facts_of(node) {
                let passed = result(node, &fact, second);
                site.net.input(node, Input::FactResult { fact, passed, took: millis(1) });
            }
        }
        site.steady(1, [Passed, Passed]);
    }
}

pub(crate) fn fail(site: &mut Site, seconds: u64, failures: &[(NodeId, Fact)]) {
    run(site, seconds, |node, fact, _| Some(!failures.contains(&(node, fact.clone()))));
}

pub(crate) fn healthy_site() -> Site {
    let mut site = Site::new();
    [A, B].into_iter().for_each(|node| load(&mut site, node, facts_of(node)));
    fail(&mut site, 2, &[]);
    site
}

/// The level and the causes, which must be the same on every node.
fn status(site: &Site) -> (Level, String) {
    let [on_master, on_standby, on_witness] = [A, B, W].map(|node| {
        let verdict = verdict(&site.net, node);
        (verdict.finding.level(), verdict.why.concat())
    });
    assert_eq!((on_master.0, on_standby.0), (on_witness.0, on_witness.0));
    on_witness
}

#[test]
fn each_fact_counts_only_where_a_peer_passes_it() {
    let (pass, failure, unknown) = (Some(true), Some(false), None);
    for (fact, results, moves, cause) in [
        (pool("api"), [pass, failure], false, Some("lb-b reaches no server of pool api")),
        (pool("api"), [failure, pass], true, Some("lb-a reaches no server of pool api")),
        (pool("api"), [failure, failure], false, None),
        (pool("api"), [failure, unknown], false, None),
        (pool("api"), [unknown, pass], false, None),
        (pool("api"), [pass, unknown], false, None),
        (pool("local"), [failure, pass], false, Some("lb-a reaches no server of pool local")),
        (pool("other-group"), [failure, pass], false, None),
        (port_of_peer(A), [failure, pass], false, Some("lb-b accepts no connections to port 443")),
        (port_of_peer(A), [pass, failure], false, Some("lb-a accepts no connections to port 443")),
        (port_of_peer(A), [failure, failure], false, None),
        (port_of_peer(A), [failure, unknown], false, None),
    ] {
        let mut site = healthy_site();
        run(&mut site, 20, |node, tested, _| {
            if tested.to_string() == fact.to_string() { results[node.index()] } else { pass }
        });

        let (level, causes) = status(&site);
        assert_eq!(site.net.moves, Vec::from_iter(moves.then_some(B)), "{fact}: {results:?}");
        assert_eq!(
            level,
            if cause.is_some() { Level::AtRisk } else { Level::Ok },
            "{fact}: {results:?}"
        );
        assert!(causes.contains(cause.unwrap_or_default()), "{causes}");
    }
}

#[test]
fn after_a_shared_outage_the_standby_must_reach_the_pool_for_thirty_seconds() {
    let mut site = healthy_site();
    fail(&mut site, 5, &[(A, pool("api")), (B, pool("api"))]);

    fail(&mut site, 27, &[(A, pool("api"))]);
    assert_eq!(site.net.moves, []);
    fail(&mut site, 6, &[(A, pool("api"))]);
    assert_eq!(site.net.moves, [B]);
}

#[test]
fn a_worse_standby_gets_no_planned_move_but_replaces_a_failed_master() {
    for failure in [(B, pool("api")), (A, port_of_peer(A))] {
        let mut site = healthy_site();
        fail(&mut site, 8, std::slice::from_ref(&failure));
        assert_eq!(site.command(switchover(Some(B), false)), Err(Refusal::Unhealthy(B)));

        let mut without_answer = site.clone();
        without_answer.steady(5, [Failed, Passed]);
        assert_eq!(without_answer.net.moves, [B]);

        site.net.kill(A);
        site.net.run(millis(3_000));
        assert_eq!(site.net.moves, [B]);
    }
}

#[test]
fn a_masters_lost_pool_is_only_reported_unless_a_move_is_known_to_help() {
    let preparations: [fn(&mut Site); 2] =
        [|site| site.net.reload(B, OTHER), |site| load(site, A, facts_of(A))];
    for prepare in preparations {
        let mut site = healthy_site();
        prepare(&mut site);
        fail(&mut site, 20, &[(A, pool("api"))]);

        assert_eq!((site.net.moves.len(), status(&site).0), (0, Level::AtRisk));
        assert!(!site.net.alarms(A).contains(&AlarmName::NotServing(WEB)));
    }
}

#[test]
fn a_lost_pool_moves_nothing_to_a_standby_that_has_lost_a_different_one() {
    let mut site = healthy_site();
    fail(&mut site, 20, &[(A, pool("api")), (B, pool("app"))]);
    assert_eq!((site.net.moves.len(), status(&site).0), (0, Level::AtRisk));
}

#[test]
fn lost_pools_move_a_group_only_once_an_hour() {
    let mut site = healthy_site();
    fail(&mut site, 8, &[(A, pool("api"))]);
    fail(&mut site, 60, &[(B, pool("api"))]);
    assert_eq!((site.net.moves.clone(), status(&site).0), (vec![B], Level::AtRisk));
}

#[test]
fn a_shared_outage_that_the_nodes_notice_at_different_times_moves_nothing() {
    for length in [1, 2, 3, 10] {
        for standby_outage in [0..length, 1..length, 0..length - 1, 1..length - 1] {
            let mut site = healthy_site();
            run(&mut site, length + 3, |node, _, second| {
                let outage = if node == A { 0..length } else { standby_outage.clone() };
                Some(!outage.contains(&second))
            });
            assert_eq!(site.net.moves, [], "{length}, {standby_outage:?}");
        }
    }
}

#[test]
fn a_fact_that_only_one_node_configures_is_not_compared() {
    for node in [A, B] {
        let mut site = healthy_site();
        load(&mut site, node, [pool("app")]);
        run(&mut site, 20, |tester, fact, _| Some(tester == node || *fact == pool("app")));
        assert_eq!((site.net.moves.len(), status(&site).0), (0, Level::Ok));
    }
}

#[test]
fn a_lost_pool_is_found_among_many_that_are_down_everywhere() {
    let down = || (0..200).map(|number| pool(&format!("down-{number}")));
    let mut site = healthy_site();
    for node in [A, B] {
        load(&mut site, node, down().chain(facts_of(node)));
        for fact in down() {
            site.net.input(node, Input::FactResult { fact, passed: Some(false), took: millis(1) });
        }
    }

    fail(&mut site, 80, &[(B, pool("api"))]);
    for _ in 0..20 {
        fail(&mut site, 1, &[(B, pool("api"))]);
        assert!(status(&site).1.contains("pool api"));
    }
}
