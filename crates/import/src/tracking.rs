//! Translates tracked scripts, processes and interfaces into `[[checks]]`, and notify commands into `[hooks]`.

use std::time::Duration;

use crate::checks::{CheckKind, found, hidden, operator, shell};
use crate::command::{NotifyEvent, ScriptCommand};
use crate::instance::{Track, TrackKind, VrrpInstance};
use crate::merge::{MergedGroup, Owner};
use crate::node::{Node, Process, Script};
use crate::note::{ConfLocation, ImportError, Note, NoteKind, shown};
use crate::plan::{Annotated, Check, Effect, Gaps, Group, Hooks, name};

const MAX_CHECKS: usize = 64;
const MAX_WEIGHT: u8 = 253;
const MAX_HOOKS: usize = 16;
const MAX_RISE_FALL: u32 = 100;
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// One health check, shared by the groups that track the same object with the same effect.
struct SharedCheck<'a> {
    track: &'a Track,
    node: &'a Node,
    effect: Effect,
    /// Who does not look at it in its own file.
    others: Vec<&'a str>,
    groups: Vec<&'a Group>,
}

/// The checks of all groups.
pub(crate) fn checks(
    units: &[MergedGroup<'_>],
    nodes: &[Node],
    groups: &[Group],
    gaps: &mut Gaps,
) -> Result<Vec<Check>, ImportError> {
    let own: Vec<Vec<Track>> = units.iter().map(|unit| own_interfaces(unit, nodes)).collect();
    let mut wanted: Vec<SharedCheck<'_>> = Vec::new();
    for ((unit, group), own) in units.iter().zip(groups).zip(&own) {
        let mut here: Vec<&Track> = Vec::new();
        for (index, (part, node)) in unit.parts.iter().zip(nodes).enumerate() {
            let own = own.iter().filter(|_| index == 0);
            for track in part.iter().flat_map(|part| part.tracks()).chain(own) {
                if here.iter().any(|it| it.what == track.what && it.name == track.name) {
                    continue;
                }
                here.push(track);
                let looks = |part: &crate::merge::NodeGroup<'_>| {
                    part.tracks().any(|it| it.what == track.what && it.name == track.name)
                };
                let parts = unit.parts.iter().zip(nodes);
                let others = parts
                    .filter(|(part, _)| part.as_ref().is_some_and(|part| !looks(part)))
                    .map(|(_, node)| node.name.as_str());
                let others = if track.implicit { Vec::new() } else { others.collect() };
                let effect = match u8::try_from(track.weight.unsigned_abs()) {
                    Ok(0) => Effect::Fatal,
                    Ok(weight) => Effect::Weight(weight.min(MAX_WEIGHT)),
                    Err(_) => Effect::Weight(MAX_WEIGHT),
                };
                let same = wanted.iter_mut().find(|it| {
                    let track_of = &it.track;
                    track_of.what == track.what
                        && track_of.name == track.name
                        && track_of.reverse == track.reverse
                        && it.effect == effect
                });
                match same {
                    Some(same) => same.groups.push(group),
                    None => wanted.push(SharedCheck {
                        track,
                        node,
                        effect,
                        others,
                        groups: vec![group],
                    }),
                }
            }
        }
    }
    if wanted.len() > MAX_CHECKS {
        let why = format!(
            "the files define {} checks, but vipward supports at most {MAX_CHECKS}; combine \
             several into one script",
            wanted.len()
        );
        return Err(ImportError::whole(why));
    }
    let mut checks: Vec<Check> = Vec::new();
    for wanted in &wanted {
        let taken: Vec<String> = checks.iter().map(|check| check.name.value.clone()).collect();
        checks.extend(check(wanted, nodes, groups.len(), &taken, gaps));
    }
    Ok(checks)
}

/// keepalived gives the address up when the interface of an instance fails. Where there is only one, nobody hears the node
/// then, and another takes over. Where there are several it takes a check.
fn own_interfaces(unit: &MergedGroup<'_>, nodes: &[Node]) -> Vec<Track> {
    let Some(node) = nodes.first() else { return Vec::new() };
    let speaks = |instance: &VrrpInstance| instance.interface.clone();
    let mut all: Vec<String> = node.instances.iter().filter_map(speaks).collect();
    all.sort_unstable();
    all.dedup();
    let parts = unit.parts.first().into_iter().flatten();
    let mut tracks: Vec<Track> = Vec::new();
    for instance in parts.flat_map(|part| &part.instances).filter(|_| all.len() > 1) {
        let Some(name) = instance.interface.clone() else { continue };
        if !tracks.iter().any(|it| it.name == name) {
            tracks.push(Track {
                what: TrackKind::Interface,
                name,
                weight: 0,
                reverse: false,
                at: instance.at.clone(),
                own_weight: false,
                implicit: true,
            });
        }
    }
    tracks
}

fn check(
    wanted: &SharedCheck<'_>,
    nodes: &[Node],
    groups: usize,
    taken: &[String],
    gaps: &mut Gaps,
) -> Option<Check> {
    let track = wanted.track;
    let script = |node: &'_ Node| node.scripts.iter().find(|it| it.name == track.name).cloned();
    let mut named = Annotated::new(name(&track.name, taken));
    if named.value != track.name {
        named = named.note(Note::info(
            &track.at,
            format!(
                "check {} was renamed, because its name is invalid or already in use",
                shown(&track.name)
            ),
        ));
    }
    let mut check = match track.what {
        TrackKind::Script => {
            let script = script(wanted.node)?;
            named = named.lines(&script.at, script.end);
            of_script(named, &script, track, nodes)
        }
        TrackKind::Process => {
            let process = wanted.node.processes.iter().find(|it| it.name == track.name)?;
            named = named.lines(&process.at, process.end);
            of_process(named, process, track, gaps)
        }
        TrackKind::Interface => {
            named = named.at(Some(&track.at));
            let kind = Annotated::new(CheckKind::Interface(track.name.clone()));
            plain(named, reversed(kind, track), Annotated::new(Duration::from_secs(1)))
        }
    };
    check.effect = effect(wanted);
    if !wanted.others.is_empty() {
        let why = format!(
            "this check is not tracked in the file of {}. All nodes share one vipward.toml, so \
             the check must pass on every load balancer",
            wanted.others.join(", ")
        );
        check.name = check.name.note(Note::warning(&track.at, why));
    }
    if wanted.groups.len() < groups {
        check.groups = wanted.groups.iter().map(|group| group.name.value.clone()).collect();
    }
    Some(check)
}

fn plain(
    name: Annotated<String>,
    kind: Annotated<CheckKind>,
    interval: Annotated<Duration>,
) -> Check {
    let effect = Annotated::new(Effect::Fatal);
    Check {
        name,
        kind,
        interval,
        timeout: None,
        grace: None,
        rise: 1,
        fall: 1,
        effect,
        groups: Vec::new(),
    }
}

/// A process or interface that must not be there.
fn reversed(kind: Annotated<CheckKind>, track: &Track) -> Annotated<CheckKind> {
    if !track.reverse {
        return kind;
    }
    let line = match &kind.value {
        CheckKind::Process(name) => format!("! pidof {name}"),
        CheckKind::Interface(name) => format!("! grep -q 1 /sys/class/net/{name}/carrier"),
        CheckKind::Unit(_) | CheckKind::Tcp(_) | CheckKind::Http(_) | CheckKind::Command(_) => {
            return kind;
        }
    };
    let command = CheckKind::Command(vec!["/bin/sh".to_owned(), "-c".to_owned(), line]);
    Annotated { value: command, ..kind }
        .aside("with \"reverse\", the check fails while the process or interface is up")
}

fn of_script(name: Annotated<String>, script: &Script, track: &Track, nodes: &[Node]) -> Check {
    let found = found(&script.command, track.reverse);
    let mut kind = Annotated::new(found.kind);
    if found.remark.is_none() && !matches!(kind.value, CheckKind::Command(_)) {
        kind = kind.aside(&shown(&script.command.line));
    }
    kind = kind.note(found.remark.map(|why| {
        Note::info(&script.command_at, format!("{}: {why}", shown(&script.command.line)))
    }));
    kind = kind.note(found.warning.map(|why| Note::warning(&script.command_at, why)));
    for node in nodes {
        let other = node.scripts.iter().find(|it| it.name == script.name);
        if let Some(other) = other.filter(|it| it.command.words != script.command.words) {
            let why = format!(
                "{} uses a different command, {}. All nodes share one vipward.toml, so use one \
                 script that works on all of them",
                node.name,
                shown(&other.command.line)
            );
            kind = kind.note(Note::warning(&other.command_at, why));
        }
    }
    let mut interval = Annotated::new(script.interval.min(MAX_INTERVAL));
    if interval.value < script.interval {
        interval = interval.note(Note::info(
            &script.at,
            "the interval was reduced to vipward's maximum of one hour",
        ));
    }
    let wanted = found.timeout.or(script.timeout).unwrap_or(interval.value);
    let mut timeout = Annotated::new(wanted.min(interval.value).min(MAX_TIMEOUT));
    if found.timeout.is_some() {
        timeout = timeout.aside("from the command's timeout option");
    } else if script.timeout.is_some_and(|wanted| wanted > timeout.value) {
        timeout = timeout.note(Note::info(
            &script.at,
            "the timeout was reduced, because it cannot exceed the interval or 10 minutes",
        ));
    } else if script.timeout.is_none() {
        timeout = timeout.aside("keepalived's default: equal to the interval");
    }
    let (rise, fall) = (script.rise.min(MAX_RISE_FALL), script.fall.min(MAX_RISE_FALL));
    Check { timeout: Some(timeout), rise, fall, ..plain(name, kind, interval) }
}

fn of_process(name: Annotated<String>, process: &Process, track: &Track, gaps: &mut Gaps) -> Check {
    let program = process.process.first().map_or("", String::as_str);
    let program = program.rsplit('/').next().unwrap_or(program);
    let mut kind = reversed(Annotated::new(CheckKind::Process(program.to_owned())), track);
    if process.quorum > 1 {
        let why = format!(
            "quorum {} is not converted: a process check requires only one process; use a \
             command check that counts them",
            process.quorum
        );
        kind = kind.note(Note::new(gaps.next(), Some(&process.at), why));
    }
    if process.process.len() > 1 {
        kind = kind.note(Note::info(
            &process.at,
            "the process is matched by name only; its arguments are ignored",
        ));
    }
    let second = Duration::from_secs(1);
    let interval = match process.fork_delay.as_ref().filter(|delay| delay.value >= second) {
        Some(delay) => {
            Annotated::new(delay.value.min(MAX_INTERVAL)).at(delay.at.as_ref()).aside("delay")
        }
        None => Annotated::new(second),
    };
    let grace = match &process.terminate_delay {
        Some(delay) => Annotated::new(delay.value.min(MAX_INTERVAL)).at(delay.at.as_ref()),
        None => Annotated::new(Duration::ZERO)
            .aside("as in keepalived, an exit is detected immediately"),
    };
    // A reversed check is a command, which can only be polled.
    Check { grace: Some(grace).filter(|_| !track.reverse), ..plain(name, kind, interval) }
}

/// What a failure does, and whether it ever did.
fn effect(wanted: &SharedCheck<'_>) -> Annotated<Effect> {
    let mut noted = Annotated::new(wanted.effect);
    let Effect::Weight(weight) = wanted.effect else {
        let why = match wanted.track.implicit {
            true => "keepalived releases the VIP when the instance's interface fails",
            false => "without a weight, keepalived releases the VIP when the check fails",
        };
        return noted.aside(why);
    };
    if wanted.track.own_weight {
        noted = noted.at(Some(&wanted.track.at)).aside("the tracking line overrides the weight");
    }
    for group in &wanted.groups {
        let mut order = group.priority.value.clone();
        order.sort_by_key(|(_, priority)| std::cmp::Reverse(*priority));
        let moves = matches!(order.as_slice(), [(_, best), (_, second), ..] if best.saturating_sub(weight) < *second);
        if !group.preempt.value && group.others_preempt && moves {
            // Only the better node has nopreempt: the other takes over from it, and keeps the address.
            noted.value = Effect::Fatal;
            let why = "the weight is converted to fatal = true: it caused a failover in \
                       keepalived, because only the highest-priority node has nopreempt";
            noted = noted.note(Note::info(&wanted.track.at, why));
            continue;
        }
        if !group.preempt.value {
            let why = format!(
                "group {} has preempt = false, so the weight affects only the next election",
                group.name.value
            );
            noted = noted.note(Note { at: Some(wanted.track.at.clone()), ..Note::aside(why) });
            continue;
        }
        let [(_, best), (next, second), ..] = order.as_slice() else { continue };
        if !group.guessed && best.saturating_sub(weight) > *second {
            let enough = u16::from(best - second) + 1;
            let or = if enough < 254 {
                format!(", or a weight of {enough} or more")
            } else {
                String::new()
            };
            let why = format!(
                "this check cannot trigger a failover, in keepalived or after the import: \
                 priority {best} - {weight} is still higher than {next}'s {second}. To trigger \
                 one, set fatal = true{or}"
            );
            let note = Note::warning(&wanted.track.at, why);
            noted = if noted.notes.contains(&note) { noted } else { noted.note(note) };
        }
    }
    noted
}

/// The commands that are not there to move an address.
pub(crate) fn hooks(
    units: &[MergedGroup<'_>],
    groups: &[Group],
    movers: &[ConfLocation],
    notes: &mut Vec<Note>,
) -> Hooks {
    let mut hooks = Hooks::default();
    let mut all: Vec<(bool, Vec<String>, Vec<usize>, Note)> = Vec::new();
    for (index, unit) in units.iter().enumerate() {
        let Some(part) = unit.first() else { continue };
        let priority = part.instances.first().map_or(100, |it| it.priority.value);
        for (notify, owner) in part.notify().filter(|(notify, _)| !movers.contains(&notify.at)) {
            let owner = Owner {
                priority: if owner.priority == 0 { priority } else { owner.priority },
                ..owner
            };
            let (master, backup) = match notify.event {
                NotifyEvent::Master => (true, false),
                NotifyEvent::Backup => (false, true),
                NotifyEvent::Any => (true, true),
            };
            if !notify.user.is_empty() {
                notes.push(Note::info(
                    &notify.at,
                    format!(
                        "the command's user {} is ignored; hooks run as vipward's user",
                        shown(&notify.user)
                    ),
                ));
            }
            let unseen = hidden(&notify.command.line);
            notes.extend(unseen.map(|why| Note::warning(&notify.at, why)));
            for on_master in
                [true, false].into_iter().filter(|it| if *it { master } else { backup })
            {
                let (command, note) =
                    command(&notify.command, notify.event, on_master, owner, &notify.at);
                match all.iter_mut().find(|it| it.0 == on_master && it.1 == command) {
                    Some(same) if same.2.contains(&index) => {}
                    Some(same) => same.2.push(index),
                    None => all.push((on_master, command, vec![index], note)),
                }
            }
        }
        let commands = |part: &crate::merge::NodeGroup<'_>| -> Vec<Vec<String>> {
            let own = part.notify().filter(|(notify, _)| !movers.contains(&notify.at));
            own.map(|(notify, _)| notify.command.words.clone()).collect()
        };
        for other in unit.parts.iter().flatten().filter(|other| commands(other) != commands(part)) {
            let why = "these notify commands differ from those in the first file. All nodes \
                       share one vipward.toml, so only the first file's commands are used";
            notes.push(Note::warning(&other.at, why));
        }
    }
    for (on_master, command, of, note) in all {
        let command =
            if of.len() == groups.len() { command } else { for_groups(&command, &of, groups) };
        let list = if on_master { &mut hooks.on_master } else { &mut hooks.on_backup };
        if list.len() == MAX_HOOKS {
            let why = format!(
                "this command is omitted: vipward runs at most {MAX_HOOKS} commands per hook; \
                 combine several into one script"
            );
            notes.push(Note { kind: NoteKind::Warning, text: why, ..note });
            continue;
        }
        list.push(
            Annotated::new(command)
                .at(note.at.as_ref())
                .note(Some(note).filter(|note| !note.text.is_empty())),
        );
    }
    if !hooks.on_master.is_empty() || !hooks.on_backup.is_empty() {
        hooks.notes.push(Note::aside(
            "keepalived ran these commands as root or script_user. vipward runs them as its own \
             user, without sudo.",
        ));
    }
    hooks
}

/// One command as vipward is to run it, with the arguments that `notify` adds.
fn command(
    run: &ScriptCommand,
    event: NotifyEvent,
    on_master: bool,
    owner: Owner<'_>,
    at: &ConfLocation,
) -> (Vec<String>, Note) {
    let state = if on_master { "MASTER" } else { "BACKUP" };
    let more = [owner.kind, owner.name, state, &owner.priority.to_string()].map(str::to_owned);
    let more = if event == NotifyEvent::Any { more.to_vec() } else { Vec::new() };
    if let Some(operator) = operator(&run.line) {
        let why = format!(
            "keepalived does not use a shell, so it passed \"{operator}\" as a literal argument. \
             The converted hook treats it as shell syntax"
        );
        let mut words = vec![shell(&run.line).to_owned(), "-c".to_owned(), run.line.clone()];
        if !more.is_empty() {
            words.push("sh".to_owned());
        }
        return (words.into_iter().chain(more).collect(), Note::warning(at, why));
    }
    let why = match event {
        NotifyEvent::Any => {
            "includes the arguments that \"notify\" appends; the last is a fixed priority from \
             the first file"
        }
        NotifyEvent::Master | NotifyEvent::Backup => "",
    };
    let words = run.words.iter().cloned().chain(more).collect();
    (words, Note { at: Some(at.clone()), ..Note::aside(why) })
}

/// Hooks are for all groups: this one looks at which it is.
fn for_groups(command: &[String], of: &[usize], groups: &[Group]) -> Vec<String> {
    let names: Vec<&str> =
        of.iter().filter_map(|index| Some(groups.get(*index)?.name.value.as_str())).collect();
    let quoted = command.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
    let line = format!("case $VIPWARD_GROUP in {}) exec {quoted};; esac", names.join("|"));
    vec!["/bin/sh".to_owned(), "-c".to_owned(), line]
}

/// A word that a shell takes as it stands.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:,@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}
