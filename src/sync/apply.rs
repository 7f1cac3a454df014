//! Applies a proposal with the repair transaction, and rolls it back after a failure or an interruption.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use vipward_admin::api::{Client, ClientError, ReloadCommand, SyncRequest};
use vipward_manifest::pull::{self, CommitOutcome, Recovered, RolledBack, Swapped};

use super::objections::Consent;
use super::proposal::Proposal;
use super::records::{Records, Reloads};
use super::report::Outcome;
use super::undo;

pub(super) const INTERRUPTED: &str = "the sync was interrupted";

/// Returns the backup directory, if a file was replaced or removed.
pub(crate) async fn apply(
    client: &Client,
    proposal: &Proposal,
    consent: Consent,
    records: &Records,
    warn: fn(&str),
) -> Result<Option<PathBuf>> {
    if let (Some(failure), Consent::Unattended) = (&proposal.source_failure, consent) {
        failure.refuse()?;
    }

    let interrupted = catch_signals()?;
    let mut reloads = Reloads {
        balancer: proposal.balancer.clone(),
        daemon: false,
        daemon_boot: proposal.daemon_boot.clone(),
    };
    records.save(&reloads)?;

    let mut transaction = Transaction { client, records, reloads: &mut reloads };
    let result = transaction.run(proposal, consent, &interrupted, warn).await;

    resume_daemon(client, result.is_ok().then(|| proposal.from.clone()), warn).await;
    result
}

/// Rolls back a sync whose process has died, or completes it if it was committed.
pub(crate) async fn recover(
    config: &Path,
    socket: &Path,
    warn: fn(&str),
) -> Result<(Outcome, String)> {
    let records = Records::of(config)?;
    let _lock = records.is_unfinished()?.then(|| records.lock()).transpose()?;
    if !records.is_unfinished()? {
        return Ok((Outcome::Unchanged, "there is no unfinished sync".to_owned()));
    }

    let _ignored = catch_signals()?;
    let client = Client::new(socket);
    let mut reloads = records.load()?;

    let message = match pull::recover(&records.directory)? {
        Recovered::RolledBack(restored) => {
            // After a reboot, the load balancer has loaded the new files even if the sync never reloaded it.
            let restored = RolledBack { reload: true, ..restored };
            let transaction =
                Transaction { client: &client, records: &records, reloads: &mut reloads };
            format!("{INTERRUPTED}; {}", transaction.finish_rollback(restored).await?)
        }
        Recovered::Committed => {
            records.mark_finished()?;
            let backups = records.directory.join("pull/backups");
            format!(
                "the sync is now complete; any files that it replaced are in {}",
                backups.display()
            )
        }
        Recovered::Nothing | Recovered::Cleaned => {
            records.mark_finished()?;
            format!("{INTERRUPTED}, but no change was incomplete")
        }
    };

    resume_daemon(&client, None, warn).await;
    Ok((Outcome::Unchanged, message))
}

struct Transaction<'a> {
    client: &'a Client,
    records: &'a Records,
    reloads: &'a mut Reloads,
}

impl Transaction<'_> {
    async fn run(
        &mut self,
        proposal: &Proposal,
        consent: Consent,
        interrupted: &CancellationToken,
        warn: fn(&str),
    ) -> Result<Option<PathBuf>> {
        let mut swapped = match self.swap(proposal).await {
            Ok(swapped) => swapped,
            Err(error) => return self.fail(error, RolledBack::default()).await,
        };

        if let Err(error) = self.activate(proposal, consent, &mut swapped, interrupted).await {
            // If the rollback fails, `fail` repeats it and reports the error.
            return self.fail(error, swapped.rollback().unwrap_or_default()).await;
        }

        let result = (proposal.changes_files() && proposal.covers_files)
            .then(|| undo::file_digests(&proposal.scan_settings, &self.records.directory));

        let (backup, cleanup) = match swapped.commit() {
            Ok(CommitOutcome::Complete { backup }) => (backup, self.records.mark_finished()),
            Ok(CommitOutcome::CleanupPending(error)) => (None, Err(error.into())),
            Err(error) => return self.fail(error.into(), RolledBack::default()).await,
        };
        if let Err(error) = cleanup {
            warn(&format!("{error}; finish the cleanup with `sudo vipward sync --recover`"));
        }
        if let Some(Err(error)) = result.map(|files| self.records.save_result(&files)) {
            warn(&format!("{error:#}; `sudo vipward sync --undo` may refuse to undo this sync"));
        }
        Ok(backup)
    }

    async fn swap(&self, proposal: &Proposal) -> Result<Swapped> {
        self.client.sync(&SyncRequest::Begin).await?;
        Ok(proposal.preview.stage()?.swap()?)
    }

    /// Tests and loads the new files. The daemon comes last, because a change of membership is the hardest to undo.
    async fn activate(
        &mut self,
        proposal: &Proposal,
        consent: Consent,
        swapped: &mut Swapped,
        interrupted: &CancellationToken,
    ) -> Result<()> {
        if let Some(balancer) = &proposal.balancer {
            let test_time =
                interrupted.run_until_cancelled(balancer.test()).await.context(INTERRUPTED)??;
            if let (Some(edits), Consent::Unattended) = (&proposal.unloaded_edits, consent) {
                edits.require_none_to_load()?;
            }
            swapped.reloading()?;
            balancer.reload(test_time, interrupted).await?;
        }
        ensure!(!interrupted.is_cancelled(), INTERRUPTED);

        if proposal.reloads_daemon {
            self.reloads.daemon = true;
            self.records.save(self.reloads)?;
            reload_daemon(self.client).await?;
        }
        Ok(())
    }

    /// Completes the rollback, and returns `cause` together with the state of the files.
    async fn fail<T>(&self, cause: anyhow::Error, restored: RolledBack) -> Result<T> {
        let cause = super::report::describe(&cause);
        match self.finish_rollback(restored).await {
            Ok(state) => bail!("{cause}\n{state}"),
            Err(error) => bail!(
                "{cause}\nthe rollback is incomplete: {error}; fix the cause, and run `sudo vipward sync --recover`"
            ),
        }
    }

    /// Reloads every program that may have loaded the new files, and describes the result.
    async fn finish_rollback(&self, mut restored: RolledBack) -> Result<String> {
        // The reloads must not depend on the cleanup, which fails on a full disk.
        let cleanup = pull::recover(&self.records.directory);
        if let Ok(Recovered::RolledBack(more)) = &cleanup {
            restored.reload |= more.reload;
            restored.displaced.extend_from_slice(&more.displaced);
        }

        let mut state = "every file is as it was before the sync".to_owned();
        for path in &restored.displaced {
            let saved = self.records.directory.join("pull/displaced/files");
            state +=
                &format!("\nan edit made during the sync was saved as {}{path}", saved.display());
        }

        if let Some(balancer) = self.reloads.balancer.as_ref().filter(|_| restored.reload)
            && let Err(error) = balancer.reload(Duration::ZERO, &CancellationToken::new()).await
        {
            state += &format!("\nloading the restored files failed: {error}");
        }

        let status = self.client.status().await;
        let has_restarted = status.is_ok_and(|status| status.boot != self.reloads.daemon_boot);
        if (self.reloads.daemon || has_restarted)
            && let Err(error) = reload_daemon(self.client).await
        {
            state += &format!("\nloading the restored vipward.toml failed: {error}");
        }

        cleanup?;
        pull::confirm_reload(&self.records.directory)?;
        self.records.mark_finished()?;
        Ok(state)
    }
}

async fn reload_daemon(client: &Client) -> Result<()> {
    let result = client.reload(ReloadCommand { dry_run: false }).await?;

    ensure!(result.accepted, "the daemon refused the file: {}", result.problems.join("; "));
    Ok(())
}

async fn resume_daemon(client: &Client, applied_from: Option<String>, warn: fn(&str)) {
    match client.sync(&SyncRequest::End { applied_from }).await {
        // The suspension ends with the daemon.
        Ok(_) | Err(ClientError::NoDaemon { .. }) => {}
        Err(_) => warn("the daemon may ignore file changes for up to 10 minutes"),
    }
}

/// From now on, a signal that would end the process only cancels the returned token.
fn catch_signals() -> Result<CancellationToken> {
    let token = CancellationToken::new();

    for kind in
        [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()]
    {
        let (mut signals, token) = (signal(kind)?, token.clone());
        tokio::spawn(async move {
            signals.recv().await;
            token.cancel();
        });
    }
    Ok(token)
}
