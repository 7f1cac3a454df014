//! Looks after the client connections that this node serves: counts those that the master forwards, and resets those that
//! can no longer be served. The sockets are read by `sampler.rs`, so that a busy host does not delay the bridge's updates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use vipward_core::{EvictionScope, GroupId, GroupStatus, NodeId};
use vipward_sys::clock;

use super::clients::{self, Services};
use super::layout::{Group, Layout, Settings};
use super::sampler::{self, Counts, Ending, Failing, Job, Jobs};
use super::wire::Report;
use super::{BridgeContext, coverage};
use crate::resets::{Reset, ResetReason, with_sockets};
use crate::update_if_changed;

/// How long a reload waits for connections to be reset before it removes their rules.
const RESET_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after the end of forwarding in which a connection can show that it still receives packets.
const MIN_ENDING_AGE: Duration = Duration::from_secs(1);

pub(super) struct Served<A> {
    daemon: Arc<A>,
    jobs: watch::Sender<Jobs>,
    counts: watch::Receiver<Counts>,
    /// For each group, the last end of forwarding, and the master that reported it.
    endings: BTreeMap<GroupId, (NodeId, Ending)>,
    _sampler: AbortOnDropHandle<()>,
}

impl<A: BridgeContext> Served<A> {
    pub(super) fn spawn(daemon: Arc<A>) -> Self {
        let (jobs, requested) = watch::channel(Jobs::new());
        let (counted, counts) = watch::channel(Counts::new());
        let sampler = tokio::spawn(sampler::run(Arc::clone(&daemon), requested, counted));
        let _sampler = AbortOnDropHandle::new(sampler);
        Self { daemon, jobs, counts, endings: BTreeMap::new(), _sampler }
    }

    /// The number of connections that this node serves for a group's master.
    pub(super) fn count(&self, group: GroupId) -> u32 {
        let count = self.counts.borrow().get(&group).copied();
        count.filter(|_| self.is_forwarded(group)).unwrap_or(0)
    }

    /// Whether a group's master forwards packets to this node.
    pub(super) fn is_forwarded(&self, group: GroupId) -> bool {
        self.jobs.borrow().get(&group).is_some_and(|job| job.is_forwarded)
    }

    /// Whether this node's connections receive their packets only through the bridge.
    fn depends_on_bridge(&self, status: &GroupStatus) -> bool {
        self.is_forwarded(status.group) && !status.bridge.may_receive
    }

    /// Notes that a master has stopped forwarding to this node, or has turned its bridge off.
    pub(super) fn on_report(
        &mut self,
        settings: &Settings,
        statuses: &[GroupStatus],
        peer: NodeId,
        report: &Report,
    ) {
        for (group, status) in with_status(settings, statuses) {
            let is_turned_off = report.problem.is_none() && self.depends_on_bridge(status);
            let age = match report.groups.get(&group.name) {
                Some(it) => it
                    .forwarding
                    .as_ref()
                    .and_then(|it| it.ended_ago(settings.me))
                    .filter(|age| *age >= MIN_ENDING_AGE),
                None => is_turned_off.then_some(Duration::ZERO),
            };

            if let Some(age) = age.filter(|_| status.master == Some(peer)) {
                self.endings.insert(group.id, (peer, Ending { reported_at: clock::now(), age }));
            }
        }
    }

    /// Derives the sampler's jobs. `is_bridging` tells whether a peer gets a group's new connections from this node.
    pub(super) fn update(
        &mut self,
        layout: &Layout,
        statuses: &[GroupStatus],
        reports: &BTreeMap<NodeId, Report>,
        is_bridging: impl Fn(GroupId) -> bool,
    ) {
        let mut jobs = Jobs::new();
        for (group, status) in with_status(&layout.settings, statuses) {
            self.endings
                .retain(|id, (master, _)| *id != group.id || status.master == Some(*master));

            // A peer that has not reported whether it forwards may do so.
            let forwards = |peer: NodeId| {
                let report = reports.get(&peer).and_then(|it| it.groups.get(&group.name));
                report.is_some_and(|report| {
                    report.forwarding.as_ref().is_none_or(|it| it.includes(layout.settings.me))
                })
            };

            // Otherwise, this node's only clients are those of its own address, which no other node could serve.
            let has_vip_clients = |peer| forwards(peer) || status.bridge.may_receive;
            let is_replaced = status.bridge.serving_peer.is_some_and(has_vip_clients);

            let can_leave = is_replaced || is_bridging(group.id);
            let eviction = status.bridge.eviction.filter(|_| can_leave);

            let services = Services::of(group, layout.address);
            let job = Job {
                failing: eviction.map(|scope| self.in_scope(scope, services.clone())),
                services,
                is_forwarded: status.master.is_some_and(forwards),
                is_partly_hung: status.bridge.is_partly_hung,
                ending: self.endings.get(&group.id).map(|(_, ending)| *ending),
            };
            jobs.insert(group.id, job);
        }

        update_if_changed(&self.jobs, jobs);
    }

    fn in_scope(&self, scope: EvictionScope, mut services: Services) -> Failing {
        let EvictionScope::Site(check) = scope else {
            let reason = ResetReason::CheckFailed;
            return Failing { reason, services, limited_backend_ports: BTreeSet::new() };
        };

        services.retain(|service| self.daemon.belongs_to_site(check, *service));
        let reason = if check.is_some() { ResetReason::CheckFailed } else { ResetReason::LostPool };
        Failing { reason, services, limited_backend_ports: self.daemon.limited_backend_ports() }
    }

    /// Resets the forwarded connections that `new` no longer covers, while the resets can still reach the clients.
    pub(super) async fn reload(&mut self, old: &Layout, new: &Settings, statuses: &[GroupStatus]) {
        let kept = coverage::configured(new, old.address);
        for (group, status) in with_status(&old.settings, statuses) {
            if !self.depends_on_bridge(status) {
                continue;
            }

            let mut removed = Services::of(group, old.address);
            removed.retain(|service| !kept.contains(service));
            let (daemon, group) = (Arc::clone(&self.daemon), group.id);
            let reset = with_sockets(move |sockets| {
                let clients = sockets.connections(|it| removed.serves(it))?;
                let connections = clients::reset(sockets, clients.iter())?;

                let reason = ResetReason::NotForwarded;
                daemon.record_reset(Reset { group, connections, reason, served_by: None });
                Ok(())
            });
            if let Ok(Err(error)) = timeout(RESET_TIMEOUT, reset).await {
                sampler::warn(&error);
            }
        }

        let is_configured = |id: &GroupId| new.groups.iter().any(|group| group.id == *id);
        self.endings.retain(|id, _| is_configured(id));
        self.jobs.send_modify(|jobs| jobs.retain(|id, _| is_configured(id)));
    }
}

fn with_status<'a>(
    settings: &'a Settings,
    statuses: &'a [GroupStatus],
) -> impl Iterator<Item = (&'a Group, &'a GroupStatus)> {
    let status = |group: &Group| statuses.iter().find(|it| it.group == group.id);
    settings.groups.iter().filter_map(move |group| Some((group, status(group)?)))
}
