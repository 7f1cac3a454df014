//! The event loop's deadline timer. It fires once, never early, and counts time that the machine spent suspended.
//!
//! Tokio's timers wake a thread several times for a deadline more than 64 ms away, and round it up to the next
//! millisecond.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use vipward_core::Timestamp;
use vipward_sys::clock;

/// The maximum duration of a single wait.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

/// A `timerfd` on the boot-time clock.
pub(super) struct Timer {
    timer: AsyncFd<std::os::fd::OwnedFd>,
    /// The deadline for which the timer is armed.
    set: Option<Timestamp>,
}

impl Timer {
    /// Creates a timer that is registered with the current Tokio runtime.
    #[allow(
        deprecated,
        reason = "what it is deprecated for an `OwnedFd` cannot do; the new one is unsafe"
    )]
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Self { timer: AsyncFd::with_interest(timer, Interest::READABLE)?, set: None })
    }

    /// Waits until `deadline`, but for at most [`MAX_WAIT`].
    pub(super) async fn wait(&mut self, deadline: Timestamp) {
        let left = deadline.left(clock::now()).min(MAX_WAIT);
        if left.is_zero() {
            return;
        }

        if self.set != Some(deadline) {
            if self.set_to(left).is_err() {
                return tokio::time::sleep(left).await;
            }
            self.set = Some(deadline);
        }

        // The timer need not be read, because arming it again resets it.
        let _ = poll_fn(|context| self.timer.poll_read_ready(context)).await;
        self.set = None;
    }

    fn set_to(&self, left: Duration) -> rustix::io::Result<()> {
        // Clear any readiness from an earlier deadline. Only this thread polls the kernel, so no
        // event can arrive before the timer is armed.
        let _ = self
            .timer
            .try_io(Interest::READABLE, |_| Err::<(), _>(io::ErrorKind::WouldBlock.into()));

        let none = Timespec { tv_sec: 0, tv_nsec: 0 };
        let seconds = i64::try_from(left.as_secs()).unwrap_or(i64::MAX);
        let once = Timespec { tv_sec: seconds, tv_nsec: left.subsec_nanos().into() };
        let time = Itimerspec { it_interval: none, it_value: once };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &time).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_timer_fires_at_the_most_recently_set_deadline() {
        let mut timer = Timer::new().unwrap();
        let start = clock::now();

        // Cancel a wait, as an arriving message does, and then wait for earlier deadlines.
        let far = timer.wait(start + Duration::from_secs(60));
        tokio::time::timeout(Duration::from_millis(5), far).await.unwrap_err();

        for deadline in [20, 40].map(|ms| start + Duration::from_millis(ms)) {
            timer.wait(deadline).await;
            let late = clock::now().since(deadline);
            assert!(clock::now() >= deadline && late < Duration::from_secs(10), "{late:?}");
        }
        timer.wait(start).await; // A deadline in the past returns immediately.
    }

    #[tokio::test]
    async fn an_earlier_expiry_does_not_end_the_next_wait() {
        let mut timer = Timer::new().unwrap();
        timer.set_to(Duration::from_millis(1)).unwrap();
        let rung = tokio::time::timeout(Duration::from_secs(10), timer.timer.readable());
        rung.await.unwrap().unwrap().retain_ready();

        let deadline = clock::now() + Duration::from_millis(50);
        timer.wait(deadline).await;
        assert!(clock::now() >= deadline);
    }
}
