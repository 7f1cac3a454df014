//! Reads systemd's string properties over the D-Bus system bus.

use std::io;
use std::path::{Path, PathBuf};

use tokio::net::UnixStream;
use zbus::connection::Builder;
use zbus::{Connection, DBusError as _, OwnedVariant};

/// The default socket of the system bus (D-Bus specification, "System message bus").
const SYSTEM_BUS: &str = "/run/dbus/system_bus_socket";
const SYSTEMD: &str = "org.freedesktop.systemd1";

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
pub(super) struct Bus(Connection);

impl Bus {
    pub(super) async fn connect(path: &Path) -> Result<Self, BusError> {
        let stream = UnixStream::connect(path).await.and_then(UnixStream::into_std);
        let stream =
            stream.map_err(|source| BusError::Unreachable { path: path.to_owned(), source })?;
        Ok(Self(Builder::unix_stream(stream).build().await?))
    }

    /// Reads a string property of one of systemd's objects.
    pub(super) async fn property(
        &self,
        object: &str,
        interface: &str,
        name: &str,
    ) -> Result<String, BusError> {
        let (properties, arguments) = (Some("org.freedesktop.DBus.Properties"), (interface, name));
        let reply =
            self.0.call_method(Some(SYSTEMD), object, properties, "Get", &arguments).await?;
        Ok(String::try_from(reply.body().deserialize::<OwnedVariant>()?)?)
    }
}
