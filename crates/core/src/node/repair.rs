//! Handles a configuration that differs from the reference configuration: reports the differences and, if enabled,
//! fetches them from the master (rule: repair).

use std::sync::Arc;
use std::time::Duration;

use super::{Node, text};
use crate::cluster::shared::Cx;
use crate::election::group::Role;
use crate::protocol::alarm::AlarmName;
use crate::protocol::config::Repair;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::input::PullOutcome;
use crate::protocol::output::Output;
use crate::protocol::reference::Reference;
use crate::protocol::types::{Digest, NodeId, Standing, Timestamp};

/// How long the `quarantined` alarm waits for a comparison, so that its notification can name the differences.
const QUARANTINE_ALARM_DELAY: Duration = Duration::from_secs(1);
/// An attempt to fetch and apply the master's configuration is abandoned after this time.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the `config-pulled` alarm stays active after the master's configuration was fetched.
const REPAIR_REPORT_PERIOD: Duration = Duration::from_secs(600);

impl Node {
    /// Requests a comparison of differing configurations, and starts a repair if one is allowed.
    pub(super) fn repair(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.give_up_pull(now, out);
        let raised_at = self.shared.alarms.get(&AlarmName::ConfigPulled).map(|(at, _)| *at);
        if raised_at.is_some_and(|at| now.since(at) >= REPAIR_REPORT_PERIOD) {
            Cx { now, shared: &mut self.shared, out }.clear(AlarmName::ConfigPulled);
        }
        let repaired =
            self.shared.standing.is_eligible() && self.shared.assessment().class.is_current();
        if repaired && self.shared.consistency.pull_failure().is_some() {
            self.shared.consistency.forget_failed_pull();
            Cx { now, shared: &mut self.shared, out }.clear(AlarmName::PullFailed);
        }
        match self.node_to_compare_with() {
            Some(with) => Cx { now, shared: &mut self.shared, out }.compare(with),
            None if self.shared.standing.is_eligible() => {
                self.shared.consistency.forget_comparison()
            }
            None => {}
        }
        self.update_quarantine_alarm(now, out);
        self.pull(now, out);
    }

    /// Whether this node should fetch the master's configuration: it is quarantined, or an earlier fetch left it with a
    /// configuration that still differs.
    fn needs_repair(&self) -> bool {
        let shared = &self.shared;
        shared.standing == Standing::Quarantined
            || shared.standing.is_eligible() && shared.has_wrong_repair()
    }

    /// The peer whose configuration to compare with this node's, in order to explain a quarantine or a drift alarm.
    fn node_to_compare_with(&self) -> Option<NodeId> {
        let shared = &self.shared;
        let has_drift = |node: NodeId| shared.alarms.contains_key(&AlarmName::ConfigDrift(node));
        if shared.is_witness() {
            None
        } else if shared.standing == Standing::Quarantined || has_drift(shared.config.me) {
            let other = || shared.other_balancers().find(|node| shared.digest_of(*node).is_some());
            self.reference_holder().or_else(other)
        } else {
            shared.other_balancers().find(|node| has_drift(*node))
        }
    }

    /// Raises `quarantined` once, and then keeps its message current.
    fn update_quarantine_alarm(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.shared.standing != Standing::Quarantined {
            self.shared.delayed_alarms.remove(&AlarmName::Quarantined);
            return;
        }

        let comparison = self.shared.consistency.comparison();
        let is_comparing = comparison.is_some_and(|it| it.found.is_none());
        if is_comparing && self.shared.alarms.contains_key(&AlarmName::Quarantined) {
            return; // The message keeps the last known differences.
        }

        let delay = if is_comparing { QUARANTINE_ALARM_DELAY } else { Duration::ZERO };
        let message = self.standing_reason(now);
        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.alarm_after(AlarmName::Quarantined, delay, message);
    }

    fn pull(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if now < self.shared.pulls_at() {
            return;
        }
        let Some((from, digest)) = self.pullable() else { return };

        self.shared.consistency.begin_pull(from, now);
        if !self.shared.assessment().may_repair {
            let what = text::alarms::REPAIR_WOULD_OVERWRITE.into();
            self.on_pull_finished(now, PullOutcome::Failed { what }, out);
        } else {
            out.push(Output::Pull { from, digest });
        }
    }

    /// The node to fetch the configuration from and the configuration's expected hash, if a repair may start. That node
    /// is the first group's master, and must have the reference configuration.
    fn pullable(&self) -> Option<(NodeId, Digest)> {
        let shared = &self.shared;
        if shared.config.repair == Repair::Off
            || !self.needs_repair()
            || shared.consistency.pulling_since().is_some()
            || shared.stopping.is_some()
        {
            return None;
        }
        let Reference { digest, .. } = shared.consistency.reference()?;
        let master = self.groups.first()?.current_master(shared, shared.now)?;
        (master != shared.config.me
            && shared.digest_of(master) == Some(digest)
            && shared.digest() != digest)
            .then_some((master, digest))
    }

    /// The master whose unloaded files delay the repair of `node`. They may be a draft, which a repair would load.
    pub(super) fn master_delaying_repair(&self, node: NodeId) -> Option<NodeId> {
        let shared = &self.shared;
        let awaits_repair = shared.config.repair != Repair::Off
            && shared.standing_of(node) == Some(Standing::Quarantined);
        let master = self.first_master().filter(|_| awaits_repair)?;

        let has_unloaded_files = match master == shared.config.me {
            true => !shared.is_applied(),
            false => shared.live_beat(master).is_some_and(|beat| beat.loaded != beat.loadable),
        };
        has_unloaded_files.then_some(master)
    }

    fn give_up_pull(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let over = |since: Timestamp| now.since(since) >= REPAIR_TIMEOUT;
        if self.shared.consistency.pulling_since().is_some_and(over) {
            let what = text::alarms::REPAIR_TIMED_OUT.into();
            self.on_pull_finished(now, PullOutcome::Failed { what }, out);
        }
    }

    pub(super) fn on_pull_finished(
        &mut self,
        now: Timestamp,
        outcome: PullOutcome,
        out: &mut Vec<Output>,
    ) {
        let Some(from) = self.shared.consistency.end_pull() else { return };

        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.event(Event::node(EventKind::PullFinished { from, outcome: outcome.clone() }));
        let applied = matches!(outcome, PullOutcome::Applied { .. });
        if let PullOutcome::Applied { files } = outcome {
            let name = cx.shared.config.name(from).to_owned();
            cx.clear(AlarmName::ConfigPulled);
            cx.raise(AlarmName::ConfigPulled, || text::alarms::repaired(&name, files));
        }

        let what: Arc<str> = match outcome {
            PullOutcome::Applied { .. } if cx.shared.is_repaired() => {
                cx.shared.consistency.forget_failed_pull();
                cx.clear(AlarmName::PullFailed);
                return;
            }
            PullOutcome::Applied { .. } => text::alarms::REPAIR_INEFFECTIVE.into(),
            PullOutcome::Failed { what } => what,
        };

        cx.shared.record_failed_pull(Arc::clone(&what), applied);
        let name = cx.shared.config.name(from).to_owned();
        let message = text::alarms::repair_failed(&name, &what);
        cx.alarm_after(AlarmName::PullFailed, Duration::ZERO, Some(message));
        if applied {
            self.quarantine_after_repair(now, out);
        }
    }

    /// Quarantines this node again after a repair has applied an outdated configuration, so that the repair is
    /// repeated. This is needed if the node returned to service while the repair was running.
    ///
    /// A master is not quarantined. The first group's master makes its configuration the reference configuration. The
    /// master of any other group keeps serving while it is repaired again.
    fn quarantine_after_repair(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let is_master = self.groups.iter().any(|group| matches!(group.role, Role::Master(_)));
        if self.shared.standing.is_eligible() && !is_master {
            let reason = "a repair in progress applied an outdated configuration";
            self.change_standing(now, Standing::Quarantined, reason, out);
        }
    }
}
