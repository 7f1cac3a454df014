//! The storage of an arbiter: one record for each group, conditional writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;

/// One way to the storage.
pub(crate) const AWAY: Duration = Duration::from_millis(20);
/// For how long the record keeps others out.
pub(crate) const RECORD_LEASE: Duration = Duration::from_secs(5);

/// Two balancers, and an arbiter for the third vote.
pub(crate) fn pair(me: NodeId) -> Config {
    with(config(me), |config| {
        config.nodes.truncate(2);
        config.groups[0].priorities.truncate(2);
        config.arbiter = Some(ArbiterConfig { lease: RECORD_LEASE });
    })
}

/// The storage, and what was asked of it.
#[derive(Clone, Default)]
pub(crate) struct Storage {
    records: BTreeMap<GroupId, (ArbiterRecord, RecordVersion)>,
    writes: u64,
    pub(crate) requests: Vec<(Timestamp, NodeId, ArbiterOperation)>,
    /// Who cannot reach it.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// So many answers to writes will be lost.
    pub(crate) answers_lost: u32,
}

impl Storage {
    /// What a request meets when it arrives.
    pub(crate) fn apply(&mut self, from: NodeId, call: &ArbiterCall) -> ArbiterOutcome {
        if self.unreachable.contains(&from) {
            return ArbiterOutcome::Unknown { what: "connection refused".into() };
        }
        let (record, over) = match &call.operation {
            ArbiterOperation::Read => {
                return ArbiterOutcome::Read(self.records.get(&call.group).cloned());
            }
            ArbiterOperation::Put { record, over } => (record, over),
        };
        if self.records.get(&call.group).map(|(_, version)| version) != over.as_ref() {
            return ArbiterOutcome::Changed;
        }
        self.writes += 1;
        let version = RecordVersion(format!("v{}", self.writes).into());
        self.records.insert(call.group, (record.clone(), version.clone()));
        if self.answers_lost > 0 {
            self.answers_lost -= 1;
            return ArbiterOutcome::Unknown { what: "no answer in time".into() };
        }
        ArbiterOutcome::Written(version)
    }

    /// As if somebody else wrote it.
    pub(crate) fn put(&mut self, group: GroupId, record: ArbiterRecord) {
        self.writes += 1;
        self.records.insert(group, (record, RecordVersion(format!("v{}", self.writes).into())));
    }

    /// Whose vote the first group's record is: a node's name, or nobody's.
    pub(crate) fn holder(&self) -> Option<String> {
        self.holder_of(WEB)
    }

    pub(crate) fn holder_of(&self, group: GroupId) -> Option<String> {
        self.records.get(&group)?.0.vote.holder().map(Into::into)
    }
    /// When the writes were asked for that take the vote.
    pub(crate) fn takes(&self) -> Vec<(Timestamp, NodeId)> {
        let takes = self.requests.iter().filter_map(|(at, node, operation)| match operation {
            ArbiterOperation::Put { record, .. } if record.vote != ArbiterVote::Free => {
                Some((*at, *node))
            }
            ArbiterOperation::Put { .. } | ArbiterOperation::Read => None,
        });
        takes.collect()
    }
}
