//! Schedules the cloud API calls that read who owns a group's VIPs: retries, polling and the rate limit
//! (rule: read backoff).
//!
//! Only the failed read is retried: within 1.5 s for the first three failures, while a claim waits for it, and
//! before the first election; otherwise at doubling intervals of up to `reconcile_interval`. A delay that the cloud
//! requests is respected for up to 60 s. With `calls_per_minute`, routine reads slow to half the rate once half of
//! the burst is spent.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Address, MIN_RETRY_DELAY, Plan, poll_delay};
use crate::addresses::authority::Authority;
use crate::cluster::rate_limit::CallPriority;
use crate::cluster::shared::Cx;
use crate::protocol::address_kind::AddressKind;
use crate::protocol::call::{CallOutcome, CallReply};
use crate::protocol::output::{CloudCall, Operation, Output};
use crate::protocol::types::{AddressId, CallId, Term, Timestamp};

/// Maximum random delay before retrying a cloud API read that a claim waits for. The read, the release and the claim
/// must all fit within two seconds of the API's recovery.
const MAX_URGENT_RETRY_DELAY: Duration = Duration::from_millis(1_400);
/// How many consecutive failed cloud API reads are retried promptly, even if no claim is waiting for the result.
const PROMPT_RETRIES: u32 = 3;

/// A recurring cloud API call that reads who owns addresses. It covers all addresses of one provider and kind, or a
/// single address that an external program manages.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct Reader {
    pub(super) kind: AddressKind,
    pub(super) addresses: Vec<AddressId>,
    /// The call in flight, and when it began.
    pub(super) pending: Option<(CallId, Timestamp)>,
    /// The number of consecutive failures.
    pub(super) failures: u32,
    demand: Option<Demand>,
    /// The earliest time of the next cloud API read, even an urgent one, for example after a failure.
    not_before: Timestamp,
    /// When a failed cloud API read is retried, unless a new read is requested sooner.
    retry_at: Timestamp,
    /// Until this time, the rate limit allows only urgent cloud API reads.
    paced_until: Timestamp,
    /// Since when every cloud API read has reported an operation in progress.
    changing_since: Option<Timestamp>,
}

/// Why the owner of an address must be read from the cloud API.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) enum Demand {
    /// The periodic ownership check is due.
    Routine,
    /// The master needs to know the owner in order to move the VIP to itself, or to verify such a move.
    Urgent,
}

impl Reader {
    /// Batches a group's cloud addresses into API reads, the most important first. Each reader keeps the state of its
    /// counterpart in `before`.
    pub(super) fn all_of(addresses: &BTreeMap<AddressId, Address>, before: &[Self]) -> Vec<Self> {
        let mut batches: Vec<(AddressKind, Vec<AddressId>)> = Vec::new();
        for (id, address) in addresses.iter().filter(|(_, it)| !it.is_announced()) {
            let kind = address.kind;
            // An address that an external program manages is read separately, so that its failure affects no other.
            match batches.iter_mut().find(|(of, _)| !kind.is_command() && of.is_read_as(kind)) {
                Some((_, ids)) => ids.push(*id),
                None => batches.push((kind, vec![*id])),
            }
        }
        batches.sort_by_key(|(kind, _)| kind.rank());

        let reader = |(kind, ids): (AddressKind, Vec<AddressId>)| {
            // Use one canonical address kind for the batch, because the cloud API read does not depend on per-address
            // details.
            let kind = AddressKind::ALL.into_iter().find(|it| it.is_read_as(kind)).unwrap_or(kind);
            let same = |it: &&Self| it.addresses.iter().any(|id| ids.contains(id));
            let known = before.iter().find(same).cloned().unwrap_or_else(|| Self::new(kind));
            Self { addresses: ids, ..known }
        };
        batches.into_iter().map(reader).collect()
    }

    fn new(kind: AddressKind) -> Self {
        Self {
            kind,
            addresses: Vec::new(),
            pending: None,
            failures: 0,
            demand: None,
            not_before: Timestamp::default(),
            retry_at: Timestamp::NEVER,
            paced_until: Timestamp::default(),
            changing_since: None,
        }
    }

    /// The reader that covers an address. An announced (layer 2) address has none, because no API reports its owner.
    pub(super) fn of(readers: &mut [Self], id: AddressId) -> Option<&mut Self> {
        readers.iter_mut().find(|reader| reader.addresses.contains(&id))
    }

    /// Requests a new cloud API read. A read that is already in flight does not satisfy the request.
    pub(super) fn request(&mut self, demand: Demand) {
        self.demand = self.demand.max(Some(demand));
    }

    /// Whether a retry is scheduled because the last cloud API read failed or showed an operation in progress.
    pub(super) fn is_retrying(&self) -> bool {
        self.retry_at != Timestamp::NEVER
    }

    /// Lowers the failure count when this node is elected, so that earlier failed reads do not make it resign.
    pub(super) fn start_term(&mut self) {
        self.failures = self.failures.min(1);
        self.changing_since = None;
    }

    /// When the next cloud API read may begin.
    pub(super) fn due_at(&self, addresses: &BTreeMap<AddressId, Address>) -> Timestamp {
        // Skip routine reads during a slow claim or release, because they would show nothing new. The call in flight
        // already polls the cloud, or holds the lock on the external program that manages the address.
        let moving = |id: &AddressId| {
            addresses.get(id).is_some_and(|address| {
                address.calling.is_some() || address.prepaid && address.plan != Plan::Settled
            })
        };
        let blocked = self.kind.is_slow() && self.addresses.iter().all(moving);
        match self.demand {
            _ if self.pending.is_some() => Timestamp::NEVER,
            Some(Demand::Urgent) => self.not_before,
            _ if blocked => Timestamp::NEVER,
            Some(Demand::Routine) => self.not_before.max(self.paced_until),
            None => self.retry_at.max(self.paced_until),
        }
    }

    /// Issues the cloud API call that reads the VIPs' owners, or postpones it until the rate limit allows it.
    pub(super) fn start(&mut self, cx: &mut Cx<'_>, authority: &Authority) {
        if cx.shared.config.throttle.counts_reads && !self.take_token(cx) {
            return;
        }
        let call = cx.shared.new_call();
        self.pending = Some((call, cx.now));
        self.demand = None;
        cx.out.push(Output::Call(CloudCall {
            id: call,
            group: authority.group,
            term: authority.elected,
            operation: Operation::Observe { kind: self.kind, addresses: self.addresses.clone() },
            is_first_claim: false,
            not_after: None,
            timeout: cx.shared.config.call_timeout,
        }));
    }

    /// Takes a rate limit token for the read, or postpones the read and returns `false` (rule: call budget).
    fn take_token(&mut self, cx: &mut Cx<'_>) -> bool {
        let throttle = cx.shared.config.throttle;
        let urgent = self.demand == Some(Demand::Urgent);
        let first = urgent && self.failures < PROMPT_RETRIES && self.changing_since.is_none();
        let ready_at = match first {
            true => cx.shared.budget.ready_at(throttle, CallPriority::First, 1),
            false => {
                cx.shared.budget.ready_at(throttle, CallPriority::Routine, 1).max(self.paced_until)
            }
        };

        if cx.now < ready_at {
            *if urgent { &mut self.not_before } else { &mut self.paced_until } = ready_at;
            return false;
        }

        cx.shared.budget.take(cx.now, throttle, 1);
        if cx.now < cx.shared.budget.ready_at(throttle, CallPriority::Failing, 2) {
            // Rate limit tokens are scarce, so the reads of all addresses share half of the rate equally.
            let all: usize =
                cx.shared.config.groups.iter().map(|group| group.address_ids().count()).sum();
            self.paced_until = cx.now + throttle.interval() * 2 * u32::try_from(all).unwrap_or(1);
        }
        true
    }

    /// The addresses on which a read's outcome shows an operation in progress (rule: busy address).
    pub(super) fn busy_addresses(&self, outcome: &CallOutcome) -> Vec<AddressId> {
        let is_busy = |id: &AddressId| {
            if let CallOutcome::Ok(CallReply::Described(seen)) = outcome {
                matches!(self.kind, AddressKind::Declared { .. })
                    && seen.iter().all(|it| it.address != *id)
            } else {
                *outcome == CallOutcome::Busy
            }
        };
        self.addresses.iter().copied().filter(is_busy).collect()
    }

    /// Records the outcome of the read in flight, and schedules a retry if it did not name the owner.
    pub(super) fn finish(&mut self, cx: &mut Cx<'_>, authority: &Authority, outcome: &CallOutcome) {
        self.pending = None;
        if matches!(outcome, CallOutcome::Ok(CallReply::Described(_))) {
            (self.failures, self.changing_since, self.retry_at) = (0, None, Timestamp::NEVER);
            return;
        }

        if *outcome == CallOutcome::Busy {
            let busy_for = cx.now.since(*self.changing_since.get_or_insert(cx.now));
            if busy_for < cx.shared.config.move_timeout {
                self.not_before = cx.now + poll_delay(busy_for);
                self.retry_at = self.not_before;
                return;
            }
        }

        self.failures = self.failures.saturating_add(1);
        let most = (MIN_RETRY_DELAY * (1 << self.failures.min(5))).min(MAX_URGENT_RETRY_DELAY);
        let pause = MIN_RETRY_DELAY + cx.shared.random.up_to(most);
        self.not_before = cx.now + pause.max(outcome.retry_after());

        // Add no backoff before the first election, because creating the cluster waits for this read. Afterwards, a
        // long backoff is harmless, because a read is requested every `reconcile_interval` anyway.
        let lasting = self.failures.saturating_sub(PROMPT_RETRIES).min(12);
        let backoff = if authority.elected == Term::default() { 0 } else { (1 << lasting) - 1 };
        self.retry_at = self.not_before + Duration::from_secs(backoff);
    }
}
