//! Supplies the checks that a group lacks, so that its protection does not depend on `init` (rule: supplied check).
//!
//! ```text
//!  Balancer ──┬──> liveness: the fatal checks ──┬──> Supply ──> the reloader, which adds it to the configuration
//!             └──> requests: the site's GET ────┘
//! ```

mod liveness;
mod record;
mod requests;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vipward_config::{Check, Config, Group};
use vipward_core::{GroupId, NodeId, Timestamp};
use vipward_host::update_if_changed;
use vipward_manifest::Load;
use vipward_sys::clock;

use self::liveness::Liveness;
pub(crate) use self::record::restore;
use self::requests::Requests;
use super::facts::Loaded;
use crate::daemon::admin::handler::AdminHandler;
use vipward_sys::tick;

/// The time between trials, and between looks at the peers' requests.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Failed trials are repeated after a delay that doubles, because the backends may merely have been down.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(30);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30 * 60);

/// The supplied checks of this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Supply {
    pub(crate) checks: Vec<Check>,
    /// The load balancer's start or reload from which they were derived.
    pub(crate) load: Option<Load>,
}

/// Whether a group of this node has no check in the file, and may be supplied with some.
pub(super) fn lacks_checks(config: &Config, me: NodeId) -> bool {
    unchecked_groups(config, me).next().is_some()
}

fn eligible_groups(config: &Config, me: NodeId) -> impl Iterator<Item = (GroupId, &Group)> {
    let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
    groups.filter(move |(_, group)| config.allows_supplied_checks() && group.includes(me))
}

fn unchecked_groups(config: &Config, me: NodeId) -> impl Iterator<Item = (GroupId, &Group)> {
    eligible_groups(config, me).filter(|(id, _)| config.written_checks(*id).next().is_none())
}

/// When the failed trials are repeated.
struct Retries {
    at: Timestamp,
    delay: Duration,
}

impl Retries {
    fn after(delay: Duration) -> Self {
        Self { at: clock::now() + delay, delay }
    }

    fn take_due(&mut self) -> bool {
        let is_due = clock::now() >= self.at;
        if is_due {
            *self = Self::after(MAX_RETRY_DELAY.min(self.delay * 2));
        }
        is_due
    }
}

/// Keeps `supply` current. The checks stay as they are while the load balancer is not running.
pub(crate) async fn run(handler: Arc<AdminHandler>, supply: watch::Sender<Supply>) {
    let (mut configs, mut loads) = (handler.config.clone(), handler.facts.loaded.subscribe());
    let initial = Arc::clone(&configs.borrow());
    let mut liveness = Liveness::restored(&initial).await;
    let mut requests = Requests::default();
    let mut retries = Retries::after(FIRST_RETRY_DELAY);
    let mut described: Option<Loaded> = None;

    loop {
        let config = Arc::clone(&configs.borrow_and_update());
        let latest = loads.borrow_and_update().clone().or(described.clone());
        let load = latest.as_ref().and_then(|loaded| loaded.load);

        if load != described.as_ref().and_then(|loaded| loaded.load) {
            retries = Retries::after(FIRST_RETRY_DELAY);
            liveness.allow_trial();
            requests.forget_trials();
        } else if retries.take_due() {
            liveness.allow_trial();
            requests.forget_harmless_trials();
        }
        described = latest;

        let mut is_needed = lacks_checks(&config, handler.me);
        if let Some(Loaded { balancer, .. }) = &described {
            liveness.update(&config, handler.me, balancer).await;
            is_needed |= requests.update(&config, &handler, balancer).await;
        }

        let checks = [liveness.checks(&config, handler.me), requests.checks()].concat();
        update_if_changed(&supply, Supply { checks, load });
        liveness.save(&config, handler.me).await;

        tokio::select! {
            () = tick::sleep(POLL_INTERVAL), if is_needed => {}
            Ok(()) = configs.changed() => {}
            Ok(()) = loads.changed() => {}
            else => return,
        }
    }
}
