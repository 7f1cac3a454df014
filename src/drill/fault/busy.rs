//! Generates CPU load with two spinning threads per CPU.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use vipward_sys::clock;

/// The spinning threads. They stop when this value is dropped, and at the latest with the process.
pub(in crate::drill) struct BusyLoops(Arc<AtomicBool>);

impl BusyLoops {
    pub(super) fn start(lasts: Duration) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let until = clock::now() + lasts;
        let processors = thread::available_parallelism().map_or(1, std::num::NonZero::get);
        for _ in 0..processors * 2 {
            let over = Arc::clone(&over);
            // If a thread cannot be started, the others still generate load.
            let _ = thread::Builder::new().name("busy".to_owned()).spawn(move || {
                while !over.load(Ordering::Relaxed) && clock::now() < until {
                    (0..10_000).for_each(|_| std::hint::spin_loop());
                }
            });
        }
        Self(over)
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
