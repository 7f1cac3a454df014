//! Validates `[[checks]]`: each check's kind, timing and effect.

use vipward_core::{CheckEffect, GroupId};

use super::super::problem::{Diagnostics, did_you_mean, either};
use super::super::raw::{CHECK_INTERVAL, RawCheck, RawConfig, RawGroup};
use super::super::scalars::{Grace, HumanDuration, Interval};
use super::super::shell;
use super::super::typed::{Check, CheckKind};
use super::unique;

pub(crate) const DEFAULT_CHECK_TIMEOUT: HumanDuration = HumanDuration::from_millis(500);

/// Returns the checks that could be read completely.
pub(super) fn checks(raw: &RawConfig, diagnostics: &mut Diagnostics) -> Vec<Check> {
    let checks = raw.checks.iter().enumerate();
    let checks = checks
        .filter_map(|(index, check)| read(&format!("checks[{index}]"), check, raw, diagnostics))
        .collect();
    let named = raw.checks.iter().enumerate();
    unique(
        diagnostics,
        named.filter_map(|(i, check)| Some((format!("checks[{i}].name"), check.name.as_ref()?))),
        "give every check its own name",
    );
    checks
}

fn read(
    path: &str,
    raw: &RawCheck,
    config: &RawConfig,
    diagnostics: &mut Diagnostics,
) -> Option<Check> {
    // Validate every part before returning early, so that all errors are reported.
    let kind = kind(path, raw, diagnostics);
    let timeout = timeout(path, raw, diagnostics);
    if raw.grace.is_some() && kind.is_some() && raw.process.is_none() && raw.unit.is_none() {
        diagnostics.error(
            &format!("{path}.grace"),
            "applies only to `process` and `unit` checks; move it to a second check, such as \
             process = \"nginx\"",
        );
    }

    let is_paced = raw.interval == Interval::Auto;
    if is_paced && kind.is_some() && !(raw.comparative && raw.http.is_some()) {
        let message =
            "\"auto\" applies only to a comparative `http` check; write a duration, such as \"1s\"";
        diagnostics.error(&format!("{path}.interval"), message);
    }

    let effect = effect(path, raw, diagnostics);
    let groups = groups(path, raw, config, diagnostics);
    if effect.is_some_and(|effect| matches!(effect, CheckEffect::Weight(_))) {
        weight_moves(path, raw, config, diagnostics);
    }

    Some(Check {
        name: raw.name.clone()?,
        kind: kind?,
        interval: raw.interval.shortest(CHECK_INTERVAL.max(timeout)).0,
        is_paced,
        timeout: timeout.0,
        rise: raw.rise,
        fall: raw.fall,
        grace: grace(raw, config),
        effect: effect?,
        groups: groups?,
    })
}

/// The grace period follows the bridge only if every group that the check affects has one.
fn grace(raw: &RawCheck, config: &RawConfig) -> Option<Grace> {
    let is_affected = |group: &&RawGroup| match (&raw.groups, &group.name) {
        (Some(names), Some(name)) => names.contains(name),
        (None, _) | (_, None) => true,
    };
    let is_bridged = config.groups.iter().flatten().filter(is_affected).all(|group| group.seamless);

    raw.grace.map(|grace| if is_bridged { grace } else { Grace::Fixed(grace.period(false)) })
}

/// The unit types of systemd. Any other suffix, as in `php8.2-fpm`, is part of the name.
const UNIT_TYPES: [&str; 11] = [
    "service",
    "socket",
    "target",
    "device",
    "mount",
    "automount",
    "swap",
    "timer",
    "path",
    "slice",
    "scope",
];

const KINDS: [&str; 7] = ["http", "tcp", "command", "process", "unit", "interface", "accept_queue"];

fn kind(path: &str, raw: &RawCheck, diagnostics: &mut Diagnostics) -> Option<CheckKind> {
    // The kinds that the file specifies, including those with invalid values.
    let present: Vec<_> = KINDS
        .into_iter()
        .filter(|key| diagnostics.locations.has(&format!("{path}.{key}")))
        .collect();

    match present.as_slice() {
        [] => {
            diagnostics.error(
                path,
                format!("has nothing to check; add {}", either(&KINDS.map(str::to_owned))),
            );
            None
        }
        [_] => built(path, raw, diagnostics),
        [first, .., last] => {
            diagnostics.error(
                &format!("{path}.{last}"),
                format!("cannot be combined with {first}; define two checks"),
            );
            None
        }
    }
}

fn built(path: &str, raw: &RawCheck, diagnostics: &mut Diagnostics) -> Option<CheckKind> {
    if let Some(request) = &raw.http {
        let url = super::http::request(&format!("{path}.http"), request, diagnostics)?;
        return Some(CheckKind::Http { url });
    }
    if let Some(addr) = raw.tcp {
        return Some(CheckKind::Tcp { addr });
    }

    if let Some(name) = &raw.process {
        // A process is named after its executable, without the directory.
        let file = name.rsplit('/').next().filter(|file| !file.is_empty());
        if file.is_none() || name.contains(' ') {
            diagnostics.warn(
                &format!("{path}.process"),
                "is not a process name, so the check will never pass; omit the directory and \
                 arguments, as in \"nginx\"",
            );
        }
        let name = file.unwrap_or(name);
        return Some(CheckKind::Process { name: name.to_owned() });
    }
    if let Some(ports) = &raw.accept_queue {
        if ports.contains(&0) {
            diagnostics.error(
                &format!("{path}.accept_queue"),
                "contains port 0; list the load balancer's TCP ports, as in [80, 443]",
            );
        }
        return Some(CheckKind::AcceptQueue { ports: ports.clone() });
    }
    if let Some(name) = &raw.interface {
        is_interface(&format!("{path}.interface"), name, diagnostics);
        return Some(CheckKind::Interface { name: name.clone() });
    }

    if let Some(name) = &raw.unit {
        // Omit any directory. As in systemctl, a name without a type refers to a service.
        let name = name.rsplit('/').next().filter(|file| !file.is_empty()).unwrap_or(name);
        let has_type = name.rsplit_once('.').is_some_and(|(_, it)| UNIT_TYPES.contains(&it));
        let service = if has_type { "" } else { ".service" };
        return Some(CheckKind::Unit { name: format!("{name}{service}") });
    }

    let command = raw.command.as_ref()?;
    let path = format!("{path}.command");
    let argv = command.argv().map_err(|fault| diagnostics.error(&path, fault)).ok()?;
    let remark = of_signals(&argv).or_else(|| shell::remark(command));
    if let Some(remark) = &remark {
        diagnostics.warn(&path, remark.clone());
    }
    Some(CheckKind::Command { argv, remark })
}

/// Warns about a command that probes a process with signal 0. That works for keepalived, which runs as root, but not
/// for vipward's user, even through a shell.
fn of_signals(argv: &[String]) -> Option<String> {
    let line = argv.join(" ");
    let words: Vec<&str> = line.split_whitespace().collect();
    let is_asking = |word: &&str| {
        ["killall", "pkill", "kill"].contains(&word.rsplit('/').next().unwrap_or_default())
    };
    let at = words.iter().position(is_asking)?;
    let (program, after) = (words.get(at)?, words.get(at + 1..)?);
    let end =
        after.iter().position(|word| ["|", "||", "&&", ";"].contains(word)).unwrap_or(after.len());
    let arguments = after.get(..end)?;

    let zero = |pair: &[&str]| matches!(pair, ["-s" | "--signal", "0"]);
    let asks = arguments.iter().any(|word| ["-0", "-s0", "--signal=0"].contains(word));
    if !asks && !arguments.windows(2).any(zero) {
        return None;
    }

    let named =
        arguments.iter().filter(|word| !word.starts_with('-') && **word != "0").collect::<Vec<_>>();
    let name = match named.as_slice() {
        [name] if name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) => **name,
        _ => "NAME",
    };
    let name = if name.chars().all(|c| c.is_ascii_digit()) { "NAME" } else { name };
    Some(format!(
        "`{program} -0` cannot signal other users' processes, and vipward runs as its own user; \
         write process = {name:?} instead"
    ))
}

/// Reports an interface name that the kernel would reject.
pub(super) fn is_interface(path: &str, name: &str, diagnostics: &mut Diagnostics) {
    let fits = |byte: u8| byte != b'/' && byte != b':' && !byte.is_ascii_whitespace();
    if (1..16).contains(&name.len()) && ![".", ".."].contains(&name) && name.bytes().all(fits) {
        return;
    }
    diagnostics.error(
        path,
        format!(
            "{name:?} is not a valid interface name (at most 15 bytes, without `/`, `:` or \
             spaces); `ip link` lists the interfaces"
        ),
    );
}

fn timeout(path: &str, raw: &RawCheck, diagnostics: &mut Diagnostics) -> HumanDuration {
    let Interval::Fixed(interval) = raw.interval else {
        return raw.timeout.unwrap_or(DEFAULT_CHECK_TIMEOUT);
    };
    let Some(timeout) = raw.timeout else { return DEFAULT_CHECK_TIMEOUT.min(interval) };
    if timeout > interval {
        diagnostics.error(
            &format!("{path}.timeout"),
            format!(
                "{timeout} is longer than the interval of {interval}, so runs would overlap; decrease \
                 the timeout or increase the interval"
            ),
        );
    }
    timeout
}

fn effect(path: &str, raw: &RawCheck, diagnostics: &mut Diagnostics) -> Option<CheckEffect> {
    let weighed = diagnostics.locations.has(&format!("{path}.weight"));
    if raw.comparative {
        if raw.fatal || weighed {
            let message = "set only one of comparative, fatal and weight";
            diagnostics.error(&format!("{path}.comparative"), message);
        }
        if raw.grace.is_some() {
            let message =
                "does not apply to a comparative check; remove it, or make the check fatal";
            diagnostics.error(&format!("{path}.grace"), message);
        }
        return Some(CheckEffect::Comparative);
    }

    match (raw.fatal, weighed) {
        (true, false) => Some(CheckEffect::Fatal),
        (false, true) => raw.weight.map(CheckEffect::Weight),
        (true, true) => {
            diagnostics.error(&format!("{path}.fatal"), "set either weight or fatal, not both");
            None
        }
        (false, false) => {
            let is_invalid = |key| diagnostics.has_error(&format!("{path}.{key}"));
            if !is_invalid("fatal") && !is_invalid("comparative") {
                diagnostics.error(
                    path,
                    "a failure of this check would have no effect; add fatal = true, or weight \
                     = 1..253 to lower the priority, or comparative = true if it depends on a backend",
                );
            }
            None
        }
    }
}

fn groups(
    path: &str,
    raw: &RawCheck,
    config: &RawConfig,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<GroupId>> {
    let Some(wanted) = &raw.groups else { return Some(Vec::new()) };
    let path = format!("{path}.groups");
    let entries = wanted.iter().enumerate().map(|(i, name)| (format!("{path}[{i}]"), name));
    unique(diagnostics, entries.clone(), "list each group only once");

    let all: Option<Vec<&str>> =
        config.groups.as_ref()?.iter().map(|group| group.name.as_deref()).collect();
    let all = all?;

    let mut groups = Vec::new();
    for (path, name) in entries {
        if let Some((id, _)) = (0..).map(GroupId).zip(&all).find(|(_, known)| *known == name) {
            groups.push(id);
        } else {
            let hint = did_you_mean(name, all.iter().copied());
            let names: Vec<_> = all.iter().map(|&name| name.to_owned()).collect();
            let message = format!("no such group {name:?}{hint}; use {}", either(&names));
            diagnostics.error(&path, message);
        }
    }
    Some(groups)
}

/// Warns about groups without `preempt`, in which a lowered priority cannot displace a running master.
fn weight_moves(path: &str, raw: &RawCheck, config: &RawConfig, diagnostics: &mut Diagnostics) {
    let concerned = |group: &&RawGroup| match (&raw.groups, &group.name) {
        (Some(groups), Some(name)) => groups.contains(name),
        (None, _) => true,
        (Some(_), None) => false,
    };
    let still: Vec<_> = config
        .groups
        .iter()
        .flatten()
        .filter(|group| !group.preempt)
        .filter(concerned)
        .filter_map(|group| group.name.clone())
        .collect();

    // The smallest weight marks a check that is only meant to report.
    if !still.is_empty() && raw.weight != Some(1) {
        let still = either(&still).replace(" or ", " and ");
        diagnostics.warn(
            &format!("{path}.weight"),
            format!(
                "cannot trigger a failover of {still} without preempt = true, and only ranks \
                 the candidates; set preempt = true in the group, or replace weight with fatal \
                 = true"
            ),
        );
    }
}
