//! Monitors LVS, the kernel's load balancer, and synchronises its connections with the other director so that they
//! survive a failover. `managed` maintains the services that the configuration declares.
//!
//! ```text
//!  services, servers, sync daemons (ipvs) ─┐
//!  the tunnel (netlink), the sysctls ──────┼──> poll ──> missing settings ──> Input::Director
//!  the table's file (table) ───────────────┘      └────> sync: next step towards the desired state
//! ```
//!
//! Reconciliation is level-triggered: every pass reads the current state and corrects it. It is independent of which
//! node is master, and is not on the failover path.

mod advice;
mod forwarding;
mod handle;
mod ipvs;
mod managed;
mod sync;
mod table;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::pending;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use advice::Sysctls;
use forwarding::{Evidence, Observed};
pub use handle::{Handle, OtherDirectors, spawn};
use ipvs::{Ipvs, SyncRole};
pub use ipvs::{Protocol, Server, Service, ServiceName, ServiceOptions};
pub use managed::{
    DrainMark, DrainMarks, Health, HookCall, HookObserver, ManagedServer, ManagedService, Store,
};
use managed::{Manager, Report};
use rustix::io::Errno;
use sync::{SyncStep, TUNNEL, next_step};
use table::Table;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use vipward_config::LvsOnDown;
use vipward_core::{AlarmName, Director, Forwarding, Input, NodeId};
use vipward_sys::netlink::{Netlink, TunnelEndpoints, is_errno, is_permission_denied};

/// The VXLAN network identifier that distinguishes vipward's sync tunnel from others.
const VNI: u32 = 7400;
/// How often LVS is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long changes of health are collected before an extra poll applies them.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// How often the table's file is read. It changes rarely, and reading it needs the disk.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// At most this much of the table's file is read.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// A difference is reported only after this time, because health checks remove and restore servers temporarily.
const DRIFT_REPORT_DELAY: Duration = Duration::from_secs(30);
/// The limit on sync steps in one pass. Five suffice to reach the desired state from any other.
const MAX_SYNC_STEPS: usize = 8;

/// This node's part in LVS.
#[derive(Clone)]
enum Role {
    Director(Arc<Settings>),
    /// Not a director. It may have been one, and then keeps its services while the configuration declares any.
    Other {
        keep_services: bool,
    },
}

/// The LVS configuration of this node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// The tunnel to the other director; `None` if connections are not synchronised.
    pub sync: Option<SyncTunnel>,
    /// This director's address, which `self` stands for.
    pub own: IpAddr,
    /// The other directors.
    pub others: Vec<NodeId>,
    /// Whether this node drops the traffic of an announced VIP while it is a standby.
    pub drops_as_standby: bool,
    /// The `[lvs]` section.
    pub section: vipward_config::Lvs,
}

/// The endpoints of the connection synchronisation tunnel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SyncTunnel {
    /// This node's address.
    pub from: IpAddr,
    /// The other director's address.
    pub to: IpAddr,
    /// The tunnel's UDP port.
    pub port: u16,
}

/// The current state of LVS, for status output and metrics.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LvsStatus {
    /// The virtual services.
    pub services: Vec<Service>,
    /// The state of the services that vipward manages.
    pub managed: Vec<ManagedService>,
    /// The managed services whose servers cannot be drained, each with the reason and the fix.
    pub drain_obstacles: BTreeMap<ServiceName, String>,
    /// Whether connection synchronisation works; `None` if it is disabled.
    pub synced: Option<bool>,
    /// Why the kernel's table cannot be compared with its file, if it cannot.
    pub remark: Option<String>,
}

impl LvsStatus {
    /// The total number of established connections.
    #[must_use]
    pub fn connections(&self) -> u32 {
        let servers = self.services.iter().flat_map(|service| &service.servers);
        servers.fold(0, |sum, server| sum.saturating_add(server.active))
    }

    /// Whether LVS would forward a TCP connection that this machine opens to `address`.
    #[must_use]
    pub fn intercepts(&self, address: SocketAddr) -> bool {
        let names = [address, SocketAddr::new(address.ip(), 0)];
        let names = names.map(|at| ServiceName::At(Protocol::Tcp, at));
        self.services.iter().any(|it| names.contains(&it.name))
    }
}

/// Why LVS cannot be queried or synchronised. Messages include the remedy.
#[derive(Debug, thiserror::Error)]
enum LvsError {
    #[error(
        "this kernel has no LVS: run `modprobe ip_vs`, and add ip_vs to /etc/modules-load.d/lvs.conf"
    )]
    NoLvs,
    #[error(
        "cannot query LVS without CAP_NET_ADMIN: add it to AmbientCapabilities= and CapabilityBoundingSet= in \
         vipward's unit"
    )]
    NotPermitted,
    #[error("cannot query LVS: {0}; retrying every {POLL_INTERVAL:?}")]
    Query(io::Error),
    #[error(
        "connections are not synchronized to the other director: {0}; if the module is missing, run `modprobe vxlan`"
    )]
    NoTunnel(io::Error),
    #[error(
        "connections are not synchronized to the other director: the tunnel's UDP port is in use ({0}); set a \
         different lvs.port, the same on all nodes"
    )]
    PortTaken(io::Error),
    #[error("connections are not synchronized to the other director: {0}")]
    Conflict(#[from] sync::SyncConflictError),
}

impl From<io::Error> for LvsError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound {
            Self::NoLvs
        } else if is_permission_denied(&error) {
            Self::NotPermitted
        } else {
            Self::Query(error)
        }
    }
}

/// Manages LVS according to this node's role, until the core's input queue is closed.
async fn run(
    cluster: String,
    mut role: watch::Receiver<Role>,
    mut manager: Manager,
    view: watch::Sender<Option<Arc<LvsStatus>>>,
    inputs: mpsc::Sender<Input>,
) {
    let label = sync::label(&cluster);
    loop {
        let current = role.borrow_and_update().clone();

        let guard = async {
            match current {
                Role::Director(settings) => {
                    manager.configure(&settings.section.services, settings.own);
                    LvsMonitor::new(settings, &label, &view, &inputs).run(&mut manager).await;
                }
                Role::Other { keep_services } => {
                    manager.stop();
                    let _ = clean_up(&label).await; // Without `CAP_NET_ADMIN`, nothing was created.
                    view.send_replace(None);

                    let _ = inputs.send(Input::Director(None)).await;
                    for with in [AlarmName::LvsServers, AlarmName::LvsTable, AlarmName::LvsTooFew] {
                        let _ = inputs.send(Input::Problems { with, problems: Vec::new() }).await;
                    }

                    if !keep_services
                        && manager.has_declared()
                        && let Err(error) = delete_services(&mut manager).await
                    {
                        tracing::warn!(%error, "cannot delete the LVS services that are no longer declared");
                    }
                    pending().await
                }
            }
        };

        tokio::select! {
            () = guard => return,
            changed = role.changed() => if changed.is_err() { return },
        }
    }
}

/// Deletes the services of a stopped manager. After a failure, the next reload or start tries again.
async fn delete_services(manager: &mut Manager) -> io::Result<()> {
    let ipvs = Ipvs::open().await?;
    let services = ipvs.services().await?;
    let report = manager.pass(&ipvs, &services, Some(&BTreeSet::new())).await;
    match report.problems.into_iter().next() {
        Some(problem) => Err(io::Error::other(problem)),
        None if manager.has_declared() => Err(io::ErrorKind::TimedOut.into()),
        None => Ok(()),
    }
}

/// Removes the tunnel and the daemons of a configuration that had them.
async fn clean_up(label: &str) -> Result<(), LvsError> {
    let kernel = Netlink::open()?;
    if kernel.tunnel(TUNNEL, VNI).await?.is_none_or(|tunnel| tunnel.label != label) {
        return Ok(());
    }
    let ipvs = Ipvs::open().await?;
    reconcile(&kernel, &ipvs, None, label).await
}

/// Removes the tunnel, of any cluster, and the sync daemons that use it. Returns whether there were any.
pub(crate) async fn remove_sync(kernel: &Netlink) -> io::Result<bool> {
    let tunnel = kernel.tunnel(TUNNEL, VNI).await?;
    if tunnel.as_ref().is_some_and(|tunnel| tunnel.endpoints.is_none()) {
        return Ok(false);
    }

    let mut found = tunnel.is_some();
    // A query would load the module.
    if Path::new("/proc/net/ip_vs").exists() {
        let ipvs = Ipvs::open().await?;
        for daemon in ipvs.daemons().await? {
            if daemon.device == TUNNEL {
                answered(ipvs.stop(daemon.role).await)?;
                found = true;
            }
        }
    }

    if let Some(tunnel) = tunnel {
        kernel.remove_tunnel(tunnel.index).await?;
    }
    Ok(found)
}

/// Brings the tunnel and the sync daemons to the desired state.
async fn reconcile(
    kernel: &Netlink,
    ipvs: &Ipvs,
    wanted: Option<TunnelEndpoints>,
    label: &str,
) -> Result<(), LvsError> {
    for _ in 0..MAX_SYNC_STEPS {
        let (tunnel, daemons) = (kernel.tunnel(TUNNEL, VNI).await?, ipvs.daemons().await?);
        let step = next_step(wanted, tunnel.as_ref(), &daemons, label)?;
        tracing::debug!(?step, "IPVS sync");
        match step {
            SyncStep::Rest => return Ok(()),
            SyncStep::Stop(role) => answered(ipvs.stop(role).await)?,
            SyncStep::Make(way) => {
                kernel.create_tunnel(TUNNEL, VNI, way).await.map(drop).map_err(|error| {
                    let taken =
                        is_errno(&error, Errno::EXIST) || is_errno(&error, Errno::ADDRINUSE);
                    if taken { LvsError::PortTaken(error) } else { LvsError::NoTunnel(error) }
                })?
            }
            SyncStep::Remove(link) => kernel.remove_tunnel(link).await?,
            SyncStep::Start(link) => {
                for role in SyncRole::BOTH {
                    answered(ipvs.start(role, TUNNEL).await)?;
                }
                kernel.set_label(link, label).await?;
            }
        }
    }
    Ok(())
}

/// Ignores a timeout, because the kernel may not acknowledge these commands. The next poll shows their effect.
fn answered(ordered: io::Result<()>) -> io::Result<()> {
    ordered
        .or_else(|error| if error.kind() == io::ErrorKind::TimedOut { Ok(()) } else { Err(error) })
}

/// The result of one poll.
struct PollResult {
    services: Vec<Service>,
    managed: Report,
    /// Why connections are not synchronized to the other director, if they are not.
    sync: Result<(), LvsError>,
}

/// Monitors LVS under one configuration.
struct LvsMonitor<'a> {
    settings: Arc<Settings>,
    /// The label of this cluster's tunnel.
    label: &'a str,
    view: &'a watch::Sender<Option<Arc<LvsStatus>>>,
    inputs: &'a mpsc::Sender<Input>,
    ipvs: Option<Ipvs>,
    /// The file's table as it was last read, and the task that reads it.
    file: watch::Receiver<Option<Result<Table, String>>>,
    _reading: AbortOnDropHandle<()>,
    /// The kernel's differences from the file, when they began, and whether they have been reported.
    differs: (Vec<String>, Instant, bool),
    /// The problems of managed services that the core was last sent.
    alarms: HashMap<AlarmName, Vec<String>>,
}

impl<'a> LvsMonitor<'a> {
    fn new(
        settings: Arc<Settings>,
        label: &'a str,
        view: &'a watch::Sender<Option<Arc<LvsStatus>>>,
        inputs: &'a mpsc::Sender<Input>,
    ) -> Self {
        let (read, file) = watch::channel(None);
        let reading = tokio::spawn(follow(settings.section.file.clone(), read));
        let _reading = AbortOnDropHandle::new(reading);
        // The first poll withdraws any report from before the reload, unless a difference remains.
        let differs = (Vec::new(), Instant::now(), true);
        Self {
            settings,
            label,
            view,
            inputs,
            ipvs: None,
            file,
            _reading,
            differs,
            alarms: HashMap::new(),
        }
    }

    /// Polls until the core's input queue is closed.
    async fn run(&mut self, manager: &mut Manager) {
        loop {
            let seen = self.poll(manager).await;
            if self.report(seen).await.is_err() {
                return;
            }
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                () = manager.changed() => sleep(BATCH_DELAY).await,
            }
        }
    }

    async fn poll(&mut self, manager: &mut Manager) -> Result<PollResult, LvsError> {
        let ipvs = match self.ipvs.take() {
            Some(ipvs) => ipvs,
            None => Ipvs::open().await?,
        };

        let mut services = ipvs.services().await?;
        let managed = manager.pass(&ipvs, &services, self.listed_services().as_ref()).await;
        if managed.changed {
            services = ipvs.services().await?;
        }

        let sync = match self.settings.sync {
            None => clean_up(self.label).await,
            Some(SyncTunnel { from, to, port }) => {
                let kernel = Netlink::open()?;
                reconcile(&kernel, &ipvs, Some(TunnelEndpoints { from, to, port }), self.label)
                    .await
            }
        };
        self.ipvs = Some(ipvs);
        Ok(PollResult { services, managed, sync })
    }

    /// The services of `lvs.file`; `None` unless it has been read and understood.
    fn listed_services(&self) -> Option<BTreeSet<ServiceName>> {
        if self.settings.section.file.is_none() {
            return Some(BTreeSet::new());
        }
        let read = self.file.borrow();
        read.as_ref().and_then(|table| table.as_ref().ok()).map(Table::services)
    }

    /// Sends the problems of one alarm if they have changed.
    async fn alarm(
        &mut self,
        with: AlarmName,
        current: Vec<String>,
    ) -> Result<(), mpsc::error::SendError<Input>> {
        if self.alarms.get(&with) != Some(&current) {
            let problems = current.iter().map(|it| it.as_str().into()).collect();
            self.inputs.send(Input::Problems { with, problems }).await?;
            self.alarms.insert(with, current);
        }
        Ok(())
    }

    async fn report(
        &mut self,
        seen: Result<PollResult, LvsError>,
    ) -> Result<(), mpsc::error::SendError<Input>> {
        let (sync, any_scheduler) = (self.settings.sync, self.settings.section.any_scheduler);
        let wanted = sync.is_some();
        let sysctls = Sysctls::read();

        let (view, missing, forwarding) = match seen {
            Err(error) => {
                let manages = !self.settings.section.services.is_empty();
                let problem = manages.then(|| format!("the LVS services are not managed: {error}"));
                self.alarm(AlarmName::LvsTable, Vec::from_iter(problem)).await?;
                // After any other error, the kernel may be forwarding.
                let forwarding = matches!(error, LvsError::NoLvs)
                    .then(|| self.forwarding(&[], &sysctls, &BTreeMap::new()));
                (LvsStatus::default(), vec![error.to_string()], forwarding)
            }
            Ok(PollResult { services, managed, sync }) => {
                let Report { services: managed, evidence, too_few, mut problems, .. } = managed;
                let declared = services.iter().filter(|it| evidence.contains_key(&it.name));
                let drain_obstacles: BTreeMap<ServiceName, String> = declared
                    .filter_map(|it| Some((it.name, sysctls.drain_obstacle(it)?)))
                    .collect();
                problems.extend(self.ineffective_weight(&managed, &drain_obstacles));
                problems.extend(self.blocked_server(&services).await);
                self.alarm(AlarmName::LvsTooFew, too_few).await?;
                self.alarm(AlarmName::LvsTable, problems).await?;

                let mut missing = advice::missing(&services, &sysctls, wanted, any_scheduler);
                let synced = wanted.then_some(sync.is_ok());
                missing.extend(sync.err().filter(|_| wanted).map(|error| error.to_string()));
                let remark = self.compare(&services, &managed).await?;
                let forwarding = Some(self.forwarding(&services, &sysctls, &evidence));
                (
                    LvsStatus { services, managed, drain_obstacles, synced, remark },
                    missing,
                    forwarding,
                )
            }
        };

        let director = Director {
            connections: wanted.then(|| view.connections()),
            missing: missing.into_iter().map(Into::into).collect(),
            forwarding,
        };
        self.view.send_replace(Some(Arc::new(view)));
        self.inputs.send(Input::Director(Some(director))).await
    }

    fn forwarding(
        &self,
        kernel: &[Service],
        sysctls: &Sysctls,
        managed: &BTreeMap<ServiceName, Evidence>,
    ) -> Forwarding {
        let read = self.file.borrow();
        let file = read.as_ref().and_then(|table| table.as_ref().ok());
        Observed { own: self.settings.own, kernel, sysctls, managed, file }
            .assess(self.settings.section.group)
    }

    /// The first obstacle of a service that depends on weight 0, because it quiesces or has a drained server.
    fn ineffective_weight(
        &self,
        managed: &[ManagedService],
        obstacles: &BTreeMap<ServiceName, String>,
    ) -> Option<String> {
        let quiesces = |name: ServiceName| {
            let declared = self.settings.section.services.iter().filter(|it| it.name == name);
            declared.flat_map(|it| &it.servers).any(|it| it.when_unused == LvsOnDown::Quiesce)
        };
        managed.iter().find_map(|service| {
            let obstacle = obstacles.get(&service.name)?;
            let has_drained = service.servers.iter().any(|it| it.drained);
            (has_drained || quiesces(service.declared_as)).then(|| obstacle.clone())
        })
    }

    /// Detects that this director is a real server although the configuration does not show it.
    async fn blocked_server(&self, services: &[Service]) -> Option<String> {
        if !self.settings.drops_as_standby {
            return None;
        }
        let addresses = Netlink::open().ok()?.snapshot().await.ok()?.addresses;
        let local: Vec<IpAddr> = addresses.iter().map(|it| it.ip).collect();
        Some(format!(
            "the real server {} is this director, which drops the VIP's traffic while it is a standby: declare the \
             service in [[lvs.services]], and give the server an address from this node's `links`",
            advice::local_server(services, &local)?
        ))
    }

    /// Reports lasting differences between the kernel's table and its file. Returns why it cannot compare them, if so.
    async fn compare(
        &mut self,
        services: &[Service],
        managed: &[ManagedService],
    ) -> Result<Option<String>, mpsc::error::SendError<Input>> {
        let read = self.file.borrow().clone();
        let (differences, remark) = match (&self.settings.section.file, read) {
            (None, _) => (Vec::new(), None),
            (Some(_), None) => return Ok(None),
            (Some(file), Some(Ok(table))) => {
                let managed: BTreeSet<ServiceName> = managed.iter().map(|it| it.name).collect();
                let others = services.iter().filter(|it| !managed.contains(&it.name));
                let others: Vec<Service> = others.cloned().collect();
                (table.without(&managed).differences(&others, &file.display().to_string()), None)
            }
            (Some(_), Some(Err(remark))) => (Vec::new(), Some(remark)),
        };

        let (known, since, reported) = &mut self.differs;
        if *known != differences {
            (*known, *since) = (differences, Instant::now());
        }
        let lasts = !known.is_empty() && since.elapsed() >= DRIFT_REPORT_DELAY;
        if lasts || *reported && known.is_empty() {
            *reported = lasts;
            let problems = known.iter().map(|it| it.as_str().into()).collect();
            self.inputs.send(Input::Problems { with: AlarmName::LvsServers, problems }).await?;
        }
        Ok(remark)
    }
}

/// Reads the table's file periodically, in its own task so that a hanging disk blocks nothing else.
async fn follow(file: Option<PathBuf>, read: watch::Sender<Option<Result<Table, String>>>) {
    let Some(file) = file else { return };
    loop {
        let path = file.clone();
        let table = spawn_blocking(move || read_table(&path)).await;
        read.send_replace(table.ok());
        sleep(FILE_POLL_INTERVAL).await;
    }
}

fn read_table(path: &Path) -> Result<Table, String> {
    let mut text = String::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES).read_to_string(&mut text));
    let shown = path.display();
    read.map_err(|error| {
        format!("{shown} cannot be read, so the LVS table is not compared with it: {error}")
    })?;
    Table::read(path, &text).map_err(|unread| format!("{shown}: {unread}"))
}

#[cfg(test)]
mod tests {
    use vipward_core::GroupId;

    use super::*;

    /// An empty set would allow the deletion of a service that keepalived has taken over.
    #[tokio::test]
    async fn the_services_of_an_unreadable_file_are_unknown() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keepalived.conf");
        let section = vipward_config::Lvs {
            group: GroupId(0),
            sync: false,
            port: 4789,
            file: Some(path.clone()),
            any_scheduler: false,
            services: Vec::new(),
        };
        let own = IpAddr::from([127, 0, 0, 1]);
        let settings = Arc::new(Settings {
            sync: None,
            own,
            others: Vec::new(),
            drops_as_standby: false,
            section,
        });
        let (view, inputs) = (watch::channel(None).0, mpsc::channel(1).0);
        let at = "10.0.1.50:80".parse().unwrap();

        for (text, expected) in [
            (None, None),
            (Some("virtual_server group web {\n}"), None),
            (Some(""), Some(BTreeSet::new())),
            (
                Some("-a -t 10.0.1.50:80 -r 10.0.2.11:80 -m"),
                Some(BTreeSet::from([ServiceName::At(Protocol::Tcp, at)])),
            ),
        ] {
            if let Some(text) = text {
                std::fs::write(&path, text).unwrap();
            }
            let mut monitor = LvsMonitor::new(Arc::clone(&settings), "", &view, &inputs);
            drop(monitor.file.wait_for(Option::is_some).await.unwrap());
            assert_eq!(monitor.listed_services(), expected, "{text:?}");
        }
    }
}
