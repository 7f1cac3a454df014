//! The caution of `status` and the clearance that `wait` requires agree, and a served group is not reported as down.

use vipward_core::*;

use crate::announced::announced;
use crate::fixture::*;
use crate::health_status::{check, checked, fail_preflight, settled, verdict};
use crate::network::Net;
use crate::notices;

fn cluster(change: impl Fn(&mut Config)) -> Net {
    let mut net = settled([A, B, W].map(|node| with(checked(node), &change)));
    net.run(H * 30);
    net
}

fn weighted(config: &mut Config) {
    config.groups[0].preempt = true;
    config.checks.iter_mut().for_each(|check| check.effect = CheckEffect::Weight(150));
}

fn switch_over(net: &mut Net) {
    let switchover = Switchover { group: WEB, to: Some(B), waiver: Waiver::Nothing };
    net.input(A, Input::Switchover { id: OperatorId(1), switchover });
}

/// A cluster in which lb-b is about to report `risk`.
fn provoke(risk: Risk) -> Net {
    let mut net = cluster(|_| {});
    match risk {
        Risk::NoStandby => net.kill(W),
        Risk::SingleBalancer => net = cluster(|config| config.groups[0].priorities[1] = None),
        Risk::NoMaster | Risk::Moving { .. } => switch_over(&mut net),
        Risk::MasterUnreachable => net.block_port(B),
        Risk::Unverified => fail_preflight(&mut net, A),
        Risk::Restarts => {
            net = cluster(|config| config.on_stop = OnStop::Hold);
            net.input(A, Input::Stop);
        }
        Risk::Damped => {
            net = cluster(|config| config.moves_per_hour = 1);
            check(&mut net, &[A], false);
            net.run(H / 4);
            check(&mut net, &[A], true);
        }
        Risk::WeakerStandby { .. } => {
            net = cluster(weighted);
            check(&mut net, &[B], false);
        }
        Risk::FailoverDue { .. } => {
            net = cluster(weighted);
            net.input(B, notices::announced(&net, NoticeKind::Ends, H * 86_400));
            net.run(H);
            check(&mut net, &[A], false);
        }
        Risk::ClaimsFail { .. } => {
            net.write_time = H * 3;
            switch_over(&mut net);
            net.run(H);
            fail_preflight(&mut net, B);
        }
        Risk::BadCertificate { .. } => {
            net.input(A, Input::ExpiredCertificates(Some(vec!["shop:443".into()])));
            net.input(B, Input::ExpiredCertificates(Some(Vec::new())));
        }
        Risk::LostFact { .. } => {
            let fact = Fact::Pool("local".into());
            let scope = FactScope {
                groups: vec![WEB],
                is_local: true,
                may_be_helper: true,
                is_main: false,
            };
            let plan = std::sync::Arc::new(FactPlan::from([(fact.clone(), scope)]));
            [A, B].into_iter().for_each(|node| net.input(node, Input::Facts(plan.clone())));
            for node in [A, B].repeat(10) {
                net.input(
                    node,
                    Input::FactResult {
                        fact: fact.clone(),
                        passed: Some(node == B),
                        took: millis(1),
                    },
                );
                net.run(H);
            }
        }
        Risk::Unanswered { .. } => {
            switch_over(&mut net);
            net.run(H * 60);
            net.input(A, Input::ProbeSilence { group: WEB, is_silent: true });
        }
        Risk::TooFewServers => {
            let problems = vec!["one server is up".into()];
            net.input(A, Input::Problems { with: AlarmName::LvsTooFew, problems });
        }
        Risk::StalledWorkers => {
            for _ in 0..3 {
                let suspicion = Some(Suspicion::SomeWorkers);
                net.input(A, Input::CheckSuspicion { check: CheckId(0), suspicion });
                net.run(H);
            }
        }
    }
    net
}

fn warns_against_stop(verdict: &Verdict) -> bool {
    verdict.safe.as_ref().is_some_and(|caution| caution.contains("do not restart or stop"))
}

#[test]
fn status_warns_against_a_stop_for_exactly_the_risks_that_block_wait() {
    for (risk, blocks) in [
        (Risk::NoStandby, true),
        (Risk::NoMaster, true),
        (Risk::Moving { master: B }, true),
        (Risk::MasterUnreachable, true),
        (Risk::Unverified, true),
        (Risk::Restarts, true),
        (Risk::Damped, true),
        (Risk::WeakerStandby { next: B }, true),
        (Risk::ClaimsFail { master: B }, true),
        (Risk::StalledWorkers, true),
        (Risk::SingleBalancer, false),
        (Risk::FailoverDue { to: B }, false),
        (Risk::BadCertificate { next: B }, false),
        (Risk::LostFact { next: B }, false),
        (Risk::TooFewServers, false),
        (Risk::Unanswered { prober: A }, false),
    ] {
        let mut net = provoke(risk);
        let mut verdicts = (0..10_000).map(|_| {
            net.run(millis(1));
            verdict(&net, B)
        });
        let verdict = verdicts
            .find(|verdict| matches!(verdict.finding, Finding::AtRisk { risk: found, .. } if found == risk))
            .unwrap_or_else(|| panic!("{risk:?} was not reported"));

        assert_eq!(verdict.clearance != Clearance::Granted, blocks, "{verdict:?}");
        assert_eq!(warns_against_stop(&verdict), blocks, "{verdict:?}");
    }
}

#[test]
fn a_milder_problem_does_not_hide_one_that_blocks() {
    let mut net = provoke(Risk::TooFewServers);
    fail_preflight(&mut net, A);
    let problems = vec!["status 503".into()];
    net.input(W, Input::Problems { with: AlarmName::VipUnreachable(WEB), problems });
    net.run(H * 2);

    assert_eq!([B, W].map(|node| verdict(&net, node).clearance), [Clearance::AwaitsMaster; 2]);
}

#[test]
fn no_node_reports_an_outage_at_any_moment_of_a_planned_move() {
    let moves: [fn(&mut Net); 3] = [
        switch_over,
        |net| net.input(A, Input::Maintenance { id: OperatorId(1), node: A, on: true }),
        |net| net.input(A, Input::Stop),
    ];

    for start_move in moves {
        let mut net = cluster(|config| config.propagation_delay = H * 5);
        net.write_time = H * 3;
        start_move(&mut net);

        for _ in 0..4_000 {
            net.run(millis(1));
            for node in [A, B, W] {
                let verdict = verdict(&net, node);
                assert_ne!(verdict.finding.level(), Level::Down, "{node:?}: {verdict:?}");
            }
        }
        assert_eq!(net.holder(), Some(B));
    }
}

#[test]
fn a_move_is_an_outage_once_the_former_master_fails() {
    let failures: [fn(&mut Net); 2] = [|net| net.kill(A), |net| check(net, &[A], false)];
    for fail in failures {
        let mut net = cluster(|_| {});
        net.write_time = H * 4;
        switch_over(&mut net);
        net.run(H);

        fail(&mut net);
        net.run(H);
        assert_eq!([B, W].map(|node| verdict(&net, node).finding.level()), [Level::Down; 2]);
    }
}

#[test]
fn former_master_is_needed_until_its_traffic_has_left() {
    let mut net = cluster(|config| config.propagation_delay = H * 5);
    switch_over(&mut net);

    for need in [Some((WEB, Need::Traffic)), None] {
        net.run(H * 4);
        for node in [A, B, W] {
            let verdict = verdict(&net, node);
            assert_eq!(net.node_status(node).need_for(A), need);
            assert_eq!(verdict.clearance != Clearance::Granted, need.is_some());
            assert_eq!(warns_against_stop(&verdict), need.is_some());
        }
    }
}

#[test]
fn former_master_is_not_cleared_by_a_node_that_does_not_hear_it() {
    let mut net = cluster(|config| config.propagation_delay = H * 20);
    switch_over(&mut net);
    net.run(H * 4);

    net.cut(A, W);
    net.run(H * 6);
    assert_eq!(net.node_status(A).need_for(A), Some((WEB, Need::Traffic)));
    assert_eq!(net.node_status(W).need_for(A), Some((WEB, Need::Unknown)));
}

#[test]
fn former_master_that_cannot_reach_its_successor_is_needed_until_its_traffic_has_left() {
    let mut net = cluster(|config| config.propagation_delay = H * 20);
    switch_over(&mut net);
    net.run(H * 4);

    net.cut(A, B);
    net.run(H * 6);
    assert_eq!(net.node_status(W).need_for(A), Some((WEB, Need::Traffic)));

    net.run(H * 20);
    assert_eq!(verdict(&net, W).departing, []);
}

#[test]
fn node_outside_a_group_is_cleared_only_while_a_different_node_serves_it() {
    let mut net = cluster(|config| config.groups[0].priorities[1] = None);
    assert_eq!(net.node_status(W).need_for(B), None);

    net.kill(A);
    net.run(H * 10);
    assert_eq!(net.node_status(W).need_for(B), Some((WEB, Need::NoReliableMaster)));
}

#[test]
fn standby_is_needed_while_announced_vips_depend_on_its_vote() {
    let mut net = Net::new([A, B, W].map(announced));
    net.run(H * 20);
    let state = KernelState::Is(Presence::Present);
    net.input(A, Input::Kernel { group: WEB, address: AddressId(0), state });
    net.run(H * 10);
    assert_eq!(net.node_status(A).need_for(B), None);

    net.kill(W);
    net.run(H * 10);
    assert_eq!(net.node_status(A).need_for(B), Some((WEB, Need::Vote)));
}

#[test]
fn master_that_only_one_node_cannot_hear_is_down_only_once_it_dies() {
    let faults: [fn(&mut Net, NodeId); 2] = [Net::block_port, |net, node| net.cut(A, node)];

    for layout in [config, announced] {
        for (fault, node) in faults.into_iter().flat_map(|fault| [(fault, B), (fault, W)]) {
            let mut net = Net::new([A, B, W].map(layout));
            net.run(H * 20);
            net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
            let report = |net: &Net| {
                let pages = net.alarms(node).iter().any(|name| name.severity() == Severity::Page);
                (verdict(net, node).finding.level(), pages)
            };

            fault(&mut net, node);
            net.run(H * 40);
            assert_eq!(report(&net), (Level::AtRisk, false), "{:?}", net.alarms(node));

            net.isolate(A);
            net.kill(A);
            net.run(H * 40);
            assert_eq!(report(&net), (Level::Down, true));
        }
    }
}

#[test]
fn master_learns_that_only_its_standby_cannot_use_the_arbiter() {
    let mut net = Net::settled_pair();
    for (problem, clearance) in
        [(Some("access denied".into()), Clearance::AwaitsStandby), (None, Clearance::Granted)]
    {
        net.input(B, Input::ArbiterChecked { problem, write_time: None });
        net.run(H * 2);
        assert_eq!([A, B].map(|node| verdict(&net, node).clearance), [clearance; 2]);
    }
}
