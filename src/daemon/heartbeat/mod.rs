//! The heartbeat thread, which runs the core and the links.

pub(super) mod event_loop;
pub(super) mod inbox;
pub(super) mod queues;
mod realtime;
pub(super) mod thread;
mod timer;
