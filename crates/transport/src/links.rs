//! The set of links to all peers, and the choice of link for each heartbeat.
//!
//! A node sends each heartbeat on one link, and uses the links in turn. It copies a heartbeat to all links if no reply
//! arrives within a few round trips, or if the previous heartbeat got no reply.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use vipward_core::{Heartbeat, NodeId, Request};

use super::endpoint::{Endpoint, lock};
use super::link::Link;
use super::settings::{LinkPath, Settings};
use super::wire::{self, RequestKind};

/// All links to all peers. Peers can be added and removed at run time.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// The links to each peer, indexed by node ID.
    all: Mutex<Vec<Arc<[Arc<Link>]>>>,
    /// The newest unsent heartbeat for each peer. Winning the elections of many groups produces a burst of heartbeats,
    /// and only the last one needs to be sent.
    heartbeats: Mutex<Vec<(NodeId, Arc<Heartbeat>)>>,
    /// A counter that selects the link for the next heartbeats.
    rotation: AtomicUsize,
}

/// Where to resend a heartbeat that gets no prompt response.
pub(super) struct Resend {
    /// All links to the peer.
    links: Arc<[Arc<Link>]>,
    /// The index of the link that carried the first copy.
    first_link: usize,
}

impl Resend {
    /// Resends the heartbeat on the other links or, if there is only one link, on a different connection.
    pub(super) fn send(&self, body: &Bytes) {
        for (index, link) in self.links.iter().enumerate() {
            if index != self.first_link || self.links.len() == 1 {
                link.send(RequestKind::Heartbeat, body.clone());
            }
        }
    }
}

impl Links {
    pub(super) fn new(endpoint: &Arc<Endpoint>, settings: &Settings) -> Self {
        let links = Self::default();
        links.set_nodes(endpoint, settings);
        links
    }

    /// The links to `peer`; empty if it is not a cluster member.
    pub(super) fn to(&self, peer: NodeId) -> Arc<[Arc<Link>]> {
        lock(&self.all).get(peer.index()).cloned().unwrap_or_default()
    }

    /// Updates the links after a membership change. Peers with unchanged addresses keep their connections.
    pub(super) fn set_nodes(&self, endpoint: &Arc<Endpoint>, settings: &Settings) {
        let mut all = lock(&self.all);
        all.resize_with(settings.nodes.len(), Arc::default);
        for (peer, links) in (0..=u8::MAX).map(NodeId).zip(all.iter_mut()) {
            let paths: Vec<LinkPath> = settings.paths(peer).collect();
            if !links.iter().map(|link| link.path).eq(paths.iter().copied()) {
                links.iter().for_each(|link| link.close());
                *links = paths.into_iter().map(|path| Link::new(endpoint, peer, path)).collect();
            }
        }
    }

    /// Sends a request to `peer` on every link.
    pub(super) fn send(&self, endpoint: &Endpoint, peer: NodeId, request: &Request) {
        if let Some(body) = encode_body(endpoint, request) {
            self.send_encoded(peer, request, &body);
        }
    }

    fn send_encoded(&self, peer: NodeId, request: &Request, body: &Bytes) {
        for link in self.to(peer).iter() {
            match request {
                Request::Vote(vote) => link.queue_vote_request(vote.group, body.clone()),
                Request::Heartbeat(_) | Request::Withdrawal(_) | Request::Operator(_) => {
                    link.send(RequestKind::of(request), body.clone());
                }
            }
        }
    }

    /// Queues a heartbeat, replacing any unsent one for `peer`. Returns whether the queue was empty, in which case the
    /// caller must schedule [`Links::send_heartbeats`].
    pub(super) fn queue_heartbeat(&self, peer: NodeId, beat: &Arc<Heartbeat>) -> bool {
        let mut heartbeats = lock(&self.heartbeats);
        let first = heartbeats.is_empty();
        heartbeats.retain(|(to, _)| *to != peer);
        heartbeats.push((peer, Arc::clone(beat)));
        first
    }

    /// Sends the queued heartbeats. A heartbeat that goes to several peers is encoded only once.
    ///
    /// Each heartbeat uses one link, chosen in rotation, and is resent on the others unless it is answered promptly. If
    /// the chosen link's last heartbeat was unanswered, all links are used immediately. This halves the work of always
    /// using every link, and a lost packet costs a few round trips instead of TCP's 200 ms.
    pub(super) fn send_heartbeats(self: &Arc<Self>, endpoint: &Endpoint) {
        let heartbeats = std::mem::take(&mut *lock(&self.heartbeats));
        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed);

        let mut last: Option<(Arc<Heartbeat>, Bytes)> = None;
        for (peer, beat) in heartbeats {
            let same = last.take().filter(|(known, _)| Arc::ptr_eq(known, &beat));
            let body = same.map(|(_, body)| body);
            let request = || Request::Heartbeat(Arc::clone(&beat));
            let Some(body) = body.or_else(|| encode_body(endpoint, &request())) else { return };

            let links = self.to(peer);
            let first_link = rotation.checked_rem(links.len()).unwrap_or(0);
            let is_sufficient =
                |link: &&Arc<Link>| link.is_responsive() && !endpoint.closing.is_cancelled();
            match links.get(first_link).filter(is_sufficient) {
                Some(link) => {
                    let resend = Resend { links: Arc::clone(&links), first_link };
                    link.send_first(body.clone(), resend);
                }
                None => {
                    links.iter().for_each(|link| link.send(RequestKind::Heartbeat, body.clone()))
                }
            }
            last = Some((beat, body));
        }
    }

    /// Closes the idle connections of all links.
    pub(super) fn close(&self) {
        lock(&self.all).iter().flat_map(|links| links.iter()).for_each(|link| link.close());
    }
}

/// Encodes a request's body. Logs an error and returns `None` if that fails.
fn encode_body(endpoint: &Endpoint, request: &Request) -> Option<Bytes> {
    match wire::encode_request(request, &endpoint.names()) {
        Ok(body) => Some(Bytes::from(body)),
        Err(error) => {
            tracing::error!(%error, "cannot encode a request");
            None
        }
    }
}
