//! Replay protection: accepts each sequence number once, even if requests arrive out of order.
//!
//! Each link uses two connections in rotation, so numbers arrive slightly out of order. A sliding window, as in IPsec
//! (RFC 4303 section 3.4.3), accepts each number once and nothing older than its left edge. Windows last as long as
//! this process; this node's boot ID prevents replay of older requests.

use std::collections::{HashSet, VecDeque};

use vipward_core::{BootId, LinkId};

/// The window's size in sequence numbers. Fetches (`fetch.rs`) share these numbers with heartbeats, and use at most one
/// per millisecond. A heartbeat that arrives eight seconds late is therefore still within the window.
const WINDOW_SIZE: u64 = 8192;
const BITMAP_WORDS: usize = (WINDOW_SIZE / 64) as usize;

/// Limit on the boot IDs accepted from one sender at a time. A restart needs only two. The limit is higher so that the
/// core can detect two processes that run under the same node name.
const MAX_ACTIVE_BOOTS: usize = 4;

/// Limit on the evicted boot IDs that are remembered, so that their requests stay rejected. A sender that restarts
/// every second reaches the limit within a day.
const MAX_RETIRED_BOOTS: usize = 65_536;

/// The sequence numbers accepted on one link from one boot ID.
#[derive(Clone, Debug)]
struct Window {
    highest: u64,
    /// Bit `n % WINDOW_SIZE` is set if `n` was accepted. Valid only for numbers within the window.
    seen: [u64; BITMAP_WORDS],
}

impl Default for Window {
    fn default() -> Self {
        Self { highest: 0, seen: [0; BITMAP_WORDS] }
    }
}

impl Window {
    /// Whether `number` is accepted: it is new, and not older than the window.
    fn accept(&mut self, number: u64) -> bool {
        if number > self.highest {
            // Advance the window, and clear the bits of the old numbers that drop out of it.
            for passed in 1..=(number - self.highest).min(WINDOW_SIZE) {
                self.set(self.highest.wrapping_add(passed), false);
            }
            self.highest = number;
        } else if self.highest - number >= WINDOW_SIZE || self.is_set(number) || number == 0 {
            return false;
        }
        self.set(number, true);
        true
    }

    fn is_set(&self, number: u64) -> bool {
        let bit = number % WINDOW_SIZE;
        self.seen.get(Self::word(bit)).is_some_and(|word| word >> (bit % 64) & 1 == 1)
    }

    fn set(&mut self, number: u64, on: bool) {
        let bit = number % WINDOW_SIZE;
        if let Some(word) = self.seen.get_mut(Self::word(bit)) {
            let mask = 1 << (bit % 64);
            *word = if on { *word | mask } else { *word & !mask };
        }
    }

    fn word(bit: u64) -> usize {
        usize::try_from(bit / 64).unwrap_or(0)
    }
}

/// The replay windows for one sender, by boot ID and link.
#[derive(Debug, Default)]
pub(super) struct ReplayWindows {
    /// The active boot IDs, newest last, each with one window per link.
    active: VecDeque<(BootId, Vec<Window>)>,
    /// Boot IDs that newer ones have evicted. All their requests are rejected.
    retired: HashSet<BootId>,
    /// The retired boot IDs, oldest first.
    retired_order: VecDeque<BootId>,
}

impl ReplayWindows {
    /// Returns whether the sequence number is accepted, which happens at most once per boot ID and link.
    ///
    /// Call this only for authenticated requests that name this node's current boot ID.
    pub(super) fn accept(&mut self, boot: BootId, link: LinkId, number: u64) -> bool {
        if self.retired.contains(&boot) {
            return false;
        }
        if !self.active.iter().any(|(id, _)| *id == boot) {
            self.add_boot(boot);
        }
        let Some((_, links)) = self.active.iter_mut().find(|(id, _)| *id == boot) else {
            return false;
        };
        if links.len() <= link.index() {
            links.resize_with(link.index() + 1, Window::default);
        }
        links.get_mut(link.index()).is_some_and(|window| window.accept(number))
    }

    fn add_boot(&mut self, boot: BootId) {
        self.active.push_back((boot, Vec::new()));
        if self.active.len() > MAX_ACTIVE_BOOTS
            && let Some((evicted, _)) = self.active.pop_front()
        {
            self.retired.insert(evicted);
            self.retired_order.push_back(evicted);
        }
        if self.retired_order.len() > MAX_RETIRED_BOOTS
            && let Some(oldest) = self.retired_order.pop_front()
        {
            self.retired.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LINK: LinkId = LinkId(0);

    #[test]
    fn reordered_sequence_numbers_are_accepted_once() {
        let mut windows = ReplayWindows::default();
        for number in [2, 1, 4, 3, 5] {
            assert!(windows.accept(BootId(1), LINK, number), "{number}");
        }
        for number in 0..=5 {
            assert!(!windows.accept(BootId(1), LINK, number), "{number}");
        }
        // Each link and each boot ID has its own window.
        assert!(windows.accept(BootId(1), LinkId(1), 1));
        assert!(windows.accept(BootId(2), LINK, 1));
    }

    #[test]
    fn sequence_numbers_older_than_the_replay_window_are_rejected() {
        let mut windows = ReplayWindows::default();
        assert!(windows.accept(BootId(1), LINK, 1_000_000));
        assert!(!windows.accept(BootId(1), LINK, 1_000_000 - WINDOW_SIZE));
        assert!(windows.accept(BootId(1), LINK, 1_000_000 - WINDOW_SIZE + 1));
        assert!(windows.accept(BootId(1), LINK, u64::MAX));
        assert!(!windows.accept(BootId(1), LINK, u64::MAX));
    }

    #[test]
    fn old_boot_id_is_rejected_after_newer_ones_evict_it() {
        let mut windows = ReplayWindows::default();
        for boot in 1..=10 {
            assert!(windows.accept(BootId(boot), LINK, 1));
        }
        for boot in 1..=6 {
            assert!(!windows.accept(BootId(boot), LINK, 2), "{boot}");
        }
        assert!(windows.accept(BootId(7), LINK, 2));
    }

    proptest! {
        #[test]
        fn no_sequence_number_is_ever_accepted_twice(
            numbers in prop::collection::vec(1u64..3 * WINDOW_SIZE, 0..2_000),
        ) {
            let mut windows = ReplayWindows::default();
            let mut accepted = HashSet::new();
            for number in numbers {
                if windows.accept(BootId(1), LINK, number) {
                    prop_assert!(accepted.insert(number));
                }
            }
        }
    }
}
