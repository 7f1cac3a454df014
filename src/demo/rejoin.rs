//! The second half of the demo: the crashed master returns with an outdated configuration.

use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use serde_json::Value;
use vipward_core::{Standing, Timestamp};
use vipward_sys::clock;

use super::client::REQUEST_INTERVAL;
use super::lab::{HOST_NAMES, Lab};
use super::timeline::{NEW, OLD};
use super::trial::ms;
use super::{ask, web_config};

/// The lab's `restart_grace`. The crashed master stays down for longer, so it has to pass probation.
pub(super) const RESTART_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The lab's `probation`.
pub(super) const PROBATION_PERIOD: Duration = Duration::from_secs(3);
/// The time limit for each stage.
const STAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// The line that differs between the outdated and the current configuration.
pub(super) const OUTDATED: &str = "moves_per_hour = 24";
pub(super) const CURRENT: &str = "moves_per_hour = 1000";

/// The measurements of the returning node.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RejoinResult {
    /// The time from the restart to the quarantine.
    pub(crate) quarantined_ms: f64,
    /// The reason for the quarantine, from the node's status.
    pub(crate) reason: String,
    /// The output of `vipward diff`.
    pub(crate) diff: String,
    /// Why a switchover to the node was refused.
    pub(crate) refusal: String,
    /// The time from the repair to probation. `ready_ms` is the time from then until the node is ready.
    pub(crate) probation_ms: f64,
    pub(crate) ready_ms: f64,
    /// The number of requests lost since the restart.
    pub(crate) lost: usize,
    /// The number of mutating cloud calls since the restart.
    pub(crate) calls: usize,
}

impl RejoinResult {
    /// Whether the node rejoined without a lost request or a mutating cloud call.
    pub(crate) fn passed(&self) -> bool {
        self.lost == 0 && self.calls == 0
    }
}

/// What differs on the host that returns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Difference {
    /// The new master's web server got a change in the meantime.
    WebConfig,
    /// The host's `vipward.toml` was edited. The report includes the daemon's complete messages.
    Settings,
}

impl Difference {
    /// Makes the crashed `host` outdated, and returns a description of that step.
    fn introduce(self, lab: &Lab, host: usize) -> anyhow::Result<String> {
        let (name, master) = (name_of(host), name_of(peer_of(host)));
        match self {
            Self::WebConfig => {
                change_web_config(lab, peer_of(host))?;
                Ok(format!(
                    "the web server's configuration changes on {master}; {name} then restarts without the change"
                ))
            }
            Self::Settings => {
                edit(lab, host, CURRENT, OUTDATED)?;
                Ok(format!("{name} restarts with an outdated configuration: {OUTDATED}"))
            }
        }
    }

    /// Gives `host` the master's configuration, and returns a description of that step.
    fn repair(self, lab: &Lab, host: usize) -> anyhow::Result<String> {
        match self {
            Self::WebConfig => {
                change_web_config(lab, host)?;
                Ok(format!(
                    "{} gets the change (on a real node, `sudo vipward sync` copies it)",
                    name_of(host)
                ))
            }
            Self::Settings => {
                edit(lab, host, OUTDATED, CURRENT)?;
                lab.reload(host)?;
                Ok("correcting the file and reloading it (SIGHUP)".to_owned())
            }
        }
    }
}

/// Restarts the crashed `host` with an outdated file, repairs the file, and waits until the host is
/// ready. `tell` reports each stage.
pub(super) async fn run(
    lab: &mut Lab,
    host: usize,
    difference: Difference,
    tell: &dyn Fn(&str),
) -> anyhow::Result<RejoinResult> {
    let (name, master) = (name_of(host), name_of(peer_of(host)));

    tell(&format!("\n  … {}", difference.introduce(lab, host)?));
    tokio::time::sleep(RESTART_GRACE_PERIOD + Duration::from_millis(500)).await;
    let back = clock::now();
    lab.restart(host)?;

    let (quarantined, status) = reached(lab, host, "quarantined", back).await?;
    let reason = status["standing_reason"].as_str().unwrap_or_default().to_owned();
    let quarantined_ms = ms(quarantined.since(back));
    let refusal = match ask(lab, host, &["switchover", "web", "--to", name]).await {
        Ok(_) => bail!("the switchover to {name} succeeded despite its quarantine"),
        Err(error) => error.to_string(),
    };
    tell(&format!(
        "  {quarantined_ms:>9.1} ms  {name} is quarantined, and a switchover to it is refused"
    ));

    let diff = ask(lab, host, &["diff", master]).await?.trim_end().to_owned();
    let shown = match difference {
        Difference::WebConfig => changed_lines(&diff),
        Difference::Settings => {
            tell(&format!(
                "                {reason}\n\n  $ vipward switchover web --to {name}\n  {refusal}"
            ));
            diff.clone()
        }
    };
    tell(&format!("\n  $ vipward diff {master}\n{}\n", indented(&shown)));

    let repaired = clock::now();
    tell(&format!("  … {}", difference.repair(lab, host)?));

    let (probation, _) = reached(lab, host, "probation", repaired).await?;
    let probation_ms = ms(probation.since(repaired));
    tell(&format!(
        "  {probation_ms:>9.1} ms  {name} is on probation, and ranks last for {PROBATION_PERIOD:?}"
    ));

    let (ready, _) = reached(lab, host, "ready", probation).await?;
    let ready_ms = ms(ready.since(probation));
    tell(&format!("  {ready_ms:>9.1} ms  {name} is ready to take over again"));

    let history = lab.client.history();
    let lost = history.iter().filter(|request| {
        request.sent >= back
            && request.answered.is_none()
            && request.sent + Duration::from_millis(250) < ready
    });
    let calls = lab.cloud.record();
    let calls = calls.iter().filter(|entry| entry.arrived >= back).count();

    Ok(RejoinResult {
        quarantined_ms,
        reason,
        diff,
        refusal,
        probation_ms,
        ready_ms,
        lost: lost.count(),
        calls,
    })
}

/// Waits until the host is in the eligibility state `standing`. Returns the time and the host's status.
async fn reached(
    lab: &Lab,
    host: usize,
    standing: &str,
    since: Timestamp,
) -> anyhow::Result<(Timestamp, Value)> {
    loop {
        // The reason lists the differences only after the comparison has finished. The demo prints that sentence, and no
        // other key of the status shows when it is complete.
        let compared = |status: &Value| {
            status["standing_reason"].as_str().is_some_and(|reason| reason.contains("1 entry"))
        };
        if let Some(status) = lab.status(host).await
            && status["standing"] == standing
            && (*standing != Standing::Quarantined || compared(&status))
        {
            return Ok((clock::now(), status));
        }

        if clock::now().since(since) > STAGE_TIMEOUT {
            let name = name_of(host);
            bail!("{name} did not reach the state {standing} within {STAGE_TIMEOUT:?}");
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

fn peer_of(host: usize) -> usize {
    1 - host.min(1)
}

fn name_of(host: usize) -> &'static str {
    HOST_NAMES.get(host).copied().unwrap_or_default()
}

fn change_web_config(lab: &Lab, host: usize) -> anyhow::Result<()> {
    let directory = lab.hosts.get(host).and_then(|host| host.spec.web_directory.as_ref());
    web_config::write(directory.context("the host has no web configuration")?, web_config::CHANGED)
}

/// The file names and the changed lines of a diff, in colour.
fn changed_lines(diff: &str) -> String {
    let diff = diff.replace(web_config::DAEMON_DIRECTORY, "");
    let lines = diff.lines().filter(|line| line.starts_with(['-', '+'])).map(|line| {
        let style = if line.starts_with('-') { OLD } else { NEW };
        format!("{style}{line}{style:#}")
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn edit(lab: &Lab, host: usize, from: &str, to: &str) -> anyhow::Result<()> {
    let path = &lab.hosts.get(host).context("no such host")?.spec.config;
    let text = std::fs::read_to_string(path).context("cannot read a host's configuration")?;
    std::fs::write(path, text.replace(from, to)).context("cannot write a host's configuration")
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}
