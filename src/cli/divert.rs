//! `vipward divert`: borrows the VIPs' new connections, so that a CA's challenge reaches this node.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitCode;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use vipward_admin::api::{Client, ClientError, DivertCommand};
use vipward_discovery::Discovery;
use vipward_sys::terminal::printable;

use super::operator::report_client_error;
use super::{Exit, SocketArgs, print};
use crate::site::certbot::challenge::{self, Finding};
use crate::site::certbot::{self, Renewals};
use crate::site::local_addresses;

/// A shell's exit code for a command that a signal has ended is this plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("duration").required(true))]
#[command(
    override_usage = "vipward divert [OPTIONS] -- <COMMAND>...\n       vipward divert [OPTIONS] <start|end>"
)]
pub(super) struct DivertArgs {
    /// Start or end the diversion, as in a pair of hooks.
    #[arg(group = "duration")]
    action: Option<Action>,
    /// Divert every bridged port, for a challenge that is redirected to HTTPS. `start` detects that itself for
    /// certbot's existing certificates.
    #[arg(long)]
    all_ports: bool,
    /// Proceed although this node's configuration already differs from the master's.
    #[arg(long)]
    accept_drift: bool,
    #[command(flatten)]
    daemon: SocketArgs,
    /// Divert only while this command runs, and exit with its code.
    #[arg(last = true, value_name = "COMMAND", group = "duration")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
enum Action {
    Start,
    End,
}

pub(super) async fn divert(args: &DivertArgs) -> anyhow::Result<ExitCode> {
    let client = Client::new(&args.daemon.socket());
    let end = DivertCommand::default();
    let start =
        DivertCommand { start: true, all_ports: args.all_ports, accept_drift: args.accept_drift };

    let result = match args.action {
        Some(Action::End) => send(&client, end).await,
        Some(Action::Start) if !args.all_ports => start_for_renewal(&client, start).await,
        Some(Action::Start) | None => send(&client, start).await,
    };
    let message = match result {
        Ok(message) => message,
        Err(error) => return Ok(report_client_error(&error).into()),
    };
    let Some((program, arguments)) = args.command.split_first() else {
        return Ok(print::prose(&message).into());
    };

    // The standard output belongs to the command.
    print::err(message);
    let outcome = run(program, arguments).await;
    if let Err(error) = send(&client, end).await {
        print::err(format_args!("warning: {error}"));
    }
    outcome
}

/// Borrows the ports that the challenges of certbot's certificates need.
async fn start_for_renewal(client: &Client, start: DivertCommand) -> Result<String, ClientError> {
    let Some(name) = redirected_name().await else { return send(client, start).await };
    let reason = printable(&format!("the challenge for {name} is redirected to HTTPS"));

    match send(client, DivertCommand { all_ports: true, ..start }).await {
        Ok(message) => Ok(format!("{message}, because {reason}")),
        // Port 80 may suffice for the certificates that are due.
        Err(refusal @ ClientError::Refused(_)) => {
            let message = send(client, start).await?;
            print::err(format_args!("warning: {reason}, and will fail: {refusal}"));
            Ok(message)
        }
        Err(error) => Err(error),
    }
}

/// A name whose challenge continues over HTTPS. Without that evidence, the master keeps the HTTPS clients.
async fn redirected_name() -> Option<String> {
    let Renewals { mut known, unreadable } = Renewals::read(Path::new(certbot::DIRECTORY));
    for problem in unreadable {
        print::err(printable(&format!("warning: cannot read {problem}")));
    }
    known.retain(challenge::may_be_redirected);
    if known.is_empty() {
        return None;
    }

    let listeners = Discovery::run().balancers.into_iter().flat_map(|balancer| balancer.listeners);
    let receivers = challenge::receivers(listeners.collect());
    match challenge::test(known, &receivers, &local_addresses().await).await {
        Finding::NoRedirect => None,
        Finding::Redirected(name) => Some(name),
        Finding::Untested { name, reason } => {
            print::err(printable(&format!(
                "warning: the challenge for {name} was not tested ({reason}); if it is redirected to HTTPS, add --all-ports"
            )));
            None
        }
    }
}

/// Repeats the command while a different node has the diversion.
async fn send(client: &Client, command: DivertCommand) -> Result<String, ClientError> {
    let mut printed = String::new();
    loop {
        let result = client.divert(command).await?;
        if result.is_done {
            return Ok(result.message);
        }
        if result.message != printed {
            print::err(&result.message);
            printed = result.message;
        }
    }
}

/// Outlives the program, so that a signal does not leave the diversion in place.
async fn run(program: &OsString, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    // A terminal sends these to the program too.
    let _ignored = [signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?];
    let mut termination = signal(SignalKind::terminate())?;

    let started = Command::new(program).args(arguments).spawn();
    let mut child =
        started.map_err(|error| anyhow::anyhow!("cannot run {}: {error}", program.display()))?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));

    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            _ = termination.recv() => pid.map_or(Ok(()), |pid| kill_process(pid, Signal::TERM))?,
        }
    };

    let code = status.code().or(status.signal().map(|number| SIGNAL_EXIT_BASE + number));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(Exit::Failed.into(), ExitCode::from))
}
