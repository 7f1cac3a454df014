//! The subsystems that observe or change the local host.
//!
//! Each starts with `spawn`, which takes a [`Context`]. Those that a reload affects return a `Handle` with
//! a `reload` method.

pub mod checks;
pub mod cleanup;
pub mod consistency;
mod context;
pub mod hooks;
mod json_file;
pub mod kernel;
pub mod lvs;
mod nftables;
mod owner;
mod pacing;
pub mod prevention;
pub mod probe;
mod resets;
pub mod seamless;
pub mod site;
pub mod state;
pub mod webhooks;

pub use context::{Context, update_if_changed};
pub use owner::Owner;
pub use resets::{Reset, ResetReason};
