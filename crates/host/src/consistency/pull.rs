//! Repair: replaces this node's files with the master's, or leaves them unchanged.
//!
//! `vipward_manifest::pull` performs the crash-safe file operations. This module fetches the content, and runs the
//! operator's commands between the stages.
//!
//! New files are written next to the old ones, and tested in place before they are loaded: `nginx -t` reads
//! absolute paths, a private mount would need `CAP_SYS_ADMIN`, and the state directory is usually on a different
//! file system. Files are replaced one by one, because their directory may contain unmanaged files. A repair does
//! not start if it could not bring the node in sync, because that would leave the node quarantined and half
//! updated.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use vipward_core::NodeId;
use vipward_manifest::Hash;
use vipward_manifest::pull::{
    CommitOutcome, Plan, PullContext, PullError, Recovered, RolledBack, Staging, Swapped,
    confirm_reload, recover,
};
use vipward_sys::redaction::Redacted;

use super::{
    ConfigSnapshot, ConsistencyChecker, ManifestPeers, ManifestSession as _, PULL_DROP_IN_ADVICE,
    Settings, command_output,
};

/// How often the files are rescanned after a reload.
const VERIFY_INTERVAL: Duration = Duration::from_millis(250);

impl<P: ManifestPeers> ConsistencyChecker<P> {
    /// Replaces this node's files with those of `from`, whose manifest must have `digest`. Returns the number of
    /// changed files.
    ///
    /// # Errors
    ///
    /// The reason for the failure. The files are unchanged, unless the message states otherwise.
    pub(super) async fn pull(&self, from: NodeId, digest: Hash) -> Result<usize, Redacted> {
        let _guard = self.repairing.lock().await;
        let settings = self.settings();
        let state = settings.state.clone();

        // The previous files may be the reason why the load balancer cannot load anything.
        let is_reload_owed = match self.finish_earlier(&settings).await? {
            Ok(()) => false,
            Err(why) => {
                tracing::warn!("{}; continuing with a new repair", why.full());
                true
            }
        };

        let mut peer = self.peers.session(from);
        let theirs = peer.manifest().await.map_err(|error| error.to_string())?;
        if theirs.digest() != digest {
            let name = settings.name(from);
            return Err(format!(
                "the configuration of {name} has just changed; the repair will be retried"
            )
            .into());
        }

        let own = self.scan_now().await.map_err(|error| error.to_string())?;
        let setup = settings.pull_context(from, state).map_err(|error| error.to_string())?;
        let setup = PullContext { settings: Arc::clone(&own.scanned), ..setup };
        let plan = Plan::new(&own.manifest, &theirs, &own.scanned).map_err(|it| it.to_string())?;
        let files = plan.len();

        let mut staging = blocking(move || {
            if is_reload_owed {
                confirm_reload(&setup.state)?;
            }
            Staging::begin(plan, setup)
        })
        .await?;
        for wanted in staging.wanted() {
            let content = peer
                .content(&wanted.name, wanted.digest)
                .await
                .map_err(|error| error.to_string())?;
            staging = blocking(move || {
                staging.add(&wanted.name, &content)?;
                Ok(staging)
            })
            .await?;
        }
        drop(peer);

        let swapped = blocking(move || staging.finish()?.swap()).await?;
        self.try_out(&settings, swapped).await.map(|()| files)
    }

    /// Commits the installed files if they pass the test, can be loaded, and bring this node in sync. Otherwise rolls
    /// back.
    async fn try_out(&self, settings: &Settings, mut swapped: Swapped) -> Result<(), Redacted> {
        if let Some(test) = &settings.pull_test
            && let Err(why) = command_output::succeed(test, self.timeouts.repair).await
        {
            let why = why.map(|why| format!("the fetched files were rejected by {why}"));
            return self.undo(settings, swapped, why).await;
        }

        if let Some(reload) = &settings.pull_reload {
            swapped = match recorded(swapped).await? {
                (swapped, Ok(())) => swapped,
                (swapped, Err(error)) => {
                    return self.undo(settings, swapped, error.to_string().into()).await;
                }
            };
            if let Err(why) = command_output::succeed(reload, self.timeouts.repair).await {
                let why = why.map(|why| format!("the fetched files could not be loaded: {why}"));
                return self.undo(settings, swapped, why).await;
            }
        }

        let until = Instant::now() + self.timeouts.reloaded;
        loop {
            let now: Arc<ConfigSnapshot> =
                self.scan_now().await.map_err(|error| error.to_string())?;
            let verified = swapped.verify(&now.manifest);
            match verified {
                Ok(()) => break,
                Err(_) if Instant::now() < until => sleep(VERIFY_INTERVAL).await,
                Err(error) => return self.undo(settings, swapped, error.to_string().into()).await,
            }
        }

        match blocking(move || swapped.commit()).await? {
            CommitOutcome::Complete { backup: None } => {}
            CommitOutcome::Complete { backup: Some(backup) } => {
                tracing::info!("the repair saved the replaced files in {}", backup.display());
            }
            CommitOutcome::CleanupPending(why) => {
                tracing::warn!(
                    "the fetched files are installed and loaded, but cleanup failed: {why}"
                );
            }
        }
        Ok(())
    }

    /// Restores the old files, and reloads the load balancer if it may have loaded the new ones.
    async fn undo(
        &self,
        settings: &Settings,
        swapped: Swapped,
        why: Redacted,
    ) -> Result<(), Redacted> {
        let back = blocking(move || swapped.rollback()).await;
        let back = back
            .map_err(|error| why.map(|why| format!("{why}; the rollback also failed: {error}")))?;

        let displaced = displaced(&back);
        let restored = why.map(|why| format!("{why}; the previous files were restored{displaced}"));
        match self.reload_old(settings, &back).await {
            Ok(()) => Err(restored),
            Err(error) => Err(Redacted::join(&[restored, error], ", but ")),
        }
    }

    async fn reload_old(&self, settings: &Settings, back: &RolledBack) -> Result<(), Redacted> {
        let (true, Some(reload)) = (back.reload, &settings.pull_reload) else { return Ok(()) };
        command_output::succeed(reload, self.timeouts.repair).await.map_err(|why| {
            why.map(|why| format!("the restored files could not be loaded: {why}"))
        })?;
        let state = settings.state.clone();
        Ok(blocking(move || confirm_reload(&state)).await?)
    }

    /// At startup, completes or undoes a repair that the previous process left unfinished.
    pub(super) async fn recover(&self) {
        let settings = self.settings();
        if let Err(why) | Ok(Err(why)) = self.finish_earlier(&settings).await {
            tracing::error!("cannot recover from an interrupted repair: {}", why.full());
        }
    }

    /// Completes or undoes an earlier repair. The inner error means that only the reload of the restored files failed.
    async fn finish_earlier(&self, settings: &Settings) -> Result<Result<(), Redacted>, Redacted> {
        let state = settings.state.clone();
        match blocking(move || recover(&state)).await? {
            Recovered::Nothing => Ok(Ok(())),
            Recovered::Cleaned | Recovered::Committed => {
                tracing::info!("recovered from an interrupted repair");
                Ok(Ok(()))
            }
            Recovered::RolledBack(back) => {
                let displaced = displaced(&back);
                tracing::warn!(
                    "a repair was interrupted; the previous files were restored{displaced}"
                );
                Ok(self.reload_old(settings, &back).await)
            }
        }
    }
}

/// Logs the details of a failed repair, and returns the public message.
pub(super) fn log_failure(why: &Redacted) -> String {
    let Some(details) = why.details() else { return why.to_string() };
    tracing::warn!("the repair failed: {details}");
    format!("{why}; the daemon's log has the details")
}

/// Records that the load balancer is about to load the new files.
async fn recorded(mut swapped: Swapped) -> Result<(Swapped, Result<(), PullError>), String> {
    blocking(move || {
        let result = swapped.reloading();
        Ok((swapped, result))
    })
    .await
}

/// A message clause that names the files that were changed during the repair, if any.
fn displaced(back: &RolledBack) -> String {
    match back.displaced.as_slice() {
        [] => String::new(),
        files => format!(
            "; files changed during the repair were saved under pull/displaced in the state directory: {}",
            files.join(", ")
        ),
    }
}

/// Runs disk operations on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PullError> + Send + 'static,
) -> Result<T, String> {
    match spawn_blocking(work).await {
        Ok(done) => done.map_err(|error| describe(&error)),
        Err(_) => Err("the daemon is stopping".to_owned()),
    }
}

/// Adds the fix to an error that the service's sandbox causes.
fn describe(error: &PullError) -> String {
    let denials = [ErrorKind::ReadOnlyFilesystem, ErrorKind::PermissionDenied];
    if matches!(error, PullError::Failed { source, .. } if denials.contains(&source.kind())) {
        return format!("{error}; if the service lacks its drop-in, {PULL_DROP_IN_ADVICE}");
    }
    error.to_string()
}
