//! The subsystems that observe or change the local host.

pub mod checks;
pub mod consistency;
pub mod hooks;
pub mod kernel;
pub mod lvs;
pub mod prevention;
pub mod seamless;
pub mod state;
