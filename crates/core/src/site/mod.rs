//! Judges one request to the load balancer: whether it serves, fails, or the evidence is insufficient.
//!
//! ```text
//!  Observation + ListenerFacts ──> judge ──> Judgement ──> RunOutcome, which the nodes compare
//! ```

mod judge;
mod observation;
mod supply;
#[cfg(test)]
mod tests;

pub use judge::{Doubt, Failure, Judgement, Purpose, judge};
pub use observation::{ListenerFacts, Observation, Reply};
pub use supply::{Candidate, SupplyStep, TrialResult, next_supply_step};
