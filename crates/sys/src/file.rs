//! Reads whole files, up to a limit, so that a wrong path such as `/dev/zero` cannot exhaust the memory.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read("/dev/zero").unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(read_to_string("/dev/null").unwrap(), "");
    }
}
