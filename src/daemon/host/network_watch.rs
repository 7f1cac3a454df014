//! Watches whether this host would receive the VIPs' traffic, and could reply to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use vipward_config::Config;
use vipward_core::{Input, VipPath, WarningName};
use vipward_host::kernel::{MacReceiver, VipInterface, ipv6_network_problem, vip_interfaces};
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::admin::warnings::Examination;

const INTERVAL: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const SOURCE_CHECK: &str = "EC2's source/destination check drops the route's packets; \
    `sudo vipward check --cloud` prints the command that disables it";

/// The changes, besides a reload, after which the host's network is examined again.
pub(crate) struct NetworkWatch {
    mac: MacReceiver,
    /// Signals a new result of the preflight.
    pub(crate) wake: Notify,
}

impl NetworkWatch {
    pub(crate) fn new(mac: MacReceiver) -> Self {
        Self { mac, wake: Notify::new() }
    }
}

/// Updates the warnings about the host's network, and returns the VIPs' interfaces; `None` if the kernel cannot be queried.
pub(crate) async fn examine(handler: &AdminHandler, config: &Config) -> Option<Vec<VipInterface>> {
    let (me, mac) = (handler.me, *handler.network.mac.borrow());
    let ipv6 = timeout(QUERY_TIMEOUT, ipv6_network_problem(config, me)).await.ok()?.ok()?;
    let interfaces = timeout(QUERY_TIMEOUT, vip_interfaces(config, me, mac)).await.ok()?.ok()?;

    let mismatches = interfaces.iter().filter_map(|vip| vip.mismatch.as_ref());
    let problems = mismatches.map(ToString::to_string).chain(ipv6.map(|it| it.to_string()));
    let warnings = problems.map(|problem| WarningName::VipRouting.with(problem));
    handler.stored_warnings.replace(Examination::Network, warnings.collect());
    Some(interfaces)
}

/// Runs until the task is cancelled. If the kernel cannot be queried, the last results stay.
pub(crate) async fn watch(handler: Arc<AdminHandler>, inputs: mpsc::Sender<Input>) {
    let (mut config, mut mac) = (handler.config.clone(), handler.network.mac.clone());
    let mut reported = BTreeMap::new();

    loop {
        let current = Arc::clone(&config.borrow_and_update());
        if let Some(interfaces) = examine(&handler, &current).await {
            let drops_routes = handler.cloud.provider().preflight_notes().drops_routes;
            let path = |vip: VipInterface| {
                let obstacle = (drops_routes && vip.is_ec2_route).then(|| SOURCE_CHECK.into());
                (vip.id, VipPath { links: vip.links, obstacle })
            };
            let paths: BTreeMap<_, _> = interfaces.into_iter().map(path).collect();
            if std::mem::replace(&mut reported, paths.clone()) != paths {
                // This fails only while the daemon is stopping.
                let _ = inputs.send(Input::VipPaths(paths)).await;
            }
        }

        tokio::select! {
            () = tick::sleep(INTERVAL) => {}
            () = handler.network.wake.notified() => {}
            Ok(()) = config.changed() => {}
            Ok(()) = mac.changed() => {}
        }
    }
}
