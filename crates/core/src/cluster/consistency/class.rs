//! Classifies a load balancer's configuration relative to the master's (rule: configuration class).
//!
//! A node's loaded version is known only if the scans have seen each file as it was at the last reload. Otherwise, it is
//! represented by the list of unloaded files. The loaded version does not cover `vipward.toml`, which is reloaded
//! separately.

use vipward_faults::fault;

use crate::protocol::history::ChangedSide;
use crate::protocol::reference::Loads;
use crate::protocol::types::Digest;

/// How a load balancer's configuration relates to the master's. A better class is less.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum ConfigClass {
    /// The node would serve what the master serves.
    Same,
    /// The node has the reference configuration, but not the master's latest files.
    Lagging,
    /// The node differs, but has missed no change. A rollout may be in progress.
    Drifted,
    /// The node differs, and may have missed a change.
    Outdated,
}

impl ConfigClass {
    /// Whether the node serves what the master has loaded, so that its election needs no exception.
    pub(crate) fn is_current(self) -> bool {
        self <= Self::Lagging
    }
}

/// The reason why a node that differs is [`ConfigClass::Drifted`] or [`ConfigClass::Outdated`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum History {
    /// Neither its configuration nor the reference has changed since it was in service.
    Unchanged,
    /// No other node has been master since.
    LastMaster,
    /// The master has not changed during its planned absence (rule: planned absence).
    Planned,
    /// The master has changed during its planned absence.
    MasterChanged,
    /// It has failed, was edited while it was stopped, or has lost its records.
    Unknown,
}

impl History {
    /// Whether the master may have a change that the node has never had (rule: missed change).
    pub(crate) fn has_missed_change(self) -> bool {
        match self {
            Self::Unchanged | Self::LastMaster | Self::Planned => false,
            Self::MasterChanged | Self::Unknown => true,
        }
    }
}

/// The evidence about one load balancer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConfigFacts {
    pub(super) is_master: bool,
    /// The digest of the node's files on disk.
    pub(super) contents: Option<Digest>,
    /// Whether the node's load balancer has loaded those files.
    pub(super) is_loaded: bool,
    /// Whether the node has exactly the reference configuration. True if there is none yet.
    pub(super) has_reference: bool,
    /// The digest of the master's files on disk. Without it, the reference decides.
    pub(super) master_contents: Option<Digest>,
    pub(super) loads: Loads,

    /// Whether the node has been in service since its machine booted, without an override.
    pub(super) was_in_service: bool,
    /// Whether its configuration and the reference are what they were then.
    pub(super) is_unchanged: bool,
    pub(super) has_won_last_election: bool,
    pub(super) is_absence_planned: bool,
    /// Whether the master has changed since the two nodes were last the same, or may have.
    pub(super) has_master_changed: bool,

    /// Which of the two nodes has changed since then, if that is known.
    pub(super) changed: Option<ChangedSide>,
    /// Whether the node has had a change of its own in service, or during a planned absence.
    pub(super) has_protected_change: bool,
    /// Whether an operator has accepted the node's configuration.
    pub(super) is_admitted: bool,
}

/// The result of the consistency check for one load balancer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Assessment {
    pub(crate) class: ConfigClass,
    pub(crate) reason: History,
    /// Which side has changed; `None` if the node is the same, or if that is unknown.
    pub(crate) changed: Option<ChangedSide>,
    /// Whether copying the master's files would overwrite no change of the node's own.
    pub(crate) may_repair: bool,
    /// Whether the node's digest is the reference, which every voter accepts. A node that is the same may lack it.
    pub(crate) has_reference: bool,
    pub(crate) is_admitted: bool,
    /// Whether the node lacks nothing that the master has loaded, or is admitted. Only then does probation advance.
    pub(crate) is_up_to_date: bool,
}

/// The only comparison on which elections, moves, probation, repairs and the status are based.
#[fault(OlderLoadCounts: is_load_current = true)]
#[fault(MasterContentsIgnored: has_masters_files = facts.has_reference)]
#[fault(MissedEditCountsAsSame: is_same = facts.is_master || has_masters_files || facts.has_reference)]
#[fault(ProbationIgnoresDrift: is_up_to_date = true)]
#[fault(PullOverwritesMaintenance: may_repair = true)]
pub(super) fn assess(facts: &ConfigFacts) -> Assessment {
    let Loads { own, master, is_ahead, .. } = facts.loads;
    let is_load_current = facts.is_loaded || is_ahead || own.is_some() && own == master;
    let has_masters_files = match facts.master_contents {
        Some(_) => facts.contents == facts.master_contents && is_load_current,
        None => facts.has_reference,
    };
    let is_same = facts.is_master || has_masters_files;

    let reason = history(facts);
    let class = if is_same {
        ConfigClass::Same
    } else if facts.has_reference {
        ConfigClass::Lagging
    } else if reason.has_missed_change() {
        ConfigClass::Outdated
    } else {
        ConfigClass::Drifted
    };

    let is_only_ahead =
        (facts.was_in_service || facts.is_absence_planned) && !facts.has_master_changed;
    let is_up_to_date = class.is_current() || is_only_ahead || facts.is_admitted;

    let changed = facts.changed.filter(|_| !is_same);
    let may_repair = !facts.has_protected_change || changed == Some(ChangedSide::Master);

    let ConfigFacts { has_reference, is_admitted, .. } = *facts;
    Assessment { class, reason, changed, may_repair, has_reference, is_admitted, is_up_to_date }
}

#[fault(DaemonRestartQuarantines: is_unchanged = false)]
#[fault(LastMasterQuarantined: is_last_master = false)]
#[fault(UpkeepQuarantines: is_planned = false)]
#[fault(FailureCountsAsPlanned: is_planned = true)]
fn history(facts: &ConfigFacts) -> History {
    let is_unchanged = facts.was_in_service && facts.is_unchanged;
    let is_last_master = facts.was_in_service && facts.has_won_last_election;
    let is_planned = facts.is_absence_planned;

    if is_unchanged {
        History::Unchanged
    } else if is_last_master {
        History::LastMaster
    } else if !is_planned {
        History::Unknown
    } else if facts.has_master_changed {
        History::MasterChanged
    } else {
        History::Planned
    }
}

#[cfg(test)]
mod tests;
