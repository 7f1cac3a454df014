//! Messages that explain who holds the arbiter's vote, and why the arbiter cannot be used.

use std::sync::Arc;

use super::remedy::Remedy;
use crate::cluster::shared::Shared;
use crate::election::group::{Group, Mastership, Role};
use crate::node::Node;
use crate::protocol::arbiter::{ArbiterStatus, ArbiterVote};
use crate::protocol::types::Timestamp;
use crate::protocol::voters::Membership;

pub(super) const UNCONFIRMED: &str = "the peer has not confirmed this node's [arbiter] settings, and may use a different record \
    (see \"Changing the arbiter\" in docs/arbiter.md)";

impl Node {
    pub(super) fn unconfirmed_arbiter_remedy(&self) -> Remedy {
        let start = "give both nodes the same [arbiter], and restart each daemon whose file you change; if the peer is \
                     permanently gone, run ";
        self.bootstrap_here(start)
    }
}

impl Group {
    /// The arbiter's status for this group; `None` if no arbiter is configured.
    pub(crate) fn arbiter_status(&self, shared: &Shared, now: Timestamp) -> Option<ArbiterStatus> {
        shared.config.arbiter?;
        let counts = match &self.role {
            Role::Master(Mastership { arbiter: Some(promise), .. }) => promise.until.left(now),
            Role::None | Role::Backup | Role::Master(_) | Role::Holding(_) => Default::default(),
        };
        let problem = shared.why_arbiter_unusable();
        let vote = self.record.vote();

        let reason = match (&problem, &vote) {
            (Some(what), _) => format!("it cannot be used: {what}"),
            (None, None) => "its record has not been read yet".into(),
            (None, Some(_)) if self.record.excludes(shared) => {
                "its record does not list this node: the node was removed, or has not been added on the other \
                 nodes yet"
                    .into()
            }
            (None, Some(ArbiterVote::Free)) => {
                "its vote is free, and is used only while a voter is unreachable".into()
            }
            (None, Some(ArbiterVote::Held { node, .. })) if self.record.is_held_by_other(shared) => {
                self.why_held_by_other(shared, now, node)
            }
            (None, Some(_)) if counts.is_zero() => {
                "this node holds its vote, and is about to release it".into()
            }
            (None, Some(_)) => {
                "this node holds its vote, because a voter is unreachable".into()
            }
        };

        Some(ArbiterStatus { vote, counts, problem, reason: reason.into() })
    }

    fn why_held_by_other(&self, shared: &Shared, now: Timestamp, node: &Arc<str>) -> String {
        let reachable = shared
            .config
            .peers()
            .any(|it| shared.config.name(it) == &**node && shared.is_reachable(now, it));
        if reachable {
            return format!(
                "{node} holds its vote until the other voters have been reachable from {node} for one lease"
            );
        }
        let left = self.record.writable_at(shared).unwrap_or(now).left(now).as_secs_f64();
        format!(
            "{node} holds its vote and is unreachable: unless {node} renews it, this node can take it in \
             {left:.1}s"
        )
    }
}

impl Shared {
    fn why_arbiter_unusable(&self) -> Option<Arc<str>> {
        match self.is_arbiter_unconfirmed() {
            true => Some(UNCONFIRMED.into()),
            false => self.arbiter_problems.first().cloned(),
        }
    }

    /// The problem that the peer's status shows for this node while its arbiter is unconfirmed.
    pub(crate) fn unconfirmed_arbiter_summary(&self) -> Option<Arc<str>> {
        let summary = "its [arbiter] has changed, and is not used until both daemons run with the same one \
            (docs/arbiter.md)";
        self.is_arbiter_unconfirmed().then(|| summary.into())
    }

    /// The message that explains why a failover could not use the arbiter, if any. The problem does not affect a
    /// candidate's rank, because all candidates may have the same problem.
    pub(crate) fn arbiter_problem_message(&self) -> Option<Arc<str>> {
        let problem = self.why_arbiter_unusable().filter(|_| self.config.arbiter.is_some())?;
        Some(format!("the arbiter cannot be used: {problem}").into())
    }

    /// Explains why the arbiter's records do not contain the active voter list yet.
    pub(super) fn why_arbiter_outdated(&self) -> Arc<str> {
        let Membership { voters, former } = &self.members.active;
        let others = self.record_voters.values().flatten().find(|listed| *listed != voters);
        match (self.arbiter_problem_message(), others) {
            (Some(unfit), _) => unfit,
            (None, None) => "the arbiter's record has not been read yet".into(),
            (None, Some(others)) if former.contains(others) => {
                "a removed node may still hold the arbiter's vote: stop its daemon"
                    .into()
            }
            (None, Some(_)) => {
                "the arbiter's record lists different nodes, which may still be serving: reload the \
                 surviving node with this [[nodes]] list; if none survives, see docs/arbiter.md"
                    .into()
            }
        }
    }

    /// Describes the unavailable voters: the unreachable nodes in `silent`, and the arbiter if it is unusable. `None`
    /// if no arbiter is configured, or if every voter is available.
    pub(super) fn missing_votes(&self, silent: &[String]) -> Option<String> {
        self.config.arbiter?;
        let nodes = match silent {
            [] => None,
            [one] => Some(format!("{one} is unreachable")),
            several => Some(format!("{} are unreachable", several.join(" and "))),
        };
        match (nodes, self.arbiter_problem_message()) {
            (Some(nodes), Some(arbiter)) => Some(format!("{nodes}, and {arbiter}")),
            (nodes, arbiter) => nodes.or_else(|| Some(arbiter?.to_string())),
        }
    }
}
