//! Built-in fatal checks of a group's VIPs (rule: built-in checks).
//!
//! Every node can observe its interfaces. Refused claims and kernel changes are visible only to the master, so
//! after resigning it keeps reporting the failure for a while (rule: hold-down).

use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::Group;
use crate::protocol::types::Timestamp;

pub(crate) const VIP_INTERFACE: &str = "vip-interface";
const VIP_KERNEL: &str = "vip-kernel";
const VIP_CLAIM: &str = "vip-claim";

/// Length of a hold-down, in call timeouts plus leases. It outlasts a successor's failed claims, so that a third
/// load balancer is tried before this one is tried again.
const HOLD_DOWN_FACTOR: u32 = 8;

/// A failure that made this node resign.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct HoldDown {
    reason: Arc<str>,
    until: Timestamp,
}

impl Group {
    /// Why the kernel has been unable to serve an announced VIP for a whole lease.
    #[fault(KernelFailureIgnored = None)]
    pub(crate) fn kernel_failure(&self, s: &Shared) -> Option<&str> {
        let refused = self.permitted.is_refused(s);
        refused.then_some("nftables refuses the allow rule").or_else(|| self.kernel.failure(s))
    }

    /// Called just before a master that cannot serve resigns.
    pub(crate) fn start_hold_down(&mut self, cx: &mut Cx<'_>) {
        let s = &*cx.s;
        let reason = match self.kernel_failure(s) {
            _ if !s.is_healthy(self.id) => return,
            Some(failure) => format!("{VIP_KERNEL} ({failure})"),
            None if self.ownership.claims_fail(s.preflight_ok()) => {
                format!("{VIP_CLAIM} (its cloud calls failed; see `vipward events`)")
            }
            None => return,
        };
        let until = cx.now + (s.config.longest_step(self.id) + s.lease()) * HOLD_DOWN_FACTOR;
        self.hold_down = Some(HoldDown {
            reason: format!("{reason} and is retried if no other node can serve").into(),
            until,
        });
        self.has_yielded = true;
        self.update_vip_checks(cx);
    }

    /// Makes the results part of this node's health. A hold-down ends early if no other node can be master.
    pub(crate) fn update_vip_checks(&mut self, cx: &mut Cx<'_>) {
        self.has_yielded &= !self.ownership.holds_all();
        let over =
            |it: &HoldDown| it.until <= cx.now || self.electable_peers(cx.s).next().is_none();
        if self.hold_down.as_ref().is_some_and(over) {
            self.hold_down = None;
        }
        let interface =
            self.kernel.interface_problem().map(|it| format!("{VIP_INTERFACE} ({it})").into());
        let failure = interface.or_else(|| Some(Arc::clone(&self.hold_down.as_ref()?.reason)));
        if let Some(known) = cx.s.vip_failures.get_mut(self.id.index())
            && *known != failure
        {
            *known = failure;
            cx.s.beat_now = true;
        }
    }
}

/// What an operator should do about `failure`, if it is the failure of a built-in check.
pub(crate) fn built_in_remedy(failure: &str) -> Option<&'static str> {
    match failure.split(' ').next()? {
        VIP_INTERFACE => Some("restore the VIP's interface and its link"),
        VIP_KERNEL => Some("`sudo journalctl -u vipward` shows why the kernel refused the VIP"),
        VIP_CLAIM => Some("`sudo vipward check --cloud` tests its cloud calls"),
        _ => None,
    }
}
