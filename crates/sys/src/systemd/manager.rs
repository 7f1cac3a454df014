//! Asks systemd whether a stopping daemon will return soon: it does after a restart, and does not after a shutdown.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::bus::{Bus, BusError, MANAGER_INTERFACE, MANAGER_OBJECT, UNIT_INTERFACE, system_bus};

/// The property behind `systemctl is-system-running`. It is "stopping" as soon as `shutdown.target` is queued.
const STATE_PROPERTY: &str = "SystemState";
const STOPPING: &str = "stopping";
/// The unit of the process that asks.
const OWN_UNIT_OBJECT: &str = "/org/freedesktop/systemd1/unit/self";
/// This directory exists if and only if systemd is the init system (`sd_booted`(3)).
const RUNTIME_DIRECTORY: &str = "/run/systemd/system";
/// A working bus responds within milliseconds, even on a busy host.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the host is shutting down; `false` without systemd.
///
/// If systemd is running but does not respond, a shutdown is assumed: an unnecessary switchover costs less than
/// reserving the master role for a node that does not return.
pub async fn is_shutting_down() -> bool {
    let stopping = query_shutdown(&system_bus(), Path::new(RUNTIME_DIRECTORY).exists()).await;
    if stopping {
        tracing::info!("the machine is shutting down, or systemd did not report its state");
    }
    stopping
}

/// Whether systemd is restarting this process's unit; `false` if that is unknown.
pub async fn is_restarting() -> bool {
    let restarting = query_restart(&system_bus()).await;
    if restarting {
        tracing::info!("systemd is restarting the daemon");
    }
    restarting
}

async fn query_restart(bus: &Path) -> bool {
    let job_type = async {
        let bus = Bus::connect(bus).await?;
        bus.job_type(&bus.property(OWN_UNIT_OBJECT, UNIT_INTERFACE, "Id").await?).await
    };
    matches!(timeout(QUERY_TIMEOUT, job_type).await, Ok(Ok(Some(kind))) if kind == "restart")
}

async fn query_shutdown(bus: &Path, booted: bool) -> bool {
    if !booted && !bus.exists() {
        return false;
    }

    let state = async {
        Bus::connect(bus).await?.property(MANAGER_OBJECT, MANAGER_INTERFACE, STATE_PROPERTY).await
    };
    match timeout(QUERY_TIMEOUT, state).await {
        Ok(Ok(state)) => state == STOPPING,
        Ok(Err(error @ BusError::Refused { .. })) if !booted => {
            tracing::debug!(%error, "no systemd on this bus");
            false
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot query systemd for a shutdown in progress");
            booted
        }
        Err(_) => booted,
    }
}

#[cfg(test)]
mod tests {
    use super::super::fake_bus::{self, Reply};
    use super::*;

    /// Runs the query on a bus where systemd reports `state`. With `None`, systemd never responds.
    async fn told(state: Option<Reply>, booted: bool) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bus");
        let bus = fake_bus::serve(&path, move |_, _| state.unwrap_or(Reply::Silence));
        let told = query_shutdown(&path, booted).await;
        bus.abort();
        told
    }

    #[tokio::test]
    async fn a_shutdown_is_assumed_if_systemd_reports_it_or_does_not_respond() {
        let refused = || Reply::Error("org.freedesktop.DBus.Error.ServiceUnknown", "no");
        for (says, booted, expected) in [
            (Some(Reply::Text("stopping")), true, true),
            (Some(Reply::Text("running")), true, false),
            (Some(Reply::Text("degraded")), true, false),
            (Some(refused()), true, true),
            (None, true, true),
            // A container without systemd may have access to a different system's bus.
            (Some(refused()), false, false),
            (Some(Reply::Text("stopping")), false, true),
            (None, false, false),
        ] {
            assert_eq!(told(says, booted).await, expected, "{booted}");
        }

        let nowhere = Path::new("/nonexistent/bus");
        assert!(query_shutdown(nowhere, true).await);
        assert!(!query_shutdown(nowhere, false).await);
    }

    #[tokio::test]
    async fn only_a_restart_job_of_the_own_unit_is_a_restart() {
        for (jobs, expected) in [
            (Reply::Jobs(&[("nginx.service", "stop"), ("vipward.service", "restart")]), true),
            (Reply::Jobs(&[("nginx.service", "restart"), ("vipward.service", "stop")]), false),
            (Reply::Jobs(&[]), false),
            (Reply::Silence, false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("bus");
            let bus = fake_bus::serve(&path, move |_, name| match name {
                "Id" => Reply::Text("vipward.service"),
                _ => jobs,
            });
            assert_eq!(query_restart(&path).await, expected);
            bus.abort();
        }
    }
}
