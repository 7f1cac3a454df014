//! A mock of the arbiter, the S3 or DynamoDB storage that breaks ties: one record per group, with conditional writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;

/// The one-way network delay between a node and the arbiter's storage.
pub(crate) const STORAGE_DELAY: Duration = Duration::from_millis(20);
/// How long the arbiter's vote lasts after a node has written the arbiter's record.
pub(crate) const RECORD_LEASE: Duration = Duration::from_secs(5);
/// Identifies the store that the tests normally use.
pub(crate) const LOCATION: Digest = Digest([1; 32]);

/// Two load balancers, and an arbiter for the third vote.
pub(crate) fn pair(me: NodeId) -> Config {
    with(config(me), |config| {
        config.nodes.truncate(2);
        config.groups[0].priorities.truncate(2);
        config.arbiter = Some(ArbiterConfig { lease: RECORD_LEASE, location: LOCATION });
    })
}

/// An in-memory mock of the arbiter's storage, with a log of the requests that nodes sent to it.
#[derive(Clone, Default)]
pub(crate) struct Storage {
    records: BTreeMap<GroupId, (ArbiterRecord, RecordVersion)>,
    writes: u64,
    pub(crate) requests: Vec<(Timestamp, NodeId, ArbiterOperation)>,
    /// The nodes that cannot reach the storage.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// The nodes that may read, but not write.
    pub(crate) read_only: BTreeSet<NodeId>,
    /// The groups whose record cannot be parsed.
    pub(crate) corrupt: BTreeSet<GroupId>,
    /// The number of upcoming writes that the mock storage applies, but reports to the writing node as timed out.
    pub(crate) answers_lost: u32,
    /// The daemon processes whose self-test is running or will be repeated.
    pub(crate) self_tests: BTreeSet<(NodeId, BootId)>,
    /// The duration of a write that each node's self-test reports, if it reports one.
    pub(crate) write_times: BTreeMap<NodeId, Duration>,
    /// How long a request takes, for the nodes whose access is slow.
    pub(crate) request_times: BTreeMap<NodeId, Duration>,
}

impl Storage {
    /// The one-way delay between a node and the storage.
    pub(crate) fn delay(&self, node: NodeId) -> Duration {
        self.request_times.get(&node).map_or(STORAGE_DELAY, |time| *time / 2)
    }

    /// Executes a node's read or conditional write of a group's record.
    pub(crate) fn apply(&mut self, from: NodeId, call: &ArbiterCall) -> ArbiterOutcome {
        if self.unreachable.contains(&from) {
            return ArbiterOutcome::Unknown { what: "connection refused".into() };
        }
        let (record, over) = match &call.operation {
            ArbiterOperation::Read if self.corrupt.contains(&call.group) => {
                return ArbiterOutcome::Refused { what: "the record is corrupt".into() };
            }
            ArbiterOperation::Put { .. } if self.read_only.contains(&from) => {
                return ArbiterOutcome::Refused { what: "PutObject is not permitted".into() };
            }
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

    /// The problem that a node's self-test finds.
    pub(crate) fn self_test(&self, node: NodeId) -> Option<&'static str> {
        if self.unreachable.contains(&node) {
            return Some("connection refused");
        }
        self.read_only.contains(&node).then_some("PutObject is not permitted")
    }

    /// Overwrites a record unconditionally, like an external writer.
    pub(crate) fn put(&mut self, group: GroupId, record: ArbiterRecord) {
        self.writes += 1;
        self.records.insert(group, (record, RecordVersion(format!("v{}", self.writes).into())));
    }

    /// The name of the node that has the arbiter's vote for the first group.
    pub(crate) fn holder(&self) -> Option<String> {
        self.holder_of(WEB)
    }

    pub(crate) fn holder_of(&self, group: GroupId) -> Option<String> {
        self.records.get(&group)?.0.vote.holder().map(Into::into)
    }
    /// The time and sender of each write that acquires or renews the arbiter's vote.
    pub(crate) fn acquisitions(&self) -> Vec<(Timestamp, NodeId)> {
        let takes = self.requests.iter().filter_map(|(at, node, operation)| match operation {
            ArbiterOperation::Put { record, .. } if record.vote != ArbiterVote::Free => {
                Some((*at, *node))
            }
            ArbiterOperation::Put { .. } | ArbiterOperation::Read => None,
        });
        takes.collect()
    }
}
