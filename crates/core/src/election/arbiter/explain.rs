//! Messages that explain who holds the arbiter's vote, and the consequences.

use std::sync::Arc;

use crate::cluster::shared::Shared;
use crate::election::group::{Group, Mastership, Role};
use crate::protocol::arbiter::{ArbiterStatus, ArbiterVote};
use crate::protocol::types::Timestamp;

impl Group {
    /// The arbiter's part in the group; `None` where there is none.
    pub(crate) fn arbiter_status(&self, s: &Shared, now: Timestamp) -> Option<ArbiterStatus> {
        s.config.arbiter?;
        let counts = match &self.role {
            Role::Master(Mastership { arbiter: Some(promise), .. }) => promise.until.left(now),
            Role::None | Role::Backup | Role::Master(_) | Role::Holding(_) => Default::default(),
        };
        let problem = s.arbiter_problem.clone();
        let vote = self.record.vote();
        let reason = match (&problem, &vote) {
            (Some(what), _) => format!("it cannot be used: {what}"),
            (None, None) => "its record was not read yet".into(),
            (None, Some(_)) if self.record.excludes(s) => {
                "it votes for others only: its record has another list of voters, so this node was taken \
                 out, or the others were not told of it yet"
                    .into()
            }
            (None, Some(ArbiterVote::Free)) => {
                "its vote is free, and counts only while a voter is not heard".into()
            }
            (None, Some(ArbiterVote::Held { node, .. })) if self.record.is_anothers(s) => {
                self.why_anothers(s, now, node)
            }
            (None, Some(_)) if counts.is_zero() => {
                "its vote is this node's, and is about to be given back".into()
            }
            (None, Some(_)) => {
                "its vote counts for this node, because another voter is not heard".into()
            }
        };
        Some(ArbiterStatus { vote, counts, problem, reason: reason.into() })
    }

    fn why_anothers(&self, s: &Shared, now: Timestamp, node: &Arc<str>) -> String {
        let heard = s.config.peers().any(|it| s.config.name(it) == &**node && s.is_live(now, it));
        if heard {
            return format!("its vote is {node}'s, until {node} has heard the others for a lease");
        }
        let left = self.record.is_open_at(s).unwrap_or(now).left(now).as_secs_f64();
        format!(
            "its vote is {node}'s, which is not heard here: if {node} does not renew it, this node \
             may take it in {left:.1}s"
        )
    }
}
