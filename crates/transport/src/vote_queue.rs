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
    /// A group's next candidacy takes the place of the one before, which is over. Whether it is
    /// the only one that waits.
    pub(super) fn add(&mut self, group: GroupId, now: Instant, ballot: Bytes) -> bool {
        self.0.insert(group, (now, ballot));
        self.0.len() == 1
    }

    /// Forgets those that were added before `since`: nobody counts the answers any more.
    pub(super) fn forget(&mut self, since: Instant) {
        self.0.retain(|_, (added, _)| *added >= since);
    }

    /// Whether none waits.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The body of the next request: a list of all that fit into one, or a single one for a peer
    /// that does not know lists.
    pub(super) fn take(&mut self, lists: bool) -> Bytes {
        let mut taken = Vec::new();
        let mut room = MAX_BODY_BYTES - 2; // The list's brackets.
        while let Some(first) = self.0.first_entry() {
            let length = first.get().1.len() + 1; // And a comma.
            if !taken.is_empty() && (!lists || length > room) {
                break;
            }
            room = room.saturating_sub(length);
            taken.push(first.remove().1);
        }
        match taken.first() {
            Some(only) if !lists => only.clone(),
            Some(_) | None => Bytes::from(wire::join(&taken)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn all_groups_go_out_together_and_one_by_one_to_an_older_peer() {
        let now = Instant::now();
        let mut ballots = VoteQueue::default();
        let fill = |ballots: &mut VoteQueue| {
            for group in 0..3 {
                let only = ballots.add(GroupId(group), now, Bytes::from(group.to_string()));
                assert_eq!(only, group == 0);
            }
        };
        fill(&mut ballots);
        assert_eq!(ballots.take(true), "[0,1,2]");
        assert!(ballots.is_empty());
        fill(&mut ballots);
        for expected in ["0", "1", "2"] {
            assert!(!ballots.is_empty());
            assert_eq!(ballots.take(false), expected);
        }
        assert!(ballots.is_empty());
    }

    #[tokio::test]
    async fn only_a_groups_last_candidacy_waits_and_not_for_ever() {
        let now = Instant::now();
        let mut ballots = VoteQueue::default();
        ballots.add(GroupId(1), now, "1".into());
        let later = now + Duration::from_secs(1);
        ballots.add(GroupId(2), later, "2".into());
        ballots.add(GroupId(2), later, "3".into());
        ballots.forget(later);
        assert_eq!(ballots.take(true), "[3]");
    }

    #[tokio::test]
    async fn what_does_not_fit_into_one_request_goes_out_in_the_next() {
        let now = Instant::now();
        let mut ballots = VoteQueue::default();
        for group in 0..64 {
            ballots.add(GroupId(group), now, "x".repeat(2_000).into());
        }
        let mut sent = 0;
        while !ballots.is_empty() {
            let body = ballots.take(true);
            assert!(body.len() <= MAX_BODY_BYTES);
            sent += body.iter().filter(|byte| **byte == b',').count() + 1;
        }
        assert_eq!(sent, 64);
    }
}
