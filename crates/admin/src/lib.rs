//! The interfaces for observing and operating a running daemon: the admin API, the journal (event log) and telemetry.

pub mod api;
pub mod journal;
pub mod names;
pub mod telemetry;
