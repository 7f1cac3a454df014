//! Answers batched vote requests, streaming each vote as soon as it is decided.
//!
//! The core may delay a vote by one heartbeat interval, which must block neither other votes nor a connection. The
//! response is therefore streamed. When the same peer sends another batch, the outstanding votes move to the new
//! response and the previous response ends.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{Stream, stream};
use http_body_util::{BodyExt, Either, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use vipward_core::{Answer, BootId, Input, LinkId, NodeId, Request, RequestId};

use super::auth::Mac;
use super::endpoint::lock;
use super::receive::{AuthenticatedRequest, Reply};
use super::server::Server;
use super::streaming;
use super::wire;

/// Limit on the votes in one part of a response, which keeps it below 64 KiB.
const MAX_VOTES_PER_PART: usize = 128;

/// The requesting node, its boot ID and the link.
type Requester = (NodeId, BootId, LinkId);

/// The votes that peers are waiting for.
#[derive(Debug, Default)]
pub(super) struct PendingVotes(Mutex<HashMap<RequestId, PendingVote>>);

#[derive(Debug)]
struct PendingVote {
    by: Requester,
    /// Nobody counts the vote after that.
    until: Instant,
    /// Where the answer goes out. It ends when nothing is to come any more.
    to: mpsc::Sender<Answer>,
}

impl PendingVotes {
    /// Waits for those too. What `by` asked for before comes out here from now on.
    fn expect(
        &self,
        by: Requester,
        ids: impl ExactSizeIterator<Item = RequestId>,
        until: Instant,
    ) -> mpsc::Receiver<Answer> {
        let mut all = lock(&self.0);
        let now = Instant::now();
        all.retain(|_, awaited| awaited.until > now);
        let earlier = all.values().filter(|awaited| awaited.by == by).count();
        // Room for each, and for one since none at all is an error.
        let (to, answers) = mpsc::channel(earlier + ids.len() + 1);
        for awaited in all.values_mut().filter(|awaited| awaited.by == by) {
            awaited.to = to.clone();
        }
        all.extend(ids.map(|id| (id, PendingVote { by, until, to: to.clone() })));
        answers
    }

    /// Passes the core's answer on. Returns one to something else.
    pub(super) fn answer(&self, id: RequestId, answer: Answer) -> Option<Answer> {
        let Some(awaited) = lock(&self.0).remove(&id) else { return Some(answer) };
        if awaited.to.try_send(answer).is_err() {
            tracing::debug!(request = id.0, "a vote was ready only after the peer stopped waiting");
        }
        None
    }

    /// Nobody waits any more.
    pub(super) fn forget(&self) {
        lock(&self.0).clear();
    }
}

impl Server {
    /// Hands each request of a list to the core. The answer has begun, and ends with the last vote.
    pub(super) fn ask_votes(self: &Arc<Self>, authentic: &AuthenticatedRequest) -> Reply {
        let AuthenticatedRequest { from, envelope, mac, body, .. } = authentic;
        let requests = match wire::decode_votes(*from, body, &self.shared.names()) {
            Ok(requests) => requests,
            Err(error) => return self.unreadable(authentic, &error),
        };
        let (from, boot, link) = (*from, envelope.boot, envelope.link);
        let count = requests.len();
        let first = self.requests.fetch_add(count as u64, Ordering::Relaxed);
        let ids = (0..count).map(|index| RequestId(first + index as u64));
        let until = Instant::now() + self.shared.timeouts().vote;
        let answers = self.votes.expect((from, boot, link), ids.clone(), until);
        for (id, request) in ids.zip(requests) {
            // One that finds no room is lost, as on the wire.
            self.shared.tell(Input::Request {
                from,
                boot,
                link,
                id,
                request: Request::Vote(request),
            });
        }
        let parts = StreamBody::new(Arc::clone(self).in_parts(answers, *mac));
        Response::new(Either::Right(parts.boxed_unsync()))
    }

    fn in_parts(
        self: Arc<Self>,
        answers: mpsc::Receiver<Answer>,
        request: Mac,
    ) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> {
        stream::unfold((self, answers), move |(server, mut answers)| async move {
            let mut votes = Vec::new();
            let some = answers.recv_many(&mut votes, MAX_VOTES_PER_PART);
            let count = timeout(server.shared.timeouts().vote, some).await.unwrap_or(0);
            if count == 0 {
                return None;
            }
            let part = server.write_votes(&votes);
            let part = streaming::write(&server.shared.keys(), &part, &request);
            Some((Ok(Frame::data(part)), (server, answers)))
        })
    }

    fn write_votes(&self, votes: &[Answer]) -> Vec<u8> {
        let names = self.shared.names();
        let written = votes.iter().filter_map(|vote| {
            let written = wire::encode_answer(vote, &names);
            written.inspect_err(|error| tracing::error!(%error, "cannot encode a vote")).ok()
        });
        wire::join(&written.collect::<Vec<_>>())
    }
}
