//! The predictions of `vipward explain`, compared with the actual outcomes.

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;

fn explain(net: &Net, node: NodeId) -> Explanation {
    net.explain(node, WEB).unwrap()
}

fn outcome(explanation: &Explanation, failure: Failure) -> Prediction {
    let case = explanation.cases.iter().find(|it| it.failure == failure);
    case.map_or_else(|| panic!("{failure:?} in {explanation:?}"), |it| it.outcome)
}

#[test]
fn explain_command_lists_only_master_failure_as_cause_of_failover() {
    let net = Net::settled();
    let reported = explain(&net, A);
    for (failure, expected) in [
        (Failure::Node(A), Prediction::TakesOver(B)),
        (Failure::Node(B), Prediction::Stays),
        (Failure::Node(W), Prediction::Stays),
        (Failure::Unchecked, Prediction::Outage),
        (Failure::Claims, Prediction::TakesOver(B)),
    ] {
        assert_eq!(outcome(&reported, failure), expected, "{failure:?}");
    }
    let says: Vec<&str> = reported.candidates.iter().map(|it| &*it.says).collect();
    assert_eq!(says, ["master", "yes, next"]);
    assert!(
        reported.back.ends_with("`sudo vipward switchover web --to lb-a`"),
        "{}",
        reported.back
    );
    // The actual failures have the predicted outcomes.
    for (dies, master) in [(A, B), (B, A), (W, A)] {
        let mut net = Net::settled();
        net.kill(dies);
        net.run(H * 40);
        assert_eq!(net.masters(), [master], "{dies:?} dies");
    }
}

#[test]
fn explain_predicts_outage_and_gives_remedy_if_no_standby_is_available() {
    let mut net = Net::settled();
    net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
    net.run(H * 4);
    let reported = explain(&net, A);
    assert_eq!(outcome(&reported, Failure::Node(A)), Prediction::Outage);
    let says = &reported.candidates[1].says;
    assert_eq!(&**says, "no: it is in maintenance; `sudo vipward maintenance off --node lb-b`");
    // Without the witness, a quorum needs both load balancers.
    let mut net = Net::settled();
    net.kill(W);
    net.run(H * 40);
    let reported = explain(&net, A);
    assert_eq!(outcome(&reported, Failure::Node(W)), Prediction::AlreadyFailed);
    assert_eq!(outcome(&reported, Failure::Node(B)), Prediction::Stays);
}

#[test]
fn explain_lists_candidates_but_no_predictions_if_group_has_no_master() {
    let mut net = Net::settled();
    net.kill(A);
    net.kill(B);
    net.run(H * 40);
    let reported = explain(&net, W);
    assert_eq!(reported.cases, []);
    assert!(reported.candidates.iter().all(|candidate| !candidate.able), "{reported:?}");
    assert_eq!(net.explain(W, GroupId(9)), None);
}

#[test]
fn only_failing_checks_are_reported_as_already_failed() {
    let names = ["nginx-tls", "nginx", "port", "disk"];
    let check = |name: &str| CheckConfig {
        name: name.into(),
        rise: 1,
        fall: 1,
        effect: CheckEffect::Fatal,
        groups: Vec::new(),
    };
    let checked = |me| with(config(me), |config| config.checks = names.map(check).into());
    let mut net = Net::new([checked(A), checked(B), config(W)]);
    for node in [A, B] {
        (0..4).for_each(|id| {
            net.input(node, Input::CheckResult { check: CheckId(id), passed: true })
        });
    }
    net.run(H * 200);
    // Without a standby, the failing master keeps its role.
    net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
    net.run(H * 4);
    for check in [CheckId(0), CheckId(3)] {
        net.input(
            A,
            Input::CheckReason {
                check,
                reason: Some("bad host and port (443)".into()),
                is_runnable: true,
            },
        );
        net.input(A, Input::CheckResult { check, passed: false });
    }
    net.run(H * 4);
    for node in [A, B] {
        let reported = explain(&net, node);
        let has_failed =
            |id| outcome(&reported, Failure::Check(CheckId(id))) == Prediction::AlreadyFailed;
        assert_eq!(
            [0, 1, 2, 3].map(has_failed),
            [true, false, false, true],
            "{names:?} on {node:?}"
        );
    }
}
