//! Answers queries from peers (manifests, file contents, journals, host metrics, heartbeat statistics and the bridge),
//! and fetches the manifests of peers for the consistency check.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::interval;
use vipward_admin::names::Names;
use vipward_core::NodeId;
use vipward_host::consistency::{
    ConfigSnapshot, ConsistencyChecker, ContentCache, ManifestPeers, ManifestSession,
    PeerFetchError,
};
use vipward_host::prevention::SignalStatus;
use vipward_manifest::{ContentError, EntryName, Hash, Manifest};
use vipward_transport::{
    self as transport, Fetcher, IncomingQuery, PeerQuery, QueryRefusal, Stats,
};

use crate::daemon::admin::journals::Journals;
use crate::daemon::admin::tuning;
use crate::daemon::host::monitoring;
use crate::daemon::lvs::directors::Directors;

/// How often cached file contents that are no longer requested are dropped.
const CACHE_EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Gives the consistency check access to peers over the links.
#[derive(Clone)]
pub(crate) struct LinkPeers(pub(crate) Fetcher);

/// One connection to a peer.
pub(crate) struct LinkSession(transport::FetchSession);

impl ManifestPeers for LinkPeers {
    type Session = LinkSession;

    fn session(&self, node: NodeId) -> LinkSession {
        LinkSession(self.0.session(node))
    }
}

impl ManifestSession for LinkSession {
    async fn manifest(&mut self) -> Result<Manifest, PeerFetchError> {
        let fetched = self.0.manifest().await.map_err(|error| PeerFetchError(error.to_string()))?;
        Ok(fetched.manifest)
    }

    async fn content(&mut self, name: &EntryName, digest: Hash) -> Result<Vec<u8>, PeerFetchError> {
        self.0.entry(name, digest).await.map_err(|error| PeerFetchError(error.to_string()))
    }
}

/// The data sources for all queries except those about manifests.
pub(crate) struct QuerySources {
    pub(crate) journals: Arc<Journals>,
    /// This machine's host metrics.
    pub(crate) signals: watch::Receiver<Option<Arc<SignalStatus>>>,
    /// This node's heartbeat statistics.
    pub(crate) stats: Arc<Stats>,
    pub(crate) names: watch::Receiver<Arc<Names>>,
    pub(crate) seamless: vipward_host::seamless::Handle,
    pub(crate) directors: Directors,
}

/// Answers peer queries one at a time. Each response is one page or chunk.
pub(crate) async fn serve<P: ManifestPeers>(
    consistency: ConsistencyChecker<P>,
    QuerySources { journals, signals, stats, names, seamless, directors }: QuerySources,
    mut requests: mpsc::Receiver<IncomingQuery>,
) {
    let content = ContentCache::default();
    let mut pace = interval(CACHE_EXPIRY_INTERVAL);

    loop {
        let request = tokio::select! {
            request = requests.recv() => request,
            _ = pace.tick() => {
                content.evict_expired().await;
                continue;
            }
        };
        let Some(request) = request else { return };

        if matches!(request.query, PeerQuery::Journal { .. }) {
            journals.answer(request).await;
            continue;
        }

        if request.query == PeerQuery::HostMetrics {
            let values = monitoring::values(signals.borrow().as_deref());
            request.chunk(u64::try_from(values.len()).unwrap_or(u64::MAX), &values);
            continue;
        }

        if let PeerQuery::Bridge { counts, .. } = request.query {
            drop(tokio::spawn(crate::daemon::host::bridge::answer(
                seamless.clone(),
                request,
                counts,
            )));
            continue;
        }

        if matches!(request.query, PeerQuery::Lvs { .. }) {
            // It may wait for the disk. The transport limits the pending queries of each peer.
            drop(tokio::spawn(directors.clone().answer(request)));
            continue;
        }

        if request.query == PeerQuery::HeartbeatStats {
            let heard = tuning::heard(&stats, &names.borrow());
            let heard = serde_json::to_vec(&heard).unwrap_or_default();
            request.chunk(u64::try_from(heard.len()).unwrap_or(u64::MAX), &heard);
            continue;
        }

        match consistency.snapshot() {
            Some(known) => answer(&content, &known, request).await,
            None => request.refuse(QueryRefusal::Unserved),
        }
    }
}

async fn answer(content: &ContentCache, known: &Arc<ConfigSnapshot>, request: IncomingQuery) {
    let PeerQuery::Chunk { name, digest, offset } = request.query.clone() else {
        request.page(&known.manifest, known.digest);
        return;
    };

    match content.get(known, &name, digest).await {
        Ok(whole) => {
            let offset = usize::try_from(offset).unwrap_or(usize::MAX);
            let total = u64::try_from(whole.len()).unwrap_or(u64::MAX);
            request.chunk(total, whole.get(offset..).unwrap_or_default());
        }
        Err(ContentError::Gone) => request.refuse(QueryRefusal::Gone),
        Err(ContentError::Changed) => request.refuse(QueryRefusal::Changed),
        Err(ContentError::DigestOnly) => request.refuse(QueryRefusal::DigestOnly),
        Err(ContentError::None(why)) => {
            tracing::info!(entry = name.describe(), "cannot send the entry's content: {why}");
            request.refuse(QueryRefusal::Gone);
        }
    }
}
