//! Runs the bridge: passes the core's status, the counters and the peers' reports to [`Bridge`], and applies its plans.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use vipward_core::bridge::{self, Bridge, FAST_PROBE_INTERVAL, RENEW_INTERVAL};
use vipward_core::{GroupId, GroupStatus, Input, NodeId, PeerStatus, RoleName, Timestamp};
use vipward_sys::clock;
use vipward_sys::tick;

use super::elements::{self, Changes};
use super::forwarding::Forwarding;
use super::kernel::{Endpoint, Installed, Kernel, KernelError};
use super::layout::{Layout, Settings};
use super::path_probe::PathTests;
use super::plans::add_plan;
use super::publisher::Publisher;
use super::served::Served;
use super::wire::Report;
use super::{BridgeContext, BridgeStatus, routing};
use crate::{Reset, ResetReason};

/// The longest time between two checks of the rules, routes and listeners while anything is changing or missing. A check
/// is combined with the last renewal before it is due, so every second renewal includes one.
const REPAIR_INTERVAL: Duration = Duration::from_millis(2500);
/// The same at other times, for changes that the kernel does not report, such as those of LVS and of legacy iptables.
const QUIET_REPAIR_INTERVAL: Duration = Duration::from_millis(10_500);
/// The least time between two repairs, so that a program that keeps deleting the rules causes no busy loop.
const MIN_REPAIR_INTERVAL: Duration = Duration::from_millis(50);
/// How often the successor's health is checked while clients are diverted from a listener that may still work.
const DIVERT_INTERVAL: Duration = Duration::from_millis(50);
/// How long the default route may be missing, as while the network is reconfigured, before the peers stop forwarding.
/// A client notices the end only at its next retransmission, and those are more than 3 s apart after the first 3 s.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a peer may take to report. Requests to one peer then never overlap.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(900);

/// The state that the peers' requests and the shutdown use.
#[derive(Clone, Debug, Default)]
pub(super) struct Published {
    /// The last layout that was set up completely. A later error may be transient, and only the peers' probes show its effect.
    pub(super) installed: Option<(Arc<Layout>, Endpoint)>,
    /// Why the bridge cannot be set up on this node.
    pub(super) problem: Option<String>,
    /// For each group, [`Bridge::stop_timeout`] of a daemon stop and of a system shutdown.
    pub(super) stop_timeouts: BTreeMap<GroupId, [Duration; 2]>,
    pub(super) forwarding: BTreeMap<GroupId, Forwarding>,
    /// The groups for which this node is eligible, with some hung workers as its only failure.
    pub(super) partly_hung: BTreeSet<GroupId>,
    /// See [`Report::restricted_services`].
    pub(super) restricted_services: BTreeSet<(u32, u16)>,
}

/// The result of a request: the peer, when it was asked, and its report.
type Response = (NodeId, Timestamp, Option<Report>);

pub(super) struct Adapter<A> {
    daemon: Arc<A>,
    core: mpsc::Sender<Input>,
    publisher: Publisher,
    served: Served<A>,
    published: watch::Sender<Published>,
    settings: Settings,
    bridge: Bridge,
    kernel: Kernel,
    kernel_error: Option<KernelError>,
    /// Since when this node has had no default route.
    unrouted_since: Option<Timestamp>,
    /// When the kernel was last checked, and when it is checked next.
    repaired_at: Timestamp,
    repair_at: Timestamp,
    /// When the next fast probes are due, if a peer needs them.
    fast_probe_at: Timestamp,
    /// The status of the groups, as the core last reported it.
    groups: Vec<GroupStatus>,
    reports: BTreeMap<NodeId, Report>,
    requests: JoinSet<Response>,
    path_tests: PathTests,
    /// The last value of each counter.
    counters: BTreeMap<String, u64>,
    /// The changes that were written since the last renewal was due.
    written: Option<Changes>,
}

impl<A: BridgeContext> Adapter<A> {
    pub(super) fn new(
        daemon: Arc<A>,
        core: mpsc::Sender<Input>,
        view: watch::Sender<BridgeStatus>,
        published: watch::Sender<Published>,
    ) -> Self {
        Self {
            served: Served::spawn(Arc::clone(&daemon)),
            daemon,
            publisher: Publisher::new(core.clone(), view),
            core,
            published,
            settings: Settings::default(),
            bridge: Bridge::new(clock::now()),
            kernel: Kernel::default(),
            kernel_error: None,
            unrouted_since: None,
            repaired_at: Timestamp::default(),
            repair_at: Timestamp::default(),
            fast_probe_at: Timestamp::default(),
            groups: Vec::new(),
            reports: BTreeMap::new(),
            requests: JoinSet::new(),
            path_tests: PathTests::new(),
            counters: BTreeMap::new(),
            written: None,
        }
    }

    /// Runs until the daemon exits.
    pub(super) async fn run(
        mut self,
        mut settings: watch::Receiver<Settings>,
        mut switchovers: mpsc::Receiver<GroupId>,
    ) {
        let mut renewal_at = Instant::now();
        settings.mark_changed();

        loop {
            let is_enabled = !self.settings.groups.is_empty();
            let pause = self.time_to_next_update();
            let (mut prepared, mut is_renewal) = (None, false);

            tokio::select! {
                biased;
                Ok(()) = settings.changed() => {
                    let new = settings.borrow_and_update().clone();
                    self.configure(new).await;
                }
                Some(group) = switchovers.recv() => {
                    (prepared, self.repair_at) = (Some(group), Timestamp::default());
                }
                () = sleep_until(renewal_at), if is_enabled => {
                    renewal_at = tick::after(RENEW_INTERVAL);
                    (is_renewal, self.written) = (true, None);
                    self.schedule_repair();
                }
                Some(Ok(response)) = self.requests.join_next() => {
                    let is_routine = self.is_routine(&response);
                    self.on_response(response);
                    if is_routine {
                        continue;
                    }
                }
                Some((path, outcome)) = self.path_tests.next() => {
                    self.bridge.on_test_ended(clock::now(), path, outcome);
                }
                () = self.daemon.changed(), if is_enabled => {}
                () = damaged(self.kernel.installed.as_ref()) => {
                    tracing::warn!("the rules of the bridge were deleted, and are being restored");
                    (self.kernel.installed, self.repair_at) = (None, Timestamp::default());
                    self.update().await;
                    sleep(MIN_REPAIR_INTERVAL).await;
                }
                () = sleep(pause), if is_enabled => {}
            }

            self.update().await;
            if is_renewal {
                self.test_peers();
            } else if self.fast_probe_at <= clock::now() {
                self.send_probes(Bridge::needs_fast_probe);
            }
            if let Some(group) = prepared {
                let _ = self.core.send(Input::Prepared { group }).await; // The core may have stopped.
            }
        }
    }

    /// Decides whether the current renewal includes a check of the kernel.
    fn schedule_repair(&mut self) {
        let is_quiet = self.kernel.is_undisturbed()
            && self.kernel_error.is_none()
            && self.settings.peers.iter().all(|peer| self.bridge.is_up(peer.id));
        if !is_quiet {
            self.repair_at = self.repair_at.min(self.repaired_at + REPAIR_INTERVAL);
        }

        // A node that serves forwarded connections must notice the loss of its default route quickly.
        let serves_forwarded = self.groups.iter().any(|it| self.served.is_forwarded(it.group));
        if serves_forwarded || self.repair_at.left(clock::now()) < RENEW_INTERVAL {
            self.repair_at = Timestamp::default();
        }
    }

    /// Whether a working peer has repeated its last report, so that nothing needs an update before the next renewal.
    fn is_routine(&self, (peer, _, report): &Response) -> bool {
        let is_repeated = |report: &Report| {
            self.reports.get(peer) == Some(report)
                && report.groups.values().all(|group| group.connections.is_none())
        };
        self.bridge.is_up(*peer) && report.as_ref().is_some_and(is_repeated)
    }

    fn time_to_next_update(&self) -> Duration {
        let diverts = |it: &GroupStatus| {
            it.seamless
                && it.bridge.diversion.is_some()
                && it.bridge.may_receive
                && !it.bridge.successors.is_empty()
        };
        let longest =
            if self.groups.iter().any(diverts) { DIVERT_INTERVAL } else { REPAIR_INTERVAL };

        let is_probing = self.settings.peers.iter().any(|it| self.bridge.needs_fast_probe(it.id));
        let due = if is_probing { self.repair_at.min(self.fast_probe_at) } else { self.repair_at };
        due.left(clock::now()).min(longest)
    }

    async fn configure(&mut self, settings: Settings) {
        let installed = self.published.borrow().installed.clone();
        if let Some((layout, _)) = installed {
            self.served.reload(&layout, &settings, &self.groups).await;
        }

        (self.settings, self.repair_at) = (settings, Timestamp::default());
        self.reports.retain(|peer, _| self.settings.peer(*peer).is_some());

        if self.settings.groups.is_empty() {
            (self.bridge, self.kernel_error) = (Bridge::new(clock::now()), None);
            self.counters.clear();
            if let Err(error) = self.kernel.remove(&self.settings.owner).await {
                tracing::warn!(%error, "the bridge cannot be removed; run `sudo vipward cleanup`");
            }
        }
    }

    /// Brings the kernel and the published state up to date.
    async fn update(&mut self) {
        let is_enabled = !self.settings.groups.is_empty();
        if is_enabled && self.repair_at <= clock::now() {
            self.repair().await;
        }

        if is_enabled {
            self.read_counters().await;
            // After the core has stopped, the elements are left to expire.
            if let Some(status) = self.daemon.status().await {
                self.groups = status.groups;
                self.note_peers(&status.peers);
                self.note_serving();
                self.apply_plans().await;
                self.follow_connections();
            }
        }

        self.publish().await;
    }

    fn note_peers(&mut self, peers: &[PeerStatus]) {
        for peer in peers {
            self.bridge.on_reachability(peer.node, peer.up);
            if let Some(standing) = peer.standing {
                self.bridge.on_standing(clock::now(), peer.node, standing);
            }
        }
    }

    /// Precedes the plans, which keep the reply path of these connections open.
    fn note_serving(&mut self) {
        for group in self.settings.groups.iter().map(|it| it.id) {
            let serving = self.served.count(group);
            self.bridge.on_serving(group, serving);
            self.publisher.set_serving(group, serving);
        }
    }

    /// Updates the connections that this node serves, and records those that it has stopped forwarding.
    fn follow_connections(&mut self) {
        let Some((layout, _)) = self.published.borrow().installed.clone() else { return };
        self.served.update(&layout, &self.groups, &self.reports, |it| self.publisher.has_next(it));

        for group in self.settings.groups.iter().map(|it| it.id) {
            for bridge::Cut { peer, connections, is_tunnel_broken } in self.bridge.take_cuts(group)
            {
                let reason = if is_tunnel_broken {
                    ResetReason::TunnelFailed
                } else {
                    ResetReason::DrainOver
                };
                self.daemon.record_reset(Reset {
                    group,
                    connections,
                    reason,
                    served_by: Some(peer),
                });
            }
        }
    }

    async fn repair(&mut self) {
        self.repaired_at = clock::now();
        self.repair_at = self.repaired_at + QUIET_REPAIR_INTERVAL;
        let endpoints = self.reports.iter().filter_map(|(peer, report)| {
            report.endpoint.map(|(address, mtu)| (*peer, Endpoint { address, mtu }))
        });
        self.kernel_error = self.kernel.ensure(&self.settings, &endpoints.collect()).await.err();
        self.written = None;

        let is_unrouted = matches!(self.kernel_error, Some(KernelError::NoDefaultRoute));
        self.unrouted_since = self.unrouted_since.or(Some(clock::now())).filter(|_| is_unrouted);
        if let Some(deadline) = self.unrouted_since.map(|it| it + ROUTE_TIMEOUT)
            && deadline > clock::now()
        {
            self.repair_at = deadline;
        }
    }

    fn send_probes(&mut self, is_due: impl Fn(&Bridge, NodeId) -> bool) {
        self.fast_probe_at = clock::now() + FAST_PROBE_INTERVAL;

        let Some(Installed { layout, .. }) = &self.kernel.installed else { return };
        for peer in &layout.settings.peers {
            if is_due(&self.bridge, peer.id) {
                // A probe that cannot be sent counts as lost.
                let _ = routing::send_probe(layout, peer.slot);
                self.bridge.on_probe_sent(peer.id);
            }
        }
    }

    /// Sends each peer a probe and a request for its report.
    fn test_peers(&mut self) {
        self.send_probes(|_, _| true);

        let Some(Installed { layout, .. }) = &self.kernel.installed else { return };
        for peer in &layout.settings.peers {
            let is_drained = |status: &GroupStatus| {
                status.role == RoleName::Master
                    && self.bridge.drains(status.group).any(|(node, _)| node == peer.id)
            };
            let counts = self.groups.iter().any(is_drained);

            let (daemon, peer, address) = (Arc::clone(&self.daemon), peer.id, layout.address);
            self.requests.spawn(async move {
                let asked_at = clock::now();
                let body = timeout(REQUEST_TIMEOUT, daemon.request(peer, address, counts)).await;
                (peer, asked_at, body.ok().flatten().map(|body| Report::decode(&body)))
            });
        }
    }

    fn on_response(&mut self, (peer, asked_at, report): Response) {
        let summarize = |report: &Report| {
            let groups = self.settings.groups.iter();
            let counts =
                groups.filter_map(|it| Some((it.id, report.groups.get(&it.name)?.connections)));
            bridge::Report { groups: counts.collect(), problem: report.problem.clone() }
        };
        self.bridge.on_report(peer, asked_at, report.as_ref().map(summarize));
        for group in &self.settings.groups {
            let reported = report.as_ref().and_then(|it| it.groups.get(&group.name));
            self.bridge.on_partly_hung(
                group.id,
                peer,
                reported.is_some_and(|it| it.is_partly_hung),
            );
        }

        let Some(report) = report else { return };
        self.note_connections(peer, asked_at, &report);
        self.served.on_report(&self.settings, &self.groups, peer, &report);

        if self.reports.get(&peer).and_then(|it| it.endpoint) != report.endpoint {
            self.repair_at = Timestamp::default();
        }
        self.reports.insert(peer, report);
    }

    fn note_connections(&mut self, peer: NodeId, asked_at: Timestamp, report: &Report) {
        for group in &self.settings.groups {
            let silences = report.groups.get(&group.name).into_iter().flat_map(|it| &it.silent_ms);

            for (service, millis) in silences {
                let Some(vip) = group.vips.iter().find(|it| it.alias == service.ip()) else {
                    continue;
                };
                let path = group.path(peer, vip, service.port());
                self.bridge.on_connections(path, asked_at, Duration::from_millis((*millis).into()));
            }
        }
    }

    /// Passes on the returned probes and the bridged connections.
    async fn read_counters(&mut self) {
        let Some(installed) = &self.kernel.installed else { return };
        let probes = self.settings.peers.iter().map(|peer| format!("probes_{}", peer.key));
        let bridged = self.settings.groups.iter().map(|group| format!("bridged_{}", group.key));
        let names: Vec<String> = probes.chain(bridged).collect();

        let read = installed.run(|socket, _| {
            Ok(names.into_iter().map(|name| (elements::counter(socket, &name), name)).collect())
        });
        let values: Vec<(u64, String)> = read.await.unwrap_or_default();

        // The first value was counted for an earlier daemon. A lower value belongs to a new table.
        let mut increases = values.into_iter().map(|(value, name)| {
            let before = self.counters.insert(name, value).unwrap_or(value);
            value.checked_sub(before).unwrap_or(value)
        });

        for (peer, increase) in self.settings.peers.iter().zip(&mut increases) {
            if increase > 0 {
                self.bridge.on_probe_returned(peer.id);
            }
        }

        for (group, increase) in self.settings.groups.iter().zip(increases) {
            self.daemon.count_bridged(group.id, increase);
            if let Some(connections) = self.bridge.take_episode(clock::now(), group.id) {
                self.daemon.record_episode(group.id, connections);
            }
            if increase > 0 {
                self.bridge.on_bridged(clock::now(), group.id, increase);
                self.publisher.count_bridged(group.id, increase);
            }
        }
    }

    async fn apply_plans(&mut self) {
        let Some(installed) = &mut self.kernel.installed else { return };
        self.path_tests.start(&mut self.bridge, &installed.layout, &self.groups, &self.reports);

        let mut changes = Changes::default();
        for group in &installed.layout.settings.groups {
            let Some(status) = self.groups.iter().find(|it| it.group == group.id) else { continue };
            let plan = self.bridge.plan(clock::now(), status, &group.peers, group.drain);
            let bridging = add_plan(
                &mut changes,
                &plan,
                group,
                &installed.layout,
                &self.reports,
                &self.bridge,
            );
            self.publisher.set_bridging(group.id, self.daemon.with_coverage(group.id, bridging));
        }

        if self.written.as_ref() == Some(&changes) {
            return;
        }
        self.written = Some(changes.clone());

        let is_repeated = installed.committed.replace(changes.clone()).as_ref() == Some(&changes);
        let applied = installed.run(move |socket, layout| {
            if is_repeated { changes.repeat(socket, layout) } else { changes.write(socket) }
        });
        if let Err(error) = applied.await {
            // The table may have been deleted just after it was installed.
            (self.kernel.installed, self.kernel_error) = (None, Some(error.into()));
            self.repair_at = self.repair_at.min(clock::now() + MIN_REPAIR_INTERVAL);
        }
    }

    async fn publish(&mut self) {
        let installed = self.kernel.installed.as_ref();
        let problem = self.kernel_error.as_ref().map(ToString::to_string);
        self.publisher
            .publish(&self.settings, &self.bridge, &self.groups, installed, problem.as_deref())
            .await;
        for status in &self.groups {
            for event in self.publisher.diversion_events(status) {
                self.daemon.record_diversion(status.group, event);
            }
        }

        let timeouts =
            |status| [false, true].map(|shutdown| self.bridge.stop_timeout(status, shutdown));
        self.published.send_modify(|published| {
            if problem.is_none() {
                published.installed = installed.map(|it| (Arc::clone(&it.layout), it.endpoint));
            } else if self.unrouted_since.is_some_and(|it| clock::now().since(it) >= ROUTE_TIMEOUT)
            {
                // The probes still return, but a socket cannot reply to a client to which it has no route.
                published.installed = None;
            }

            published.problem = problem;
            published.restricted_services = self.path_tests.restricted_services();
            published.forwarding = Forwarding::of_groups(&self.bridge, &self.settings);
            let partly_hung =
                self.groups.iter().filter(|it| it.bridge.is_partly_hung && it.bridge.is_willing);
            published.partly_hung = partly_hung.map(|it| it.group).collect();
            published.stop_timeouts =
                self.groups.iter().map(|it| (it.group, timeouts(it))).collect();
        });
    }
}

async fn damaged(installed: Option<&Installed>) {
    match installed {
        Some(installed) => installed.monitor.damaged().await,
        None => pending().await,
    }
}
