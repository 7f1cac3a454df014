//! Tracks whether connections can pass between this node and a peer (rule: tunnel test).
//!
//! A node that has no route to a client cannot reply, even through the tunnel. If the route is still missing 500 ms
//! after one of the client's packets, the node's kernel returns the following packets to the forwarding node, which
//! resets the client. This requires no daemon on either node, and is not logged. If a running daemon loses its IPv4
//! default route, all forwarding to its node ends.

use std::collections::BTreeMap;

use vipward_faults::fault;

use crate::protocol::types::GroupId;

/// The tunnel is broken when this many probes are unanswered. The last of them may still be on its way.
const MAX_UNANSWERED_PROBES: u8 = 4;

/// What a peer reports about its end of the bridge, the tunnel that passes connections between load balancers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Report {
    /// The groups that the peer has forwarding rules for, each with its number of open connections, if it has counted
    /// them.
    pub groups: BTreeMap<GroupId, Option<u32>>,
    /// Why the peer cannot set up or update its bridge.
    pub problem: Option<String>,
}

/// Why connections cannot pass between this node and a peer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PeerProblem {
    /// The peer's daemon does not respond. Alarms outside the bridge already report that.
    Unreachable,
    /// The peer reports this problem.
    Reported(String),
    /// The peer's configuration does not enable the bridge for the group.
    NotEnabled,
    /// Probe packets sent through the tunnel do not return.
    Tunnel,
}

/// Whether the tunnel carries a group's packets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Tunnel {
    Untested,
    Working,
    Broken,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    /// The bridge state that the peer last reported. It is kept while the peer's daemon is down, because the peer's
    /// kernel rules keep working.
    report: Option<Report>,
    is_responding: bool,
    has_heartbeats: bool,
    unanswered_probes: u8,
    has_returned_probe: bool,
}

impl Peer {
    pub(super) fn on_probe_sent(&mut self) {
        self.unanswered_probes = self.unanswered_probes.saturating_add(1);
    }

    pub(super) fn on_probe_returned(&mut self) {
        (self.unanswered_probes, self.has_returned_probe) = (0, true);
    }

    /// The end of the heartbeats counts as one lost probe. It is no proof, because the peer's kernel needs no daemon.
    pub(super) fn on_reachability(&mut self, is_reachable: bool) {
        if self.has_heartbeats && !is_reachable {
            self.unanswered_probes = self.unanswered_probes.max(1);
        }
        self.has_heartbeats = is_reachable;
    }

    /// Includes the wait for the last probe, so that a plan follows it promptly.
    #[fault(DeadHostProbedSlowly = false)]
    pub(super) fn needs_fast_probe(&self) -> bool {
        let is_undecided = (1..=MAX_UNANSWERED_PROBES).contains(&self.unanswered_probes);
        !self.has_heartbeats && self.has_returned_probe && is_undecided
    }

    pub(super) fn on_report(&mut self, report: Option<Report>) {
        // The peer has just started or enabled the bridge, so lost probes are no evidence against the tunnel.
        let had_rules = self.is_responding && self.report.as_ref().is_some_and(has_rules);
        if !had_rules && report.as_ref().is_some_and(has_rules) && self.loses_probes() {
            (self.unanswered_probes, self.has_returned_probe) = (0, false);
        }
        self.is_responding = report.is_some();
        self.report = report.or(self.report.take());
    }

    #[fault(BrokenTunnelUsed = false)]
    fn loses_probes(&self) -> bool {
        self.unanswered_probes >= MAX_UNANSWERED_PROBES
    }

    /// Whether the peer's daemon responds, and at most the latest probe is still on its way.
    pub(super) fn is_up(&self) -> bool {
        self.is_responding && self.unanswered_probes <= 1
    }

    fn lacks(&self, group: GroupId) -> bool {
        self.report.as_ref().is_some_and(|it| !it.groups.contains_key(&group))
    }

    pub(super) fn tunnel(&self, group: GroupId) -> Tunnel {
        if self.loses_probes() || self.lacks(group) {
            Tunnel::Broken
        } else if self.has_returned_probe {
            Tunnel::Working
        } else {
            Tunnel::Untested
        }
    }

    pub(super) fn problem(&self, group: GroupId) -> Option<PeerProblem> {
        if self.tunnel(group) != Tunnel::Broken {
            return None;
        }
        Some(match self.report.as_ref().filter(|_| self.is_responding) {
            None => PeerProblem::Unreachable,
            Some(Report { problem: Some(problem), .. }) => PeerProblem::Reported(problem.clone()),
            Some(_) if self.lacks(group) => PeerProblem::NotEnabled,
            Some(_) => PeerProblem::Tunnel,
        })
    }
}

fn has_rules(report: &Report) -> bool {
    !report.groups.is_empty()
}
