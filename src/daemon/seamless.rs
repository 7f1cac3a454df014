//! Between the daemon and what keeps connections alive over a planned move.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, mpsc, watch};
use vipward_admin::api::DrainingDocument;
use vipward_core::DrainRequest;
use vipward_core::{GroupId, Input, OwnershipName, RoleName};
use vipward_host::seamless::{Address, Around, Hand, Lead, Settings, Unanswered, View};
use vipward_transport::{Fetcher, IncomingQuery, PeerQuery, QueryRefusal};

use super::ask::Runtime;

/// Questions of the other node that may wait.
pub(super) const QUESTIONS: usize = 8;

/// What the edge knows of the rest of the daemon.
pub(super) struct OverLinks {
    pub(super) runtime: Arc<Runtime>,
    pub(super) fetcher: Fetcher,
    /// Told when a role has changed, or what is known of an address.
    pub(super) turned: Arc<Notify>,
    /// Whether the daemon was told to stop.
    pub(super) stops: Arc<AtomicBool>,
}

impl Around for OverLinks {
    async fn lead(&self, group: GroupId) -> Option<Lead> {
        let status = self.runtime.status().await?;
        let group = status.groups.into_iter().find(|it| it.group == group)?;
        let owned = group.addresses.iter().all(|it| it.ownership == OwnershipName::Owned);
        let leads = group.role == RoleName::Master;
        Some(Lead { term: group.term, leads, holds: leads && owned })
    }

    async fn ask(
        &self,
        settings: &Settings,
        order: DrainRequest,
        from: Address,
    ) -> Result<Vec<u8>, Unanswered> {
        let mut session = self.fetcher.session(settings.peer);
        let told = session.drain(order, from.tunnel, from.service).await;
        told.map_err(|error| Unanswered {
            is_down: error.problem.is_connection_refused(),
            why: error.to_string(),
        })
    }

    async fn turned(&self) {
        self.turned.notified().await;
    }

    fn stops(&self) -> bool {
        self.stops.load(Ordering::Relaxed)
    }
}

/// Obeys the core, and answers the other node, each in a task of its own.
pub(super) async fn obey(
    hand: Arc<Hand<OverLinks>>,
    mut orders: mpsc::Receiver<GroupId>,
    mut questions: mpsc::Receiver<IncomingQuery>,
    inputs: mpsc::Sender<Input>,
) {
    loop {
        let hand = Arc::clone(&hand);
        tokio::select! {
            Some(group) = orders.recv() => {
                let inputs = inputs.clone();
                tokio::spawn(async move {
                    hand.prepare().await;
                    let _ = inputs.send(Input::Prepared { group }).await; // Nobody listens at the end.
                });
            }
            Some(question) = questions.recv() => {
                tokio::spawn(async move { answer(&hand, question).await });
            }
            else => pending().await,
        }
    }
}

async fn answer(hand: &Hand<OverLinks>, question: IncomingQuery) {
    let PeerQuery::Drain { order, tunnel, service } = question.query else {
        return question.refuse(QueryRefusal::Gone);
    };
    let answer = hand.answer(question.from, order, Address { tunnel, service }).await;
    question.chunk(u64::try_from(answer.len()).unwrap_or(u64::MAX), &answer);
}

/// The same for people.
pub(super) fn document(view: &watch::Receiver<View>) -> Option<DrainingDocument> {
    let draining = view.borrow().draining.clone()?;
    Some(DrainingDocument {
        node: draining.node,
        connections: draining.connections,
        left_s: draining.left.as_secs(),
    })
}
