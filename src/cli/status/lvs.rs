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
            "{} more get no new connections; see `status --long`",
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

    let is_unused = server.weight == 0 && server.state.as_deref() == Some("up");
    let suspended = server.reason.as_ref().filter(|_| is_unused && !server.drained);
    let suspended = suspended.map(|reason| format!("suspended: {reason}"));

    let states = drained.into_iter().chain(down).chain(suspended);
    states.reduce(|first, second| format!("{first} and {second}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_run_is_shown_only_if_it_has_cost_the_server_its_weight() {
        let failed = |weight| LvsServerDocument {
            weight,
            state: Some("up".to_owned()),
            reason: Some("timed out after 1s".to_owned()),
            ..LvsServerDocument::default()
        };
        assert_eq!(state(&failed(0)).unwrap(), "suspended: timed out after 1s");
        assert_eq!(state(&failed(1)), None);
        assert_eq!(state(&LvsServerDocument { drained: true, ..failed(0) }).unwrap(), "drained");
    }
}
