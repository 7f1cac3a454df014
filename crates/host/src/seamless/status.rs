//! Describes the state of the bridge for operators.

use std::collections::BTreeMap;
use std::time::Duration;

use vipward_core::Timestamp;
use vipward_core::bridge::PeerProblem;

use super::coverage::Exclusion;
use super::kernel::Installed;
use super::layout::Group;

/// The state of the bridge.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct BridgeStatus {
    /// The seamless groups of this node.
    pub groups: Vec<GroupBridge>,
    /// The peers whose connections this node forwards as master, the one with the most first.
    pub draining: Vec<DrainProgress>,
}

/// The state of one group's bridge.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct GroupBridge {
    /// The group's name.
    pub group: String,
    /// The peer that gets the new connections for which this node has no listener.
    pub next: Option<String>,
    /// The new connections that peers have accepted in this node's place since the daemon started.
    pub connections: u64,
    /// When a connection was last bridged.
    pub last_used_at: Option<Timestamp>,
    /// Why the bridge is unusable, in general or with some peer.
    pub problems: Vec<String>,
    /// The addresses and ports that are not bridged, each with the reason.
    pub not_bridged: Vec<String>,
}

/// The connections that remain on a peer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DrainProgress {
    /// The peer's name.
    pub node: String,
    /// The number of open connections.
    pub connections: u32,
    /// The time left until the drain ends.
    pub remaining: Duration,
}

pub(super) fn describe_problem(problem: &PeerProblem, peer: &str, group: &str) -> String {
    match problem {
        PeerProblem::Unreachable => format!("{peer} does not respond"),
        PeerProblem::Reported(problem) => format!("on {peer}: {problem}"),
        PeerProblem::NotEnabled => format!("{peer} has not enabled `seamless` for {group}"),
        PeerProblem::Tunnel => format!(
            "packets do not pass through the tunnel to {peer}: open UDP port 7601 between the load balancers"
        ),
    }
}

impl GroupBridge {
    /// Lists the addresses and ports that the installed rules leave out.
    pub(super) fn describe_coverage(&mut self, group: &Group, installed: &Installed) {
        let mut excluded: BTreeMap<(u16, Exclusion), Vec<&str>> = BTreeMap::new();
        for (vip, service) in group.services(installed.layout.address) {
            if let Some(why) = installed.exclusions.get(&service) {
                excluded.entry((service.port(), *why)).or_default().push(&vip.name);
            }
        }
        let ports = excluded.iter().map(|((port, why), vips)| {
            format!("port {port} of {} ({})", vips.join(", "), why.as_str())
        });
        let addresses = group.other_addresses.iter().map(|it| format!("{it} (unsupported kind)"));
        self.not_bridged = addresses.chain(ports).collect();
    }
}
