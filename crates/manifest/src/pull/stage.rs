//! The first phase of a pull: writes all new files to staging directories and verifies them, changing nothing else.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::{Gid, Mode, OFlags, Uid};
use vipward_sys::accounts::Accounts;
use vipward_sys::terminal::printable;

use super::attributes::Attributes;
use super::crash_point::step;
use super::location::Identity;
use super::merge::{Substitutions, merge};
use super::plan::{Action, Change, MAX_FILE_SIZE, Plan, PullItem};
use super::record::Step;
use super::transaction::{Transaction, over, unreachable};
use super::{PullError, Swapped, changed_meanwhile, swap};
use crate::read::has_private_key;
use crate::{EntryName, FileFacts, Rules, Settings};

/// The inputs of a pull other than its plan.
#[derive(Clone)]
pub struct PullContext {
    /// The state directory, which holds the pull's record and the replaced files.
    pub state: PathBuf,
    /// This node's scan settings.
    pub settings: Arc<Settings>,
    /// This node's `ignore` rules, compiled with the peer's variables.
    pub theirs: Rules,
    /// The replacements for node-specific lines in files that are new on this node.
    pub substitutions: Substitutions,
}

/// A pull whose files are being fetched and staged. Dropping it abandons the pull.
pub struct Staging {
    /// Taken when it is finished.
    work: Option<Transaction>,
    changes: Vec<Pending>,
    /// The index of each path in `changes`.
    index: BTreeMap<String, usize>,
    setup: PullContext,
    accounts: Accounts,
}

/// A change, and what is known of it so far.
struct Pending {
    change: Change,
    step: Option<Step>,
}

/// A pull whose files are all staged. Dropping it abandons the pull.
pub struct Staged {
    /// Taken when it is swapped.
    pub(super) work: Option<Transaction>,
}

impl Staging {
    /// Starts a pull by creating its record and staging directories.
    ///
    /// # Errors
    ///
    /// An earlier pull is unfinished (see [`super::recover`]), or a local operation fails.
    pub fn begin(plan: Plan, setup: PullContext) -> Result<Self, PullError> {
        let read = |error| PullError::failed("cannot read user and group names", error);
        let accounts = Accounts::read_all().map_err(read)?;
        let mut roots: Vec<String> =
            plan.changes.iter().map(|change| change.place.root.clone()).collect();
        roots.sort();
        roots.dedup();
        let Plan { changes, theirs, .. } = plan;
        let work = Transaction::begin(&setup.state, roots, theirs)?;
        let paths = changes.iter().map(|change| change.path.clone());
        let index = paths.enumerate().map(|(index, path)| (path, index)).collect();
        let changes = changes.into_iter().map(|change| Pending { change, step: None }).collect();
        Ok(Self { work: Some(work), changes, index, setup, accounts })
    }

    /// The files that remain to be fetched.
    #[must_use]
    pub fn wanted(&self) -> Vec<PullItem> {
        let open = self.changes.iter().filter(|change| change.step.is_none());
        open.filter_map(|change| change.change.wanted()).collect()
    }

    /// Verifies fetched content against the peer's manifest, merges this node's node-specific lines, and stages it.
    ///
    /// # Errors
    ///
    /// The content does not match the manifest, or the local file has changed. The pull is then abandoned, and no
    /// file has changed.
    pub fn add(&mut self, name: &EntryName, content: &[u8]) -> Result<(), PullError> {
        let index = match name {
            EntryName::File(path) => self.index.get(path).copied(),
            EntryName::Shared
            | EntryName::Command(_)
            | EntryName::Package(_)
            | EntryName::Unmounted(_) => None,
        };
        let open = |index: &usize| {
            let pending = self.changes.get(*index).filter(|pending| pending.step.is_none());
            pending.is_some_and(|pending| pending.change.wanted().is_some())
        };
        let Some(index) = index.filter(open) else {
            return Err(PullError::Refused(format!("{} was not requested", name.describe())));
        };

        let taken = self.take(index, Some(content));
        if taken.is_err() {
            self.abandon_now();
        }
        taken
    }

    /// Completes the staging and syncs it to disk. Call it after all contents have been added.
    ///
    /// # Errors
    ///
    /// As for [`Self::add`].
    pub fn finish(mut self) -> Result<Staged, PullError> {
        for index in 0..self.changes.len() {
            let fetched = self.changes.get(index).is_none_or(|change| change.step.is_some());
            if !fetched {
                self.take(index, None)?;
            }
        }
        let steps: Vec<Step> =
            self.changes.iter_mut().filter_map(|change| change.step.take()).collect();
        let Some(mut work) = self.work.take() else { return Err(over()) };
        let sealed = work.seal(steps);
        // From here on, dropping `staged` abandons the pull.
        let staged = Staged { work: Some(work) };
        sealed.map(|()| staged)
    }

    fn abandon_now(&mut self) {
        if let Some(work) = self.work.take() {
            work.abandon();
        }
    }

    fn take(&mut self, index: usize, content: Option<&[u8]>) -> Result<(), PullError> {
        let (Some(work), Some(Pending { change, step: taken })) =
            (&self.work, self.changes.get_mut(index))
        else {
            return Err(over());
        };

        let slot = index.to_string();
        let local = local(change, &self.setup.settings.rules)?;
        let beside = work.beside(&change.place)?;

        match &change.wanted {
            Action::Write { facts, .. } => {
                let missing =
                    || PullError::Refused(format!("{} was not fetched", printable(&change.path)));
                let content = content.ok_or_else(missing)?;
                let merged = self.setup.merge(change, facts, content, local.as_ref())?;
                let owner = owner(&self.accounts, change, facts, local.as_ref())?;
                let attributes = Attributes::for_new_version(&change.place, local.as_ref())?;
                attributes.require_access_like(facts, &change.path)?;

                write(beside, &slot, &merged, facts.mode, owner, &attributes)
                    .map_err(|error| cannot_write(&change.path, error))?;
            }
            Action::Link { text } => {
                step();
                rustix::fs::symlinkat(text.as_str(), beside, slot.as_str())
                    .map_err(|error| cannot_write(&change.path, error))?;
            }
            Action::Remove => {}
        }

        let read = |error| cannot_write(&change.path, error);
        let new = Identity::read(beside, &slot, MAX_FILE_SIZE + MAX_FILE_SIZE).map_err(read)?;
        let (old, new) = (local.map(|local| local.0), new.map(|new| new.0));
        *taken = Some(Step { place: change.place.clone(), slot, old, new, is_restoration: false });
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        self.abandon_now();
    }
}

impl Staged {
    /// Swaps the staged files into place, where `pull_test` can check them.
    ///
    /// # Errors
    ///
    /// A file has changed since the comparison, or a rename fails. All files are then rolled back.
    pub fn swap(mut self) -> Result<Swapped, PullError> {
        let work = self.work.take().ok_or_else(over)?;
        swap::swap(work)
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            work.abandon();
        }
    }
}

impl PullContext {
    /// Verifies the fetched content, and returns it with this node's node-specific lines.
    pub(super) fn merge(
        &self,
        change: &Change,
        facts: &FileFacts,
        content: &[u8],
        local: Option<&(Identity, Vec<u8>)>,
    ) -> Result<Vec<u8>, PullError> {
        let path = printable(&change.path);
        if self.theirs.hash(content) != facts.content {
            let sentence = format!("the fetched content of {path} does not match the manifest");
            return Err(PullError::Refused(sentence));
        }
        if has_private_key(content) {
            let sentence = format!("{path} cannot be pulled: it contains a private key");
            return Err(PullError::Refused(sentence));
        }

        let own = &self.settings.rules;
        let local = local.filter(|(identity, _)| !identity.is_link());
        let local = local.map(|(_, content)| content.as_slice());
        let merged = merge(content, local, (&self.theirs, own), &self.substitutions)
            .map_err(|reason| PullError::Refused(format!("{path} cannot be pulled: {reason}")))?;

        if own.hash(&merged) != facts.content {
            let sentence = format!(
                "{path} cannot be pulled: it would still differ after merging this node's own lines; copy it by hand"
            );
            return Err(PullError::Refused(sentence));
        }
        Ok(merged)
    }
}

/// The user and group IDs for the new file.
pub(super) fn owner(
    accounts: &Accounts,
    change: &Change,
    facts: &FileFacts,
    local: Option<&(Identity, Vec<u8>)>,
) -> Result<(u32, u32), PullError> {
    let here = change.here.as_ref().and_then(|entry| entry.file.as_ref());
    let same = here.filter(|here| here.owner == facts.owner && here.group == facts.group);
    if let (Some(_), Some((identity, _))) = (same, local)
        && !identity.is_link()
    {
        return Ok(identity.owner());
    }

    let unknown = |what: &str, name: &str| {
        let (path, name) = (printable(&change.path), printable(name));
        PullError::Refused(format!("{path} cannot be pulled: this machine has no {what} {name}"))
    };
    let user = accounts.uid(&facts.owner).ok_or_else(|| unknown("user", &facts.owner))?;
    let group = accounts.gid(&facts.group).ok_or_else(|| unknown("group", &facts.group))?;
    Ok((user, group))
}

/// Reads the current local file, which must still match the entry that was compared.
pub(super) fn local(
    change: &Change,
    own: &Rules,
) -> Result<Option<(Identity, Vec<u8>)>, PullError> {
    let cannot = |error: io::Error| unreachable(&change.path, error);
    let changed = || changed_meanwhile(&change.path);
    let found = match change.place.open() {
        Ok(directory) => {
            Identity::read(&directory, &change.place.name, MAX_FILE_SIZE).map_err(cannot)?
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(cannot(error)),
    };

    let Some(entry) = &change.here else {
        return if found.is_none() { Ok(None) } else { Err(changed()) };
    };
    let (identity, content) = found.ok_or_else(changed)?;
    let facts = entry.file.as_ref().ok_or_else(changed)?;
    let same = match &facts.link {
        Some(text) => identity.is_link() && text.as_bytes() == content,
        None => {
            !identity.is_link()
                && identity.permissions() == facts.mode
                && own.hash(&content) == facts.content
        }
    };
    if same { Ok(Some((identity, content))) } else { Err(changed()) }
}

/// Writes a new file with its mode, owner and extended attributes.
pub(super) fn write(
    directory: &OwnedFd,
    name: &str,
    content: &[u8],
    mode: u32,
    (user, group): (u32, u32),
    attributes: &Attributes,
) -> io::Result<()> {
    step();
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?;
    let mut file = std::fs::File::from(file);

    step();
    file.write_all(content)?;

    step();
    let stat = rustix::fs::fstat(&file)?;
    if (stat.st_uid, stat.st_gid) != (user, group) {
        rustix::fs::fchown(&file, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?;
    }
    attributes.apply(&file)?;

    // Set the mode last, because a new owner or ACL may change mode bits.
    rustix::fs::fchmod(&file, Mode::from_raw_mode(mode))?;
    Ok(())
}

pub(super) fn cannot_write(path: &str, error: impl Into<io::Error>) -> PullError {
    let what = format!("cannot write the new {} with its mode and owner", printable(path));
    PullError::failed(what, error)
}
