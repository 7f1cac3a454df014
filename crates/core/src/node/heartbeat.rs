//! Builds and sends heartbeats, records unreachable and dead peers, and completes a stop.

use std::sync::Arc;

use super::Node;
use crate::cluster::health::brief;
use crate::cluster::peer::Peer;
use crate::cluster::shared::Cx;
use crate::election::group::{Group, Role};
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::{Heartbeat, Request, Withdrawal, Withdrawals};
use crate::protocol::output::Output;
use crate::protocol::types::{LinkId, NodeId, Term, Timestamp};

impl Node {
    pub(super) fn note_crashes(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if !self.shared.config.timing.crash_detection {
            return;
        }

        let interval = self.shared.interval();
        for index in 0..self.shared.peers.len() {
            let node = NodeId(u8::try_from(index).unwrap_or(u8::MAX));
            if self.shared.peers.get_mut(index).is_some_and(|peer| peer.probe_due(now, interval)) {
                out.push(Output::Probe { peer: node });
            }

            while let Some(boot) =
                self.shared.peers.get_mut(index).and_then(|peer| peer.take_unreported_death())
            {
                let mut cx = Cx { now, shared: &mut self.shared, out };
                if cx.shared.peers.get_mut(index).is_some_and(|peer| peer.mark_crashed(boot)) {
                    let reason = "its daemon is not running: connections are refused";
                    cx.event(Event::node(EventKind::PeerDown { peer: node, reason }));
                }
                for group in &mut self.groups {
                    group.on_crash(&mut cx, node, boot);
                }
            }
        }
    }

    pub(super) fn note_silence(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let timeout = self.shared.lease();
        let mut events = Vec::new();
        for (index, peer) in self.shared.peers.iter_mut().enumerate() {
            let node = NodeId(u8::try_from(index).unwrap_or(u8::MAX));
            for (link, state) in peer.links.iter_mut().enumerate() {
                if state.up && state.last_seen_at.is_none_or(|at| now.since(at) > timeout) {
                    state.up = false;
                    let link = LinkId(u8::try_from(link).unwrap_or(u8::MAX));
                    events.push(EventKind::LinkDown { peer: node, link });
                }
            }

            if peer.up && peer.last_seen_at.is_none_or(|at| now.since(at) > timeout) {
                peer.up = false;
                let reason = "heartbeat timeout on every link";
                events.push(EventKind::PeerDown { peer: node, reason });
            }
        }

        out.extend(events.into_iter().map(|kind| Output::Event(Event::node(kind))));
    }

    pub(super) fn persist(&mut self, out: &mut Vec<Output>) {
        let seen = self.groups.iter().map(|group| group.voter.seen).max().unwrap_or_default();
        let mut elected = self.shared.disk.elected.clone();
        elected.resize(self.shared.config.groups.len(), Term::default());
        for group in self.groups.iter().chain(&self.idle) {
            if let Some(term) = elected.get_mut(group.id.index()) {
                *term = group.term().max(*term);
            }
        }

        let won = self.groups.iter().filter_map(|group| Some((group.id, group.won?))).collect();
        if let Some(durable) = self.shared.next_write(seen, &elected, won) {
            out.push(Output::Persist(Box::new(durable)));
        }
    }

    /// Sends new resignations and withdrawn candidacies immediately. Heartbeats repeat them until they
    /// are acknowledged.
    pub(super) fn send_withdrawals(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let last_sent = self.shared.withdrawals_sent;
        let news =
            |group: &Group| group.withdrawals.iter().any(|pending| pending.since > last_sent);
        if !self.groups.iter().chain(&self.idle).any(news) {
            return;
        }
        let list = self.pending_withdrawals();
        let send = self.shared.new_send(now).number;
        self.shared.withdrawals_sent = send;
        for to in self.shared.config.peers() {
            let request = Request::Withdrawal(Withdrawals { send, list: list.clone() });
            out.push(Output::Send { to, request });
        }
    }

    fn pending_withdrawals(&self) -> Vec<Withdrawal> {
        let pending = self.groups.iter().chain(&self.idle).flat_map(|group| &group.withdrawals);
        pending.map(|pending| pending.withdrawal).collect()
    }

    pub(super) fn heartbeat_due(&self) -> Timestamp {
        if self.shared.beat_now {
            return self.shared.now;
        }
        let Some(last) = self.shared.beat_at else { return self.shared.started };
        let due = self.groups.iter().map(|group| group.beat_due(&self.shared, last));
        due.min().unwrap_or(last + self.shared.interval()).min(last + self.shared.interval())
    }

    pub(super) fn send_heartbeats(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.heartbeat_due() > now {
            return;
        }

        self.shared.beat_now = false;
        self.shared.beat_at = Some(now);
        let votes = |peer: &NodeId| {
            // A peer that rejects a new node still reveals its boot ID, and so appears reachable for a moment.
            let is_accepted = self.shared.members.agreed
                || self.shared.peer(*peer).is_some_and(|peer| peer.answered_to.is_some());
            is_accepted
                && !self.shared.is_not_answering(*peer)
                && !self.shared.peer(*peer).is_some_and(Peer::is_joining)
        };
        self.shared.reported_peers =
            self.shared.reachable_peers(now).into_iter().filter(votes).collect();

        self.shared.note_lost_links();

        let sent = self.shared.new_send(now);
        self.shared.withdrawals_sent = sent.number;
        let withdrawals = self.pending_withdrawals();
        let mut cx = Cx { now, shared: &mut self.shared, out };
        let groups = self.groups.iter_mut().map(|group| group.beat(&mut cx, sent)).collect();

        // The peer cannot detect that this node would have no quorum after a failover.
        let preflight_reason = self.shared.preflight.first().map(|problem| brief(problem));
        let preflight_reason =
            preflight_reason.or_else(|| self.shared.unconfirmed_arbiter_summary());
        let beat = Arc::new(Heartbeat {
            send: sent.number,
            sent_at: now,
            up_for: now.since(self.shared.started),
            standing: self.shared.standing,
            digest: self.shared.digest(),
            contents: self.shared.contents(),
            loaded: self.shared.load(),
            loadable: self.shared.loadable(),
            in_sync: self.shared.is_in_sync(),
            revision: self.shared.revision(),
            changed: self.shared.changed_side(self.shared.config.me),
            lease: (!self.shared.is_witness()).then(|| self.shared.lease()),
            lease_limit: self.shared.lease_limit(),
            expired_certificates: self.shared.certificates.expired.clone(),
            handshakes: self.shared.reported_handshakes(),
            facts: self.shared.reported_facts(),
            certificate_files: self.shared.certificate_files_of(self.shared.config.me),
            host_facts: self.shared.host_facts.clone(),
            has_unreadable_entries: self.shared.has_unreadable_entries(self.shared.config.me),
            discovered_inputs: self.shared.consistency.discovered_inputs().cloned(),
            shared: self.shared.config.shared,
            reference: self.shared.consistency.reference(),
            admissions: self.shared.consistency.admissions().to_vec(),
            preflight_ok: preflight_reason.is_none(),
            preflight_reason,
            hears: self.shared.reported_peers.clone(),
            peers_by_link: self.shared.peers_by_link(),
            ceiling: self.shared.disk.ceiling,
            groups,
            withdrawals,
            director: self.shared.director_beat(),
            leaves_in: self.shared.leaves_in(),
            is_terminating: self.shared.is_terminating(self.shared.config.me),
            declining: self.shared.is_degraded(),
            lacks_arbiter: self.shared.arbiter_problems.first().is_some(),
            alarms: self.alarm_summaries(),
            assignments: self.shared.assignments.next_questions(),
        });
        for to in self.shared.config.peers() {
            out.push(Output::Send { to, request: Request::Heartbeat(Arc::clone(&beat)) });
        }

        self.each_group(now, out, Group::renew_allow_rule);
        self.each_group(now, out, |group, cx| group.ownership.report_overdue_failover(cx));

        self.update_redundancy_alarms(now, out);
        self.update_service_alarms(now, out);
        self.update_refusal_alarms(now, out);
        self.clear_plausibility_alarms(now, out);
        self.update_link_alarms(now, out);
        self.update_membership_alarms(now, out);
        self.update_pending_alarm(now, out);
        self.update_duplicate_alarms(now, out);
        self.update_lvs_alarm(now, out);

        self.handle_degradation(now, out);
        self.handle_notices(now, out);
    }

    pub(super) fn finish_stop(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let Some(mut until) = self.shared.stopping else { return };
        let departing = self.groups.iter().any(|group| group.awaits_departure(&self.shared));
        if departing {
            // While traffic may still arrive here, postpone the stop deadline, so that time remains to
            // remove the VIPs afterwards.
            until = until.max(now + self.shared.lease() * 2).min(self.shared.stop_limit);
            self.shared.stopping = Some(until);
        }

        let clearing = |it: &Group| it.ownership.is_calling() || it.kernel.has_pending_removal();
        let given_up = !departing
            && !self.idle.iter().any(clearing)
            && self.groups.iter().all(|group| {
                (!matches!(group.role, Role::Master(_)) || group.may_exit_for_restart(&self.shared))
                && group.candidacy.is_none()
                // Without a quorum, a resignation cannot be acknowledged and no node can take over.
                && (group.are_withdrawals_acknowledged(&self.shared) || !self.shared.has_quorum(now))
                && !group.ownership.is_calling()
                && !group.keeps_arbiter(&self.shared)
                && !group.is_vote_awaited(&self.shared)
                && !group.is_needed_by_master(&self.shared)
                && !group.awaits_kernel_removal(&self.shared)
            });

        if (given_up && self.shared.is_absence_stored() || until <= now) && !self.shared.stopped {
            self.shared.stopped = true;
            self.each_group(now, out, Group::run_hooks);
            out.push(Output::Stopped);
        }
    }
}
