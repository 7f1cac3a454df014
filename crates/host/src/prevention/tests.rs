//! Tests the rules on generated weeks of samples: noise causes no switchover, and degradation is detected in time.

use std::time::Duration;

use vipward_core::DegradationSignal;

use super::recording::RecordedSample;
use super::*;

const STEP: u64 = 10;
const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// A seeded random number generator.
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn between(&mut self, least: f64, most: f64) -> f64 {
        least + (most - least) * self.next()
    }

    /// An approximately normal deviate.
    fn around(&mut self, deviation: f64) -> f64 {
        (0..4).map(|_| self.next() - 0.5).sum::<f64>() * deviation * 1.732
    }

    /// Whether an event with a mean interval of `seconds` occurs in this step.
    fn each(&mut self, seconds: u64) -> bool {
        self.next() < STEP as f64 / seconds as f64
    }
}

/// The remaining duration of a temporary condition.
#[derive(Default)]
struct Lasting(f64);

impl Lasting {
    fn pass(&mut self, begins: Option<f64>) -> bool {
        self.0 = begins.unwrap_or((self.0 - STEP as f64).max(0.0));
        self.0 > 0.0
    }
}

/// A simulated load balancer, with daily cycles, traffic bursts, nightly backups, rollouts, cache flushes and noisy
/// neighbours.
struct Machine {
    dice: Dice,
    burst: Lasting,
    neighbour: Lasting,
    backup: Lasting,
    rollout: Lasting,
    sick: Lasting,
    disk: f64,
}

impl Machine {
    fn new(seed: u64) -> Self {
        let dice = Dice(seed);
        let (burst, neighbour, backup, rollout, sick) = Default::default();
        Self { dice, burst, neighbour, backup, rollout, sick, disk: 0.55 }
    }

    /// The sample at the second `at`. `serves` is whether this node receives the traffic. `leak` is the start of a
    /// memory leak, and its rate as a fraction of all memory per hour.
    fn sample(&mut self, at: u64, serves: bool, leak: Option<(u64, f64)>) -> SignalSample {
        let dice = &mut self.dice;
        let day = 0.5 + 0.5 * ((at % DAY) as f64 / DAY as f64 * std::f64::consts::TAU - 2.1).sin();

        let begins = |begins: bool, lasts: f64| begins.then_some(lasts);
        let lasts = dice.between(60.0, 900.0);
        let burst = self.burst.pass(begins(dice.each(2 * HOUR), lasts));
        let lasts = dice.between(10.0, 240.0);
        let neighbour = self.neighbour.pass(begins(dice.each(DAY), lasts));
        let lasts = dice.between(600.0, 2_400.0);
        let backup = self.backup.pass(begins(at % DAY == 3 * HOUR, lasts));
        let lasts = dice.between(60.0, 400.0);
        let rollout = self.rollout.pass(begins(dice.each(2 * DAY), lasts));
        let lasts = dice.between(60.0, 3_000.0);
        let sick = self.sick.pass(begins(dice.each(3 * DAY), lasts));

        let traffic = if serves { day * 0.6 + if burst { 0.35 } else { 0.0 } } else { 0.02 };
        let load = (traffic + dice.around(0.03)).clamp(0.0, 1.0);
        let extra = |on: bool, value: f64| if on { value } else { 0.0 };
        let sawtooth = 0.06 * (at % (4 * HOUR)) as f64 / (4 * HOUR) as f64;
        let leaked =
            leak.map_or(0.0, |(since, rate)| at.saturating_sub(since) as f64 / HOUR as f64 * rate);
        let memory = 0.30
            + 0.25 * load
            + extra(backup, 0.12)
            + extra(rollout, 0.15)
            + sawtooth
            + leaked
            + dice.around(0.01);
        // Logs grow all day, and are rotated at night.
        self.disk = if at.is_multiple_of(DAY) { 0.55 } else { self.disk + load * 0.000_01 };

        let mut sample = SignalSample::default();
        let mut set = |signal: Signal, value: f64| sample.set(signal, Some(value.clamp(0.0, 1.0)));
        set(Signal::Degradation(DegradationSignal::Memory), memory);
        let odd = dice.next() > 0.99;
        set(
            Signal::Degradation(DegradationSignal::MemoryStall),
            if odd { dice.between(0.0, 0.3) } else { dice.around(0.02).abs() },
        );
        let disk = if backup { dice.between(0.1, 0.7) } else { dice.around(0.02).abs() };
        set(Signal::Degradation(DegradationSignal::DiskStall), disk);
        set(Signal::Degradation(DegradationSignal::DiskErrors), 0.0);
        set(Signal::Degradation(DegradationSignal::DiskFull), self.disk + extra(backup, 0.2));
        let steal = if neighbour { dice.between(0.1, 0.5) } else { dice.around(0.004).abs() };
        set(Signal::Degradation(DegradationSignal::Steal), steal);
        // One of eight backends is occasionally down.
        set(Signal::Degradation(DegradationSignal::Backends), extra(sick, 0.125));
        let lossy = dice.each(HOUR);
        set(
            Signal::Degradation(DegradationSignal::Link),
            if lossy { dice.between(0.0, 0.5) } else { 0.0 },
        );
        set(Signal::Load(LoadSignal::Cpu), load * 0.5 + extra(backup, 0.2));
        set(Signal::Load(LoadSignal::Connections), load * 0.7);
        sample
    }
}

fn moves(watch: &mut SignalEvaluator, at: u64, sample: &SignalSample) -> Option<Signal> {
    let changes = watch.update(Duration::from_secs(at), sample);
    let raised = changes
        .into_iter()
        .filter(|(signal, raised)| *raised && matches!(signal, Signal::Degradation(_)));
    raised.map(|(signal, _)| signal).next()
}

#[test]
fn weeks_of_noise_at_two_nodes_move_nothing() {
    // A whole year takes two minutes, and is a release check.
    let weeks = std::env::var("VIPWARD_WEEKS").map_or(4, |weeks| weeks.parse().unwrap());
    for week in 0..weeks {
        for serves in [true, false] {
            let mut machine = Machine::new(week * 2 + u64::from(serves));
            let mut watch = SignalEvaluator::new(SignalRules::default());
            for at in (0..7 * DAY).step_by(STEP as usize) {
                let raised = moves(&mut watch, at, &machine.sample(at, serves, None));
                assert_eq!(
                    raised,
                    None,
                    "week {week}, second {at}: {:?}",
                    watch.reading(raised.unwrap())
                );
            }
        }
    }
}

#[test]
fn a_leak_is_detected_at_least_a_minute_before_memory_is_full() {
    // Fractions of all memory per hour: from 5 % a minute to 30 % an hour.
    for (seed, leak) in (100..).zip([3.0, 1.0, 0.6, 0.3].repeat(5)) {
        let begins = 11 * HOUR + seed % 7 * 1_000;
        let mut machine = Machine::new(seed);
        let mut watch = SignalEvaluator::new(SignalRules::default());
        let (mut seen, mut full) = (None, None);
        for at in (0..3 * DAY).step_by(STEP as usize) {
            let sample = machine.sample(at, true, Some((begins, leak)));
            seen = seen.or(moves(&mut watch, at, &sample).map(|_| at));
            if sample.get(Signal::Degradation(DegradationSignal::Memory)) == Some(1.0) {
                full = Some(at);
                break;
            }
        }

        let (seen, full) = (seen.expect("it was not seen"), full.expect("it never filled up"));
        assert!(
            seen >= begins && seen + 60 <= full,
            "{leak} an hour, seed {seed}: seen at {seen}, full at {full}"
        );
    }
}

/// Feeds consecutive values of one signal, and returns when the signal was raised or cleared.
fn update(
    watch: &mut SignalEvaluator,
    signal: Signal,
    from: u64,
    values: impl IntoIterator<Item = f64>,
) -> Vec<(u64, bool)> {
    let mut changes = Vec::new();
    for (at, value) in (from..).step_by(STEP as usize).zip(values) {
        let mut sample = SignalSample::default();
        sample.set(signal, Some(value));
        let changed = watch.update(Duration::from_secs(at), &sample);
        changes.extend(changed.into_iter().map(|(_, raised)| (at, raised)));
    }
    changes
}

#[test]
fn a_level_is_raised_after_its_hold_time_and_cleared_well_below_it() {
    let stall = Signal::Degradation(DegradationSignal::DiskStall);
    let mut watch = SignalEvaluator::new(SignalRules::default());
    let high = std::iter::repeat_n(0.9, 30);
    // The signal stays raised slightly below the threshold, and is cleared below half of it.
    let values = high.chain(std::iter::repeat_n(0.5, 30)).chain(std::iter::repeat_n(0.3, 30));
    assert_eq!(update(&mut watch, stall, 0, values), [(120, true), (630, false)]);
    // A gap discards the history.
    let mut watch = SignalEvaluator::new(SignalRules::default());
    update(&mut watch, stall, 0, std::iter::repeat_n(0.9, 11));
    assert_eq!(update(&mut watch, stall, 300, std::iter::repeat_n(0.9, 12)), []);
    assert_eq!(update(&mut watch, stall, 420, [0.9]), [(420, true)]);
}

#[test]
fn disk_errors_count_immediately_and_drops_only_if_they_continue() {
    let mut watch = SignalEvaluator::new(SignalRules::default());
    let errors = Signal::Degradation(DegradationSignal::DiskErrors);
    let hour = std::iter::once(2.0).chain(std::iter::repeat_n(0.0, 400));
    assert_eq!(update(&mut watch, errors, 0, hour), [(0, true), (3_600, false)]);
    let drops = Signal::Load(LoadSignal::ConntrackDrops);
    // One event per minute raises nothing if it lasts only two minutes.
    let minutes = |count: usize| [5.0, 0.0, 0.0, 0.0, 0.0, 0.0].repeat(count);
    let mut watch = SignalEvaluator::new(SignalRules::default());
    assert_eq!(update(&mut watch, drops, 0, minutes(2).into_iter().chain([0.0; 90])), []);
    let raised = update(&mut watch, drops, 2_000, minutes(5));
    assert_eq!(raised.iter().map(|(_, raised)| *raised).collect::<Vec<_>>(), [true]);
}

#[test]
fn ena_counters_raise_their_signal_only_above_100_packets_per_second() {
    let drops = Signal::Load(LoadSignal::EnaDrops);
    for (per_sample, changes) in [(1_000.0, 0), (1_001.0, 1)] {
        let mut watch = SignalEvaluator::new(SignalRules::default());
        let raised = update(&mut watch, drops, 0, std::iter::repeat_n(per_sample, 30));
        assert_eq!(raised.len(), changes, "{per_sample}");
    }
}

#[test]
fn a_step_is_no_trend() {
    let memory = Signal::Degradation(DegradationSignal::Memory);
    let mut watch = SignalEvaluator::new(SignalRules::default());
    let step = std::iter::repeat_n(0.60, 300).chain(std::iter::repeat_n(0.86, 400));
    assert_eq!(update(&mut watch, memory, 0, step), []);
    let mut watch = SignalEvaluator::new(SignalRules::default());
    let leak = (0..400).map(|step| 0.5 + f64::from(step) * 0.001);
    let (at, _) = update(&mut watch, memory, 0, leak)[0];
    let reading = watch.reading(memory);
    assert!((2_500..3_700).contains(&at), "{at}");
    let what = format::describe(memory, &reading, Duration::from_secs(4_000));
    assert!(what.ends_with("at 0.6 % a minute") && what.contains("used, full in "), "{what}");
}

fn adjusted(signal: Signal, change: RuleOverride) -> Result<SignalRules, String> {
    let mut rules = SignalRules::default();
    rules.adjust(signal, &change).map(|()| rules).map_err(|error| error.to_string())
}

#[test]
fn rule_overrides_apply_and_a_load_signal_cannot_cause_a_switchover() {
    let steal = Signal::Degradation(DegradationSignal::Steal);
    let change = RuleOverride {
        level: Some(0.3),
        hold: Some(Duration::from_secs(60)),
        moves: Some(false),
        off: false,
    };
    let rules = adjusted(steal, change).unwrap();
    let mut watch = SignalEvaluator::new(rules.clone());
    assert_eq!(update(&mut watch, steal, 0, [0.2; 100]), []);
    assert_eq!(update(&mut watch, steal, 2_000, [0.31; 12]), [(2_060, true)]);

    let all: Vec<_> = watch
        .readings()
        .map(|(signal, rule, reading)| (signal, rule.clone(), reading.clone()))
        .collect();
    let vitals = vitals(true, Duration::from_secs(2_110), &all);
    let [declining] = vitals.declines.as_slice() else { panic!("{vitals:?}") };
    assert_eq!(
        (declining.moves, &*declining.what, declining.value),
        (false, "steal 31 % for 1 min", Permille(310))
    );

    let off = adjusted(steal, RuleOverride { off: true, ..RuleOverride::default() }).unwrap();
    assert_eq!(update(&mut SignalEvaluator::new(off), steal, 0, [0.9; 200]), []);

    let cpu = Signal::Load(LoadSignal::Cpu);
    assert!(
        adjusted(cpu, RuleOverride { moves: Some(true), ..RuleOverride::default() })
            .unwrap_err()
            .contains("load signal")
    );
    let listen = Signal::Load(LoadSignal::Listen);
    assert!(
        adjusted(listen, RuleOverride { level: Some(0.5), ..RuleOverride::default() }).is_err()
    );
}

fn recorded(signal: Signal, values: impl IntoIterator<Item = f64>) -> Vec<RecordedSample> {
    let begin: jiff::Timestamp = "2026-12-18T00:00:00Z".parse().unwrap();
    let at = |index: i64| begin + jiff::SignedDuration::from_secs(index * 10);
    let sample = |value| {
        let mut sample = SignalSample::default();
        sample.set(signal, Some(value));
        sample
    };
    (0..).zip(values).map(|(index, value)| (at(index), sample(value))).collect()
}

#[test]
fn a_replay_reports_the_switchovers_that_would_have_happened() {
    let stall = Signal::Degradation(DegradationSignal::DiskStall);
    // Three times in one day, the disk stalls for 15 minutes and then works for an hour.
    let day = [vec![0.9; 90], vec![0.0; 360]].concat().repeat(3);
    let own = recorded(stall, day.clone());
    let outcome = |peer: Option<&[RecordedSample]>| {
        replay(&SignalRules::default(), &own, peer)
            .into_iter()
            .map(|it| it.outcome)
            .collect::<Vec<_>>()
    };

    assert_eq!(
        outcome(None),
        [
            ReplayOutcome::Switchover(None),
            ReplayOutcome::Switchover(None),
            ReplayOutcome::RateLimited
        ]
    );

    let (well, same) = (recorded(stall, vec![0.1; day.len()]), own.clone());
    let moves = ReplayOutcome::Switchover(Some(Permille(100)));
    assert_eq!(outcome(Some(&well)), [moves, moves, ReplayOutcome::RateLimited]);
    assert_eq!(outcome(Some(&same)), [ReplayOutcome::PeerNotHealthier(Some(Permille(900))); 3]);

    let higher =
        adjusted(stall, RuleOverride { level: Some(0.95), ..RuleOverride::default() }).unwrap();
    assert_eq!(replay(&higher, &own, None), []);
    let found = replay(&SignalRules::default(), &own, None);
    assert_eq!(
        (found[0].at.to_string(), &*found[0].description),
        ("2026-12-18T00:02:00Z".into(), "disk-stall 90 % for 2 min")
    );
}
