//! Connects the daemon to connection draining, which keeps connections alive during a switchover.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, mpsc, watch};
use vipward_admin::api::DrainingDocument;
use vipward_core::DrainRequest;
use vipward_core::{GroupId, Input, OwnershipName, RoleName};
use vipward_host::seamless::{
    DrainContext, DrainCoordinator, DrainEndpoint, DrainPeerError, DrainStatus, GroupRole, Settings,
};
use vipward_transport::{Fetcher, IncomingQuery, PeerQuery, QueryRefusal};

use super::admin_handler::AdminHandler;

/// The maximum number of queued drain queries from the peer.
pub(super) const QUERY_CAPACITY: usize = 8;

/// Gives connection draining access to the core's status and to the peer.
pub(super) struct DaemonDrainContext {
    pub(super) handler: Arc<AdminHandler>,
    pub(super) fetcher: Fetcher,
    /// Notified when a role or an address's ownership changes.
    pub(super) turned: Arc<Notify>,
    /// Whether the daemon is stopping.
    pub(super) stops: Arc<AtomicBool>,
}

impl DrainContext for DaemonDrainContext {
    async fn role(&self, group: GroupId) -> Option<GroupRole> {
        let status = self.handler.status().await?;
        let group = status.groups.into_iter().find(|it| it.group == group)?;
        let owned = group.addresses.iter().all(|it| it.ownership == OwnershipName::Owned);
        let leads = group.role == RoleName::Master;
        Some(GroupRole { term: group.term, is_master: leads, has_addresses: leads && owned })
    }

    async fn request(
        &self,
        settings: &Settings,
        order: DrainRequest,
        from: DrainEndpoint,
    ) -> Result<Vec<u8>, DrainPeerError> {
        let mut session = self.fetcher.session(settings.peer);
        let response = session.drain(order, from.tunnel, from.service).await;
        response.map_err(|error| DrainPeerError {
            daemon_down: error.problem.is_connection_refused(),
            message: error.to_string(),
        })
    }

    async fn changed(&self) {
        self.turned.notified().await;
    }

    fn is_stopping(&self) -> bool {
        self.stops.load(Ordering::Relaxed)
    }
}

/// Handles the core's requests to prepare a switchover, and the peer's queries, each in its own task.
pub(super) async fn run(
    coordinator: Arc<DrainCoordinator<DaemonDrainContext>>,
    mut orders: mpsc::Receiver<GroupId>,
    mut questions: mpsc::Receiver<IncomingQuery>,
    inputs: mpsc::Sender<Input>,
) {
    loop {
        let coordinator = Arc::clone(&coordinator);
        tokio::select! {
            Some(group) = orders.recv() => {
                let inputs = inputs.clone();
                tokio::spawn(async move {
                    coordinator.prepare().await;
                    let _ = inputs.send(Input::Prepared { group }).await; // Nobody listens at the end.
                });
            }
            Some(question) = questions.recv() => {
                tokio::spawn(async move { answer(&coordinator, question).await });
            }
            else => pending().await,
        }
    }
}

async fn answer(coordinator: &DrainCoordinator<DaemonDrainContext>, question: IncomingQuery) {
    let PeerQuery::Drain { order, tunnel, service } = question.query else {
        return question.refuse(QueryRefusal::Gone);
    };
    let answer =
        coordinator.handle_request(question.from, order, DrainEndpoint { tunnel, service }).await;
    question.chunk(u64::try_from(answer.len()).unwrap_or(u64::MAX), &answer);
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
