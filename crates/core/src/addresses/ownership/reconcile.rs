//! The reconciliation loop: reads ownership, evaluates the results, and makes rate-limited repairs.
//!
//! In four cases, the master cannot tell whether a read is stale, and reclaims the VIP only if a second read agrees 2 s
//! later:
//!
//! 1. The cloud has no IDs that distinguish an old association from a new one.
//! 2. The read shows an association that appeared while the master's claim was in progress, and so could be older or
//!    newer than the claim.
//! 3. The claim completed less than 2 s ago, and no read has verified it yet.
//! 4. The read shows the VIP as unassigned, as it was before the claim.
//!
//! Some APIs do not show operations in progress, so an earlier request can move the VIP without warning. To detect
//! this, the master runs `observe` every 2 s for each two-step VIP. It does so for one `move_timeout` after its
//! election and after each claim.
//!
//! rule: reconciliation

use std::sync::Arc;
use std::time::Duration;

use super::reader::{Demand, Reader};
use super::release::Releases;
use super::{Address, CONFIRMATION_INTERVAL, CallAuthorization, Ownership, OwnershipState, Plan};
use vipward_faults::fault;

use crate::addresses::authority::Authority;
use crate::cluster::shared::{Cx, Shared};
use crate::protocol::address_kind::AddressKind;
use crate::protocol::alarm::AlarmName;
use crate::protocol::call::{Association, CallOutcome, CallReply, Observation};
use crate::protocol::config::Config;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::types::{
    AddressId, AssociationId, CallId, GroupId, Holder, NodeId, Timestamp,
};

/// How long after a claim each verifying cloud API read is made. Further reads follow every [`VERIFY_INTERVAL`] for
/// [`VERIFY_PERIOD`], the lifetime of a signed request.
pub(super) const VERIFY_READ_DELAYS: [Duration; 4] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(5),
    Duration::from_secs(10),
];
const VERIFY_INTERVAL: Duration = Duration::from_secs(10);
const VERIFY_PERIOD: Duration = Duration::from_secs(300);
/// How long after an acknowledged change a cloud API read may still return the previous state.
pub(super) const STALE_READ_PERIOD: Duration = Duration::from_secs(15);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// An address that is taken away this often within an hour is being taken deliberately, or by a program.
const TAKEN_ALARM_THRESHOLD: usize = 2;

impl Ownership {
    #[fault(NoGuardWatch if self.verifying_since.is_some() = Timestamp::NEVER)]
    fn next_read(&self, now: Timestamp, config: &Config) -> Timestamp {
        let reconcile = config.timing.reconcile_interval;
        let Some(since) = self.verifying_since else { return now + reconcile };
        let elapsed = now.since(since);
        let next = match VERIFY_READ_DELAYS.iter().find(|offset| **offset > elapsed) {
            Some(offset) => since + *offset,
            None if elapsed < VERIFY_PERIOD => now + VERIFY_INTERVAL.min(reconcile),
            None => now + reconcile,
        };
        let next = if self.recheck_at > now { next.min(self.recheck_at) } else { next };
        // Read the owners more often while the previous master's call to unassign a VIP may still take effect. Not
        // every cloud reports such a call as in progress.
        let releases = self.addresses.values().any(|address| !address.kind.reassigns());
        if releases && elapsed < config.move_timeout {
            return next.min(now + CONFIRMATION_INTERVAL);
        }
        next
    }

    /// Issues the cloud API calls that are due to read who owns the addresses.
    pub(crate) fn read_if_due(&mut self, cx: &mut Cx<'_>, authority: &Authority) {
        if self.read_at <= cx.now {
            // Schedule the next periodic read of the VIPs' owners. It may be brought forward if a result looks stale or
            // a VIP may have moved.
            self.read_at = self.next_read(cx.now, &cx.shared.config);
            self.readers.iter_mut().for_each(|reader| reader.request(Demand::Routine));
        }
        for reader in &mut self.readers {
            if reader.due_at(&self.addresses) <= cx.now {
                reader.start(cx, authority);
            }
        }
    }

    /// Records the result of a cloud API call if it is one of this group's ownership reads, and returns whether it is.
    pub(super) fn on_read(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        call: CallId,
        outcome: &CallOutcome,
        request_id: Option<&Arc<str>>,
        took: Duration,
    ) -> bool {
        let found = self.readers.iter_mut().find_map(|reader| {
            let (_, began) = reader.pending.filter(|(pending, _)| *pending == call)?;
            Some((reader, began))
        });
        let Some((reader, began)) = found else { return false };

        let mut busy = reader.busy_addresses(outcome);
        if *outcome != CallOutcome::Busy {
            // The response omits addresses that are being changed. Do not poll those that this node is changing itself.
            busy.retain(|id| self.addresses.get(id).is_some_and(|it| it.calling.is_none()));
        }
        let summary = if busy.is_empty() { outcome } else { &CallOutcome::Busy };
        reader.finish(cx, authority, summary);

        if reader.failures > 0 {
            let kind = EventKind::CallFinished {
                call,
                operation: reader.kind.read_by(),
                address: None,
                outcome: summary.as_str(),
                detail: summary.detail(),
                request_id: request_id.cloned(),
                took,
            };
            cx.event(Event::group(authority.group, authority.elected, kind));
        }

        for id in busy {
            self.observe_change(cx, authority, began, id);
        }
        if let CallOutcome::Ok(CallReply::Described(observations)) = outcome {
            if let Some(interface) = &cx.shared.own_interface {
                self.route_target = Some(AssociationId(interface.clone()));
            }
            for observation in observations {
                self.observe(
                    cx,
                    authority,
                    began,
                    &with_known_owner(cx.shared, authority.group, observation),
                );
            }
            self.account_verification(cx);
        }

        true
    }

    /// Marks an address's owner as unknown because the cloud reported an operation in progress (rule: busy address).
    fn observe_change(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        began: Timestamp,
        id: AddressId,
    ) {
        let Some(address) = self.addresses.get_mut(&id) else { return };
        if address.calling.is_some() || began < address.changed_at {
            return;
        }
        let before = address.known.name();
        address.known = OwnershipState::Unknown;
        address.observed = None;
        self.changed(cx, authority, id, before, "the cloud shows an operation in progress");
    }

    /// Applies the result of a cloud API read to one address.
    fn observe(
        &mut self,
        cx: &mut Cx<'_>,
        authority: &Authority,
        began: Timestamp,
        seen: &Observation,
    ) {
        let id = seen.address;
        let me = cx.shared.config.me;
        let master = authority.lease.is_some();
        let Some(address) = self.addresses.get_mut(&id) else { return };

        address.ip = seen.ip.or(address.ip);
        address.dispute.note_owner(seen.association.as_ref());
        if let Some(Holder::Node(owner)) = seen.association.as_ref().map(|it| &it.holder) {
            cx.shared.note_served((authority.group, id), *owner);
        }

        if address.calling.is_some() {
            address.seen_during_call = seen.association.as_ref().map(|it| it.id.clone());
        }
        if address.calling.is_some() || began < address.changed_at {
            // The read overlapped a mutating call, so its result is unreliable. Read again once the call has ended.
            if master
                && address.calling.is_none()
                && let Some(reader) = Reader::of(&mut self.readers, id)
            {
                reader.request(Demand::Urgent);
            }
            return;
        }

        address.last_read_at = Some(began);
        address.has_elastic_ip = seen.has_elastic_ip;
        address.set_last_holder(seen.association.as_ref().map(|it| it.holder.clone()));
        let taken = address.taken_alarm_message(cx.shared, master);
        cx.alarm_after(AlarmName::AddressTaken(authority.group, id), Duration::ZERO, taken);

        let before = address.known.name();
        match address.interpret_read(cx.now, seen.association.as_ref(), me, master) {
            ReadConclusion::Mine(association) => {
                address.known = OwnershipState::Owned(association);
                address.verified_at = Some(cx.now);
                address.suspicion = None;
                address.inherited = false;
                address.observed = Some((seen.association.clone(), began));
                address.plan = Plan::Settled;
                address.uncertain = false;
                address.claimed |= master;
                address.failures = 0;
                address.busy_since = None;
                address.denied = false;
                address.releases = Releases::default();

                cx.clear(AlarmName::ClaimFailing(authority.group, id));
                cx.clear(AlarmName::AddressFight(authority.group, id));
                self.changed(cx, authority, id, before, "the cloud reports this node as the owner");
                self.account_claim(cx);
            }
            ReadConclusion::Stale => {}
            ReadConclusion::ReadAgain => {
                // Schedule a read to confirm the possibly stale result. The delay counts from when that result first
                // appeared, so that further reads do not postpone the confirmation.
                let agreed_at =
                    address.suspicion.map_or(cx.now, |it| it.at) + CONFIRMATION_INTERVAL;
                self.read_at = self.read_at.min(agreed_at);
            }
            ReadConclusion::Elsewhere => {
                let holder = seen.association.as_ref().map(|it| it.holder.clone());
                let became_free =
                    holder.is_none() && !matches!(address.known, OwnershipState::NotOwned(None));
                address.known = OwnershipState::NotOwned(holder);
                address.verified_at = Some(cx.now);
                address.suspicion = None;
                address.inherited = false;
                address.observed = Some((seen.association.clone(), began));

                // The master may have released the address and not yet claimed it. Read again soon, so that a failover
                // does not start from that transient state.
                if !master && became_free && address.kind.is_slow() && !address.kind.reassigns() {
                    self.read_at = self.read_at.min(cx.now + CONFIRMATION_INTERVAL);
                }
                self.changed(cx, authority, id, before, "the cloud reports a different owner");
                if master {
                    self.note_missed_master();
                    self.repair(cx, authority, id);
                }
            }
        }

        if !master {
            self.note_standby_read(cx.shared, id);
            self.compare_with_claim(id, began);
        }
    }

    /// Reclaims an address that the master has lost, unless the per-minute limit on reclaiming it is reached
    /// (rule: repair budget).
    #[fault(UnboundedRepairs: spent = false)]
    fn repair(&mut self, cx: &mut Cx<'_>, authority: &Authority, id: AddressId) {
        let now = cx.now;
        let most = usize::try_from(cx.shared.config.repairs).unwrap_or(usize::MAX);
        let Some(address) = self.addresses.get_mut(&id) else { return };
        if matches!(address.plan, Plan::Claim { .. }) {
            return; // A claim is already planned.
        }

        let why = if address.claimed { "repair: it moved" } else { "takeover" };
        if address.claimed {
            while address.repairs.front().is_some_and(|at| now.since(*at) >= MINUTE) {
                address.repairs.pop_front();
            }
            let spent = address.repairs.len() >= most;
            if spent {
                let until = address.repairs.front().map_or(now, |at| *at + MINUTE);
                self.read_at = self.read_at.max(until);
                let record = match address.kind {
                    AddressKind::Command { .. }
                    | AddressKind::Declared { .. }
                    | AddressKind::Announced => "the cloud's audit log",
                    AddressKind::ElasticIp
                    | AddressKind::SecondaryIp
                    | AddressKind::SecondaryIpv6
                    | AddressKind::Route { .. } => "CloudTrail",
                };
                cx.raise(AlarmName::AddressFight(authority.group, id), || {
                    format!(
                        "ownership conflict: something keeps reassigning the VIP; find the caller in {record}, \
                         or stop this daemon if the change is intended"
                    )
                });
                return;
            }

            address.repairs.push_back(now);
            address.taken.push_back(now);
            address.taker = match &address.known {
                OwnershipState::NotOwned(holder) => holder.clone(),
                OwnershipState::Owned(_) | OwnershipState::Unknown => None,
            };
        }

        address.plan = Plan::Claim { authorization: CallAuthorization::Undecided, why };
        self.drive_address(cx, authority, id);
    }
}

/// Resolves an unknown owner to the peer that it belongs to. The configuration need not list the nodes' interface IDs,
/// so each node reports its own in heartbeats.
#[fault(RouteTargetUnknown = seen.clone())]
fn with_known_owner(shared: &Shared, group: GroupId, seen: &Observation) -> Observation {
    let mut seen = seen.clone();
    if let Some(Association { id, holder }) = &mut seen.association
        && let Holder::Outside(owner) = holder
    {
        let target_of = |node| shared.vip_report(node, group)?.route_target.as_ref();
        let is_owner = |target: &AssociationId| target == id || target.0 == *owner;
        if let Some(node) =
            shared.config.peers().find(|node| target_of(*node).is_some_and(is_owner))
        {
            *holder = Holder::Node(node);
        }
    }
    seen
}

/// The result of a cloud API read that may be stale, and that a second read must confirm.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Suspicion {
    at: Timestamp,
    /// Whether the read showed the VIP on this node.
    is_here: bool,
}

/// What a cloud API read shows about the owner of an address.
enum ReadConclusion {
    Mine(AssociationId),
    /// The cloud API still shows the owner from before this node moved the VIP to itself.
    Stale,
    /// The read may be stale, so a second one must confirm it.
    ReadAgain,
    Elsewhere,
}

impl Address {
    /// The alarm message for an address that is repeatedly taken away, but too rarely to reach the per-minute limit on
    /// reclaiming it.
    fn taken_alarm_message(&mut self, shared: &Shared, master: bool) -> Option<String> {
        // The alarm ends with the master role, and must not return without a new loss.
        self.taken.retain(|at| master && shared.now.since(*at) < HOUR);
        if self.taken.len() < TAKEN_ALARM_THRESHOLD {
            return None;
        }

        let by = match &self.taker {
            Some(Holder::Node(node)) => format!("most recently to {}", shared.config.name(*node)),
            Some(Holder::Outside(id)) => format!("most recently to {id}"),
            None => "most recently to no owner".to_owned(),
        };
        let summary = format!(
            "the VIP was reassigned {} times within an hour, {by}, and reclaimed each time",
            self.taken.len()
        );

        let (resource, attribute) = match self.kind {
            AddressKind::ElasticIp => ("aws_eip", "instance, network_interface"),
            AddressKind::SecondaryIp => ("aws_network_interface", "private_ips"),
            AddressKind::SecondaryIpv6 => {
                ("aws_network_interface", "ipv6_addresses, ipv6_address_list, ipv6_address_count")
            }
            AddressKind::Route { .. } => ("aws_route", "network_interface_id"),
            AddressKind::Command { .. } | AddressKind::Declared { .. } => {
                return Some(format!(
                    "{summary}; find the caller in the cloud's audit log. If it is Terraform, ignore the address \
                     with lifecycle {{ ignore_changes = [...] }}"
                ));
            }
            AddressKind::Announced => return None, // No API can reassign a layer 2 VIP.
        };
        Some(format!(
            "{summary}; find the caller in CloudTrail. If it is Terraform, ignore the address in {resource} with \
             lifecycle {{ ignore_changes = [{attribute}] }}"
        ))
    }

    #[fault(StaleReadIsMove: certain = true)]
    #[fault(OneReadIsMove: doubtful = false)]
    #[fault(OneReadMovesRoute: doubtful = doubtful && !matches!(self.kind, AddressKind::Route { .. }))]
    fn interpret_read(
        &mut self,
        now: Timestamp,
        seen: Option<&Association>,
        me: NodeId,
        master: bool,
    ) -> ReadConclusion {
        let known = self.before.contains(&seen.map(|association| association.id.clone()));
        let own = seen.filter(|association| association.holder == Holder::Node(me));
        let read = Suspicion { at: now, is_here: own.is_some() };

        if let Some(association) = own {
            // A stale read may show this node's association from before a different node took the address.
            let current = matches!(&self.known, OwnershipState::Owned(id) if *id == association.id);
            if master && known && !current && !self.confirm_read(read) {
                return ReadConclusion::ReadAgain;
            }
            return ReadConclusion::Mine(association.id.clone());
        }

        // After a daemon restart, a stale read may still show the owner from before the previous process's claim.
        if master && self.inherited && !self.confirm_read(read) {
            return ReadConclusion::ReadAgain;
        }

        // While this node is claiming the VIP, even a stale read of its owner is accepted: the read only sets the
        // precondition of the next cloud API call.
        let claiming = self.uncertain || matches!(self.plan, Plan::Claim { .. });
        let certain = !master || !self.claimed || claiming;
        if certain {
            return ReadConclusion::Elsewhere;
        }

        // Reads can be stale only for a limited time after a change (rule: stale read).
        let fresh = self.acknowledged_at.is_some_and(|at| now.since(at) < STALE_READ_PERIOD);
        let ids = self.kind.changes_have_ids();
        // Just after a claim, a stale read may show the previous master's association, which this node may never have
        // seen. So distrust reads briefly, unless one has already verified the claim.
        let unverified = self
            .acknowledged_at
            .is_some_and(|at| self.verified_at < Some(at) && now.since(at) < CONFIRMATION_INTERVAL);
        // If association IDs cannot distinguish a real move from a stale cloud API read, two reads must agree.
        let doubtful = !ids
            || unverified
            || seen.is_some_and(|it| self.seen_during_call.as_ref() == Some(&it.id));

        match seen {
            Some(_) if ids && known && fresh => ReadConclusion::Stale,
            Some(_) if doubtful && !self.confirm_read(read) => ReadConclusion::ReadAgain,
            // The address was also unassigned before the claim, so the read may be stale.
            None if known && !self.confirm_read(read) => ReadConclusion::ReadAgain,
            Some(_) | None => ReadConclusion::Elsewhere,
        }
    }

    /// Records a possibly stale cloud API read, and returns whether it confirms one from at least
    /// [`CONFIRMATION_INTERVAL`] earlier.
    #[fault(OppositeReadsAgree: earlier = self.suspicion)]
    fn confirm_read(&mut self, read: Suspicion) -> bool {
        let earlier = self.suspicion.filter(|it| it.is_here == read.is_here);
        let first = self.suspicion.insert(earlier.unwrap_or(read));
        read.at.since(first.at) >= CONFIRMATION_INTERVAL
    }
}
