//! The protocol's data types: messages between nodes, inputs and outputs, and the configuration. Plain data,
//! without rules that need state.

pub(crate) mod address_kind;
pub(crate) mod alarm;
pub(crate) mod arbiter;
pub(crate) mod assignment;
pub(crate) mod call;
pub(crate) mod certificate;
pub(crate) mod check_failure;
pub(crate) mod clearance;
pub(crate) mod command;
pub(crate) mod comparison;
pub(crate) mod config;
pub(crate) mod discovered_inputs;
pub(crate) mod diversion;
pub(crate) mod drill;
pub(crate) mod event;
pub(crate) mod facts;
pub(crate) mod history;
pub(crate) mod host_facts;
pub(crate) mod input;
pub(crate) mod message;
mod names;
pub(crate) mod output;
pub(crate) mod reference;
pub(crate) mod remedy;
pub(crate) mod response;
pub(crate) mod status;
pub(crate) mod supply;
pub(crate) mod timing;
pub(crate) mod types;
pub(crate) mod verdict;
pub(crate) mod vitals;
pub(crate) mod voters;
pub(crate) mod warning;
