//! Describes the state of the bridge for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vipward_config::DEFAULT_PORTS;
use vipward_core::bridge::{Blockage, Bridge, PeerProblem};
use vipward_core::{DiversionReason, Timestamp};
use vipward_sys::netlink::BRIDGE_TUNNEL;

use super::coverage::Exclusion;
use super::kernel::Installed;
use super::layout::{Group, Peer};

/// The state of the bridge.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct BridgeStatus {
    /// The seamless groups of this node.
    pub groups: Vec<GroupBridge>,
    /// The peers whose connections this node forwards as master, the one with the most first.
    pub draining: Vec<DrainProgress>,
    /// Whether this node has seamless groups, and none of them has a different node that is eligible and healthy.
    pub is_last_resort: bool,
}

/// The state of one group's bridge.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct GroupBridge {
    /// The group's name.
    pub group: String,
    /// The peer that gets the new connections for which this node has no listener.
    pub next: Option<String>,
    /// Why that peer currently gets the new connections, if it does.
    pub diversion: Option<DiversionReason>,
    /// The new connections that peers have accepted in this node's place since the daemon started.
    pub connections: u64,
    /// The open connections that this node serves for the master.
    pub serving: u32,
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
    /// The time left until the drain ends. Without a time limit, this is the whole `drain` time.
    pub remaining: Duration,
    /// Whether some of the connections have no time limit.
    pub is_unlimited: bool,
}

pub(super) fn describe_problem(problem: &PeerProblem, peer: &str, group: &str) -> String {
    match problem {
        PeerProblem::Unreachable => format!("{peer} does not respond"),
        PeerProblem::Reported(problem) => format!("on {peer}: {problem}"),
        PeerProblem::NotEnabled => format!("{peer} has not enabled `seamless` for {group}"),
        PeerProblem::Tunnel => format!(
            "packets do not pass through the tunnel to {peer}: open UDP port 7601 between the load balancers, \
             and allow all output on {BRIDGE_TUNNEL}"
        ),
    }
}

/// One message for each place at which a firewall blocks the group's paths from the node `me` to `peer`.
pub(super) fn describe_blocked_paths(
    bridge: &Bridge,
    group: &Group,
    me: &str,
    peer: &Peer,
) -> Vec<String> {
    let mut blocked: BTreeMap<Blockage, (BTreeSet<u16>, BTreeSet<&str>)> = BTreeMap::new();
    for (path, blockage) in bridge.blocked_paths(group.id, peer.id) {
        let (ports, vips) = blocked.entry(blockage).or_default();
        ports.insert(path.port);
        vips.extend(group.vips.iter().filter(|it| it.number() == path.vip).map(|it| &*it.name));
    }

    let mut messages = Vec::new();
    for (blockage, (ports, vips)) in blocked {
        let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let vips = Vec::from_iter(vips).join(", ");
        messages.push(describe_blockage(blockage, me, &peer.name, &ports, &vips));
    }
    messages
}

fn describe_blockage(blockage: Blockage, me: &str, peer: &str, ports: &str, vips: &str) -> String {
    let tunnel_output = format!("the output rule `oifname \"{BRIDGE_TUNNEL}\" accept`");
    let reply_output = format!("the output rule `tcp sport {{ {ports} }} accept`");

    let (node, packets, rule) = match blockage {
        Blockage::OutputToTunnel => (me, "outgoing bridged connections to", tunnel_output),
        Blockage::PeerOutput => {
            (peer, "outgoing bridged replies from", format!("{tunnel_output} and {reply_output}"))
        }
        Blockage::OutputToClient => (me, "outgoing bridged replies from", reply_output),
        Blockage::PeerInput => (
            peer,
            "incoming bridged connections to",
            format!("the input rule `iifname \"{BRIDGE_TUNNEL}\" tcp dport {{ {ports} }} accept`"),
        ),
    };

    format!(
        "the firewall of {node} blocks {packets} port {ports} of {vips}; add {rule} \
         (for ufw, firewalld, prerouting rules and ports that only some clients may use, see docs/seamless.md#host-firewalls)"
    )
}

impl BridgeStatus {
    /// Whether this node has a bridge, and knows of no problem with it.
    pub(crate) fn is_usable(&self) -> bool {
        !self.groups.is_empty() && self.groups.iter().all(|group| group.problems.is_empty())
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

        // Most sites have the default ports, whether or not they use both.
        if group
            .services(installed.layout.address)
            .any(|(_, service)| !installed.exclusions.contains_key(&service))
        {
            excluded.retain(|(port, why), _| {
                *why != Exclusion::NoListener || !DEFAULT_PORTS.contains(port)
            });
        }

        let ports = excluded.iter().map(|((port, why), vips)| {
            format!("port {port} of {} ({})", vips.join(", "), why.as_str())
        });
        let addresses = group.other_addresses.iter().map(|it| format!("{it} (unsupported kind)"));
        self.not_bridged = addresses.chain(ports).collect();
    }
}
