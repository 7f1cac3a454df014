//! Limits the overlapping requests of a check or a probe.
//!
//! Overlapping requests detect a sudden outage sooner. On a slow site, they would occupy the backend's workers.

pub(crate) struct Pacing {
    /// How many requests may be open when responses stop without warning.
    burst: usize,
    /// Whether the last request kept the site busy beyond the start of the next.
    pub(crate) is_slow: bool,
}

impl Pacing {
    pub(crate) fn new(burst: u128) -> Self {
        Self { burst: burst.try_into().unwrap_or(usize::MAX), is_slow: false }
    }

    pub(crate) fn allows_another(&self, open: usize) -> bool {
        open < if self.is_slow { 1 } else { self.burst }
    }
}
