//! Supports the links to the peers: their certificates, their local addresses, and the peers' queries.

pub(super) mod certificates;
pub(super) mod listen_watch;
pub(super) mod queries;
