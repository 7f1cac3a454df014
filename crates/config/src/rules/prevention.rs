//! Rules of `[prevention]`: which signals there are, and what can be said of each.

use super::super::problem::{Findings, did_you_mean};
use super::super::raw::{RawPrevention, RawPreventionMode, RawSignal};
use super::super::typed::{Prevention, PreventionMode};
use crate::prevention::{Adjustment, Rules, Signal};

pub(super) fn prevention(raw: &RawPrevention, findings: &mut Findings) -> Prevention {
    let (mut rules, mut named) = (Rules::default(), Vec::new());
    for (name, said) in &raw.signals {
        let path = format!("prevention.signals.{name}");
        let Some(signal) = Signal::named(name) else {
            let names = Signal::ALL.map(Signal::as_str);
            let hint = did_you_mean(name, names);
            let known =
                if hint.is_empty() { format!("; known are {}", names.join(", ")) } else { hint };
            findings.error(&path, format!("there is no signal of that name{known}"));
            continue;
        };
        let change = match said {
            RawSignal::Word(word) if word == "off" => {
                Adjustment { off: true, ..Adjustment::default() }
            }
            RawSignal::Word(word) => {
                findings.error(
                    &path,
                    format!("must be \"off\" or a table like {{ level = \"95%\" }}, not {word:?}"),
                );
                continue;
            }
            RawSignal::Rule(rule) => Adjustment {
                off: false,
                level: rule.level.map(|level| level.of_one()),
                hold: rule.hold.map(|hold| hold.0),
                moves: rule.moves,
            },
        };
        if !change.off {
            named.push(signal);
        }
        if let Err(fault) = rules.adjust(signal, &change) {
            findings.error(&path, fault);
        }
    }
    if raw.connections.is_some() && raw.balancer.is_none() {
        findings.warn(
            "prevention.connections",
            "has no effect without prevention.balancer: say where Nginx tells of its connections",
        );
    }
    let balancer = raw.balancer.as_deref().map(str::parse).transpose().unwrap_or_else(|error| {
        findings.warn("prevention.balancer", format!("has no effect: {error}"));
        None
    });
    Prevention {
        mode: match raw.mode {
            RawPreventionMode::Off => PreventionMode::Off,
            RawPreventionMode::Watch => PreventionMode::Watch,
            RawPreventionMode::Act => PreventionMode::Act,
        },
        notices: raw.notices && raw.mode != RawPreventionMode::Off,
        balancer,
        connections: raw.connections,
        backends: raw.backends.clone(),
        rules,
        named,
    }
}
