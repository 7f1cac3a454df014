//! Starts and stops the daemon and its subsystems.

pub(super) mod identity;
mod previous_service;
pub(super) mod start;
pub(super) mod startup_checks;
pub(super) mod subsystems;
mod watchdog;
