//! Whether this machine shuts down, as systemd says by D-Bus: a daemon that is stopped then does
//! not come back soon.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::bus::{Bus, BusError, system_bus};

/// `systemctl is-system-running` (systemctl(1)); "stopping" as soon as `shutdown.target` is queued.
const STATE: &str = "SystemState";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const STOPPING: &str = "stopping";
/// There exactly where systemd is the system's manager (`sd_booted`(3)).
const BOOTED: &str = "/run/systemd/system";
/// A bus that lives answers within milliseconds, also on a busy machine.
const PATIENCE: Duration = Duration::from_millis(500);

/// Whether the machine shuts down. Where systemd does not answer, though it runs, that is supposed:
/// a handover too many costs less than a place that is kept for nobody. Without systemd nothing
/// tells.
pub async fn shuts_down() -> bool {
    let is = ask(&system_bus(), Path::new(BOOTED).exists()).await;
    if is {
        tracing::info!("the machine shuts down, or systemd does not say that it does not");
    }
    is
}

async fn ask(bus: &Path, booted: bool) -> bool {
    if !booted && !bus.exists() {
        return false;
    }
    let state = async {
        Bus::connect(bus).await?.property("/org/freedesktop/systemd1", MANAGER, STATE).await
    };
    match timeout(PATIENCE, state).await {
        Ok(Ok(state)) => state == STOPPING,
        Ok(Err(error @ BusError::Refused { .. })) if !booted => {
            tracing::debug!(%error, "no systemd on this bus");
            false
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "systemd cannot be asked whether the machine shuts down");
            booted
        }
        Err(_) => booted,
    }
}

#[cfg(test)]
mod tests {
    use super::super::fake_bus::{self, Reply};
    use super::*;

    /// What is made of a bus on which systemd says that of itself; `None`: it never answers.
    async fn told(state: Option<Reply>, booted: bool) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bus");
        let bus = fake_bus::serve(&path, move |_, _| state.unwrap_or(Reply::Silence));
        let told = ask(&path, booted).await;
        bus.abort();
        told
    }

    #[tokio::test]
    async fn a_machine_shuts_down_when_systemd_says_so_or_says_nothing() {
        let refused = || Reply::Error("org.freedesktop.DBus.Error.ServiceUnknown", "no");
        for (says, booted, expected) in [
            (Some(Reply::Text("stopping")), true, true),
            (Some(Reply::Text("running")), true, false),
            (Some(Reply::Text("degraded")), true, false),
            (Some(refused()), true, true),
            (None, true, true),
            // A container may have the bus of another.
            (Some(refused()), false, false),
            (Some(Reply::Text("stopping")), false, true),
            (None, false, false),
        ] {
            assert_eq!(told(says, booted).await, expected, "{booted}");
        }
        let nowhere = Path::new("/nonexistent/bus");
        assert!(ask(nowhere, true).await);
        assert!(!ask(nowhere, false).await);
    }
}
