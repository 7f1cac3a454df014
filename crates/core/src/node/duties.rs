//! What a node sees to in each step, in this order, and when each has to happen if no input comes
//! before: [`Node::step`] and [`Node::next_deadline`] both follow from these tables.

use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::cluster::shared::Cx;
use crate::election::group::Group;
use crate::protocol::output::Output;
use crate::protocol::types::Timestamp;

/// Something to be seen to.
struct Duty {
    /// When it is due, if nothing happens until then.
    due: fn(&Node) -> Timestamp,
    act: fn(&mut Node, Timestamp, &mut Vec<Output>),
}

impl Duty {
    const fn at(
        due: fn(&Node) -> Timestamp,
        act: fn(&mut Node, Timestamp, &mut Vec<Output>),
    ) -> Self {
        Self { due, act }
    }

    /// One that follows from inputs and other duties only.
    const fn after_each_step(act: fn(&mut Node, Timestamp, &mut Vec<Output>)) -> Self {
        Self { due: |_| Timestamp::NEVER, act }
    }
}

/// Before an input is believed: what has run out by then stays so (rule: lapsed lease).
const BEFORE: &[Duty] =
    &[Duty::at(Node::leases_end_at, Node::end_leases), Duty::at(Node::lapses_at, Node::lapse)];

/// Whatever the input was.
const AFTER: &[Duty] = &[
    // It may have changed whose promises count.
    Duty::after_each_step(|node, now, out| node.each_group(now, out, Group::expire)),
    Duty::after_each_step(|node, now, _| node.s.leases.forget(now, node.s.lease())),
    Duty::at(Node::probes_at, Node::note_crashes),
    Duty::at(Node::silent_at, Node::note_silence),
    Duty::after_each_step(|node, _, _| node.learn_terms_from_arbiter()),
    Duty::after_each_step(|node, _, _| node.s.note_reports()),
    Duty::after_each_step(|node, _, _| node.find_list()),
    Duty::after_each_step(|node, _, _| node.s.foresee_voters()),
    Duty::after_each_step(Node::heed_reference),
    Duty::at(Node::standing_changes_at, Node::update_standing),
    Duty::after_each_step(Node::note_drift),
    Duty::after_each_step(Node::repair),
    Duty::at(Node::groups_due_at, |node, now, out| node.each_group(now, out, Group::see_to_all)),
    Duty::after_each_step(|node, now, out| node.each_group(now, out, Group::revoke_calls)),
    Duty::after_each_step(Node::update_reference),
    Duty::at(Node::forwards_end_at, Node::end_forwards),
    Duty::at(Node::admissions_end_at, Node::end_admissions),
    Duty::at(Node::drill_ends_at, Node::end_drill),
    Duty::after_each_step(|node, _, _| node.hold_voters_back()),
    Duty::at(Node::write_given_up_at, |node, _, out| node.persist(out)),
    Duty::after_each_step(Node::tell_of_maintenance),
    Duty::after_each_step(Node::send_take_backs),
    Duty::at(Node::heartbeat_due, Node::send_heartbeats),
    Duty::at(Node::stops_at, Node::finish_stop),
];

fn soonest(times: impl Iterator<Item = Timestamp>) -> Timestamp {
    times.min().unwrap_or(Timestamp::NEVER)
}

impl Node {
    pub(super) fn see_to_what_ran_out(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        BEFORE.iter().for_each(|duty| (duty.act)(self, now, out));
    }

    pub(super) fn see_to_all(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        AFTER.iter().for_each(|duty| (duty.act)(self, now, out));
    }

    /// When to call `step` with `Input::DeadlineReached`, unless another input comes first.
    #[must_use]
    pub fn next_deadline(&self) -> Timestamp {
        soonest(BEFORE.iter().chain(AFTER).map(|duty| (duty.due)(self)))
    }

    pub(super) fn each_group(
        &mut self,
        now: Timestamp,
        out: &mut Vec<Output>,
        mut act: impl FnMut(&mut Group, &mut Cx<'_>),
    ) {
        let mut cx = Cx { now, s: &mut self.s, out };
        for group in &mut self.groups {
            act(group, &mut cx);
        }
    }

    fn leases_end_at(&self) -> Timestamp {
        soonest(self.groups.iter().map(|group| group.lease_ends_at(&self.s)))
    }

    #[fault(LateAnswerRevives = ())]
    fn end_leases(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.each_group(now, out, Group::expire);
    }

    fn groups_due_at(&self) -> Timestamp {
        soonest(self.groups.iter().map(|group| group.next_deadline(&self.s)))
    }

    fn probes_at(&self) -> Timestamp {
        let probed = self.s.peers.iter().filter(|_| self.s.config.timing.crash_detection);
        soonest(probed.filter_map(|peer| peer.probe_at))
    }

    /// When a link will have been silent for too long.
    fn silent_at(&self) -> Timestamp {
        let patience = self.s.lease() + Duration::from_nanos(1);
        let links = self.s.peers.iter().flat_map(|peer| &peer.links).filter(|link| link.up);
        soonest(links.filter_map(|link| link.heard_at).map(|at| at + patience))
    }

    fn standing_changes_at(&self) -> Timestamp {
        let leaves = self.s.gate.leaving.as_ref().map_or(Timestamp::NEVER, |it| it.until);
        let served = self.probation_ends_at();
        if served > self.s.now { leaves.min(served) } else { leaves }
    }

    fn forwards_end_at(&self) -> Timestamp {
        soonest(self.forwards.iter().map(|forward| forward.until))
    }

    fn admissions_end_at(&self) -> Timestamp {
        soonest(self.s.gate.pending.iter().map(|pending| pending.until))
    }

    fn write_given_up_at(&self) -> Timestamp {
        let at = self.s.write_deadline();
        if at > self.s.now { at } else { Timestamp::NEVER }
    }

    fn stops_at(&self) -> Timestamp {
        self.s.stopping.filter(|_| !self.s.stopped).unwrap_or(Timestamp::NEVER)
    }
}
