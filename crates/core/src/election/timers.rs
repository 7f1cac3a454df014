//! The ordered table of tasks that a group runs in each `Node::step` call, with their deadlines.

use crate::cluster::shared::{Cx, Shared};
use crate::election::group::Group;
use crate::election::handover::Handover;
use crate::protocol::types::Timestamp;

/// A task that a group runs in each `Node::step` call.
struct StepTask {
    /// Returns the task's next deadline.
    due: fn(&Group, &Shared) -> Timestamp,
    act: fn(&mut Group, &mut Cx<'_>),
}

const fn at(due: fn(&Group, &Shared) -> Timestamp, act: fn(&mut Group, &mut Cx<'_>)) -> StepTask {
    StepTask { due, act }
}

/// A task without a deadline, which reacts only to inputs and other tasks.
const fn after_each_step(act: fn(&mut Group, &mut Cx<'_>)) -> StepTask {
    StepTask { due: |_, _| Timestamp::NEVER, act }
}

const TASKS: &[StepTask] = &[
    after_each_step(Group::forget_old_moves),
    after_each_step(Group::update_ability),
    after_each_step(Group::track_resumption),
    after_each_step(Group::cancel_own_reservation),
    at(Group::deferred_deadline, Group::answer_deferred),
    at(
        |group, shared| group.candidacy_ends_at(shared).unwrap_or(Timestamp::NEVER),
        Group::count_votes,
    ),
    after_each_step(Group::resume_with_quorum),
    at(
        |group, shared| group.election_starts_at(shared).unwrap_or(Timestamp::NEVER),
        Group::start_election_if_due,
    ),
    at(Group::resignation_deadline, Group::fail_over_if_due),
    at(Group::preempt_deadline, Group::preempt_if_due),
    at(Group::restart_deadline, Group::advance_restart),
    at(
        |group, _| group.handover.as_ref().map_or(Timestamp::NEVER, Handover::deadline),
        Group::advance_handover,
    ),
    at(|group, shared| group.ownership.next_departure(shared), Group::track_traffic),
    at(|group, shared| group.address_deadline(shared.now), Group::drive_addresses),
    at(Group::arbiter_deadline, Group::drive_arbiter),
    after_each_step(Group::run_hooks),
];

impl Group {
    pub(crate) fn run_tasks(&mut self, cx: &mut Cx<'_>) {
        TASKS.iter().for_each(|task| (task.act)(self, cx));
    }

    /// The earliest deadline of this group's tasks.
    pub(crate) fn next_deadline(&self, shared: &Shared) -> Timestamp {
        TASKS.iter().map(|task| (task.due)(self, shared)).min().unwrap_or(Timestamp::NEVER)
    }
}
