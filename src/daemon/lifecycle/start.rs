//! Starts the daemon, runs it until it is stopped, and shuts it down.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::signal::unix::SignalKind;
use tokio::sync::{mpsc, watch};
use vipward_admin::api;
use vipward_admin::journal::{self, Journal, Record};
use vipward_admin::names::Names;
use vipward_admin::telemetry::{Telemetry, TelemetryError};
use vipward_aws::arbiter::Arbiter;
use vipward_aws::ec2::CloudStartError;
use vipward_config::{ConfigErrors, FullDisk};
use vipward_core::{BootId, Input, Node, OperatorId, PersistentState};
use vipward_host::kernel::{self, ConflictMonitor, PermitError, Permits};
use vipward_host::state::{self, StateError};
use vipward_host::{Context, Owner};
use vipward_manifest::InotifyHandle;
use vipward_sys::clock;
use vipward_transport::{self as transport, BindError, KeyError, Keys, Stats};

use super::identity::{NodeIdentity, identify_at_start};
use super::startup_checks;
use super::subsystems::Subsystems;
use crate::daemon::cloud::providers::{Cloud, ProviderSet};
use crate::daemon::heartbeat::inbox;
use crate::daemon::heartbeat::queues::{self, OutputSenders};
use crate::daemon::heartbeat::thread::{HeartbeatThread, RunningThread};
use crate::daemon::peers::certificates::Certificates;
use crate::daemon::reload;
use crate::daemon::telemetry::observers::{ApiObserver, stats};
use crate::daemon::translate;

/// How long an idle blocking thread is kept: just long enough for the tasks that run every second. The pool uses its
/// threads in turn, so with a longer time, it would never shrink after a burst.
const THREAD_KEEP_ALIVE_PERIOD: Duration = Duration::from_millis(1100);
/// How long each stage of the shutdown waits for pending writes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// Counted from the stop request. It leaves time for the final flush within the unit's `TimeoutStopSec=30s`.
const SUBSYSTEMS_STOP_TIMEOUT: Duration = Duration::from_secs(25);

/// The options of `vipward run`.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The path of the configuration file.
    pub config: PathBuf,
    /// This node's name. Overrides the name in the configuration file.
    pub node: Option<String>,
    /// Addresses to listen on instead of the node's configured links, for use behind a forwarder.
    pub listen_links: Vec<SocketAddr>,
    /// The protocol version to use, for testing upgrades. Defaults to the version of this build.
    pub protocol: Option<ProtocolVersion>,
}

/// A version of the protocol between nodes: major, minor.
pub type ProtocolVersion = (u16, u16);

/// The reason why the daemon could not start. Each message names the location of the problem and the fix.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid. The exit code is 2.
    #[error("{0}")]
    Config(#[from] ConfigErrors),
    /// The node given on the command line is not in the file, or the file yields unusable settings. The exit code is 2.
    #[error("{0}")]
    Usage(String),
    /// This machine does not meet a requirement. The message has one line per problem.
    #[error("{0}")]
    Machine(String),
    /// The cluster key file is invalid.
    #[error("{path}: {source}", path = path.display())]
    Keys {
        /// The path of the key file.
        path: PathBuf,
        /// The problem with its contents.
        source: KeyError,
    },
    /// The state directory cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The links cannot listen on their addresses.
    #[error(transparent)]
    Links(#[from] BindError),
    /// A cloud provider cannot be started.
    #[error(transparent)]
    Cloud(#[from] CloudStartError),
    /// The kernel cannot be set up to answer for layer 2 VIPs as required.
    #[error("error: {0}")]
    Permits(#[from] PermitError),
    /// Logging or metrics cannot be set up.
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    /// The admin API cannot be started.
    #[error(transparent)]
    Admin(#[from] api::AdminError),
    /// An operating system call failed.
    #[error("cannot {what}: {source}")]
    System {
        /// The operation that failed, as a verb phrase.
        what: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
}

/// Runs the daemon until it receives a signal to stop.
///
/// # Errors
///
/// [`RunError`] if the daemon cannot start. After startup, no external failure stops it.
pub fn run(options: &RunOptions) -> Result<(), RunError> {
    let notifier = InotifyHandle::open(); // Must be opened before any socket.
    let conflicts = ConflictMonitor::reserve(); // Likewise.

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1) // A second worker would be woken for most tasks, and find nothing to do.
        .thread_name("vipward")
        .thread_keep_alive(THREAD_KEEP_ALIVE_PERIOD)
        .enable_all()
        .build()
        .map_err(|source| RunError::System { what: "start a thread", source })?;

    // Tokio panics if a blocking task finds no pool thread and the kernel refuses to create one.
    // This task keeps one thread alive, while the others may exit.
    let (stays, ended) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || ended.recv());

    let ended = runtime.block_on(Daemon::run(options, notifier, conflicts));
    drop(stays);

    // Abandon the remaining tasks, so that a hung disk or check cannot delay the exit.
    runtime.shutdown_timeout(Duration::from_millis(200));
    ended
}

/// The parts of the daemon that all subsystems share.
pub(crate) struct Daemon {
    pub(crate) options: RunOptions,
    /// The active configuration.
    pub(crate) identified: NodeIdentity,
    pub(crate) boot: BootId,
    pub(crate) context: Context,
    pub(crate) names: watch::Sender<Arc<Names>>,
    /// The node names under which the state file stores its data.
    pub(crate) nodes: watch::Sender<Vec<String>>,
    /// The group names under which the state file stores its data.
    pub(crate) groups: watch::Sender<Vec<String>>,
    pub(crate) telemetry: Telemetry,
    pub(crate) journal: Journal,
    pub(crate) cloud: Cloud,
    pub(crate) arbiter: Option<Arbiter>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) certificates: Arc<Certificates>,
}

impl Daemon {
    async fn run(
        options: &RunOptions,
        notifier: InotifyHandle,
        conflicts: ConflictMonitor,
    ) -> Result<(), RunError> {
        let hangup = reload::listen(SignalKind::hangup()); // An unhandled SIGHUP would be fatal.

        let mut identified = identify_at_start(options).await?;
        crate::daemon::site::supply::restore(&mut identified.config, identified.me).await;
        let NodeIdentity { config, name, me } = &identified;
        for warning in &config.warnings {
            let _ = writeln!(std::io::stderr(), "warning: {warning}"); // stderr may be closed.
        }

        let problems = startup_checks::machine_problems(config, FullDisk::Tolerated);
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
        let machine = state::MachineId::find();
        let (groups, group_names) = watch::channel(translate::group_names(config));
        let settings = translate::state(config, name, machine, node_names, group_names);
        let (store, mut loaded) = state::open(settings)?;
        let consistency = vipward_host::consistency::Settings::new(config, *me);
        super::previous_service::complete(&mut loaded, &consistency);
        crate::daemon::cloud::former_arbiter::complete(&mut loaded, config).await;

        let journal = Journal::open(translate::journal(config, name, boot));
        journal.write(Record::started(crate::VERSION));
        if let Some(lost) = &loaded.lost {
            tracing::error!("{lost}");
            journal.write(Record::alarm_raised("state-lost", lost));
        }
        if let Some(foreign) = &loaded.foreign {
            tracing::warn!("{foreign}");
        }

        let arbiter_cell = Arc::new(OnceLock::new());
        let (metrics, traces) = (telemetry.metrics().clone(), telemetry.traces().clone());
        let observer =
            Arc::new(ApiObserver { metrics, traces, arbiter: Arc::clone(&arbiter_cell) });
        let providers = ProviderSet::connect(translate::cloud(config, *me)).await?;
        let cloud = Cloud::new(providers, Arc::clone(&observer) as _);
        let arbiter = translate::arbiter(config, name)
            .map(|settings| Arbiter::connect(settings, cloud.provider().ec2(), observer))
            .map(|arbiter| arbiter_cell.get_or_init(|| arbiter).clone());

        let (inputs, core_inputs) = mpsc::channel(inbox::CAPACITY);
        let is_lost = loaded.durable.is_none() && loaded.foreign.is_none();
        if loaded.maintenance || is_lost && journal::ends_in_maintenance(&config.state.directory) {
            // Repeat the operator's command: losing the state file must not make this node eligible.
            let (id, on) = (OperatorId(u64::MAX), true);
            let _ = inputs.try_send(Input::Maintenance { id, node: *me, on }); // The queue is empty.
        }

        let names = watch::Sender::new(names);
        let stats = stats(&identified, boot, &keys, options, &telemetry, &names);
        let mut daemon = Self {
            options: options.clone(),
            context: Context::new(*me, inputs),
            identified,
            boot,
            names,
            nodes,
            groups,
            telemetry,
            journal,
            cloud,
            arbiter,
            stats,
            certificates: Arc::new(certificates),
        };

        conflicts.spawn(&daemon.context);
        let _watchdog = super::watchdog::start()
            .map_err(|source| RunError::System { what: "start the watchdog thread", source })?;

        let (senders, outputs) = queues::open();
        let core = daemon.start_core(keys, loaded.durable, core_inputs, senders).await?;
        let mut subsystems =
            Subsystems::spawn(&daemon, core.links, outputs, store, notifier).await?;
        tracing::info!(node = %daemon.identified.name, %boot, version = crate::VERSION, "running");

        let requested =
            reload::handle_signals(&mut daemon, &mut subsystems, hangup, core.end).await;

        let left = (requested + SUBSYSTEMS_STOP_TIMEOUT).left(clock::now());
        let stopped = subsystems.shutdown(&daemon.context, requested, SHUTDOWN_TIMEOUT);
        if tokio::time::timeout(left, stopped).await.is_err() {
            tracing::warn!("the shutdown timed out; hooks that are still running are abandoned");
        }

        kernel::remove_unused_fence(&Owner::of(&daemon.identified.config)).await;
        daemon.flush().await;
        Ok(())
    }

    /// Starts the heartbeat thread with the core and the links.
    async fn start_core(
        &self,
        keys: Keys,
        durable: Option<PersistentState>,
        inputs: mpsc::Receiver<Input>,
        queues: OutputSenders,
    ) -> Result<RunningThread, RunError> {
        let NodeIdentity { config, name, me } = &self.identified;
        let core =
            translate::core(config, name).map_err(|e| RunError::Machine(format!("error: {e}")))?;
        let links = translate::links(config, *me, self.boot, keys, &self.options.listen_links);
        let version = self.options.protocol.unwrap_or(links.version);
        let seed = u64::from_le_bytes(random()?);

        let thread = HeartbeatThread {
            node: Node::new(Arc::new(core), self.boot, seed, durable, clock::now()),
            links: transport::Settings { version, tls: self.certificates.subscribe(), ..links },
            inputs: self.context.inputs.clone(),
            stats: Arc::clone(&self.stats),
            permits: Permits::new(Owner::of(config), kernel::announced_addresses(config, *me))?
                .as_real_server(kernel::real_server_vips(config, *me))
                .recorded_in(self.context.permits.clone()),
            queues,
            metrics: self.telemetry.metrics().clone(),
        };
        thread.start(inputs).await
    }

    /// Writes the last journal record, and flushes the journal and telemetry.
    async fn flush(self) {
        self.journal.write(Record::stopped("shutdown requested"));
        let (journal, telemetry) = (self.journal, self.telemetry);
        let last = tokio::task::spawn_blocking(move || {
            journal.flush(SHUTDOWN_TIMEOUT);
            telemetry.shutdown(SHUTDOWN_TIMEOUT);
        });
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT * 2, last).await;
    }
}

/// Reads the cluster's keys.
pub(crate) fn read_keys(path: &Path) -> Result<Keys, RunError> {
    let text = vipward_sys::file::read_to_string(path).map_err(|error| {
        let shown = path.display();
        RunError::Machine(format!(
            "error: security.key_file: {shown} cannot be read: {error}; make vipward's user its owner, with mode 0600"
        ))
    })?;
    Keys::parse(&text).map_err(|source| RunError::Keys { path: path.into(), source })
}

fn random<const N: usize>() -> Result<[u8; N], RunError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| RunError::System {
        what: "generate random numbers",
        source: std::io::Error::other(error),
    })?;
    Ok(bytes)
}
