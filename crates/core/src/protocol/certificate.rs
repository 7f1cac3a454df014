//! The results of TLS handshakes with the load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::protocol::types::GroupId;

/// What a client would find, the best result first.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum CertificateState {
    /// The certificate has not expired, matches the requested name if there was one, and has a trusted chain.
    Valid,
    /// Like `Valid`, but the host has no trust store with which to verify the chain.
    Unverified,
    /// Like `Valid`, but the host does not trust the chain.
    Untrusted,
    /// The load balancer has no certificate for the requested name.
    Wrong,
    /// The certificate has expired.
    Expired,
}

impl CertificateState {
    /// Whether the certificate has a known problem.
    #[must_use]
    pub fn is_bad(self) -> bool {
        self > Self::Unverified
    }

    /// Whether every client that verifies certificates rejects it, whichever CAs it trusts.
    #[must_use]
    pub fn is_unusable(self) -> bool {
        self >= Self::Wrong
    }

    /// Whether this result is known to be worse than `other`.
    #[must_use]
    pub fn is_worse_than(self, other: Self) -> bool {
        self.is_bad() && self > other && (self, other) != (Self::Untrusted, Self::Unverified)
    }
}

/// Results by server name and port, in a form that is the same on every node. An absent result is unknown.
pub type Handshakes = BTreeMap<Arc<str>, CertificateState>;

/// The keys of [`Handshakes`] that belong to the site that a group's comparative checks or its probe request.
pub type SiteCertificates = BTreeSet<(GroupId, Arc<str>)>;

/// A summary of the files in HAProxy's certificate directories, whose size does not depend on their number.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct CertificateFiles {
    /// The paths are divided into buckets by their hashes. This is the sum of the hashes in each bucket that has any.
    pub sums: BTreeMap<u8, u32>,
    /// Some of the files that a peer lacks.
    pub unshared: Vec<Arc<str>>,
    /// The hashes of the paths that the node has recently removed.
    pub removed: Vec<u32>,
}
