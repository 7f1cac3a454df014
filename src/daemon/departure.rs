//! Reports when the load balancer of the old master can be stopped after `switchover` or `maintenance on`.

use std::time::Duration;

use vipward_admin::names::Names;
use vipward_core::{GroupId, GroupStatus, NodeId, Status};

use super::event_loop::Command;

/// The effect of a command on the node that it takes traffic from.
pub(super) struct Departure {
    /// The node that loses its traffic.
    pub(super) node: NodeId,
    /// How long traffic may still reach the node after the command has succeeded.
    pub(super) delay: Duration,
    /// Whether established connections may stay on the node, from this move or an earlier one.
    drains: bool,
    /// Whether a moved group has no addresses, so that external health checks move its clients.
    external: bool,
    /// A group that stays on the node.
    remaining: Option<GroupId>,
}

impl Departure {
    /// Derives the departure from the status before the command. `None` if the command moves no traffic.
    pub(super) fn of(command: Command, status: &Status) -> Option<Self> {
        let (node, only) = match command {
            Command::Switchover(it) => (
                status.groups.iter().find(|group| group.group == it.group)?.master?,
                Some(it.group),
            ),
            Command::Maintenance(node, true) => (node, None),
            Command::Maintenance(_, false)
            | Command::Admit(_)
            | Command::Bootstrap
            | Command::Drill(..) => return None,
        };
        let (moved, kept): (Vec<&GroupStatus>, Vec<_>) = status
            .groups
            .iter()
            .filter(|group| group.master == Some(node))
            .partition(|group| only.is_none_or(|only| only == group.group));
        Some(Self {
            node,
            delay: moved.iter().map(|group| group.propagation_delay).max()?,
            drains: status.groups.iter().any(|group| group.seamless),
            external: moved.iter().any(|group| group.addresses.is_empty()),
            remaining: kept.first().map(|group| group.group),
        })
    }

    pub(super) fn describe(&self, names: &Names) -> String {
        let node = names.node(self.node);
        match self.remaining {
            Some(group) => format!(
                "Keep the load balancer on {node} running: {node} is still master of {}",
                names.group(group)
            ),
            None if self.drains => format!(
                "Keep the load balancer on {node} running until `sudo vipward status` on the master shows no \
                 connections left on {node}"
            ),
            None if self.external => format!(
                "Keep the load balancer on {node} running until external health checks have moved its clients"
            ),
            None => format!("It is now safe to stop the load balancer on {node}"),
        }
    }
}
