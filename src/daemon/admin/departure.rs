//! Reports when the load balancer of the old master can be stopped after `switchover` or `maintenance on`.

use std::time::Duration;

use vipward_admin::names::Names;
use vipward_core::{GroupId, GroupStatus, Need, NodeId, Status, Term};

use crate::daemon::heartbeat::event_loop::Command;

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
    /// Derives the departure from the status before the command. `None` if no traffic leaves the node.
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

        // An earlier move, such as a failback, may be unfinished.
        (!moved.is_empty() || is_departing(status, node)).then(|| Self {
            node,
            delay: moved.iter().map(|group| group.propagation_delay).max().unwrap_or_default(),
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

    /// Whether the cloud has stopped delivering traffic to the node.
    pub(super) fn has_ended_in(&self, status: &Status) -> bool {
        !is_departing(status, self.node)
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

        if let Some((group, need)) = status.need_for(self.node) {
            let has_moved = self.moved.iter().any(|(id, _)| *id == group);
            if has_moved && need == Need::Master {
                format!("{keep}: {node} is again master of {}", names.group(group))
            } else {
                format!("{keep}: {}", describe_need(self.node, group, need, names))
            }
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
}

/// Why a group needs this node, which `maintenance on --wait` waits for.
pub(super) fn own_need(status: &Status, names: &Names) -> Option<String> {
    let (group, need) = status.need_for(names.me)?;
    Some(describe_need(names.me, group, need, names))
}

fn describe_need(node: NodeId, group: GroupId, need: Need, names: &Names) -> String {
    let (node, name) = (names.node(node), names.group(group));
    match need {
        Need::Master => format!("{node} is still master of {name}"),
        Need::Traffic => format!("the traffic of {name} has not left it yet"),
        Need::NoReliableMaster => {
            format!("no other node serves {name} reliably; see `sudo vipward status`")
        }
        Need::Vote => format!("{name} needs its vote, so do not restart or stop {node}"),
        Need::WeakMaster(master) => format!(
            "a weighted check is not passing on {}, which may be unable to serve; see `sudo vipward status` there",
            names.node(master)
        ),
        Need::Failback => {
            format!("{name} can fail back to {node} unless that node is in maintenance mode")
        }
        Need::Unknown => format!(
            "it may still get traffic, and its heartbeats do not reach this node; see `sudo vipward status` on {node}"
        ),
    }
}

fn is_departing(status: &Status, node: NodeId) -> bool {
    status.verdict.iter().any(|verdict| verdict.departing.contains(&node))
}
