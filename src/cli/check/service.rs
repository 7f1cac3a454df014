//! The part of `vipward check --cloud` that finds gaps in the monitoring of the load balancer.

use std::net::IpAddr;

use vipward_admin::api::StatusDocument;
use vipward_config::Config;
use vipward_core::NodeId;
use vipward_host::checks::targeted_vip;
use vipward_host::consistency::certificate_warnings;

use super::super::print::err;
use super::Findings;

/// Warns about checks that connect to a VIP, and about certificates. Only a running daemon's `status` has the
/// addresses of Elastic IPs.
pub(super) async fn check(
    config: &Config,
    me: NodeId,
    status: Option<&StatusDocument>,
    is_discovered: bool,
    findings: &mut Findings,
) {
    let addresses = status.iter().flat_map(|it| &it.groups).flat_map(|group| &group.addresses);
    let read = addresses.filter_map(|it| it.address.as_ref()?.parse().ok());
    let vips: Vec<IpAddr> = config.vips().chain(read).collect();

    for check in config.checks_of(me) {
        if let Some(vip) = targeted_vip(check, &vips).await {
            let warning = check.vip_warning(vip);
            findings.warn_once(&warning, &warning);
        }
    }

    for warning in certificate_warnings(config, me, is_discovered).await {
        err(format_args!("warning: {warning}"));
    }
}
