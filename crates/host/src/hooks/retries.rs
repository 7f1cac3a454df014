//! Schedules further attempts of `on_alarm` commands that have failed.

use std::time::Duration;

use tokio::time::Instant;
use vipward_core::Hook;

/// The delay before each retry, in seconds.
const DELAYS: [u64; 5] = [2, 10, 30, 120, 300];
/// How many hooks may wait for a retry. Further failures are only reported.
const CAPACITY: usize = 64;

/// One run of a hook's commands.
pub(super) struct Attempt {
    pub(super) hook: Hook,
    /// The number of earlier attempts.
    pub(super) number: usize,
    /// The commands that failed in the previous attempt. A retry runs only these.
    pub(super) failed: Vec<Vec<String>>,
}

#[derive(Default)]
pub(super) struct Retries(Vec<(Instant, Attempt)>);

impl Retries {
    /// Schedules the next attempt, if a command has failed and attempts are left.
    pub(super) fn schedule(&mut self, now: Instant, finished: Attempt) {
        if let Some(delay) = DELAYS.get(finished.number)
            && !finished.failed.is_empty()
            && self.0.len() < CAPACITY
        {
            let next = Attempt { number: finished.number + 1, ..finished };
            self.0.push((now + Duration::from_secs(*delay), next));
        }
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.iter().map(|(due, _)| *due).min()
    }

    /// Takes an attempt that is due, after discarding those whose alarm is no longer active.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        is_active: impl Fn(&Hook) -> bool,
    ) -> Option<Attempt> {
        self.0.retain(|(due, attempt)| *due > now || is_active(&attempt.hook));
        let index = self.0.iter().position(|(due, _)| *due <= now)?;
        Some(self.0.remove(index).1)
    }
}
