//! Measures the client outage with open-loop HTTP requests, sent at fixed times regardless of earlier ones. A client
//! that waited for each response would see a whole outage as one lost request.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use vipward_host::probe::{addresses, is_any_local};
use vipward_sys::http::{HttpClient, HttpError, HttpTarget};

/// The time between requests.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// A request without a response after this time counts as lost.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Lost requests that are at most this far apart belong to the same outage.
const MAX_GAP_IN_OUTAGE: Duration = Duration::from_secs(1);
/// A request that is sent later than this counts as late, and is no evidence that the service was available.
const MAX_SEND_DELAY: Duration = Duration::from_millis(25);

/// One request. Its times are relative to the prober's start.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Request {
    due: Duration,
    sent: Duration,
    ended: Duration,
    missed: Option<ProbeFailure>,
    /// Whether the VIP was on the prober's own host, so that the request did not take the clients' path.
    is_local: bool,
}

impl Request {
    fn is_late(&self) -> bool {
        self.sent.saturating_sub(self.due) > MAX_SEND_DELAY
    }
}

/// Sends a request every 50 ms until it is dropped.
#[derive(Debug)]
pub struct Prober {
    seen: Arc<Mutex<Vec<Request>>>,
    begun: Instant,
    _running: AbortOnDropHandle<()>,
}

impl Prober {
    /// Starts probing `target`.
    #[must_use]
    pub fn start(target: HttpTarget) -> Self {
        let (seen, begun) = (Arc::default(), Instant::now());
        let running = tokio::spawn(ask(target, begun, Arc::clone(&seen)));
        Self { seen, begun, _running: AbortOnDropHandle::new(running) }
    }

    /// Returns the time since the prober started.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Waits for the requests in flight, and summarizes those that were scheduled from `from` until this call.
    pub async fn wait_for_results(&self, from: Duration) -> ProbeResults {
        let until = self.elapsed();
        let all_ended = || {
            let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            let ended = seen.iter().filter(|request| request.due < until).count();
            PROBE_INTERVAL * u32::try_from(ended).unwrap_or(u32::MAX) >= until
        };

        let deadline = Instant::now() + PROBE_TIMEOUT + PROBE_INTERVAL;
        while !all_ended() && Instant::now() < deadline {
            sleep(PROBE_INTERVAL).await;
        }

        self.measured(from, until)
    }

    /// Summarizes the completed requests that were scheduled in `from..until`, measured from the prober's start.
    #[must_use]
    pub fn measured(&self, from: Duration, until: Duration) -> ProbeResults {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        seen.retain(|request| (from..until).contains(&request.due));
        seen.sort_unstable_by_key(|request| request.due);
        ProbeResults::of(&seen)
    }
}

/// The reason why a request was lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ProbeFailure {
    /// The connection was refused.
    Refused,
    /// The connection broke.
    Reset,
    /// No response arrived in time.
    Timeout,
    /// The status, the body or the certificate was not the expected one.
    Status,
}

/// Sends one request on a new connection, as a client would. Returns `None` on success.
async fn probe(client: &HttpClient) -> Option<ProbeFailure> {
    match client.get().await.err()? {
        HttpError::Status(_) | HttpError::Body | HttpError::Certificate(_) => {
            Some(ProbeFailure::Status)
        }
        HttpError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Some(ProbeFailure::Refused)
        }
        HttpError::Io(error) if error.kind() == io::ErrorKind::TimedOut => {
            Some(ProbeFailure::Timeout)
        }
        HttpError::Protocol(_)
        | HttpError::Tls(_)
        | HttpError::Trust(_)
        | HttpError::Resolve(_)
        | HttpError::Io(_) => Some(ProbeFailure::Reset),
    }
}

async fn ask(target: HttpTarget, begun: Instant, seen: Arc<Mutex<Vec<Request>>>) {
    let vips: Arc<[SocketAddr]> = addresses(&target, PROBE_INTERVAL * 4).await.into();
    let client = HttpClient::new(target);
    let mut under_way = JoinSet::new();

    for number in 0_u32.. {
        let due = PROBE_INTERVAL * number;
        sleep_until(begun + due).await;
        let sent = begun.elapsed();
        while under_way.try_join_next().is_some() {}

        let (client, seen, vips) = (client.clone(), Arc::clone(&seen), Arc::clone(&vips));
        // Skip overdue requests, or thousands would be sent together after a long pause of this machine.
        let skipped = sent.saturating_sub(due) > PROBE_TIMEOUT;
        under_way.spawn(async move {
            let is_local = !skipped && is_any_local(&vips).await;
            let missed = if skipped {
                None
            } else {
                timeout(PROBE_TIMEOUT, probe(&client)).await.unwrap_or(Some(ProbeFailure::Timeout))
            };
            let ended = begun.elapsed();
            let request = Request { due, sent, ended, missed, is_local };
            seen.lock().unwrap_or_else(PoisonError::into_inner).push(request);
        });
    }
}

/// The results of probing the service.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProbeResults {
    /// The number of probe requests that were scheduled.
    pub due: usize,
    /// Probe requests that were sent on schedule and got the expected response before their timeout.
    pub answered: usize,
    /// Failed requests.
    pub lost: usize,
    /// Probe requests that the measuring node sent later than scheduled.
    pub late: usize,
    /// Probe requests that the measuring node sent to itself, because it had the VIP at the time. They do not count
    /// towards the outage's lower bound, `at_least_ms`.
    #[serde(default)]
    pub local: usize,
    /// Requests whose connection was refused.
    pub refused: usize,
    /// Requests whose connection broke.
    pub reset: usize,
    /// Requests without a response within one second.
    pub timeout: usize,
    /// The number of probe responses with an unexpected status, body or certificate.
    pub status: usize,
    /// A lower bound on the duration of the longest client outage.
    pub at_least_ms: u64,
    /// An upper bound on the duration of the longest client outage.
    pub at_most_ms: u64,
    /// Whether any of the last three requests succeeded.
    #[serde(default)]
    pub serving_at_end: Option<bool>,
}

impl ProbeResults {
    fn of(requests: &[Request]) -> Self {
        let count = |fits: &dyn Fn(&Request) -> bool| requests.iter().filter(|it| fits(it)).count();
        let missed = |what: ProbeFailure| count(&|it: &Request| it.missed == Some(what));
        let remote: Vec<Request> = requests.iter().filter(|it| !it.is_local).copied().collect();
        let ((at_least, _), (_, at_most)) = (outage(&remote), outage(requests));
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);

        Self {
            due: requests.len(),
            answered: count(&|it| it.missed.is_none() && !it.is_late()),
            lost: count(&|it| it.missed.is_some()),
            late: count(&Request::is_late),
            local: requests.len() - remote.len(),
            refused: missed(ProbeFailure::Refused),
            reset: missed(ProbeFailure::Reset),
            timeout: missed(ProbeFailure::Timeout),
            status: missed(ProbeFailure::Status),
            at_least_ms: millis(at_least),
            at_most_ms: millis(at_most),
            serving_at_end: is_serving_at_end(requests),
        }
    }

    /// Returns whether the results are unreliable: there were no requests, or more than 1% were sent late.
    #[must_use]
    pub fn is_unreliable(&self) -> bool {
        self.due == 0 || self.late * 100 > self.due
    }
}

/// Whether any of the last three requests succeeded. Requests that the prober skipped do not count.
fn is_serving_at_end(requests: &[Request]) -> Option<bool> {
    let sent = requests.iter().filter(|it| it.sent.saturating_sub(it.due) <= PROBE_TIMEOUT);
    sent.rev().take(3).map(|it| it.missed.is_none()).reduce(|a, b| a || b)
}

/// The lower and upper bounds of the longest outage.
fn outage(requests: &[Request]) -> (Duration, Duration) {
    let lost: Vec<&Request> = requests.iter().filter(|it| it.missed.is_some()).collect();
    let near = |before: &&Request, after: &&Request| {
        after.due.saturating_sub(before.due) <= MAX_GAP_IN_OUTAGE
    };
    let outages = lost.chunk_by(near).filter_map(|run| Some((*run.first()?, *run.last()?)));
    let outages = outages.map(|(first, last)| bounds(requests, first, last));
    // Even if no request was lost, a short outage can fall between two requests.
    outages.max_by_key(|(_, at_most)| *at_most).unwrap_or((Duration::ZERO, PROBE_INTERVAL))
}

/// An outage lasted at least from its first to its last lost request, and at most from the last
/// successful request before it to the first response after it.
fn bounds(requests: &[Request], first: &Request, last: &Request) -> (Duration, Duration) {
    let answered = |it: &&Request| it.missed.is_none() && !it.is_late();
    let before = requests.iter().rfind(|it| it.due < first.due && answered(it));
    let after = requests.iter().find(|it| it.due > last.due && answered(it));
    let begins = before.map_or(first.due, |it| it.sent);
    let ends = after.map_or(last.ended, |it| it.ended);
    (last.due.saturating_sub(first.due), ends.saturating_sub(begins))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A service that closes connections without a response while `away` is set.
    async fn serve(listener: TcpListener, away: Arc<AtomicBool>) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let away = Arc::clone(&away);
            tokio::spawn(async move {
                let mut request = [0; 1024];
                let _ = stream.read(&mut request).await;
                if !away.load(Ordering::SeqCst) {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
                }
            });
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_measured_bounds_contain_the_actual_outage() {
        for away_ms in [0, 40, 200, 2_000] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let target = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
            let away = Arc::new(AtomicBool::new(false));
            let serving = tokio::spawn(serve(listener, Arc::clone(&away)));
            let prober = Prober::start(target);
            sleep(Duration::from_millis(310)).await;

            let begins = Instant::now();
            away.store(away_ms > 0, Ordering::SeqCst);
            sleep(Duration::from_millis(away_ms)).await;
            away.store(false, Ordering::SeqCst);
            let truth = begins.elapsed();
            sleep(Duration::from_millis(500)).await;

            let measured = prober.wait_for_results(Duration::ZERO).await;
            let truth = if away_ms == 0 { Duration::ZERO } else { truth };
            let range = Duration::from_millis(measured.at_least_ms)
                ..=Duration::from_millis(measured.at_most_ms + 1);
            assert!(range.contains(&truth) || measured.is_unreliable(), "{truth:?}: {measured:?}");
            if away_ms >= 200 {
                assert!(measured.reset + measured.status + measured.timeout > 0, "{measured:?}");
            }
            serving.abort();
        }
    }

    fn request(due: u64, late: u64, missed: Option<ProbeFailure>) -> Request {
        let (due, late) = (Duration::from_millis(due), Duration::from_millis(late));
        Request {
            due,
            sent: due + late,
            ended: due + late + Duration::from_millis(1),
            missed,
            is_local: false,
        }
    }

    #[test]
    fn the_results_of_a_stalled_prober_are_unreliable() {
        let seen: Vec<Request> =
            (0..100).map(|n| request(n * 50, if n == 7 { 900 } else { 0 }, None)).collect();
        assert!(!ProbeResults::of(&seen).is_unreliable());
        let seen: Vec<Request> =
            (0..100).map(|n| request(n * 50, if n < 2 { 900 } else { 0 }, None)).collect();
        assert!(ProbeResults::of(&seen).is_unreliable() && ProbeResults::of(&[]).is_unreliable());
    }

    #[test]
    fn losses_far_apart_are_separate_outages() {
        let lost = |n: u64| [20, 700, 701].contains(&n).then_some(ProbeFailure::Timeout);
        let seen: Vec<Request> = (0..800).map(|n| request(n * 50, 0, lost(n))).collect();
        let measured = ProbeResults::of(&seen);
        assert_eq!((measured.at_least_ms, measured.at_most_ms, measured.lost), (50, 151, 3));
        let serving = |until: usize| ProbeResults::of(&seen[700..until]).serving_at_end;
        assert_eq!([700, 702, 703].map(serving), [None, Some(false), Some(true)]);
    }

    #[test]
    fn an_outage_that_does_not_end_lasts_until_the_last_request_ended() {
        let seen = [
            request(0, 0, None),
            request(50, 0, Some(ProbeFailure::Refused)),
            request(100, 0, Some(ProbeFailure::Refused)),
        ];
        let measured = ProbeResults::of(&seen);
        assert_eq!((measured.at_least_ms, measured.at_most_ms, measured.refused), (50, 101, 2));
    }
}
