//! Adds the supplied checks to the active configuration.

use std::sync::Arc;

use vipward_core::Input;

use crate::daemon::lifecycle::identity::NodeIdentity;
use crate::daemon::lifecycle::start::Daemon;
use crate::daemon::lifecycle::subsystems::Subsystems;
use crate::daemon::site::supply::Supply;
use crate::daemon::translate;

/// Replaces the running supplied checks with the latest ones.
pub(super) async fn install(daemon: &mut Daemon, subsystems: &mut Subsystems) {
    let Supply { checks, load } = subsystems.supply.borrow_and_update().clone();
    let NodeIdentity { config, name, me } = &mut daemon.identified;

    if checks != config.supplied_checks() {
        let names: Vec<_> = checks.iter().map(|check| check.name.clone()).collect();
        tracing::info!(checks = names.join(", "), "the supplied checks have changed");
        config.set_supplied_checks(checks);

        // Only the checks differ from a configuration that has been translated before.
        let Ok(core) = translate::core(config, name) else { return };
        daemon.names.send_replace(Arc::new(translate::names(config, *me, daemon.boot)));
        // This fails only while the daemon is stopping.
        let _ = daemon.context.inputs.send(Input::Checks(core.checks)).await;
        subsystems.reload_checks(config);
    }
    subsystems.handler.reasons.set_supplied_for(load);
}
