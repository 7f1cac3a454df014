//! Reports when the load balancer of the old master can be stopped after `switchover` or `maintenance on`.

use std::time::Duration;

use vipward_admin::names::Names;
use vipward_core::{GroupId, GroupStatus, NodeId, Status, Term};

use super::event_loop::Command;

/// The effect of a command on the node that it takes traffic from.
pub(super) struct Departure {
    /// The node that loses its traffic.
    pub(super) node: NodeId,
    /// How long traffic may still reach the node after the command has succeeded.
    pub(super) delay: Duration,
    /// The groups that leave the node, with their terms before the command.
    moved: Vec<(GroupId, Term)>,
    /// Whether a moved group has no addresses, so that external health checks move its clients.
    external: bool,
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

        let moved: Vec<&GroupStatus> = status
            .groups
            .iter()
            .filter(|group| group.master == Some(node))
            .filter(|group| only.is_none_or(|only| only == group.group))
            .collect();
        Some(Self {
            node,
            delay: moved.iter().map(|group| group.propagation_delay).max()?,
            moved: moved.iter().map(|group| (group.group, group.term)).collect(),
            external: moved.iter().any(|group| group.addresses.is_empty()),
        })
    }

    /// Whether `status` shows a newly elected master for every moved group.
    pub(super) fn is_shown_by(&self, status: &Status) -> bool {
        self.moved.iter().all(|(id, term)| {
            status.groups.iter().any(|it| it.group == *id && it.term > *term && it.master.is_some())
        })
    }

    /// Gives the advice for the status after the move, which is `None` if this node has not seen the result.
    pub(super) fn describe(&self, status: Option<&Status>, names: &Names) -> String {
        let node = names.node(self.node);
        let keep = format!("Keep the load balancer on {node} running");
        let Some(status) = status else {
            return format!(
                "{keep} until `sudo vipward status` shows that a different node is serving"
            );
        };

        if let Some(reason) = status.groups.iter().find_map(|it| self.needed_by(it, status, names))
        {
            format!("{keep}: {reason}")
        } else if status.groups.iter().any(|group| group.seamless) {
            // Established connections may also remain from an earlier move.
            format!(
                "{keep} until `sudo vipward status` on the master shows no connections left on {node}"
            )
        } else if self.external {
            format!("{keep} until external health checks have moved its clients")
        } else {
            format!("It is now safe to stop the load balancer on {node}")
        }
    }

    /// Why `group` may need the node's load balancer now or soon.
    fn needed_by(&self, group: &GroupStatus, status: &Status, names: &Names) -> Option<String> {
        let (node, name) = (names.node(self.node), names.group(group.group));
        let Some(master) = group.master else {
            return Some(format!("{name} has no known master"));
        };

        let has_moved = self.moved.iter().any(|(id, _)| *id == group.group);
        let peer = status.peers.iter().find(|peer| peer.node == master);
        let is_failing = peer.map_or(&status.failing, |peer| &peer.failing).is_some();

        if master == self.node {
            let when = if has_moved { "again" } else { "still" };
            Some(format!("{node} is {when} master of {name}"))
        } else if group.preemption.as_ref().is_some_and(|it| it.by.contains(&self.node)) {
            Some(format!("{name} can fail back to {node} unless that node is in maintenance mode"))
        } else if has_moved && is_failing {
            Some(format!("a check is failing on {}", names.node(master)))
        } else if has_moved && group.is_master_weakened {
            Some(format!(
                "a weighted check is not passing on {}, which may be unable to serve; see `sudo vipward status` there",
                names.node(master)
            ))
        } else {
            None
        }
    }
}
