//! The effects of a role: address ownership in the cloud, and addresses in this machine's kernel.
//!
//! These are level-triggered: they depend on the current role, so the next step catches up on anything missed.

use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::addresses::authority::{Authority, LeaseState};
use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::call::CallOutcome;
use crate::protocol::config::OnIsolation;
use crate::protocol::event::CheckState;
use crate::protocol::input::KernelState;
use crate::protocol::output::Presence;
use crate::protocol::types::{AddressId, CallId, Timestamp};

impl Group {
    /// The group's term and this node's lease, which determine whether this node may claim the VIPs.
    fn authority(&self, shared: &Shared) -> Authority {
        let lease = match &self.role {
            Role::Master(mastership) => Some(LeaseState {
                term: mastership.term,
                cause: mastership.cause,
                lease_until: mastership.lease_until(shared),
                confirmed: mastership.confirmed(shared),
                is_ending: self.restart.is_some()
                    || self.is_resigning(shared)
                    || self.would_claim_in_vain(shared)
                    || self.handover.as_ref().is_some_and(|it| it.is_before_resignation()),
            }),
            Role::None | Role::Backup | Role::Holding(_) => None,
        };
        Authority { group: self.id, elected: self.term(), lease }
    }

    /// Whether this node's load balancer is down or has not been checked yet. A claim could then take a VIP away from a
    /// node that still serves it (rule: takeover).
    #[fault(FailingMasterClaims = false)]
    fn would_claim_in_vain(&self, shared: &Shared) -> bool {
        self.last_failure(shared).is_some()
            || shared.fatal_checks(self.id).any(|it| it.state == CheckState::Unknown)
    }

    /// Issues the kernel changes and cloud calls that are due.
    pub(crate) fn drive_addresses(&mut self, cx: &mut Cx<'_>) {
        if !matches!(self.role, Role::None) {
            self.serve_announced(cx);
            self.update_kernel_then_cloud(cx);
            self.ownership.read_if_due(cx, &self.authority(cx.shared));
        }
    }

    /// Updates the firewall allow rule and the ownership of layer 2 VIPs. This node serves those VIPs while it is
    /// master and they are configured in its kernel.
    #[fault(PermitOutlivesLease: lease = lease.map(|until| until + cx.shared.lease() * 2))]
    pub(crate) fn serve_announced(&mut self, cx: &mut Cx<'_>) {
        if !self.allow_rule.is_used() {
            return;
        }
        let lease = match &self.role {
            Role::Master(mastership) => Some(mastership.lease_until(cx.shared)),
            Role::None | Role::Backup | Role::Holding(_) => None,
        };
        self.allow_rule.update(cx, self.id, lease, self.is_peer_elected(cx));
        let open = self.allow_rule.is_open() && !self.allow_rule.is_refused(cx.shared);
        let has = |id| self.kernel.has(id).map(|presence| presence == Presence::Present);
        let other = self.elected.map(|it| it.node).filter(|node| *node != cx.shared.config.me);
        self.ownership.follow_kernel(cx, &self.authority(cx.shared), has, open, other);
    }

    /// Extends the expiring firewall rule that allows traffic to layer 2 VIPs. Runs after a heartbeat is sent, which
    /// may extend the lease. If no peer answers, the rule could otherwise expire before the next `Node::step` call.
    pub(crate) fn renew_allow_rule(&mut self, cx: &mut Cx<'_>) {
        if matches!(self.role, Role::Master(_)) {
            self.serve_announced(cx);
        }
    }

    /// Updates the kernel before calling the cloud, so that an address is configured before its traffic arrives.
    #[fault(KernelAfterCall = {
        self.ownership.drive(cx, &self.authority(cx.shared));
        self.update_kernel(cx);
    })]
    fn update_kernel_then_cloud(&mut self, cx: &mut Cx<'_>) {
        self.update_kernel(cx);
        self.ownership.drive(cx, &self.authority(cx.shared));
    }

    /// When the next cloud API read, or the next retry of a claim, is due.
    pub(crate) fn address_deadline(&self, now: Timestamp) -> Timestamp {
        match &self.role {
            Role::None => Timestamp::NEVER,
            Role::Master(_) => self.ownership.deadline(now, true),
            Role::Backup | Role::Holding(_) => self.ownership.deadline(now, false),
        }
    }

    pub(crate) fn revoke_calls(&mut self, cx: &mut Cx<'_>) {
        let authority = self.authority(cx.shared);
        self.ownership.fence_calls(cx, &authority);
    }

    /// Handles the result of a cloud call. Returns whether the call belongs to this group.
    pub(crate) fn on_call_finished(
        &mut self,
        cx: &mut Cx<'_>,
        call: CallId,
        outcome: &CallOutcome,
        request_id: Option<&Arc<str>>,
        took: Duration,
    ) -> bool {
        let authority = self.authority(cx.shared);
        self.ownership.on_call_finished(cx, &authority, call, outcome, request_id, took)
    }

    /// Adds the VIPs to a master's kernel. Any other node keeps the VIPs that it has until the cloud has redirected
    /// their traffic (rule: kernel follows the role).
    fn update_kernel(&mut self, cx: &mut Cx<'_>) {
        let mut kernel = std::mem::take(&mut self.kernel);
        kernel.request(cx, self.id, |cx, id| self.wanted_in_kernel(cx, id));
        self.kernel = kernel;
    }

    pub(crate) fn on_kernel(&mut self, cx: &mut Cx<'_>, id: AddressId, state: &KernelState) {
        let of = (self.id, self.term());
        self.kernel.on_changed(cx, of, id, state);
    }

    #[fault(HoldingDropsKernel if matches!(self.role, Role::Holding(_)) = Some(Presence::Absent))]
    #[fault(KernelKept if matches!(self.role, Role::Backup) && !self.is_released(cx.shared) = None)]
    fn wanted_in_kernel(&self, cx: &Cx<'_>, id: AddressId) -> Option<Presence> {
        if self.is_released(cx.shared) {
            return Some(Presence::Absent);
        }
        match &self.role {
            Role::None | Role::Holding(_) => None,
            Role::Master(_) => Some(Presence::Present),
            Role::Backup => {
                let is_replaced = self.releases(cx.shared) && self.is_peer_elected(cx);
                (is_replaced || self.ownership.has_left(cx.shared, id)).then_some(Presence::Absent)
            }
        }
    }

    /// Whether the group has `on_isolation = "release"`: two nodes could serve its VIPs at once, so only a master may
    /// keep them.
    pub(crate) fn releases(&self, shared: &Shared) -> bool {
        shared.config.group(self.id).is_some_and(|group| group.on_isolation == OnIsolation::Release)
    }

    /// Whether this node must remove the VIPs because it is isolated: its lease ended without a resignation, or it is
    /// not master and no quorum has answered for one lease (rule: release on isolation).
    #[fault(IsolatedKeepsKernel = false)]
    pub(super) fn is_released(&self, shared: &Shared) -> bool {
        let cut = shared.now.since(shared.answered_at()) > shared.lease();
        let isolated = match &self.role {
            Role::None | Role::Master(_) => false,
            Role::Holding(holding) => holding.resigned_until.is_none() || cut,
            Role::Backup => cut,
        };
        // Leave layer 2 VIPs alone until this process has set their firewall rule. Another program may be serving them.
        let ours = !self.allow_rule.is_used() || self.allow_rule.is_managed();
        isolated && ours && self.releases(shared)
    }

    /// Whether a stopping daemon must delay its exit in order to remove VIPs from the kernel. The VIPs receive traffic
    /// until a successor is master, so they cannot be removed earlier.
    #[fault(StopLeavesKernel = false)]
    pub(crate) fn awaits_kernel_removal(&self, shared: &Shared) -> bool {
        self.kernel.has_pending_removal()
            || matches!(self.role, Role::Holding(_))
                && self.kernel.has_requested_address()
                && shared.has_quorum(shared.now)
                && self.electable_peers(shared).next().is_some()
    }

    pub(super) fn is_peer_elected(&self, cx: &Cx<'_>) -> bool {
        self.elected.is_some_and(|elected| elected.node != cx.shared.config.me)
    }
}
