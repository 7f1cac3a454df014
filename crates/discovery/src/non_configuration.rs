//! Finds the server certificates and program binaries that the patterns of `[consistency]` select.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use vipward_manifest::Patterns;
use vipward_sys::file::Links;

use crate::Files;

const ELF_MAGIC: [u8; 4] = *b"\x7fELF";

/// Compared files that routine upkeep changes on one node at a time, under the paths by which a scan reaches them.
#[derive(Debug, Default)]
pub struct NonConfiguration {
    /// Server certificates, their keys, and directories of them.
    pub certificates: BTreeSet<PathBuf>,
    /// Programs, modules and libraries.
    pub binaries: BTreeSet<PathBuf>,
}

impl Files {
    /// The files that `patterns` should exclude, but do not. Blocks.
    #[must_use]
    pub fn non_configuration(&self, patterns: &Patterns) -> NonConfiguration {
        let certificates: BTreeSet<_> =
            self.server_certificates.iter().map(|path| real(path)).collect();
        let inputs: BTreeSet<_> = self.inputs().map(|path| real(path)).collect();

        let mut found = NonConfiguration::default();
        for path in
            patterns.existing_paths().filter(|path| !path.is_dir() && !inputs.contains(&real(path)))
        {
            let mut file_and_directory = path.ancestors().take(2);
            if let Some(loaded) = file_and_directory.find(|path| certificates.contains(&real(path)))
            {
                found.certificates.insert(loaded.to_owned());
            } else if is_binary(&path, self.links) {
                found.binaries.insert(path);
            }
        }
        found
    }
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// A pipe or a device is not opened, because that could block.
fn is_binary(path: &Path, links: Links) -> bool {
    let mut magic = [0; ELF_MAGIC.len()];
    path.is_file()
        && links.open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
        && magic == ELF_MAGIC
}
