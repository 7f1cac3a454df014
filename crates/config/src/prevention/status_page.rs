//! Where the load balancer reports its connection count.

use std::path::PathBuf;
use std::str::FromStr;

use vipward_sys::http::{HttpTarget, HttpTargetError};

/// The value of `prevention.balancer`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum StatusPage {
    /// The URL of Nginx's `stub_status`.
    Nginx(HttpTarget),
    /// The path of HAProxy's stats socket.
    Haproxy(PathBuf),
}

impl FromStr for StatusPage {
    type Err = HttpTargetError;

    fn from_str(text: &str) -> Result<Self, HttpTargetError> {
        match text.strip_prefix("unix:") {
            Some(path) => Ok(Self::Haproxy(path.into())),
            None => text.parse().map(Self::Nginx),
        }
    }
}
