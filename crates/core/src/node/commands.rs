//! Operator commands: executed locally or forwarded to the master, with duplicates detected.

use std::time::Duration;

use super::Node;
use crate::cluster::commands::Command;
use crate::cluster::commands::Forward;
use crate::cluster::commands::ReplyTarget;
use crate::cluster::commands::reply;
use crate::cluster::shared::Cx;
use crate::election::group::Role;
use crate::election::lifecycle::{find, find_mut};
use crate::protocol::command::{
    Done, OperatorAnswer, OperatorRequest, PeerCommand, Refusal, Switchover, Waiver,
};
use crate::protocol::config::Config;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::{Answer, Request};
use crate::protocol::output::Output;
use crate::protocol::types::{BootId, Digest, NodeId, RequestId, SendNumber, Standing, Timestamp};

/// Maximum number of forwarded commands that await a result at the same time.
pub(super) const MAX_FORWARDED_COMMANDS: usize = 16;
/// How many commands from peers are remembered to detect duplicates. Also limits how many duplicates of one command may
/// wait for its result.
const MAX_REMEMBERED_COMMANDS: usize = 16;

/// An operator override of the consistency check (`vipward admit`) that a quorum has not recorded yet.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct PendingAdmission {
    reply: ReplyTarget,
    node: NodeId,
    digest: Digest,
    pub(super) until: Timestamp,
}

impl Node {
    pub(super) fn on_operator(
        &mut self,
        now: Timestamp,
        (from, boot): (NodeId, BootId),
        id: RequestId,
        request: OperatorRequest,
        out: &mut Vec<Output>,
    ) {
        let OperatorRequest { send, to_boot, command } = request;
        if to_boot.is_some_and(|to_boot| to_boot != self.shared.boot) {
            let refusal = Refusal::Restarted(self.shared.config.me);
            reply(
                &mut Cx { now, shared: &mut self.shared, out },
                ReplyTarget::Peer(id, send),
                Err(refusal),
            );
            return;
        }

        match command {
            PeerCommand::Switchover(switchover) => {
                if self.is_copy(from, boot, send, id, out) {
                    return;
                }
                let answer_to = ReplyTarget::Peer(id, send);
                let mut cx = Cx { now, shared: &mut self.shared, out };
                let mine =
                    switchover.waiver == Waiver::All && switchover.to == Some(cx.shared.config.me);
                match find_mut(&mut self.groups, switchover.group) {
                    Some(group)
                        if mine && group.reservation_without_master(cx.shared).is_some() =>
                    {
                        if let Some(reserved_role) = group.reservation_without_master(cx.shared) {
                            group.override_reservation(&mut cx, reserved_role, answer_to);
                        }
                    }
                    Some(group) => {
                        group.switch_over(&mut cx, switchover.to, switchover.waiver, answer_to);
                    }
                    None => reply(&mut cx, answer_to, Err(Refusal::NoMaster)),
                }
            }
            PeerCommand::Maintenance { on } => {
                if !self.is_copy(from, boot, send, id, out) {
                    self.set_maintenance(now, on, ReplyTarget::Peer(id, send), out);
                }
            }
            PeerCommand::Drill(order) => {
                if !self.is_copy(from, boot, send, id, out) {
                    let result = self.execute_drill_step(now, order, out);
                    reply(
                        &mut Cx { now, shared: &mut self.shared, out },
                        ReplyTarget::Peer(id, send),
                        result,
                    );
                }
            }
            PeerCommand::Compare { group, signal, value } => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                let result = match find_mut(&mut self.groups, group) {
                    Some(group) => group.on_compare(cx.shared, signal, value),
                    None => Err(Refusal::NotAMember(cx.shared.config.me)),
                };
                reply(&mut cx, ReplyTarget::Peer(id, send), result);
            }
            PeerCommand::Offer { group, term, force } => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                let result = match find(&self.groups, group) {
                    Some(group) => group.on_offer(cx.shared, from, term, force),
                    None => Err(Refusal::NotAMember(cx.shared.config.me)),
                };
                reply(&mut cx, ReplyTarget::Peer(id, send), result);
            }
        }
    }

    /// Records a command, and returns whether it already arrived on a different link. A duplicate gets the same answer,
    /// as soon as that is known.
    fn is_copy(
        &mut self,
        from: NodeId,
        boot: BootId,
        send: SendNumber,
        id: RequestId,
        out: &mut Vec<Output>,
    ) -> bool {
        let known = self
            .shared
            .commands
            .iter_mut()
            .find(|known| (known.from, known.boot, known.send) == (from, boot, send));
        if let Some(known) = known {
            match &known.result {
                Some(result) => {
                    let answer = Answer::Operator(OperatorAnswer { send, result: result.clone() });
                    out.push(Output::Answer { id, answer });
                }
                None if known.ids.len() < MAX_REMEMBERED_COMMANDS => known.ids.push(id),
                None => {}
            }
            return true;
        }

        if self.shared.commands.len() >= MAX_REMEMBERED_COMMANDS {
            self.shared.commands.pop_front();
        }
        self.shared.commands.push_back(Command { from, boot, send, ids: vec![id], result: None });
        false
    }

    pub(super) fn on_operator_answer(
        &mut self,
        now: Timestamp,
        from: NodeId,
        answer: OperatorAnswer,
        out: &mut Vec<Output>,
    ) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        let OperatorAnswer { send, result } = answer;

        if let Some(index) =
            self.forwards.iter().position(|forward| (forward.to, forward.send) == (from, send))
        {
            let forward = self.forwards.remove(index);
            reply(&mut cx, forward.reply, result);
            return;
        }

        for group in &mut self.groups {
            if group.on_compared(&mut cx, from, send, &result)
                || group.on_offer_answer(&mut cx, from, send, result.clone())
            {
                break;
            }
        }
    }

    /// Handles a local switchover request. The master executes it, and any other node forwards it.
    pub(super) fn on_switchover(
        &mut self,
        now: Timestamp,
        switchover: Switchover,
        answer_to: ReplyTarget,
        out: &mut Vec<Output>,
    ) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        let Some(group) = find_mut(&mut self.groups, switchover.group) else {
            reply(&mut cx, answer_to, Err(Refusal::NoMaster));
            return;
        };

        if matches!(group.role, Role::Master(_)) {
            group.switch_over(&mut cx, switchover.to, switchover.waiver, answer_to);
            return;
        }

        if let Some(reserved_role) = group.reservation_without_master(cx.shared) {
            let me = cx.shared.config.me;
            let to = match switchover.to {
                None if group.can_start_election(cx.shared) => Some(me),
                None => group.best_successor(cx.shared, Waiver::All),
                to => to,
            };
            match to {
                _ if switchover.waiver != Waiver::All => {
                    reply(&mut cx, answer_to, Err(Refusal::Held(reserved_role.node)))
                }
                Some(to) if to == me => {
                    group.override_reservation(&mut cx, reserved_role, answer_to)
                }
                Some(to)
                    if cx.shared.is_reachable(now, to)
                        && self.forwards.len() < MAX_FORWARDED_COMMANDS =>
                {
                    let command =
                        PeerCommand::Switchover(Switchover { to: Some(to), ..switchover });
                    self.forward_command(now, to, command, answer_to, out);
                }
                Some(_) | None => reply(&mut cx, answer_to, Err(Refusal::NoSuccessor)),
            }
            return;
        }

        let master = group.master.filter(|master| {
            master.term == group.term() && cx.shared.is_reachable(now, master.node)
        });
        let Some(master) = master.filter(|_| self.forwards.len() < MAX_FORWARDED_COMMANDS) else {
            reply(&mut cx, answer_to, Err(Refusal::NoMaster));
            return;
        };

        self.forward_command(now, master.node, PeerCommand::Switchover(switchover), answer_to, out);
    }

    /// Forwards a command to a peer, and awaits the result.
    pub(super) fn forward_command(
        &mut self,
        now: Timestamp,
        to: NodeId,
        command: PeerCommand,
        answer_to: ReplyTarget,
        out: &mut Vec<Output>,
    ) {
        let send = self.shared.new_send(now).number;
        let until = now + command_timeout(&self.shared.config);
        self.forwards.push(Forward { to, send, reply: answer_to, until });
        let request =
            Request::Operator(OperatorRequest { send, to_boot: self.shared.boot_of(to), command });
        out.push(Output::Send { to, request });
    }

    /// Handles a local maintenance command, and forwards it if it targets a different node.
    pub(super) fn on_maintenance(
        &mut self,
        now: Timestamp,
        (node, on): (NodeId, bool),
        answer_to: ReplyTarget,
        out: &mut Vec<Output>,
    ) {
        if node == self.shared.config.me {
            self.set_maintenance(now, on, answer_to, out);
            return;
        }

        let refusal = if !self.shared.config.is_balancer(node) {
            Refusal::NotABalancer(node)
        } else if !self.shared.is_reachable(now, node) {
            Refusal::Silent(node)
        } else if self.forwards.len() >= MAX_FORWARDED_COMMANDS {
            Refusal::Busy
        } else {
            self.forward_command(now, node, PeerCommand::Maintenance { on }, answer_to, out);
            return;
        };
        reply(&mut Cx { now, shared: &mut self.shared, out }, answer_to, Err(refusal));
    }

    /// Handles `vipward admit`, which overrides the consistency check for a node's current configuration. It completes
    /// once a quorum has recorded the override.
    pub(super) fn on_admit(
        &mut self,
        now: Timestamp,
        node: NodeId,
        answer_to: ReplyTarget,
        out: &mut Vec<Output>,
    ) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        let silent = node != cx.shared.config.me && !cx.shared.is_reachable(now, node);

        let refusal = match cx.shared.digest_of(node) {
            _ if !cx.shared.config.is_balancer(node) => Refusal::NotABalancer(node),
            _ if silent => Refusal::Silent(node),
            _ if self.pending_admissions.len() >= MAX_FORWARDED_COMMANDS => Refusal::Busy,
            None => Refusal::NotScanned(node),
            Some(digest) => {
                let own = (node == cx.shared.config.me).then_some(cx.shared.standing);
                let standing = own.or_else(|| Some(cx.shared.live_beat(node)?.standing));
                match cx.shared.reference_other_than(digest) {
                    None => {
                        let standing = standing.unwrap_or(Standing::Joining);
                        reply(&mut cx, answer_to, Ok(Done::NothingToAdmit(node, standing)));
                    }
                    Some(reference) => {
                        cx.shared.admit(node, digest, reference);
                        cx.event(Event::node(EventKind::Admitted { node, digest }));
                        let until = now + cx.shared.lease() * 2;
                        let pending = PendingAdmission { reply: answer_to, node, digest, until };
                        self.pending_admissions.push(pending);
                    }
                }
                return;
            }
        };
        reply(&mut cx, answer_to, Err(refusal));
    }

    pub(super) fn end_admissions(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let pending = std::mem::take(&mut self.pending_admissions);
        let mut cx = Cx { now, shared: &mut self.shared, out };
        for command in pending {
            let PendingAdmission { reply: answer_to, node, digest, until } = command;
            let is_reference = cx.shared.reference_other_than(digest).is_none();
            if is_reference || cx.shared.is_recorded(node, digest) {
                reply(&mut cx, answer_to, Ok(Done::Admitted(node)));
            } else if until <= now {
                reply(&mut cx, answer_to, Err(Refusal::NoMajority));
            } else {
                self.pending_admissions.push(command);
            }
        }
    }

    pub(super) fn end_forwards(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        while let Some(index) = self.forwards.iter().position(|forward| forward.until <= now) {
            let forward = self.forwards.remove(index);
            let mut cx = Cx { now, shared: &mut self.shared, out };
            reply(&mut cx, forward.reply, Err(Refusal::NoAnswer(forward.to)));
        }
    }
}

/// The timeout of a forwarded command.
pub(super) fn command_timeout(config: &Config) -> Duration {
    config.call_timeout + config.longest_claim() + config.timing.lease() * 5
}
