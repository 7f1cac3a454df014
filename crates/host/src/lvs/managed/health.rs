//! Derives a real server's health from the results of its checks. Pure.
//!
//! If a check cannot run, for example because the daemon has no free file descriptors, the server keeps its current
//! state.

/// The health of a real server, or of one of its checks.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Health {
    /// A check fails.
    Down,
    /// A check has no result yet.
    Pending,
    /// All checks pass.
    Up,
}

impl Health {
    /// The name used in the status.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Applies `rise` and `fall` to the results of one check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tally {
    pub(super) health: Health,
    /// The number of consecutive results that contradict `health`.
    streak: u32,
}

impl Tally {
    pub(super) fn new(health: Health) -> Self {
        Self { health, streak: 0 }
    }

    /// Counts one result. The first result of a pending check is decisive.
    pub(super) fn record(&mut self, passed: bool, rise: u32, fall: u32) {
        let (seen, needed) = if passed { (Health::Up, rise) } else { (Health::Down, fall) };
        self.streak += 1;
        if seen == self.health || self.health == Health::Pending || self.streak >= needed {
            *self = Self::new(seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_results_change_a_known_health() {
        for (start, results, end) in [
            (Health::Pending, "+", Health::Up),
            (Health::Pending, "-", Health::Down),
            (Health::Up, "--+--", Health::Up),
            (Health::Up, "---", Health::Down),
            (Health::Down, "+-+", Health::Down),
            (Health::Down, "++", Health::Up),
        ] {
            let mut tally = Tally::new(start);
            results.chars().for_each(|result| tally.record(result == '+', 2, 3));
            assert_eq!(tally.health, end, "{start:?} {results}");
        }
    }
}
