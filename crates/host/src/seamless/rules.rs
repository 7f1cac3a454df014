//! Fills in the rule templates, the `.nft` files of this directory, as input for `nft`.
//!
//! A client's packet never enters the tunnel twice, so packets cannot loop. Inside the tunnel, an alias from
//! `240.0.0.0/5` or `100::/64` replaces the VIP. The alias protects connections if a node's rules are flushed: that
//! node's kernel does not own the alias, so it does not answer tunnelled packets with a TCP reset.
//!
//! The tunnel's port accepts only packets with a peer's address and a privileged source port. The client packet inside
//! must be addressed to one of the service's ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use vipward_core::bridge::{ELEMENT_TIMEOUT, Stage};
use vipward_sys::netlink::BRIDGE_TUNNEL;

use super::layout::{Group, Layout, Peer, Vip, control_network};
use super::path_probe::{SHIFTED_PORTS, STAGES};
use super::renewal::{self, RenewedSet};
use super::routing::{
    self, RETURNED_PROBE_PORT, SOURCE_PORTS, TUNNEL_ID, TUNNEL_OVERHEAD, TUNNEL_PORT,
};
use crate::nftables::Family;

/// The name of the table in both address families.
pub(super) const TABLE: &str = "vipward_bridge";
/// The bridge's tables.
pub(crate) const TABLES: [(Family, &str); 2] = [(Family::Ip, TABLE), (Family::Ip6, TABLE)];
/// The mark of a peer's reply on its way to the client.
const RELAY_MARK: u32 = 0x7602;
/// The mark of the packets that test whether DNAT redirects a port.
pub(super) const TEST_MARK: u32 = 0x7603;
/// The mark of the packets that renew set elements.
pub(super) const RENEWAL_MARK: u32 = 0x7604;
/// Private and link-local networks, from which no client arrives through an Elastic IP.
pub(super) const PRIVATE_NETWORKS: [(Ipv4Addr, u8); 5] = [
    (Ipv4Addr::new(10, 0, 0, 0), 8),
    (Ipv4Addr::new(172, 16, 0, 0), 12),
    (Ipv4Addr::new(192, 168, 0, 0), 16),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
];

/// Fragments of the templates. Each may use those after it, and the values of the family.
const FRAGMENTS: [(&str, &str); 14] = [
    ("expiring", "flags dynamic, timeout; size 65536;"),
    (
        "connections",
        "type $address . inet_service . $address . inet_service; flags dynamic, timeout;",
    ),
    // The key of a connection, in a client's packet and in a reply.
    ("request", "$ip saddr . tcp sport . $ip daddr . tcp dport"),
    ("reply", "$ip daddr . tcp dport . $ip saddr . tcp sport"),
    ("sender", "$ip saddr . tcp sport"),
    ("recipient", "$ip daddr . tcp dport"),
    // The source address of the IPv4 packet in an ICMP error.
    ("quoted_source", "@th,160,32"),
    // The response of a host that does not know the connection. An abort has the ACK flag too.
    ("stray_reset", "tcp flags & (rst | ack) == rst"),
    ("invert_source", "$ip saddr set $ip saddr ^ $all_ones"),
    // The urgent pointer of a returned request. The path test's stages have lower numbers.
    ("no_route", "255"),
    // Any connection may have to cross the tunnel later, and must then fit without fragments.
    ("clamp", "tcp option maxseg size > $mss tcp option maxseg size set $mss"),
    // How long a packet shows the path for replies, and how long a connection's record lasts.
    ("evidence", "150ms"),
    ("handshake", "10s"),
    ("idle", "80s"),
];

type Values = Vec<(&'static str, String)>;

/// The commands that install or replace all rules in one transaction.
pub(super) fn all(layout: &Layout) -> String {
    let families = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let used = families.into_iter().filter(|family| layout.settings.uses_family(*family));
    used.map(|family| Rules { layout, family }.text()).collect()
}

/// How long the traffic of a VIP may arrive at a peer while this node has connections.
pub(super) fn mirror_timeout(layout: &Layout) -> Duration {
    layout.settings.groups.iter().map(|group| group.drain).fold(ELEMENT_TIMEOUT, Duration::max)
}

/// The rules of one address family.
struct Rules<'a> {
    layout: &'a Layout,
    /// Any address of the family.
    family: IpAddr,
}

impl Rules<'_> {
    fn text(&self) -> String {
        let settings = &self.layout.settings;
        let peers: Vec<Values> = settings.peers.iter().map(|it| self.peer_values(it)).collect();
        let groups = settings.groups.iter().filter_map(|it| self.group_values(it)).collect();
        let repeated: [(&str, Vec<Values>); 6] = [
            ("$peer", peers.clone()),
            ("$group", groups),
            ("$vip", settings.vips().filter_map(|it| self.vip_values(it)).collect()),
            ("$elastic", settings.vips().filter_map(|it| self.elastic_values(it)).collect()),
            ("$stage", STAGES.map(stage_values).into()),
            ("$renewed", renewal::sets(self.layout).map(renewal_values).collect()),
        ];

        let mut templates = vec![include_str!("rules.nft"), include_str!("path_probe.nft")];
        if self.layout.adapts_to_ufw && self.family.is_ipv4() {
            templates.push(include_str!("ufw.nft"));
        }

        let mut text = "table $ip $table\nflush table $ip $table\ntable $ip $table {\n".to_owned();
        for line in templates.into_iter().flat_map(|template| self.lines(template)) {
            match repeated.iter().find(|(marker, _)| line.contains(marker)) {
                Some((_, each)) => text.extend(each.iter().map(|values| fill(&line, values))),
                None => text += &line,
            }
        }

        let chains: String = self.lines(include_str!("peer.nft")).collect();
        text.extend(peers.iter().map(|values| fill(&chains, values)));
        text += "}\n";
        text += &self.fixed_elements();

        let text = FRAGMENTS.iter().fold(text, |text, fragment| fill(&text, &[*fragment]));
        let text = fill(&text, &STAGES.map(|(stage, name)| (name, (stage as u8).to_string())));
        fill(&text, &self.values())
    }

    /// The lines of a template that apply to the family, without comments.
    fn lines(&self, template: &'static str) -> impl Iterator<Item = String> {
        let lines = template.lines().filter(|line| self.family.is_ipv4() || !line.starts_with('4'));
        let code = lines.filter_map(|line| line.trim_start_matches('4').split('#').next());
        code.map(str::trim).filter(|line| !line.is_empty()).map(|line| format!("{line}\n"))
    }

    fn has(&self, ip: IpAddr) -> bool {
        ip.is_ipv4() == self.family.is_ipv4()
    }

    fn values(&self) -> Values {
        let (ip, address, all_ones, too_big, headers) = match self.family {
            IpAddr::V4(_) => (
                "ip",
                "ipv4_addr",
                "255.255.255.255",
                "icmp type destination-unreachable icmp code frag-needed",
                40,
            ),
            IpAddr::V6(_) => ("ip6", "ipv6_addr", "ffff::", "icmpv6 type packet-too-big", 60),
        };

        let Layout { settings, address: primary, mtu, .. } = self.layout;
        let locals = settings.vips().map(|vip| vip.local(*primary)).filter(IpAddr::is_ipv4);

        vec![
            ("ip", ip.into()),
            ("address", address.into()),
            ("all_ones", all_ones.into()),
            ("too_big", too_big.into()),
            ("mss", mtu.saturating_sub(TUNNEL_OVERHEAD + headers).to_string()),
            ("table", TABLE.into()),
            ("tunnel", BRIDGE_TUNNEL.into()),
            ("port", TUNNEL_PORT.to_string()),
            ("returned_port", RETURNED_PROBE_PORT.to_string()),
            ("source_ports", format!("{}-{}", SOURCE_PORTS.0, SOURCE_PORTS.1)),
            ("vni", TUNNEL_ID.to_string()),
            ("relay_mark", RELAY_MARK.to_string()),
            ("test_mark", TEST_MARK.to_string()),
            ("renewal_mark", RENEWAL_MARK.to_string()),
            ("control_network", control_network(self.family)),
            ("shifted_ports", SHIFTED_PORTS.to_string()),
            ("loopback", if self.family.is_ipv4() { "127.0.0.1" } else { "::1" }.into()),
            ("primary", primary.to_string()),
            ("renewal", format!("{}s", ELEMENT_TIMEOUT.as_secs())),
            ("drain", format!("{}s", mirror_timeout(self.layout).as_secs())),
            ("private", set(PRIVATE_NETWORKS.map(|(network, bits)| format!("{network}/{bits}")))),
            ("own_addresses", set(locals.chain([IpAddr::V4(*primary)]))),
        ]
    }

    fn peer_values(&self, peer: &Peer) -> Values {
        let others = self.layout.settings.peers.iter().filter(|other| other.id != peer.id);
        vec![
            ("peer", peer.key.to_string()),
            ("peer_mac", peer.key.mac().map(|byte| format!("{byte:02x}")).join(":")),
            ("peer_hop", routing::next_hop(peer.slot, self.family).to_string()),
            ("peer_mark", routing::mark(peer.slot).to_string()),
            (
                "no_other_holder",
                others.map(|it| format!("$ip saddr != @holds_{} ", it.key)).collect(),
            ),
        ]
    }

    /// `None` if the group has no VIP of the family.
    fn group_values(&self, group: &Group) -> Option<Values> {
        let locals = group.vips.iter().map(|vip| vip.local(self.layout.address));
        let vips: Vec<IpAddr> = locals.filter(|ip| self.has(*ip)).collect();
        (!vips.is_empty())
            .then(|| vec![("group", group.key.to_string()), ("group_vips", set(vips))])
    }

    /// `None` for an Elastic IP, and for a VIP of the other family.
    fn vip_values(&self, vip: &Vip) -> Option<Values> {
        let local = vip.local(self.layout.address);
        (self.has(local) && !vip.is_elastic)
            .then(|| vec![("vip", local.to_string()), ("vip_mark", vip.number().to_string())])
    }

    /// `None` unless the VIP is an Elastic IP.
    fn elastic_values(&self, vip: &Vip) -> Option<Values> {
        let (IpAddr::V4(local), IpAddr::V4(alias)) = (vip.local(self.layout.address), vip.alias)
        else {
            return None;
        };

        vip.is_elastic.then(|| {
            vec![
                ("elastic_local", local.to_bits().to_string()),
                ("elastic_alias", alias.to_bits().to_string()),
                ("elastic_to_alias", compensating_icmp_type(local, alias).to_string()),
                ("elastic_to_local", compensating_icmp_type(alias, local).to_string()),
            ]
        })
    }

    /// Replaces the contents of the sets that follow from the layout.
    fn fixed_elements(&self) -> String {
        let Layout { settings, address, services, .. } = self.layout;
        let vips = || settings.vips().filter(|vip| self.has(vip.alias));
        let locals = |is_elastic: bool| {
            let selected = vips().filter(|vip| vip.is_elastic == is_elastic);
            selected.map(|vip| vip.local(*address).to_string()).collect()
        };
        let services = services.iter().filter(|service| self.has(service.ip()));
        let to = |other: fn(&Vip) -> IpAddr| {
            vips().map(|vip| format!("{} : {}", vip.local(*address), other(vip))).collect()
        };
        let from = |other: fn(&Vip) -> IpAddr| {
            vips().map(|vip| format!("{} : {}", other(vip), vip.local(*address))).collect()
        };

        let contents: [(&str, Vec<String>); 7] = [
            ("set services", services.map(|it| format!("{} . {}", it.ip(), it.port())).collect()),
            ("set vips", locals(false)),
            ("set elastic", locals(true)),
            ("map to_alias", to(|vip| vip.alias)),
            ("map from_alias", from(|vip| vip.alias)),
            ("map to_control", to(Vip::control)),
            ("map from_control", from(Vip::control)),
        ];

        let mut text = String::new();
        for (object, elements) in contents {
            let (kind, name) = object.split_once(' ').unwrap_or_default();
            text += &format!("flush {kind} $ip $table {name}\n");
            for element in elements {
                text += &format!("add element $ip $table {name} {{ {element} }}\n");
            }
        }
        text
    }
}

fn stage_values((stage, name): (Stage, &str)) -> Values {
    vec![("stage", name.into()), ("stage_number", (stage as u8).to_string())]
}

fn renewal_values((number, set): (u8, RenewedSet)) -> Values {
    let key = if set.has_ports { "$ip daddr . udp dport" } else { "$ip daddr" };
    vec![
        ("renewed", set.name),
        ("renewed_number", number.to_string()),
        ("renewed_key", key.into()),
        ("renewed_timeout", format!("{}s", set.timeout.as_secs())),
    ]
}

/// The type and code with which "fragmentation needed" keeps its checksum when an address in it is replaced.
fn compensating_icmp_type(old: Ipv4Addr, new: Ipv4Addr) -> u32 {
    const FRAGMENTATION_NEEDED: u32 = 0x0304;
    // The checksum is a ones' complement sum of 16-bit words.
    const MODULUS: u32 = 0xffff;

    (FRAGMENTATION_NEEDED + old.to_bits() % MODULUS + MODULUS - new.to_bits() % MODULUS) % MODULUS
}

/// An anonymous set.
fn set(elements: impl IntoIterator<Item = impl ToString>) -> String {
    let unique: BTreeSet<String> = elements.into_iter().map(|it| it.to_string()).collect();
    format!("{{ {} }}", Vec::from_iter(unique).join(", "))
}

/// Replaces each `$name` that has a value.
fn fill(template: &str, values: &[(&str, impl AsRef<str>)]) -> String {
    let mut parts = template.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_lowercase() || it == '_');
        let name = part.strip_suffix(rest).unwrap_or_default();
        match values.iter().find(|(known, _)| *known == name) {
            Some((_, value)) => text.extend([value.as_ref(), rest]),
            None => text.extend(["$", part]),
        }
    }
    text
}
