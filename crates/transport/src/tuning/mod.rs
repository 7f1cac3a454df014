//! Which heartbeat interval a cluster bears, from how regularly its nodes hear each other.
//!
//! `heard.rs` counts, on the heartbeat thread, how late heartbeats are and how many are lost; `advice.rs` makes an
//! interval of that. Nothing here decides anything about elections: the interval is the operator's.

mod advice;
mod heard;
#[cfg(test)]
mod tests;

pub use advice::{Advice, Choice, Verdict, advise};
pub use heard::{Heard, Hearing};
