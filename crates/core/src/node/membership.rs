//! Membership changes: loaded from the configuration file, activated once on disk, or rejected.

use crate::cluster::members::Members;
use crate::protocol::voters::Membership;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::commands::reply;
use crate::cluster::electorate::Electorate;
use crate::cluster::shared::Cx;
use crate::election::group::Role;
use crate::node::group_changes::group_refusals;
use crate::node::{Node, text};
use crate::protocol::alarm::AlarmName;
use crate::protocol::command::Done;
use crate::protocol::config::Config;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::input::Mismatch;
use crate::protocol::output::Output;
use crate::protocol::types::{NodeId, Timestamp};

/// How many heartbeat intervals a membership change lasts before an alarm. By then, a change made on all nodes at once
/// has completed.
const CHANGE_ALARM_HEARTBEATS: u32 = 5;

impl Node {
    /// Activates the membership that has been written to disk.
    pub(crate) fn activate_membership(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let shared = &mut self.shared;
        let Some(membership) =
            shared.disk.membership.clone().filter(|it| *it != shared.members.active)
        else {
            return;
        };

        shared.electorate = Electorate::new(&shared.config, &membership);
        shared.members.active = membership.clone();
        shared.members.since = shared.last_send;
        shared.members.since_time = now;

        let promises = self.groups.iter().filter_map(|group| group.voter.active_promise(now));
        let to_removed = promises.filter(|it| !shared.electorate.has(it.node)).map(|it| it.until);
        shared.members.promised_until =
            to_removed.fold(shared.members.promised_until, Timestamp::max);
        shared.beat_now = true;

        let forced = shared.members.forced.take_if(|(forced, _)| *forced == membership);
        let event = Event::node(EventKind::VotersChanged { membership });
        let mut cx = Cx { now, shared, out };
        cx.event(event);
        if let Some((_, answer_to)) = forced {
            reply(&mut cx, answer_to, Ok(Done::Bootstrapped));
        }
    }

    /// Defers the pending membership change while this node is a master whose lease would end within one heartbeat
    /// interval if votes were counted under the new membership.
    pub(super) fn defer_membership_change(&mut self) {
        let shared = &self.shared;
        let least = shared.now + shared.interval();
        let ends = |pending_electorate: &Electorate| {
            self.groups.iter().any(|group| match &group.role {
                Role::Master(master) => master.lease_under(pending_electorate) <= least,
                Role::None | Role::Backup | Role::Holding(_) => false,
            })
        };
        self.shared.members.awaits_arbiter =
            shared.members.pending_electorate.as_ref().is_some_and(ends);
    }

    /// The reasons why a reload to `new` is rejected now, one sentence each; empty if it is accepted.
    #[must_use]
    pub fn reload_refusals(&self, new: &Config) -> Vec<String> {
        let shared = &self.shared;
        let mut refusals = reload_refusals(&shared.config, new);
        if !refusals.is_empty() {
            return refusals;
        }

        let voters = new.voters();
        refusals.extend(shared.refusal(&voters).map(|refusal| match shared.pending_addition() {
            Some(added) => text::reload::addition_unfinished(shared.config.name(added), &refusal),
            None => refusal,
        }));
        let is_addition = shared.members.active.is_extended_by(&voters);
        if refusals.is_empty() && shared.members.agreed && !is_addition {
            refusals.extend(self.majority_refusal(new));
        }
        refusals.extend(self.group_removal_refusals(new));

        for group in &self.groups {
            let Some(master) =
                group.current_master(shared, shared.now).filter(|node| !new.is_member(*node))
            else {
                continue;
            };
            let name = shared.config.name(master);
            let of_group = shared.config.group(group.id).map_or("?", |group| group.name.as_str());
            refusals.push(text::reload::removes_master(name, of_group));
        }

        refusals
    }

    /// Returns a refusal message if the node list in `new` would make this node lose its current quorum.
    fn majority_refusal(&self, new: &Config) -> Option<String> {
        let shared = &self.shared;
        let next = shared.members.active.change_to(&new.voters()).ok()?;
        // A removed node gets no more requests, and an added node has not been reached yet.
        let reachable =
            |node| node == new.me || new.is_member(node) && shared.is_reachable(shared.now, node);
        if !shared.expects_quorum()
            || Electorate::new(new, &next).is_majority(reachable, shared.has_arbiter())
        {
            return None;
        }
        let silent = shared.config.peers().filter(|node| new.is_member(*node) && !reachable(*node));
        let silent: Vec<&str> = silent.map(|node| shared.config.name(node)).collect();
        Some(text::reload::loses_quorum(&silent))
    }

    /// Whether a reload to `new` is invalid. Restrictions that depend on who is master are skipped, because the master
    /// may have changed since the daemon checked the reload.
    pub(crate) fn is_refused(&self, new: &Config) -> bool {
        !reload_refusals(&self.shared.config, new).is_empty()
            || self.shared.refusal(&new.voters()).is_some()
    }

    /// Applies a changed node list.
    pub(crate) fn apply_node_list(
        &mut self,
        now: Timestamp,
        config: &Arc<Config>,
        out: &mut Vec<Output>,
    ) {
        // Remember which nodes belong to a different cluster, even if they are removed from the configuration file.
        let foreign = self.shared.other_cluster().foreign_nodes();
        self.shared.cluster_evidence.note_departures(&foreign, &config.voters());

        let mut cx = Cx { now, shared: &mut self.shared, out };
        for (id, node) in (0..).map(NodeId).zip(&config.nodes) {
            let known = cx.shared.config.is_member(id);
            if node.gone && known {
                cx.clear(AlarmName::ConfigDrift(id));
                cx.clear(AlarmName::DuplicateNode(id));
                cx.clear(AlarmName::ImplausibleNode(id));
                cx.clear(AlarmName::Refused(id));
                cx.clear(AlarmName::Clock(id));
                cx.clear(AlarmName::LinkDown(id));
                cx.shared.cluster_evidence.forget_peer(id);
                if let Some(peer) = cx.shared.peers.get_mut(id.index())
                    && peer.reset()
                {
                    let reason = "it was removed from the cluster";
                    cx.event(Event::node(EventKind::PeerDown { peer: id, reason }));
                }
            } else if id.index() >= cx.shared.peers.len() {
                cx.shared.peers.push(crate::cluster::peer::Peer::new(node.links));
            }
        }

        if let Some(learned_from) = &mut cx.shared.terms_lost {
            learned_from.resize(config.nodes.len(), false);
        }
        self.groups
            .iter_mut()
            .chain(&mut self.idle)
            .for_each(|group| group.apply_node_list(config));

        let members = &mut self.shared.members;
        members.wanted = config.voters().shared_with(&members.active.voters);
        members.wanted_since = now;
        if !members.agreed {
            // The previous voter list was never confirmed, so it can simply be replaced.
            members.active = Membership::settled(members.wanted.clone());
            members.since = self.shared.last_send;
        }
        self.shared.electorate = Electorate::new(config, &self.shared.members.active);
    }

    /// Updates the alarms about a stalled membership change, and about peers that do not list this node.
    pub(crate) fn update_membership_alarms(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let settling = self.shared.interval() * CHANGE_ALARM_HEARTBEATS;
        let Members { wanted, active, since_time, wanted_since, awaits_arbiter, .. } =
            &self.shared.members;
        let deferral = awaits_arbiter
            .then(|| text::alarms::CHANGE_AWAITS_ARBITER.to_owned())
            .or_else(|| self.why_addition_deferred())
            .filter(|_| now.since(*wanted_since) >= settling);
        let refusal =
            active.change_to(wanted).err().filter(|_| self.shared.missed_changes(wanted).is_none());
        let missing = self.shared.missing_report().filter(|_| !active.is_settled());
        let changing = (refusal.or(deferral).as_deref().map(text::alarms::membership_inactive))
            .or_else(|| missing.as_deref().map(text::alarms::membership_changing))
            .filter(|_| now.since(*since_time) >= settling);

        let refused_by =
            self.shared.refusals(settling).filter(|(_, differs)| *differs == Mismatch::List);
        let refused_by = refused_by.map(|(node, _)| self.shared.config.name(node));
        let refused_by = refused_by.collect::<Vec<_>>().join(", ");

        let mut cx = Cx { now, shared: &mut self.shared, out };
        cx.alarm_after(AlarmName::VotersChanging, Duration::ZERO, changing);
        cx.alarm(AlarmName::Unlisted, !refused_by.is_empty(), || {
            text::alarms::unlisted(&refused_by)
        });
    }
}

/// One message for each change in `new` that a reload can never make, such as changing this node's links or moving an
/// address between groups. [`Node::reload_refusals`] also covers temporary restrictions.
#[must_use]
pub fn reload_refusals(current: &Config, new: &Config) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut refuse = |key: &str, what: &str| {
        refusals.push(text::reload::needs_restart(key, what));
    };

    let own = |config: &Config| {
        let own = config.nodes.get(config.me.index());
        own.map(|node| (node.name.clone(), node.at.clone(), node.gone))
    };
    let same = |(old, new): (
        &crate::protocol::config::NodeConfig,
        &crate::protocol::config::NodeConfig,
    )| { (&old.name, &old.at) == (&new.name, &new.at) };
    let kept = new.nodes.len() >= current.nodes.len();
    if current.me != new.me || own(current) != own(new) {
        refuse("[[nodes]]", "this node's name and links");
    } else if !(kept && current.nodes.iter().zip(&new.nodes).all(same)) {
        refuse("[[nodes]]", "the order of the nodes");
    } else if current.nodes.iter().zip(&new.nodes).any(|(old, new)| {
        (old.witness, old.links) != (new.witness, new.links) && !old.gone && !new.gone
    }) {
        refuse("[[nodes]]", "the role of a node");
    }

    if current.arbiter.is_some() != new.arbiter.is_some() {
        refusals.push(text::reload::CHANGES_ARBITER.into());
    }
    refusals.extend(group_refusals(current, new));
    refusals
}
