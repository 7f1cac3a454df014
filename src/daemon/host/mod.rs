//! Connects the subsystems that watch or change this machine's kernel.

pub(super) mod bridge;
pub(super) mod facts;
pub(super) mod monitoring;
pub(super) mod network_watch;
pub(super) mod resets;
