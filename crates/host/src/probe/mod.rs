//! The end-to-end probe of a group's VIP. It only reports: no election or claim depends on its results.

mod tracker;

use std::io::ErrorKind;
use std::net::SocketAddr;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use rustix::io::Errno;
use tokio::time::{MissedTickBehavior, interval, timeout};
pub use tracker::{Outage, ProbeState, Tracker};
use vipward_config::VipProbe;
use vipward_core::Timestamp;
use vipward_sys::clock;
use vipward_sys::http::{HttpClient, HttpError, resolve};

/// The result of one probe request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The expected response arrived.
    Served,
    /// The request was refused, or the response was wrong.
    Failed(String),
    /// Nothing responded. A firewall in front of this node would have the same effect.
    Unanswered(String),
    /// This node could not send the request, because of a local problem such as DNS.
    NotSent(String),
    /// This node does not probe in its current role.
    Skipped(String),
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

/// Starts a request every interval, without waiting for earlier ones, and reports the results in that order. While
/// `obstacle` returns a reason, no request is sent and no result counts. The same holds if `answers_locally`
/// returns a test that the target's address passes. Never returns.
pub async fn run<F: Fn(SocketAddr) -> bool>(
    probe: &VipProbe,
    obstacle: impl Fn() -> Option<&'static str>,
    answers_locally: impl Fn() -> Option<F>,
    mut report: impl FnMut(Sample),
) {
    let client = &HttpClient::new(probe.target.clone()).with_resolve_timeout(probe.timeout / 2);
    let (obstacle, answers_locally) = (&obstacle, &answers_locally);
    let request = || async move {
        let sent = clock::now();
        let blocked = || obstacle().map(|reason| Outcome::Skipped(reason.into()));
        let outcome = match blocked() {
            Some(outcome) => outcome,
            None if is_local(probe, answers_locally()).await => Outcome::Skipped(
                "this director's own LVS would answer, so only nodes without LVS probe the VIP"
                    .into(),
            ),
            None => match timeout(probe.timeout, client.get()).await {
                Ok(Ok(())) => Outcome::Served,
                Ok(Err(error)) => classify(&error),
                Err(_) => Outcome::Unanswered(format!("no response within {:?}", probe.timeout)),
            },
        };
        Sample { sent, ended: clock::now(), outcome: blocked().unwrap_or(outcome) }
    };
    let mut ticks = interval(probe.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Bounded, because every request ends within its timeout.
    let mut in_flight = FuturesOrdered::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => in_flight.push_back(request()),
            Some(sample) = in_flight.next() => report(sample),
        }
    }
}

/// A failed lookup is left to the request, which reports it.
async fn is_local(probe: &VipProbe, test: Option<impl Fn(SocketAddr) -> bool>) -> bool {
    let Some((test, host)) = test.zip(probe.target.host()) else { return false };
    let found = timeout(probe.timeout / 2, resolve(host, probe.target.port())).await;
    matches!(found, Ok(Ok(addresses)) if addresses.iter().copied().any(test))
}

fn classify(error: &HttpError) -> Outcome {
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
    let reason = error.to_string();
    match error {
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

    #[test]
    fn a_local_problem_is_not_a_failure_of_the_vip() {
        let io = |errno: Errno| classify(&HttpError::Io(errno.into()));
        assert!(matches!(io(Errno::NETUNREACH), Outcome::NotSent(_)));
        assert!(matches!(io(Errno::HOSTUNREACH), Outcome::Unanswered(_)));
        assert!(matches!(io(Errno::CONNREFUSED), Outcome::Failed(_)));
        assert!(matches!(classify(&HttpError::Resolve(Errno::AGAIN.into())), Outcome::NotSent(_)));
    }
}
