//! Reads systemd's jobs and string properties, and receives notice of changes, over the D-Bus system bus.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::StreamExt as _;
use tokio::net::UnixStream;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use zbus::connection::Builder;
use zbus::{Connection, DBusError as _, MessageStream, OwnedObjectPath, OwnedVariant};

/// The default socket of the system bus (D-Bus specification, "System message bus").
const SYSTEM_BUS: &str = "/run/dbus/system_bus_socket";
const SYSTEMD: &str = "org.freedesktop.systemd1";
pub(super) const MANAGER_OBJECT: &str = "/org/freedesktop/systemd1";
pub(super) const MANAGER_INTERFACE: &str = "org.freedesktop.systemd1.Manager";
pub(super) const UNIT_INTERFACE: &str = "org.freedesktop.systemd1.Unit";

/// The socket of the system bus: the default, or the one in `DBUS_SYSTEM_BUS_ADDRESS`.
#[must_use]
pub fn system_bus() -> PathBuf {
    let address = std::env::var("DBUS_SYSTEM_BUS_ADDRESS").unwrap_or_default();
    let path = address.strip_prefix("unix:path=").and_then(|rest| rest.split(',').next());
    path.unwrap_or(SYSTEM_BUS).into()
}

/// Why a property could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BusError {
    /// The bus's socket does not accept connections.
    #[error("the system bus at {path} cannot be reached: {source}", path = path.display())]
    Unreachable {
        /// The socket.
        path: PathBuf,
        /// The error from connecting.
        source: io::Error,
    },
    /// The bus or systemd answered with an error. The connection remains usable.
    #[error("{name}: {message}")]
    Refused {
        /// The D-Bus error name.
        name: String,
        /// The error's text.
        message: String,
    },
    /// Authentication failed, the connection broke, or the reply was malformed.
    #[error("the connection to the system bus failed: {0}")]
    Connection(Box<zbus::Error>),
}

impl From<zbus::Error> for BusError {
    fn from(error: zbus::Error) -> Self {
        if let zbus::Error::MethodError(name, message, _) = error {
            Self::Refused { name: name.to_string(), message: message.unwrap_or_default() }
        } else if let zbus::Error::FDO(error) = error {
            let message = error.description().unwrap_or_default().to_owned();
            Self::Refused { name: error.name().to_string(), message }
        } else {
            Self::Connection(Box::new(error))
        }
    }
}

/// A connection to the system bus.
#[derive(Debug)]
pub(super) struct Bus {
    connection: Connection,
    /// The task that receives signals, after [`Bus::subscribe`].
    signals: Option<AbortOnDropHandle<()>>,
}

impl Bus {
    pub(super) async fn connect(path: &Path) -> Result<Self, BusError> {
        let stream = UnixStream::connect(path).await.and_then(UnixStream::into_std);
        let stream =
            stream.map_err(|source| BusError::Unreachable { path: path.to_owned(), source })?;
        Ok(Self { connection: Builder::unix_stream(stream).build().await?, signals: None })
    }

    /// Notifies `changed` whenever a property of `object` changes, and when the connection ends. Does nothing if this
    /// connection has subscribed before.
    pub(super) async fn subscribe(
        &mut self,
        object: &str,
        changed: &Arc<Notify>,
    ) -> Result<(), BusError> {
        if self.signals.is_some() {
            return Ok(());
        }

        let rule = format!("type='signal',member='PropertiesChanged',path='{object}'");
        let mut signals =
            MessageStream::for_match_rule(rule.as_str(), &self.connection, None).await?;
        let changed = Arc::clone(changed);
        // Unread signals would block the replies behind them.
        self.signals = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(Ok(_)) = signals.next().await {
                changed.notify_one();
            }
            changed.notify_one();
        })));

        // systemd sends signals only while a client has subscribed.
        let manager = Some(MANAGER_INTERFACE);
        self.connection
            .call_method(Some(SYSTEMD), MANAGER_OBJECT, manager, "Subscribe", &())
            .await?;
        Ok(())
    }

    /// The type of the job that systemd has for `unit`, such as `restart`.
    pub(super) async fn job_type(&self, unit: &str) -> Result<Option<String>, BusError> {
        /// A job's number, unit, type and state, and the objects of the job and the unit.
        type Job = (u32, String, String, String, OwnedObjectPath, OwnedObjectPath);

        let manager = Some(MANAGER_INTERFACE);
        let reply = self
            .connection
            .call_method(Some(SYSTEMD), MANAGER_OBJECT, manager, "ListJobs", &())
            .await?;
        let jobs: Vec<Job> = reply.body().deserialize()?;
        Ok(jobs.into_iter().find(|(_, name, ..)| name == unit).map(|(_, _, kind, ..)| kind))
    }

    /// Reads a string property of one of systemd's objects.
    pub(super) async fn property(
        &self,
        object: &str,
        interface: &str,
        name: &str,
    ) -> Result<String, BusError> {
        let (properties, arguments) = (Some("org.freedesktop.DBus.Properties"), (interface, name));
        let reply = self
            .connection
            .call_method(Some(SYSTEMD), object, properties, "Get", &arguments)
            .await?;
        Ok(String::try_from(reply.body().deserialize::<OwnedVariant>()?)?)
    }
}
