//! Schedules and judges the test connections that take a bridged client's path (rule: path test).
//!
//! A standby's tests prepare for a move: as the new master, the node does not drain a port whose outgoing packets are
//! blocked. A test cannot show whether input rules admit established connections, so the serving node's kernel watches
//! their packets, and resets a connection if none passes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Bridge, Tunnel};
use crate::protocol::types::{GroupId, NodeId, Timestamp};

/// The time between two tests of a path whose state is known.
const TEST_INTERVAL: Duration = Duration::from_secs(5);
/// The time before a standby repeats a test that the peer's input rules have dropped, and perhaps logged.
const STANDBY_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// A path is blocked after this many consecutive tests have ended at the same place. Packet loss rarely does that.
const REQUIRED_FAILURES: u8 = 3;
const MAX_RUNNING_TESTS: usize = 32;

/// The path of the connections to one port of a VIP, through this node to a peer.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Path {
    /// The VIP's group.
    pub group: GroupId,
    /// The node that accepts the connections.
    pub peer: NodeId,
    /// A number that identifies the VIP.
    pub vip: u32,
    /// The TCP port.
    pub port: u16,
}

/// A point that a test connection has reached, in the order of a successful test.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Stage {
    /// This node's rules have forwarded the SYN.
    Started = 1,
    /// The SYN has passed this node's firewall, and entered the tunnel.
    Sent,
    /// The SYN has left the tunnel on the peer.
    Arrived,
    /// The SYN has passed the peer's firewall.
    Delivered,
    /// The peer's kernel has replied.
    Answered,
    /// The reply has left the tunnel on this node.
    Returned,
    /// The reply has passed this node's firewall, on its way to the client.
    Relayed,
    /// The client has acknowledged the reply.
    Connected,
    /// The acknowledgement has passed the peer's firewall.
    Completed,
}

/// Where a connection's packets are dropped.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Blockage {
    /// On this node, before they enter the tunnel.
    OutputToTunnel,
    /// On the peer, between the tunnel and the listener.
    PeerInput,
    /// On the peer, between the listener and the tunnel.
    PeerOutput,
    /// On this node, between the tunnel and the client.
    OutputToClient,
}

impl Blockage {
    /// Input rules usually admit established connections by their state, whatever they do with new ones.
    pub(super) fn stops_established_connections(self) -> bool {
        self != Self::PeerInput
    }
}

/// The result of one test.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TestOutcome {
    /// The handshake has passed both nodes.
    Open,
    /// A packet was dropped.
    Blocked(Blockage),
    /// The test shows neither, for example because the peer's load balancer is down.
    Inconclusive,
}

impl TestOutcome {
    /// Judges a test that has ended.
    #[must_use]
    pub fn of(reached: &BTreeSet<Stage>) -> Self {
        let has = |stage| reached.contains(&stage);

        if has(Stage::Completed) {
            Self::Open
        } else if !has(Stage::Started) {
            Self::Inconclusive
        } else if !has(Stage::Sent) {
            Self::Blocked(Blockage::OutputToTunnel)
        } else if has(Stage::Returned) && !has(Stage::Relayed) {
            Self::Blocked(Blockage::OutputToClient)
        } else if has(Stage::Arrived) && (!has(Stage::Delivered) || has(Stage::Connected)) {
            Self::Blocked(Blockage::PeerInput)
        } else if has(Stage::Connected) {
            // The peer's firewall passes its replies, and drops only its reports of the stages.
            Self::Open
        } else if !has(Stage::Returned) && (has(Stage::Answered) || !has(Stage::Arrived)) {
            Self::Blocked(Blockage::PeerOutput)
        } else {
            Self::Inconclusive
        }
    }
}

/// What the tests have shown about a path.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum PathState {
    /// No test has decided yet.
    #[default]
    Pending,
    /// There is no evidence against the path.
    Usable,
    /// New connections must not take the path.
    Blocked(Blockage),
}

/// The tests of one path.
#[derive(Clone, Copy, Debug, Default)]
struct Tests {
    state: PathState,
    /// Where the latest tests have failed, and how many.
    failures: Option<(Blockage, u8)>,
    due_at: Timestamp,
    is_running: bool,
    /// Whether this node has no clients whose addresses it could test with.
    is_standby: bool,
}

impl Tests {
    fn set_role(&mut self, now: Timestamp, is_standby: bool) {
        if self.is_standby != is_standby {
            (self.is_standby, self.due_at) = (is_standby, now);
        }
        if is_standby && self.state == PathState::Blocked(Blockage::PeerInput) {
            self.state = PathState::Pending;
        }
    }

    fn record(&mut self, now: Timestamp, outcome: TestOutcome) {
        let earlier = self.failures.take();
        self.is_running = false;
        self.due_at = now + TEST_INTERVAL;

        match outcome {
            TestOutcome::Inconclusive if self.state != PathState::Pending => {}
            TestOutcome::Open | TestOutcome::Inconclusive => self.state = PathState::Usable,
            // The peer may admit only certain clients.
            TestOutcome::Blocked(Blockage::PeerInput) if self.is_standby => {
                (self.state, self.due_at) = (PathState::Pending, now + STANDBY_RETRY_INTERVAL);
            }
            TestOutcome::Blocked(blockage) => {
                let same = earlier.filter(|(place, _)| *place == blockage);
                let count = same.map_or(1, |(_, count)| count.saturating_add(1));
                self.failures = Some((blockage, count));

                if count >= REQUIRED_FAILURES {
                    self.state = PathState::Blocked(blockage);
                } else {
                    self.due_at = now;
                }
            }
        }
    }
}

/// The paths that are being tested.
#[derive(Clone, Debug, Default)]
pub(super) struct Paths(BTreeMap<Path, Tests>);

impl Paths {
    pub(super) fn blocked(
        &self,
        group: GroupId,
        peer: NodeId,
    ) -> impl Iterator<Item = (Path, Blockage)> {
        let paths = self.0.iter().filter(move |(it, _)| it.group == group && it.peer == peer);
        paths.filter_map(|(path, tests)| match tests.state {
            PathState::Blocked(blockage) => Some((*path, blockage)),
            PathState::Pending | PathState::Usable => None,
        })
    }
}

impl Bridge {
    /// Returns the paths to test now, and forgets those that are not `testable`. `served` has the groups whose clients
    /// arrive at this node. The caller must pass each result to [`Self::on_test_ended`].
    pub fn start_tests(
        &mut self,
        now: Timestamp,
        mut testable: BTreeSet<Path>,
        served: &BTreeSet<GroupId>,
    ) -> Vec<Path> {
        testable.retain(|path| {
            self.peers.get(&path.peer).is_some_and(|it| it.tunnel(path.group) == Tunnel::Working)
        });

        let paths = &mut self.paths.0;
        paths.retain(|path, _| testable.contains(path));
        for path in testable {
            paths.entry(path).or_default().set_role(now, !served.contains(&path.group));
        }

        let running = paths.values().filter(|tests| tests.is_running).count();
        let mut due: Vec<_> =
            paths.iter_mut().filter(|(_, it)| !it.is_running && it.due_at <= now).collect();
        due.sort_by_key(|(_, tests)| tests.due_at);
        due.truncate(MAX_RUNNING_TESTS.saturating_sub(running));

        for (_, tests) in &mut due {
            tests.is_running = true;
        }
        due.into_iter().map(|(path, _)| *path).collect()
    }

    /// Records the result of a test. A failure is no evidence of a firewall while the peer or the tunnel may be down.
    pub fn on_test_ended(&mut self, now: Timestamp, path: Path, outcome: TestOutcome) {
        let is_peer_up = self.is_up(path.peer);
        let is_evidence = is_peer_up || outcome == TestOutcome::Open;

        if let Some(tests) = self.paths.0.get_mut(&path) {
            tests.record(now, if is_evidence { outcome } else { TestOutcome::Inconclusive });
        }
    }

    /// Records that the peer has connections at the end of `path`, none of which has received a packet for `silent_for`.
    pub fn on_connections(&mut self, path: Path, asked_at: Timestamp, silent_for: Duration) {
        if let PathState::Blocked(blockage) = self.path_state(path)
            && let Some(group) = self.groups.get_mut(&path.group)
        {
            group.drains.on_blocked_connections(path.peer, blockage, asked_at, silent_for);
        }
    }

    /// Whether the connections that a move leaves at the end of `path` could not continue. Their clients must then be
    /// reset as without the bridge.
    #[must_use]
    pub fn is_undrainable(&self, path: Path) -> bool {
        let PathState::Blocked(blockage) = self.path_state(path) else { return false };

        blockage.stops_established_connections()
            && self.groups.get(&path.group).is_some_and(|it| it.drains.follows_move(path.peer))
    }

    /// The state of a path. One that cannot be tested is usable.
    #[must_use]
    pub fn path_state(&self, path: Path) -> PathState {
        match self.paths.0.get(&path) {
            None | Some(Tests { state: PathState::Pending, is_standby: true, .. }) => {
                PathState::Usable
            }
            Some(tests) => tests.state,
        }
    }

    /// The blocked paths of a group to a peer.
    pub fn blocked_paths(
        &self,
        group: GroupId,
        peer: NodeId,
    ) -> impl Iterator<Item = (Path, Blockage)> {
        self.paths.blocked(group, peer)
    }
}
