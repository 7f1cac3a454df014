//! The value of `admin.listen`, which one file can express for all nodes.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::scalars::socket_fault;
use crate::typed::Node;

/// Where the read-only HTTP API listens.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(into = "String", try_from = "String")]
pub enum AdminListen {
    /// `IP:port`
    Address(SocketAddr),
    /// `self:port`: a port of the address that the node binds for its first link.
    FirstLink(u16),
}

impl AdminListen {
    /// The address that `node` binds.
    #[must_use]
    pub fn on(self, node: &Node) -> SocketAddr {
        match self {
            Self::Address(address) => address,
            Self::FirstLink(port) => {
                let link = node.bind_addresses().first().copied();
                let mut address = link.unwrap_or((Ipv4Addr::LOCALHOST, port).into());
                address.set_port(port);
                address
            }
        }
    }

    /// The port, which is the same on all nodes.
    #[must_use]
    pub fn port(self) -> u16 {
        match self {
            Self::Address(address) => address.port(),
            Self::FirstLink(port) => port,
        }
    }
}

impl FromStr for AdminListen {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(port) = text.strip_prefix("self:") {
            let port: NonZeroU16 =
                port.parse().map_err(|_| "has an invalid port; use a port from 1 to 65535")?;
            return Ok(Self::FirstLink(port.get()));
        }

        socket_fault(text).map_err(|fault| {
            format!("{fault}, or use \"self:7401\" for this node's first link address")
        })?;
        text.parse().map(Self::Address).map_err(|error| error.to_string())
    }
}

impl fmt::Display for AdminListen {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(formatter),
            Self::FirstLink(port) => write!(formatter, "self:{port}"),
        }
    }
}

impl TryFrom<String> for AdminListen {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<AdminListen> for String {
    fn from(listen: AdminListen) -> Self {
        listen.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_or_self_with_a_port_is_accepted() {
        for text in ["self:7401", "10.0.1.10:7401", "[::]:7401"] {
            assert_eq!(text.parse::<AdminListen>().unwrap().to_string(), text);
        }
        for text in ["self", "self:", "self:0", "self:65536", "Self:7401", "10.0.1.10:0"] {
            assert!(text.parse::<AdminListen>().is_err(), "{text}");
        }
    }
}
