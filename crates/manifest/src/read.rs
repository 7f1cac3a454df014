//! Reads a file in chunks, to compute its normalised hash and detect private keys.
//!
//! Sockets, pipes and devices are never opened; only their type, mode and owner are compared.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use memchr::memmem;
use vipward_sys::file::Links;

use crate::Hash;
use crate::normalise::Rules;
use crate::stamp::Meta;

/// The maximum file size in bytes.
pub(crate) const MAX_FILE_SIZE: u64 = 16 << 20;
/// The number of bytes read at a time. Only the first chunk is searched for private keys.
const CHUNK_SIZE: usize = 64 << 10;
/// The maximum distance from the start of a PEM header to `PRIVATE KEY`, in bytes.
const MAX_HEADER_LENGTH: usize = 80;
/// The maximum number of attempts to read a file that changes while it is read.
const MAX_ATTEMPTS: usize = 4;

/// The result of reading a file.
#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) hash: Hash,
    /// Whether the content contains a private key.
    pub(crate) secret: bool,
    /// The number of bytes read. A kernel pseudo-file does not report its size in advance.
    pub(crate) length: u64,
    pub(crate) meta: Meta,
}

/// The reason why a file could not be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The file no longer exists.
    Gone,
    /// Any other error, described in one sentence.
    Problem(String),
}

/// Reads files, one after the other, with one buffer.
pub(crate) struct Reader {
    rules: Rules,
    links: Links,
    buffer: Vec<u8>,
}

impl Reader {
    pub(crate) fn new(rules: &Rules, links: Links) -> Self {
        Self { links, rules: rules.clone(), buffer: vec![0; CHUNK_SIZE] }
    }

    /// Reads a file. The content is accepted only if no concurrent change was detected.
    ///
    /// The kernel timestamps a write when it begins. A write that was already in progress is therefore not detected,
    /// and the result may contain only part of it. Callers must not cache the result if the last change is that recent.
    pub(crate) fn read(&mut self, path: &Path) -> Result<Content, ReadError> {
        self.read_into(path, None)
    }

    /// Like [`Self::read`], but also copies the content to `whole`.
    pub(crate) fn read_into(
        &mut self,
        path: &Path,
        mut whole: Option<&mut Vec<u8>>,
    ) -> Result<Content, ReadError> {
        for _ in 0..MAX_ATTEMPTS {
            if let Some(content) = self.attempt(path, whole.as_deref_mut())? {
                return Ok(content);
            }
        }
        Err(ReadError::Problem("it keeps changing while it is read".to_owned()))
    }

    /// Returns `None` if the file changed while it was read, so that the content may mix two versions.
    fn attempt(
        &mut self,
        path: &Path,
        mut whole: Option<&mut Vec<u8>>,
    ) -> Result<Option<Content>, ReadError> {
        let (mut file, meta) = open(path, self.links)?;
        if let Some(whole) = &mut whole {
            whole.clear();
        }

        let mut hasher = self.rules.hasher();
        let mut secret = false;
        let mut length = 0;
        loop {
            if meta.stamp.size.max(length) > MAX_FILE_SIZE {
                return Err(ReadError::Problem(format!(
                    "it is larger than {} MiB",
                    MAX_FILE_SIZE >> 20
                )));
            }

            let filled = fill(&mut file, &mut self.buffer)?;
            let piece = &self.buffer[..filled];
            secret |= length == 0 && has_private_key(piece);
            hasher.update(piece);
            if let Some(whole) = &mut whole {
                whole.extend_from_slice(piece);
            }
            length += filled as u64;
            if filled < self.buffer.len() {
                break;
            }
        }

        let unchanged = Meta::from(&file.metadata()?) == meta
            && Meta::from(&path.metadata()?).stamp.is_same_file(&meta.stamp);
        Ok(unchanged.then(|| Content { hash: hasher.finish(), secret, length, meta }))
    }
}

/// Opens a regular file, and rejects anything else. The path may have been replaced since it was examined, and a
/// blocking open of a pipe would wait for a writer.
fn open(path: &Path, links: Links) -> Result<(File, Meta), ReadError> {
    let file = links.open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(ReadError::Problem("it is no longer a regular file".to_owned()));
    }
    Ok((file, Meta::from(&metadata)))
}

/// Fills the buffer as far as the file goes.
fn fill(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound {
            return Self::Gone;
        }
        Self::Problem(format!("it could not be read: {error}"))
    }
}

/// Whether a private key begins here, of whatever kind: `-----BEGIN ... PRIVATE KEY-----`, or
/// `... PRIVATE KEY BLOCK-----`.
pub(crate) fn has_private_key(content: &[u8]) -> bool {
    let content = &content[..content.len().min(CHUNK_SIZE)];
    memmem::find_iter(content, b"PRIVATE KEY").any(|at| {
        let before = &content[at.saturating_sub(MAX_HEADER_LENGTH)..at];
        let line = before.rsplit(|&byte| byte == b'\n').next().unwrap_or_default();
        memmem::find(line, b"-----BEGIN ").is_some()
    })
}

/// Whether a file with this name is treated as a private key, regardless of its content.
pub(crate) fn is_named_as_key(path: &Path) -> bool {
    const ENDINGS: [&str; 5] = ["key", "p12", "pfx", "jks", "keystore"];
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
    ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// A directory in memory, so that a slow disk does not delay the tests.
    fn in_memory() -> tempfile::TempDir {
        tempfile::tempdir_in("/dev/shm").unwrap()
    }

    fn reader() -> Reader {
        Reader::new(&Rules::default(), Links::Follow)
    }

    #[test]
    fn private_keys_are_recognized() {
        let far = format!("{}-----BEGIN PRIVATE KEY-----", "x\n".repeat(20_000));
        let further = format!("{}-----BEGIN PRIVATE KEY-----", "x\n".repeat(40_000));
        let rows = [
            ("-----BEGIN PRIVATE KEY-----\nMIIE", true),
            ("-----BEGIN RSA PRIVATE KEY-----", true),
            ("-----BEGIN EC PRIVATE KEY-----", true),
            ("-----BEGIN ENCRYPTED PRIVATE KEY-----", true),
            ("-----BEGIN OPENSSH PRIVATE KEY-----", true),
            ("-----BEGIN PGP PRIVATE KEY BLOCK-----", true),
            ("-----BEGIN CERTIFICATE-----\nMII\n-----BEGIN PRIVATE KEY-----", true),
            (&far, true),
            (&further, false),
            ("-----BEGIN CERTIFICATE-----", false),
            ("# the PRIVATE KEY is elsewhere", false),
            ("-----BEGIN CERTIFICATE-----\n# PRIVATE KEY", false),
            ("-----BEGIN PUBLIC KEY-----", false),
        ];

        for (content, expected) in rows {
            let shown = &content[..content.len().min(60)];
            assert_eq!(has_private_key(content.as_bytes()), expected, "{shown}");
        }

        for (name, expected) in [("a.key", true), ("a.KEY", true), ("b.p12", true), ("key", false)]
        {
            assert_eq!(is_named_as_key(Path::new(name)), expected, "{name}");
        }
    }

    #[test]
    fn a_kernel_pseudo_file_is_read_to_its_end() {
        let content = reader().read(Path::new("/proc/self/cmdline")).unwrap();
        assert!(content.length > 0 && content.meta.stamp.size == 0, "{content:?}");
    }

    #[test]
    fn an_unreadable_file_is_reported_in_one_sentence() {
        let directory = in_memory();
        let file = |name: &str| directory.path().join(name);
        let large = File::create(file("large")).unwrap();
        large.set_len(MAX_FILE_SIZE + 1).unwrap();
        std::os::unix::fs::symlink("/proc/self/mem", file("broken")).unwrap();
        std::fs::create_dir(file("directory")).unwrap();
        let pipe = rustix::fs::FileType::Fifo;
        rustix::fs::mknodat(rustix::fs::CWD, file("pipe"), pipe, rustix::fs::Mode::RUSR, 0)
            .unwrap();

        let rows = [
            ("large", "it is larger than 16 MiB"),
            ("broken", "it could not be read: Input/output error (os error 5)"),
            ("directory", "it is no longer a regular file"),
            ("pipe", "it is no longer a regular file"),
        ];
        for (name, expected) in rows {
            match reader().read(&file(name)) {
                Err(ReadError::Problem(sentence)) => assert_eq!(sentence, expected, "{name}"),
                other => panic!("{name}: {other:?}"),
            }
        }
        assert!(matches!(reader().read(&file("absent")), Err(ReadError::Gone)));
    }

    #[test]
    fn the_largest_file_is_read() {
        let directory = in_memory();
        let path = directory.path().join("large");
        std::fs::write(&path, vec![b'x'; 16 << 20]).unwrap();
        let mut whole = Vec::new();
        let content = reader().read_into(&path, Some(&mut whole)).unwrap();
        assert_eq!((content.length, content.hash), (MAX_FILE_SIZE, Hash::of(&whole)));
    }

    /// While a writer replaces the file by renaming, each read returns one complete version.
    #[test]
    fn no_mixture_of_two_files_is_ever_read() {
        const SIZE: usize = 256 << 10;
        let directory = in_memory();
        let path = directory.path().join("file");
        std::fs::write(&path, vec![b'a'; SIZE]).unwrap();
        let whole: Vec<Hash> = (b'a'..=b'z').map(|letter| Hash::of(&vec![letter; SIZE])).collect();

        let stop = AtomicBool::new(false);
        let replace = || {
            for letter in (b'a'..=b'z').cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
                std::fs::write(path.with_extension("new"), vec![letter; SIZE]).unwrap();
                std::fs::rename(path.with_extension("new"), &path).unwrap();
            }
        };
        let read = |_| match reader().read(&path) {
            Ok(content) => whole.contains(&content.hash),
            Err(ReadError::Problem(sentence)) => sentence == "it keeps changing while it is read",
            Err(ReadError::Gone) => false,
        };

        let good = std::thread::scope(|scope| {
            scope.spawn(replace);
            let good = (0..200).all(read);
            stop.store(true, Ordering::Relaxed);
            good
        });
        assert!(good, "a mixture was read, or a gap");
    }
}
