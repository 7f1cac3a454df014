//! Connects LVS to the cluster and to the status.

pub(super) mod directors;
pub(super) mod role;
pub(super) mod status;
