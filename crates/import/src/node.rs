//! Parses one node's whole configuration: instances, sync groups, scripts and tracked processes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::command::{Notify, ScriptCommand, command, notifies, quoting};
use crate::instance::{
    InstanceContext, Located, Track, TrackKind, VrrpInstance, default_misses, instance, tracks,
};
use crate::lex::{Lines, lines};
use crate::note::{ConfLocation, ImportError, Note, NoteKind, shown};
use crate::review::ScriptCopy;
use crate::startup_values;
use crate::tree::{Entry, tree};
use crate::watchdog::Watchdog;
use crate::{ConfFile, FileResolver};

/// The keywords that are converted in both instances and sync groups.
const TRACKS_AND_HOOKS: [&str; 8] = [
    "track_script",
    "track_interface",
    "track_process",
    "notify_master",
    "notify_backup",
    "notify_fault",
    "notify_stop",
    "notify",
];

/// A `vrrp_script`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Script {
    pub(crate) name: String,
    pub(crate) command: ScriptCommand,
    /// The line with the command.
    pub(crate) command_at: ConfLocation,
    /// Set if the command only stops keepalived when a service is down.
    pub(crate) watchdog: Option<Watchdog>,
    pub(crate) interval: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) rise: u32,
    pub(crate) fall: u32,
    weight: i32,
    reverse: bool,
    pub(crate) at: ConfLocation,
    pub(crate) end: usize,
}

/// A `vrrp_track_process`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) process: Vec<String>,
    pub(crate) quorum: u32,
    /// How long the process must be gone before it counts as down: `terminate_delay` or `delay`.
    pub(crate) terminate_delay: Option<Located<Duration>>,
    /// How long it must be back before it counts as up: `fork_delay` or `delay`.
    pub(crate) fork_delay: Option<Located<Duration>>,
    weight: i32,
    reverse: bool,
    pub(crate) at: ConfLocation,
    pub(crate) end: usize,
}

/// A `vrrp_sync_group`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct SyncGroup {
    pub(crate) name: String,
    pub(crate) at: ConfLocation,
    pub(crate) end: usize,
    pub(crate) members: Vec<String>,
    pub(crate) tracks: Vec<Track>,
    pub(crate) notify: Vec<Notify>,
}

/// A keyword without a meaning for vipward.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Dropped {
    pub(crate) keyword: String,
    pub(crate) at: ConfLocation,
    pub(crate) end: usize,
}

/// One node's file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// The name of the node's configuration file.
    pub(crate) file: String,
    /// The whole configuration, for comparison with other nodes.
    pub(crate) entries: Vec<Entry>,
    /// The scripts that its commands run.
    pub(crate) copies: Vec<ScriptCopy>,
    pub(crate) instances: Vec<VrrpInstance>,
    pub(crate) groups: Vec<SyncGroup>,
    pub(crate) scripts: Vec<Script>,
    pub(crate) processes: Vec<Process>,
    pub(crate) dropped: Vec<Dropped>,
    /// `virtual_server`, `virtual_server_group`, `SSL`, and the LVS lines of `global_defs`.
    pub(crate) lvs: Vec<Entry>,
    pub(crate) sync_daemon: Option<ConfLocation>,
    /// The host names in `@` conditions, each with its first line.
    pub(crate) conditions: Vec<(String, ConfLocation)>,
    pub(crate) router_id: Option<String>,
    pub(crate) notes: Vec<Note>,
}

/// Reads a file as the node of that name does.
pub(crate) fn node(
    text: &ConfFile,
    name: &str,
    resolver: &dyn FileResolver,
) -> Result<Node, ImportError> {
    let Lines { lines, mut notes, conditions, .. } = lines(text, name, resolver)?;
    let unresolved = startup_values::gaps(&lines);
    let (entries, more) = tree(lines)?;
    notes.extend(more);
    let mut node = Node {
        name: name.to_owned(),
        file: text.name.clone(),
        notes,
        conditions,
        ..Node::default()
    };

    let globals = || entries.iter().filter(|it| it.is("global_defs")).flat_map(|it| &it.body);
    let mut version =
        globals().filter(|it| it.is("vrrp_version")).filter_map(|it| it.value().ok()?.parse().ok());
    let version = version.next_back().unwrap_or(2);
    let misses = default_misses(globals(), &mut node.notes)?;
    let members = members(&entries);

    for entry in &entries {
        match entry.keyword() {
            "vrrp_script" => node.script(entry)?,
            "vrrp_track_process" | "track_process" => node.process(entry)?,
            "vrrp_sync_group" => node.group(entry, version, &misses)?,
            "vrrp_instance" => node.instance(entry, version, &misses, &members)?,
            "virtual_server" | "virtual_server_group" | "SSL" => node.lvs.push(entry.clone()),
            "global_defs" => entry.body.iter().for_each(|entry| node.global(entry)),
            _ => node.drop(entry),
        }
    }

    for group in &node.groups {
        if !node.instances.iter().any(|it| group.members.contains(&it.name)) {
            let why = format!("{} is omitted, because it has no instance", shown(&group.name));
            node.notes.push(Note::warning(&group.at, why));
        }
    }

    // Other notes about these lines would judge a value that keepalived never reads.
    let unresolved_lines: BTreeSet<_> = unresolved.iter().map(|gap| &gap.at).collect();
    node.notes.retain(|note| {
        matches!(note.kind, NoteKind::Gap(_)) || !unresolved_lines.contains(&note.at)
    });
    node.notes.extend(unresolved);

    node.entries = entries;
    Ok(node)
}

/// The instances whose weights do not count, since they are in a sync group.
fn members(entries: &[Entry]) -> Vec<String> {
    let weighs = |entry: &Entry| {
        ["global_tracking", "sync_group_tracking_weight"].contains(&entry.keyword())
    };
    let groups =
        entries.iter().filter(|it| it.is("vrrp_sync_group") && !it.body.iter().any(weighs));
    groups.flat_map(group_members).collect()
}

fn group_members(entry: &Entry) -> Vec<String> {
    let lists = entry.body.iter().filter(|entry| entry.is("group")).take(1);
    lists.flat_map(|list| &list.body).flat_map(|entry| entry.words.clone()).collect()
}

impl Node {
    fn drop(&mut self, entry: &Entry) {
        let keyword = entry.keyword().to_owned();
        self.dropped.push(Dropped { keyword, at: entry.at.clone(), end: entry.end });
    }

    fn global(&mut self, entry: &Entry) {
        match entry.keyword() {
            "lvs_sync_daemon" => self.sync_daemon = Some(entry.at.clone()),
            keyword if crate::lvs::global(keyword).is_some() => {
                self.lvs.push(entry.clone());
                return;
            }
            "vrrp_version" | "vrrp_down_timer_adverts" => return,
            "router_id" => self.router_id = entry.words.get(1).cloned(),
            _ => {}
        }
        if !entry.is("lvs_sync_daemon") {
            self.drop(entry);
        }
    }

    /// The weight of a script or process, if it has already been defined.
    fn weight(&self, what: TrackKind, name: &str) -> Option<(i32, bool)> {
        match what {
            TrackKind::Script => {
                self.scripts.iter().find(|it| it.name == name).map(|it| (it.weight, it.reverse))
            }
            TrackKind::Process => {
                self.processes.iter().find(|it| it.name == name).map(|it| (it.weight, it.reverse))
            }
            TrackKind::Interface => None,
        }
    }

    /// Warns about a duplicate definition if `taken`, and returns `taken`. keepalived keeps the first definition.
    fn is_second(&mut self, entry: &Entry, taken: bool) -> bool {
        if taken {
            let why = format!(
                "{} is already defined; keepalived uses the first definition",
                shown(&entry.text)
            );
            self.notes.push(Note::warning(&entry.at, why));
        }
        taken
    }

    fn instance(
        &mut self,
        entry: &Entry,
        version: u32,
        misses: &Located<u32>,
        members: &[String],
    ) -> Result<(), ImportError> {
        let [_, name] = entry.words.as_slice() else {
            let why = format!(
                "keepalived ignores {}, because an instance needs exactly one name; use a single \
                 word",
                shown(&entry.text)
            );
            return Err(ImportError::at(&entry.at, why));
        };
        if self.is_second(entry, self.instances.iter().any(|it| it.name == *name)) {
            return Ok(());
        }

        let mut notes = Vec::new();
        let weight = |what, name: &str| self.weight(what, name);
        let around =
            InstanceContext { version, misses, weight: &weight, in_group: members.contains(name) };
        let instance = instance(entry, &around, &mut notes)?;
        if instance.router_id.is_none() {
            let why = format!(
                "{name} has no virtual_router_id, so keepalived does not run this instance"
            );
            notes.push(Note::warning(&entry.at, why));
        }
        self.notes.extend(notes);
        self.instances.push(instance);

        for entry in &entry.body {
            match entry.keyword() {
                "interface"
                | "priority"
                | "advert_int"
                | "down_timer_adverts"
                | "nopreempt"
                | "preempt"
                | "preempt_delay"
                | "unicast_src_ip"
                | "mcast_src_ip"
                | "unicast_peer"
                | "virtual_ipaddress"
                | "virtual_ipaddress_excluded"
                | "version" => {}
                keyword if TRACKS_AND_HOOKS.contains(&keyword) => {}
                "lvs_sync_daemon_interface" => self.sync_daemon = Some(entry.at.clone()),
                _ => self.drop(entry),
            }
        }
        Ok(())
    }

    fn group(
        &mut self,
        entry: &Entry,
        version: u32,
        misses: &Located<u32>,
    ) -> Result<(), ImportError> {
        let name = entry.value()?.to_owned();
        if self.is_second(entry, self.groups.iter().any(|it| it.name == name)) {
            return Ok(());
        }

        let mut notes = Vec::new();
        let weight = |what, name: &str| self.weight(what, name);
        let around = InstanceContext { version, misses, weight: &weight, in_group: false };
        let tracks = tracks(entry, &around, None, false, &mut notes);
        self.notes.extend(notes);

        for entry in &entry.body {
            match entry.keyword() {
                "group" | "global_tracking" | "sync_group_tracking_weight" => {}
                keyword if TRACKS_AND_HOOKS.contains(&keyword) => {}
                _ => self.drop(entry),
            }
        }

        let notify = notifies(entry, &mut self.notes)?;
        self.groups.push(SyncGroup {
            name,
            at: entry.at.clone(),
            end: entry.end,
            members: group_members(entry),
            tracks,
            notify,
        });
        Ok(())
    }

    fn script(&mut self, entry: &Entry) -> Result<(), ImportError> {
        let name = entry.value()?.to_owned();
        if self.is_second(entry, self.scripts.iter().any(|it| it.name == name)) {
            return Ok(());
        }

        let mut script = Script {
            name,
            command: ScriptCommand::default(),
            command_at: entry.at.clone(),
            watchdog: None,
            interval: Duration::from_secs(1),
            timeout: None,
            rise: 1,
            fall: 1,
            weight: 0,
            reverse: false,
            at: entry.at.clone(),
            end: entry.end,
        };

        for entry in &entry.body {
            match entry.keyword() {
                "script" => {
                    entry.value()?;
                    let (command, rest) = command(entry)?;
                    self.notes.extend(quoting(entry, &rest));
                    script.command = command;
                    script.command_at = entry.at.clone();
                }
                "interval" => script.interval = self.interval(entry)?,
                "timeout" => script.timeout = Some(self.interval(entry)?),
                "rise" => script.rise = count(entry.value()?),
                "fall" => script.fall = count(entry.value()?),
                "weight" => {
                    let (weight, reverse) = self.weight_of(entry)?;
                    (script.weight, script.reverse) = (weight, script.reverse || reverse);
                }
                _ => self.drop(entry),
            }
        }

        if script.command.words.is_empty() {
            let why = format!("{} has no script, so keepalived ignores it", shown(&entry.text));
            self.notes.push(Note::warning(&entry.at, why));
        } else {
            self.scripts.push(script);
        }
        Ok(())
    }

    fn process(&mut self, entry: &Entry) -> Result<(), ImportError> {
        let name = entry.value()?.to_owned();
        if self.is_second(entry, self.processes.iter().any(|it| it.name == name)) {
            return Ok(());
        }

        let mut process = Process {
            name,
            process: Vec::new(),
            quorum: 1,
            terminate_delay: None,
            fork_delay: None,
            weight: 0,
            reverse: false,
            at: entry.at.clone(),
            end: entry.end,
        };

        for entry in &entry.body {
            match entry.keyword() {
                "process" => {
                    entry.value()?;
                    process.process = entry.words.get(1..).unwrap_or_default().to_vec();
                }
                "quorum" => process.quorum = count(entry.value()?),
                "weight" => {
                    let (weight, reverse) = self.weight_of(entry)?;
                    let weight = if (-253..=253).contains(&weight) { weight } else { 0 };
                    (process.weight, process.reverse) = (weight, reverse);
                }
                keyword @ ("delay" | "terminate_delay" | "fork_delay") => {
                    let seconds = entry.value()?.parse().ok();
                    let Some(value) = seconds.and_then(|it| Duration::try_from_secs_f64(it).ok())
                    else {
                        self.drop(entry);
                        continue;
                    };
                    let delay = Some(Located { value, at: Some(entry.at.clone()) });
                    if keyword != "fork_delay" {
                        process.terminate_delay.clone_from(&delay);
                    }
                    if keyword != "terminate_delay" {
                        process.fork_delay = delay;
                    }
                }
                _ => self.drop(entry),
            }
        }

        if process.process.is_empty() {
            let why = format!("{} has no process, so keepalived ignores it", shown(&entry.text));
            self.notes.push(Note::warning(&entry.at, why));
        } else {
            self.processes.push(process);
        }
        Ok(())
    }

    /// Parses seconds. Anything except a positive number means one second.
    fn interval(&mut self, entry: &Entry) -> Result<Duration, ImportError> {
        const SECOND: Duration = Duration::from_secs(1);
        const DAY: f64 = 86_400.0;

        let text = entry.value()?;
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let value =
            text.get(..end).and_then(|text| text.parse::<f64>().ok()).filter(|value| *value > 0.0);
        let Some(value) = value else {
            let why =
                format!("{} is not a positive number, so keepalived uses 1 s", shown(&entry.text));
            self.notes.push(Note::warning(&entry.at, why));
            return Ok(SECOND);
        };

        if value < 1.0 {
            let why = "keepalived 2.2.7 and earlier raise values below 1 s to 1 s; the import \
                       keeps the value, as later versions do";
            self.notes.push(Note::info(&entry.at, why));
        }
        Ok(Duration::from_secs_f64(value.min(DAY)))
    }

    /// keepalived reports a script's weight that is out of range, but still uses it.
    fn weight_of(&mut self, entry: &Entry) -> Result<(i32, bool), ImportError> {
        let reverse = entry.words.get(2).is_some_and(|word| word == "reverse");
        let weight: Option<i32> = entry.value()?.parse().ok();
        if !weight.is_some_and(|weight| (-253..=253).contains(&weight)) {
            let why = format!("{} is not between -253 and 253", shown(&entry.text));
            self.notes.push(Note::warning(&entry.at, why));
        }
        Ok((weight.unwrap_or_default().clamp(-1000, 1000), reverse))
    }
}

/// Parses a count. Anything except a positive number means 1.
fn count(text: &str) -> u32 {
    text.parse().unwrap_or(1).max(1)
}
