//! Aborts the connection attempts that the host began while a VIP was the only address of an interface.
//!
//! The VIP keeps the interface's routes in place, but the kernel may not choose it as a source. Such an attempt gets the source
//! address 0.0.0.0, and hangs even after the node's own address has returned. Without the VIP, it would have failed at once.
//!
//! Aborting requires a kernel with `CONFIG_INET_DIAG_DESTROY`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tokio::task::JoinHandle;
use vipward_sys::netlink::NetworkSnapshot;

use crate::resets::with_sockets;

/// Watches the IPv4 addresses that the kernel may choose as a source.
#[derive(Debug, Default)]
pub(super) struct SourcelessAttempts {
    sources: BTreeSet<IpAddr>,
    running: Option<JoinHandle<()>>,
}

impl SourcelessAttempts {
    /// Aborts the attempts in the background if a source address has appeared. While an earlier run is in progress, this
    /// is left to a later call.
    pub(super) fn abort_after_change(&mut self, view: &NetworkSnapshot) {
        let sources = view.addresses.iter().filter(|it| it.ip.is_ipv4() && it.preferred);
        let sources: BTreeSet<IpAddr> = sources.map(|it| it.ip).collect();

        if !sources.is_subset(&self.sources) {
            if self.running.as_ref().is_some_and(|it| !it.is_finished()) {
                return;
            }
            self.running = Some(tokio::spawn(abort_attempts()));
        }
        self.sources = sources;
    }
}

async fn abort_attempts() {
    let aborted = with_sockets(|sockets| {
        let attempts = sockets.attempts(|it| it.local.ip().is_unspecified())?;
        sockets.destroy(&attempts)
    });

    match aborted.await {
        Ok(0) => {}
        Ok(count) => tracing::info!(
            count,
            "aborted the connection attempts that began while this node had no address of its own"
        ),
        Err(error) => {
            tracing::debug!(%error, "cannot abort connection attempts that have no source address");
        }
    }
}
