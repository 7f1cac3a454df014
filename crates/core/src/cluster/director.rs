//! What a node knows of the connections through LVS in its kernel and in the others'.

use std::time::Duration;

use crate::cluster::shared::Shared;
use crate::protocol::message::DirectorBeat;
use crate::protocol::status::Followed;
use crate::protocol::types::{NodeId, Timestamp};

/// For so long at most a node learns connections before it preempts.
pub(crate) const LEARNS: Duration = Duration::from_secs(600);
/// Of fewer connections nothing is concluded: they come and go between two looks.
const FEW: u32 = 20;

impl Followed {
    /// Whether clients would notice that some are missing: more than a fifth.
    #[must_use]
    pub fn lags(self) -> bool {
        self.of >= FEW && u64::from(self.known) * 5 < u64::from(self.of) * 4
    }

    /// Whether more than a tenth is missing: an alarm does not end before.
    pub(crate) fn lags_a_little(self) -> bool {
        self.of >= FEW && u64::from(self.known) * 10 < u64::from(self.of) * 9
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
    pub(crate) fn followed(&self, by: NodeId, master: NodeId) -> Option<Followed> {
        Some(Followed { known: self.connections_of(by)?, of: self.connections_of(master)?, master })
    }

    /// From when on `node` may take the place of this master, which it has been fit for since then: one
    /// that lacks connections gets time to learn them (rule: preemption).
    pub(crate) fn learns_until(&self, node: NodeId, since: Timestamp) -> Timestamp {
        let lacks =
            self.live_beat(node).and_then(|beat| beat.director).is_some_and(|it| !it.complete)
                || self.followed(node, self.config.me).is_some_and(Followed::lags);
        if lacks { since + LEARNS } else { since }
    }
}
