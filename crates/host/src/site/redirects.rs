//! Follows redirects to this node's own listeners. No request ever leaves this host.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use vipward_core::site::Reply;
use vipward_discovery::{Balancer, Listener, Protocol, Proxy, Route};
use vipward_sys::http::{
    HeaderName, HeaderValue, HttpClient, HttpOptions, HttpTarget, ProxyProtocol, Trust,
};

use super::request::{RequestError, Response, send};

/// More redirects than this count as a loop.
const MAX_REDIRECTS: usize = 10;
const FORWARDED_PROTOCOL: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// The default status of nginx's limits.
const SERVICE_UNAVAILABLE: u16 = 503;

/// Sends the request of `client`, which connects to the local address `ip`, and follows its redirects.
pub(super) async fn send_and_follow(
    client: &HttpClient,
    balancer: &Balancer,
    ip: IpAddr,
    limit: Duration,
) -> Response {
    let mut response = send(client, limit).await;
    let mut client = client.clone();

    for _ in 0..MAX_REDIRECTS {
        let Some(target) = destination(&response, client.target(), balancer, ip) else {
            return response;
        };
        client = client.redirected(target);

        let next = send(&client, limit).await;
        // The destination may require something that only real clients have, such as a certificate.
        // A login page often has its own limit, which other clients can use up.
        let is_limited = next.reply().status() == Some(SERVICE_UNAVAILABLE)
            && balancer.listeners.iter().any(|listener| {
                listener.address.port() == client.target().port()
                    && listener.frontend.counts_requests
            })
            && balancer.proxy == Proxy::Nginx;
        if is_limited || matches!(next.reply(), Reply::Closed | Reply::Broken) {
            return response;
        }
        response = Response { took: response.took.max(next.took), is_redirected: true, ..next };
    }

    match destination(&response, client.target(), balancer, ip) {
        Some(_) => Response { result: Err(RequestError::RedirectLoop), ..response },
        None => response,
    }
}

/// The request to which `response` redirects, if this load balancer serves it. A singly listed status is the expected
/// result, so it is not followed.
fn destination(
    response: &Response,
    request: &HttpTarget,
    balancer: &Balancer,
    ip: IpAddr,
) -> Option<HttpTarget> {
    let answer = response.result.as_ref().ok().filter(|answer| !answer.status.is_listed)?;
    let location = request.resolve(answer.location.as_deref()?)?;
    let is_same_host = location.host_header().host() == request.host_header().host();

    let (listener, address) = balancer.listeners.iter().find_map(|listener| {
        let address = match listener.accepts(ip) {
            true => SocketAddr::new(ip, listener.address.port()),
            false => listener.loopback_address()?,
        };
        is_receiver(listener, &location, is_same_host).then_some((listener, address))
    })?;

    // A site behind a CDN may redirect until the CDN reports that its client uses HTTPS.
    let mut headers = if is_same_host { request.options().headers.clone() } else { Vec::new() };
    if balancer.reads_forwarded_protocol && location.is_https() {
        headers.retain(|(name, _)| *name != FORWARDED_PROTOCOL);
        headers.push((FORWARDED_PROTOCOL, HeaderValue::from_static("https")));
    }

    // The request's expectations describe its own URL. The destination fails only with a server error.
    let options = HttpOptions {
        host: Some(location.host_header().clone()),
        headers,
        trust: Trust::Any,
        proxy_protocol: listener.frontend.proxy_protocol.then_some(ProxyProtocol::V1),
        status: (200..500).collect(),
        single_statuses: request.options().single_statuses.clone(),
        ..HttpOptions::default()
    };
    location.with_options(options).sent_to(address)
}

/// Whether `listener` serves `location`, and a GET there is both harmless and meaningful. A cached page can pass on one
/// node while the backends are down for all.
fn is_receiver(listener: &Listener, location: &HttpTarget, is_same_host: bool) -> bool {
    let (frontend, host) = (&listener.frontend, location.host_header().host());
    let has_site = listener.address.port() == location.port()
        && frontend.protocol == Protocol::Http
        && frontend.tls == location.is_https()
        && (is_same_host || frontend.site(host).is_some());

    has_site
        && !frontend.has_cache
        && frontend
            .route_by_host(host, location.path())
            .is_some_and(|route| route.tolerates_get() && route != Route::Cached)
}
