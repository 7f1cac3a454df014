//! Reports the connections that a standby serves or lacks. They may last for days, so `vipward wait` does not wait for them.

use vipward_admin::api::StatusDocument;

use crate::cli::print;
use crate::site::connection_count;

pub(super) fn report(status: &StatusDocument) {
    if let Some(warning) = super::lvs_sync::warning(status) {
        print::err(format_args!("warning: {warning}"));
    }

    let own = status.bridges.iter().map(|it| it.serving).fold(0, u32::saturating_add);
    let of_peers = status.drains.iter().map(|it| (&it.node, it.connections));

    for (node, count) in of_peers.chain([(&status.node, own)]).filter(|(_, count)| *count > 0) {
        print::err(format_args!(
            "note: {node} serves {} as a standby, which stopping its load balancer would break",
            connection_count(count)
        ));
    }
}
