//! The manifest and its entries, as exchanged between nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

const OTHERS_READ: u32 = 0o004;

/// A SHA-256 hash. It is displayed and serialized as 64 hexadecimal digits.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(try_from = "String", into = "String")]
pub struct Hash(pub [u8; 32]);

/// Identifies a manifest entry. Sort order: the shared configuration, files, commands, packages, mounts.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryName {
    /// The part of vipward's own configuration that all nodes share.
    Shared,
    /// A file, identified by the absolute path that the patterns matched.
    File(String),
    /// The output of a command, identified by the configured command line.
    Command(String),
    /// The installed version of a package.
    Package(String),
    /// The compared files at or below this path that the load balancer's container does not mount. Has no content.
    Unmounted(String),
}

impl EntryName {
    /// The path, if the entry is a file.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::File(path) => Some(path),
            Self::Shared | Self::Command(_) | Self::Package(_) | Self::Unmounted(_) => None,
        }
    }
}

/// One item of a node's configuration.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Entry {
    /// The digest of everything that is compared: normalised content, mode, owner, link target and read error. For
    /// a file, this is [`FileFacts::digest`].
    pub digest: Hash,
    /// The file's attributes. A removed file that the load balancer still has loaded has `None` here and is
    /// `unapplied`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<FileFacts>,
    /// The content's size in bytes, before normalisation.
    pub size: u64,
    /// Whether the content is never transmitted: it is configured as digest-only, is a private key, or does not
    /// exist.
    #[serde(default)]
    pub digest_only: bool,
    /// Whether the load balancer has yet to load the version on disk.
    #[serde(default)]
    pub unapplied: bool,
    /// The error, in one sentence, if the entry could not be read. Such an entry differs from every other node's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Whether the `problem` is a lack of permission, and not a limit that access would not lift. Not transmitted.
    #[serde(skip)]
    pub is_denied: bool,
    /// For a file with a `problem`, the hash of its type, size, mode, owner, group and link target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Hash>,
}

/// The attributes by which a file is compared.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FileFacts {
    /// The hash of the normalised content. For a path without content (a dangling link, a link to a directory, a
    /// socket), the hash of its type.
    pub content: Hash,
    /// The permission bits.
    pub mode: u32,
    /// The owner's name, or the user ID if it has no name. The string is shared between files.
    pub owner: Arc<str>,
    /// The group's name, or the group ID if it has no name.
    pub group: Arc<str>,
    /// The target, if the path is a symbolic link. `content` then refers to the file that the link resolves to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// Whether the file has an ACL and is not world-readable. This is not compared, but a repair must not lose the ACL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relies_on_acl: bool,
    /// Whether only a private directory keeps other users from reading the file. This is not compared, but a repair
    /// must not expose the file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relies_on_directory: bool,
    /// Whether some user cannot read the file. Unlike `relies_on_directory`, this covers groups and ACLs that are denied
    /// access, and the directories above the compared ones and above a link's target. It is not compared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restricted: bool,
}

impl FileFacts {
    /// Whether some users cannot read the file.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.is_restricted || self.mode & OTHERS_READ == 0 || self.relies_on_directory
    }
}

/// All items of a node's configuration.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Manifest {
    /// The entries, by name.
    pub entries: BTreeMap<EntryName, Entry>,
}
