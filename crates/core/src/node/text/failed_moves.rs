//! Explains why an automatic move that is due has not happened (rule: move backoff).

use crate::election::group::{Group, Role};
use crate::node::Node;
use crate::protocol::types::{Cause, NodeId};

impl Node {
    /// Describes the failed attempts to move a group to `standby`, if this master still has the reason to move it.
    pub(super) fn describe_failed_move(&self, group: &Group, standby: NodeId) -> Option<String> {
        let shared = &self.shared;
        let failed =
            group.failed_moves.latest(standby).filter(|_| matches!(group.role, Role::Master(_)))?;

        let reasons = [
            (Cause::CheckFailed, "failover", group.weighted_successor(shared).is_some()),
            (Cause::Preempt, "failback", group.failback_target(shared).is_some()),
            (Cause::Preventive, "proactive switchover", shared.is_leaving_or_degraded()),
        ];
        let (_, kind, _) =
            reasons.into_iter().find(|(cause, _, applies)| *applies && *cause == failed.cause)?;

        let times = match failed.count {
            1 => "once".into(),
            count => format!("{count} times"),
        };
        let (name, why) = (shared.config.name(standby), failed.refusal.sentence(shared));
        Some(format!("the {kind} to {name} has failed {times}: {why}; it will be retried"))
    }
}
