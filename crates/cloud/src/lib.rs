//! The cloud: carries out the core's [`vipward_core::CloudCall`]s through its API, and decides nothing.
//!
//! ```text
//!   CloudCall ──> run ──> Caller::execute ──> Mover (way) ──> ec2, or command: any cloud, by programs
//!                             │                  │
//!   Input::CallFinished <─────┘                  └─ Fence: refused by the clock (not_after), or
//!   Input::Preflight    <── run_preflight           revoked (Ordered), when the request would leave
//! ```
//!
//! `mover` is the seam: all that a cloud has to be able to do. What is here is the same for every
//! cloud; each has a folder of its own, which knows `mover` and nothing else of this one. `way`
//! passes each call to the one whose address it is, so that a group may mix them.

mod call;
pub mod command;
pub mod fence;
mod mover;
mod order;
mod run;
#[cfg(test)]
mod tests;

pub use call::{Caller, Finished, Observer};
pub use mover::{Answer, Mover};
pub use order::{Order, Ordered};
pub use run::{run, run_preflight};

pub use crate::fence::{Clock, Fence};
