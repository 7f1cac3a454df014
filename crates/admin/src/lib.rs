//! Everything that reports on a running daemon: the admin API, the journal and telemetry.

pub mod api;
pub mod journal;
pub mod names;
pub mod telemetry;
