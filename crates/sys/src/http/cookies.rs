//! Returns a site's cookies, so that repeated requests share one session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hyper::Response;
use hyper::header::{HeaderValue, SET_COOKIE};

/// The limit on the length of all cookies together, which is below that of any server for one header.
const MAX_BYTES: usize = 4_000;

/// The cookies of one check or probe. Clones share them. Attributes such as `Path` are ignored.
#[derive(Clone, Debug, Default)]
pub struct CookieJar(Arc<Mutex<Cookies>>);

#[derive(Debug, Default)]
struct Cookies {
    /// The values by host and name.
    values: BTreeMap<(String, String), String>,
    withheld: BTreeSet<String>,
}

impl CookieJar {
    /// Sets the names of the cookies that are not returned, because they would pin the requests to one server.
    pub fn withhold(&self, names: impl IntoIterator<Item = String>) {
        self.lock().withheld = names.into_iter().collect();
    }

    /// The `Cookie` header of a request to `host`.
    pub(super) fn header(&self, host: &str) -> Option<HeaderValue> {
        let cookies = self.lock();
        let returned = cookies
            .values
            .iter()
            .filter(|((owner, name), _)| owner == host && !cookies.withheld.contains(name));
        let pairs: Vec<_> = returned.map(|((_, name), value)| format!("{name}={value}")).collect();
        pairs.join("; ").parse().ok().filter(|_| !pairs.is_empty())
    }

    /// Stores the cookies of a response from `host`. An error discards all, because an outdated cookie may have caused it.
    pub(super) fn store<Body>(&self, host: &str, response: &Response<Body>) {
        let values = &mut self.lock().values;
        let headers =
            response.headers().get_all(SET_COOKIE).into_iter().flat_map(HeaderValue::to_str);
        for (name, value) in headers.filter_map(|header| header.split(';').next()?.split_once('='))
        {
            values.insert((host.to_owned(), name.trim().to_owned()), value.trim().to_owned());
        }
        values.retain(|_, value| !value.is_empty());

        let length: usize =
            values.iter().map(|((_, name), value)| name.len() + value.len() + "=; ".len()).sum();
        if length > MAX_BYTES
            || response.status().is_client_error()
            || response.status().is_server_error()
        {
            values.clear();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Cookies> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, cookies: &[&str]) -> Response<()> {
        let builder = cookies
            .iter()
            .fold(Response::builder(), |builder, cookie| builder.header(SET_COOKIE, *cookie));
        builder.status(status).body(()).unwrap()
    }

    #[test]
    fn a_hosts_cookies_are_returned_until_an_error_except_the_withheld_ones() {
        let jar = CookieJar::default();
        jar.withhold(["route".to_owned()]);
        jar.store("a", &response(302, &["id=1; Path=/", "route=2", "old=3", "token=x=="]));
        jar.store("a", &response(200, &["old=; Max-Age=0"]));
        assert_eq!(
            (jar.header("a").unwrap(), jar.header("b")),
            ("id=1; token=x==".parse().unwrap(), None)
        );

        jar.store("a", &response(400, &[]));
        assert_eq!(jar.header("a"), None);
        jar.store("a", &response(200, &[&format!("large={}", "x".repeat(MAX_BYTES))]));
        assert_eq!(jar.header("a"), None);
    }
}
