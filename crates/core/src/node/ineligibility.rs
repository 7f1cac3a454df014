//! Messages that explain why a node is not eligible to become master, and what would change that.

use std::time::Duration;

use super::Node;
use super::standing::{ComparisonResult, MissingInput};
use crate::election::group::Group;
use crate::node::bootstrap::BootstrapBlocker;
use crate::protocol::input::{Differences, Mismatch};
use crate::protocol::types::{Holder, NodeId, Standing, Timestamp};

/// What a node is waiting for, and the remedy if an operator can help.
pub(super) struct PendingCondition {
    pub(super) why: String,
    pub(super) remedy: Option<String>,
}

impl PendingCondition {
    fn until(why: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { why: why.into(), remedy: Some(remedy.into()) }
    }

    /// It ends by itself, or the reason says how.
    fn a_moment(why: impl Into<String>) -> Self {
        Self { why: why.into(), remedy: None }
    }

    fn in_full(self) -> String {
        match self.remedy {
            Some(remedy) => format!("{}: {remedy}", self.why),
            None => self.why,
        }
    }
}

impl Node {
    /// Why this node may not lead, or only behind others, in one sentence.
    pub(crate) fn standing_reason(&self, now: Timestamp) -> Option<String> {
        match self.s.standing {
            Standing::Joining => Some(self.why_joining(now).in_full()),
            Standing::Quarantined => Some(self.why_quarantined()),
            Standing::Maintenance => {
                Some("an operator took it out; `vipward maintenance off` brings it back".into())
            }
            Standing::Probation => Some(self.why_on_probation()),
            Standing::Ready if self.s.is_witness() || self.s.is_as_reference() => None,
            Standing::Ready => Some(
                "its configuration is not the reference's: it leads only when no node with the \
                 reference's is left; see `vipward diff`"
                    .into(),
            ),
        }
    }

    fn why_on_probation(&self) -> String {
        let probation = self.s.config.probation.as_secs_f64();
        if self.is_fit() {
            return format!(
                "on probation: it stands behind every other until it was healthy for {probation}s"
            );
        }
        let me = self.s.config.name(self.s.config.me);
        format!(
            "on probation, and its configuration is not the reference's any more: it stands behind \
             every other until it was equal and healthy for {probation}s; see `vipward diff`, or \
             override with `vipward admit {me}`"
        )
    }

    /// Why this node does not stand yet, and what helps.
    pub(super) fn why_joining(&self, now: Timestamp) -> PendingCondition {
        let mut refusals = self.s.refusals(Duration::ZERO);
        if let Some((node, differs)) = refusals.find(|(_, differs)| *differs != Mismatch::List) {
            return PendingCondition::until(
                format!(
                    "{} answers, and refuses this node: {}",
                    self.s.config.name(node),
                    differs.describe()
                ),
                self.reconcile(&[node], differs),
            );
        }
        if !self.s.members.agreed {
            return self.why_unfounded(&self.doubt().unwrap_or(BootstrapBlocker::Arbiter));
        }
        let alone = PendingCondition::until(
            "no majority of voters is heard yet",
            "look at the links and the other daemons; if those are gone for good, run `vipward bootstrap`",
        );
        if self.s.is_witness() {
            return alone;
        }
        match self.compared(now) {
            ComparisonResult::Wait(MissingInput::Terms) => match self.s.arbiter_unfit() {
                Some(unfit) => PendingCondition::a_moment(format!(
                    "its state directory was empty, and {unfit}"
                )),
                None => PendingCondition::until(
                    "its state directory was empty, and it learns from the others first",
                    "start those that are down",
                ),
            },
            ComparisonResult::Wait(MissingInput::Agreement) => {
                PendingCondition::a_moment("it takes the list of voters over")
            }
            ComparisonResult::Wait(MissingInput::Scan) => PendingCondition::a_moment(
                "its configuration is being scanned, and compared when that is done",
            ),
            ComparisonResult::Wait(MissingInput::Balancers) => PendingCondition::a_moment(
                "its configuration is not the reference's, and there is no master: it waits for the other balancers",
            ),
            ComparisonResult::Wait(MissingInput::Majority)
            | ComparisonResult::New
            | ComparisonResult::Equal
            | ComparisonResult::Admitted
            | ComparisonResult::ColdStart
            | ComparisonResult::Different => alone,
        }
    }

    /// Why this node has no list of voters yet, and what to do.
    fn why_unfounded(&self, doubt: &BootstrapBlocker) -> PendingCondition {
        let s = &self.s;
        let names = |nodes: &[NodeId]| {
            nodes.iter().map(|node| s.config.name(*node)).collect::<Vec<_>>().join(", ")
        };
        match doubt {
            BootstrapBlocker::Elsewhere(node) => {
                let name = s.config.name(*node);
                let lives = s.peer(*node).is_some_and(|it| it.is_elsewhere(s.now, s.lease()));
                let at = if lives {
                    format!("at {name}, with this list in its file")
                } else {
                    "here".into()
                };
                PendingCondition::until(
                    format!("{name} does not have this node in its list of nodes"),
                    format!(
                        "put it in, one node at a time, and reload {name}; only if the other nodes of that list are \
                         gone for good, run `vipward bootstrap` {at}"
                    ),
                )
            }
            BootstrapBlocker::Departed(name) => PendingCondition::until(
                format!(
                    "{name}, which is not in this file any more, belongs to a cluster with another list of nodes"
                ),
                "change that list one node at a time until it is this one; only if its nodes are gone for good, run \
                 `vipward bootstrap` here",
            ),
            BootstrapBlocker::Unheard(nodes) => PendingCondition::until(
                "it starts for the first time, or lost its disk, and waits until every node has told the same list of \
                 nodes",
                format!(
                    "start or reload {}; if that is gone for good, run `vipward bootstrap`",
                    names(nodes)
                ),
            ),
            BootstrapBlocker::Unseen(nodes) => PendingCondition::until(
                format!(
                    "{} does not run, and no address shows whether it serves elsewhere",
                    names(nodes)
                ),
                "start it, or run `vipward bootstrap` if it is gone for good",
            ),
            BootstrapBlocker::Served(holder) => {
                let holder = match holder {
                    Holder::Node(node) => format!("{}, which is not heard", s.config.name(*node)),
                    Holder::Outside(id) => format!("{id}, which is not in the list of nodes"),
                };
                PendingCondition::until(
                    format!(
                        "an address is held by {holder}, and another cluster of this name may serve"
                    ),
                    "to take the VIP over, as when migrating, first stop any vipward or keepalived that manages it on other \
                     machines, then run `sudo vipward bootstrap` here",
                )
            }
            BootstrapBlocker::Stranger(name) => PendingCondition::until(
                format!(
                    "{name} speaks to this node as to a voter, and is not in its list, so another cluster of this \
                     name lives"
                ),
                format!(
                    "if this node's [[nodes]] is outdated, correct it and reload; if that {name} has been retired, stop \
                     its daemon, and run `sudo vipward bootstrap` here if this node still waits"
                ),
            ),
            BootstrapBlocker::Listening { .. } => PendingCondition::a_moment(
                "it listens for a moment whether another cluster knows it",
            ),
            BootstrapBlocker::Unread => PendingCondition::until(
                "the cloud has not shown yet who holds the addresses, and another cluster of this name may serve",
                "see `vipward check --cloud`",
            ),
            BootstrapBlocker::Watched { .. } => PendingCondition::a_moment(
                "it looks for a moment whether another cluster of this name serves",
            ),
            BootstrapBlocker::Unconfirmed => {
                let reporting: Vec<NodeId> = s.reporting_peers().collect();
                let missing: Vec<NodeId> =
                    s.config.peers().filter(|peer| !s.has_same_list(*peer)).collect();
                if missing.is_empty() {
                    return PendingCondition::a_moment(
                        "it is confirming the cluster membership with its peers",
                    );
                }
                PendingCondition::until(
                    format!(
                        "it has no stored state, and only {} confirmed the cluster membership, which may be obsolete",
                        names(&reporting)
                    ),
                    format!(
                        "start vipward on {} with the same [[nodes]]; if that is impossible and [[nodes]] is current, run `sudo vipward bootstrap` here",
                        names(&missing)
                    ),
                )
            }
            BootstrapBlocker::Contested(node) => {
                let name = s.config.name(*node);
                PendingCondition::until(
                    format!(
                        "{name} cannot rule out that a cluster with a different membership is running"
                    ),
                    "if this lasts, check that [[nodes]] is current on all nodes and stop removed machines; if this \
                     node still waits, run `sudo vipward bootstrap` here",
                )
            }
            BootstrapBlocker::Arbiter if !s.has_arbiter() => PendingCondition::until(
                format!("it has no stored state, and {}", s.why_arbiter_untold()),
                "restore access to the storage (`sudo vipward check --cloud` tests it); if that is impossible and \
                 [[nodes]] is current, run `sudo vipward bootstrap` here",
            ),
            BootstrapBlocker::Arbiter if !s.may_arbiter_object() => PendingCondition::a_moment(
                "it is confirming the cluster membership with the arbiter",
            ),
            BootstrapBlocker::Arbiter => {
                PendingCondition::a_moment(s.why_arbiter_untold().to_string())
            }
            BootstrapBlocker::Other => PendingCondition::a_moment(
                "it waits until a balancer that sees every address has founded the cluster",
            ),
        }
    }

    fn why_quarantined(&self) -> String {
        let me = self.s.config.name(self.s.config.me);
        let holder = self.reference_holder().map(|node| self.s.config.name(node));
        let compared = self.s.gate.comparison.as_ref();
        let found = compared.and_then(|it| Some((it.with, it.found.as_ref()?)));
        let mut sentence = match holder {
            Some(holder) => {
                format!("its configuration differs from the reference, which {holder} has")
            }
            None => "its configuration differs from the reference, which no node heard has".into(),
        };
        if let Some((with, found)) = found {
            let with = self.s.config.name(with);
            sentence += &format!(", in {}", entries(found));
            if holder != Some(with) {
                sentence += &format!(" from {with}");
            }
        }
        if let Some(failed) = &self.s.gate.pull.failed {
            sentence += &format!("; the last repair failed: {}", failed.what);
        }
        let look = match holder.or(compared.map(|it| self.s.config.name(it.with))) {
            Some(name) => format!("; see `vipward diff {name}` and make it equal"),
            None => "; make it equal".into(),
        };
        sentence + &look + &format!(", or override with `vipward admit {me}`")
    }

    /// Why nobody may lead a group, if so: no master is known, and no balancer that could.
    pub(super) fn why_no_candidate(&self, group: &Group, now: Timestamp) -> Option<String> {
        let s = &self.s;
        if group.leader(s, now).is_some() || !s.hears_majority(now) {
            return None;
        }
        if !s.members.agreed {
            let doubt = self.doubt()?;
            let waits = self.why_unfounded(&doubt).in_full();
            return Some(format!("nobody may lead here yet: {waits}"));
        }
        let (mut reasons, mut remedies) = (Vec::new(), Vec::new());
        for index in 0..s.config.nodes.len() {
            let node = NodeId(u8::try_from(index).unwrap_or(u8::MAX));
            if s.config.priority(group.id, node).is_none() {
                continue;
            }
            let bar = group.ineligibility(s, node)?;
            let reason = self.why_unable(group.id, node, &bar);
            reasons.push(format!("{} {reason}", s.config.name(node)));
            remedies.push(self.remedy(group.id, node, &bar));
        }
        if reasons.is_empty() {
            return None;
        }
        Some(format!(
            "nobody may lead, the addresses stay where they are: {}; one of these helps: {}",
            reasons.join(", "),
            remedies.join("; ")
        ))
    }
}

/// In which entries: as many as are named, and how many more.
pub(super) fn entries(differences: &Differences) -> String {
    let Differences { named, total } = differences;
    let shown = u32::try_from(named.len()).unwrap_or(u32::MAX);
    let more = total.saturating_sub(shown);
    let list = named.join(", ");
    let count = if *total == 1 { "1 entry".into() } else { format!("{total} entries") };
    match (named.is_empty(), more) {
        (true, _) => count,
        (false, 0) => format!("{count} ({list})"),
        (false, more) => format!("{count} ({list} and {more} more)"),
    }
}
