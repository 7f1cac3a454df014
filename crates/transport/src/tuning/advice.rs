//! From what was heard to an interval.

use std::time::Duration;

use vipward_core::{Priority, Timing};

use super::Heard;

/// What is advised, in milliseconds: nobody wants 37.
const STEPS_MS: [u64; 13] = [20, 30, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 2_000, 5_000];

/// How many misses are advised: as many as VRRP has, and more where heartbeats are lost by chance.
const MISSES: std::ops::RangeInclusive<u32> = 3..=Timing::MISSES.1;

/// A lateness of twice what was ever seen is still borne.
const RESERVE: u32 = 2;

/// A heartbeat and its answer take so many round trips less than the interval.
const ROUND_TRIPS: u32 = 4;

/// What is shorter than the interval in force was not seen, so no shorter one is advised than that part of it.
const AT_ONCE: u32 = 4;

/// Less than one wrong belief in so long counts as none.
const SELDOM: Duration = Duration::from_secs(365 * 24 * 3_600);

/// An interval and a count, and what follows from them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Choice {
    /// The time from one heartbeat to the next.
    pub interval: Duration,
    /// How many are missed until silence counts.
    pub misses: u32,
    /// How long nobody serves at most, when a host falls silent: the cloud's call comes on top.
    pub silent_death: Duration,
    /// How often a node would have taken silence for a death while it listened, by what was measured and by chance.
    pub wrong: f64,
}

/// What to do about the interval in force.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// It is right, or nearly.
    Keep,
    /// The cluster bears a shorter one.
    Faster,
    /// It does not bear this one.
    Steadier,
}

impl Verdict {
    /// The word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Faster => "faster",
            Self::Steadier => "steadier",
        }
    }
}

/// What a cluster bears.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Advice {
    /// What to do.
    pub verdict: Verdict,
    /// What is in force.
    pub now: Choice,
    /// What should be.
    pub better: Choice,
}

impl Advice {
    /// A sentence for people who did not ask, where the interval in force is several times too long or too short.
    #[must_use]
    pub fn sentence(&self) -> Option<String> {
        let Self { verdict, now, better } = self;
        let (now, better) = (now.interval, better.interval);
        match verdict {
            Verdict::Faster if now >= better * 3 => Some(format!(
                "heartbeat_interval is {now:?}, and this cluster bears {better:?}: `vipward tune` says what that saves"
            )),
            Verdict::Steadier if better >= now * 2 => Some(format!(
                "heartbeat_interval is {now:?}, and this cluster needs {better:?}: heartbeats come too late for it, \
                 see `vipward tune`"
            )),
            Verdict::Keep | Verdict::Faster | Verdict::Steadier => None,
        }
    }
}

/// What the cluster bears, by what each of its nodes heard of each other, and by its longest usual round trip.
/// `standby` is the priority of the best one.
#[must_use]
pub fn advise(
    timing: &Timing,
    standby: Priority,
    heard: &[Heard],
    round_trip: Option<Duration>,
) -> Advice {
    let now = timing.heartbeat_interval();
    let of = |interval: Duration, misses: u32| {
        let timing =
            Timing::new(interval, misses, timing.reconcile_interval, timing.crash_detection);
        let silent_death =
            timing.map_or(interval * misses, |it| it.master_down_interval(standby, 0));
        let wrong = heard.iter().map(|heard| wrong(heard, interval, misses));
        Choice { interval, misses, silent_death, wrong: wrong.fold(0.0, f64::max) }
    };
    let latest = heard.iter().map(Heard::latest).max().unwrap_or_default();
    let shortest = (now / AT_ONCE).max(round_trip.unwrap_or_default() * ROUND_TRIPS);
    let bears = |choice: &Choice| {
        choice.interval >= shortest
            && choice.interval * (choice.misses - 1) >= latest * RESERVE
            && heard
                .iter()
                .all(|heard| by_chance(heard, choice.interval, choice.misses, SELDOM) < 1.0)
    };
    let steps = || STEPS_MS.into_iter().map(Duration::from_millis);
    // The fastest, and of those with the fewest misses: more of them cost as much as a slower heartbeat.
    let mut all: Vec<Choice> = steps()
        .flat_map(|step| MISSES.map(move |misses| (step, misses)))
        .map(|(s, m)| of(s, m))
        .collect();
    all.sort_by_key(|choice| (choice.silent_death, choice.misses));
    let better = all.into_iter().find(bears);
    let better = better.unwrap_or_else(|| of(Timing::HEARTBEAT_INTERVAL.1, *MISSES.start()));
    let now = of(now, timing.misses());
    let verdict = match bears(&now) {
        false => Verdict::Steadier,
        // What saves less than a fifth is not worth a change.
        true if better.silent_death * 5 <= now.silent_death * 4 => Verdict::Faster,
        true => Verdict::Keep,
    };
    Advice { verdict, now, better: if verdict == Verdict::Keep { now } else { better } }
}

/// How often silence would have been believed wrongly, at that interval.
fn wrong(heard: &Heard, interval: Duration, misses: u32) -> f64 {
    #[allow(clippy::cast_precision_loss, reason = "a count of seldom things")]
    let late = heard.later_than(interval * (misses - 1)) as f64;
    late + by_chance(heard, interval, misses, Duration::from_secs(heard.seconds))
}

/// How often so many heartbeats in a row are lost by chance in that time, if each is lost as often as was measured.
#[allow(clippy::cast_precision_loss, reason = "a share of many")]
fn by_chance(heard: &Heard, interval: Duration, misses: u32, within: Duration) -> f64 {
    let all = (heard.heartbeats + heard.lost).max(1) as f64;
    let share = heard.lost as f64 / all;
    share.powi(i32::try_from(misses).unwrap_or(i32::MAX)) * within.as_secs_f64()
        / interval.as_secs_f64()
}
