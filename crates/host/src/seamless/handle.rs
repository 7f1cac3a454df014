//! Starts, reloads and stops the bridge, and answers the peers' requests.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard, mpsc, watch};
use tokio::time::sleep;
use vipward_config::Config;
use vipward_core::{GroupId, NodeId, Timestamp};
use vipward_sys::clock;

use super::adapter::{Adapter, Published};
use super::layout::{Layout, Settings};
use super::wire::{GroupReport, Report};
use super::{BridgeContext, BridgeStatus, clients};
use crate::{Context, update_if_changed};

/// How often a stopping daemon counts its remaining connections.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);

/// How long a new daemon tries to set up the bridge before it reports a failure. Its peers would end their drains, although
/// the rules of an earlier daemon may still work.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The running bridge.
#[derive(Clone)]
pub struct Handle {
    me: NodeId,
    settings: watch::Sender<Settings>,
    published: watch::Receiver<Published>,
    started_at: Timestamp,
    /// Allows one count of the connections at a time, because it reads every socket of the host.
    counting: Arc<Mutex<()>>,
}

/// Starts maintaining the bridge for this node's seamless groups, and publishes its state on `view`. Each group from
/// `switchovers` is answered with `Input::Prepared`.
#[must_use]
pub fn spawn(
    context: &Context,
    config: &Config,
    daemon: impl BridgeContext,
    switchovers: mpsc::Receiver<GroupId>,
    view: watch::Sender<BridgeStatus>,
) -> Handle {
    let (settings, current) = watch::channel(Settings::new(config, context.me));
    let (publisher, published) = watch::channel(Published::default());
    let adapter = Adapter::new(Arc::new(daemon), context.inputs.clone(), view, publisher);
    context.spawn(adapter.run(current, switchovers));

    Handle {
        me: context.me,
        settings,
        published,
        started_at: clock::now(),
        counting: Arc::default(),
    }
}

impl Handle {
    /// Applies the seamless groups of `config`.
    pub fn reload(&self, config: &Config) {
        update_if_changed(&self.settings, Settings::new(config, self.me));
    }

    /// This node's encoded report for a peer, with its connections if `counts`. `None` while the bridge is being set up.
    pub async fn report(&self, counts: bool) -> Option<Vec<u8>> {
        let Published { installed, problem, partly_hung, restricted_services, .. } =
            self.published.borrow().clone();
        let Some((layout, endpoint)) = installed else {
            let has_failed =
                problem.is_some() && clock::now().since(self.started_at) >= SETUP_TIMEOUT;
            let is_known = has_failed || self.settings.borrow().groups.is_empty();
            return is_known.then(|| Report { problem, ..Report::default() }.encode());
        };

        let connections = match Arc::clone(&self.counting).try_lock_owned() {
            Ok(turn) if counts => count_connections(&layout, turn).await,
            Ok(_) | Err(_) => BTreeMap::new(),
        };

        let mut groups = BTreeMap::new();
        for group in &layout.settings.groups {
            let bridged =
                group.services(layout.address).filter(|(_, it)| layout.services.contains(it));
            let services = bridged.map(|(vip, it)| SocketAddr::new(vip.alias, it.port())).collect();

            let census = connections.get(&group.id);
            let connections = census.map(|it| it.connections);
            let silences = group.services(layout.address).filter_map(|(vip, service)| {
                let millis = census?.silences.get(&service)?.as_millis().try_into().ok()?;
                Some((SocketAddr::new(vip.alias, service.port()), millis))
            });
            let silent_ms = silences.collect();

            let forwarding =
                self.published.borrow().forwarding.get(&group.id).map(|it| it.report(clock::now()));
            let is_partly_hung = partly_hung.contains(&group.id);
            groups.insert(
                group.name.clone(),
                GroupReport { services, connections, silent_ms, forwarding, is_partly_hung },
            );
        }

        let endpoint = Some((endpoint.address, endpoint.mtu));
        Some(
            Report { endpoint, groups, problem, answers_tests: true, restricted_services }.encode(),
        )
    }

    /// Called after the core has stopped. Gives the connections that a peer forwards to this node time to close. The
    /// rules stay in the kernel.
    pub async fn shutdown(&self, requested_at: Timestamp) {
        let Some((layout, _)) = self.published.borrow().installed.clone() else { return };
        let is_system_shutdown = vipward_sys::systemd::is_shutting_down().await;

        loop {
            let turn = Arc::clone(&self.counting).lock_owned().await;
            let connections = count_connections(&layout, turn).await;
            let waited = clock::now().since(requested_at);

            let is_awaited = |(group, census): (&GroupId, &clients::Census)| {
                let timeouts = self.published.borrow().stop_timeouts.get(group).copied();
                census.connections > 0
                    && timeouts.is_some_and(|it| waited < it[usize::from(is_system_shutdown)])
            };
            if !connections.iter().any(is_awaited) {
                return;
            }

            sleep(COUNT_INTERVAL).await;
        }
    }
}

/// Has no entries if the count fails.
async fn count_connections(
    layout: &Arc<Layout>,
    turn: OwnedMutexGuard<()>,
) -> BTreeMap<GroupId, clients::Census> {
    let layout = Arc::clone(layout);
    let counted = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        clients::count(&layout)
    });
    counted.await.ok().and_then(Result::ok).unwrap_or_default()
}
