//! `vipward maintenance on --wait`, which returns when no group needs the node, and its client connections have drained.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vipward_admin::api::{Client, MaintenanceCommand, OperatorCommand, StatusDocument};
use vipward_core::Standing;

use super::operator::{OperatorArgs, exit_code};
use super::print::StatusLine;
use super::{Exit, print};
use crate::site::connection_count;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the count must stay at zero. After a move, the daemon counts the connections only once the new master has
/// reported that it forwards them, and then once a second.
const SETTLING_TIME: Duration = Duration::from_secs(3);

/// What one status shows about the node.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Observation {
    /// A group needs the node, for this reason.
    Needed(String),
    /// No group needs the node, which has this many open connections.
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
    if status.bridges.is_empty() && observe(&client).await == Observation::Open(0) {
        return args.print_success(&enabled);
    }

    // The daemon's message may have a warning, which must not wait.
    print::err(enabled);
    let result = if status.bridges.is_empty() {
        "no group needs it"
    } else {
        "its connections have drained"
    };
    match wait(&client, &status, limit).await {
        Ok(()) => {
            args.print_success(&format!("{} is in maintenance mode, and {result}", status.node))
        }
        Err(reason) => print::failure(args.json, reason, Exit::Failed),
    }
}

async fn observe(client: &Client) -> Observation {
    let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, client.status()).await else {
        return Observation::Unknown;
    };
    if status.standing != Standing::Maintenance {
        return Observation::BackInService;
    }
    if let Some(need) = status.needed {
        return Observation::Needed(need);
    }

    let has_master = |name: &str| status.group(name).is_some_and(|group| group.master.is_some());
    if !status.bridges.iter().all(|bridge| has_master(&bridge.group)) {
        return Observation::Unknown;
    }
    Observation::Open(
        status.bridges.iter().map(|bridge| bridge.serving).fold(0, u32::saturating_add),
    )
}

async fn wait(client: &Client, status: &StatusDocument, limit: Duration) -> Result<(), String> {
    let drain_time = status.groups.iter().filter_map(|group| group.drain_s).max();
    let drain_time = Duration::from_secs(drain_time.unwrap_or_default());
    let mut drain = Drain { node: &status.node, limit, drain_time, zero_since: None };

    let (started, mut line, mut announced) = (Instant::now(), StatusLine::default(), None);
    loop {
        let (seen, now) = (observe(client).await, started.elapsed());
        match drain.judge(&seen, now)? {
            Progress::Done => return Ok(()),
            Progress::Settling => line.clear(),
            Progress::Waiting(state) => {
                // A log gets a line for each new reason, but not for each count.
                let is_draining = matches!(seen, Observation::Open(_));
                let reason = if is_draining { Observation::Open(1) } else { seen };
                if is_draining && StatusLine::is_available() {
                    line.show(&format!("waiting: {state}{}", drain.time_left(now)));
                } else if announced.as_ref() != Some(&reason) {
                    line.clear();
                    print::err(format_args!("waiting: {state}"));
                }
                announced = Some(reason);
            }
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
    /// The master has started this timer before the wait, so the connections end no later.
    drain_time: Duration,
    zero_since: Option<Duration>,
}

impl Drain<'_> {
    /// The end of a sentence about the open connections.
    fn time_left(&self, now: Duration) -> String {
        let until = |end: Duration| {
            humantime::format_duration(Duration::from_secs(end.saturating_sub(now).as_secs() + 1))
        };
        if now < self.drain_time && self.drain_time <= self.limit {
            format!(", for at most {}", until(self.drain_time))
        } else {
            format!("; timeout in {}", until(self.limit))
        }
    }

    /// A count of zero is given time to settle even after the limit.
    fn judge(&mut self, seen: &Observation, now: Duration) -> Result<Progress, String> {
        let node = self.node;
        let state = match seen {
            Observation::Open(0) => {
                let has_settled = now >= *self.zero_since.get_or_insert(now) + SETTLING_TIME;
                return Ok(if has_settled { Progress::Done } else { Progress::Settling });
            }
            Observation::Open(count) => format!("{node} still serves {}", connection_count(*count)),
            Observation::Needed(reason) => format!("{node} is still needed, because {reason}"),
            Observation::Unknown => {
                format!("it is unknown whether {node} still serves connections")
            }
            Observation::BackInService => return Err(format!("{node} has left maintenance mode")),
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
    use super::Observation::{BackInService, Needed, Open, Unknown};
    use super::*;

    fn drain(seconds: u64) -> Drain<'static> {
        let (limit, drain_time) = (Duration::from_secs(60), Duration::from_secs(seconds));
        Drain { node: "lb-a", limit, drain_time, zero_since: None }
    }

    #[test]
    fn the_countdown_shows_whichever_limit_comes_next() {
        for (drain_time, now, expected) in [
            (30, 10, ", for at most 20s"),
            (30, 40, "; timeout in 20s"),
            (300, 10, "; timeout in 50s"),
        ] {
            assert_eq!(
                drain(drain_time).time_left(Duration::from_millis(now * 1000 + 1)),
                expected
            );
        }
    }

    /// Waits with a limit of a minute. `at` gives the observation for each second. Also returns the seconds waited.
    fn waited(at: fn(u64) -> Observation) -> (Result<Progress, String>, u64) {
        let mut drain = drain(30);
        let mut results =
            (0..100).map(|now| (drain.judge(&at(now), Duration::from_secs(now)), now));
        results.find(|(result, _)| matches!(result, Ok(Progress::Done) | Err(_))).unwrap()
    }

    #[test]
    fn connections_that_are_counted_late_are_waited_for() {
        let late = |second| Open(if (2..20).contains(&second) { 5 } else { 0 });
        assert_eq!(waited(late), (Ok(Progress::Done), 23));
    }

    #[test]
    fn the_wait_fails_unless_the_connections_are_known_to_have_ended() {
        type Case = (fn(u64) -> Observation, &'static str, u64);
        let cases: [Case; 4] = [
            (|_| Needed("of web".into()), "timed out after 1m: lb-a is still needed", 60),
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
