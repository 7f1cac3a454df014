//! Parses a `vrrp_instance` block, applying keepalived's defaults and corrections.

use std::net::IpAddr;
use std::time::Duration;

use crate::command::{Notify, notifies};
use crate::note::{ConfLocation, ImportError, Note, shown};
use crate::template::filled;
use crate::tree::Entry;

/// A value with the line that sets it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Located<T> {
    /// The effective value.
    pub value: T,
    /// The line that sets the value. `None` for keepalived's default.
    pub at: Option<ConfLocation>,
}

impl<T> Located<T> {
    const fn default(value: T) -> Self {
        Self { value, at: None }
    }

    fn here(value: T, at: &ConfLocation) -> Self {
        Self { value, at: Some(at.clone()) }
    }
}

/// A virtual IP (VIP) of an instance.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VirtualAddress {
    /// The IP address, without its prefix length.
    pub ip: IpAddr,
    /// The interface given with `dev`.
    pub interface: Option<String>,
    /// The line that defines the address.
    pub at: ConfLocation,
    /// The text of that line.
    pub text: String,
    /// Options that have no equivalent in vipward, such as `label`.
    pub dropped: Vec<String>,
}

/// The type of object that an instance tracks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TrackKind {
    /// A `vrrp_script`.
    Script,
    /// A network interface.
    Interface,
    /// A `vrrp_track_process`.
    Process,
}

/// A tracked object and the effect of its failure.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Track {
    /// The type of the object.
    pub what: TrackKind,
    /// The name of the script, interface or process.
    pub name: String,
    /// The effective weight. With 0, a failure is fatal.
    pub weight: i32,
    /// Whether the result is inverted (`reverse`).
    pub reverse: bool,
    /// The line that tracks the object.
    pub at: ConfLocation,
    /// Whether the tracking line sets the weight, overriding the object's definition.
    pub own_weight: bool,
    /// Whether the object is the instance's own interface, which keepalived tracks without a line.
    pub implicit: bool,
}

/// A `vrrp_instance` with the values that keepalived would use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VrrpInstance {
    /// The instance's name.
    pub name: String,
    /// The first line of the block.
    pub at: ConfLocation,
    /// The number of the block's last line.
    pub end: usize,
    /// The value of `virtual_router_id`.
    pub router_id: Option<String>,
    /// The interface on which advertisements are sent.
    pub interface: Option<String>,
    /// Whether the initial state is master.
    pub master: bool,
    /// The VRRP priority, 1 to 255.
    pub priority: Located<u8>,
    /// The advertisement interval.
    pub interval: Located<Duration>,
    /// The number of missed advertisements after which the master is considered down.
    pub misses: Located<u32>,
    /// Whether the instance preempts a running master of lower priority.
    pub preempt: Located<bool>,
    /// The delay before preemption.
    pub preempt_delay: Located<Duration>,
    /// The source address of advertisements.
    pub source: Option<Located<IpAddr>>,
    /// The unicast peers. Empty if multicast is used.
    pub peers: Vec<Located<IpAddr>>,
    /// The VIPs.
    pub addresses: Vec<VirtualAddress>,
    /// The tracked scripts, interfaces and processes.
    pub tracks: Vec<Track>,
    /// The commands that run on state changes.
    pub notify: Vec<Notify>,
}

/// Looks up the weight of a defined script or process, and whether it is reversed.
pub(crate) type WeightOf<'a> = dyn Fn(TrackKind, &str) -> Option<(i32, bool)> + 'a;

/// Settings from outside a `vrrp_instance` block that affect its parsing.
pub(crate) struct InstanceContext<'a> {
    /// Whether `vrrp_version 3` is the default.
    pub(crate) version: u32,
    /// The default of `down_timer_adverts`.
    pub(crate) misses: &'a Located<u32>,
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
    around: &InstanceContext<'_>,
    notes: &mut Vec<Note>,
) -> Result<VrrpInstance, ImportError> {
    let mut it = VrrpInstance {
        name: entry.value()?.to_owned(),
        at: entry.at.clone(),
        end: entry.end,
        router_id: None,
        interface: None,
        master: false,
        priority: Located::default(0),
        interval: Located::default(Duration::from_secs(1)),
        misses: around.misses.clone(),
        preempt: Located::default(true),
        preempt_delay: Located::default(Duration::ZERO),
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
            // keepalived uses the first valid value.
            "version" => {
                version = version.or(entry.value()?.parse().ok().filter(|it| [2, 3].contains(it)))
            }
            "priority" => it.priority = priority(entry, notes)?,
            "advert_int" => match seconds(entry.value()?, 0.01, 255.0) {
                Some(value) => it.interval = Located::here(value, &entry.at),
                None => notes.push(ignored(entry, "between 0.01 and 255")),
            },
            "down_timer_adverts" => it.misses = misses(entry, notes)?.unwrap_or(it.misses),
            "nopreempt" => it.preempt = Located::here(false, &entry.at),
            "preempt" => it.preempt = Located::here(true, &entry.at),
            "preempt_delay" => match seconds(entry.value()?, 0.0, 1000.0) {
                Some(value) => it.preempt_delay = Located::here(value, &entry.at),
                None => {
                    it.preempt_delay = Located::default(Duration::ZERO);
                    notes.push(ignored(entry, "between 0 and 1000"));
                }
            },
            "unicast_src_ip" | "mcast_src_ip" => match address(entry.value()?) {
                Some((ip, prefix)) => {
                    if prefix {
                        let why = "the prefix length of the source address is ignored, as in \
                                   keepalived";
                        notes.push(Note::info(&entry.at, why));
                    }
                    it.source = Some(Located::here(ip, &entry.at));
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
    it.notify = notifies(entry, notes)?;
    Ok(it)
}

/// The default of `down_timer_adverts`, given the lines of `global_defs`.
pub(crate) fn default_misses<'a>(
    globals: impl Iterator<Item = &'a Entry>,
    notes: &mut Vec<Note>,
) -> Result<Located<u32>, ImportError> {
    let mut default = Located::default(3);
    for entry in globals.filter(|entry| entry.is("vrrp_down_timer_adverts")) {
        default = misses(entry, notes)?.unwrap_or(default);
    }
    Ok(default)
}

fn misses(entry: &Entry, notes: &mut Vec<Note>) -> Result<Option<Located<u32>>, ImportError> {
    let value = entry.value()?.parse().ok().filter(|value| (1..=100).contains(value));
    if value.is_none() {
        notes.push(ignored(entry, "between 1 and 100"));
    }
    Ok(value.map(|value| Located::here(value, &entry.at)))
}

fn ignored(entry: &Entry, wanted: &str) -> Note {
    Note::warning(
        &entry.at,
        format!("keepalived ignores {}, because the value is not {wanted}", shown(&entry.text)),
    )
}

impl VrrpInstance {
    fn state(&mut self, entry: &Entry, notes: &mut Vec<Note>) -> Result<(), ImportError> {
        match entry.value()? {
            "MASTER" => self.master = true,
            "BACKUP" => {}
            other => {
                self.master = false;
                let why =
                    format!("state {} is invalid; keepalived treats it as BACKUP", shown(other));
                notes.push(Note::info(&entry.at, why));
            }
        }
        Ok(())
    }

    fn peers(&mut self, entry: &Entry, notes: &mut Vec<Note>) -> Result<(), ImportError> {
        for entry in &entry.body {
            filled(&entry.at, entry.keyword())?;
            match address(entry.keyword()) {
                Some((ip, _)) => self.peers.push(Located::here(ip, &entry.at)),
                None => notes.push(ignored(entry, "an IP address")),
            }
            if entry.words.get(1).is_some_and(|word| address(word).is_some()) {
                let why = format!(
                    "{}: keepalived uses only the first address on a line",
                    shown(&entry.text)
                );
                notes.push(Note::warning(&entry.at, why));
            }
        }
        Ok(())
    }

    fn addresses(&mut self, entry: &Entry, notes: &mut Vec<Note>) -> Result<(), ImportError> {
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
                            "{}: keepalived uses only the first address on a line",
                            shown(&entry.text)
                        );
                        notes.push(Note::warning(&entry.at, why));
                    }
                    _ => dropped.push(word.clone()),
                }
            }

            self.addresses.push(VirtualAddress {
                ip,
                interface,
                at: entry.at.clone(),
                text: entry.text.clone(),
                dropped,
            });
        }
        Ok(())
    }

    /// Applies keepalived's defaults and corrections that depend on several values.
    fn settled(&mut self, version: u32, state: bool, notes: &mut Vec<Note>) {
        if self.priority.at.is_none() {
            self.priority.value = if self.master { u8::MAX } else { 100 };
        }
        // The address owner (priority 255) always starts as master.
        let master = self.master || self.priority.value == u8::MAX;
        self.master |= master && !state;

        if let (true, false, Some(at)) = (master, self.preempt.value, &self.preempt.at) {
            let why = "keepalived ignores nopreempt with state MASTER or priority 255, so \
                       failback is enabled. To disable it, set preempt = false";
            notes.push(Note::warning(at, why));
            self.preempt = Located::default(true);
        }

        if let Some(at) = self.preempt_delay.at.clone()
            && (self.master || !self.preempt.value)
        {
            let beside = if self.master { "state MASTER" } else { "nopreempt" };
            let why = format!("preempt_delay is ignored with {beside}, as in keepalived");
            notes.push(Note::info(&at, why));
            self.preempt_delay = Located::default(Duration::ZERO);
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
                "keepalived rounds advert_int to {rounded:?}; fractions of a second require \
                 vrrp_version 3"
            );
            notes.push(Note::warning(at, why));
            self.interval.value = rounded;
        }
    }
}

fn priority(entry: &Entry, notes: &mut Vec<Note>) -> Result<Located<u8>, ImportError> {
    let value = match entry.value()?.parse() {
        Ok(value @ 1..=u8::MAX) => value,
        Ok(_) | Err(_) => {
            let why =
                format!("{} is not between 1 and 255, so keepalived uses 100", shown(&entry.text));
            notes.push(Note::warning(&entry.at, why));
            100
        }
    };
    Ok(Located::here(value, &entry.at))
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
    around: &InstanceContext<'_>,
    interface: Option<&str>,
    owner: bool,
    notes: &mut Vec<Note>,
) -> Vec<Track> {
    let mut tracks: Vec<Track> = Vec::new();
    let mut seen: Vec<(TrackKind, String)> = Vec::new();

    for list in &entry.body {
        let what = match list.keyword() {
            "track_script" => TrackKind::Script,
            "track_interface" => TrackKind::Interface,
            "track_process" => TrackKind::Process,
            _ => continue,
        };
        for entry in &list.body {
            let name = entry.keyword().to_owned();
            if what == TrackKind::Interface && interface == Some(name.as_str()) {
                let why = format!(
                    "{name} is the instance's own interface, which keepalived always tracks"
                );
                notes.push(Note::info(&entry.at, why));
                continue;
            }
            if seen.contains(&(what, name.clone())) {
                let why =
                    format!("{} is already tracked; only the first entry is used", shown(&name));
                notes.push(Note::info(&entry.at, why));
                continue;
            }

            let defined = if what == TrackKind::Interface {
                Some((0, false))
            } else {
                (around.weight)(what, &name)
            };
            let Some((mut weight, mut reverse)) = defined else {
                let why = format!(
                    "{} is not defined before this line, so keepalived ignores it and it is \
                     omitted. To include it, define it earlier in the file and import again",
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
                    other => {
                        let why = format!("unknown option {} is ignored", shown(other));
                        notes.push(Note::warning(&entry.at, why));
                    }
                }
            }

            if what == TrackKind::Interface && around.in_group {
                weight = 0;
            }
            let grouped = around.in_group && what == TrackKind::Script;
            if weight != 0 && (owner || grouped) {
                let because =
                    if owner { "the priority is 255" } else { "the instance is in a sync group" };
                let why = format!(
                    "{name} is omitted: keepalived ignores a check with a weight when {because}. \
                     To make it trigger a failover, add it with fatal = true"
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
                implicit: false,
            });
        }
    }

    tracks
}
