//! What would follow from each failure: told as it then happens.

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
fn in_peace_the_standby_takes_over_and_each_other_loss_moves_nothing() {
    let net = Net::settled();
    let told = explain(&net, A);
    for (failure, expected) in [
        (Failure::Node(A), Prediction::TakesOver(B)),
        (Failure::Node(B), Prediction::Stays),
        (Failure::Node(W), Prediction::Stays),
        (Failure::Unchecked, Prediction::Outage),
        (Failure::Claims, Prediction::TakesOver(B)),
    ] {
        assert_eq!(outcome(&told, failure), expected, "{failure:?}");
    }
    let says: Vec<&str> = told.candidates.iter().map(|it| &*it.says).collect();
    assert_eq!(says, ["master", "yes, next"]);
    assert!(told.back.ends_with("`sudo vipward switchover web --to lb-a`"), "{}", told.back);
    // And so it is.
    for (dies, master) in [(A, B), (B, A), (W, A)] {
        let mut net = Net::settled();
        net.kill(dies);
        net.run(H * 40);
        assert_eq!(net.masters(), [master], "{dies:?} dies");
    }
}

#[test]
fn without_a_standby_the_first_line_is_a_warning_and_the_last_ones_a_way_out() {
    let mut net = Net::settled();
    net.give(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
    net.run(H * 4);
    let told = explain(&net, A);
    assert_eq!(outcome(&told, Failure::Node(A)), Prediction::Outage);
    let says = &told.candidates[1].says;
    assert_eq!(&**says, "no: it is in maintenance; `sudo vipward maintenance off --node lb-b`");
    // With a dead witness the others need each other.
    let mut net = Net::settled();
    net.kill(W);
    net.run(H * 40);
    let told = explain(&net, A);
    assert_eq!(outcome(&told, Failure::Node(W)), Prediction::AlreadyFailed);
    assert_eq!(outcome(&told, Failure::Node(B)), Prediction::Stays);
}

#[test]
fn while_nobody_leads_it_says_who_could() {
    let mut net = Net::settled();
    net.kill(A);
    net.kill(B);
    net.run(H * 40);
    let told = explain(&net, W);
    assert_eq!(told.cases, []);
    assert!(told.candidates.iter().all(|candidate| !candidate.able), "{told:?}");
    assert_eq!(net.explain(W, GroupId(9)), None);
}
