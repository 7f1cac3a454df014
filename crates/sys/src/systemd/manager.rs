//! Whether this machine shuts down, as systemd says by D-Bus: a daemon that is stopped then does
//! not come back soon.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::bus::{Bus, BusError, Property, system_bus};

/// `systemctl is-system-running` (systemctl(1)); "stopping" as soon as `shutdown.target` is queued.
const STATE: Property<'_> = Property {
    service: "org.freedesktop.systemd1",
    object: "/org/freedesktop/systemd1",
    interface: "org.freedesktop.systemd1.Manager",
    name: "SystemState",
};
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
    let state = async { Bus::connect(bus).await?.property(STATE).await };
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
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufStream};
    use tokio::net::UnixListener;

    use super::super::bus::tests::{Says, answer};
    use super::*;

    /// What is made of a bus on which systemd says that of itself; `None`: it never answers.
    async fn told(state: Option<Says<'static>>, booted: bool) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bus");
        let listener = UnixListener::bind(&path).unwrap();
        let bus = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = BufStream::new(stream);
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            stream.write_all(b"OK 0123456789abcdef\r\n").await.unwrap();
            stream.flush().await.unwrap();
            stream.read_line(&mut line).await.unwrap();
            let mut states = [Some(Says::Text(":1.5")), state].into_iter();
            let mut fixed = [0; 16];
            while stream.read_exact(&mut fixed).await.is_ok() {
                let number = |at: usize| u32::from_le_bytes(fixed[at..at + 4].try_into().unwrap());
                let (body, serial, fields) = (number(4), number(8), number(12));
                let mut rest = vec![0; fields.next_multiple_of(8) as usize + body as usize];
                stream.read_exact(&mut rest).await.unwrap();
                let Some(says) = states.next().flatten() else { continue };
                stream.write_all(&answer(serial, &says)).await.unwrap();
                stream.flush().await.unwrap();
            }
        });
        let told = ask(&path, booted).await;
        bus.abort();
        told
    }

    #[tokio::test]
    async fn a_machine_shuts_down_when_systemd_says_so_or_says_nothing() {
        let refused = || Says::Error("org.freedesktop.DBus.Error.ServiceUnknown", "no");
        for (says, booted, expected) in [
            (Some(Says::Text("stopping")), true, true),
            (Some(Says::Text("running")), true, false),
            (Some(Says::Text("degraded")), true, false),
            (Some(refused()), true, true),
            (None, true, true),
            // A container may have the bus of another.
            (Some(refused()), false, false),
            (Some(Says::Text("stopping")), false, true),
            (None, false, false),
        ] {
            assert_eq!(told(says, booted).await, expected, "{booted}");
        }
        let nowhere = Path::new("/nonexistent/bus");
        assert!(ask(nowhere, true).await);
        assert!(!ask(nowhere, false).await);
    }
}
