//! JSON encoding of the requests and responses between nodes.
//!
//! Messages carry names instead of IDs, boot IDs as 32 hex digits, and durations as microseconds in fields ending in
//! `_us` (rounded up, so that a nearly expired period never reads as expired). Unknown fields and unknown groups are
//! skipped, so nodes that are one minor version or one rollout apart interoperate. During a membership change, a node
//! that is not listed locally decodes as [`NodeId::UNLISTED`]; a command that names one is an error.

#[cfg(test)]
pub(super) mod arbitrary;
mod assignment;
mod bounds;
mod check_failure;
mod comparison;
#[cfg(test)]
mod compat_tests;
mod consistency;
mod election;
mod facts;
#[cfg(test)]
mod fuzz;
mod handshakes;
mod heartbeat;
mod heartbeat_answer;
mod loan;
mod operator;
mod query;
mod site;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub(super) use election::{decode_vote_answers, decode_votes, is_batch, join};
pub(super) use heartbeat::is_outdated;
pub(super) use query::{Chunk, Page};
pub use query::{MAX_CHUNK_BYTES, PeerQuery, QueryRefusal};
use serde::{Deserialize, Serialize};
use vipward_core::{
    Answer, BootId, Cause, Digest, DigestError, GroupId, NameRank, NodeId, Priority, PriorityError,
    Request, Standing,
};
use vipward_sys::terminal::escape_within;

/// Why a message could not be decoded or encoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    /// The body is not valid JSON of the type that the request path requires.
    #[error("invalid body for this path: {0}")]
    Json(#[from] serde_json::Error),
    /// The named node is not in the local membership.
    #[error("no node is named {0:?} here; the node lists differ")]
    UnknownNode(String),
    /// The message requires a group that is not configured on this node.
    #[error("no group is named {0:?} here; the group lists differ")]
    UnknownGroup(String),
    /// A value that only a later version supports, such as a new kind of failover drill or host health metric.
    #[error("{0:?} is not supported by this version")]
    Unknown(String),
    /// A local node or group ID has no name in the settings.
    #[error("node or group {0} is not in the settings")]
    UnknownId(u8),
    /// A priority outside 1 to 254.
    #[error(transparent)]
    Priority(#[from] PriorityError),
    /// A digest is not `sha256:` followed by 64 hex digits.
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// A boot ID is not 32 hex digits.
    #[error("a boot ID must be 32 hex digits, not {0:?}")]
    Boot(String),
    /// The sender has a member's name but different link addresses, as happens when a machine is replaced.
    #[error("the node of that name listens at {at}; the node lists differ")]
    DuplicateNode {
        /// The link addresses that the sender reported.
        at: String,
    },
    /// A value exceeds anything that a configuration or election can produce.
    #[error(
        "the {what} {value} is out of range: the peer's state is corrupt, or an unauthorized sender has the cluster \
         key"
    )]
    OutOfRange {
        /// The kind of value, such as "term".
        what: &'static str,
        /// The value, formatted for the error message.
        value: String,
    },
    /// A chunk's content is not valid base64.
    #[error("the content is not valid base64")]
    Content,
}

/// The kind of a request to a peer's election state machine, which determines the HTTP path.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RequestKind {
    /// `POST /v1/heartbeat`.
    Heartbeat,
    /// `POST /v1/vote`.
    Vote,
    /// `POST /v1/resign`.
    Resign,
    /// `POST /v1/operator`.
    Operator,
}

impl RequestKind {
    /// All request kinds.
    const ALL: [Self; 4] = [Self::Heartbeat, Self::Vote, Self::Resign, Self::Operator];

    /// The HTTP path for requests of this kind.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Heartbeat => "/v1/heartbeat",
            Self::Vote => "/v1/vote",
            Self::Resign => "/v1/resign",
            Self::Operator => "/v1/operator",
        }
    }

    /// The kind of request that goes to `path`.
    pub(super) fn of_path(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.path() == path)
    }

    /// The kind of `request`.
    pub(super) fn of(request: &Request) -> Self {
        match request {
            Request::Heartbeat(_) => Self::Heartbeat,
            Request::Vote(_) => Self::Vote,
            Request::Withdrawal(_) => Self::Resign,
            Request::Operator(_) => Self::Operator,
        }
    }
}

/// The names of nodes and groups, by id.
#[derive(Debug)]
pub(super) struct Names {
    /// Node names, indexed by [`NodeId`].
    pub(super) nodes: Vec<String>,
    /// Each node's configured link addresses, separated by commas; `None` for a removed node.
    pub(super) addresses: Vec<Option<String>>,
    /// This node's ID.
    pub(super) me: NodeId,
    /// Group names, indexed by [`GroupId`].
    pub(super) groups: Vec<String>,
}

impl Names {
    /// The name of node `id`, or a placeholder for [`NodeId::UNLISTED`].
    pub(super) fn node(&self, id: NodeId) -> Result<String, WireError> {
        self.node_name(id).map(str::to_owned)
    }

    fn node_name(&self, id: NodeId) -> Result<&str, WireError> {
        if id == NodeId::UNLISTED {
            return Ok(UNLISTED_NAME);
        }
        self.nodes.get(id.index()).map(String::as_str).ok_or(WireError::UnknownId(id.0))
    }

    /// Looks up a current cluster member by name.
    pub(super) fn node_id(&self, name: &str) -> Result<NodeId, WireError> {
        let mut nodes = (0..=u8::MAX).map(NodeId).zip(self.nodes.iter().zip(&self.addresses));
        let found = nodes.find(|(_, (known, at))| *known == name && at.is_some());
        found.map(|(id, _)| id).ok_or_else(|| WireError::UnknownNode(name.to_owned()))
    }

    /// Looks up a current or removed member by name. Returns [`NodeId::UNLISTED`] for any other name.
    fn node_id_or_unlisted(&self, name: &str) -> NodeId {
        let removed = || position(&self.nodes, name).map_or(NodeId::UNLISTED, NodeId);
        self.node_id(name).unwrap_or_else(|_| removed())
    }

    /// The position of `name` among the sorted node names. [`Self::name_of_rank`] is the inverse.
    fn name_rank(&self, name: &str) -> NameRank {
        NameRank::of(name, self.nodes.iter().map(String::as_str))
    }

    fn name_of_rank(&self, rank: NameRank) -> Result<String, WireError> {
        let found = self.nodes.iter().find(|name| self.name_rank(name) == rank);
        found.cloned().ok_or(WireError::UnknownId(rank.0))
    }

    /// This node's link addresses, as sent in its requests. They distinguish a machine from a replacement that has the
    /// same name.
    fn own_addresses(&self) -> Option<String> {
        self.addresses.get(self.me.index()).cloned().flatten()
    }

    /// Returns the link addresses that a sender reported, if they differ from those configured for `node`.
    fn mismatched_addresses<'a>(&self, node: NodeId, claimed: Option<&'a str>) -> Option<&'a str> {
        let known = self.addresses.get(node.index()).and_then(Option::as_deref);
        claimed.filter(|claimed| known != Some(*claimed))
    }

    fn group(&self, id: GroupId) -> Result<String, WireError> {
        self.group_name(id).map(str::to_owned)
    }

    fn group_name(&self, id: GroupId) -> Result<&str, WireError> {
        self.groups.get(id.index()).map(String::as_str).ok_or(WireError::UnknownId(id.0))
    }

    fn group_id(&self, name: &str) -> Result<GroupId, WireError> {
        position(&self.groups, name)
            .map(GroupId)
            .ok_or_else(|| WireError::UnknownGroup(name.to_owned()))
    }

    fn knows_group(&self, name: &str) -> bool {
        self.groups.iter().any(|group| group == name)
    }
}

/// The name written for a node that is not a cluster member.
const UNLISTED_NAME: &str = "?";

/// A request body that can include its sender's link addresses.
trait FromPeer {
    /// The sender's link addresses, according to its own configuration.
    fn sender_addresses(&self) -> Option<&str>;
}

fn position(names: &[String], name: &str) -> Option<u8> {
    names.iter().position(|known| known == name).and_then(|index| u8::try_from(index).ok())
}

/// Initial size of a heartbeat's buffer, enough for a few groups.
const HEARTBEAT_BUFFER_CAPACITY: usize = 1024;

/// Serialises a frequent message into a preallocated buffer.
fn to_vec_preallocated(body: &impl Serialize) -> Result<Vec<u8>, serde_json::Error> {
    let mut written = Vec::with_capacity(HEARTBEAT_BUFFER_CAPACITY);
    serde_json::to_writer(&mut written, body)?;
    Ok(written)
}

/// Encodes the body of a request.
pub(super) fn encode_request(request: &Request, names: &Names) -> Result<Vec<u8>, WireError> {
    Ok(match request {
        Request::Heartbeat(beat) => {
            to_vec_preallocated(&heartbeat::WireHeartbeat::encode(beat, names)?)
        }
        Request::Vote(vote) => serde_json::to_vec(&election::WireVoteRequest::encode(vote, names)?),
        Request::Withdrawal(list) => {
            serde_json::to_vec(&election::WireWithdrawals::encode(list, names)?)
        }
        Request::Operator(command) => {
            serde_json::to_vec(&operator::WireOperatorRequest::encode(command, names)?)
        }
    }?)
}

/// Decodes the body of a request sent by `from`.
pub(super) fn decode_request(
    kind: RequestKind,
    from: NodeId,
    body: &[u8],
    names: &Names,
) -> Result<Request, WireError> {
    Ok(match kind {
        RequestKind::Heartbeat => Request::Heartbeat(Arc::new(
            read::<heartbeat::WireHeartbeat<'_>>(from, body, names)?.decode(names)?,
        )),
        RequestKind::Vote => {
            Request::Vote(read::<election::WireVoteRequest>(from, body, names)?.decode(names)?)
        }
        RequestKind::Resign => Request::Withdrawal(
            read::<election::WireWithdrawals>(from, body, names)?.decode(names)?,
        ),
        RequestKind::Operator => Request::Operator(
            read::<operator::WireOperatorRequest>(from, body, names)?.decode(names)?,
        ),
    })
}

/// Parses JSON after validating the whole body as UTF-8, which is faster than validating each string.
fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, serde_json::Error> {
    serde_json::from_str(str::from_utf8(body).map_err(serde::de::Error::custom)?)
}

fn read<'a, T: FromPeer + Deserialize<'a>>(
    from: NodeId,
    body: &'a [u8],
    names: &Names,
) -> Result<T, WireError> {
    let request: T = parse(body)?;
    match names.mismatched_addresses(from, request.sender_addresses()) {
        Some(at) => Err(WireError::DuplicateNode { at: sanitize_name(at) }),
        None => Ok(request),
    }
}

/// Length limit of a displayed peer name or address list. Large enough for the addresses and ports of eight links.
const MAX_NAME_CHARS: usize = 400;

/// Makes a peer's name or listen addresses safe to display. Valid ones contain only printable ASCII.
pub(super) fn sanitize_name(at: &str) -> String {
    at.chars().filter(char::is_ascii_graphic).take(MAX_NAME_CHARS).collect()
}

/// Length limit of free text accepted from a peer.
const MAX_TEXT_CHARS: usize = 300;

/// Makes a peer's free text safe to display: escapes and truncates it.
fn sanitize_text(text: &str) -> Arc<str> {
    escape_within(text, MAX_TEXT_CHARS).into()
}

/// Encodes the body of a response.
pub(super) fn encode_answer(answer: &Answer, names: &Names) -> Result<Vec<u8>, WireError> {
    Ok(match answer {
        Answer::Heartbeat(answer) => {
            to_vec_preallocated(&heartbeat_answer::WireHeartbeatAnswer::encode(answer, names)?)
        }
        Answer::Vote(answer) => {
            serde_json::to_vec(&election::WireVoteAnswer::encode(answer, names)?)
        }
        Answer::WithdrawalAck { send } => {
            serde_json::to_vec(&election::WireWithdrawalAck { send: send.0 })
        }
        Answer::Operator(answer) => {
            serde_json::to_vec(&operator::WireOperatorAnswer::encode(answer, names)?)
        }
    }?)
}

/// Decodes the response to a request of the given kind. Also returns the responder's wall-clock time, if included.
pub(super) fn decode_answer(
    kind: RequestKind,
    body: &[u8],
    names: &Names,
) -> Result<(Answer, Option<SystemTime>), WireError> {
    let answer = match kind {
        RequestKind::Heartbeat => {
            let answer: heartbeat_answer::WireHeartbeatAnswer<'_> = parse(body)?;
            let clock = answer.clock();
            return Ok((Answer::Heartbeat(answer.decode(names)?), clock));
        }
        RequestKind::Vote => {
            Answer::Vote(serde_json::from_slice::<election::WireVoteAnswer>(body)?.decode(names)?)
        }
        RequestKind::Resign => {
            let ack: election::WireWithdrawalAck = serde_json::from_slice(body)?;
            Answer::WithdrawalAck { send: vipward_core::SendNumber(ack.send) }
        }
        RequestKind::Operator => Answer::Operator(
            serde_json::from_slice::<operator::WireOperatorAnswer>(body)?.decode(names)?,
        ),
    };
    Ok((answer, None))
}

/// The body of a response that reports the responder's boot ID: status 409, or 200 for a link check.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct BootResponse {
    boot: String,
}

impl BootResponse {
    /// Encodes a response body that reports `boot`.
    pub(super) fn encode(boot: BootId) -> Vec<u8> {
        format!("{{\"boot\":\"{boot}\"}}").into_bytes()
    }

    /// Decodes the boot ID from a response body.
    pub(super) fn decode(body: &[u8]) -> Result<BootId, WireError> {
        boot(&serde_json::from_slice::<Self>(body)?.boot)
    }
}

/// Parses a boot ID from 32 hex digits.
pub(super) fn boot(text: &str) -> Result<BootId, WireError> {
    let wrong = || WireError::Boot(text.to_owned());
    if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(wrong());
    }
    u128::from_str_radix(text, 16).map(BootId).map_err(|_| wrong())
}

fn digest(text: &str) -> Result<Digest, WireError> {
    Ok(text.parse()?)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX)
}

fn priority(value: u8) -> Result<Priority, WireError> {
    Ok(Priority::try_from(value)?)
}

/// Defines the wire counterpart of a fieldless core enum, so that a new core variant causes a compile error instead of
/// silently changing the wire format.
macro_rules! mirror {
    ($(#[$doc:meta])* $wire:ident = $core:ident { $($variant:ident),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Deserialize, Serialize)]
        #[serde(rename_all = "kebab-case")]
        enum $wire { $($variant),* }
        impl From<$core> for $wire {
            fn from(core: $core) -> Self {
                match core { $($core::$variant => Self::$variant),* }
            }
        }
        impl From<$wire> for $core {
            fn from(wire: $wire) -> Self {
                match wire { $($wire::$variant => Self::$variant),* }
            }
        }
    };
}

mirror!(
    /// The state that determines whether a node is eligible to become master.
    WireStanding = Standing { Joining, Quarantined, Maintenance, Probation, Ready }
);
mirror!(
    /// The cause of an election.
    WireCause = Cause {
        MasterSilent,
        MasterCrashed,
        Resigned,
        CheckFailed,
        Switchover,
        Preempt,
        Preventive,
        Startup,
        MajorityRegained,
    }
);
