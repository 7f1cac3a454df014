//! `vipward maintenance on --wait`, which returns when the node's client connections have drained.

use std::time::Duration;

use crate::site::connection_count;
use tokio::time::{Instant, sleep, timeout};
use vipward_admin::api::{Client, MaintenanceCommand, OperatorCommand, StatusDocument};
use vipward_core::Standing;

use super::operator::{OperatorArgs, exit_code};
use super::{Exit, print};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the count must stay at zero. After a move, the daemon counts the connections only once the new master has
/// reported that it forwards them, and then once a second.
const SETTLING_TIME: Duration = Duration::from_secs(3);

/// What one status shows about the node's connections.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Connections {
    Open(u32),
    /// The daemon does not respond, or knows no master that could report to it.
    Unknown,
    /// Maintenance mode has been disabled, so new connections may arrive.
    BackInService,
}

/// Enables maintenance mode on this node, which `node` must name if it is given.
pub(super) async fn enable_and_wait(
    args: &OperatorArgs,
    node: Option<String>,
    limit: Duration,
) -> Exit {
    let client = Client::new(&args.daemon.socket());
    let status = match client.status().await {
        Ok(status) => status,
        Err(error) => return print::failure(args.json, &error, exit_code(&error)),
    };
    if let Some(other) = node.filter(|node| *node != status.node) {
        let message = format!(
            "--wait counts only this node's connections; run `sudo vipward maintenance on --wait` on {other}"
        );
        return print::failure(args.json, message, Exit::Usage);
    }

    let command = OperatorCommand::Maintenance(MaintenanceCommand { node: None, on: true });
    let enabled = match client.order(&command).await {
        Ok(message) => message,
        Err(error) => return print::failure(args.json, &error, exit_code(&error)),
    };
    // Without `seamless`, no connection outlasts a move.
    if status.bridges.is_empty() {
        return args.print_success(&enabled);
    }

    // The daemon's message may have a warning, which must not wait.
    print::err(enabled);
    match wait(&client, &status.node, limit).await {
        Ok(()) => args.print_success(&format!(
            "{} is in maintenance mode, and its connections have drained",
            status.node
        )),
        Err(reason) => print::failure(args.json, reason, Exit::Failed),
    }
}

fn connections(status: &StatusDocument) -> Connections {
    if status.standing != Standing::Maintenance {
        return Connections::BackInService;
    }

    let has_master =
        |name: &str| status.groups.iter().any(|group| group.name == name && group.master.is_some());
    match status.bridges.iter().all(|bridge| has_master(&bridge.group)) {
        true => Connections::Open(
            status.bridges.iter().map(|it| it.serving).fold(0, u32::saturating_add),
        ),
        false => Connections::Unknown,
    }
}

async fn wait(client: &Client, node: &str, limit: Duration) -> Result<(), String> {
    let (started, mut has_announced) = (Instant::now(), false);
    let mut drain = Drain { node, limit, zero_since: None };
    loop {
        let status = timeout(STATUS_TIMEOUT, client.status()).await.ok().and_then(Result::ok);
        let seen = status.as_ref().map_or(Connections::Unknown, connections);

        match drain.judge(seen, started.elapsed())? {
            Progress::Done => return Ok(()),
            Progress::Waiting(state) if !has_announced => {
                print::err(format_args!("waiting: {state}"));
                has_announced = true;
            }
            Progress::Waiting(_) | Progress::Settling => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[derive(Debug, Eq, PartialEq)]
enum Progress {
    Done,
    /// The count has only just reached zero.
    Settling,
    /// Describes what is outstanding.
    Waiting(String),
}

/// Follows the observations of one wait. Times are measured from its start.
struct Drain<'a> {
    node: &'a str,
    limit: Duration,
    zero_since: Option<Duration>,
}

impl Drain<'_> {
    /// A count of zero is given time to settle even after the limit.
    fn judge(&mut self, seen: Connections, now: Duration) -> Result<Progress, String> {
        let node = self.node;
        let state = match seen {
            Connections::Open(0) => {
                let has_settled = now >= *self.zero_since.get_or_insert(now) + SETTLING_TIME;
                return Ok(if has_settled { Progress::Done } else { Progress::Settling });
            }
            Connections::Open(count) => format!("{node} still serves {}", connection_count(count)),
            Connections::Unknown => {
                format!("it is unknown whether {node} still serves connections")
            }
            Connections::BackInService => return Err(format!("{node} has left maintenance mode")),
        };

        self.zero_since = None;
        if now < self.limit {
            return Ok(Progress::Waiting(state));
        }
        let limit = humantime::format_duration(self.limit);
        Err(format!("timed out after {limit}: {state}; maintenance mode stays enabled"))
    }
}

#[cfg(test)]
mod tests {
    use super::Connections::{BackInService, Open, Unknown};
    use super::*;

    /// Waits with a limit of a minute. `at` gives the observation for each second. Also returns the seconds waited.
    fn waited(at: fn(u64) -> Connections) -> (Result<Progress, String>, u64) {
        let mut drain = Drain { node: "lb-a", limit: Duration::from_secs(60), zero_since: None };
        let mut results = (0..100).map(|now| (drain.judge(at(now), Duration::from_secs(now)), now));
        results.find(|(result, _)| matches!(result, Ok(Progress::Done) | Err(_))).unwrap()
    }

    #[test]
    fn connections_that_are_counted_late_are_waited_for() {
        let late = |second| Open(if (2..20).contains(&second) { 5 } else { 0 });
        assert_eq!(waited(late), (Ok(Progress::Done), 23));
    }

    #[test]
    fn the_wait_fails_unless_the_connections_are_known_to_have_ended() {
        type Case = (fn(u64) -> Connections, &'static str, u64);
        let cases: [Case; 3] = [
            (|_| Open(2), "timed out after 1m: lb-a still serves 2 connections", 60),
            (|_| Unknown, "timed out after 1m: it is unknown", 60),
            (|second| if second < 9 { Open(2) } else { BackInService }, "lb-a has left", 9),
        ];
        for (at, reason, seconds) in cases {
            let (result, waited) = waited(at);
            assert!(result.as_ref().is_err_and(|it| it.starts_with(reason)), "{result:?}");
            assert_eq!(waited, seconds);
        }
    }
}
