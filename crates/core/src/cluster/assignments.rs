//! Which addresses this node may use in which group.
//!
//! Leases prevent two masters in one group. This module prevents one address from being used in two groups. A node
//! records an assignment (an address and its group) before it asks its peers to confirm it, and reports it until it has
//! stopped using it. Of two nodes with different groups for one address, at least one therefore learns of the other.
//!
//! A node without stored assignments does not ask first. Only the consistency check
//! stops it, so the reference configuration must never have an address in one group while a node uses it in another.
//!
//! With an arbiter, a removed machine may still have the arbiter's vote for a group that the remaining nodes have
//! deleted. To let that vote expire, an added address stays pending for 2 × `arbiter.lease` after a membership change
//! or a daemon start. During that time, the `vipward.toml` that adds the address does not become the reference
//! configuration (rule: safe reference). A removed machine stops using the arbiter when it reads the first group's
//! record and finds that it is no longer listed.
//!
//! rule: confirmed address

use std::collections::BTreeMap;
use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::address_kind::AddressKind;
use crate::protocol::assignment::{Assignment, AssignmentReply};
use crate::protocol::config::Config;
use crate::protocol::input::PersistentState;
use crate::protocol::types::{AddressId, GroupId, NodeId, SendNumber};

/// The position of an address in the configuration.
pub(crate) type Slot = (GroupId, AddressId);

/// Which VIPs belong to which group on this node, including changes in progress. Empty on a witness.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Assignments {
    /// The VIP-to-group assignments that this node may use. They are stored on disk.
    pub(crate) active: Arc<[Assignment]>,
    /// The Elastic IPs that this node has never seen on a member with passing checks. They are stored on disk.
    pub(crate) never_served: Vec<String>,
    /// The cloud VIPs that were added to the running cluster, and that this node has never seen on a member. They are
    /// stored on disk.
    pub(crate) additions: Vec<String>,
    /// The VIP-to-group assignments that this node's heartbeats ask the other load balancers to confirm.
    questions: Vec<Question>,
    /// The VIP-to-group assignments that are being removed. Each may still have a cloud API call in flight, a kernel
    /// address or an entry on disk. The `Slot` is `None` if the assignment was left by an earlier process.
    retiring: Vec<(Assignment, Option<Slot>)>,
}

/// A VIP-to-group assignment that is waiting for confirmation from the other load balancers.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Question {
    slot: Slot,
    assignment: Assignment,
    /// Whether the VIP is used without confirmation until a peer reports it in a different group
    /// (rule: first addresses). Otherwise the VIP is not used until it is confirmed.
    presumed: bool,
    /// The sequence number of this node's last message before the VIP was configured. Only replies to later messages
    /// count.
    since: SendNumber,
    replies: BTreeMap<NodeId, AssignmentReply>,
}

impl Question {
    fn new(slot: Slot, assignment: Assignment, presumed: bool, since: SendNumber) -> Self {
        Self { slot, assignment, presumed, since, replies: BTreeMap::new() }
    }
}

/// Each VIP in `config` with its group; empty if this node is a witness.
fn listed(config: &Config) -> Vec<(Slot, Assignment)> {
    if config.is_balancer(config.me) { config.assignments() } else { Vec::new() }
}

fn address_name(config: &Config, (group, address): Slot) -> Option<&String> {
    config.group(group)?.address_names.get(address.index())
}

fn kind(config: &Config, (group, address): Slot) -> Option<&AddressKind> {
    config.group(group)?.addresses.get(address.index())
}

fn is_elastic_ip(config: &Config, slot: Slot) -> bool {
    kind(config, slot) == Some(&AddressKind::ElasticIp)
}

fn is_cloud_vip(config: &Config, slot: Slot) -> bool {
    kind(config, slot).is_some_and(|it| *it != AddressKind::Announced)
}

impl Assignments {
    /// The state at startup, given the VIP-to-group assignments that an earlier process stored.
    #[fault(StoredAddressesIgnored: known = None)]
    pub(crate) fn new(config: &Config, disk: &PersistentState) -> Self {
        let stored = disk.addresses.as_deref();
        let (mut active, mut questions) = (Vec::new(), Vec::new());
        let (mut never_served, mut additions) = (Vec::new(), Vec::new());

        for (slot, assignment) in listed(config) {
            let known = stored.map(|stored| stored.contains(&assignment));
            let is_new = disk.membership.is_none()
                || known == Some(false)
                || disk.never_served.contains(&assignment.address);
            if is_new && is_elastic_ip(config, slot) {
                never_served.push(assignment.address.clone());
            }
            let is_addition = known == Some(false) || disk.additions.contains(&assignment.address);
            if is_addition && is_cloud_vip(config, slot) {
                additions.push(assignment.address.clone());
            }

            if known != Some(false) {
                active.push(assignment.clone());
            }
            if known != Some(true) {
                questions.push(Question::new(slot, assignment, known.is_none(), SendNumber(0)));
            }
        }

        let former = stored.unwrap_or_default().iter().filter(|it| !active.contains(it));
        let retiring = former.map(|it| (it.clone(), None)).collect();
        Self { active: active.into(), never_served, additions, questions, retiring }
    }

    /// Applies a reload. `since` is the last message sent before the reload.
    pub(crate) fn reload(&mut self, current: &Config, new: &Config, since: SendNumber) {
        let (before, after) = (listed(current), listed(new));
        for (slot, assignment) in before.iter().filter(|it| !after.contains(it)) {
            self.questions.retain(|question| question.slot != *slot);
            self.retire(*slot, assignment);
            self.never_served.retain(|name| *name != assignment.address);
            self.additions.retain(|name| *name != assignment.address);
        }
        for (slot, assignment) in after.into_iter().filter(|it| !before.contains(it)) {
            if is_elastic_ip(new, slot) {
                self.never_served.push(assignment.address.clone());
            }
            if is_cloud_vip(new, slot) {
                self.additions.push(assignment.address.clone());
            }
            self.questions.push(Question::new(slot, assignment, false, since));
        }
    }

    fn retire(&mut self, slot: Slot, assignment: &Assignment) {
        if self.active.contains(assignment) {
            self.active = self.active.iter().filter(|it| *it != assignment).cloned().collect();
            self.retiring.push((assignment.clone(), Some(slot)));
        }
    }

    /// Whether no VIP is waiting for the peers' confirmation or is still being removed from a group.
    pub(crate) fn is_settled(&self) -> bool {
        self.questions.is_empty() && self.retiring.is_empty()
    }

    /// Whether a configured address must not be used yet, because the peers have not confirmed its group.
    pub(crate) fn is_pending(&self, slot: Slot) -> bool {
        self.questions.iter().any(|question| question.slot == slot && !question.presumed)
    }

    /// Whether this node has configured `assignment`, but does not use it until the peers have confirmed it.
    pub(crate) fn awaits(&self, assignment: &Assignment) -> bool {
        self.questions.iter().any(|it| it.assignment == *assignment && !it.presumed)
    }

    /// The VIP-to-group assignments that the next heartbeat asks peers to confirm. They rotate if there are too many
    /// for one heartbeat.
    pub(crate) fn next_questions(&mut self) -> Vec<Assignment> {
        let count = self.questions.len().min(Assignment::MAX_PER_HEARTBEAT);
        let asked = self.questions.iter().take(count).map(|it| it.assignment.clone()).collect();
        self.questions.rotate_left(count);
        asked
    }

    /// Answers a peer that asks whether this node has a VIP in the same group.
    pub(crate) fn reply(&self, asked: &Assignment) -> AssignmentReply {
        let mut used = self.active.iter().chain(self.retiring.iter().map(|(it, _)| it));
        if used.any(|it| it.address == asked.address && it.group != asked.group) {
            AssignmentReply::Conflict
        } else if self.active.contains(asked)
            || self.questions.iter().any(|question| question.assignment == *asked)
        {
            AssignmentReply::Confirmed
        } else {
            AssignmentReply::Missing
        }
    }

    /// Discards the earlier replies of `peer` that contradict the VIP-to-group assignments that it now asks this node
    /// to confirm. Returns whether any were discarded.
    pub(crate) fn note_questions(&mut self, peer: NodeId, asked: &[Assignment]) -> bool {
        let mut outdated = false;
        for question in &mut self.questions {
            let own = &question.assignment;
            let Some(theirs) = asked.iter().find(|it| it.address == own.address) else { continue };
            // A peer that has lost its stored state may use the address in a different group than it confirmed earlier.
            let contradicted =
                if theirs == own { AssignmentReply::Missing } else { AssignmentReply::Confirmed };
            if question.replies.get(&peer) == Some(&contradicted) {
                question.replies.remove(&peer);
                outdated = true;
            }
        }
        outdated
    }

    /// Records whether `peer` confirmed each VIP-to-group assignment that the heartbeat `send` asked about.
    pub(crate) fn note_replies(
        &mut self,
        peer: NodeId,
        send: SendNumber,
        replies: &[(Assignment, AssignmentReply)],
    ) {
        for question in self.questions.iter_mut().filter(|question| send > question.since) {
            if let Some((_, reply)) = replies.iter().find(|(it, _)| *it == question.assignment) {
                question.replies.insert(peer, *reply);
            }
        }
    }
}

impl Shared {
    /// Whether this node may claim or announce an address as the master of its group.
    pub(crate) fn is_active(&self, (group, address): Slot) -> bool {
        self.config.group(group).is_some_and(|it| it.has(address))
            && !self.assignments.is_pending((group, address))
    }

    /// Whether this is an Elastic IP that was never seen on a member with passing checks. It has no clients yet, so
    /// associating it may wait (rule: harmless first claim).
    #[fault(FirstClaimDisplaces = false)]
    pub(crate) fn was_never_served(&self, slot: Slot) -> bool {
        address_name(&self.config, slot)
            .is_some_and(|it| self.assignments.never_served.contains(it))
    }

    /// Whether this cloud VIP was added to the running cluster, and no member has owned it since (rule: first claim).
    #[fault(UnservedAdditionMovesGroup = false)]
    pub(crate) fn is_unserved_addition(&self, slot: Slot) -> bool {
        address_name(&self.config, slot).is_some_and(|it| self.assignments.additions.contains(it))
    }

    /// Records that a cluster member owns an address. The address may now have clients, so claiming it must not wait.
    ///
    /// An Elastic IP stays new while a weighted check of the owner has not passed. Fatal checks need no such test, because
    /// a node claims nothing until they pass.
    #[fault(FailoverWaitsLikeFirstClaim = ())]
    pub(crate) fn note_served(&mut self, slot: Slot, owner: NodeId) {
        let (group, _) = slot;
        let name = address_name(&self.config, slot);

        self.assignments.additions.retain(|it| Some(it) != name);
        if !self.is_weakened(group, owner) {
            self.assignments.never_served.retain(|it| Some(it) != name);
        }
    }

    /// The configured addresses that may not be used yet, each with the nodes whose confirmation is missing.
    pub(crate) fn pending_addresses(&self) -> Vec<(Slot, Vec<NodeId>)> {
        let pending = self.assignments.questions.iter().filter(|question| !question.presumed);
        let mut pending: Vec<_> = pending.map(|it| (it.slot, self.awaited_for(it))).collect();
        pending.sort_unstable();
        pending
    }

    fn awaited_for(&self, question: &Question) -> Vec<NodeId> {
        let address = &question.assignment.address;
        let retiring = self.assignments.retiring.iter().any(|(it, _)| it.address == *address);
        // An unreachable peer's confirmation of the VIP's group does not count: it may have lost its stored state
        // since.
        let unconfirmed = |node: &NodeId| {
            question.replies.get(node) != Some(&AssignmentReply::Confirmed)
                || !self.is_reachable(self.now, *node)
        };
        let peers = self.possible_balancers().filter(unconfirmed);
        peers.chain(retiring.then_some(self.config.me)).collect()
    }

    /// Whether another load balancer may be using one of this node's unconfirmed addresses in a different group. This
    /// node's configuration must then not become the reference configuration (rule: safe reference).
    pub(crate) fn may_conflict(&self) -> bool {
        let mut pending = self.assignments.questions.iter().filter(|question| !question.presumed);
        pending.any(|question| {
            self.may_have_removed_master()
                || self.possible_balancers().any(|node| {
                    question.replies.get(&node).is_none_or(|it| *it == AssignmentReply::Conflict)
                })
        })
    }

    /// Whether some load balancer currently has the cluster's reference configuration. An outdated reference may put a
    /// newly added address in a different group (rule: safe reference).
    fn is_reference_current(&self) -> bool {
        let mut digests = self.other_balancers().filter_map(|peer| self.digest_of(peer));
        self.assessment().has_reference
            || digests.any(|digest| self.reference_other_than(digest).is_none())
    }

    /// Completes the removal of VIPs, and activates the VIPs that the peers have confirmed. `is_cleared` says whether
    /// an address has left the kernel and has no call in flight. Returns whether the active addresses have changed.
    #[fault(AddressUnconfirmed: confirmed = true)]
    pub(crate) fn update_assignments(&mut self, is_cleared: impl Fn(Slot) -> bool) -> bool {
        if self.is_written() {
            let stored = self.disk.addresses.as_deref().unwrap_or_default();
            self.assignments.retiring.retain(|(assignment, slot)| {
                stored.contains(assignment) || slot.is_some_and(|slot| !is_cleared(slot))
            });
        }

        // Activate no VIP during a membership change, because a load balancer that was never asked to confirm the VIP
        // could still be elected.
        let knows_members = self.members.settled_voters().is_some();
        let asks_all = knows_members && !self.may_have_removed_master();
        let may_activate = asks_all && self.is_reference_current();

        let mut changed = false;
        for mut question in std::mem::take(&mut self.assignments.questions) {
            let conflict = question.replies.values().any(|it| *it == AssignmentReply::Conflict);
            if question.presumed && conflict {
                question.presumed = false;
                self.assignments.retire(question.slot, &question.assignment);
                changed = true;
            }

            let confirmed = may_activate && self.awaited_for(&question).is_empty();
            if question.presumed {
                // Until this node has joined, its file may omit a load balancer that it must still ask.
                let has_replied = |node: NodeId| question.replies.contains_key(&node);
                if !(knows_members && self.possible_balancers().all(has_replied)) {
                    self.assignments.questions.push(question);
                }
            } else if confirmed {
                let active = self.assignments.active.iter().cloned();
                self.assignments.active = active.chain([question.assignment]).collect();
                changed = true;
            } else {
                self.assignments.questions.push(question);
            }
        }

        changed
    }
}
