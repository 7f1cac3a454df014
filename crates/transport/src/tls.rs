//! Mutual TLS between nodes: what a certificate must say, and who may speak by it.
//!
//! * TLS 1.3 only. Both ends show a certificate that chains to the authority, is valid now, and
//!   has the node's name among its DNS names. The MAC inside stays as it is: a certificate alone
//!   tells the core nothing, and neither does a failed handshake.
//! * No session is resumed, so that every handshake looks at both certificates. Connections are
//!   kept open; a new one is not on the way of a failover.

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

/// The first byte of every TLS connection: a record of the handshake (RFC 8446, section 5.1).
/// HTTP begins with a letter.
pub(super) const HANDSHAKE: u8 = 0x16;

/// What may wait in a connection to be sent. Answers are shorter.
const SEND_BUFFER: usize = 16 * 1024;

/// Later than any certificate ends: the verifier then says when this one does.
const FAR_FUTURE: Duration = Duration::from_secs(250_000_000_000);

/// So many certificates of a chain are asked for their end.
const LONGEST_CHAIN: usize = 8;

/// Whether the links are encrypted. It is told to them by a `watch` channel, so that certificates
/// are renewed, and TLS is turned on, while they run.
#[derive(Clone, Debug, Default)]
pub enum Tls {
    /// Nobody speaks TLS.
    #[default]
    Off,
    /// With the peers that speak it; with the others as before. The step between the other two.
    Preferred(Arc<Identity>),
    /// With everybody; who speaks without it is refused.
    Required(Arc<Identity>),
}

impl Tls {
    /// This node's certificate, unless nobody speaks TLS.
    #[must_use]
    pub fn identity(&self) -> Option<&Arc<Identity>> {
        match self {
            Self::Off => None,
            Self::Preferred(identity) | Self::Required(identity) => Some(identity),
        }
    }

    /// Whether who speaks without it is refused.
    #[must_use]
    pub fn is_required(&self) -> bool {
        matches!(self, Self::Required(_))
    }
}

/// The contents of the files, in PEM form.
#[derive(Clone, Copy)]
pub struct Pem<'a> {
    /// The node's certificate, then those between it and the authority.
    pub cert: &'a [u8],
    /// Its private key.
    pub key: &'a [u8],
    /// The authorities whose certificates are accepted: one, or two while it is being replaced.
    pub ca: &'a [u8],
}

/// This node's certificate and key, and whose certificates it accepts.
pub struct Identity {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    valid: (UnixTime, UnixTime),
}

/// Never shows a key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("valid", &self.valid).finish_non_exhaustive()
    }
}

/// Why the files cannot be used. Each is the rest of a sentence that begins with the file.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum IdentityError {
    /// The certificate.
    #[error("{0}")]
    Cert(String),
    /// The key.
    #[error("{0}")]
    Key(String),
    /// The authority.
    #[error("{0}")]
    Ca(String),
}

impl Identity {
    /// Reads the files of a node of one of these names. One that has ended, or has not begun, is
    /// taken: see [`Identity::left`].
    ///
    /// # Errors
    ///
    /// [`IdentityError`] if no peer would accept it, at any time.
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

        let (own, between) = chain.split_first().ok_or_else(|| cert("is empty".into()))?;
        let parsed = ParsedCertificate::try_from(own).map_err(|error| cert(told(&error)))?;
        let mut names = names.iter().filter_map(|name| server_name(name));
        let name = names.clone().find(|name| verify_server_name(&parsed, name).is_ok());
        // Where it is for none of them, the verifier says for whom it is.
        let Some(name) = name.or_else(|| names.next()) else {
            return Err(cert("is for a node whose name cannot be a DNS name".into()));
        };
        let as_server = |at| servers.verify_server_cert(own, between, &name, &[], at).map(drop);
        let valid = validity(&as_server);
        let at = UnixTime::now().clamp(valid.0, valid.1.max(valid.0));
        as_server(at).map_err(|error| cert(told(&error)))?;
        clients.verify_client_cert(own, between, at).map_err(|error| cert(told(&error)))?;

        let not_its_key = |error: &rustls::Error| {
            let other = matches!(error, rustls::Error::InconsistentKeys(_));
            let what = "is not the key of security.tls.cert";
            IdentityError::Key(if other { what.into() } else { format!("is unusable: {error}") })
        };
        let no_version = |error: rustls::Error| IdentityError::Key(error.to_string());
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(no_version)?
            .with_webpki_verifier(servers)
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(|error| not_its_key(&error))?;
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(no_version)?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain, key)
            .map_err(|error| not_its_key(&error))?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let (connector, acceptor) = (Arc::new(client).into(), Arc::new(server).into());
        Ok(Self { connector, acceptor, valid })
    }

    /// For how long it is still accepted, by this machine's clock; zero if it has ended.
    #[must_use]
    pub fn left(&self) -> Duration {
        Duration::from_secs(self.valid.1.as_secs().saturating_sub(UnixTime::now().as_secs()))
    }

    /// For how long it is accepted in all.
    #[must_use]
    pub fn life(&self) -> Duration {
        Duration::from_secs(self.valid.1.as_secs().saturating_sub(self.valid.0.as_secs()))
    }

    /// When it begins, if that is still to come by this machine's clock.
    #[must_use]
    pub fn begins(&self) -> Option<String> {
        (UnixTime::now() < self.valid.0).then(|| time(self.valid.0))
    }

    /// When it ends, for people.
    #[must_use]
    pub fn ends(&self) -> String {
        time(self.valid.1)
    }

    /// Encrypts a connection to the peer of that name.
    pub(super) async fn connect(&self, peer: &str, stream: TcpStream) -> Result<Stream, TlsFault> {
        let name = server_name(peer).ok_or(TlsFault::Name)?;
        let connect = self.connector.connect_with(name, stream, |session| {
            session.set_buffer_limit(Some(SEND_BUFFER));
        });
        let stream = connect.await.map_err(|error| TlsFault::of(&error))?;
        Ok(Either::Right(Box::new(stream.into())))
    }

    /// Encrypts a connection that came in. Which of the nodes it may speak for.
    pub(super) async fn accept(
        &self,
        nodes: &[String],
        stream: TcpStream,
    ) -> Result<(Stream, Vec<bool>), TlsFault> {
        let accept = self.acceptor.accept_with(stream, |session| {
            session.set_buffer_limit(Some(SEND_BUFFER));
        });
        let stream = accept.await.map_err(|error| TlsFault::of(&error))?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let shown = shown.and_then(|shown| ParsedCertificate::try_from(shown).ok());
        let is_of = |node: &String| {
            let name = server_name(node);
            shown.as_ref().zip(name).is_some_and(|(it, name)| verify_server_name(it, &name).is_ok())
        };
        let speaks_for = nodes.iter().map(is_of).collect();
        Ok((Either::Right(Box::new(stream.into())), speaks_for))
    }
}

/// Why a peer and this node do not speak TLS with each other: the rest of a sentence that begins
/// with the peer.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum TlsFault {
    /// It answered in clear text, or did not understand.
    #[error("speaks no TLS; give it [security] tls, or take it from this node")]
    None,
    /// Its certificate is not accepted here.
    #[error("shows a certificate that {0}")]
    Theirs(String),
    /// This node's is not accepted there.
    #[error("does not accept this node's certificate: it {0}")]
    Ours(&'static str),
    /// It refused a request for it: this node's certificate is of no node, or of another; or it
    /// has none, where one is needed.
    #[error("wants this node to show its certificate: a [security] tls of the node's own name")]
    Refused,
    /// Its name is in no certificate.
    #[error("has a name that cannot be a DNS name, and so no certificate")]
    Name,
    /// It speaks another kind of TLS.
    #[error("does not speak TLS as this node does: {0}")]
    Otherwise(String),
    /// The connection broke, which proves nothing.
    #[error("broke the handshake off: {0}")]
    Broken(String),
}

impl TlsFault {
    /// What an error on an encrypted connection means.
    pub(super) fn of(error: &io::Error) -> Self {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match inner {
            Some(rustls::Error::InvalidCertificate(_)) => {
                Self::Theirs(inner.map_or_else(String::new, told))
            }
            Some(rustls::Error::AlertReceived(alert)) => Self::Ours(refused_for(*alert)),
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Self::None,
            Some(other) => Self::Otherwise(other.to_string()),
            None => Self::Broken(error.to_string()),
        }
    }

    /// What the error of an exchange means, if a certificate is to blame: in TLS 1.3 a client
    /// hears only after its handshake that the server does not accept it.
    pub(super) fn of_exchange(error: &hyper::Error) -> Option<Self> {
        let source = std::error::Error::source(error)?.downcast_ref::<io::Error>()?;
        Some(Self::of(source)).filter(|fault| matches!(fault, Self::Ours(_)))
    }

    /// Whether a person has to do something about it.
    pub(super) fn is_certain(&self) -> bool {
        !matches!(self, Self::Broken(_))
    }
}

/// What a peer means by its alert (RFC 8446, section 6.2).
#[allow(clippy::wildcard_enum_match_arm, reason = "the list of alerts is open")]
fn refused_for(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateExpired => "is not valid at this time, by that node's clock",
        AlertDescription::UnknownCA => "is not signed by that node's security.tls.ca",
        AlertDescription::CertificateRequired => "is missing",
        AlertDescription::UnsupportedCertificate => "is not for clients (extendedKeyUsage)",
        AlertDescription::ProtocolVersion => "speaks another version of TLS than 1.3",
        _ => "is refused; its log says why",
    }
}

/// What is wrong with a certificate: the rest of a sentence that begins with it.
#[allow(clippy::wildcard_enum_match_arm, reason = "the list of errors is open")]
fn told(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else { return error.to_string() };
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("ended {}; renew it", time(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("begins {}; is this machine's clock right?", time(*not_before))
        }
        CertificateError::UnknownIssuer => "is not signed by this node's security.tls.ca".into(),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not for {}, but for {}; issue it with the node's name as a DNS name \
             (subjectAltName)",
            expected.to_str(),
            if presented.is_empty() { "no name".into() } else { presented.join(", ") }
        ),
        CertificateError::InvalidPurposeContext { required, .. } => format!(
            "may not be used as it has to be ({required}); issue it for servers and clients \
             (extendedKeyUsage)"
        ),
        other => format!("cannot be accepted: {other}"),
    }
}

/// All certificates of a file; at least one.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if all.is_empty() => Err("has no certificate in PEM form".into()),
        Ok(all) => Ok(all),
        Err(error) => Err(format!("is not PEM: {error}")),
    }
}

/// From when to when the verifier accepts a chain, as it says itself: no other parser is needed.
fn validity(verify: &dyn Fn(UnixTime) -> Result<(), rustls::Error>) -> (UnixTime, UnixTime) {
    let zero = UnixTime::since_unix_epoch(Duration::ZERO);
    let (mut from, mut until) = (zero, UnixTime::since_unix_epoch(FAR_FUTURE));
    for _ in 0..LONGEST_CHAIN {
        match verify(until) {
            Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after,
                ..
            })) if not_after < until => until = not_after,
            Ok(()) | Err(_) => break,
        }
    }
    for _ in 0..LONGEST_CHAIN {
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

/// A node's name as certificates have it, if it can be a DNS name.
fn server_name(node: &str) -> Option<ServerName<'static>> {
    let name = ServerName::try_from(node.to_owned()).ok()?;
    matches!(name, ServerName::DnsName(_)).then_some(name)
}

fn time(at: UnixTime) -> String {
    let seconds = i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).map_or_else(|_| "never".into(), |at| at.to_string())
}
