//! Finds the clients that get errors from a load balancer that has lost a pool (rule: lost pool).
//!
//! The traffic may be encrypted, so the evidence is its volume. A client has got the load balancer's *own answer* if it has
//! sent something and received a response, while no connection to a backend has carried the same amounts. A stream that is
//! relayed to a working backend has such a twin.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use vipward_faults::fault;

use super::ConnectionSample;
use super::eviction::is_answered;

/// The size of an error page with its headers. A control frame is smaller, and the start of a download is larger.
const ERROR_BYTES: std::ops::RangeInclusive<u64> = 100..=8 << 10;
/// What TLS and HTTP/2 can add to one packet on only one side of the load balancer.
const FRAMING_BYTES: u64 = 64;
/// What the load balancer can add to the headers of a response.
const HEADER_BYTES: u64 = 512;
/// For how many samples a request may wait for its response.
const MAX_SAMPLES: usize = 32;

/// The totals of the outgoing connections at one time, by their IDs.
type Totals = BTreeMap<u64, (u64, u64)>;

/// What is known about one client.
#[derive(Clone, Copy, Debug)]
struct Client {
    /// The connection when it was first seen or last judged, and the number of that sample.
    baseline: (ConnectionSample, u64),
    /// Whether the last exchange had a twin.
    was_relayed: bool,
    /// Whether the last exchange was the load balancer's own answer, of any size.
    has_own_answer: bool,
}

/// The traffic of the outgoing connections since one sample.
struct Traffic {
    /// The bytes that each connection has read and written, in order.
    changes: Vec<(u64, u64)>,
    /// The most that a new connection has read. Its volume includes handshakes and headers, so it has no exact twin.
    largest_new: u64,
}

/// Compares successive samples of the connections of a node that has lost a pool.
#[derive(Clone, Debug, Default)]
pub struct OwnAnswers {
    clients: BTreeMap<u64, Client>,
    /// The latest samples, the newest first.
    outgoing: VecDeque<Totals>,
    count: u64,
}

impl OwnAnswers {
    /// Records a sample, and returns the IDs of the clients that have got an error page. A listing is not atomic, so the
    /// clients were listed both `before` and `after` the `outgoing` connections.
    #[fault(StreamsLookLikeErrors: is_relayed = false)]
    #[fault(ErroringClientsStay = Vec::new())]
    pub fn observe(
        &mut self,
        before: &[ConnectionSample],
        outgoing: &[ConnectionSample],
        after: &[ConnectionSample],
    ) -> Vec<u64> {
        self.count += 1;
        self.outgoing
            .push_front(outgoing.iter().map(|it| (it.id, (it.read, it.written))).collect());
        self.outgoing.truncate(MAX_SAMPLES);

        let earlier: BTreeSet<_> = before.iter().map(|it| (it.id, it.read, it.written)).collect();
        let awaited: Vec<_> = outgoing.iter().filter(|it| awaits_response(it)).collect();
        let mut previous = std::mem::take(&mut self.clients);
        let (mut traffic, mut erroring) = (BTreeMap::new(), Vec::new());

        for sample in after {
            let known =
                previous.remove(&sample.id).filter(|it| self.totals_at(it.baseline.1).is_some());
            let is_steady = earlier.contains(&(sample.id, sample.read, sample.written));
            let baseline = (*sample, self.count);

            let client = match known {
                Some(client) if is_steady && self.is_safe_to_reset(&client, sample, &awaited) => {
                    let (start, number) = client.baseline;
                    let has_request = sample.read > start.read || !start.has_sent_last();
                    if !has_request || sample.written == start.written {
                        Some(Client { baseline, ..client })
                    } else {
                        let traffic =
                            traffic.entry(number).or_insert_with(|| self.traffic_since(number));
                        let is_relayed = traffic.has_twin(&start, sample);
                        // One message may still have been inside the load balancer.
                        let has_own_answer = !is_relayed && !client.was_relayed;

                        erroring.extend(
                            (has_own_answer && has_error_size(&start, sample)).then_some(sample.id),
                        );
                        Some(Client { baseline, was_relayed: is_relayed, has_own_answer })
                    }
                }
                None if is_steady => {
                    Some(Client { baseline, was_relayed: false, has_own_answer: false })
                }
                Some(_) | None => known,
            };
            self.clients.extend(client.map(|client| (sample.id, client)));
        }
        erroring
    }

    /// Whether the client's last response was the load balancer's own, even if it was too large for an ordinary error page.
    #[must_use]
    pub fn has_own_answer(&self, id: u64) -> bool {
        self.clients.get(&id).is_some_and(|client| client.has_own_answer)
    }

    /// Whether no backend is working on a request of the client. If the lost servers drop packets, a busy client always has
    /// its next request pending. That request has reached no backend, unless an `awaited` connection has carried a new one.
    fn is_safe_to_reset(
        &self,
        client: &Client,
        sample: &ConnectionSample,
        awaited: &[&ConnectionSample],
    ) -> bool {
        let (start, number) = client.baseline;
        let is_new_request = |connection: &&ConnectionSample| {
            let earlier = self.totals_at(number).and_then(|totals| totals.get(&connection.id));
            earlier.is_none_or(|(_, written)| *written < connection.written)
        };

        is_answered(sample)
            || sample.written > start.written
                && sample.undelivered == 0
                && !awaited.iter().any(is_new_request)
    }

    fn totals_at(&self, number: u64) -> Option<&Totals> {
        self.outgoing.get(usize::try_from(self.count - number).ok()?)
    }

    fn traffic_since(&self, number: u64) -> Traffic {
        let (mut changes, mut largest_new) = (Vec::new(), 0);
        for (id, (read, written)) in self.outgoing.front().into_iter().flatten() {
            match self.totals_at(number).and_then(|totals| totals.get(id)) {
                Some((earlier_read, earlier_written)) if read > earlier_read => {
                    changes.push((read - earlier_read, written.saturating_sub(*earlier_written)));
                }
                Some(_) => {}
                None => largest_new = largest_new.max(*read),
            }
        }

        changes.sort_unstable();
        Traffic { changes, largest_new }
    }
}

impl Traffic {
    /// Whether a backend's connection may have carried the client's exchange between two samples.
    fn has_twin(&self, start: &ConnectionSample, end: &ConnectionSample) -> bool {
        let read = end.read.saturating_sub(start.read);
        let written = end.written.saturating_sub(start.written);
        let framing_in =
            FRAMING_BYTES * u64::from(end.packets_in.wrapping_sub(start.packets_in).max(1));
        let framing_out =
            FRAMING_BYTES * u64::from(end.packets_out.wrapping_sub(start.packets_out).max(1));

        let first =
            self.changes.partition_point(|(from_backend, _)| from_backend + framing_out < written);
        let mut similar = self
            .changes
            .iter()
            .skip(first)
            .take_while(|(from_backend, _)| *from_backend <= written + framing_out);

        similar.any(|(_, to_backend)| to_backend.abs_diff(read) <= framing_in)
            || self.largest_new > 0 && self.largest_new + HEADER_BYTES >= written
    }
}

/// Whether the load balancer has sent data on an outgoing connection, and has received none since.
fn awaits_response(connection: &ConnectionSample) -> bool {
    connection.written > 0
        && (connection.read == 0 || connection.sent_ago < connection.received_ago)
}

/// A busy client may have had several errors since the last sample.
fn has_error_size(start: &ConnectionSample, end: &ConnectionSample) -> bool {
    let requests = end.packets_in.wrapping_sub(start.packets_in).max(1);
    ERROR_BYTES.contains(&(end.written.saturating_sub(start.written) / u64::from(requests)))
}
