//! From the command line to a running daemon, and back.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use vipward_admin::api;
use vipward_admin::journal::{self, Journal, Record};
use vipward_admin::names::Names;
use vipward_admin::telemetry::{Metrics, Telemetry, TelemetryError};
use vipward_aws::arbiter::{self, Arbiter};
use vipward_aws::ec2::CloudStartError;
use vipward_cloud::{self as cloud, Mover};
use vipward_config::{self as config, ConfigErrors};
use vipward_core::{BootId, Durable, EventKind, Input, Node, OperatorId};
use vipward_host::checks;
use vipward_host::consistency::{self, Consistency};
use vipward_host::hooks;
use vipward_host::kernel::{self, NoPermits, Permits};
use vipward_host::lvs;
use vipward_host::prevention;
use vipward_host::seamless::{Hand, View};
use vipward_host::state::{self, StateError};
use vipward_manifest::Notifier;
use vipward_sys::clock;
use vipward_transport as transport;
use vipward_transport::{BindError, Fetcher, KeyError, Keys, ManifestRequest, Stats};

use super::ask::{self, Runtime};
use super::certificates::Certificates;
use super::crowding::Crowding;
use super::drills::{self, Drills};
use super::gauges::Gauges;
use super::heart::Happened;
use super::identity::{Identified, identify_at_start};
use super::journals::Journals;
use super::manifests::{self, OverLinks};
use super::observers::{Counted, HookTold, stats};
use super::providers::{Cloud, Way};
use super::signals::Signals;
use super::thread::{HeartThread, Started};
use super::{addresses, narrator, reload, seamless, signals, translate, verdict};
use crate::drill::{self, Archive};

/// Inputs that may wait for the core: far more than it ever has.
const INPUTS: usize = 4096;
/// Cloud calls that may wait: one for each address of the largest configuration, and the reads.
const CALLS: usize = 2048;
/// Requests to the arbiter that may wait: the core has one for each group.
const ARBITER_CALLS: usize = 64;
/// Events that may wait for the journal.
const EVENTS: usize = 4096;
const ASKS: usize = 64;
/// Hooks that may wait for those before them.
const HOOKS: usize = 256;
/// Comparisons and repairs that may wait: the core orders one of each at a time.
const COMPARISONS: usize = 8;
/// How long the first cloud call waits until ids and credentials are known.
const SETTLE: Duration = Duration::from_secs(1);
/// How long a thread for work that blocks waits for more: longer than from one look at the machine to the next.
const THREADS_KEPT: Duration = Duration::from_secs(25);
/// How long the end waits for what is still to be written.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// What `vipward run` is asked for.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The configuration file.
    pub config: PathBuf,
    /// This node's name, if not as in the file.
    pub node: Option<String>,
    /// Where to listen instead of the own links, behind a forwarder.
    pub listen_links: Vec<SocketAddr>,
    /// Speaks as that version, to rehearse an upgrade; its own if absent.
    pub protocol: Option<Protocol>,
}

/// A version of what passes between nodes: major, minor.
pub type Protocol = (u16, u16);

/// Why the daemon does not run. Each is a sentence with the place and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid: exit code 2.
    #[error("{0}")]
    Config(#[from] ConfigErrors),
    /// The node that was named on the command line is not in the file: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// This machine lacks something; a line each.
    #[error("{0}")]
    Machine(String),
    /// The keys.
    #[error("{path}: {source}", path = path.display())]
    Keys {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: KeyError,
    },
    /// The state directory.
    #[error(transparent)]
    State(#[from] StateError),
    /// The links.
    #[error(transparent)]
    Links(#[from] BindError),
    /// The cloud.
    #[error(transparent)]
    Cloud(#[from] CloudStartError),
    /// The kernel cannot answer for announced addresses as it must.
    #[error("error: {0}")]
    Permits(#[from] NoPermits),
    /// Logs and metrics.
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    /// The admin interface.
    #[error(transparent)]
    Admin(#[from] api::AdminError),
    /// The system.
    #[error("cannot {what}: {source}")]
    System {
        /// What was tried.
        what: &'static str,
        /// Why not.
        source: std::io::Error,
    },
}

/// Runs the daemon until it is asked to stop.
///
/// # Errors
///
/// [`RunError`] if it could not start; once it runs, nothing from outside ends it.
pub fn run(options: &RunOptions) -> Result<(), RunError> {
    let notifier = Notifier::open(); // Before any socket.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("vipward")
        .thread_keep_alive(THREADS_KEPT)
        .enable_all()
        .build()
        .map_err(|source| RunError::System { what: "start a thread", source })?;
    // Tokio panics where work that blocks finds no thread at all, and the kernel gives none any more:
    // this one stays, and the others may end.
    let (stays, ended) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || ended.recv());
    let ended = runtime.block_on(Daemon::run(options, notifier));
    drop(stays);
    // What still runs has no say any more: a hung disk or a hung check does not hold the end up.
    runtime.shutdown_timeout(Duration::from_millis(200));
    ended
}

/// The hooks' task: it ends after the others, and has its own patience.
struct RunningHooks {
    settings: watch::Sender<Arc<hooks::Settings>>,
    running: tokio::task::JoinHandle<()>,
}

/// LVS's edge: the settings that a reload changes, and what it sees.
struct RunningLvs {
    settings: watch::Sender<Option<Arc<lvs::Settings>>>,
    view: watch::Receiver<Option<Arc<lvs::View>>>,
}

/// What this machine senses of itself: the settings that a reload changes, and what is known.
struct RunningPrevention {
    settings: watch::Sender<Option<Arc<prevention::Settings>>>,
    heeds_notices: watch::Sender<bool>,
    view: watch::Receiver<Option<Arc<prevention::View>>>,
}

/// The configuration's edge, and the settings that a reload changes.
struct RunningConsistency {
    settings: watch::Sender<Arc<consistency::Settings>>,
    edge: Consistency<OverLinks>,
}

/// What lives as long as the daemon.
struct Daemon {
    identified: Identified,
    boot: BootId,
    names: watch::Sender<Arc<Names>>,
    nodes: watch::Sender<Vec<String>>,
    telemetry: Telemetry,
    journal: Journal,
    cloud: Cloud,
    arbiter: Option<Arbiter>,
    inputs: mpsc::Sender<Input>,
    stats: Arc<Stats>,
    certificates: Arc<Certificates>,
    /// Why checks fail.
    reasons: checks::Reasons,
    stop: CancellationToken,
    tasks: TaskTracker,
    /// Asks for a reload; listened to from the beginning.
    hangup: Option<Signal>,
}

impl Daemon {
    async fn run(options: &RunOptions, notifier: Notifier) -> Result<(), RunError> {
        let hangup = reload::listen(SignalKind::hangup()); // It would end a process that does not.
        let identified = identify_at_start(options).await?;
        let Identified { config, name, me } = &identified;
        for warning in &config.warnings {
            let _ = writeln!(std::io::stderr(), "warning: {warning}"); // Nobody may be there.
        }
        let problems = verdict::machine_problems(config);
        if !problems.is_empty() {
            let lines: Vec<String> = problems.iter().map(|it| format!("error: {it}")).collect();
            return Err(RunError::Machine(lines.join("\n")));
        }
        let keys = read_keys(&config.key_file)?;
        let certificates = Certificates::read(config, name)
            .map_err(|problem| RunError::Machine(format!("error: {problem}")))?;
        let boot = BootId(u128::from_le_bytes(random()?));
        let names = Arc::new(translate::names(config, *me, boot));
        let telemetry = vipward_admin::telemetry::init(&translate::telemetry(config, name))?;
        let (nodes, node_names) = watch::channel(translate::node_names(config));
        let machine = state::Machine::find();
        let (store, loaded) = state::open(translate::state(config, name, machine, node_names))?;
        let journal = Journal::open(translate::journal(config, name, boot));
        journal.write(Record::started(crate::VERSION));
        if let Some(lost) = &loaded.lost {
            tracing::error!("{lost}");
            journal.write(Record::alarm_raised("state-lost", lost));
        }
        if let Some(foreign) = &loaded.foreign {
            tracing::warn!("{foreign}");
        }
        let check_settings = translate::checks(config, *me)
            .map_err(|sentence| RunError::Machine(format!("error: {sentence}")))?;
        let told = Arc::new(OnceLock::new());
        let (metrics, traces) = (telemetry.metrics().clone(), telemetry.traces().clone());
        let counted = Arc::new(Counted { metrics, traces, arbiter: Arc::clone(&told) });
        let way = Way::connect(translate::cloud(config, *me)).await?;
        let cloud = Cloud::new(way, Arc::clone(&counted) as _);
        let arbiter = translate::arbiter(config, name)
            .zip(cloud.mover().ec2())
            .map(|(settings, ec2)| Arbiter::connect(settings, ec2.sdk(), counted))
            .map(|arbiter| told.get_or_init(|| arbiter).clone());
        let (inputs, core_inputs) = mpsc::channel(INPUTS);
        let is_lost = loaded.durable.is_none() && loaded.foreign.is_none();
        if loaded.maintenance || is_lost && journal::ends_in_maintenance(&config.state.directory) {
            // As if the operator said it again: it is not to lead because a file was lost.
            let (id, on) = (OperatorId(u64::MAX), true);
            let _ = inputs.try_send(Input::Maintenance { id, node: *me, on }); // The queue is empty.
        }
        let names = watch::Sender::new(names);
        let stats = stats(&identified, boot, &keys, options, &telemetry, &names);
        let daemon = Self {
            boot,
            names,
            nodes,
            telemetry,
            journal,
            cloud,
            arbiter,
            inputs,
            stats,
            certificates: Arc::new(certificates),
            reasons: checks::Reasons::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            identified: identified.clone(),
            hangup,
        };
        let disk = (store, loaded.durable);
        daemon.serve(options, keys, core_inputs, disk, check_settings, notifier).await
    }

    async fn serve(
        mut self,
        options: &RunOptions,
        keys: Keys,
        core_inputs: mpsc::Receiver<Input>,
        (store, durable): (state::Store, Option<Durable>),
        check_settings: checks::Settings,
        notifier: Notifier,
    ) -> Result<(), RunError> {
        let hangup = self.hangup.take();
        let Identified { config, name, me } = &self.identified;
        let core =
            translate::core(config, name).map_err(|e| RunError::Machine(format!("error: {e}")))?;
        let links = translate::links(config, *me, self.boot, keys, &options.listen_links);
        let version = options.protocol.unwrap_or(links.version);
        let links = transport::Settings { version, tls: self.certificates.subscribe(), ..links };
        let (calls, core_calls) = mpsc::channel(CALLS);
        let (arbiter, arbiter_calls) = mpsc::channel(ARBITER_CALLS);
        let (seamless, preparations) = mpsc::channel(seamless::ORDERS);
        let turned = Arc::new(Notify::new());
        let (events, core_events) = mpsc::channel(EVENTS);
        let (asks, core_asks) = mpsc::channel(ASKS);
        let (persist, orders) = watch::channel(None);
        let (kernel, wanted) = watch::channel(kernel::Wanted::new());
        let (run_checks, run_now) = watch::channel(());
        let (hooks, core_hooks) = mpsc::channel(HOOKS);
        let (comparisons, orders_of_core) = mpsc::channel(COMPARISONS);
        let seed = u64::from_le_bytes(random()?);
        let node = Node::new(Arc::new(core), self.boot, seed, durable, clock::now());
        let metrics = self.telemetry.metrics().clone();
        let events_lost = Arc::new(AtomicU64::new(0));
        let permits = Permits::new(translate::announced(config, *me))?;
        let heart = HeartThread {
            node,
            links,
            inputs: self.inputs.clone(),
            stats: Arc::clone(&self.stats),
            calls,
            arbiter,
            seamless,
            turned: Arc::clone(&turned),
            kernel,
            permits,
            run_checks: run_checks.clone(),
            hooks,
            consistency: comparisons,
            persist,
            events,
            events_lost: Arc::clone(&events_lost),
            metrics: metrics.clone(),
        };
        let Started { end: ended, fetcher, requests } = heart.start(core_inputs, core_asks).await?;
        let journals = Journals::new(self.journal.clone(), fetcher.clone(), self.names.subscribe());
        let prevention = self.spawn_prevention();
        let (questions, asked_of_hand) = mpsc::channel(seamless::QUESTIONS);
        let told = manifests::Told {
            seamless: questions,
            journals: Arc::clone(&journals),
            signals: prevention.view.clone(),
            stats: Arc::clone(&self.stats),
            names: self.names.subscribe(),
        };
        let signals = Signals { view: prevention.view, fetcher: fetcher.clone() };
        let fetching = fetcher.clone();
        let consistency =
            self.spawn_consistency(fetcher, (requests, told), orders_of_core, notifier);

        let (drills, measured) = mpsc::channel(drills::EVENTS);
        let drill_settings = self.spawn_drills(measured);
        self.spawn_edges(store, orders, core_calls, (core_events, events_lost), drills);
        self.spawn(Arc::clone(&self.certificates).follow(
            Arc::clone(&self.stats),
            self.names.subscribe(),
            self.inputs.clone(),
            metrics.clone(),
        ));
        self.spawn_arbiter(arbiter_calls);
        if options.listen_links.is_empty() {
            self.spawn(addresses::watch(self.identified.clone(), self.inputs.clone()));
        }
        let hooks = self.spawn_local(wanted, core_hooks);
        let lvs = self.spawn_lvs();
        let checks_stop = self.stop.child_token();
        let (inputs, reasons) = (self.inputs.clone(), self.reasons.clone());
        self.spawn(checks::run(check_settings, inputs, reasons, run_now, checks_stop.clone()));
        let (view_of_hand, kept) = watch::channel(View::default());
        let runtime = Arc::new(Runtime::new(
            asks,
            self.names.subscribe(),
            Arc::clone(&self.stats),
            (self.cloud.clone(), self.arbiter.clone()),
            (self.reasons.clone(), journals),
            (consistency.edge, lvs.view, signals),
            (Archive::of(&self.identified.config.state.directory), self.is_member(), kept),
        ));
        let stops = Arc::new(AtomicBool::new(false));
        let around = seamless::OverLinks {
            runtime: Arc::clone(&runtime),
            fetcher: fetching,
            turned,
            stops: Arc::clone(&stops),
        };
        let wanted = translate::seamless(&self.identified.config, self.identified.me).map(Arc::new);
        let (seams, current) = watch::channel(wanted);
        let hand = Hand::new(around, current, view_of_hand);
        self.spawn(Arc::clone(&hand).run());
        self.spawn(seamless::obey(
            Arc::clone(&hand),
            preparations,
            asked_of_hand,
            self.inputs.clone(),
        ));
        self.serve_admin(&runtime, metrics).await?;
        self.spawn_preflight(&runtime);
        tracing::info!(node = %name, boot = %self.boot, version = crate::VERSION, "running");
        let reloads = reload::Reloads {
            path: options.config.clone(),
            node: options.node.clone(),
            current: self.identified.clone(),
            boot: self.boot,
            inputs: self.inputs.clone(),
            names: self.names.clone(),
            stats: Arc::clone(&self.stats),
            certificates: Arc::clone(&self.certificates),
            nodes: self.nodes.clone(),
            listen_links: options.listen_links.clone(),
            cloud: self.cloud.clone(),
            arbiter: self.arbiter.clone(),
            journal: self.journal.clone(),
            runtime,
            checks: (self.tasks.clone(), self.stop.clone(), checks_stop),
            run_checks,
            reasons: self.reasons.clone(),
            hooks: hooks.settings.clone(),
            consistency: consistency.settings,
            lvs: lvs.settings,
            seamless: seams,
            stops,
            prevention: (prevention.settings, prevention.heeds_notices),
            drills: drill_settings,
            running: None,
            refused: None,
        };
        reload::obey_signals(reloads, hangup, ended).await;
        hand.leave().await;
        self.end(hooks).await;
        Ok(())
    }

    fn spawn_edges(
        &self,
        store: state::Store,
        orders: watch::Receiver<Option<Durable>>,
        calls: mpsc::Receiver<cloud::Order>,
        (events, lost): (mpsc::Receiver<Happened>, Arc<AtomicU64>),
        drills: mpsc::Sender<EventKind>,
    ) {
        let inputs = || self.inputs.clone();
        let clock: cloud::Clock = Arc::new(clock::now);
        self.spawn(store.run(orders, inputs(), self.stop.clone()));
        let (cloud, to_core) = (self.cloud.clone(), inputs());
        self.spawn(async move {
            // A call before the way is set up could only fail; the first read waits for it.
            cloud.mover().settled(SETTLE).await;
            cloud::run(cloud, calls, to_core, clock).await;
        });
        self.tasks.spawn(narrator::narrate(
            events,
            self.names.subscribe(),
            self.journal.clone(),
            (self.telemetry.metrics().clone(), self.telemetry.traces().clone()),
            self.reasons.clone(),
            lost,
            Drills {
                events: drills,
                journal: self.journal.clone(),
                metrics: self.telemetry.metrics().clone(),
                open: Mutex::default(),
            },
        ));
    }

    /// The third vote, where it is in storage.
    fn spawn_arbiter(&self, calls: mpsc::Receiver<vipward_core::ArbiterCall>) {
        let Some(arbiter) = self.arbiter.clone() else { return };
        self.spawn(arbiter::run_checks(arbiter.clone(), self.inputs.clone()));
        let inputs = self.inputs.clone();
        self.spawn(async move {
            arbiter.settled(SETTLE).await;
            arbiter::run(arbiter, calls, inputs, Arc::new(clock::now)).await;
        });
    }

    /// What this node's configuration is made of, for the core, for peers and for operators.
    fn spawn_consistency(
        &self,
        fetcher: Fetcher,
        (requests, told): (mpsc::Receiver<ManifestRequest>, manifests::Told),
        orders: mpsc::Receiver<consistency::Order>,
        notifier: Notifier,
    ) -> RunningConsistency {
        let Identified { config, me, .. } = &self.identified;
        let (settings, current) = watch::channel(Arc::new(translate::consistency(config, *me)));
        let (edge, tasks) = Consistency::new(current, OverLinks(fetcher), notifier);
        self.spawn(edge.clone().run(tasks, self.inputs.clone()));
        self.spawn(edge.clone().obey(orders, self.inputs.clone()));
        self.spawn(manifests::serve(edge.clone(), told, requests));
        RunningConsistency { settings, edge }
    }

    /// What belongs to this machine: the kernel's addresses, and the operator's hooks. Both end
    /// their work before the daemon ends.
    fn spawn_local(
        &self,
        wanted: watch::Receiver<kernel::Wanted>,
        orders: mpsc::Receiver<vipward_core::Hook>,
    ) -> RunningHooks {
        let Identified { config, me, name } = &self.identified;
        let settings = translate::kernel(config, *me, self.cloud.mover().own_mac());
        self.tasks.spawn(kernel::run(settings, wanted, self.inputs.clone(), self.stop.clone()));
        let (settings, current) = watch::channel(Arc::new(translate::hooks(config, name)));
        let told = Arc::new(HookTold {
            names: self.names.subscribe(),
            journal: self.journal.clone(),
            metrics: self.telemetry.metrics().clone(),
            traces: self.telemetry.traces().clone(),
        });
        let running = tokio::spawn(hooks::run(current, orders, told, self.stop.clone()));
        RunningHooks { settings, running }
    }

    /// LVS in this machine's kernel, if it is the balancer.
    fn spawn_lvs(&self) -> RunningLvs {
        let Identified { config, me, .. } = &self.identified;
        let (settings, current) = watch::channel(translate::lvs(config, *me).map(Arc::new));
        let (seen, view) = watch::channel(None);
        self.spawn(lvs::run(config.cluster.clone(), current, seen, self.inputs.clone()));
        RunningLvs { settings, view }
    }

    /// What clients notice of drills, where this node measures it.
    fn spawn_drills(
        &self,
        events: mpsc::Receiver<EventKind>,
    ) -> watch::Sender<Option<Arc<drill::Settings>>> {
        let Identified { config, me, .. } = &self.identified;
        let (settings, current) = watch::channel(translate::drills(config, *me).map(Arc::new));
        let told = Arc::new(drills::Told(self.journal.clone()));
        self.spawn(drill::observe(current, events, told));
        let archive = Archive::of(&config.state.directory);
        let metrics = self.telemetry.metrics().clone();
        // A disk that hangs holds up nothing else.
        drop(tokio::task::spawn_blocking(move || drills::recall(&archive, &metrics)));
        settings
    }

    /// What this machine senses of itself, and what EC2 announces for it.
    fn spawn_prevention(&self) -> RunningPrevention {
        let Identified { config, me, .. } = &self.identified;
        let (settings, current) = watch::channel(translate::prevention(config, *me).map(Arc::new));
        let (seen, view) = watch::channel(None);
        let heartbeats =
            signals::Counted { stats: Arc::clone(&self.stats), names: self.names.subscribe() };
        let told = Arc::new(signals::Told(self.journal.clone()));
        let inputs = self.inputs.clone();
        self.spawn(prevention::run(current, Arc::new(heartbeats), told, seen, inputs));
        let (heeds_notices, heeded) = watch::channel(config.prevention.notices);
        if let Some(ec2) = self.cloud.mover().ec2().cloned() {
            self.spawn(signals::heed_notices(ec2, heeded, self.inputs.clone()));
        }
        RunningPrevention { settings, heeds_notices, view }
    }

    /// Whether this node can hold any group. A witness calls no cloud.
    fn is_member(&self) -> bool {
        let Identified { config, me, .. } = &self.identified;
        let mut groups = config.groups.iter();
        groups.any(|group| group.priorities.get(me.index()).is_some_and(Option::is_some))
    }

    fn spawn_preflight(&self, runtime: &Arc<Runtime>) {
        if !self.is_member() {
            runtime.preflight_ended(); // There is nothing to try.
            return;
        }
        // On its way to the core, each result is dated for the status.
        let (problems, mut found) = mpsc::channel(1);
        let (inputs, runtime) = (self.inputs.clone(), Arc::clone(runtime));
        self.spawn(async move {
            while let Some(input) = found.recv().await {
                runtime.preflight_ended();
                if inputs.send(input).await.is_err() {
                    return;
                }
            }
        });
        self.spawn(cloud::run_preflight(self.cloud.clone(), problems));
        if let Some(ec2) = self.cloud.mover().ec2().cloned() {
            self.spawn(ec2.watch_metadata(self.inputs.clone()));
        }
    }

    async fn serve_admin(&self, runtime: &Arc<Runtime>, metrics: Metrics) -> Result<(), RunError> {
        let config = &self.identified.config.admin;
        let counted = metrics.clone();
        let gauges = Gauges::new(Arc::clone(runtime), metrics);
        self.spawn(Arc::clone(&gauges).keep_fresh(self.telemetry.has_collector()));
        let (handle, answers) = ask::handle(Arc::clone(runtime), self.journal.clone(), gauges);
        let socket = api::bind_unix(&config.socket).await?;
        let listener = api::bind_tcp(config.listen).await?;
        self.spawn(answers);
        let operators = api::operator_routes(handle.clone());
        self.tasks.spawn(api::serve_unix(socket, operators, self.stop.clone()));
        let hostname = config::hostname();
        let hosts = api::Hosts::new(&[&self.identified.name, &hostname], &config.hosts);
        let public = api::public_routes(handle, hosts);
        let crowding = Crowding::default();
        self.spawn(crowding.clone().watch(self.inputs.clone()));
        let crowded = move || {
            counted.admin_crowded();
            crowding.note();
        };
        self.tasks.spawn(api::serve_tcp(listener, public, self.stop.clone(), crowded));
        Ok(())
    }

    /// Runs a task until the daemon stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let _ = stop.run_until_cancelled(task).await;
        });
    }

    /// The heart has stopped: the rest ends, and last words are written.
    async fn end(self, hooks: RunningHooks) {
        self.stop.cancel();
        drop(self.inputs);
        self.tasks.close();
        let _ = tokio::time::timeout(LAST_WORDS, self.tasks.wait()).await;
        // The address is a successor's by now: nobody else waits for the operator's commands.
        let patience = hooks.settings.borrow().limits.longest_end();
        let _ = tokio::time::timeout(patience, hooks.running).await;
        self.journal.write(Record::stopped("asked to"));
        let (journal, telemetry) = (self.journal, self.telemetry);
        let last = tokio::task::spawn_blocking(move || {
            journal.flush(LAST_WORDS);
            telemetry.shutdown(LAST_WORDS);
        });
        let _ = tokio::time::timeout(LAST_WORDS * 2, last).await;
    }
}

/// Reads the cluster's keys.
pub(crate) fn read_keys(path: &Path) -> Result<Keys, RunError> {
    let text = std::fs::read_to_string(path).map_err(|error| {
        let shown = path.display();
        RunError::Machine(format!(
            "error: security.key_file: {shown} cannot be read: {error}; make vipward's user its \
             owner, mode 0600"
        ))
    })?;
    Keys::parse(&text).map_err(|source| RunError::Keys { path: path.into(), source })
}

fn random<const N: usize>() -> Result<[u8; N], RunError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| RunError::System {
        what: "draw random numbers",
        source: std::io::Error::other(error),
    })?;
    Ok(bytes)
}
