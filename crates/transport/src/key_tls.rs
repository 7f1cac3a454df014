//! TLS with an identity that is derived from the cluster key, for queries whose answers are private.
//!
//! * Each cluster key yields one Ed25519 key pair. Both ends present the public key of their first cluster key, and
//!   accept that of any of their cluster keys. MACs follow the same rule, so one rotation procedure covers both.
//! * The ends exchange raw public keys (RFC 7250), so nothing expires and no clock matters.
//! * The client sends [`PREFIX`] before its handshake, by which the server tells this TLS from that of `tls.rs`.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    InconsistentKeys, PeerIncompatible, ServerConfig, SignatureScheme,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::either::Either;

use super::tls::{MAX_SEND_BUFFER_BYTES, Stream};

/// The first byte of a connection with this TLS. Neither HTTP nor a TLS record starts with it.
pub(super) const PREFIX: u8 = 0x01;

/// The part of an Ed25519 private key's PKCS #8 encoding that precedes the seed (RFC 8410, section 7).
const PKCS8_HEADER: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// The secret from which a key pair is generated.
pub(super) type Seed = [u8; 32];

/// Both ends of TLS for one key file.
#[derive(Clone)]
pub(super) struct KeyTls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl KeyTls {
    /// Presents the key pair of `own`, and accepts peers that present it or the key pair of one of `others`.
    pub(super) fn new(own: Seed, others: impl Iterator<Item = Seed>) -> Result<Self, Error> {
        let provider = Arc::new(ring::default_provider());
        let own = Arc::new(key_pair(own)?);
        let mut public_keys = own.cert.clone();
        for seed in others {
            public_keys.extend(key_pair(seed)?.cert);
        }
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Arc::new(KeyVerifier { public_keys, algorithms });

        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                Arc::clone(&own),
            )));
        client.resumption = Resumption::disabled();

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own)));
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        Ok(Self { connector: Arc::new(client).into(), acceptor: Arc::new(server).into() })
    }

    /// Sends [`PREFIX`], and performs the client handshake.
    pub(super) async fn connect(&self, mut stream: TcpStream) -> io::Result<Stream> {
        let server = ServerName::from(stream.peer_addr()?.ip());
        stream.write_u8(PREFIX).await?;
        let connect = self.connector.connect_with(server, stream, |session| {
            session.set_buffer_limit(Some(MAX_SEND_BUFFER_BYTES));
        });
        Ok(Either::Right(Box::new(connect.await?.into())))
    }

    /// Consumes [`PREFIX`], and performs the server handshake.
    pub(super) async fn accept(&self, mut stream: TcpStream) -> io::Result<Stream> {
        stream.read_u8().await?;
        let accept = self.acceptor.accept_with(stream, |session| {
            session.set_buffer_limit(Some(MAX_SEND_BUFFER_BYTES));
        });
        Ok(Either::Right(Box::new(accept.await?.into())))
    }
}

/// The key pair of `seed`. rustls keeps a raw public key in the place of the certificate.
fn key_pair(seed: Seed) -> Result<CertifiedKey, Error> {
    let encoded = PrivatePkcs8KeyDer::from([PKCS8_HEADER.as_slice(), &seed].concat());
    let private_key = ring::sign::any_eddsa_type(&encoded)?;
    let public_key = private_key.public_key().ok_or(InconsistentKeys::Unknown)?.to_vec();
    Ok(CertifiedKey::new(vec![public_key.into()], private_key))
}

/// Accepts a client or a server that proves its possession of one of the cluster keys.
#[derive(Debug)]
struct KeyVerifier {
    public_keys: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl KeyVerifier {
    fn verify_key(&self, presented: &CertificateDer<'_>) -> Result<(), Error> {
        if self.public_keys.contains(presented) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let public_key = presented.as_ref().into();
        verify_tls13_signature_with_raw_key(message, &public_key, signature, &self.algorithms)
    }
}

impl ServerCertVerifier for KeyVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_key(presented).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _presented: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, presented, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for KeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_key(presented).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _presented: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        presented: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, presented, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
