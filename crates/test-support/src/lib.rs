//! Helpers shared by the tests of vipward's crates. This crate is only ever a dev-dependency.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test code")]

pub mod compat_fixtures;
pub mod degraded_server;
pub mod fuzz;
pub mod namespace;
pub mod sample_config;

/// Reports that the calling test is skipped because a prerequisite is missing.
///
/// # Panics
///
/// If `VIPWARD_CI` is set: continuous integration must run every test.
pub fn skip(reason: &str) {
    use std::io::Write as _;

    assert!(std::env::var_os("VIPWARD_CI").is_none(), "missing prerequisite: {reason}");
    // Not `eprintln!`, whose output the test harness hides for a test that passes.
    let line =
        format!("\nskipped: {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Reserves a loopback port until the process exits. Connections to it are refused, unless the test listens on it.
///
/// A port that is merely free can be assigned to a different test at any time. The kernel assigns no port to which a
/// socket is bound, and `SO_REUSEADDR` still lets a listener bind to it explicitly.
///
/// # Panics
///
/// If no port is free.
#[must_use]
pub fn reserve_port() -> std::net::SocketAddr {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((std::net::Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    std::mem::forget(socket);
    address
}
