//! The state of one group on one node: its role, its voter and its election timer.
//!
//! The rules are `impl Group` blocks in the sibling modules, such as `candidate` (candidates and voters),
//! `mastership` (lease, heartbeats, Holding) and `handover`. Address ownership is in `addresses`.

use std::collections::VecDeque;
use std::time::Duration;

use vipward_faults::fault;

use crate::addresses::allow_rule::AllowRule;
use crate::addresses::kernel::Kernel;
use crate::addresses::ownership::Ownership;
use crate::cluster::shared::{Cx, SentMessage, Shared};
use crate::election::ability::Ability;
use crate::election::arbiter::Record;
use crate::election::candidate_order::ElectionWait;
use crate::election::comparison::CheckComparison;
use crate::election::damping::Damping;
use crate::election::evacuation::Evacuation;
use crate::election::graceful_restart::PendingRestart;
use crate::election::handover::Handover;
use crate::election::lost_pool::LostPools;
use crate::election::move_backoff::FailedMoves;
use crate::election::prevention::Prevention;
use crate::election::resumption::Resumption;
use crate::election::takeover::Resignation;
use crate::election::unusable_certificate::UnusableCertificates;
use crate::election::voter::Voter;
use crate::protocol::alarm::AlarmName;
use crate::protocol::config::Config;
use crate::protocol::diversion::{Bridging, LoanReport};
use crate::protocol::event::{Event, EventKind, RoleName};
use crate::protocol::message::{Denial, Promised, Rank, Withdrawal, WithdrawalKind};
use crate::protocol::output::HookPoint;
use crate::protocol::status::Failover;
use crate::protocol::types::{
    BootId, Cause, Elected, GroupId, NodeId, SendNumber, Term, Timestamp,
};

/// Maximum number of unacknowledged resignations and withdrawn candidacies per group. Older ones are dropped, because
/// the votes that they would free expire anyway.
const MAX_PENDING_WITHDRAWALS: usize = 4;
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// The state of one group on one node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) voter: Voter,
    pub(crate) role: Role,
    /// The election that this node has started, if any. Only a standby or a former master can have one.
    pub(crate) candidacy: Option<Candidacy>,
    /// The winner and term of the latest known election.
    pub(crate) elected: Option<Elected>,
    /// The highest elected term known from stored state, which does not record the winner.
    pub(crate) elected_floor: Term,
    /// The last term in which this node was elected, possibly before a restart.
    pub(crate) won: Option<Term>,
    /// Whether this node's probe of the VIP has never been answered.
    pub(crate) is_probe_silent: bool,
    pub(crate) unusable_certificates: UnusableCertificates,
    /// The last peer whose heartbeat reported that it is master with a valid lease.
    pub(crate) master: Option<KnownMaster>,
    /// The election timer.
    pub(crate) wait: ElectionWait,
    /// The earliest time of the next candidacy, for example after a failed one.
    pub(crate) retry_at: Timestamp,
    /// How many of this node's elections in a row have failed because a different node was also a candidate.
    pub(crate) collisions: u32,
    /// Whether this node has refused to vote for a lower-ranked candidate since the group last had a master.
    pub(crate) denied_for_better: bool,
    /// For each node, when it last answered a heartbeat, and any vote that it had promised to a different node.
    pub(crate) answers: Vec<Option<(Timestamp, Option<Promised>)>>,
    pub(crate) withdrawals: Vec<PendingWithdrawal>,
    pub(crate) handover: Option<Handover>,
    /// Whether this node was master, and the cloud may still be delivering the VIPs' traffic to it.
    pub(crate) expects_traffic: bool,
    /// Set while this master is stopping for a restart, during which the voters keep the master role for it.
    pub(crate) restart: Option<PendingRestart>,
    /// The node that would preempt this master, and since when it has qualified.
    pub(crate) better: Option<(NodeId, Timestamp)>,
    pub(crate) evacuation: Evacuation,
    pub(crate) failed_moves: FailedMoves,
    pub(crate) damping: Damping,
    pub(crate) ability: Ability,
    pub(crate) comparison: CheckComparison,
    /// What the bridge last reported.
    pub(crate) bridging: Bridging,
    pub(crate) lost_pools: LostPools,
    /// This node's request for the new connections, and its grant as master.
    pub(crate) loan: LoanReport,
    pub(crate) resignation: Resignation,
    pub(crate) resumption: Resumption,
    /// The start time of the last candidacy, if it failed because too few voters answered.
    pub(crate) unanswered_at: Option<Timestamp>,
    /// The state of proactive failover.
    pub(crate) prevention: Prevention,
    pub(crate) ownership: Ownership,
    pub(crate) kernel: Kernel,
    pub(crate) allow_rule: AllowRule,
    /// The operator's role hook, such as `on_master`, that this node last asked the daemon to run.
    pub(crate) last_hook: Option<HookPoint>,
    /// The state of the storage arbiter's record, if an arbiter is configured.
    pub(crate) record: Record,
    /// The times within the last hour at which the master changed, or was re-elected after resigning.
    pub(crate) moves: VecDeque<Timestamp>,
    /// Whether this node has resigned, and no master has been elected since.
    pub(crate) resigned: bool,
    /// The term and cause of the last vote granted, used to report why a peer became master.
    pub(crate) voted: Option<(Term, Cause)>,
    /// When the group started, if a reload added it.
    pub(crate) added_at: Option<Timestamp>,
}

/// This node's role in the group, with the state of that role.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Role {
    /// A witness, or not in the group.
    None,
    /// A standby.
    Backup,
    /// The master, with a lease.
    Master(Mastership),
    /// A former master that lost quorum or resigned. It keeps serving, but moves no VIP.
    Holding(Holding),
}

/// The state of a master: its term, and its lease, which consists of the voters' promises to elect no other node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Mastership {
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    /// The sequence number of the vote request. Answers to earlier messages belong to a different term.
    pub(crate) since: SendNumber,
    /// Each voter's latest promise not to vote for a different node.
    pub(crate) renewals: Vec<Option<RenewedPromise>>,
    /// The tiebreaking vote of the storage arbiter, which the master holds only while too few nodes answer to form a
    /// quorum.
    pub(crate) arbiter: Option<RenewedPromise>,
}

/// A voter's promise not to vote for a different node. The master times it from just before it sent the request.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct RenewedPromise {
    pub(crate) send: SendNumber,
    pub(crate) sent_at: Timestamp,
    /// When the voter's answer arrived.
    pub(crate) last_seen_at: Timestamp,
    pub(crate) until: Timestamp,
}

/// A former master that keeps serving.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Holding {
    /// The term in which this node was master.
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    /// If this node resigned, the earliest time at which it may start an election.
    pub(crate) resigned_until: Option<Timestamp>,
}

/// An election that this node has started.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Candidacy {
    pub(crate) term: Term,
    pub(crate) sent: SentMessage,
    pub(crate) rank: Rank,
    pub(crate) cause: Cause,
    /// For each voter, including this node, whether it has granted its vote.
    pub(crate) granted: Vec<bool>,
    /// The arbiter's vote, acquired before the election if it was needed.
    pub(crate) arbiter: Option<RenewedPromise>,
    /// For each voter that refused to vote for this node, the refusal and when it arrived.
    pub(crate) denied: Vec<Option<(Timestamp, Denial)>>,
    /// The time from the old master's last message to the start of this election.
    pub(crate) detect: Option<Duration>,
}

impl Candidacy {
    pub(crate) fn has_grant_of(&self, voter: NodeId) -> bool {
        self.granted.get(voter.index()) == Some(&true)
    }

    /// Whether a quorum has voted for this candidacy, counting the arbiter.
    pub(crate) fn has_majority(&self, shared: &Shared) -> bool {
        shared.electorate.is_majority(|voter| self.has_grant_of(voter), self.arbiter.is_some())
    }

    pub(crate) fn is_denied_by(&self, voter: NodeId) -> bool {
        self.denied.get(voter.index()).is_some_and(Option::is_some)
    }
}

/// A peer whose heartbeat reported that it is master with a valid lease.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct KnownMaster {
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    pub(crate) term: Term,
    pub(crate) last_seen_at: Timestamp,
    /// The lease duration in its last heartbeat.
    pub(crate) lease: Duration,
}

/// A resignation or withdrawn candidacy that not every voter has acknowledged.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingWithdrawal {
    pub(crate) withdrawal: Withdrawal,
    /// The first message that announces the resignation or withdrawn candidacy.
    pub(crate) since: SendNumber,
    /// For each node, whether it has acknowledged this resignation or withdrawn candidacy.
    pub(crate) acknowledged: Vec<bool>,
}

impl Group {
    #[fault(TermsNotDurable: seen = Term(0))]
    pub(crate) fn new(shared: &Shared, id: GroupId) -> Self {
        let nodes = shared.config.nodes.len();
        let member = shared.config.priority(id, shared.config.me).is_some();
        let seen = shared.disk.ceiling;

        Self {
            id,
            voter: Voter { seen, ..Voter::default() },
            role: if member { Role::Backup } else { Role::None },
            candidacy: None,
            elected: None,
            elected_floor: shared.disk.elected.get(id.index()).copied().unwrap_or_default(),
            won: shared.disk.won.get(&id).copied(),
            is_probe_silent: false,
            unusable_certificates: UnusableCertificates::default(),
            master: None,
            wait: ElectionWait::for_start(shared),
            retry_at: shared.now,
            collisions: 0,
            denied_for_better: false,
            answers: vec![None; nodes],
            withdrawals: Vec::new(),
            handover: None,
            expects_traffic: false,
            restart: None,
            better: None,
            evacuation: Evacuation::default(),
            failed_moves: FailedMoves::default(),
            damping: Damping::default(),
            ability: Ability::default(),
            comparison: CheckComparison::default(),
            bridging: Bridging::default(),
            lost_pools: LostPools::default(),
            loan: LoanReport::default(),
            resignation: Resignation::default(),
            resumption: Resumption::default(),
            unanswered_at: None,
            prevention: Prevention::default(),
            ownership: Ownership::new(shared, id),
            kernel: Kernel::new(shared, id),
            allow_rule: AllowRule::new(shared, id),
            last_hook: None,
            record: Record::new(id),
            moves: VecDeque::new(),
            resigned: false,
            voted: None,
            added_at: None,
        }
    }

    /// Resizes the per-node state after the node list has changed. A lease granted to a removed node stays valid.
    pub(crate) fn apply_node_list(&mut self, config: &Config) {
        let nodes = config.nodes.len();
        self.answers.resize(nodes, None);
        if let Role::Master(mastership) = &mut self.role {
            mastership.renewals.resize(nodes, None);
        }
        if let Some(candidacy) = &mut self.candidacy {
            candidacy.granted.resize(nodes, false);
            candidacy.denied.resize(nodes, None);
        }
        for pending in &mut self.withdrawals {
            // Await no acknowledgement from an added node, which has not voted, or from a removed node.
            pending.acknowledged.resize(nodes, true);
            for (acknowledged, node) in pending.acknowledged.iter_mut().zip(&config.nodes) {
                *acknowledged |= node.gone;
            }
        }
        self.withdrawals.retain(|pending| pending.acknowledged.contains(&false));
    }

    /// The role as shown in the status and the event log.
    pub(crate) fn role_name(&self) -> RoleName {
        match (&self.role, &self.candidacy) {
            (Role::None, _) => RoleName::None,
            (Role::Backup, None) => RoleName::Backup,
            (Role::Backup, Some(_)) => RoleName::Candidate,
            (Role::Master(_), _) => RoleName::Master,
            (Role::Holding(_), _) => RoleName::Holding,
        }
    }

    /// Applies a role change and logs it. Every transition in an election goes through this function.
    #[fault(RoleUnjournaled: changed = false)]
    pub(crate) fn change_role(
        &mut self,
        cx: &mut Cx<'_>,
        cause: Cause,
        reason: &'static str,
        change: impl FnOnce(&mut Self, &mut Cx<'_>),
    ) {
        let from = self.role_name();
        let mastered = matches!(self.role, Role::Master(_));

        let at = cx.out.len();
        change(self, cx);

        let to = self.role_name();
        let changed = from != to;
        if changed {
            let term = match (&self.role, &self.candidacy) {
                (Role::Master(Mastership { term, .. }), _)
                | (Role::Backup, Some(Candidacy { term, .. }))
                | (Role::Holding(Holding { term, .. }), _) => *term,
                (Role::None | Role::Backup, _) => self.term(),
            };
            let kind = EventKind::RoleChanged { from, to, reason };
            let mut event = Event::group(self.id, term, kind);
            event.cause = Some(cause);
            // Insert the role change event ahead of the outputs that the role change caused.
            cx.out.insert(at, crate::protocol::output::Output::Event(event));
        }

        if mastered && !matches!(self.role, Role::Master(_)) {
            self.allow_rule.close(cx, self.id);
            self.ownership.mastership_lost(cx.now);
            self.better = None;
            // This node no longer claims the addresses.
            for address in self.ownership.addresses.keys().copied() {
                cx.clear(AlarmName::ClaimFailing(self.id, address));
                cx.clear(AlarmName::AddressFight(self.id, address));
            }
        }
    }

    /// The highest term in which a master is known to have been elected; zero before the first election.
    pub(crate) fn term(&self) -> Term {
        self.elected.map_or(self.elected_floor, |elected| elected.term.max(self.elected_floor))
    }

    /// The term of this node's next candidacy.
    pub(crate) fn next_term(&self) -> Term {
        self.voter.seen.max(self.term()).next()
    }

    /// Records the winner of an election, whichever node reported it.
    #[fault(NeverDeposed: deposed = false)]
    pub(crate) fn learn_elected(&mut self, cx: &mut Cx<'_>, elected: Elected) {
        let known = self.elected.is_some_and(|known| known.term >= elected.term);
        if known || elected.term < self.elected_floor {
            return;
        }

        let before = self.elected.map(|before| before.node);
        self.elected = Some(elected);
        self.unanswered_at = None;
        cx.shared.members.invited = None;
        self.voter.seen = self.voter.seen.max(elected.term);
        let returned = std::mem::take(&mut self.resigned);
        if returned || before.is_some_and(|before| before != elected.node) {
            self.moves.push_back(cx.now);
        }

        if elected.node != cx.shared.config.me {
            self.ownership.invalidate(cx.now);
            self.ownership.abandon_failover(cx);
            let cause = self.voted.filter(|(term, _)| *term == elected.term).map(|it| it.1);
            // A node that has just started and only learns who is master has not observed a failover.
            if before.is_some() || cause.is_some() {
                cx.shared.last_failover = Some(Failover {
                    group: self.id,
                    term: elected.term,
                    previous_term: None,
                    from: before,
                    to: elected.node,
                    cause,
                    detect: None,
                    elect: None,
                    claim: None,
                    verify: None,
                    at: cx.now,
                });
                let kind = EventKind::MasterElected { from: before, to: elected.node };
                cx.event(Event { cause, ..Event::group(self.id, elected.term, kind) });
            }
        }

        if elected.node == cx.shared.config.me {
            self.won = Some(elected.term);
            return;
        }

        // Wait a full heartbeat timeout for the new master's heartbeats before starting another election.
        let wait = ElectionWait::for_heartbeat_timeout(cx);
        if self.candidacy.as_ref().is_some_and(|own| own.term <= elected.term) {
            self.withdraw_candidacy(cx, "a different node was elected");
            self.wait = wait;
        }

        let deposed = matches!(&self.role, Role::Master(it) if elected.term > it.term);
        let (cause, reason) = match &self.role {
            Role::Master(mastership) if deposed => {
                cx.shared.rejoin.record_deposition();
                (mastership.cause, "a different node was elected in a higher term")
            }
            Role::Holding(holding) => {
                let cause = holding.cause;
                // A replaced master must pass the configuration consistency check again, unless it resigned
                // voluntarily.
                if holding.resigned_until.is_none() {
                    cx.shared.rejoin.record_deposition();
                }
                self.withdraw_candidacy(cx, "a different node was elected");
                (cause, "a different node was elected")
            }
            Role::None | Role::Backup | Role::Master(_) => return,
        };
        self.change_role(cx, cause, reason, |group, _| group.role = Role::Backup);
        self.wait = wait;
    }

    /// Whether the next term would exceed the highest that peers accept.
    pub(crate) fn are_terms_exhausted(&self) -> bool {
        self.next_term() > Term::LAST
    }

    /// Whether this node may start an election, regardless of timing.
    #[fault(PreflightIsFatal if !shared.preflight_ok() = false)]
    pub(crate) fn can_start_election(&self, shared: &Shared) -> bool {
        !matches!(self.role, Role::None)
            && shared.stopping.is_none()
            && self.eligible_from(shared).is_some()
            && (self.is_fit_to_serve(shared) || self.may_resume(shared))
            && shared.effective_priority(self.id).is_some()
            && shared.is_reserved(self.next_term())
            && !self.are_terms_exhausted()
    }

    /// Whether the group has moved as often as `moves_per_hour` allows (rule: move budget).
    #[fault(UnboundedMoves = false)]
    pub(crate) fn moves_exhausted(&self, shared: &Shared, now: Timestamp) -> bool {
        self.recent_moves(now)
            >= usize::try_from(shared.config.moves_per_hour).unwrap_or(usize::MAX)
    }

    fn recent_moves(&self, now: Timestamp) -> usize {
        self.moves.iter().filter(|at| now.since(**at) < HOUR).count()
    }

    /// Returns the number of moves in the last hour if it exceeds half of `moves_per_hour`. Drills and proactive
    /// failovers are then refused, to keep the remaining moves for real failures.
    pub(crate) fn has_few_moves_left(&self, shared: &Shared, now: Timestamp) -> Option<usize> {
        let recent = self.recent_moves(now);
        let most = usize::try_from(shared.config.moves_per_hour).unwrap_or(usize::MAX);
        (most.saturating_sub(recent).saturating_mul(2) < most).then_some(recent)
    }

    pub(crate) fn forget_old_moves(&mut self, cx: &mut Cx<'_>) {
        let most = usize::try_from(cx.shared.config.moves_per_hour).unwrap_or(usize::MAX).max(1);
        while self.moves.front().is_some_and(|at| cx.now.since(*at) >= HOUR)
            || self.moves.len() > most
        {
            self.moves.pop_front();
        }

        self.failed_moves.expire(cx.now);
        if matches!(self.role, Role::Backup) && self.handover.is_none() {
            self.failed_moves.clear(); // The group has left this node.
        }
    }

    /// Queues a resignation or withdrawn candidacy for every voter. It is sent immediately, and repeated until
    /// acknowledged.
    pub(crate) fn queue_withdrawal(&mut self, cx: &mut Cx<'_>, withdrawal: Withdrawal) {
        if self.withdrawals.len() >= MAX_PENDING_WITHDRAWALS {
            self.withdrawals.remove(0);
        }
        let mut acknowledged: Vec<bool> =
            cx.shared.config.nodes.iter().map(|node| node.gone).collect();
        if let Some(own) = acknowledged.get_mut(cx.shared.config.me.index()) {
            *own = true;
        }
        let since = SendNumber(cx.shared.last_send.0 + 1);
        self.withdrawals.push(PendingWithdrawal { withdrawal, since, acknowledged });
    }

    /// Records that a voter answered the message `send`, which carried all resignations and withdrawn candidacies
    /// queued before it.
    pub(crate) fn acknowledge_withdrawals(&mut self, from: NodeId, send: SendNumber) {
        for pending in &mut self.withdrawals {
            if send >= pending.since
                && let Some(acknowledged) = pending.acknowledged.get_mut(from.index())
            {
                *acknowledged = true;
            }
        }
        self.withdrawals.retain(|pending| pending.acknowledged.contains(&false));
    }

    /// Whether a quorum and any named successor have acknowledged every resignation and withdrawn candidacy. An
    /// uninformed successor would treat this daemon's exit as a crash.
    #[fault(SuccessorUntold: successor_knows = true)]
    pub(crate) fn are_withdrawals_acknowledged(&self, shared: &Shared) -> bool {
        self.withdrawals.iter().all(|pending| {
            let has = |voter: NodeId| pending.acknowledged.get(voter.index()) == Some(&true);
            let successor = match pending.withdrawal.kind {
                WithdrawalKind::Resign { successor, .. } => successor,
                WithdrawalKind::Release => None,
            };
            let successor_knows =
                successor.is_none_or(|it| has(it) || !shared.is_reachable(shared.now, it));
            successor_knows
                && shared.electorate.is_majority(
                    has,
                    shared.relies_on_arbiter(shared.now) && !self.keeps_arbiter(shared),
                )
        })
    }

    /// When this node's lease ends; never if it is not master.
    pub(crate) fn lease_ends_at(&self, shared: &Shared) -> Timestamp {
        match &self.role {
            Role::Master(mastership) => mastership.lease_until(shared),
            Role::None | Role::Backup | Role::Holding(_) => Timestamp::NEVER,
        }
    }
}
