//! Detects nodes whose configuration differs from the reference configuration. Drift is only reported and raises an
//! alarm (rule: drift in service).

use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use super::{Node, text};
use crate::cluster::shared::{Cx, Shared};
use crate::protocol::alarm::AlarmName;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::output::Output;
use crate::protocol::types::{Digest, NodeId, Standing, Timestamp};

/// How many heartbeat intervals a node's configuration may differ before `config-drift` is raised. By then, a change
/// made on all nodes at once, or caused by a new master, has completed.
const DRIFT_ALARM_HEARTBEATS: u32 = 5;

impl Shared {
    /// What the status reports: like [`Self::is_consistent`], but unknown while a part of the configuration has not been
    /// compared (rule: unknown contents).
    #[fault(UncomparedIsInSync: is_compared = true)]
    pub(crate) fn verified_consistency(&self, node: NodeId) -> Option<bool> {
        // Nodes with the same digest have the same unreadable entries, even if only one of them reports that.
        let mut unreadable =
            self.config.members().filter(|other| self.has_unreadable_entries(*other));
        let is_read = unreadable.all(|other| self.contents_of(other) != self.contents_of(node));
        let is_compared =
            !self.config.is_balancer(node) || is_read && self.has_masters_inputs(node);

        self.is_consistent(node).filter(|is_consistent| !is_consistent || is_compared)
    }

    /// Whether no difference between a node and the master is known; `None` if they cannot be compared at all.
    pub(crate) fn is_consistent(&self, node: NodeId) -> Option<bool> {
        let me = self.config.me;
        if !self.config.is_balancer(node) {
            return Some(self.shared_of(node)? == self.shared_wanted(node)?);
        }
        let joining = if node == me {
            self.standing == Standing::Joining
        } else {
            self.live_beat(node)?.standing == Standing::Joining
        };
        let digest = self.digest_of(node).filter(|_| !joining)?;
        match self.consistency.reference() {
            Some(_) => Some(self.is_node_in_sync(node) && self.differing_inputs(node).is_empty()),
            // Without a reference configuration, compare with this node's configuration.
            None if self.is_witness() => Some(self.shared_of(node)? == self.config.shared),
            None => Some(self.digest().known()? == digest),
        }
    }

    fn shared_of(&self, node: NodeId) -> Option<Digest> {
        if node == self.config.me {
            return Some(self.config.shared);
        }
        Some(self.live_beat(node)?.shared)
    }

    /// The hash that the cluster-wide settings in a witness's configuration should have. It is taken from a load
    /// balancer that is in sync.
    fn shared_wanted(&self, witness: NodeId) -> Option<Digest> {
        let reference = self.consistency.reference();
        let has =
            |node: &NodeId| *node != witness && reference.is_some() && self.is_node_in_sync(*node);
        let mut balancers = self
            .other_balancers()
            .chain(Some(self.config.me))
            .filter(|n| self.config.is_balancer(*n));
        match balancers.find(has) {
            Some(node) => self.shared_of(node),
            None if witness == self.config.me => None,
            None => Some(self.config.shared),
        }
    }
}

impl Node {
    /// Updates the drift state, events and alarm of every node, including this one.
    pub(super) fn note_drift(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let config = Arc::clone(&self.shared.config);
        for index in 0..config.nodes.len() {
            let node = NodeId(u8::try_from(index).unwrap_or(u8::MAX));
            let Some(equal) = self.shared.is_consistent(node) else {
                self.forget_drift(now, node, out);
                continue;
            };

            let since = if node == config.me {
                Some(&mut self.drift_since)
            } else {
                self.shared.peers.get_mut(index).map(|peer| &mut peer.drift_since)
            };
            let Some(since) = since else { continue };
            if since.is_some() == equal {
                *since = (!equal).then_some(now);
                let kind = EventKind::ConfigDrift { peer: node, equal };
                out.push(Output::Event(Event::node(kind)));
            }

            let lasts = since
                .is_some_and(|at| now.since(at) >= self.shared.interval() * DRIFT_ALARM_HEARTBEATS);
            let alarmed = lasts
                && self.shared.standing_of(node).is_none_or(|standing| match standing {
                    // Drift is expected during maintenance, and a quarantined node raises its own alarm.
                    Standing::Maintenance => false,
                    Standing::Quarantined => node != config.me,
                    Standing::Joining | Standing::Probation | Standing::Ready => true,
                });
            let message = alarmed.then(|| self.drift_message(node));
            let mut cx = Cx { now, shared: &mut self.shared, out };
            cx.alarm_after(AlarmName::ConfigDrift(node), Duration::ZERO, message);
        }

        self.note_scan(now, out);
    }

    /// Clears the drift of an unreachable peer. Its configuration is unknown, and other alarms cover it.
    fn forget_drift(&mut self, now: Timestamp, node: NodeId, out: &mut Vec<Output>) {
        if node == self.shared.config.me || self.shared.is_reachable(now, node) {
            return;
        }
        let peer = self.shared.peers.get_mut(node.index());
        if peer.is_some_and(|peer| peer.drift_since.take().is_some()) {
            Cx { now, shared: &mut self.shared, out }.clear(AlarmName::ConfigDrift(node));
        }
    }

    /// Updates the alarms about problems that the last configuration scan found.
    fn note_scan(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let settling = self.shared.interval() * DRIFT_ALARM_HEARTBEATS;
        let Some(last_scan) =
            self.shared.consistency.last_scan().filter(|_| self.shared.config.scanned)
        else {
            return;
        };

        let is_new =
            self.shared.consistency.reference().is_none_or(|it| it.digest != last_scan.digest);
        let stopped = last_scan.stopped && is_new && self.term_of_reference().is_some();
        let since =
            self.unapplied_since.or(Some(now)).filter(|_| stopped || !last_scan.is_applied());
        let lasts = since.is_some_and(|at| now.since(at) >= settling);

        let unapplied = (lasts && !stopped)
            .then(|| text::alarms::config_unapplied(&last_scan.unapplied.join(", ")));
        let mut problems = last_scan.problems.join("; ");
        if !problems.is_empty() {
            problems = text::alarms::config_unreadable(&problems);
        } else if lasts && stopped {
            problems = text::alarms::balancer_not_running(&self.shared);
        }
        self.unapplied_since = since;

        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.alarm_after(AlarmName::ConfigUnapplied, Duration::ZERO, unapplied);
        cx.alarm_after(
            AlarmName::ConfigUnreadable,
            Duration::ZERO,
            (!problems.is_empty()).then_some(problems),
        );
    }
}
