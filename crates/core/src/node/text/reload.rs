//! The reasons for refusing a configuration reload. Each message explains how to make the change safely.

use crate::protocol::config::GroupConfig;

pub(crate) const REORDERS_GROUPS: &str = "[[groups]]: the order of the groups and their addresses cannot be changed by a reload; restart the \
    daemon";

/// The refusal of any change to `[arbiter]`. It does not advise a restart, because the order of the restarts matters.
pub const CHANGES_ARBITER: &str = "[arbiter]: the arbiter cannot be changed by a reload, or on one node at a time; follow \
    docs/arbiter.md, Changing the arbiter";

pub(crate) fn removes_master(name: &str, of_group: &str) -> String {
    format!(
        "[[nodes]]: cannot remove {name}, the master of {of_group}: run `sudo vipward switchover {of_group}` \
         or stop its daemon, then reload again"
    )
}

pub(crate) fn loses_quorum(silent: &[&str]) -> String {
    let silent = if silent.is_empty() { "a required voter".into() } else { silent.join(", ") };
    format!(
        "[[nodes]]: the change would lose quorum, because {silent} is unreachable: restore that node first, \
         or replace it with the new node"
    )
}

pub(crate) fn addition_unfinished(added: &str, refusal: &str) -> String {
    format!("{refusal}; the addition of {added} is unfinished, so first finish or revert it")
}

pub(crate) fn needs_restart(key: &str, what: &str) -> String {
    format!("{key}: {what} cannot be changed by a reload; restart the daemon")
}

pub(crate) fn removes_busy_group(name: &str) -> String {
    format!("[[groups]]: cannot remove {name} during its switchover: reload again afterwards")
}

pub(crate) fn removes_first_group(first: &GroupConfig) -> String {
    format!(
        "[[groups]]: cannot remove or rename {}, because the master of the first group sets the reference \
         configuration: keep the group, and remove only its addresses",
        first.name
    )
}

pub(crate) fn moves_address(address: &str, from: &str, to: &str) -> String {
    let change = if from == to {
        format!("change {address} in {from}")
    } else {
        format!("move {address} from {from} to {to}")
    };
    format!(
        "[[groups]]: cannot {change} in one reload: remove the address and reload every node, then add it to \
         {to} and reload every node again"
    )
}
