//! Classifies the runs of a comparative check. A maintenance page or a rate limit must not move a VIP.

use vipward_core::RunOutcome;
use vipward_discovery::Proxy;
use vipward_sys::http::HttpError;

use super::CheckError;

const TOO_MANY_REQUESTS: u16 = 429;
const SERVICE_UNAVAILABLE: u16 = 503;
/// The statuses of rate limits and maintenance pages. They never pass, because they do not show that a backend is reachable.
pub(super) const DELIBERATE_STATUSES: &[u16] = &[TOO_MANY_REQUESTS, SERVICE_UNAVAILABLE];

pub(super) fn outcome(
    result: &Result<(), CheckError>,
    proxy: Option<Proxy>,
    is_restarting: bool,
) -> RunOutcome {
    match result {
        Ok(()) => RunOutcome::Passed,
        Err(error) if is_restarting || error.is_local() => RunOutcome::Inconclusive,
        // HAProxy also sends this status when it cannot reach a server, where nginx sends 502.
        Err(CheckError::Http(HttpError::Status(SERVICE_UNAVAILABLE)))
            if proxy == Some(Proxy::Haproxy) =>
        {
            RunOutcome::Unavailable
        }
        Err(CheckError::Http(HttpError::Status(status)))
            if DELIBERATE_STATUSES.contains(status) =>
        {
            RunOutcome::Inconclusive
        }
        Err(_) => RunOutcome::Failed,
    }
}

#[cfg(test)]
mod tests {
    use RunOutcome::{Failed, Inconclusive, Unavailable};
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_errors_that_are_neither_deliberate_nor_the_daemons_own_are_failures() {
        for (error, by_default, for_haproxy) in [
            (HttpError::Status(500), Failed, Failed),
            (HttpError::Status(502), Failed, Failed),
            (HttpError::Status(504), Failed, Failed),
            (HttpError::Status(503), Inconclusive, Unavailable),
            (HttpError::Status(429), Inconclusive, Inconclusive),
            (HttpError::Io(Errno::CONNREFUSED.into()), Failed, Failed),
            (HttpError::Io(Errno::MFILE.into()), Inconclusive, Inconclusive),
        ] {
            let result = Err(error.into());
            assert_eq!(outcome(&result, None, false), by_default, "{result:?}");
            assert_eq!(outcome(&result, Some(Proxy::Nginx), false), by_default, "{result:?}");
            assert_eq!(outcome(&result, Some(Proxy::Haproxy), false), for_haproxy, "{result:?}");
            assert_eq!(outcome(&result, Some(Proxy::Haproxy), true), Inconclusive, "{result:?}");
        }
    }
}
