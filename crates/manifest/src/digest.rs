//! Computes the digests of entries and manifests. Nodes compare only these digests, so any change to the hashed
//! data or its order is a new format version.

use std::fmt;

use sha2::{Digest as _, Sha256};

use crate::compare::is_removed;
use crate::{EntryName, FileFacts, Hash, Manifest};

/// The prefix of every tree digest's input: the version of this format.
const FORMAT: &[u8] = b"vipward manifest 1\n";

impl Hash {
    /// Computes the SHA-256 of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }

    /// Hashes a list. The same bytes give a different hash if they are divided differently.
    pub fn of_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            add(&mut hash, part);
        }
        Self(hash.finalize().into())
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl From<Hash> for String {
    fn from(hash: Hash) -> Self {
        hash.to_string()
    }
}

/// Text that is not a hash in hexadecimal.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("a hash is 64 hexadecimal digits")]
pub struct ParseHashError;

impl TryFrom<String> for Hash {
    type Error = ParseHashError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let mut hash = [0; 32];
        let digits = text.as_bytes();
        if digits.len() != 2 * hash.len() {
            return Err(ParseHashError);
        }
        for (byte, pair) in hash.iter_mut().zip(digits.chunks_exact(2)) {
            let digit = |at: usize| char::from(pair[at]).to_digit(16).ok_or(ParseHashError);
            *byte = u8::try_from(digit(0)? << 4 | digit(1)?).map_err(|_| ParseHashError)?;
        }
        Ok(Self(hash))
    }
}

impl FileFacts {
    /// The digest of a file's entry. A receiver can use it to verify the entry, and then verify the content against
    /// [`FileFacts::content`].
    #[must_use]
    pub fn digest(&self) -> Hash {
        let link = self.link.as_deref().unwrap_or_default();
        Hash::of_parts([
            &self.content.0[..],
            &self.mode.to_le_bytes(),
            self.owner.as_bytes(),
            self.group.as_bytes(),
            &[u8::from(self.link.is_some())],
            link.as_bytes(),
        ])
    }
}

impl Manifest {
    /// The tree digest, by which nodes are compared. It also covers each entry's `unapplied` flag.
    ///
    /// If the only entry is the shared part of vipward's configuration, the result is that entry's digest. This is
    /// the case for a witness and for a node without `[consistency]`.
    #[must_use]
    pub fn digest(&self) -> Hash {
        tree_digest(self.entries.iter().map(|(name, entry)| (name, entry.digest, entry.unapplied)))
    }

    /// The digest that is independent of this node's name and of its load history: it covers what is on disk, loaded or
    /// not, and represents an unreadable file by its metadata. Without such entries it equals [`Self::digest`].
    #[must_use]
    pub fn contents_digest(&self) -> Hash {
        self.digest_on_disk(|_| true)
    }

    /// [`Self::contents_digest`] without vipward's own settings, which the load balancer does not load.
    #[must_use]
    pub fn loadable_digest(&self) -> Hash {
        self.digest_on_disk(|name| *name != EntryName::Shared)
    }

    fn digest_on_disk(&self, is_covered: fn(&EntryName) -> bool) -> Hash {
        let on_disk =
            self.entries.iter().filter(|(name, entry)| is_covered(name) && !is_removed(entry));
        tree_digest(
            on_disk.map(|(name, entry)| (name, entry.metadata.unwrap_or(entry.digest), false)),
        )
    }

    /// The entries that are on disk but that the load balancer has not loaded.
    pub fn unapplied(&self) -> impl Iterator<Item = &EntryName> {
        self.entries.iter().filter(|(_, entry)| entry.unapplied).map(|(name, _)| name)
    }

    /// The entries as they are on disk, regardless of what the load balancer has loaded.
    #[must_use]
    pub fn on_disk(&self) -> Self {
        let mut entries = self.entries.clone();
        entries.retain(|_, entry| !is_removed(entry));
        entries.values_mut().for_each(|entry| entry.unapplied = false);
        Self { entries }
    }

    /// The entries that could not be read, each with its error message.
    pub fn problems(&self) -> impl Iterator<Item = (&EntryName, &str)> {
        self.entries.iter().filter_map(|(name, entry)| Some((name, entry.problem.as_deref()?)))
    }
}

/// Hashes entries, each given as its name, its digest and its `unapplied` flag.
fn tree_digest<'a>(entries: impl Iterator<Item = (&'a EntryName, Hash, bool)> + Clone) -> Hash {
    let mut rest = entries.clone();
    if let (Some((EntryName::Shared, digest, false)), None) = (rest.next(), rest.next()) {
        return digest;
    }

    let mut hash = Sha256::new();
    hash.update(FORMAT);
    for (name, digest, unapplied) in entries {
        let (kind, text) = match name {
            EntryName::Shared => (0, ""),
            EntryName::File(path) => (1, path.as_str()),
            EntryName::Command(command) => (2, command.as_str()),
            EntryName::Package(package) => (3, package.as_str()),
            EntryName::Unmounted(path) => (4, path.as_str()),
        };
        hash.update([kind]);
        add(&mut hash, text.as_bytes());
        hash.update(digest.0);
        hash.update([u8::from(unapplied)]);
    }

    Hash(hash.finalize().into())
}

/// Hashes the length first, so that "a", "bc" differs from "ab", "c".
fn add(hash: &mut Sha256, part: &[u8]) {
    hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_le_bytes());
    hash.update(part);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Entry;

    fn entry(digest: u8) -> Entry {
        let digest = Hash([digest; 32]);
        Entry::new(digest, 0)
    }

    fn manifest<'a>(entries: impl IntoIterator<Item = &'a (EntryName, Entry)>) -> Manifest {
        Manifest { entries: entries.into_iter().cloned().collect() }
    }

    fn name() -> impl Strategy<Value = EntryName> {
        let text = "/[ab]{0,3}";
        prop_oneof![
            Just(EntryName::Shared),
            text.prop_map(EntryName::File),
            text.prop_map(EntryName::Command),
            text.prop_map(EntryName::Package),
        ]
    }

    /// Distinct names, none of them alone the shared part.
    fn entries() -> impl Strategy<Value = Vec<(EntryName, Entry)>> {
        let entry = (any::<u8>(), any::<bool>())
            .prop_map(|(digest, unapplied)| Entry { unapplied, ..entry(digest) });
        prop::collection::btree_map(name(), entry, 2..8).prop_map(|map| map.into_iter().collect())
    }

    proptest! {
        #[test]
        fn order_does_not_matter(entries in entries()) {
            prop_assert_eq!(manifest(&entries).digest(), manifest(entries.iter().rev()).digest());
        }

        #[test]
        fn any_one_change_matters(entries in entries(), at: prop::sample::Index, new in name()) {
            let before = manifest(&entries).digest();
            let at = at.index(entries.len());

            let mut removed = entries.clone();
            removed.remove(at);
            prop_assert_ne!(before, manifest(&removed).digest());

            let mut changed = entries.clone();
            changed[at].1.digest.0[31] ^= 1;
            prop_assert_ne!(before, manifest(&changed).digest());

            let mut loaded = entries.clone();
            loaded[at].1.unapplied ^= true;
            prop_assert_ne!(before, manifest(&loaded).digest());

            if entries.iter().all(|(name, _)| *name != new) {
                let mut renamed = entries.clone();
                renamed[at].0 = new;
                prop_assert_ne!(before, manifest(&renamed).digest());
            }
        }
    }

    #[test]
    fn the_shared_part_alone_is_its_own_digest() {
        let shared = (EntryName::Shared, entry(7));
        assert_eq!(manifest([&shared]).digest(), Hash([7; 32]));
        let file = (EntryName::File("/a".to_owned()), entry(7));
        assert_ne!(manifest([&file]).digest(), Hash([7; 32]));
        assert_ne!(manifest([&shared, &file]).digest(), Hash([7; 32]));
    }

    #[test]
    fn every_attribute_of_a_file_counts() {
        let facts = FileFacts {
            content: Hash([1; 32]),
            mode: 0o644,
            owner: "root".into(),
            group: "www".into(),
            link: None,
            relies_on_acl: false,
            relies_on_directory: false,
            is_restricted: false,
        };
        let changed = [
            FileFacts { content: Hash([2; 32]), ..facts.clone() },
            FileFacts { mode: 0o640, ..facts.clone() },
            FileFacts { owner: "rootw".into(), group: "ww".into(), ..facts.clone() },
            FileFacts { group: "root".into(), ..facts.clone() },
            FileFacts { link: Some(String::new()), ..facts.clone() },
        ];
        for other in changed {
            assert_ne!(facts.digest(), other.digest(), "{other:?}");
        }
    }

    #[test]
    fn a_hash_is_serialized_as_hexadecimal_text() {
        let hash = Hash::of(b"vipward");
        let text = String::from(hash);
        assert_eq!((text.len(), Hash::try_from(text)), (64, Ok(hash)));
        for wrong in ["", "0", &"0".repeat(63), &"0".repeat(65), &"x".repeat(64), &"é".repeat(32)]
        {
            assert!(Hash::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }
}
