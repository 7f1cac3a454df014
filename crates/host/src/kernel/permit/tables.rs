//! The nftables tables. `vipward_wall` drops traffic to and from a layer 2 VIP, unless `vipward_permit` has marked it.
//! The IPv4 rules are shown below. IPv6 uses separate sets, and the ARP rules match the addresses in ARP packets.
//!
//! ```text
//! table inet vipward_wall {                  # stays when the process ends
//!   set ours { type ipv4_addr; }
//!   chain in { type filter hook input priority -450;
//!     ip daddr @ours meta mark & 0x40000000 == 0 drop
//!     ip daddr @ours meta mark set meta mark & 0xbfffffff
//!   }                                        # `out`: the same on `output`, by saddr
//! }
//! table inet vipward_permit {                # goes with the process
//!   set live { type ipv4_addr; flags timeout; }
//!   chain in { type filter hook input priority -460;
//!     ip daddr @live meta mark set meta mark | 0x40000000
//!   }
//! }
//! ```
//!
//! Packets that NAT redirects, for example to a container, pass neither hook. The chains `pre` (before DNAT) and `post`
//! (after SNAT) therefore repeat the rules, but drop only while the VIP is local: a standby may route to the master.
//!
//! A director that is also a real server lists the VIP in the set `served` (rule: real server). Without a permit, only
//! its ARP and neighbour discovery packets are dropped. Its own LVS must not balance the master's packets a second
//! time, which could send them back. LVS ignores unknown protocols, so one bit of the protocol number is inverted
//! while they pass it.
//!
//! The fence also covers traffic that is forwarded with DNAT. vipward blocks that traffic only while the VIP is on the
//! node's interface. After the VIP is removed, a neighbour with a stale ARP entry can still send packets to that node.
//! The former master forwards these packets if they belong to a tracked connection or match a DNAT rule that names the
//! VIP.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::expressions::{
    Rule, accept, address_type, bitwise, compare, data, drop_it, is_icmpv6, load, lookup, mark_and,
    mark_or, meta_load, set_mark, store,
};
use crate::nftables::uapi::{
    NF_ARP_IN, NF_ARP_OUT, NF_INET_LOCAL_IN, NF_INET_LOCAL_OUT, NF_INET_POST_ROUTING,
    NF_INET_PRE_ROUTING, NFPROTO_IPV4, NFPROTO_IPV6, NFT_META_NFPROTO, NFT_SET_TIMEOUT,
    NFT_TABLE_F_OWNER, NFT_TABLE_F_PERSIST, NFTA_CHAIN_HOOK, NFTA_CHAIN_NAME, NFTA_CHAIN_TABLE,
    NFTA_CHAIN_TYPE, NFTA_FIB_F_DADDR, NFTA_FIB_F_SADDR, NFTA_HOOK_HOOKNUM, NFTA_HOOK_PRIORITY,
    NFTA_LIST_ELEM, NFTA_RULE_CHAIN, NFTA_RULE_EXPRESSIONS, NFTA_RULE_TABLE, NFTA_SET_ELEM_KEY,
    NFTA_SET_ELEM_LIST_ELEMENTS, NFTA_SET_ELEM_LIST_SET, NFTA_SET_ELEM_LIST_TABLE,
    NFTA_SET_ELEM_TIMEOUT, NFTA_SET_FLAGS, NFTA_SET_ID, NFTA_SET_KEY_LEN, NFTA_SET_KEY_TYPE,
    NFTA_SET_NAME, NFTA_SET_TABLE, NFTA_TABLE_FLAGS, NFTA_TABLE_NAME, RTN_LOCAL,
};
use crate::nftables::{Attributes, Batch, Family, MessageType};

pub(super) const DROP_TABLE: &str = "vipward_wall";
pub(super) const PERMIT_TABLE: &str = "vipward_permit";
/// The names of an IPv4 set and of the corresponding IPv6 set.
type SetNames = [&'static str; 2];
const VIP_SETS: SetNames = ["ours", "ours6"];
const SERVED_SETS: SetNames = ["served", "served6"];
const PERMIT_SETS: SetNames = ["live", "live6"];
/// No rule uses these sets. Their only element limits how late an update of the permits can be applied.
const TICKET_SETS: SetNames = ["ticket", "ticket6"];
const TICKET: [IpAddr; 1] = [IpAddr::V4(Ipv4Addr::new(0, 0, 0, 2))];
/// No rule uses this set of the drop table. Its only element identifies the cluster that the table belongs to.
const LABEL_SET: &str = "cluster";

/// The firewall mark of a packet that has a permit.
const MARK: u32 = 0x4000_0000;

/// The priorities on either side of LVS, which has 98 and 99 on the input hook.
const BEFORE_LVS: i32 = 97;
const AFTER_LVS: i32 = 101;
/// Neighbour solicitations and advertisements, both of which update a neighbour's cache.
const NEIGHBOUR_DISCOVERY: [u8; 2] = [135, 136];

/// The nftables key type and key length of IPv4 and IPv6 addresses.
const KEY_TYPES: [(u32, u32); 2] = [(7, 4), (8, 16)];

/// How well the drop table is protected, which depends on the kernel version.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum DropTableMode {
    /// Only the owner can remove the table (Linux 6.9 and later).
    Owned,
    /// Any process can remove the table, so every renewal reinstalls it.
    Open,
}

/// A chain's hook, and the address that it matches in packets.
struct ChainSpec {
    family: Family,
    chain: &'static str,
    hook: u32,
    version: IpVersion,
    /// The address's offset in the IP or ARP header.
    address_at: u32,
    /// The offset of the sender's address in incoming ARP packets. A neighbour's announcement of a VIP must not be
    /// dropped.
    sender_at: Option<u32>,
}

/// The IP version of a packet's addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum IpVersion {
    Four,
    Six,
}

impl IpVersion {
    fn of(ip: &IpAddr) -> Self {
        if ip.is_ipv4() { Self::Four } else { Self::Six }
    }
}

const fn side(
    family: Family,
    hook: u32,
    chain: &'static str,
    version: IpVersion,
    at: u32,
) -> ChainSpec {
    ChainSpec { family, chain, hook, version, address_at: at, sender_at: None }
}

const CHAINS: [ChainSpec; 10] = [
    side(Family::Inet, NF_INET_PRE_ROUTING, "pre", IpVersion::Four, 16),
    side(Family::Inet, NF_INET_POST_ROUTING, "post", IpVersion::Four, 12),
    side(Family::Inet, NF_INET_PRE_ROUTING, "pre", IpVersion::Six, 24),
    side(Family::Inet, NF_INET_POST_ROUTING, "post", IpVersion::Six, 8),
    side(Family::Inet, NF_INET_LOCAL_IN, "in", IpVersion::Four, 16),
    side(Family::Inet, NF_INET_LOCAL_OUT, "out", IpVersion::Four, 12),
    side(Family::Inet, NF_INET_LOCAL_IN, "in", IpVersion::Six, 24),
    side(Family::Inet, NF_INET_LOCAL_OUT, "out", IpVersion::Six, 8),
    ChainSpec { sender_at: Some(14), ..side(Family::Arp, NF_ARP_IN, "in", IpVersion::Four, 24) },
    side(Family::Arp, NF_ARP_OUT, "out", IpVersion::Four, 14),
];

/// Installs the drop table for these addresses, replacing any previous content. `covers_nat` requires that the
/// kernel accepts [`nat_probe`]. `served` are the addresses for which this node is a real server.
pub(super) fn drop_table(
    cluster: u32,
    addresses: &[IpAddr],
    served: &[IpAddr],
    wall: DropTableMode,
    covers_nat: bool,
) -> Batch {
    let mut batch = Batch::default();
    let flags = match wall {
        DropTableMode::Owned => NFT_TABLE_F_OWNER | NFT_TABLE_F_PERSIST,
        DropTableMode::Open => 0,
    };
    table(&mut batch, DROP_TABLE, flags, &[VIP_SETS, SERVED_SETS], 0);
    label(&mut batch, cluster);

    for family in [Family::Inet, Family::Arp] {
        for set in VIP_SETS.into_iter().chain(SERVED_SETS) {
            let all = element_list(DROP_TABLE, set);
            batch.add(family, MessageType::DeleteElement, &all); // Flush the VIPs of an earlier configuration.
        }
        elements(
            &mut batch,
            family,
            MessageType::NewElement,
            (DROP_TABLE, VIP_SETS),
            addresses,
            None,
        );
    }
    let served_sets = (DROP_TABLE, SERVED_SETS);
    elements(&mut batch, Family::Inet, MessageType::NewElement, served_sets, served, None);

    CHAINS.iter().for_each(|side| chain(&mut batch, side, DROP_TABLE, side.priority()));
    if !served.is_empty() {
        real_server_rules(&mut batch);
    }

    for side in CHAINS {
        let of_ours = || side.of_packet(VIP_SETS);
        let strangers = side
            .sender_at
            .map_or_else(Rule::default, |at| load(at, 4).and(lookup(VIP_SETS[0], true)));
        let fenced = of_ours().and(strangers).and(unmarked());
        if !side.is_for_nat() {
            rule(&mut batch, &side, DROP_TABLE, fenced.and(drop_it()));
        } else if covers_nat {
            rule(&mut batch, &side, DROP_TABLE, fenced.and(side.is_local()).and(drop_it()));
        }
        rule(&mut batch, &side, DROP_TABLE, of_ours().and(mark_and(!MARK)).and(set_mark()));
    }
    batch
}

/// Labels the drop table. Unlike a comment, a set can be changed in an existing table.
fn label(batch: &mut Batch, cluster: u32) {
    const UNUSED_ID: u32 = 100;

    // The number is stored as an IPv4 address, whose byte order survives saving and loading the ruleset.
    let [(kind, length), _] = KEY_TYPES;
    let set = label_set()
        .number(NFTA_SET_KEY_TYPE, kind)
        .number(NFTA_SET_KEY_LEN, length)
        .number(NFTA_SET_ID, UNUSED_ID);
    batch.add(Family::Inet, MessageType::NewSet, &set);
    batch.add(Family::Inet, MessageType::DeleteElement, &element_list(DROP_TABLE, LABEL_SET));
    batch.add(Family::Inet, MessageType::NewElement, &label_element(cluster));
}

fn label_set() -> Attributes {
    Attributes::default().text(NFTA_SET_TABLE, DROP_TABLE).text(NFTA_SET_NAME, LABEL_SET)
}

fn label_element(cluster: u32) -> Attributes {
    let element = Attributes::default().nested(NFTA_SET_ELEM_KEY, &data(&cluster.to_be_bytes()));
    element_list(DROP_TABLE, LABEL_SET).nested(
        NFTA_SET_ELEM_LIST_ELEMENTS,
        &Attributes::default().nested(NFTA_LIST_ELEM, &element),
    )
}

/// A query that fails unless the drop table has the label of `cluster`.
pub(super) fn find_label(cluster: u32) -> Batch {
    let mut batch = Batch::default();
    batch.add(Family::Inet, MessageType::GetElement, &label_element(cluster));
    batch
}

/// Accepts the packets of the served addresses that have no permit, ahead of the drop rules.
fn real_server_rules(batch: &mut Batch) {
    let inet = || CHAINS.iter().filter(|side| side.family == Family::Inet);
    for (name, priority) in [("before_lvs", BEFORE_LVS), ("after_lvs", AFTER_LVS)] {
        let sides = || {
            inet()
                .filter(|it| it.hook == NF_INET_LOCAL_IN)
                .map(|it| ChainSpec { chain: name, ..*it })
        };
        sides().for_each(|side| chain(batch, &side, DROP_TABLE, priority));
        for side in sides() {
            let is_marked = mark_and(MARK).and(compare(&MARK.to_ne_bytes()));
            let invert = side.of_packet(SERVED_SETS).and(is_marked).and(side.invert_protocol());
            let clear = mark_and(!MARK).and(set_mark());
            rule(
                batch,
                &side,
                DROP_TABLE,
                if priority == AFTER_LVS { invert.and(clear) } else { invert },
            );
        }
    }

    for side in inet() {
        let without_permit = || side.of_packet(SERVED_SETS).and(unmarked());
        if side.hook == NF_INET_LOCAL_IN {
            // This chain clears the mark of a permit, so from here on the mark means the opposite.
            rule(
                batch,
                side,
                DROP_TABLE,
                without_permit().and(mark_or(MARK)).and(set_mark()).and(accept()),
            );
            continue;
        }

        if (side.hook, side.version) == (NF_INET_LOCAL_OUT, IpVersion::Six) {
            for kind in NEIGHBOUR_DISCOVERY {
                rule(batch, side, DROP_TABLE, without_permit().and(is_icmpv6(kind)).and(drop_it()));
            }
        }
        rule(batch, side, DROP_TABLE, without_permit().and(accept()));
    }
}

/// Creates the permit table, without any permits.
pub(super) fn permit_table() -> Batch {
    let mut batch = Batch::default();
    table(
        &mut batch,
        PERMIT_TABLE,
        NFT_TABLE_F_OWNER,
        &[PERMIT_SETS, TICKET_SETS],
        NFT_SET_TIMEOUT,
    );
    CHAINS.iter().for_each(|side| chain(&mut batch, side, PERMIT_TABLE, side.priority() - 10));
    for side in CHAINS {
        rule(
            &mut batch,
            &side,
            PERMIT_TABLE,
            side.of_packet(PERMIT_SETS).and(mark_or(MARK)).and(set_mark()),
        );
    }
    batch
}

/// Issues the ticket that [`open`] consumes, replacing any earlier one.
pub(super) fn ticket(lifetime: Duration) -> Batch {
    let (mut batch, set) = (Batch::default(), (PERMIT_TABLE, TICKET_SETS));
    let all = element_list(PERMIT_TABLE, TICKET_SETS[0]);
    batch.add(Family::Inet, MessageType::DeleteElement, &all);
    elements(&mut batch, Family::Inet, MessageType::NewElement, set, &TICKET, Some(lifetime));
    batch
}

/// Replaces the permits of these addresses by ones that expire after `within`. Fails if the ticket has expired.
pub(super) fn open(addresses: &[IpAddr], within: Duration) -> Batch {
    let mut batch = close(addresses);
    let (permits, tickets) = ((PERMIT_TABLE, PERMIT_SETS), (PERMIT_TABLE, TICKET_SETS));
    for family in [Family::Inet, Family::Arp] {
        elements(&mut batch, family, MessageType::NewElement, permits, addresses, Some(within));
    }
    elements(&mut batch, Family::Inet, MessageType::DeleteElement, tickets, &TICKET, None);
    batch
}

/// Removes the permits of these addresses. Each is added first, because deleting a missing element is an error.
pub(super) fn close(addresses: &[IpAddr]) -> Batch {
    let mut batch = Batch::default();
    for family in [Family::Inet, Family::Arp] {
        for verb in [MessageType::NewElement, MessageType::DeleteElement] {
            elements(&mut batch, family, verb, (PERMIT_TABLE, PERMIT_SETS), addresses, None);
        }
    }
    batch
}

/// Creates a table without rules, which is deleted when its socket closes.
pub(super) fn test_table() -> Batch {
    let mut batch = Batch::default();
    table(&mut batch, "vipward_test", NFT_TABLE_F_OWNER, &[PERMIT_SETS], NFT_SET_TIMEOUT);
    batch
}

/// A change without effect on the permit table, which fails if the kernel lacks the module `nft_fib_inet`.
pub(super) fn nat_probe() -> Batch {
    let mut batch = Batch::default();
    let side = side(Family::Inet, NF_INET_PRE_ROUTING, "probe", IpVersion::Four, 16);
    chain(&mut batch, &side, PERMIT_TABLE, 0);
    rule(&mut batch, &side, PERMIT_TABLE, side.is_local());
    let name = Attributes::default()
        .text(NFTA_CHAIN_TABLE, PERMIT_TABLE)
        .text(NFTA_CHAIN_NAME, side.chain);
    batch.add(side.family, MessageType::DeleteChain, &name);
    batch
}

/// A query that fails unless the drop table lists `ip`.
pub(super) fn find_vip(ip: IpAddr) -> Batch {
    let mut batch = Batch::default();
    elements(
        &mut batch,
        Family::Inet,
        MessageType::GetElement,
        (DROP_TABLE, VIP_SETS),
        &[ip],
        None,
    );
    batch
}

pub(super) fn delete_table(family: Family, name: &str) -> Batch {
    let mut batch = Batch::default();
    batch.add(family, MessageType::DeleteTable, &Attributes::default().text(NFTA_TABLE_NAME, name));
    batch
}

/// Creates a table and its address sets in both families.
fn table(batch: &mut Batch, name: &str, flags: u32, sets: &[SetNames], set_flags: u32) {
    let mut ids = 1..;
    for family in [Family::Inet, Family::Arp] {
        let table =
            Attributes::default().text(NFTA_TABLE_NAME, name).number(NFTA_TABLE_FLAGS, flags);
        batch.add(family, MessageType::NewTable, &table);
        for (set, (kind, length)) in sets.iter().flat_map(|it| it.iter().zip(KEY_TYPES)) {
            let of = Attributes::default()
                .text(NFTA_SET_TABLE, name)
                .text(NFTA_SET_NAME, set)
                .number(NFTA_SET_FLAGS, set_flags)
                .number(NFTA_SET_KEY_TYPE, kind)
                .number(NFTA_SET_KEY_LEN, length)
                .number(NFTA_SET_ID, ids.next().unwrap_or(0));
            batch.add(family, MessageType::NewSet, &of);
        }
    }
}

/// Creates a chain, or flushes an existing one.
fn chain(batch: &mut Batch, side: &ChainSpec, table: &str, priority: i32) {
    let hook = Attributes::default()
        .number(NFTA_HOOK_HOOKNUM, side.hook)
        .bytes(NFTA_HOOK_PRIORITY, &priority.to_be_bytes());
    let chain = Attributes::default()
        .text(NFTA_CHAIN_TABLE, table)
        .text(NFTA_CHAIN_NAME, side.chain)
        .nested(NFTA_CHAIN_HOOK, &hook);
    batch.add(side.family, MessageType::NewChain, &chain.text(NFTA_CHAIN_TYPE, "filter"));
    let all = Attributes::default().text(NFTA_RULE_TABLE, table).text(NFTA_RULE_CHAIN, side.chain);
    batch.add(side.family, MessageType::DeleteRule, &all);
}

fn rule(batch: &mut Batch, side: &ChainSpec, table: &str, expressions: Rule) {
    let of = Attributes::default().text(NFTA_RULE_TABLE, table).text(NFTA_RULE_CHAIN, side.chain);
    batch.add(
        side.family,
        MessageType::NewRule,
        &of.nested(NFTA_RULE_EXPRESSIONS, expressions.as_attributes()),
    );
}

/// Selects the set in a message about elements.
fn element_list(table: &str, set: &str) -> Attributes {
    Attributes::default().text(NFTA_SET_ELEM_LIST_TABLE, table).text(NFTA_SET_ELEM_LIST_SET, set)
}

fn elements(
    batch: &mut Batch,
    family: Family,
    verb: MessageType,
    (table, sets): (&str, SetNames),
    addresses: &[IpAddr],
    within: Option<Duration>,
) {
    let element = |all: Attributes, ip: &IpAddr| {
        let key = match ip {
            IpAddr::V4(ip) => data(&ip.octets()),
            IpAddr::V6(ip) => data(&ip.octets()),
        };
        let mut element = Attributes::default().nested(NFTA_SET_ELEM_KEY, &key);
        if let Some(within) = within {
            let millis = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
            element = element.bytes(NFTA_SET_ELEM_TIMEOUT, &millis.to_be_bytes());
        }
        all.nested(NFTA_LIST_ELEM, &element)
    };

    for (set, version) in sets.into_iter().zip([IpVersion::Four, IpVersion::Six]) {
        // ARP applies only to IPv4.
        let mine = |ip: &&IpAddr| {
            IpVersion::of(ip) == version && (family, version) != (Family::Arp, IpVersion::Six)
        };
        let mut mine = addresses.iter().filter(mine).peekable();
        if mine.peek().is_some() {
            let all = mine.fold(Attributes::default(), element);
            let of = element_list(table, set);
            batch.add(family, verb, &of.nested(NFTA_SET_ELEM_LIST_ELEMENTS, &all));
        }
    }
}

impl ChainSpec {
    /// Matches packets whose address is in the set for their IP version.
    fn of_packet(&self, [four, six]: SetNames) -> Rule {
        let (protocol, set, length) = match self.version {
            IpVersion::Four => (NFPROTO_IPV4, four, 4),
            IpVersion::Six => (NFPROTO_IPV6, six, 16),
        };
        let family = match self.family {
            Family::Inet => meta_load(NFT_META_NFPROTO).and(compare(&[protocol])),
            Family::Ip | Family::Ip6 | Family::Arp => Rule::default(),
        };
        family.and(load(self.address_at, length)).and(lookup(set, false))
    }

    fn is_for_nat(&self) -> bool {
        self.family == Family::Inet
            && [NF_INET_PRE_ROUTING, NF_INET_POST_ROUTING].contains(&self.hook)
    }

    /// The drop table's priority: ahead of other firewall rules, but after SNAT has restored the VIP in a reply.
    fn priority(&self) -> i32 {
        if self.hook == NF_INET_POST_ROUTING { 450 } else { -450 }
    }

    /// `fib daddr type local`, or `saddr` for outgoing packets.
    fn is_local(&self) -> Rule {
        let address =
            if self.hook == NF_INET_POST_ROUTING { NFTA_FIB_F_SADDR } else { NFTA_FIB_F_DADDR };
        address_type(address).and(compare(&RTN_LOCAL.to_ne_bytes()))
    }

    /// Inverts the highest bit of the protocol number. Doing so twice restores the packet and its checksum.
    fn invert_protocol(&self) -> Rule {
        // The TTL is included, because nft 1.0 cannot load a saved rule that changes a single byte of an IPv4 header.
        let (at, length, bits): (u32, u32, &[u8]) = match self.version {
            IpVersion::Four => (8, 2, &[0, 0x80]),
            IpVersion::Six => (6, 1, &[0x80]),
        };

        let invert = bitwise(length, &vec![0xff; bits.len()], bits);
        load(at, length).and(invert).and(store(at, length))
    }
}

fn unmarked() -> Rule {
    mark_and(MARK).and(compare(&0u32.to_ne_bytes()))
}
