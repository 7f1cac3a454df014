//! Tells the LVS monitor whether this director is the master.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vipward_core::RoleName;
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn follow(handler: Arc<AdminHandler>, is_master: watch::Sender<bool>) {
    loop {
        tick::sleep(POLL_INTERVAL).await;
        let group = handler.lvs.borrow().as_ref().and_then(|view| view.group);
        let Some(group) = group else { continue };

        let mut groups = handler.status().await.into_iter().flat_map(|status| status.groups);
        is_master
            .send_replace(groups.any(|own| own.group == group && own.role == RoleName::Master));
    }
}
