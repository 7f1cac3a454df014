//! Keeps the status's warnings about the load balancer and the LAN current, and describes the load balancer to the
//! health checks.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use vipward_config::Config;
use vipward_core::{NodeId, RoleName, Warning, WarningName};
use vipward_discovery::{Balancer, Discovery};
use vipward_manifest::Load;
use vipward_sys::tick;
use vipward_sys::{clock, procfs};

use super::supply::lacks_checks;
use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::admin::warnings::Examination;
use crate::site;

/// How often to look for a reason to repeat the examination early.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const EXAMINATION_INTERVAL: Duration = Duration::from_secs(60);
const SCAN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const UNRESOLVED_ADDRESS: &str = "the daemon cannot resolve a variable in a `bind` line of HAProxy, so a check of that listener \
    fails at `maxconn`; define the variable with `presetenv`, or in HAProxy's systemd unit where every user can read it";

/// Examines the site periodically, and after a change to the compared files, this node's VIPs or the load balancer's workers.
pub(crate) async fn watch(
    me: NodeId,
    config: watch::Receiver<Arc<Config>>,
    handler: Arc<AdminHandler>,
    discovered: Arc<Notify>,
) {
    let initial = Arc::clone(&config.borrow());
    discover(&initial, me, &handler).await;
    discovered.notify_one();

    let (mut examined, mut due) = (None, clock::now());
    loop {
        // The first examination begins as soon as the files have been scanned.
        let awaits_scan = examined.is_none() && clock::now() < due + POLL_INTERVAL;
        tick::sleep(if awaits_scan { SCAN_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        if awaits_scan && handler.consistency.snapshot().is_none() {
            continue;
        }

        let config = Arc::clone(&config.borrow());
        let owned = owned_vips(&config, &handler).await;
        let state = Some((
            handler.consistency.snapshot().map(|it| it.digest),
            owned.clone(),
            latest_load(&handler).await,
        ));

        if state == examined && clock::now() < due {
            // The checks need the new process soon after a restart, and the supplied checks after its first start.
            let balancer = handler.reasons.balancer();
            if balancer.map_or_else(|| lacks_checks(&config, me), |it| !is_running(&it)) {
                discover(&config, me, &handler).await;
            }
            continue;
        }
        (examined, due) = (state, clock::now() + EXAMINATION_INTERVAL);

        let mut warnings = site::conflicts_as_owner(&config, me, &owned).await;
        if owned_vips(&config, &handler).await != owned {
            warnings.clear(); // The new master may have replied.
        }

        warnings.extend(discover(&config, me, &handler).await);
        discovered.notify_one();
        handler.stored_warnings.replace(Examination::Discovery, warnings);
        review_requests(&handler, &config).await;
    }
}

/// Updates the warnings about comparative checks and probes that reach no backend.
pub(crate) async fn review_requests(handler: &AdminHandler, config: &Config) {
    let Some(balancer) = handler.reasons.balancer() else { return };
    let warnings = site::fit::review_checks(config, handler.me, &balancer.listeners).await;
    handler.stored_warnings.replace(Examination::Requests, warnings);
}

/// Describes the load balancer again whenever a check or the certificate survey requests that.
pub(crate) async fn serve_rediscovery(handler: Arc<AdminHandler>) {
    let handler = &*handler;
    let rediscover = || async move {
        let config = Arc::clone(&handler.config.borrow());
        discover(&config, handler.me, handler).await
    };
    handler.reasons.rediscovery().serve(rediscover).await;
}

async fn owned_vips(config: &Config, handler: &AdminHandler) -> Vec<IpAddr> {
    let status = handler.status().await;
    let mastered = status.iter().flat_map(|it| &it.groups).filter(|it| it.role == RoleName::Master);

    // A different group may still serve a pending VIP.
    let is_settled = |group| status.iter().flat_map(|it| &it.pending).all(|it| it.group != group);
    let groups = mastered
        .filter(|it| is_settled(it.group))
        .filter_map(|it| config.groups.get(it.group.index()));
    groups.flat_map(|it| it.current_addresses()).filter_map(|(_, address)| address.ip()).collect()
}

/// Describes the load balancer to the health checks, and returns the gaps. If it is not running, the last description stays.
async fn discover(config: &Arc<Config>, me: NodeId, handler: &AdminHandler) -> Vec<Warning> {
    let has_bridge = config.groups.iter().any(|it| it.seamless.is_some());
    let has_checks = config.checks_of(me).next().is_some() || lacks_checks(config, me);
    if config.consistency.files.is_empty() && !has_bridge && !has_checks {
        return Vec::new();
    }

    let (config, checks) = (Arc::clone(config), handler.reasons.clone());
    let examination = spawn_blocking(move || {
        let found = Discovery::run();
        let balancer = site::monitored(&config, me, &found);
        let unverified = site::unverified(&config, me, &found, balancer);
        let Some(balancer) = balancer else { return unverified };

        // The checks must remember the listeners that a stopping process has closed.
        let is_stopping = !balancer.is_listening()
            && checks.balancer().is_some_and(|known| known.pid == balancer.pid);
        if !is_stopping {
            checks.set_balancer(balancer.clone(), Load::latest(balancer.pid));
        }

        let warnings = site::gaps(&config, me, balancer).into_iter();
        let unresolved = balancer
            .has_unresolved_address
            .then(|| WarningName::ListenerUnresolved.with(UNRESOLVED_ADDRESS));
        warnings.chain(unresolved).chain(unverified).collect()
    });
    examination.await.unwrap_or_default()
}

pub(crate) async fn latest_load(handler: &AdminHandler) -> Option<Load> {
    let pid = handler.reasons.balancer()?.pid;
    let mut tracker = Arc::clone(&handler.loads).lock_owned().await;
    spawn_blocking(move || tracker.latest(pid)).await.ok()?
}

pub(crate) fn is_running(balancer: &Balancer) -> bool {
    procfs::exists(balancer.pid)
}
