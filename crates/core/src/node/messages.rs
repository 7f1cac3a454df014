//! Handles requests and answers from peers: records reachability, and dispatches each message.

use std::sync::Arc;

use super::{Node, text};
use vipward_faults::fault;

use crate::cluster::peer::{Arrival, ContactKind};
use crate::cluster::shared::Cx;
use crate::election::lifecycle::find_mut;
use crate::protocol::alarm::AlarmName;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::{
    Answer, GroupBeatAnswer, Heartbeat, HeartbeatAnswer, Request, Withdrawal, Withdrawals,
};
use crate::protocol::output::Output;
use crate::protocol::types::{BootId, LinkId, NodeId, RequestId, Standing, Term, Timestamp};

/// Number of requests from a superseded boot ID that raises `duplicate-node`.
const DUPLICATE_NODE_THRESHOLD: u32 = 5;

impl Node {
    /// Returns whether a peer's term is plausible, and raises an alarm if not. An implausible term must be ignored, or
    /// no node could ever start an election in a higher one.
    #[fault(AnyTermBelieved: plausible = true)]
    pub(super) fn check_plausible(
        &mut self,
        now: Timestamp,
        from: NodeId,
        term: Term,
        out: &mut Vec<Output>,
    ) -> bool {
        let seen = self.groups.iter().map(|group| group.voter.seen).max().unwrap_or_default();
        // Messages from non-members are ignored anyway.
        let plausible = self.shared.is_plausible(term, seen) || !self.shared.config.is_member(from);
        if !plausible {
            self.on_implausible(now, from, &format!("term {}", term.0), out);
        }
        plausible
    }

    /// Raises the alarm for a message with an implausible value. It stays active while such messages arrive, even if
    /// the peer also sends valid ones.
    pub(super) fn on_implausible(
        &mut self,
        now: Timestamp,
        from: NodeId,
        what: &str,
        out: &mut Vec<Output>,
    ) {
        let Some(peer) = self.shared.member_mut(from) else { return };
        peer.implausible_at = Some(now);
        let name = self.shared.config.name(from).to_owned();
        Cx { now, shared: &mut self.shared, out }.raise(AlarmName::ImplausibleNode(from), || {
            text::alarms::implausible_peer(&name, what)
        });
    }

    /// Records contact with a peer. Returns `false` if the message must be ignored.
    #[fault(AnyoneLeads: listed = true)]
    pub(super) fn record_contact(
        &mut self,
        now: Timestamp,
        from: NodeId,
        boot: BootId,
        link: LinkId,
        how: ContactKind,
        out: &mut Vec<Output>,
    ) -> bool {
        let listed = self.shared.config.is_member(from);
        if from == self.shared.config.me || !listed {
            if from != self.shared.config.me && how == ContactKind::Requested {
                self.shared
                    .cluster_evidence
                    .note_unlisted(self.shared.config.name(from).into(), now);
            }
            return false;
        }

        let was_reachable = self.shared.is_reachable(now, from);
        let interval = self.shared.interval();
        let Some(peer) = self.shared.peers.get_mut(from.index()) else { return false };
        let before = peer.boot;
        if !peer.record_contact(now, boot, link, how) {
            if peer.stale_requests >= DUPLICATE_NODE_THRESHOLD {
                let name = self.shared.config.name(from).to_owned();
                Cx { now, shared: &mut self.shared, out }
                    .raise(AlarmName::DuplicateNode(from), || {
                        text::alarms::duplicate_process(&name)
                    });
            }
            return false;
        }
        peer.note_sign_of_life(boot, how.alive_at(now, interval));
        if !was_reachable {
            peer.reachable_since = now;
        }

        // A joining node needs the voter list of a newly seen peer, which comes in the answer to a heartbeat.
        self.shared.beat_now |= before.is_none() && !self.shared.members.agreed;
        let unknown = before.is_some_and(|known| known != boot);
        if unknown && how == ContactKind::Requested && peer.boot == before {
            // The peer may have restarted. Send a heartbeat now, because a new boot ID is accepted only in an answer.
            self.shared.beat_now = true;
        }

        let mut cx = Cx { now, shared: &mut self.shared, out };
        let duplicate = cx.shared.peer(from).is_some_and(|peer| peer.duplicate.is_some());
        if !duplicate && cx.shared.alarms.contains_key(&AlarmName::DuplicateNode(from)) {
            cx.clear(AlarmName::DuplicateNode(from));
        }

        self.note_link_up(now, from, boot, link, out);
        true
    }

    fn note_link_up(
        &mut self,
        now: Timestamp,
        from: NodeId,
        boot: BootId,
        link: LinkId,
        out: &mut Vec<Output>,
    ) {
        let Some(peer) = self.shared.peers.get_mut(from.index()) else { return };
        let peer_was_up = std::mem::replace(&mut peer.up, true);
        let link_was_up =
            peer.links.get_mut(link.index()).is_none_or(|it| std::mem::replace(&mut it.up, true));

        let mut cx = Cx { now, shared: &mut self.shared, out };
        if !peer_was_up {
            cx.event(Event::node(EventKind::PeerUp { peer: from, boot }));
            for group in &mut self.groups {
                group.await_heartbeat(&cx);
            }
        }
        if !link_was_up {
            cx.event(Event::node(EventKind::LinkUp { peer: from, link }));
        }
    }

    pub(super) fn on_request(
        &mut self,
        now: Timestamp,
        from: (NodeId, BootId, LinkId),
        id: RequestId,
        request: Request,
        out: &mut Vec<Output>,
    ) {
        let (node, boot, link) = from;
        if !self.check_plausible(now, node, request.highest_term(), out) {
            return;
        }
        if !self.record_contact(now, node, boot, link, ContactKind::Requested, out) {
            return; // The transport closes the unanswered request.
        }

        match request {
            Request::Heartbeat(beat) => self.on_heartbeat(now, (node, boot), id, &beat, out),
            Request::Vote(request) => {
                self.learn_reference(now, request.reference, &[], out);
                // A joining node needs the membership to vote, and learns it from the answer to a heartbeat.
                self.shared.beat_now |= !self.shared.members.agreed;
                let mut cx = Cx { now, shared: &mut self.shared, out };
                if let Some(group) = find_mut(&mut self.groups, request.group) {
                    group.on_vote_request(&mut cx, (node, boot), id, request);
                }
            }
            Request::Withdrawal(Withdrawals { send, list }) => {
                self.on_withdrawals(now, (node, boot), &list, out);
                out.push(Output::Answer { id, answer: Answer::WithdrawalAck { send } });
            }
            Request::Operator(request) => self.on_operator(now, (node, boot), id, request, out),
        }
    }

    #[fault(OneLinkIsSilence: group_beats = if cx.shared.peer(node).is_none_or(|peer| peer.links.iter().all(|link| link.up)) { group_beats } else { &[] })]
    fn on_heartbeat(
        &mut self,
        now: Timestamp,
        from: (NodeId, BootId),
        id: RequestId,
        beat: &Arc<Heartbeat>,
        out: &mut Vec<Output>,
    ) {
        let (node, boot) = from;
        let Some(peer) = self.shared.peers.get_mut(node.index()) else { return };
        let copy = peer.receive(now, boot, beat);

        self.learn_ceiling(node, beat.ceiling);
        // Storing a standby's longer lease now reveals a failing disk before an election depends on it.
        self.shared.leases.record_request(beat.lease.unwrap_or_default());
        // Apply resignations before the rest of the heartbeat that carries them.
        self.on_withdrawals(now, from, &beat.withdrawals, out);
        self.learn_reference(now, beat.reference, &beat.admissions, out);

        if copy == Arrival::First {
            if let Some(peer) = self.shared.peers.get_mut(node.index()) {
                peer.admissions.clone_from(&beat.admissions);
                if beat.groups.iter().any(|it| it.stopping) {
                    peer.stopping_at = Some(now);
                }
            }
            self.shared.align_heartbeat(now);

            // Both nodes may have just added the same VIP. Ask the peer to confirm it now, so that both start to use
            // the VIP at the same time.
            self.shared.beat_now |= self.shared.assignments.note_questions(node, &beat.assignments);
            // To join, this node needs the peer's membership, which comes in the answer to a heartbeat,
            // so send one now.
            let unreported =
                !self.shared.members.agreed && self.shared.peer(node).is_some_and(|it| !it.agreed);
            self.shared.beat_now |= unreported && beat.standing != Standing::Joining;
        }

        let mut groups: Vec<GroupBeatAnswer> = Vec::with_capacity(beat.groups.len());
        let mut cx = Cx { now, shared: &mut self.shared, out };
        let group_beats = beat.groups.as_slice();
        for of_group in group_beats {
            if let Some(group) = find_mut(&mut self.groups, of_group.group) {
                groups.push(group.on_beat(&mut cx, from, copy, beat.send, of_group));
            }
        }

        let assignments = beat
            .assignments
            .iter()
            .map(|it| (it.clone(), self.shared.assignments.reply(it)))
            .collect();
        let answer = HeartbeatAnswer {
            send: beat.send,
            sent_at: beat.sent_at,
            muted: self.shared.voting_delay_until.left(now),
            ceiling: self.shared.disk.ceiling,
            reference: self.shared.consistency.reference(),
            admissions: self.shared.consistency.admissions().to_vec(),
            away: self.shared.peer(node).filter(|it| it.boot == Some(boot)).and_then(|it| it.away),
            membership: self.shared.members.active.clone(),
            agreed: self.shared.members.agreed,
            invites: self.shared.invite(node, boot),
            arbiter: self.shared.arbiter_report(),
            contested: self.shared.other_cluster().is_suspected(),
            elsewhere: self.shared.other_cluster().nodes_to_report(),
            groups,
            assignments,
        };
        out.push(Output::Answer { id, answer: Answer::Heartbeat(answer) });
    }

    /// Records a peer's answer to a heartbeat: that the peer accepts this node, the peer's membership and consistency
    /// overrides, and how long this node was down.
    fn note_answer(&mut self, from: NodeId, sent_at: Timestamp, answer: &HeartbeatAnswer) {
        let Some(peer) = self.shared.peers.get_mut(from.index()) else { return };
        peer.answered_to = peer.answered_to.max(Some(sent_at));
        if !answer.muted.is_zero() {
            peer.voting_delay_until = self.shared.now + answer.muted;
        }
        peer.admissions.clone_from(&answer.admissions);
        peer.clear_refusal();

        if peer.membership.as_ref().is_none_or(|(_, send)| *send < answer.send) {
            let reported = answer.membership.clone();
            peer.membership =
                Some((reported.shared_with(&self.shared.members.wanted), answer.send));
            peer.agreed = answer.agreed;
            peer.invites = answer.invites;
            self.shared.cluster_evidence.note_answer(from, answer, &self.shared.members);
        }

        self.shared.rejoin.record_downtime(answer.away);
    }

    fn on_withdrawals(
        &mut self,
        now: Timestamp,
        from: (NodeId, BootId),
        list: &[Withdrawal],
        out: &mut Vec<Output>,
    ) {
        let mut cx = Cx { now, shared: &mut self.shared, out };
        for withdrawal in list {
            if let Some(group) = find_mut(&mut self.groups, withdrawal.group) {
                group.on_withdrawal(&mut cx, from, *withdrawal);
            }
        }
    }

    /// Records the upper bound on election terms that a peer has saved on disk. This node later saves that bound too. A
    /// node that lost its state learns from the bound which terms may be in use (rule: lost disk).
    fn learn_ceiling(&mut self, from: NodeId, ceiling: Term) {
        self.shared.peer_ceiling = self.shared.peer_ceiling.max(ceiling);
        // The arbiter's records may hold terms that no node remembers, so they must be read too. A node that has joined
        // a cluster has read them, unless `vipward bootstrap` skipped that step.
        let has_read_records = self.shared.config.arbiter.is_none() || self.shared.members.agreed;
        let Some(learned_from) = &mut self.shared.terms_lost else { return };
        // Adopt each peer's upper bound on terms only once. Otherwise two nodes would keep raising their terms above
        // each other's.
        if learned_from.get_mut(from.index()).is_some_and(|taken| !std::mem::replace(taken, true)) {
            for group in self.groups.iter_mut().chain(&mut self.idle) {
                group.voter.seen = group.voter.seen.max(ceiling);
            }
        }
        let from_it = |voter: NodeId| learned_from.get(voter.index()).is_some_and(|taken| *taken);
        if has_read_records && self.shared.electorate.is_majority(from_it, false) {
            self.shared.terms_lost = None;
        }
    }

    pub(super) fn on_answer(
        &mut self,
        now: Timestamp,
        (from, boot): (NodeId, BootId),
        answer: Answer,
        out: &mut Vec<Output>,
    ) {
        match answer {
            Answer::Heartbeat(answer) => {
                // Accept an answer only if its sequence number and send time match a message that this node sent
                // recently.
                let Some(sent) = self.shared.sent(answer.send).filter(|it| it.at == answer.sent_at)
                else {
                    return;
                };

                self.learn_ceiling(from, answer.ceiling);
                self.learn_reference(now, answer.reference, &answer.admissions, out);
                self.note_answer(from, sent.at, &answer);
                self.shared.note_arbiter_report(from, answer.arbiter);
                self.shared.assignments.note_replies(from, answer.send, &answer.assignments);

                let mut cx = Cx { now, shared: &mut self.shared, out };
                for group in self.groups.iter_mut().chain(&mut self.idle) {
                    group.acknowledge_withdrawals(from, answer.send);
                }
                for of_group in &answer.groups {
                    if let Some(group) = find_mut(&mut self.groups, of_group.group) {
                        group.on_beat_answer(&mut cx, (from, boot), sent, of_group);
                    }
                }
            }
            Answer::Vote(answer) => {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                if let Some(group) = find_mut(&mut self.groups, answer.group) {
                    group.on_vote_answer(&mut cx, from, &answer);
                }
            }
            Answer::WithdrawalAck { send } => {
                for group in self.groups.iter_mut().chain(&mut self.idle) {
                    group.acknowledge_withdrawals(from, send);
                }
            }
            Answer::Operator(answer) => self.on_operator_answer(now, from, answer, out),
        }
    }
}
