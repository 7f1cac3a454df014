//! Wire format of the questions with which a node asks its peers to confirm that a VIP belongs to a group, and of their
//! replies. Both are omitted when empty.

use serde::{Deserialize, Serialize};
use vipward_core::{Assignment, AssignmentReply};

/// Asks a peer to confirm that a VIP belongs to a group. The peer's answer uses the same type, with `reply` set.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireAssignment {
    address: String,
    group: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reply: Option<String>,
}

impl WireAssignment {
    pub(super) fn question(Assignment { address, group }: &Assignment) -> Self {
        Self { address: address.clone(), group: group.clone(), reply: None }
    }

    pub(super) fn reply((assignment, reply): &(Assignment, AssignmentReply)) -> Self {
        let reply = match reply {
            AssignmentReply::Confirmed => "confirmed",
            AssignmentReply::Missing => "missing",
            AssignmentReply::Conflict => "conflict",
        };
        Self { reply: Some(reply.into()), ..Self::question(assignment) }
    }

    pub(super) fn decode_questions(all: Vec<Self>) -> Vec<Assignment> {
        Self::decode_replies(all).into_iter().map(|(assignment, _)| assignment).collect()
    }

    /// Decodes a peer's replies on which VIPs belong to which group. An unrecognised reply counts as `Missing`.
    pub(super) fn decode_replies(all: Vec<Self>) -> Vec<(Assignment, AssignmentReply)> {
        let decode = |Self { address, group, reply }: Self| {
            let reply = match reply.as_deref() {
                Some("confirmed") => AssignmentReply::Confirmed,
                Some("conflict") => AssignmentReply::Conflict,
                Some(_) | None => AssignmentReply::Missing,
            };
            (Assignment { address, group }, reply)
        };
        all.into_iter().take(Assignment::MAX_PER_HEARTBEAT).map(decode).collect()
    }
}
