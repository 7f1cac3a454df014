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

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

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
const TICKET: [IpAddr; 1] = [IpAddr::V4(SENTINEL)];
/// No rule uses this set of the drop table. Its only element identifies the cluster that the table belongs to.
const LABEL_SET: &str = "cluster";

/// The firewall mark of a packet that has a permit.
const MARK: u32 = 0x4000_0000;

/// Reserved addresses whose presence in the VIP sets enables the drop rules of `pre` and `post`. After a downgrade,
/// those chains remain but no packet is marked for them. Earlier releases refill the sets, which disables the rules.
const SENTINEL: Ipv4Addr = Ipv4Addr::new(0, 0, 0, 2);
const SENTINEL6: Ipv6Addr = Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 2);

const PREROUTING: u32 = 0;
const INPUT: u32 = 1;
const OUTPUT: u32 = 3;
const POSTROUTING: u32 = 4;

/// The priorities on either side of LVS, which has 98 and 99 on the input hook.
const BEFORE_LVS: i32 = 97;
const AFTER_LVS: i32 = 101;
/// Neighbour solicitations and advertisements, both of which update a neighbour's cache.
const NEIGHBOUR_DISCOVERY: [u8; 2] = [135, 136];

/// Table flag: only the owner can change the table, which is deleted when the owner's socket closes.
const FLAG_OWNER: u32 = 2;
/// Table flag: the table outlives its owner, and the next process may take it over. Flushing the ruleset does not
/// remove it.
const FLAG_PERSIST: u32 = 4;

/// The nftables key type and key length of IPv4 and IPv6 addresses.
const KEY_TYPES: [(u32, u32); 2] = [(7, 4), (8, 16)];
const HAS_TIMEOUTS: u32 = 0x10;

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
    side(Family::Inet, PREROUTING, "pre", IpVersion::Four, 16),
    side(Family::Inet, POSTROUTING, "post", IpVersion::Four, 12),
    side(Family::Inet, PREROUTING, "pre", IpVersion::Six, 24),
    side(Family::Inet, POSTROUTING, "post", IpVersion::Six, 8),
    side(Family::Inet, INPUT, "in", IpVersion::Four, 16),
    side(Family::Inet, OUTPUT, "out", IpVersion::Four, 12),
    side(Family::Inet, INPUT, "in", IpVersion::Six, 24),
    side(Family::Inet, OUTPUT, "out", IpVersion::Six, 8),
    ChainSpec { sender_at: Some(14), ..side(Family::Arp, 0, "in", IpVersion::Four, 24) },
    side(Family::Arp, 1, "out", IpVersion::Four, 14),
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
    let addresses = &[addresses, &[IpAddr::V4(SENTINEL), IpAddr::V6(SENTINEL6)]].concat();
    let mut batch = Batch::default();
    let flags = match wall {
        DropTableMode::Owned => FLAG_OWNER | FLAG_PERSIST,
        DropTableMode::Open => 0,
    };
    table(&mut batch, DROP_TABLE, flags, &[VIP_SETS, SERVED_SETS], 0);
    label(&mut batch, cluster);

    for family in [Family::Inet, Family::Arp] {
        for set in VIP_SETS.into_iter().chain(SERVED_SETS) {
            let all = Attributes::default().text(1, DROP_TABLE).text(2, set);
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
            let fenced = fenced.and(side.is_local()).and(side.has_sentinel());
            rule(&mut batch, &side, DROP_TABLE, fenced.and(drop_it()));
        }
        rule(&mut batch, &side, DROP_TABLE, of_ours().and(mark_and(!MARK)).and(set_mark()));
    }
    batch
}

/// Labels the drop table. Unlike a comment, a set can be added to the table of an earlier release.
fn label(batch: &mut Batch, cluster: u32) {
    const UNUSED_ID: u32 = 100;

    // The number is stored as an IPv4 address, whose byte order survives saving and loading the ruleset.
    let [(kind, length), _] = KEY_TYPES;
    let set = label_set().number(4, kind).number(5, length).number(10, UNUSED_ID);
    batch.add(Family::Inet, MessageType::NewSet, &set);
    batch.add(Family::Inet, MessageType::DeleteElement, &label_set());
    batch.add(Family::Inet, MessageType::NewElement, &label_element(cluster));
}

fn label_set() -> Attributes {
    Attributes::default().text(1, DROP_TABLE).text(2, LABEL_SET)
}

fn label_element(cluster: u32) -> Attributes {
    let element = Attributes::default().nested(1, &data(&cluster.to_be_bytes()));
    label_set().nested(3, &Attributes::default().nested(1, &element))
}

/// A query that fails unless the drop table has the label of `cluster`, or any label if that is `None`.
pub(super) fn find_label(cluster: Option<u32>) -> Batch {
    let mut batch = Batch::default();
    match cluster {
        Some(cluster) => batch.add(Family::Inet, MessageType::GetElement, &label_element(cluster)),
        None => batch.add(Family::Inet, MessageType::GetSet, &label_set()),
    }
    batch
}

/// Accepts the packets of the served addresses that have no permit, ahead of the drop rules.
fn real_server_rules(batch: &mut Batch) {
    let inet = || CHAINS.iter().filter(|side| side.family == Family::Inet);
    for (name, priority) in [("before_lvs", BEFORE_LVS), ("after_lvs", AFTER_LVS)] {
        let sides =
            || inet().filter(|it| it.hook == INPUT).map(|it| ChainSpec { chain: name, ..*it });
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
        if side.hook == INPUT {
            // This chain clears the mark of a permit, so from here on the mark means the opposite.
            rule(
                batch,
                side,
                DROP_TABLE,
                without_permit().and(mark_or(MARK)).and(set_mark()).and(accept()),
            );
            continue;
        }

        if (side.hook, side.version) == (OUTPUT, IpVersion::Six) {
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
    table(&mut batch, PERMIT_TABLE, FLAG_OWNER, &[PERMIT_SETS, TICKET_SETS], HAS_TIMEOUTS);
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
    let all = Attributes::default().text(1, PERMIT_TABLE).text(2, TICKET_SETS[0]);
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
    table(&mut batch, "vipward_test", FLAG_OWNER, &[PERMIT_SETS], HAS_TIMEOUTS);
    batch
}

/// A change without effect on the permit table, which fails if the kernel lacks the module `nft_fib_inet`.
pub(super) fn nat_probe() -> Batch {
    let mut batch = Batch::default();
    let side = side(Family::Inet, PREROUTING, "probe", IpVersion::Four, 16);
    chain(&mut batch, &side, PERMIT_TABLE, 0);
    rule(&mut batch, &side, PERMIT_TABLE, side.is_local());
    let name = Attributes::default().text(1, PERMIT_TABLE).text(3, side.chain);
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
    batch.add(family, MessageType::DeleteTable, &Attributes::default().text(1, name));
    batch
}

/// Creates a table and its address sets in both families.
fn table(batch: &mut Batch, name: &str, flags: u32, sets: &[SetNames], set_flags: u32) {
    let mut ids = 1..;
    for family in [Family::Inet, Family::Arp] {
        let table = Attributes::default().text(1, name).number(2, flags);
        batch.add(family, MessageType::NewTable, &table);
        for (set, (kind, length)) in sets.iter().flat_map(|it| it.iter().zip(KEY_TYPES)) {
            let of = Attributes::default().text(1, name).text(2, set).number(3, set_flags);
            let of = of.number(4, kind).number(5, length).number(10, ids.next().unwrap_or(0));
            batch.add(family, MessageType::NewSet, &of);
        }
    }
}

/// Creates a chain, or flushes an existing one.
fn chain(batch: &mut Batch, side: &ChainSpec, table: &str, priority: i32) {
    let hook = Attributes::default().number(1, side.hook).bytes(2, &priority.to_be_bytes());
    let chain = Attributes::default().text(1, table).text(3, side.chain).nested(4, &hook);
    batch.add(side.family, MessageType::NewChain, &chain.text(7, "filter"));
    let all = Attributes::default().text(1, table).text(2, side.chain);
    batch.add(side.family, MessageType::DeleteRule, &all);
}

fn rule(batch: &mut Batch, side: &ChainSpec, table: &str, expressions: Rule) {
    let of = Attributes::default().text(1, table).text(2, side.chain);
    batch.add(side.family, MessageType::NewRule, &of.nested(4, &expressions.0));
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
        let mut element = Attributes::default().nested(1, &key);
        if let Some(within) = within {
            let millis = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
            element = element.bytes(4, &millis.to_be_bytes());
        }
        all.nested(1, &element)
    };

    for (set, version) in sets.into_iter().zip([IpVersion::Four, IpVersion::Six]) {
        // ARP applies only to IPv4.
        let mine = |ip: &&IpAddr| {
            IpVersion::of(ip) == version && (family, version) != (Family::Arp, IpVersion::Six)
        };
        let mut mine = addresses.iter().filter(mine).peekable();
        if mine.peek().is_some() {
            let all = mine.fold(Attributes::default(), element);
            let of = Attributes::default().text(1, table).text(2, set);
            batch.add(family, verb, &of.nested(3, &all));
        }
    }
}

/// A rule's expressions, all of which use the same register.
#[derive(Default)]
struct Rule(Attributes);

const REGISTER: u32 = 1;

impl Rule {
    fn of(name: &str, what: &Attributes) -> Self {
        let part = Attributes::default().text(1, name).nested(2, what);
        Self(Attributes::default().nested(1, &part))
    }

    fn and(self, other: Self) -> Self {
        Self(self.0.then(&other.0))
    }
}

impl ChainSpec {
    /// Matches packets whose address is in the set for their IP version.
    fn of_packet(&self, [four, six]: SetNames) -> Rule {
        let (protocol, set, length) = match self.version {
            IpVersion::Four => (2, four, 4),
            IpVersion::Six => (10, six, 16),
        };
        let family = match self.family {
            Family::Inet => meta_load(15).and(compare(&[protocol])),
            Family::Ip | Family::Ip6 | Family::Arp => Rule::default(),
        };
        family.and(load(self.address_at, length)).and(lookup(set, false))
    }

    fn is_for_nat(&self) -> bool {
        self.family == Family::Inet && [PREROUTING, POSTROUTING].contains(&self.hook)
    }

    /// The drop table's priority: ahead of other firewall rules, but after SNAT has restored the VIP in a reply.
    fn priority(&self) -> i32 {
        if self.hook == POSTROUTING { 450 } else { -450 }
    }

    /// `fib daddr type local`, or `saddr` for outgoing packets.
    fn is_local(&self) -> Rule {
        const ADDRESS_TYPE: u32 = 3;
        const LOCAL: u32 = 2;
        let address = if self.hook == POSTROUTING { 1 } else { 2 };
        let query = Attributes::default().number(1, REGISTER).number(2, ADDRESS_TYPE);
        Rule::of("fib", &query.number(3, address)).and(compare(&LOCAL.to_ne_bytes()))
    }

    /// Inverts the highest bit of the protocol number. Doing so twice restores the packet and its checksum.
    fn invert_protocol(&self) -> Rule {
        // The TTL is included, because nft 1.0 cannot load a saved rule that changes a single byte of an IPv4 header.
        let (at, length, bits): (u32, u32, &[u8]) = match self.version {
            IpVersion::Four => (8, 2, &[0, 0x80]),
            IpVersion::Six => (6, 1, &[0x80]),
        };

        let registers =
            Attributes::default().number(1, REGISTER).number(2, REGISTER).number(3, length);
        let invert = registers.nested(4, &data(&vec![0xff; bits.len()])).nested(5, &data(bits));
        let store =
            Attributes::default().number(5, REGISTER).number(2, 1).number(3, at).number(4, length);
        load(at, length).and(Rule::of("bitwise", &invert)).and(Rule::of("payload", &store))
    }

    /// Looks up the sentinel. It overwrites the packet's address in the register, so that `nft` can list the rule.
    fn has_sentinel(&self) -> Rule {
        let [four, six] = VIP_SETS;
        let (set, length, sentinel) = match self.version {
            IpVersion::Four => (four, 4, SENTINEL.octets().to_vec()),
            IpVersion::Six => (six, 16, SENTINEL6.octets().to_vec()),
        };
        let registers = Attributes::default().number(1, REGISTER).number(2, REGISTER);
        let cleared = registers.number(3, length).nested(4, &data(&vec![0; sentinel.len()]));
        let overwrite = Rule::of("bitwise", &cleared.nested(5, &data(&sentinel)));
        load(self.address_at, length).and(overwrite).and(lookup(set, false))
    }
}

fn data(value: &[u8]) -> Attributes {
    Attributes::default().bytes(1, value)
}

fn load(at: u32, length: u32) -> Rule {
    let network_header = Attributes::default().number(1, REGISTER).number(2, 1);
    Rule::of("payload", &network_header.number(3, at).number(4, length))
}

fn lookup(set: &str, absent: bool) -> Rule {
    let what = Attributes::default().text(1, set).number(2, REGISTER);
    Rule::of("lookup", &if absent { what.number(5, 1) } else { what })
}

fn meta_load(key: u32) -> Rule {
    Rule::of("meta", &Attributes::default().number(1, REGISTER).number(2, key))
}

fn compare(value: &[u8]) -> Rule {
    Rule::of("cmp", &Attributes::default().number(1, REGISTER).number(2, 0).nested(3, &data(value)))
}

/// The packet's mark: `mark & keep ^ turn`.
fn mark(keep: u32, turn: u32) -> Rule {
    let registers = Attributes::default().number(1, REGISTER).number(2, REGISTER).number(3, 4);
    let what = registers.nested(4, &data(&keep.to_ne_bytes()));
    meta_load(3).and(Rule::of("bitwise", &what.nested(5, &data(&turn.to_ne_bytes()))))
}

fn mark_and(bits: u32) -> Rule {
    mark(bits, 0)
}

fn mark_or(bits: u32) -> Rule {
    mark(!bits, bits)
}

fn set_mark() -> Rule {
    Rule::of("meta", &Attributes::default().number(2, 3).number(3, REGISTER))
}

fn unmarked() -> Rule {
    mark_and(MARK).and(compare(&0u32.to_ne_bytes()))
}

/// `icmpv6 type KIND`
fn is_icmpv6(kind: u8) -> Rule {
    const META_PROTOCOL: u32 = 16;
    const ICMPV6: u8 = 58;
    let transport_header = Attributes::default().number(1, REGISTER).number(2, 2);
    let message_type = Rule::of("payload", &transport_header.number(3, 0).number(4, 1));
    meta_load(META_PROTOCOL).and(compare(&[ICMPV6])).and(message_type).and(compare(&[kind]))
}

fn drop_it() -> Rule {
    verdict(0)
}

fn accept() -> Rule {
    verdict(1)
}

fn verdict(code: u32) -> Rule {
    let verdict = Attributes::default().nested(2, &Attributes::default().number(1, code));
    Rule::of("immediate", &Attributes::default().number(1, 0).nested(2, &verdict))
}
