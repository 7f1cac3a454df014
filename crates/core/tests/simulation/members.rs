//! Membership changes during faults. An operator adds, removes or replaces one voter at a time, as the manual
//! describes, and gives each node its next configuration file after a random delay, so changes may overlap. Refused
//! reloads are retried. Removed machines keep running, some are added again, and some new machines never start.

use std::sync::Arc;

use vipward_core::{Config, Input, Membership, NodeId};

use crate::clock::Nanos;
use crate::faults::Fault;
use crate::machines::{List, added_machine, machine, machines, show};
use crate::plan::{Kind, MACHINES, Plan};
use crate::world::{Event, World};

/// The minimum number of voters, including an arbiter, and the maximum number of changes in a seed.
const MIN_VOTERS: usize = 3;
const MAX_CHANGES: usize = 12;

/// The operator's planned membership changes, and their progress.
#[derive(Clone)]
pub(crate) struct Members {
    /// The successive voter lists. Each differs from the previous one by one voter.
    lists: Vec<List>,
    /// By node: the index of the voter list in its configuration file, or `None` if it has not been given one.
    pub(crate) given: [Option<usize>; MACHINES],
    /// By node: the machines that any of its configuration files has listed.
    ever_listed: [List; MACHINES],
    /// By node: whether the machine has been terminated.
    terminated: [bool; MACHINES],
    /// Whether a node still refuses the newest voter list after the operator has reverted a change. The refusal message
    /// advises `bootstrap`.
    pub(crate) is_deadlocked: bool,
    /// When a node first refused a new voter list, if no node has accepted one since.
    refused: Option<Nanos>,
    /// The index of the newest voter list that reverts an unfinished membership change.
    reverted: Option<usize>,
    /// Since when every node has been configured with the newest voter list, after the fault phase.
    all_updated_at: Option<Nanos>,
}

impl Members {
    pub(crate) fn new(plan: &Plan) -> Self {
        let config = &plan.configs[0];
        let first: List = std::array::from_fn(|node| config.is_member(NodeId(node as u8)));
        let given = first.map(|listed| listed.then_some(0));
        let terminated = [false; MACHINES];
        Self {
            lists: vec![first],
            ever_listed: first.map(|listed| if listed { first } else { List::default() }),
            given,
            terminated,
            refused: None,
            reverted: None,
            is_deadlocked: false,
            all_updated_at: None,
        }
    }

    fn give(&mut self, node: usize, list: usize) {
        self.given[node] = Some(list);
        for (ever, now) in self.ever_listed[node].iter_mut().zip(self.lists[list]) {
            *ever |= now;
        }
    }

    /// Whether the newest list of `stored` only adds a machine that some voter has never been told of, or that has never
    /// been installed. The product may not blame such a list for an outage.
    pub(crate) fn is_premature(&self, stored: &Membership) -> bool {
        let [former] = &stored.former[..] else { return false };
        let voters = machines(&stored.voters);
        added_machine(machines(former), voters).is_some_and(|added| {
            (0..MACHINES).any(|node| voters[node] && !self.ever_listed[node][added])
        })
    }

    fn last(&self) -> List {
        self.lists[self.lists.len() - 1]
    }

    /// Whether a node is in the newest voter list.
    pub(crate) fn is_listed(&self, node: usize) -> bool {
        self.last()[node]
    }

    pub(crate) fn listed(&self) -> impl Iterator<Item = usize> + use<> {
        let list = self.last();
        (0..MACHINES).filter(move |node| list[*node])
    }

    pub(crate) fn changes(&self) -> u64 {
        self.lists.len() as u64 - 1
    }

    /// Whether any voter list in `known` has permanently lost its majority. Terminated voters count as lost. If the
    /// newest list contains a terminated voter, the membership change cannot complete, so the voters being removed
    /// count as lost too.
    fn is_lost(&self, known: &Membership) -> bool {
        let place = |at: &str| (0..MACHINES).find(|node| machine(*node) == at);
        let is_retired = |node: usize| self.given[node].is_none() && !self.is_listed(node);
        let is_gone = |node: usize| self.terminated[node] || is_retired(node);
        let survives = |at: &str| !place(at).is_some_and(is_gone); // The arbiter always survives.
        let ends = known.voters.iter().all(|(_, at)| survives(at));
        let asked = |at: &str| ends || known.voters.iter().any(|(_, other)| other == at);
        known.lists().any(|list| {
            let left = list.iter().filter(|(_, at)| survives(at) && asked(at)).count();
            2 * left <= list.iter().count()
        })
    }

    /// The index of the next voter list to give a node. `None` if there is none, as for a new machine that was removed
    /// before it started.
    fn next(&self, node: usize) -> Option<usize> {
        let Some(given) = self.given[node] else {
            return self.is_listed(node).then_some(self.lists.len() - 1);
        };
        (given + 1..self.lists.len()).find(|list| self.lists[*list][node])
    }

    /// Whether voter list `next` adds or re-adds `node`, which must then start with an empty disk. Reverting an
    /// unfinished removal does not count as re-adding.
    fn was_removed(&self, node: usize, next: usize) -> bool {
        let Some(given) = self.given[node] else { return true };
        let never_ran = |list: &List| (0..MACHINES).any(|it| list[it] && self.given[it].is_none());
        let reverted = self.lists[next] == self.lists[given]
            && (self.reverted == Some(next)
                || next == given + 2 && never_ran(&self.lists[given + 1]));
        next > given + 1 && !reverted
    }

    /// Whether every surviving machine in the newest voter list has been configured with that list.
    pub(crate) fn all_have_newest_file(&self) -> bool {
        self.listed().all(|node| self.terminated[node] || self.next(node).is_none())
    }
}

/// A node's response to a configuration file with a new voter list.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ReloadResult {
    Accepted,
    Refused,
    /// The node refuses the configuration, but would accept it with an empty state directory.
    NeedsEmptyDisk,
}

impl ReloadResult {
    fn refused(refusals: &[String]) -> Self {
        let advised = refusals.iter().all(|it| it.contains("empty its state directory"));
        if advised { Self::NeedsEmptyDisk } else { Self::Refused }
    }
}

impl World {
    /// Whether a machine is provisioned and not permanently dead, so that its daemon can start.
    pub(crate) fn is_provisioned(&self, node: usize) -> bool {
        self.members.given[node].is_some()
            && !self.members.terminated[node]
            && !self.is_permanently_dead(node)
    }

    /// The configuration of a node in the newest voter list, or the initial one if the voters never change.
    pub(crate) fn last_config(&self) -> Arc<Config> {
        let listed = self.members.listed().find(|_| self.plan.changes_voters);
        Arc::clone(listed.map_or(&self.plan.configs[0], |node| &self.hosts[node].config))
    }

    /// Plans the next membership change once every node has the newest voter list. The previous change may still be in
    /// progress.
    ///
    /// EXEMPTION: I1, I3. The simulated operator does not change the membership before the first bootstrap. After each
    /// membership change, the operator reloads all nodes before the next change. At least one voter always keeps its
    /// stored state. If the addition of a machine is reverted, that machine is not started afterwards. Reason: This is
    /// the documented procedure. A separate test enumerates operator actions, including those that depart from this
    /// procedure.
    pub(crate) fn change_voters(&mut self) {
        if self.members.lists.len() > MAX_CHANGES
            || self.has_no_cluster()
            || !self.members.all_have_newest_file()
            || self.members_changing().is_some() && self.rng.percent(50)
        {
            return;
        }
        match self.rng.below(10) {
            0..3 => self.refresh(),
            3 => self.lose_voter(),
            _ => self.change_one(),
        }
    }

    fn change_one(&mut self) {
        let list = self.members.last();
        let repaired_list = self.repaired_list(list, &self.members.terminated);
        let next = repaired_list.or_else(|| (0..8).find_map(|_| self.draw_change(list)));
        let Some(next) = next else { return };
        self.next_list(next);
        for node in 0..self.plan.voters() {
            let at = self.now + self.rng.between(0, 4 * self.plan.lease);
            if next[node] {
                self.queue.push(at, Event::Fault(Fault::GiveNextFile { node }));
                let is_new = !list[node] && self.members.given[node].is_none();
                if is_new && self.rng.percent(15) && self.may_be_lost(node) {
                    self.trace.line(self.now, node, || "NEVER STARTS".into());
                    self.members.terminated[node] = true;
                }
            } else if list[node] && self.rng.percent(30) {
                self.stop(node);
            }
        }
    }

    fn next_list(&mut self, next: List) {
        let last = self.members.last();
        self.trace.line(self.now, MACHINES, || format!("VOTERS {} -> {}", show(last), show(next)));
        self.members.lists.push(next);
    }

    /// A voter dies permanently, perhaps in the middle of a change.
    fn lose_voter(&mut self) {
        let node = self.rng.index(self.plan.voters());
        if self.members.is_listed(node) && self.may_be_lost(node) {
            self.terminate(node);
        }
    }

    /// A machine dies, and never comes back.
    pub(crate) fn terminate(&mut self, node: usize) {
        self.trace.line(self.now, node, || "IS GONE FOR GOOD".into());
        self.members.terminated[node] = true;
        self.crash(node, true);
        self.hosts[node].up = false;
        self.hosts[node].kernel = Default::default();
    }

    /// Whether a valid voter list of surviving machines could still be reached if `node` were terminated.
    pub(crate) fn may_be_lost(&self, node: usize) -> bool {
        let mut terminated = self.members.terminated;
        terminated[node] = true;
        let mut list = self.members.last();
        while let Some(next) = self.repaired_list(list, &terminated) {
            list = next;
        }
        (0..MACHINES).all(|node| !(list[node] && terminated[node]))
    }

    /// Returns `list` without one of its terminated machines. If possible, a surviving machine takes that place, even a
    /// former voter.
    fn repaired_list(&self, list: List, terminated: &List) -> Option<List> {
        let out = (0..MACHINES).find(|node| list[*node] && terminated[*node])?;
        let mut without = list;
        without[out] = false;
        let (machines, first) = (self.plan.voters(), self.members.lists.len());
        let added = (first..first + machines).map(|node| node % machines);
        let added = added.filter(|node| !list[*node] && !terminated[*node]);
        let mut replaced = added.map(|added| {
            let mut next = without;
            next[added] = true;
            next
        });
        replaced
            .find(|next| self.is_valid_list(next))
            .or_else(|| self.is_valid_list(&without).then_some(without))
    }

    /// Returns a voter list in which a terminated machine is replaced. If no spare machine is left, the replacement
    /// reuses the network addresses of a machine that was removed earlier.
    fn replace_lost(&mut self) -> Option<List> {
        let (last, terminated) = (self.members.last(), self.members.terminated);
        let has_lost_voter = self.members.listed().any(|node| terminated[node]);
        if let Some(before) = self.list_before_deferred_addition().filter(|_| has_lost_voter) {
            return Some(before);
        }

        self.repaired_list(last, &terminated).or_else(|| {
            let next =
                self.repaired_list(last, &std::array::from_fn(|it| terminated[it] && last[it]))?;
            self.members.terminated =
                std::array::from_fn(|it| terminated[it] && (last[it] || !next[it]));
            Some(next)
        })
    }

    /// The list to which the manual has the operator revert if a voter dies during an addition.
    fn list_before_deferred_addition(&self) -> Option<List> {
        let last = self.members.last();
        let survivors = self.members.listed().filter(|node| !self.members.terminated[*node]);
        let stored: Vec<List> = survivors
            .filter_map(|node| self.hosts[node].disk.as_ref()?.membership.as_ref())
            .map(|membership| machines(&membership.voters))
            .collect();

        let before = stored.iter().copied().find(|list| added_machine(*list, last).is_some());
        before.filter(|_| !stored.contains(&last))
    }

    /// Simulates an Auto Scaling instance refresh: several voters are replaced simultaneously by machines with the same
    /// names. The new machines start with the final voter list. The old ones stop before or after that, or keep
    /// running. The remaining voters get one change at a time, and may be restarted.
    fn refresh(&mut self) {
        let mut list = self.members.last();
        let most = 1 + self.rng.index(self.members.listed().count() - 1);
        let first = self.rng.index(MACHINES);
        let (mut new, mut old) = (Vec::new(), Vec::new());

        for out in (first..first + MACHINES).map(|node| node % MACHINES) {
            let nodes = &self.plan.configs[0].nodes;
            let twin = |added: &usize| {
                let same = nodes[*added].name == nodes[out].name;
                same && !list[*added] && !old.contains(added) && !self.members.terminated[*added]
            };
            if new.len() == most || !list[out] || new.contains(&out) {
                continue;
            }
            let Some(added) = (0..self.plan.voters()).find(twin) else { continue };
            let mut next = list;
            (next[out], next[added]) = (false, true);
            if !self.keeps_member_with_state(&next) {
                continue;
            }

            list = next;
            self.next_list(list);
            old.push(out);
            new.push(added);
        }

        let lease = self.plan.lease;
        for node in &new {
            self.reset_with_list(*node, self.members.lists.len() - 1);
            let at = self.now + self.rng.between(0, 6 * lease);
            self.queue.push(at, Event::Boot { node: *node });
        }

        for node in old {
            let at = self.now + self.rng.between(0, 6 * lease);
            let end = match self.rng.below(4) {
                0 => continue, // The old machine keeps running.
                1 => Fault::Strikes(Kind::Stop, node),
                2 => Fault::Strikes(Kind::HostDeath, node),
                _ => Fault::Terminate { node },
            };
            self.queue.push(at, Event::Fault(end));
        }

        for node in self.members.listed().filter(|node| !new.contains(node)) {
            let at = self.now + self.rng.between(0, 8 * lease);
            self.queue.push(at, Event::Fault(Fault::GiveNextFile { node }));
            if self.rng.percent(40) {
                let at = self.now + self.rng.between(0, 8 * lease);
                self.queue.push(at, Event::Fault(Fault::Strikes(Kind::Crash, node)));
            }
        }
    }

    /// Removes, adds or replaces one random voter.
    fn draw_change(&mut self, mut list: List) -> Option<List> {
        let machines = self.plan.voters();
        let (out, added) = (self.rng.index(machines), self.rng.index(machines));
        let (removes, adds) = self.rng.pick(&[(true, false), (false, true), (true, true)]);
        if removes && !std::mem::replace(&mut list[out], false) {
            return None;
        }
        if adds && (std::mem::replace(&mut list[added], true) || removes && added == out) {
            return None;
        }
        let survives = !adds || !self.members.terminated[added];
        (survives && self.is_valid_list(&list) && self.keeps_member_with_state(&list))
            .then_some(list)
    }

    /// Whether the voter list keeps at least one node that has the cluster membership on disk, so that new nodes can
    /// join through it. Recently added nodes may not have stored the membership yet.
    fn keeps_member_with_state(&self, list: &List) -> bool {
        let has_list = |node: &usize| {
            let disk = self.hosts[*node].disk.as_ref();
            self.is_provisioned(*node) && disk.is_some_and(|disk| disk.membership.is_some())
        };
        let had = self.members.listed().any(|node| has_list(&node));
        !had || (0..self.plan.voters()).any(|node| list[node] && has_list(&node))
    }

    /// Whether the list is a valid configuration.
    fn is_valid_list(&self, list: &List) -> bool {
        let nodes = &self.plan.configs[0].nodes;
        let listed = || (0..self.plan.voters()).filter(|node| list[*node]);
        let twice = listed().any(|a| listed().any(|b| a < b && nodes[a].name == nodes[b].name));
        let balancers = listed().filter(|node| !nodes[*node].witness).count();
        let fits = match self.plan.storage {
            // An arbiter requires exactly two load balancers.
            Some(_) => balancers == MIN_VOTERS - 1 && listed().count() == balancers,
            None => balancers > 0 && listed().count() >= MIN_VOTERS,
        };
        fits && !twice
    }

    /// Gives a node a configuration file with its next voter list. If the node refuses it, the operator retries later.
    pub(crate) fn give_next_file(&mut self, node: usize) {
        let Some(next) = self.members.next(node).filter(|_| !self.members.terminated[node]) else {
            return;
        };

        let again = self.now + self.rng.between(self.plan.heartbeat, 4 * self.plan.lease);
        self.report_self_test(node);

        let mut needs_empty_disk = self.members.was_removed(node, next);
        let waits =
            self.hosts[node].frozen.is_some() || !needs_empty_disk && self.is_ahead(node, next);
        let newest = self.members.lists.len() - 1;
        let takes = if waits {
            None
        } else if needs_empty_disk || self.reload_result(node, next) == ReloadResult::Accepted {
            Some(next)
        } else if self.members.lists[newest][node] {
            // A node that missed one change may accept the newest voter list directly. One that missed several
            // completed changes starts with an empty disk, if its refusal message advises that.
            let given = self.reload_result(node, newest);
            needs_empty_disk =
                given == ReloadResult::NeedsEmptyDisk && self.others_have(node, newest);
            (given == ReloadResult::Accepted || needs_empty_disk).then_some(newest)
        } else {
            None
        };
        let Some(next) = takes else {
            if self.faults {
                self.queue.push(again, Event::Fault(Fault::GiveNextFile { node }));
            }
            return;
        };

        if needs_empty_disk {
            self.reset_with_list(node, next);
        } else {
            self.trace.line(self.now, node, || format!("IS TOLD list {next}"));
            // A node without a stored membership accepts any voter list, so its acceptance does not count as progress.
            if self.hosts[node].disk.as_ref().is_some_and(|it| it.membership.is_some()) {
                self.members.refused = None;
            }
            let config = self.file(node, next);
            self.members.give(node, next);
            self.hosts[node].config = Arc::clone(&config);
            let incarnation = self.hosts[node].incarnation;
            self.local(node, incarnation, Input::Reload(config));
        }

        if self.hosts[node].process.is_none() {
            self.queue.push(again, Event::Boot { node });
        }
    }

    /// Whether all other nodes were given this voter list and have stored it as their only active one. The disk alone
    /// proves nothing, because a removed node may have the same list from earlier.
    fn others_have(&self, node: usize, list: usize) -> bool {
        let voters = self.file(node, list).voters();
        let has = |node: usize| {
            let membership =
                self.hosts[node].disk.as_ref().and_then(|disk| disk.membership.as_ref());
            self.members.given[node] == Some(list)
                && membership.is_some_and(|it| it.is_settled() && it.voters == voters)
        };
        let others =
            self.members.listed().filter(|other| *other != node && self.is_provisioned(*other));
        let mut others = others.peekable();
        others.peek().is_some() && others.all(has)
    }

    /// Gives a new or re-added machine an empty disk, and a configuration with the voter list at index `list`.
    fn reset_with_list(&mut self, node: usize, list: usize) {
        self.trace.line(self.now, node, || format!("BEGINS ANEW with list {list}"));
        self.crash(node, false);
        if self.hosts[node].disk.take().is_some() {
            self.observer.terms_preserved = false;
        }
        self.observer.disk_emptied(node);
        self.hosts[node].disk_before = None;
        self.hosts[node].config = self.file(node, list);
        self.members.give(node, list);
    }

    /// Builds a node's configuration with the voter list at index `list`.
    fn file(&self, node: usize, list: usize) -> Arc<Config> {
        let mut config = self.hosts[node].config.as_ref().clone();
        for (node, listed) in config.nodes.iter_mut().zip(self.members.lists[list]) {
            node.gone = !listed;
        }
        Arc::new(config)
    }

    /// How the daemon on `node` responds to voter list `list`: on a reload if it is running, and otherwise at startup.
    fn reload_result(&mut self, node: usize, list: usize) -> ReloadResult {
        let config = self.file(node, list);
        let host = &self.hosts[node];
        if let Some(process) = &host.process {
            let refusals = process.node.reload_refusals(&config);
            if refusals.is_empty() {
                return ReloadResult::Accepted;
            }
            self.trace.line(self.now, node, || format!("REFUSES list {list}: {refusals:?}"));
            if refusals.iter().any(|refusal| refusal.contains("stop its daemon")) {
                // Follow the refusal's advice: stop the removed nodes, so that a master among them switches over.
                let list = self.members.lists[list];
                (0..self.plan.voters()).filter(|out| !list[*out]).for_each(|out| self.stop(out));
            }
            if self.members.is_listed(node) {
                self.give_earlier_file(self.members.given[node].unwrap_or_default());
            }
            self.members.refused.get_or_insert(self.now);
            return ReloadResult::refused(&refusals);
        }
        let known = host.disk.as_ref().and_then(|disk| disk.membership.as_ref());
        let refusal = known.and_then(|known| known.change_to(&config.voters()).err());
        refusal.map_or(ReloadResult::Accepted, |refusal| ReloadResult::refused(&[refusal]))
    }

    /// Rolls machines that have not joined yet back from a newer voter list to `list`. The membership change to `list`
    /// could not complete otherwise.
    fn give_earlier_file(&mut self, list: usize) {
        for node in 0..self.plan.voters() {
            let disk = self.hosts[node].disk.as_ref();
            let has_list = disk.is_some_and(|disk| disk.membership.is_some());
            let ahead = self.members.given[node].is_some_and(|given| given > list);
            if self.members.lists[list][node] && ahead && !has_list && self.is_provisioned(node) {
                self.trace.line(self.now, node, || format!("IS TOLD list {list} again"));
                let config = self.file(node, list);
                self.members.give(node, list);
                self.hosts[node].config = Arc::clone(&config);
                let incarnation = self.hosts[node].incarnation;
                self.local(node, incarnation, Input::Reload(config));
            }
        }
    }

    /// The simulated operator abandons the planned voter lists that no member accepts, and continues from the last
    /// accepted list.
    fn abandon_changes(&mut self) {
        self.members.refused = None;
        let has_list = |node: &usize| {
            let disk = self.hosts[*node].disk.as_ref();
            self.is_provisioned(*node) && disk.is_some_and(|disk| disk.membership.is_some())
        };
        let accepted = (0..self.plan.voters()).filter(has_list);
        let Some(last) = accepted.filter_map(|node| self.members.given[node]).max() else { return };
        if last + 1 == self.members.lists.len() {
            // Some member has accepted the newest voter list, but the change is stuck, so revert it.
            if last > 0 && self.members.reverted.is_none() {
                self.members.reverted = Some(last + 1);
                self.next_list(self.members.lists[last - 1]);
            } else {
                self.members.is_deadlocked = true;
            }
            return;
        }
        self.trace.line(self.now, MACHINES, || format!("LISTS after {last} are withdrawn"));
        self.members.lists.truncate(last + 1);
        for node in 0..self.plan.voters() {
            if self.members.given[node].is_some_and(|given| given > last) {
                let first = (0..=last).find(|list| self.members.lists[*list][node]);
                self.crash(node, false);
                self.members.given[node] = None;
                if let Some(list) = first {
                    self.reset_with_list(node, list);
                }
            }
        }
    }

    /// Whether `node` has no stored membership, and would get this voter list before any member has it.
    fn is_ahead(&self, node: usize, list: usize) -> bool {
        let has_list = |node: usize| {
            let disk = self.hosts[node].disk.as_ref();
            disk.is_some_and(|disk| disk.membership.is_some())
        };
        let listed = self.members.listed().filter(|node| self.is_provisioned(*node));
        let mut others = listed.filter(|other| *other != node && has_list(*other)).peekable();
        !has_list(node)
            && others.peek().is_some()
            && others.all(|other| self.members.given[other] < Some(list))
    }

    /// After the last fault, the operator replaces terminated machines, gives every node the newest voter list, and
    /// then terminates the removed machines.
    pub(crate) fn members_settle(&mut self) {
        if !self.plan.changes_voters {
            return;
        }
        let time_limit = 20 * self.plan.longest_lease;
        if self.members.refused.is_some_and(|since| self.now > since + time_limit) {
            self.abandon_changes();
        }
        if self.members.all_have_newest_file()
            && let Some(next) = self.replace_lost()
        {
            self.next_list(next);
        }
        for node in 0..self.plan.voters() {
            self.give_next_file(node);
        }
        if !self.members.all_have_newest_file() {
            self.members.all_updated_at = None;
            return;
        }
        // Removed machines still vote until the membership change completes, so they keep running. With an arbiter the
        // wait is limited, because a removed machine keeps the arbiter's vote for as long as it runs.
        let all_updated_at = *self.members.all_updated_at.get_or_insert(self.now);
        let long = self.plan.storage.is_some() && self.now > all_updated_at + time_limit;
        if self.members_changing().is_some() && !long {
            return;
        }
        for node in 0..self.plan.voters() {
            if !self.members.is_listed(node) && !self.members.terminated[node] {
                self.terminate(node);
            }
        }
    }

    /// Switches off the machines that are not in the newest voter list, and erases their disks.
    pub(crate) fn retire_others(&mut self) {
        for node in 0..self.plan.voters() {
            if self.is_provisioned(node) && !self.members.is_listed(node) {
                self.trace.line(self.now, node, || "IS SWITCHED OFF".into());
                self.crash(node, true);
                self.hosts[node].disk = None;
                self.observer.disk_emptied(node);
                self.hosts[node].kernel = Default::default();
                self.observer.terms_preserved = false;
                self.members.given[node] = None;
            }
        }
    }

    /// The voters that have permanently lost their quorum.
    pub(crate) fn stuck(&self) -> Vec<usize> {
        let list_of = |node: usize| self.hosts[node].disk.as_ref()?.membership.as_ref();
        let lost = |node: &usize| list_of(*node).is_some_and(|known| self.members.is_lost(known));
        let left = self.members.listed().filter(|node| self.is_provisioned(*node));
        left.filter(|_| self.plan.changes_voters).filter(lost).collect()
    }

    /// Prepares a manual bootstrap: configures one node with the newest voter list, and also erases the disks of the
    /// other nodes that have lost quorum. Returns the node on which to run `bootstrap`, once it has that list.
    pub(crate) fn prepare_bootstrap(&mut self) -> Option<usize> {
        let newest = self.members.lists.len() - 1;
        let nodes = &self.plan.configs[0].nodes;
        let mut left = self.stuck();
        if left.is_empty() {
            left = self.members.listed().filter(|node| self.is_provisioned(*node)).collect();
        }
        let best = left.iter().copied().max_by_key(|node| !nodes[*node].witness)?;
        for node in left {
            let disk = self.hosts[node].disk.as_ref();
            let has_list = disk.is_some_and(|disk| disk.membership.is_some());
            if node != best && (has_list || self.members.given[node] != Some(newest)) {
                self.reset_with_list(node, newest);
                self.queue.push(self.now + self.plan.heartbeat, Event::Boot { node });
            }
        }
        if self.members.given[best] == Some(newest) {
            return Some(best);
        }
        self.crash(best, false);
        self.hosts[best].config = self.file(best, newest);
        self.members.give(best, newest);
        self.queue.push(self.now + self.plan.heartbeat, Event::Boot { node: best });
        None
    }

    /// Describes the unfinished membership change, or returns `None` if every voter uses only the newest voter list.
    pub(crate) fn members_unsettled(&self) -> Option<String> {
        self.members_changing().filter(|_| self.plan.changes_voters)
    }

    fn members_changing(&self) -> Option<String> {
        if !self.members.all_have_newest_file() {
            return Some(format!("not all accept their next list: {:?}", self.members.given));
        }
        let in_force = |node: &usize| {
            let host = &self.hosts[*node];
            let membership = host.disk.as_ref().and_then(|disk| disk.membership.as_ref());
            membership.is_some_and(|it| it.is_settled() && it.voters == host.config.voters())
        };
        let node = self.members.listed().find(|node| !in_force(node))?;
        Some(format!("the change of the voters is not over at {node}"))
    }
}
