//! Checks the preconditions of a drill on the target machine. Each voter runs its own checks in addition.

use std::time::Duration;

use jiff::Timestamp;
use tokio::process::Command;
use tokio::time::timeout;
use vipward_config::{Check, Config, Drills};
use vipward_core::{CheckEffect, DrillKind};

use super::report::Condition;
use super::{alerts, fault};

const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(5);

fn when(so: bool, good: &str, bad: &str) -> Result<String, String> {
    if so { Ok(good.to_owned()) } else { Err(bad.to_owned()) }
}

/// Checks all preconditions. `pid` is the daemon's process ID if systemd is expected to restart it.
pub(super) async fn of_this_machine(
    kind: DrillKind,
    config: &Config,
    drills: Option<&Drills>,
    pid: Option<i32>,
) -> Vec<Condition> {
    let mut all = vec![Condition::new(
        "user",
        when(rustix::process::geteuid().is_root(), "root", "drills require root; use sudo"),
    )];

    let Some(drills) = drills else {
        all.push(Condition::new(
            "file",
            Err("the configuration has no [drills] section; add it on all nodes and reload".into()),
        ));
        return all;
    };

    let now = Timestamp::now();
    let window = drills.window.as_ref();
    all.push(Condition::new(
        "window",
        match window {
            Some(window) if !window.contains(now) => {
                Err(format!("the current time, {now:.0}, is outside drills.window ({window})"))
            }
            Some(window) => Ok(window.to_string()),
            None => Ok("any time".into()),
        },
    ));

    if matches!(kind, DrillKind::Silence | DrillKind::Balancer | DrillKind::Link | DrillKind::Api) {
        let bad =
            "`nft list tables` failed; install the nftables package and run the drill as root";
        all.push(Condition::new("nftables", when(fault::is_supported().await, "available", bad)));
        all.push(Condition::new(
            "no rules",
            when(
                !fault::is_left().await,
                "no firewall rules of an earlier drill remain",
                "firewall rules of an earlier drill remain; run `sudo vipward drill revert`",
            ),
        ));
    }

    if matches!(kind, DrillKind::Silence | DrillKind::Balancer) {
        let bad = "drills.ports is empty; set it to the load balancer's ports";
        all.push(Condition::new("ports", when(!drills.ports.is_empty(), "configured", bad)));
    }

    if kind == DrillKind::Balancer {
        let bad = "no fatal http or tcp check uses a port in drills.ports, so the fault would not cause a failover";
        let looks = config.checks.iter().any(|check| looks_at(check, &drills.ports));
        all.push(Condition::new(
            "check",
            when(looks, "a fatal check uses a port in drills.ports", bad),
        ));
    }

    if let (DrillKind::Crash, Some(pid)) = (kind, pid) {
        all.push(Condition::new("restart", is_restarted(pid).await));
    }

    for manager in &drills.alertmanagers {
        let active = alerts::active(manager, &config.cluster).await;
        all.push(Condition::new(
            "alerts",
            match active {
                Ok(active) if active.is_empty() => Ok("no alert is active".into()),
                Ok(active) => Err(format!("active alerts: {}", active.join(", "))),
                Err(problem) => Err(format!("cannot query {problem}")),
            },
        ));
    }

    all
}

/// Whether `check` is fatal and connects to one of `ports`.
pub(super) fn looks_at(check: &Check, ports: &[u16]) -> bool {
    check.effect == CheckEffect::Fatal && check.port().is_some_and(|port| ports.contains(&port))
}

/// Checks that systemd restarts the daemon after it is killed.
async fn is_restarted(pid: i32) -> Result<String, String> {
    let bad = |why: &str| {
        format!(
            "{why}, so the daemon might not be restarted; use the packaged unit, or pass --without-systemd if a different supervisor restarts it"
        )
    };

    let unit = vipward_sys::procfs::service(pid)
        .ok_or_else(|| bad("the daemon is not a systemd service"))?;

    let asked = Command::new("systemctl")
        .args(["show", "-p", "Restart", "--value", &unit])
        .kill_on_drop(true)
        .output();
    let output = timeout(SYSTEMCTL_TIMEOUT, asked)
        .await
        .ok()
        .and_then(Result::ok)
        .ok_or_else(|| bad("systemctl did not respond"))?;

    match String::from_utf8_lossy(&output.stdout).trim() {
        "no" | "on-success" | "" => Err(bad(&format!("{unit} has no suitable Restart= setting"))),
        restart => Ok(format!("{unit} has Restart={restart}")),
    }
}
