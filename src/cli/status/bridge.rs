//! The lines of `vipward status` about bridged and draining connections.

use std::fmt::{self, Write as _};

use crate::site::connection_count;
use vipward_admin::api::{BridgeDocument, DrainingDocument, StatusDocument};

pub(super) fn write(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let mut lines = Vec::new();
    for bridge in &status.bridges {
        let of =
            if status.groups.len() > 1 { format!(" of {}", bridge.group) } else { String::new() };
        lines.extend(
            describe(bridge, &status.node).iter().map(|line| format!("bridge{of}: {line}")),
        );
    }

    for DrainingDocument { node, connections, left_s, unlimited } in &status.drains {
        let limit = if *unlimited { "no time limit".to_owned() } else { format!("{left_s} s") };
        lines.push(format!("{node}: {} left, {limit}", connection_count(*connections)));
    }

    if lines.is_empty() { Ok(()) } else { writeln!(page, "\n{}", lines.join("\n")) }
}

fn describe(bridge: &BridgeDocument, node: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(to) = &bridge.to {
        lines.push(match &bridge.diversion {
            Some(why) => {
                format!("{to} gets the new connections of {node}, because {}", why.message)
            }
            None => format!("{to} accepts the connections that {node} would refuse"),
        });
    }
    if bridge.serving > 0 {
        lines.push(format!(
            "{node} serves {} that the master forwards",
            connection_count(bridge.serving)
        ));
    }
    if let Some(millis) = bridge.last_used_ms_ago {
        lines.push(format!(
            "{} bridged, the last {} s ago",
            connection_count(bridge.connections),
            millis / 1000
        ));
    }
    lines.extend(bridge.problems.iter().map(|problem| format!("unusable: {problem}")));
    lines.extend(bridge.not_bridged.iter().map(|what| format!("does not cover {what}")));
    lines
}
