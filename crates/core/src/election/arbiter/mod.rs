//! The storage arbiter's role in a group's election: when its vote is acquired, and what the vote allows.

mod lease;
mod outcome;
mod record;
mod requests;

pub(crate) use record::Record;
