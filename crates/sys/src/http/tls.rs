//! TLS for HTTPS requests: the trust store, and the validity period of the server's certificate.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};
use tokio::task::spawn_blocking;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{HttpError, HttpTarget, Stream, Trust};

/// How long before its expiry a certificate is overdue for renewal. Capped at a fifth of its validity period.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The validity period of a certificate, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CertificateValidity {
    /// The start of the period.
    pub not_before: u64,
    /// The end of the period.
    pub not_after: u64,
}

impl CertificateValidity {
    /// Reads the first certificate of a PEM file. Blocks on disk I/O.
    #[must_use]
    pub fn of_file(path: &Path) -> Option<Self> {
        Self::of(&CertificateDer::from_pem_slice(&crate::file::read(path).ok()?).ok()?)
    }

    /// The verifier reports each bound when asked about a time beyond it, so no second X.509 parser is needed.
    fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        let bound = |seconds: u64| {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let roots = RootCertStore::empty();
            match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], at, &[]) {
                Err(rustls::Error::InvalidCertificate(
                    CertificateError::NotValidYetContext { not_before: bound, .. }
                    | CertificateError::ExpiredContext { not_after: bound, .. },
                )) => Some(bound.as_secs()),
                _ => None,
            }
        };
        Some(Self { not_before: bound(0).unwrap_or(0), not_after: bound(u64::MAX)? })
    }

    /// The time until the certificate expires by the local clock, or zero if it has expired.
    #[must_use]
    pub fn time_to_expiry(&self) -> Duration {
        Duration::from_secs(self.not_after.saturating_sub(UnixTime::now().as_secs()))
    }

    /// Whether the certificate has expired, or expires so soon that automatic renewal has probably failed.
    #[must_use]
    pub fn needs_renewal(&self) -> bool {
        let period = Duration::from_secs(self.not_after.saturating_sub(self.not_before));
        self.time_to_expiry() <= EXPIRY_WARNING_PERIOD.min(period / 5)
    }
}

/// A certificate that a server has presented.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The validity period.
    pub validity: CertificateValidity,
    /// Whether it is issued for the requested name.
    pub matches_name: bool,
    /// The encoded certificate, which identifies it.
    pub der: Vec<u8>,
    intermediates: Vec<CertificateDer<'static>>,
}

impl Certificate {
    fn new(
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) -> Option<Self> {
        Some(Self {
            validity: CertificateValidity::of(der)?,
            matches_name: verify_server_name(&ParsedCertificate::try_from(der).ok()?, name).is_ok(),
            der: der.to_vec(),
            intermediates: intermediates.iter().map(|der| der.clone().into_owned()).collect(),
        })
    }
}

/// The DNS names of the first certificate in a PEM file. Empty if there is no valid certificate.
#[must_use]
pub fn certificate_names(pem: &[u8]) -> Vec<String> {
    let Ok(der) = CertificateDer::from_pem_slice(pem) else { return Vec::new() };
    let Ok(certificate) = webpki::EndEntityCert::try_from(&der) else { return Vec::new() };
    certificate.valid_dns_names().map(str::to_owned).collect()
}

/// The CA certificates that this host trusts.
#[derive(Debug)]
pub struct TrustStore(RootCertStore);

impl TrustStore {
    /// Returns `None` if the host has no CA certificates. Blocks on disk I/O.
    #[must_use]
    pub fn load() -> Option<Self> {
        load_roots(&Trust::System).ok().flatten().map(Self)
    }

    /// Whether the chain that the server has sent with `certificate` leads to a trusted CA.
    #[must_use]
    pub fn trusts(&self, Certificate { der, intermediates, .. }: &Certificate) -> bool {
        let der = CertificateDer::from(der.as_slice());
        let algorithms = ring::default_provider().signature_verification_algorithms.all;

        ParsedCertificate::try_from(&der).is_ok_and(|parsed| {
            let now = UnixTime::now();
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.0,
                intermediates,
                now,
                algorithms,
            )
            .is_ok()
        })
    }
}

/// A server's response to the start of a handshake.
#[derive(Clone, Debug)]
pub enum Presented {
    /// The server has sent this certificate.
    Certificate(Certificate),
    /// The server has reported that it has no certificate for the name.
    UnknownName,
    /// The server has responded without a certificate that can be read, for example with one of X.509 version 1.
    Unreadable,
}

type LatestCertificate = Arc<Mutex<Option<Certificate>>>;

/// The TLS state that a client keeps between requests.
#[derive(Clone, Debug, Default)]
pub(super) struct TlsState {
    /// Loaded on first use. Locked while loading, so that a hung disk occupies only one thread.
    settings: Arc<tokio::sync::Mutex<Option<Arc<ClientConfig>>>>,
    certificate: LatestCertificate,
}

impl TlsState {
    pub(super) fn certificate(&self) -> Option<CertificateValidity> {
        Some(self.certificate.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.validity)
    }

    /// The cached settings. They are stored even if the request that needed them has been cancelled.
    pub(super) async fn settings(&self, trust: &Trust) -> Result<Arc<ClientConfig>, HttpError> {
        let mut cached = Arc::clone(&self.settings).lock_owned().await;
        if let Some(settings) = &*cached {
            return Ok(Arc::clone(settings));
        }
        let (trust, certificate) = (trust.clone(), Arc::clone(&self.certificate));
        let loading = spawn_blocking(move || {
            let settings = client_settings(load_roots(&trust)?, certificate)?;
            Ok(Arc::clone(cached.insert(Arc::new(settings))))
        });
        loading.await.map_err(io::Error::other)?.map_err(HttpError::Trust)
    }

    pub(super) async fn handshake(
        &self,
        settings: Arc<ClientConfig>,
        target: &HttpTarget,
        stream: Box<dyn Stream>,
    ) -> Result<TlsStream<Box<dyn Stream>>, HttpError> {
        let name = ServerName::try_from(target.server_name().to_owned())
            .map_err(|error| HttpError::Tls(error.to_string()))?;

        let error = match TlsConnector::from(settings).connect(name, stream).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };

        let Some(cause) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) else {
            return Err(error.into());
        };
        let rustls::Error::InvalidCertificate(cause) = cause else {
            return Err(HttpError::Tls(cause.to_string()));
        };

        // The CA may have been replaced since it was loaded.
        if matches!(cause, CertificateError::UnknownIssuer | CertificateError::BadSignature) {
            *self.settings.lock().await = None;
        }
        Err(HttpError::Certificate(describe(cause)))
    }
}

/// Settings that record the server's certificate in `certificate`.
fn client_settings(
    roots: Option<RootCertStore>,
    certificate: LatestCertificate,
) -> Result<ClientConfig, String> {
    let provider = Arc::new(ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let verifier = Verifier { roots, algorithms, certificate };
    let mut settings = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    // A resumed session would hide the server's current certificate.
    settings.resumption = Resumption::disabled();
    Ok(settings)
}

/// The certificate that `target` presents. The handshake is then aborted, so the server needs no client
/// certificate, may use any protocol, and contacts no backend. Returns `None` without a response. The
/// caller applies the timeout.
pub async fn presented_certificate(target: &HttpTarget) -> Option<Presented> {
    let latest = LatestCertificate::default();
    let trusts_nothing = client_settings(Some(RootCertStore::empty()), Arc::clone(&latest)).ok()?;
    let name = ServerName::try_from(target.server_name().to_owned()).ok()?;

    let stream = super::connect(&super::HttpClient::new(target.clone())).await.ok()?;
    let error = TlsConnector::from(Arc::new(trusts_nothing)).connect(name, stream).await.err()?;

    if let Some(certificate) = latest.lock().unwrap_or_else(PoisonError::into_inner).take() {
        return Some(Presented::Certificate(certificate));
    }

    let cause: &rustls::Error = error.get_ref()?.downcast_ref()?;
    // nginx reports an internal error if a variable in `ssl_certificate` names no certificate.
    let is_unknown = matches!(
        cause,
        rustls::Error::AlertReceived(
            AlertDescription::UnrecognisedName | AlertDescription::InternalError
        )
    );
    Some(if is_unknown { Presented::UnknownName } else { Presented::Unreadable })
}

/// The text must not contain the current time, because a changed failure reason is sent to all peers.
#[allow(clippy::wildcard_enum_match_arm, reason = "the list of errors is open")]
fn describe(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { .. } => "has expired; renew it".into(),
        CertificateError::NotValidYetContext { .. } => "is not valid yet; check the clock".into(),
        CertificateError::UnknownIssuer => {
            "is not signed by a trusted CA; serve the full chain, or set `ca_file`".into()
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            format!("is not valid for {}; set `host` to the site's name", expected.to_str())
        }
        other => {
            let problem = certificate_problem(other);
            format!("{problem}; if it is self-signed, set `insecure = true`")
        }
    }
}

/// Describes a less common certificate error, as a phrase that follows the certificate's name. rustls displays these
/// errors as Rust values.
#[allow(clippy::wildcard_enum_match_arm, reason = "the list of errors is open")]
#[must_use]
pub fn certificate_problem(error: &CertificateError) -> &'static str {
    match error {
        CertificateError::BadEncoding => "is malformed",
        CertificateError::BadSignature => "has an invalid signature",
        CertificateError::Revoked => "has been revoked",
        CertificateError::UnhandledCriticalExtension => "has an unsupported critical extension",
        CertificateError::InvalidPurposeContext { .. } => "is not issued for this purpose",
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "uses an unsupported signature algorithm"
        }
        // The cause is a type of a library that only rustls depends on.
        CertificateError::Other(cause) if cause.to_string() == "CaUsedAsEndEntity" => {
            "is a CA certificate, not a server certificate"
        }
        _ => "is invalid, or uses an unsupported feature",
    }
}

fn load_roots(trust: &Trust) -> Result<Option<RootCertStore>, String> {
    let (certificates, source) = match trust {
        Trust::Any => return Ok(None),
        Trust::System => {
            (rustls_native_certs::load_native_certs().certs, "the system's trust store".into())
        }
        Trust::File(path) => {
            let (text, path) = (crate::file::read(path), path.display().to_string());
            let text = text.map_err(|error| format!("cannot read {path}: {error}"))?;
            let certificates: Result<_, _> = CertificateDer::pem_slice_iter(&text).collect();
            (certificates.map_err(|_| format!("{path} is not a valid PEM file"))?, path)
        }
    };

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(format!("{source} has no CA certificate; set `ca_file` to a PEM file"));
    }
    Ok(Some(roots))
}

/// Standard verification, except that it first records the certificate, even if it then rejects it.
#[derive(Debug)]
struct Verifier {
    /// `None` accepts any certificate.
    roots: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    certificate: LatestCertificate,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *self.certificate.lock().unwrap_or_else(PoisonError::into_inner) =
            Certificate::new(certificate, intermediates, name);

        if let Some(roots) = &self.roots {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.roots.as_ref().map_or(Ok(HandshakeSignatureValid::assertion()), |_| {
            crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
        })
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.roots.as_ref().map_or(Ok(HandshakeSignatureValid::assertion()), |_| {
            crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
        })
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
