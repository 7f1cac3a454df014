//! Generates the nftables rules for draining, as input for `nft`.

use std::net::Ipv4Addr;

use vipward_core::drain::{Endpoint, NewConnections, ReplyPath, SWITCH_TIMEOUT};

use super::datapath::Uplink;

/// The tunnel's VXLAN network identifier, its UDP port, and the ID of the routing table that leads into it.
pub(super) const TUNNEL_ID: u16 = 7601;
/// The name of the tunnel interface.
pub(super) const TUNNEL_NAME: &str = "vipward-hand";
/// The mark of packets that are routed into the tunnel.
pub(super) const TUNNEL_MARK: u32 = 0x7601;
/// The table of nftables.
pub(super) const TABLE: &str = "ip vipward_seamless";
/// [`TABLE`] without its family.
pub(crate) const TABLE_NAME: &str = TABLE.split_at("ip ".len()).1;
/// Private and link-local networks, from which no client arrives through an Elastic IP.
pub(super) const PRIVATE_NETWORKS: [(Ipv4Addr, u8); 5] = [
    (Ipv4Addr::new(10, 0, 0, 0), 8),
    (Ipv4Addr::new(172, 16, 0, 0), 12),
    (Ipv4Addr::new(192, 168, 0, 0), 16),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
];

/// All rules. May be sent any number of times: what the sets contain stays.
pub(super) fn all(uplink: &Uplink, peer: Endpoint, ports: &[u16]) -> String {
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    let local: Vec<String> =
        PRIVATE_NETWORKS.iter().map(|(net, length)| format!("{net}/{length}")).collect();
    let fields = [
        ("@TABLE@", TABLE.to_owned()),
        ("@LINK@", TUNNEL_NAME.to_owned()),
        ("@PORT@", TUNNEL_ID.to_string()),
        ("@INTO@", format!("{TUNNEL_MARK:#x}")),
        ("@DEVICE@", uplink.device.clone()),
        ("@GATEWAY@", uplink.gateway.to_string()),
        ("@HERE@", uplink.at.service.to_string()),
        ("@PEER@", peer.tunnel.to_string()),
        ("@THERE@", peer.service.to_string()),
        ("@PORTS@", ports.join(", ")),
        ("@LOCAL@", local.join(", ")),
    ];
    fields
        .iter()
        .fold(include_str!("rules.nft").to_owned(), |text, (name, value)| text.replace(name, value))
}

/// The two sets that turn the rules on while either has an element.
pub(super) const SWITCHES: [&str; 2] = ["live", "alive"];
/// The set that has an element while client packets arrive directly.
pub(super) const DIRECT_TRAFFIC: &str = "direct";
/// The set that has an element while new connections go to the peer.
const BRIDGING: &str = "bridging";

fn flush(set: &str) -> String {
    format!("flush set {TABLE} {set}\n")
}

/// Turns the rules on, or renews them. Kernels before 6.17 may briefly miss an element that is being replaced, which
/// would break connections, so each call renews only the switch whose `turn` it is.
pub(super) fn enable(path: ReplyPath, new: NewConnections, here: Ipv4Addr, turn: bool) -> String {
    let add = |set: &str| format!("add element {TABLE} {set} {{ {here} }}\n");
    let sets = match path {
        ReplyPath::Direct => flush("gone") + &flush("moving"),
        ReplyPath::Tunnel => add("gone") + &flush("moving"),
        // The rules of the previous release also need `gone` for this, after a downgrade.
        ReplyPath::Both => add("gone") + &add("moving"),
    };
    let bridge = match new {
        NewConnections::Accept => end_bridge(),
        NewConnections::Forward => add(BRIDGING),
    };
    let [first, second] = SWITCHES;
    let (switch, seconds) = (if turn { first } else { second }, SWITCH_TIMEOUT.as_secs());
    let renew = format!("add element {TABLE} {switch} {{ tcp timeout {seconds}s }}\n");
    sets + &bridge + &flush(switch) + &renew
}

/// Makes this node accept new connections.
pub(super) fn end_bridge() -> String {
    flush(BRIDGING)
}

/// Turns the rules off.
pub(super) fn disable() -> String {
    SWITCHES.map(flush).concat()
}

/// Discards what the rules recorded while the address was last on this node.
pub(super) fn forget_traffic() -> String {
    flush("begun") + &flush(DIRECT_TRAFFIC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_the_rules_is_filled_in() {
        let at = |last| Endpoint {
            tunnel: Ipv4Addr::new(10, 0, 1, last),
            service: Ipv4Addr::new(10, 0, 1, last),
        };
        let gateway = Ipv4Addr::new(10, 0, 1, 1);
        let uplink = Uplink { device: "eth0".into(), mtu: 9001, gateway, at: at(10) };
        let text = all(&uplink, at(11), &[80, 443]);
        let field = |part: &str| part.starts_with(|first: char| first.is_ascii_uppercase());
        assert!(!text.split('@').skip(1).any(field), "{text}");
        assert!(text.contains("tcp dport { 80, 443 }"), "{text}");
    }

    #[test]
    fn one_switch_stays_on_while_the_other_is_renewed() {
        let flushed = |text: String| SWITCHES.map(|switch| text.contains(&flush(switch)));
        for path in [ReplyPath::Direct, ReplyPath::Tunnel, ReplyPath::Both] {
            let here = Ipv4Addr::new(10, 0, 1, 10);
            let turns = [true, false].map(|turn| enable(path, NewConnections::Accept, here, turn));
            assert_eq!(turns.map(flushed), [[true, false], [false, true]]);
        }
        assert_eq!(flushed(disable()), [true, true]);
    }
}
