//! The words of the protocol: what nodes say to each other, what is asked of the surroundings, and
//! what a file configures. Plain data; no rule that needs a state.

pub(crate) mod arbiter;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod drain;
pub(crate) mod drill;
pub(crate) mod event;
pub(crate) mod input;
pub(crate) mod kind;
pub(crate) mod message;
pub(crate) mod output;
pub(crate) mod reference;
pub(crate) mod status;
pub(crate) mod timing;
pub(crate) mod types;
pub(crate) mod verdict;
pub(crate) mod vitals;
pub(crate) mod voters;
