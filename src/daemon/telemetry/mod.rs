//! Records and sends the core's events and the subsystems' activity.

pub(super) mod event_sink;
pub(super) mod gauges;
pub(super) mod notifications;
pub(super) mod observers;
mod repeat_filter;
