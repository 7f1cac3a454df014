//! Reports the hashes of the load balancer's discovered inputs to the core (rule: discovered input).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{timeout, timeout_at};
use vipward_config::Config;
use vipward_core::{DiscoveredInputs, Input, NodeId};
use vipward_discovery::Balancer;
use vipward_host::consistency::{REFRESH_TIMEOUT, Settings};
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::lifecycle::start::read_keys;
use crate::site::unlisted_inputs::UnlistedInputs;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Lets a command have the inputs hashed ahead of schedule.
#[derive(Default)]
pub(crate) struct InputRefresh {
    requested: Notify,
    finished: Notify,
}

impl InputRefresh {
    /// Tells the core of the latest changes, so that a planned move directly after one does not revert it. The move goes
    /// ahead with the previous hashes if the disk is too slow.
    pub(crate) async fn run(&self) {
        // The first round to finish may have begun before the request.
        let rounds = async {
            for _ in 0..2 {
                let finished = self.finished.notified();
                self.requested.notify_one();
                finished.await;
            }
        };
        let _ = timeout(REFRESH_TIMEOUT, rounds).await;
    }
}

/// The inputs, and what they were selected from.
struct Selection {
    config: Arc<Config>,
    balancer: Arc<Balancer>,
    inputs: UnlistedInputs,
}

impl Selection {
    /// Reuses `previous`, which has cached hashes, unless it is outdated. Blocks.
    fn update(
        previous: Option<Self>,
        config: Arc<Config>,
        me: NodeId,
        balancer: Arc<Balancer>,
    ) -> Option<Self> {
        let is_current = |known: &Self| {
            Arc::ptr_eq(&known.config, &config) && Arc::ptr_eq(&known.balancer, &balancer)
        };
        if let Some(known) = previous.filter(is_current) {
            return Some(known);
        }

        // A witness has no `files`, and an operator who lists none has switched the comparison off.
        let wanted =
            Some(Settings::new(&config, me).wanted).filter(|wanted| !wanted.files.is_empty())?;
        let rules = vipward_manifest::Rules::parse(&wanted.ignore, &wanted.variables).ok()?;
        let inputs = UnlistedInputs::select(&config.consistency, &rules, &balancer.files);
        Some(Self { config, balancer, inputs })
    }

    /// The report identifies its key, so the key file need not be the one that the links have loaded. Blocks.
    fn report(&mut self) -> Option<DiscoveredInputs> {
        if self.inputs.is_empty() {
            return Some(DiscoveredInputs::default());
        }
        Some(self.inputs.hash(&read_keys(&self.config.key_file).ok()?))
    }
}

/// Runs until the task is cancelled.
pub(crate) async fn watch(handler: Arc<AdminHandler>, core: mpsc::Sender<Input>) {
    let (mut selection, mut reported) = (None, None);
    loop {
        let (config, me, balancer) =
            (Arc::clone(&handler.config.borrow()), handler.me, handler.reasons.balancer());
        let round = spawn_blocking(move || {
            let mut selection = Selection::update(selection, config, me, balancer?)?;
            let report = selection.report().map(Arc::new);
            Some((selection, report))
        });

        let report;
        (selection, report) = round.await.ok().flatten().unzip();
        let report = report.flatten();
        if report != reported {
            // This fails only while the daemon is stopping.
            let _ = core.send(Input::DiscoveredInputs(report.clone())).await;
            reported = report;
        }

        handler.input_refresh.finished.notify_waiters();
        let _ = timeout_at(tick::after(POLL_INTERVAL), handler.input_refresh.requested.notified())
            .await;
    }
}
