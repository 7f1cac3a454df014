//! The storage arbiter: a tiebreaker for two load balancers without a third machine.
//!
//! rule: tiebreaker
//!
//! The arbiter is one record per group in S3 or `DynamoDB`, changed only by conditional writes. While the load
//! balancers can reach each other, the arbiter votes for neither and is not accessed.
//!
//! The record does not store the result of `vipward admit`. If that command runs while the peer is unreachable, only
//! the local node stores the admission.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::config::{Config, OnIsolation};
use crate::protocol::reference::Reference;
use crate::protocol::timing::own_lease;
use crate::protocol::types::{BootId, CallId, Digest, GroupId, Term, Timestamp};
use crate::protocol::voters::Voters;

/// The part of `[arbiter]` that the core needs.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterConfig {
    /// The longest time for which a write to the arbiter's record keeps all other nodes from acquiring it.
    pub lease: Duration,
    /// The digest of the settings that determine where the records are stored.
    pub location: Digest,
}

/// The arbiter that a node may use without asking its peer (rule: same arbiter).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum ArbiterBinding {
    /// The node knows of no earlier arbiter, and uses the configured one.
    #[default]
    Unknown,
    /// The node may use only the arbiter at this location.
    Bound(Digest),
    /// The node has given up its arbiter, and uses none until its peer confirms one.
    Released,
}

/// What a node reports to its peer about its arbiter (rule: same arbiter).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterReport {
    /// The location in the node's configuration.
    pub configured: Digest,
    /// The location to which the node's stored state binds it, if any.
    pub bound: Option<Digest>,
}

/// The time that a master has to acquire the arbiter's record after its standby has stopped responding
/// (rule: idle arbiter).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WriteBudget(Duration);

impl WriteBudget {
    /// The time that `config` leaves for a write to the arbiter; `None` if there is no arbiter, or if every group keeps
    /// its VIPs when the lease ends.
    #[must_use]
    pub fn of(config: &Config) -> Option<Self> {
        let releases =
            config.groups.iter().any(|it| !it.gone && it.on_isolation == OnIsolation::Release);
        let budget = own_lease(config.timing.lease()).saturating_sub(arbiter_delay(config));
        (config.arbiter.is_some() && releases).then_some(Self(budget))
    }

    /// The warning about a store whose writes take `write_time`; `None` if it is fast enough.
    #[must_use]
    pub fn warning(self, write_time: Duration) -> Option<String> {
        (write_time >= self.0).then(|| {
            format!(
                "a write to the arbiter's storage takes {} ms, but the lease leaves only {} ms for it, so losing the \
                 standby would interrupt the VIPs: raise `timing.misses`, or use a faster store",
                write_time.as_millis(),
                self.0.as_millis()
            )
        })
    }
}

/// How long a voter may be unresponsive before a node uses the arbiter instead.
pub(crate) fn arbiter_delay(config: &Config) -> Duration {
    config.timing.heartbeat_interval() * 3 / 2
}

/// A group's arbiter record. It contains node names, never IDs, and may name a node that is no longer configured.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterRecord {
    /// The node that holds the arbiter's vote, if any.
    pub vote: ArbiterVote,
    /// The highest term that the writer had seen; the writer's own term if it holds the record.
    pub term: Term,
    /// How long after this record was written no other node may take the arbiter's vote.
    pub lease: Duration,
    /// The newest reference configuration known to the node that wrote the record.
    pub reference: Option<Reference>,
    /// The nodes for which the arbiter may vote. `None` in a record from a release that did not store this list: the
    /// arbiter then votes for any node.
    pub voters: Option<Voters>,
    /// Whether the holder is unhealthy, and resigns if a standby asks. The standby asks by clearing this flag and raising
    /// `term` (rule: failed resignation).
    pub yields: bool,
    /// Unique to each write. The `ETag` of S3 is a hash of the content, so equal records would otherwise have equal
    /// versions.
    pub nonce: u64,
}

/// The holder of the arbiter's vote.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ArbiterVote {
    /// No node holds the arbiter's vote, so any node that needs it may take it.
    Free,
    /// A load balancer holds the vote.
    Held {
        /// The holder's name.
        node: Arc<str>,
        /// The boot ID of the process that took the vote.
        boot: BootId,
    },
}

/// The version of a record, for conditional writes: the `ETag` in S3, or the version attribute in `DynamoDB`.
/// Opaque to the core.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct RecordVersion(pub Arc<str>);

/// A request to the arbiter's storage. It always results in `Input::ArbiterFinished`. At most one is in flight per
/// group.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterCall {
    /// The request's ID, from the same sequence as those of cloud calls.
    pub id: CallId,
    /// The group whose record is accessed.
    pub group: GroupId,
    /// The operation to perform.
    pub operation: ArbiterOperation,
    /// The latest time at which the request may be sent, on this node's clock; `None` for a read.
    pub not_after: Option<Timestamp>,
    /// How long to wait for the response.
    pub timeout: Duration,
}

/// An operation on the arbiter's storage. It is attempted once; the core handles retries.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ArbiterOperation {
    /// Read the record with strong consistency.
    Read,
    /// Write the record, unless it has changed in the meantime.
    Put {
        /// The new content.
        record: ArbiterRecord,
        /// The version to replace; `None` to write only if no record exists.
        over: Option<RecordVersion>,
    },
}

/// The result of a storage request, classified by what is known about its effect.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ArbiterOutcome {
    /// The record and its version; `None` if no record exists yet.
    Read(Option<(ArbiterRecord, RecordVersion)>),
    /// The record was written, and now has this version.
    Written(RecordVersion),
    /// The record had changed (412, `ConditionalCheckFailedException`), so nothing was written.
    Changed,
    /// The request was not sent, because its `not_after` had passed or too many were queued. It had no effect.
    NotStarted,
    /// The request was rejected: missing permission, missing bucket, throttling or an unparsable record. It had no
    /// effect.
    Refused {
        /// The reason, in one line with the remedy.
        what: Arc<str>,
    },
    /// A timeout, a broken connection or a server error. A write may have taken effect, or may still do so.
    Unknown {
        /// The client's error, in one line.
        what: Arc<str>,
    },
}

/// A node's view of the arbiter for one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ArbiterStatus {
    /// The holder of the vote, if known. The record is not read while the load balancers can reach each other.
    pub vote: Option<ArbiterVote>,
    /// How much longer this node's lease may rely on the arbiter's vote; zero if it does not.
    pub counts: Duration,
    /// Why the arbiter is unavailable, in one sentence; `None` if there is no problem.
    pub problem: Option<Arc<str>>,
    /// One sentence for the status output: which node holds the arbiter's vote, or why the arbiter cannot be used.
    pub reason: Arc<str>,
}

impl ArbiterVote {
    /// The name of the node that holds the vote.
    #[must_use]
    pub fn holder(&self) -> Option<&str> {
        match self {
            Self::Free => None,
            Self::Held { node, .. } => Some(node),
        }
    }
}
