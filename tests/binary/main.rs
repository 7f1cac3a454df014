//! Black-box tests of the `vipward` binary: commands, exit codes, the daemon's responses, and
//! invalid input. Only `conformance` calls the code under test directly.
//!
//! Every cluster has its own directory and its own range in 127.0.0.0/8, so the tests run in
//! parallel. They wait for conditions, with deadlines that allow for a busy machine.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // Helpers outside #[test].

mod admin;
mod arbiter;
mod bad_input;
mod cloud_faults;
mod commands;
mod comparative;
mod configuration;
mod conformance;
mod consistency;
mod credentials;
mod daemon;
mod demo;
mod demo_keep;
mod drills;
mod earlier;
mod failover;
mod fixture;
mod hooks;
mod hostile;
mod import;
mod init;
mod ipv6;
mod membership;
mod next_start;
mod notifications;
mod owners;
mod preflight;
mod programs;
mod reload;
mod restart_keys;
mod secondary;
mod secrets;
mod service;
mod simulated_cloud;
mod sites;
mod stored_formats;
mod switchover;
mod sync;
mod sync_trust;
mod threats;
mod tls;
mod traces;
mod verdict;
mod wait;
mod watchdog;
