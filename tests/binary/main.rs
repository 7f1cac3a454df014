//! The `vipward` binary from outside: its commands and exit codes, its daemons and what they
//! answer, and what they make of bad input. Only `conformance` calls into the program.
//!
//! Every cluster has a network of its own in 127.0.0.0/8 and a directory of its own, so the tests
//! run beside each other. They wait for conditions; a deadline is for a machine that is busy.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // Helpers outside #[test].

mod admin;
mod arbiter;
mod bad_input;
mod cloud_faults;
mod commands;
mod configuration;
mod conformance;
mod credentials;
mod daemon;
mod demo;
mod demo_keep;
mod earlier;
mod failover;
mod fixture;
mod gate;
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
mod service;
mod simulated_cloud;
mod sites;
mod switchover;
mod sync;
mod sync_trust;
mod threats;
mod tls;
mod traces;
mod verdict;
mod wait;
mod watchdog;
