//! Serves the admin API: queries, operator commands, and the advice that follows them.

mod commands;
mod core_query;
mod departure;
mod details;
pub(super) mod divert;
pub(super) mod drills;
mod failback;
pub(super) mod handler;
pub(super) mod journals;
pub(super) mod overload;
mod refusals;
pub(super) mod socket_link;
mod status_feed;
pub(super) mod sync;
pub(super) mod tuning;
pub(super) mod warnings;
