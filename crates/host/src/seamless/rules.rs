//! Generates the nftables rules for draining, as input for `nft`.

use std::net::Ipv4Addr;

use super::DrainEndpoint;
use super::datapath::Uplink;

/// The tunnel's VXLAN network identifier, its UDP port, and the ID of the routing table that leads into it.
pub(super) const TUNNEL_ID: u16 = 7601;
/// The name of the tunnel interface.
pub(super) const TUNNEL_NAME: &str = "vipward-hand";
/// The mark of packets that are routed into the tunnel.
pub(super) const TUNNEL_MARK: u32 = 0x7601;
/// The table of nftables.
pub(super) const TABLE: &str = "ip vipward_seamless";
/// Private and link-local networks, from which no client arrives through an Elastic IP.
pub(super) const PRIVATE_NETWORKS: [(Ipv4Addr, u8); 5] = [
    (Ipv4Addr::new(10, 0, 0, 0), 8),
    (Ipv4Addr::new(172, 16, 0, 0), 12),
    (Ipv4Addr::new(192, 168, 0, 0), 16),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
];

/// How long the switch stays on without renewal.
const SWITCH_TIMEOUT: &str = "10s";
/// How long the switch stays on after the daemon shuts down.
const SHUTDOWN_SWITCH_TIMEOUT: &str = "25s";

/// All rules. May be sent any number of times: what the sets contain stays.
pub(super) fn all(uplink: &Uplink, peer: DrainEndpoint, ports: &[u16]) -> String {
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

/// A change to the sets that control the draining rules.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RuleChange {
    /// The address is the other's, and about to come.
    Expect,
    /// The address is here, and about to leave.
    Leave,
    /// The address is here.
    Here,
    /// The address is the other's.
    There,
    /// All goes on for a while.
    Renew,
    /// The daemon ends: all goes on for a while longer.
    Last,
    /// Nothing is done any more.
    Off,
}

/// The commands for it, all or none. Kernels before 6.17 may miss, for an instant, an element that is replaced, and
/// packets of that instant would break their connections. So none is: of the two switches one is renewed in its `turn`.
pub(super) fn change(change: RuleChange, here: Ipv4Addr, turn: bool) -> String {
    let name = if turn { "live" } else { "alive" };
    let switch = |time: &str| {
        format!("flush set {TABLE} {name}\nadd element {TABLE} {name} {{ tcp timeout {time} }}\n")
    };
    let set = |name: &str| format!("add element {TABLE} {name} {{ {here} }}\n");
    let empty = |name: &str| format!("flush set {TABLE} {name}\n");
    match change {
        RuleChange::Expect => {
            set("gone") + &set("moving") + &empty("begun") + &switch(SWITCH_TIMEOUT)
        }
        RuleChange::Leave => empty("gone") + &set("moving") + &switch(SWITCH_TIMEOUT),
        RuleChange::Here => empty("gone") + &empty("moving") + &switch(SWITCH_TIMEOUT),
        RuleChange::There => set("gone") + &empty("moving") + &switch(SWITCH_TIMEOUT),
        RuleChange::Renew => switch(SWITCH_TIMEOUT),
        RuleChange::Last => switch(SHUTDOWN_SWITCH_TIMEOUT),
        RuleChange::Off => empty("live") + &empty("alive"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_the_rules_is_filled_in() {
        let at = |last| DrainEndpoint {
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
        let emptied = |wanted, turn| {
            let text = change(wanted, Ipv4Addr::new(10, 0, 1, 10), turn);
            ["live", "alive"].map(|name| text.contains(&format!("flush set {TABLE} {name}\n")))
        };
        for wanted in [
            RuleChange::Expect,
            RuleChange::Leave,
            RuleChange::Here,
            RuleChange::There,
            RuleChange::Renew,
        ] {
            assert_eq!(
                [emptied(wanted, true), emptied(wanted, false)],
                [[true, false], [false, true]]
            );
        }
        assert_eq!(emptied(RuleChange::Off, true), [true, true]);
    }
}
