//! Reads and replaces whole files. Reads are limited, so that a wrong path such as `/dev/zero` cannot exhaust the memory.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open, openat};

/// The mode of a file whose permissions only the umask restricts.
pub const DEFAULT_MODE: u32 = 0o666;

/// Far above the size of any file that vipward writes or expects.
const MAX_FILE_MIB: usize = 16;

/// Like [`std::fs::read`], but fails if the file is larger than 16 MiB.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_limited(File::open(path)?)
}

fn read_limited(file: File) -> io::Result<Vec<u8>> {
    let (limit, mut bytes) = (MAX_FILE_MIB << 20, Vec::new());
    if file.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
        let message = format!("the file is larger than {MAX_FILE_MIB} MiB; is it the right file?");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Like [`read`], for UTF-8 text.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8 text"))
}

/// How the symbolic links in a path are treated.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Links {
    /// Links are followed.
    #[default]
    Follow,
    /// No link is followed. A container's links have a different meaning on the host, and can point anywhere.
    Refuse,
}

impl Links {
    /// Opens a file for reading, without waiting for the writer of a pipe.
    pub fn open(self, path: &Path) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        if self == Self::Follow {
            return Ok(open(path, flags, Mode::empty())?.into());
        }

        // The service's sandbox forbids `openat2`.
        let step = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mut directory = open("/", step, Mode::empty())?;
        for name in std::path::absolute(path)?.parent().into_iter().flatten() {
            directory = openat(&directory, name, step, Mode::empty())?;
        }

        let name = path.file_name().unwrap_or_default();
        Ok(openat(&directory, name, flags | OFlags::NOFOLLOW, Mode::empty())?.into())
    }
}

/// Like [`read`], for text that need not be UTF-8. A pipe or a device is not opened.
pub fn read_regular(path: &Path, links: Links) -> io::Result<String> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(String::from_utf8_lossy(&read_limited(links.open(path)?)?).into_owned())
}

/// Replaces a file atomically, and blocks until the change is on disk. After a crash or a power failure, the file has
/// either its old or its new contents. Each path must have only one writer, because the temporary file is `PATH.new`.
pub fn replace(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;

    fs::rename(&temporary, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// Like [`replace`], on a blocking thread. A disk can hang, so the failover path must not await this.
pub async fn replace_async(path: PathBuf, contents: Vec<u8>) -> io::Result<()> {
    tokio::task::spawn_blocking(move || replace(&path, &contents, DEFAULT_MODE)).await?
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_replacement_never_modifies_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        replace(&path, b"old", 0o600).unwrap();
        let old = File::open(&path).unwrap();
        assert_eq!(old.metadata().unwrap().mode() & 0o777, 0o600);

        fs::write(directory.path().join("state.json.new"), "left by a crash").unwrap();
        replace(&path, b"new", 0o600).unwrap();

        assert_eq!(io::read_to_string(old).unwrap(), "old");
        assert_eq!(read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_link_is_refused_anywhere_in_the_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::write(path("file"), "").unwrap();
        std::os::unix::fs::symlink("file", path("link")).unwrap();
        std::os::unix::fs::symlink(".", path("here")).unwrap();

        let opens = |links: Links| {
            ["file", "link", "here/file"].map(|name| links.open(&path(name)).is_ok())
        };
        assert_eq!(opens(Links::Follow), [true; 3]);
        assert_eq!(opens(Links::Refuse), [true, false, false]);
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read("/dev/zero").unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(read_to_string("/dev/null").unwrap(), "");
    }
}
