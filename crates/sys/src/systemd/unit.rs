//! Checks over D-Bus whether a systemd unit is active.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Notify;

use super::bus::{Bus, BusError, UNIT_INTERFACE};

/// Why a unit does not count as active.
#[derive(Debug, thiserror::Error)]
pub enum UnitError {
    /// systemd reports another state.
    #[error("the unit is {active}{}", loaded.as_ref().map(|it| format!(" ({it})")).unwrap_or_default())]
    Inactive {
        /// The unit's `ActiveState`.
        active: String,
        /// The unit's `LoadState`, unless it is `loaded`.
        loaded: Option<String>,
    },
    /// systemd could not be queried.
    #[error("{0}")]
    Bus(#[from] BusError),
}

/// A health check of one systemd unit. It reuses its bus connection between runs.
pub struct UnitCheck {
    system_bus: PathBuf,
    object: String,
    bus: Option<Bus>,
    /// Set by the first call of [`UnitCheck::changed`]. From then on, every connection subscribes to signals.
    changed: Option<Arc<Notify>>,
}

impl UnitCheck {
    /// A check of the unit `name`, such as `nginx.service`, over the bus whose socket is `system_bus`.
    pub fn new(system_bus: &Path, name: &str) -> Self {
        Self { system_bus: system_bus.to_owned(), object: object(name), bus: None, changed: None }
    }

    /// Completes when the unit may have changed since the last run. The first call completes immediately, and the run
    /// after it subscribes to systemd's signals. Cancel-safe.
    pub async fn changed(&mut self) {
        match &self.changed {
            Some(changed) => changed.notified().await,
            None => self.changed = Some(Arc::default()),
        }
    }

    /// Succeeds if `systemctl is-active` would.
    pub async fn run(&mut self) -> Result<(), UnitError> {
        let active = self.property("ActiveState").await?;
        if matches!(active.as_str(), "active" | "reloading" | "refreshing") {
            return Ok(());
        }
        // A unit that does not exist is inactive too.
        let loaded = self.property("LoadState").await?;
        let loaded = Some(loaded).filter(|state| state != "loaded");
        Err(UnitError::Inactive { active, loaded })
    }

    /// Reads a property over the kept connection, or over a new one if the bus was restarted. A connection is kept
    /// only after a reply, so a run that times out discards it.
    async fn property(&mut self, name: &str) -> Result<String, BusError> {
        loop {
            let (mut bus, is_new) = match self.bus.take() {
                Some(bus) => (bus, false),
                None => (Bus::connect(&self.system_bus).await?, true),
            };

            if let Some(changed) = &self.changed
                && let Err(error @ BusError::Refused { .. }) =
                    bus.subscribe(&self.object, changed).await
            {
                tracing::warn!(%error, "cannot subscribe to systemd's signals; the unit is only polled");
            }

            let reply = bus.property(&self.object, UNIT_INTERFACE, name).await;
            if matches!(reply, Ok(_) | Err(BusError::Refused { .. })) {
                self.bus = Some(bus);
            }
            if is_new || self.bus.is_some() {
                return reply;
            }
        }
    }
}

/// The D-Bus object path of a unit. Every byte except letters and digits is escaped, and so is a leading digit.
fn object(name: &str) -> String {
    let escape = |(index, byte): (usize, u8)| match byte {
        b'a'..=b'z' | b'A'..=b'Z' => char::from(byte).to_string(),
        b'0'..=b'9' if index > 0 => char::from(byte).to_string(),
        _ => format!("_{byte:02x}"),
    };
    let escaped: String = name.bytes().enumerate().map(escape).collect();
    format!("/org/freedesktop/systemd1/unit/{escaped}")
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::UnixListener;
    use tokio::sync::broadcast;
    use tokio::task::JoinHandle;
    use tokio::time::timeout;

    use super::super::fake_bus::{self, Reply};
    use super::*;

    #[test]
    fn object_paths_use_the_escaping_of_systemd() {
        for (name, object_name) in [
            ("nginx.service", "nginx_2eservice"),
            ("0a-b.service", "_30a_2db_2eservice"),
            ("a@1.service", "a_401_2eservice"),
            ("é.mount", "_c3_a9_2emount"),
        ] {
            let wanted = format!("/org/freedesktop/systemd1/unit/{object_name}");
            assert_eq!(object(name), wanted);
        }
    }

    /// A bus on which systemd has one unit. While `state` is `None`, systemd does not respond.
    struct Stand {
        path: PathBuf,
        state: Arc<Mutex<Option<(&'static str, &'static str)>>>,
        serving: Option<JoinHandle<()>>,
        signals: broadcast::Sender<String>,
    }

    impl Stand {
        fn new(directory: &Path) -> Self {
            let state = Arc::new(Mutex::new(Some(("active", "loaded"))));
            let signals = broadcast::Sender::new(256);
            let mut stand = Self { path: directory.join("bus"), state, serving: None, signals };
            stand.start();
            stand
        }

        fn start(&mut self) {
            let state = Arc::clone(&self.state);
            let signals = self.signals.clone();
            self.serving =
                Some(fake_bus::serve_with_signals(&self.path, signals, move |object, property| {
                    assert!(object.ends_with("/unit/nginx_2eservice"), "{object}");
                    match *state.lock().unwrap() {
                        None => Reply::Silence,
                        Some(("refused", why)) => {
                            Reply::Error("org.freedesktop.DBus.Error.Failed", why)
                        }
                        Some((active, _)) if property == "ActiveState" => Reply::Text(active),
                        Some((_, loaded)) => Reply::Text(loaded),
                    }
                }));
        }

        /// Stops the bus and closes all connections.
        async fn stop(&mut self) {
            let serving = self.serving.take().unwrap();
            serving.abort();
            let _ = serving.await;
            std::fs::remove_file(&self.path).unwrap();
        }

        fn is(&self, active: &'static str, loaded: &'static str) {
            *self.state.lock().unwrap() = Some((active, loaded));
        }
    }

    async fn reason(check: &mut UnitCheck) -> String {
        check.run().await.expect_err("it fails").to_string()
    }

    #[tokio::test]
    async fn an_active_unit_passes_and_any_other_state_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let stand = Stand::new(dir.path());
        let mut check = UnitCheck::new(&stand.path, "nginx.service");

        for state in ["active", "reloading", "refreshing"] {
            stand.is(state, "loaded");
            assert!(check.run().await.is_ok(), "{state}");
        }

        for (active, loaded, wanted) in [
            ("failed", "loaded", "the unit is failed"),
            ("activating", "loaded", "the unit is activating"),
            ("inactive", "not-found", "the unit is inactive (not-found)"),
            ("inactive", "masked", "the unit is inactive (masked)"),
            ("refused", "no", "org.freedesktop.DBus.Error.Failed: no"),
        ] {
            stand.is(active, loaded);
            assert_eq!(reason(&mut check).await, wanted);
        }

        stand.is("active", "loaded");
        assert!(check.run().await.is_ok());
    }

    #[tokio::test]
    async fn a_bus_restart_fails_no_run_and_a_missing_bus_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut stand = Stand::new(dir.path());
        let mut check = UnitCheck::new(&stand.path, "nginx.service");
        assert!(check.run().await.is_ok());
        stand.stop().await;
        stand.start();
        assert!(check.run().await.is_ok(), "a new connection is made at once");
        stand.stop().await;
        let why = reason(&mut check).await;
        assert!(why.contains("cannot be reached") && why.contains("bus"), "{why}");
        stand.start();
        assert!(check.run().await.is_ok());
    }

    #[tokio::test]
    async fn signals_are_received_again_after_the_bus_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let mut stand = Stand::new(dir.path());
        let mut check = UnitCheck::new(&stand.path, "nginx.service");
        let changed = async |check: &mut UnitCheck, millis| {
            timeout(Duration::from_millis(millis), check.changed()).await.is_ok()
        };

        for _ in 0..2 {
            assert!(changed(&mut check, 30_000).await, "a new connection is required");
            stand.is("active", "loaded");
            check.run().await.unwrap();
            assert!(!changed(&mut check, 100).await);

            stand.is("failed", "loaded");
            // More signals than the client's queue holds.
            for _ in 0..200 {
                stand.signals.send(object("nginx.service")).unwrap();
            }
            assert!(changed(&mut check, 30_000).await);
            assert!(matches!(check.run().await, Err(UnitError::Inactive { .. })));

            while changed(&mut check, 300).await {}
            stand.stop().await;
            stand.start();
        }
    }

    #[tokio::test]
    async fn a_late_reply_is_not_mistaken_for_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let stand = Stand::new(dir.path());
        let mut check = UnitCheck::new(&stand.path, "nginx.service");
        *stand.state.lock().unwrap() = None;
        // Cancel a run, as the check's timeout does.
        assert!(timeout(Duration::from_millis(50), check.run()).await.is_err());
        assert!(check.bus.is_none());
        stand.is("failed", "loaded");
        assert_eq!(reason(&mut check).await, "the unit is failed");
    }

    #[tokio::test]
    async fn rejected_authentication_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("bus");
        let listener = UnixListener::bind(&path).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"REJECTED EXTERNAL\r\n").await.unwrap();
            std::future::pending::<()>().await;
        });
        let why = reason(&mut UnitCheck::new(&path, "nginx.service")).await;
        assert!(why.contains("EXTERNAL"), "{why}");
    }

    #[tokio::test]
    async fn a_reply_that_is_not_d_bus_fails_the_check() {
        let too_long = b"l\x02\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff";
        for bytes in [&b"HTTP/1.1 400 Bad"[..], too_long, &too_long[..6]] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("bus");
            let bus = fake_bus::serve(&path, move |_, _| Reply::Garbage(bytes));
            let why = reason(&mut UnitCheck::new(&path, "nginx.service")).await;
            assert!(why.starts_with("the connection to the system bus failed"), "{why}");
            bus.abort();
        }
    }
}
