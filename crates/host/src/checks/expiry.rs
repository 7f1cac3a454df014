//! Describes the expiry of the load balancer's certificates.

use jiff::Timestamp;
use vipward_sys::http::CertificateValidity;

/// When the certificate expires, in RFC 3339 format.
#[must_use]
pub fn expiry_time(validity: CertificateValidity) -> String {
    let at = i64::try_from(validity.not_after).ok().and_then(|it| Timestamp::from_second(it).ok());
    at.unwrap_or(Timestamp::MAX).to_string()
}

/// A warning if the certificate is overdue for renewal. `which` follows the words "the certificate".
#[must_use]
pub fn expiry_warning(which: &str, validity: CertificateValidity) -> Option<String> {
    let verb = if validity.time_to_expiry().is_zero() { "expired" } else { "expires" };
    validity.needs_renewal().then(|| {
        let at = expiry_time(validity);
        format!("the certificate {which} {verb} at {at}; renew it and reload the load balancer")
    })
}
