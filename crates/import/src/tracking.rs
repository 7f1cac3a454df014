//! Translates tracked scripts, processes and interfaces into `[[checks]]`.

use std::time::Duration;

use vipward_sys::quoting::shell_word;

use crate::checks::{CheckKind, found};
use crate::instance::{Track, TrackKind, VrrpInstance};
use crate::merge::MergedGroup;
use crate::node::{Node, Process, Script};
use crate::note::{ImportError, Note, shown};
use crate::plan::{Annotated, Check, Effect, Gaps, Group, name};

const MAX_CHECKS: usize = 64;
const MAX_WEIGHT: u8 = 253;
const MAX_RISE_FALL: u32 = 100;
/// keepalived's tracking of an interface or process cannot time out, so one timeout must not cause a failover.
const TRACKING_FALL: u32 = 2;
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// One health check, shared by the groups that track the same object with the same effect.
struct SharedCheck<'a> {
    track: &'a Track,
    node: &'a Node,
    effect: Effect,
    groups: Vec<&'a Group>,
}

/// The checks of all groups.
pub(crate) fn checks(
    units: &[MergedGroup<'_>],
    nodes: &[Node],
    groups: &[Group],
    notes: &mut Vec<Note>,
    gaps: &mut Gaps,
) -> Result<Vec<Check>, ImportError> {
    let own: Vec<Vec<Track>> =
        units.iter().map(|unit| own_interfaces(unit, nodes, notes, gaps)).collect();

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
                    None => wanted.push(SharedCheck { track, node, effect, groups: vec![group] }),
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
        checks.extend(check(wanted, groups.len(), &taken, gaps));
    }
    Ok(checks)
}

/// keepalived releases the VIP when an instance's interface fails. With only one interface, the node then becomes
/// unreachable, and a peer takes over. With several interfaces, a check is required.
fn own_interfaces(
    unit: &MergedGroup<'_>,
    nodes: &[Node],
    notes: &mut Vec<Note>,
    gaps: &mut Gaps,
) -> Vec<Track> {
    let has_several = nodes.iter().any(|node| {
        let mut names = node.instances.iter().filter_map(|it| it.interface.as_ref());
        names.next().is_some_and(|first| names.any(|other| other != first))
    });

    let mut tracks: Vec<Track> = Vec::new();
    for column in unit.columns().into_iter().filter(|_| has_several) {
        let instances: Vec<&VrrpInstance> = column.into_iter().flatten().collect();
        let Some(instance) = instances.first() else { continue };
        let Some(name) = instance.interface.clone() else { continue };
        if instances.iter().any(|other| other.interface != instance.interface) {
            let why = format!(
                "the interface {} has a different name on another node, so it is not checked, and \
                 its VIPs have no `interface`. Use the same name on all nodes and import again",
                shown(&name)
            );
            notes.push(Note::new(gaps.next(), Some(&instance.at), why));
            continue;
        }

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
    groups: usize,
    taken: &[String],
    gaps: &mut Gaps,
) -> Option<Check> {
    let track = wanted.track;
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
            let script = wanted.node.scripts.iter().find(|it| it.name == track.name)?;
            named = named.lines(&script.at, script.end);
            of_script(named, script, track)
        }
        TrackKind::Process => {
            let process = wanted.node.processes.iter().find(|it| it.name == track.name)?;
            named = named.lines(&process.at, process.end);
            of_process(named, process, track, gaps)
        }
        TrackKind::Interface => {
            named = named.at(Some(&track.at));
            let kind = Annotated::new(CheckKind::Interface(track.name.clone()));
            let interval = Annotated::new(Duration::from_millis(500));
            Check {
                timeout: Some(interval.clone()),
                fall: TRACKING_FALL,
                ..plain(named, reversed(kind, track), interval)
            }
        }
    };

    check.effect = effect(wanted);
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

/// Inverts the check of a process or interface if the track has `reverse`.
fn reversed(kind: Annotated<CheckKind>, track: &Track) -> Annotated<CheckKind> {
    if !track.reverse {
        return kind;
    }
    let line = match &kind.value {
        CheckKind::Process(name) => format!("! pidof {}", shell_word(name)),
        CheckKind::Interface(name) => {
            format!("! grep -q 1 /sys/class/net/{}/carrier", shell_word(name))
        }
        CheckKind::Unit(_) | CheckKind::Tcp(_) | CheckKind::Http(_) | CheckKind::Command(_) => {
            return kind;
        }
    };
    let command = CheckKind::Command(vec!["/bin/sh".to_owned(), "-c".to_owned(), line]);
    Annotated { value: command, ..kind }
        .aside("with \"reverse\", the check fails while the process or interface is up")
}

fn of_script(name: Annotated<String>, script: &Script, track: &Track) -> Check {
    let found = found(&script.command, track.reverse);
    let probe = script.watchdog.as_ref().map(|watchdog| watchdog.probe.clone());
    let mut kind = Annotated::new(probe.unwrap_or(found.kind));
    if found.remark.is_none() && !matches!(kind.value, CheckKind::Command(_)) {
        kind = kind.aside(&shown(&script.command.line));
    }
    kind = kind.note(found.remark.map(|why| {
        Note::info(&script.command_at, format!("{}: {why}", shown(&script.command.line)))
    }));

    let mut interval = Annotated::new(script.interval.min(MAX_INTERVAL));
    if interval.value < script.interval {
        interval = interval.note(Note::info(
            &script.at,
            "the interval was reduced to vipward's maximum of one hour",
        ));
    }

    let wanted = found.timeout.into_iter().chain(script.timeout).min().unwrap_or(interval.value);
    let mut timeout = Annotated::new(wanted.min(interval.value).min(MAX_TIMEOUT));
    if found.timeout == Some(timeout.value) {
        timeout = timeout.aside("from the command's timeout option");
    } else if script.timeout.is_some_and(|wanted| wanted > timeout.value) {
        timeout = timeout.note(Note::warning(
            &script.at,
            "the timeout was reduced, because it cannot exceed the interval or 10 minutes. If the \
             command needs longer, increase both",
        ));
    } else if script.timeout.is_none() {
        timeout = timeout.aside("keepalived's default: equal to the interval");
    }

    // A script that stops keepalived does so in its first run, after its own wait.
    let fall = script.watchdog.as_ref().map_or(script.fall, |watchdog| {
        let runs = (u128::from(watchdog.wait) * 1000).div_ceil(interval.value.as_millis().max(1));
        u32::try_from(runs + 1).unwrap_or(MAX_RISE_FALL)
    });
    let (rise, fall) = (script.rise.min(MAX_RISE_FALL), fall.min(MAX_RISE_FALL));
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
        kind = kind.note(Note::warning(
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
    let grace = Some(grace).filter(|_| !track.reverse);
    Check { grace, fall: TRACKING_FALL, ..plain(name, kind, interval) }
}

/// The effect of a failure, with notes on whether it can trigger a failover.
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
