//! Derives a group's comparative check from its probe: the same request, sent to the local load balancer.

use std::net::SocketAddr;

use vipward_sys::quoting::toml_string;

use super::request::Request;
use super::route::is_cached;
use super::{CheckTable, Probe, Subject};
use crate::blocking::block_on;
use crate::site::client_address;

const TOO_MANY_REQUESTS: u16 = 429;

impl Probe {
    /// The comparative check that sends this request to `address`, without a test.
    #[cfg(test)]
    pub(crate) fn check(&self, group: &str, address: SocketAddr) -> Option<CheckTable> {
        Some(self.check_with(group, &self.request.sent_to(address)?))
    }

    fn check_with(&self, group: &str, request: &Request) -> CheckTable {
        let mut keys =
            vec!["interval = \"auto\"".to_owned(), format!("timeout = \"{:?}\"", self.timeout)];
        keys.push(format!("groups = [{}]", toml_string(group)));
        keys.push(
            "# A failure counts only while a different load balancer passes.\ncomparative = true"
                .to_owned(),
        );

        CheckTable::http(format!("{group}-site"), request, &keys.join("\n"))
    }
}

impl Subject<'_> {
    /// Returns `None` unless the check passes and is harmless. The daemon then looks for a request to supply.
    pub(crate) fn comparative_check(&mut self, group: &str, probe: &Probe) -> Option<CheckTable> {
        let probe = probe.for_check();
        if probe.is_assumed() || probe.request.is_malformed {
            return None;
        }

        match self.tested_request(probe) {
            Ok(request) => Some(probe.check_with(group, &request)),
            Err(reason) => {
                self.warn(&format!(
                    "the comparative check was omitted, because {reason}. Unless the daemon finds a suitable page, a \
                     master keeps the VIP if its backends are reachable but return only errors (docs/reference/checks.md#supplied-checks)"
                ));
                None
            }
        }
    }

    /// The probe's request on a loopback address.
    fn tested_request(&self, probe: &Probe) -> Result<Request, String> {
        let request = probe.request.sent_to(self.tested_address(probe)?);
        let (target, request) = request
            .as_ref()
            .and_then(|request| request.target(None))
            .zip(request)
            .ok_or("its URL is invalid")?;

        if block_on(is_cached(&target, &self.listeners)).unwrap_or(false) {
            let remedy = "give `--probe` the URL of an uncached page that needs a backend";
            return Err(format!("the probed page may come from a cache; {remedy}"));
        }
        Ok(request)
    }

    /// The loopback address at which the probe's request gets the same response as a client's.
    fn tested_address(
        &self,
        Probe { request, timeout, listener, .. }: &Probe,
    ) -> Result<SocketAddr, String> {
        let listener = listener.as_ref().ok_or("the probe was not tested")?;
        let (address, external) = listener
            .loopback_address()
            .zip(client_address(listener, &self.local))
            .ok_or_else(|| format!("the listener {} has no loopback address", listener.address))?;

        let status_at = |address| {
            let status = request.send_within(*timeout, address, None);
            status.map_err(|failure| format!("the probe's request fails on {address} ({failure})"))
        };
        // The daemon would repeat a rejected request as a new client, but these tests may have exceeded the limit.
        if listener.frontend.has_limits() {
            return Ok(address);
        }

        match (status_at(external)?, status_at(address)?) {
            (TOO_MANY_REQUESTS, _) | (_, TOO_MANY_REQUESTS) => Ok(address),
            (expected, status) if status != expected => Err(format!(
                "the probe's request gets status {status} on {address}, but {expected} on {external}"
            )),
            _ => Ok(address),
        }
    }
}
