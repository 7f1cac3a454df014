//! The host signals that `[prevention]` can name, and the rules that raise them.

mod rules;
mod signal;

pub use rules::*;
pub use signal::*;
