//! Manages the services of `[[lvs.services]]`.
//!
//! ```text
//!  checker ──> health ──┐
//!  store (drain marks) ─┼──> plan: desired entry, changes ──> kernel
//!  the kernel's table ──┘
//! ```
//!
//! Every pass starts from the kernel's table, so a pass may be cancelled at any point, and a restart changes nothing.

mod checker;
mod drain;
mod health;
mod hooks;
pub(super) mod plan;
mod service;
mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use checker::Checker;
pub use health::Health;
use hooks::Hooks;
pub use hooks::{HookCall, HookObserver};
use plan::{Change, Entry};
pub use service::{ManagedServer, ManagedService};
use service::{Observation, RunningService};
pub use store::{DrainMark, DrainMarks, Store};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use vipward_config::{LvsCheck, LvsService};

use super::forwarding::Evidence;
use super::ipvs::{Service, ServiceName};
use super::tracking_table::TrackingTable;

/// How long a service may have too few servers before the alarm, which covers the first checks after a start.
const TOO_FEW_DELAY: Duration = Duration::from_secs(5);
/// This many foreign changes within [`FOREIGN_CHANGE_WINDOW`] indicate a second writer.
const FOREIGN_CHANGE_LIMIT: usize = 3;
const FOREIGN_CHANGE_WINDOW: Duration = Duration::from_secs(60);
/// The limit on the sentences of one alarm.
pub(super) const MAX_PROBLEMS: usize = 5;

/// Changes the kernel's table.
pub(super) trait TableWriter: Sync {
    fn write(
        &self,
        name: ServiceName,
        change: &Change,
    ) -> impl Future<Output = io::Result<()>> + Send;
}

/// The result of one pass.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) services: Vec<ManagedService>,
    /// What the latest checks show about each service.
    pub(super) evidence: BTreeMap<ServiceName, Evidence>,
    /// Whether the kernel's table was changed.
    pub(super) changed: bool,
    /// The sentences of the alarm `lvs-too-few`.
    pub(super) too_few: Vec<String>,
    /// The servers that are down, although they are meant to be in use.
    pub(super) dead: BTreeSet<SocketAddr>,
    /// Whether connections have recently failed because the connection tracking table was full.
    pub(super) has_overflow: bool,
    /// The sentences of the alarm `lvs-table`.
    pub(super) problems: Vec<String>,
    /// The services for which a write timed out.
    timeouts: Vec<ServiceName>,
}

/// Keeps the declared services in the kernel's table. It outlives reloads.
pub(super) struct Manager {
    store: Store,
    store_changes: watch::Receiver<store::Record>,
    health_changed: Arc<Notify>,
    hooks: Hooks,
    tracking_table: TrackingTable,
    /// A configuration that takes effect in the next pass, when the kernel's table is known.
    next: Option<BTreeMap<ServiceName, LvsService>>,
    services: BTreeMap<ServiceName, RunningService>,
    /// Started with the first check.
    checker: Option<Checker>,
    /// The entries as the last pass left them.
    written: BTreeMap<ServiceName, Entry>,
    /// The latest passes that found an entry changed by another program.
    foreign_changes: VecDeque<(Instant, ServiceName)>,
    too_few_since: BTreeMap<ServiceName, Instant>,
    /// Whether a write timed out in the last pass.
    timed_out: bool,
}

impl Manager {
    pub(super) fn new(store: Store, observer: Arc<dyn HookObserver>) -> Self {
        Self {
            store_changes: store.record.subscribe(),
            store,
            health_changed: Arc::default(),
            hooks: Hooks::spawn(observer),
            tracking_table: TrackingTable::default(),
            next: None,
            services: BTreeMap::new(),
            checker: None,
            written: BTreeMap::new(),
            foreign_changes: VecDeque::new(),
            too_few_since: BTreeMap::new(),
            timed_out: false,
        }
    }

    /// Sets the services, by their names in this director's kernel.
    pub(super) fn configure(&mut self, next: BTreeMap<ServiceName, LvsService>) {
        let servers =
            next.values().flat_map(|service| &service.servers).map(|server| server.address);
        self.store.declare(next.keys().copied().collect(), servers.collect());
        self.next = Some(next);
    }

    /// Stops all checks and drops the drain marks. A further pass deletes the services.
    pub(super) fn stop(&mut self) {
        self.store.declare(Vec::new(), BTreeSet::new());
        self.next = None;
        self.services.clear();
    }

    /// Whether this director has declared a service that it has not yet deleted.
    pub(super) fn has_declared(&self) -> bool {
        !self.store.record.borrow().services.is_empty()
    }

    /// Returns when a server's health, silence or drain mark may have changed.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.health_changed.notified() => {}
            Ok(()) = self.store_changes.changed() => {}
        }
    }

    /// Brings the table, which now has `kernel`, to the desired state. `listed` are the services of `lvs.file`, which
    /// are never deleted; `None` while its content is unknown.
    pub(super) async fn pass(
        &mut self,
        table: &impl TableWriter,
        kernel: &[Service],
        listed: Option<&BTreeSet<ServiceName>>,
    ) -> Report {
        let mut report = Report::default();
        let store::Record { services: declared, marks, .. } = self.store.record.borrow().clone();
        let ours = kernel.iter().filter(|it| declared.contains(&it.name));
        let kernel: BTreeMap<_, _> = ours.map(|it| (it.name, Entry::of(it))).collect();

        self.apply_configuration(&kernel);
        self.detect_foreign_changes(&kernel, &mut report);

        let overflow = self.tracking_table.recent_overflow();
        report.has_overflow = overflow.is_some();
        report.problems.extend(overflow);

        let mut too_few_since = BTreeMap::new();
        for (&name, service) in &mut self.services {
            let Observation { status, conditions, local_error, evidence } =
                service.observe(name, &marks, kernel.get(&name));
            report.evidence.insert(name, evidence);

            let wanted = plan::desired(&service.config, &conditions, kernel.get(&name));
            if write(table, name, plan::changes(kernel.get(&name), &wanted), &mut report).await {
                self.written.insert(name, wanted);
            }

            service.announce(&status, &self.hooks);
            report.problems.extend(local_error.filter(|_| !report.has_overflow).map(|error| {
                format!("a check of {name} cannot run, so its server keeps its state: {error}")
            }));

            let servers = service.config.servers.iter().zip(&conditions);
            let dead = servers.filter(|(server, condition)| {
                condition.health == Health::Down && !condition.drained && server.weight > 0
            });
            report.dead.extend(dead.map(|(server, _)| server.address));

            if status.health != Health::Up {
                let since = self.too_few_since.get(&name).copied().unwrap_or_else(Instant::now);
                too_few_since.insert(name, since);
                if since.elapsed() >= TOO_FEW_DELAY {
                    report.too_few.push(too_few(name, &service.config));
                }
            }
            report.services.push(status);
        }
        self.too_few_since = too_few_since;

        for name in declared {
            let Some(listed) = listed.filter(|_| !self.services.contains_key(&name)) else {
                continue;
            };
            let keep = !kernel.contains_key(&name) || listed.contains(&name);
            if keep || write(table, name, vec![Change::DeleteService], &mut report).await {
                self.store.update(|record| record.services.retain(|it| *it != name));
            }
        }

        // One timeout is normal while the kernel loads a scheduler's module.
        if std::mem::replace(&mut self.timed_out, !report.timeouts.is_empty()) {
            let problem =
                |name: &ServiceName| format!("a change to {name} timed out in the kernel");
            report.problems.extend(report.timeouts.iter().map(problem));
        }

        report.problems.extend(self.store.error());
        report.problems.truncate(MAX_PROBLEMS);
        report.too_few.truncate(MAX_PROBLEMS);
        report
    }

    fn apply_configuration(&mut self, kernel: &BTreeMap<ServiceName, Entry>) {
        let Some(next) = self.next.take() else { return };
        let mut previous = std::mem::take(&mut self.services);
        let (checker, changed) = (&mut self.checker, &self.health_changed);
        let new_checker = || Checker::new(Arc::clone(changed), self.tracking_table.clone());
        let mut start = |check: &LvsCheck, health: Health| {
            checker.get_or_insert_with(new_checker).start(check, health)
        };
        for (name, config) in next {
            let service =
                RunningService::new(config, previous.remove(&name), kernel.get(&name), &mut start);
            self.services.insert(name, service);
        }
    }

    fn detect_foreign_changes(
        &mut self,
        kernel: &BTreeMap<ServiceName, Entry>,
        report: &mut Report,
    ) {
        let written = std::mem::take(&mut self.written);
        if let Some((&name, _)) = written.iter().find(|(name, it)| kernel.get(*name) != Some(*it)) {
            tracing::warn!(service = %name, "another program changed a managed service; restoring it");
            self.foreign_changes.push_front((Instant::now(), name));
        }

        self.foreign_changes.truncate(FOREIGN_CHANGE_LIMIT);
        self.foreign_changes.retain(|(at, _)| at.elapsed() < FOREIGN_CHANGE_WINDOW);
        if let Some((_, name)) = self.foreign_changes.get(FOREIGN_CHANGE_LIMIT - 1) {
            report.problems.push(format!(
                "another program keeps changing {name}, and vipward keeps restoring it: remove the service from \
                 keepalived.conf or the script, or from [[lvs.services]]"
            ));
        }
    }
}

/// Makes the changes to one service. Returns whether all succeeded, and reports the first failure.
async fn write(
    table: &impl TableWriter,
    name: ServiceName,
    changes: Vec<Change>,
    report: &mut Report,
) -> bool {
    let mut complete = true;
    for change in changes {
        tracing::debug!(service = %name, ?change, "changing the LVS table");
        let Err(error) = table.write(name, &change).await else {
            report.changed = true;
            continue;
        };

        if error.kind() == io::ErrorKind::TimedOut {
            report.timeouts.push(name);
            return false;
        }
        if std::mem::take(&mut complete) {
            let hint = match (&change, error.kind()) {
                (Change::AddService(it) | Change::EditService(it), io::ErrorKind::NotFound) => {
                    format!(
                        "; check the scheduler's name, and run `modprobe ip_vs_{}`",
                        it.scheduler
                    )
                }
                (_, _) => String::new(),
            };
            report.problems.push(format!("the kernel refused a change to {name}: {error}{hint}"));
        }

        // After any other error, failed servers must still be taken out.
        if matches!(change, Change::AddService(_)) {
            break;
        }
    }
    complete
}

fn too_few(name: ServiceName, service: &LvsService) -> String {
    let effect = match (&service.sorry_server, service.fail_open) {
        (Some(sorry), _) => format!(", so clients go to the sorry server {}", sorry.address),
        (None, true) => ", so all servers that are not drained are used".to_owned(),
        (None, false) => String::new(),
    };
    format!(
        "{name} has too few usable servers (min_servers = {}){effect}; `sudo vipward status --long` shows why",
        service.min_servers
    )
}
