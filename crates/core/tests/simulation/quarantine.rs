//! Judges quarantines by the true files, so that a wrong quarantine is harm (I13) and excuses no outage (I10).

use vipward_core::{
    EventKind, GroupId, Input, Output, PersistentState, Request, RoleName, Standing,
};

use crate::clock::Nanos;
use crate::observer::letter;
use crate::oracle::{Files, Rejoin};
use crate::plan::MACHINES;
use crate::world::World;

/// What has happened to the files and machines, as far as the oracle needs it.
#[derive(Clone, Default)]
pub(crate) struct FileHistory {
    /// The winner of the first group's latest election.
    last_master: Option<usize>,
    nodes: [NodeHistory; MACHINES],
}

#[derive(Clone, Default)]
struct NodeHistory {
    /// The last master's files, if a heartbeat has reached this node since any file changed or an election was won.
    master: Option<Files>,
    /// Whether the node has served as the last master since its machine booted.
    is_last_master: bool,
    /// The last version that a scan found loaded.
    observed_load: Option<u8>,
    /// When any node's files last changed or an election was won, on this node's clock.
    changed_at: Nanos,
    /// The state that the daemon last asked to store.
    stored: Option<PersistentState>,
}

impl World {
    /// Whether the oracle forbids quarantining `node`.
    ///
    /// EXEMPTION: I10, I13. A quarantine counts as wrong only if the node could know better: both daemons saw their
    /// loads, a heartbeat of the master arrived after the last change, and no stored state was lost. A repair ends a
    /// node's status as the last master. Reason: Without evidence, quarantine is the intended outcome.
    pub(crate) fn must_be_eligible(&self, node: usize) -> bool {
        let NodeHistory { master, is_last_master, .. } = self.file_history.nodes[node];
        let rejoin =
            Rejoin { files: self.hosts[node].files, master, is_last_master, ..Rejoin::default() };
        self.observer.terms_preserved && rejoin.must_be_eligible()
    }

    /// Records that the nodes can no longer know the master's files.
    pub(crate) fn forget_master_files(&mut self) {
        for (history, host) in self.file_history.nodes.iter_mut().zip(&self.hosts) {
            (history.master, history.changed_at) = (None, host.clock.at(self.now).local);
        }
    }

    /// Records a reboot or a repair, after which a node's files need not be its own latest change.
    pub(crate) fn forget_mastership(&mut self, node: usize) {
        self.file_history.nodes[node].is_last_master = false;
    }

    /// Forgets the history of a starting node whose last write did not reach its disk.
    pub(crate) fn note_stored_history(&mut self, node: usize) {
        let history = &mut self.file_history.nodes[node];
        let after_reboot =
            |state: &PersistentState| PersistentState { in_service: None, ..state.clone() };
        if history.stored.as_ref().map(after_reboot)
            != self.hosts[node].disk.as_ref().map(after_reboot)
        {
            *history = NodeHistory { changed_at: history.changed_at, ..NodeHistory::default() };
        }
    }

    /// Records what `node` can learn from an input.
    pub(crate) fn note_file_knowledge(&mut self, node: usize, input: &Input, has_lease: bool) {
        let last_master = self.file_history.last_master;
        let files = self.hosts[node].files;

        let history = &mut self.file_history.nodes[node];
        history.is_last_master |=
            has_lease && last_master == Some(node) && self.observer.standing(node).is_eligible();
        if matches!(input, Input::Manifest(_)) && files.is_applied() {
            history.observed_load = Some(files.loaded);
        }

        let Input::Request { from, boot, request: Request::Heartbeat(beat), .. } = input else {
            return;
        };
        let master = from.index();
        let is_current = last_master == Some(master)
            && self.master_of(0) == last_master
            && self.boots[master].last() == Some(boot)
            && self.hosts[node].config.is_member(*from)
            && beat.sent_at.as_nanos() > self.file_history.nodes[master].changed_at;
        let is_observed = |node: usize| {
            let host = &self.hosts[node];
            host.reported_files == Some(host.files)
                && self.file_history.nodes[node].observed_load == Some(host.files.loaded)
        };

        if is_current {
            // The files of a master with unconfirmed addresses do not count (rule: safe reference).
            let is_known = is_observed(node)
                && is_observed(master)
                && beat.assignments.is_empty()
                && beat.reference.is_some();
            let files = self.hosts[master].files;
            self.file_history.nodes[node].master =
                (is_known && beat.digest == files.digest()).then_some(files);
        }
    }

    /// Records elections and writes, and checks each quarantine.
    pub(crate) fn check_quarantine(&mut self, node: usize, output: &Output) {
        if let Output::Persist(state) = output {
            self.file_history.nodes[node].stored = Some(*state.clone());
        }
        let Output::Event(event) = output else { return };

        match event.kind {
            EventKind::RoleChanged { to: RoleName::Master, .. }
                if event.group == Some(GroupId(0)) =>
            {
                self.file_history.last_master = Some(node);
                self.forget_master_files();
                (0..MACHINES).for_each(|node| self.forget_mastership(node));
            }
            EventKind::StandingChanged { to: Standing::Quarantined, .. }
                if self.must_be_eligible(node) =>
            {
                self.observer.violate("I13", || {
                    format!("{} is quarantined, but has missed no change", letter(node))
                });
            }
            _ => {}
        }
    }

    /// Makes the same edit on every node without a reload, and then takes `node` through maintenance mode.
    pub(crate) fn edit_all_and_maintain(&mut self, node: usize) {
        let disk = self.any_configuration();
        for node in 0..self.plan.voters() {
            self.change(node, Files { disk, ..self.hosts[node].files });
        }

        for on in [true, false] {
            self.run_for(2 * self.plan.longest_lease);
            self.ask_maintenance(node, node, on);
        }
    }
}
