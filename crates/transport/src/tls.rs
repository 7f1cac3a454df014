//! Mutual TLS between nodes: certificate requirements and peer verification.
//!
//! * TLS 1.3 only. Both ends present a currently valid certificate that chains to the CA and has the node's name
//!   among its DNS names. Messages still carry a MAC: neither a certificate alone nor a failed handshake is reported
//!   to the core.
//! * Session resumption is disabled, so every handshake verifies both certificates. Connections stay open, so a
//!   failover does not wait for a handshake.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, InvalidMessage, RootCertStore, ServerConfig,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::either::Either;

/// A connection, encrypted or not.
pub(super) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// How a connection is encrypted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Encryption {
    /// The connection carries plain HTTP.
    None,
    /// Both ends have proven that they have the cluster key (`key_tls.rs`).
    ClusterKey,
    /// Both ends have presented their configured certificates.
    Certificate,
}

/// The first byte of every TLS connection: a handshake record (RFC 8446, section 5.1). HTTP starts with a letter.
pub(super) const HANDSHAKE_RECORD_TYPE: u8 = 0x16;

/// Limit on the data buffered for sending on a connection.
pub(super) const MAX_SEND_BUFFER_BYTES: usize = 16 * 1024;

/// A time after any certificate's expiry. Verifying at this time fails with an error that contains the expiry time.
const FAR_FUTURE: Duration = Duration::from_secs(250_000_000_000);

/// Limit on the certificates of a chain whose validity periods are examined.
const MAX_CHAIN_LENGTH: usize = 8;

/// The TLS mode of the links. Delivered through a `watch` channel, so certificates can be renewed and TLS can be
/// enabled at run time.
#[derive(Clone, Debug, Default)]
pub enum Tls {
    /// No certificates are configured.
    #[default]
    Off,
    /// TLS is used with peers that support it, and plaintext with the rest. For migrating between the other modes.
    Preferred(Arc<Identity>),
    /// TLS is used with all peers, and plaintext requests are rejected.
    Required(Arc<Identity>),
}

impl Tls {
    /// This node's TLS identity, or `None` if TLS is disabled.
    #[must_use]
    pub fn identity(&self) -> Option<&Arc<Identity>> {
        match self {
            Self::Off => None,
            Self::Preferred(identity) | Self::Required(identity) => Some(identity),
        }
    }

    /// Whether plaintext requests are rejected.
    #[must_use]
    pub fn is_required(&self) -> bool {
        matches!(self, Self::Required(_))
    }
}

/// The PEM contents of the certificate, key and CA files.
#[derive(Clone, Copy)]
pub struct Pem<'a> {
    /// The node's certificate, followed by any intermediate certificates.
    pub cert: &'a [u8],
    /// The node's private key.
    pub key: &'a [u8],
    /// The trusted CA certificates: one, or two during CA rotation.
    pub ca: &'a [u8],
}

/// This node's certificate and private key, and the CAs that it trusts.
pub struct Identity {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    valid: (UnixTime, UnixTime),
}

/// Omits the private key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("valid", &self.valid).finish_non_exhaustive()
    }
}

/// Why a TLS file is unusable. Each text is phrased to follow the file's name in a message.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum IdentityError {
    /// The certificate file is unusable.
    #[error("{0}")]
    Cert(String),
    /// The private key file is unusable.
    #[error("{0}")]
    Key(String),
    /// The CA file is unusable.
    #[error("{0}")]
    Ca(String),
}

impl Identity {
    /// Parses and verifies the TLS files of a node that has one of `names`. A certificate that has expired or is not
    /// yet valid is accepted: see [`Identity::time_to_expiry`].
    ///
    /// # Errors
    ///
    /// [`IdentityError`] if no peer would accept the certificate at any time.
    pub fn parse(pem: Pem<'_>, names: &[&str]) -> Result<Self, IdentityError> {
        let cert = |what: String| IdentityError::Cert(what);
        let chain = certificates(pem.cert).map_err(IdentityError::Cert)?;
        let key = PrivateKeyDer::from_pem_slice(pem.key).map_err(|error| {
            IdentityError::Key(format!("has no private key in PEM form: {error}"))
        })?;
        let mut roots = RootCertStore::empty();
        for authority in certificates(pem.ca).map_err(IdentityError::Ca)? {
            roots.add(authority).map_err(|error| {
                IdentityError::Ca(format!("has a certificate that cannot be read: {error}"))
            })?;
        }

        let (roots, provider) = (Arc::new(roots), Arc::new(ring::default_provider()));
        let unusable =
            |error: &dyn fmt::Display| IdentityError::Ca(format!("is unusable: {error}"));
        let servers =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()
                .map_err(|error| unusable(&error))?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .build()
            .map_err(|error| unusable(&error))?;

        let (own, intermediates) = chain.split_first().ok_or_else(|| cert("is empty".into()))?;
        let parsed = ParsedCertificate::try_from(own)
            .map_err(|error| cert(describe_certificate_error(&error)))?;
        let mut names = names.iter().filter_map(|name| server_name(name));
        let name = names.clone().find(|name| verify_server_name(&parsed, name).is_ok());
        // If no name matches, verify with the first anyway, so that the error lists the certificate's names.
        let Some(name) = name.or_else(|| names.next()) else {
            return Err(cert("cannot match this node, whose name is not a valid DNS name".into()));
        };

        let as_server =
            |at| servers.verify_server_cert(own, intermediates, &name, &[], at).map(drop);
        let valid = validity(&as_server);
        let at = UnixTime::now().clamp(valid.0, valid.1.max(valid.0));
        as_server(at).map_err(|error| cert(describe_certificate_error(&error)))?;
        clients
            .verify_client_cert(own, intermediates, at)
            .map_err(|error| cert(describe_certificate_error(&error)))?;

        let key_error = |error: &rustls::Error| {
            let other = matches!(error, rustls::Error::InconsistentKeys(_));
            let what = "does not match security.tls.cert";
            IdentityError::Key(if other { what.into() } else { format!("is unusable: {error}") })
        };
        let no_version = |error: rustls::Error| IdentityError::Key(error.to_string());
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(no_version)?
            .with_webpki_verifier(servers)
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(|error| key_error(&error))?;
        client.resumption = Resumption::disabled();
        client.enable_sni = false;

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(no_version)?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain, key)
            .map_err(|error| key_error(&error))?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let (connector, acceptor) = (Arc::new(client).into(), Arc::new(server).into());
        Ok(Self { connector, acceptor, valid })
    }

    /// The time until the certificate expires by the local clock, or zero if it has expired.
    #[must_use]
    pub fn time_to_expiry(&self) -> Duration {
        Duration::from_secs(self.valid.1.as_secs().saturating_sub(UnixTime::now().as_secs()))
    }

    /// The total length of the certificate's validity period.
    #[must_use]
    pub fn validity_period(&self) -> Duration {
        Duration::from_secs(self.valid.1.as_secs().saturating_sub(self.valid.0.as_secs()))
    }

    /// The formatted start of the validity period, if that is in the future by the local clock.
    #[must_use]
    pub fn future_start_time(&self) -> Option<String> {
        (UnixTime::now() < self.valid.0).then(|| format_time(self.valid.0))
    }

    /// The formatted expiry time.
    #[must_use]
    pub fn expiry_time(&self) -> String {
        format_time(self.valid.1)
    }

    /// Performs the client handshake, and verifies that the server's certificate is valid for `peer`.
    pub(super) async fn connect(&self, peer: &str, stream: TcpStream) -> Result<Stream, TlsError> {
        let name = server_name(peer).ok_or(TlsError::Name)?;
        let connect = self.connector.connect_with(name, stream, |session| {
            session.set_buffer_limit(Some(MAX_SEND_BUFFER_BYTES));
        });
        let stream = connect.await.map_err(|error| TlsError::of(&error))?;
        Ok(Either::Right(Box::new(stream.into())))
    }

    /// Performs the server handshake. Also returns whether the client's certificate is valid for each of `nodes`.
    pub(super) async fn accept(
        &self,
        nodes: &[String],
        stream: TcpStream,
    ) -> Result<(Stream, Vec<bool>), TlsError> {
        let accept = self.acceptor.accept_with(stream, |session| {
            session.set_buffer_limit(Some(MAX_SEND_BUFFER_BYTES));
        });
        let stream = accept.await.map_err(|error| TlsError::of(&error))?;

        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let presented = presented.and_then(|presented| ParsedCertificate::try_from(presented).ok());
        let is_valid_for = |node: &String| {
            let name = server_name(node);
            presented
                .as_ref()
                .zip(name)
                .is_some_and(|(it, name)| verify_server_name(it, &name).is_ok())
        };
        let valid_for = nodes.iter().map(is_valid_for).collect();
        Ok((Either::Right(Box::new(stream.into())), valid_for))
    }
}

/// Why TLS with a peer failed. Each message is phrased to follow the peer's name.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum TlsError {
    /// The peer responded in plaintext, or did not recognise the handshake.
    #[error("does not use TLS; configure [security] tls there, or remove it from this node")]
    NotEnabled,
    /// This node rejected the peer's certificate.
    #[error("presented a certificate that {0}")]
    PeerCertificate(String),
    /// The peer rejected this node's certificate.
    #[error("does not accept this node's certificate: it {0}")]
    OwnCertificate(&'static str),
    /// The peer rejected a request, because this node presented no certificate or one that is not valid for its name.
    #[error(
        "requires a certificate from this node: configure [security] tls with one issued for this node's name"
    )]
    Refused,
    /// The peer's name is not a valid DNS name, so no certificate can contain it.
    #[error("has a name that is not a valid DNS name, so no certificate can match it")]
    Name,
    /// The peer's TLS settings are incompatible.
    #[error("uses incompatible TLS settings: {0}")]
    Incompatible(String),
    /// The connection broke, which does not necessarily indicate a TLS problem.
    #[error("aborted the TLS handshake: {0}")]
    Broken(String),
}

impl TlsError {
    /// Classifies an I/O error from a TLS connection.
    pub(super) fn of(error: &io::Error) -> Self {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match inner {
            Some(rustls::Error::InvalidCertificate(_)) => {
                Self::PeerCertificate(inner.map_or_else(String::new, describe_certificate_error))
            }
            Some(rustls::Error::AlertReceived(alert)) => {
                Self::OwnCertificate(describe_alert(*alert))
            }
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                Self::NotEnabled
            }
            Some(other) => Self::Incompatible(other.to_string()),
            None => Self::Broken(error.to_string()),
        }
    }

    /// Returns the TLS error if a request failed because the peer rejected this node's certificate. In TLS 1.3, a
    /// client learns of that only after completing its handshake.
    pub(super) fn of_exchange(error: &hyper::Error) -> Option<Self> {
        let source = std::error::Error::source(error)?.downcast_ref::<io::Error>()?;
        Some(Self::of(source)).filter(|fault| matches!(fault, Self::OwnCertificate(_)))
    }

    /// Whether the error indicates a problem that an operator must fix.
    pub(super) fn needs_operator(&self) -> bool {
        !matches!(self, Self::Broken(_))
    }
}

/// Explains why a peer rejected this node's certificate, given its TLS alert (RFC 8446, section 6.2).
#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn describe_alert(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateExpired => {
            "is expired or not yet valid according to that node's clock"
        }
        AlertDescription::UnknownCA => "is not signed by that node's security.tls.ca",
        AlertDescription::CertificateRequired => "is missing",
        AlertDescription::UnsupportedCertificate => {
            "is not valid for client authentication (extendedKeyUsage)"
        }
        AlertDescription::ProtocolVersion => {
            "was offered over TLS 1.3, which that node does not support"
        }
        _ => "was rejected; see that node's log for the reason",
    }
}

/// Describes a certificate error, phrased to follow the certificate's name.
#[allow(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn describe_certificate_error(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else { return error.to_string() };
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}; renew it", format_time(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid until {}; check this machine's clock", format_time(*not_before))
        }
        CertificateError::UnknownIssuer => "is not signed by this node's security.tls.ca".into(),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not valid for {} (its names: {}); issue it with the node's name as a DNS name (subjectAltName)",
            expected.to_str(),
            list_names(presented)
        ),
        CertificateError::InvalidPurposeContext { required, .. } => format!(
            "does not allow the required usage ({required}); issue it for servers and clients (extendedKeyUsage)"
        ),
        other => vipward_sys::http::certificate_problem(other).into(),
    }
}

/// Lists a certificate's names for a message. rustls reports a DNS name as `DnsName("lb-a")`.
fn list_names(presented: &[String]) -> String {
    let names: Vec<&str> = presented
        .iter()
        .map(|name| {
            let bare = name.strip_prefix("DnsName(\"").and_then(|rest| rest.strip_suffix("\")"));
            bare.unwrap_or(name.as_str())
        })
        .collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Parses all certificates in a PEM file, which must contain at least one.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if all.is_empty() => Err("has no certificate in PEM form".into()),
        Ok(all) => Ok(all),
        Err(error) => Err(format!("is not PEM: {error}")),
    }
}

/// Finds a certificate chain's validity period by verifying it at times when it is invalid. The resulting errors
/// contain the start and end, so no separate X.509 parser is needed.
fn validity(verify: &dyn Fn(UnixTime) -> Result<(), rustls::Error>) -> (UnixTime, UnixTime) {
    let zero = UnixTime::since_unix_epoch(Duration::ZERO);
    let (mut from, mut until) = (zero, UnixTime::since_unix_epoch(FAR_FUTURE));

    for _ in 0..MAX_CHAIN_LENGTH {
        match verify(until) {
            Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after,
                ..
            })) if not_after < until => until = not_after,
            Ok(()) | Err(_) => break,
        }
    }

    for _ in 0..MAX_CHAIN_LENGTH {
        match verify(from) {
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) if not_before > from => from = not_before,
            Ok(()) | Err(_) => break,
        }
    }

    (from, until)
}

/// Converts a node's name to the DNS name that its certificate must contain. `None` if it is not a valid DNS name.
fn server_name(node: &str) -> Option<ServerName<'static>> {
    let name = ServerName::try_from(node.to_owned()).ok()?;
    matches!(name, ServerName::DnsName(_)).then_some(name)
}

fn format_time(at: UnixTime) -> String {
    let seconds = i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).map_or_else(|_| "never".into(), |at| at.to_string())
}
