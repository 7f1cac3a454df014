//! Why the arbiter's storage cannot be used. Only evidence of the same kind clears a problem (rule: same evidence).

use std::collections::BTreeMap;
use std::sync::Arc;

use vipward_faults::fault;

use crate::protocol::types::GroupId;

/// The known problems with the arbiter's storage.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct ArbiterProblems {
    /// Why the writes or the last self-test have failed.
    write: Option<Arc<str>>,
    /// Why each group's record cannot be read. The self-test and other groups access different records.
    reads: BTreeMap<GroupId, Arc<str>>,
}

impl ArbiterProblems {
    /// The problem to report, if there is any.
    pub(crate) fn first(&self) -> Option<&Arc<str>> {
        self.write.as_ref().or_else(|| self.reads.values().next())
    }

    pub(crate) fn is_unreadable(&self, group: GroupId) -> bool {
        self.reads.contains_key(&group)
    }

    pub(crate) fn note_self_test(&mut self, problem: Option<Arc<str>>) {
        self.write = problem;
    }

    pub(crate) fn note_failed_write(&mut self, problem: Arc<str>) {
        self.write = Some(problem);
    }

    pub(crate) fn note_failed_read(&mut self, group: GroupId, problem: Arc<str>) {
        self.reads.insert(group, problem);
    }

    /// A conditional write succeeds only if this node knows the group's current record, so no read is needed either.
    pub(crate) fn note_write(&mut self, group: GroupId) {
        self.write = None;
        self.reads.remove(&group);
    }

    #[fault(ReadClearsFailedWrite => { self.write = None; })]
    #[fault(ReadClearsOtherRecord => { self.reads.clear(); })]
    pub(crate) fn note_read(&mut self, group: GroupId) {
        self.reads.remove(&group);
    }

    pub(crate) fn forget_group(&mut self, group: GroupId) {
        self.reads.remove(&group);
    }
}
