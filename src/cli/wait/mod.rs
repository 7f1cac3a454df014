//! `vipward wait`: blocks until a rolling change or upgrade can safely continue with the next node.

mod conditions;
mod connections;
mod loaded;
mod lvs_sync;
mod site;

use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use vipward_admin::api::{Client, ClientError, FindingSeverity};
use vipward_core::{RoleName, WarningName};

use self::conditions::{Condition, Unmet};
use super::operator::report_client_error;
use super::{Exit, SocketArgs, print};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the conditions must hold, so that a change that has just begun shows in the status.
const STABLE_PERIOD: Duration = Duration::from_secs(1);
/// The time that the daemon has to respond, and to run its checks, even if `--timeout` expires first.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a new preflight may take, even if `--timeout` expires first, and the pause after a failed one.
const PREFLIGHT_PERIOD: Duration = Duration::from_secs(10);
/// The pause after a failed local probe, which must not trip a rate limit.
const SITE_PERIOD: Duration = Duration::from_secs(2);

/// The output of `vipward wait --json`.
#[derive(Serialize)]
struct WaitDocument<'a> {
    safe: bool,
    waiting_for: &'a [Unmet],
}

/// The conditions that the operator waives.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Allowed {
    /// Accept changed files that the load balancer has not reloaded, such as ACLs that were also updated through
    /// HAProxy's runtime API.
    #[arg(long = "allow-unloaded")]
    unloaded: bool,
    /// Accept that the probe and comparative checks fail, after an intended change such as a maintenance page or a
    /// new login. Also accept a standby's expired certificate or failing weighted check.
    #[arg(long = "allow-errors")]
    errors: bool,
}

pub(super) async fn wait(
    daemon: &SocketArgs,
    limit: Duration,
    allowed: Allowed,
    json: bool,
) -> Exit {
    let started = Instant::now();
    let mut checks_since = started;
    let left = || limit.saturating_sub(started.elapsed());
    let (mut safe_since, mut responding_since) = (None, None);
    let (mut announced, mut notes) = (Vec::new(), Vec::new());
    let mut has_tested_site = false;

    let unmet = loop {
        let mut unmet =
            match poll(daemon, allowed, checks_since, left().max(MIN_RESPONSE_TIMEOUT)).await {
                Ok(unmet) => unmet,
                Err(error) => return report_client_error(&error),
            };

        let has_daemon = unmet.iter().all(|unmet| unmet.condition != Condition::Daemon);
        responding_since = has_daemon.then(|| responding_since.unwrap_or_else(Instant::now));
        safe_since = unmet.is_empty().then(|| safe_since.unwrap_or_else(Instant::now));
        let awaits_checks = unmet.iter().any(|it| it.condition == Condition::Checks)
            && checks_since.elapsed() < MIN_RESPONSE_TIMEOUT;
        let has_expired = left().is_zero() && !awaits_checks;

        let mut pause = POLL_INTERVAL;
        if has_expired || safe_since.is_some_and(|since| since.elapsed() >= STABLE_PERIOD) {
            let time_limit = left().max(PREFLIGHT_PERIOD);
            let client = Client::new(&daemon.socket());
            if has_daemon && !allowed.unloaded {
                unmet.extend(loaded::unmet(&client, time_limit).await);
            }

            // The preflight accompanies only the first test of the site, so that a failing site causes few cloud calls.
            let start_preflight =
                || AbortOnDropHandle::new(tokio::spawn(new_preflight(client.clone(), time_limit)));
            let preflight = (unmet.is_empty() && !has_tested_site).then(start_preflight);

            if has_daemon && !allowed.errors && (has_expired || unmet.is_empty()) {
                has_tested_site = true;
                let (failures, untested) = site::test(&client).await;
                unmet.extend(failures);
                (notes, pause) = (untested, SITE_PERIOD);

                // A survey of the certificates may have ended since the last poll.
                if unmet.is_empty() {
                    unmet = poll(daemon, allowed, checks_since, time_limit).await.unwrap_or_else(
                        |error| {
                            vec![Unmet { condition: Condition::Daemon, message: error.to_string() }]
                        },
                    );
                }
            }

            if unmet.is_empty() {
                let result = preflight.unwrap_or_else(start_preflight).await;
                let failure = result.unwrap_or_else(|error| Some(error.to_string()));
                unmet.extend(failure.map(|why| Unmet {
                    condition: Condition::Eligible,
                    message: format!("this node's preflight fails: {why}"),
                }));
                pause = PREFLIGHT_PERIOD;
            } else {
                // The health checks have so far tested the load balancer's previous files.
                (checks_since, safe_since) = (Instant::now(), None);
            }

            if unmet.is_empty() || left() < pause {
                break unmet;
            }
        }

        // A daemon that has just started has seen neither its files nor its peers, so its advice would be premature.
        let is_premature = responding_since.is_some_and(|since| since.elapsed() < STABLE_PERIOD);
        // Messages contain countdowns, so progress is printed once for each condition.
        for Unmet { condition, message } in unmet {
            if !is_premature && !announced.contains(&condition) {
                announced.push(condition);
                print::err(format_args!("waiting: {message}"));
            }
        }
        sleep(pause).await;
    };

    if allowed.errors {
        notes.push(
            "the site and its certificates were not tested, because of --allow-errors".to_owned(),
        );
    }
    notes.iter().for_each(|note| print::err(format_args!("note: {note}")));

    let client = Client::new(&daemon.socket());
    if let Ok(Ok(status)) = timeout(MIN_RESPONSE_TIMEOUT, client.status()).await {
        let relevant =
            status.warnings.iter().filter(|it| it.kind().is_some_and(WarningName::concerns_wait));
        relevant.for_each(|warning| print::err(format_args!("warning: {warning}")));
        if unmet.is_empty() {
            connections::report(&status);
        }
    }
    report(&unmet, limit, json)
}

/// Returns the unmet conditions, or an error that waiting cannot resolve.
async fn poll(
    daemon: &SocketArgs,
    allowed: Allowed,
    started: Instant,
    time_limit: Duration,
) -> Result<Vec<Unmet>, ClientError> {
    // A restart may change the socket.
    let client = Client::new(&daemon.socket());
    let waited = started.elapsed();

    let message = match timeout(time_limit, client.status()).await {
        Ok(Ok(status)) => return Ok(conditions::unmet(&status, waited, allowed.errors)),
        Ok(Err(error @ ClientError::NoDaemon { .. })) => error.to_string(),
        Ok(Err(error)) => return Err(error),
        Err(_) => "the daemon is not responding".to_owned(),
    };
    Ok(vec![Unmet { condition: Condition::Daemon, message }])
}

/// Tests a standby's calls to the cloud and the arbiter, because the results in its status can be a minute old.
/// Returns why they fail.
async fn new_preflight(client: Client, time_limit: Duration) -> Option<String> {
    let first_error = async {
        if client.status().await?.groups.iter().all(|group| group.role != RoleName::Backup) {
            return Ok::<_, ClientError>(None);
        }
        let mut findings = client.check().await?.findings.into_iter();
        Ok(findings.find(|it| it.severity == FindingSeverity::Error))
    };

    match timeout(time_limit, first_error).await {
        Ok(Ok(finding)) => Some(finding?.message),
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some("it did not finish in time".to_owned()),
    }
}

fn report(unmet: &[Unmet], limit: Duration, json: bool) -> Exit {
    let safe = unmet.is_empty();
    let printed = match (json, safe) {
        (true, _) => print::json(&WaitDocument { safe, waiting_for: unmet }),
        (false, true) => print::out("it is safe to continue with the next node"),
        (false, false) => Exit::Done,
    };
    if safe {
        return printed;
    }

    let limit = humantime::format_duration(limit);
    print::err(format_args!("error: timed out after {limit}; do not continue with the next node:"));
    for Unmet { message, .. } in unmet {
        print::err(format_args!("  {message}"));
    }

    if unmet.iter().any(|it| it.condition == Condition::Daemon) {
        Exit::NoDaemon
    } else {
        Exit::Failed
    }
}
