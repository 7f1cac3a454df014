//! Serves the content of this node's manifest entries to authorised peers.
//!
//! The list of entries that a node sends to a peer is limited to 20,000 entries and 8 MiB. Fetching this list or a file
//! times out after 30 s.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use vipward_manifest::{ContentError, EntryName, Hash};

use super::ConfigSnapshot;

/// How long content stays cached after a request, because peers fetch it in chunks.
const CACHE_PERIOD: Duration = Duration::from_secs(10);

/// Caches the most recently read entry (at most 16 MiB) while a peer fetches it in chunks.
#[derive(Clone, Debug, Default)]
pub struct ContentCache {
    last: Arc<Mutex<Option<CachedEntry>>>,
}

#[derive(Debug)]
struct CachedEntry {
    name: EntryName,
    digest: Hash,
    content: Arc<Vec<u8>>,
    until: Instant,
}

impl ContentCache {
    /// Returns the content of an entry, as read from disk.
    ///
    /// # Errors
    ///
    /// The reason why the content cannot be served, including that it changed after `known` was taken.
    pub async fn get(
        &self,
        known: &Arc<ConfigSnapshot>,
        name: &EntryName,
        digest: Hash,
    ) -> Result<Arc<Vec<u8>>, ContentError> {
        let mut last = self.last.lock().await;
        let now = Instant::now();
        if let Some(kept) = last.as_mut()
            && kept.until > now
            && (&kept.name, kept.digest) == (name, digest)
            // An entry that has left the manifest must no longer be served.
            && known.manifest.entries.get(name).is_some_and(|entry| entry.digest == digest)
        {
            kept.until = now + CACHE_PERIOD;
            return Ok(Arc::clone(&kept.content));
        }

        *last = None;
        let content = Arc::new(known.content(name, digest).await?);
        *last = Some(CachedEntry {
            name: name.clone(),
            digest,
            content: Arc::clone(&content),
            until: now + CACHE_PERIOD,
        });
        Ok(content)
    }

    /// Drops the cached content if it has expired.
    pub async fn evict_expired(&self) {
        let mut last = self.last.lock().await;
        if last.as_ref().is_some_and(|kept| kept.until <= Instant::now()) {
            *last = None;
        }
    }
}

impl ConfigSnapshot {
    pub(super) async fn content(
        self: &Arc<Self>,
        name: &EntryName,
        digest: Hash,
    ) -> Result<Vec<u8>, ContentError> {
        let (known, name) = (Arc::clone(self), name.clone());
        let read = spawn_blocking(move || {
            let ConfigSnapshot { manifest, outside, scanned, .. } = &*known;
            vipward_manifest::content(scanned, outside, manifest, &name, digest)
        });
        read.await.unwrap_or(Err(ContentError::Gone))
    }
}
