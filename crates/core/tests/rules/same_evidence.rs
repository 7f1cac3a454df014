//! Only evidence of the same kind clears a problem (rule: same evidence).

use std::time::Duration;

use vipward_core::*;

use crate::arbiter::arbiter;
use crate::fixture::*;
use crate::network::Net;
use crate::storage::pair;
use crate::takeover::{kernel, running, verdict};

const API: GroupId = GroupId(1);

/// Loses the heartbeats for so long that the master writes the record, and the standby reads it.
fn lose_heartbeats(net: &mut Net) {
    net.clear_history();
    net.cut(A, B);
    net.run(H * 2);
    net.heal();
    net.run(H * 20);
}

fn has_read(net: &Net, node: NodeId) -> bool {
    let mut requests = net.storage.requests.iter();
    requests.any(|(_, sender, operation)| *sender == node && *operation == ArbiterOperation::Read)
}

fn levels(net: &Net) -> [Level; 2] {
    [A, B].map(|node| verdict(net, node).finding.level())
}

#[test]
fn a_read_does_not_clear_a_failed_self_test() {
    let mut net = Net::settled_pair();
    let problem = Some("PutObject is not permitted".into());
    net.input(B, Input::ArbiterChecked { problem, write_time: None });
    lose_heartbeats(&mut net);
    assert!(has_read(&net, B));
    assert_eq!(levels(&net), [Level::AtRisk; 2]);
    assert!(net.alarms(B).contains(&AlarmName::RedundancyLost));

    net.input(B, Input::ArbiterChecked { problem: None, write_time: None });
    net.run(H * 2);
    assert_eq!(levels(&net), [Level::Ok; 2]);
}

#[test]
fn a_write_clears_a_failed_self_test() {
    let mut net = Net::settled_pair();
    net.input(A, Input::ArbiterChecked { problem: Some("timeout".into()), write_time: None });
    lose_heartbeats(&mut net);
    assert_eq!(arbiter(&net, A).problem, None);
}

#[test]
fn a_failed_write_is_reported_until_the_self_test_passes() {
    let mut net = Net::settled_pair();
    net.storage.read_only.insert(A);
    lose_heartbeats(&mut net);
    for _ in 0..50 {
        net.run(H);
        assert_eq!(arbiter(&net, A).problem.as_deref(), Some("PutObject is not permitted"));
    }

    net.clear_history();
    net.storage.read_only.clear();
    net.run(Duration::from_secs(1) + H * 2);
    assert_eq!(levels(&net), [Level::Ok; 2]);
    assert_eq!(net.storage.requests, []);
}

#[test]
fn a_corrupt_record_stays_a_problem_until_that_record_is_read() {
    let mut net = Net::new([A, B].map(|node| {
        with(pair(node), |config| {
            config.groups[0].addresses.clear();
            config.groups.push(GroupConfig { name: "api".into(), ..config.groups[0].clone() });
        })
    }));
    net.run(H * 200);
    net.storage.corrupt.insert(API);
    net.kill(B);
    net.run(H * 20);
    net.start(B);
    net.run(H * 20);

    // The standby reads the first group's record while the master has the arbiter's vote.
    net.clear_history();
    net.cut(A, B);
    for _ in 0..100 {
        net.input(B, Input::ArbiterChecked { problem: None, write_time: None });
        net.run(H / 4);
        assert_eq!(arbiter(&net, B).problem.as_deref(), Some("the record is corrupt"));
    }

    net.storage.corrupt.clear();
    net.run(Duration::from_secs(2));
    assert_eq!(arbiter(&net, B).problem, None);
}

#[test]
fn a_recovered_preflight_does_not_clear_the_kernels_refusal() {
    let mut net = running([A, B, W].map(secondary));
    net.input(A, kernel(KernelState::Is(Presence::Absent)));
    net.input(A, kernel(KernelState::Failed { what: "not permitted".into() }));
    net.run(LEASE + H * 10);
    assert_eq!(net.masters(), [B]);

    for problems in [vec!["timeout".into()], Vec::new()] {
        net.input(A, Input::Preflight { problems });
        net.run(H * 2);
    }
    assert_eq!(verdict(&net, B).able[0].obstacle, Some(Obstacle::Check));
}
