//! Renders the plan as `vipward.toml`. A serializer is not used, because the comments are essential.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::checks::CheckKind;
use crate::note::{Note, NoteKind, clean, is_hidden};
use crate::plan::{
    Annotated, Check, Effect, Group, Hooks, LineRange, Lvs, Plan, PlannedAddress, Voter,
};

/// Where a comment begins behind a value, if there is room.
const COLUMN: usize = 28;
/// The longest line with a comment.
const WIDTH: usize = 118;

/// The whole file.
pub(crate) fn toml(plan: &Plan, main: &str) -> String {
    let mut out = TomlWriter { text: String::new(), main: main.into() };
    let gaps = match plan.gaps {
        0 => "No gap is left.".to_owned(),
        1 => "1 gap is left: look for GAP.".to_owned(),
        gaps => format!("{gaps} gaps are left: look for GAP."),
    };
    out.comment(
        "",
        &format!(
            "Made from keepalived's files by `vipward import`. {gaps} Lines are \
                              those of {main}, where no other file is named."
        ),
    );
    out.text.push('\n');
    out.row("cluster = ", &quote(&plan.cluster.value), &plan.cluster);
    out.text.push_str("\n[timing]\n");
    out.row("heartbeat_interval = ", &quote(&span(plan.heartbeat.value)), &plan.heartbeat);
    if let Some(misses) = &plan.misses {
        out.row("misses             = ", &misses.value.to_string(), misses);
    }
    out.text.push_str("\n[security]\n");
    out.row("key_file = ", "\"/etc/vipward/cluster.key\"", &plan.key);
    out.text.push('\n');
    for voter in &plan.voters {
        out.voter(voter);
    }
    for group in &plan.groups {
        out.group(group);
    }
    if let Some(provider) = &plan.provider {
        out.text.push_str("\n[cloud]\n");
        out.row("provider = ", &quote(provider.value), provider);
    }
    if !plan.checks.is_empty() {
        out.text.push('\n');
    }
    for check in &plan.checks {
        out.check(check);
    }
    out.hooks(&plan.hooks);
    if let Some(lvs) = &plan.lvs {
        out.lvs(lvs);
    }
    out.rest(plan);
    out.text
}

struct TomlWriter {
    text: String,
    /// The file whose lines need no name.
    main: Arc<str>,
}

impl TomlWriter {
    /// A comment of its own, as many lines as it needs.
    fn comment(&mut self, indent: &str, text: &str) {
        let mut line = format!("{indent}#");
        let begin = line.len();
        for word in clean(text).split(' ').filter(|word| !word.is_empty()) {
            if line.len() > begin && line.chars().count() + word.chars().count() >= WIDTH {
                self.text.push_str(&line);
                self.text.push('\n');
                line.truncate(begin);
            }
            line.push(' ');
            line.push_str(word);
        }
        self.text.push_str(&line);
        self.text.push('\n');
    }

    /// `line 5`, `lines 5-7, 9`; where the main file says nothing, `b.conf:5`.
    fn lines(&self, from: &[LineRange]) -> String {
        let range = |(at, end): &LineRange| {
            if *end > at.line { format!("{}-{end}", at.line) } else { at.line.to_string() }
        };
        let (own, others): (Vec<&LineRange>, Vec<&LineRange>) =
            from.iter().partition(|(at, _)| at.file == self.main);
        let mut ranges: Vec<String> = Vec::new();
        for span in if own.is_empty() { &others } else { &own } {
            let range = if own.is_empty() {
                format!("{}:{}", span.0.file, range(span))
            } else {
                range(span)
            };
            if !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        let word = match ranges.as_slice() {
            _ if own.is_empty() => "",
            [one] if !one.contains('-') => "line ",
            _ => "lines ",
        };
        format!("{word}{}", ranges.join(", "))
    }

    /// A note as a comment, with its line unless that was said already.
    fn note(&self, note: &Note, from: &[LineRange]) -> String {
        let at = note.at.as_ref().filter(|at| !from.iter().any(|(known, _)| known == *at));
        let at = at.map(|at| self.lines(&[(at.clone(), at.line)])).unwrap_or_default();
        let sign = match note.kind {
            NoteKind::Gap(number) => format!("GAP {number}"),
            NoteKind::Warning => "WARNING".to_owned(),
            NoteKind::Info | NoteKind::Comment => String::new(),
        };
        let head =
            [sign, at].into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(", ");
        if head.is_empty() { note.text.clone() } else { format!("{head}: {}", note.text) }
    }

    /// A key and its value; what there is to say behind it, or above it if that is long.
    fn row<T>(&mut self, key: &str, value: &str, noted: &Annotated<T>) {
        self.indented("", &format!("{key}{value}"), COLUMN, noted);
    }

    fn indented<T>(&mut self, indent: &str, line: &str, column: usize, noted: &Annotated<T>) {
        let lines = self.lines(&noted.from);
        let mut notes: Vec<String> =
            noted.notes.iter().map(|note| self.note(note, &noted.from)).collect();
        let signed =
            noted.notes.iter().any(|note| !matches!(note.kind, NoteKind::Info | NoteKind::Comment));
        let line = format!("{indent}{line}");
        let length = line.chars().count();
        let start = if length + 1 < column { column } else { (length + 2).next_multiple_of(4) };
        let mut behind = lines;
        if notes.len() == 1 && (behind.is_empty() || !signed) {
            let note = notes.first().cloned().unwrap_or_default();
            let both = if behind.is_empty() { note } else { format!("{behind}: {note}") };
            if start + both.chars().count() + 2 <= WIDTH {
                behind = both;
                notes.clear();
            }
        }
        for note in &notes {
            self.comment(indent, &capital(note));
        }
        self.text.push_str(&line);
        if !behind.is_empty() {
            let blanks = start - length;
            let _ = write!(self.text, "{:blanks$}# {}", "", clean(&behind));
        }
        self.text.push('\n');
    }

    fn voter(&mut self, voter: &Voter) {
        self.text.push_str("[[nodes]]\n");
        self.row("name  = ", &quote(&voter.name.value), &voter.name);
        if voter.witness {
            self.text.push_str("role  = \"witness\"\n");
        }
        let links: Vec<String> =
            voter.links.value.iter().map(|link| quote(&link.to_string())).collect();
        self.row("links = ", &format!("[{}]", links.join(", ")), &voter.links);
    }

    fn group(&mut self, group: &Group) {
        self.text.push('\n');
        self.row(
            "[[groups]]",
            "",
            &Annotated { value: (), from: group.name.from.clone(), notes: Vec::new() },
        );
        let name = Annotated { from: Vec::new(), ..group.name.clone() };
        self.row("name     = ", &quote(&name.value), &name);
        let nodes: Vec<String> =
            group.priority.value.iter().map(|(node, it)| format!("{} = {it}", key(node))).collect();
        self.row("priority = ", &format!("{{ {} }}", nodes.join(", ")), &group.priority);
        self.row("preempt  = ", &group.preempt.value.to_string(), &group.preempt);
        if let Some(delay) = &group.preempt_delay {
            self.row("preempt_delay = ", &quote(&span(delay.value)), delay);
        }
        for note in &group.notes {
            let note = self.note(note, &[]);
            self.comment("", &capital(&note));
        }
        self.text.push_str("addresses = [\n");
        for address in &group.addresses {
            match &address.value {
                Some(moved) => {
                    self.indented("  ", &format!("{},", self::moved(moved)), 0, address);
                    if let (PlannedAddress::Announced { ip, interface }, true) = (
                        moved,
                        group.doubtful
                            && address.value.as_ref().is_some_and(PlannedAddress::may_be_secondary),
                    ) {
                        let other = placed("secondary-ip", *ip, interface.as_ref());
                        let _ = writeln!(self.text, "  # {other},");
                    }
                }
                None => {
                    for note in &address.notes {
                        let note = self.note(note, &[]);
                        self.comment("  ", &note);
                    }
                }
            }
        }
        self.text.push_str("]\n");
    }

    fn check(&mut self, check: &Check) {
        let (name, value) = match &check.kind.value {
            CheckKind::Process(name) => ("process", quote(name)),
            CheckKind::Unit(name) => ("unit", quote(name)),
            CheckKind::Tcp(addr) => ("tcp", quote(&addr.to_string())),
            CheckKind::Http(url) => ("http", quote(url)),
            CheckKind::Interface(name) => ("interface", quote(name)),
            CheckKind::Command(words) => ("command", array(words)),
        };
        let width = name.len().max("interval".len());
        let key = |key: &str| format!("{key:<width$} = ");
        self.row(
            "[[checks]]",
            "",
            &Annotated { value: (), from: check.name.from.clone(), notes: Vec::new() },
        );
        let named = Annotated { from: Vec::new(), ..check.name.clone() };
        self.row(&key("name"), &quote(&named.value), &named);
        self.row(&key(name), &value, &check.kind);
        if let Some(grace) = &check.grace {
            self.row(&key("grace"), &quote(&span(grace.value)), grace);
        }
        self.row(&key("interval"), &quote(&span(check.interval.value)), &check.interval);
        if let Some(timeout) = &check.timeout {
            self.row(&key("timeout"), &quote(&span(timeout.value)), timeout);
        }
        let _ = writeln!(self.text, "{}{}\n{}{}", key("rise"), check.rise, key("fall"), check.fall);
        match check.effect.value {
            Effect::Fatal => self.row(&key("fatal"), "true", &check.effect),
            Effect::Weight(weight) => self.row(&key("weight"), &weight.to_string(), &check.effect),
        }
        if !check.groups.is_empty() {
            let _ = writeln!(self.text, "{}{}", key("groups"), array(&check.groups));
        }
    }

    fn hooks(&mut self, hooks: &Hooks) {
        if hooks.on_master.is_empty() && hooks.on_backup.is_empty() {
            return;
        }
        self.text.push('\n');
        for note in &hooks.notes {
            self.comment("", &note.text);
        }
        self.text.push_str("[hooks]\n");
        for (key, commands) in [("on_master", &hooks.on_master), ("on_backup", &hooks.on_backup)] {
            if commands.is_empty() {
                continue;
            }
            let _ = writeln!(self.text, "{key} = [");
            for command in commands {
                self.indented("  ", &format!("{},", array(&command.value)), 0, command);
            }
            self.text.push_str("]\n");
        }
    }

    fn lvs(&mut self, lvs: &Lvs) {
        self.text.push('\n');
        for note in &lvs.notes {
            let note = self.note(note, &[]);
            self.comment("", &capital(&note));
        }
        self.text.push_str("[lvs]\n");
        if let Some(sync) = &lvs.sync {
            self.row("sync = ", &sync.value.to_string(), sync);
        }
        if lvs.file {
            self.text.push_str("file = \"/etc/keepalived/keepalived.conf\"\n");
        }
        if lvs.differs {
            self.text.push('\n');
            self.comment("", "The nodes' files must be equal but for this line.");
            self.text.push_str("[consistency]\nignore = ['^\\s*router_id\\s']\n");
        }
    }

    fn rest(&mut self, plan: &Plan) {
        if !plan.notes.is_empty() {
            self.text.push('\n');
        }
        for note in &plan.notes {
            let note = self.note(note, &[]);
            self.comment("", &capital(&note));
        }
        if plan.dropped.is_empty() {
            return;
        }
        let mut next_reasons = plan.dropped.iter().skip(1).map(|(_, _, why)| *why);
        let told = plan.dropped.iter().map(|(keyword, span, why)| {
            // Of several in a row with one reason the last has it.
            let next = next_reasons.next().flatten();
            let why = why.filter(|why| next != Some(*why));
            let why = why.map_or_else(String::new, |why| format!(" ({why})"));
            format!("{} {keyword}{why}", self.lines(std::slice::from_ref(span)))
        });
        let told = told.collect::<Vec<_>>().join(", ");
        self.text.push('\n');
        self.comment("", &format!("Not translated: {told}."));
    }
}

fn capital(text: &str) -> String {
    let lower = ["line ", "lines "].iter().any(|word| text.starts_with(word));
    let mut chars = text.chars();
    match chars.next() {
        Some(first) if lower => first.to_uppercase().chain(chars).collect(),
        Some(_) | None => text.to_owned(),
    }
}

/// A duration as vipward reads it.
fn span(duration: Duration) -> String {
    let millis = duration.as_millis();
    if millis.is_multiple_of(1000) { format!("{}s", millis / 1000) } else { format!("{millis}ms") }
}

/// A name as a key.
fn key(name: &str) -> String {
    let bare = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    if bare { name.to_owned() } else { quote(name) }
}

/// A basic string of TOML.
fn quote(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            c if is_hidden(c) => {
                let _ = write!(quoted, "\\u{:04X}", u32::from(c));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

fn array(words: &[String]) -> String {
    format!("[{}]", words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(", "))
}

/// An address that a kernel has.
fn placed(kind: &str, ip: IpAddr, interface: Option<&String>) -> String {
    let interface = interface.map_or_else(String::new, |it| format!(", interface = {}", quote(it)));
    format!("{{ kind = \"{kind}\", ip = \"{ip}\"{interface} }}")
}

fn moved(moved: &PlannedAddress) -> String {
    match moved {
        PlannedAddress::ElasticIp { allocation, private_ip } => {
            let ips: Vec<String> =
                private_ip.iter().map(|(node, ip)| format!("{} = \"{ip}\"", key(node))).collect();
            let bound = if ips.is_empty() {
                String::new()
            } else {
                format!(", private_ip = {{ {} }}", ips.join(", "))
            };
            format!("{{ kind = \"elastic-ip\", allocation_id = {}{bound} }}", quote(allocation))
        }
        PlannedAddress::SecondaryIp { ip, interface } => {
            placed("secondary-ip", *ip, interface.as_ref())
        }
        PlannedAddress::Announced { ip, interface } => placed("announced", *ip, interface.as_ref()),
        PlannedAddress::Route { destination, tables } => {
            format!(
                "{{ kind = \"route\", destination = {}, route_tables = {} }}",
                quote(destination),
                array(tables)
            )
        }
    }
}
