//! Checks the preconditions of a drill on the target machine. Each voter runs its own checks in addition.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use tokio::process::Command;
use tokio::time::timeout;
use vipward_config::{Check, CheckKind, Config, Drills};
use vipward_core::{CheckEffect, DrillKind};

use super::report::Condition;
use super::{alerts, fault};

const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(5);

fn condition(name: &str, found: Result<String, String>) -> Condition {
    let (ok, detail) = match found {
        Ok(detail) => (true, detail),
        Err(detail) => (false, detail),
    };
    Condition { name: name.to_owned(), ok, detail }
}

fn when(so: bool, good: &str, bad: &str) -> Result<String, String> {
    if so { Ok(good.to_owned()) } else { Err(bad.to_owned()) }
}

/// Looks at everything at once. `pid`: the daemon's process, if systemd is to restart it.
pub(super) async fn of_this_machine(
    kind: DrillKind,
    config: &Config,
    drills: Option<&Drills>,
    pid: Option<i32>,
) -> Vec<Condition> {
    let mut all = vec![condition(
        "user",
        when(
            rustix::process::geteuid().is_root(),
            "root",
            "only root makes a fault: run it with sudo",
        ),
    )];
    let Some(drills) = drills else {
        all.push(condition(
            "file",
            Err("it has no [drills]: write one, on all nodes, and reload".into()),
        ));
        return all;
    };
    let now = Timestamp::now();
    let window = drills.window.as_ref();
    all.push(condition(
        "window",
        match window {
            Some(window) if !window.contains(now) => {
                Err(format!("it is {now:.0}, and drills are for {window}"))
            }
            Some(window) => Ok(window.to_string()),
            None => Ok("any time".into()),
        },
    ));
    if matches!(kind, DrillKind::Silence | DrillKind::Balancer | DrillKind::Link | DrillKind::Api) {
        let bad = "`nft list tables` fails: install the package nftables, and run this as root";
        all.push(condition("nftables", when(fault::is_supported().await, "it works", bad)));
        all.push(condition(
            "no rules",
            when(
                !fault::is_left().await,
                "none of a drill are in force",
                "those of another drill are in force: `vipward drill revert`",
            ),
        ));
    }
    if matches!(kind, DrillKind::Silence | DrillKind::Balancer) {
        let bad = "drills.ports is empty: name the ports of the balancer";
        all.push(condition("ports", when(!drills.ports.is_empty(), "named", bad)));
    }
    if kind == DrillKind::Balancer {
        let bad = "no fatal check looks at drills.ports by http or tcp, so that nothing would move";
        let looks = config.checks.iter().any(|check| looks_at(check, &drills.ports));
        all.push(condition("check", when(looks, "a fatal check looks at the ports", bad)));
    }
    if let (DrillKind::Crash, Some(pid)) = (kind, pid) {
        all.push(condition("restart", is_restarted(pid).await));
    }
    for manager in &drills.alertmanagers {
        let active = alerts::active(manager, &config.cluster).await;
        all.push(condition(
            "alerts",
            match active {
                Ok(active) if active.is_empty() => Ok("none is active".into()),
                Ok(active) => Err(format!("active now: {}", active.join(", "))),
                Err(problem) => Err(format!("{manager} cannot be asked: {problem}")),
            },
        ));
    }
    all
}

/// Whether that check makes the node unfit when the ports are refused.
fn looks_at(check: &Check, ports: &[u16]) -> bool {
    let port = match &check.kind {
        CheckKind::Tcp { addr } => Some(addr.port()),
        CheckKind::Http { url } => Some(url.port()),
        CheckKind::Command { .. }
        | CheckKind::Process { .. }
        | CheckKind::Interface { .. }
        | CheckKind::Unit { .. } => None,
    };
    check.effect == CheckEffect::Fatal && port.is_some_and(|port| ports.contains(&port))
}

/// Whether systemd starts the daemon again when it is killed.
async fn is_restarted(pid: i32) -> Result<String, String> {
    let bad = |why: &str| {
        format!("{why}: nobody would start it again; run it as the unit that the package brings")
    };
    let cgroup = std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
        .map_err(|_| bad("the daemon's unit is not known"))?;
    let unit = unit_of(&cgroup).ok_or_else(|| bad("the daemon is no service of systemd"))?;
    let asked = Command::new("systemctl")
        .args(["show", "-p", "Restart", "--value", unit])
        .kill_on_drop(true)
        .output();
    let output = timeout(SYSTEMCTL_TIMEOUT, asked)
        .await
        .ok()
        .and_then(Result::ok)
        .ok_or_else(|| bad("systemctl does not answer"))?;
    match String::from_utf8_lossy(&output.stdout).trim() {
        "no" | "on-success" | "" => Err(bad(&format!("{unit} has no Restart="))),
        restart => Ok(format!("{unit} has Restart={restart}")),
    }
}

fn unit_of(cgroup: &str) -> Option<&str> {
    cgroup
        .trim()
        .rsplit('/')
        .find(|part| Path::new(part).extension().is_some_and(|it| it == "service"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_of_a_process_is_read() {
        assert_eq!(unit_of("0::/system.slice/vipward.service\n"), Some("vipward.service"));
        assert_eq!(unit_of("0::/system.slice/vipward.service/sub\n"), Some("vipward.service"));
        assert_eq!(unit_of("0::/user.slice/session-3.scope\n"), None);
    }
}
