//! The advice of a new node that is running before AWS has been prepared.

use vipward_core::*;

use crate::fixture::*;
use crate::health_status::verdict;
use crate::network::Net;
use crate::storage::pair;

/// The nodes `A`, `B` and `W` without stored state, of which only `A` is running.
fn first_node(configs: [Config; 3]) -> Net {
    let mut net = Net::new(configs);
    for node in [A, B, W] {
        net.kill(node);
        net.lose_disk(node);
    }
    net.start(A);
    net
}

fn fail_preflight(net: &mut Net) {
    net.input(A, Input::Preflight { problems: vec!["There are no credentials.".into()] });
    net.run(LEASE * 4);
}

fn names_script(net: &Net) -> bool {
    verdict(net, A).remedy.iter().any(|remedy| remedy.contains("prepare-aws.sh"))
}

#[test]
fn new_node_whose_preflight_fails_names_the_script_as_the_next_step() {
    // The peers refuse connections, unless a security group still drops them.
    for (is_blocked, level) in [(false, Level::Down), (true, Level::CutOff)] {
        let mut net = first_node([A, B, W].map(config));
        if is_blocked {
            net.isolate(A);
            net.kill(A);
            net.start(A);
        }
        fail_preflight(&mut net);

        let verdict = verdict(&net, A);
        assert_eq!(verdict.finding.level(), level);
        assert!(verdict.remedy[0].contains("prepare-aws.sh"), "{verdict:?}");

        let remedies = verdict.remedy.join("\n");
        assert!(remedies.contains("check --cloud") && remedies.contains("--join"), "{remedies}");
        assert!(!remedies.contains("bootstrap") && !remedies.contains("restore"), "{remedies}");
    }
}

#[test]
fn new_node_stops_naming_the_script_when_its_preflight_passes() {
    let mut net = first_node([A, B, W].map(config));
    fail_preflight(&mut net);

    net.input(A, Input::Preflight { problems: Vec::new() });
    assert!(!names_script(&net));
}

#[test]
fn member_that_is_cut_off_does_not_name_the_script() {
    let mut net = Net::settled();
    net.isolate(A);
    fail_preflight(&mut net);

    assert_eq!(verdict(&net, A).finding.level(), Level::CutOff);
    assert!(!names_script(&net));
}

#[test]
fn new_node_without_ec2_vips_does_not_name_the_script() {
    let on_lan = |me| with(config(me), |it| it.groups[0].addresses.fill(AddressKind::Announced));
    let mut net = first_node([A, B, W].map(on_lan));
    fail_preflight(&mut net);

    assert!(!names_script(&net));
}

#[test]
fn new_node_that_finds_an_outside_owner_keeps_the_advice_for_that() {
    let mut net = first_node([A, B, W].map(config));
    let holder = Holder::Outside("eni-9".into());
    net.held = Some(Association { id: AssociationId("outside".into()), holder });
    net.start(W);
    fail_preflight(&mut net);

    let verdict = verdict(&net, A);
    assert!(verdict.why.join("\n").contains("eni-9") && !names_script(&net), "{verdict:?}");
}

#[test]
fn new_node_names_the_script_as_soon_as_it_cannot_use_the_arbiter() {
    let mut net = Net::new([pair(A), pair(B)]);
    net.storage.unreachable.extend([A, B]);
    net.run(H * 60);

    assert!(names_script(&net), "{:?}", verdict(&net, A));
}
