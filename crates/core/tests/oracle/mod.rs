//! The oracle of the consistency check, shared by the rule tests and the simulation. It knows only the true files and
//! what happened to the machines, and nothing of digests, heartbeats or stored state.

/// The configuration of a node: the version on its disk, and the version that its load balancer has loaded.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Files {
    pub(crate) disk: u8,
    pub(crate) loaded: u8,
}

impl Files {
    pub(crate) fn applied(version: u8) -> Self {
        Self { disk: version, loaded: version }
    }

    pub(crate) fn is_applied(self) -> bool {
        self.disk == self.loaded
    }

    /// Whether these files serve what `master` serves now, or will serve after its next reload.
    pub(crate) fn can_replace(self, master: Self) -> bool {
        self == master || self == Self::applied(master.disk)
    }
}

/// The facts about a node that rejoins.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rejoin {
    pub(crate) files: Files,
    /// The files of the last master, unless the node had no opportunity to learn them.
    pub(crate) master: Option<Files>,
    /// The version that a master last loaded.
    pub(crate) release: Option<u8>,
    /// Whether the node was the last master, and has not rebooted since.
    pub(crate) is_last_master: bool,
    /// Whether the node's files and the release are as they were when it left service, and it has not rebooted.
    pub(crate) is_unchanged: bool,
    /// Whether the node returns from maintenance mode, or from a clean stop with the files that it had in service.
    pub(crate) is_planned: bool,
    /// Whether the master has changed its own files since the two nodes were last the same.
    pub(crate) has_missed_change: bool,
}

impl Rejoin {
    /// Whether it would be wrong to quarantine the node.
    pub(crate) fn must_be_eligible(self) -> bool {
        self.master.is_some_and(|master| self.files.can_replace(master))
            || self.release.map(Files::applied) == Some(self.files)
            || self.is_last_master
            || self.is_unchanged
            || self.is_planned && !self.has_missed_change
    }
}
