//! Tracks LVS connection synchronization between this node and its peers.

use std::time::Duration;

use crate::cluster::shared::Shared;
use crate::protocol::message::DirectorBeat;
use crate::protocol::status::LvsSyncProgress;
use crate::protocol::types::{NodeId, Timestamp};

/// Maximum time for which a node synchronizes connections before it preempts.
pub(crate) const LVS_SYNC_TIMEOUT: Duration = Duration::from_secs(600);
/// With fewer connections, churn between two samples makes a comparison meaningless.
const MIN_CONNECTIONS: u32 = 20;

impl LvsSyncProgress {
    /// Whether so many connections are missing that clients would notice: more than a fifth.
    #[must_use]
    pub fn lags(self) -> bool {
        self.of >= MIN_CONNECTIONS && u64::from(self.known) * 5 < u64::from(self.of) * 4
    }

    /// Whether more than a tenth is missing: an alarm does not end before.
    pub(crate) fn lags_a_little(self) -> bool {
        self.of >= MIN_CONNECTIONS && u64::from(self.known) * 10 < u64::from(self.of) * 9
    }
}

impl Shared {
    /// What this node's heartbeats say of it.
    pub(crate) fn director_beat(&self) -> Option<DirectorBeat> {
        let director = self.director.as_ref()?;
        let complete = director.missing.is_empty();
        Some(DirectorBeat { connections: director.connections, complete })
    }

    fn connections_of(&self, node: NodeId) -> Option<u32> {
        if node == self.config.me {
            return self.director.as_ref()?.connections;
        }
        self.live_beat(node)?.director?.connections
    }

    /// Of the connections that a master has, how many another node knows; `None` where the two do not
    /// tell each other.
    pub(crate) fn followed(&self, by: NodeId, master: NodeId) -> Option<LvsSyncProgress> {
        Some(LvsSyncProgress {
            known: self.connections_of(by)?,
            of: self.connections_of(master)?,
            master,
        })
    }

    /// From when on `node` may take the place of this master, which it has been fit for since then: one
    /// that lacks connections gets time to learn them (rule: preemption).
    pub(crate) fn learns_until(&self, node: NodeId, since: Timestamp) -> Timestamp {
        let lacks =
            self.live_beat(node).and_then(|beat| beat.director).is_some_and(|it| !it.complete)
                || self.followed(node, self.config.me).is_some_and(LvsSyncProgress::lags);
        if lacks { since + LVS_SYNC_TIMEOUT } else { since }
    }
}
