//! `vipward demo`: runs three hosts, a simulated cloud and a client on loopback, injects a fault, and prints a
//! timeline.
//!
//! [`lab`] builds the cluster from [`host`]s, [`trial`] injects the fault and measures its effect, and `timeline` draws
//! the result. The benchmark in `bench/failover` uses the public modules. `keep` runs the same hosts for the user to
//! experiment with.

mod client;
mod control;
mod external;
mod forward;
pub mod host;
mod keep;
pub mod lab;
mod rejoin;
mod timeline;
pub mod trial;
mod vip;
mod web_config;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use lab::{HOST_NAMES, Lab, LabSettings};
use rejoin::Difference;
use tokio::signal::unix::{SignalKind, signal};
use trial::{Fault, Trial};
use vipward_sim_cloud::{Faults, Profile};

const FAULT_HELP: &str = "The fault to inject into the master. Without this option and --json, the master then \
    returns with an outdated web server configuration [default: crash]";

/// What `vipward demo` is asked for.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DemoArgs {
    // A `default_value` would hide whether the option was given.
    #[arg(long, value_enum, help = FAULT_HELP)]
    fault: Option<FaultArg>,
    /// The speed of the simulated cloud.
    #[arg(long, value_enum, default_value = "realistic")]
    cloud: Profile,
    /// Print one JSON document instead of the timeline.
    #[arg(long)]
    json: bool,
    /// Keep the cluster running until Ctrl-C, and print commands to try instead of injecting a fault.
    #[arg(long, conflicts_with_all = ["fault", "json"])]
    keep: bool,
    /// With --keep, use the local EC2 mock that this output of `localstack/resources --json` describes.
    #[arg(long, value_name = "FILE", requires = "keep", conflicts_with_all = ["cloud", "fault", "json"])]
    resources: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<control::HostCommand>,
}

/// The faults of the demo.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum FaultArg {
    /// Kill the master's processes.
    Crash,
    /// Freeze the master's processes, and resume them after the failover.
    Freeze,
    /// Isolate the master from its peers, clients and cloud API until after the failover.
    Partition,
    /// Kill the master's processes, and restart them with a different configuration.
    Rejoin,
}

/// The web service of a host of the demo.
#[derive(Clone, Debug, clap::Args)]
pub struct DemoServiceArgs {
    /// What it answers.
    #[arg(long)]
    name: String,
    /// Where it listens.
    #[arg(long)]
    listen: SocketAddr,
    /// Its configuration file, which it reads for each request.
    config: Option<PathBuf>,
}

/// Runs the web service of a demo host. This implements the hidden `demo-service` command.
///
/// # Errors
///
/// If the service cannot listen on its address.
pub fn serve(args: &DemoServiceArgs) -> anyhow::Result<()> {
    host::serve(&args.name, args.listen, args.config.as_deref())
}

/// Runs the demo. After an injected fault, returns whether the address moved exactly once and is served again.
///
/// # Errors
///
/// If the lab cannot be started. The message is one sentence.
pub async fn run(args: DemoArgs) -> anyhow::Result<bool> {
    if let Some(command) = &args.command {
        let confirmation = control::send(command).await?;
        let _ = writeln!(std::io::stdout(), "{confirmation}"); // The command has taken effect.
        return Ok(true);
    }

    let program =
        std::env::current_exe().context("cannot determine the path of the vipward executable")?;
    if args.keep {
        return keep::run(program, args.cloud, args.resources.as_deref()).await.map(|()| true);
    }

    // Dropping the lab ends its processes, and removes its directory.
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
    tokio::select! {
        result = demonstrate(&args, program) => result,
        _ = interrupt.recv() => anyhow::bail!("the demo was interrupted"),
    }
}

async fn demonstrate(args: &DemoArgs, program: PathBuf) -> anyhow::Result<bool> {
    let (fault, difference) = match args.fault {
        None if !args.json => (Fault::Crash, Some(Difference::WebConfig)),
        None | Some(FaultArg::Crash) => (Fault::Crash, None),
        Some(FaultArg::Freeze) => (Fault::Freeze, None),
        Some(FaultArg::Partition) => (Fault::Partition, None),
        Some(FaultArg::Rejoin) => (Fault::Rejoin, Some(Difference::Settings)),
    };
    let tell = |text: &str| {
        if !args.json {
            let _ = writeln!(anstream::stdout(), "{text}"); // The demo ignores a closed pipe.
        }
    };
    tell(&format!(
        "\n  vipward demo: {} and {} share one Elastic IP, and {} is the tiebreaker\n",
        HOST_NAMES[0], HOST_NAMES[1], HOST_NAMES[2]
    ));

    let settings = LabSettings {
        profile: args.cloud,
        forwarded: fault == Fault::Partition,
        has_web_config: difference == Some(Difference::WebConfig),
        ..LabSettings::new(program)
    };
    tell("  … starting three daemons and a simulated EC2 API on loopback, with 100 ms heartbeats");
    tell(&describe_delays(&args.cloud.faults()?));
    let mut lab = Lab::start(&settings).await?;
    let master = lab.wait_until_ready(Duration::from_secs(30)).await?;
    let name = HOST_NAMES.get(master).copied().unwrap_or_default();
    tell(&format!("  … {name} is master and serves the VIP; the standby has passed its preflight"));

    // A rejoin begins with a crash.
    let befalls = if fault == Fault::Rejoin { Fault::Crash } else { fault };
    tell(&format!("  … injecting the fault: {} of {name}, the master", befalls.as_str()));
    let mut trial = trial::run(&lab, master, fault).await?;

    if let Some(difference) = difference {
        if !args.json {
            print(&trial, false)?;
        }
        trial.rejoin = Some(rejoin::run(&mut lab, master, difference, &tell).await?);
        tell(&rejoin_summary(&trial));
        if !args.json {
            return Ok(trial.passed());
        }
    }

    print(&trial, args.json)?;
    Ok(trial.passed())
}

/// Describes the delays of the simulated cloud, on which the measured durations depend.
fn describe_delays(faults: &Faults) -> String {
    if *faults == Faults::default() {
        return "  … the simulated EC2 has no delays; expect a real one to take seconds".to_owned();
    }
    format!(
        "  … assumed EC2 delays: {:?} per write, up to {:?} until traffic follows (none: --cloud instant)",
        faults.fault.late_landing.unwrap_or_default(),
        faults.fault.traffic_lag.unwrap_or_default(),
    )
}

fn print(trial: &Trial, json: bool) -> anyhow::Result<()> {
    if json {
        let document = serde_json::to_string(trial).context("cannot write JSON")?;
        return writeln!(std::io::stdout(), "{document}").context("cannot write to stdout");
    }
    let _ = write!(anstream::stdout(), "{}", timeline::draw(trial)); // As above.
    Ok(())
}

fn rejoin_summary(trial: &Trial) -> String {
    let Some(rejoin) = &trial.rejoin else { return String::new() };
    let (old, new) = (&trial.old_master, trial.new_master.as_deref().unwrap_or("no node"));
    let (sign, style) =
        if rejoin.passed() { ("✔", timeline::NEW) } else { ("✘", timeline::LOST) };
    format!(
        "  {style}{sign} {new} kept serving: {} requests lost and {} API calls since {old} returned{style:#}",
        rejoin.lost, rejoin.calls
    )
}

/// Runs a `vipward` command against the admin socket of a host, and returns its stdout.
///
/// # Errors
///
/// If the command cannot be run or fails. In the latter case the message is its stderr.
pub async fn ask(lab: &Lab, host: usize, command: &[&str]) -> anyhow::Result<String> {
    let host = lab.hosts.get(host).context("no such host")?;
    let output = tokio::process::Command::new(&host.spec.program)
        .args(command)
        .arg("--socket")
        .arg(host.spec.config.with_extension("").join("admin.sock"))
        .output()
        .await
        .with_context(|| format!("cannot run `vipward {}`", command.join(" ")))?;

    if !output.status.success() {
        anyhow::bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).context("its output is not text")
}
