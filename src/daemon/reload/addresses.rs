//! The part of a reload that concerns groups and addresses outside the core. IDs are stable (`Config::with_ids_of`), so
//! each adapter simply replaces its table.

use std::time::Duration;

use vipward_cloud::AddressProvider as _;
use vipward_host::kernel;

use crate::daemon::lifecycle::identity::NodeIdentity;
use crate::daemon::lifecycle::start::Daemon;
use crate::daemon::lifecycle::subsystems::Subsystems;
use crate::daemon::translate;

/// How long a reload waits for a new cloud client, so that its first calls do not fail.
const CLOUD_READY_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the reasons why this process cannot serve the addresses of `new`. Changes nothing.
pub(super) async fn refusals(daemon: &Daemon, new: &NodeIdentity) -> Vec<String> {
    let of_cloud = daemon.cloud.provider().refusal(&translate::cloud(&new.config, new.me));
    let of_kernel = kernel::missing_support(&daemon.identified.config, &new.config, new.me).await;
    of_cloud.into_iter().chain(of_kernel).collect()
}

/// Installs the groups and addresses of `new` in the adapters that execute the core's outputs. This must precede the
/// core's reload, whose outputs may use new IDs. Returns false if the daemon is stopping.
pub(super) async fn install(daemon: &Daemon, subsystems: &Subsystems, new: &NodeIdentity) -> bool {
    let NodeIdentity { config, me, .. } = new;
    let providers = daemon.cloud.provider();
    match providers.start_native(translate::cloud(config, *me)).await {
        Ok(true) => {
            providers.wait_ready(CLOUD_READY_TIMEOUT).await;
        }
        Ok(false) => {}
        // The settings were validated when the file was loaded.
        Err(error) => tracing::error!(%error, "cannot start the cloud client"),
    }

    daemon.groups.send_replace(translate::group_names(config));
    subsystems.hooks.reload(config);

    // The permits come first: they must see the kernel's report that a removed address is gone.
    let running = subsystems.handler.set_announced(kernel::announced_at_reload(config, *me)).await;

    daemon.cloud.set_preflight_interval(config.cloud.preflight_interval);
    if config.groups != daemon.identified.config.groups {
        daemon.cloud.request_preflight();
    }

    running
}
