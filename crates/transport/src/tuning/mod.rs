//! Recommends a heartbeat interval based on measured delay and loss.
//!
//! `heartbeat_stats.rs` measures on the heartbeat thread, and `advice.rs` derives the recommendation. Nothing here
//! affects elections: the operator chooses the interval.

mod advice;
mod heartbeat_stats;
#[cfg(test)]
mod tests;

pub use advice::{
    Environment, MIN_OBSERVATION_PERIOD, TimingAdvice, TimingOption, TuningAction, advise,
};
pub use heartbeat_stats::{HeartbeatStats, HeartbeatTracker};
