//! Polls LVS on a director, and reports its state to the core and the status.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Read as _;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use vipward_config::{LvsForward, LvsOnDown};
use vipward_core::{AlarmName, Director, Forwarding, Input};
use vipward_sys::netlink::{Netlink, TunnelEndpoints, is_errno};
use vipward_sys::tick;

use super::advice::{self, Sysctls};
use super::forwarding::{Evidence, Observed};
use super::handshakes::{self, Handshakes};
use super::ipvs::{Ipvs, Service, ServiceName};
use super::managed::{MAX_PROBLEMS, ManagedService, Manager, Report};
use super::silence::SilentServices;
use super::source_nat::SourceNat;
use super::table::Table;
use super::{
    DRIFT_REPORT_DELAY, LvsError, LvsStatus, POLL_INTERVAL, Settings, SyncTunnel, clean_up,
    reconcile, sync,
};

/// The shortest pause between two polls, in which further changes of health are collected.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// How often the table's file is read. It changes rarely, and reading it needs the disk.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// At most this much of the table's file is read.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// The result of one poll.
struct PollResult {
    services: Vec<Service>,
    managed: Report,
    /// Why connections are not synchronized to the other director, if they are not.
    sync: Result<(), LvsError>,
}

/// Monitors LVS under one configuration.
pub(super) struct LvsMonitor<'a> {
    settings: Arc<Settings>,
    /// The label of this cluster's tunnel.
    label: String,
    view: &'a watch::Sender<Option<Arc<LvsStatus>>>,
    inputs: &'a mpsc::Sender<Input>,
    ipvs: Option<Ipvs>,
    source_nat: SourceNat,
    /// Why the rules for full NAT could not be installed in the last poll.
    source_nat_error: Option<String>,
    handshakes: Handshakes,
    handshakes_read_at: Instant,
    silent_services: SilentServices,
    is_master: &'a watch::Receiver<bool>,
    /// The file's table as it was last read, and the task that reads it.
    file: watch::Receiver<Option<Result<Table, String>>>,
    _reading: AbortOnDropHandle<()>,
    /// The kernel's differences from the file, when they began, and whether they have been reported.
    differs: (Vec<String>, Instant, bool),
    /// The problems of managed services that the core was last sent.
    alarms: HashMap<AlarmName, Vec<String>>,
}

impl<'a> LvsMonitor<'a> {
    pub(super) fn new(
        settings: Arc<Settings>,
        cluster: &str,
        view: &'a watch::Sender<Option<Arc<LvsStatus>>>,
        inputs: &'a mpsc::Sender<Input>,
        is_master: &'a watch::Receiver<bool>,
    ) -> Self {
        let (read, file) = watch::channel(None);
        let reading = tokio::spawn(follow(settings.section.file.clone(), read));
        let _reading = AbortOnDropHandle::new(reading);
        // The first poll withdraws any report from before the reload, unless a difference remains.
        let differs = (Vec::new(), Instant::now(), true);

        let translated =
            settings.services.iter().filter(|(_, service)| service.uses(LvsForward::FullNat));
        let translated = translated.map(|(name, service)| {
            let servers = service.servers.iter().chain(&service.sorry_server);
            (*name, servers.map(|server| server.address.ip()).collect())
        });
        Self {
            source_nat: SourceNat::new(cluster, translated.collect()),
            source_nat_error: None,
            handshakes: Handshakes::default(),
            handshakes_read_at: Instant::now(),
            silent_services: SilentServices::default(),
            is_master,
            settings,
            label: sync::label(cluster),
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
    pub(super) async fn run(&mut self, manager: &mut Manager) {
        loop {
            let seen = self.poll(manager).await;
            if self.report(seen).await.is_err() {
                return;
            }

            let earliest = Instant::now() + BATCH_DELAY;
            tokio::select! {
                () = tick::sleep(POLL_INTERVAL) => {}
                () = self.source_nat.damaged() => {}
                () = manager.changed() => sleep_until(earliest).await,
            }
        }
    }

    async fn poll(&mut self, manager: &mut Manager) -> Result<PollResult, LvsError> {
        self.source_nat_error = self.source_nat.reconcile().await.err();

        let ipvs = match self.ipvs.take() {
            Some(ipvs) => ipvs,
            None => Ipvs::open().await?,
        };

        let mut services = ipvs.services().await?;
        let managed = manager.pass(&ipvs, &services, self.listed_services().as_ref()).await;
        if managed.changed {
            services = ipvs.services().await?;
        }
        let translated =
            services.iter_mut().filter(|service| self.source_nat.translates(service.name));
        translated
            .flat_map(|service| &mut service.servers)
            .for_each(|server| server.forward = LvsForward::FullNat);

        let sync = match self.settings.sync {
            None => clean_up(&self.label).await,
            Some(SyncTunnel { from, to, port }) => {
                let kernel = Netlink::open()?;
                reconcile(&kernel, &ipvs, Some(TunnelEndpoints { from, to, port }), &self.label)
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

        let (mut view, missing, forwarding) = match seen {
            Err(error) => {
                let manages = !self.settings.section.services.is_empty();
                let problem = manages.then(|| format!("the LVS services are not managed: {error}"));
                self.alarm(AlarmName::LvsTable, Vec::from_iter(problem)).await?;
                // After any other error, the kernel may be forwarding.
                let forwarding = matches!(error, LvsError::NoLvs)
                    .then(|| self.forwarding(&[], &sysctls, &BTreeMap::new(), &BTreeSet::new()));
                (LvsStatus::default(), vec![error.to_string()], forwarding)
            }
            Ok(PollResult { services, managed, sync }) => {
                let Report {
                    services: managed,
                    evidence,
                    too_few,
                    dead,
                    has_overflow,
                    mut problems,
                    ..
                } = managed;
                let declared = services.iter().filter(|it| evidence.contains_key(&it.name));
                let drain_obstacles: BTreeMap<ServiceName, String> = declared
                    .filter_map(|it| Some((it.name, sysctls.drain_obstacle(it)?)))
                    .collect();
                problems.extend(self.ineffective_weight(&managed, &drain_obstacles));
                problems.extend(self.blocked_server(&services).await);
                problems.extend(
                    self.source_nat_error
                        .iter()
                        .map(|error| format!("cannot update the rules for full NAT: {error}")),
                );

                self.sample_handshakes(&services, has_overflow).await;
                let of_servers = self.server_problems(&services, &dead);
                self.alarm(AlarmName::LvsRealServer, of_servers).await?;
                self.alarm(AlarmName::LvsTooFew, too_few).await?;
                self.alarm(AlarmName::LvsTable, problems).await?;

                let mut missing = advice::missing(&services, &sysctls, wanted, any_scheduler);
                let synced = wanted.then_some(sync.is_ok());
                missing.extend(sync.err().filter(|_| wanted).map(|error| error.to_string()));
                let remark = self.compare(&services, &managed).await?;
                let unreachable = self.unreachable_services(&services).await;
                let forwarding =
                    Some(self.forwarding(&services, &sysctls, &evidence, &unreachable));
                (
                    LvsStatus {
                        group: Some(self.settings.section.group),
                        failure: None,
                        services,
                        managed,
                        drain_obstacles,
                        synced,
                        remark,
                    },
                    missing,
                    forwarding,
                )
            }
        };

        let failing = forwarding.as_ref().filter(|forwarding| forwarding.is_down);
        view.failure = failing.map(|forwarding| forwarding.failures.join("; "));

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
        unreachable: &BTreeSet<ServiceName>,
    ) -> Forwarding {
        let read = self.file.borrow();
        let file = read.as_ref().and_then(|table| table.as_ref().ok());
        let has_source_nat = self.source_nat_error.is_none();
        Observed {
            own: self.settings.own,
            kernel,
            sysctls,
            managed,
            unreachable,
            has_source_nat,
            file,
        }
        .assess(self.settings.section.group)
    }

    /// The services whose address is neither local nor a VIP. LVS gets only the packets that are addressed to this host.
    async fn unreachable_services(&self, services: &[Service]) -> BTreeSet<ServiceName> {
        let Some(vips) = &self.settings.vips else { return BTreeSet::new() };
        let (mut is_local, mut unreachable) = (BTreeMap::new(), BTreeSet::new());
        is_local.extend(vips.iter().map(|vip| (*vip, true)));

        for service in services {
            let ServiceName::At(_, address) = service.name else { continue };
            let may_arrive = match is_local.get(&address.ip()) {
                Some(known) => *known,
                None => may_be_local(address.ip()).await,
            };
            is_local.insert(address.ip(), may_arrive);
            unreachable.extend((!may_arrive).then_some(service.name));
        }
        unreachable
    }

    /// Takes the next sample when it is due. While the director itself drops connections, samples are no evidence.
    async fn sample_handshakes(&mut self, services: &[Service], has_overflow: bool) {
        if has_overflow {
            self.handshakes = Handshakes::default();
        }
        // The replies to a standby's clients may pass through the master.
        if has_overflow || !*self.is_master.borrow() {
            self.silent_services = SilentServices::default();
        }
        if has_overflow || self.handshakes_read_at.elapsed() < handshakes::SAMPLE_INTERVAL {
            return;
        }

        self.handshakes_read_at = Instant::now();
        if let Ok(Ok(Ok(sample))) =
            timeout_at(tick::after(POLL_INTERVAL), spawn_blocking(handshakes::read)).await
        {
            self.handshakes.record(sample, services);
            self.silent_services.record(&self.handshakes.waiting(), services);
        }
    }

    /// The sentences of the alarm `lvs-real-server`.
    fn server_problems(&self, services: &[Service], dead: &BTreeSet<SocketAddr>) -> Vec<String> {
        let mut dead_ports = BTreeMap::<IpAddr, Vec<String>>::new();
        for server in dead {
            dead_ports.entry(server.ip()).or_default().push(server.port().to_string());
        }
        let dead = dead_ports.into_iter().map(|(ip, ports)| {
            let ports = ports.join(" and ");
            format!("{ip} fails the checks for port {ports}: repair it, or run `sudo vipward lvs drain {ip}`")
        });

        let problems = self.silent_services.problems().chain(self.handshakes.problems(services));
        problems.chain(dead).take(MAX_PROBLEMS).collect()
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

/// A failed query is no evidence, unless the kernel has no route at all.
async fn may_be_local(ip: IpAddr) -> bool {
    let Ok(netlink) = Netlink::open() else { return true };
    netlink.is_local(ip).await.unwrap_or_else(|error| !is_errno(&error, Errno::NETUNREACH))
        || netlink.has_policy_local_route(ip).await.unwrap_or(true)
}

/// Reads the table's file periodically, in its own task so that a hanging disk blocks nothing else.
async fn follow(file: Option<PathBuf>, read: watch::Sender<Option<Result<Table, String>>>) {
    let Some(file) = file else { return };
    loop {
        let path = file.clone();
        let table = spawn_blocking(move || read_table(&path)).await;
        read.send_replace(table.ok());
        tick::sleep(FILE_POLL_INTERVAL).await;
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
    use crate::lvs::Protocol;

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
            defects: Vec::new(),
        };
        let own = IpAddr::from([127, 0, 0, 1]);
        let settings = Arc::new(Settings {
            sync: None,
            own,
            services: BTreeMap::new(),
            vips: None,
            others: Vec::new(),
            drops_as_standby: false,
            section,
        });
        let (view, inputs) = (watch::channel(None).0, mpsc::channel(1).0);
        let is_master = watch::channel(false).1;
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
            let mut monitor =
                LvsMonitor::new(Arc::clone(&settings), "", &view, &inputs, &is_master);
            drop(monitor.file.wait_for(Option::is_some).await.unwrap());
            assert_eq!(monitor.listed_services(), expected, "{text:?}");
        }
    }
}
