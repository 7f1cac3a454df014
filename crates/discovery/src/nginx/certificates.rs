//! Tells a node's own certificates from those with which nginx verifies clients and backends.

use std::path::PathBuf;

use crate::{Files, TlsServer};

/// The endings of the directives that load the node's own certificates, for clients or for backends.
const OWN_ENDINGS: [&str; 3] = ["ssl_certificate", "ssl_certificate_key", "ssl_stapling_file"];

/// The directives of one block that decide which certificate it presents, and what its `ssl_trusted_certificate` is for.
#[derive(Default)]
pub(super) struct Certificates {
    presented: Option<String>,
    rejects_handshakes: Option<bool>,
    trusted: Option<PathBuf>,
    verifies_clients: Option<bool>,
    staples: Option<bool>,
}

impl Certificates {
    pub(super) fn setting(&mut self, name: &str, value: &str) {
        match name {
            "ssl_certificate" => self.presented = Some(value.to_owned()),
            "ssl_reject_handshake" => self.rejects_handshakes = Some(value != "off"),
            "ssl_verify_client" => self.verifies_clients = Some(value != "off"),
            "ssl_stapling" => self.staples = Some(value != "off"),
            _ => {}
        }
    }

    /// The certificate of a server with these `names`.
    pub(super) fn tls_server(&self, inherited: &Self, names: &[String]) -> TlsServer {
        if self.rejects_handshakes.or(inherited.rejects_handshakes).unwrap_or_default() {
            return TlsServer::default();
        }
        TlsServer::new(self.presented.as_deref().or(inherited.presented.as_deref()), names)
    }

    /// Records the purpose of the file that the directive `name` loads.
    pub(super) fn file(&mut self, name: &str, path: PathBuf, files: &mut Files) {
        if name.ends_with("ssl_crl") {
            files.revocation_lists.insert(path.clone());
        }

        if name == "ssl_trusted_certificate" {
            self.trusted = Some(path);
        } else if matches!(name, "ssl_client_certificate" | "ssl_crl") {
            files.client_trust.insert(path);
        } else if name.ends_with("_ssl_trusted_certificate") || name.ends_with("_ssl_crl") {
            files.backend_trust.insert(path);
        } else if OWN_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            files.server_certificates.insert(path);
        }
    }

    /// A server's `ssl_trusted_certificate`, if it verifies clients. With OCSP stapling, that file is the chain of
    /// the server's own certificate.
    pub(super) fn client_trust(&self, inherited: &Self) -> Option<PathBuf> {
        let verifies_clients = self.verifies_clients.or(inherited.verifies_clients)?;
        let staples = self.staples.or(inherited.staples).unwrap_or_default();
        let trusted = self.trusted.as_ref().or(inherited.trusted.as_ref())?;
        (verifies_clients && !staples).then(|| trusted.clone())
    }
}
