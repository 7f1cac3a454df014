//! Which connections may stay: whoever asks nothing makes room for those who do.

use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio_util::sync::CancellationToken;

/// Connections at a time.
const SEATS: usize = 128;
/// Of these, from one address.
const PER_SOURCE: usize = 64;

/// The connections that are open.
#[derive(Debug, Default)]
pub(super) struct Seats {
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    /// Counts connections, and ends of answers.
    count: u64,
    places: Vec<Place>,
}

#[derive(Debug)]
struct Place {
    id: u64,
    /// `None` over the operators' socket.
    source: Option<IpAddr>,
    asked: bool,
    /// Answers under way.
    answers: u32,
    /// The lower, the longer it has been silent.
    silent_since: u64,
    hangup: CancellationToken,
}

/// What a new connection finds.
#[derive(Debug)]
pub(super) enum Room {
    /// A free seat.
    Free(Seat),
    /// That of a silent one, which was hung up.
    Made(Seat),
    /// None: all are being answered.
    Full,
}

impl Seats {
    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a connection in. Where there are too many, the one that has been silent for longest has to go: one of
    /// the same source if that has too many itself.
    pub(super) fn take(self: &Arc<Self>, from: Option<IpAddr>) -> Room {
        let source = from.map(source);
        let mut taken = self.taken();
        let of_source = |place: &Place| source.is_some() && place.source == source;
        let crowded = taken.places.iter().filter(|place| of_source(place)).count() >= PER_SOURCE;
        let full = crowded || taken.places.len() >= SEATS;
        if full {
            let places = taken.places.iter().enumerate();
            let silent = places.filter(|(_, place)| place.answers == 0);
            let may_go = silent.filter(|(_, place)| !crowded || of_source(place));
            let Some((oldest, _)) = may_go.min_by_key(|(_, place)| place.silent_since) else {
                return Room::Full;
            };
            taken.places.swap_remove(oldest).hangup.cancel();
        }
        taken.count += 1;
        let (id, hangup) = (taken.count, CancellationToken::new());
        let seat = Seat { seats: Arc::clone(self), id, hangup: hangup.clone() };
        let (asked, answers) = (false, 0);
        taken.places.push(Place { id, source, asked, answers, silent_since: id, hangup });
        if full { Room::Made(seat) } else { Room::Free(seat) }
    }
}

/// An IPv6 network is as good as one address: whoever has one has them all.
fn source(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        IpAddr::V4(ip) => IpAddr::V4(ip),
    }
}

/// That of one connection, free again when it is dropped.
#[derive(Debug)]
pub(super) struct Seat {
    seats: Arc<Seats>,
    id: u64,
    hangup: CancellationToken,
}

impl Seat {
    fn with<T>(&self, what: impl FnOnce(&mut Place, u64) -> T) -> Option<T> {
        let mut taken = self.seats.taken();
        taken.count += 1;
        let now = taken.count;
        taken.places.iter_mut().find(|place| place.id == self.id).map(|place| what(place, now))
    }

    /// Ends when another needs the seat.
    pub(super) async fn hung_up(&self) {
        self.hangup.cancelled().await;
    }

    /// Whether anything was asked yet.
    pub(super) fn has_asked(&self) -> bool {
        self.with(|place, _| place.asked).unwrap_or_default()
    }

    /// A question has come: the connection stays until it has its answer.
    pub(super) fn answer(self: &Arc<Self>) -> Answering {
        self.with(|place, _| {
            place.asked = true;
            place.answers += 1;
        });
        Answering(Arc::clone(self))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.taken().places.retain(|place| place.id != self.id);
    }
}

/// As long as it lives, an answer is under way.
#[derive(Debug)]
pub(super) struct Answering(Arc<Seat>);

impl Answering {
    /// The body of that answer, which ends with it.
    pub(super) fn with(self, body: Body) -> Answer {
        Answer { body, _answering: self }
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.with(|place, now| {
            place.answers -= 1;
            place.silent_since = now;
        });
    }
}

/// A body whose connection stays until all of it is sent.
#[derive(Debug)]
pub(super) struct Answer {
    body: Body,
    _answering: Answering,
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(host: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, host]))
    }

    fn take(seats: &Arc<Seats>, host: u8) -> Arc<Seat> {
        match seats.take(from(host)) {
            Room::Free(seat) | Room::Made(seat) => Arc::new(seat),
            Room::Full => panic!("no room for {host}"),
        }
    }

    #[test]
    fn the_silent_make_room_and_the_answered_stay() {
        let seats = Arc::new(Seats::default());
        let streaming = take(&seats, 1);
        let answering = streaming.answer();
        let silent: Vec<_> = (0..127).map(|at| take(&seats, 2 + at % 2)).collect();
        assert!(!silent[0].hangup.is_cancelled());
        assert!(matches!(seats.take(from(9)), Room::Made(_)));
        assert!(silent[0].hangup.is_cancelled() && !silent[1].hangup.is_cancelled());
        assert!(!streaming.hangup.is_cancelled());
        // Once it has its answer, it is the last of the silent ones.
        drop(answering);
        let more: Vec<_> = (0..127).map(|at| take(&seats, 4 + at % 3)).collect();
        assert!(silent.iter().all(|it| it.hangup.is_cancelled()) && more.len() == 127);
        assert!(!streaming.hangup.is_cancelled());
    }

    #[test]
    fn one_source_takes_no_seat_of_the_others() {
        let seats = Arc::new(Seats::default());
        let other = take(&seats, 1);
        let greedy: Vec<_> = (0..1000).map(|_| take(&seats, 2)).collect();
        assert!(!other.hangup.is_cancelled());
        let left = greedy.iter().filter(|it| !it.hangup.is_cancelled()).count();
        assert_eq!(left, PER_SOURCE);
        // Where all of its own are being answered, it has to wait.
        let _answers: Vec<_> = greedy.iter().map(Seat::answer).collect();
        assert!(matches!(seats.take(from(2)), Room::Full));
        assert!(matches!(seats.take(from(3)), Room::Free(_)));
        let one = |host: u16| IpAddr::from([0x2001, 0xdb8, 0, 1, host, 0, 0, 1]);
        assert_eq!(source(one(1)), source(one(2)));
    }
}
