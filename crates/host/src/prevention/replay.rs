//! What the rules would have made of recorded days.

use std::time::Duration;

use jiff::Timestamp;
use vipward_config::prevention::Rules;
use vipward_config::prevention::Signal;
use vipward_core::{DegradationSignal, Permille};

use super::permille;
use super::recording::Recorded;
use super::watch::Watch;
use super::words::describe;

/// As the core has it: so many moves a day, and so long after one nothing moves.
const MOVES_A_DAY: usize = 2;
const DAY: jiff::SignedDuration = jiff::SignedDuration::from_hours(24);
const SETTLES: jiff::SignedDuration = jiff::SignedDuration::from_mins(10);

/// Something that would have been raised.
#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    /// When.
    pub at: Timestamp,
    /// What.
    pub signal: Signal,
    /// The same with its numbers.
    pub what: String,
    /// What would have followed.
    pub follows: Follows,
}

/// What follows from something that is raised.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Follows {
    /// The groups move; the other node is at that value, if it was recorded.
    Moves(Option<Permille>),
    /// The other node is no better off.
    NoBetter(Option<Permille>),
    /// As often as a day allows they have moved already, or a moment ago.
    Spent,
    /// Only an alarm.
    Told,
}

/// Runs the rules over one node's samples; with those of another, that is compared.
#[must_use]
pub fn replay(rules: &Rules, own: &[Recorded], peer: Option<&[Recorded]>) -> Vec<Found> {
    let Some((begin, _)) = own.first() else { return Vec::new() };
    let begin = peer.and_then(<[_]>::first).map_or(*begin, |(first, _)| (*begin).min(*first));
    let since = |at: Timestamp| Duration::try_from(at.duration_since(begin)).unwrap_or_default();
    let (mut watch, mut other) = (Watch::new(rules.clone()), Watch::new(rules.clone()));
    let mut others = peer.unwrap_or_default().iter().peekable();
    let mut moves: Vec<Timestamp> = Vec::new();
    let mut found = Vec::new();
    for (at, sample) in own {
        while let Some((then, sample)) = others.next_if(|(then, _)| then <= at) {
            other.put(since(*then), sample);
        }
        let raised = watch.put(since(*at), sample).into_iter().filter(|(_, raised)| *raised);
        for (signal, _) in raised {
            let reading = watch.reading(signal);
            let own = permille(reading.value);
            let theirs =
                peer.map(|_| other.reading(signal).value.map(|value| permille(Some(value))));
            let spent = moves.iter().filter(|then| at.duration_since(**then) < DAY).count()
                >= MOVES_A_DAY
                || moves.last().is_some_and(|then| at.duration_since(*then) < SETTLES);
            let follows = match signal {
                Signal::Degradation(decline) if rules.of(signal).moves => match theirs {
                    Some(theirs) if !is_better(decline, theirs, own) => Follows::NoBetter(theirs),
                    _ if spent => Follows::Spent,
                    theirs => Follows::Moves(theirs.flatten()),
                },
                Signal::Degradation(_) | Signal::Load(_) => Follows::Told,
            };
            if let Follows::Moves(_) = follows {
                moves.push(*at);
            }
            found.push(Found {
                at: *at,
                signal,
                what: describe(signal, &reading, since(*at)),
                follows,
            });
        }
    }
    found
}

fn is_better(decline: DegradationSignal, theirs: Option<Permille>, own: Permille) -> bool {
    theirs.is_some_and(|theirs| decline.is_better(theirs, own))
}
