use std::time::Duration;

use vipward_core::{BootId, Priority, SendNumber, Timestamp, Timing};

use super::*;

const INTERVAL: Duration = Duration::from_millis(200);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Collects statistics for heartbeats given as (milliseconds since the previous one, increase of the send number).
fn stats_for_gaps(gaps: &[(u64, u64)]) -> HeartbeatStats {
    let mut tracker = HeartbeatTracker::default();
    let (mut now, mut send) = (Timestamp::from_millis(1_000), 1);
    tracker.record_heartbeat(now, INTERVAL, BootId(1), SendNumber(send));
    for (gap, sent) in gaps {
        now = now + ms(*gap);
        send += sent;
        tracker.record_heartbeat(now, INTERVAL, BootId(1), SendNumber(send));
    }
    tracker.snapshot(now)
}

#[test]
fn one_missing_heartbeat_counts_as_loss_and_several_as_delay() {
    let of = |gaps: &[(u64, u64)]| {
        let stats = stats_for_gaps(gaps);
        (stats.lost, stats.max_delay(), stats.gone)
    };
    assert_eq!(of(&[(200, 1), (201, 1), (180, 1)]), (0, ms(1), 0));
    assert_eq!(of(&[(212, 1)]), (0, ms(15), 0), "the delay is rounded up to its bucket");
    assert_eq!(of(&[(400, 2)]), (1, ms(1), 0));
    assert_eq!(of(&[(800, 4)]), (0, ms(700), 0));
    // The heartbeat is late, but no message number was skipped. The sender was paused, which counts as delay.
    assert_eq!(of(&[(400, 1)]), (0, ms(200), 0));
    // The heartbeat is on time, so none was lost. The skipped message numbers may belong to vote requests.
    assert_eq!(of(&[(200, 9)]), (0, ms(1), 0));
    assert_eq!(of(&[(60_000, 1)]), (0, ms(0), 1));
}

#[test]
fn peer_restarts_and_reordered_heartbeats_do_not_count_as_delay() {
    let mut tracker = HeartbeatTracker::default();
    let at = |ms: u64| Timestamp::from_millis(1_000 + ms);
    for (time, boot, send) in [(0, 1, 7), (200, 1, 8), (300, 1, 7), (1_000, 2, 1), (1_200, 2, 2)] {
        tracker.record_heartbeat(at(time), INTERVAL, BootId(boot), SendNumber(send));
    }
    let stats = tracker.snapshot(at(9_000));
    assert_eq!((stats.heartbeats, stats.max_delay(), stats.seconds), (4, ms(1), 9));
    // Changing the interval resets the statistics.
    tracker.record_heartbeat(at(9_000), ms(50), BootId(2), SendNumber(3));
    assert_eq!(tracker.snapshot(at(9_000)).heartbeats, 1);
}

/// One day of statistics, with a longest delay of `max_delay_ms` and `lost` isolated losses.
fn day(max_delay_ms: u32, lost: u64) -> HeartbeatStats {
    let late = [(1, 431_000), (max_delay_ms, 1)].into();
    HeartbeatStats { seconds: 86_400, heartbeats: 432_000, lost, late, gone: 0 }
}

fn advised(
    interval: Duration,
    stats: &[HeartbeatStats],
    round_trip: Duration,
) -> (TuningAction, Duration, u32) {
    let timing = Timing::new(interval, 3, Duration::from_secs(30), true).unwrap();
    let standby = Priority::try_from(100).unwrap();
    let advice = advise(&timing, Environment::Lan, standby, stats, Some(round_trip));
    (advice.action, advice.recommended.interval, advice.recommended.misses)
}

#[test]
fn recommended_reduction_of_the_heartbeat_interval_is_limited() {
    assert_eq!(advised(INTERVAL, &[day(10, 0)], ms(1)), (TuningAction::Faster, ms(50), 3));
    assert_eq!(advised(ms(1_000), &[day(10, 0)], ms(1)), (TuningAction::Faster, ms(300), 3));
    assert_eq!(advised(ms(50), &[day(10, 0)], ms(1)), (TuningAction::Keep, ms(50), 3));
    assert_eq!(advised(ms(20), &[day(10, 0)], ms(1)), (TuningAction::Keep, ms(20), 3));
}

#[test]
fn jitter_and_long_round_trips_require_slower_timing() {
    // The recommended timeout must tolerate twice the longest observed delay.
    let late = [day(10, 0), day(70, 0)];
    assert_eq!(advised(INTERVAL, &late, ms(1)), (TuningAction::Faster, ms(50), 4));
    assert_eq!(advised(ms(50), &[day(300, 0)], ms(1)).0, TuningAction::Steadier);
    assert_eq!(advised(INTERVAL, &[day(10, 0)], ms(40)), (TuningAction::Keep, INTERVAL, 3));
}

#[test]
fn random_heartbeat_loss_raises_the_recommended_miss_count() {
    // With 5 % of heartbeats lost on all links, three consecutive losses would occur within minutes.
    let (action, interval, misses) = advised(INTERVAL, &[day(10, 22_700)], ms(1));
    assert_eq!((action, interval, misses), (TuningAction::Steadier, ms(50), 7));
}

#[test]
fn warns_if_interval_is_far_from_the_recommendation() {
    let warning = |interval: u64, max_delay: u32| {
        let timing = Timing::new(ms(interval), 3, Duration::from_secs(30), true).unwrap();
        advise(&timing, Environment::Lan, Priority::LEAST, &[day(max_delay, 0)], None).warning()
    };
    assert!(
        warning(200, 10).is_some_and(|it| it.contains("tolerates 50ms")),
        "{:?}",
        warning(200, 10)
    );
    assert_eq!(warning(50, 15), None);
    assert!(warning(50, 500).is_some_and(|it| it.contains("needs")), "{:?}", warning(50, 500));
}

#[test]
fn recommended_heartbeat_interval_in_a_cloud_is_at_least_200_ms() {
    let advised = |interval: u64, max_delay: u32| {
        let timing = Timing::new(ms(interval), 3, Duration::from_secs(30), true).unwrap();
        let stats = [day(max_delay, 0)];
        let advice = advise(&timing, Environment::Cloud, Priority::LEAST, &stats, None);
        (advice.action, advice.recommended.interval)
    };
    assert_eq!(advised(200, 10), (TuningAction::Keep, ms(200)));
    assert_eq!(advised(500, 10), (TuningAction::Faster, ms(200)));
    assert_eq!(advised(50, 200), (TuningAction::Steadier, ms(200)));
}

#[test]
fn timing_advice_ignores_long_or_rare_outages() {
    let action = |outage: (u64, u64), times: usize| {
        let mut gaps = vec![(200, 1); 20_000];
        gaps.extend(vec![outage; times]);
        advised(INTERVAL, &[stats_for_gaps(&gaps)], ms(1)).0
    };
    // An interruption of about 1.5 s is an outage and not jitter, so faster timing is still recommended.
    assert_eq!(action((1_600, 8), 1), TuningAction::Faster);
    assert_eq!(action((1_600, 1), 10), TuningAction::Faster);
    assert_eq!(action((1_000, 5), 2), TuningAction::Faster);
    assert_eq!(action((1_000, 5), 3), TuningAction::Steadier);
    // A brief pause counts as jitter even if it occurs only once.
    assert_eq!(action((600, 1), 1), TuningAction::Steadier);
    assert_eq!(stats_for_gaps(&[(1_600, 8), (60_000, 1)]).without_outages().gone, 2);
}

#[test]
fn no_timing_change_is_recommended_if_too_few_heartbeats_were_observed() {
    let timing = Timing::new(INTERVAL, 3, Duration::from_secs(30), true).unwrap();
    // The peer sent heartbeats for a minute, and was down for the rest of the day.
    let brief = HeartbeatStats { heartbeats: 300, ..day(400, 0) };
    for stats in [&[][..], &[stats_for_gaps(&[(200, 1); 5])], &[day(10, 0), brief]] {
        let advice = advise(&timing, Environment::Lan, Priority::LEAST, stats, None);
        assert!(!advice.enough_data, "{stats:?}");
        assert_eq!((advice.action, advice.recommended), (TuningAction::Keep, advice.now));
    }
}

#[test]
fn long_heartbeat_interval_is_not_mistaken_for_an_outage() {
    let mut tracker = HeartbeatTracker::default();
    for send in 1..=3 {
        let now = Timestamp::from_millis(send * 5_000);
        tracker.record_heartbeat(now, ms(5_000), BootId(1), SendNumber(send));
    }
    let stats = tracker.snapshot(Timestamp::from_millis(15_000));
    assert_eq!((stats.gone, stats.max_delay()), (0, ms(1)));
}
