//! The tables: a wall that drops what comes for an announced address or leaves from it, and passes, by which packets
//! get through. In nft's words, for IPv4; IPv6 has the same with sets of its own, and ARP by the addresses
//! in its packets:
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

use std::net::IpAddr;
use std::time::Duration;

use super::batch::{Attributes, Batch, Family, Verb};

const WALL: &str = "vipward_wall";
const PERMIT: &str = "vipward_permit";
/// A set of IPv4 addresses, and one of IPv6.
type Sets = [&'static str; 2];
const OURS: Sets = ["ours", "ours6"];
const LIVE: Sets = ["live", "live6"];

/// What a packet with a permit is marked by.
const MARK: u32 = 0x4000_0000;

/// The owner alone changes a table, and it goes with the owner's socket.
const OWNED: u32 = 2;
/// It stays, and whoever comes next may own it. Nothing that empties nftables takes it away.
const STAYS: u32 = 4;

/// What nft calls them, and their length.
const ADDRESSES: [(u32, u32); 2] = [(7, 4), (8, 16)];
const HAS_TIMEOUTS: u32 = 0x10;

/// How firm the wall is: by the kernel's version.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Wall {
    /// Since 6.9 only its owner can take it away.
    Owned,
    /// Anybody can: it is put back with each renewal.
    Open,
}

/// Which packets a chain sees, and by which address in them.
struct Side {
    family: Family,
    chain: &'static str,
    hook: u32,
    version: Version,
    /// From the beginning of the IP or ARP header.
    address_at: u32,
    /// Of packets for an address: whence they come. A neighbour that announces an address of ours is to be heard.
    sender_at: Option<u32>,
}

/// Of the packets' addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Version {
    Four,
    Six,
}

impl Version {
    fn of(ip: &IpAddr) -> Self {
        if ip.is_ipv4() { Self::Four } else { Self::Six }
    }
}

const fn side(family: Family, hook: u32, chain: &'static str, version: Version, at: u32) -> Side {
    Side { family, chain, hook, version, address_at: at, sender_at: None }
}

const SIDES: [Side; 6] = [
    side(Family::Inet, 1, "in", Version::Four, 16),
    side(Family::Inet, 3, "out", Version::Four, 12),
    side(Family::Inet, 1, "in", Version::Six, 24),
    side(Family::Inet, 3, "out", Version::Six, 8),
    Side { sender_at: Some(14), ..side(Family::Arp, 0, "in", Version::Four, 24) },
    side(Family::Arp, 1, "out", Version::Four, 14),
];

/// The wall for these addresses, whatever was there before.
pub(super) fn wall(addresses: &[IpAddr], wall: Wall) -> Batch {
    let mut batch = Batch::default();
    let flags = match wall {
        Wall::Owned => OWNED | STAYS,
        Wall::Open => 0,
    };
    table(&mut batch, WALL, flags, OURS, 0);
    for family in [Family::Inet, Family::Arp] {
        for set in OURS {
            let all = Attributes::default().text(1, WALL).text(2, set);
            batch.add(family, Verb::DeleteElement, &all); // It may have those of an earlier configuration.
        }
        elements(&mut batch, family, Verb::NewElement, (WALL, OURS), addresses, None);
    }
    SIDES.iter().for_each(|side| chain(&mut batch, side, WALL, -450));
    for side in SIDES {
        let of_ours = || side.of_packet(OURS);
        let unmarked = mark_and(MARK).and(compare(&0u32.to_ne_bytes()));
        let strangers =
            side.sender_at.map_or_else(Rule::default, |at| load(at, 4).and(lookup(OURS[0], true)));
        rule(&mut batch, &side, WALL, of_ours().and(strangers).and(unmarked).and(drop_it()));
        rule(&mut batch, &side, WALL, of_ours().and(mark_and(!MARK)).and(set_mark()));
    }
    batch
}

/// The passes, none of them given.
pub(super) fn passes() -> Batch {
    let mut batch = Batch::default();
    table(&mut batch, PERMIT, OWNED, LIVE, HAS_TIMEOUTS);
    SIDES.iter().for_each(|side| chain(&mut batch, side, PERMIT, -460));
    for side in SIDES {
        rule(&mut batch, &side, PERMIT, side.of_packet(LIVE).and(mark_or(MARK)).and(set_mark()));
    }
    batch
}

/// Passes for these addresses, which end by themselves.
pub(super) fn open(addresses: &[IpAddr], within: Duration) -> Batch {
    let mut batch = Batch::default();
    for family in [Family::Inet, Family::Arp] {
        elements(&mut batch, family, Verb::NewElement, (PERMIT, LIVE), addresses, Some(within));
    }
    batch
}

/// The same instead of those that they have. If one has ended, the kernel refuses it all.
pub(super) fn renew(addresses: &[IpAddr], within: Duration) -> Batch {
    let mut batch = Batch::default();
    for family in [Family::Inet, Family::Arp] {
        elements(&mut batch, family, Verb::DeleteElement, (PERMIT, LIVE), addresses, None);
        elements(&mut batch, family, Verb::NewElement, (PERMIT, LIVE), addresses, Some(within));
    }
    batch
}

/// They have none any more, whether they had one or not.
pub(super) fn close(addresses: &[IpAddr]) -> Batch {
    let mut batch = Batch::default();
    for family in [Family::Inet, Family::Arp] {
        for verb in [Verb::NewElement, Verb::DeleteElement] {
            elements(&mut batch, family, verb, (PERMIT, LIVE), addresses, None);
        }
    }
    batch
}

/// The wall of one family is taken down.
pub(super) fn fall(family: Family) -> Batch {
    let mut batch = Batch::default();
    batch.add(family, Verb::DeleteTable, &Attributes::default().text(1, WALL));
    batch
}

/// In both families: a table with a set of addresses.
fn table(batch: &mut Batch, name: &str, flags: u32, sets: Sets, set_flags: u32) {
    let mut ids = 1..;
    for family in [Family::Inet, Family::Arp] {
        let table = Attributes::default().text(1, name).number(2, flags);
        batch.add(family, Verb::NewTable, &table);
        for (set, (kind, length)) in sets.into_iter().zip(ADDRESSES) {
            let of = Attributes::default().text(1, name).text(2, set).number(3, set_flags);
            let of = of.number(4, kind).number(5, length).number(10, ids.next().unwrap_or(0));
            batch.add(family, Verb::NewSet, &of);
        }
    }
}

/// A chain without rules.
fn chain(batch: &mut Batch, side: &Side, table: &str, priority: i32) {
    let hook = Attributes::default().number(1, side.hook).bytes(2, &priority.to_be_bytes());
    let chain = Attributes::default().text(1, table).text(3, side.chain).nested(4, &hook);
    batch.add(side.family, Verb::NewChain, &chain.text(7, "filter"));
    let all = Attributes::default().text(1, table).text(2, side.chain);
    batch.add(side.family, Verb::DeleteRule, &all);
}

fn rule(batch: &mut Batch, side: &Side, table: &str, expressions: Rule) {
    let of = Attributes::default().text(1, table).text(2, side.chain);
    batch.add(side.family, Verb::NewRule, &of.nested(4, &expressions.0));
}

fn elements(
    batch: &mut Batch,
    family: Family,
    verb: Verb,
    (table, sets): (&str, Sets),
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
    for (set, version) in sets.into_iter().zip([Version::Four, Version::Six]) {
        // ARP is of IPv4 alone.
        let mine = |ip: &&IpAddr| {
            Version::of(ip) == version && (family, version) != (Family::Arp, Version::Six)
        };
        let mut mine = addresses.iter().filter(mine).peekable();
        if mine.peek().is_some() {
            let all = mine.fold(Attributes::default(), element);
            let of = Attributes::default().text(1, table).text(2, set);
            batch.add(family, verb, &of.nested(3, &all));
        }
    }
}

/// A rule's parts, each of which reads or writes the one register that is used here.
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

impl Side {
    /// Of packets whose address is in that set.
    fn of_packet(&self, [four, six]: Sets) -> Rule {
        let (protocol, set, length) = match self.version {
            Version::Four => (2, four, 4),
            Version::Six => (10, six, 16),
        };
        let family = match self.family {
            Family::Inet => meta_load(15).and(compare(&[protocol])),
            Family::Arp => Rule::default(),
        };
        family.and(load(self.address_at, length)).and(lookup(set, false))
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

fn drop_it() -> Rule {
    let verdict = Attributes::default().nested(2, &Attributes::default().number(1, 0));
    Rule::of("immediate", &Attributes::default().number(1, 0).nested(2, &verdict))
}
