//! Compares this node with the other LVS directors: the services that each can forward, and the connections that it
//! knows.

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::protocol::input::Forwarding;
use crate::protocol::message::{DirectorBeat, LvsReport};
use crate::protocol::status::LvsSyncProgress;
use crate::protocol::types::{GroupId, NodeId, Timestamp};

/// How long preemption may be delayed while the standby synchronizes the master's LVS connection table.
pub(crate) const LVS_SYNC_TIMEOUT: Duration = Duration::from_secs(600);
/// The master must have this many connections before a standby's connection count is compared with the master's.
/// Smaller counts fluctuate too much.
const MIN_CONNECTIONS: u32 = 20;

impl LvsSyncProgress {
    /// Whether the standby lacks so many of the master's connections that clients would notice: more than a fifth.
    #[must_use]
    pub fn lags(self) -> bool {
        self.of >= MIN_CONNECTIONS && u64::from(self.known) * 5 < u64::from(self.of) * 4
    }

    /// Whether the counts are consistent with a standby that receives. The kernel sends a connection only when the next one
    /// starts, so the standby may lack one.
    #[must_use]
    pub fn is_received(self) -> bool {
        !self.lags() && (self.known > 0 || self.of <= 1)
    }

    /// Whether the standby lacks more than a tenth of the master's connections. An active alarm clears only below this
    /// threshold.
    pub(crate) fn lags_a_little(self) -> bool {
        self.of >= MIN_CONNECTIONS && u64::from(self.known) * 10 < u64::from(self.of) * 9
    }
}

impl Shared {
    /// The LVS state for this node's heartbeats.
    pub(crate) fn director_beat(&self) -> Option<DirectorBeat> {
        let director = self.director.as_ref()?;
        let complete = director.missing.is_empty();
        Some(DirectorBeat { connections: director.connections, complete })
    }

    /// The state of this node's LVS services, if it is a director of the group.
    pub(crate) fn forwarding(&self, group: GroupId) -> Option<&Forwarding> {
        self.director.as_ref()?.forwarding.as_ref().filter(|it| it.group == group)
    }

    /// The state of any node's LVS services; `None` if it reports none.
    pub(crate) fn lvs_report(&self, node: NodeId, group: GroupId) -> Option<LvsReport> {
        if node != self.config.me {
            return self.vip_report(node, group)?.lvs;
        }
        let Forwarding { working, failures, is_down, .. } = self.forwarding(group)?;
        let failing = u16::try_from(failures.len()).unwrap_or(u16::MAX);
        Some(LvsReport { working: *working, failing, is_down: *is_down })
    }

    /// Whether a peer has both more working and fewer failing LVS services than this node. Both are required, because
    /// the nodes may have different numbers of services during a configuration rollout.
    pub(crate) fn forwards_more(&self, node: NodeId, group: GroupId) -> bool {
        let reports = self.lvs_report(node, group).zip(self.lvs_report(self.config.me, group));
        reports.is_some_and(|(peer, own)| peer.working > own.working && peer.failing < own.failing)
    }

    /// Whether a peer reports a failing LVS service, or fewer working LVS services than this node has.
    #[fault(FailbackIgnoresLvs = false)]
    pub(crate) fn may_forward_less(&self, node: NodeId, group: GroupId) -> bool {
        let [peer, own] =
            [node, self.config.me].map(|it| self.lvs_report(it, group).unwrap_or_default());
        self.vip_report(node, group).is_some() && (peer.failing > 0 || peer.working < own.working)
    }

    fn connections_of(&self, node: NodeId) -> Option<u32> {
        if node == self.config.me {
            return self.director.as_ref()?.connections;
        }
        self.live_beat(node)?.director?.connections
    }

    /// How many of the connections of `master` have been synchronized to the node `by`. `None` unless both report a
    /// count.
    pub(crate) fn lvs_sync_progress(&self, by: NodeId, master: NodeId) -> Option<LvsSyncProgress> {
        let standby_uptime = match by == self.config.me {
            true => self.now.since(self.started),
            false => self.live_beat(by)?.up_for,
        };

        Some(LvsSyncProgress {
            known: self.connections_of(by)?,
            of: self.connections_of(master)?,
            master,
            standby: by,
            standby_uptime,
        })
    }

    /// When `node` may preempt this master. Normally that is `since`, but a node with an incomplete LVS connection
    /// table gets extra time to synchronize it (rule: preemption).
    pub(crate) fn lvs_sync_deadline(&self, node: NodeId, since: Timestamp) -> Timestamp {
        let lacks =
            self.live_beat(node).and_then(|beat| beat.director).is_some_and(|it| !it.complete)
                || self.lvs_sync_progress(node, self.config.me).is_some_and(LvsSyncProgress::lags);
        if lacks { since + LVS_SYNC_TIMEOUT } else { since }
    }
}
