//! The condition that this node's load balancer serves the probe's request, and that its certificates have been read
//! since the last reload. A standby has no clients that would notice a fault.
//!
//! The request must not get 4xx locally while the VIP serves the page. If it cannot be made locally, as with a
//! container or a listener only on the VIP, `wait` prints a note instead.

use std::time::Duration;

use tokio::time::timeout;
use vipward_admin::api::{CheckFinding, Client, FindingSeverity};

use super::conditions::{ALLOW_ERRORS_HINT, Condition, Unmet};

/// Allows for the daemon's time limits for the pools and the server names, even if `--timeout` expires first.
const TIME_LIMIT: Duration = Duration::from_secs(45);

/// Returns the failed tests, and a note on each part of the site that was not tested.
pub(super) async fn test(client: &Client) -> (Vec<Unmet>, Vec<String>) {
    let (mut failures, mut notes) = (Vec::new(), Vec::new());
    match timeout(TIME_LIMIT, client.local_probes()).await {
        Ok(Ok(findings)) => {
            for CheckFinding { severity, message } in findings {
                if severity == FindingSeverity::Error {
                    failures.push(format!("{message}; {ALLOW_ERRORS_HINT}"));
                } else if severity == FindingSeverity::Warning {
                    notes.push(message);
                }
            }
        }
        Ok(Err(error)) => failures.push(error.to_string()),
        Err(_) => failures.push("the local probe did not finish in time".to_owned()),
    }

    let unmet = failures.into_iter().map(|message| Unmet { condition: Condition::Site, message });
    (unmet.collect(), notes)
}
