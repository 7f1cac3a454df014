//! Tells the operator if a switchover will be undone, or has been already.

use vipward_admin::names::Names;
use vipward_core::{GroupStatus, NodeId, Preemption};

/// The message that replaces the report of success, if the group has already left the node `chosen`.
pub(super) fn already_undone(group: &GroupStatus, chosen: NodeId, names: &Names) -> Option<String> {
    let master = group.master.filter(|master| *master != chosen)?;
    let advice = match group.preemption {
        Some(_) => format!(
            " (preempt = true). To keep the group off that node, {}",
            remedy(&[master], names)
        ),
        None => "; `sudo vipward explain --last` shows why".to_owned(),
    };

    let (name, chosen, master) = (names.group(group.group), names.node(chosen), names.node(master));
    Some(format!(
        "{chosen} became the master of {name}, but {master} has already taken over{advice}"
    ))
}

/// When preemption will take the group from its master, and how to prevent that.
pub(super) fn warning(group: &GroupStatus, names: &Names) -> Option<String> {
    let Preemption { by, delay } = group.preemption.as_ref()?;
    let (name, next) = (names.group(group.group), names.node(*by.first()?));

    let mut when = match delay.is_zero() {
        true => "immediately".to_owned(),
        false => format!("{} after the switchover", humantime::format_duration(*delay)),
    };
    if group.is_master_weakened && !delay.is_zero() {
        when.push_str(", or sooner because of the master's weighted checks");
    }

    Some(format!(
        "If {next} is eligible, {name} will fail back to it {when} (preempt = true). To prevent that, {}",
        remedy(by, names)
    ))
}

fn remedy(nodes: &[NodeId], names: &Names) -> String {
    let command =
        |node: &NodeId| format!("`sudo vipward maintenance on --node {}`", names.node(*node));
    format!("run {}", nodes.iter().map(command).collect::<Vec<_>>().join(" and "))
}
