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

/// What the benchmark is asked for.
#[derive(Clone, Debug, clap::Parser)]
#[command(name = "failover", about = "The failover benchmark")]
pub(crate) struct BenchArgs {
    /// Runs of each fault.
    #[arg(long, default_value_t = 100)]
    runs: usize,
    /// Print one JSON document instead of a table.
    #[arg(long)]
    json: bool,
    /// The speed of the simulated cloud.
    #[arg(long, value_enum, default_value = "instant")]
    #[arg(conflicts_with_all = ["busy", "arbiter", "many", "groups", "against", "signals"])]
    cloud: Profile,
    /// Instead: stay idle for so many minutes beside four busy loops, with and without real-time
    /// priority, and count failovers.
    #[arg(long, value_name = "MINUTES")]
    busy: Option<u64>,
    /// Instead: crashes with and without so many files compared by the gate, in turn.
    #[arg(long, value_name = "FILES", conflicts_with = "busy")]
    gate: Option<usize>,
    /// Instead: crashes with and without TLS on the links, in turn, and what daemons cost at rest.
    #[arg(long, conflicts_with_all = ["busy", "gate"])]
    tls: bool,
    /// Instead: crashes with and without traces and metrics sent to that collector, in turn.
    #[arg(long, value_name = "URL", conflicts_with_all = ["busy", "gate", "tls"])]
    collector: Option<String>,
    /// Instead: crashes and silent deaths with a witness and with a storage arbiter that answers
    /// after so many milliseconds, in turn.
    #[arg(long, value_name = "MILLISECONDS", conflicts_with_all = ["busy", "gate"])]
    arbiter: Option<u64>,
    /// Instead: a master of 25 elastic IPs and 100 routes is killed, and then one of 500
    /// destinations in a prefix list; EC2's throttle, and 30 ms for each call.
    #[arg(long, conflicts_with_all = ["busy", "gate"])]
    many: bool,
    /// Instead: the master of so many groups is killed, and how long after the first the last one is
    /// led again; with `--tls` over encrypted links, with `--against` under both programs in turn.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=64))]
    #[arg(conflicts_with_all = ["busy", "gate", "arbiter", "many"])]
    groups: Option<u8>,
    /// Instead: crashes under this build and under that `vipward`, in turn.
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["busy", "gate", "arbiter", "many"])]
    against: Option<PathBuf>,
    /// Instead: what it costs to look at the machine, each ten seconds.
    #[arg(long, conflicts_with_all = ["busy", "gate", "arbiter", "many"])]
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
        // Nearest rank: of 100 values the 50th, the 99th and the last.
        let rank = |percent: usize| {
            let rank = (values.len() * percent).div_ceil(100).max(1);
            values.get(rank - 1).copied().unwrap_or(f64::NAN)
        };
        Self { median: rank(50), p99: rank(99), max: rank(100) }
    }
}

/// Runs the benchmark on the `vipward` binary `program` and prints its result. `certificates` is a
/// directory with `ca.pem`, and `NAME.pem` and `NAME.key` of the demo's nodes. Whether every trial
/// went well.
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
        let looks = 1_000;
        let each = sampling_cost(looks);
        let share = each.as_secs_f64() / 10.0 * 100.0;
        println!(
            "one look at the machine: {each:.0?} of processor time, the mean of {looks}: {share:.4} % of a core"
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
    if let Some(files) = args.gate {
        let gate = LabSettings { compared_files: files, ..plain.clone() };
        let kinds =
            [("gate over no files".into(), plain), (format!("gate over {files} files"), gate)];
        return in_turn(args.runs, kinds).await;
    }
    if args.collector.is_some() {
        let exporting = LabSettings { collector: args.collector, ..plain.clone() };
        let kinds = [("telemetry off".into(), plain), ("telemetry on".into(), exporting)];
        return in_turn(args.runs, kinds).await;
    }
    if args.tls {
        let encrypted = LabSettings { certificates: Some(certificates), ..plain.clone() };
        let kinds = [("links in clear text".to_owned(), plain), ("links by TLS".into(), encrypted)];
        for (name, settings) in &kinds {
            let (rss, cpu) = idle(settings).await?;
            println!(
                "{name}: each daemon, idle: at most {rss:.1} MiB resident, {cpu:.2} % of a core"
            );
        }
        return in_turn(args.runs, kinds).await;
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
    LabSettings { heartbeat: HEARTBEAT_INTERVAL, ..LabSettings::new(program.into()) }
}

/// The master's power fails, in a lab of its own.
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
        ("silent death (`SIGSTOP`): client outage", report.silent.outage_ms),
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
         Trials that did not end well: {}.",
        report.rss_mib, report.cpu_percent, report.failed
    );
    text
}

/// The most memory (MiB) and processor time (percent of one core) of any daemon at rest.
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

/// What one thing adds to a failover: crashes with and without it, in turn, so that whatever else
/// the machine does meets both alike.
async fn in_turn(runs: usize, kinds: [(String, LabSettings); 2]) -> anyhow::Result<bool> {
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
        "{runs} crashes of each, in turn\n\n\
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
    let [without, with] = &trials;
    // The two of a pair met the same machine: their difference is the gate's, and chance.
    let added = |of: fn(&Trial) -> Option<f64>| {
        let pairs = without.iter().zip(with);
        Spread::of(pairs.filter_map(|(a, b)| Some(of(b)? - of(a)?)).collect()).median
    };
    println!(
        "\nMedian of what a pair's second has more: {:.2} ms, own overhead {:.2} ms.",
        added(|trial| trial.moved_ms),
        added(|trial| trial.own_overhead_ms)
    );
    let failed = trials.iter().flatten().filter(|trial| !trial.passed()).count();
    println!("Trials that did not end well: {failed}.");
    Ok(failed == 0)
}

/// What a storage arbiter costs a failover: the same faults with a witness and with a record, in
/// turn, so that whatever else the machine does meets both alike.
async fn arbiter(program: &Path, runs: usize, latency: Duration) -> anyhow::Result<bool> {
    println!(
        "{runs} of each, in turn; the storage answers after {} ms\n\n\
         | outage, milliseconds | witness, median | p99 | arbiter, median | p99 | slower, median |\n\
         | --- | ---: | ---: | ---: | ---: | ---: |",
        latency.as_millis()
    );
    let mut failed = 0;
    for (name, fault) in [("crash", Fault::Crash), ("silent death", Fault::Freeze)] {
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
    println!("\nTrials that did not end well: {failed}.");
    Ok(failed == 0)
}

/// Idle beside four busy loops: nothing may move.
async fn busy(program: &Path, how_long: Duration) -> anyhow::Result<bool> {
    let mut still = true;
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
        still &= moved == 0 && elections == 0;
        println!(
            "{} min beside four busy loops, real-time priority {}: {elections} elections, \
             {moved} mutating calls",
            how_long.as_secs() / 60,
            if realtime { "asked for" } else { "off" },
        );
    }
    Ok(still)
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
