//! Validates and reassembles the pages of a peer's configuration manifest (its list of files and their hashes), and the
//! chunks of a file's content. Performs no I/O.

use std::collections::BTreeMap;

use vipward_manifest::{Entry, EntryName, Hash, Manifest};

use super::fetch::FetchErrorKind;
use super::wire::{Chunk, Page, PeerQuery};

/// Limit on a manifest's entries: the maximum number of files in a scan, plus a margin for other kinds of entry.
const MAX_ENTRIES: usize = 20_100;
/// Size limit of a peer's configuration manifest, summed over its encoded pages.
const MAX_MANIFEST_BYTES: usize = 8 << 20;
/// Size limit of content fetched from a peer in chunks, such as one configuration file.
const MAX_CONTENT_BYTES: u64 = 16 << 20;

/// A peer's complete manifest: the list of its configuration files and other compared items, with their hashes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FetchedManifest {
    /// The digest reported by the peer, verified against the entries. Callers can compare it with the digest in the
    /// peer's heartbeats.
    pub digest: Hash,
    /// The peer's configuration files and other compared items, with their hashes.
    pub manifest: Manifest,
}

/// The state of reassembly after a page or chunk was added.
#[derive(Debug)]
pub(super) enum Progress<SoFar, Whole> {
    /// The data is incomplete, so the next page or chunk must be requested.
    More(SoFar),
    /// Reassembly is complete.
    Done(Whole),
}

/// Reassembles a peer's configuration manifest from paginated responses.
#[derive(Debug, Default)]
pub(super) struct ManifestAssembler {
    /// The hash of the whole configuration manifest, from the first page. Every later page must repeat it.
    digest: Option<Hash>,
    entries: BTreeMap<EntryName, Entry>,
    bytes: usize,
}

impl ManifestAssembler {
    /// The query for the next page.
    pub(super) fn next_query(&self) -> PeerQuery {
        PeerQuery::Page { of: self.digest, start: self.entries.len() }
    }

    /// Validates and adds a page whose encoded size is `bytes`.
    pub(super) fn add(
        mut self,
        page: Page,
        bytes: usize,
    ) -> Result<Progress<Self, FetchedManifest>, FetchErrorKind> {
        let Page { digest, start, entries, more } = page;
        if *self.digest.get_or_insert(digest) != digest {
            return invalid("two pages belong to different manifests");
        }
        if start != self.entries.len() {
            return invalid("a page starts at the wrong offset");
        }
        if more && entries.is_empty() {
            return invalid("a page other than the last is empty");
        }

        self.bytes = self.bytes.saturating_add(bytes);
        if self.entries.len().saturating_add(entries.len()) > MAX_ENTRIES {
            return Err(FetchErrorKind::TooLarge("20,100 entries"));
        }
        if self.bytes > MAX_MANIFEST_BYTES {
            return Err(FetchErrorKind::TooLarge("8 MiB"));
        }

        for (name, entry) in entries {
            if self.entries.last_key_value().is_some_and(|(last, _)| *last >= name) {
                return invalid("its entries are repeated or out of order");
            }
            self.entries.insert(name, entry);
        }
        if more {
            return Ok(Progress::More(self));
        }

        let manifest = Manifest { entries: self.entries };
        if manifest.digest() != digest {
            return invalid("the digest does not match the entries");
        }
        Ok(Progress::Done(FetchedManifest { digest, manifest }))
    }
}

/// Reassembles content that a peer sends in chunks, such as a configuration file.
#[derive(Debug, Default)]
pub(super) struct ContentAssembler {
    /// The total length declared by the first chunk.
    total: Option<u64>,
    bytes: Vec<u8>,
}

impl ContentAssembler {
    /// The offset of the next chunk.
    pub(super) fn offset(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Validates a chunk's offset and length, and appends it to the content.
    pub(super) fn add(mut self, chunk: Chunk) -> Result<Progress<Self, Vec<u8>>, FetchErrorKind> {
        let Chunk { offset, total, bytes } = chunk;
        if offset != self.offset() {
            return invalid("a part starts at the wrong offset");
        }
        if *self.total.get_or_insert(total) != total {
            return invalid("two parts declare different total lengths");
        }
        if total > MAX_CONTENT_BYTES {
            return Err(FetchErrorKind::TooLarge("16 MiB"));
        }

        self.bytes.extend_from_slice(&bytes);
        let read = self.offset();
        if read > total {
            return invalid("the content is longer than its declared length");
        }
        if bytes.is_empty() && read < total {
            return invalid("a part other than the last is empty");
        }

        Ok(if read == total { Progress::Done(self.bytes) } else { Progress::More(self) })
    }
}

fn invalid<T>(what: &str) -> Result<T, FetchErrorKind> {
    Err(FetchErrorKind::InvalidResponse(what.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str) -> (EntryName, Entry) {
        let entry = Entry {
            digest: Hash([1; 32]),
            file: None,
            size: 0,
            digest_only: false,
            unapplied: false,
            problem: None,
            is_denied: false,
            metadata: None,
        };
        (EntryName::File(name.into()), entry)
    }

    fn manifest(names: &[&str]) -> Manifest {
        Manifest { entries: names.iter().map(|name| file(name)).collect() }
    }

    /// Builds a page with the digest of the manifest that lists `/b`, `/c` and `/d`.
    fn page(start: usize, names: &[&str], more: bool) -> Page {
        let entries = names.iter().map(|name| file(name)).collect();
        Page { digest: manifest(&["/b", "/c", "/d"]).digest(), start, entries, more }
    }

    fn add(
        pages: ManifestAssembler,
        page: Page,
    ) -> Result<Progress<ManifestAssembler, FetchedManifest>, FetchErrorKind> {
        pages.add(page, 100)
    }

    fn partial() -> ManifestAssembler {
        match add(ManifestAssembler::default(), page(0, &["/b", "/c"], true)) {
            Ok(Progress::More(pages)) => pages,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn pages_are_reassembled_into_the_peers_complete_file_list() {
        let (pages, whole) = (partial(), manifest(&["/b", "/c", "/d"]));
        assert_eq!(pages.next_query(), PeerQuery::Page { of: Some(whole.digest()), start: 2 });
        let Ok(Progress::Done(fetched)) = add(pages, page(2, &["/d"], false)) else { panic!() };
        assert_eq!(fetched, FetchedManifest { digest: whole.digest(), manifest: whole });
        let nothing = Page { digest: manifest(&[]).digest(), ..page(0, &[], false) };
        let nothing = add(ManifestAssembler::default(), nothing);
        assert!(matches!(nothing, Ok(Progress::Done(_))));
    }

    #[test]
    fn inconsistent_pages_of_peers_file_list_are_rejected() {
        let other = Page { digest: Hash([8; 32]), ..page(2, &["/d"], false) };
        let cases = [
            other,
            page(0, &["/d"], false),
            page(3, &["/d"], false),
            page(2, &[], true),
            page(2, &["/c"], false),
            page(2, &["/a"], false),
            page(2, &["/d", "/d"], false),
            page(2, &["/e", "/d"], false),
            page(2, &["/e"], false),
            page(2, &[], false),
        ];
        for page in cases {
            let shown = format!("{page:?}");
            let outcome = add(partial(), page);
            assert!(
                matches!(outcome, Err(FetchErrorKind::InvalidResponse(_))),
                "{shown}: {outcome:?}"
            );
        }
    }

    #[test]
    fn peers_file_list_is_rejected_above_the_entry_or_byte_limit() {
        let names: Vec<String> = (0..MAX_ENTRIES).map(|index| format!("/c{index:05}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let full = add(ManifestAssembler::default(), page(0, &names, true));
        let Ok(Progress::More(full)) = full else { panic!() };
        let beyond = add(full, page(MAX_ENTRIES, &["/d"], false));
        assert!(matches!(beyond, Err(FetchErrorKind::TooLarge("20,100 entries"))));
        let last = partial().add(page(2, &["/d"], false), MAX_MANIFEST_BYTES - 100);
        assert!(matches!(last, Ok(Progress::Done(_))));
        let long = partial().add(page(2, &["/d"], false), MAX_MANIFEST_BYTES - 99);
        assert!(matches!(long, Err(FetchErrorKind::TooLarge("8 MiB"))));
    }

    #[test]
    fn file_chunks_are_reassembled_and_invalid_ones_rejected() {
        let chunk = |offset, total, bytes: &[u8]| Chunk { offset, total, bytes: bytes.into() };
        let partial = || match ContentAssembler::default().add(chunk(0, 5, b"abc")) {
            Ok(Progress::More(contents)) => contents,
            other => panic!("{other:?}"),
        };
        assert_eq!(partial().offset(), 3);
        let Ok(Progress::Done(bytes)) = partial().add(chunk(3, 5, b"de")) else { panic!() };
        assert_eq!(bytes, b"abcde");
        let Ok(Progress::Done(bytes)) = ContentAssembler::default().add(chunk(0, 0, b"")) else {
            panic!()
        };
        assert_eq!(bytes, b"");
        for wrong in [
            chunk(2, 5, b"de"),
            chunk(4, 5, b"e"),
            chunk(3, 6, b"de"),
            chunk(3, 5, b"def"),
            chunk(3, 5, b""),
        ] {
            let shown = format!("{wrong:?}");
            assert!(
                matches!(partial().add(wrong), Err(FetchErrorKind::InvalidResponse(_))),
                "{shown}"
            );
        }
        let huge = ContentAssembler::default().add(chunk(0, MAX_CONTENT_BYTES + 1, b"abc"));
        assert!(matches!(huge, Err(FetchErrorKind::TooLarge("16 MiB"))));
    }
}
