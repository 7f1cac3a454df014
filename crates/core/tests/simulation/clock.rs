//! The simulation's true ("real") time, and each host's drifting clock.

/// Nanoseconds of real time, unless a host's clock is specified.
pub(crate) type Nanos = u64;

/// A millisecond.
pub(crate) const MS: Nanos = 1_000_000;
/// A second.
pub(crate) const SEC: Nanos = 1_000_000_000;

/// The rate of an accurate clock. Rates are in parts per million of real time.
pub(crate) const MILLION: u64 = 1_000_000;

/// The real time that `duration` takes on the slowest simulated clock, which loses 4.5 %.
pub(crate) const fn on_slowest_clock(duration: Nanos) -> Nanos {
    duration * 1_000 / 955
}

/// A host's boot-time clock, which has an offset and a rate, and can be stopped by a freeze.
///
/// Its *shadow* runs at the same rate, but is neither stopped by a freeze nor reset by a reboot. The invariant checker
/// times leases by the shadow: a frozen machine may consider its lease valid, although it has expired for all others.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    real: Nanos,
    local: Nanos,
    shadow: Nanos,
    rate: u64,
    stopped: bool,
}

/// One instant in true simulation time (`real`), on a host's drifting clock (`local`), and on a copy of that clock that
/// freezes and reboots do not affect (`shadow`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Moment {
    pub(crate) real: Nanos,
    pub(crate) local: Nanos,
    pub(crate) shadow: Nanos,
}

impl Clock {
    /// A clock that shows `local` at real time `real` and runs at `rate` parts in a million.
    pub(crate) fn new(real: Nanos, local: Nanos, rate: u64) -> Self {
        Self { real, local, shadow: local, rate, stopped: false }
    }

    /// The readings of this clock and its never-stopping shadow clock at real time `real`.
    pub(crate) fn at(&self, real: Nanos) -> Moment {
        let passed = u128::from(real - self.real) * u128::from(self.rate) / u128::from(MILLION);
        let passed = passed as Nanos; // The product above would overflow a u64 after a few hours.
        let local = if self.stopped { self.local } else { self.local + passed };
        Moment { real, local, shadow: self.shadow + passed }
    }

    /// The real time at which the clock reaches `local`, at its current rate.
    pub(crate) fn when(&self, local: Nanos) -> Nanos {
        let left = local.saturating_sub(self.local);
        if left > 1_000_000 * SEC {
            return Nanos::MAX;
        }
        let passes = (u128::from(left) * u128::from(MILLION)).div_ceil(u128::from(self.rate));
        self.real + passes as Nanos
    }

    /// Changes the rate from `real` on.
    pub(crate) fn set_rate(&mut self, real: Nanos, rate: u64) {
        self.rebase(real);
        self.rate = rate;
    }

    /// Stops or resumes the clock.
    pub(crate) fn set_stopped(&mut self, real: Nanos, stopped: bool) {
        self.rebase(real);
        self.stopped = stopped;
    }

    /// The host reboots: its clock starts near zero.
    pub(crate) fn reboot(&mut self, real: Nanos, local: Nanos) {
        self.rebase(real);
        self.local = local;
        self.stopped = false;
    }

    fn rebase(&mut self, real: Nanos) {
        let now = self.at(real);
        (self.real, self.local, self.shadow) = (now.real, now.local, now.shadow);
    }
}
