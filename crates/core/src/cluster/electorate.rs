//! Quorum calculation.
//!
//! This is the only place where votes are counted. Code that needs a quorum passes in the state of each voter.

use std::cmp::Reverse;

use vipward_faults::fault;

use crate::protocol::config::Config;
use crate::protocol::types::NodeId;
use crate::protocol::voters::{Membership, Voters};

/// The voters of the cluster. While they are being changed there are two lists, and whatever needs
/// a majority needs one of each (rule: joint quorum).
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Electorate {
    lists: Vec<List>,
}

/// The voters of one list.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct List {
    /// One that was taken out since is not asked any more; what it promised before still counts.
    nodes: Vec<NodeId>,
    /// Whether a storage arbiter has one more vote. Who asks for a majority says what it has; where
    /// there is no arbiter, that counts for nothing.
    arbiter: bool,
    /// How many votes there are, whether asked for or not.
    size: usize,
}

impl List {
    fn new(config: &Config, voters: &Voters) -> Self {
        let all = (0..).map(NodeId).zip(&config.nodes);
        let nodes = all.filter(|(_, node)| voters.has(&node.name, &node.at));
        let nodes = nodes.map(|(id, _)| id).collect();
        Self { nodes, arbiter: voters.have_arbiter(), size: voters.len() }
    }

    /// The smallest number of voters of which any two sets share a member.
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
    /// Every node of the lists votes, witnesses included.
    #[fault(NewListDecides: former = &[])]
    pub(crate) fn new(config: &Config, membership: &Membership) -> Self {
        let former = membership.former.as_slice();
        let lists = std::iter::once(&membership.voters).chain(former);
        Self { lists: lists.map(|voters| List::new(config, voters)).collect() }
    }

    /// Whether one voter alone is a majority.
    pub(crate) fn is_single(&self) -> bool {
        self.lists.iter().all(|list| list.quorum() <= 1)
    }

    /// Whether a node is a voter of every list that counts: nobody else is voted for.
    #[fault(AnyoneLeads = true)]
    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.lists.iter().all(|list| list.nodes.contains(&node))
    }

    /// Whether those that `agree` are a majority, with the arbiter's vote if that is for it too.
    pub(crate) fn is_majority(&self, agree: impl Fn(NodeId) -> bool, arbiter: bool) -> bool {
        self.lists.iter().all(|list| list.agrees(&agree, arbiter))
    }

    /// The greatest value that a majority reaches: the quorum-th greatest of what each voter has.
    pub(crate) fn reached<T: Copy + Ord>(
        &self,
        of: impl Fn(NodeId) -> Option<T>,
        arbiter: Option<T>,
    ) -> Option<T> {
        let lists = self.lists.iter().map(|list| list.reached(&of, arbiter));
        lists.reduce(|all, list| Some(all?.min(list?))).flatten()
    }

    /// The least value within which a majority lies: the quorum-th least of what each voter has.
    pub(crate) fn within<T: Copy + Ord>(
        &self,
        of: impl Fn(NodeId) -> Option<T>,
        arbiter: Option<T>,
    ) -> Option<T> {
        let least = self.reached(|voter| of(voter).map(Reverse), arbiter.map(Reverse));
        least.map(|Reverse(value)| value)
    }
}
