//! Keeps the status's warnings about the load balancer and the LAN current. They never affect an election.

use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use vipward_config::Config;
use vipward_core::{NodeId, RoleName};
use vipward_discovery::Discovery;
use vipward_sys::clock;

use super::admin_handler::AdminHandler;
use crate::site::{self, GapKind};

/// How often to look for a reason to repeat the examination early.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const EXAMINATION_INTERVAL: Duration = Duration::from_secs(60);

/// Examines the site periodically, and after a change to the compared files or to this node's VIPs.
pub(super) async fn watch(
    me: NodeId,
    config: watch::Receiver<Arc<Config>>,
    handler: Arc<AdminHandler>,
) {
    let (mut examined, mut due) = (None, clock::now());
    loop {
        sleep(POLL_INTERVAL).await;
        let config = Arc::clone(&config.borrow());
        let owned = owned_vips(&config, &handler).await;
        let state = Some((handler.consistency.snapshot().map(|it| it.digest), owned.clone()));
        if state == examined && clock::now() < due {
            continue;
        }
        (examined, due) = (state, clock::now() + EXAMINATION_INTERVAL);

        let mut warnings = site::conflicts_as_owner(&config, me, &owned).await;
        if owned_vips(&config, &handler).await != owned {
            warnings.clear(); // The new master may have replied.
        }

        warnings.extend(spawn_blocking(move || gaps(&config, me)).await.unwrap_or_default());
        *handler.site_warnings.lock().unwrap_or_else(PoisonError::into_inner) = warnings;
    }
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

fn gaps(config: &Config, me: NodeId) -> Vec<String> {
    if config.consistency.files.is_empty() && config.groups.iter().all(|it| it.seamless.is_none()) {
        return Vec::new();
    }

    let found = Discovery::run();
    let gaps =
        site::monitored(config, me, &found).into_iter().flat_map(|it| site::gaps(config, me, it));
    gaps.filter(|it| it.kind != GapKind::Accepted).map(|it| it.message).collect()
}
