//! One managed service: its running checks, and the logs and hooks for changes of health.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tokio::time::Instant;
use vipward_config::{LvsCheck, LvsService};
use vipward_sys::redaction::Redacted;

use super::checker::RunningCheck;
use super::health::Health;
use super::hooks::Hooks;
use super::plan::{Condition, Entry, service_health, suspended};
use super::store::DrainMarks;
use crate::lvs::ServiceName;
use crate::lvs::forwarding::Evidence;

/// The state of a managed service, for the status and metrics.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ManagedService {
    /// The name in this director's kernel.
    pub name: ServiceName,
    /// The name in the configuration, which is the same on all directors.
    pub declared_as: ServiceName,
    /// Whether it has `min_servers` usable servers.
    pub health: Health,
    /// The service is down with fewer usable servers.
    pub min_servers: usize,
    /// The declared servers.
    pub servers: Vec<ManagedServer>,
    /// The sorry server, whether or not it is in use.
    pub sorry_server: Option<SocketAddr>,
}

/// The state of a declared real server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ManagedServer {
    /// The server's address and port.
    pub address: SocketAddr,
    /// The configured weight.
    pub weight: u32,
    /// Whether it has checks.
    pub is_checked: bool,
    /// The result of its checks.
    pub health: Health,
    /// Every check has passed `rise` times in a row in runs that began at this time or later.
    pub passing_since: Option<Instant>,
    /// The highest status with which an HTTP check last passed, except an error that the check lists singly.
    pub http_status: Option<u16>,
    /// Whether an operator has drained it.
    pub drained: bool,
    /// Why a check fails or cannot run.
    pub reason: Option<Redacted>,
}

pub(super) struct RunningService {
    pub(super) config: LvsService,
    /// In the order of `config.servers`.
    servers: Vec<RunningServer>,
    /// The last health that was announced.
    announced: Health,
    /// The servers that the last observation has suspended.
    suspended: BTreeSet<SocketAddr>,
}

struct RunningServer {
    checks: Vec<RunningCheck>,
    /// The last health that was announced, or adopted from the kernel.
    announced: Health,
    /// When the kernel was last seen to give the server new connections, or the server was last suspended.
    used_at: Option<Instant>,
}

/// A service's state at one moment.
pub(super) struct Observation {
    pub(super) status: ManagedService,
    pub(super) conditions: Vec<Condition>,
    /// Why some check cannot run on this host.
    pub(super) local_error: Option<Redacted>,
    pub(super) evidence: Evidence,
}

impl RunningService {
    /// Continues the unchanged checks of `previous`, and begins the others with `start`. A new server that the kernel
    /// already uses is assumed to be up.
    pub(super) fn new(
        config: LvsService,
        previous: Option<Self>,
        kernel: Option<&Entry>,
        start: &mut impl FnMut(&LvsCheck, Health) -> RunningCheck,
    ) -> Self {
        let announced = previous.as_ref().map(|it| it.announced);
        let suspended = previous.as_ref().map(|it| it.suspended.clone()).unwrap_or_default();
        let mut known: BTreeMap<SocketAddr, (Vec<LvsCheck>, RunningServer)> = previous
            .into_iter()
            .flat_map(|it| it.config.servers.into_iter().zip(it.servers))
            .map(|(server, running)| (server.address, (server.checks, running)))
            .collect();

        let mut servers = Vec::new();
        for server in &config.servers {
            let announced = match known.remove(&server.address) {
                Some((checks, running)) if checks == server.checks => {
                    servers.push(running);
                    continue;
                }
                Some((_, running)) => running.announced,
                None if kernel.is_some_and(|it| it.uses(server.address)) => Health::Up,
                None => Health::Pending,
            };
            let checks = server.checks.iter().map(|check| start(check, announced)).collect();
            servers.push(RunningServer { checks, announced, used_at: None });
        }

        let adopted = servers.iter().filter(|it| it.announced == Health::Up).count();
        let initial = if adopted >= config.min_servers { Health::Up } else { Health::Pending };
        Self { config, servers, announced: announced.unwrap_or(initial), suspended }
    }

    pub(super) fn observe(
        &mut self,
        name: ServiceName,
        marks: &DrainMarks,
        kernel: Option<&Entry>,
    ) -> Observation {
        let (mut servers, mut conditions, mut local_error) = (Vec::new(), Vec::new(), None);
        let mut latest_results = Vec::new();
        for (server, running) in self.config.servers.iter().zip(&mut self.servers) {
            let (mut health, mut latest, mut reason) = (Health::Up, Health::Up, None);
            let all_findings: Vec<_> = running.checks.iter().map(RunningCheck::findings).collect();
            // `None` is less than any time.
            let passing_since =
                all_findings.iter().map(|findings| findings.passing_since).min().flatten();
            let is_silent = all_findings.iter().any(|findings| findings.is_silent);
            let statuses = all_findings.iter().filter_map(|findings| findings.status);
            let http_status = statuses
                .filter(|status| status.is_success() || !status.is_listed)
                .map(|status| status.code)
                .max();
            for findings in all_findings {
                health = health.min(findings.health);
                latest = latest.min(findings.evidence());
                local_error = local_error.or_else(|| findings.local_error.clone());
                reason = reason.or(findings.local_error).or(findings.failure);
            }

            let drained = marks.get(&server.address).is_some_and(|mark| mark.drained);
            if !drained && server.weight > 0 {
                latest_results.push(latest);
            }

            // A suspension must not bring the server's removal forward.
            if kernel.is_some_and(|entry| entry.uses(server.address))
                || self.suspended.contains(&server.address)
            {
                running.used_at = Some(Instant::now());
            }
            let check_skew =
                server.checks.iter().map(|check| check.interval * check.rise.max(check.fall)).max();
            let was_just_used =
                running.used_at.zip(check_skew).is_some_and(|(at, skew)| at.elapsed() < skew);

            conditions.push(Condition { health, drained, is_silent, was_just_used });
            servers.push(ManagedServer {
                address: server.address,
                weight: server.weight,
                is_checked: !server.checks.is_empty(),
                health,
                passing_since,
                http_status,
                drained,
                reason,
            });
        }

        self.suspended = suspended(&self.config, &conditions, kernel);
        let status = ManagedService {
            name,
            declared_as: self.config.name,
            health: service_health(&self.config, &conditions),
            min_servers: self.config.min_servers,
            servers,
            sorry_server: self.config.sorry_server.as_ref().map(|it| it.address),
        };

        let checks = self.config.servers.iter().flat_map(|it| &it.checks);
        let check_round = checks.map(|it| it.interval + it.timeout).max().unwrap_or_default();
        let evidence = Evidence::new(latest_results, self.config.min_servers, check_round);
        Observation { status, conditions, local_error, evidence }
    }

    /// Logs each change of health since the last call, and queues its hook.
    pub(super) fn announce(&mut self, status: &ManagedService, hooks: &Hooks) {
        let service = status.name;
        let changed = |announced: &mut Health, health: Health| {
            health != Health::Pending && std::mem::replace(announced, health) != health
        };

        let servers = self.config.servers.iter().zip(&mut self.servers).zip(&status.servers);
        for ((config, running), now) in servers {
            if changed(&mut running.announced, now.health) {
                let server = now.address;
                let (point, hook) = if now.health == Health::Up {
                    tracing::info!(%service, %server, "real server is up");
                    ("on_server_up", &config.on_up)
                } else {
                    let reason = now.reason.as_ref().map_or("", Redacted::full);
                    tracing::warn!(%service, %server, reason, "real server is down");
                    ("on_server_down", &config.on_down)
                };
                hooks.call(point, hook.clone(), service, Some(server));
            }
        }

        if changed(&mut self.announced, status.health) {
            let (point, hook) = if status.health == Health::Up {
                tracing::info!(%service, "virtual service is up");
                ("on_service_up", &self.config.on_up)
            } else {
                tracing::warn!(%service, "virtual service has too few servers");
                ("on_service_down", &self.config.on_down)
            };
            hooks.call(point, hook.clone(), service, None);
        }
    }
}
