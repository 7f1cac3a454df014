//! The record of a storage arbiter in a group: when its vote is taken, and what it gives.

mod drive;
mod explain;
mod outcome;
mod record;

pub(crate) use record::Record;
