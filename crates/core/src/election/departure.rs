//! Tracks whether the cloud may still deliver a group's traffic to a former master (rule: residual traffic).
//!
//! Traffic follows a move only some time after the cloud's API has confirmed it. Until then the former master keeps
//! the VIPs in its kernel, and its daemon does not exit, because systemd stops the load balancer next.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::types::Timestamp;

/// Where the cloud delivers a group's traffic, from the view of one node.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) enum Traffic {
    /// Not to this node.
    #[default]
    Elsewhere,
    /// To this node, which is master or has no successor yet.
    Here,
    /// A successor has been elected.
    Leaving {
        /// Since when the successor has reported, without interruption, that it owns every VIP.
        claimed_at: Option<Timestamp>,
        /// When this node stops waiting for that report.
        claim_deadline: Timestamp,
    },
}

impl Group {
    pub(crate) fn track_traffic(&mut self, cx: &mut Cx<'_>) {
        if matches!(self.role, Role::Master(_)) {
            // A reload may have removed the last cloud VIP.
            let in_cloud = cx.s.config.group(self.id).is_some_and(|it| it.is_moved_by_cloud());
            self.traffic = if in_cloud { Traffic::Here } else { Traffic::Elsewhere };
            return;
        }
        if self.traffic == Traffic::Here && self.another_leads(cx) {
            let claim = cx.s.config.claim_takes(self.id);
            self.traffic = Traffic::Leaving { claimed_at: None, claim_deadline: cx.now + claim };
        }
        let claimed = self.is_claimed_by_successor(cx.s);
        if let Traffic::Leaving { claimed_at, .. } = &mut self.traffic {
            *claimed_at = claimed_at.or(Some(cx.now)).filter(|_| claimed);
        }
        if self.traffic_leaves_at(cx.s) <= cx.now {
            self.traffic = Traffic::Elsewhere;
        }
    }

    fn is_claimed_by_successor(&self, s: &Shared) -> bool {
        let beat = self.elected.and_then(|elected| s.peer(elected.node)?.group(self.id));
        beat.is_some_and(|(_, beat)| {
            beat.holds && beat.mastered.is_some_and(|lease| lease.term == self.term())
        })
    }

    pub(crate) fn traffic_leaves_at(&self, s: &Shared) -> Timestamp {
        match self.traffic {
            Traffic::Elsewhere | Traffic::Here => Timestamp::NEVER,
            Traffic::Leaving { claimed_at, claim_deadline } => {
                claimed_at.unwrap_or(claim_deadline) + s.config.propagation_delay
            }
        }
    }

    /// Whether a stopping daemon waits for the traffic to leave. Without a possible successor, it never would.
    #[fault(StopLeavesKernel = false)]
    pub(crate) fn awaits_departure(&self, s: &Shared) -> bool {
        match self.traffic {
            Traffic::Elsewhere => false,
            Traffic::Here => {
                !matches!(self.role, Role::Master(_))
                    && s.hears_majority(s.now)
                    && self.electable_peers(s).next().is_some()
            }
            Traffic::Leaving { .. } => self.elected.is_some_and(|it| s.is_live(s.now, it.node)),
        }
    }
}
