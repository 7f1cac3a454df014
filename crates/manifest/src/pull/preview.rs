//! A pull that an operator reviews first. The final contents are kept in memory, so that the diff and the staged files
//! are made from the same bytes.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};

use vipward_sys::accounts::Accounts;
use vipward_sys::terminal::printable;

use super::attributes::Attributes;
use super::location::{FileLocation, Identity};
use super::plan::{Action, Change, MAX_FILE_SIZE, Plan, PullItem};
use super::record::Step;
use super::stage::{self, PullContext, Staged};
use super::transaction::{Transaction, unreachable};
use super::{PullError, changed_meanwhile, restoration};
use crate::{
    Contents, DiffDocument, DiffNodes, Difference, DifferenceKind, EntryDiff, EntryName, Manifest,
    Rules, unified,
};

/// The changes of a pull, of which none has been written yet.
pub struct Preview {
    pending: VecDeque<Change>,
    files: Vec<FileChange>,
    context: PullContext,
    accounts: Accounts,
    is_restoration: bool,
}

pub(super) struct FileChange {
    pub(super) place: FileLocation,
    /// The current file or link, with its content or target.
    pub(super) old: Option<(Identity, Vec<u8>)>,
    pub(super) new: Option<NewVersion>,
}

pub(super) enum NewVersion {
    /// Without `attributes`, the file gets those that it would have if it were written in place.
    File {
        content: Vec<u8>,
        mode: u32,
        owner: (u32, u32),
        attributes: Option<Attributes>,
    },
    Link {
        target: String,
    },
}

impl Preview {
    /// Starts a preview of `plan`. Call [`Self::next_wanted`] and [`Self::add`] until no file is wanted.
    #[must_use]
    pub fn new(plan: Plan, context: PullContext) -> Self {
        Self {
            pending: plan.changes.into(),
            files: Vec::new(),
            context,
            accounts: Accounts::read(),
            is_restoration: false,
        }
    }

    /// Previews the reversal of the last pull: restores the files that it replaced or removed, and removes those that
    /// it added.
    ///
    /// # Errors
    ///
    /// There is nothing to reverse, one of the files has changed since, or the backup is incomplete.
    pub fn restoration(context: PullContext) -> Result<Self, PullError> {
        Ok(Self {
            pending: VecDeque::new(),
            files: restoration::changes(&context.state)?,
            context,
            accounts: Accounts::read(),
            is_restoration: true,
        })
    }

    /// Returns the next file whose content must be fetched.
    ///
    /// # Errors
    ///
    /// A local file cannot be read, or has changed since the plan was made.
    pub fn next_wanted(&mut self) -> Result<Option<PullItem>, PullError> {
        while let Some(change) = self.pending.front() {
            if let Some(item) = change.wanted() {
                return Ok(Some(item));
            }
            self.add(&[])?;
        }
        Ok(None)
    }

    /// Verifies the content that [`Self::next_wanted`] requested, and merges this node's node-specific lines.
    ///
    /// # Errors
    ///
    /// The content does not match the peer's manifest, or cannot be used on this node.
    pub fn add(&mut self, fetched: &[u8]) -> Result<(), PullError> {
        let Some(change) = self.pending.pop_front() else { return Ok(()) };
        let old = stage::local(&change, &self.context.settings.rules)?;

        let new = match &change.wanted {
            // The plan's size limit applies to the declared sizes.
            Action::Write { size, .. } if fetched.len() as u64 > *size => {
                return Err(PullError::Refused(format!(
                    "the fetched content of {} does not match the manifest",
                    printable(&change.path)
                )));
            }
            Action::Write { facts, .. } => {
                Attributes::for_new_version(&change.place, old.as_ref())?
                    .require_access_like(facts, &change.path)?;
                Some(NewVersion::File {
                    content: self.context.merge(&change, facts, fetched, old.as_ref())?,
                    mode: facts.mode,
                    owner: stage::owner(&self.accounts, &change, facts, old.as_ref())?,
                    attributes: None,
                })
            }
            Action::Link { text } => Some(NewVersion::Link { target: text.clone() }),
            Action::Remove => None,
        };

        self.files.push(FileChange { place: change.place, old, new });
        Ok(())
    }

    /// Adds an edit of a regular file, which keeps its permissions. No pattern confines `path`, so it must never
    /// come from a peer.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or does not contain `before`.
    pub fn edit(&mut self, path: &Path, before: &[u8], after: Vec<u8>) -> Result<(), PullError> {
        let place = FileLocation {
            root: path.parent().unwrap_or(path).display().to_string(),
            directories: Vec::new(),
            name: path.file_name().unwrap_or_default().display().to_string(),
        };
        let old = read(&place)?.filter(|(found, content)| !found.is_link() && content == before);
        let old = old.ok_or_else(|| changed_meanwhile(&place.path()))?;

        let (mode, owner) = (old.0.permissions(), old.0.owner());
        let new = NewVersion::File { content: after, mode, owner, attributes: None };
        self.files.push(FileChange { place, old: Some(old), new: Some(new) });
        Ok(())
    }

    /// The paths that would change, each with its new content if it would be a regular file.
    pub fn contents(&self) -> impl Iterator<Item = (PathBuf, Option<&[u8]>)> {
        self.files.iter().map(|file| {
            let content = match &file.new {
                Some(NewVersion::File { content, .. }) => Some(content.as_slice()),
                Some(NewVersion::Link { .. }) | None => None,
            };
            (file.place.path().into(), content)
        })
    }

    /// The directories in which files would be staged.
    #[must_use]
    pub fn roots(&self) -> BTreeSet<String> {
        self.files.iter().map(|file| file.place.root.clone()).collect()
    }

    /// The diff from the current files, on the node `here`, to the new ones from `there`. Unlike a comparison of two
    /// nodes, it includes ignored lines, and has no limit on the number of lines.
    #[must_use]
    pub fn diff(&self, here: &str, there: &str) -> DiffDocument {
        let no_rules = Rules::default();
        let nodes = DiffNodes { here, there, own: &no_rules, theirs: &no_rules };

        let entries: Vec<_> = self.files.iter().map(|file| self.entry(file, &nodes)).collect();
        DiffDocument { equal: entries.is_empty(), entries, ..DiffDocument::new(&nodes) }
    }

    /// Starts the pull, and writes the new files to the staging directories.
    ///
    /// # Errors
    ///
    /// A file has changed since it was previewed, or a local operation fails. No file has then been changed.
    pub fn stage(&self) -> Result<Staged, PullError> {
        let roots = self.roots().into_iter().collect();
        let mut work = Transaction::begin(&self.context.state, roots, Manifest::default())?;

        let steps = self
            .files
            .iter()
            .enumerate()
            .map(|(slot, file)| file.stage(&work, slot, self.is_restoration));
        let sealed = steps.collect::<Result<_, _>>().and_then(|steps| work.seal(steps));

        // After an error, dropping this value removes the staged files.
        let staged = Staged { work: Some(work) };
        sealed.map(|()| staged)
    }

    fn entry(&self, file: &FileChange, nodes: &DiffNodes<'_>) -> EntryDiff {
        let describe_link =
            |target: &[u8]| format!("a link to {}", vipward_sys::terminal::printable_bytes(target));
        let mut contents = Contents::default();

        let before = file.old.as_ref().map(|(identity, content)| {
            if identity.is_link() {
                return describe_link(content);
            }
            contents.here = Some(content.clone());
            self.describe_access(identity.permissions(), identity.owner())
        });
        let after = file.new.as_ref().map(|new| match new {
            NewVersion::Link { target } => describe_link(target.as_bytes()),
            NewVersion::File { content, mode, owner, .. } => {
                contents.there = Some(content.clone());
                self.describe_access(*mode, *owner)
            }
        });

        let path = printable(&file.place.path());
        let differs = DifferenceKind::Differs(Vec::new());
        let (kind, sentence) = match (before, after) {
            (_, None) => (DifferenceKind::OnlyHere, format!("Remove {path}")),
            (None, Some(after)) => (DifferenceKind::OnlyThere, format!("Add {path} ({after})")),
            (Some(before), Some(after)) if before == after => (differs, format!("Change {path}")),
            (Some(before), Some(after)) => {
                (differs, format!("Change {path} (from {before} to {after})"))
            }
        };

        EntryDiff {
            difference: Difference { name: EntryName::File(file.place.path()), kind },
            sentence,
            advice: None,
            content: unified::diff(nodes, &contents, usize::MAX),
        }
    }

    fn describe_access(&self, mode: u32, (user, group): (u32, u32)) -> String {
        format!(
            "{mode:04o} {}:{}",
            self.accounts.user_label(user),
            self.accounts.group_label(group)
        )
    }
}

impl FileChange {
    fn stage(
        &self,
        work: &Transaction,
        slot: usize,
        is_restoration: bool,
    ) -> Result<Step, PullError> {
        let (path, slot) = (self.place.path(), slot.to_string());
        let old = read(&self.place)?;
        if old != self.old {
            return Err(changed_meanwhile(&path));
        }

        let staging = work.beside(&self.place)?;
        let written = match &self.new {
            Some(NewVersion::File { content, mode, owner, attributes }) => {
                let attributes = match attributes {
                    Some(attributes) => attributes.clone(),
                    None => Attributes::for_new_version(&self.place, old.as_ref())?,
                };
                stage::write(staging, &slot, content, *mode, *owner, &attributes)
            }
            Some(NewVersion::Link { target }) => {
                rustix::fs::symlinkat(target, staging, &slot).map_err(Into::into)
            }
            None => Ok(()),
        };
        let new = written.and_then(|()| Identity::read(staging, &slot, 2 * MAX_FILE_SIZE));
        let new = new.map_err(|error| stage::cannot_write(&path, error))?;

        let identity = |(identity, _)| identity;
        let (old, new) = (old.map(identity), new.map(identity));
        Ok(Step { place: self.place.clone(), slot, old, new, is_restoration })
    }
}

pub(super) fn read(place: &FileLocation) -> Result<Option<(Identity, Vec<u8>)>, PullError> {
    match place.open().and_then(|parent| Identity::read(&parent, &place.name, MAX_FILE_SIZE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map_err(|error| unreachable(&place.path(), error)),
    }
}
