//! The benchmark's options and its main scenarios. Each repeats a fault in the demo's lab and reports the median and
//! other percentiles (`bench/run`).

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use serde::Serialize;
use vipward::demo::lab::{Lab, LabSettings};
use vipward::demo::trial::{self, Fault, Trial};
use vipward_host::prevention::{SignalEvaluator, SignalRules, host_sampler};
use vipward_sim_cloud::Profile;

use super::{against, groups, many};

/// The benchmark's options.
#[derive(Clone, Debug, clap::Parser)]
#[command(name = "failover", about = "The failover benchmark")]
pub(crate) struct BenchArgs {
    /// The number of runs of each fault.
    #[arg(long, default_value_t = 100)]
    runs: usize,
    /// Print one JSON document instead of a table.
    #[arg(long)]
    json: bool,
    /// The speed of the simulated cloud.
    #[arg(long, value_enum, default_value = "instant")]
    #[arg(conflicts_with_all = ["busy", "arbiter", "many", "groups", "against", "signals"])]
    cloud: Profile,
    /// Count the elections of an idle cluster that competes with four busy loops for this many minutes, with and
    /// without real-time priority.
    #[arg(long, value_name = "MINUTES")]
    busy: Option<u64>,
    /// Compare crash failovers with and without a consistency check of this many files.
    #[arg(long, value_name = "FILES", conflicts_with = "busy")]
    consistency: Option<usize>,
    /// Compare crash failovers and idle daemons with and without TLS on the links.
    #[arg(long, conflicts_with_all = ["busy", "consistency"])]
    tls: bool,
    /// Compare crash failovers with and without sending traces and metrics to this collector.
    #[arg(long, value_name = "URL", conflicts_with_all = ["busy", "consistency", "tls"])]
    collector: Option<String>,
    /// Compare a witness with a storage arbiter of this latency, after a crash and after a heartbeat timeout.
    #[arg(long, value_name = "MILLISECONDS", conflicts_with_all = ["busy", "consistency"])]
    arbiter: Option<u64>,
    /// Measure the failover of 25 Elastic IPs and 100 routes, and of 500 destinations in a prefix list, with EC2's
    /// rate limits and 30 ms per call.
    #[arg(long, conflicts_with_all = ["busy", "consistency"])]
    many: bool,
    /// Kill the master of this many groups, and measure the time between the first election and the last. Can be
    /// combined with `--tls` and `--against`.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=64))]
    #[arg(conflicts_with_all = ["busy", "consistency", "arbiter", "many"])]
    groups: Option<u8>,
    /// Compare crash failovers of this build and of a different `vipward` binary.
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["busy", "consistency", "arbiter", "many"])]
    against: Option<PathBuf>,
    /// Measure the CPU cost of sampling the host's signals every ten seconds.
    #[arg(long, conflicts_with_all = ["busy", "consistency", "arbiter", "many"])]
    signals: bool,
}

/// How long the memory and CPU use of idle daemons is measured.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize)]
struct Report {
    runs: usize,
    heartbeat_ms: u64,
    crash: FaultResult,
    silent: FaultResult,
    stop: FaultResult,
    switchover: FaultResult,
    own_overhead_ms: Spread,
    rss_mib: f64,
    cpu_percent: f64,
    /// Trials in which the address did not move exactly once, or was not served again.
    failed: usize,
}

#[derive(Debug, Serialize)]
struct FaultResult {
    outage_ms: Spread,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Spread {
    pub(super) median: f64,
    p99: f64,
    pub(super) max: f64,
}

impl Spread {
    pub(super) fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);

        // Percentiles use the nearest-rank method.
        let rank = |percent: usize| {
            let rank = (values.len() * percent).div_ceil(100).max(1);
            values.get(rank - 1).copied().unwrap_or(f64::NAN)
        };
        Self { median: rank(50), p99: rank(99), max: rank(100) }
    }
}

/// Runs the benchmark on the `vipward` binary `program` and prints its result. `certificates` is a
/// directory with `ca.pem`, and `NAME.pem` and `NAME.key` of the demo's nodes. Returns whether every
/// trial passed.
///
/// # Errors
///
/// If the lab could not be built.
pub(crate) async fn bench(
    args: BenchArgs,
    program: PathBuf,
    certificates: PathBuf,
) -> anyhow::Result<bool> {
    if args.signals {
        let samples = 1_000;
        let each = sampling_cost(samples);
        let share = each.as_secs_f64() / 10.0 * 100.0;
        println!(
            "one sample takes {each:.0?} of CPU time (mean of {samples}), which is {share:.4} % of a core"
        );
        return Ok(true);
    }

    if let Some(minutes) = args.busy {
        return busy(&program, Duration::from_secs(60 * minutes)).await;
    }
    if let Some(count) = args.groups {
        let programs: Vec<PathBuf> = std::iter::once(program).chain(args.against).collect();
        let certificates = args.tls.then_some(certificates);
        return groups::bench(&programs, certificates, count, args.runs).await;
    }
    if let Some(other) = args.against {
        return against::bench(program, other, args.runs, args.json).await;
    }

    let plain = LabSettings { profile: args.cloud, ..settings(&program) };
    if let Some(files) = args.consistency {
        let compared = LabSettings { compared_files: files, ..plain.clone() };
        let kinds =
            [("no files compared".into(), plain), (format!("{files} files compared"), compared)];
        return compare_settings(args.runs, kinds).await;
    }
    if args.collector.is_some() {
        let exporting = LabSettings { collector: args.collector, ..plain.clone() };
        let kinds = [("telemetry off".into(), plain), ("telemetry on".into(), exporting)];
        return compare_settings(args.runs, kinds).await;
    }
    if args.tls {
        let encrypted = LabSettings { certificates: Some(certificates), ..plain.clone() };
        let kinds =
            [("links in clear text".to_owned(), plain), ("links with TLS".into(), encrypted)];
        for (name, settings) in &kinds {
            let (rss, cpu) = idle(settings).await?;
            println!(
                "{name}: each daemon, idle: at most {rss:.1} MiB resident, {cpu:.2} % of a core"
            );
        }
        return compare_settings(args.runs, kinds).await;
    }
    if let Some(latency) = args.arbiter {
        return arbiter(&program, args.runs, Duration::from_millis(latency)).await;
    }
    if args.many {
        return many::bench(&program, args.runs).await;
    }

    let (rss_mib, cpu_percent) = idle(&plain).await?;

    // On an instant cloud, a switchover has no traffic lag to wait for.
    let propagation_delay = (args.cloud == Profile::Instant).then_some(Duration::ZERO);
    let plain = LabSettings { propagation_delay, ..plain };
    let mut trials = Vec::new();
    for fault in [Fault::Crash, Fault::Freeze, Fault::Stop, Fault::Switchover] {
        let mut of_fault = Vec::with_capacity(args.runs);
        for run in 1..=args.runs {
            of_fault.push(one(&plain, fault).await.with_context(|| {
                format!("run {run} of {}: the lab could not be built", fault.as_str())
            })?);
            eprint!("\r{:<11} {run:>4} of {}", fault.as_str(), args.runs);
        }
        eprintln!();
        trials.push(of_fault);
    }

    let report = report(args.runs, &trials, rss_mib, cpu_percent);
    if args.json {
        println!("{}", serde_json::to_string(&report).context("cannot write JSON")?);
    } else {
        print!("{}", table(&report));
    }
    Ok(report.failed == 0)
}

/// The mean CPU time of sampling the host's signals and applying the rules to them.
fn sampling_cost(samples: u32) -> Duration {
    let cpu_time = || {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::try_from(time).unwrap_or_default()
    };
    let (mut sample, mut watch) = (host_sampler(), SignalEvaluator::new(SignalRules::default()));

    let begun = cpu_time();
    for index in 0..samples {
        watch.update(Duration::from_secs(10) * index, &sample());
    }
    cpu_time().saturating_sub(begun) / samples.max(1)
}

pub(super) fn settings(program: &Path) -> LabSettings {
    LabSettings {
        heartbeat: HEARTBEAT_INTERVAL,
        ignores_machine: false,
        ..LabSettings::new(program.into())
    }
}

/// Runs one trial in a new lab, in which the master crashes.
pub(super) async fn crash(settings: &LabSettings) -> anyhow::Result<Trial> {
    one(settings, Fault::Crash).await
}

async fn one(settings: &LabSettings, fault: Fault) -> anyhow::Result<Trial> {
    let mut lab = Lab::start(settings).await?;
    let master = lab.wait_until_ready(Duration::from_secs(30)).await?;
    trial::run(&lab, master, fault).await
}

fn report(runs: usize, trials: &[Vec<Trial>], rss_mib: f64, cpu_percent: f64) -> Report {
    let outage = |index: usize| FaultResult {
        outage_ms: Spread::of(
            trials.get(index).into_iter().flatten().map(|trial| trial.outage_ms).collect(),
        ),
    };
    let all = || trials.iter().flatten();
    Report {
        runs,
        heartbeat_ms: u64::try_from(HEARTBEAT_INTERVAL.as_millis()).unwrap_or(u64::MAX),
        crash: outage(0),
        silent: outage(1),
        stop: outage(2),
        switchover: outage(3),
        own_overhead_ms: Spread::of(all().filter_map(|trial| trial.own_overhead_ms).collect()),
        rss_mib,
        cpu_percent,
        failed: all().filter(|trial| !trial.passed()).count(),
    }
}

fn table(report: &Report) -> String {
    let mut text = format!(
        "{} runs of each, heartbeat {} ms, three misses, standby priority 100\n\n\
         | milliseconds | median | p99 | max |\n| --- | ---: | ---: | ---: |\n",
        report.runs, report.heartbeat_ms
    );
    for (name, spread) in [
        ("crash (`kill -9`): client outage", report.crash.outage_ms),
        ("heartbeat timeout (`SIGSTOP`): client outage", report.silent.outage_ms),
        ("stop (`SIGTERM`): client outage", report.stop.outage_ms),
        ("switchover: client outage", report.switchover.outage_ms),
        ("own overhead (neither detection nor cloud)", report.own_overhead_ms),
    ] {
        let Spread { median, p99, max } = spread;
        let _ = writeln!(text, "| {name} | {median:.1} | {p99:.1} | {max:.1} |");
    }

    let _ = writeln!(
        text,
        "\nEach daemon, idle: at most {:.1} MiB resident, {:.2} % of one core. \
         Failed trials: {}.",
        report.rss_mib, report.cpu_percent, report.failed
    );
    text
}

/// The highest memory use (MiB) and CPU use (percent of one core) of any idle daemon.
async fn idle(settings: &LabSettings) -> anyhow::Result<(f64, f64)> {
    let mut lab = Lab::start(settings).await?;
    lab.wait_until_ready(Duration::from_secs(30)).await?;

    let pids: Vec<u32> = lab.hosts.iter().map(vipward::demo::host::Host::daemon_pid).collect();
    let ticks = |pid: u32| -> Option<f64> {
        let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
        Some((stat.utime + stat.stime) as f64)
    };
    let before: Vec<f64> = pids.iter().filter_map(|pid| ticks(*pid)).collect();
    tokio::time::sleep(IDLE_PERIOD).await;

    let per_second = f64::from(u32::try_from(rustix::param::clock_ticks_per_second())?);
    let cpu = pids.iter().zip(before).filter_map(|(pid, before)| {
        Some((ticks(*pid)? - before) / per_second / IDLE_PERIOD.as_secs_f64() * 100.0)
    });
    let rss = pids.iter().filter_map(|pid| {
        Some(Status::from_file(format!("/proc/{pid}/status")).ok()?.vmrss? as f64 / 1024.0)
    });
    Ok((rss.fold(0.0, f64::max), cpu.fold(0.0, f64::max)))
}

/// Compares crash failovers with two settings. The runs alternate, so that background load affects both equally.
async fn compare_settings(runs: usize, kinds: [(String, LabSettings); 2]) -> anyhow::Result<bool> {
    let mut trials: [Vec<Trial>; 2] = [Vec::new(), Vec::new()];
    for run in 1..=runs {
        for (of_kind, (_, settings)) in trials.iter_mut().zip(&kinds) {
            let trial = crash(settings).await;
            of_kind.push(trial.with_context(|| format!("run {run}: the lab could not be built"))?);
        }
        eprint!("\rcrash {run:>4} of {runs}");
    }
    eprintln!();

    println!(
        "{runs} alternating crashes with each setting\n\n\
         | milliseconds | until the address moved, median | p99 | own overhead, median | p99 |\n\
         | --- | ---: | ---: | ---: | ---: |"
    );
    for ((name, _), trials) in kinds.iter().zip(&trials) {
        let moved = Spread::of(trials.iter().filter_map(|trial| trial.moved_ms).collect());
        let own = Spread::of(trials.iter().filter_map(|trial| trial.own_overhead_ms).collect());
        println!(
            "| {name} | {:.2} | {:.2} | {:.2} | {:.2} |",
            moved.median, moved.p99, own.median, own.p99
        );
    }

    // Both runs of a pair had the same background load, so their difference is less noisy than that of the medians.
    let [without, with] = &trials;
    let added = |of: fn(&Trial) -> Option<f64>| {
        let pairs = without.iter().zip(with);
        Spread::of(pairs.filter_map(|(a, b)| Some(of(b)? - of(a)?)).collect()).median
    };
    println!(
        "\nMedian time that the second setting adds: {:.2} ms, own overhead {:.2} ms.",
        added(|trial| trial.moved_ms),
        added(|trial| trial.own_overhead_ms)
    );

    let failed = trials.iter().flatten().filter(|trial| !trial.passed()).count();
    println!("Failed trials: {failed}.");
    Ok(failed == 0)
}

/// Compares failovers with a witness and with a storage arbiter. The runs alternate, so that background load affects
/// both equally.
async fn arbiter(program: &Path, runs: usize, latency: Duration) -> anyhow::Result<bool> {
    println!(
        "{runs} alternating runs of each; the storage responds after {} ms\n\n\
         | outage, milliseconds | witness, median | p99 | arbiter, median | p99 | slower, median |\n\
         | --- | ---: | ---: | ---: | ---: | ---: |",
        latency.as_millis()
    );

    let mut failed = 0;
    for (name, fault) in [("crash", Fault::Crash), ("timeout", Fault::Freeze)] {
        let mut trials: [Vec<Trial>; 2] = [Vec::new(), Vec::new()];
        for run in 1..=runs {
            for (of_kind, arbiter) in trials.iter_mut().zip([None, Some(latency)]) {
                let settings = LabSettings { arbiter, ..settings(program) };
                let trial = one(&settings, fault).await;
                let trial = trial.with_context(|| format!("run {run}: the lab was not built"))?;
                of_kind.push(trial);
            }
            eprint!("\r{name:<12} {run:>4} of {runs}");
        }
        eprintln!();

        let outage =
            |of_kind: &[Trial]| Spread::of(of_kind.iter().map(|trial| trial.outage_ms).collect());
        let [witness, arbiter] = [&trials[0], &trials[1]].map(|of_kind| outage(of_kind));
        println!(
            "| {name} | {:.1} | {:.1} | {:.1} | {:.1} | {:.1} |",
            witness.median,
            witness.p99,
            arbiter.median,
            arbiter.p99,
            arbiter.median - witness.median
        );
        failed += trials.iter().flatten().filter(|trial| !trial.passed()).count();
    }

    println!("\nFailed trials: {failed}.");
    Ok(failed == 0)
}

/// Runs an idle cluster beside four busy loops. Returns whether there was no election and no mutating API call.
async fn busy(program: &Path, how_long: Duration) -> anyhow::Result<bool> {
    let mut is_stable = true;
    for realtime in [true, false] {
        let settings = LabSettings { realtime, ..settings(program) };
        let mut lab = Lab::start(&settings).await?;
        let master = lab.wait_until_ready(Duration::from_secs(30)).await?;
        let calls = lab.cloud.record().len();
        let term = term(&lab, master).await;

        let burn = BusyLoops::start(4)?;
        tokio::time::sleep(how_long).await;
        drop(burn);
        lab.wait_until_ready(Duration::from_secs(30)).await?;

        let moved = lab.cloud.record().len() - calls;
        let elections = self::term(&lab, master).await.saturating_sub(term);
        is_stable &= moved == 0 && elections == 0;
        println!(
            "{} min beside four busy loops, real-time priority {}: {elections} elections, \
             {moved} mutating calls",
            how_long.as_secs() / 60,
            if realtime { "requested" } else { "off" },
        );
    }
    Ok(is_stable)
}

async fn term(lab: &Lab, host: usize) -> u64 {
    let status = lab.status(host).await;
    status.and_then(|status| status["groups"][0]["term"].as_u64()).unwrap_or(0)
}

/// Threads that spin until this value is dropped.
struct BusyLoops(Arc<AtomicBool>);

impl BusyLoops {
    fn start(threads: usize) -> anyhow::Result<Self> {
        let burning = Arc::new(AtomicBool::new(true));
        for _ in 0..threads {
            let burning = Arc::clone(&burning);
            std::thread::Builder::new()
                .spawn(move || {
                    while burning.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                })
                .context("cannot start a busy loop")?;
        }
        Ok(Self(burning))
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
