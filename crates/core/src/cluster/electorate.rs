//! Quorum calculation.
//!
//! This is the only place where votes are counted. Code that needs a quorum passes in the state of each voter.

use std::cmp::Reverse;

use vipward_faults::fault;

use crate::protocol::config::Config;
use crate::protocol::types::NodeId;
use crate::protocol::voters::{Membership, Voters};

/// The voters of the cluster. During a membership change there are several lists, and a quorum needs a majority of each
/// (rule: joint quorum).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Electorate {
    lists: Vec<List>,
}

/// One voter list. A quorum must contain a majority of it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct List {
    /// The listed nodes. A removed node gets no more requests, but the votes that it has already granted still count.
    nodes: Vec<NodeId>,
    /// Whether the list includes a storage arbiter. If not, the arbiter's vote that callers pass in is ignored.
    arbiter: bool,
    /// The total number of votes, including those of removed nodes.
    size: usize,
}

impl List {
    fn new(config: &Config, voters: &Voters) -> Self {
        let all = (0..).map(NodeId).zip(&config.nodes);
        let nodes = all.filter(|(_, node)| voters.has(&node.name, &node.at));
        let nodes = nodes.map(|(id, _)| id).collect();
        Self { nodes, arbiter: voters.have_arbiter(), size: voters.len() }
    }

    /// The size of a majority. Any two sets of this size share a voter.
    #[fault(QuorumIsAll = self.size)]
    fn quorum(&self) -> usize {
        self.size / 2 + 1
    }

    fn agrees(&self, agree: &impl Fn(NodeId) -> bool, arbiter: bool) -> bool {
        let nodes = self.nodes.iter().filter(|voter| agree(**voter)).count();
        nodes + usize::from(self.arbiter && arbiter) >= self.quorum()
    }

    fn reached<T: Ord>(&self, of: &impl Fn(NodeId) -> Option<T>, arbiter: Option<T>) -> Option<T> {
        let nodes = self.nodes.iter().filter_map(|voter| of(*voter));
        let mut values: Vec<T> = nodes.chain(arbiter.filter(|_| self.arbiter)).collect();
        values.sort_unstable_by(|a, b| b.cmp(a));
        values.into_iter().nth(self.quorum().checked_sub(1)?)
    }
}

impl Electorate {
    /// Builds the electorate of `membership`. Every listed node votes, including witnesses.
    #[fault(NewListDecides: former = &[])]
    pub(crate) fn new(config: &Config, membership: &Membership) -> Self {
        let former = membership.former.as_slice();
        let lists = std::iter::once(&membership.voters).chain(former);
        Self { lists: lists.map(|voters| List::new(config, voters)).collect() }
    }

    /// Whether a membership change is in progress.
    pub(crate) fn is_joint(&self) -> bool {
        self.lists.len() > 1
    }

    /// Whether a single voter forms a quorum.
    pub(crate) fn is_single(&self) -> bool {
        self.lists.iter().all(|list| list.quorum() <= 1)
    }

    /// Whether `node` is in every active voter list. Only such a node may receive votes.
    #[fault(AnyoneLeads = true)]
    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.lists.iter().all(|list| list.nodes.contains(&node))
    }

    /// Whether the voters that `agree` form a quorum. `arbiter` is whether the arbiter agrees too.
    pub(crate) fn is_majority(&self, agree: impl Fn(NodeId) -> bool, arbiter: bool) -> bool {
        self.lists.iter().all(|list| list.agrees(&agree, arbiter))
    }

    /// The greatest `x` for which a quorum of voters has a value of at least `x`.
    pub(crate) fn reached<T: Copy + Ord>(
        &self,
        of: impl Fn(NodeId) -> Option<T>,
        arbiter: Option<T>,
    ) -> Option<T> {
        let lists = self.lists.iter().map(|list| list.reached(&of, arbiter));
        lists.reduce(|all, list| Some(all?.min(list?))).flatten()
    }

    /// The least `x` for which a quorum of voters has a value of at most `x`.
    pub(crate) fn within<T: Copy + Ord>(
        &self,
        of: impl Fn(NodeId) -> Option<T>,
        arbiter: Option<T>,
    ) -> Option<T> {
        let least = self.reached(|voter| of(voter).map(Reverse), arbiter.map(Reverse));
        least.map(|Reverse(value)| value)
    }
}
