//! What a node knows of the cluster and of itself, whatever the group.

pub(crate) mod arbiter;
pub(crate) mod bounds;
pub(crate) mod budget;
pub(crate) mod commands;
pub(crate) mod director;
pub(crate) mod electorate;
pub(crate) mod gate;
pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod leases;
pub(crate) mod members;
pub(crate) mod notices;
pub(crate) mod peer;
pub(crate) mod random;
pub(crate) mod shared;
pub(crate) mod vitals;
