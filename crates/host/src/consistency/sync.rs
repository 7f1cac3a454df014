//! What the consistency check provides to `vipward sync`, which repairs this node from a separate process.
//!
//! A daemon that starts during a sync stays in the state `joining` until the sync has ended. If a sync is neither
//! committed nor rolled back, the daemon resumes after 10 minutes.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;
use vipward_core::NodeId;
use vipward_manifest::pull::{PullContext, Substitutions};
use vipward_manifest::{Locator, Manifest};

use super::{ConsistencyChecker, ConsistencyError, ManifestPeers, Settings};

/// While this value exists, no automatic repair runs, and no scan is reported to the core.
pub struct Suspension(OwnedMutexGuard<()>);

impl<P: ManifestPeers> ConsistencyChecker<P> {
    /// Scans this node's configuration.
    ///
    /// # Errors
    ///
    /// The daemon is stopping.
    pub async fn current_manifest(&self) -> Result<Manifest, ConsistencyError> {
        Ok(self.scan_now().await?.manifest.clone())
    }

    /// How to find the load balancer, if `consistency.applied` is set.
    pub fn applied(&self) -> Option<Locator> {
        self.settings().wanted.applied.clone()
    }

    /// Opens a session for fetching the configuration of `peer`.
    pub fn session(&self, peer: NodeId) -> P::Session {
        self.peers.session(peer)
    }

    /// Waits for a running repair to end, and suspends the check. Files that are rolled back before [`Self::resume`]
    /// can neither end a quarantine nor become the reference.
    pub async fn suspend(&self) -> Suspension {
        Suspension(Arc::clone(&self.repairing).lock_owned().await)
    }

    /// Ends a suspension, and reports the current files to the core.
    pub async fn resume(&self, Suspension(guard): Suspension) {
        // A scan that began before the last change must end within the suspension. Scans fail only at shutdown.
        let _ = self.scan_now().await;
        drop(guard);
        let _ = self.scan_now().await;
    }
}

impl Settings {
    /// The inputs for copying the files of the node `from`, with the rollback record in `state`.
    ///
    /// # Errors
    ///
    /// [`ConsistencyError`] if the rules are invalid, or the node is unknown.
    pub fn pull_context(
        &self,
        from: NodeId,
        state: PathBuf,
    ) -> Result<PullContext, ConsistencyError> {
        let variables = |node| self.variables(node).ok_or(ConsistencyError::UnknownNode);

        Ok(PullContext {
            state,
            settings: Arc::new(self.rules(self.me)?),
            theirs: self.rules(from)?.rules,
            substitutions: Substitutions::new(variables(from)?, variables(self.me)?),
        })
    }
}
