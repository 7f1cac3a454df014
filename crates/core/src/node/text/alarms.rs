//! The messages of the alarms that a node raises.

use crate::cluster::consistency::ConfigClass;
use crate::cluster::shared::Shared;
use crate::election::evacuation::EvacuationState;
use crate::election::group::Group;
use crate::election::prevention::StayReason;
use crate::node::Node;
use crate::protocol::input::{ClockSkew, Mismatch};
use crate::protocol::status::{LvsSyncProgress, Pending};
use crate::protocol::types::{NodeId, Term, Timestamp};

pub(crate) const TERMS_EXHAUSTED: &str = "the election term has reached its maximum, which indicates corrupt state: stop all daemons, empty \
    their state directories, delete any arbiter records, and start them";
pub(crate) const MOVES_EXHAUSTED: &str = "the group has reached moves_per_hour: optional moves are refused, and failover from an \
    unreachable master is delayed; find the cause with `sudo vipward events --all`";
pub(crate) const STATE_NOT_WRITABLE: &str = "cannot write to the state directory; free disk space or fix its permissions, and avoid \
    restarting this node until then";
pub(crate) const REPAIR_WOULD_OVERWRITE: &str =
    "it would overwrite a change that only this node has";
pub(crate) const REPAIR_TIMED_OUT: &str = "it timed out after ten minutes";
pub(crate) const REPAIR_INEFFECTIVE: &str =
    "the configuration still differs after applying the fetched files";
pub(crate) const CHANGE_AWAITS_ARBITER: &str = "this node is master, and needs the arbiter's vote to replace the removed voter, but cannot get it";

pub(crate) fn no_quorum(shared: &Shared, silent: &[String], cut_off: bool) -> String {
    let missing = shared.missing_votes(silent);
    let missing = missing.as_deref().unwrap_or("a majority of voters is unreachable");
    match cut_off {
        true => format!(
            "this node has no quorum: {missing}; the other nodes may have a master, so run `vipward \
             status` there"
        ),
        false => format!("quorum is lost, so no failover is possible: {missing}"),
    }
}

pub(crate) fn implausible_own_term(seen: Term) -> String {
    format!(
        "this node's state contains the implausible term {}, so its peers ignore it; stop this daemon, \
         empty its state directory, and start it",
        seen.0
    )
}

pub(crate) fn links_down(name: &str, silent: &[String]) -> String {
    let which = silent.join(" and link ");
    format!(
        "link {which} to {name} is down, and a further link failure may partition the nodes; \
         `sudo vipward check --cloud` tests each link"
    )
}

/// The message about interruptions that the cloud has scheduled for this machine, if any. `state` is that of the group
/// that is furthest from leaving the machine.
pub(crate) fn instance_event(shared: &Shared, state: Option<EvacuationState>) -> Option<String> {
    let announced = shared.notices.iter().map(|notice| notice.what.to_string());
    let announced = announced.collect::<Vec<_>>().join("; ");
    let follows = match state {
        _ if shared.is_witness() => "no failover may be possible while this witness is down",
        None if shared.must_leave() => "this node is not master of any group",
        None => "until then, this node has the lowest rank in elections",
        Some(EvacuationState::Moving) => "its groups are switching over",
        Some(EvacuationState::Overridden) => {
            "a group was switched over to this node after the notice, so it stays until 15 minutes before the event"
        }
        Some(EvacuationState::MovesExhausted) => {
            "a group has reached `moves_per_hour`, which delays its switchover"
        }
        Some(EvacuationState::Retrying) => {
            "its groups have not switched over yet, and will try again; see `sudo vipward events`"
        }
        Some(EvacuationState::NoSuccessor) => {
            "no standby can take over, so the service will go down with this machine; see `sudo vipward status`"
        }
    };
    (!announced.is_empty()).then(|| format!("{announced}; {follows}"))
}

pub(crate) fn lvs_sync_lags(master: &str, followed: &LvsSyncProgress) -> String {
    format!(
        "of the {} connections through {master}, only {} are synchronized to this node, and a failover \
         would break the rest; check that the UDP port of [lvs] is open between the two nodes, and UDP 8848 on the interface vipward-sync",
        followed.of, followed.known
    )
}

pub(crate) fn clock_skew(name: &str, skew: ClockSkew) -> String {
    let (by, how) = match skew {
        ClockSkew::Ahead(by) => (by, "ahead of"),
        ClockSkew::Behind(by) => (by, "behind"),
    };
    format!(
        "the clock of {name} is {} s {how} this node's, so their event timestamps are not comparable; \
         run `timedatectl` on both",
        by.as_secs()
    )
}

/// The message that lists this machine's degraded metrics, if any, and their effect on its groups. `serving` is the
/// number of groups that this node serves.
pub(crate) fn degraded(
    shared: &Shared,
    now: Timestamp,
    serving: usize,
    stuck: Option<&StayReason>,
) -> Option<String> {
    let declines = shared.host_health.current(now).map_or(&[][..], |it| &it.declines);
    let what: Vec<&str> = declines.iter().map(|it| &*it.what).collect();

    let moves = shared.host_health.reason_to_leave(now).is_some();
    let follows = match (serving, stuck, shared.is_degraded()) {
        (0, ..) => "a different node is master".to_owned(),
        (_, Some(stuck), _) => format!("it remains master: {}", stuck.why()),
        (_, None, Some(true)) => "its groups switch over if a standby is healthier".into(),
        (_, None, _) if moves => {
            "[prevention] is in watch mode, so nothing moves automatically: switch its groups over by hand".into()
        }
        (_, None, _) => "this signal does not trigger a switchover".into(),
    };

    let who = match stuck {
        Some(StayReason::Shared(_)) => "this machine and its peer are degraded",
        Some(StayReason::Alone(_) | StayReason::Limited(_)) | None => "this machine is degraded",
    };
    (!what.is_empty()).then(|| format!("{who}: {}; {follows}", what.join(", ")))
}

pub(crate) fn caused_by_load(signal: &str) -> String {
    format!(
        "{signal}: the problem followed the traffic, so this signal triggers no switchover for a day; add \
         capacity to the load balancers"
    )
}

pub(crate) fn config_unreadable(problems: &str) -> String {
    format!(
        "{problems}; this node cannot be verified as in sync until the daemon can read every entry, or \
         `[consistency]` excludes it (in `files`, with a `!` pattern)"
    )
}

pub(crate) fn balancer_not_running(shared: &Shared) -> String {
    let effect = match shared.consistency.reference() {
        Some(_) => "a node with the previous one still counts as in sync",
        None => "without a reference no node is ever quarantined",
    };
    format!(
        "`consistency.applied` names no running load balancer, so this configuration cannot become the \
         reference, and {effect}; start the load balancer, or correct the path"
    )
}

pub(crate) fn config_unapplied(unapplied: &str) -> String {
    format!(
        "changed on disk, but not loaded by the load balancer: {unapplied}; reload the load balancer (in a \
         container, a template or a single mounted file requires a restart)"
    )
}

pub(crate) fn repaired(name: &str, files: u32) -> String {
    format!(
        "this node fetched and loaded the configuration of {name} ({files} changed); any replaced \
         files are in pull/backups in the state directory"
    )
}

pub(crate) fn repair_failed(name: &str, what: &str) -> String {
    format!(
        "the repair from {name} failed: {what}; if this persists, review `sudo vipward diff {name}`, and run \
         `sudo vipward sync` on the node with the wrong files"
    )
}

pub(crate) fn implausible_peer(name: &str, what: &str) -> String {
    format!(
        "{name} sent the implausible {what}, so its messages are ignored; stop its daemon, empty its \
         state directory, and start it"
    )
}

pub(crate) fn duplicate_process(name: &str) -> String {
    format!("two processes use the node name {name}: stop one of them")
}

pub(crate) fn duplicate_machine(name: &str, known: &str, at: &str) -> String {
    format!(
        "two machines use the node name {name}: the member at {known}, and one at {at}; if \
         the second is a replacement, update [[nodes]] and reload, otherwise stop it"
    )
}

pub(crate) fn membership_inactive(refusal: &str) -> String {
    format!("the [[nodes]] of the configuration file is not active: {refusal}")
}

pub(crate) fn membership_changing(missing: &str) -> String {
    format!(
        "a membership change is in progress, and {missing}; until then, quorum requires a majority of both the \
         old and the new members"
    )
}

pub(crate) fn unlisted(refused_by: &str) -> String {
    format!(
        "[[nodes]] on {refused_by} does not list this node with these links: if this node was removed, \
         stop its daemon; if it is new, update and reload the other nodes"
    )
}

impl Node {
    /// The message of `redundancy-lost`, if a voter is unavailable or reachable in only one direction. `silent` names
    /// the unreachable nodes.
    pub(crate) fn redundancy_message(&self, silent: &[String]) -> Option<String> {
        let one_way: Vec<String> = self.one_way_peers().map(|it| it.message()).collect();
        let lost = match self.shared.missing_votes(silent) {
            Some(missing) => missing,
            None if !silent.is_empty() => format!("unreachable: {}", silent.join(", ")),
            None if !one_way.is_empty() => one_way.join("; "),
            None => return None,
        };
        Some(format!("the cluster cannot tolerate a further failure: {lost}"))
    }

    pub(crate) fn why_addition_deferred(&self) -> Option<String> {
        let added = self.shared.config.name(self.shared.pending_addition()?);
        let awaited = self.shared.awaited_for_addition();
        (!awaited.is_empty()).then(|| {
            format!(
                "{added} becomes a voter when every node is running with this [[nodes]]; start or reload {}",
                self.names(&awaited)
            )
        })
    }

    /// A group's health assessment as one message: summary, causes and remedies.
    pub(crate) fn verdict_message(&self, group: &Group, now: Timestamp) -> String {
        let verdict = self.verdict_on(group, now);
        let mut text = verdict.sentence.to_string();
        if !verdict.why.is_empty() {
            text += &format!(". Cause: {}", verdict.why.join("; "));
        }
        if !verdict.remedy.is_empty() {
            text += &format!(". Action: {}", verdict.remedy.join("; "));
        }
        text
    }

    pub(crate) fn refusal_message(&self, peer: NodeId, differs: Mismatch) -> String {
        let name = self.shared.config.name(peer);
        let (why, remedy) = (differs.describe(), self.mismatch_remedy(&[peer], differs));
        if differs == Mismatch::Outdated {
            return format!("{name} {}; {remedy}", differs.predicate());
        }
        format!("{name} and this node reject each other: {why}; {remedy}")
    }

    pub(crate) fn drift_message(&self, node: NodeId) -> String {
        let (name, remedy) = (self.shared.config.name(node), self.drift_remedy(node));
        format!("the configuration of {name} differs from {}; {remedy}", self.drift_baseline(node))
    }

    /// Names the configuration from which `node` has drifted.
    pub(super) fn drift_baseline(&self, node: NodeId) -> &'static str {
        match self.shared.class_of(node).is_some_and(ConfigClass::is_current)
            && self.shared.config.is_balancer(node)
        {
            true => "the master's files",
            false => "the reference",
        }
    }

    pub(crate) fn pending_message(&self, first: &Pending, others: usize) -> String {
        let config = &self.shared.config;
        let group = config.group(first.group);
        let group_name = group.map_or("?", |group| group.name.as_str());
        let address = first.address.and_then(|id| group?.address_names.get(id.index()));
        let what = match address {
            Some(address) => format!("{address} in group {group_name}"),
            None => format!("group {group_name}"),
        };
        let more = match others {
            0 => String::new(),
            more => format!(" (and {more} more)"),
        };

        let nodes: Vec<&str> = first.waits_for.iter().map(|node| config.name(*node)).collect();
        let why = if nodes.is_empty() {
            "it waits for a membership change or for a new reference configuration; if the master has changed \
             files that are not loaded, reload its load balancer"
                .to_owned()
        } else {
            format!(
                "it waits for {}; run this version with the same file there, or remove a dead node from \
                 [[nodes]]",
                nodes.join(", ")
            )
        };

        format!("{what}{more} is not served by this node yet: {why}")
    }

    pub(crate) fn why_unclaimed(&self, group: &Group) -> Option<String> {
        let config = self.shared.config.group(group.id)?;
        let address = config.address_names.get(group.ownership.unclaimed_addition()?.index())?;
        Some(format!(
            "{address} in group {} is not served by this node yet: its first claim has not succeeded; see `vipward \
             events`",
            config.name
        ))
    }
}

impl Shared {
    /// Describes what the membership change is waiting for.
    pub(crate) fn missing_report(&self) -> Option<String> {
        let nodes = self.unreported().collect::<Vec<_>>().join(", ");
        if nodes.is_empty() {
            return (!self.has_arbiter_current_voters())
                .then(|| self.why_arbiter_outdated().to_string());
        }
        Some(format!("{nodes} has not reported the new membership: start or reload it"))
    }
}
