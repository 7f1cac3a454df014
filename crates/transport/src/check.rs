//! Tries every link once, for `vipward check --cloud` beside no daemon.
//!
//! It speaks as `NAME#check`: a peer answers that and changes nothing.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::timeout;
use vipward_core::{LinkId, NodeId};

use super::auth::Keys;
use super::exchange::{self, DialError, ExchangeError, Target};
use super::header::{Envelope, checking_name};
use super::settings::{Path, Settings};
use super::tls::{Identity, Tls, TlsFault};
use super::wire::Kind;

/// A connection and two exchanges take no longer, however far the peer is.
const LIMIT: Duration = Duration::from_secs(3);

/// What one link showed.
#[derive(Debug)]
pub struct LinkReport {
    /// To whom.
    pub peer: NodeId,
    /// Which.
    pub link: LinkId,
    /// The round trip on an open connection, or what is wrong.
    pub result: Result<Duration, LinkError>,
    /// Why it was tried without TLS, where that is preferred: the rest of a sentence that begins
    /// with the peer.
    pub in_clear: Option<String>,
}

/// Why a link does not work, in a sentence.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct LinkError(#[from] Failure);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    #[error("no answer within {LIMIT:?}: the peer is down, or a security group drops the packets")]
    Silent,
    #[error("the peer answered with status {0}")]
    Status(u16),
}

impl LinkError {
    /// Whether nothing answered at all, which a peer that is not started explains.
    #[must_use]
    pub fn is_silence(&self) -> bool {
        match &self.0 {
            Failure::Dial(DialError::Tls(_)) | Failure::Exchange(_) | Failure::Status(_) => false,
            Failure::Silent | Failure::Dial(_) => true,
        }
    }
}

/// Tries every link to every peer, all at once, as `NAME#check`. Sorted by peer and link.
pub async fn check_links(settings: &Settings) -> Vec<LinkReport> {
    let mut tries = JoinSet::new();
    for peer in settings.peers() {
        for path in settings.paths(peer) {
            let Some(envelope) = envelope(settings, peer, path.link) else { continue };
            let (keys, tls) = (settings.keys.clone(), settings.tls.borrow().clone());
            tries.spawn(async move {
                let identity = tls.identity().map(|identity| &**identity);
                let mut result = in_time(try_link(path, &keys, envelope.clone(), identity)).await;
                let mut in_clear = None;
                if let (Tls::Preferred(_), Err(failure)) = (&tls, &result)
                    && let Some(fault) = failure.tls_fault()
                {
                    in_clear = Some(fault.to_string());
                    result = in_time(try_link(path, &keys, envelope, None)).await;
                }
                LinkReport { peer, link: path.link, result: result.map_err(LinkError), in_clear }
            });
        }
    }
    let mut reports = Vec::new();
    while let Some(done) = tries.join_next().await {
        reports.extend(done);
    }
    reports.sort_by_key(|report| (report.peer, report.link));
    reports
}

async fn in_time(
    tried: impl Future<Output = Result<Duration, Failure>>,
) -> Result<Duration, Failure> {
    timeout(LIMIT, tried).await.unwrap_or(Err(Failure::Silent))
}

impl Failure {
    fn tls_fault(&self) -> Option<TlsFault> {
        match self {
            Self::Dial(DialError::Tls(fault)) => Some(fault.clone()),
            Self::Exchange(error) => error.tls_fault(),
            Self::Dial(_) | Self::Silent | Self::Status(_) => None,
        }
    }
}

fn envelope(settings: &Settings, peer: NodeId, link: LinkId) -> Option<Envelope> {
    Some(Envelope {
        version: settings.version,
        cluster: settings.cluster.clone(),
        from: checking_name(&settings.nodes.get(settings.me.index())?.name),
        to: settings.nodes.get(peer.index())?.name.clone(),
        link,
        boot: settings.boot,
        to_boot: None,
        sequence: 0,
    })
}

async fn try_link(
    path: Path,
    keys: &Keys,
    mut envelope: Envelope,
    identity: Option<&Identity>,
) -> Result<Duration, Failure> {
    let stream = exchange::open(&path, &envelope.to, identity).await?;
    let (mut sender, connection) = exchange::handshake(stream).await?;
    let exchanges = async {
        let mut took = Duration::ZERO;
        // The first warms up; the second is measured.
        for sequence in 1..=2 {
            envelope.sequence = sequence;
            let target = Target::post(Kind::Heartbeat.path());
            let reply =
                exchange::exchange(&mut sender, keys, &envelope, &target, Bytes::new()).await?;
            if reply.status != 200 {
                return Err(Failure::Status(reply.status));
            }
            took = reply.took;
        }
        Ok(took)
    };
    let mut exchanges = std::pin::pin!(exchanges);
    tokio::select! {
        result = exchanges.as_mut() => result,
        // A connection that ended leaves its last word to the exchange.
        _ = connection => exchanges.await,
    }
}
