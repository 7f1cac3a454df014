//! `vipward diff [NODE]`: shows how a peer's configuration differs from this node's, by entry and by line.

use std::path::Path;

use vipward_admin::api::{Client, StatusDocument};

use super::{Exit, operator, print};
use crate::site::unlisted_inputs::unequal_inputs;

/// Compares with `node`, by default the only other load balancer.
pub(super) async fn diff(socket: &Path, node: Option<String>, json: bool) -> Exit {
    let candidates: Vec<String> = match node {
        Some(node) => vec![node],
        None => match Client::new(socket).status().await {
            Ok(status) => {
                let balancers = status.peers.into_iter().filter(|peer| peer.role != "witness");
                balancers.map(|peer| peer.name).collect()
            }
            Err(error) => return operator::report_client_error(&error),
        },
    };

    let problem = match candidates.as_slice() {
        [node] => return compare(socket, node, json).await,
        [] => "there is no other load balancer".to_owned(),
        several => format!("there are several other load balancers ({})", several.join(", ")),
    };
    print::failure(json, format_args!("{problem}; choose a node with --node"), Exit::Usage)
}

async fn compare(socket: &Path, node: &str, json: bool) -> Exit {
    let mut document = match Client::new(socket).diff(node).await {
        Ok(document) => document,
        Err(error) => return operator::report_client_error(&error),
    };

    let status = Client::new(socket).status().await.ok();
    let inputs = status.iter().flat_map(|status| unequal_inputs(status, node));
    let mut lines: Vec<String> = inputs.map(|(_, sentence)| sentence).collect();
    document.equal &= lines.is_empty();
    if json {
        return print::json(&document);
    }

    lines.extend(status.iter().flat_map(|status| describe_classes(status, node)));
    // `print::out` removes the colours if stdout does not support them.
    print::out(format!("{}\n{}", document.render(true), lines.join("\n")).trim())
}

/// The consequence for each of the two load balancers that is not in sync. Two nodes can have equal files, and both differ
/// from the master.
fn describe_classes(status: &StatusDocument, peer: &str) -> Vec<String> {
    let is_balancer = status.groups.iter().any(|group| group.priority.is_some());
    let own = status.reference.as_ref().filter(|_| is_balancer);
    let own = own.filter(|reference| reference.consistent == Some(false));
    let own = own.map(|reference| {
        describe_class(&status.node, &status.standing, reference.advice.as_deref())
    });

    let peer = status.peers.iter().find(|node| node.name == peer && node.role != "witness");
    let peer = peer.filter(|peer| peer.consistent == Some(false));
    let peer = peer.and_then(|peer| {
        Some(describe_class(&peer.name, peer.standing.as_deref()?, peer.advice.as_deref()))
    });

    own.into_iter().chain(peer).collect()
}

/// The `advice` is the daemon's.
fn describe_class(node: &str, standing: &str, advice: Option<&str>) -> String {
    let class = match standing {
        "quarantined" => format!("{node} is outdated, and therefore quarantined"),
        _ => format!("{node} is not in sync with the master"),
    };
    format!("{class}\nAction: {}", advice.unwrap_or("see `sudo vipward status`"))
}
