//! The end-to-end probe of a group's VIP. Its failure never moves a VIP.

mod tracker;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use rustix::io::Errno;
use tokio::sync::watch;
use tokio::time::timeout;
pub use tracker::{Outage, ProbeState, Tracker};
use vipward_config::VipProbe;
use vipward_core::{Pace, Timestamp};
use vipward_sys::clock;
use vipward_sys::http::{CookieJar, HttpClient, HttpError, HttpTarget, resolve};
use vipward_sys::netlink::Netlink;

use crate::pacing::Pacing;
use crate::site::{RequestError, Response, send};

/// A request fails if its first SYN is lost. Otherwise, a long `timeout` would hide the outage of a failover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of one probe request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The expected response arrived, with this status.
    Served(u16),
    /// The request was refused, or the response was wrong.
    Failed(String),
    /// The load balancer has turned the request away, as it does with a client that exceeds a limit.
    Rejected(String),
    /// Nothing responded. A firewall in front of this node would have the same effect.
    Unanswered(String),
    /// This node could not send the request, because of a local problem such as DNS.
    NotSent(String),
    /// This node does not probe in its current role.
    Skipped(String),
    /// This node should probe, but would answer its own request.
    Local(String),
}

/// One finished request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Sample {
    /// When the request started.
    pub sent: Timestamp,
    /// When the request ended.
    pub ended: Timestamp,
    /// The request's result.
    pub outcome: Outcome,
}

impl Sample {
    /// A request that may not even have connected has cost the site nothing.
    fn was_slow(&self, interval: Duration) -> bool {
        let limit = if matches!(self.outcome, Outcome::Unanswered(_)) {
            CONNECT_TIMEOUT * 2
        } else {
            interval
        };
        self.ended.since(self.sent) > limit
    }
}

/// Starts a request every interval, as far as the open ones allow, and reports the results in that order. While
/// `obstacle` returns a reason, no request is sent and no result counts. The same holds while the target is an address
/// of this host, or `intercepted` returns an outcome for it. Never returns.
pub async fn run(
    probe: &VipProbe,
    pace: Option<watch::Receiver<Pace>>,
    cookies: CookieJar,
    obstacle: impl Fn() -> Option<&'static str>,
    intercepted: impl Fn(SocketAddr) -> Option<Outcome>,
    mut report: impl FnMut(Sample),
) {
    let client = &HttpClient::new(probe.target.clone())
        .with_resolve_timeout(probe.timeout / 2)
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_cookies(cookies);
    let (obstacle, intercepted) = (&obstacle, &intercepted);

    let blocked = || async move {
        if let Some(reason) = obstacle() {
            return Some(Outcome::Skipped(reason.into()));
        }
        let addresses = addresses(&probe.target, probe.timeout / 2).await;
        if let Some(outcome) = addresses.iter().copied().find_map(intercepted) {
            return Some(outcome);
        }
        let reason =
            "the VIP is still on this node's interface, so a request would not leave this node";
        is_any_local(&addresses).await.then(|| Outcome::Local(reason.into()))
    };

    let request = || async move {
        let sent = clock::now();
        let outcome = match blocked().await {
            Some(outcome) => outcome,
            None => classify(&send(client, probe.timeout).await),
        };
        let skipped = obstacle().map(|reason| Outcome::Skipped(reason.into()));
        Sample { sent, ended: clock::now(), outcome: skipped.unwrap_or(outcome) }
    };

    let burst = CONNECT_TIMEOUT.as_millis() / probe.interval.as_millis().max(1) + 1;
    let mut pacing = Pacing::new(probe.interval, pace.filter(|_| probe.is_paced), burst);
    let mut in_flight = FuturesOrdered::new();
    loop {
        tokio::select! {
            () = pacing.next(in_flight.len()) => in_flight.push_back(request()),
            Some(sample) = in_flight.next() => {
                pacing.is_slow = sample.was_slow(probe.interval);
                if matches!(sample.outcome, Outcome::Rejected(_)) {
                    pacing.back_off();
                }
                report(sample);
            }
        }
    }
}

/// The addresses of `target`. A failed lookup is left to the request, which reports it.
pub async fn addresses(target: &HttpTarget, limit: Duration) -> Vec<SocketAddr> {
    let Some(host) = target.host() else { return Vec::new() };
    let found = timeout(limit, resolve(host, target.port())).await;
    found.ok().and_then(Result::ok).unwrap_or_default()
}

/// Whether one of `addresses` is a VIP on this host's interfaces. A loopback address is not.
pub async fn is_any_local(addresses: &[SocketAddr]) -> bool {
    let Ok(netlink) = Netlink::open() else { return false };
    for ip in addresses.iter().map(SocketAddr::ip).filter(|ip| !ip.is_loopback()) {
        if netlink.is_local(ip).await.unwrap_or(false) {
            return true;
        }
    }
    false
}

/// The outcome of a probe's request.
#[must_use]
pub fn classify(response: &Response) -> Outcome {
    /// Errors that are caused by this host's routes, firewall or resources.
    const LOCAL: [Errno; 9] = [
        Errno::NETUNREACH,
        Errno::NETDOWN,
        Errno::ADDRNOTAVAIL,
        Errno::AFNOSUPPORT,
        Errno::ACCESS,
        Errno::PERM,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOBUFS,
    ];

    let error = match &response.result {
        Ok(answer) => return Outcome::Served(answer.status.code),
        Err(error @ RequestError::Timeout(_)) => return Outcome::Unanswered(error.to_string()),
        Err(error @ RequestError::RedirectLoop) => return Outcome::Failed(error.to_string()),
        Err(RequestError::Http(error)) => error,
    };

    let reason = error.to_string();
    match error {
        _ if response.reply().may_be_limit() => Outcome::Rejected(reason),
        HttpError::Resolve(_) | HttpError::Trust(_) => Outcome::NotSent(reason),
        HttpError::Io(io) if Errno::from_io_error(io).is_some_and(|it| LOCAL.contains(&it)) => {
            Outcome::NotSent(reason)
        }
        HttpError::Io(io)
            if matches!(io.kind(), ErrorKind::HostUnreachable | ErrorKind::TimedOut) =>
        {
            Outcome::Unanswered(reason)
        }
        HttpError::Status(_)
        | HttpError::Body
        | HttpError::Protocol(_)
        | HttpError::Certificate(_)
        | HttpError::Tls(_)
        | HttpError::Io(_) => Outcome::Failed(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_page_gets_one_request_at_a_time() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let (interval, limit) = (Duration::from_millis(50), Duration::from_secs(60));
        let probe =
            VipProbe { target, interval, is_paced: false, timeout: limit, alarm_after: limit };

        // A single worker, whose backlog would grow with every overlapping request.
        let serve = async {
            for _ in 0..25 {
                let mut stream = listener.accept().await.unwrap().0;
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                tokio::time::sleep(interval * 2).await;
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            }
        };
        let mut samples = Vec::new();
        tokio::select! {
            () = serve => {}
            () = run(&probe, None, CookieJar::default(), || None, |_| None, |sample| samples.push(sample)) => {}
        }

        let [.., previous, last] = &samples[..] else { panic!("{samples:?}") };
        assert!(last.sent >= previous.ended, "{samples:?}");
    }

    #[test]
    fn a_local_problem_is_not_a_failure_of_the_vip() {
        let failed = |error: HttpError| {
            classify(&Response {
                result: Err(error.into()),
                took: Duration::ZERO,
                is_redirected: false,
            })
        };
        let io = |errno: Errno| failed(HttpError::Io(errno.into()));
        assert!(matches!(io(Errno::NETUNREACH), Outcome::NotSent(_)));
        assert!(matches!(io(Errno::HOSTUNREACH), Outcome::Unanswered(_)));
        assert!(matches!(io(Errno::CONNREFUSED), Outcome::Failed(_)));
        assert!(matches!(failed(HttpError::Resolve(Errno::AGAIN.into())), Outcome::NotSent(_)));
    }
}
