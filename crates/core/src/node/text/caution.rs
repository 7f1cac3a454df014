//! The caution against stopping a node, and what it may claim about the clients.

use crate::election::group::Group;
use crate::node::Node;
use crate::protocol::alarm::AlarmName;
use crate::protocol::types::{AddressId, NodeId};

impl Node {
    /// The caution for a group that `holder` serves, but that has no clearance.
    pub(crate) fn caution_against_stop(
        &self,
        group: &Group,
        holder: NodeId,
        departing: &[NodeId],
        required: &[NodeId],
    ) -> String {
        let shared = &self.shared;
        let situation = if !departing.is_empty() {
            format!("traffic is still leaving {}", self.names(departing))
        } else if self.suggests_harm(group, holder) {
            "clients may be affected".into()
        } else if shared.standing_of(holder).is_none() {
            format!("the health of {} is unknown here", shared.config.name(holder))
        } else if self.has_doubtful_path(group, holder) && !shared.passes_any_probe(group.id) {
            "it is unknown whether clients are affected".into()
        } else {
            "clients are not affected yet".into()
        };

        let required: Vec<&str> = required.iter().map(|node| shared.config.name(*node)).collect();
        format!("{situation}; do not restart or stop {}", required.join(" or "))
    }

    /// Whether anything suggests that `holder` fails some of its clients.
    fn suggests_harm(&self, group: &Group, holder: NodeId) -> bool {
        let shared = &self.shared;
        let alarms = [
            AlarmName::CheckBlind,
            AlarmName::AddressConflict,
            AlarmName::AddressFight(group.id, AddressId(0)),
            AlarmName::Capacity,
            AlarmName::CrashLoop,
            AlarmName::LvsTooFew,
            AlarmName::LvsRealServer,
            AlarmName::LvsTable,
        ];
        let checks = group.comparison_of(shared, holder).checks;
        let is_better = |standby| {
            shared.certificate_worse_on(holder, standby).is_some()
                || group.fact_lost_on(shared, holder, standby).is_some()
        };

        self.has_any_alarm(holder, &alarms)
            || self.is_stalled(group, holder)
            || shared.failing_weight(group.id, holder) > 0
            || checks
                .iter()
                .any(|check| check.status.is_some_and(|status| status.is_unexpected_error()))
            || shared.probe_reports(group.id).any(|(_, report)| report.status().is_none())
            || group.standbys(shared, Some(holder)).any(is_better)
    }

    /// Whether a known problem may also keep the clients' packets from `holder`.
    fn has_doubtful_path(&self, group: &Group, holder: NodeId) -> bool {
        let unanswered = |node| self.has_alarm(node, AlarmName::ProbeUnanswered(group.id));

        self.has_any_alarm(holder, &[AlarmName::Preflight, AlarmName::LinkDown(holder)])
            || self.shared.config.members().any(unanswered)
    }

    /// Whether `node` has an alarm of one of these kinds, whatever its subject.
    fn has_any_alarm(&self, node: NodeId, kinds: &[AlarmName]) -> bool {
        let is_listed = |name: &str| kinds.iter().any(|kind| kind.as_str() == name);
        if node == self.shared.config.me {
            return self.shared.alarms.keys().any(|alarm| is_listed(alarm.as_str()));
        }

        let beat = self.shared.live_beat(node);
        beat.is_some_and(|beat| beat.alarms.iter().any(|alarm| is_listed(&alarm.name)))
    }
}
