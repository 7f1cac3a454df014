//! Helpers shared by the tests of vipward's crates. This crate is only ever a dev-dependency.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test code")]

pub mod compat_fixtures;
pub mod fuzz;
pub mod namespace;
pub mod sample_config;
