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

/// The result of a run that is evidence about the server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Run {
    Passed,
    /// The server has accepted the connection, or the check makes none.
    Failed,
    /// The connection was refused, or has timed out.
    NoHandshake,
}

/// Applies `rise` and `fall` to the results of one check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tally {
    pub(super) health: Health,
    /// Whether a run since the last pass has completed no handshake.
    pub(super) is_silent: bool,
    /// The number of consecutive results that contradict `health`.
    streak: u32,
}

impl Tally {
    pub(super) fn new(health: Health) -> Self {
        Self { health, is_silent: false, streak: 0 }
    }

    /// Counts one result. The first result of a pending check is decisive.
    pub(super) fn record(&mut self, run: Run, rise: u32, fall: u32) {
        let passed = run == Run::Passed;
        self.is_silent = run == Run::NoHandshake || self.is_silent && !passed;

        let (seen, needed) = if passed { (Health::Up, rise) } else { (Health::Down, fall) };
        self.streak += 1;
        if seen == self.health || self.health == Health::Pending || self.streak >= needed {
            (self.health, self.streak) = (seen, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tally after runs that pass (`+`), fail (`-`), or lack a handshake (`x`), with `rise = 2` and `fall = 3`.
    fn after(start: Health, results: &str) -> Tally {
        let mut tally = Tally::new(start);
        for result in results.chars() {
            let run = match result {
                '+' => Run::Passed,
                '-' => Run::Failed,
                _ => Run::NoHandshake,
            };
            tally.record(run, 2, 3);
        }
        tally
    }

    #[test]
    fn only_consecutive_results_change_a_known_health() {
        for (start, results, end) in [
            (Health::Pending, "+", Health::Up),
            (Health::Pending, "-", Health::Down),
            (Health::Up, "--+--", Health::Up),
            (Health::Up, "---", Health::Down),
            (Health::Up, "xx+xx", Health::Up),
            (Health::Up, "x-x", Health::Down),
            (Health::Up, "xxx+", Health::Down),
            (Health::Down, "+-+", Health::Down),
            (Health::Down, "++", Health::Up),
        ] {
            assert_eq!(after(start, results).health, end, "{start:?} {results}");
        }
    }

    #[test]
    fn a_server_is_silent_from_a_run_without_a_handshake_until_a_pass() {
        for (results, is_silent) in
            [("", false), ("--", false), ("x", true), ("-x", true), ("x-", true), ("x+", false)]
        {
            assert_eq!(after(Health::Up, results).is_silent, is_silent, "{results}");
        }
    }
}
