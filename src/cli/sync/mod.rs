//! The command line of `vipward sync`, whose logic is in `sync`.

mod report;

use std::path::PathBuf;

use anyhow::Result;
use vipward_admin::api::Client;

use super::{DEFAULT_CONFIG, Exit, SocketArgs, print};
use crate::sync::{LocalFile, Outcome, Proposal, Records, RecoveryGuard, Report, apply, recover};

#[derive(Debug, clap::Args)]
pub(super) struct SyncArgs {
    /// The node to copy from. Default: the master of the first group.
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Restore the files from before the last sync on this node. Refuses if that sync has failed, or if the files have changed since.
    #[arg(long, conflicts_with_all = ["from", "accept_commands"])]
    undo: bool,
    /// Apply the changes without asking. Refuses a source that alone fails a check, or whose load balancer has not loaded
    /// its files.
    #[arg(long, short)]
    yes: bool,
    /// Also accept changed commands and file patterns in vipward.toml, which `--yes` does not cover.
    #[arg(long)]
    accept_commands: bool,
    /// Show the changes without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Print JSON, and never ask.
    #[arg(long)]
    json: bool,
    /// Only roll back a sync that did not finish. The systemd unit runs this before it starts the daemon.
    #[arg(long, conflicts_with_all = ["from", "undo", "yes", "accept_commands", "dry_run", "json"])]
    recover: bool,
    /// The configuration file of the running daemon.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    #[command(flatten)]
    daemon: SocketArgs,
}

pub(super) async fn sync(args: &SyncArgs) -> Exit {
    let mut report = Report::default();
    let result = match args.recover {
        true => recover(&args.config, &args.daemon.socket(), warn).await,
        false => run(args, &mut report).await,
    };

    report.finish(result, args.json)
}

async fn run(args: &SyncArgs, report: &mut Report) -> Result<(Outcome, String)> {
    let local = LocalFile::read(&args.config)?;
    let records = Records::of(&args.config)?;
    let _lock = (!args.dry_run).then(|| records.lock()).transpose()?;
    records.require_finished()?;

    // A script's error handler may undo a sync that has changed nothing. A refusal at a prompt is no such attempt.
    let earlier = records.last_changes().filter(|_| !args.undo && !args.dry_run);
    let supersede = || earlier.as_ref().map_or(Ok(()), |changes| records.supersede(changes));
    let result = propose_and_apply(args, &local, &records, report, supersede).await;

    let has_failed = matches!(result, Ok((Outcome::Incomplete, _)) | Err(_));
    if has_failed
        && args.yes
        && let Err(error) = supersede()
    {
        warn(&format!("{error:#}; `sudo vipward sync --undo` would reverse an earlier sync"));
    }
    result
}

/// Calls `before_change` before the first file changes.
async fn propose_and_apply(
    args: &SyncArgs,
    local: &LocalFile,
    records: &Records,
    report: &mut Report,
    before_change: impl FnOnce() -> Result<()>,
) -> Result<(Outcome, String)> {
    let socket = args.daemon.socket.clone().unwrap_or_else(|| local.config.admin.socket.clone());
    let client = Client::new(&socket);

    let proposal = match args.undo {
        true => Proposal::undo(&client, local, records, report).await?,
        false => Proposal::prepare(&client, local, args.from.as_deref(), records, report).await?,
    };
    if !args.json {
        report.show()?;
    }

    if !proposal.is_empty() {
        if args.dry_run {
            return Ok((Outcome::DryRun, "dry run: nothing was changed".to_owned()));
        }
        let consent = report.require_consent(args)?;
        if proposal.changes_files() {
            before_change()?;
        }

        let _guard = RecoveryGuard::start(&args.config, &socket)?;
        report.backup = apply(&client, &proposal, consent, records, warn).await?;
        report.applied = true;
        if !args.json {
            report.show_backup();
        }
    }

    if args.undo {
        return Ok(report.conclusion_of_undo());
    }
    proposal.verify(&client, report).await?;
    Ok(report.conclusion())
}

fn warn(message: &str) {
    print::err(format_args!("warning: {message}"));
}
