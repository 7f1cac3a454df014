//! The host signals that `[prevention]` can name, and the rules that raise them.

mod rules;
mod signal;
mod status_page;

pub use rules::*;
pub use signal::*;
pub use status_page::StatusPage;
