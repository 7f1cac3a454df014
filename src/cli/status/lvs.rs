//! The real servers that get no new connections.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use vipward_admin::api::{LvsServerDocument, StatusDocument};

const MAX_SERVERS: usize = 5;

pub(super) fn write_unused_servers(page: &mut String, status: &StatusDocument) -> fmt::Result {
    let servers =
        status.lvs.iter().flat_map(|lvs| &lvs.services).flat_map(|service| &service.servers);
    let unused: BTreeMap<_, _> =
        servers.filter_map(|server| Some((&server.address, state(server)?))).collect();
    if unused.is_empty() {
        return Ok(());
    }

    writeln!(page)?;
    for (address, state) in unused.iter().take(MAX_SERVERS) {
        writeln!(page, "real server {address} is {state}")?;
    }
    if unused.len() > MAX_SERVERS {
        writeln!(
            page,
            "{} more are down or drained; see `status --long`",
            unused.len() - MAX_SERVERS
        )?;
    }
    Ok(())
}

fn state(server: &LvsServerDocument) -> Option<String> {
    let drained = server.drained.then(|| match server.remaining {
        Some(count) => format!("drained (connections left: {count})"),
        None => "drained".to_owned(),
    });
    let is_down = server.state.as_deref() == Some("down");
    let down = is_down.then(|| {
        format!(
            "down: {}",
            server.reason.as_deref().unwrap_or("its check has only just passed again")
        )
    });

    drained.into_iter().chain(down).reduce(|first, second| format!("{first} and {second}"))
}
