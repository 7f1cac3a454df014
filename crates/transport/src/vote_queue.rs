//! Queue of outgoing vote requests to one peer, which batches the requests of all groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::Instant;
use vipward_core::GroupId;

use super::exchange::MAX_BODY_BYTES;
use super::wire;

/// Vote requests waiting for a connection. Holds at most one per group, so it never overflows.
#[derive(Debug, Default)]
pub(super) struct VoteQueue(BTreeMap<GroupId, (Instant, Bytes)>);

impl VoteQueue {
    /// Queues an encoded vote request, replacing any earlier request for the same group. Returns whether the queue now
    /// holds exactly one request.
    pub(super) fn add(&mut self, group: GroupId, now: Instant, request: Bytes) -> bool {
        self.0.insert(group, (now, request));
        self.0.len() == 1
    }

    /// Drops the requests queued before `since`, whose votes would no longer be counted.
    pub(super) fn expire(&mut self, since: Instant) {
        self.0.retain(|_, (added, _)| *added >= since);
    }

    /// Whether no request is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Dequeues the next request body: a JSON array of as many requests as fit.
    pub(super) fn take(&mut self) -> Bytes {
        let mut taken = Vec::new();
        let mut remaining = MAX_BODY_BYTES - 2; // Reserve space for the array's brackets.
        while let Some(first) = self.0.first_entry() {
            let length = first.get().1.len() + 1; // Include the separating comma.
            if !taken.is_empty() && length > remaining {
                break;
            }
            remaining = remaining.saturating_sub(length);
            taken.push(first.remove().1);
        }
        Bytes::from(wire::join(&taken))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn requests_are_batched() {
        let now = Instant::now();
        let mut queue = VoteQueue::default();
        for group in 0..3 {
            let only = queue.add(GroupId(group), now, Bytes::from(group.to_string()));
            assert_eq!(only, group == 0);
        }

        assert_eq!(queue.take(), "[0,1,2]");
        assert!(queue.is_empty());
    }

    #[tokio::test]
    async fn queued_vote_request_is_dropped_if_it_expires_or_a_newer_one_replaces_it() {
        let now = Instant::now();
        let mut queue = VoteQueue::default();
        queue.add(GroupId(1), now, "1".into());
        let later = now + Duration::from_secs(1);
        queue.add(GroupId(2), later, "2".into());
        queue.add(GroupId(2), later, "3".into());
        queue.expire(later);
        assert_eq!(queue.take(), "[3]");
    }

    #[tokio::test]
    async fn oversized_batch_is_split() {
        let now = Instant::now();
        let mut queue = VoteQueue::default();
        for group in 0..64 {
            queue.add(GroupId(group), now, "x".repeat(2_000).into());
        }
        let mut sent = 0;
        while !queue.is_empty() {
            let body = queue.take();
            assert!(body.len() <= MAX_BODY_BYTES);
            sent += body.iter().filter(|byte| **byte == b',').count() + 1;
        }
        assert_eq!(sent, 64);
    }
}
