//! Queries to systemd over D-Bus.

mod bus;
#[cfg(test)]
mod fake_bus;
mod manager;
mod unit;

pub use bus::{BusError, system_bus};
pub use manager::{is_restarting, is_shutting_down};
pub use unit::{UnitCheck, UnitError};
