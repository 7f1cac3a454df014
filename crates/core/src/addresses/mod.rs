//! A group's addresses: in the cloud and in this machine's kernel.

pub(crate) mod allow_rule;
pub(crate) mod authority;
pub(crate) mod held_outputs;
pub(crate) mod kernel;
pub(crate) mod ownership;
