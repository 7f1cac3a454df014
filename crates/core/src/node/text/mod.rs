//! The sentences that a node composes for operators. This module only reads the node's state.
//!
//! The short reason in an event is defined next to the state transition that logs it. Modules in lower layers cannot
//! import this module, so they define the text of their own alarms and refusals.

pub(super) mod alarms;
mod arbiter;
mod caution;
mod comparison;
mod drift;
pub(super) mod drill;
mod explain;
mod failed_moves;
mod ineligibility;
mod installation;
mod obstacles;
mod one_way;
pub(super) mod reload;
mod remedy;
mod summary;
mod verdict;
mod warnings;

use crate::node::Node;
use crate::protocol::input::Differences;
use crate::protocol::types::NodeId;

impl Node {
    fn names(&self, nodes: &[NodeId]) -> String {
        let names = nodes.iter().map(|node| self.shared.config.name(*node));
        names.collect::<Vec<_>>().join(" and ")
    }
}

/// Removes the final full stop, so that a sentence can be embedded in another.
fn clause(sentence: &str) -> &str {
    sentence.trim_end_matches('.')
}

/// Formats the number of configuration entries that differ between two nodes, followed by the names that are known.
fn entries(differences: &Differences) -> String {
    let Differences { named, total, .. } = differences;
    let shown = u32::try_from(named.len()).unwrap_or(u32::MAX);
    let more = total.saturating_sub(shown);
    let list = named.join("; ");
    let count = if *total == 1 { "1 entry".into() } else { format!("{total} entries") };
    match (named.is_empty(), more) {
        (true, _) => count,
        (false, 0) => format!("{count} ({list})"),
        (false, more) => format!("{count} ({list} and {more} more)"),
    }
}
