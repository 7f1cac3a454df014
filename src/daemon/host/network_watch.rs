//! Watches whether this host would receive the VIPs' traffic, and could reply to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_config::Config;
use vipward_core::{Input, NodeId, VipPath};
use vipward_host::kernel::{MacReceiver, VipInterface, ipv6_network_problem, vip_interfaces};

use crate::daemon::admin::handler::AdminHandler;

const INTERVAL: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const SOURCE_CHECK: &str = "EC2's source/destination check drops the route's packets; \
    `sudo vipward check --cloud` prints the command that disables it";

/// What the last examination of the host's network has found.
pub(crate) struct NetworkFindings {
    mac: MacReceiver,
    warnings: Mutex<Vec<String>>,
    /// Signals a new result of the preflight.
    pub(crate) wake: Notify,
}

impl NetworkFindings {
    pub(crate) fn new(mac: MacReceiver) -> Self {
        Self { mac, warnings: Mutex::default(), wake: Notify::new() }
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The warnings for `vipward check --cloud`, which itself tests the addresses that an interface has now.
    pub(crate) async fn findings(&self, config: &Config, me: NodeId) -> Vec<CheckFinding> {
        let interfaces = self.interfaces(config, me).await.into_iter().flatten();
        let mismatches = interfaces.filter(|vip| !vip.has_address).filter_map(|vip| vip.mismatch);

        let severity = FindingSeverity::Warning;
        mismatches
            .map(|mismatch| CheckFinding { severity, message: mismatch.to_string() })
            .collect()
    }

    async fn interfaces(&self, config: &Config, me: NodeId) -> Option<Vec<VipInterface>> {
        let mac = *self.mac.borrow();
        timeout(QUERY_TIMEOUT, vip_interfaces(config, me, mac)).await.ok()?.ok()
    }
}

/// Runs until the task is cancelled. If the kernel cannot be queried, the last results stay.
pub(crate) async fn watch(handler: Arc<AdminHandler>, inputs: mpsc::Sender<Input>) {
    let (mut config, mut mac) = (handler.config.clone(), handler.network.mac.clone());
    let mut reported = BTreeMap::new();

    loop {
        let current = Arc::clone(&config.borrow_and_update());
        let ipv6 = timeout(QUERY_TIMEOUT, ipv6_network_problem(&current, handler.me)).await;
        let interfaces = handler.network.interfaces(&current, handler.me).await;

        if let (Ok(Ok(ipv6)), Some(interfaces)) = (ipv6, interfaces) {
            let mismatches = interfaces.iter().filter_map(|vip| vip.mismatch.as_ref());
            let warnings =
                mismatches.map(ToString::to_string).chain(ipv6.map(|problem| problem.to_string()));
            *handler.network.warnings.lock().unwrap_or_else(PoisonError::into_inner) =
                warnings.collect();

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
            () = sleep(INTERVAL) => {}
            () = handler.network.wake.notified() => {}
            Ok(()) = config.changed() => {}
            Ok(()) = mac.changed() => {}
        }
    }
}
