//! Starts and ends a group on a running node, and applies changes of its addresses.

use crate::cluster::shared::{Cx, Shared};
use crate::election::arbiter::Record;
use crate::election::candidate_order::ElectionWait;
use crate::election::group::{Group, Role};
use crate::protocol::alarm::AlarmName;
use crate::protocol::types::{AddressId, Cause, GroupId, NodeId};

/// Finds a group by its ID, which need not be its index in `groups`.
pub(crate) fn find(groups: &[Group], id: GroupId) -> Option<&Group> {
    groups.iter().find(|group| group.id == id)
}

/// Finds a group by its ID, for modification.
pub(crate) fn find_mut(groups: &mut [Group], id: GroupId) -> Option<&mut Group> {
    groups.iter_mut().find(|group| group.id == id)
}

impl Shared {
    /// Whether a reachable peer's configuration lacks the group, so that the peer does not vote in its elections.
    pub(crate) fn lacks_group(&self, node: NodeId, group: GroupId) -> bool {
        self.live_beat(node).is_some_and(|beat| {
            beat.shared != self.config.shared && beat.groups.iter().all(|it| it.group != group)
        })
    }
}

impl Group {
    /// Applies a change of the configured or active addresses.
    pub(crate) fn follow_addresses(&mut self, cx: &mut Cx<'_>) {
        let is_master = matches!(self.role, Role::Master(_));
        self.ownership.follow_changes(cx, self.id, is_master);
        self.kernel.follow_changes(cx.shared, self.id);
        self.allow_rule.follow_changes(cx, self.id);
    }

    /// Whether a VIP that the group no longer uses is gone from this node's interface and has no cloud call in flight.
    pub(crate) fn has_cleared(&self, address: AddressId) -> bool {
        !self.ownership.awaits_abandoned(address) && !self.kernel.may_have(address)
    }

    /// The peers that must load the new configuration before a newly added group starts; empty if it can start
    /// (rule: new group).
    pub(crate) fn start_awaits(&self, shared: &Shared) -> Vec<NodeId> {
        let mut awaited = Vec::new();
        for node in shared.config.peers() {
            let Some(beat) = shared.live_beat(node) else { continue };
            if beat.groups.iter().any(|it| it.group == self.id) {
                return Vec::new();
            }
            if beat.shared != shared.config.shared {
                awaited.push(node);
            }
        }
        awaited
    }

    /// Starts a group that a reload added. If it ran before, this node's earlier votes and terms in it still apply.
    pub(crate) fn start(&mut self, cx: &mut Cx<'_>) {
        if cx.shared.config.priority(self.id, cx.shared.config.me).is_some() {
            self.role = Role::Backup;
        }
        self.added_at = Some(cx.now);
        self.wait = ElectionWait::for_start(cx.shared);
        self.record = Record::default();
        cx.shared.record_read_times.insert(self.id, None);
        cx.shared.record_voters.insert(self.id, None);
        cx.shared.records_fenced.insert(self.id, false);
        cx.shared.beat_now = true;
    }

    /// Ends a group that a reload removed (rule: removed address).
    pub(crate) fn end(&mut self, cx: &mut Cx<'_>) {
        let reason = "the group was removed from the configuration";
        self.withdraw_candidacy(cx, reason);
        self.resign(cx, None, Cause::Resigned);
        self.ownership.cancel_failover();

        self.follow_addresses(cx);
        if !matches!(self.role, Role::None) {
            self.kernel.request(cx, self.id, |_, _| None);
        }

        self.change_role(cx, Cause::Resigned, reason, |group, _| group.role = Role::None);
        self.run_hooks(cx);
        self.last_hook = None;

        cx.shared.record_read_times.remove(&self.id);
        cx.shared.record_voters.remove(&self.id);
        cx.shared.records_fenced.remove(&self.id);
        cx.shared.arbiter_problems.forget_group(self.id);
        if let Some(failure) = cx.shared.vip_failures.get_mut(self.id.index()) {
            *failure = None;
        }

        let of_group = |name: &AlarmName| name.group() == Some(self.id);
        cx.shared.delayed_alarms.retain(|name, _| !of_group(name));
        let alarms: Vec<AlarmName> = cx.shared.alarms.keys().copied().filter(of_group).collect();
        alarms.into_iter().for_each(|name| cx.clear(name));
    }
}
