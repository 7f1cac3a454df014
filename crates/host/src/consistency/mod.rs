//! The configuration consistency check: keeps a manifest of this node's configuration, compares it with those of peers,
//! serves it to them, and repairs local files from theirs.
//!
//! ```text
//!  files, commands, packages ──> scan ──> ConfigSnapshot ──┬──> Input::Manifest
//!                                                          ├──> peers (serve)
//!  Compare, `vipward diff` ──> compare <───────────────────┤
//!  Pull ─────────────────────> pull <──────────────────────┘
//! ```
//!
//! This module makes no decisions and is not on the failover path; the core receives digests. The crate
//! `vipward-manifest` reads the files, on threads that may block.

mod certificates;
mod changes;
mod command_output;
mod compare;
mod handle;
mod pull;
mod repair_access;
mod restart;
mod scan;
mod serve;
mod sync;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use certificates::certificate_warnings;
pub use command_output::succeed as run_repair_command;
pub use compare::DiffReader;
pub use handle::{Handle, spawn};
pub use repair_access::PULL_DROP_IN_ADVICE;
pub use scan::{REFRESH_TIMEOUT, ScanSummary, UnreadableFile, scan_once, unreadable_files};
pub use serve::ContentCache;
pub use sync::Suspension;
use tokio::sync::{Mutex, mpsc, watch};
use vipward_core::{Digest, Input, NodeId, PullOutcome};
use vipward_manifest::{
    EntryName, ExternalInputs, Hash, InotifyHandle, LoadHistory, Manifest, RawScanSettings,
    SharedConfigEntry, Variables,
};

/// Timeouts for operator-defined commands.
#[derive(Clone, Copy, Debug)]
struct CommandTimeouts {
    /// For a command whose output is compared.
    command: Duration,
    /// For each of a repair's test and reload commands.
    repair: Duration,
    /// For the load balancer to apply the new files, which it does asynchronously after a successful reload command.
    reloaded: Duration,
}

impl Default for CommandTimeouts {
    fn default() -> Self {
        Self {
            command: Duration::from_secs(5),
            repair: Duration::from_secs(30),
            reloaded: Duration::from_secs(5),
        }
    }
}

/// The configuration of the consistency check.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The files to scan, and this node's variables.
    pub wanted: RawScanSettings,
    /// Commands whose output is compared, each a program and its arguments.
    pub commands: Vec<Vec<String>>,
    /// Packages whose versions are compared.
    pub packages: Vec<String>,
    /// The part of vipward's own configuration that all nodes share.
    pub shared: SharedConfigEntry,
    /// Each node's name and link addresses, which may appear in its files. Indexed by `NodeId`.
    pub nodes: Vec<Variables>,
    /// This node.
    pub me: NodeId,
    /// The witnesses. Only vipward's own configuration is compared on them.
    pub witnesses: Vec<NodeId>,
    /// Whether `repair = "pull"` is set.
    pub pulls: bool,
    /// The command that validates fetched files before they are kept.
    pub pull_test: Option<Vec<String>>,
    /// The command that loads fetched files after the test.
    pub pull_reload: Option<Vec<String>>,
    /// The state directory, which holds the repair record and the replaced files.
    pub state: PathBuf,
}

/// A request from the core to the consistency check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ConsistencyCommand {
    /// Report how this node's configuration differs from a peer's.
    Compare {
        /// The peer to compare with.
        with: NodeId,
    },
    /// Repair this node's files from a peer's.
    Pull {
        /// The peer to fetch from.
        from: NodeId,
        /// The peer's digest, which this node must have afterwards.
        digest: Digest,
    },
}

/// A request to a peer failed. Contains the transport's error message.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct PeerFetchError(pub String);

/// Why a configuration cannot be scanned or compared.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ConsistencyError {
    /// The node with this name was asked to compare itself with itself.
    #[error("{0} is this node: specify a different node")]
    SameNode(String),
    /// The node is not a member of the cluster.
    #[error("that node is not a cluster member")]
    UnknownNode,
    /// The `[consistency]` rules are invalid. Contains one message for each mistake.
    #[error("{}", .0.join("; "))]
    InvalidRules(Vec<String>),
    /// The peer's manifest could not be fetched.
    #[error(transparent)]
    Fetch(#[from] PeerFetchError),
    /// The scan did not run to completion.
    #[error("the scan was interrupted")]
    Interrupted,
    /// The daemon is shutting down.
    #[error("the daemon is stopping")]
    Stopping,
}

/// Opens sessions for fetching configuration from peers.
pub trait ManifestPeers: Clone + Send + Sync + 'static {
    /// A session with one peer.
    type Session: ManifestSession;

    /// Opens a session for several requests to `node`. Nothing is sent until the first request.
    fn session(&self, node: NodeId) -> Self::Session;
}

/// Fetches one peer's manifest and the content of its entries.
pub trait ManifestSession: Send {
    /// Fetches the peer's complete manifest.
    fn manifest(&mut self) -> impl Future<Output = Result<Manifest, PeerFetchError>> + Send;

    /// Fetches the content of one of the peer's entries.
    fn content(
        &mut self,
        name: &EntryName,
        digest: Hash,
    ) -> impl Future<Output = Result<Vec<u8>, PeerFetchError>> + Send;
}

/// The result of one scan of this node's configuration.
#[derive(Debug)]
pub struct ConfigSnapshot {
    /// The scanned entries.
    pub manifest: Manifest,
    /// The digest of `manifest`.
    pub digest: Hash,
    /// Warnings that are not differences, such as a pattern that matches no file.
    pub remarks: Vec<String>,
    outside: ExternalInputs,
    /// The settings used for the scan.
    scanned: Arc<vipward_manifest::Settings>,
}

/// Scans this node's configuration and compares it with that of peers. Cheap to clone.
#[derive(Clone)]
pub struct ConsistencyChecker<P> {
    settings: watch::Receiver<Arc<Settings>>,
    known: watch::Sender<Option<Arc<ConfigSnapshot>>>,
    /// Requests a scan. The reply is the resulting snapshot.
    rescan: mpsc::Sender<scan::Request>,
    peers: P,
    /// One repair at a time, and none while the daemon starts.
    repairing: Arc<Mutex<()>>,
    timeouts: CommandTimeouts,
}

/// The state that the scan task takes ownership of.
struct ScanTaskState {
    requests: mpsc::Receiver<scan::Request>,
    notifier: InotifyHandle,
    /// The hashes of the loaded files, which each new scanner inherits.
    history: watch::Sender<Option<LoadHistory>>,
}

impl<P: ManifestPeers> ConsistencyChecker<P> {
    /// Creates a checker without a snapshot. A change of `settings` starts a scan with the new values.
    fn new(
        settings: watch::Receiver<Arc<Settings>>,
        peers: P,
        notifier: InotifyHandle,
    ) -> (Self, ScanTaskState) {
        let (rescan, requests) = mpsc::channel(scan::REQUEST_CAPACITY);
        let known = watch::Sender::new(None);
        let (repairing, timeouts) = (Arc::default(), CommandTimeouts::default());
        let tasks = ScanTaskState { requests, notifier, history: watch::Sender::new(None) };
        (Self { settings, known, rescan, peers, repairing, timeouts }, tasks)
    }

    /// The latest snapshot; `None` until the first scan completes.
    #[must_use]
    pub fn snapshot(&self) -> Option<Arc<ConfigSnapshot>> {
        self.known.borrow().clone()
    }

    /// The digest of the running `vipward.toml`.
    #[must_use]
    pub fn shared_digest(&self) -> Hash {
        self.settings.borrow().shared.digest
    }

    /// Scans repeatedly, and reports each change to the core. A repair or a sync that began before this process must
    /// end before the first report.
    async fn run(
        self,
        tasks: ScanTaskState,
        inputs: mpsc::Sender<Input>,
        unfinished_sync: Option<impl Future<Output = ()>>,
    ) {
        let suspension = self.suspend().await;
        self.recover().await;

        let waiting = unfinished_sync.map(|end| (end, suspension));
        let resumption = async {
            if let Some((end, suspension)) = waiting {
                end.await;
                self.resume(suspension).await;
            }
        };
        tokio::join!(scan::run(self.clone(), tasks, inputs), resumption);
    }

    /// Executes the core's commands, one at a time.
    async fn execute(
        self,
        mut orders: mpsc::Receiver<ConsistencyCommand>,
        inputs: mpsc::Sender<Input>,
    ) {
        while let Some(order) = orders.recv().await {
            let input = match order {
                ConsistencyCommand::Compare { with } => {
                    let Some(differences) = self.differences(with).await else { continue };
                    Input::Compared { with, differences }
                }
                ConsistencyCommand::Pull { from, digest } => {
                    let pulled = self.pull(from, Hash(digest.0)).await;
                    // The core must receive the new manifest before the repair's result.
                    let _ = self.scan_now().await; // Fails only at shutdown.
                    let outcome = match pulled {
                        Ok(files) => {
                            PullOutcome::Applied { files: u32::try_from(files).unwrap_or(u32::MAX) }
                        }
                        Err(why) => PullOutcome::Failed { what: pull::log_failure(&why).into() },
                    };
                    Input::PullFinished(outcome)
                }
            };

            if inputs.send(input).await.is_err() {
                return;
            }
        }
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }
}

impl Settings {
    fn variables(&self, node: NodeId) -> Option<&Variables> {
        self.nodes.get(node.index())
    }

    /// The configured rules, expanded with the variables of `node`.
    fn rules(&self, node: NodeId) -> Result<vipward_manifest::Settings, ConsistencyError> {
        let variables = self.variables(node).ok_or(ConsistencyError::UnknownNode)?.clone();
        let wanted = RawScanSettings { variables, ..self.wanted.clone() };
        vipward_manifest::Settings::parse(&wanted).map_err(|mistakes| {
            let sentences: Vec<_> = mistakes.into_iter().map(|mistake| mistake.message).collect();
            ConsistencyError::InvalidRules(sentences)
        })
    }

    fn name(&self, node: NodeId) -> &str {
        self.variables(node).map_or("?", |variables| variables.node.as_str())
    }
}

#[cfg(test)]
mod tests;
