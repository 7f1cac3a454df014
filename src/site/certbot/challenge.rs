//! Sends the CA's request to the local load balancer, to find a challenge that is redirected to HTTPS. Only a request
//! shows that, because a condition or a backend can redirect too.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use vipward_core::CHALLENGE_PORT;
use vipward_discovery::{Frontend, Listener, Purpose};
use vipward_host::site::{RequestError, send};
use vipward_sys::clock;
use vipward_sys::http::{HttpClient, HttpOptions, HttpTarget, ProxyProtocol};

use super::response::{CHALLENGE_PATH, ChallengeResponse};
use super::{Authenticator, Renewal};
use crate::site::client_address;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// fail2ban's default is a ban after five errors.
const MAX_ERRORS: usize = 3;
/// Let's Encrypt's limit.
const MAX_REDIRECTS: usize = 10;

/// The result of the tests.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Finding {
    /// Every challenge stays on port 80.
    NoRedirect,
    /// The challenge for this name continues over HTTPS.
    Redirected(String),
    /// No redirect was seen, but this name could not be tested, for this reason.
    Untested { name: String, reason: String },
}

/// The listeners on which the challenges arrive. A load balancer that discovery does not know is assumed to listen on
/// all addresses.
pub(crate) fn receivers(mut listeners: Vec<Listener>) -> Vec<Listener> {
    listeners.retain(|listener| {
        listener.is_tcp()
            && listener.address.port() == CHALLENGE_PORT
            && listener.frontend.purpose == Purpose::Service
            && !listener.address.ip().is_loopback()
    });
    if listeners.is_empty() {
        let address = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), CHALLENGE_PORT);
        listeners.push(Listener { address, frontend: Frontend::default() });
    }
    listeners
}

/// Whether the load balancer's own rules decide where this challenge is answered.
pub(crate) fn may_be_redirected(renewal: &Renewal) -> bool {
    match renewal.authenticator {
        Authenticator::Webroot(_) => true,
        Authenticator::Standalone(port) => port != CHALLENGE_PORT,
        Authenticator::OtherHttp | Authenticator::NotHttp => false,
    }
}

/// Tests the names until one is redirected. `local` has this host's addresses.
pub(crate) async fn test(
    mut renewals: Vec<Renewal>,
    listeners: &[Listener],
    local: &[IpAddr],
) -> Finding {
    // certbot keeps the certificates of former sites, whose errors must not end the tests early.
    renewals.sort_by_key(|renewal| listener_of(&renewal.name, listeners).is_none());

    let (deadline, mut errors) = (clock::now() + TIME_LIMIT, 0);
    let token = format!("vipward-test-{}", std::process::id());
    let mut finding = Finding::NoRedirect;
    for Renewal { name, authenticator } in renewals {
        if errors == MAX_ERRORS {
            let reason = format!("{MAX_ERRORS} other names have answered with errors");
            return Finding::Untested { name, reason };
        }
        if clock::now() >= deadline {
            let reason = format!("the other names have taken {TIME_LIMIT:?}");
            return Finding::Untested { name, reason };
        }

        let response = ChallengeResponse::provide(&authenticator, &token);
        let result = response.during(follow(&name, &token, listeners, local)).await;
        match result {
            Ok(End::Https) => return Finding::Redirected(name),
            Ok(End::Answer) => {}
            Ok(End::Error) => errors += 1,
            Err(error) => {
                errors += 1;
                finding = Finding::Untested { name, reason: error.to_string() };
            }
        }
    }
    finding
}

/// Where the request for a challenge ends.
enum End {
    /// At a response on port 80.
    Answer,
    /// At a redirect to HTTPS.
    Https,
    /// At an error, or at a redirect that the CA could not use either.
    Error,
}

/// Requests the challenge, and follows its redirects on port 80.
async fn follow(
    name: &str,
    token: &str,
    listeners: &[Listener],
    local: &[IpAddr],
) -> Result<End, RequestError> {
    let mut url = format!("http://{name}/{CHALLENGE_PATH}/{token}").parse::<HttpTarget>().ok();

    for _ in 0..=MAX_REDIRECTS {
        let Some(request) = url.and_then(|url| local_request(url, listeners, local)) else { break };
        let answer = send(&HttpClient::new(request.clone()), REQUEST_TIMEOUT).await.result?;
        let Some(location) = answer.location else {
            return Ok(if answer.status.code < 300 { End::Answer } else { End::Error });
        };

        // A redirect to the home page or to a login has lost the challenge.
        url = request.resolve(&location).filter(|url| url.path().ends_with(token));
        if url.as_ref().is_some_and(HttpTarget::is_https) {
            return Ok(End::Https);
        }
    }
    Ok(End::Error)
}

fn listener_of<'a>(name: &str, listeners: &'a [Listener]) -> Option<&'a Listener> {
    listeners.iter().find(|listener| listener.frontend.site(name).is_some())
}

/// The request for `url`, sent to the load balancer whatever the name resolves to.
fn local_request(url: HttpTarget, listeners: &[Listener], local: &[IpAddr]) -> Option<HttpTarget> {
    let listener = listener_of(url.host_header().host(), listeners).or(listeners.first())?;
    // If the listener is bound to a VIP that this node does not have, the master answers, with the same rules.
    let address = client_address(listener, local).unwrap_or(listener.address);

    let options = HttpOptions {
        host: Some(url.host_header().clone()),
        proxy_protocol: listener.frontend.proxy_protocol.then_some(ProxyProtocol::V1),
        status: (200..600).collect(),
        ..HttpOptions::default()
    };
    url.with_options(options).sent_to(address)
}

#[cfg(test)]
mod tests;
