//! A group's addresses in this machine's kernel.

use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::protocol::address_kind::AddressKind;
use crate::protocol::config::GroupConfig;
use crate::protocol::event::{AlarmName, Event, EventKind};
use crate::protocol::input::KernelState;
use crate::protocol::output::{Output, Presence};
use crate::protocol::types::{AddressId, GroupId, Term, Timestamp};

/// What the kernel has of a group, and is to have.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Kernel {
    addresses: Vec<KernelEntry>,
}

/// The state of one address in the kernel.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct KernelEntry {
    kind: AddressKind,
    ordered: Option<Presence>,
    known: Option<Presence>,
    /// Whether this life ever ordered the kernel to have it.
    given: bool,
    /// Since when the kernel has refused the current order, and why.
    failure: Option<(Timestamp, Arc<str>)>,
    /// Why the interface of this address cannot carry traffic.
    interface_problem: Option<Arc<str>>,
}

impl Kernel {
    pub(crate) fn new(config: &GroupConfig) -> Self {
        let address = |kind: &AddressKind| KernelEntry {
            kind: *kind,
            ordered: None,
            known: None,
            given: false,
            failure: None,
            interface_problem: None,
        };
        Self { addresses: config.addresses.iter().map(address).collect() }
    }

    /// What the kernel has of an address, as far as known.
    pub(crate) fn has(&self, id: AddressId) -> Option<Presence> {
        self.addresses.get(id.index())?.known
    }

    /// Whether at least one address is configured.
    pub(crate) fn has_any(&self) -> bool {
        self.addresses.iter().any(|it| it.known == Some(Presence::Present))
    }

    /// Why an announced VIP could not be added for a whole lease.
    pub(crate) fn failure(&self, s: &Shared) -> Option<&str> {
        let missing = |it: &&KernelEntry| {
            it.kind == AddressKind::Announced
                && it.ordered == Some(Presence::Present)
                && it.known != it.ordered
        };
        let mut failures =
            self.addresses.iter().filter(missing).filter_map(|it| it.failure.as_ref());
        failures.find(|(since, _)| s.now.since(*since) >= s.lease()).map(|(_, why)| &**why)
    }

    /// Why the interface of an announced VIP cannot carry traffic.
    pub(crate) fn interface_problem(&self) -> Option<&str> {
        self.addresses.iter().find_map(|it| it.interface_problem.as_deref())
    }

    /// Whether it has addresses of the group for a master.
    pub(crate) fn is_used(&self) -> bool {
        self.addresses.iter().any(|address| address.kind.is_in_kernel())
    }

    /// Whether it was last ordered to have one.
    pub(crate) fn is_given(&self) -> bool {
        self.addresses.iter().any(|it| it.ordered == Some(Presence::Present))
    }

    /// Whether one is still to be taken out. The order would end with the process.
    pub(crate) fn is_being_emptied(&self) -> bool {
        self.addresses.iter().any(|it| {
            it.ordered == Some(Presence::Absent)
                && (it.known == Some(Presence::Present) || it.given && it.known.is_none())
        })
    }

    /// Orders what it is to have; `None`: as it is.
    #[fault(KernelNeverGiven: wanted = wanted.filter(|it| *it != Presence::Present))]
    pub(crate) fn order(
        &mut self,
        cx: &mut Cx<'_>,
        group: GroupId,
        wanted: impl Fn(&Cx<'_>, AddressId) -> Option<Presence>,
    ) {
        for (id, address) in (0..).map(AddressId).zip(&mut self.addresses) {
            let wanted = wanted(cx, id).filter(|_| address.kind.is_in_kernel());
            let Some(wanted) = wanted else { continue };
            if address.ordered != Some(wanted) {
                address.ordered = Some(wanted);
                address.failure = None;
                address.given |= wanted == Presence::Present;
                cx.clear(AlarmName::KernelAddress(group, id)); // It was about another order.
                cx.out.push(Output::Kernel { group, address: id, wanted });
            }
        }
    }

    /// Its state of an address changed.
    pub(crate) fn changed(
        &mut self,
        cx: &mut Cx<'_>,
        (group, term): (GroupId, Term),
        id: AddressId,
        state: &KernelState,
    ) {
        let Some(address) = self.addresses.get_mut(id.index()) else { return };
        // The private address that an elastic IP is bound to here: this node's own.
        let own = !address.kind.is_in_kernel();
        let alarm = AlarmName::KernelAddress(group, id);
        match state {
            KernelState::Interface { problem } => address.interface_problem.clone_from(problem),
            KernelState::Failed { what } => {
                address.failure.get_or_insert((cx.now, Arc::clone(what)));
                cx.raise(alarm, || {
                    format!("cannot update the VIP on the network interface: {what}")
                });
            }
            KernelState::Is(presence) => {
                let before = address.known.replace(*presence);
                let wanted = if own { Some(Presence::Present) } else { address.ordered };
                let as_wanted = wanted == Some(*presence);
                if as_wanted {
                    address.failure = None;
                    cx.clear(alarm);
                }
                // An address that was never here is no news.
                if before == Some(*presence) || before.is_none() && *presence == Presence::Absent {
                    return;
                }
                let reason = match (as_wanted, presence) {
                    (true, _) if own => "this node keeps the address in every role",
                    (true, _) => "required by this node's role",
                    (false, Presence::Absent) => "restored after something else removed it",
                    (false, Presence::Present) => "already configured on the interface",
                };
                let kind = EventKind::KernelChanged { address: id, presence: *presence, reason };
                cx.event(Event::group(group, term, kind));
            }
        }
    }
}
