//! `vipward sync`: makes this node's configuration match a peer's.
//!
//! ```text
//!  proposal ──> report (diff, consent) ──> apply: swap, test, reload, commit or roll back
//!    ├─ settings, toml_patch: the new vipward.toml        └─ records: lock, rollback record, recovery guard
//!    ├─ files: the compared files that can be copied
//!    └─ balancer: the test and reload commands
//! ```
//!
//! The command runs as root, and everything about the peer comes from the unprivileged daemon. Patterns and commands
//! therefore come only from this node's own `vipward.toml` and its running load balancer. See docs/security.md.
//!
//! These rules hold even if the daemon is compromised:
//!
//! - `sync` creates no setuid or setgid file, and no link to a path outside the patterns.
//! - A discovered program runs as the user of its process. `consistency.commands` run only in the daemon.
//! - The sync that installs changed patterns and commands does not use them. A peer cannot set node-local keys.
//! - Each file is fetched once. The diff is computed from the bytes that will be written, and escapes control
//!   characters. A local edit after the diff cancels the sync.
//! - The staging directories and rollback records belong to root, and `--recover` acts only on those records. Nothing
//!   is read from the daemon's state directory.

mod apply;
mod balancer;
mod files;
mod proposal;
mod records;
mod report;
mod settings;
mod toml_patch;
mod trust;

use std::path::PathBuf;

use anyhow::Result;
use vipward_admin::api::Client;

use self::proposal::Proposal;
use self::records::Records;
use self::report::{Outcome, Report};
use self::settings::LocalFile;
use super::{DEFAULT_CONFIG, Exit, SocketArgs};

#[derive(Debug, clap::Args)]
pub(super) struct SyncArgs {
    /// The node to copy from. Default: the master of the first group.
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Apply the changes without asking.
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
    #[arg(long, conflicts_with_all = ["from", "yes", "accept_commands", "dry_run", "json"])]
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
        true => apply::recover(&args.config, &args.daemon).await,
        false => run(args, &mut report).await,
    };

    report.finish(result, args.json)
}

async fn run(args: &SyncArgs, report: &mut Report) -> Result<(Outcome, String)> {
    let local = LocalFile::read(&args.config)?;
    let socket = args.daemon.socket.clone().unwrap_or_else(|| local.config.admin.socket.clone());
    let client = Client::new(&socket);

    let records = Records::of(&args.config)?;
    let _lock = (!args.dry_run).then(|| records.lock()).transpose()?;
    records.require_finished()?;

    let proposal =
        Proposal::prepare(&client, &local, args.from.as_deref(), &records, report).await?;
    if !args.json {
        report.show()?;
    }

    if !proposal.is_empty() {
        if args.dry_run {
            return Ok((Outcome::DryRun, "dry run: nothing was changed".to_owned()));
        }
        report.require_consent(args)?;

        let _guard = records::RecoveryGuard::start(&args.config, &socket)?;
        report.backup = apply::apply(&client, &proposal, &records).await?;
        report.applied = true;
        if !args.json {
            report.show_backup();
        }
    }

    report.remaining = proposal.remaining_differences(&client).await?;
    Ok(report.conclusion())
}
