//! Checks invariant I12: no address is used in two groups at once. Together with I1 (one master per group), this
//! ensures that each address has at most one master.

use vipward_core::{AddressId, GroupId, Input, NodeId, Output, PersistentState, Presence};

use super::{Observer, letter};
use crate::clock::Moment;
use crate::host::Host;
use crate::plan::MACHINES;

/// The invariants that are checked in a run in which addresses change. The others assume fixed addresses.
pub(super) const CHECKED: [&str; 6] = ["I1", "I9", "I12", "I13", "interface", "liveness"];

/// What the observer knows about a run in which addresses change.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    users: Vec<User>,
    /// By node: whether it joined the running cluster with no record on disk of which VIPs belong to which group.
    is_new: [bool; MACHINES],
    /// Whether `last_resort` or `bootstrap` may have bypassed the consistency check.
    is_check_bypassed: bool,
}

/// A process that has claimed an address or added it to its kernel, and still has it in its configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
struct User {
    node: usize,
    group: GroupId,
    address: AddressId,
    name: String,
}

impl Observer {
    /// From now on, only the checks in [`CHECKED`] apply.
    pub(crate) fn expect_address_changes(&mut self) {
        self.changes = Some(Changes::default());
    }

    pub(super) fn address_user_started(&mut self, node: usize, disk: Option<&PersistentState>) {
        let Some(changes) = &mut self.changes else { return };
        let is_running = self.incarnations.iter().any(|incarnation| incarnation.has_list);
        changes.is_new[node] |= is_running && disk.is_none_or(|it| it.addresses.is_none());
        changes.is_check_bypassed |= self.incarnations[node].config.last_resort;
    }

    pub(super) fn address_user_died(&mut self, node: usize) {
        if let Some(changes) = &mut self.changes {
            changes.users.retain(|it| it.node != node);
        }
    }

    pub(super) fn address_input(&mut self, node: usize, input: &Input) {
        let Some(changes) = &mut self.changes else { return };
        match input {
            Input::Reload(config) => {
                let is_kept = |it: &User| config.groups[it.group.index()].has(it.address);
                changes.users.retain(|it| it.node != node || is_kept(it));
            }
            Input::Bootstrap { .. } => changes.is_check_bypassed = true,
            _ => {}
        }
    }

    /// EXEMPTION: I12. After a machine is removed from the cluster, the checker ignores its addresses unless it still
    /// has a lease. Reason: Without a lease, the machine cannot claim or announce an address. Nor can the members ask
    /// it to confirm an address change.
    ///
    /// EXEMPTION: I12. After an address is moved to a different group, a node might still use it in the old group. This
    /// can happen if the node has no stored address list, or if its vipward version predates the rule "confirmed
    /// address". The consistency check stops this node, except in four cases: `admit`, `bootstrap` or `last_resort` was
    /// used; the cluster has no reference configuration yet; a node with the old version set the reference; or two
    /// partitioned load balancers both lost their state during the move. The simulation allows this violation only if
    /// the node joined without a stored address list, and the run uses `bootstrap` or `last_resort`. Reason: The node
    /// uses its addresses without asking its peers to confirm them.
    pub(super) fn address_output(
        &mut self,
        node: usize,
        at: Moment,
        hosts: &[Host],
        output: &Output,
    ) {
        let used = match output {
            Output::Call(call) => call.operation.mutates().map(|address| (call.group, address)),
            Output::Kernel { group, address, wanted: Presence::Present } => {
                Some((*group, *address))
            }
            _ => None,
        };
        let (Some((group, address)), Some(changes)) = (used, &self.changes) else { return };
        let config = &self.incarnations[node].config;
        let of_group = &config.groups[group.index()];
        let (name, listed) =
            (of_group.address_names[address.index()].clone(), of_group.has(address));
        let is_exempt = |node: usize| changes.is_new[node] && changes.is_check_bypassed;
        // A machine removed from the cluster takes no part in regrouping VIPs, so it counts as using a VIP only while
        // its master lease is valid.
        let counts = |it: &User| {
            config.is_member(NodeId(it.node as u8))
                || self.is_master(it.node, it.group.index(), hosts[it.node].clock.at(at.real))
        };
        let others = changes.users.iter().filter(|it| it.name == name && it.group != group);
        let other = others.filter(|it| counts(it)).map(|it| it.node).find(|it| !is_exempt(*it));
        let what = format!("{} uses {name} in group {}", letter(node), group.0);
        if !listed {
            self.violate("I12", || format!("{what} after its removal"));
        } else if let Some(other) = other.filter(|_| !is_exempt(node)) {
            self.violate("I12", || format!("{what}, and {} in another group", letter(other)));
        }
        let user = User { node, group, address, name };
        if let Some(changes) = self.changes.as_mut().filter(|it| !it.users.contains(&user)) {
            changes.users.push(user);
        }
    }
}
