//! Claims, fences and verifies the addresses of one group.
//!
//! Only a master changes ownership, and only to itself. Ownership is derived from the results of cloud API calls; a
//! claim that times out leaves it unknown.

mod changes;
pub(crate) mod claim;
mod departure;
mod dispute;
mod reader;
mod reconcile;
mod release;
mod report;

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use self::departure::Departure;
use self::dispute::{Dispute, PeerClaim};
use self::reader::Reader;
use self::reconcile::{Suspicion, VERIFY_READ_DELAYS};
use self::release::Releases;
use self::report::PendingFailover;
use super::authority::Authority;
use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::protocol::address_kind::AddressKind;
use crate::protocol::call::{Association, CallOutcome};
use crate::protocol::event::{Event, EventKind, OwnershipName};
use crate::protocol::message::VipSet;
use crate::protocol::output::Operation;
use crate::protocol::types::{
    AddressId, AssociationId, CallId, GroupId, Holder, NodeId, SendNumber, Term, Timestamp,
};

/// Minimum time between a possibly stale cloud API read and the second read that confirms it.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(2);
/// Upper bound of the retry delay, which uses full jitter.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The longest wait that a throttled call can impose. Quotas are usually counted per minute.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// The first and the longest polling interval while the cloud reports an operation in progress on an address.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(2));
/// How many earlier association IDs are kept per address, to tell a stale cloud API read from a real move.
const MAX_REMEMBERED_ASSOCIATIONS: usize = 8;

/// The addresses of one group, as this node knows them.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Ownership {
    /// The addresses that this node may use. A newly configured address is absent until the peers confirm it.
    pub(crate) addresses: BTreeMap<AddressId, Address>,
    /// The cloud API calls still in flight for addresses that have been removed from the group.
    abandoned: Vec<(AddressId, AddressKind, PendingCall)>,
    /// The order in which addresses are claimed: by kind, then by position in the configuration file.
    order: Vec<AddressId>,
    /// When the owners of all addresses are next read from the cloud API.
    read_at: Timestamp,
    /// The schedule of each cloud API read that the group needs. One read may cover several addresses.
    readers: Vec<Reader>,
    /// When the master began to poll the cloud frequently, in case a delayed API request undoes its claim.
    verifying_since: Option<Timestamp>,
    /// When the master reads the VIPs' owners from the cloud API a second time, after learning that a VIP may have
    /// moved. The first read may be stale.
    recheck_at: Timestamp,
    /// Since when the current master has reported, without interruption, that the cloud has confirmed it as the owner
    /// of every VIP.
    claimed_by_peer_at: Option<Timestamp>,
    peer_claim: Option<PeerClaim>,
    /// The last peer that reported as master that it owns every VIP, and when it first did.
    reported_owner: Option<(NodeId, Timestamp)>,
    /// The last term in which a peer reported as master that it owns every VIP.
    pub(crate) reported_term: Option<Term>,
    /// The ID by which the cloud refers to this node as an owner. The provider reports it, or an owned route shows it.
    pub(crate) route_target: Option<AssociationId>,
    failover: Option<PendingFailover>,
}

/// The ownership and claim state of one address.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Address {
    kind: AddressKind,
    /// The address's position in the order in which a new master moves the group's VIPs to itself.
    rank: usize,
    pub(crate) ip: Option<IpAddr>,
    pub(crate) known: OwnershipState,
    /// When a cloud API read last confirmed `known`.
    pub(crate) verified_at: Option<Timestamp>,
    /// The association (owner) that the cloud last reported, and the time as of which it is known.
    observed: Option<(Option<Association>, Timestamp)>,
    /// Whether the last cloud API read showed an Elastic IP on this address (rule: dependent elastic ip).
    has_elastic_ip: bool,
    /// The start time of the last cloud API read that did not overlap a claim or release of this address.
    last_read_at: Option<Timestamp>,
    /// The cloud API call in flight that claims or releases this address.
    calling: Option<PendingCall>,
    /// Whether the master still has to claim this address.
    plan: Plan,
    /// Identifies the address in heartbeats.
    identity: VipSet,
    /// Whether this node has claimed the address in its current term.
    claimed: bool,
    /// Whether this node owned the address before its daemon restarted, and no cloud API read has verified that yet.
    inherited: bool,
    /// Whether a cloud API call in this term had an unknown outcome.
    uncertain: bool,
    /// The earliest time of the next cloud API call, after a failure or a rate limit.
    retry_at: Timestamp,
    failures: u32,
    /// Since when the cloud has answered every mutating call with `Busy`.
    busy_since: Option<Timestamp>,
    /// Whether the cloud denied permission for the last call. Retrying with the same credentials does not help.
    denied: bool,
    /// The VIP's owner as the cloud last reported it. Unlike `observed`, it survives calls with an unknown outcome.
    last_holder: Option<Holder>,
    /// Whether `last_holder` is only what the peers report, because this daemon has not learned of any owner itself.
    is_holder_relayed: bool,
    /// Whether the rate limiter has already been charged for the claim call that follows a release call.
    prepaid: bool,
    /// When the last claim or release call ended. Cloud API reads that began earlier are ignored.
    pub(crate) changed_at: Timestamp,
    /// The associations seen before this node's claims, which a stale cloud API read may still show. `None` means
    /// unassigned.
    before: VecDeque<Option<AssociationId>>,
    /// The association that the cloud reported while a claim or release was in flight. It may predate that call or not.
    seen_during_call: Option<AssociationId>,
    /// When the cloud last acknowledged a claim by this node.
    acknowledged_at: Option<Timestamp>,
    suspicion: Option<Suspicion>,
    departure: Departure,
    dispute: Dispute,
    /// The times within the last minute at which the master reclaimed the address, used to limit such repairs.
    repairs: VecDeque<Timestamp>,
    /// The times within the last hour at which the address was found elsewhere and reclaimed.
    taken: VecDeque<Timestamp>,
    /// The owner from which the address was last reclaimed.
    taker: Option<Holder>,
    /// An association that the cloud refused to remove, and the number of refusals.
    refused_release: Option<(AssociationId, u32)>,
    releases: Releases,
}

/// The ownership of an address. Not a bool, because it can be unknown.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) enum OwnershipState {
    Owned(AssociationId),
    NotOwned(Option<Holder>),
    Unknown,
}

/// The ownership of a group's addresses according to the cloud, for a node that is bootstrapping a cluster.
pub(crate) enum ObservedOwnership {
    /// The group has no cloud addresses.
    Nothing,
    /// The owners of some addresses have not been read from the cloud API yet.
    Unread,
    /// No machine outside the new cluster owns an address.
    Free,
    /// A machine outside the new cluster owns an address.
    Held(Holder),
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct PendingCall {
    call: CallId,
    operation: Operation,
    term: Term,
    /// The latest time at which this cloud API call may be sent: one heartbeat interval before the master's lease ends.
    not_after: Timestamp,
    revoked: bool,
}

/// What the master has to do about an address.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Plan {
    /// No claim is needed, unless the cloud reports that this node does not own the address.
    Settled,
    /// The address must be claimed.
    Claim { authorization: CallAuthorization, why: &'static str },
}

/// The proof of quorum that a master needs before a cloud API call that moves a VIP (rule: confirmed call).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum CallAuthorization {
    /// The votes that elected this node prove its quorum for the cloud API call, but only in the `Node::step` in which
    /// it won.
    Votes,
    /// A quorum must renew the lease in answer to a message with a higher sequence number than this.
    After(SendNumber),
    /// The next cloud API call has not been chosen yet, so no confirmation has been requested from the voters.
    Undecided,
}

impl Ownership {
    pub(crate) fn new(shared: &Shared, group: GroupId) -> Self {
        let mut ownership = Self {
            addresses: BTreeMap::new(),
            order: Vec::new(),
            abandoned: Vec::new(),
            read_at: shared.now,
            readers: Vec::new(),
            verifying_since: None,
            recheck_at: Timestamp::NEVER,
            claimed_by_peer_at: None,
            peer_claim: None,
            reported_owner: None,
            reported_term: None,
            route_target: None,
            failover: None,
        };
        ownership.add_active(shared, group);
        ownership
    }

    /// How many addresses move through a cloud API.
    pub(crate) fn cloud_addresses(&self) -> usize {
        self.addresses.values().filter(|address| !address.is_announced()).count()
    }

    /// Whether a cloud API read of the owners has finished, successfully or not, or there is nothing to read.
    pub(crate) fn was_read(&self) -> bool {
        let observed = |address: &Address| address.observed.is_some();
        self.readers.iter().any(Reader::is_retrying) || self.addresses.values().all(observed)
    }

    /// Whether every address has an owner that this node does not recognize. That may be a peer without a configured
    /// cloud identity.
    pub(crate) fn has_unrecognized_owner(&self) -> bool {
        self.addresses.values().all(|address| {
            let owner = address.observed.as_ref().and_then(|(owner, _)| owner.as_ref());
            !address.is_announced()
                && owner.is_some_and(|owner| matches!(owner.holder, Holder::Outside(_)))
        })
    }

    /// Whether the first read of a cloud VIP's owner has neither succeeded nor failed yet.
    pub(crate) fn awaits_first_read(&self) -> bool {
        let is_unread = |address: &Address| !address.is_announced() && address.observed.is_none();
        !self.was_read() && self.addresses.values().any(is_unread)
    }

    /// Summarizes the owners that the cloud last reported. `ours` returns whether an owner belongs to the new cluster.
    pub(crate) fn observed_ownership(&self, ours: impl Fn(&Holder) -> bool) -> ObservedOwnership {
        let mut unread = false;
        let mut asked =
            self.addresses.values().filter(|address| !address.is_announced()).peekable();
        if asked.peek().is_none() {
            return ObservedOwnership::Nothing; // No API reports the owner of a layer 2 VIP.
        }
        for address in asked {
            match &address.observed {
                Some((Some(Association { holder, .. }), _)) if !ours(holder) => {
                    return ObservedOwnership::Held(holder.clone());
                }
                Some(_) => {}
                None => unread = true,
            }
        }
        if unread { ObservedOwnership::Unread } else { ObservedOwnership::Free }
    }

    /// Whether the owner of every cloud address has been read from the API at or after `since`.
    pub(crate) fn was_read_since(&self, since: Timestamp) -> bool {
        let last_read_at = |address: &Address| address.last_read_at.is_some_and(|at| at >= since);
        self.addresses.values().all(|address| last_read_at(address) || address.is_announced())
    }

    /// Schedules a cloud API read for `at`. A time in the past is ignored, because that read is already due.
    pub(crate) fn schedule_read(&mut self, now: Timestamp, at: Timestamp) {
        if at >= now {
            self.read_at = self.read_at.min(at);
        }
    }

    /// Whether the last cloud API reads showed an owner for any address.
    pub(crate) fn is_held(&self) -> bool {
        self.addresses.values().any(|address| matches!(address.observed, Some((Some(_), _))))
    }

    /// The node that owns every address according to the last cloud API reads, if any.
    pub(crate) fn holder(&self) -> Option<NodeId> {
        let mut holders = self.addresses.values().map(|address| match &address.observed {
            Some((Some(Association { holder: Holder::Node(node), .. }), _)) => Some(*node),
            Some(_) | None => None,
        });
        let first = holders.next()??;
        holders.all(|holder| holder == Some(first)).then_some(first)
    }

    /// Whether this node holds every address, apart from those being added; also true of a group without any.
    pub(crate) fn holds_all(&self) -> bool {
        self.addresses.values().all(|address| {
            matches!(address.known, OwnershipState::Owned(_)) || address.is_being_added()
        })
    }

    /// The cloud VIPs that the cloud has confirmed on this node in the current mastership.
    pub(crate) fn confirmed_claims(&self) -> impl Iterator<Item = VipSet> {
        let is_confirmed = |it: &&Address| {
            it.claimed && !it.is_announced() && matches!(it.known, OwnershipState::Owned(_))
        };
        self.addresses.values().filter(is_confirmed).map(|it| it.identity)
    }

    /// All VIPs that move through a cloud API.
    pub(crate) fn cloud_vips(&self) -> VipSet {
        self.addresses.values().filter(|it| !it.is_announced()).map(|it| it.identity).sum()
    }

    /// The VIPs that may have clients: all except newly added ones that the master has not moved to itself yet
    /// (rule: first claim).
    pub(crate) fn in_service(&self) -> impl Iterator<Item = AddressId> {
        self.addresses.iter().filter(|(_, it)| !it.is_being_added()).map(|(id, _)| *id)
    }

    fn verified(&self) -> bool {
        self.addresses.values().all(|address| {
            matches!(address.known, OwnershipState::Owned(_))
                && address.verified_at.is_some_and(|at| at >= address.changed_at)
        })
    }

    /// The sequence number that the planned claims are waiting on, if any. They may all be sent once a quorum has
    /// confirmed the lease by answering a message with a higher number.
    pub(crate) fn unconfirmed(&self) -> Option<SendNumber> {
        let decided = self.addresses.values().filter_map(|address| match address.plan {
            Plan::Claim { authorization: CallAuthorization::After(send), .. } => Some(send),
            Plan::Claim {
                authorization: CallAuthorization::Votes | CallAuthorization::Undecided,
                ..
            }
            | Plan::Settled => None,
        });
        decided.max()
    }

    /// Whether an address is still to be claimed.
    pub(crate) fn is_claiming(&self) -> bool {
        let claims = |address: &Address| matches!(address.plan, Plan::Claim { .. });
        self.is_calling() || self.addresses.values().any(claims)
    }

    /// Whether a cloud API call that claims or releases an address is in flight.
    pub(crate) fn is_calling(&self) -> bool {
        !self.abandoned.is_empty()
            || self.addresses.values().any(|address| address.calling.is_some())
    }

    /// Plans a claim of every address after an election. With `verify_only`, addresses that this node already owns are
    /// only verified.
    pub(crate) fn mastership_won(&mut self, shared: &Shared, now: Timestamp, verify_only: bool) {
        // If addresses must be claimed, postpone the cloud API read, so that it verifies the claims.
        let claims = !(verify_only && self.holds_all());
        self.readers.iter_mut().for_each(Reader::start_term);
        self.read_at = if claims { now + VERIFY_READ_DELAYS[0] } else { now };
        self.verifying_since = Some(now);
        self.claimed_by_peer_at = None;
        self.peer_claim = None;
        self.reported_owner = None;

        for address in self.addresses.values_mut() {
            address.claimed = false;
            address.inherited = false;
            address.uncertain = false;
            address.failures = 0;
            address.busy_since = None;
            address.denied = false;
            address.prepaid = false;
            address.releases = Releases::default();
            address.retry_at = now;
            address.suspicion = None;
            address.departure = Departure::default();

            address.plan = match address.known {
                OwnershipState::Owned(_) if verify_only => Plan::Settled,
                OwnershipState::Owned(_)
                | OwnershipState::NotOwned(_)
                | OwnershipState::Unknown => {
                    Plan::Claim { authorization: CallAuthorization::Votes, why: "takeover" }
                }
            };
            if matches!(
                (&address.plan, &address.known),
                (Plan::Claim { .. }, OwnershipState::Owned(_))
            ) {
                address.known = OwnershipState::Unknown;
            }

            // Forget the last observed owner if it may predate the end of the VIP's previous move. Acting on it would
            // waste a cloud API call or delay the claim.
            let names_holder = matches!(address.known, OwnershipState::NotOwned(Some(_)));
            let is_outdated = address.kind.is_released_by_node() && !names_holder;
            if address.plan != Plan::Settled
                && (is_outdated || address.needs_read_before_release(&shared.config))
            {
                address.observed = None;
                address.last_read_at = None;
            }
        }
    }

    /// Resumes the master role after a planned daemon restart. The previous process owned the addresses, so they are
    /// claimed only if two cloud API reads show them elsewhere.
    pub(crate) fn resume_reserved_role(&mut self, now: Timestamp) {
        self.read_at = now;
        for address in self.addresses.values_mut() {
            address.plan = Plan::Settled;
            address.inherited = true;
        }
    }

    /// Cancels the planned claims when this node stops being master. Calls in flight are still awaited.
    pub(crate) fn mastership_lost(&mut self, now: Timestamp) {
        self.verifying_since = None;
        self.read_at = self.read_at.min(now + Duration::from_secs(1));
        for address in self.addresses.values_mut() {
            address.plan = Plan::Settled;
        }
    }

    /// Marks owned addresses as unknown because a different node was elected, and schedules a cloud API read for after
    /// that node has claimed them.
    pub(crate) fn invalidate(&mut self, now: Timestamp) {
        self.read_at = self.read_at.min(now + CONFIRMATION_INTERVAL);
        for address in self.addresses.values_mut() {
            if let OwnershipState::Owned(association) = &address.known {
                let association = association.clone();
                address.remember(Some(association));
                address.known = OwnershipState::Unknown;
                address.observed = None;
                address.last_read_at = None; // A conditional claim must first read the new owner.
            }
        }
    }

    /// Derives the ownership of announced (layer 2) VIPs, which no API reports.
    ///
    /// This node owns such a VIP while it is master, and its kernel has the VIP and may answer for it. `other` is the
    /// master, if that is a different node. At a startup without a master, a node whose kernel has the VIPs is the
    /// first to start an election.
    pub(crate) fn follow_kernel(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        kernel: impl Fn(AddressId) -> Option<bool>,
        answers: bool,
        other: Option<NodeId>,
    ) {
        let announced =
            |(id, address): (&AddressId, &Address)| address.is_announced().then_some(*id);
        let ids: Vec<_> = self.addresses.iter().filter_map(announced).collect();

        for id in ids {
            let Some(address) = self.addresses.get_mut(&id) else { continue };
            let has = kernel(id);
            let here = Association {
                id: AssociationId("kernel".into()),
                holder: Holder::Node(cx.shared.config.me),
            };
            address.observed = has.map(|has| (has.then_some(here), cx.now));

            let known = match authority.lease {
                Some(_) if answers && has == Some(true) => {
                    OwnershipState::Owned(AssociationId("kernel".into()))
                }
                Some(_) => OwnershipState::Unknown,
                None => OwnershipState::NotOwned(other.map(Holder::Node)),
            };
            if address.known == known {
                continue;
            }

            let before = address.known.name();
            if let OwnershipState::Owned(_) = &known {
                address.plan = Plan::Settled;
                address.verified_at = Some(cx.now);
            }
            address.known = known;
            self.changed(cx, authority, id, before, "required by this node's role");
        }

        self.account_claim(cx);
        self.account_verification(cx);
    }

    /// Schedules a cloud API read now and another shortly afterwards, because an address may have moved.
    #[fault(NoGuardWatch if self.verifying_since.is_some() = ())]
    pub(crate) fn hint(&mut self, now: Timestamp) {
        self.read_at = now;
        self.recheck_at = now + CONFIRMATION_INTERVAL;
    }
}

impl Ownership {
    fn changed(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        id: AddressId,
        before: (OwnershipName, Option<Holder>),
        reason: &'static str,
    ) {
        let Some(address) = self.addresses.get(&id) else { return };
        if let (true, OwnershipState::Owned(target)) = (address.kind.is_route(), &address.known) {
            self.route_target = Some(target.clone());
        }

        let (ownership, holder) = address.known.name();
        if (ownership, &holder) == (before.0, &before.1) {
            return;
        }

        let holder = match ownership {
            OwnershipName::Owned => Some(Holder::Node(cx.shared.config.me)),
            OwnershipName::NotOwned | OwnershipName::Unknown => holder,
        };
        let kind = EventKind::OwnershipChanged { address: id, ownership, holder, reason };
        cx.event(Event::group(authority.group, authority.elected, kind));
    }

    /// When the next cloud API read, or the next retry of a claim, is due.
    pub(crate) fn deadline(&self, now: Timestamp, is_master: bool) -> Timestamp {
        if self.addresses.is_empty() {
            return Timestamp::NEVER;
        }
        let reads = self.readers.iter().map(|reader| reader.due_at(&self.addresses));
        let read = reads.fold(self.read_at, Timestamp::min);
        let waiting = self.addresses.iter().filter(|(_, address)| {
            is_master && matches!(address.plan, Plan::Claim { .. }) && address.calling.is_none()
        });
        let retries = waiting.flat_map(|(id, address)| {
            let reader = self.readers.iter().find(|reader| reader.addresses.contains(id));
            let overdue = reader.map_or(Timestamp::NEVER, |it| address.waits_for_read_until(it));
            [address.retry_at, overdue]
        });
        retries.filter(|at| *at > now).fold(read, Timestamp::min)
    }
}

/// The delay before polling an address again, when the cloud has reported it as busy for `busy_for`.
fn poll_delay(busy_for: Duration) -> Duration {
    busy_for.clamp(POLL_INTERVAL.0, POLL_INTERVAL.1)
}

impl CallOutcome {
    /// How long the cloud asked the caller to wait.
    fn retry_after(&self) -> Duration {
        let Self::Throttled { retry_after: Some(wait) } = self else { return Duration::ZERO };
        MAX_RETRY_AFTER.min(*wait)
    }
}

impl Address {
    fn new(kind: AddressKind, identity: VipSet, now: Timestamp) -> Self {
        Self {
            kind,
            rank: 0,
            ip: None,
            known: OwnershipState::Unknown,
            verified_at: None,
            observed: None,
            has_elastic_ip: false,
            last_read_at: None,
            calling: None,
            plan: Plan::Settled,
            identity,
            claimed: false,
            inherited: false,
            uncertain: false,
            retry_at: now,
            failures: 0,
            busy_since: None,
            denied: false,
            last_holder: None,
            is_holder_relayed: true,
            prepaid: false,
            changed_at: Timestamp::default(),
            before: VecDeque::new(),
            seen_during_call: None,
            acknowledged_at: None,
            suspicion: None,
            departure: Departure::default(),
            dispute: Dispute::default(),
            repairs: VecDeque::new(),
            taken: VecDeque::new(),
            taker: None,
            refused_release: None,
            releases: Releases::default(),
        }
    }

    /// Whether this is a layer 2 VIP, which involves no cloud.
    fn is_announced(&self) -> bool {
        self.kind == AddressKind::Announced
    }

    fn set_last_holder(&mut self, holder: Option<Holder>) {
        (self.last_holder, self.is_holder_relayed) = (holder, false);
    }

    fn remember(&mut self, id: Option<AssociationId>) {
        if self.before.contains(&id) {
            return;
        }
        if self.before.len() >= MAX_REMEMBERED_ASSOCIATIONS {
            self.before.pop_front();
        }
        self.before.push_back(id);
    }
}

impl OwnershipState {
    pub(crate) fn name(&self) -> (OwnershipName, Option<Holder>) {
        match self {
            Self::Owned(_) => (OwnershipName::Owned, None),
            Self::NotOwned(holder) => (OwnershipName::NotOwned, holder.clone()),
            Self::Unknown => (OwnershipName::Unknown, None),
        }
    }
}
