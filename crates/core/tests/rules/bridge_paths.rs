//! When test connections count as evidence that a firewall blocks the bridge (rule: path test).

use std::time::Duration;

use vipward_core::bridge::{Action, Blockage, Bridge, Path, PathState, Report, Stage, TestOutcome};
use vipward_core::*;

use crate::fixture::*;
use crate::starting_states::*;

use TestOutcome::{Blocked, Inconclusive, Open};

const GROUP: GroupId = GroupId(0);
const PATH: Path = Path { group: GROUP, peer: B, vip: 1, port: 80 };
const DROPPED: TestOutcome = Blocked(Blockage::PeerInput);
const BLOCKED: PathState = PathState::Blocked(Blockage::PeerInput);

/// A master whose tunnels to two peers work.
struct Bench {
    bridge: Bridge,
    now: Timestamp,
    served: Option<GroupId>,
}

impl Bench {
    fn new() -> Self {
        let mut bridge = Bridge::new(at(0));
        for peer in [B, W] {
            let report = Report { groups: [(GROUP, None)].into(), ..Report::default() };
            bridge.on_report(peer, at(0), Some(report));
            bridge.on_probe_returned(peer);
        }
        Self { bridge, now: at(0), served: Some(GROUP) }
    }

    fn start(&mut self) -> Vec<Path> {
        self.bridge.start_tests(self.now, [PATH].into(), &self.served.into_iter().collect())
    }

    fn test(&mut self, outcomes: &[TestOutcome]) -> PathState {
        for outcome in outcomes {
            self.now = self.now + Duration::from_secs(5);
            assert_eq!(self.start(), [PATH]);
            assert_eq!(self.start(), [], "the tests of one path never overlap");
            self.bridge.on_test_ended(self.now, PATH, *outcome);
        }
        self.bridge.path_state(PATH)
    }
}

#[test]
fn the_last_stage_shows_which_firewall_drops_the_packets() {
    use Stage::*;

    let steps = [
        (Started, Blocked(Blockage::OutputToTunnel)),
        (Sent, Blocked(Blockage::PeerOutput)),
        (Arrived, DROPPED),
        (Delivered, Inconclusive), // The load balancer hangs, and its accept queue is full.
        (Answered, Blocked(Blockage::PeerOutput)),
        (Returned, Blocked(Blockage::OutputToClient)),
        (Relayed, Inconclusive), // The load balancer is down, and the reply is a reset.
        (Connected, DROPPED),
        (Completed, Open),
    ];

    let mut reached = [].into();
    assert_eq!(TestOutcome::of(&reached), Inconclusive);
    for (stage, outcome) in steps {
        reached.insert(stage);
        assert_eq!(TestOutcome::of(&reached), outcome, "{stage:?}");
    }

    let rejected_with_reset = [Started, Sent, Arrived, Returned, Relayed];
    assert_eq!(TestOutcome::of(&rejected_with_reset.into()), DROPPED);
}

#[test]
fn three_equal_failures_block_a_path_and_only_a_success_opens_it() {
    let mut bench = Bench::new();
    assert_eq!(bench.test(&[DROPPED, DROPPED]), PathState::Pending);
    assert_eq!(bench.test(&[Open]), PathState::Usable);
    assert_eq!(bench.start(), [], "a known path is tested rarely");

    let lost = Blocked(Blockage::PeerOutput);
    assert_eq!(bench.test(&[DROPPED, lost, DROPPED, DROPPED]), PathState::Usable);
    assert_eq!(bench.test(&[DROPPED]), BLOCKED);
    assert_eq!(bench.test(&[Inconclusive]), BLOCKED);
    assert_eq!(bench.test(&[Open]), PathState::Usable);
}

#[test]
fn standby_judges_output_rules_but_leaves_input_rules_until_it_has_clients() {
    let mut bench = Bench { served: None, ..Bench::new() };
    let output = Blockage::OutputToClient;
    assert_eq!(bench.test(&[Blocked(output); 3]), PathState::Blocked(output));

    assert_eq!(bench.test(&[DROPPED]), PathState::Usable);
    assert_eq!(bench.start(), []);

    bench.served = Some(GROUP);
    assert_eq!(bench.test(&[DROPPED; 2]), PathState::Pending);
    assert_eq!(bench.test(&[DROPPED]), BLOCKED);
}

#[test]
fn a_missing_test_a_stopped_daemon_and_a_dying_host_block_no_path() {
    assert_eq!(Bench::new().bridge.path_state(PATH), PathState::Usable);

    let mut stopped = Bench::new();
    stopped.bridge.on_report(B, at(0), None);
    assert_eq!(stopped.test(&[DROPPED; 5]), PathState::Usable);

    let mut dying = Bench::new();
    dying.bridge.on_probe_sent(B);
    dying.bridge.on_probe_sent(B);
    assert_eq!(dying.test(&[DROPPED; 5]), PathState::Usable);
}

#[test]
fn new_connections_avoid_a_blocked_peer_and_existing_ones_stay() {
    let mut bench = Bench::new();
    assert_eq!(bench.test(&[DROPPED; 3]), BLOCKED);

    let mut status = master().group();
    (status.bridge.successors, status.propagation_delay) = (vec![B, W], Duration::from_secs(5));
    let plan = bench.bridge.plan(bench.now, &status, &[B, W], Duration::from_secs(60));

    assert_eq!([B, W].map(|peer| plan.peers[&peer].next), [Action::Remove, Action::Renew]);
    assert_eq!((plan.peers[&B].holds, plan.peers[&B].mirror), (Action::Renew, Action::Renew));
}
