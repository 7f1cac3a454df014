//! Linux primitives that several of vipward's crates need.

pub mod accounts;
pub mod clock;
pub mod duration;
pub mod executable;
pub mod file;
pub mod http;
pub mod keyed_lock;
pub mod machine_boot;
pub mod main_process;
pub mod mounts;
pub mod netlink;
pub mod process;
pub mod procfs;
pub mod quoting;
pub mod redaction;
pub mod repeats;
pub mod sock_diag;
pub mod socket;
pub mod systemd;
pub mod tcp_table;
pub mod terminal;
pub mod tick;
