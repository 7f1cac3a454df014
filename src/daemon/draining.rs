//! Connects the daemon to connection draining, which keeps connections alive during a switchover.

use std::future::pending;
use std::sync::Arc;

use tokio::sync::{Notify, mpsc, watch};
use vipward_admin::api::DrainingDocument;
use vipward_core::drain::{Endpoint, Failure, Role};
use vipward_core::{DrainRequest, GroupId, NodeId, OwnershipName, RoleName};
use vipward_host::seamless::{self, DrainContext, DrainStatus};
use vipward_transport::{Fetcher, IncomingQuery, PeerQuery, QueryRefusal};

use super::admin_handler::AdminHandler;

/// The maximum number of queued drain queries from the peer.
pub(super) const QUERY_CAPACITY: usize = 8;

/// Gives connection draining access to the core's status and to the peer.
pub(super) struct DaemonDrainContext {
    pub(super) handler: Arc<AdminHandler>,
    pub(super) fetcher: Fetcher,
    /// Notified when a role, the master, a check or an address's ownership changes.
    pub(super) state_changed: Arc<Notify>,
}

impl DrainContext for DaemonDrainContext {
    async fn role(&self, group: GroupId) -> Option<Role> {
        let status = self.handler.status().await?;
        let group = status.groups.into_iter().find(|it| it.group == group)?;
        let owned = group.addresses.iter().all(|it| it.ownership == OwnershipName::Owned);
        Some(match (group.role == RoleName::Master, owned) {
            (false, _) if group.bypassed => Role::Bypassed,
            (false, _) => Role::Standby,
            (true, false) => Role::Claiming,
            (true, true) => Role::Owner,
        })
    }

    async fn request(
        &self,
        peer: NodeId,
        request: DrainRequest,
        from: Endpoint,
    ) -> Result<Vec<u8>, Failure> {
        let response = self.fetcher.session(peer).drain(request, from.tunnel, from.service).await;
        response.map_err(|error| match error.problem.is_connection_refused() {
            true => Failure::DaemonDown(error.to_string()),
            false => Failure::Unreachable(error.to_string()),
        })
    }

    async fn changed(&self) {
        self.state_changed.notified().await;
    }
}

/// Passes on the core's requests to prepare a switchover, and the peer's queries.
pub(super) async fn run(
    draining: seamless::Handle,
    mut switchovers: mpsc::Receiver<GroupId>,
    mut queries: mpsc::Receiver<IncomingQuery>,
) {
    loop {
        tokio::select! {
            Some(_) = switchovers.recv() => draining.prepare(),
            Some(query) = queries.recv() => drop(tokio::spawn(answer(draining.clone(), query))),
            else => pending().await,
        }
    }
}

async fn answer(draining: seamless::Handle, query: IncomingQuery) {
    let PeerQuery::Drain { order, tunnel, service } = query.query else {
        return query.refuse(QueryRefusal::Gone);
    };
    match draining.handle_request(query.from, order, Endpoint { tunnel, service }).await {
        Some(body) => query.chunk(u64::try_from(body.len()).unwrap_or(u64::MAX), &body),
        None => query.refuse(QueryRefusal::Busy),
    }
}

/// Builds the draining section of the status, if connections are being drained.
pub(super) fn document(view: &watch::Receiver<DrainStatus>) -> Option<DrainingDocument> {
    let draining = view.borrow().draining.clone()?;
    Some(DrainingDocument {
        node: draining.node,
        connections: draining.connections,
        left_s: draining.remaining.as_secs(),
    })
}
