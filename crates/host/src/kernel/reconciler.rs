//! The reconciliation loop: waits for an event, reads the kernel's addresses, and corrects them.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use rustix::io::Errno;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use vipward_core::{Input, KernelState, Presence};
use vipward_sys::netlink::{
    ChangeMonitor, Netlink, NetworkSnapshot, is_errno, is_permission_denied,
};

use super::address_state::{Action, AddressError, AddressState, VIP_LIFETIME, presence};
use super::announce::Announcer;
use super::interface::{InterfaceError, ObservedAddress};
use super::inventory::{Entry, Inventory};
use super::permit::Periods;
use super::sourceless::SourcelessAttempts;
use super::{AddressPolicy, DesiredAddresses, LocalAddress, MacReceiver, PermitTimes, Settings};
use crate::update_if_changed;

/// How often the kernel's addresses are read when there are no events.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum time between event-triggered reads, which bounds the cost of an event flood.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(10);
/// The delay before netlink is reopened after an error.
const REOPEN_DELAY: Duration = Duration::from_secs(1);
/// The time between attempts during shutdown.
const SHUTDOWN_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Reconciles all addresses of this node.
pub(super) struct Reconciler {
    items: Vec<AddressState>,
    configured: watch::Receiver<Vec<LocalAddress>>,
    inventory: watch::Sender<Inventory>,
    /// The VIPs of the previous daemon for which the core has made no request yet.
    inherited: BTreeSet<IpAddr>,
    wanted: watch::Receiver<DesiredAddresses>,
    mac: MacReceiver,
    inputs: mpsc::Sender<Input>,
    permits: PermitTimes,
    announcer: Announcer,
    sourceless: SourcelessAttempts,
    permit_opened: watch::Receiver<Periods>,
    /// Whether this process may change addresses.
    permitted: bool,
    /// Whether the missing permission to announce addresses has been logged.
    warned: bool,
}

impl Reconciler {
    pub(super) fn new(
        settings: Settings,
        wanted: watch::Receiver<DesiredAddresses>,
        inputs: mpsc::Sender<Input>,
        permits: PermitTimes,
    ) -> Self {
        let Settings { addresses: configured, mac, inventory, inherited } = settings;
        let permit_opened = permits.subscribe();
        Self {
            items: Vec::new(),
            configured,
            inventory,
            inherited,
            wanted,
            mac,
            inputs,
            permits,
            announcer: Announcer::default(),
            sourceless: SourcelessAttempts::default(),
            permit_opened,
            permitted: true,
            warned: false,
        }
    }

    /// Reconciles forever.
    pub(super) async fn run(&mut self) {
        // Both capabilities are checked before they are needed.
        self.warned = warn_once(self.announcer.socket().map(drop), "any address", false);
        loop {
            if let Err(error) = self.keep_over_netlink().await {
                self.report_netlink_error(&error).await;
            }
            sleep(REOPEN_DELAY).await;
        }
    }

    /// Reconciles until netlink fails.
    async fn keep_over_netlink(&mut self) -> io::Result<()> {
        // Subscribe before the first read, so that no change is missed.
        let mut changes = ChangeMonitor::open()?;
        let kernel = Netlink::open()?;
        self.permitted = kernel.can_change_addresses().await?;

        loop {
            let next = self.reconcile(&kernel).await?;
            let quiet = Instant::now() + MIN_READ_INTERVAL;
            let event = async {
                sleep_until(quiet).await;
                changes.next().await
            };

            tokio::select! {
                happened = event => happened?,
                () = changed(&mut self.wanted) => {}
                () = changed(&mut self.configured) => {}
                () = changed(&mut self.mac) => {}
                () = changed(&mut self.permit_opened) => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// Reconciles repeatedly until every address is in its desired state.
    pub(super) async fn settle(&mut self) {
        loop {
            let settled = async {
                let kernel = Netlink::open()?;
                self.reconcile(&kernel).await
            };
            match settled.await {
                Ok(_) if self.items.iter().all(AddressState::is_settled) => return,
                Ok(_) | Err(_) => sleep(SHUTDOWN_RETRY_INTERVAL).await,
            }
        }
    }

    /// Reads the kernel's addresses and corrects them. Returns when the next pass is due.
    async fn reconcile(&mut self, kernel: &Netlink) -> io::Result<Instant> {
        self.take_orders();
        let view = kernel.snapshot().await?;
        let mac = *self.mac.borrow_and_update();
        let mut next = Instant::now() + RESYNC_INTERVAL;

        for item in &mut self.items {
            if item.is_retired() {
                continue;
            }

            let seen = item.observe(&view, mac, Instant::now());
            let (ip, fenced) = (item.address.ip, item.address.policy == AddressPolicy::Announced);
            let allowed = || !fenced || self.permits.is_open(ip);
            let states =
                reconcile_address(kernel, item, &seen, &view, self.permitted, allowed()).await;

            // Renewals restore the flags of an announced VIP.
            if self.permitted
                && !item.is_unwanted()
                && item.address.policy == AddressPolicy::OnDemand
                && let Some(due) = item.source_repair.run(kernel, &seen.held, &view).await
            {
                next = next.min(due);
            }

            let now = Instant::now();
            item.announcements.follow_permit(allowed(), now);
            if item.announcements.take(now)
                && !item.is_inherited()
                && let Ok(link) = &seen.link
            {
                let sent = self.announcer.announce(link, ip, allowed);
                self.warned = warn_once(sent, &ip.to_string(), self.warned);
            }

            next = item.due(now).map_or(next, |due| due.min(next));
            let interface = item.check_interface(&seen, self.permitted);
            report(&self.inputs, item, interface.into_iter().chain(states)).await;
        }

        if self.permitted && self.items.iter().any(|item| item.address.ip.is_ipv4()) {
            self.sourceless.abort_after_change(&view);
        }

        self.update_inventory(kernel, &view, mac).await?;
        Ok(next)
    }

    /// Records the VIPs that are present at the core's request, and removes recorded ones that are no longer
    /// configured.
    async fn update_inventory(
        &self,
        kernel: &Netlink,
        view: &NetworkSnapshot,
        mac: Option<[u8; 6]>,
    ) -> io::Result<()> {
        let mut inventory = Inventory::new();
        for item in &self.items {
            if item.is_wanted() && item.address.policy != AddressPolicy::Always {
                let held = ObservedAddress::of(&item.address, view, mac).held;
                inventory.extend(held.iter().filter_map(|held| Entry::of(held, view)));
            }
        }

        for held in &view.addresses {
            let entry = Entry::of(held, view).filter(|it| self.inventory.borrow().contains(it));
            let Some(entry) = entry else { continue };
            let ip = held.ip;
            if self.items.iter().any(|item| item.address.ip == ip) {
                // `view` still shows a VIP that this pass has removed.
                if self.items.iter().any(|item| item.address.ip == ip && !item.is_absent()) {
                    inventory.insert(entry);
                }
                continue;
            }

            // Another program may have added it since, for example after a reboot.
            if !kernel.added_addresses(false).await?.contains(held)
                && !kernel.added_addresses(true).await?.contains(held)
            {
                continue;
            }

            inventory.insert(entry);
            match kernel.remove_address(*held).await {
                Ok(()) => tracing::info!(%ip, "removed a VIP that is no longer configured"),
                Err(error) => {
                    tracing::error!(%ip, %error, "cannot remove a VIP that is no longer configured; \
                    remove it with `ip address del`");
                }
            }
        }

        update_if_changed(&self.inventory, inventory);
        Ok(())
    }

    /// Applies a reload. A removed VIP keeps its entry, so that the core's request to remove it is executed.
    fn take_addresses(&mut self) {
        let configured = self.configured.borrow_and_update();
        self.items.retain_mut(|item| {
            let is_configured = configured.contains(&item.address);
            item.set_configured(is_configured);
            is_configured || item.address.policy != AddressPolicy::Always
        });
        for address in configured.iter() {
            if !self.items.iter().any(|item| item.address == *address) {
                self.items.push(AddressState::new(address.clone()));
            }
        }
    }

    fn take_orders(&mut self) {
        self.take_addresses();
        let wanted = self.wanted.borrow_and_update();

        // Several routes can share one address, so a request for any of them counts.
        for item in &self.items {
            if wanted.contains_key(&item.address.id) || item.is_removed() {
                self.inherited.remove(&item.address.ip);
            }
        }

        for item in &mut self.items {
            let requested = match item.address.policy {
                AddressPolicy::Always => Some(Presence::Present),
                AddressPolicy::OnDemand | AddressPolicy::Announced => {
                    wanted.get(&item.address.id).copied()
                }
            };
            item.want(requested, self.inherited.contains(&item.address.ip));
        }
    }

    async fn report_netlink_error(&mut self, error: &io::Error) {
        self.take_orders();
        for item in &mut self.items {
            if item.is_retired() {
                continue;
            }
            let state = item.fail(&AddressError::Netlink(error.to_string()), Instant::now());
            report(&self.inputs, item, state).await;
        }
    }
}

async fn reconcile_address(
    kernel: &Netlink,
    item: &mut AddressState,
    seen: &ObservedAddress,
    view: &NetworkSnapshot,
    permitted: bool,
    may_add: bool,
) -> Vec<KernelState> {
    let (ip, before, now) = (item.address.ip, presence(seen), Instant::now());
    let lasts = (item.address.policy == AddressPolicy::Announced).then_some(VIP_LIFETIME);

    match item.plan(seen, view, now) {
        Ok(Action::Nothing) => {
            // A permanent address needs no capability once it is present.
            let able = permitted || item.address.policy == AddressPolicy::Always;
            let result = match &seen.link {
                _ if !able => Err(AddressError::not_permitted(ip)),
                // A standby reports this before a failover needs the address.
                Err(disabled @ InterfaceError::Ipv6Disabled { .. }) if lasts.is_none() => {
                    Err(AddressError::from(disabled.clone()))
                }
                Ok(_) | Err(_) => Ok(()),
            };
            item.note((before, before), result, now)
        }
        Ok(Action::Later) => Vec::new(),
        // The drop rules are installed with the first permit, and the VIP must not be present without them.
        Ok(Action::Add(_)) if !may_add => item.note((before, before), Ok(()), now),
        Ok(Action::Renew(link)) => match kernel
            .add_address(link.index, ip, Some(VIP_LIFETIME))
            .await
        {
            Ok(()) => {
                if item.note_added(now) {
                    item.announcements.repeat(now);
                }
                Vec::new()
            }
            Err(error) => {
                item.note((before, before), Err(AddressError::refused(ip, "renewed", error)), now)
            }
        },
        Ok(Action::Add(link)) => match kernel.add_address(link.index, ip, lasts).await {
            Ok(()) => {
                item.note_added(now);
                item.announcements.begin(now);
                item.note((before, Presence::Present), Ok(()), now)
            }
            // The interface was removed after it was read. That event triggers another pass, which reports it.
            Err(error) if is_errno(&error, Errno::NODEV) => {
                item.note((before, before), Ok(()), now)
            }
            Err(error) => {
                item.note((before, before), Err(AddressError::refused(ip, "added", error)), now)
            }
        },
        Ok(Action::Remove(all)) => {
            let mut result = Ok(());
            for held in all {
                let removed = kernel.remove_address(held).await;
                result = result.and(removed.map_err(|it| AddressError::refused(ip, "removed", it)));
            }
            let after = if result.is_ok() { Presence::Absent } else { before };
            item.note((before, after), result, now)
        }
        Err(error) => item.note((before, before), Err(error), now),
    }
}

/// Warns once if announcements are not permitted. Returns whether the warning has been logged.
fn warn_once(announced: io::Result<()>, what: &str, warned: bool) -> bool {
    match announced {
        Ok(()) => false,
        Err(error) if is_permission_denied(&error) || is_errno(&error, Errno::AFNOSUPPORT) => {
            if !warned {
                tracing::warn!(
                    %error,
                    "cannot send gratuitous ARP for {what}, so neighbours find the new owner only when their ARP \
                     entries expire; in vipward's unit, add CAP_NET_RAW to AmbientCapabilities= and \
                     CapabilityBoundingSet=, and AF_PACKET to RestrictAddressFamilies="
                );
            }
            true
        }
        Err(error) => {
            tracing::debug!(%error, "cannot send gratuitous ARP for {what}");
            warned
        }
    }
}

/// Reports to the core.
async fn report(
    inputs: &mpsc::Sender<Input>,
    item: &AddressState,
    states: impl IntoIterator<Item = KernelState>,
) {
    let (group, address) = item.address.id;
    for state in states {
        // Fails only at shutdown.
        let _ = inputs.send(Input::Kernel { group, address, state }).await;
    }
}

async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        // The sender is gone, so the value never changes again.
        pending().await
    }
}
