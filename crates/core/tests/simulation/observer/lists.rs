//! Quorums: a majority of the current voter list and, during a change, of each earlier one (rule: joint quorum).

use vipward_core::{Config, Membership, PersistentState, Voters};

use crate::plan::{ARBITER, VOTER_SLOTS};

/// A node's active voter lists, with one bit per voter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Lists([Option<u16>; MOST]);

/// An upper bound on the number of voter lists that are active during overlapping membership changes.
const MOST: usize = 16;

impl Lists {
    /// Uses the voter lists stored on disk or, without any, the configured list.
    pub(crate) fn new(config: &Config, disk: Option<&PersistentState>) -> Self {
        Self::of(config, disk.and_then(|disk| disk.membership.as_ref()))
    }

    pub(crate) fn of(config: &Config, membership: Option<&Membership>) -> Self {
        let bits = |voters: &Voters| {
            let nodes = config.nodes.iter().enumerate();
            let is_in =
                |name: &str, at: &str| voters.iter().any(|it| (&**it.0, &**it.1) == (name, at));
            let listed = nodes.filter(|(_, node)| is_in(&node.name, &node.at));
            let arbiter = u16::from(voters.iter().any(|(name, _)| name == "#arbiter")) << ARBITER;
            listed.fold(arbiter, |bits, (node, _)| bits | 1 << node)
        };
        match membership {
            Some(Membership { voters, former }) => {
                let mut lists = std::iter::once(voters).chain(former).map(bits);
                Self(std::array::from_fn(|_| lists.next()))
            }
            None => {
                let mut one = Some(bits(&config.voters()));
                Self(std::array::from_fn(|_| one.take()))
            }
        }
    }

    /// Whether a node that reaches these voters, and the arbiter, could be elected.
    pub(crate) fn can_elect(self, node: usize, hears: &[bool]) -> bool {
        self.0.iter().flatten().all(|list| list >> node & 1 == 1)
            && self.quorum_value(|voter| voter == node || voter == ARBITER || hears[voter])
    }

    /// The greatest value that `of(voter)` reaches or exceeds for a majority of each voter list.
    pub(crate) fn quorum_value<T: Copy + Default + Ord>(self, of: impl Fn(usize) -> T) -> T {
        let reached = |list: &u16| {
            let mut values: Vec<T> =
                (0..VOTER_SLOTS).filter(|voter| list >> voter & 1 == 1).map(&of).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.get(values.len() / 2).copied().unwrap_or_default()
        };
        self.0.iter().flatten().map(reached).min().unwrap_or_default()
    }
}
