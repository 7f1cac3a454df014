//! The results of TLS handshakes with the load balancer.

use std::collections::BTreeMap;
use std::sync::Arc;

/// What a client would find. A greater value is worse.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum CertificateState {
    /// The certificate has not expired, and matches the requested name, if there was one.
    Valid,
    /// The load balancer has no certificate for the requested name.
    Wrong,
    /// The certificate has expired.
    Expired,
}

/// Results by server name and port, in a form that is the same on every node. An absent result is unknown.
pub type Handshakes = BTreeMap<Arc<str>, CertificateState>;
