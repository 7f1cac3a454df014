//! Detects the periodic network refresh of Amazon Linux, which drops the primary address after a secondary IP has moved.
//!
//! `amazon-ec2-net-utils` refreshes the network configuration every minute. After a `secondary-ip` VIP has moved, the
//! refresh reloads systemd-networkd, which drops the primary address until DHCP replies. If the DHCP reply is slow, the
//! node misses heartbeats and the VIP fails over. That failover causes another reload, so the cycle can repeat.

use std::path::Path;

use vipward_config::{Address, Config};
use vipward_core::NodeId;

const TIMER_PATH: &str = "/usr/lib/systemd/system/refresh-policy-routes@.timer";
pub(super) const DROP_IN_PATH: &str =
    "/etc/systemd/system/refresh-policy-routes@.service.d/vipward.conf";
/// Disables the refresh while vipward is configured.
pub(super) const DROP_IN: &str = include_str!("../../config/ec2-net-utils.conf");

/// Whether this machine has the refresh, and a secondary IP can move to it.
pub(super) fn affects(config: &Config, me: NodeId) -> bool {
    let mut vips = config.groups.iter().filter(|it| it.includes(me)).flat_map(|it| &it.addresses);
    vips.any(|it| matches!(it, Address::SecondaryIp { .. })) && Path::new(TIMER_PATH).exists()
}

/// The warning of `vipward check --cloud`, if the refresh has not been disabled.
pub(super) fn warning(config: &Config, me: NodeId) -> Option<String> {
    (affects(config, me) && !Path::new(DROP_IN_PATH).exists()).then(|| {
        format!(
            "refresh-policy-routes drops this node's primary address after a secondary IP has moved, which can cause \
             repeated failovers: copy ec2-net-utils.conf from /usr/share/doc/vipward/examples to {DROP_IN_PATH}, and \
             run `sudo systemctl daemon-reload`"
        )
    })
}
