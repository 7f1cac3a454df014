//! Compares the lists of files in the load balancers' certificate directories. HAProxy loads whatever is there, and a
//! node cannot test a name whose file it lacks.
//!
//! A heartbeat carries only the sum of the paths' hashes in each of a few buckets. A node recognizes a file that a peer
//! lacks if the peer's bucket is empty, or if its hash is the difference between the two sums.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::health::brief;
use crate::cluster::shared::Shared;
use crate::protocol::certificate::CertificateFiles;
use crate::protocol::message::VipSet;
use crate::protocol::types::{NodeId, Timestamp};

const BUCKETS: u32 = 31;
/// The limit on the files that a node names.
const MAX_UNSHARED: usize = 5;
/// The limit on the removed files that a node remembers.
const MAX_REMOVED: usize = 64;
/// How long the absence of a removed file counts as the first step of a deployment.
const REMOVAL_PERIOD: Duration = Duration::from_secs(3600);

/// The files in this node's certificate directories.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct CertificateList {
    paths: Vec<Arc<str>>,
    sums: BTreeMap<u8, u32>,
    /// The hash of each removed path, and the time of its removal. The latest comes first.
    removed: Vec<(u32, Timestamp)>,
}

impl CertificateList {
    /// An empty list means that the files are unknown.
    pub(crate) fn replace(&mut self, now: Timestamp, paths: Vec<Arc<str>>) {
        let kept: BTreeSet<_> = paths.iter().collect();
        let removed = self.paths.iter().filter(|path| !kept.is_empty() && !kept.contains(path));
        self.removed.splice(..0, removed.map(|path| (bucket_and_hash(path).1, now)));
        self.removed.truncate(MAX_REMOVED);

        self.sums.clear();
        for (bucket, hash) in paths.iter().map(|path| bucket_and_hash(path)) {
            let sum = self.sums.entry(bucket).or_default();
            *sum = sum.wrapping_add(hash);
        }
        self.paths = paths;
    }

    fn recently_removed(&self, now: Timestamp) -> Vec<u32> {
        let recent = self.removed.iter().filter(|(_, at)| now.since(*at) < REMOVAL_PERIOD);
        recent.map(|(hash, _)| *hash).collect()
    }
}

/// Whether a node with the sums `other` is known to lack the file at `path`, which a node with the sums `own` has.
fn is_missing(path: &str, own: &BTreeMap<u8, u32>, other: &BTreeMap<u8, u32>) -> bool {
    let (bucket, hash) = bucket_and_hash(path);
    let own = own.get(&bucket).copied().unwrap_or_default();
    other.get(&bucket).is_none_or(|sum| own.wrapping_sub(*sum) == hash)
}

fn bucket_and_hash(path: &str) -> (u8, u32) {
    let VipSet(hash) = VipSet::of(path);
    (u8::try_from(hash % BUCKETS).unwrap_or_default(), hash)
}

impl Shared {
    /// The summary of this node or of a reachable peer; `None` if its files are unknown.
    pub(crate) fn certificate_files_of(&self, node: NodeId) -> Option<CertificateFiles> {
        if node != self.config.me {
            return self.live_beat(node)?.certificate_files.clone();
        }

        let list = Some(&self.certificates.files).filter(|list| !list.paths.is_empty())?;
        let peers = self.other_balancers().filter_map(|peer| self.certificate_files_of(peer));
        let differing: Vec<_> = peers.filter(|peer| peer.sums != list.sums).collect();

        let is_unshared = |path: &&Arc<str>| {
            differing.iter().any(|peer| is_missing(path, &list.sums, &peer.sums))
        };
        let unshared = list.paths.iter().filter(is_unshared).take(MAX_UNSHARED);
        Some(CertificateFiles {
            sums: list.sums.clone(),
            unshared: unshared.map(|path| brief(path)).collect(),
            removed: list.recently_removed(self.now),
        })
    }

    /// A file that `other` has and `node` lacks, unless `node` has just removed it. If each lacks a file of the other,
    /// those are probably for the machines' own names.
    #[fault(MissingCertificateFileIgnored = None)]
    pub(crate) fn certificate_file_missing_on(
        &self,
        node: NodeId,
        other: NodeId,
    ) -> Option<Arc<str>> {
        let (on_node, on_other) =
            (self.certificate_files_of(node)?, self.certificate_files_of(other)?);
        let missing = |lacking: &CertificateFiles, having: &CertificateFiles| {
            let is_lacking = |path: &&Arc<str>| {
                is_missing(path, &having.sums, &lacking.sums)
                    && !lacking.removed.contains(&bucket_and_hash(path).1)
            };
            having.unshared.iter().find(is_lacking).cloned()
        };

        missing(&on_node, &on_other).filter(|_| missing(&on_other, &on_node).is_none())
    }
}
