//! Tracks whether the cloud may still deliver a group's traffic to a former master (rule: departure).
//!
//! Until the traffic has left, the node keeps the VIPs in its kernel, and its daemon delays its exit, because systemd
//! stops the load balancer next.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::{Group, Role};
use crate::protocol::message::GroupBeat;

impl Group {
    pub(crate) fn track_traffic(&mut self, cx: &mut Cx<'_>) {
        match self.role {
            Role::None => {}
            Role::Master(_) => self.expects_traffic = self.ownership.cloud_addresses() > 0,
            Role::Backup | Role::Holding(_) => {
                let owner = self.elected.filter(|_| self.may_dispute(cx.shared));
                self.ownership.track_peer_claim(cx.now, owner);
                let is_claimed = self.is_claimed_by_master(cx.shared);
                if let Some(master) = self.elected.filter(|_| is_claimed) {
                    self.ownership
                        .in_service()
                        .for_each(|id| cx.shared.note_served((self.id, id), master.node));
                }
                self.ownership.track_departure(cx.shared, is_claimed);
                self.expects_traffic &= !self.ownership.have_all_left(cx.shared);
            }
        }
    }

    /// The current master's heartbeat, if it reports that it owns every VIP.
    fn beat_of_owning_master<'a>(&self, shared: &'a Shared) -> Option<&'a GroupBeat> {
        let (_, beat) = shared.peer(self.elected?.node)?.group(self.id)?;
        let is_current = beat.mastered.is_some_and(|lease| lease.term == self.term());
        (beat.holds && is_current).then_some(beat)
    }

    /// Whether this standby may report that a VIP was taken from the master. The master must first report that it owns
    /// every VIP that this node knows. Otherwise a newly added VIP could look lost before it was ever claimed
    /// (rule: first claim).
    fn may_dispute(&self, shared: &Shared) -> bool {
        let report = self.beat_of_owning_master(shared).and_then(|beat| beat.vips.as_ref());
        report.is_some_and(|it| usize::from(it.total) >= self.ownership.addresses.len())
    }

    /// Whether the current master reports that the cloud has confirmed its claim of the VIPs that this node uses.
    #[fault(ElectionEmptiesKernel = self.elected.is_some_and(|it| it.node != shared.config.me))]
    fn is_claimed_by_master(&self, shared: &Shared) -> bool {
        self.beat_of_owning_master(shared).is_some_and(|beat| {
            beat.vips.as_ref().is_none_or(|vips| vips.claimed == self.ownership.cloud_vips())
        })
    }

    /// Whether this node is a former master to which the cloud may still deliver the VIPs' traffic.
    pub(crate) fn is_departing(&self) -> bool {
        self.expects_traffic && matches!(self.role, Role::Backup | Role::Holding(_))
    }

    /// Whether a stopping daemon waits for the cloud to redirect the VIPs' traffic. It does not wait if no node can
    /// take over, because the traffic would never leave.
    #[fault(StopLeavesKernel = false)]
    pub(crate) fn awaits_departure(&self, shared: &Shared) -> bool {
        if !self.is_departing() {
            return false;
        }
        match self.elected.filter(|it| it.node != shared.config.me) {
            Some(successor) => shared.is_reachable(shared.now, successor.node),
            None => shared.has_quorum(shared.now) && self.electable_peers(shared).next().is_some(),
        }
    }
}
