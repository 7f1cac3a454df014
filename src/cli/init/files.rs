//! Creates a set of files: all or none, and never in place of an existing one.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

pub(super) struct NewFile {
    pub(super) path: PathBuf,
    pub(super) contents: String,
    pub(super) mode: u32,
    /// The owner's user ID. Default: the current user.
    pub(super) owner: Option<u32>,
    /// The group's ID. Default: the current user's.
    pub(super) group: Option<u32>,
}

impl NewFile {
    /// A file that all users may read.
    pub(super) fn public(path: PathBuf, contents: String) -> Self {
        Self { path, contents, mode: 0o644, owner: None, group: None }
    }

    fn is_present(&self) -> bool {
        self.path.is_file()
            && vipward_sys::file::read(&self.path).is_ok_and(|it| it == self.contents.as_bytes())
    }

    /// Whether something different exists at the path.
    pub(super) fn is_blocked(&self) -> bool {
        exists(&self.path) && !self.is_present()
    }

    /// Fails if the existing file is a secret with the wrong owner or mode, which the daemon would reject.
    fn require_usable(&self) -> Result<(), String> {
        let is_usable = |it: fs::Metadata| {
            it.mode() & 0o077 == 0 && self.owner.is_none_or(|owner| owner == it.uid())
        };
        if self.mode & 0o077 != 0 || fs::metadata(&self.path).is_ok_and(is_usable) {
            return Ok(());
        }

        Err(format!(
            "{} already exists with the wrong owner or mode; move it away, and enter the same token again",
            self.path.display()
        ))
    }
}

/// Whether anything exists at `path`, including a dangling symbolic link.
pub(super) fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

/// Creates and returns the files that do not already have the right contents, in order. After an error, removes
/// everything that it has created.
pub(super) fn create_all(files: &[NewFile]) -> Result<Vec<&NewFile>, String> {
    let (present, missing): (Vec<&NewFile>, Vec<&NewFile>) =
        files.iter().partition(|file| file.is_present());
    present.into_iter().try_for_each(NewFile::require_usable)?;

    let mut created = Vec::new();
    for file in &missing {
        if let Err(error) = create(file, &mut created) {
            for path in created.iter().rev() {
                let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
            }
            return Err(format!(
                "cannot create {}: {error}; nothing was written",
                file.path.display()
            ));
        }
    }
    Ok(missing)
}

fn create(file: &NewFile, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let path = std::path::absolute(&file.path)?;
    let directory = path.parent().unwrap_or(Path::new("/"));

    let absent: Vec<&Path> = directory.ancestors().take_while(|it| !it.exists()).collect();
    for parent in absent.into_iter().rev() {
        fs::create_dir(parent)?;
        created.push(parent.to_owned());
        // The daemon's user needs access, whatever the umask is.
        fs::set_permissions(parent, Permissions::from_mode(0o755))?;
    }

    // Only the owner can read a temporary file.
    let mut temporary = NamedTempFile::new_in(directory)?;
    temporary.write_all(file.contents.as_bytes())?;
    fchown(temporary.as_file(), file.owner, file.group)?;
    temporary.as_file().set_permissions(Permissions::from_mode(file.mode))?;
    temporary.as_file().sync_all()?;

    temporary.persist_noclobber(&path).map_err(|failure| failure.error)?;
    created.push(path);
    Ok(())
}
