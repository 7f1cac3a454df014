//! Handles requests and answers from peers: records reachability, and dispatches each message.

use std::sync::Arc;

use super::Node;
use vipward_faults::fault;

use crate::cluster::peer::{Arrival, ContactKind};
use crate::cluster::shared::Cx;
use crate::election::lifecycle::find_mut;
use crate::protocol::alarm::AlarmName;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::{
    Answer, GroupBeatAnswer, Heartbeat, HeartbeatAnswer, Request, TakeBack, TakeBacks,
};
use crate::protocol::output::Output;
use crate::protocol::types::{BootId, LinkId, NodeId, RequestId, Standing, Term, Timestamp};
use crate::protocol::voters::Membership;

/// Number of requests from a superseded boot ID that raises `duplicate-node`.
const DUPLICATE_NODE_THRESHOLD: u32 = 5;

impl Node {
    /// Whether what a peer says can be true. One that names terms which no election can have reached
    /// is not listened to, or no node could ever stand in a higher one.
    #[fault(AnyTermBelieved: plausible = true)]
    pub(super) fn believes(
        &mut self,
        now: Timestamp,
        from: NodeId,
        term: Term,
        out: &mut Vec<Output>,
    ) -> bool {
        let seen = self.groups.iter().map(|group| group.voter.seen).max().unwrap_or_default();
        // Of one that is no member nothing is taken in anyway.
        let plausible = self.s.is_plausible(term, seen) || !self.s.config.is_member(from);
        if !plausible {
            self.on_implausible(now, from, &format!("term {}", term.0), out);
        }
        plausible
    }

    /// A message was refused for a number in it. As long as more of them come, there is an alarm, whatever else comes
    /// in that node's name.
    pub(super) fn on_implausible(
        &mut self,
        now: Timestamp,
        from: NodeId,
        what: &str,
        out: &mut Vec<Output>,
    ) {
        let Some(peer) = self.s.member(from) else { return };
        peer.implausible_at = Some(now);
        let name = self.s.config.name(from).to_owned();
        Cx { now, s: &mut self.s, out }.raise(AlarmName::ImplausibleNode(from), || {
            format!(
                "{name} sent the implausible {what}, so its messages are ignored; stop its daemon, empty its \
                 state directory, and start it"
            )
        });
    }

    /// Notes that a peer was heard. False if the message is to be ignored.
    #[fault(AnyoneLeads: listed = true)]
    pub(super) fn hear(
        &mut self,
        now: Timestamp,
        from: NodeId,
        boot: BootId,
        link: LinkId,
        how: ContactKind,
        out: &mut Vec<Output>,
    ) -> bool {
        let listed = self.s.config.is_member(from);
        if from == self.s.config.me || !listed {
            if from != self.s.config.me && how == ContactKind::Spoke {
                self.s.note_unlisted(self.s.config.name(from).into(), now);
            }
            return false;
        }
        let Some(peer) = self.s.peers.get_mut(from.index()) else { return false };
        let before = peer.boot;
        if !peer.heard(now, boot, link, how) {
            if peer.strays >= DUPLICATE_NODE_THRESHOLD {
                let name = self.s.config.name(from).to_owned();
                Cx { now, s: &mut self.s, out }.raise(AlarmName::DuplicateNode(from), || {
                    format!("two processes use the node name {name}: stop one of them")
                });
            }
            return false;
        }
        // A list of voters comes with the answer of whoever has just started, too.
        self.s.beat_now |= before.is_none() && !self.s.members.agreed;
        let unknown = before.is_some_and(|known| known != boot);
        if unknown && how == ContactKind::Spoke && peer.boot == before {
            // Perhaps a new incarnation: it counts as one when it answers.
            self.s.beat_now = true;
        }
        let mut cx = Cx { now, s: &mut self.s, out };
        let twin = cx.s.peer(from).is_some_and(|peer| peer.twin.is_some());
        if !twin && cx.s.alarms.contains_key(&AlarmName::DuplicateNode(from)) {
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
        let Some(peer) = self.s.peers.get_mut(from.index()) else { return };
        let peer_was_up = std::mem::replace(&mut peer.up, true);
        let link_was_up =
            peer.links.get_mut(link.index()).is_none_or(|it| std::mem::replace(&mut it.up, true));
        let mut cx = Cx { now, s: &mut self.s, out };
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
        if !self.believes(now, node, request.highest_term(), out) {
            return;
        }
        if !self.hear(now, node, boot, link, ContactKind::Spoke, out) {
            return; // The transport ends the exchange by itself.
        }
        match request {
            Request::Heartbeat(beat) => self.on_heartbeat(now, (node, boot), id, &beat, out),
            Request::Vote(request) => {
                self.learn_reference(now, request.reference, &[], out);
                // A list of voters comes with an answer to this node's heartbeat.
                self.s.beat_now |= !self.s.members.agreed;
                let mut cx = Cx { now, s: &mut self.s, out };
                if let Some(group) = find_mut(&mut self.groups, request.group) {
                    group.on_vote_request(&mut cx, (node, boot), id, request);
                }
            }
            Request::TakeBack(TakeBacks { send, list }) => {
                self.on_take_backs(now, (node, boot), &list, out);
                out.push(Output::Answer { id, answer: Answer::TakenBack { send } });
            }
            Request::Operator(request) => self.on_operator(now, (node, boot), id, request, out),
        }
    }

    #[fault(OneLinkIsSilence: told = if cx.s.peer(node).is_none_or(|peer| peer.links.iter().all(|link| link.up)) { told } else { &[] })]
    fn on_heartbeat(
        &mut self,
        now: Timestamp,
        from: (NodeId, BootId),
        id: RequestId,
        beat: &Arc<Heartbeat>,
        out: &mut Vec<Output>,
    ) {
        let (node, boot) = from;
        let Some(peer) = self.s.peers.get_mut(node.index()) else { return };
        let copy = peer.receive(now, boot, beat);
        self.learn_ceiling(node, beat.ceiling);
        // A resignation counts before the heartbeat that it may share a message with.
        self.on_take_backs(now, from, &beat.take_backs, out);
        self.learn_reference(now, beat.reference, &beat.admissions, out);
        if copy == Arrival::First {
            if let Some(peer) = self.s.peers.get_mut(node.index()) {
                peer.admissions.clone_from(&beat.admissions);
                if beat.groups.iter().any(|it| it.stopping) {
                    peer.stopping_at = Some(now);
                }
            }
            self.s.beat_with(now);
            // The peer was reloaded. Both nodes should activate the address at the same time.
            self.s.beat_now |= self.s.assignments.note_questions(node, &beat.assignments);
            // A peer in service reports its membership in the answer to a heartbeat.
            let unreported =
                !self.s.members.agreed && self.s.peer(node).is_some_and(|it| !it.agreed);
            self.s.beat_now |= unreported && beat.standing != Standing::Joining;
        }
        let mut groups: Vec<GroupBeatAnswer> = Vec::with_capacity(beat.groups.len());
        let mut cx = Cx { now, s: &mut self.s, out };
        let told = beat.groups.as_slice();
        for of_group in told {
            if let Some(group) = find_mut(&mut self.groups, of_group.group) {
                groups.push(group.on_beat(&mut cx, from, copy, beat.send, of_group));
            }
        }
        let assignments =
            beat.assignments.iter().map(|it| (it.clone(), self.s.assignments.reply(it))).collect();
        let answer = HeartbeatAnswer {
            send: beat.send,
            sent_at: beat.sent_at,
            muted: self.s.muted_until.left(now),
            ceiling: self.s.disk.ceiling,
            reference: self.s.gate.reference,
            admissions: self.s.gate.admissions.clone(),
            away: self.s.peer(node).filter(|it| it.boot == Some(boot)).and_then(|it| it.away),
            membership: Some(self.s.members.in_force.clone()),
            agreed: self.s.members.agreed,
            invites: self.s.invite(node, boot),
            contested: self.s.is_contested(),
            elsewhere: self.s.elsewhere(|_, peer| peer.elsewhere),
            groups,
            assignments,
        };
        out.push(Output::Answer { id, answer: Answer::Heartbeat(answer) });
    }

    /// What an answer tells of this node itself: that it was heard, and for how long it was not.
    fn note_answer(&mut self, from: NodeId, sent_at: Timestamp, answer: &HeartbeatAnswer) {
        let Some(peer) = self.s.peers.get_mut(from.index()) else { return };
        peer.answered_to = peer.answered_to.max(Some(sent_at));
        peer.admissions.clone_from(&answer.admissions);
        peer.accepts();
        // A version that knows no changes has the list of before.
        let in_force = &self.s.members.in_force;
        let before = in_force.former.first().unwrap_or(&in_force.voters);
        let said = || Membership::settled(before.clone());
        if peer.membership.as_ref().is_none_or(|(_, send)| *send < answer.send) {
            let told = answer.membership.clone().unwrap_or_else(said);
            peer.membership = Some((told.shared_with(&self.s.members.wanted), answer.send));
            peer.agreed = answer.agreed;
            peer.invites = answer.invites;
            peer.removed_me &= self.s.members.agreed && !answer.agreed;
            peer.contested = answer.contested;
            let same =
                answer.membership.as_ref().is_none_or(|it| it.voters == self.s.members.wanted);
            peer.elsewhere = !same && (answer.agreed || peer.elsewhere);
            peer.knows_elsewhere.clone_from(&answer.elsewhere);
        }
        let told = [self.s.gate.away, answer.away];
        self.s.gate.away = told.into_iter().flatten().min();
    }

    fn on_take_backs(
        &mut self,
        now: Timestamp,
        from: (NodeId, BootId),
        list: &[TakeBack],
        out: &mut Vec<Output>,
    ) {
        let mut cx = Cx { now, s: &mut self.s, out };
        for take_back in list {
            if let Some(group) = find_mut(&mut self.groups, take_back.group) {
                group.on_take_back(&mut cx, from, *take_back);
            }
        }
    }

    /// Terms reserved elsewhere: reserved here too, in the background; and after a lost disk, what
    /// terms are learnt from (rule: lost disk).
    fn learn_ceiling(&mut self, from: NodeId, ceiling: Term) {
        self.s.peer_ceiling = self.s.peer_ceiling.max(ceiling);
        // An arbiter remembers elections that no other node may know of any more. A node that has a membership has
        // read the records, unless `bootstrap` told it to do without them.
        let told = self.s.config.arbiter.is_none() || self.s.members.agreed;
        let Some(taken_in) = &mut self.s.terms_lost else { return };
        // Once per peer: each node raises its reservation above the other's, which would never end.
        if taken_in.get_mut(from.index()).is_some_and(|taken| !std::mem::replace(taken, true)) {
            for group in self.groups.iter_mut().chain(&mut self.idle) {
                group.voter.seen = group.voter.seen.max(ceiling);
            }
        }
        let from_it = |voter: NodeId| taken_in.get(voter.index()).is_some_and(|taken| *taken);
        if told && self.s.electorate.is_majority(from_it, false) {
            self.s.terms_lost = None;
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
                // Only for a send that is remembered, and truly echoed.
                let Some(sent) = self.s.sent(answer.send).filter(|it| it.at == answer.sent_at)
                else {
                    return;
                };
                self.learn_ceiling(from, answer.ceiling);
                self.learn_reference(now, answer.reference, &answer.admissions, out);
                self.note_answer(from, sent.at, &answer);
                self.s.assignments.note_replies(from, answer.send, &answer.assignments);
                let mut cx = Cx { now, s: &mut self.s, out };
                for group in self.groups.iter_mut().chain(&mut self.idle) {
                    group.acknowledge_take_backs(from, answer.send);
                }
                for of_group in &answer.groups {
                    if let Some(group) = find_mut(&mut self.groups, of_group.group) {
                        group.on_beat_answer(&mut cx, (from, boot), sent, of_group);
                    }
                }
            }
            Answer::Vote(answer) => {
                let mut cx = Cx { now, s: &mut self.s, out };
                if let Some(group) = find_mut(&mut self.groups, answer.group) {
                    group.on_vote_answer(&mut cx, from, &answer);
                }
            }
            Answer::TakenBack { send } => {
                for group in self.groups.iter_mut().chain(&mut self.idle) {
                    group.acknowledge_take_backs(from, send);
                }
            }
            Answer::Operator(answer) => self.on_operator_answer(now, from, answer, out),
        }
    }
}
