//! The storage arbiter: the third vote of two balancers without a third machine.
//!
//! rule: third vote
//!
//! It is a record in S3 or `DynamoDB`, one for each group, changed by conditional writes only. It
//! counts for nobody, and is not touched, while the balancers hear each other.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::reference::Reference;
use crate::protocol::types::{BootId, CallId, GroupId, Term, Timestamp};
use crate::protocol::voters::Voters;

/// What the core knows of `[arbiter]`; where the record lies is the edge's business.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterConfig {
    /// For how long a record that names a holder keeps everybody else out.
    pub lease: Duration,
}

/// What the record of a group says. Names travel, ids never do: it may name a node that is not in
/// the configuration any more.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterRecord {
    /// Whose vote it is.
    pub vote: ArbiterVote,
    /// The highest term that its writer had seen: its own, if it holds the record.
    pub term: Term,
    /// For how long the vote keeps everybody else out, counted from the write.
    pub lease: Duration,
    /// The highest reference that its writer knew.
    pub reference: Option<Reference>,
    /// The list of voters that it was told: it votes for nobody else. `None`: for whoever asks, as it
    /// was written before lists were told.
    pub voters: Option<Voters>,
    /// Fresh in each write: the `ETag` of S3 is a hash of the content, so that equal records would
    /// have equal versions.
    pub nonce: u64,
}

/// Whose vote a record is.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ArbiterVote {
    /// Nobody's: whoever needs it may take it.
    Free,
    /// A balancer's.
    Held {
        /// Its name.
        node: Arc<str>,
        /// The life of its process that took it.
        boot: BootId,
    },
}

/// What names one state of a record to a conditional write: the `ETag`, or the version attribute
/// in `DynamoDB`. Opaque to the core.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct RecordVersion(pub Arc<str>);

/// A request to the storage. Its end comes back as `Input::ArbiterFinished`, always. At most one
/// is under way for each group.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ArbiterCall {
    /// Its id; shared with the cloud calls.
    pub id: CallId,
    /// Whose record.
    pub group: GroupId,
    /// What it does.
    pub operation: ArbiterOperation,
    /// It must not be sent after this point on this node's clock; a read has no such point.
    pub not_after: Option<Timestamp>,
    /// How long to wait for its answer.
    pub timeout: Duration,
}

/// What a request to the storage does. One attempt each: the core tries again itself.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ArbiterOperation {
    /// Read the record, strongly consistent.
    Read,
    /// Write it, if nobody changed it meanwhile.
    Put {
        /// What it is to say.
        record: ArbiterRecord,
        /// The state that it replaces; `None`: only if there is no record yet.
        over: Option<RecordVersion>,
    },
}

/// How a request to the storage ended. Sorted by what is known afterwards.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum ArbiterOutcome {
    /// The record; `None`: there is none yet.
    Read(Option<(ArbiterRecord, RecordVersion)>),
    /// It was written, and has this version now.
    Written(RecordVersion),
    /// Somebody changed it meanwhile (412, `ConditionalCheckFailedException`): nothing was written.
    Changed,
    /// Not sent: its `not_after` had passed, or too many wait. Known to have no effect.
    NotStarted,
    /// The storage refused it: no permission, no such bucket, throttled, a record that cannot be
    /// understood. Known to have no effect.
    Refused {
        /// Why, in one line with the remedy.
        what: Arc<str>,
    },
    /// No answer in time, a broken connection, a server error: a write may have taken effect, or
    /// may yet.
    Unknown {
        /// What the client saw, in one line.
        what: Arc<str>,
    },
}

/// The arbiter's part in a group, as a node knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ArbiterStatus {
    /// Whose vote it is, as far as known: the record is not read while the balancers hear each
    /// other.
    pub vote: Option<ArbiterVote>,
    /// For how long this node's own lease may still count on it; zero while it does not.
    pub counts: Duration,
    /// Why it cannot be asked, if so: one sentence.
    pub problem: Option<Arc<str>>,
    /// Whose vote it is and what follows from that, in one sentence.
    pub reason: Arc<str>,
}

impl ArbiterVote {
    /// The name of the node whose vote it is.
    #[must_use]
    pub fn holder(&self) -> Option<&str> {
        match self {
            Self::Free => None,
            Self::Held { node, .. } => Some(node),
        }
    }
}
