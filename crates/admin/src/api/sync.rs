//! The requests of `POST /v1/sync`, with which `vipward sync` reads a peer's configuration through the daemon.

use serde::{Deserialize, Serialize};
use vipward_manifest::{EntryName, Hash, Manifest};

/// One step of `vipward sync`. None of them makes the daemon write a configuration file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "step")]
pub enum SyncRequest {
    /// Scan this node, and fetch a peer's manifest. The response is [`SyncManifests`].
    Manifests {
        /// The peer's name.
        node: String,
    },
    /// Fetch one entry of a peer. The response is its content.
    Content {
        /// The peer's name.
        node: String,
        /// The entry's name.
        name: EntryName,
        /// The entry's digest in the peer's manifest.
        digest: Hash,
    },
    /// Test whether a reload would accept a file. The response is a [`super::ReloadDocument`].
    Validate {
        /// The text of the file.
        text: String,
    },
    /// Suspend automatic repairs and the effect of file changes, because the changes may be rolled back.
    Begin,
    /// End the suspension.
    End {
        /// The node whose configuration was applied, which is this node after an undo. `None` after a rollback.
        applied_from: Option<String>,
    },
}

/// The response to [`SyncRequest::Manifests`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SyncManifests {
    /// This node's manifest, as its daemon sees it.
    #[serde(with = "entry_list")]
    pub own: Manifest,
    /// The peer's manifest.
    #[serde(with = "entry_list")]
    pub theirs: Manifest,
}

/// Serializes a manifest as a list of pairs, because its keys are not strings.
mod entry_list {
    use serde::{Deserialize as _, Deserializer, Serializer};
    use vipward_manifest::Manifest;

    pub(super) fn serialize<S: Serializer>(manifest: &Manifest, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(&manifest.entries)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Manifest, D::Error> {
        Ok(Manifest { entries: Vec::deserialize(from)?.into_iter().collect() })
    }
}
