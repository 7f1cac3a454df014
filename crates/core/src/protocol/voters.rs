//! Cluster membership, and how it changes while the cluster is running.
//!
//! Voters are added, removed or replaced one at a time, by giving each node its new configuration file. A voter list
//! becomes active on a node once it is on disk. The node then needs a majority of that list *and* of every earlier one,
//! until every voter of the newest list has reported it and all leases granted earlier have expired; the majorities of
//! two lists may have no voter in common. A dead voter therefore does not prevent the replacement of another.

use vipward_faults::fault;

use std::collections::BTreeMap;
use std::sync::Arc;

/// The storage arbiter's name in a voter list. It is not a valid node name.
pub(crate) const ARBITER: &str = "#arbiter";
/// The remedy for a node that missed several membership changes which its peers have completed.
const MISSED_CHANGES_REMEDY: &str = "if this membership is already active on every other node, stop this daemon, empty its state directory, and \
 start it with this file";
/// Maximum number of former voter lists that may be active in addition to the newest.
const MAX_FORMER_LISTS: usize = 8;

/// A list of voters, including any storage arbiter: their names and listen addresses. A node that moves to
/// different addresses is a different voter, because the machine at the old ones may still be running
/// (rule: stored membership).
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Voters(Arc<BTreeMap<String, String>>);

impl FromIterator<(String, String)> for Voters {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(voters: I) -> Self {
        Self(Arc::new(voters.into_iter().collect()))
    }
}

impl Voters {
    /// Builds a list of `nodes`, plus the storage arbiter if `arbiter` is set.
    pub(crate) fn new(nodes: impl Iterator<Item = (String, String)>, arbiter: bool) -> Self {
        nodes.chain(arbiter.then(|| (ARBITER.to_owned(), String::new()))).collect()
    }

    /// The name and listen addresses of each voter.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    /// The list as a map from name to listen addresses, for serialization.
    #[must_use]
    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.0.as_ref().clone()
    }

    /// Reuses the allocation of `other` if the lists are equal, so that later comparisons only compare pointers.
    pub(crate) fn shared_with(self, other: &Self) -> Self {
        if self == *other { other.clone() } else { self }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether `new` keeps every node of this list, but not its arbiter.
    #[must_use]
    pub fn loses_only_arbiter_in(&self, new: &Self) -> bool {
        self.have_arbiter() && self.iter().all(|(name, at)| new.has(name, at) != (name == ARBITER))
    }

    pub(crate) fn have_arbiter(&self) -> bool {
        self.0.contains_key(ARBITER)
    }

    #[fault(TwinCounts = self.0.contains_key(name))]
    pub(crate) fn has(&self, name: &str, at: &str) -> bool {
        self.0.get(name).is_some_and(|known| known == at)
    }

    /// Whether `new` omits a majority of this list. Those machines may still be running, and could elect their own
    /// master (rule: quorum overlap).
    fn loses_majority_in(&self, new: &Self) -> bool {
        self.iter().filter(|(name, at)| !new.has(name, at)).count() > self.len() / 2
    }

    /// Describes the changes from this list to `new`, and returns whether they affect at most one voter
    /// (rule: one voter at a time).
    fn changes(&self, new: &Self) -> (Vec<String>, bool) {
        let left = || self.iter().filter(|(name, at)| !new.has(name, at));
        let added = || new.iter().filter(|(name, at)| !self.has(name, at));
        let removed = left().filter(|(name, _)| !new.0.contains_key(*name));
        let mut descriptions: Vec<String> =
            removed.map(|(name, _)| format!("{name} is removed")).collect();
        descriptions.extend(added().map(|(name, _)| match self.0.contains_key(name) {
            true => format!("{name} has different links"),
            false => format!("{name} is added"),
        }));
        (descriptions, left().count() <= 1 && added().count() <= 1)
    }
}

/// The lists of voters that are active on a node.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Membership {
    /// The newest list of voters.
    pub voters: Voters,
    /// The earlier voter lists, newest first. They stay active until every current voter has reported the newest list.
    pub former: Vec<Voters>,
}

impl Membership {
    /// A membership with a single voter list and no change in progress.
    #[must_use]
    pub fn settled(voters: Voters) -> Self {
        Self { voters, former: Vec::new() }
    }

    /// Whether no membership change is in progress.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.former.is_empty()
    }

    /// Reuses the allocation of `known` for the current list, if the two are equal.
    pub(crate) fn shared_with(self, known: &Voters) -> Self {
        Self { voters: self.voters.shared_with(known), ..self }
    }

    /// Every active voter list, newest first.
    pub fn lists(&self) -> impl Iterator<Item = &Voters> {
        std::iter::once(&self.voters).chain(&self.former)
    }

    /// Whether `new` only adds one node. Reverting an unfinished removal is no addition, because that node still counts.
    pub(crate) fn is_extended_by(&self, new: &Voters) -> bool {
        new.len() == self.voters.len() + 1
            && !new.have_arbiter()
            && self.voters.iter().all(|(name, at)| new.has(name, at))
            && !self.former.contains(new)
    }

    /// Whether the membership change in progress removes or replaces the voter called `name`.
    pub(crate) fn removes(&self, name: &str) -> bool {
        self.former.iter().any(|list| list.0.get(name).is_some_and(|at| !self.voters.has(name, at)))
    }

    /// The membership after changing to `new`. All earlier lists stay active (rule: joint quorum).
    ///
    /// # Errors
    ///
    /// More than one voter would change, no majority of a former list would remain, or too many changes are
    /// unfinished. Reverting a change is always possible.
    #[fault(FormerMajorityLeft: lost = false)]
    pub fn change_to(&self, new: &Voters) -> Result<Self, String> {
        if *new == self.voters {
            return Ok(self.clone());
        }

        let (changes, one) = self.voters.changes(new);
        if !one && !self.former.contains(new) {
            return Err(format!(
                "[[nodes]]: only one voter can be added, removed or replaced at a time, but {}; reload every \
                 node after each change; {MISSED_CHANGES_REMEDY}; if the old nodes are permanently gone, \
                 restart this daemon with this file and run `sudo vipward bootstrap`",
                changes.join(", ")
            ));
        }

        let former: Vec<Voters> = self.lists().filter(|list| *list != new).cloned().collect();
        let lost = former.iter().any(|list| list.loses_majority_in(new));
        if lost {
            return Err(format!(
                "[[nodes]]: {} while an earlier change is unfinished, which would lose quorum: start and reload \
                 every current member first; {MISSED_CHANGES_REMEDY}; if a member is permanently gone, restart \
                 this daemon with this file and run `sudo vipward bootstrap`",
                changes.join(", ")
            ));
        }
        if former.len() > MAX_FORMER_LISTS {
            return Err(format!(
                "[[nodes]]: {MAX_FORMER_LISTS} membership changes are unfinished: start and reload every member \
                 first, or restore an earlier [[nodes]] and reload"
            ));
        }

        Ok(Self { voters: new.clone(), former })
    }

    /// Catches up with a peer's membership, `other`, by appending this node's voter lists to the peer's
    /// (rule: missed changes). Returns `None` in three cases: `other` lacks this node's current list; the newest list
    /// of `other` omits a majority of an appended list; or too many lists would be active.
    #[fault(MissedListsForgotten: own = Vec::new())]
    pub(crate) fn catch_up_with(&self, other: &Self) -> Option<Self> {
        let is_theirs = |list: &Voters| other.lists().any(|known| known == list);
        let own: Vec<&Voters> = self.lists().filter(|list| !is_theirs(list)).collect();
        let lost = own.iter().any(|list| list.loses_majority_in(&other.voters));
        let former: Vec<Voters> = other.former.iter().chain(own).cloned().collect();
        let follows = is_theirs(&self.voters) && !lost && former.len() <= MAX_FORMER_LISTS;
        follows.then(|| Self { voters: other.voters.clone(), former })
    }
}
