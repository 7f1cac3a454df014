//! Finds checks that connect to a VIP. On a standby, such a check tests the master.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::timeout;
use vipward_config::Check;
use vipward_sys::http::resolve;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first of `vips` that the check's target is or resolves to.
pub async fn targeted_vip(check: &Check, vips: &[IpAddr]) -> Option<IpAddr> {
    let addresses = timeout(LOOKUP_TIMEOUT, resolve(&check.host()?, 0)).await.ok()?.ok()?;
    vips.iter().copied().find(|vip| addresses.iter().any(|it| it.ip().to_canonical() == *vip))
}
