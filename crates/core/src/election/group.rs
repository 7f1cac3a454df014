//! The state of one group on one node: its role, its voter and its election timer.
//!
//! The rules are `impl Group` blocks in the sibling modules, such as `candidate` (candidates and voters),
//! `mastership` (lease, heartbeats, Holding) and `handover`. Address ownership is in `addresses`.

use std::collections::VecDeque;
use std::time::Duration;

use vipward_faults::fault;

use crate::addresses::kernel::Kernel;
use crate::addresses::ownership::Ownership;
use crate::addresses::permit::PermitState;
use crate::cluster::shared::{Cx, SentMessage, Shared};
use crate::election::ability::Ability;
use crate::election::arbiter::Record;
use crate::election::candidate_order::ElectionWait;
use crate::election::damping::Damping;
use crate::election::graceful_restart::PendingRestart;
use crate::election::handover::{Evacuation, Handover};
use crate::election::prevention::Prevention;
use crate::election::takeover::Resignation;
use crate::election::voter::Voter;
use crate::protocol::alarm::AlarmName;
use crate::protocol::config::Config;
use crate::protocol::event::{Event, EventKind, RoleName};
use crate::protocol::message::{Denial, Promised, Rank, TakeBack, TakeBackKind};
use crate::protocol::output::HookPoint;
use crate::protocol::status::Failover;
use crate::protocol::types::{
    BootId, Cause, Elected, GroupId, NodeId, SendNumber, Term, Timestamp,
};

/// Maximum number of withdrawals kept per group. Older ones expire with the promises that they cancel.
const MAX_PENDING_TAKE_BACKS: usize = 4;
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// One group at one node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) voter: Voter,
    pub(crate) role: Role,
    /// A candidacy under way; of a Backup or of a Holding master.
    pub(crate) candidacy: Option<Candidacy>,
    /// The highest term known to have been elected.
    pub(crate) elected: Option<Elected>,
    /// The same from an earlier life's disk, which does not tell who.
    pub(crate) elected_floor: Term,
    /// The last master heard with a valid lease.
    pub(crate) master: Option<KnownMaster>,
    /// When to stand.
    pub(crate) wait: ElectionWait,
    /// Not before: set by a candidacy that failed.
    pub(crate) retry_at: Timestamp,
    /// Candidacies in a row that met promises to other candidates.
    pub(crate) collisions: u32,
    /// Whether this voter has denied a worse candidate for its own sake since the last master.
    pub(crate) denied_for_self: bool,
    /// By node: its last answer to a heartbeat of ours.
    pub(crate) answers: Vec<Option<(Timestamp, Option<Promised>)>>,
    pub(crate) take_backs: Vec<PendingTakeBack>,
    pub(crate) handover: Option<Handover>,
    /// Whether this node was master, and has no evidence yet that the traffic has left.
    pub(crate) expects_traffic: bool,
    /// The daemon stops to come back.
    pub(crate) parting: Option<PendingRestart>,
    /// Who would preempt this master, and since when it could.
    pub(crate) better: Option<(NodeId, Timestamp)>,
    pub(crate) evacuation: Evacuation,
    pub(crate) damping: Damping,
    pub(crate) ability: Ability,
    pub(crate) resignation: Resignation,
    /// When the last candidacy began, if too few nodes answered it as voters.
    pub(crate) unanswered_at: Option<Timestamp>,
    /// What is done because this machine declines.
    pub(crate) prevention: Prevention,
    pub(crate) ownership: Ownership,
    pub(crate) kernel: Kernel,
    pub(crate) permitted: PermitState,
    /// The role hook that was last requested.
    pub(crate) last_hook: Option<HookPoint>,
    /// The third vote, where a storage arbiter has it.
    pub(crate) record: Record,
    /// When the master changed, or came back to a mastership that it had given up, within the last hour.
    pub(crate) moves: VecDeque<Timestamp>,
    /// Whether this node gave up a mastership, and nobody has been elected since.
    pub(crate) resigned: bool,
    /// The last vote's term and the candidate's cause: tells why another came to lead.
    pub(crate) voted: Option<(Term, Cause)>,
    /// When the group started, if a reload added it.
    pub(crate) added_at: Option<Timestamp>,
}

/// What this node is in the group. Each variant holds what that role needs.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Role {
    /// A witness, or not in the group.
    None,
    /// Observes.
    Backup,
    /// Leads, under a lease.
    Master(Mastership),
    /// Lost its majority or gave its mastership up: serves on and changes nothing.
    Holding(Holding),
}

/// A mastership under a lease.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Mastership {
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    /// The send that asked for the votes: what answers an older one was asked in another term.
    pub(crate) since: SendNumber,
    /// By voter: its newest promise.
    pub(crate) renewals: Vec<Option<RenewedPromise>>,
    /// The arbiter's, while it counts: not while the voters answer.
    pub(crate) arbiter: Option<RenewedPromise>,
}

/// A voter's promise as the master counts it: from before the request was sent.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct RenewedPromise {
    pub(crate) send: SendNumber,
    pub(crate) sent_at: Timestamp,
    /// When the answer came.
    pub(crate) heard_at: Timestamp,
    pub(crate) until: Timestamp,
}

/// A former master that serves on.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Holding {
    /// The term that it had.
    pub(crate) term: Term,
    pub(crate) cause: Cause,
    /// It gave its mastership up, and stands again at this time at the earliest.
    pub(crate) resigned_until: Option<Timestamp>,
}

/// A candidacy.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Candidacy {
    pub(crate) term: Term,
    pub(crate) sent: SentMessage,
    pub(crate) rank: Rank,
    pub(crate) cause: Cause,
    /// By voter, this node included.
    pub(crate) granted: Vec<bool>,
    /// The arbiter's vote, if it was needed: taken before.
    pub(crate) arbiter: Option<RenewedPromise>,
    /// By voter: when it denied, and how.
    pub(crate) denied: Vec<Option<(Timestamp, Denial)>>,
    /// From the last message of the old master to here.
    pub(crate) detect: Option<Duration>,
}

impl Candidacy {
    pub(crate) fn has_grant_of(&self, voter: NodeId) -> bool {
        self.granted.get(voter.index()) == Some(&true)
    }

    /// Whether a majority is for it, the arbiter's vote included.
    pub(crate) fn has_majority(&self, s: &Shared) -> bool {
        s.electorate.is_majority(|voter| self.has_grant_of(voter), self.arbiter.is_some())
    }

    pub(crate) fn is_denied_by(&self, voter: NodeId) -> bool {
        self.denied.get(voter.index()).is_some_and(Option::is_some)
    }
}

/// A master heard with a valid lease.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct KnownMaster {
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    pub(crate) term: Term,
    pub(crate) heard_at: Timestamp,
    /// How long it is to be believed.
    pub(crate) lease: Duration,
}

/// A withdrawal that not every voter has acknowledged.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingTakeBack {
    pub(crate) take_back: TakeBack,
    /// The first send that carries it.
    pub(crate) since: SendNumber,
    /// By node.
    pub(crate) acknowledged: Vec<bool>,
}

impl Group {
    #[fault(TermsNotDurable: seen = Term(0))]
    pub(crate) fn new(s: &Shared, id: GroupId) -> Self {
        let nodes = s.config.nodes.len();
        let member = s.config.priority(id, s.config.me).is_some();
        let seen = s.disk.ceiling;
        Self {
            id,
            voter: Voter { seen, ..Voter::default() },
            role: if member { Role::Backup } else { Role::None },
            candidacy: None,
            elected: None,
            elected_floor: s.disk.elected.get(id.index()).copied().unwrap_or_default(),
            master: None,
            wait: ElectionWait::for_start(s),
            retry_at: s.now,
            collisions: 0,
            denied_for_self: false,
            answers: vec![None; nodes],
            take_backs: Vec::new(),
            handover: None,
            expects_traffic: false,
            parting: None,
            better: None,
            evacuation: Evacuation::default(),
            damping: Damping::default(),
            ability: Ability::default(),
            resignation: Resignation::default(),
            unanswered_at: None,
            prevention: Prevention::default(),
            ownership: Ownership::new(s, id),
            kernel: Kernel::new(s, id),
            permitted: PermitState::new(s, id),
            last_hook: None,
            record: Record::default(),
            moves: VecDeque::new(),
            resigned: false,
            voted: None,
            added_at: None,
        }
    }

    /// Other nodes are in the list from now on: what is kept of each has room for them. What was
    /// promised to one that is gone stays promised.
    pub(crate) fn take_in(&mut self, config: &Config) {
        let nodes = config.nodes.len();
        self.answers.resize(nodes, None);
        if let Role::Master(mastership) = &mut self.role {
            mastership.renewals.resize(nodes, None);
        }
        if let Some(candidacy) = &mut self.candidacy {
            candidacy.granted.resize(nodes, false);
            candidacy.denied.resize(nodes, None);
        }
        for pending in &mut self.take_backs {
            // Who comes has promised nothing, and who is gone is not asked any more.
            pending.acknowledged.resize(nodes, true);
            for (acknowledged, node) in pending.acknowledged.iter_mut().zip(&config.nodes) {
                *acknowledged |= node.gone;
            }
        }
        self.take_backs.retain(|pending| pending.acknowledged.contains(&false));
    }

    /// The role's name for people and the journal.
    pub(crate) fn role_name(&self) -> RoleName {
        match (&self.role, &self.candidacy) {
            (Role::None, _) => RoleName::None,
            (Role::Backup, None) => RoleName::Backup,
            (Role::Backup, Some(_)) => RoleName::Candidate,
            (Role::Master(_), _) => RoleName::Master,
            (Role::Holding(_), _) => RoleName::Holding,
        }
    }

    /// The one door between roles, so that none goes unjournaled.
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
            // Before the orders that follow from it.
            cx.out.insert(at, crate::protocol::output::Output::Event(event));
        }
        if mastered && !matches!(self.role, Role::Master(_)) {
            self.permitted.close(cx, self.id);
            self.ownership.mastership_lost(cx.now);
            self.better = None;
            // Its calls are made no more.
            for address in self.ownership.addresses.keys().copied() {
                cx.clear(AlarmName::ClaimFailing(self.id, address));
            }
        }
    }

    /// The highest term known to have been elected; zero before the first.
    pub(crate) fn term(&self) -> Term {
        self.elected.map_or(self.elected_floor, |elected| elected.term.max(self.elected_floor))
    }

    /// The term of this node's next candidacy.
    pub(crate) fn next_term(&self) -> Term {
        self.voter.seen.max(self.term()).next()
    }

    /// Takes in who was elected, from whomever it comes.
    #[fault(NeverDeposed: deposed = false)]
    pub(crate) fn learn_elected(&mut self, cx: &mut Cx<'_>, elected: Elected) {
        let known = self.elected.is_some_and(|known| known.term >= elected.term);
        if known || elected.term < self.elected_floor {
            return;
        }
        let before = self.elected.map(|before| before.node);
        self.elected = Some(elected);
        self.unanswered_at = None;
        cx.s.members.invited = None;
        self.voter.seen = self.voter.seen.max(elected.term);
        let returned = std::mem::take(&mut self.resigned);
        if returned || before.is_some_and(|before| before != elected.node) {
            self.moves.push_back(cx.now);
        }
        if elected.node != cx.s.config.me {
            self.ownership.doubt(cx.now);
            self.ownership.abandon_failover(cx);
            let cause = self.voted.filter(|(term, _)| *term == elected.term).map(|it| it.1);
            // One that only hears who leads, since it has just started, saw nobody take over.
            if before.is_some() || cause.is_some() {
                cx.s.last_failover = Some(Failover {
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
        if elected.node == cx.s.config.me {
            return;
        }
        // The new master has a whole interval to be heard.
        let wait = ElectionWait::for_silence(cx);
        if self.candidacy.as_ref().is_some_and(|own| own.term <= elected.term) {
            self.give_up(cx, "a different node was elected");
            self.wait = wait;
        }
        let deposed = matches!(&self.role, Role::Master(it) if elected.term > it.term);
        let (cause, reason) = match &self.role {
            Role::Master(mastership) if deposed => {
                cx.s.gate.deposed = true;
                (mastership.cause, "a different node was elected in a higher term")
            }
            Role::Holding(holding) => {
                let cause = holding.cause;
                // One that resigned was not away.
                cx.s.gate.deposed |= holding.resigned_until.is_none();
                self.give_up(cx, "a different node was elected");
                (cause, "a different node was elected")
            }
            Role::None | Role::Backup | Role::Master(_) => return,
        };
        self.change_role(cx, cause, reason, |group, _| group.role = Role::Backup);
        self.wait = wait;
    }

    /// Whether no term is left that others would believe.
    pub(crate) fn is_at_end(&self) -> bool {
        self.next_term() > Term::LAST
    }

    /// Whether this node may stand at all.
    #[fault(PreflightIsFatal if !s.preflight_ok() = false)]
    pub(crate) fn can_stand(&self, s: &Shared) -> bool {
        !matches!(self.role, Role::None)
            && s.stopping.is_none()
            && self.may_stand(s).is_some()
            && (s.is_healthy(self.id) || self.may_undo_resignation(s))
            && s.effective_priority(self.id).is_some()
            && s.is_reserved(self.next_term())
            && !self.is_at_end()
    }

    /// Whether the group has moved as often as `moves_per_hour` allows (rule: move budget).
    #[fault(UnboundedMoves = false)]
    pub(crate) fn moves_exhausted(&self, s: &Shared, now: Timestamp) -> bool {
        self.recent_moves(now) >= usize::try_from(s.config.moves_per_hour).unwrap_or(usize::MAX)
    }

    fn recent_moves(&self, now: Timestamp) -> usize {
        self.moves.iter().filter(|at| now.since(**at) < HOUR).count()
    }

    /// How often the group moved within the hour, if fewer than half of `moves_per_hour` are left: those are for real
    /// failures.
    pub(crate) fn has_few_moves_left(&self, s: &Shared, now: Timestamp) -> Option<usize> {
        let recent = self.recent_moves(now);
        let most = usize::try_from(s.config.moves_per_hour).unwrap_or(usize::MAX);
        (most.saturating_sub(recent).saturating_mul(2) < most).then_some(recent)
    }

    pub(crate) fn forget_old_moves(&mut self, cx: &mut Cx<'_>) {
        let most = usize::try_from(cx.s.config.moves_per_hour).unwrap_or(usize::MAX).max(1);
        while self.moves.front().is_some_and(|at| cx.now.since(*at) >= HOUR)
            || self.moves.len() > most
        {
            self.moves.pop_front();
        }
    }

    /// Gives something up towards every voter: told at once, and repeated until answered.
    pub(crate) fn take_back(&mut self, cx: &mut Cx<'_>, take_back: TakeBack) {
        if self.take_backs.len() >= MAX_PENDING_TAKE_BACKS {
            self.take_backs.remove(0);
        }
        let mut acknowledged: Vec<bool> = cx.s.config.nodes.iter().map(|node| node.gone).collect();
        if let Some(own) = acknowledged.get_mut(cx.s.config.me.index()) {
            *own = true;
        }
        let since = SendNumber(cx.s.last_send.0 + 1);
        self.take_backs.push(PendingTakeBack { take_back, since, acknowledged });
    }

    /// A voter answered a send that carried every withdrawal made up to it.
    pub(crate) fn acknowledge_take_backs(&mut self, from: NodeId, send: SendNumber) {
        for pending in &mut self.take_backs {
            if send >= pending.since
                && let Some(acknowledged) = pending.acknowledged.get_mut(from.index())
            {
                *acknowledged = true;
            }
        }
        self.take_backs.retain(|pending| pending.acknowledged.contains(&false));
    }

    /// Whether a majority has acknowledged everything given up, and the successor, if one was named: it
    /// would take the end of this process for a crash.
    #[fault(SuccessorUntold: told = true)]
    pub(crate) fn taken_back(&self, s: &Shared) -> bool {
        self.take_backs.iter().all(|pending| {
            let has = |voter: NodeId| pending.acknowledged.get(voter.index()) == Some(&true);
            let successor = match pending.take_back.kind {
                TakeBackKind::Resign { successor, .. } => successor,
                TakeBackKind::Release => None,
            };
            let told = successor.is_none_or(|it| has(it) || !s.is_live(s.now, it));
            told && s.electorate.is_majority(has, s.asks_arbiter(s.now) && !self.keeps_arbiter(s))
        })
    }

    /// When its lease ends, if it leads.
    pub(crate) fn lease_ends_at(&self, s: &Shared) -> Timestamp {
        match &self.role {
            Role::Master(mastership) => mastership.lease_until(s),
            Role::None | Role::Backup | Role::Holding(_) => Timestamp::NEVER,
        }
    }
}
