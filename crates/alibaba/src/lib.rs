//! The experimental Alibaba Cloud provider, which moves EIPs and route entries through the VPC API.
//!
//! ```text
//!   Alibaba ──> moves (one write, then polls) ──> api ──> sign ──> vipward_sys::http::Pool
//!      ├──────> read, preflight ───────────────────┘ └──> reply: classifies the response
//!      └──────> background: region, credentials and warm connections, from `metadata`
//! ```
//!
//! vipward polls for the end of each step of a move. The polling interval starts at 0.5 s and grows to 2 s.

mod api;
mod background;
mod credentials;
mod metadata;
mod moves;
mod preflight;
mod provider;
mod read;
mod reply;
mod settings;
mod sign;
#[cfg(test)]
mod tests;

pub use credentials::Credentials;
pub use metadata::{instance_id, metadata_url};
pub use provider::Alibaba;
pub use settings::{Address, Group, Node, Settings};
