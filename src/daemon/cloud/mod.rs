//! Connects the address providers and the storage arbiter.

pub(super) mod arbiter_findings;
pub(super) mod former_arbiter;
pub(super) mod providers;
