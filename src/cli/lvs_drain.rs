//! `vipward lvs drain --wait`, which waits until a real server's connections have ended, and `undrain --wait`, which first
//! waits until the server works.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use crate::site::connection_count;
use tokio::time::{Instant, sleep, timeout};
use vipward_admin::api::{
    Client, ClientError, LvsDrainCommand, LvsServerDocument, OperatorCommand, StatusDocument,
};

use super::operator::{OperatorArgs, exit_code};
use super::{Exit, print};

/// The daemon reads the kernel's table this often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const CLIENT_ERRORS: Range<u16> = 400..500;

#[derive(Debug, Eq, PartialEq)]
enum Progress {
    Done,
    /// Describes what is outstanding.
    Waiting(String),
}

enum Failure {
    Daemon(ClientError),
    Wait(String),
}

/// Judges the selected servers of a status that was requested this long after the wait began.
type Condition = fn(&str, Vec<LvsServerDocument>, Duration) -> Result<Progress, String>;

pub(super) async fn send_and_wait(
    args: &OperatorArgs,
    command: LvsDrainCommand,
    limit: Duration,
) -> Exit {
    let client = Client::new(&args.daemon.socket());
    let result = match command.drain {
        true => drain(&client, command, limit).await,
        false => undrain(&client, command, limit).await,
    };

    match result {
        Ok(message) => args.print_success(&message),
        Err(Failure::Daemon(error)) => print::failure(args.json, &error, exit_code(&error)),
        Err(Failure::Wait(reason)) => print::failure(args.json, reason, Exit::Failed),
    }
}

async fn drain(
    client: &Client,
    command: LvsDrainCommand,
    limit: Duration,
) -> Result<String, Failure> {
    let server = command.server.clone();
    let drained =
        client.order(&OperatorCommand::LvsDrain(command)).await.map_err(Failure::Daemon)?;

    // The daemon's message may have a warning, which must not wait.
    wait(client, &server, limit, connections_have_ended, Some(&drained)).await?;
    Ok(format!("{drained}; it has no connections left"))
}

async fn undrain(
    client: &Client,
    command: LvsDrainCommand,
    limit: Duration,
) -> Result<String, Failure> {
    // The daemon explains a wrong server or node, without changing anything.
    let status = client.status().await.map_err(Failure::Daemon)?;
    if !selected_servers(status, &command.server).is_empty() {
        wait(client, &command.server, limit, checks_have_passed, None).await?;
    }

    client.order(&OperatorCommand::LvsDrain(command)).await.map_err(Failure::Daemon)
}

/// If the first poll does not meet the condition, prints `preface` and what is outstanding.
async fn wait(
    client: &Client,
    server: &str,
    limit: Duration,
    condition: Condition,
    preface: Option<&str>,
) -> Result<(), Failure> {
    let (started, mut has_announced) = (Instant::now(), false);
    loop {
        // The first pause lets the handshakes that were in progress finish.
        sleep(POLL_INTERVAL).await;
        let elapsed = started.elapsed();
        let status = timeout(STATUS_TIMEOUT, client.status()).await.ok().and_then(Result::ok);
        let servers = status.map(|status| selected_servers(status, server)).unwrap_or_default();

        let is_drained = servers.iter().any(|server| server.drained);
        let Progress::Waiting(state) =
            condition(server, servers, elapsed).map_err(Failure::Wait)?
        else {
            return Ok(());
        };
        if started.elapsed() >= limit {
            let limit = humantime::format_duration(limit);
            let outcome = if is_drained { "; the server stays drained" } else { "" };
            return Err(Failure::Wait(format!("timed out after {limit}: {state}{outcome}")));
        }
        if !std::mem::replace(&mut has_announced, true) {
            preface.into_iter().for_each(print::err);
            print::err(format_args!("waiting: {state}"));
        }
    }
}

/// The managed servers that `name` selects, once for each of their services.
fn selected_servers(status: StatusDocument, name: &str) -> Vec<LvsServerDocument> {
    let is_selected =
        |address: SocketAddr| name.parse() == Ok(address) || name.parse() == Ok(address.ip());
    let services = status.lvs.into_iter().flat_map(|lvs| lvs.services);

    let servers =
        services.flat_map(|service| with_worse_statuses(service.servers)).filter(|server| {
            server.state.as_ref().is_some_and(|state| state != "sorry")
                && server.address.parse().is_ok_and(is_selected)
        });
    servers.collect()
}

/// Fails each server of one service that answers with a 4xx while a different one answers below 400. A check accepts
/// 4xx because the whole site may require a login.
fn with_worse_statuses(mut servers: Vec<LvsServerDocument>) -> Vec<LvsServerDocument> {
    let better = servers.iter().find_map(|server| {
        let status = server.http_status.filter(|status| *status < CLIENT_ERRORS.start)?;
        Some((server.address.clone(), status))
    });
    let Some((better, better_status)) = better else { return servers };

    for server in &mut servers {
        if let Some(status) = server.http_status.filter(|status| CLIENT_ERRORS.contains(status)) {
            server.reason.get_or_insert(format!(
                "status {status}, but {better} answers with {better_status}; if that is intended, omit --wait"
            ));
        }
    }
    servers
}

/// Passes from before the command do not count, because they may be those of the previous release.
fn checks_have_passed(
    name: &str,
    mut servers: Vec<LvsServerDocument>,
    elapsed: Duration,
) -> Result<Progress, String> {
    if servers.is_empty() {
        return Ok(Progress::Waiting(format!("the daemon has not reported the state of {name}")));
    }
    servers.retain(|server| server.checked);
    if servers.is_empty() {
        return Err(format!(
            "{name} has no checks to wait for; add `checks` to its service, or omit --wait"
        ));
    }

    let failed = servers.iter().find_map(|server| {
        Some(format!("{} fails a check: {}", server.address, server.reason.as_ref()?))
    });
    let has_passed = |server: &LvsServerDocument| {
        server.passed_within_ms.is_some_and(|age| Duration::from_millis(age) <= elapsed)
    };
    let outstanding = (!servers.iter().all(has_passed))
        .then(|| format!("{name} has not yet passed its checks again"));
    Ok(failed.or(outstanding).map_or(Progress::Done, Progress::Waiting))
}

fn connections_have_ended(
    name: &str,
    mut servers: Vec<LvsServerDocument>,
    _elapsed: Duration,
) -> Result<Progress, String> {
    if servers.iter().any(|server| !server.drained) {
        return Err(format!("{name} is no longer drained"));
    }

    // Each count covers all of the server's services.
    servers.sort_by(|left, right| left.address.cmp(&right.address));
    servers.dedup_by(|left, right| left.address == right.address);
    let total: Option<u32> = servers.iter().map(|server| server.remaining).sum();

    Ok(match total.filter(|_| !servers.is_empty()) {
        Some(0) => Progress::Done,
        Some(count) => Progress::Waiting(format!("{name} still has {}", connection_count(count))),
        None => Progress::Waiting(format!("the master has not reported the connections of {name}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELAPSED: Duration = Duration::from_secs(3);

    fn server(port: u16) -> LvsServerDocument {
        let address = format!("10.0.2.1:{port}");
        LvsServerDocument { address, drained: true, checked: true, ..LvsServerDocument::default() }
    }

    fn outcome(condition: Condition, servers: &[LvsServerDocument]) -> String {
        format!("{:?}", condition("10.0.2.1", servers.to_vec(), ELAPSED))
    }

    #[test]
    fn only_a_known_count_of_a_drained_server_is_reported() {
        let with = |port, remaining| LvsServerDocument { remaining, ..server(port) };
        let undrained = LvsServerDocument { drained: false, ..server(80) };

        for (servers, expected) in [
            (&[with(80, Some(2)), with(443, Some(1)), with(80, Some(2))][..], "has 3 connections"),
            (&[with(80, Some(0)), with(443, Some(0))], "Ok(Done)"),
            (&[with(80, Some(0)), with(443, None)], "has not reported"),
            (&[], "has not reported"),
            (&[undrained], "Err("),
        ] {
            let outcome = outcome(connections_have_ended, servers);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }

    #[test]
    fn a_4xx_ends_a_drain_only_if_no_other_server_answers_below_400() {
        for (own, other, expected) in [
            (403, Some(200), "status 403, but 10.0.2.1:81 answers with 200"),
            (404, Some(301), "status 404"),
            (401, Some(401), "Ok(Done)"),
            (403, None, "Ok(Done)"),
            (200, Some(404), "Ok(Done)"),
        ] {
            let answering = |port, http_status| LvsServerDocument {
                http_status,
                passed_within_ms: Some(0),
                ..server(port)
            };
            let servers = with_worse_statuses(vec![answering(80, Some(own)), answering(81, other)]);
            let outcome = outcome(checks_have_passed, &servers[..1]);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }

    #[test]
    fn only_passes_since_the_command_on_every_checked_port_end_a_drain() {
        let passed =
            |port, passed_within_ms| LvsServerDocument { passed_within_ms, ..server(port) };
        let unchecked = LvsServerDocument { checked: false, ..server(53) };
        let failing = LvsServerDocument { reason: Some("HTTP 502".to_owned()), ..server(80) };

        for (servers, expected) in [
            (&[passed(80, Some(2_900)), unchecked.clone()][..], "Ok(Done)"),
            (&[passed(80, Some(2_900)), passed(443, Some(3_100))], "not yet passed"),
            (&[passed(80, Some(2_900)), passed(443, None)], "not yet passed"),
            (&[failing], "HTTP 502"),
            (&[], "has not reported"),
            (&[unchecked], "no checks"),
        ] {
            let outcome = outcome(checks_have_passed, servers);
            assert!(outcome.contains(expected), "{outcome}");
        }
    }
}
