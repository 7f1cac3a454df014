//! A link's connection pool, which selects the connection for each request.

use std::collections::VecDeque;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::wire::RequestKind;

/// Number of connections kept open and used in rotation.
const MAX_IDLE_CONNECTIONS: usize = 2;

/// Limit on concurrent requests per class, each on its own connection. Classes never wait for each other, because
/// voters delay votes and commands can run for long. Excess vote requests are queued (`vote_queue.rs`); other excess
/// requests are dropped.
const MAX_IN_FLIGHT: usize = 4;

/// A group of request kinds with similar response times.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RequestClass {
    /// Answered at once, repeated soon.
    State,
    /// Held back for up to one heartbeat interval.
    Vote,
    /// Answered when it is done.
    Command,
}

impl RequestClass {
    fn of(kind: RequestKind) -> Self {
        match kind {
            RequestKind::Heartbeat | RequestKind::Resign => Self::State,
            RequestKind::Vote => Self::Vote,
            RequestKind::Operator => Self::Command,
        }
    }
}

/// The connections of one link, and the requests that they carry.
#[derive(Debug)]
pub(super) struct Pool<Conn> {
    /// The one that rested longest first.
    idle: VecDeque<Conn>,
    /// Connections open or being opened, busy and idle ones.
    open: usize,
    /// Requests under way, oldest first.
    busy: VecDeque<InFlightRequest>,
    requests: u64,
}

#[derive(Debug)]
struct InFlightRequest {
    class: RequestClass,
    number: u64,
    since: Instant,
    give_way: CancellationToken,
}

impl<Conn> Default for Pool<Conn> {
    fn default() -> Self {
        Self { idle: VecDeque::new(), open: 0, busy: VecDeque::new(), requests: 0 }
    }
}

/// How the next request goes out.
#[derive(Debug)]
pub(super) enum Checkout<Conn> {
    /// On this connection; if `spare`, another is to be opened beside it.
    Reused {
        /// The connection.
        line: Conn,
        /// The place of the other is taken already.
        spare: bool,
    },
    /// On a new connection, whose place is taken already.
    Dial,
    /// Not at all.
    Full,
}

impl<Conn> Pool<Conn> {
    /// A connection for a request. Where too many wait, the oldest heartbeat gives way to the
    /// next if it was begun before the time that `stuck_before` tells.
    pub(super) fn checkout(
        &mut self,
        kind: RequestKind,
        is_open: impl FnMut(&Conn) -> bool,
        stuck_before: impl FnOnce() -> Option<Instant>,
    ) -> Checkout<Conn> {
        self.idle.retain(is_open);
        if let Some(line) = self.idle.pop_front() {
            let spare = self.open < MAX_IDLE_CONNECTIONS;
            if spare {
                self.enter();
            }
            return Checkout::Reused { line, spare };
        }
        let class = RequestClass::of(kind);
        let mut waiting = self.busy.iter().filter(|busy| busy.class == class);
        if waiting.clone().count() >= MAX_IN_FLIGHT {
            let oldest = waiting.next().filter(|_| class == RequestClass::State);
            let stuck = oldest.zip(stuck_before()).filter(|(busy, before)| busy.since < *before);
            let Some((busy, _)) = stuck else { return Checkout::Full };
            busy.give_way.cancel();
            let number = busy.number;
            self.end(number);
        }
        self.enter();
        Checkout::Dial
    }

    /// Takes a connection back, to be used again. Those beyond what is kept are closed.
    pub(super) fn keep(&mut self, line: Conn) {
        if self.idle.len() < MAX_IDLE_CONNECTIONS {
            self.idle.push_back(line);
        }
    }

    /// Takes a new connection in the place of one that `is_old`.
    pub(super) fn replace(&mut self, line: Conn, is_old: impl Fn(&Conn) -> bool) {
        if let Some(old) = self.idle.iter().position(is_old) {
            self.idle.remove(old);
        }
        self.keep(line);
    }

    /// Empties the pool of what rests.
    pub(super) fn take_idle(&mut self) -> VecDeque<Conn> {
        std::mem::take(&mut self.idle)
    }

    /// A connection is being opened.
    pub(super) fn enter(&mut self) {
        self.open += 1;
    }

    /// A connection has ended.
    pub(super) fn leave(&mut self) {
        self.open = self.open.saturating_sub(1);
    }

    /// A request is under way. It is to end when the token says so.
    pub(super) fn begin(&mut self, kind: RequestKind, now: Instant) -> (u64, CancellationToken) {
        self.requests += 1;
        let (number, give_way) = (self.requests, CancellationToken::new());
        let class = RequestClass::of(kind);
        self.busy.push_back(InFlightRequest {
            class,
            number,
            since: now,
            give_way: give_way.clone(),
        });
        (number, give_way)
    }

    /// That request has ended.
    pub(super) fn end(&mut self, number: u64) {
        self.busy.retain(|busy| busy.number != number);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn checkout(pool: &mut Pool<u8>, kind: RequestKind, stuck_before: Instant) -> Checkout<u8> {
        pool.checkout(kind, |_| true, || Some(stuck_before))
    }

    #[tokio::test]
    async fn connections_are_used_in_turn_and_a_second_is_opened() {
        let (mut pool, now) = (Pool::default(), Instant::now());
        assert!(matches!(checkout(&mut pool, RequestKind::Heartbeat, now), Checkout::Dial));
        pool.keep(1);
        let Checkout::Reused { line: 1, spare: true } =
            checkout(&mut pool, RequestKind::Heartbeat, now)
        else {
            panic!()
        };
        pool.keep(2);
        pool.keep(1);
        for expected in [2, 1, 2, 1] {
            let Checkout::Reused { line, spare: false } =
                checkout(&mut pool, RequestKind::Vote, now)
            else {
                panic!()
            };
            assert_eq!(line, expected);
            pool.keep(line);
        }
    }

    #[tokio::test]
    async fn the_oldest_stuck_request_gives_way_and_a_fresh_one_does_not() {
        let (mut pool, now) = (Pool::<u8>::default(), Instant::now());
        let mut tokens = Vec::new();
        for kind in [RequestKind::Operator, RequestKind::Vote]
            .into_iter()
            .chain([RequestKind::Heartbeat; 4])
        {
            assert!(matches!(checkout(&mut pool, kind, now), Checkout::Dial));
            tokens.push(pool.begin(kind, now).1);
        }
        assert!(matches!(checkout(&mut pool, RequestKind::Heartbeat, now), Checkout::Full));
        let later = now + Duration::from_millis(1);
        assert!(matches!(checkout(&mut pool, RequestKind::Heartbeat, later), Checkout::Dial));
        let gave_way: Vec<_> = tokens.iter().map(CancellationToken::is_cancelled).collect();
        assert_eq!(gave_way, [false, false, true, false, false, false]);
    }

    #[tokio::test]
    async fn votes_and_commands_never_take_the_place_of_heartbeats() {
        let (mut pool, now) = (Pool::<u8>::default(), Instant::now());
        let later = now + Duration::from_millis(1);
        for kind in [RequestKind::Vote, RequestKind::Operator] {
            for _ in 0..4 {
                assert!(matches!(checkout(&mut pool, kind, later), Checkout::Dial));
                pool.begin(kind, now);
            }
            // They are held back, not stuck: none gives way.
            assert!(matches!(checkout(&mut pool, kind, later), Checkout::Full));
        }
        assert!(matches!(checkout(&mut pool, RequestKind::Heartbeat, now), Checkout::Dial));
    }
}
