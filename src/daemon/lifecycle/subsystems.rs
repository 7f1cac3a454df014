//! Starts, reloads and stops everything that runs on the main runtime.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use vipward_admin::api;
use vipward_aws::arbiter;
use vipward_cloud::{self as cloud, AddressProvider};
use vipward_config::Config;
use vipward_core::{ArbiterCall, EventKind, NodeId, Timestamp};
use vipward_host::{
    Context, checks, consistency, hooks, kernel, lvs, prevention, seamless, state,
    update_if_changed,
};
use vipward_manifest::InotifyHandle;
use vipward_sys::clock;

use super::start::{Daemon, RunError};
use crate::daemon::admin::drills;
use crate::daemon::admin::handler::{self, AdminHandler};
use crate::daemon::admin::journals::Journals;
use crate::daemon::admin::overload::OverloadMonitor;
use crate::daemon::cloud::former_arbiter;
use crate::daemon::heartbeat::queues::OutputReceivers;
use crate::daemon::heartbeat::thread::CoreLinks;
use crate::daemon::host::bridge;
use crate::daemon::host::monitoring;
use crate::daemon::lvs::directors::Directors;
use crate::daemon::peers::listen_watch;
use crate::daemon::peers::queries;
use crate::daemon::site::check_watch;
use crate::daemon::site::supply::{self, Supply};
use crate::daemon::site::vip_probe::{self, GroupProbe, ProbeResults, VipProbes};
use crate::daemon::telemetry::event_sink;
use crate::daemon::telemetry::gauges::Gauges;
use crate::daemon::telemetry::notifications::Notifications;
use crate::daemon::telemetry::observers::HookObserver;
use crate::drill::{self, Archive};

/// How long the first cloud call waits for the node's IDs and credentials.
const CLOUD_READY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of queued `vipward reload` requests.
const RELOAD_CAPACITY: usize = 16;

/// The handles of the subsystems that a reload or the shutdown concerns.
pub(crate) struct Subsystems {
    pub(crate) handler: Arc<AdminHandler>,
    pub(crate) reload_requests: mpsc::Receiver<api::ReloadRequest>,
    pub(crate) supply: watch::Receiver<Supply>,
    checks: checks::Handle,
    check_watch: watch::Sender<Arc<Config>>,
    consistency: consistency::Handle<queries::LinkPeers>,
    drills: drill::ObserverHandle,
    pub(crate) hooks: hooks::Handle,
    pub(crate) kernel: kernel::Handle,
    lvs: lvs::Handle,
    /// Whether EC2's scheduled events are acted on.
    notices: watch::Sender<bool>,
    notifications: Notifications,
    prevention: prevention::Handle,
    probes: watch::Sender<Vec<GroupProbe>>,
    seamless: seamless::Handle,
}

impl Subsystems {
    pub(crate) async fn spawn(
        daemon: &Daemon,
        core: CoreLinks,
        outputs: OutputReceivers,
        store: state::StateStore,
        notifier: InotifyHandle,
    ) -> Result<Self, RunError> {
        let Daemon { context, names, journal, stats, telemetry, .. } = daemon;
        let config = &daemon.identified.config;
        let (metrics, traces) = (telemetry.metrics(), telemetry.traces());
        let CoreLinks { asks, fetcher, requests } = core;

        state::spawn(context, store, outputs.persist);
        report_own_interface(daemon);
        spawn_cloud(daemon, outputs.calls);
        spawn_arbiter(daemon, outputs.arbiter, outputs.test_arbiter);
        spawn_link_watchers(daemon);

        let mac = follow_own_mac(daemon);
        let kernel = kernel::spawn(context, config, mac.clone(), outputs.kernel);
        let (bridge_updates, bridge_view) = watch::channel(seamless::BridgeStatus::default());
        let checks = checks::spawn(
            context,
            config,
            outputs.run_checks.subscribe(),
            bridge_view.clone(),
            outputs.pace,
        );

        let peers = queries::LinkPeers(fetcher.clone());
        let unfinished_sync = crate::daemon::admin::sync::unfinished(&daemon.options.config);
        let consistency = consistency::spawn(
            context,
            config,
            peers,
            notifier,
            outputs.consistency,
            unfinished_sync,
        );

        let (notifications, event_feed) = Notifications::spawn(daemon, outputs.alarms);
        let observer = Arc::new(HookObserver {
            names: names.subscribe(),
            journal: journal.clone(),
            metrics: metrics.clone(),
            traces: traces.clone(),
            alarms: notifications.alarms.clone(),
            failures: notifications.failures.clone(),
        });
        let hooks = hooks::spawn(context, config, outputs.hooks, observer.clone());

        let lvs = lvs::spawn(context, config, observer);
        let directors = Directors {
            reported: watch::Sender::default(),
            store: lvs.store.clone(),
            others: lvs.other_directors(),
            view: lvs.view.clone(),
            fetcher: fetcher.clone(),
            names: names.subscribe(),
        };
        context.spawn(directors.clone().watch(context.inputs.clone()));

        let (prevention, notices) = spawn_prevention(daemon);
        let (drills, drill_events) = spawn_drills(daemon);
        context.tasks.spawn(event_sink::run(
            outputs.events,
            names.subscribe(),
            journal.clone(),
            (metrics.clone(), traces.clone(), event_feed),
            checks.reasons(),
            outputs.events_lost,
            drills::DrillTracker {
                events: drill_events,
                journal: journal.clone(),
                metrics: metrics.clone(),
                open: Mutex::default(),
            },
        ));

        let (probe_updates, probe_view) = watch::channel(ProbeResults::new());
        let (reloads, reload_requests) = mpsc::channel(RELOAD_CAPACITY);
        let check_watch = watch::Sender::new(Arc::new(config.clone()));
        let handler = Arc::new(AdminHandler {
            me: context.me,
            config: check_watch.subscribe(),
            core: asks,
            config_path: daemon.options.config.clone(),
            reloads,
            names: names.subscribe(),
            stats: Arc::clone(stats),
            cloud: daemon.cloud.clone(),
            arbiter: daemon.arbiter.clone(),
            reasons: checks.reasons(),
            journals: Journals::new(journal.clone(), fetcher.clone(), names.subscribe()),
            consistency: consistency.checker.clone(),
            input_refresh: crate::daemon::site::input_watch::InputRefresh::default(),
            lvs: lvs.view.clone(),
            directors: directors.clone(),
            signals: monitoring::HostMetrics {
                view: prevention.view.clone(),
                fetcher: fetcher.clone(),
            },
            drills: Archive::of(&config.state.directory),
            member: config.nodes.get(context.me.index()).is_some_and(|node| !node.witness),
            probes: probe_view,
            bridge: bridge_view,
            running_sync: tokio::sync::Mutex::default(),
            preflight_at: Mutex::default(),
            network: crate::daemon::host::network_watch::NetworkWatch::new(mac),
            run_checks: outputs.run_checks,
            stored_warnings: crate::daemon::admin::warnings::StoredWarnings::default(),
            survey: crate::daemon::site::certificate_watch::SurveyProgress::default(),
            facts: crate::daemon::site::facts::FactProgress::new(outputs.disputed_facts),
            loan: crate::daemon::admin::divert::Loan::new(context.inputs.clone()),
            unloaded_file: Mutex::default(),
            loads: Arc::default(),
        });
        context.spawn(crate::daemon::reload::unloaded_file::watch(Arc::clone(&handler)));

        let bridge_context = bridge::DaemonBridgeContext {
            handler: Arc::clone(&handler),
            fetcher,
            sessions: Mutex::default(),
            journal: journal.clone(),
            metrics: metrics.clone(),
            state_changed: outputs.state_changed,
        };
        let seamless =
            seamless::spawn(context, config, bridge_context, outputs.seamless, bridge_updates);

        let sources = queries::QuerySources {
            seamless: seamless.clone(),
            directors,
            journals: Arc::clone(&handler.journals),
            signals: prevention.view.clone(),
            stats: Arc::clone(stats),
            names: names.subscribe(),
        };
        context.spawn(queries::serve(consistency.checker.clone(), sources, requests));

        spawn_admin(daemon, &handler).await?;
        spawn_preflight(daemon, &handler);
        let node = daemon.identified.name.clone();
        context.spawn(former_arbiter::run(config.clone(), node, Arc::clone(&handler)));
        check_watch::spawn(context, &handler, metrics);
        let (supplier, supply) =
            watch::channel(Supply { checks: config.supplied_checks(), load: None });
        context.spawn(supply::run(Arc::clone(&handler), supplier));
        crate::daemon::host::resets::spawn(
            context,
            check_watch.subscribe(),
            Arc::clone(&handler),
            outputs.elected,
        );
        context
            .spawn(crate::daemon::lvs::role::follow(Arc::clone(&handler), lvs.is_master.clone()));
        let probes = spawn_probes(daemon, &handler, &lvs, probe_updates);

        Ok(Self {
            handler,
            reload_requests,
            supply,
            checks,
            check_watch,
            consistency,
            drills,
            hooks,
            kernel,
            lvs,
            notices,
            notifications,
            prevention,
            probes,
            seamless,
        })
    }

    /// Follows the core's reload. What must precede it is in `reload::addresses`.
    pub(crate) fn reload(&mut self, config: &Config, me: NodeId) {
        // Not before the core's reload: the core ignores reports about unknown addresses, and they are not repeated.
        self.kernel.reload(config);
        self.reload_checks(config);
        update_if_changed(&self.probes, vip_probe::configured(config, me));
        self.notifications.reload(config);
        self.consistency.reload(config);
        self.lvs.reload(config);
        self.seamless.reload(config);
        self.prevention.reload(config);
        update_if_changed(&self.notices, config.prevention.notices);
        self.drills.reload(config);
    }

    /// Follows a change to the core's list of checks.
    pub(crate) fn reload_checks(&mut self, config: &Config) {
        self.checks.reload(config);
        self.check_watch.send_replace(Arc::new(config.clone()));
    }

    /// Stops everything after the core has stopped. Hooks come last, because no peer waits for them.
    pub(crate) async fn shutdown(
        self,
        context: &Context,
        requested_at: Timestamp,
        timeout: Duration,
    ) {
        self.seamless.shutdown(requested_at).await;
        context.shutdown(timeout).await;
        tokio::join!(self.hooks.finish(), self.notifications.finish());
    }
}

fn spawn_cloud(daemon: &Daemon, calls: mpsc::Receiver<cloud::QueuedCall>) {
    let (cloud, inputs) = (daemon.cloud.clone(), daemon.context.inputs.clone());
    daemon.context.spawn(async move {
        // An earlier call could only fail.
        cloud.provider().wait_ready(CLOUD_READY_TIMEOUT).await;
        cloud::run(cloud, calls, inputs, Arc::new(clock::now)).await;
    });
}

/// Passes the ID of this node's ENI to the core, once an EC2 provider has found it.
fn report_own_interface(daemon: &Daemon) {
    let (providers, inputs) = (daemon.cloud.provider().clone(), daemon.context.inputs.clone());
    daemon.context.spawn(async move {
        if let Some(id) = providers.wait_for_ec2().await.own_interface().await {
            let _ = inputs.send(vipward_core::Input::OwnInterface(id)).await; // The daemon may be stopping.
        }
    });
}

/// Watches the MAC address of this node's ENI, which is `None` until an EC2 provider has found it.
fn follow_own_mac(daemon: &Daemon) -> kernel::MacReceiver {
    let providers = daemon.cloud.provider().clone();
    let (mac, receiver) = watch::channel(None);
    daemon.context.spawn(async move {
        let mut found = providers.wait_for_ec2().await.own_mac();
        found.mark_changed();
        while found.changed().await.is_ok() {
            mac.send_replace(*found.borrow_and_update());
        }
    });
    receiver
}

fn spawn_arbiter(daemon: &Daemon, calls: mpsc::Receiver<ArbiterCall>, test_requests: Arc<Notify>) {
    let Some(arbiter) = daemon.arbiter.clone() else { return };
    let inputs = daemon.context.inputs.clone();
    daemon.context.spawn(arbiter::run_checks(arbiter.clone(), test_requests, inputs.clone()));
    daemon.context.spawn(async move {
        arbiter.wait_ready(CLOUD_READY_TIMEOUT).await;
        arbiter::run(arbiter, calls, inputs, Arc::new(clock::now)).await;
    });
}

/// Watches the links' certificates and local addresses.
fn spawn_link_watchers(daemon: &Daemon) {
    let Daemon { context, .. } = daemon;
    context.spawn(Arc::clone(&daemon.certificates).follow(
        Arc::clone(&daemon.stats),
        daemon.names.subscribe(),
        context.inputs.clone(),
        daemon.telemetry.metrics().clone(),
    ));
    if daemon.options.listen_links.is_empty() {
        context.spawn(listen_watch::watch(daemon.identified.clone(), context.inputs.clone()));
    }
}

/// Monitors the host's signals and EC2's scheduled events. The sender turns the latter on and off.
fn spawn_prevention(daemon: &Daemon) -> (prevention::Handle, watch::Sender<bool>) {
    let (context, config) = (&daemon.context, &daemon.identified.config);
    let heartbeats = monitoring::HeartbeatCounts {
        stats: Arc::clone(&daemon.stats),
        names: daemon.names.subscribe(),
    };
    let observer = monitoring::SignalRecorder(daemon.journal.clone());
    let handle = prevention::spawn(context, config, Arc::new(heartbeats), Arc::new(observer));

    let (notices, enabled) = watch::channel(config.prevention.notices);
    let (providers, inputs) = (daemon.cloud.provider().clone(), context.inputs.clone());
    context.spawn(async move {
        monitoring::watch_notices(providers.wait_for_ec2().await, enabled, inputs).await;
    });
    (handle, notices)
}

/// Starts the drill observer. The sender takes the core's drill events.
fn spawn_drills(daemon: &Daemon) -> (drill::ObserverHandle, mpsc::Sender<EventKind>) {
    let config = &daemon.identified.config;
    let (events, events_rx) = mpsc::channel(drills::EVENT_CAPACITY);
    let observer = Arc::new(drills::MeasurementRecorder(daemon.journal.clone()));

    let archive = Archive::of(&config.state.directory);
    let metrics = daemon.telemetry.metrics().clone();
    // Detached, so that a hung disk delays nothing else.
    drop(tokio::task::spawn_blocking(move || drills::restore_metrics(&archive, &metrics)));
    (drill::spawn_observer(&daemon.context, config, events_rx, observer), events)
}

/// Starts the VIP probes. The sender takes their reloaded settings.
fn spawn_probes(
    daemon: &Daemon,
    handler: &Arc<AdminHandler>,
    lvs: &lvs::Handle,
    results: watch::Sender<ProbeResults>,
) -> watch::Sender<Vec<GroupProbe>> {
    let (reload, settings) =
        watch::channel(vip_probe::configured(&daemon.identified.config, daemon.identified.me));
    let probes = VipProbes {
        handler: Arc::clone(handler),
        inputs: daemon.context.inputs.clone(),
        journal: daemon.journal.clone(),
        metrics: daemon.telemetry.metrics().clone(),
        lvs: lvs.view.clone(),
        results,
    };
    daemon.context.spawn(probes.run(settings));
    reload
}

fn spawn_preflight(daemon: &Daemon, handler: &Arc<AdminHandler>) {
    let Daemon { context, cloud, .. } = daemon;
    if !handler.member {
        handler.preflight_ended(); // A witness makes no cloud calls.
        return;
    }

    // Each result is timestamped for the status on its way to the core.
    let (results, mut results_rx) = mpsc::channel(1);
    let (inputs, handler) = (context.inputs.clone(), Arc::clone(handler));
    context.spawn(async move {
        while let Some(input) = results_rx.recv().await {
            handler.preflight_ended();
            if inputs.send(input).await.is_err() {
                return;
            }
        }
    });

    cloud.set_preflight_interval(daemon.identified.config.cloud.preflight_interval);
    context.spawn(cloud::run_preflight(cloud.clone(), results));
    let (providers, inputs) = (cloud.provider().clone(), context.inputs.clone());
    context.spawn(async move { providers.wait_for_ec2().await.watch_metadata(inputs).await });
}

async fn spawn_admin(daemon: &Daemon, handler: &Arc<AdminHandler>) -> Result<(), RunError> {
    let (context, config) = (&daemon.context, &daemon.identified.config.admin);
    let metrics = daemon.telemetry.metrics().clone();
    let gauges = Gauges::new(Arc::clone(handler), metrics.clone());
    context.spawn(Arc::clone(&gauges).keep_fresh(daemon.telemetry.has_collector()));
    let (handle, answers) = handler::handle(Arc::clone(handler), daemon.journal.clone(), gauges);

    let socket = api::bind_unix(&config.socket).await?;
    crate::daemon::admin::socket_link::create(&config.socket);
    let (_, node) = daemon
        .identified
        .config
        .node(&daemon.identified.name)
        .map_err(|error| RunError::Usage(error.to_string()))?;
    let listener = api::bind_tcp(config.listen.on(node)).await?;

    context.spawn(answers);
    let operators = api::operator_routes(handle.clone());
    context.tasks.spawn(api::serve_unix(socket, operators, context.stop.clone()));

    let hostname = vipward_config::hostname();
    let hosts = api::AllowedHosts::new(&[&daemon.identified.name, &hostname], &config.hosts);
    let public = api::public_routes(handle, hosts);
    let overload = OverloadMonitor::default();
    context.spawn(overload.clone().watch(context.inputs.clone()));
    let crowded = move || {
        metrics.admin_crowded();
        overload.record_eviction();
    };

    context.tasks.spawn(api::serve_tcp(listener, public, context.stop.clone(), crowded));
    Ok(())
}
