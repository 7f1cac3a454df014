//! Explains why a command was refused, and what `--force` has overridden.

use vipward_admin::names::Names;
use vipward_core::{
    GroupId, NodeId, Objection, Refusal, StandbyReadiness, Status, Switchover, Waiver,
};

use crate::daemon::heartbeat::event_loop::Command;

/// Describes a refusal, and adds from the status why each node concerned cannot take over and how to fix that.
pub(super) fn explain(
    refusal: &Refusal,
    command: Command,
    status: Option<&Status>,
    names: &Names,
) -> String {
    let message = refusal.describe(|node| names.node(node).to_owned());
    let Some((about, status)) = about(refusal).zip(status) else { return message };
    let (group, waiver) = match command {
        Command::Switchover(switchover) => (Some(switchover.group), switchover.waiver),
        Command::Maintenance(..) | Command::Admit(_) | Command::Bootstrap | Command::Drill(..) => {
            (None, Waiver::Nothing)
        }
    };

    let standbys =
        standbys(status, group).filter(|standby| about.is_none_or(|node| node == standby.node));
    let mut reasons: Vec<String> =
        standbys.flat_map(|standby| reasons_against(standby, waiver, names)).collect();

    let weakened = status.peers.iter().filter(|peer| peer.is_weakened && about.is_none());
    reasons.extend(weakened.map(|peer| {
        let name = names.node(peer.node);
        format!(
            "a weighted check is not passing on {name}: fix it, or first run \
             `sudo vipward switchover GROUP --to {name}`"
        )
    }));

    reasons.sort_unstable();
    reasons.dedup();
    if reasons.is_empty() {
        message
    } else if matches!(refusal, Refusal::Drift(_)) {
        // The reasons include the drift, and suggest the option only if it is enough.
        reasons.join("; ")
    } else {
        format!("{message}. {}", reasons.join("; "))
    }
}

fn standbys(status: &Status, group: Option<GroupId>) -> impl Iterator<Item = &StandbyReadiness> {
    let verdicts = status.verdict.iter();
    let verdicts = verdicts.filter(move |verdict| group.is_none_or(|group| group == verdict.group));
    verdicts.flat_map(|verdict| &verdict.able)
}

/// Why a move to `standby` is refused despite `waiver`, each with its remedy.
fn reasons_against(standby: &StandbyReadiness, waiver: Waiver, names: &Names) -> Vec<String> {
    let name = names.node(standby.node);
    if let Some((why, remedy)) = standby.why.as_deref().zip(standby.remedy.as_deref()) {
        return vec![format!("{name} {why}: {remedy}")];
    }

    let remaining = standby.objections.iter().filter(|objection| objection.waiver() > waiver);
    let is_only_drift = standby.objections == [Objection::Drift];
    let describe = |objection: &Objection| match objection {
        Objection::Drift if is_only_drift => {
            Refusal::Drift(standby.node).describe(|_| name.to_owned())
        }
        Objection::Defect(_) => {
            format!("{}: `sudo vipward status` there shows why", objection.describe(name))
        }
        Objection::Drift | Objection::Preflight | Objection::MovesExhausted => {
            objection.describe(name)
        }
    };
    remaining.map(describe).collect()
}

/// The protections that a forced switchover to `chosen` has overridden, according to the status `before` it.
pub(super) fn overridden(
    switchover: Switchover,
    chosen: NodeId,
    before: &Status,
    names: &Names,
) -> Option<String> {
    let standby =
        standbys(before, Some(switchover.group)).find(|standby| standby.node == chosen)?;
    let objections = standby.objections.iter().filter(|_| switchover.waiver == Waiver::All);

    let overridden: Vec<String> =
        objections.map(|objection| objection.describe(names.node(chosen))).collect();
    (!overridden.is_empty()).then(|| format!("--force has overridden: {}", overridden.join("; ")))
}

/// Whether a refusal is about a node that could not take over (`Some(Some(node))`), about all of them
/// (`Some(None)`), or about something else.
fn about(refusal: &Refusal) -> Option<Option<NodeId>> {
    match refusal {
        Refusal::Silent(node)
        | Refusal::Standing(node, _)
        | Refusal::Unhealthy(node)
        | Refusal::Drift(node)
        | Refusal::Preflight(node)
        | Refusal::RolledBack(node) => Some(Some(*node)),
        Refusal::NoSuccessor => Some(None),
        Refusal::NoMaster
        | Refusal::NotMaster
        | Refusal::NotAMember(_)
        | Refusal::MovesExhausted
        | Refusal::Busy
        | Refusal::Stopping
        | Refusal::CallsPending
        | Refusal::NotElected(_)
        | Refusal::OtherElected(_)
        | Refusal::NotClaimed(_)
        | Refusal::NoAnswer(_)
        | Refusal::NotABalancer(_)
        | Refusal::NotScanned(_)
        | Refusal::Held(_)
        | Refusal::NoMajority
        | Refusal::Restarted(_)
        | Refusal::ClusterLives
        | Refusal::Refuses(..)
        | Refusal::BelongsElsewhere(_)
        | Refusal::NoBetter(..)
        | Refusal::Drill(_)
        | Refusal::OtherSpeaks(_) => None,
    }
}
