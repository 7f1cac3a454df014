//! The second half of `--fault rejoin`: the crashed master returns with an outdated configuration.
//!
//! The file that differs is vipward's own configuration. The demo's hosts share a file system, so it is the only file
//! of which each host has its own copy.

use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use serde_json::Value;
use vipward_core::{Standing, Timestamp};
use vipward_sys::clock;

use super::client::REQUEST_INTERVAL;
use super::lab::{HOST_NAMES, Lab};
use super::trial::ms;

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

/// Restarts the crashed `host` with an outdated file, repairs the file, and waits until the host is
/// ready. `tell` reports each stage.
pub(crate) async fn run(
    lab: &mut Lab,
    host: usize,
    tell: &dyn Fn(&str),
) -> anyhow::Result<RejoinResult> {
    let name = HOST_NAMES.get(host).copied().unwrap_or_default();
    let other = HOST_NAMES.get(1 - host.min(1)).copied().unwrap_or_default();

    edit(lab, host, CURRENT, OUTDATED)?;
    tokio::time::sleep(RESTART_GRACE_PERIOD + Duration::from_millis(500)).await;
    tell(&format!("  … {name} restarts with an outdated configuration: {OUTDATED}"));
    let back = clock::now();
    lab.restart(host)?;

    let (quarantined, status) = reached(lab, host, "quarantined", back).await?;
    let reason = status["standing_reason"].as_str().unwrap_or_default().to_owned();
    let quarantined_ms = ms(quarantined.since(back));
    tell(&format!("\n  {quarantined_ms:>9.1} ms  {name} is quarantined"));
    tell(&format!("                {reason}\n"));

    let refusal = ask(lab, host, &["switchover", "web", "--to", name]).await;
    let refusal = match refusal {
        Ok(_) => bail!("the switchover to {name} succeeded despite its quarantine"),
        Err(error) => error.to_string(),
    };
    tell(&format!("  $ vipward switchover web --to {name}\n  {refusal}\n"));
    let diff = ask(lab, host, &["diff", other]).await?;
    tell(&format!("  $ vipward diff {other}\n{}\n", indented(&diff)));

    tell("  … correcting the file and reloading it (SIGHUP)");
    let repaired = clock::now();
    edit(lab, host, OUTDATED, CURRENT)?;
    lab.reload(host)?;

    let (probation, _) = reached(lab, host, "probation", repaired).await?;
    let probation_ms = ms(probation.since(repaired));
    tell(&format!(
        "\n  {probation_ms:>9.1} ms  {name} is on probation, and ranks last for {PROBATION_PERIOD:?}"
    ));

    let (ready, _) = reached(lab, host, "ready", probation).await?;
    let ready_ms = ms(ready.since(probation));
    tell(&format!("  {ready_ms:>9.1} ms  {name} is ready"));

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
        // The reason lists the differences only after the comparison has finished.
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
            let name = HOST_NAMES.get(host).copied().unwrap_or_default();
            bail!("{name} did not reach the state {standing} within {STAGE_TIMEOUT:?}");
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// Runs a command against the host's daemon. Returns its stdout, or its stderr as the error.
async fn ask(lab: &Lab, host: usize, arguments: &[&str]) -> anyhow::Result<String> {
    let host = lab.hosts.get(host).context("no such host")?;
    let output = tokio::process::Command::new(&host.spec.program)
        .args(arguments)
        .arg("--socket")
        .arg(host.spec.config.with_extension("").join("admin.sock"))
        .output()
        .await
        .context("cannot run vipward")?;

    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

fn edit(lab: &Lab, host: usize, from: &str, to: &str) -> anyhow::Result<()> {
    let path = &lab.hosts.get(host).context("no such host")?.spec.config;
    let text = std::fs::read_to_string(path).context("cannot read a host's configuration")?;
    std::fs::write(path, text.replace(from, to)).context("cannot write a host's configuration")
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}
