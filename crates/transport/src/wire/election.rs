//! Wire format of vote requests, votes, withdrawals of a candidacy, and resignations from the master role.

use std::cmp::Reverse;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{
    CrashEvidence, Denial, DenialReason, NodeId, Rank, SendNumber, Vote, VoteAnswer, VoteRequest,
    Withdrawal, WithdrawalKind, Withdrawals,
};

use super::consistency::{WireException, WireReference};
use super::{
    FromPeer, Names, WireCause, WireError, WireStanding, boot, bounds, digest, micros, priority,
    read,
};

/// A vote request. A body may contain a list of them.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireVoteRequest {
    /// The sender's link addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    send: u64,
    group: String,
    term: u64,
    lease_us: u64,
    rank: WireRank,
    digest: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reference: Option<WireReference>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exception: Option<WireException>,
    cause: WireCause,
    evidence: Option<WireEvidence>,
}

#[derive(Debug, Deserialize, Serialize)]
struct WireRank {
    /// Whether the candidate's configuration matches the reference configuration.
    reference: bool,
    standing: WireStanding,
    preflight_ok: bool,
    holds: bool,
    priority: u8,
    name: String,
}

#[derive(Debug, Deserialize, Serialize)]
struct WireEvidence {
    node: String,
    boot: String,
}

impl FromPeer for WireVoteRequest {
    fn sender_addresses(&self) -> Option<&str> {
        self.at.as_deref()
    }
}

impl WireVoteRequest {
    pub(super) fn encode(vote: &VoteRequest, names: &Names) -> Result<Self, WireError> {
        Ok(Self {
            at: names.own_addresses(),
            send: vote.send.0,
            group: names.group(vote.group)?,
            term: vote.term.0,
            lease_us: micros(vote.lease),
            rank: WireRank {
                reference: vote.rank.reference,
                standing: vote.rank.standing.into(),
                preflight_ok: vote.rank.preflight_ok,
                holds: vote.rank.holds,
                priority: vote.rank.priority.into(),
                name: names.name_of_rank(vote.rank.name.0)?,
            },
            digest: vote.digest.to_string(),
            reference: vote.reference.map(WireReference::encode),
            exception: vote.exception.map(Into::into),
            cause: vote.cause.into(),
            evidence: vote
                .evidence
                .map(|evidence| {
                    Ok::<_, WireError>(WireEvidence {
                        node: names.node(evidence.node)?,
                        boot: evidence.boot.to_string(),
                    })
                })
                .transpose()?,
        })
    }

    pub(super) fn decode(self, names: &Names) -> Result<VoteRequest, WireError> {
        Ok(VoteRequest {
            send: SendNumber(self.send),
            group: names.group_id(&self.group)?,
            term: bounds::term(self.term)?,
            lease: bounds::lease(self.lease_us)?,
            rank: Rank {
                reference: self.rank.reference,
                standing: self.rank.standing.into(),
                preflight_ok: self.rank.preflight_ok,
                holds: self.rank.holds,
                priority: priority(self.rank.priority)?,
                name: Reverse(names.name_rank(&self.rank.name)),
            },
            digest: digest(&self.digest)?,
            reference: self.reference.map(WireReference::decode).transpose()?,
            exception: self.exception.map(Into::into),
            cause: self.cause.into(),
            evidence: self
                .evidence
                .map(|evidence| {
                    Ok::<_, WireError>(CrashEvidence {
                        node: names.node_id_or_unlisted(&evidence.node),
                        boot: boot(&evidence.boot)?,
                    })
                })
                .transpose()?,
        })
    }
}

/// The response to a vote request.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireVoteAnswer {
    send: u64,
    group: String,
    term: u64,
    vote: WireVote,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireVote {
    Granted,
    Denied { reason: WireDenialReason, seen: u64, left_us: u64 },
}

/// Why a vote was denied, using the event log's names.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireDenialReason {
    Muted,
    PromisedToMaster(String),
    PromisedToCandidate(String),
    ReservedForSuccessor(String),
    TermTooLow,
    BetterCandidate,
    Standing(WireStanding),
    Digest,
    ReferenceHeard(String),
    NotAMember,
    LeaseNotDurable,
    Withdrawn,
}

impl WireDenialReason {
    fn encode(reason: DenialReason, names: &Names) -> Result<Self, WireError> {
        Ok(match reason {
            DenialReason::Muted => Self::Muted,
            DenialReason::PromisedToMaster(node) => Self::PromisedToMaster(names.node(node)?),
            DenialReason::PromisedToCandidate(node) => Self::PromisedToCandidate(names.node(node)?),
            DenialReason::Reserved(node) => Self::ReservedForSuccessor(names.node(node)?),
            DenialReason::TermTooLow => Self::TermTooLow,
            DenialReason::BetterCandidate => Self::BetterCandidate,
            DenialReason::Standing(standing) => Self::Standing(standing.into()),
            DenialReason::Digest => Self::Digest,
            DenialReason::ReferenceHeard(node) => Self::ReferenceHeard(names.node(node)?),
            DenialReason::NotAMember => Self::NotAMember,
            DenialReason::LeaseNotDurable => Self::LeaseNotDurable,
            DenialReason::Withdrawn => Self::Withdrawn,
        })
    }

    fn decode(self, names: &Names) -> DenialReason {
        match self {
            Self::Muted => DenialReason::Muted,
            Self::PromisedToMaster(node) => {
                DenialReason::PromisedToMaster(names.node_id_or_unlisted(&node))
            }
            Self::PromisedToCandidate(node) => {
                DenialReason::PromisedToCandidate(names.node_id_or_unlisted(&node))
            }
            Self::ReservedForSuccessor(node) => {
                DenialReason::Reserved(names.node_id_or_unlisted(&node))
            }
            Self::TermTooLow => DenialReason::TermTooLow,
            Self::BetterCandidate => DenialReason::BetterCandidate,
            Self::Standing(standing) => DenialReason::Standing(standing.into()),
            Self::Digest => DenialReason::Digest,
            Self::ReferenceHeard(node) => {
                DenialReason::ReferenceHeard(names.node_id_or_unlisted(&node))
            }
            Self::NotAMember => DenialReason::NotAMember,
            Self::LeaseNotDurable => DenialReason::LeaseNotDurable,
            Self::Withdrawn => DenialReason::Withdrawn,
        }
    }
}

impl WireVoteAnswer {
    pub(super) fn encode(answer: &VoteAnswer, names: &Names) -> Result<Self, WireError> {
        Ok(Self {
            send: answer.send.0,
            group: names.group(answer.group)?,
            term: answer.term.0,
            vote: match answer.vote {
                Vote::Granted => WireVote::Granted,
                Vote::Denied(denial) => WireVote::Denied {
                    reason: WireDenialReason::encode(denial.reason, names)?,
                    seen: denial.seen.0,
                    left_us: micros(denial.left),
                },
            },
        })
    }

    pub(super) fn decode(self, names: &Names) -> Result<VoteAnswer, WireError> {
        Ok(VoteAnswer {
            send: SendNumber(self.send),
            group: names.group_id(&self.group)?,
            term: bounds::term(self.term)?,
            vote: match self.vote {
                WireVote::Granted => Vote::Granted,
                WireVote::Denied { reason, seen, left_us } => Vote::Denied(Denial {
                    reason: reason.decode(names),
                    seen: bounds::term(seen)?,
                    left: Duration::from_micros(left_us),
                }),
            },
        })
    }
}

/// A batch of vote requests from one sender.
#[derive(Debug, Deserialize)]
struct WireVoteBatch(Vec<WireVoteRequest>);

impl FromPeer for WireVoteBatch {
    fn sender_addresses(&self) -> Option<&str> {
        self.0.first().and_then(WireVoteRequest::sender_addresses)
    }
}

/// Joins individually encoded JSON values into a JSON array.
pub(crate) fn join<T: AsRef<[u8]>>(encoded: &[T]) -> Vec<u8> {
    let mut list = vec![b'['];
    for (index, one) in encoded.iter().enumerate() {
        if index > 0 {
            list.push(b',');
        }
        list.extend_from_slice(one.as_ref());
    }
    list.push(b']');
    list
}

/// Whether the body of a vote request is a batch, which is a JSON array.
pub(crate) fn is_batch(body: &[u8]) -> bool {
    body.first() == Some(&b'[')
}

/// Decodes a batch of vote requests sent by `from`, skipping those for unknown groups.
pub(crate) fn decode_votes(
    from: NodeId,
    list: &[u8],
    names: &Names,
) -> Result<Vec<VoteRequest>, WireError> {
    let WireVoteBatch(list) = read(from, list, names)?;
    if list.is_empty() {
        let wanted = &"a list of one vote or more";
        return Err(<serde_json::Error as serde::de::Error>::invalid_length(0, wanted).into());
    }
    let known = list.into_iter().filter(|request| names.knows_group(&request.group));
    known.map(|request| request.decode(names)).collect()
}

/// Decodes the votes in one part of the streamed response to a batch.
pub(crate) fn decode_vote_answers(
    list: &[u8],
    names: &Names,
) -> Result<Vec<VoteAnswer>, WireError> {
    let list: Vec<WireVoteAnswer> = serde_json::from_slice(list)?;
    list.into_iter().map(|answer| answer.decode(names)).collect()
}

/// A request that lists the candidacies that the sender has withdrawn, and the master roles that it has resigned.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireWithdrawals {
    /// The sender's link addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    send: u64,
    list: Vec<WireWithdrawal>,
}

/// Acknowledges a request in which a peer withdrew from elections or resigned as master.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireWithdrawalAck {
    pub(super) send: u64,
}

/// A notice that the sender withdrew from an election or resigned as master, for one VIP group and term.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireWithdrawal {
    group: String,
    term: u64,
    kind: WireWithdrawalKind,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireWithdrawalKind {
    Release,
    Resign { successor: Option<String>, cause: WireCause },
}

impl WireWithdrawal {
    pub(super) fn encode(withdrawal: &Withdrawal, names: &Names) -> Result<Self, WireError> {
        Ok(Self {
            group: names.group(withdrawal.group)?,
            term: withdrawal.term.0,
            kind: match withdrawal.kind {
                WithdrawalKind::Release => WireWithdrawalKind::Release,
                WithdrawalKind::Resign { successor, cause } => WireWithdrawalKind::Resign {
                    successor: successor.map(|node| names.node(node)).transpose()?,
                    cause: cause.into(),
                },
            },
        })
    }

    /// Decodes a peer's withdrawn candidacies and resignations, skipping those for VIP groups not configured here.
    pub(super) fn decode_known(
        list: Vec<Self>,
        names: &Names,
    ) -> Result<Vec<Withdrawal>, WireError> {
        list.into_iter()
            .filter(|withdrawal| names.knows_group(&withdrawal.group))
            .map(|withdrawal| withdrawal.decode(names))
            .collect()
    }

    fn decode(self, names: &Names) -> Result<Withdrawal, WireError> {
        Ok(Withdrawal {
            group: names.group_id(&self.group)?,
            term: bounds::term(self.term)?,
            kind: match self.kind {
                WireWithdrawalKind::Release => WithdrawalKind::Release,
                WireWithdrawalKind::Resign { successor, cause } => WithdrawalKind::Resign {
                    successor: successor.map(|name| names.node_id_or_unlisted(&name)),
                    cause: cause.into(),
                },
            },
        })
    }
}

impl FromPeer for WireWithdrawals {
    fn sender_addresses(&self) -> Option<&str> {
        self.at.as_deref()
    }
}

impl WireWithdrawals {
    pub(super) fn encode(withdrawals: &Withdrawals, names: &Names) -> Result<Self, WireError> {
        let list = withdrawals.list.iter().map(|one| WireWithdrawal::encode(one, names));
        let list = list.collect::<Result<_, _>>()?;
        Ok(Self { at: names.own_addresses(), send: withdrawals.send.0, list })
    }

    pub(super) fn decode(self, names: &Names) -> Result<Withdrawals, WireError> {
        let list = WireWithdrawal::decode_known(self.list, names)?;
        Ok(Withdrawals { send: SendNumber(self.send), list })
    }
}
