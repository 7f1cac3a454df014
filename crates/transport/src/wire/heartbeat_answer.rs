//! Wire format of the responses to heartbeats.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use vipward_core::{
    ArbiterReport, GroupBeatAnswer, HeartbeatAnswer, Membership, Promised, Renewal, SendNumber,
    Timestamp, Voters,
};

use super::assignment::WireAssignment;
use super::consistency::{WireAdmission, WireReference};
use super::heartbeat::{WireElected, WireReservation};
use super::{Names, WireError, bounds, digest, micros};

/// The body of a heartbeat response.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireHeartbeatAnswer<'a> {
    send: u64,
    sent_at_ns: u64,
    /// How much longer the responder refuses to vote because it recently restarted, in microseconds.
    muted_us: u64,
    ceiling: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reference: Option<WireReference>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    admissions: Vec<WireAdmission>,
    /// How long the heartbeat's sender was unreachable before its daemon restarted, as observed by the responder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    away_us: Option<u64>,
    /// The current voter list, as a map from names to link addresses.
    voters: BTreeMap<String, String>,
    /// During a membership change, the oldest voter list that is still active.
    ///
    /// Only for 0.6.0 peers: a separate key, instead of the last item of `further_voters`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former_voters: Option<BTreeMap<String, String>>,
    /// If membership changes overlap, the active voter lists that are newer than `former_voters` and older than
    /// `voters`. The newest comes first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    further_voters: Vec<BTreeMap<String, String>>,
    /// Whether the membership is only proposed: no peer has confirmed it yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    proposed: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    invites: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    arbiter: Option<WireArbiter>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    contested: bool,
    /// The responder's configured peers that belong to a cluster with a different membership. Empty once the responder
    /// has joined a cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    elsewhere: BTreeMap<String, String>,
    /// The responder's wall-clock time, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clock_ms: Option<u64>,
    #[serde(borrow)]
    groups: Vec<WireGroupAnswer<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    assignments: Vec<WireAssignment>,
}

/// The digests of the arbiter locations in the responder's configuration and in its stored state.
#[derive(Debug, Deserialize, Serialize)]
struct WireArbiter {
    configured: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bound: Option<String>,
}

impl WireArbiter {
    fn encode(ArbiterReport { configured, bound }: ArbiterReport) -> Self {
        Self { configured: configured.to_string(), bound: bound.map(|it| it.to_string()) }
    }

    fn decode(self) -> Result<ArbiterReport, WireError> {
        let bound = self.bound.as_deref().map(digest).transpose()?;
        Ok(ArbiterReport { configured: digest(&self.configured)?, bound })
    }
}

#[allow(clippy::disallowed_methods, reason = "the receiver compares it with its own, for an alarm")]
fn wall_ms() -> Option<u64> {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?;
    u64::try_from(since.as_millis()).ok()
}

#[derive(Debug, Deserialize, Serialize)]
struct WireGroupAnswer<'a> {
    #[serde(borrow)]
    group: Cow<'a, str>,
    renewal: WireRenewal,
    #[serde(borrow)]
    promised: Option<WirePromise<'a>>,
    #[serde(borrow)]
    elected: Option<WireElected<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hold: Option<WireReservation>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireRenewal {
    None,
    Renewed { had_run_out: bool },
}

#[derive(Debug, Deserialize, Serialize)]
struct WirePromise<'a> {
    #[serde(borrow)]
    node: Cow<'a, str>,
    term: u64,
    left_us: u64,
}

impl WirePromise<'_> {
    fn decode(self, names: &Names) -> Result<Promised, WireError> {
        let (term, left) = (bounds::term(self.term)?, bounds::lease(self.left_us)?);
        Ok(Promised { node: names.node_id_or_unlisted(&self.node), term, left })
    }
}

impl<'a> WireHeartbeatAnswer<'a> {
    pub(super) fn encode(answer: &HeartbeatAnswer, names: &'a Names) -> Result<Self, WireError> {
        let former = &answer.membership.former;
        Ok(Self {
            send: answer.send.0,
            sent_at_ns: answer.sent_at.as_nanos(),
            muted_us: micros(answer.muted),
            ceiling: answer.ceiling.0,
            reference: answer.reference.map(WireReference::encode),
            admissions: WireAdmission::encode_all(&answer.admissions, names)?,
            away_us: answer.away.map(micros),
            voters: answer.membership.voters.to_map(),
            former_voters: former.split_last().map(|(first, _)| first.to_map()),
            further_voters: former
                .split_last()
                .map(|(_, between)| between.iter().map(Voters::to_map).collect())
                .unwrap_or_default(),
            proposed: !answer.agreed,
            invites: answer.invites,
            arbiter: answer.arbiter.map(WireArbiter::encode),
            contested: answer.contested,
            elsewhere: answer.elsewhere.to_map(),
            clock_ms: wall_ms(),
            assignments: answer.assignments.iter().map(WireAssignment::reply).collect(),
            groups: answer
                .groups
                .iter()
                .map(|group| WireGroupAnswer::encode(group, names))
                .collect::<Result<_, _>>()?,
        })
    }

    /// The responder's wall-clock time when it responded, if the response includes it.
    pub(super) fn clock(&self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.clock_ms?))
    }

    pub(super) fn decode(self, names: &Names) -> Result<HeartbeatAnswer, WireError> {
        Ok(HeartbeatAnswer {
            send: SendNumber(self.send),
            sent_at: Timestamp::from_nanos(self.sent_at_ns),
            muted: Duration::from_micros(self.muted_us),
            ceiling: bounds::term(self.ceiling)?,
            reference: self.reference.map(WireReference::decode).transpose()?,
            admissions: WireAdmission::decode_known(self.admissions, names)?,
            away: self.away_us.map(Duration::from_micros),
            membership: Membership {
                voters: self.voters.into_iter().collect(),
                former: (self.further_voters.into_iter().chain(self.former_voters))
                    .map(|former| former.into_iter().collect())
                    .collect(),
            },
            agreed: !self.proposed,
            invites: self.invites,
            arbiter: self.arbiter.map(WireArbiter::decode).transpose()?,
            contested: self.contested,
            assignments: WireAssignment::decode_replies(self.assignments),
            elsewhere: self.elsewhere.into_iter().collect(),
            groups: self
                .groups
                .into_iter()
                .filter(|group| names.knows_group(&group.group))
                .map(|group| group.decode(names))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl<'a> WireGroupAnswer<'a> {
    fn encode(answer: &GroupBeatAnswer, names: &'a Names) -> Result<Self, WireError> {
        Ok(Self {
            group: names.group_name(answer.group)?.into(),
            renewal: match answer.renewal {
                Renewal::None => WireRenewal::None,
                Renewal::Renewed { had_run_out } => WireRenewal::Renewed { had_run_out },
            },
            promised: answer
                .promised
                .map(|promised| {
                    Ok::<_, WireError>(WirePromise {
                        node: names.node_name(promised.node)?.into(),
                        term: promised.term.0,
                        left_us: micros(promised.left),
                    })
                })
                .transpose()?,
            elected: answer
                .elected
                .map(|elected| WireElected::encode(elected, names))
                .transpose()?,
            hold: answer.hold.map(|hold| WireReservation::encode(hold, names)).transpose()?,
        })
    }

    fn decode(self, names: &Names) -> Result<GroupBeatAnswer, WireError> {
        Ok(GroupBeatAnswer {
            group: names.group_id(&self.group)?,
            renewal: match self.renewal {
                WireRenewal::None => Renewal::None,
                WireRenewal::Renewed { had_run_out } => Renewal::Renewed { had_run_out },
            },
            promised: self.promised.map(|promise| promise.decode(names)).transpose()?,
            elected: self.elected.map(|winner| winner.decode(names)).transpose()?,
            hold: self.hold.map(|hold| hold.decode(names)).transpose()?.flatten(),
        })
    }
}
