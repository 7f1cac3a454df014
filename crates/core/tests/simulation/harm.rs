//! Checks invariant I13: no action of vipward interrupts a VIP that would otherwise have been served.
//!
//! Each output that can interrupt a VIP is checked against the state of the simulated world, not against what the node
//! knows.

use vipward_core::{
    AddressId, Cause, CloudCall, EventKind, GroupId, OnIsolation, Output, RoleName,
};

use crate::availability::FATAL;
use crate::clock::SEC;
use crate::cloud::Owner;
use crate::kernel::VipIndex;
use crate::observer::{letter, nanos};
use crate::world::World;

/// If `output` logs that a master stepped down because of a failed check, returns the group.
pub(crate) fn failed_group(output: &Output) -> Option<usize> {
    let Output::Event(event) = output else { return None };
    let is_given_up = matches!(event.kind, EventKind::RoleChanged { from: RoleName::Master, .. });
    event
        .group
        .filter(|_| is_given_up && event.cause == Some(Cause::CheckFailed))
        .map(GroupId::index)
}

impl World {
    /// The machine that receives a cloud VIP's traffic and answers it.
    pub(crate) fn cloud_server(&self, (group, address): VipIndex) -> Option<usize> {
        let Some(Owner::Node(node)) = self.cloud.addresses(group)[address].receiver(self.now)
        else {
            return None;
        };
        let host = &self.hosts[node];
        let is_configured =
            host.kernel[group][address] || !self.plan.kind(group, address).is_in_kernel();
        (host.up && !host.failing_checks[FATAL] && is_configured).then_some(node)
    }

    /// Checks a node's request to remove a VIP from its kernel.
    ///
    /// EXEMPTION: I13. After a master has been elected, a delayed request or another program can move a VIP to a
    /// standby. That standby may remove the VIP from its kernel even while the VIP's traffic arrives there. Reason: The
    /// master has reported that it owns the VIP, and the standby relies on that. The report was true when it was sent,
    /// and the master later reclaims the VIP.
    ///
    /// EXEMPTION: I13. A node may remove a VIP from its kernel without knowing that the cloud has just assigned it that
    /// VIP. This is allowed only if the node's API reads show the previous owner throughout `propagation_delay`. That
    /// can happen if the reads are stale. It can also happen if the node sent a claim, restarted its daemon, and made
    /// the reads before the claim took effect. Reason: The node has no evidence that could contradict these reads.
    pub(crate) fn check_removal(&mut self, node: usize, place: VipIndex) {
        let (group, address) = place;
        let config = &self.hosts[node].config;
        let is_override = config.groups.get(group).is_none_or(|it| {
            it.on_isolation == OnIsolation::Release || !it.has(AddressId(address as u8))
        });
        if is_override || self.cloud_server(place) != Some(node) {
            return;
        }
        let (state, mix) = (&self.cloud.addresses(group)[address], &self.plan.mix.cloud);
        // For this long after the VIP has arrived, the node may act on cloud reads that show the previous owner.
        let stale_for = mix.stale_most + 2 * mix.latency.1 + nanos(config.propagation_delay);
        // The VIP may seem to be elsewhere if cloud reads are stale, or if an earlier process made the claim.
        let looks_elsewhere = (mix.stale > 0 || state.is_claimed_posthumously)
            && self.now < state.arrived_at(node) + stale_for + 2 * SEC;
        if !looks_elsewhere && !state.arrived_unclaimed(node) {
            self.observer.violate("I13", || {
                format!(
                    "{} removes {place:?} from its kernel while it serves that VIP",
                    letter(node)
                )
            });
        }
    }

    /// Checks that a master that resigns as unable to serve does not interrupt its layer 2 VIPs needlessly.
    ///
    /// EXEMPTION: I13. A node may remove a working VIP from its kernel because of a reload or
    /// `on_isolation = "release"`. A master may resign whenever it has a failing health check, a lost pool or a kernel
    /// fault. After any machine fails or recovers, or has its firewall locked, the checker accepts all resignations until
    /// every node has had time to notice. Reason: The operator chose these removals, and a node can act only on what it
    /// can observe.
    pub(crate) fn check_resignation(&mut self, node: usize, group: usize) {
        let host = &self.hosts[node];
        let has_own_fault = host.failing_checks.contains(&true)
            || host.has_lost_pool
            || host.refuses_allow_rules
            || host.kernel_fails.contains(&true);
        if !self.plan.is_announced(group) || has_own_fault || !self.is_state_known(node) {
            return;
        }
        let carriers = |node: usize| {
            let host = &self.hosts[node];
            let no_carrier = &host.no_carrier[..self.plan.addresses(group)];
            no_carrier.iter().filter(|is_down| !**is_down && !host.drops_clients).count()
        };
        let may_serve_more = |other: usize| {
            host.config.groups[group].priorities[other].is_some()
                && (carriers(other) > carriers(node) || !self.is_state_known(other))
        };
        if carriers(node) > 0 && !(0..self.plan.voters()).any(may_serve_more) {
            self.observer.violate("I13", || {
                format!("{} stops serving group {group}, and no node can serve more", letter(node))
            });
        }
    }

    /// Checks that a node whose fatal check is failing or has never passed does not take a VIP from a node that serves it.
    ///
    /// EXEMPTION: I13. A claim may move a VIP to a node whose kernel then refuses to add the VIP. Reason: A node can
    /// observe the refusal only as master. It then resigns (rule: ability).
    pub(crate) fn check_claim(&mut self, node: usize, call: &CloudCall) {
        let Some(address) = call.operation.mutates() else { return };
        let place = (call.group.index(), address.index());
        let is_down = self.hosts[node]
            .process
            .as_ref()
            .is_some_and(|it| it.fatal_failures.is_none_or(|count| count >= 2));
        if let Some(server) = self.cloud_server(place).filter(|it| is_down && *it != node) {
            self.observer.violate("I13", || {
                format!(
                    "{} cannot serve, but takes {place:?} from {}",
                    letter(node),
                    letter(server)
                )
            });
        }
    }
}
