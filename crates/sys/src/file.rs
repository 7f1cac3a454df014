//! Reads and replaces whole files. Reads are limited, so that a wrong path such as `/dev/zero` cannot exhaust the memory.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The mode of a file whose permissions only the umask restricts.
pub const DEFAULT_MODE: u32 = 0o666;

/// Far above the size of any file that vipward writes or expects.
const MAX_FILE_MIB: usize = 16;

/// Like [`std::fs::read`], but fails if the file is larger than 16 MiB.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let (limit, mut bytes) = (MAX_FILE_MIB << 20, Vec::new());
    if File::open(path)?.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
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
    fn an_endless_file_is_refused() {
        assert_eq!(read("/dev/zero").unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(read_to_string("/dev/null").unwrap(), "");
    }
}
