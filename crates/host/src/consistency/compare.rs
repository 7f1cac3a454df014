//! Compares this node's configuration with a peer's: a summary for the core, and a full diff for operators.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::sleep;
use vipward_core::{Differences, NodeId};
use vipward_manifest::{
    ContentError, Contents, DiffDocument, DiffNodes, Difference, Entry, EntryName, FileFacts,
    Manifest, compare,
};

use super::{ConfigSnapshot, ConsistencyChecker, ConsistencyError, ManifestPeers, ManifestSession};

/// How often a comparison is attempted before it is left to the core to request another.
const MAX_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How many differing entries are reported to the core by name.
const MAX_NAMED_ENTRIES: usize = 5;
/// For how many entries the content is fetched and shown.
const MAX_SHOWN_ENTRIES: usize = 100;

/// The user who reads a diff.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DiffReader {
    /// Root, or the daemon's own user, who can fetch any entry with the cluster key.
    Privileged,
    /// Any other user of the admin socket.
    Unprivileged {
        /// Whether every user can read `vipward.toml` on both nodes.
        is_own_configuration_public: bool,
    },
}

impl DiffReader {
    /// Why the reader must not see the content of an entry that these manifests have.
    fn refusal(self, name: &EntryName, manifests: [&Manifest; 2]) -> Option<&'static str> {
        let Self::Unprivileged { is_own_configuration_public } = self else { return None };
        let is_private = match name {
            // The command runs with the daemon's access.
            EntryName::Command(_) => return Some("the output may quote a private file; use sudo"),
            EntryName::File(_) => manifests
                .into_iter()
                .filter_map(|manifest| manifest.entries.get(name)?.file.as_ref())
                .any(FileFacts::is_private),
            EntryName::Shared => !is_own_configuration_public,
            EntryName::Package(_) | EntryName::Unmounted(_) => false,
        };
        is_private.then_some("the file is private; use sudo")
    }
}

impl<P: ManifestPeers> ConsistencyChecker<P> {
    /// Summarizes the differences for the core. Returns `None` if the comparison fails; the core then requests it
    /// again.
    pub(super) async fn differences(&self, with: NodeId) -> Option<Differences> {
        let mut tries = 1;
        let compared = loop {
            match self.compared(&mut self.peers.session(with), with).await {
                Ok((_, _, differences)) => break differences,
                Err(why) if tries >= MAX_ATTEMPTS => {
                    tracing::warn!("this node's configuration cannot be compared: {why}");
                    return None;
                }
                // The comparison can fail while a node is starting or its files are changing.
                Err(_) => sleep(RETRY_DELAY).await,
            }
            tries += 1;
        };

        let settings = self.settings();
        let (here, there) = (settings.name(settings.me), settings.name(with));
        let words = |difference: &Difference| difference.sentence(here, there).into();
        Some(Differences {
            named: compared.iter().take(MAX_NAMED_ENTRIES).map(words).collect(),
            total: u32::try_from(compared.len()).unwrap_or(u32::MAX),
            exclusions: link_exclusions(compared).await.map(Into::into),
        })
    }

    /// Compares this node's configuration with that of `with`, entry by entry and line by line.
    ///
    /// # Errors
    ///
    /// [`ConsistencyError`] if `with` is this node, or either manifest is unavailable.
    pub async fn diff(
        &self,
        with: NodeId,
        reader: DiffReader,
    ) -> Result<DiffDocument, ConsistencyError> {
        let settings = self.settings();
        if with == settings.me {
            return Err(ConsistencyError::SameNode(settings.name(with).to_owned()));
        }

        let mut peer = self.peers.session(with);
        let (own, theirs, differences) = self.compared(&mut peer, with).await?;
        let there = settings.rules(with)?;
        let nodes = DiffNodes {
            here: settings.name(settings.me),
            there: settings.name(with),
            own: &own.scanned.rules,
            theirs: &there.rules,
        };

        let mut document = DiffDocument::new(&nodes);
        let mut fetched = 0;
        for difference in differences {
            let contents = if !difference.wants_content() || difference.is_hidden() {
                Ok(Contents::default())
            } else if let Some(why) = reader.refusal(&difference.name, [&own.manifest, &theirs]) {
                Err(why.to_owned())
            } else if fetched >= MAX_SHOWN_ENTRIES {
                Err(format!(
                    "more than {MAX_SHOWN_ENTRIES} entries differ: this one was not fetched"
                ))
            } else {
                fetched += 1;
                contents(&mut peer, &own, &theirs, &difference.name).await
            };
            in_place(|| document.add(&nodes, difference, contents));
        }
        Ok(document)
    }

    async fn compared(
        &self,
        peer: &mut P::Session,
        with: NodeId,
    ) -> Result<(Arc<ConfigSnapshot>, Manifest, Vec<Difference>), ConsistencyError> {
        let own = self.scan_now().await?;
        let theirs = peer.manifest().await?;

        // A witness's manifest contains only vipward's own configuration.
        let only_shared =
            |manifest: &Manifest| manifest.entries.keys().all(|name| *name == EntryName::Shared);
        let differences = if only_shared(&theirs) && self.is_witness(with) {
            compare(&shared(&own.manifest), &theirs)
        } else if self.is_witness(self.settings().me) {
            compare(&own.manifest, &shared(&theirs))
        } else {
            compare(&own.manifest, &theirs)
        };
        Ok((own, theirs, differences))
    }

    fn is_witness(&self, node: NodeId) -> bool {
        self.settings().witnesses.contains(&node)
    }
}

/// The contents of an entry, on the sides that have it.
async fn contents(
    peer: &mut impl ManifestSession,
    own: &Arc<ConfigSnapshot>,
    theirs: &Manifest,
    name: &EntryName,
) -> Result<Contents, String> {
    let digest = |entry: &Entry| entry.digest;
    let here = match own.manifest.entries.get(name).map(digest) {
        Some(digest) => Some(own.content(name, digest).await.map_err(sentence)?),
        None => None,
    };
    let there = match theirs.entries.get(name).map(digest) {
        Some(digest) => Some(peer.content(name, digest).await.map_err(|error| error.to_string())?),
        None => None,
    };
    Ok(Contents { here, there })
}

/// Runs CPU-intensive work without blocking the other tasks of this thread.
fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

fn shared(manifest: &Manifest) -> Manifest {
    let entries = manifest.entries.iter().filter(|(name, _)| **name == EntryName::Shared);
    Manifest { entries: entries.map(|(name, entry)| (name.clone(), entry.clone())).collect() }
}

/// Describes why the content of a local entry is unavailable.
fn sentence(refused: ContentError) -> String {
    match refused {
        ContentError::Gone => "it no longer exists".to_owned(),
        ContentError::Changed => "it has just changed: compare again".to_owned(),
        ContentError::DigestOnly => {
            "its content is never sent to other nodes (digest_only)".to_owned()
        }
        ContentError::None(why) => why,
    }
}

/// The quoted patterns that exclude the differing entries, if each is only the target of a link to a directory.
async fn link_exclusions(differences: Vec<Difference>) -> Option<String> {
    if differences.is_empty() || differences.len() > MAX_NAMED_ENTRIES {
        return None;
    }

    let patterns = tokio::task::spawn_blocking(move || {
        let patterns = differences.iter().map(|difference| difference.link_exclusion());
        patterns
            .map(|pattern| pattern.as_deref().map(vipward_sys::quoting::toml_string))
            .collect::<Option<Vec<_>>>()
    });
    Some(patterns.await.ok()??.join(", "))
}
