//! From which value on, and after how long, something is raised. The defaults stand here once; the operator's file
//! changes some.

use std::time::Duration;

use vipward_core::DegradationSignal;

use super::signal::{Load, Signal};

const MINUTE: Duration = Duration::from_secs(60);

/// When one signal is raised.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// Whether it is looked at.
    pub watched: bool,
    /// Whether it is a reason to hand over: of a decline only.
    pub moves: bool,
    /// What raises it.
    pub limit: Limit,
}

/// What raises a signal.
#[derive(Clone, Debug, PartialEq)]
pub enum Limit {
    /// A share that stays high, or will soon be the whole.
    Level {
        /// From here on.
        at: f64,
        /// For so long.
        hold: Duration,
        /// Below that it is over.
        over: Over,
        /// The same ahead of time.
        fills: &'static [Fill],
    },
    /// Something that happens.
    Events {
        /// In so many minutes in a row; 0: at once.
        minutes: u32,
        /// Over when it has not happened for so long.
        quiet: Duration,
    },
}

/// Below which value a level is over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Over {
    /// Five points below the limit.
    FivePoints,
    /// At half of it.
    Half,
}

/// Something that fills up steadily.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fill {
    /// It counts from this level on.
    pub floor: f64,
    /// Full within so long; it is watched for as long.
    pub within: Duration,
    /// This has to be so for that long.
    pub hold: Duration,
}

/// Memory that leaks slowly, or fast.
const MEMORY: &[Fill] = &[
    Fill { floor: 0.75, within: Duration::from_secs(1800), hold: Duration::from_secs(300) },
    Fill { floor: 0.80, within: Duration::from_secs(600), hold: MINUTE },
];
const DISK: &[Fill] =
    &[Fill { floor: 0.85, within: Duration::from_secs(1800), hold: Duration::from_secs(300) }];

impl Rule {
    /// What holds unless the file says otherwise.
    #[must_use]
    pub fn of(signal: Signal) -> Self {
        let level =
            |at, minutes, over, fills| Limit::Level { at, hold: MINUTE * minutes, over, fills };
        // Of what can be waited for, an hour without is enough.
        let limit = match signal {
            Signal::Degradation(DegradationSignal::Memory) => {
                level(0.90, 5, Over::FivePoints, MEMORY)
            }
            Signal::Degradation(DegradationSignal::MemoryStall) => level(0.10, 1, Over::Half, &[]),
            Signal::Degradation(DegradationSignal::DiskStall) => level(0.80, 2, Over::Half, &[]),
            Signal::Degradation(DegradationSignal::DiskErrors) => {
                Limit::Events { minutes: 0, quiet: MINUTE * 60 }
            }
            Signal::Degradation(DegradationSignal::DiskFull) => {
                level(0.95, 5, Over::FivePoints, DISK)
            }
            Signal::Degradation(DegradationSignal::Steal) => level(0.10, 10, Over::Half, &[]),
            // The median of a minute takes half of one already.
            Signal::Degradation(DegradationSignal::Backends) => {
                Limit::Level { at: 0.33, hold: MINUTE / 2, over: Over::Half, fills: &[] }
            }
            Signal::Degradation(DegradationSignal::Link) => level(0.05, 1, Over::Half, &[]),
            Signal::Load(Load::Connections | Load::Conntrack | Load::EnaConntrack) => {
                level(0.80, 5, Over::FivePoints, &[])
            }
            Signal::Load(Load::BalancerBusy) => level(0.90, 5, Over::FivePoints, &[]),
            Signal::Load(Load::Cpu) => level(0.50, 10, Over::Half, &[]),
            Signal::Load(Load::ConntrackDrops | Load::EnaDrops | Load::Listen) => {
                Limit::Events { minutes: 3, quiet: MINUTE * 10 }
            }
        };
        Self { watched: true, moves: matches!(signal, Signal::Degradation(_)), limit }
    }

    /// The value from which on it is raised, of a share.
    #[must_use]
    pub fn level(&self) -> Option<f64> {
        match self.limit {
            Limit::Level { at, .. } => Some(at),
            Limit::Events { .. } => None,
        }
    }
}

/// What an operator says of one signal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Adjustment {
    /// Not looked at.
    pub off: bool,
    /// Raised from here on.
    pub level: Option<f64>,
    /// After so long.
    pub hold: Option<Duration>,
    /// Whether it is a reason to hand over.
    pub moves: Option<bool>,
}

/// The rules in force, one for each signal.
#[derive(Clone, Debug, PartialEq)]
pub struct Rules(Vec<Rule>);

impl Default for Rules {
    fn default() -> Self {
        Self(Signal::ALL.map(Rule::of).into())
    }
}

impl Rules {
    /// That of one signal.
    pub fn each(&self) -> impl Iterator<Item = (Signal, &Rule)> {
        Signal::ALL.into_iter().zip(&self.0)
    }

    /// That of one signal.
    #[must_use]
    pub fn of(&self, signal: Signal) -> Rule {
        self.0.get(signal.index()).cloned().unwrap_or_else(|| Rule::of(signal))
    }

    /// Changes one.
    ///
    /// # Errors
    ///
    /// The end of a sentence: what it cannot have.
    pub fn adjust(&mut self, signal: Signal, change: &Adjustment) -> Result<(), &'static str> {
        let Some(rule) = self.0.get_mut(signal.index()) else { return Ok(()) };
        if change.moves == Some(true) && matches!(signal, Signal::Load(_)) {
            return Err(
                "cannot move anything: it follows the addresses, and the other node would have it a minute \
                        later; take `move` out",
            );
        }
        match &mut rule.limit {
            Limit::Level { at, hold, .. } => {
                *at = change.level.unwrap_or(*at);
                *hold = change.hold.unwrap_or(*hold);
            }
            Limit::Events { .. } if change.level.is_some() || change.hold.is_some() => {
                return Err("is counted, and has neither `level` nor `hold`; take them out");
            }
            Limit::Events { .. } => {}
        }
        rule.moves = change.moves.unwrap_or(rule.moves);
        rule.watched = !change.off;
        Ok(())
    }
}
