//! Events that the cloud has scheduled for this machine, and which peers will stay up longer (rule: notices).

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::input::{Notice, NoticeKind};
use crate::protocol::types::{NodeId, Timestamp};

/// How long before a restart scheduled by the cloud this machine switches its VIP groups over to a peer.
const RESTART_LEAD_TIME: Duration = Duration::from_secs(15 * 60);
/// A machine that the cloud will interrupt within this time gives up its groups regardless of `moves_per_hour` and drift.
const URGENT_NOTICE_THRESHOLD: Duration = Duration::from_secs(15 * 60);
/// A machine that the cloud will interrupt within this time puts its groups at risk.
pub(crate) const NOTICE_RISK_THRESHOLD: Duration = Duration::from_secs(3600);
/// How much longer than this machine a peer must be expected to stay up to justify a switchover to it.
const MIN_LIFETIME_GAIN: Duration = Duration::from_secs(3600);
/// A scheduled cloud event that is further in the future than this, or has no date, counts as this far away.
const MAX_NOTICE_HORIZON: Duration = Duration::from_secs(366 * 86_400);

impl Notice {
    /// When this cloud event requires the VIP groups to switch over to a peer; `None` if it requires no switchover.
    fn moves_at(&self) -> Option<Timestamp> {
        match self.kind {
            NoticeKind::Ends => Some(Timestamp::default()),
            NoticeKind::Restarts => Some(self.at - RESTART_LEAD_TIME),
            NoticeKind::Doubtful => None,
        }
    }
}

impl Shared {
    /// Returns whether a notice is new and requires a switchover.
    pub(crate) fn replace_notices(&mut self, notices: Vec<Notice>) -> bool {
        let earlier = std::mem::replace(&mut self.notices, notices);
        let is_known = |notice: &Notice| earlier.iter().any(|known| known.what == notice.what);
        self.notices.iter().any(|notice| notice.moves_at().is_some() && !is_known(notice))
    }

    /// Whether the cloud will soon stop the machine of this node or of a peer, without starting it again.
    #[fault(TerminatingStandbyIsOk = false)]
    pub(crate) fn is_terminating(&self, node: NodeId) -> bool {
        if node != self.config.me {
            return self.live_beat(node).is_some_and(|beat| beat.is_terminating);
        }
        self.notices.iter().any(|notice| {
            notice.kind == NoticeKind::Ends && notice.at.left(self.now) <= NOTICE_RISK_THRESHOLD
        })
    }

    /// The time until the cloud stops or restarts this machine; `None` if no such event is announced.
    pub(crate) fn leaves_in(&self) -> Option<Duration> {
        let within = |notice: &Notice| match notice.kind {
            NoticeKind::Ends | NoticeKind::Restarts => {
                notice.at.left(self.now).min(MAX_NOTICE_HORIZON)
            }
            NoticeKind::Doubtful => MAX_NOTICE_HORIZON,
        };
        self.notices.iter().map(within).min()
    }

    /// Whether the cloud is about to stop or restart this machine.
    pub(crate) fn is_interruption_near(&self) -> bool {
        self.leaves_in().is_some_and(|within| within <= URGENT_NOTICE_THRESHOLD)
    }

    /// Whether the cloud is about to stop or restart a peer's machine.
    pub(crate) fn is_about_to_leave(&self, peer: NodeId) -> bool {
        self.live_beat(peer)
            .and_then(|beat| beat.leaves_in)
            .is_some_and(|within| within <= URGENT_NOTICE_THRESHOLD)
    }

    /// Whether a scheduled cloud event requires the groups to leave this machine now.
    pub(crate) fn must_leave(&self) -> bool {
        let due = |notice: &Notice| notice.moves_at().is_some_and(|at| at <= self.now);
        self.notices.iter().any(due)
    }

    /// Whether, given the cloud's scheduled stops and restarts, `node` will outlast this machine by enough to justify a
    /// switchover. Just before the interruption, a few minutes are enough, because staying would cause an outage.
    pub(crate) fn outlasts_this(&self, node: NodeId) -> bool {
        let gain =
            if self.is_interruption_near() { URGENT_NOTICE_THRESHOLD } else { MIN_LIFETIME_GAIN };
        let other = self.live_beat(node).and_then(|beat| beat.leaves_in);
        other.is_none_or(|other| self.leaves_in().is_some_and(|own| other >= own + gain))
    }
}
