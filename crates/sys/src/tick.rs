//! A shared tick for periodic work, so that a thread wakes once a second instead of once for each task.
//!
//! Waking a thread costs more than most periodic tasks do. Each pause is therefore shortened or lengthened slightly,
//! until it ends together with the others.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

const TICK: Duration = Duration::from_secs(1);
/// A pause changes by at most its length divided by this.
const TOLERANCE_DIVISOR: u32 = 20;

static FIRST_TICK: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps for `period`, to within 5 %.
pub fn sleep(period: Duration) -> Sleep {
    sleep_until(after(period))
}

/// The end of a pause of `period` that begins now, to within 5 %. Only a whole number of seconds is adjusted, because
/// other periods cannot stay on the tick.
#[must_use]
pub fn after(period: Duration) -> Instant {
    end_of_pause(*FIRST_TICK, Instant::now(), period)
}

fn end_of_pause(first_tick: Instant, start: Instant, period: Duration) -> Instant {
    let exact = start + period;
    if period.subsec_nanos() > 0 {
        return exact;
    }

    let ticks = (exact.duration_since(first_tick) + TICK / 2).as_secs();
    let tolerance = period / TOLERANCE_DIVISOR;
    (first_tick + Duration::from_secs(ticks)).clamp(exact - tolerance, exact + tolerance)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_stay_within_their_tolerance_and_converge_on_the_tick() {
        let (first_tick, work) = (Instant::now(), Duration::from_millis(3));

        for (offset_millis, seconds) in [(1, 1), (499, 1), (500, 1), (730, 2), (999, 10)] {
            let period = Duration::from_secs(seconds);
            let mut end = first_tick + Duration::from_millis(offset_millis);
            for _ in 0..12 {
                let start = end + work;
                end = end_of_pause(first_tick, start, period);
                assert!((end - start).abs_diff(period) <= period / 20, "{:?}", end - start);
            }
            assert_eq!((end - first_tick).subsec_nanos(), 0, "{offset_millis} ms");
        }
    }

    #[test]
    fn a_period_with_a_fraction_of_a_second_is_exact() {
        let now = Instant::now();
        for period in [200, 1_500].map(Duration::from_millis) {
            assert_eq!(end_of_pause(now, now, period), now + period);
        }
    }
}
