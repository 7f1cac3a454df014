//! What a file means to one node: its instances, as keepalived takes them.

use std::net::IpAddr;
use std::time::Duration;

use crate::note::{Note, Place, Refusal, shown};
use crate::run::{Notify, notifies};
use crate::template::filled;
use crate::tree::Entry;

/// A value, and the line that has it; none for keepalived's default.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Said<T> {
    /// What counts.
    pub value: T,
    /// Where it stands.
    pub at: Option<Place>,
}

impl<T> Said<T> {
    const fn default(value: T) -> Self {
        Self { value, at: None }
    }

    fn here(value: T, at: &Place) -> Self {
        Self { value, at: Some(at.clone()) }
    }
}

/// An address that moves.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Address {
    /// The address.
    pub ip: IpAddr,
    /// The interface that it is given to.
    pub interface: Option<String>,
    /// Its line.
    pub at: Place,
    /// The line as it stands.
    pub text: String,
    /// The words that mean nothing here, like `label`.
    pub dropped: Vec<String>,
}

/// What an instance looks at.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tracked {
    /// A `vrrp_script`.
    Script,
    /// A network interface.
    Interface,
    /// A `vrrp_track_process`.
    Process,
}

/// Something that is looked at, and what its failure does.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Track {
    /// What it is.
    pub what: Tracked,
    /// Its name.
    pub name: String,
    /// The weight that counts; 0 is fatal.
    pub weight: i32,
    /// Whether it fails when it passes.
    pub reverse: bool,
    /// Where it is tracked.
    pub at: Place,
    /// Whether the weight stands there, and not where it is defined.
    pub own_weight: bool,
    /// Whether no line has it: it is the interface that an instance speaks by.
    pub is_own: bool,
}

/// One `vrrp_instance`, as keepalived takes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Instance {
    /// Its name.
    pub name: String,
    /// Where it begins.
    pub at: Place,
    /// Its last line.
    pub end: usize,
    /// `virtual_router_id`
    pub router_id: Option<String>,
    /// The interface that it speaks by.
    pub interface: Option<String>,
    /// Whether it begins as master.
    pub master: bool,
    /// 1 to 255.
    pub priority: Said<u8>,
    /// Time between two advertisements.
    pub interval: Said<Duration>,
    /// So many that are missing make a master dead.
    pub misses: Said<u32>,
    /// Whether it takes a living master's place.
    pub preempt: Said<bool>,
    /// How long it waits before it does.
    pub preempt_delay: Said<Duration>,
    /// The address that it speaks from.
    pub source: Option<Said<IpAddr>>,
    /// Whom it speaks to; nobody, where it speaks by multicast.
    pub peers: Vec<Said<IpAddr>>,
    /// What moves.
    pub addresses: Vec<Address>,
    /// What it looks at.
    pub tracks: Vec<Track>,
    /// What runs when its state changes.
    pub notify: Vec<Notify>,
}

/// The weight of what is defined, and whether it is reversed.
pub(crate) type WeightOf<'a> = dyn Fn(Tracked, &str) -> Option<(i32, bool)> + 'a;

/// What is known before an instance is read.
pub(crate) struct Around<'a> {
    /// Whether `vrrp_version 3` is the default.
    pub(crate) version: u32,
    /// The weight of a script or process that was defined before.
    pub(crate) weight: &'a WeightOf<'a>,
    /// Whether weights are those of a sync group.
    pub(crate) in_group: bool,
}

/// Keywords whose value is a number or an address.
const NUMBERS: [&str; 6] = [
    "priority",
    "advert_int",
    "virtual_router_id",
    "preempt_delay",
    "unicast_src_ip",
    "mcast_src_ip",
];

/// Reads one `vrrp_instance`.
pub(crate) fn instance(
    entry: &Entry,
    around: &Around<'_>,
    notes: &mut Vec<Note>,
) -> Result<Instance, Refusal> {
    let mut it = Instance {
        name: entry.value()?.to_owned(),
        at: entry.at.clone(),
        end: entry.end,
        router_id: None,
        interface: None,
        master: false,
        priority: Said::default(0),
        interval: Said::default(Duration::from_secs(1)),
        misses: Said::default(3),
        preempt: Said::default(true),
        preempt_delay: Said::default(Duration::ZERO),
        source: None,
        peers: Vec::new(),
        addresses: Vec::new(),
        tracks: Vec::new(),
        notify: Vec::new(),
    };
    let (mut version, mut state) = (None, false);
    for entry in &entry.body {
        if NUMBERS.contains(&entry.keyword()) {
            filled(&entry.at, entry.value()?)?;
        }
        match entry.keyword() {
            "state" => {
                state = true;
                it.state(entry, notes)?;
            }
            "interface" => it.interface = Some(entry.value()?.to_owned()),
            "virtual_router_id" => it.router_id = Some(entry.value()?.to_owned()),
            // The first counts.
            "version" => {
                version = version.or(entry.value()?.parse().ok().filter(|it| [2, 3].contains(it)))
            }
            "priority" => it.priority = priority(entry, notes)?,
            "advert_int" => match seconds(entry.value()?, 0.01, 255.0) {
                Some(value) => it.interval = Said::here(value, &entry.at),
                None => notes.push(ignored(entry, "between 0.01 and 255")),
            },
            "down_timer_adverts" => match entry.value()?.parse() {
                Ok(value @ 1..=100) => it.misses = Said::here(value, &entry.at),
                Ok(_) | Err(_) => notes.push(ignored(entry, "between 1 and 100")),
            },
            "nopreempt" => it.preempt = Said::here(false, &entry.at),
            "preempt" => it.preempt = Said::here(true, &entry.at),
            "preempt_delay" => match seconds(entry.value()?, 0.0, 1000.0) {
                Some(value) => it.preempt_delay = Said::here(value, &entry.at),
                None => {
                    it.preempt_delay = Said::default(Duration::ZERO);
                    notes.push(ignored(entry, "between 0 and 1000"));
                }
            },
            "unicast_src_ip" | "mcast_src_ip" => match address(entry.value()?) {
                Some((ip, prefix)) => {
                    if prefix {
                        let why = "the prefix behind the address has no meaning; keepalived drops \
                                   it as well";
                        notes.push(Note::told(&entry.at, why));
                    }
                    it.source = Some(Said::here(ip, &entry.at));
                }
                None => {
                    it.source = None;
                    notes.push(ignored(entry, "an IP address"));
                }
            },
            "unicast_peer" => it.peers(entry, notes)?,
            "virtual_ipaddress" | "virtual_ipaddress_excluded" => it.addresses(entry, notes)?,
            _ => {}
        }
    }
    it.settled(version.unwrap_or(around.version), state, notes);
    it.tracks = tracks(entry, around, it.interface.as_deref(), it.priority.value == u8::MAX, notes);
    it.notify = notifies(entry)?;
    Ok(it)
}

fn ignored(entry: &Entry, wanted: &str) -> Note {
    Note::warning(
        &entry.at,
        format!("{} is not {wanted}, so keepalived ignores the line", shown(&entry.text)),
    )
}

impl Instance {
    fn state(&mut self, entry: &Entry, notes: &mut Vec<Note>) -> Result<(), Refusal> {
        match entry.value()? {
            "MASTER" => self.master = true,
            "BACKUP" => {}
            other => {
                self.master = false;
                let why = format!(
                    "state {} is unknown to keepalived, which takes it as BACKUP",
                    shown(other)
                );
                notes.push(Note::told(&entry.at, why));
            }
        }
        Ok(())
    }

    fn peers(&mut self, entry: &Entry, notes: &mut Vec<Note>) -> Result<(), Refusal> {
        for entry in &entry.body {
            filled(&entry.at, entry.keyword())?;
            match address(entry.keyword()) {
                Some((ip, _)) => self.peers.push(Said::here(ip, &entry.at)),
                None => notes.push(ignored(entry, "an IP address")),
            }
            if entry.words.get(1).is_some_and(|word| address(word).is_some()) {
                let why = format!(
                    "{}: of several in one line keepalived takes the first only",
                    shown(&entry.text)
                );
                notes.push(Note::warning(&entry.at, why));
            }
        }
        Ok(())
    }

    fn addresses(&mut self, entry: &Entry, notes: &mut Vec<Note>) -> Result<(), Refusal> {
        for entry in &entry.body {
            filled(&entry.at, entry.keyword())?;
            let Some((ip, _)) = address(entry.keyword()) else {
                notes.push(ignored(entry, "an IP address"));
                continue;
            };
            let (mut interface, mut dropped) = (None, Vec::new());
            let mut words = entry.words.iter().skip(1);
            while let Some(word) = words.next() {
                match word.as_str() {
                    "dev" => interface = words.next().cloned(),
                    "brd" | "broadcast" | "scope" | "label" | "peer" | "preferred_lft" => {
                        dropped.push(word.clone());
                        words.next();
                    }
                    other if address(other).is_some() => {
                        let why = format!(
                            "{}: of several in one line keepalived takes the first only",
                            shown(&entry.text)
                        );
                        notes.push(Note::warning(&entry.at, why));
                    }
                    _ => dropped.push(word.clone()),
                }
            }
            self.addresses.push(Address {
                ip,
                interface,
                at: entry.at.clone(),
                text: entry.text.clone(),
                dropped,
            });
        }
        Ok(())
    }

    /// What keepalived makes of the values together.
    fn settled(&mut self, version: u32, state: bool, notes: &mut Vec<Note>) {
        if self.priority.at.is_none() {
            self.priority.value = if self.master { u8::MAX } else { 100 };
        }
        // The owner of the address is always master at first.
        let master = self.master || self.priority.value == u8::MAX;
        self.master |= master && !state;
        if let (true, false, Some(at)) = (master, self.preempt.value, &self.preempt.at) {
            let why = "keepalived ignores nopreempt beside state MASTER or priority 255: a better \
                       node takes the address back. For the \
                       other behaviour write preempt = false";
            notes.push(Note::warning(at, why));
            self.preempt = Said::default(true);
        }
        if let Some(at) = self.preempt_delay.at.clone()
            && (self.master || !self.preempt.value)
        {
            let beside = if self.master { "state MASTER" } else { "nopreempt" };
            let why = format!(
                "preempt_delay has no meaning beside {beside}; keepalived resets it as well"
            );
            notes.push(Note::told(&at, why));
            self.preempt_delay = Said::default(Duration::ZERO);
        }
        self.master = master;
        let six = self
            .source
            .as_ref()
            .map(|source| source.value)
            .or_else(|| self.addresses.first().map(|it| it.ip));
        let unit = if version == 3 || six.is_some_and(|ip| ip.is_ipv6()) { 10 } else { 1000 };
        let millis = u64::try_from(self.interval.value.as_millis()).unwrap_or(u64::MAX);
        let rounded = (millis.saturating_add(unit / 2) / unit).max(1).saturating_mul(unit);
        if let (true, Some(at)) = (rounded != millis, &self.interval.at) {
            let rounded = Duration::from_millis(rounded);
            let why = format!(
                "keepalived makes {rounded:?} of it: less than a second takes vrrp_version 3"
            );
            notes.push(Note::warning(at, why));
            self.interval.value = rounded;
        }
    }
}

fn priority(entry: &Entry, notes: &mut Vec<Note>) -> Result<Said<u8>, Refusal> {
    let value = match entry.value()?.parse() {
        Ok(value @ 1..=u8::MAX) => value,
        Ok(_) | Err(_) => {
            let why =
                format!("{} is not between 1 and 255, so keepalived takes 100", shown(&entry.text));
            notes.push(Note::warning(&entry.at, why));
            100
        }
    };
    Ok(Said::here(value, &entry.at))
}

/// An address without its prefix, and whether it had one.
pub(crate) fn address(text: &str) -> Option<(IpAddr, bool)> {
    let (ip, prefix) = text.split_once('/').map_or((text, false), |(ip, _)| (ip, true));
    Some((ip.parse().ok()?, prefix))
}

/// Seconds with a fraction, in these bounds.
fn seconds(text: &str, least: f64, most: f64) -> Option<Duration> {
    let value: f64 = text.parse().ok()?;
    (least..=most).contains(&value).then(|| Duration::from_secs_f64(value))
}

/// What an instance or a sync group tracks.
pub(crate) fn tracks(
    entry: &Entry,
    around: &Around<'_>,
    interface: Option<&str>,
    owner: bool,
    notes: &mut Vec<Note>,
) -> Vec<Track> {
    let mut tracks: Vec<Track> = Vec::new();
    let mut seen: Vec<(Tracked, String)> = Vec::new();
    for list in &entry.body {
        let what = match list.keyword() {
            "track_script" => Tracked::Script,
            "track_interface" => Tracked::Interface,
            "track_process" => Tracked::Process,
            _ => continue,
        };
        for entry in &list.body {
            let name = entry.keyword().to_owned();
            if what == Tracked::Interface && interface == Some(name.as_str()) {
                let why = format!(
                    "{name} is the instance's own interface, which keepalived looks at anyway"
                );
                notes.push(Note::told(&entry.at, why));
                continue;
            }
            if seen.contains(&(what, name.clone())) {
                let why = format!("{} is tracked already; the first counts", shown(&name));
                notes.push(Note::told(&entry.at, why));
                continue;
            }
            let defined = if what == Tracked::Interface {
                Some((0, false))
            } else {
                (around.weight)(what, &name)
            };
            let Some((mut weight, mut reverse)) = defined else {
                let why = format!(
                    "no {} is defined before this line, so keepalived never looked at it. Left \
                     out; to have it, move its \
                     definition up and import again",
                    shown(&name)
                );
                notes.push(Note::warning(&entry.at, why));
                continue;
            };
            seen.push((what, name.clone()));
            let mut own_weight = false;
            let mut words = entry.words.iter().skip(1);
            while let Some(word) = words.next() {
                match word.as_str() {
                    "weight" => match words.next().and_then(|word| word.parse().ok()) {
                        Some(value @ -253..=253) => {
                            (weight, own_weight) = (value, true);
                        }
                        Some(_) | None => {
                            notes.push(ignored(entry, "a weight between -253 and 253"))
                        }
                    },
                    "reverse" => reverse = true,
                    "noreverse" | "no_reverse" => reverse = false,
                    _ => {}
                }
            }
            if what == Tracked::Interface && around.in_group {
                weight = 0;
            }
            let grouped = around.in_group && what == Tracked::Script;
            if weight != 0 && (owner || grouped) {
                let because =
                    if owner { "the priority is 255" } else { "the instance is in a sync group" };
                let why = format!(
                    "{name} has a weight, and {because}: keepalived ignores it then. Left out; \
                     with fatal = true it \
                     would move the address"
                );
                notes.push(Note::warning(&entry.at, why));
                continue;
            }
            tracks.push(Track {
                what,
                name,
                weight,
                reverse,
                at: entry.at.clone(),
                own_weight,
                is_own: false,
            });
        }
    }
    tracks
}
