//! Derives a recommended heartbeat interval and miss count from heartbeat statistics.

use std::time::Duration;

use vipward_core::{Priority, Timing};

use super::HeartbeatStats;

/// The intervals that can be recommended: round numbers of milliseconds.
const CANDIDATE_INTERVALS_MS: [u64; 11] =
    [50, 70, 100, 150, 200, 300, 500, 700, 1_000, 2_000, 5_000];

/// The values that can be recommended for the number of missed heartbeats that triggers a failover. The minimum is
/// three, as in VRRP.
const CANDIDATE_MISSES: std::ops::RangeInclusive<u32> = 3..=Timing::MISSES.1;

/// The recommended timing must tolerate this multiple of the longest observed heartbeat delay without a failover.
const DELAY_SAFETY_FACTOR: u32 = 2;

/// A recommended heartbeat interval must be at least this multiple of the slowest link's round-trip time.
const MIN_ROUND_TRIPS_PER_INTERVAL: u32 = 4;

/// One recommendation shortens the interval by at most this factor, because the measurements can miss interruptions
/// that are shorter than the current interval.
const MAX_SPEEDUP: u32 = 4;

/// A timing is acceptable only if random heartbeat loss is expected to cause less than one false failure detection in
/// this period.
const FALSE_POSITIVE_PERIOD: Duration = Duration::from_secs(365 * 24 * 3_600);

/// How long every pair of nodes must have exchanged heartbeats before there is any advice.
pub const MIN_OBSERVATION_PERIOD: Duration = Duration::from_secs(3_600);

/// Where a cluster runs, which determines the shortest interval worth recommending.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Environment {
    /// Only layer 2 VIPs, which move in milliseconds. Failure detection dominates the failover time.
    Lan,
    /// A cloud, which takes seconds to redirect traffic after a failover. A short interval saves little time there. It
    /// also adds traffic, and turns a brief pause of a virtual machine into a failover.
    Cloud,
}

impl Environment {
    fn shortest_interval(self) -> Duration {
        Duration::from_millis(match self {
            Self::Lan => 50,
            Self::Cloud => 200,
        })
    }
}

/// A heartbeat interval and miss count, with their predicted effects.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TimingOption {
    /// The heartbeat interval.
    pub interval: Duration,
    /// The number of missed heartbeats after which the master is considered down.
    pub misses: u32,
    /// The longest time from the last heartbeat of an unresponsive master to the start of an election.
    pub max_detection: Duration,
    /// How often a node would have wrongly considered a peer down during the observation period, from measured delays
    /// and the probability of random loss.
    pub false_positives: f64,
}

/// The recommended change to the heartbeat timing.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum TuningAction {
    /// The current timing is right, or nearly so.
    Keep,
    /// The cluster tolerates faster failure detection.
    Faster,
    /// The current timing is too aggressive for the cluster.
    Steadier,
}

impl TuningAction {
    /// The action's name in JSON output.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A timing recommendation for a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TimingAdvice {
    /// Whether the observation period is long enough. If not, the action is [`TuningAction::Keep`].
    pub enough_data: bool,
    /// The recommended change.
    pub action: TuningAction,
    /// The current timing.
    pub now: TimingOption,
    /// The recommended timing.
    pub recommended: TimingOption,
}

impl TimingAdvice {
    /// Returns a warning if the current interval is far from the recommended one. Other commands show it to point the
    /// operator to `vipward tune`.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let Self { action, now, recommended, .. } = self;
        let (now, recommended) = (now.interval, recommended.interval);
        match action {
            TuningAction::Faster if now >= recommended * 3 => Some(format!(
                "heartbeat_interval is {now:?}, but this cluster tolerates {recommended:?}: `sudo vipward tune` \
                 shows how much sooner a failure would be detected"
            )),
            TuningAction::Steadier if recommended >= now * 2 => Some(format!(
                "heartbeat_interval is {now:?}, but this cluster needs {recommended:?}: heartbeats arrive too late; \
                 see `sudo vipward tune`"
            )),
            TuningAction::Keep | TuningAction::Faster | TuningAction::Steadier => None,
        }
    }
}

/// Recommends a heartbeat interval and miss count. `stats` has one entry per sender and receiver. `round_trip` is the
/// latest round-trip time of the slowest link. `standby` is the priority of the standby that would take over.
#[must_use]
pub fn advise(
    timing: &Timing,
    environment: Environment,
    standby: Priority,
    stats: &[HeartbeatStats],
    round_trip: Option<Duration>,
) -> TimingAdvice {
    let now = timing.heartbeat_interval();
    let stats: Vec<_> = stats.iter().cloned().map(HeartbeatStats::without_outages).collect();
    let observed = stats.iter().map(|stats| stats.observed(now)).min().unwrap_or_default();
    let enough_data = observed >= MIN_OBSERVATION_PERIOD;

    let evaluate = |interval: Duration, misses: u32| {
        let timing =
            Timing::new(interval, misses, timing.reconcile_interval, timing.crash_detection);
        let max_detection =
            timing.map_or(interval * misses, |it| it.master_down_interval(standby, 0));
        let false_positives = stats.iter().map(|stats| false_positives(stats, interval, misses));
        TimingOption {
            interval,
            misses,
            max_detection,
            false_positives: false_positives.fold(0.0, f64::max),
        }
    };

    let max_delay = stats.iter().map(HeartbeatStats::max_delay).max().unwrap_or_default();
    let shortest =
        (now / MAX_SPEEDUP).max(round_trip.unwrap_or_default() * MIN_ROUND_TRIPS_PER_INTERVAL);
    let tolerates = |choice: &TimingOption| {
        choice.interval >= shortest
            && choice.interval * (choice.misses - 1) >= max_delay * DELAY_SAFETY_FACTOR
            && stats.iter().all(|stats| {
                expected_loss_runs(stats, choice.interval, choice.misses, FALSE_POSITIVE_PERIOD)
                    < 1.0
            })
    };

    let steps = CANDIDATE_INTERVALS_MS.into_iter().map(Duration::from_millis);
    // Prefer the fastest detection, then the fewest misses. More misses delay detection just as a longer interval does.
    let mut all: Vec<TimingOption> = steps
        .filter(|step| *step >= environment.shortest_interval())
        .flat_map(|step| CANDIDATE_MISSES.map(move |misses| (step, misses)))
        .map(|(s, m)| evaluate(s, m))
        .collect();
    all.sort_by_key(|choice| (choice.max_detection, choice.misses));
    let recommended = all.into_iter().find(tolerates);
    let recommended = recommended
        .unwrap_or_else(|| evaluate(Timing::HEARTBEAT_INTERVAL.1, *CANDIDATE_MISSES.start()));

    let now = evaluate(now, timing.misses());
    let action = match tolerates(&now) {
        _ if !enough_data => TuningAction::Keep,
        false => TuningAction::Steadier,
        // Recommend a change only if it shortens detection by at least 20 %.
        true if recommended.max_detection * 5 <= now.max_detection * 4 => TuningAction::Faster,
        true => TuningAction::Keep,
    };
    TimingAdvice {
        enough_data,
        action,
        now,
        recommended: if action == TuningAction::Keep { now } else { recommended },
    }
}

/// Estimates how often this timing would have wrongly declared the peer down during the observation period.
fn false_positives(stats: &HeartbeatStats, interval: Duration, misses: u32) -> f64 {
    #[allow(clippy::cast_precision_loss, reason = "the count is small")]
    let late = stats.later_than(interval * (misses - 1)) as f64;
    late + expected_loss_runs(stats, interval, misses, Duration::from_secs(stats.seconds))
}

/// How often `misses` consecutive heartbeats are expected to be lost in the period `within`. Assumes independent losses
/// at the measured rate.
#[allow(clippy::cast_precision_loss, reason = "an approximate ratio is enough")]
fn expected_loss_runs(
    stats: &HeartbeatStats,
    interval: Duration,
    misses: u32,
    within: Duration,
) -> f64 {
    let all = (stats.heartbeats + stats.lost).max(1) as f64;
    let loss_rate = stats.lost as f64 / all;
    loss_rate.powi(i32::try_from(misses).unwrap_or(i32::MAX)) * within.as_secs_f64()
        / interval.as_secs_f64()
}
