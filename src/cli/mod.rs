//! The command line: dispatch to the subcommand modules, and exit codes.

mod arguments;
mod bootstrap;
mod check;
mod cleanup;
mod diff;
mod divert;
mod drill;
mod events;
mod explain;
mod help;
mod import;
mod init;
mod lvs_drain;
mod maintenance;
mod manual;
mod network_refresh;
mod operator;
mod prerequisites;
mod print;
mod reload;
mod selectors;
mod signals;
mod status;
mod style;
mod sync;
mod test_webhook;
mod tune;
mod wait;
mod wrap;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::FromArgMatches as _;
use vipward_admin::api::{AdmitCommand, LvsDrainCommand, MaintenanceCommand, OperatorCommand};
use vipward_config as config;
use vipward_core::Waiver;
use vipward_sim_cloud as simulated_cloud;
use vipward_transport as transport;

use self::arguments::{Cli, Command, LvsAction, OnOff};
use self::operator::OperatorArgs;
use crate::blocking::block_on;
use crate::daemon::{self, RunError, RunOptions};
use crate::{DEFAULT_CONFIG, demo};

/// The admin socket to use when the configuration file cannot be loaded.
const DEFAULT_SOCKET: &str = "/run/vipward/admin.sock";

/// The daemon that a command connects to.
#[derive(Clone, Debug, clap::Args)]
struct SocketArgs {
    /// The daemon's admin socket. Default: the socket of the running systemd service, `admin.socket` in
    /// /etc/vipward/vipward.toml, or /run/vipward/admin.sock.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

impl SocketArgs {
    /// Returns the socket if it does not depend on the configuration file, which may have been edited.
    fn known_socket(&self) -> Option<PathBuf> {
        self.socket.clone().or_else(daemon::linked_socket)
    }

    fn socket(&self) -> PathBuf {
        self.known_socket().unwrap_or_else(|| {
            // The daemon reports a missing or invalid file, so this command need not.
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
    let Cli { command } =
        Cli::from_arg_matches(&help::command().get_matches()).unwrap_or_else(|error| error.exit());
    match command {
        Command::Run { config, node, listen_link, protocol } => {
            run(&RunOptions { config, node, listen_links: listen_link, protocol })
        }
        Command::DemoService(args) => exit_from_success(demo::serve(&args).map(|()| true)),
        Command::TestWebhook { name, config } => {
            exit_or_report(block_on(test_webhook::run(&config, name.as_deref())))
        }
        Command::Cleanup(args) => exit_or_report(block_on(cleanup::cleanup(&args))),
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
        Command::Check { config, script: true, .. } => prerequisites::print_script(&config),
        Command::Check { config, prerequisites: true, .. } => prerequisites::print_steps(&config),
        Command::Check { config, iam_policy: true, .. } => prerequisites::print_policy(&config),
        Command::Check { config, cloud, node, try_move, .. } => {
            let (node, try_move) = (node.as_deref(), try_move.as_deref());
            exit_or_report(block_on(check::check(&config, cloud, node, try_move)))
        }
        Command::Init(args) => init::init(*args),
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
            let group = group.name();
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
        Command::Reload { dry_run, json, daemon, .. } => {
            exit_or_report(block_on(reload::reload(&daemon, dry_run, json)))
        }
        Command::Wait { timeout, allowed, json, daemon } => {
            exit_or_report(block_on(wait::wait(&daemon, timeout, allowed, json)))
        }
        Command::Switchover { group, to, accept_drift, force, daemon } => {
            let waiver = if accept_drift { Waiver::Drift } else { Waiver::forced_if(force) };
            exit_or_report(block_on(operator::switchover(&daemon, group.name(), to, waiver)))
        }
        Command::Maintenance { state: OnOff::Off, wait: true, daemon, .. } => print::failure(
            daemon.json,
            "--wait applies only to `maintenance on`; after `maintenance off`, run `sudo vipward wait`",
            Exit::Usage,
        ),
        Command::Maintenance { wait: true, node, timeout, daemon, .. } => {
            exit_or_report(block_on(maintenance::enable_and_wait(&daemon, node.name(), timeout)))
        }
        Command::Maintenance { state, node, daemon, .. } => {
            let (node, on) = (node.name(), state == OnOff::On);
            send_command(&daemon, OperatorCommand::Maintenance(MaintenanceCommand { node, on }))
        }
        Command::Divert(args) => match block_on(divert::divert(&args)).and_then(|result| result) {
            Ok(code) => return code,
            Err(error) => exit_from_success(Err(error)),
        },
        Command::Lvs { action: LvsAction::Undrain, force: true, daemon, .. } => {
            print::failure(daemon.json, "--force applies only to `lvs drain`", Exit::Usage)
        }
        Command::Lvs { action, server, wait, timeout, force, daemon } => {
            let command = LvsDrainCommand { server, drain: action == LvsAction::Drain, force };
            if wait {
                exit_or_report(block_on(lvs_drain::send_and_wait(&daemon, command, timeout)))
            } else {
                send_command(&daemon, OperatorCommand::LvsDrain(command))
            }
        }
        Command::Diff { node, json, daemon } => {
            exit_or_report(block_on(diff::diff(&daemon.socket(), node.name(), json)))
        }
        Command::Sync(args) => exit_or_report(block_on(sync::sync(&args))),
        Command::Admit { node, daemon } => {
            let node = node.name().unwrap_or_default();
            send_command(&daemon, OperatorCommand::Admit(AdmitCommand { node }))
        }
        Command::Bootstrap { yes, daemon } => {
            exit_or_report(block_on(bootstrap::bootstrap(&daemon, yes)))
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
fn send_command(daemon: &OperatorArgs, command: OperatorCommand) -> Exit {
    exit_or_report(block_on(operator::send(daemon, command)))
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
            print::err(format_args!("error: cannot generate random numbers: {error}"));
            Exit::Failed
        }
    }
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
