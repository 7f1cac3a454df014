//! Accesses files through directory descriptors, so that a concurrent change cannot redirect a path.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, RenameFlags, Stat};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The location of a file, relative to a pattern's fixed directory.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct FileLocation {
    /// The pattern's fixed directory.
    pub(super) root: String,
    /// The names of the directories below it.
    pub(super) directories: Vec<String>,
    /// The file's own name.
    pub(super) name: String,
}

impl FileLocation {
    pub(super) fn path(&self) -> String {
        let mut path = self.root.clone();
        for name in self.directories.iter().chain([&self.name]) {
            path.push('/');
            path.push_str(name);
        }
        path
    }

    /// The directory that the file is in.
    pub(super) fn open(&self) -> io::Result<OwnedFd> {
        open_beneath(open_root(&self.root)?, &self.directories)
    }
}

const DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW);

/// Opens a pattern's fixed directory. Symbolic links are followed, because the operator configured the path.
pub(super) fn open_root(path: &str) -> io::Result<OwnedFd> {
    let flags = DIRECTORY.difference(OFlags::NOFOLLOW);
    Ok(rustix::fs::openat(CWD, path, flags, Mode::empty())?)
}

/// Opens a subdirectory, without following a symbolic link.
pub(super) fn open_directory(parent: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat(parent, name, DIRECTORY, Mode::empty())?)
}

/// Opens a file for reading. The entry may have been replaced meanwhile, so this neither follows a link nor blocks.
pub(super) fn open_file(directory: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(directory, name, flags, Mode::empty())?)
}

pub(super) fn open_beneath(root: OwnedFd, directories: &[String]) -> io::Result<OwnedFd> {
    directories.iter().try_fold(root, |parent, name| open_directory(&parent, name))
}

/// Returns an entry's metadata without following a link, or `None` if the entry does not exist.
pub(super) fn look(directory: &OwnedFd, name: &str) -> io::Result<Option<Stat>> {
    match rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Identifies a file, and shows whether it has changed. Excludes the device number, which may differ after a reboot,
/// and the status change time, which a rename updates.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Identity {
    pub(super) inode: u64,
    size: i64,
    modified: (i64, i64),
    mode: u32,
    owner: (u32, u32),
    /// The hash of the content, or of a link's target path.
    digest: String,
}

impl Identity {
    /// Reads an entry's identity, with its content or link target. `limit` is the maximum size of a file.
    pub(super) fn read(
        directory: &OwnedFd,
        name: &str,
        limit: u64,
    ) -> io::Result<Option<(Self, Vec<u8>)>> {
        let Some(found) = look(directory, name)? else { return Ok(None) };

        let (stat, content) = match FileType::from_raw_mode(found.st_mode) {
            FileType::RegularFile => {
                let file = open_file(directory, name)?;
                let stat = rustix::fs::fstat(&file)?;
                (stat, read_bounded(file, limit)?)
            }
            FileType::Symlink => {
                let text = rustix::fs::readlinkat(directory, name, Vec::new())?;
                (found, text.into_bytes())
            }
            FileType::Directory
            | FileType::Fifo
            | FileType::Socket
            | FileType::CharacterDevice
            | FileType::BlockDevice
            | FileType::Unknown => {
                return Err(io::Error::other("it is neither a file nor a link"));
            }
        };

        Ok(Some((Self::of(&stat, &content), content)))
    }

    // The types of these fields differ from platform to platform.
    #[allow(clippy::useless_conversion, clippy::unnecessary_cast)]
    fn of(stat: &Stat, content: &[u8]) -> Self {
        let digest = Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect();
        Self {
            inode: stat.st_ino,
            size: stat.st_size,
            modified: (stat.st_mtime as i64, stat.st_mtime_nsec as i64),
            mode: stat.st_mode,
            owner: (stat.st_uid, stat.st_gid),
            digest,
        }
    }

    /// Whether both have the same content or link target.
    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        self.digest == other.digest && self.is_link() == other.is_link()
    }

    /// Whether both have the same content, mode and owner, even if one has been written again.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.has_content_of(other) && (self.mode, self.owner) == (other.mode, other.owner)
    }

    pub(super) fn permissions(&self) -> u32 {
        self.mode & 0o7777
    }

    pub(super) fn is_link(&self) -> bool {
        FileType::from_raw_mode(self.mode) == FileType::Symlink
    }

    pub(super) fn owner(&self) -> (u32, u32) {
        self.owner
    }
}

fn read_bounded(file: OwnedFd, limit: u64) -> io::Result<Vec<u8>> {
    use std::io::Read as _;
    let mut content = Vec::new();
    std::fs::File::from(file).take(limit + 1).read_to_end(&mut content)?;
    if content.len() as u64 > limit {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "it is too large"));
    }
    Ok(content)
}

/// Moves a file, and fails if the destination exists.
pub(super) fn move_to(from: (&OwnedFd, &str), to: (&OwnedFd, &str)) -> io::Result<()> {
    Ok(rustix::fs::renameat_with(from.0, from.1, to.0, to.1, RenameFlags::NOREPLACE)?)
}

/// Exchanges two files in one step.
pub(super) fn exchange(one: (&OwnedFd, &str), other: (&OwnedFd, &str)) -> io::Result<()> {
    Ok(rustix::fs::renameat_with(one.0, one.1, other.0, other.1, RenameFlags::EXCHANGE)?)
}
