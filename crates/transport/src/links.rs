//! The set of links to all peers, and the choice of link for each heartbeat.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use vipward_core::{Heartbeat, NodeId, Request};

use super::endpoint::{Endpoint, lock};
use super::link::Link;
use super::settings::{LinkPath, Settings};
use super::wire::{self, RequestKind};

/// Every way to every peer. Peers come and go while the process runs.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// By node.
    all: Mutex<Vec<Arc<[Arc<Link>]>>>,
    /// What is to leave next: a master of many groups orders a heartbeat for each that it wins.
    beats: Mutex<Vec<(NodeId, Arc<Heartbeat>)>>,
    /// Over which link the next heartbeats go.
    turn: AtomicUsize,
}

/// Where to resend a heartbeat that gets no prompt response.
pub(super) struct Resend {
    /// All that lead to the peer.
    links: Arc<[Arc<Link>]>,
    /// The place of the one over which it went.
    over: usize,
}

impl Resend {
    /// Sends it over the other links; where there is only one, over another connection.
    pub(super) fn send(&self, body: &Bytes) {
        for (index, link) in self.links.iter().enumerate() {
            if index != self.over || self.links.len() == 1 {
                link.send(RequestKind::Heartbeat, body.clone());
            }
        }
    }
}

impl Links {
    pub(super) fn new(shared: &Arc<Endpoint>, settings: &Settings) -> Self {
        let links = Self::default();
        links.set_nodes(shared, settings);
        links
    }

    /// The ways to `peer`: none if it is not in the list.
    pub(super) fn to(&self, peer: NodeId) -> Arc<[Arc<Link>]> {
        lock(&self.all).get(peer.index()).cloned().unwrap_or_default()
    }

    /// Those that stay keep their connections; one that is gone may come back.
    pub(super) fn set_nodes(&self, shared: &Arc<Endpoint>, settings: &Settings) {
        let mut all = lock(&self.all);
        all.resize_with(settings.nodes.len(), Arc::default);
        for (peer, links) in (0..=u8::MAX).map(NodeId).zip(all.iter_mut()) {
            let paths: Vec<LinkPath> = settings.paths(peer).collect();
            if !links.iter().map(|link| link.path).eq(paths.iter().copied()) {
                links.iter().for_each(|link| link.close());
                *links = paths.into_iter().map(|path| Link::new(shared, peer, path)).collect();
            }
        }
    }

    /// Sends a request to `peer` on every way.
    pub(super) fn send(&self, shared: &Endpoint, peer: NodeId, request: &Request) {
        if let Some(body) = written(shared, request) {
            self.send_written(peer, request, &body);
        }
    }

    fn send_written(&self, peer: NodeId, request: &Request, body: &Bytes) {
        for link in self.to(peer).iter() {
            match request {
                Request::Vote(vote) => link.ask_vote(vote.group, body.clone()),
                Request::Heartbeat(_) | Request::TakeBack(_) | Request::Operator(_) => {
                    link.send(RequestKind::of(request), body.clone());
                }
            }
        }
    }

    /// Takes a heartbeat in the place of one that has not left yet. Whether it is the only one of
    /// all peers: then [`Links::send_beats`] is to be called.
    pub(super) fn add_beat(&self, peer: NodeId, beat: &Arc<Heartbeat>) -> bool {
        let mut beats = lock(&self.beats);
        let first = beats.is_empty();
        beats.retain(|(to, _)| *to != peer);
        beats.push((peer, Arc::clone(beat)));
        first
    }

    /// Sends the newest heartbeats. What all peers are told is written once.
    ///
    /// Each goes over one link, the next over the next, and again over the others unless it is
    /// answered soon; and at once over all where that link did not answer the last time. That is
    /// half the work of sending all over all links, and a lost packet costs a few round trips
    /// instead of TCP's 200 ms.
    pub(super) fn send_beats(self: &Arc<Self>, shared: &Endpoint) {
        let beats = std::mem::take(&mut *lock(&self.beats));
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let mut last: Option<(Arc<Heartbeat>, Bytes)> = None;
        for (peer, beat) in beats {
            let same = last.take().filter(|(known, _)| Arc::ptr_eq(known, &beat));
            let body = same.map(|(_, body)| body);
            let request = || Request::Heartbeat(Arc::clone(&beat));
            let Some(body) = body.or_else(|| written(shared, &request())) else { return };
            let links = self.to(peer);
            let over = turn.checked_rem(links.len()).unwrap_or(0);
            let alone = |link: &&Arc<Link>| link.answers() && !shared.closing.is_cancelled();
            match links.get(over).filter(alone) {
                Some(link) => {
                    let again = Resend { links: Arc::clone(&links), over };
                    link.send_first(body.clone(), again);
                }
                None => {
                    links.iter().for_each(|link| link.send(RequestKind::Heartbeat, body.clone()))
                }
            }
            last = Some((beat, body));
        }
    }

    /// Closes the connections that rest.
    pub(super) fn close(&self) {
        lock(&self.all).iter().flat_map(|links| links.iter()).for_each(|link| link.close());
    }
}

/// A request's body.
fn written(shared: &Endpoint, request: &Request) -> Option<Bytes> {
    match wire::encode_request(request, &shared.names()) {
        Ok(body) => Some(Bytes::from(body)),
        Err(error) => {
            tracing::error!(%error, "cannot encode a request");
            None
        }
    }
}
