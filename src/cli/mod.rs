//! The command line: argument parsing, dispatch to the subcommand modules, and exit codes.

mod check;
mod diff;
mod drill;
mod events;
mod explain;
mod import;
mod manual;
mod operator;
mod print;
mod signals;
mod status;
mod style;
mod tune;
mod wrap;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};
use vipward_admin::api::{
    AdmitCommand, BootstrapCommand, MaintenanceCommand, OperatorCommand, SwitchoverCommand,
};
use vipward_config as config;
use vipward_sim_cloud as simulated_cloud;
use vipward_sim_cloud::SimulatedCloudArgs;
use vipward_transport as transport;

use crate::daemon::{self, ProtocolVersion, RunError, RunOptions};
use crate::demo;
use crate::demo::{DemoArgs, DemoServiceArgs};

/// Keeps the public address of a load balancer on a healthy node, on clouds without multicast.
///
/// Exit codes: 0 done; 1 refused or failed, the reason on stderr; 2 wrong usage or an invalid
/// configuration; 3 no daemon answers; `status` exits 4 when a group has no master.
#[derive(Debug, Parser)]
#[command(name = "vipward", version = crate::VERSION_AND_COMMIT.as_str())]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show on this machine, in 15 seconds, how an address moves when its master dies.
    Demo(DemoArgs),
    /// Stand in for the EC2 API, with faults that can be changed while it runs.
    SimulatedCloud(SimulatedCloudArgs),
    /// Run the daemon.
    ///
    /// Environment: `VIPWARD_REALTIME=off` disables real-time priority and memory locking. `VIPWARD_DRILL_SETTLES`
    /// overrides `drills.settle_time` on this node.
    Run {
        /// The configuration file; the same on every node.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// This node's name, instead of `node` of the file.
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// Listen on this address instead of the node's link address, behind a port forwarder. Repeat for each link.
        #[arg(long, value_name = "ADDR")]
        listen_link: Vec<SocketAddr>,
        /// Advertise this protocol version to the other nodes, to rehearse an upgrade on a test cluster.
        #[arg(long, value_name = "MAJOR.MINOR", value_parser = protocol)]
        protocol: Option<ProtocolVersion>,
    },
    /// Validate a configuration file, and with `--cloud` everything that it needs.
    Check {
        /// The file.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        /// Also check this machine, its checks, every link, the credentials and the permissions.
        #[arg(long)]
        cloud: bool,
        /// Print what was understood, with every default filled in.
        #[arg(long, conflicts_with_all = ["cloud", "node"])]
        show: bool,
        /// Print that as one JSON document.
        #[arg(long, requires = "show")]
        json: bool,
        /// This node's name, instead of `node` of the file.
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// Try the program of `kind = "command"` with this address, which nobody uses: it is moved here.
        #[arg(long, value_name = "ID", requires = "cloud")]
        try_move: Option<String>,
    },
    /// Make a vipward.toml of keepalived's files.
    ///
    /// The file goes to stdout. What was dropped or guessed and what is to be filled in stands in it as comments, and
    /// on stderr. Exit codes: 0 complete; 1 gaps are left; 2 refused, nothing is written.
    Import(import::ImportArgs),
    /// Show whether clients are served, whether the next failure is an outage, and what to do.
    Status {
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
        /// Show all that the daemon knows: terms, leases, addresses, links, checks, alarms.
        #[arg(long, conflicts_with = "json")]
        long: bool,
        /// Print one line for Nagios or Icinga: exits with 0 (ok), 1 (at risk), 2 (down, cut off or refused), or 3
        /// if no daemon answers.
        #[arg(long, conflicts_with_all = ["json", "long", "watch"])]
        check: bool,
        /// Show it again every second, until interrupted.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Say what happens if each node, the cloud's API or the balancer fails now, and who may lead.
    Explain {
        /// The group; the one that is worst off if absent.
        group: Option<String>,
        /// Tell the last failover instead, from the journals of all nodes.
        #[arg(long)]
        last: bool,
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Show what this machine senses of itself: whether it declines, or has too much to do.
    Signals {
        /// Print one JSON document.
        #[arg(long, conflicts_with = "replay")]
        json: bool,
        /// Show instead what the rules would have made of what was recorded: since so long ago (`7d`), or of a file.
        #[arg(long, value_name = "T|FILE")]
        replay: Option<String>,
        /// With that, another rule: `memory.level=85%`, `memory.hold=10m`, `steal.move=false`, `cpu=off`.
        #[arg(long, value_name = "RULE", requires = "replay")]
        set: Vec<String>,
        /// With that, what another node recorded, to compare with.
        #[arg(long, value_name = "FILE", requires = "replay")]
        peer: Option<PathBuf>,
        /// With that, the configuration file, for the rules in force and where the recording is.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Say which heartbeat interval this cluster bears, by how regularly its nodes hear each other.
    Tune {
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Test failover: inject a fault on this node, measure the client outage, and save a report.
    ///
    /// A drill starts only if all safety checks pass on all nodes; `--dry-run` runs only those checks. If the outage
    /// exceeds `drills.abort_after`, the drill ends the fault and moves the VIPs back. Its firewall rules expire even if
    /// the drill process crashes.
    Drill {
        #[command(subcommand)]
        what: drill::DrillCommand,
    },
    /// Hand a group over to another node, and wait for the outcome.
    Switchover {
        /// The group.
        group: String,
        /// The successor; the best candidate if absent.
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Override drift and preflight; never fatal checks or a quarantine.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Take a node out of candidacy, handing over first if it is master; or back.
    Maintenance {
        /// Out, or back.
        state: OnOff,
        /// The node; the one that is asked if absent.
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Show what differs between the configurations of this node and another.
    Diff {
        /// The other.
        node: String,
        /// Print one JSON document.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Let a node lead with the configuration that it has now, though it is not the cluster's.
    Admit {
        /// The node.
        node: String,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Say that the list of nodes in this node's file is the cluster's, whatever was before.
    ///
    /// For a new cluster that waits, because a node is missing or because somebody whom it does not
    /// know holds the address; and for one that has lost the majority of its nodes for good. Never
    /// while the nodes of before may still serve: both would take the address from each other.
    Bootstrap {
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Show the journal: what happened, and why.
    Events {
        /// Go on with what happens from now on.
        #[arg(long)]
        follow: bool,
        /// The journals of all nodes, in one order.
        #[arg(long, conflicts_with = "follow")]
        all: bool,
        /// Since then, in UTC: `2026-12-18 21:30`, `21:30`, `yesterday`, or so long ago: `10m`.
        #[arg(long, value_name = "T")]
        since: Option<String>,
        /// Print one JSON object a line.
        #[arg(long)]
        json: bool,
        /// The configuration file that tells where the journal is, when no daemon answers.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Print a new cluster key.
    Keygen,
    /// Print the JSON Schema of the configuration file.
    Schema,
    /// Write the man pages and the completions of shells, for a package.
    #[command(hide = true)]
    Manual {
        /// The directory.
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
    /// The web service of a host of the demo.
    #[command(hide = true)]
    DemoService(DemoServiceArgs),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum OnOff {
    On,
    Off,
}

/// Where packages install the configuration file.
const DEFAULT_CONFIG: &str = "/etc/vipward/vipward.toml";
/// The admin socket to use when the configuration file cannot be loaded.
const DEFAULT_SOCKET: &str = "/run/vipward/admin.sock";

/// The daemon that a command asks.
#[derive(Clone, Debug, clap::Args)]
struct SocketArgs {
    /// Its admin socket; default: that of /etc/vipward/vipward.toml, else
    /// /run/vipward/admin.sock.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

impl SocketArgs {
    fn socket(&self) -> PathBuf {
        self.socket.clone().unwrap_or_else(|| {
            // A file that is missing or wrong is the daemon's business, not this command's.
            config::load(DEFAULT_CONFIG.as_ref())
                .map_or_else(|_| DEFAULT_SOCKET.into(), |config| config.admin.socket)
        })
    }
}

/// The output format of `vipward status`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum StatusFormat {
    /// A summary.
    Short,
    /// All details.
    Long,
    /// The daemon's JSON text, unchanged.
    Json,
}

/// The outcome of a command, which determines the exit code.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Exit {
    Done,
    Failed,
    Usage,
    NoDaemon,
    NoMaster,
    /// For monitoring plugins: the next failure would cause an outage.
    Warning,
    /// For monitoring plugins: clients are not served, or this node cannot determine whether they are.
    Critical,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Done => 0,
            Exit::Failed | Exit::Warning => 1,
            Exit::Usage | Exit::Critical => 2,
            Exit::NoDaemon => 3,
            Exit::NoMaster => 4,
        })
    }
}

/// Parses the process's arguments, runs the subcommand and returns its exit code.
#[must_use]
pub fn main() -> ExitCode {
    let Cli { command } = Cli::parse();
    match command {
        Command::Run { config, node, listen_link, protocol } => {
            run(&RunOptions { config, node, listen_links: listen_link, protocol })
        }
        Command::DemoService(args) => exit_from_success(demo::serve(&args).map(|()| true)),
        Command::Keygen => keygen(),
        Command::Manual { to } => exit_from_success(manual::write(&to).map(|()| true)),
        Command::Schema => print::out(format_args!("{:#}", config::schema())),
        Command::Demo(args) => {
            exit_from_success(block_on(demo::run(args)).and_then(|result| result))
        }
        Command::SimulatedCloud(args) => exit_from_success(
            block_on(simulated_cloud::run(args)).and_then(|result| result).map(|()| true),
        ),
        Command::Check { config, show: true, json, .. } => check::show(&config, json),
        Command::Check { config, cloud, node, try_move, .. } => {
            let (node, try_move) = (node.as_deref(), try_move.as_deref());
            exit_or_report(block_on(check::check(&config, cloud, node, try_move)))
        }
        Command::Import(args) => import::import(args),
        Command::Status { check: true, daemon, .. } => {
            exit_or_report(block_on(status::check(&daemon.socket())))
        }
        Command::Status { json, long, watch, daemon, .. } => {
            let socket = daemon.socket();
            let form = match (json, long) {
                (true, _) => StatusFormat::Json,
                (false, true) => StatusFormat::Long,
                (false, false) => StatusFormat::Short,
            };
            exit_or_report(match watch {
                true => block_on(status::watch(&socket, json)),
                false => block_on(status::status(&socket, form)),
            })
        }
        Command::Explain { group, last, json, daemon } => {
            let (socket, group) = (daemon.socket(), group.as_deref());
            exit_or_report(match last {
                true => block_on(explain::last(&socket, group, json)),
                false => block_on(explain::explain(&socket, group, json)),
            })
        }
        Command::Signals { replay: Some(what), set, peer, config, .. } => {
            signals::replay_recorded(&signals::ReplayOptions {
                what: &what,
                peer: peer.as_deref(),
                changes: &set,
                config: &config,
            })
        }
        Command::Signals { json, daemon, .. } => {
            exit_or_report(block_on(signals::signals(&daemon.socket(), json)))
        }
        Command::Tune { json, daemon } => {
            exit_or_report(block_on(tune::tune(&daemon.socket(), json)))
        }
        Command::Drill { what } => drill::run(what),
        Command::Switchover { group, to, force, daemon } => send_command(
            &daemon,
            OperatorCommand::Switchover(SwitchoverCommand { group, to, force }),
        ),
        Command::Maintenance { state, node, daemon } => {
            let on = state == OnOff::On;
            send_command(&daemon, OperatorCommand::Maintenance(MaintenanceCommand { node, on }))
        }
        Command::Diff { node, json, daemon } => {
            exit_or_report(block_on(diff::diff(&daemon.socket(), &node, json)))
        }
        Command::Admit { node, daemon } => {
            send_command(&daemon, OperatorCommand::Admit(AdmitCommand { node }))
        }
        Command::Bootstrap { daemon } => {
            send_command(&daemon, OperatorCommand::Bootstrap(BootstrapCommand {}))
        }
        Command::Events { all: true, since, json, daemon, .. } => {
            exit_or_report(block_on(events::all(&daemon.socket(), since.as_deref(), json)))
        }
        Command::Events { follow, since, json, config, daemon, .. } => exit_or_report(block_on(
            events::events(&daemon.socket(), &config, follow, since.as_deref(), json),
        )),
    }
    .into()
}

/// Sends an operator command to the daemon and waits for the result.
fn send_command(daemon: &SocketArgs, order: OperatorCommand) -> Exit {
    exit_or_report(block_on(operator::order(&daemon.socket(), order)))
}

fn protocol(text: &str) -> Result<ProtocolVersion, String> {
    let (major, minor) = text.split_once('.').ok_or("it is written as 1.0")?;
    let number = |text: &str| text.parse().map_err(|error| format!("{text:?}: {error}"));
    Ok((number(major)?, number(minor)?))
}

fn run(options: &RunOptions) -> Exit {
    match daemon::run(options) {
        Ok(()) => Exit::Done,
        Err(error) => report_run_error(&error),
    }
}

/// Prints why the daemon cannot run, and returns the matching exit code.
fn report_run_error(error: &RunError) -> Exit {
    let text = error.to_string();
    for line in text.lines() {
        let prefix = if line.starts_with("error") { "" } else { "error: " };
        print::err(format_args!("{prefix}{line}"));
    }
    match error {
        RunError::Config(_) | RunError::Usage(_) => Exit::Usage,
        RunError::Machine(_)
        | RunError::Keys { .. }
        | RunError::State(_)
        | RunError::Links(_)
        | RunError::Cloud(_)
        | RunError::Permits(_)
        | RunError::Telemetry(_)
        | RunError::Admin(_)
        | RunError::System { .. } => Exit::Failed,
    }
}

fn keygen() -> Exit {
    match transport::Keys::generate() {
        Ok(key) => print::out(key.trim_end()),
        Err(error) => {
            print::err(format_args!("error: the system has no random numbers: {error}"));
            Exit::Failed
        }
    }
}

/// Runs `task` to completion on a new Tokio runtime.
fn block_on<T>(task: impl Future<Output = T>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| anyhow::anyhow!("cannot start a thread: {error}"))?;
    let done = runtime.block_on(task);
    runtime.shutdown_background();
    Ok(done)
}

/// Maps success (`true`), failure (`false`) or an error to an exit code. Prints the error.
fn exit_from_success(outcome: anyhow::Result<bool>) -> Exit {
    match outcome {
        Ok(true) => Exit::Done,
        Ok(false) => Exit::Failed,
        Err(error) => {
            print::err(format_args!("error: {error:#}"));
            Exit::Failed
        }
    }
}

/// Returns the command's exit code, or prints the error and fails.
fn exit_or_report(outcome: anyhow::Result<Exit>) -> Exit {
    outcome.unwrap_or_else(|error| exit_from_success(Err(error)))
}
