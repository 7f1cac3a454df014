//! The progress of a comparison with a peer's files, and of an automatic repair (rule: repair).

use std::sync::Arc;
use std::time::Duration;

use super::Consistency;
use crate::cluster::shared::{Cx, Shared};
use crate::protocol::input::Differences;
use crate::protocol::output::Output;
use crate::protocol::types::{Digest, NodeId, Timestamp};

/// A comparison with a peer's configuration is retried if it has no result after this time.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial and the maximum delay between attempts to fetch the master's configuration. The delay doubles each time.
const REPAIR_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// A comparison with a peer's configuration, which lets messages name the differing entries.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Comparison {
    pub(crate) with: NodeId,
    /// The digests of this node's configuration and of the peer's.
    pub(crate) digests: (Digest, Digest),
    asked_at: Timestamp,
    pub(crate) found: Option<Differences>,
}

/// The state of this node's automatic configuration repair.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Pull {
    /// The node from which the configuration is being copied, and when the copy began.
    running: Option<(NodeId, Timestamp)>,
    /// The last failed attempt to copy the configuration from a peer.
    failed: Option<FailedPull>,
}

/// An attempt to copy a peer's configuration that failed, or after which the configuration still differs.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct FailedPull {
    /// Why the configuration repair failed, in one sentence.
    what: Arc<str>,
    at: Timestamp,
    /// The number of consecutive failed repairs during which `digests` stayed the same.
    times: u32,
    /// The digests of this node's configuration and of the reference configuration when the repair failed.
    digests: (Digest, Digest),
    /// Whether this node's configuration is the result of an automatic copy from a peer.
    applied: bool,
}

impl Consistency {
    pub(crate) fn comparison(&self) -> Option<&Comparison> {
        self.comparison.as_ref()
    }

    /// Stores the result of a comparison, unless the comparison was superseded or cancelled.
    pub(crate) fn record_differences(&mut self, with: NodeId, differences: Differences) {
        if let Some(comparison) = self.comparison.as_mut().filter(|known| known.with == with) {
            comparison.found = Some(differences);
        }
    }

    pub(crate) fn forget_comparison(&mut self) {
        self.comparison = None;
    }

    pub(crate) fn begin_pull(&mut self, from: NodeId, now: Timestamp) {
        self.pull.running = Some((from, now));
    }

    /// When the repair that is in progress began.
    pub(crate) fn pulling_since(&self) -> Option<Timestamp> {
        self.pull.running.map(|(_, since)| since)
    }

    /// Returns the source of the repair that was in progress.
    pub(crate) fn end_pull(&mut self) -> Option<NodeId> {
        self.pull.running.take().map(|(from, _)| from)
    }

    /// Why the last repair failed, in one sentence.
    pub(crate) fn pull_failure(&self) -> Option<&str> {
        self.pull.failed.as_ref().map(|failed| &*failed.what)
    }

    pub(crate) fn forget_failed_pull(&mut self) {
        self.pull.failed = None;
    }
}

impl Shared {
    /// The digests of this node's configuration and of the reference configuration.
    fn repair_digests(&self) -> (Digest, Digest) {
        let reference = self.consistency.reference;
        (self.digest(), reference.map_or(Digest::UNKNOWN, |reference| reference.digest))
    }

    /// Whether this node has the digest that a repair is meant to produce.
    pub(crate) fn is_repaired(&self) -> bool {
        let (own, reference) = self.repair_digests();
        own == reference
    }

    /// Whether this node's configuration results from a repair that should have produced a different one.
    pub(crate) fn has_wrong_repair(&self) -> bool {
        let failed = self.consistency.pull.failed.as_ref();
        failed.is_some_and(|pull| pull.applied && pull.digests.0 == self.digest())
    }

    /// Records a repair that has failed, or that has `applied` files which still differ.
    pub(crate) fn record_failed_pull(&mut self, what: Arc<str>, applied: bool) {
        let digests = self.repair_digests();
        // A failed attempt changes nothing, so wrong files that an earlier repair applied are still in place.
        let applied = applied || self.has_wrong_repair();

        let failed = &mut self.consistency.pull.failed;
        let same = failed.as_ref().filter(|before| before.digests == digests);
        let times = same.map_or(0, |before| before.times).saturating_add(1);
        *failed = Some(FailedPull { what, at: self.now, times, digests, applied });
    }

    /// The earliest time of the next configuration repair. The delay doubles after each failure, as long as neither
    /// this node's configuration nor the reference configuration changes.
    pub(crate) fn pulls_at(&self) -> Timestamp {
        let Some(failed) = &self.consistency.pull.failed else {
            return Timestamp::default();
        };
        let same = failed.digests == self.repair_digests();
        let doubled = REPAIR_BACKOFF.0.saturating_mul(1 << failed.times.saturating_sub(1).min(16));
        failed.at + if same { doubled.min(REPAIR_BACKOFF.1) } else { REPAIR_BACKOFF.0 }
    }
}

impl Cx<'_> {
    /// Requests a comparison with a peer's configuration, unless the last one is still current.
    pub(crate) fn compare(&mut self, with: NodeId) {
        let Some(theirs) = self.shared.digest_of(with) else { return };
        let digests = (self.shared.digest(), theirs);
        let wanted = self.shared.consistency.comparison().is_none_or(|known| {
            let changed = (known.with, known.digests) != (with, digests);
            let asked = self.now.since(known.asked_at);
            // Compare at most once per interval, however fast the files change.
            changed && asked >= self.shared.interval()
                || known.found.is_none() && asked >= COMPARISON_TIMEOUT
        });
        if wanted {
            let comparison = Comparison { with, digests, asked_at: self.now, found: None };
            self.shared.consistency.comparison = Some(comparison);
            self.out.push(Output::Compare { with });
        }
    }
}
