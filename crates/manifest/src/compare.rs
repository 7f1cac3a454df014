//! Compares two manifests entry by entry. "Here" is the local node and "there" is the peer.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use vipward_sys::redaction::{Audience, program_name};
use vipward_sys::terminal::printable;

use crate::{Entry, EntryName, FileFacts, Manifest};

/// An entry that differs between two nodes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Difference {
    /// The name of the entry.
    pub name: EntryName,
    /// The way in which the entry differs.
    pub kind: DifferenceKind,
}

/// The way in which an entry differs between two nodes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "change", content = "aspects")]
pub enum DifferenceKind {
    /// Only the local node has the entry.
    OnlyHere,
    /// Only the peer has the entry.
    OnlyThere,
    /// Both nodes have the entry, and it differs in these aspects.
    Differs(Vec<Aspect>),
}

/// A property in which an entry differs between two nodes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "aspect")]
pub enum Aspect {
    /// The contents of a digest-only entry differ.
    Hidden,
    /// The contents differ.
    Content,
    /// The file was removed, but the load balancer still has it loaded.
    Removed {
        /// Whether this applies to the local node.
        here: bool,
        /// Whether this applies to the peer.
        there: bool,
    },
    /// The permission bits differ.
    Mode {
        /// The mode on the local node.
        here: u32,
        /// The mode on the peer.
        there: u32,
    },
    /// The owners differ.
    Owner {
        /// The owner on the local node.
        here: String,
        /// The owner on the peer.
        there: String,
    },
    /// The groups differ.
    Group {
        /// The group on the local node.
        here: String,
        /// The group on the peer.
        there: String,
    },
    /// The symbolic link targets differ.
    Link {
        /// The target on the local node. `None` if the file is not a link.
        here: Option<String>,
        /// The target on the peer. `None` if the file is not a link.
        there: Option<String>,
    },
    /// One node's load balancer has not loaded the file that is on disk.
    Unapplied {
        /// Whether the file is unapplied on the local node.
        here: bool,
        /// Whether the file is unapplied on the peer.
        there: bool,
    },
    /// The entry could not be read on at least one node.
    Unreadable {
        /// The error on the local node.
        here: Option<String>,
        /// The error on the peer.
        there: Option<String>,
        /// Whether its metadata is equal, if it is unreadable on both nodes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        same_metadata: Option<bool>,
    },
}

/// Lists the differences between two manifests, sorted by entry name. Empty if the nodes are in sync.
#[must_use]
pub fn compare(own: &Manifest, theirs: &Manifest) -> Vec<Difference> {
    let names: BTreeSet<&EntryName> = own.entries.keys().chain(theirs.entries.keys()).collect();
    let kind = |name: &EntryName| match (own.entries.get(name), theirs.entries.get(name)) {
        (Some(here), None) if is_removed(here) => Some(removed(true, false)),
        (None, Some(there)) if is_removed(there) => Some(removed(false, true)),
        (Some(_), None) => Some(DifferenceKind::OnlyHere),
        (None, Some(_)) => Some(DifferenceKind::OnlyThere),
        (Some(here), Some(there)) => aspects(here, there).map(DifferenceKind::Differs),
        (None, None) => None,
    };
    let difference =
        |name: &EntryName| kind(name).map(|kind| Difference { name: name.clone(), kind });
    names.into_iter().filter_map(difference).collect()
}

/// An unapplied entry without file attributes represents a removed file.
pub(crate) fn is_removed(entry: &Entry) -> bool {
    entry.unapplied && entry.file.is_none() && entry.problem.is_none()
}

fn removed(here: bool, there: bool) -> DifferenceKind {
    DifferenceKind::Differs(vec![Aspect::Removed { here, there }])
}

fn aspects(here: &Entry, there: &Entry) -> Option<Vec<Aspect>> {
    if here.digest == there.digest && here.unapplied == there.unapplied {
        return None;
    }
    if is_removed(here) || is_removed(there) {
        let (here, there) = (is_removed(here), is_removed(there));
        return Some(vec![Aspect::Removed { here, there }]);
    }

    let unapplied = Aspect::Unapplied { here: here.unapplied, there: there.unapplied };
    if here.digest == there.digest {
        return Some(vec![unapplied]); // This reveals nothing about the content.
    }
    if here.problem.is_some() || there.problem.is_some() {
        let same_metadata = here.metadata.zip(there.metadata).map(|(here, there)| here == there);
        let (here, there) = (here.problem.clone(), there.problem.clone());
        return Some(vec![Aspect::Unreadable { here, there, same_metadata }]);
    }

    let mut aspects = Vec::new();
    if let (Some(here), Some(there)) = (&here.file, &there.file) {
        compare_facts(here, there, &mut aspects);
    }
    if aspects.is_empty() {
        // The entry is not a file, or the peer's file attributes do not match its digest.
        aspects.push(Aspect::Content);
    }

    if here.digest_only || there.digest_only {
        aspects.iter_mut().filter(|it| **it == Aspect::Content).for_each(|it| *it = Aspect::Hidden);
    }
    if here.unapplied != there.unapplied {
        aspects.push(unapplied);
    }
    Some(aspects)
}

fn compare_facts(here: &FileFacts, there: &FileFacts, aspects: &mut Vec<Aspect>) {
    if here.content != there.content {
        aspects.push(Aspect::Content);
    }
    if here.mode != there.mode {
        aspects.push(Aspect::Mode { here: here.mode, there: there.mode });
    }
    if here.owner != there.owner {
        let (here, there) = (here.owner.to_string(), there.owner.to_string());
        aspects.push(Aspect::Owner { here, there });
    }
    if here.group != there.group {
        let (here, there) = (here.group.to_string(), there.group.to_string());
        aspects.push(Aspect::Group { here, there });
    }
    if here.link != there.link {
        let (here, there) = (here.link.clone(), there.link.clone());
        aspects.push(Aspect::Link { here, there });
    }
}

impl EntryName {
    /// Describes the entry for a public message. The result is safe to print, even if the name came from a peer.
    #[must_use]
    pub fn describe(&self) -> String {
        self.describe_for(Audience::Public)
    }

    /// Like [`Self::describe`], but operators also see the arguments of a command.
    #[must_use]
    pub fn describe_for(&self, audience: Audience) -> String {
        match self {
            Self::Shared => "vipward's configuration file".to_owned(),
            Self::File(path) => format!("file {}", printable(path)),
            Self::Command(command) => match program_name(command) {
                program if audience == Audience::Public && program != command => {
                    format!("output of `{} ...`", printable(program))
                }
                _ => format!("output of `{}`", printable(command)),
            },
            Self::Package(package) => format!("package {}", printable(package)),
            Self::Unmounted(path) => format!("missing container mount of {}", printable(path)),
        }
    }
}

impl Difference {
    /// The pattern that excludes this entry, if it is a link to a directory and only its target differs. The files below
    /// it remain compared. Blocks.
    #[must_use]
    pub fn link_exclusion(&self) -> Option<String> {
        let (EntryName::File(path), DifferenceKind::Differs(aspects)) = (&self.name, &self.kind)
        else {
            return None;
        };
        let is_only_target =
            matches!(aspects[..], [Aspect::Link { here: Some(_), there: Some(_) }]);

        let path = std::path::Path::new(path);
        (is_only_target && path.is_dir()).then(|| crate::exclusion(path))
    }

    /// Describes the difference in one public sentence without a full stop. `here` and `there` are the nodes' names.
    #[must_use]
    pub fn sentence(&self, here: &str, there: &str) -> String {
        self.sentence_for(Audience::Public, here, there)
    }

    /// Like [`Self::sentence`], but operators also see the arguments of a command.
    #[must_use]
    pub fn sentence_for(&self, audience: Audience, here: &str, there: &str) -> String {
        let name = self.name.describe_for(audience);
        match &self.kind {
            DifferenceKind::OnlyHere => format!("{name} is only on {here}"),
            DifferenceKind::OnlyThere => format!("{name} is only on {there}"),
            DifferenceKind::Differs(_) if matches!(self.name, EntryName::Unmounted(_)) => {
                format!("{name} affects different files on {here} and {there}")
            }
            DifferenceKind::Differs(aspects) => {
                let parts: Vec<String> =
                    aspects.iter().map(|aspect| aspect.describe(here, there)).collect();
                let verdict = match aspects.as_slice() {
                    [Aspect::Unreadable { same_metadata: Some(true), .. }] => "is unverified",
                    _ => "differs",
                };
                format!("{name} {verdict}: {}", parts.join("; "))
            }
        }
    }
}

impl Aspect {
    /// Describes the aspect in text that is safe to print.
    #[must_use]
    pub fn describe(&self, here: &str, there: &str) -> String {
        match self {
            Self::Hidden => "content, which is confidential and not shown".to_owned(),
            Self::Content => "content".to_owned(),
            Self::Removed { here: a, there: b } => {
                format!(
                    "removed, but still loaded by the balancer on {}",
                    which(*a, *b, here, there)
                )
            }
            Self::Mode { here: a, there: b } => {
                format!("mode {a:04o} on {here}, {b:04o} on {there}")
            }
            Self::Owner { here: a, there: b } => {
                format!("owner {} on {here}, {} on {there}", printable(a), printable(b))
            }
            Self::Group { here: a, there: b } => {
                format!("group {} on {here}, {} on {there}", printable(a), printable(b))
            }
            Self::Link { here: a, there: b } => {
                format!("{} on {here}, {} on {there}", link_words(a), link_words(b))
            }
            Self::Unapplied { here: a, there: b } => {
                format!("on disk but not loaded by the balancer on {}", which(*a, *b, here, there))
            }
            Self::Unreadable { here: a, there: b, same_metadata } => {
                let problems = match a == b {
                    true => [("either node", a), ("", &None)],
                    false => [(here, a), (there, b)],
                };

                let problems = problems.into_iter().filter_map(|(node, problem)| {
                    Some(format!("not compared on {node}: {}", printable(problem.as_ref()?)))
                });
                let metadata = same_metadata.map(|is_same| match is_same {
                    true => "its size, mode and owner are equal".to_owned(),
                    false => "its size, mode, owner or link target is different".to_owned(),
                });
                problems.chain(metadata).collect::<Vec<_>>().join("; ")
            }
        }
    }
}

/// The name of the node whose flag is set, or "both".
fn which<'a>(a: bool, b: bool, here: &'a str, there: &'a str) -> &'a str {
    match (a, b) {
        (true, false) => here,
        (false, true) => there,
        (true, true) | (false, false) => "both",
    }
}

fn link_words(link: &Option<String>) -> String {
    match link {
        Some(text) => format!("a link to {}", printable(text)),
        None => "no link".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Hash;

    fn entry(digest: u8) -> Entry {
        let file = FileFacts {
            content: Hash([digest; 32]),
            mode: 0o644,
            owner: "root".into(),
            group: "root".into(),
            link: None,
            relies_on_acl: false,
            relies_on_directory: false,
            is_restricted: false,
        };
        let digest = Hash([digest; 32]);
        Entry {
            digest,
            file: Some(file),
            size: 3,
            digest_only: false,
            unapplied: false,
            problem: None,
            is_denied: false,
            metadata: None,
        }
    }

    fn with(mut entry: Entry, change: impl FnOnce(&mut Entry)) -> Entry {
        change(&mut entry);
        entry
    }

    fn facts(entry: &mut Entry) -> &mut FileFacts {
        entry.file.as_mut().unwrap()
    }

    fn manifest(entry: Option<Entry>) -> Manifest {
        let name = EntryName::File("/etc/x".to_owned());
        Manifest { entries: entry.into_iter().map(|entry| (name.clone(), entry)).collect() }
    }

    #[test]
    fn describes_how_an_entry_differs() {
        let removed = || with(entry(1), |entry| (entry.file, entry.unapplied) = (None, true));
        let same_content = |mode| {
            with(entry(2), |entry| {
                (facts(entry).content, facts(entry).mode) = (Hash([1; 32]), mode);
            })
        };

        let table: [(Option<Entry>, Option<Entry>, &[&str]); 17] = [
            (
                Some(entry(1)),
                Some(same_content(0o600)),
                &["file /etc/x differs: mode 0644 on a, 0600 on b"],
            ),
            (
                Some(removed()),
                None,
                &["file /etc/x differs: removed, but still loaded by the balancer on a"],
            ),
            (
                None,
                Some(removed()),
                &["file /etc/x differs: removed, but still loaded by the balancer on b"],
            ),
            (
                Some(removed()),
                Some(entry(1)),
                &["file /etc/x differs: removed, but still loaded by the balancer on a"],
            ),
            (Some(entry(1)), Some(entry(1)), &[]),
            (Some(entry(1)), None, &["file /etc/x is only on a"]),
            (None, Some(entry(1)), &["file /etc/x is only on b"]),
            (Some(entry(1)), Some(entry(2)), &["file /etc/x differs: content"]),
            (
                Some(entry(1)),
                Some(with(entry(2), |entry| facts(entry).mode = 0o600)),
                &["file /etc/x differs: content; mode 0644 on a, 0600 on b"],
            ),
            (
                Some(entry(1)),
                Some(with(entry(2), |entry| facts(entry).owner = "www\x1b".into())),
                &["file /etc/x differs: content; owner root on a, www\\x1b on b"],
            ),
            (
                Some(entry(1)),
                Some(with(entry(2), |entry| facts(entry).group = "adm".into())),
                &["file /etc/x differs: content; group root on a, adm on b"],
            ),
            (
                Some(with(entry(1), |entry| facts(entry).link = Some("../y".to_owned()))),
                Some(entry(2)),
                &["file /etc/x differs: content; a link to ../y on a, no link on b"],
            ),
            (
                Some(with(entry(1), |entry| entry.unapplied = true)),
                Some(entry(1)),
                &["file /etc/x differs: on disk but not loaded by the balancer on a"],
            ),
            (
                Some(with(entry(1), |entry| entry.unapplied = true)),
                Some(with(entry(1), |entry| entry.unapplied = true)),
                &[],
            ),
            (
                Some(with(entry(1), |entry| entry.problem = Some("no permission".to_owned()))),
                Some(with(entry(2), |entry| facts(entry).mode = 0)),
                &["file /etc/x differs: not compared on a: no permission"],
            ),
            (
                Some(with(entry(1), |entry| entry.digest_only = true)),
                Some(with(entry(2), |entry| facts(entry).mode = 0)),
                &[
                    "file /etc/x differs: content, which is confidential and not shown; mode 0644 on a, 0000 on b",
                ],
            ),
            (
                Some(with(entry(1), |entry| (entry.digest_only, entry.unapplied) = (true, true))),
                Some(with(entry(1), |entry| entry.digest_only = true)),
                &["file /etc/x differs: on disk but not loaded by the balancer on a"],
            ),
        ];

        for (own, theirs, expected) in table {
            let found = compare(&manifest(own.clone()), &manifest(theirs.clone()));
            let parts: Vec<String> = found.iter().map(|found| found.sentence("a", "b")).collect();
            assert_eq!(parts, expected, "{own:?} against {theirs:?}");
        }
    }

    #[test]
    fn keeps_the_order_of_the_names() {
        let names = [
            EntryName::Package("nginx".to_owned()),
            EntryName::File("/b".to_owned()),
            EntryName::Shared,
            EntryName::File("/a".to_owned()),
            EntryName::Command("nginx -v".to_owned()),
        ];
        let own = Manifest {
            entries: names.iter().take(3).map(|name| (name.clone(), entry(1))).collect(),
        };
        let theirs =
            Manifest { entries: names.iter().map(|name| (name.clone(), entry(2))).collect() };

        let parts: Vec<String> =
            compare(&own, &theirs).iter().map(|found| found.name.describe()).collect();
        assert_eq!(
            parts,
            [
                "vipward's configuration file",
                "file /a",
                "file /b",
                "output of `nginx ...`",
                "package nginx",
            ]
        );
    }
}
