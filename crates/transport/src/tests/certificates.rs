//! A test CA and the certificates that it issues.

use std::sync::atomic::{AtomicU32, Ordering};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::*;

/// A test CA.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(super) pem: String,
}

/// A certificate and its key, in PEM form.
pub(super) struct Issued {
    pub(super) cert: String,
    pub(super) key: String,
}

impl Authority {
    pub(super) fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let mut params = CertificateParams::default();
        let name = format!("authority {}", NEXT.fetch_add(1, Ordering::Relaxed));
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Issues a certificate for `names`, after applying `change` to its parameters.
    pub(super) fn issue(
        &self,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Issued {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap().pem();
        Issued { cert, key: key.serialize_pem() }
    }

    /// Creates a valid identity for the node `name`, which trusts this CA.
    pub(super) fn identity(&self, name: &str) -> Arc<Identity> {
        self.issue(&[name], |_| {}).identity(&self.pem, name).unwrap()
    }
}

impl Issued {
    /// Creates an identity with this certificate for the node `name`, which trusts `ca`.
    pub(super) fn identity(&self, ca: &str, name: &str) -> Result<Arc<Identity>, IdentityError> {
        let (cert, key) = (self.cert.as_bytes(), self.key.as_bytes());
        Identity::parse(Pem { cert, key, ca: ca.as_bytes() }, &[name]).map(Arc::new)
    }
}

#[test]
fn unusable_tls_files_give_descriptive_errors() {
    let (authority, other) = (Authority::new(), Authority::new());
    let good = authority.issue(&["a"], |_| {});
    let error_message =
        |issued: &Issued, ca: &str| issued.identity(ca, "a").unwrap_err().to_string();
    assert!(good.identity(&authority.pem, "a").is_ok());
    assert!(good.identity(&format!("{}{}", other.pem, authority.pem), "a").is_ok());
    assert_eq!(error_message(&good, &other.pem), "is not signed by this node's security.tls.ca");

    let of_b = error_message(&authority.issue(&["b", "b.example"], |_| {}), &authority.pem);
    assert!(of_b.starts_with("is not valid for a (its names: b, b.example)"), "{of_b}");
    let servers = authority.issue(&["a"], |params| {
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    });
    let servers = error_message(&servers, &authority.pem);
    assert!(servers.contains("extendedKeyUsage"), "{servers}");

    let mixed = Issued { key: authority.issue(&["a"], |_| {}).key, ..good };
    let error = mixed.identity(&authority.pem, "a").unwrap_err();
    assert_eq!(error, IdentityError::Key("does not match security.tls.cert".into()));
    let none = Issued { cert: "no certificate".into(), ..mixed };
    assert_eq!(error_message(&none, &authority.pem), "has no certificate in PEM form");
    let no_key = Issued { key: String::new(), ..authority.issue(&["a"], |_| {}) };
    assert!(matches!(no_key.identity(&authority.pem, "a"), Err(IdentityError::Key(_))));
    let no_ca = no_key.identity("", "a").unwrap_err();
    assert!(matches!(no_ca, IdentityError::Key(_) | IdentityError::Ca(_)));
}

#[test]
fn loaded_certificate_reports_its_validity_period() {
    let authority = Authority::new();
    let valid_between = |from: i32, until: i32| {
        let issued = authority.issue(&["a"], |params| {
            params.not_before = rcgen::date_time_ymd(from, 1, 1);
            params.not_after = rcgen::date_time_ymd(until, 1, 1);
        });
        issued.identity(&authority.pem, "a").unwrap()
    };
    let year = Duration::from_secs(365 * 24 * 60 * 60);
    let good = valid_between(2001, 3001);
    assert!(good.time_to_expiry() > year * 900 && good.validity_period() > good.time_to_expiry());
    assert_eq!(
        (good.future_start_time(), good.expiry_time()),
        (None, "3001-01-01T00:00:00Z".into())
    );
    // An expired certificate still loads, so that the daemon can start and pick up a renewed one later.
    let expired = valid_between(2001, 2002);
    assert_eq!((expired.time_to_expiry(), expired.validity_period()), (Duration::ZERO, year));
    assert_eq!(
        valid_between(3001, 3002).future_start_time().as_deref(),
        Some("3001-01-01T00:00:00Z")
    );
    assert_eq!(format!("{good:?}").matches("key").count(), 0);
}
