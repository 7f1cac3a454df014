//! The ordered tables of tasks that a node runs each time it processes an input, with their deadlines. Both
//! [`Node::step`] and [`Node::next_deadline`] are driven by these tables.

use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::cluster::shared::Cx;
use crate::election::group::Group;
use crate::protocol::output::Output;
use crate::protocol::types::Timestamp;

/// A task that runs in every call of [`Node::step`].
struct StepTask {
    /// Returns the task's next deadline.
    due: fn(&Node) -> Timestamp,
    act: fn(&mut Node, Timestamp, &mut Vec<Output>),
}

impl StepTask {
    const fn at(
        due: fn(&Node) -> Timestamp,
        act: fn(&mut Node, Timestamp, &mut Vec<Output>),
    ) -> Self {
        Self { due, act }
    }

    /// A task without a deadline, which reacts only to inputs and other tasks.
    const fn after_each_step(act: fn(&mut Node, Timestamp, &mut Vec<Output>)) -> Self {
        Self { due: |_| Timestamp::NEVER, act }
    }
}

/// Tasks that run before an input is applied, so that a late message cannot revive an expired lease or hide a loss of
/// quorum (rule: lease expiry).
const TASKS_BEFORE_INPUT: &[StepTask] = &[
    StepTask::at(Node::leases_end_at, Node::end_leases),
    StepTask::at(Node::rejoin_deadline, Node::rejoin_if_isolated),
    StepTask::after_each_step(|node, now, _| node.count_healthy_maintenance(now)),
];

/// Tasks that run after every input.
const TASKS_AFTER_INPUT: &[StepTask] = &[
    // Check the leases again, because the input may have changed which voters count towards a quorum.
    StepTask::after_each_step(|node, now, out| node.each_group(now, out, Group::expire)),
    StepTask::after_each_step(|node, now, _| node.shared.leases.expire(now, node.shared.lease())),
    StepTask::at(Node::probes_at, Node::note_crashes),
    StepTask::at(Node::silent_at, Node::note_silence),
    StepTask::after_each_step(|node, _, _| node.learn_terms_from_arbiter()),
    StepTask::after_each_step(|node, _, _| node.shared.note_reports()),
    StepTask::after_each_step(|node, _, _| node.shared.note_fact_reports()),
    StepTask::after_each_step(|node, _, _| node.join_or_bootstrap()),
    StepTask::after_each_step(|node, _, _| node.shared.update_arbiter_binding()),
    StepTask::after_each_step(|node, _, _| node.shared.update_pending_electorate()),
    StepTask::after_each_step(Node::apply_reference_term),
    StepTask::after_each_step(|node, _, _| node.follow_master_configuration()),
    StepTask::at(Node::standing_changes_at, Node::update_standing),
    StepTask::after_each_step(Node::note_drift),
    StepTask::after_each_step(Node::repair),
    StepTask::after_each_step(Node::advance_group_changes),
    StepTask::after_each_step(|node, now, out| node.each_group(now, out, Group::follow_lost_pools)),
    StepTask::at(Node::groups_due_at, |node, now, out| node.each_group(now, out, Group::run_tasks)),
    StepTask::after_each_step(|node, now, out| node.each_group(now, out, Group::revoke_calls)),
    StepTask::after_each_step(Node::update_reference),
    StepTask::after_each_step(|node, _, _| node.follow_master_configuration()),
    StepTask::after_each_step(|node, _, _| node.shared.record_service()),
    StepTask::at(Node::forwards_end_at, Node::end_forwards),
    StepTask::at(Node::admissions_end_at, Node::end_admissions),
    StepTask::at(Node::drill_ends_at, Node::end_drill),
    StepTask::after_each_step(|node, _, _| node.defer_membership_change()),
    StepTask::at(Node::write_given_up_at, |node, _, out| node.persist(out)),
    StepTask::after_each_step(Node::update_loans),
    StepTask::after_each_step(Node::answer_maintenance),
    StepTask::after_each_step(Node::send_withdrawals),
    StepTask::at(Node::heartbeat_due, Node::send_heartbeats),
    StepTask::after_each_step(Node::notify),
    StepTask::at(Node::stops_at, Node::finish_stop),
];

fn soonest(times: impl Iterator<Item = Timestamp>) -> Timestamp {
    times.min().unwrap_or(Timestamp::NEVER)
}

impl Node {
    pub(super) fn run_expiry_tasks(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        TASKS_BEFORE_INPUT.iter().for_each(|task| (task.act)(self, now, out));
    }

    pub(super) fn run_tasks(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        TASKS_AFTER_INPUT.iter().for_each(|task| (task.act)(self, now, out));
    }

    /// When to call `step` with `Input::DeadlineReached`, unless another input comes first.
    #[must_use]
    pub fn next_deadline(&self) -> Timestamp {
        soonest(TASKS_BEFORE_INPUT.iter().chain(TASKS_AFTER_INPUT).map(|task| (task.due)(self)))
    }

    pub(super) fn each_group(
        &mut self,
        now: Timestamp,
        out: &mut Vec<Output>,
        mut act: impl FnMut(&mut Group, &mut Cx<'_>),
    ) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        for group in &mut self.groups {
            act(group, &mut cx);
        }
    }

    fn leases_end_at(&self) -> Timestamp {
        soonest(self.groups.iter().map(|group| group.lease_ends_at(&self.shared)))
    }

    #[fault(LateAnswerRevives = ())]
    fn end_leases(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.each_group(now, out, Group::expire);
    }

    fn groups_due_at(&self) -> Timestamp {
        soonest(self.groups.iter().map(|group| group.next_deadline(&self.shared)))
    }

    fn probes_at(&self) -> Timestamp {
        let probed = self.shared.peers.iter().filter(|_| self.shared.config.timing.crash_detection);
        soonest(probed.filter_map(|peer| peer.probe_at))
    }

    /// The earliest time at which a link to a peer will count as down, unless a message arrives on it first.
    fn silent_at(&self) -> Timestamp {
        let timeout = self.shared.lease() + Duration::from_nanos(1);
        let links = self.shared.peers.iter().flat_map(|peer| &peer.links).filter(|link| link.up);
        soonest(links.filter_map(|link| link.last_seen_at).map(|at| at + timeout))
    }

    fn standing_changes_at(&self) -> Timestamp {
        let leaves =
            self.shared.pending_maintenance.as_ref().map_or(Timestamp::NEVER, |it| it.until);
        let served = self.probation_ends_at();
        if served > self.shared.now { leaves.min(served) } else { leaves }
    }

    fn forwards_end_at(&self) -> Timestamp {
        soonest(self.forwards.iter().map(|forward| forward.until))
    }

    fn admissions_end_at(&self) -> Timestamp {
        soonest(self.pending_admissions.iter().map(|pending| pending.until))
    }

    fn write_given_up_at(&self) -> Timestamp {
        let at = self.shared.write_deadline();
        if at > self.shared.now { at } else { Timestamp::NEVER }
    }

    fn stops_at(&self) -> Timestamp {
        self.shared.stopping.filter(|_| !self.shared.stopped).unwrap_or(Timestamp::NEVER)
    }
}
