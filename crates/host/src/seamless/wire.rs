//! The body of a node's report about its bridge.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::forwarding::ForwardingReport;

/// The smallest MTU that a peer may report.
const MIN_MTU: u32 = 1280;

/// A node's bridge.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Report {
    /// The address of the node's end of the tunnel, and the MTU of its uplink.
    pub(super) endpoint: Option<(Ipv4Addr, u32)>,
    /// The groups that the node has rules for, by name.
    pub(super) groups: BTreeMap<String, GroupReport>,
    /// Why the node cannot set up or update its bridge.
    pub(super) problem: Option<String>,
    /// Only for 0.6.0 peers: always true, or they do not test their paths to this node.
    #[serde(default)]
    pub(super) answers_tests: bool,
    /// The VIPs, by number, and ports whose path tests pass only with a real client's address. A standby cannot test them.
    #[serde(default)]
    pub(super) restricted_services: BTreeSet<(u32, u16)>,
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct GroupReport {
    /// The services that the node accepts from the tunnel, at their addresses in the tunnel.
    pub(super) services: BTreeSet<SocketAddr>,
    /// The number of client connections that end on the node, if that was requested.
    pub(super) connections: Option<u32>,
    /// For each service with such connections, the milliseconds since any of them last received a packet.
    #[serde(default)]
    pub(super) silent_ms: BTreeMap<SocketAddr, u32>,
    /// The peers whose connections the node forwards.
    pub(super) forwarding: Option<ForwardingReport>,
    /// Whether the node is eligible, with some hung workers as its only failure.
    #[serde(default)]
    pub(super) is_partly_hung: bool,
}

/// Only for 0.6.0 peers: the wrapper around a report.
#[derive(Deserialize)]
struct Body {
    bridge: Report,
}

impl Report {
    pub(super) fn encode(&self) -> Vec<u8> {
        json!({ "bridge": self }).to_string().into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let problem = match serde_json::from_slice(bytes) {
            Ok(Body { bridge: report }) => match report.endpoint {
                Some((_, mtu)) if mtu < MIN_MTU => format!("the MTU of {mtu} is below {MIN_MTU}"),
                Some(_) | None => return report,
            },
            Err(error) => format!("the daemon sent an invalid report: {error}"),
        };
        Self { problem: Some(problem), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_survives_encoding_and_decoding() {
        let report = Report { endpoint: Some(([10, 0, 1, 10].into(), 9001)), ..Report::default() };
        assert_eq!(Report::decode(&report.encode()), report);
    }
}
