//! LVS, the balancer in this machine's kernel: looked at again and again, and its connections told to the other
//! director, so that they outlive a takeover.
//!
//! ```text
//!  services, servers, sync daemons (ipvs) ─┐
//!  the tunnel (netlink), the sysctls ──────┼──> look ──> what is missing ──> Input::Director
//!  the table's file (table) ───────────────┘      └────> sync: one step nearer to what is wanted
//! ```
//!
//! It works on levels, as the kernel's addresses do: what there is, is read and made as wanted. Which node leads makes
//! no difference to it, and nothing of it is on the failover path.

mod advice;
mod handle;
mod ipvs;
mod sync;
mod table;

use std::future::pending;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use advice::Sysctls;
pub use handle::{Handle, spawn};
use ipvs::{Ipvs, SyncRole};
pub use ipvs::{Protocol, Server, Service, ServiceName};
use rustix::io::Errno;
use sync::{Step, TUNNEL, next_step};
use table::Table;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use vipward_core::{Director, Input, ProblemSource};
use vipward_sys::netlink::{Netlink, Way, is, is_refusal};

/// The VXLAN network identifier that distinguishes vipward's sync tunnel from others.
const VNI: u32 = 7400;
/// From one look to the next.
const PACE: Duration = Duration::from_secs(1);
/// The table's file changes rarely, and is read from a disk.
const FILE_PACE: Duration = Duration::from_secs(10);
/// No file of either kind is longer.
const FILE_LENGTH: u64 = 4 << 20;
/// Health checks take servers out and put them back: what differs for so long is told.
const DIFFERS: Duration = Duration::from_secs(30);
/// Steps at one look: from anything to what is wanted it takes five.
const STEPS: usize = 8;

/// What vipward is to do about LVS on this node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// The other director, if connections are told to it.
    pub sync: Option<Peer>,
    /// The `[lvs]` section.
    pub section: vipward_config::Lvs,
}

/// The way to the other director.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// This node's address.
    pub from: IpAddr,
    /// The other's.
    pub to: IpAddr,
    /// The tunnel's UDP port.
    pub port: u16,
}

/// What LVS has, for people and metrics.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    /// Its services.
    pub services: Vec<Service>,
    /// Whether connections are told to the other director; `None`: they are not meant to be.
    pub synced: Option<bool>,
    /// Why the table is not compared with its file, if so.
    pub remark: Option<String>,
}

impl View {
    /// Established connections, all together.
    #[must_use]
    pub fn connections(&self) -> u32 {
        let servers = self.services.iter().flat_map(|service| &service.servers);
        servers.fold(0, |sum, server| sum.saturating_add(server.active))
    }
}

/// What cannot be done, and what helps.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    #[error(
        "this kernel has no LVS: `modprobe ip_vs`, and write ip_vs into /etc/modules-load.d/lvs.conf"
    )]
    NoLvs,
    #[error(
        "LVS cannot be asked without CAP_NET_ADMIN: give it to vipward, with AmbientCapabilities= and \
         CapabilityBoundingSet= of its unit"
    )]
    NotPermitted,
    #[error("LVS cannot be asked: {0}; it is tried each {PACE:?}")]
    Mute(io::Error),
    #[error(
        "connections are not told to the other director: {0}; a missing module is loaded with `modprobe vxlan`"
    )]
    NoTunnel(io::Error),
    #[error(
        "connections are not told to the other director: another program has the tunnel's UDP port ({0}); set another \
         lvs.port, the same on all nodes"
    )]
    PortTaken(io::Error),
    #[error("connections are not told to the other director: {0}")]
    Foreign(#[from] sync::Foreign),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound {
            Self::NoLvs
        } else if is_refusal(&error) {
            Self::NotPermitted
        } else {
            Self::Mute(error)
        }
    }
}

/// Guards LVS as the settings say, for as long as the core listens.
async fn run(
    cluster: String,
    mut settings: watch::Receiver<Option<Arc<Settings>>>,
    view: watch::Sender<Option<Arc<View>>>,
    inputs: mpsc::Sender<Input>,
) {
    let label = sync::label(&cluster);
    loop {
        let current = settings.borrow_and_update().clone();
        let guard = async {
            match current {
                Some(settings) => Guard::new(settings, &label, &view, &inputs).keep().await,
                None => {
                    let _ = clean_up(&label).await; // Without the right to look there is nothing of ours.
                    view.send_replace(None);
                    let _ = inputs.send(Input::Director(None)).await;
                    let problems = Vec::new();
                    let _ = inputs
                        .send(Input::Problems { with: ProblemSource::Servers, problems })
                        .await;
                    pending().await
                }
            }
        };
        tokio::select! {
            () = guard => return,
            changed = settings.changed() => if changed.is_err() { return },
        }
    }
}

/// Removes the tunnel and the daemons of a configuration that had them.
async fn clean_up(label: &str) -> Result<(), Trouble> {
    let kernel = Netlink::open()?;
    if kernel.tunnel(TUNNEL, VNI).await?.is_none_or(|tunnel| tunnel.label != label) {
        return Ok(());
    }
    let ipvs = Ipvs::open().await?;
    put_right(&kernel, &ipvs, None, label).await
}

/// Takes the steps to what is wanted.
async fn put_right(
    kernel: &Netlink,
    ipvs: &Ipvs,
    wanted: Option<Way>,
    label: &str,
) -> Result<(), Trouble> {
    for _ in 0..STEPS {
        let (tunnel, daemons) = (kernel.tunnel(TUNNEL, VNI).await?, ipvs.daemons().await?);
        let step = next_step(wanted, tunnel.as_ref(), &daemons, label)?;
        tracing::debug!(?step, "IPVS sync");
        match step {
            Step::Rest => return Ok(()),
            Step::Stop(role) => answered(ipvs.stop(role).await)?,
            Step::Make(way) => {
                kernel.make_tunnel(TUNNEL, VNI, way, None).await.map(drop).map_err(|error| {
                    let taken = is(&error, Errno::EXIST) || is(&error, Errno::ADDRINUSE);
                    if taken { Trouble::PortTaken(error) } else { Trouble::NoTunnel(error) }
                })?
            }
            Step::Remove(link) => kernel.remove_tunnel(link).await?,
            Step::Start(link) => {
                for role in SyncRole::BOTH {
                    answered(ipvs.start(role, TUNNEL).await)?;
                }
                kernel.label(link, label).await?;
            }
        }
    }
    Ok(())
}

/// The kernel may leave these orders without an answer; the next look tells what came of them.
fn answered(ordered: io::Result<()>) -> io::Result<()> {
    ordered
        .or_else(|error| if error.kind() == io::ErrorKind::TimedOut { Ok(()) } else { Err(error) })
}

/// What a look finds.
struct Seen {
    services: Vec<Service>,
    /// Why connections are not told to the other director, if so.
    sync: Result<(), Trouble>,
}

/// One configuration's watch.
struct Guard<'a> {
    settings: Arc<Settings>,
    /// What this cluster writes on its tunnel.
    label: &'a str,
    view: &'a watch::Sender<Option<Arc<View>>>,
    inputs: &'a mpsc::Sender<Input>,
    ipvs: Option<Ipvs>,
    /// The file's table as it was last read, and who reads it.
    file: watch::Receiver<Option<Result<Table, String>>>,
    _reading: AbortOnDropHandle<()>,
    /// In what the kernel differs from it, since when, and whether that was told.
    differs: (Vec<String>, Instant, bool),
}

impl<'a> Guard<'a> {
    fn new(
        settings: Arc<Settings>,
        label: &'a str,
        view: &'a watch::Sender<Option<Arc<View>>>,
        inputs: &'a mpsc::Sender<Input>,
    ) -> Self {
        let (read, file) = watch::channel(None);
        let reading = tokio::spawn(follow(settings.section.file.clone(), read));
        let _reading = AbortOnDropHandle::new(reading);
        // What was told before the settings changed is taken back at the first look, unless it is still so.
        let differs = (Vec::new(), Instant::now(), true);
        Self { settings, label, view, inputs, ipvs: None, file, _reading, differs }
    }

    /// Until nobody listens.
    async fn keep(&mut self) {
        loop {
            let seen = self.look().await;
            if self.tell(seen).await.is_err() {
                return;
            }
            sleep(PACE).await;
        }
    }

    async fn look(&mut self) -> Result<Seen, Trouble> {
        let ipvs = match self.ipvs.take() {
            Some(ipvs) => ipvs,
            None => Ipvs::open().await?,
        };
        let services = ipvs.services().await?;
        let sync = match self.settings.sync {
            None => clean_up(self.label).await,
            Some(Peer { from, to, port }) => {
                let kernel = Netlink::open()?;
                put_right(&kernel, &ipvs, Some(Way { from, to, port }), self.label).await
            }
        };
        self.ipvs = Some(ipvs);
        Ok(Seen { services, sync })
    }

    async fn tell(
        &mut self,
        seen: Result<Seen, Trouble>,
    ) -> Result<(), mpsc::error::SendError<Input>> {
        let (sync, any_scheduler) = (self.settings.sync, self.settings.section.any_scheduler);
        let wanted = sync.is_some();
        let (view, missing) = match seen {
            Err(trouble) => (View::default(), vec![trouble.to_string()]),
            Ok(Seen { services, sync }) => {
                let mut missing =
                    advice::missing(&services, &Sysctls::read(), wanted, any_scheduler);
                let synced = wanted.then_some(sync.is_ok());
                missing.extend(sync.err().filter(|_| wanted).map(|trouble| trouble.to_string()));
                let remark = self.compare(&services).await?;
                (View { services, synced, remark }, missing)
            }
        };
        let director = Director {
            connections: wanted.then(|| view.connections()),
            missing: missing.into_iter().map(Into::into).collect(),
        };
        self.view.send_replace(Some(Arc::new(view)));
        self.inputs.send(Input::Director(Some(director))).await
    }

    /// Tells in what the kernel's table differs from its file for long. Returns why it is not compared, if so.
    async fn compare(
        &mut self,
        services: &[Service],
    ) -> Result<Option<String>, mpsc::error::SendError<Input>> {
        let read = self.file.borrow().clone();
        let (differences, remark) = match (&self.settings.section.file, read) {
            (None, _) => (Vec::new(), None),
            (Some(_), None) => return Ok(None),
            (Some(file), Some(Ok(table))) => {
                (table.differences(services, &file.display().to_string()), None)
            }
            (Some(_), Some(Err(remark))) => (Vec::new(), Some(remark)),
        };
        let (known, since, told) = &mut self.differs;
        if *known != differences {
            (*known, *since) = (differences, Instant::now());
        }
        let lasts = !known.is_empty() && since.elapsed() >= DIFFERS;
        if lasts || *told && known.is_empty() {
            *told = lasts;
            let problems = known.iter().map(|it| it.as_str().into()).collect();
            self.inputs.send(Input::Problems { with: ProblemSource::Servers, problems }).await?;
        }
        Ok(remark)
    }
}

/// Reads the table's file again and again; a disk that hangs holds up nothing else.
async fn follow(file: Option<PathBuf>, read: watch::Sender<Option<Result<Table, String>>>) {
    let Some(file) = file else { return };
    loop {
        let path = file.clone();
        let table = spawn_blocking(move || read_table(&path)).await;
        read.send_replace(table.ok());
        sleep(FILE_PACE).await;
    }
}

fn read_table(path: &Path) -> Result<Table, String> {
    let mut text = String::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_LENGTH).read_to_string(&mut text));
    let shown = path.display();
    read.map_err(|error| {
        format!("{shown} cannot be read, so LVS's table is not compared with it: {error}")
    })?;
    Table::read(path, &text).map_err(|unread| format!("{shown}: {unread}"))
}
