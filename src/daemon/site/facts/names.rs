//! Looks up the host names of a pool's servers, with limits that hold while DNS is down.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use vipward_sys::http::resolve;

/// Each lookup occupies a thread until the system's resolver gives up.
const MAX_LOOKUPS: usize = 4;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit on the addresses that are tested for one pool.
const MAX_ADDRESSES: usize = 64;

/// A resolver whose clones share the limit on running lookups.
#[derive(Clone)]
pub(super) struct Names {
    lookups: Arc<Semaphore>,
}

impl Names {
    pub(super) fn new() -> Self {
        Self { lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)) }
    }

    /// The servers' current addresses, and whether those are all of them.
    pub(super) async fn resolve(&self, servers: &[(String, u16)]) -> (Vec<SocketAddr>, bool) {
        let lookups = servers.iter().map(|(host, port)| async {
            timeout(LOOKUP_TIMEOUT, self.look_up(host.clone(), *port)).await.ok()?
        });
        let results = join_all(lookups).await;

        let are_all_resolved = results.iter().all(Option::is_some);
        let mut addresses: Vec<_> = results.into_iter().flatten().flatten().collect();
        let is_complete = are_all_resolved && addresses.len() <= MAX_ADDRESSES;
        addresses.truncate(MAX_ADDRESSES);
        (addresses, is_complete)
    }

    async fn look_up(&self, host: String, port: u16) -> Option<Vec<SocketAddr>> {
        let permit = Arc::clone(&self.lookups).acquire_owned().await.ok()?;
        // The task keeps the permit after the caller's timeout.
        let lookup = tokio::spawn(async move {
            let _permit = permit;
            resolve(&host, port).await
        });
        lookup.await.ok()?.ok()
    }
}
