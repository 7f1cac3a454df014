//! How regularly one peer is heard.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{BootId, SendNumber, Timestamp};

/// By how much heartbeats are late: counted up to each of these, in milliseconds.
const LATE_MS: [u32; 22] = [
    1, 2, 3, 5, 7, 10, 15, 20, 30, 40, 50, 70, 100, 150, 200, 300, 400, 500, 700, 1_000, 2_000,
    3_000,
];

/// Who was silent for longer was gone: no interval takes that for anything else.
const GONE: Duration = Duration::from_secs(3);

/// What was counted of one peer.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Heard {
    /// For how many seconds.
    pub seconds: u64,
    /// How many heartbeats came.
    pub heartbeats: u64,
    /// How many were lost one at a time, over all links.
    pub lost: u64,
    /// How many were late by up to so many milliseconds, and by more than the key before.
    pub late: BTreeMap<u32, u64>,
    /// How often the peer was gone for seconds.
    pub gone: u64,
}

impl Heard {
    /// How many were late by more than that.
    #[must_use]
    pub fn later_than(&self, limit: Duration) -> u64 {
        let beyond = |ms: u32| Duration::from_millis(ms.into()) > limit;
        self.late.iter().filter(|(ms, _)| beyond(**ms)).map(|(_, count)| count).sum()
    }

    /// The most by which one was late.
    #[must_use]
    pub fn latest(&self) -> Duration {
        self.late
            .last_key_value()
            .map_or(Duration::ZERO, |(ms, _)| Duration::from_millis((*ms).into()))
    }
}

/// Listens to one peer.
#[derive(Debug, Default)]
pub struct Hearing {
    /// The interval in force: what was counted at another one says nothing of this one.
    interval: Duration,
    since: Option<Timestamp>,
    last: Option<(BootId, SendNumber, Timestamp)>,
    heartbeats: u64,
    lost: u64,
    late: [u64; LATE_MS.len()],
    gone: u64,
}

impl Hearing {
    /// The first copy of a heartbeat has come.
    pub fn heard(&mut self, now: Timestamp, interval: Duration, boot: BootId, send: SendNumber) {
        if interval != self.interval {
            *self = Self { interval, ..Self::default() };
        }
        self.since.get_or_insert(now);
        let before = match self.last {
            Some((of, last, at)) if of == boot => Some((last, at)),
            // Another life: the time between the two is no silence of either.
            Some(_) | None => None,
        };
        if before.is_some_and(|(last, _)| send <= last) {
            return; // A copy that was overtaken.
        }
        self.last = Some((boot, send, now));
        self.heartbeats += 1;
        if let Some((last, at)) = before {
            self.count(now.since(at), send.0 - last.0 - 1);
        }
    }

    /// One came so long after the one before, whose numbers are so far apart.
    fn count(&mut self, gap: Duration, between: u64) {
        if gap > GONE {
            self.gone += 1;
            return;
        }
        // Other messages take numbers as well, so what was lost shows in the time, too.
        let intervals = (gap + self.interval / 2).as_nanos() / self.interval.as_nanos().max(1);
        let missing = u64::try_from(intervals).unwrap_or(u64::MAX).saturating_sub(1).min(between);
        // One alone is chance, and a shorter interval has more of them in the same time. Several in a row are a
        // path, or a machine, that was away.
        let expected = if missing == 1 { self.interval * 2 } else { self.interval };
        self.lost += u64::from(missing == 1);
        let late = gap.saturating_sub(expected);
        let fits = |ms: &u32| late <= Duration::from_millis((*ms).into());
        let place = LATE_MS.iter().position(fits).unwrap_or(LATE_MS.len() - 1);
        if let Some(count) = self.late.get_mut(place) {
            *count += 1;
        }
    }

    /// What was counted so far.
    #[must_use]
    pub fn so_far(&self, now: Timestamp) -> Heard {
        let counted = LATE_MS.iter().copied().zip(self.late);
        Heard {
            seconds: self.since.map_or(0, |since| now.since(since).as_secs()),
            heartbeats: self.heartbeats,
            lost: self.lost,
            late: counted.filter(|(_, count)| *count > 0).collect(),
            gone: self.gone,
        }
    }
}
