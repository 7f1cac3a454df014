//! From the command line to a running daemon, and back.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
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
use vipward_config::ConfigErrors;
use vipward_core::{BootId, Input, Node, OperatorId, PersistentState};
use vipward_host::Context;
use vipward_host::kernel::{self, NoPermits, Permits};
use vipward_host::state::{self, StateError};
use vipward_manifest::Notifier;
use vipward_sys::clock;
use vipward_transport::{self as transport, BindError, KeyError, Keys, Stats};

use super::certificates::Certificates;
use super::identity::{Identified, identify_at_start};
use super::observers::{Counted, stats};
use super::providers::{Cloud, Way};
use super::queues::{self, OutputSenders};
use super::subsystems::Subsystems;
use super::thread::{HeartThread, Started};
use super::{reload, translate, verdict};

/// Inputs that may wait for the core: far more than it ever has.
const INPUTS: usize = 4096;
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

/// The parts of the daemon that all subsystems share.
pub(super) struct Daemon {
    pub(super) options: RunOptions,
    /// The active configuration.
    pub(super) identified: Identified,
    pub(super) boot: BootId,
    pub(super) context: Context,
    pub(super) names: watch::Sender<Arc<Names>>,
    /// The node names under which the state file stores its data.
    pub(super) nodes: watch::Sender<Vec<String>>,
    pub(super) telemetry: Telemetry,
    pub(super) journal: Journal,
    pub(super) cloud: Cloud,
    pub(super) arbiter: Option<Arbiter>,
    pub(super) stats: Arc<Stats>,
    pub(super) certificates: Arc<Certificates>,
    /// Whether the daemon was told to stop.
    pub(super) stopping: Arc<AtomicBool>,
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
        let told = Arc::new(OnceLock::new());
        let (metrics, traces) = (telemetry.metrics().clone(), telemetry.traces().clone());
        let counted = Arc::new(Counted { metrics, traces, arbiter: Arc::clone(&told) });
        let way = Way::connect(translate::cloud(config, *me)).await?;
        let cloud = Cloud::new(way, Arc::clone(&counted) as _);
        let arbiter = translate::arbiter(config, name)
            .zip(cloud.provider().ec2())
            .map(|(settings, ec2)| Arbiter::connect(settings, ec2.sdk_config(), counted))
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
        let mut daemon = Self {
            options: options.clone(),
            context: Context::new(*me, inputs),
            identified,
            boot,
            names,
            nodes,
            telemetry,
            journal,
            cloud,
            arbiter,
            stats,
            certificates: Arc::new(certificates),
            stopping: Arc::default(),
        };
        let (senders, outputs) = queues::open();
        let core = daemon.start_core(keys, loaded.durable, core_inputs, senders).await?;
        let mut subsystems =
            Subsystems::spawn(&daemon, core.links, outputs, store, notifier).await?;
        tracing::info!(node = %daemon.identified.name, %boot, version = crate::VERSION, "running");
        reload::obey_signals(&mut daemon, &mut subsystems, hangup, core.end).await;
        subsystems.shutdown(&daemon.context, LAST_WORDS).await;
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
    ) -> Result<Started, RunError> {
        let Identified { config, name, me } = &self.identified;
        let core =
            translate::core(config, name).map_err(|e| RunError::Machine(format!("error: {e}")))?;
        let links = translate::links(config, *me, self.boot, keys, &self.options.listen_links);
        let version = self.options.protocol.unwrap_or(links.version);
        let seed = u64::from_le_bytes(random()?);
        let thread = HeartThread {
            node: Node::new(Arc::new(core), self.boot, seed, durable, clock::now()),
            links: transport::Settings { version, tls: self.certificates.subscribe(), ..links },
            inputs: self.context.inputs.clone(),
            stats: Arc::clone(&self.stats),
            permits: Permits::new(kernel::announced(config, *me))?,
            queues,
            metrics: self.telemetry.metrics().clone(),
        };
        thread.start(inputs).await
    }

    /// Writes the last journal record, and flushes the journal and telemetry.
    async fn flush(self) {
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
