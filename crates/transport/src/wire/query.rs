//! Wire format of queries outside the election protocol, such as for a node's manifest, entry contents and event log.
//!
//! A manifest is read in pages and content in chunks, each within one 64 KiB body. Every page request after the first
//! names the manifest's digest, and every chunk request names the entry's digest, so two versions are never mixed.
//! Content is base64 in JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use vipward_manifest::{Entry, EntryName, Hash, Manifest};

use super::WireError;

/// HTTP path for the pages of a node's configuration manifest: its list of files and their hashes.
const MANIFEST_PATH: &str = "/v1/manifest";
/// HTTP path for the content of one manifest entry, such as a configuration file.
const ENTRY_PATH: &str = "/v1/manifest/entry";
/// Path for the event log.
const JOURNAL_PATH: &str = "/v1/journal";
/// Path for host metrics.
const HOST_METRICS_PATH: &str = "/v1/signals";
const HEARTBEAT_STATS_PATH: &str = "/v1/heard";
const BRIDGE_PATH: &str = "/v1/seam";
const LVS_PATH: &str = "/v1/lvs";

/// Length limit of path and query, which must fit in a connection's buffer with the other headers. The longest file
/// path fits even if every byte is escaped.
const MAX_TARGET_BYTES: usize = 14 * 1024;

/// The most content bytes that one response can carry.
pub const MAX_CHUNK_BYTES: usize = 48_000;

/// Upper bound on the size of a page excluding its entries.
const MAX_PAGE_OVERHEAD: usize = 256;

/// A request from a peer outside the election protocol.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PeerQuery {
    /// Requests a page of the node's configuration manifest (its list of files and their hashes), ordered by name.
    Page {
        /// The hash of the whole configuration manifest, as reported in the first page. `None` in the first request.
        of: Option<Hash>,
        /// The number of entries already read.
        start: usize,
    },
    /// Requests a chunk of a manifest entry's raw content, such as the bytes of a configuration file.
    Chunk {
        /// The entry's name.
        name: EntryName,
        /// The entry's digest in the manifest. A mismatch means that the entry has changed.
        digest: Hash,
        /// The byte offset of the chunk.
        offset: u64,
    },
    /// Requests a chunk of the event log's lines.
    Journal {
        /// The start time, in milliseconds since the Unix epoch.
        since_ms: u64,
        /// The byte offset of the chunk.
        offset: u64,
        /// Whether to return only events about VIP moves.
        moves_only: bool,
    },
    /// Requests the node's host metrics.
    HostMetrics,
    /// Requests the node's statistics on the heartbeats that it receives.
    HeartbeatStats,
    /// Requests a chunk of an LVS director's summary of its real servers.
    Lvs {
        /// The real servers that are being drained. If this is not empty, the receiver stores it before responding.
        marks: String,
        /// The position of the first requested byte.
        offset: u64,
    },
    /// Requests the state of the node's bridge: the tunnel that forwards client connections between load balancers.
    Bridge {
        /// The address of the sender's tunnel endpoint.
        tunnel: Ipv4Addr,
        /// Whether the receiver should count its open client connections for the response.
        counts: bool,
    },
}

impl PeerQuery {
    /// Whether `path` is the path of a query.
    pub(crate) fn is_path(path: &str) -> bool {
        [
            MANIFEST_PATH,
            ENTRY_PATH,
            JOURNAL_PATH,
            HOST_METRICS_PATH,
            HEARTBEAT_STATS_PATH,
            BRIDGE_PATH,
            LVS_PATH,
        ]
        .contains(&path)
    }

    /// Whether the query and its answer must be encrypted. The other answers reveal no more than heartbeats do.
    pub(crate) fn is_private(&self) -> bool {
        match self {
            Self::Page { .. } | Self::Chunk { .. } | Self::Journal { .. } => true,
            Self::HostMetrics | Self::HeartbeatStats | Self::Lvs { .. } | Self::Bridge { .. } => {
                false
            }
        }
    }

    /// Encodes the path and query string. Returns `None` if they exceed the length limit, as with a very long name.
    pub(crate) fn target(&self) -> Option<String> {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let path = match self {
            Self::Page { of, start } => {
                if let Some(of) = of {
                    query.append_pair("of", &of.to_string());
                    query.append_pair("start", &start.to_string());
                }
                MANIFEST_PATH
            }
            Self::Chunk { name, digest, offset } => {
                let (kind, name) = match name {
                    EntryName::Shared => ("shared", ""),
                    EntryName::File(path) => ("file", path.as_str()),
                    EntryName::Command(command) => ("command", command.as_str()),
                    EntryName::Package(package) => ("package", package.as_str()),
                    EntryName::Unmounted(path) => ("unmounted", path.as_str()),
                };
                query.append_pair("kind", kind);
                query.append_pair("name", name);
                query.append_pair("digest", &digest.to_string());
                query.append_pair("offset", &offset.to_string());
                ENTRY_PATH
            }
            Self::Journal { since_ms, offset, moves_only } => {
                query.append_pair("since_ms", &since_ms.to_string());
                query.append_pair("offset", &offset.to_string());
                if *moves_only {
                    query.append_pair("of", "moves");
                }
                JOURNAL_PATH
            }
            Self::HostMetrics => HOST_METRICS_PATH,
            Self::HeartbeatStats => HEARTBEAT_STATS_PATH,
            Self::Lvs { marks, offset } => {
                query.append_pair("marks", marks);
                query.append_pair("offset", &offset.to_string());
                LVS_PATH
            }
            Self::Bridge { tunnel, counts } => {
                query.append_pair("tunnel", &tunnel.to_string());
                query.append_pair("counts", &counts.to_string());
                BRIDGE_PATH
            }
        };

        let query = query.finish();
        let target = if query.is_empty() { path.to_owned() } else { [path, "?", &query].concat() };
        (target.len() <= MAX_TARGET_BYTES).then_some(target)
    }

    /// Parses a path and query string. Returns `None` if a parameter is missing, repeated or malformed. Unknown
    /// parameters are ignored.
    pub(crate) fn read(path: &str, query: Option<&str>) -> Option<Self> {
        let mut parameters = BTreeMap::new();
        for (key, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            if parameters.insert(key, value).is_some() {
                return None;
            }
        }

        let get = |key: &str| parameters.get(key).map(AsRef::as_ref);
        let hash = |text: &str| Hash::try_from(text.to_owned()).ok();
        match path {
            MANIFEST_PATH => match (get("of"), get("start")) {
                (None, None) => Some(Self::Page { of: None, start: 0 }),
                (Some(of), Some(start)) => {
                    Some(Self::Page { of: Some(hash(of)?), start: start.parse().ok()? })
                }
                (Some(_), None) | (None, Some(_)) => None,
            },
            ENTRY_PATH => {
                let name = get("name")?.to_owned();
                let name = match get("kind")? {
                    "shared" if name.is_empty() => EntryName::Shared,
                    "file" => EntryName::File(name),
                    "command" => EntryName::Command(name),
                    "package" => EntryName::Package(name),
                    "unmounted" => EntryName::Unmounted(name),
                    _ => return None,
                };
                let digest = hash(get("digest")?)?;
                Some(Self::Chunk { name, digest, offset: get("offset")?.parse().ok()? })
            }
            JOURNAL_PATH => Some(Self::Journal {
                since_ms: get("since_ms")?.parse().ok()?,
                offset: get("offset")?.parse().ok()?,
                moves_only: get("of") == Some("moves"),
            }),
            HOST_METRICS_PATH => Some(Self::HostMetrics),
            HEARTBEAT_STATS_PATH => Some(Self::HeartbeatStats),
            LVS_PATH => Some(Self::Lvs {
                marks: get("marks")?.to_owned(),
                offset: get("offset")?.parse().ok()?,
            }),
            BRIDGE_PATH => Some(Self::Bridge {
                tunnel: get("tunnel")?.parse().ok()?,
                counts: get("counts") == Some("true"),
            }),
            _ => None,
        }
    }
}

/// One page of a node's configuration manifest (its list of files and their hashes), ordered by name.
#[derive(Debug, Deserialize)]
pub(crate) struct Page {
    /// The digest of the whole manifest.
    pub(crate) digest: Hash,
    /// The index of the page's first entry in the manifest.
    pub(crate) start: usize,
    pub(crate) entries: Vec<(EntryName, Entry)>,
    /// Whether more pages follow.
    pub(crate) more: bool,
}

impl Page {
    /// Encodes as many entries from index `start` on as fit in `max_bytes`. Returns `None` if not even one fits.
    pub(crate) fn encode(
        manifest: &Manifest,
        digest: Hash,
        start: usize,
        max_bytes: usize,
    ) -> Result<Option<Vec<u8>>, WireError> {
        let mut body = Vec::with_capacity(max_bytes);
        let head = format!(r#"{{"digest":"{}","start":{start},"entries":["#, digest);
        body.extend_from_slice(head.as_bytes());

        let mut more = false;
        let mut written = 0;
        for entry in manifest.entries.iter().skip(start) {
            let text = serde_json::to_vec(&entry)?;
            if body.len() + text.len() + MAX_PAGE_OVERHEAD > max_bytes {
                more = true;
                break;
            }
            if written > 0 {
                body.push(b',');
            }
            body.extend_from_slice(&text);
            written += 1;
        }
        if more && written == 0 {
            return Ok(None);
        }

        let mut tail = String::from("]");
        let _ = write!(tail, r#","more":{more}}}"#); // Writing to a string cannot fail.
        body.extend_from_slice(tail.as_bytes());
        Ok(Some(body))
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, WireError> {
        Ok(serde_json::from_slice(body)?)
    }
}

/// One part of the content that a peer requested, such as a configuration file.
#[derive(Debug)]
pub(crate) struct Chunk {
    /// The chunk's byte offset in the content.
    pub(crate) offset: u64,
    /// The length of the whole content.
    pub(crate) total: u64,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Deserialize, Serialize)]
struct ChunkBody {
    offset: u64,
    total: u64,
    content: String,
}

impl Chunk {
    pub(crate) fn encode(offset: u64, total: u64, bytes: &[u8]) -> Result<Vec<u8>, WireError> {
        let content = STANDARD.encode(bytes);
        Ok(serde_json::to_vec(&ChunkBody { offset, total, content })?)
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, WireError> {
        let ChunkBody { offset, total, content } = serde_json::from_slice(body)?;
        let bytes = STANDARD.decode(content).map_err(|_| WireError::Content)?;
        Ok(Self { offset, total, bytes })
    }
}

/// Why a node refuses a [`PeerQuery`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum QueryRefusal {
    /// The requested file or other manifest entry does not exist, or no longer exists.
    Gone,
    /// The requested configuration manifest or entry has changed: its hash differs from the hash in the query.
    Changed,
    /// The entry is `digest_only`, so its content is never transmitted.
    DigestOnly,
    /// An entry's name and metadata do not fit in a page, or its content exceeds the size limit.
    TooLarge,
    /// Too many queries are pending; the peer should retry later.
    Busy,
    /// The data is unavailable: it has not been read yet, or the node is shutting down.
    Unserved,
}

impl QueryRefusal {
    const ALL: [Self; 6] =
        [Self::Gone, Self::Changed, Self::DigestOnly, Self::TooLarge, Self::Busy, Self::Unserved];

    /// The HTTP status code for this refusal.
    pub(crate) fn status(self) -> u16 {
        match self {
            Self::Gone => 404,
            Self::Changed => 409,
            Self::DigestOnly => 403,
            Self::TooLarge => 413,
            Self::Busy => 429,
            Self::Unserved => 503,
        }
    }

    fn as_str(self) -> &'static str {
        self.into()
    }

    pub(crate) fn body(self) -> Vec<u8> {
        format!("{{\"refused\":\"{}\"}}", self.as_str()).into_bytes()
    }

    /// Parses a response as a refusal. Returns `None` for any other response.
    pub(crate) fn read(status: u16, body: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.status() == status && it.body() == body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(entries: usize) -> Manifest {
        let entry = |size| Entry {
            digest: Hash([7; 32]),
            file: None,
            size,
            digest_only: false,
            unapplied: false,
            problem: None,
            is_denied: false,
            metadata: None,
        };
        let name = |index| EntryName::File(format!("/etc/nginx/{index:05}"));
        Manifest { entries: (0..entries).map(|it| (name(it), entry(it as u64))).collect() }
    }

    #[test]
    fn queries_round_trip_with_any_entry_name() {
        let hash = Hash([0xab; 32]);
        let long = "/\u{10ffff}".repeat(819);
        let names = ["", "/etc/a b&c=d?e#f%2F+g", "ä\u{0}\n\"", "nginx -T", &long];
        let mut all = vec![
            PeerQuery::Page { of: None, start: 0 },
            PeerQuery::Page { of: Some(hash), start: 17 },
            PeerQuery::Chunk { name: EntryName::Shared, digest: hash, offset: 0 },
            PeerQuery::Journal { since_ms: 1_700_000_000_000, offset: 48_000, moves_only: false },
            PeerQuery::Journal { since_ms: 0, offset: 0, moves_only: true },
            PeerQuery::Bridge { tunnel: Ipv4Addr::new(10, 0, 1, 10), counts: true },
            PeerQuery::Lvs { marks: String::new(), offset: 48_000 },
            PeerQuery::Lvs { marks: r#"{"[::1]:80":{}}"#.to_owned(), offset: 0 },
        ];
        for name in names.map(str::to_owned) {
            for name in [
                EntryName::File(name.clone()),
                EntryName::Command(name.clone()),
                EntryName::Package(name),
            ] {
                all.push(PeerQuery::Chunk { name, digest: hash, offset: u64::MAX });
            }
        }
        for query in all {
            let target = query.target().unwrap();
            let uri: hyper::Uri = target.parse().unwrap();
            assert!(PeerQuery::is_path(uri.path()));
            assert_eq!(PeerQuery::read(uri.path(), uri.query()), Some(query));
        }
        let name = EntryName::Command("ä".repeat(4_000));
        assert_eq!(PeerQuery::Chunk { name, digest: hash, offset: 0 }.target(), None);
    }

    #[test]
    fn malformed_queries_are_rejected() {
        let hash = Hash([1; 32]);
        let chunk = format!("kind=file&name=/a&digest={hash}&offset=");
        let wrong = [
            ("/v1/manifest", "start=0".to_owned()),
            ("/v1/manifest", format!("of={hash}")),
            ("/v1/manifest", format!("of={hash}&start=-1")),
            ("/v1/manifest", format!("of={hash}0&start=1")),
            ("/v1/manifest", format!("of={hash}&start=1&start=2")),
            ("/v1/manifest/entry", String::new()),
            ("/v1/manifest/entry", format!("{chunk}99999999999999999999")),
            ("/v1/manifest/entry", format!("{chunk}0&name=/b")),
            ("/v1/manifest/entry", format!("kind=secret&name=/a&digest={hash}&offset=0")),
            ("/v1/manifest/entry", format!("kind=shared&name=/a&digest={hash}&offset=0")),
            ("/v1/manifest/other", String::new()),
            ("/v1/journal", String::new()),
            ("/v1/journal", "since_ms=1h&offset=0".to_owned()),
        ];
        for (path, query) in wrong {
            assert_eq!(PeerQuery::read(path, Some(&query)), None, "{path}?{query}");
        }
        let newer = PeerQuery::read("/v1/manifest", Some("colour=blue"));
        assert_eq!(newer, Some(PeerQuery::Page { of: None, start: 0 }));
    }

    #[test]
    fn manifest_pages_fit_the_size_limit_and_list_each_entry_once() {
        let (manifest, digest) = (manifest(1_000), Hash([3; 32]));
        let max_bytes = 4_096;
        let (mut start, mut read) = (0, Vec::new());
        loop {
            let body = Page::encode(&manifest, digest, start, max_bytes).unwrap().unwrap();
            assert!(body.len() <= max_bytes);
            let page = Page::decode(&body).unwrap();
            assert_eq!((page.digest, page.start), (digest, start));
            start += page.entries.len();
            read.extend(page.entries);
            if !page.more {
                break;
            }
            assert!(body.len() > max_bytes / 2, "a page of {} bytes", body.len());
        }
        assert_eq!(read, manifest.entries.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn file_list_page_is_empty_past_the_end_and_not_encoded_if_an_entry_is_too_large() {
        let page = |manifest: &Manifest, start| Page::encode(manifest, Hash([0; 32]), start, 1_024);
        for (entries, start) in [(0, 0), (3, 3), (3, usize::MAX)] {
            let body = page(&manifest(entries), start).unwrap().unwrap();
            let read = Page::decode(&body).unwrap();
            assert_eq!((read.entries.len(), read.more), (0, false));
        }
        let mut large = manifest(1);
        large.entries.first_entry().unwrap().get_mut().problem = Some("x".repeat(1_024));
        assert!(page(&large, 0).unwrap().is_none());
    }

    #[test]
    fn largest_file_chunk_fits_in_an_http_body() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(MAX_CHUNK_BYTES).collect();
        let body = Chunk::encode(u64::MAX, u64::MAX, &bytes).unwrap();
        assert!(body.len() <= crate::exchange::MAX_BODY_BYTES);
        let read = Chunk::decode(&body).unwrap();
        assert_eq!((read.offset, read.total, read.bytes), (u64::MAX, u64::MAX, bytes));
        assert!(Chunk::decode(br#"{"offset":0,"total":1,"content":"no base64"}"#).is_err());
    }

    #[test]
    fn query_refusals_survive_encoding_and_decoding() {
        for refusal in QueryRefusal::ALL {
            assert_eq!(QueryRefusal::read(refusal.status(), &refusal.body()), Some(refusal));
            assert_eq!(QueryRefusal::read(200, &refusal.body()), None);
        }
        assert_eq!(QueryRefusal::read(404, b"{}"), None);
    }
}
