//! `vipward lvs drain --wait`: drains a real server, and waits until its connections have ended.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vipward_admin::api::{Client, LvsDrainCommand, LvsServerDocument, OperatorCommand};

use super::operator::{OperatorArgs, exit_code};
use super::{Exit, print};

/// The daemon reads the kernel's table this often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn drain_and_wait(args: &OperatorArgs, server: String, limit: Duration) -> Exit {
    let client = Client::new(&args.daemon.socket());
    let command =
        OperatorCommand::LvsDrain(LvsDrainCommand { server: server.clone(), drain: true });
    let drained = match client.order(&command).await {
        Ok(message) => message,
        Err(error) => return print::failure(args.json, &error, exit_code(&error)),
    };

    match wait(&client, &server, limit).await {
        Ok(()) => args.print_success(&format!("{drained}; it has no connections left")),
        Err(reason) => print::failure(args.json, reason, Exit::Failed),
    }
}

async fn wait(client: &Client, server: &str, limit: Duration) -> Result<(), String> {
    let (started, mut has_announced) = (Instant::now(), false);
    loop {
        // The first pause lets the handshakes that were in progress finish.
        sleep(POLL_INTERVAL).await;
        let status = timeout(STATUS_TIMEOUT, client.status()).await.ok().and_then(Result::ok);
        let services =
            status.into_iter().flat_map(|status| status.lvs).flat_map(|lvs| lvs.services);

        let state = match remaining(services.flat_map(|service| service.servers).collect(), server)?
        {
            Some(0) => return Ok(()),
            Some(count) => format!("{server} still has {count} connections"),
            None => format!("the master has not reported the connections of {server}"),
        };
        if started.elapsed() >= limit {
            let limit = humantime::format_duration(limit);
            return Err(format!("timed out after {limit}: {state}; the server stays drained"));
        }
        if !std::mem::replace(&mut has_announced, true) {
            print::err(format_args!("waiting: {state}"));
        }
    }
}

/// The connections of the servers that `name` selects; `None` if they are unknown.
fn remaining(mut servers: Vec<LvsServerDocument>, name: &str) -> Result<Option<u32>, String> {
    let is_selected =
        |address: SocketAddr| name.parse() == Ok(address) || name.parse() == Ok(address.ip());
    servers.retain(|server| {
        server.state.as_ref().is_some_and(|state| state != "sorry")
            && server.address.parse().is_ok_and(is_selected)
    });
    if servers.iter().any(|server| !server.drained) {
        return Err(format!("{name} is no longer drained"));
    }

    // Each count covers all of the server's services.
    servers.sort_by(|left, right| left.address.cmp(&right.address));
    servers.dedup_by(|left, right| left.address == right.address);
    let total: Option<u32> = servers.iter().map(|server| server.remaining).sum();
    Ok(total.filter(|_| !servers.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_count_of_a_drained_server_is_reported() {
        let servers = [
            ("10.0.2.1:80", Some(2)),
            ("10.0.2.1:443", Some(1)),
            ("10.0.2.1:80", Some(2)),
            ("10.0.2.2:80", None),
            ("10.0.2.3:80", None),
        ];
        let servers = servers.map(|(address, remaining)| LvsServerDocument {
            address: address.to_owned(),
            state: Some("up".to_owned()),
            drained: address != "10.0.2.3:80",
            remaining,
            ..LvsServerDocument::default()
        });

        for (name, expected) in [
            ("10.0.2.1", Some(3)),
            ("10.0.2.1:443", Some(1)),
            ("10.0.2.2", None),
            ("10.0.2.9", None),
        ] {
            assert_eq!(remaining(servers.to_vec(), name), Ok(expected), "{name}");
        }
        assert!(remaining(servers.to_vec(), "10.0.2.3").is_err());
    }
}
