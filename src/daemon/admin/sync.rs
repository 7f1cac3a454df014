//! Serves the requests of `vipward sync`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use vipward_admin::api::{ReloadCommand, ReloadRequest, SyncManifests, SyncRequest};
use vipward_admin::journal::Record;
use vipward_core::NodeId;
use vipward_host::consistency::ManifestSession as _;
use vipward_manifest::Manifest;

use super::handler::AdminHandler;
use crate::sync::paths;

/// How long a sync waits for an automatic repair to end.
const REPAIR_WAIT: Duration = Duration::from_secs(10);
/// The consistency check resumes after this time, even if the sync never reports its end. It exceeds the sum of the
/// sync's time limits.
const MAX_SUSPENSION: Duration = Duration::from_secs(600);
const UNFINISHED_WARNING: &str = "a sync did not finish; run `sudo vipward sync --recover`";
const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A peer serves the result of its last scan, which follows a reload or an edit with a short delay.
const SETTLING_PAUSE: Duration = Duration::from_millis(500);
const SETTLING_ATTEMPTS: usize = 4;

/// The task that suspends the consistency check during a sync.
pub(crate) struct RunningSync {
    /// Dropping the sender ends the suspension.
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl AdminHandler {
    /// Performs one step for the user `by`, and returns the response's body.
    pub(crate) async fn sync(&self, request: SyncRequest, by: String) -> Result<Vec<u8>, String> {
        match request {
            SyncRequest::Manifests { node } => {
                let theirs = self.settled_manifest(&node).await?;
                let own = self.consistency.current_manifest().await;
                json(&SyncManifests { own: own.map_err(|error| error.to_string())?, theirs })
            }
            SyncRequest::Content { node, name, digest } => {
                let mut peer = self.consistency.session(self.peer_named(&node)?);
                peer.content(&name, digest).await.map_err(|error| error.to_string())
            }
            SyncRequest::Validate { text } => {
                let (reply, result) = oneshot::channel();
                let command = ReloadCommand { dry_run: true };
                // If the queue is full, the reply channel is dropped with the request.
                let _ = self.reloads.try_send(ReloadRequest {
                    command,
                    candidate: Some(text),
                    by,
                    reply,
                });
                json(&result.await.map_err(|_| "the daemon is busy with reloads; try again")?)
            }
            SyncRequest::Begin => self.begin_sync().await.map(|()| Vec::new()),
            SyncRequest::End { applied_from } => {
                if let Some(from) = applied_from {
                    self.journals.record(Record::new("synced").with("from", from).with("by", by));
                }
                self.end_sync().await;
                Ok(Vec::new())
            }
        }
    }

    /// Fetches a peer's manifest until it stops changing, so that a sync directly after a change copies that change.
    /// If it never does, the result is the latest one, and each entry is still verified when it is fetched.
    async fn settled_manifest(&self, node: &str) -> Result<Manifest, String> {
        let mut peer = self.consistency.session(self.peer_named(node)?);
        let mut manifest = peer.manifest().await.map_err(|error| error.to_string())?;

        for _ in 0..SETTLING_ATTEMPTS {
            sleep(SETTLING_PAUSE).await;
            let latest = peer.manifest().await.map_err(|error| error.to_string())?;
            if latest == manifest {
                break;
            }
            manifest = latest;
        }
        Ok(manifest)
    }

    fn peer_named(&self, name: &str) -> Result<NodeId, String> {
        let node = self.names.borrow().node_named(name);
        node.ok_or_else(|| format!("no node is named {name:?}; see `sudo vipward status`"))
    }

    async fn begin_sync(&self) -> Result<(), String> {
        // The command holds a lock, so an earlier sync is no longer running.
        self.end_sync().await;

        let checker = self.consistency.clone();
        let suspension = timeout(REPAIR_WAIT, checker.suspend()).await;
        let suspension = suspension
            .map_err(|_| "an automatic repair is running; try again when it has ended")?;

        let (end, ended) = oneshot::channel();
        let task = tokio::spawn(async move {
            if timeout(MAX_SUSPENSION, ended).await.is_err() {
                tracing::warn!("{UNFINISHED_WARNING}");
            }
            checker.resume(suspension).await;
        });

        *self.running_sync.lock().await = Some(RunningSync { end, task });
        Ok(())
    }

    async fn end_sync(&self) {
        let Some(RunningSync { end, task }) = self.running_sync.lock().await.take() else { return };

        drop(end);
        let _ = task.await; // The task is cancelled only at shutdown.
    }
}

/// The end of a sync that began before this daemon started, and whose files may still be rolled back. Blocks.
pub(crate) fn unfinished(config_file: &Path) -> Option<impl Future<Output = ()> + use<>> {
    let record = paths::unfinished_record(&paths::directory(config_file).ok()?);
    let age = record.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default();

    Some(wait_for_removal(record, MAX_SUSPENSION.saturating_sub(age)))
}

async fn wait_for_removal(record: PathBuf, time_limit: Duration) {
    tracing::warn!(
        "this node cannot become master until the current sync has ended; if none is running, run `sudo vipward sync \
         --recover`"
    );
    let finished = async {
        while tokio::fs::metadata(&record).await.is_ok() {
            sleep(RECORD_POLL_INTERVAL).await;
        }
    };

    if timeout(time_limit, finished).await.is_err() {
        tracing::warn!("{UNFINISHED_WARNING}");
    }
}

fn json(document: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(document).map_err(|error| error.to_string())
}
