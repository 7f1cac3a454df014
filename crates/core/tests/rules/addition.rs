//! Adding a voter never costs a failover or a page, whatever the order of the steps (rule: stored membership).

use vipward_core::*;

use crate::announced::announced;
use crate::fixture::*;
use crate::membership::{D, added};
use crate::network::Net;

type Layout = fn(NodeId) -> Config;

const LAYOUTS: [Layout; 3] = [config, secondary, announced];

/// Three settled voters, and a fourth machine that has never run.
fn before_addition(layout: Layout) -> Net {
    let without_new = |me| with(added(layout(me)), |config| config.nodes[D.index()].gone = true);
    let mut net = Net::new([without_new(A), without_new(B), without_new(W), added(layout(D))]);
    net.kill(D);
    net.run(H * 60);
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    net
}

/// Starts the new node, or reloads an existing one.
fn take_step(net: &mut Net, layout: Layout, node: NodeId) {
    match node {
        D => net.start(D),
        _ => assert_eq!(net.try_reload(node, added(layout(node))), Vec::<String>::new()),
    }
}

/// Calls `visit` after each step of every order of the steps that `done` lacks.
fn explore(net: &Net, layout: Layout, done: &[NodeId], visit: &impl Fn(&Net, &[NodeId])) {
    for node in [A, B, W, D].into_iter().filter(|node| !done.contains(node)) {
        let (mut net, done) = (net.clone(), [done, &[node]].concat());
        take_step(&mut net, layout, node);
        net.run(H * 30);
        visit(&net, &done);
        explore(&net, layout, &done, visit);
    }
}

fn assert_survives_any_failure(net: &Net, situation: &str) {
    for failed in [A, B, W, D] {
        let mut net = net.clone();
        net.isolate(failed);
        net.kill(failed);
        net.run(H * 15);

        let masters = net.masters();
        assert_eq!(masters.len(), 1, "{failed:?} failed {situation}");
        assert!(net.holder().is_none_or(|holder| masters == [holder]), "{failed:?} {situation}");
    }
}

#[test]
fn any_one_node_may_fail_after_any_step() {
    for layout in LAYOUTS {
        explore(&before_addition(layout), layout, &[], &|net, done| {
            assert_survives_any_failure(net, &format!("after {done:?}"));
        });
    }
}

#[test]
fn any_one_node_may_fail_while_the_addition_becomes_active() {
    for last in [A, B, W, D] {
        let mut net = before_addition(config);
        for node in [A, B, W, D].into_iter().filter(|node| *node != last).chain([last]) {
            net.run(H * 10);
            take_step(&mut net, config, node);
        }

        // Try each moment at which a node has stored a different membership.
        let mut tried = Vec::new();
        for _ in 0..8_000 {
            let stored = [A, B, W, D].map(|node| net.membership(node));
            if !tried.contains(&stored) {
                assert_survives_any_failure(&net, &format!("with {stored:?}"));
                tried.push(stored);
            }
            net.run(millis(1));
        }
        assert!(tried.len() > 2, "{tried:?}");
    }
}

#[test]
fn every_order_completes_without_a_page_or_a_move() {
    explore(&before_addition(config), config, &[], &|net, done| {
        for (_, node, event) in &net.journal {
            if let EventKind::AlarmRaised { name, message } = &event.kind {
                assert_ne!(name.severity(), Severity::Page, "{node:?} after {done:?}: {message}");
            }
        }
        for node in done {
            let verdict = net.node_status(*node).verdict.remove(0);
            assert_ne!(verdict.finding.level(), Level::Down, "{done:?}: {}", verdict.sentence);
        }

        let complete = Membership::settled(added(config(A)).voters());
        assert_eq!(net.membership(A) == Some(complete), done.len() == 4, "{done:?}");
        assert_eq!(net.moves, []);
    });
}

#[test]
fn node_that_waits_to_be_added_reports_no_outage_that_it_would_not_page_for() {
    explore(&before_addition(config), config, &[], &|net, done| {
        if !done.contains(&D) || done.len() == 4 {
            return;
        }

        for failed in [[A, B], [A, W]] {
            let mut net = net.clone();
            failed.into_iter().for_each(|node| net.kill(node));
            net.run(H * 15);

            let verdict = net.node_status(D).verdict.remove(0);
            assert_ne!(verdict.finding.level(), Level::Down, "{done:?}: {}", verdict.sentence);
        }
    });
}

#[test]
fn alarm_names_the_awaited_nodes() {
    let mut net = before_addition(config);
    for (node, awaited) in [(A, "lb-0"), (D, "lb-b and witness"), (W, "lb-b")] {
        take_step(&mut net, config, node);
        net.run(H * 15);

        let alarms = net.node_status(A).alarms;
        let [(AlarmName::VotersChanging, _, message)] = &alarms[..] else { panic!("{alarms:?}") };
        assert!(message.ends_with(&format!("start or reload {awaited}")), "{message}");
    }
}

#[test]
fn addition_is_accepted_while_a_voter_is_down_and_completes_on_its_return() {
    let mut net = before_addition(config);
    net.kill(W);
    net.run(H * 10);
    [A, B, W, D].into_iter().for_each(|node| take_step(&mut net, config, node));
    net.run(H * 30);
    assert_eq!(net.role_changes(), []);

    net.lose_disk(W);
    net.start(W);
    net.run(H * 30);
    assert_eq!(net.membership(W), Some(Membership::settled(added(config(A)).voters())));
}
