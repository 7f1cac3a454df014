//! Whether this machine has the addresses on which its node listens: they may come late, or change.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use vipward_config as config;
use vipward_core::{Input, ProblemSource};

use super::identity::{Identified, own_addresses};

/// From one look to the next; the first comes as long after the start.
const PACE: Duration = Duration::from_secs(5);

/// Tells the core which addresses are missing, after each change, for as long as it listens.
pub(super) async fn watch(identified: Identified, inputs: mpsc::Sender<Input>) {
    let Identified { config, name, .. } = &identified;
    let Ok((_, me)) = config.node(name) else { return };
    let mut told = Vec::new();
    loop {
        sleep(PACE).await;
        // Which ones it has is only for the sentence, and dearer to ask than whether one is missing.
        let has_all = config::missing_addresses(config, me, &[]).is_empty();
        if has_all && told.is_empty() {
            continue;
        }
        let has: Vec<IpAddr> = own_addresses().await;
        let missing = config::missing_addresses(config, me, &has);
        let problems: Vec<Arc<str>> =
            missing.iter().map(|problem| problem.to_string().into()).collect();
        if problems == told {
            continue;
        }
        problems.iter().for_each(|problem| tracing::warn!("{problem}"));
        told.clone_from(&problems);
        if inputs
            .send(Input::Problems { with: ProblemSource::LinkAddresses, problems })
            .await
            .is_err()
        {
            return;
        }
    }
}
