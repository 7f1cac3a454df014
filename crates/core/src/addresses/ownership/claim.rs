//! The cloud API calls that move a VIP to the master: sends them only under a lease that a quorum has confirmed, and
//! records their results.
//!
//! A claim is fenced if `claim = "fenced"` is set, the cloud cannot reassign the VIP in one call, an earlier call had
//! an unknown outcome, or the cloud reported an operation in progress (rule: fenced claim). Routes have no conditional
//! calls, and a secondary IP with an Elastic IP must not be released (rule: dependent elastic ip).

use std::sync::Arc;
use std::time::Duration;

use super::departure::Departure;
use super::reader::{Demand, Reader};
use super::reconcile::{STALE_READ_PERIOD, VERIFY_READ_DELAYS};
use super::release::ExpectedRefusal;
use super::{
    Address, CallAuthorization, MAX_RETRY_DELAY, MIN_RETRY_DELAY, Ownership, OwnershipState,
    PendingCall, Plan, poll_delay,
};
use vipward_faults::fault;

use crate::addresses::authority::{Authority, LeaseState};
use crate::cluster::rate_limit::CallPriority;
use crate::cluster::shared::{Cx, Shared};
use crate::protocol::address_kind::{AddressKind, Fencing};
use crate::protocol::alarm::AlarmName;
use crate::protocol::call::{Association, CallFailure, CallOutcome, CallReply};
use crate::protocol::config::{ClaimMode, Config};
use crate::protocol::event::{Event, EventKind};
use crate::protocol::output::{CloudCall, Condition, Operation, Output};
use crate::protocol::types::{AddressId, AssociationId, CallId, Holder, NodeId, Term, Timestamp};

/// Number of consecutive failed cloud API calls that raises an alarm.
const FAILURES_BEFORE_ALARM: u32 = 3;
/// Number of consecutive failed cloud API calls after which a master resigns, if a standby can take over.
pub(crate) const FAILURES_BEFORE_HANDOVER: u32 = 5;

/// After EC2 has refused this often to remove an association, the address is claimed without removing it. A
/// single refusal may be a race.
const MAX_RELEASE_REFUSALS: u32 = 2;

impl Ownership {
    /// Whether this master's claim of a VIP fails so persistently that a different node should try. `is_here` is whether
    /// all load balancers last saw the VIP on this node (rule: last known owner).
    pub(crate) fn claim_fails(&self, id: AddressId, is_here: bool) -> bool {
        let is_pending = |it: &&Address| matches!(it.plan, Plan::Claim { .. });
        let Some(address) = self.addresses.get(&id).filter(is_pending) else { return false };
        // A conditional claim must first read the current owner, so failed reads count as failures of the claim.
        let reader = self.readers.iter().find(|reader| reader.addresses.contains(&id));
        let waits = !is_here && address.observed.is_none() && !address.kind.is_released_by_node();
        let reads = reader.filter(|_| waits).map_or(0, |it| it.failures);
        address.denied || address.failures.saturating_add(reads) >= FAILURES_BEFORE_HANDOVER
    }

    /// Whether the cloud API calls that read a VIP's owner keep failing.
    pub(crate) fn reads_fail(&self, id: AddressId) -> bool {
        let reader = self.readers.iter().find(|reader| reader.addresses.contains(&id));
        reader.is_some_and(|it| it.failures >= FAILURES_BEFORE_HANDOVER)
    }

    /// The VIPs whose claim has failed at least once, and has not succeeded since.
    pub(crate) fn retried_claims(&self) -> impl Iterator<Item = AddressId> {
        let is_retried = |it: &Address| it.failures > 0 && matches!(it.plan, Plan::Claim { .. });
        self.addresses.iter().filter(move |(_, it)| is_retried(it)).map(|(id, _)| *id)
    }

    /// Records `node` as the last known owner of every VIP, because it has reported as master that it owns them.
    pub(crate) fn note_holder(&mut self, now: Timestamp, node: NodeId, term: Term) {
        self.reported_term = Some(term);
        let known = self.reported_owner.filter(|(owner, _)| *owner == node);
        self.reported_owner = known.or(Some((node, now)));

        self.addresses
            .values_mut()
            .for_each(|address| address.set_last_holder(Some(Holder::Node(node))));
    }

    /// The node on which this daemon itself last saw every cloud VIP.
    pub(crate) fn last_owner(&self) -> Option<NodeId> {
        let mut addresses = self.addresses.values().filter(|it| !it.is_announced()).peekable();
        let Some(Holder::Node(node)) = addresses.peek()?.last_holder else { return None };

        addresses
            .all(|it| !it.is_holder_relayed && it.last_holder == Some(Holder::Node(node)))
            .then_some(node)
    }

    /// Takes the peers' word for the owner of each VIP about which this daemon has learned nothing since its start.
    #[fault(RestartForgetsOwner = ())]
    pub(crate) fn adopt_owner(&mut self, owner: Option<NodeId>) {
        let unknown = self.addresses.values_mut().filter(|address| address.is_holder_relayed);
        unknown.for_each(|address| address.last_holder = owner.map(Holder::Node));
    }

    /// The owner of each cloud VIP, as last reported by the cloud or a master.
    pub(crate) fn last_holders(&self) -> impl Iterator<Item = Option<&Holder>> {
        self.addresses.values().filter(|it| !it.is_announced()).map(|it| it.last_holder.as_ref())
    }

    /// Whether the cloud or a master last reported every cloud VIP on `node`.
    pub(crate) fn was_last_seen_at(&self, node: NodeId) -> bool {
        self.last_holders().all(|holder| holder == Some(&Holder::Node(node)))
    }

    /// Whether `master` has reported that it owns every VIP, and only reads that may be stale have shown a different node.
    pub(crate) fn is_claim_unrefuted(&self, master: NodeId) -> bool {
        let shows_nodes = self.last_holders().all(|holder| matches!(holder, Some(Holder::Node(_))));
        self.reported_owner.is_some_and(|(owner, at)| {
            owner == master && shows_nodes && !self.was_read_since(at + STALE_READ_PERIOD)
        })
    }

    /// Issues the cloud API calls that are due to claim the group's addresses.
    pub(crate) fn drive(&mut self, cx: &mut Cx<'_>, authority: &Authority) {
        if self.addresses.is_empty() {
            self.account_claim(cx);
            return;
        }
        for place in 0..self.order.len() {
            let Some(id) = self.order.get(place).copied() else { continue };
            self.drive_address(cx, authority, id);
        }
    }

    #[fault(CallsOverlap: calling = false)]
    #[fault(CallsOverlap: issued = {
        address.retry_at = cx.now + interval; // Avoids a busy loop.
        issued
    })]
    #[fault(RetryUnconditional: uncertain = false)]
    #[fault(CallWithoutLease: enough = true)]
    #[fault(CallWithoutLease: fence = None)]
    #[fault(CallUnconfirmed: authorized = enough)]
    #[fault(DiskAwaited: authorized = authorized && cx.shared.disk.elected.get(authority.group.index()).is_some_and(|it| *it >= term))]
    pub(super) fn drive_address(&mut self, cx: &mut Cx<'_>, authority: &Authority, id: AddressId) {
        let Some(LeaseState { term, cause, lease_until, confirmed, is_ending }) = authority.lease
        else {
            return;
        };
        let Some(address) = self.addresses.get_mut(&id) else { return };
        let Plan::Claim { authorization, why } = address.plan else { return };
        if address.is_announced() {
            return; // A layer 2 VIP needs no cloud API call.
        }

        let calling = address.calling.is_some();
        if is_ending || calling || cx.now < address.retry_at {
            if authorization == CallAuthorization::Votes {
                // The election's votes authorize only an immediate cloud API call. A delayed one needs a lease renewal.
                address.plan = Plan::Claim { authorization: CallAuthorization::Undecided, why };
            }
            return;
        }

        let uncertain = address.uncertain && !address.is_at_running_peer(cx.shared);
        let fenced =
            cx.shared.config.claim == ClaimMode::Fenced || uncertain || !address.kind.reassigns();
        let mut next = address.next_operation(id, fenced, cx.shared.config.me);
        if next.is_none()
            && let Some(reader) = Reader::of(&mut self.readers, id)
        {
            // The claim needs the current owner from the cloud API. After a failed read, the backoff still applies.
            let looked = address.last_read_at.is_some_and(|at| at >= address.changed_at);
            if reader.pending.is_none() && (!looked || reader.is_retrying()) {
                reader.request(Demand::Urgent);
            }
            if address.waits_for_read_until(reader) <= cx.now {
                next = Some(address.operation_without_read(&cx.shared.config, authority.group, id));
            }
        }
        let Some(operation) = next else {
            address.plan = Plan::Claim { authorization: CallAuthorization::Undecided, why };
            return;
        };

        let queue = address.kind.queue();
        if queue.is_some_and(|queue| cx.shared.busy_queues.contains(&queue)) {
            // The cloud API calls in one queue run one at a time, so plan this call again when the queue is free
            // (rule: change queue).
            address.plan = Plan::Claim { authorization: CallAuthorization::Undecided, why };
            return;
        }

        let throttle = cx.shared.config.throttle;
        let tokens = address.token_cost(&operation);
        let turn =
            CallPriority::of(throttle, address.rank, address.failures >= FAILURES_BEFORE_ALARM);
        let ready_at = cx.shared.budget.ready_at(throttle, turn, tokens);
        if cx.now < ready_at {
            // Other calls may take the refilled rate limit tokens, so this call is planned again at `ready_at`.
            address.retry_at = ready_at;
            address.plan = Plan::Claim { authorization: CallAuthorization::Undecided, why };
            return;
        }

        let interval = cx.shared.interval();
        let enough = lease_until.left(cx.now) >= interval;
        let authorized = match authorization {
            CallAuthorization::Votes => enough,
            CallAuthorization::After(send) => confirmed > send && enough,
            CallAuthorization::Undecided => false,
        };
        if !authorized {
            if !matches!(authorization, CallAuthorization::After(_)) {
                // The cloud API call is ready. Send a heartbeat now, so that a quorum confirms the lease for it.
                address.plan = Plan::Claim {
                    authorization: CallAuthorization::After(cx.shared.last_send),
                    why,
                };
                cx.shared.beat_now = true;
            }
            return;
        }

        // Every later cloud API call needs a new confirmation of the lease by a quorum.
        address.plan = Plan::Claim { authorization: CallAuthorization::Undecided, why };
        let not_after = lease_until - interval;
        cx.shared.budget.take(cx.now, throttle, tokens);
        cx.shared.busy_queues.extend(queue);
        address.prepaid = operation.begins_fenced_claim();

        let call = cx.shared.new_call();
        let issued = operation.clone();
        address.calling =
            Some(PendingCall { call, operation: issued, term, not_after, revoked: false });
        address.remember_before();

        let kind = EventKind::CallStarted {
            call,
            operation: operation.as_str(),
            address: Some(id),
            reason: why,
        };
        let mut event = Event::group(authority.group, term, kind);
        event.cause = Some(cause);
        cx.event(event);

        let timeout = cx.shared.config.step_timeout(address.kind);
        let fence = Some(not_after);
        cx.out.push(Output::Call(CloudCall {
            id: call,
            group: authority.group,
            term,
            operation,
            is_first_claim: cx.shared.was_never_served((authority.group, id)),
            not_after: fence,
            timeout,
        }));
    }

    /// Updates the send deadlines of unfinished cloud API calls to match the lease (rule: send deadline). A lease
    /// renewal extends the deadlines, which gives a call more time to connect. A call is revoked if the lease no longer
    /// covers its deadline, because a new master may have claimed the address.
    #[fault(CallsOutliveLease: over = false)]
    pub(crate) fn fence_calls(&mut self, cx: &mut Cx<'_>, authority: &Authority) {
        let term = authority.lease.map(|lease| lease.term);
        let until = authority.lease.map_or(Timestamp::default(), |lease| lease.lease_until);
        for address in self.addresses.values_mut() {
            let Some(calling) = &mut address.calling else { continue };
            let over = Some(calling.term) != term || until < calling.not_after;
            if over && !calling.revoked {
                calling.revoked = true;
                cx.out.push(Output::Revoke { call: calling.call });
            }
            let not_after = until - cx.shared.interval();
            if !calling.revoked && not_after > calling.not_after {
                calling.not_after = not_after;
                cx.out.push(Output::Extend { call: calling.call, not_after });
            }
        }
    }

    /// Records the result of a cloud call. Returns whether the call belongs to this group.
    pub(crate) fn on_call_finished(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        call: CallId,
        outcome: &CallOutcome,
        request_id: Option<&Arc<str>>,
        took: Duration,
    ) -> bool {
        if matches!(outcome, CallOutcome::Ok(_)) {
            cx.shared.call_took = Some(took);
        } else if let Some(failure) = outcome.failure() {
            cx.shared.call_failure = Some((cx.now, failure));
        }

        if self.on_read(cx, authority, call, outcome, request_id, took) {
            return true;
        }

        let found = self.addresses.iter_mut().find_map(|(id, address)| {
            let calling = address.calling.take_if(|calling| calling.call == call)?;
            Some((*id, address.kind, calling))
        });
        let abandoned = self.abandoned.iter().position(|(_, _, calling)| calling.call == call);
        let found = found.or_else(|| Some(self.abandoned.remove(abandoned?)));
        let Some((id, address_kind, calling)) = found else { return false };
        cx.shared.busy_queues.retain(|queue| Some(*queue) != address_kind.queue());

        let kind = EventKind::CallFinished {
            call,
            operation: calling.operation.as_str(),
            address: Some(id),
            outcome: outcome.as_str(),
            detail: outcome.detail(),
            request_id: request_id.cloned(),
            took,
        };
        cx.event(Event::group(authority.group, calling.term, kind));

        self.on_mutated(cx, authority, id, &calling, outcome);
        true
    }

    fn on_mutated(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        id: AddressId,
        calling: &PendingCall,
        outcome: &CallOutcome,
    ) {
        let now = cx.now;
        let Some(address) = self.addresses.get_mut(&id) else { return };
        let before = address.known.name();

        address.changed_at = now;
        address.departure = Departure::default();
        if !matches!(outcome, CallOutcome::Busy | CallOutcome::NotStarted) {
            address.busy_since = None;
        }
        address.denied = matches!(outcome, CallOutcome::Denied { .. });
        address.prepaid &= matches!(outcome, CallOutcome::Ok(CallReply::Disassociated));
        let expected = address.record_release_step(now, &calling.operation, outcome);

        match outcome {
            CallOutcome::Ok(CallReply::Associated(association)) => {
                address.known = OwnershipState::Owned(association.clone());
                let holder = Holder::Node(cx.shared.config.me);
                address.set_last_holder(Some(holder.clone()));
                address.observed =
                    Some((Some(Association { id: association.clone(), holder }), now));
                address.plan = Plan::after_success();
                address.claimed = true;
                cx.shared.note_served((authority.group, id), cx.shared.config.me);
                address.acknowledged_at = Some(now);
                address.uncertain = false;
                address.failures = 0;
                address.suspicion = None;
                cx.clear(AlarmName::ClaimFailing(authority.group, id));

                if authority.lease.is_some() {
                    self.verifying_since = Some(now);
                    self.read_at = now + VERIFY_READ_DELAYS[0];
                    if let Some(reader) = Reader::of(&mut self.readers, id) {
                        reader.request(Demand::Urgent);
                    }
                }

                self.changed(cx, authority, id, before, "claimed");
                self.account_claim(cx);
                return;
            }
            CallOutcome::Ok(CallReply::Disassociated) => {
                address.known = OwnershipState::NotOwned(None);
                address.set_last_holder(None);
                address.observed = Some((None, now));
                address.failures = 0;
            }
            // A reply of the wrong kind leaves the outcome unknown.
            CallOutcome::Ok(CallReply::Described(_))
            | CallOutcome::Timeout
            | CallOutcome::Error { .. } => {
                address.known = OwnershipState::Unknown;
                address.uncertain = true;
                address.observed = None;
                address.record_failure(cx, true);
            }
            CallOutcome::NotStarted => {}
            CallOutcome::Refused { .. } => {
                if let Operation::Release { held, .. } = &calling.operation {
                    let before = address.refused_release.take().filter(|(id, _)| id == held);
                    address.refused_release =
                        Some((held.clone(), before.map_or(1, |(_, times)| times + 1)));
                }
                address.on_refused(cx, expected);
                if expected.is_some()
                    && let Some(reader) = Reader::of(&mut self.readers, id)
                {
                    reader.request(Demand::Urgent);
                }
            }
            CallOutcome::Busy => address.wait_while_busy(cx),
            CallOutcome::Denied { .. } | CallOutcome::Throttled { .. } => {
                address.record_failure(cx, true);
                address.retry_at = address.retry_at.max(now + outcome.retry_after());
            }
        }

        // The finished cloud API call is from an earlier term. This node is master again, and must still claim the
        // address.
        if authority.lease.is_some_and(|lease| lease.term != calling.term)
            && matches!(address.plan, Plan::Settled)
        {
            address.plan =
                Plan::Claim { authorization: CallAuthorization::Undecided, why: "takeover" };
        }

        let failures = address.failures;
        self.changed(cx, authority, id, before, "a cloud API call finished");
        Self::alarm_on_failures(cx, authority, id, failures, outcome);
    }

    fn alarm_on_failures(
        cx: &mut Cx<'_>,
        authority: &Authority,
        id: AddressId,
        failures: u32,
        last: &CallOutcome,
    ) {
        // Only a master raises the alarm. A former master no longer tries to claim the VIP, so no success would clear
        // it.
        if authority.lease.is_some() && failures >= FAILURES_BEFORE_ALARM {
            let what = last.detail().unwrap_or_else(|| last.as_str().into());
            cx.raise(AlarmName::ClaimFailing(authority.group, id), || {
                format!(
                    "cloud API calls to claim the VIP keep failing ({what}); see `sudo vipward events`"
                )
            });
        }
    }
}

impl Address {
    /// Whether `node` is known to own the VIP. `me` is this node.
    pub(crate) fn is_at(&self, node: NodeId, me: NodeId) -> bool {
        match &self.known {
            OwnershipState::Owned(_) => node == me,
            OwnershipState::NotOwned(holder) => *holder == Some(Holder::Node(node)),
            OwnershipState::Unknown => false,
        }
    }

    /// Whether the cloud has shown the VIP on a reachable peer since this node's last attempt to move it. That peer may
    /// be serving clients, and releasing the VIP would interrupt them until it is claimed (rule: unknown outcome).
    #[fault(RetryReleasesServedVip = false)]
    fn is_at_running_peer(&self, shared: &Shared) -> bool {
        let holder = self.observed.as_ref().and_then(|(it, _)| it.as_ref()).map(|it| &it.holder);
        matches!(holder, Some(Holder::Node(node)) if *node != shared.config.me && shared.is_reachable(shared.now, *node))
    }

    /// Whether a new master would begin by releasing a secondary IP. Its last read can be a `reconcile_interval` old, and
    /// an Elastic IP may have been associated since (rule: dependent elastic ip).
    #[fault(ReleaseTrustsOldRead = false)]
    pub(super) fn needs_read_before_release(&self, config: &Config) -> bool {
        let is_assigned = matches!(self.observed, Some((Some(_), _)));
        config.claim == ClaimMode::Fenced
            && self.kind == AddressKind::SecondaryIp
            && is_assigned
            && !self.has_elastic_ip
    }

    /// The next cloud API call that claims this address; `None` if the current owner must be read first.
    #[fault(ReleaseDropsElasticIp: must_stay_assigned = false)]
    #[fault(UnassignOwn: own = false)]
    fn next_operation(&self, address: AddressId, fenced: bool, me: NodeId) -> Option<Operation> {
        let kind = self.kind;
        let claim = |only| Some(Operation::Claim { kind, address, only });
        // If a delayed unconditional call takes the VIP from a later master, that master's reconciliation loop moves it
        // back (rule: fenced claim).
        if !fenced || kind.fencing() == Fencing::None {
            return claim(Condition::Always);
        }

        let holder = self.observed.as_ref().and_then(|(it, _)| it.as_ref()).map(|it| &it.holder);
        let own = holder == Some(&Holder::Node(me));
        let must_stay_assigned = self.has_elastic_ip;
        match &self.observed {
            None => None,
            Some(_) if own => None,
            Some((Some(_), _)) if must_stay_assigned => claim(Condition::Always),
            // EC2 refuses to disassociate the last public address of an interface that has a dual-stack public DNS
            // name.
            Some((Some(held), _)) if self.is_release_refused(&held.id) => claim(Condition::Always),
            Some((Some(held), _)) if self.releases.was_tried(&held.holder) => {
                claim(Condition::Free)
            }
            Some((Some(held), _)) if kind.fencing() == Fencing::OneCall => {
                claim(Condition::Unchanged(held.id.clone()))
            }
            Some((Some(held), _)) => {
                Some(Operation::Release { kind, address, held: held.id.clone() })
            }
            Some((None, _)) => claim(Condition::Free),
        }
    }

    /// Whether EC2 has repeatedly refused to remove this IPv4 association. Only IPv4 addresses then fall back to an
    /// unconditional claim.
    fn is_release_refused(&self, held: &AssociationId) -> bool {
        let can_drop = matches!(self.kind, AddressKind::ElasticIp | AddressKind::SecondaryIp);
        let refused_release = self.refused_release.as_ref().filter(|_| can_drop);
        refused_release.is_some_and(|(id, times)| id == held && *times >= MAX_RELEASE_REFUSALS)
    }

    /// Schedules the next attempt to claim the VIP after the cloud API has refused a call.
    fn on_refused(&mut self, cx: &mut Cx<'_>, expected: Option<ExpectedRefusal>) {
        if let Some(ExpectedRefusal::TooEarly(retry_at)) = expected {
            self.retry_at = retry_at;
            return;
        }
        self.observed = None; // The refusal suggests that the observed owner is outdated.
        if expected.is_none() || self.failures >= FAILURES_BEFORE_ALARM {
            // A refusal may only mean a race with a different caller, so back off only after repeated ones.
            let repeated = self.failures >= 2;
            self.record_failure(cx, repeated);
        }
    }

    /// Schedules a retry because the cloud is busy with a different operation on the address. Retries count as failures
    /// only once the address has been busy for `move_timeout` (rule: busy address).
    fn wait_while_busy(&mut self, cx: &mut Cx<'_>) {
        // The operation in progress may change the owner, so read the owner again before the next claim.
        self.known = OwnershipState::Unknown;
        self.uncertain = true;
        self.observed = None;
        let busy_for = cx.now.since(*self.busy_since.get_or_insert(cx.now));
        if busy_for >= cx.shared.config.move_timeout {
            self.failures = self.failures.saturating_add(1);
        }
        self.retry_at = cx.now + poll_delay(busy_for);
    }

    /// The number of rate limit tokens for a call. A release and the claim that follows it are both charged up front,
    /// so that an address never waits for the rate limit while it is unassigned.
    fn token_cost(&self, operation: &Operation) -> u32 {
        let calls = if operation.begins_fenced_claim() { 2 } else { 1 };
        calls - u32::from(self.prepaid)
    }

    /// Remembers the current association before changing it, because a stale cloud API read may still return it.
    fn remember_before(&mut self) {
        let Some((association, _)) = &self.observed else { return };
        let id = association.as_ref().map(|association| association.id.clone());
        self.remember(id);
    }

    /// Counts a failure and schedules a retry with full jitter, and with exponential backoff if `backs_off` is set.
    #[fault(NoRetry: again = Timestamp::NEVER)]
    #[fault(RetryAtOnce: again = self.retry_at)]
    fn record_failure(&mut self, cx: &mut Cx<'_>, backs_off: bool) {
        self.failures = self.failures.saturating_add(1);
        let exponent = if backs_off { self.failures.min(5) } else { 0 };
        let most = (MIN_RETRY_DELAY * (1 << exponent)).min(MAX_RETRY_DELAY);
        let again = cx.now + cx.shared.random.up_to(most);
        self.retry_at = again;
    }
}

impl Plan {
    /// A successfully claimed address needs no further call. This is a function so that a mutation test can override
    /// it.
    #[fault(ClaimNotSettled = Self::Claim { authorization: CallAuthorization::Undecided, why: "again" })]
    fn after_success() -> Self {
        Self::Settled
    }
}

impl Operation {
    /// Whether this call releases the address from its owner, so that a claim call must follow.
    fn begins_fenced_claim(&self) -> bool {
        matches!(self, Self::Release { .. })
    }
}

impl CallOutcome {
    fn failure(&self) -> Option<CallFailure> {
        match self {
            Self::Denied { .. } => Some(CallFailure::Denied),
            Self::Throttled { .. } => Some(CallFailure::Throttled),
            Self::Timeout | Self::Error { .. } => Some(CallFailure::Unreachable),
            Self::Ok(_) | Self::NotStarted | Self::Refused { .. } | Self::Busy => None,
        }
    }

    /// The error's code or text, where there is one.
    pub(crate) fn detail(&self) -> Option<Arc<str>> {
        match self {
            Self::Ok(_) | Self::Timeout | Self::Throttled { .. } => None,
            Self::Busy => Some("a different operation on the address is in progress".into()),
            Self::NotStarted => Some("not sent: the lease was about to expire".into()),
            Self::Refused { code } | Self::Denied { code } => Some(Arc::clone(code)),
            Self::Error { what } => Some(Arc::clone(what)),
        }
    }
}
