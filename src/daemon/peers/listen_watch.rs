//! Checks that this machine has the addresses of the node's links and of `admin.listen`. They can appear after startup,
//! or change.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use vipward_config as config;
use vipward_core::{AlarmName, Input};
use vipward_sys::tick;

use crate::daemon::lifecycle::identity::{NodeIdentity, own_addresses};

/// The time between checks, and before the first one.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the missing addresses to the core whenever they change. Runs until the core stops.
pub(crate) async fn watch(identified: NodeIdentity, inputs: mpsc::Sender<Input>) {
    let NodeIdentity { config, name, .. } = &identified;
    let Ok((_, me)) = config.node(name) else { return };

    let mut reported = Vec::new();
    loop {
        tick::sleep(CHECK_INTERVAL).await;

        // Listing the machine's addresses costs more than testing for a missing one, and only the
        // message needs the list.
        let has_all = config::missing_addresses(config, me, &[]).is_empty();
        if has_all && reported.is_empty() {
            continue;
        }

        let has: Vec<IpAddr> = own_addresses().await.unwrap_or_default();
        let missing = config::missing_addresses(config, me, &has);
        let problems: Vec<Arc<str>> =
            missing.iter().map(|problem| problem.to_string().into()).collect();
        if problems == reported {
            continue;
        }

        problems.iter().for_each(|problem| tracing::warn!("{problem}"));
        reported.clone_from(&problems);
        if inputs.send(Input::Problems { with: AlarmName::LinkAddress, problems }).await.is_err() {
            return;
        }
    }
}
