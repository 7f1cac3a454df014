//! The state shared by EC2 calls and background tasks. All of it can be read without waiting.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_config::SdkConfig;
use aws_sdk_ec2::Client;
use tokio::sync::watch;
use vipward_cloud::PreflightNotes;
use vipward_core::CallOutcome;

use super::cluster::Cluster;
use super::identity::{LocalIdentity, Mac};
use super::ipv6::Ipv6Cache;
use super::metadata::Metadata;
use super::outcome::NOT_PERMITTED;
use super::preflight::batch::BatchScheduler;
use super::settings::Settings;
use crate::sdk::{self as aws, CredentialCache, SigningClock};

/// The error message for a call made before the client exists.
pub(super) const NO_CLIENT: &str = "the EC2 client is not ready: the region is not known yet; set cloud.region or \
    make instance metadata reachable";

/// The pool in use, and the next one.
pub(super) type Connections = aws::Pools<Client>;

/// Connections that are discarded together.
pub(super) type Pool = aws::Pool<Client>;

/// The settings, and everything that the background tasks have resolved so far.
pub(super) struct Context {
    pub(super) settings: Settings,
    cluster: watch::Sender<Arc<Cluster>>,
    pub(super) own: watch::Sender<LocalIdentity>,
    /// The MAC of this node's interface, once known.
    pub(super) mac: watch::Sender<Option<Mac>>,
    /// `None` until region and credential chain are set up.
    pub(super) connections: watch::Sender<Option<Arc<Connections>>>,
    /// The same region and credentials, for other services.
    pub(super) sdk: watch::Sender<Option<SdkConfig>>,
    pub(super) credentials: CredentialCache,
    /// The time source for request signatures.
    pub(super) clock: SigningClock,
    pub(super) metadata: Option<Metadata>,
    pub(super) ipv6: Ipv6Cache,
    batches: Mutex<BatchScheduler>,
    /// The problems that the last successful read of this node's interface has shown.
    pub(super) interface_problems: watch::Sender<Vec<String>>,
    /// The notes of the last preflight that ran to its end.
    pub(super) preflight_notes: watch::Sender<PreflightNotes>,
}

impl Context {
    /// Creates the context from the configuration. The background tasks resolve the rest.
    pub(super) fn new(settings: Settings, metadata: Option<Metadata>) -> Self {
        Self {
            own: watch::Sender::new(LocalIdentity::of_file(&settings.cluster)),
            cluster: watch::Sender::new(Arc::new(settings.cluster.clone())),
            mac: watch::Sender::new(None),
            connections: watch::Sender::new(None),
            sdk: watch::Sender::new(None),
            credentials: CredentialCache::default(),
            clock: SigningClock::default(),
            metadata,
            ipv6: Ipv6Cache::default(),
            batches: Mutex::default(),
            interface_problems: watch::Sender::default(),
            preflight_notes: watch::Sender::default(),
            settings,
        }
    }

    pub(super) fn reload(&self, cluster: Cluster) {
        self.own.send_modify(|own| own.reload(&cluster));
        self.cluster.send_replace(Arc::new(cluster));
    }

    pub(super) fn watch_cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.cluster.subscribe()
    }

    pub(super) fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster.borrow())
    }

    /// This machine's IDs, as far as they are known.
    pub(super) fn own(&self) -> LocalIdentity {
        self.own.borrow().clone()
    }

    pub(super) fn connections(&self) -> Option<Arc<Connections>> {
        self.connections.borrow().clone()
    }

    pub(super) fn batches(&self) -> MutexGuard<'_, BatchScheduler> {
        self.batches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Refreshes the credentials if EC2 has rejected them.
    pub(super) fn refresh_credentials_after(&self, outcome: &CallOutcome) {
        if let CallOutcome::Denied { code } = outcome
            && &**code != NOT_PERMITTED
        {
            self.credentials.refresh();
        }
    }
}
