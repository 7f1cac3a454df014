//! Sends one request to this node's load balancer repeatedly, and collects the evidence that the judge needs.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use vipward_core::site::{Judgement, ListenerFacts, Observation, Purpose, Reply, judge};
use vipward_sys::http::{CertificateValidity, CookieJar, HttpClient, HttpTarget};

use super::listener::{Description, is_limiting};
use super::redirects::send_and_follow;
use super::request::{Response, send};

/// A request, and what it keeps from run to run. Runs may overlap.
#[derive(Debug)]
pub struct Observer {
    client: HttpClient,
    cookies: CookieJar,
    purpose: Purpose,
    /// The address of this host that the request connects to; `None` if it may leave the host.
    address: Option<SocketAddr>,
    description: Description,
    /// Whether a limit could have caused the previous reply.
    had_symptom: AtomicBool,
    /// The last source address from which a repeated request was served. Reusing it spares the table of clients.
    served_source: Mutex<Option<Ipv4Addr>>,
}

/// What one run has shown.
#[derive(Debug)]
pub struct Report {
    /// The judge's conclusion.
    pub judgement: Judgement,
    /// The response that has decided.
    pub response: Response,
    /// Whether that was a new client's response, and differed from the response to this node's usual address.
    pub was_limited: bool,
}

impl Observer {
    /// Creates an observer, without any I/O. `address` is the local address that `target` connects to, if it is local.
    #[must_use]
    pub fn new(
        target: HttpTarget,
        purpose: Purpose,
        address: Option<SocketAddr>,
        description: Description,
    ) -> Self {
        let (client, cookies) = (HttpClient::new(target), CookieJar::default());
        Self {
            client: if purpose == Purpose::Site {
                client.with_cookies(cookies.clone())
            } else {
                client
            },
            cookies,
            purpose,
            address,
            description,
            had_symptom: AtomicBool::new(false),
            served_source: Mutex::default(),
        }
    }

    /// The validity of the last certificate that the request's own URL has presented.
    #[must_use]
    pub fn certificate(&self) -> Option<CertificateValidity> {
        self.client.certificate()
    }

    /// Runs the request once. A response counts as late after `timeout`, and as missing after `limit`.
    pub async fn observe(&self, timeout: Duration, limit: Duration) -> Report {
        self.run(timeout, limit, true).await
    }

    /// Like [`Self::observe`], but opens only one connection, for a listener that counts them.
    pub async fn observe_once(&self, limit: Duration) -> Report {
        self.run(limit, limit, false).await
    }

    async fn run(&self, timeout: Duration, limit: Duration, may_repeat: bool) -> Report {
        let first = self.send(&self.client, limit).await;
        let reply = first.reply();
        let is_limiting = self.is_limiting(reply).await;

        let repeated = match is_limiting && may_repeat && self.can_be_new_client() {
            true => Some(self.send_as_new_client(limit).await),
            false => None,
        };
        let new_client = repeated.as_ref().map(Response::reply);
        let response = repeated.unwrap_or(first);

        let observation = Observation { reply, new_client, is_late: response.took >= timeout };
        let may_pass_balancer = self.address.is_some() || self.client.target().host().is_none();
        let listener = ListenerFacts { is_limiting, ..self.description.facts(may_pass_balancer) };
        Report {
            judgement: judge(self.purpose, &observation, &listener),
            response,
            was_limited: new_client.is_some_and(|new_client| new_client != reply),
        }
    }

    async fn send(&self, client: &HttpClient, limit: Duration) -> Response {
        match (self.purpose, self.address, self.description.balancer()) {
            (Purpose::Site, Some(address), Some(balancer)) => {
                self.cookies.withhold(balancer.persistence_cookies.iter().cloned());
                send_and_follow(client, &balancer, address.ip(), limit).await
            }
            _ => send(client, limit).await,
        }
    }

    /// Whether a limit of the listener can explain `reply`.
    async fn is_limiting(&self, reply: Reply) -> bool {
        let has_symptom = self.has_symptom(reply);
        let is_first = !self.had_symptom.swap(has_symptom, Ordering::Relaxed);
        let Some(address) = self.address.filter(|_| has_symptom) else { return false };

        if is_first {
            self.description.look_for_new_limit(address, reply).await;
        }
        match self.description.balancer() {
            Some(balancer) => is_limiting(balancer, address, reply).await,
            None => false,
        }
    }

    fn has_symptom(&self, reply: Reply) -> bool {
        let is_expected = self.purpose == Purpose::Alive && matches!(reply, Reply::Accepted(_));
        reply.may_be_limit() && !is_expected
    }

    /// IPv6 has only one loopback address. Behind published ports, all local clients have the gateway's address.
    fn can_be_new_client(&self) -> bool {
        self.address.is_some_and(|address| address.is_ipv4())
            && self.description.balancer().is_some_and(|balancer| !balancer.has_own_network())
    }

    async fn send_as_new_client(&self, limit: Duration) -> Response {
        let served_source = || self.served_source.lock().unwrap_or_else(PoisonError::into_inner);
        let mut earlier = served_source().take();

        loop {
            let source = earlier.unwrap_or_else(next_source);
            let response = self.send(&self.client.clone().with_source(source), limit).await;

            if !self.has_symptom(response.reply()) {
                *served_source() = Some(source);
                return response;
            }
            if earlier.take().is_none() {
                return response;
            }
        }
    }
}

/// A loopback address that the load balancer has not seen for months, so that even a long ban has ended. Consecutive
/// addresses are far apart, because a limit may apply to a whole subnet.
fn next_source() -> Ipv4Addr {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let [low, middle, high, _] = COUNT.fetch_add(1, Ordering::Relaxed).to_le_bytes();
    Ipv4Addr::new(127, 1 + low % 254, middle, 1 + high % 254)
}
