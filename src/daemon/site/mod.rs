//! Watches the load balancer: its files, checks, pools, ports, certificates and VIPs.

mod certificate_change;
pub(super) mod certificate_watch;
pub(super) mod check_watch;
pub(super) mod discovery;
pub(super) mod facts;
pub(super) mod input_watch;
mod own_change;
pub(super) mod supply;
pub(super) mod vip_probe;
