//! Decides by their permissions which files are private, so that peers receive only their hashes.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use vipward_manifest::{Patterns, literal_pattern};
use vipward_sys::file::Links;

use crate::Files;

const OTHERS_READ: u32 = 0o004;
const OTHERS_ENTER: u32 = 0o001;

/// Whether the permissions of `path`, or of a directory above it, keep other users from reading it. Blocks.
#[must_use]
pub fn is_private(path: &Path) -> bool {
    let is_enclosed =
        |path: &Path| path.ancestors().skip(1).any(|above| lacks(above, OTHERS_ENTER));
    lacks(path, OTHERS_READ)
        || is_enclosed(path)
        || path.canonicalize().is_ok_and(|real| is_enclosed(&real))
}

fn lacks(path: &Path, permission: u32) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.mode() & permission == 0)
}

impl Files {
    /// Like [`is_private`], but ignores the directories above a container's mount. Those of a named volume or a home
    /// directory are private whatever they contain. Blocks.
    #[must_use]
    pub fn is_private(&self, path: &Path) -> bool {
        if self.links == Links::Follow {
            return is_private(path);
        }
        let Some(root) = self.mount_roots.iter().find(|root| path.starts_with(root)) else {
            return false;
        };

        let mut directories = path.ancestors().skip(1).take_while(|above| above.starts_with(root));
        !path.is_symlink() && lacks(path, OTHERS_READ)
            || directories.any(|above| lacks(above, OTHERS_ENTER))
    }

    /// The patterns of the private inputs. For a container, they cover all `compared` files, because reaching its mount
    /// often requires access to every file. Blocks.
    pub(crate) fn private_patterns(&self, compared: &Patterns) -> BTreeSet<String> {
        let mut files: Vec<PathBuf> = self.inputs().cloned().collect();
        if self.links == Links::Refuse {
            files.extend(compared.existing_paths());
        }

        // Once the daemon has access to a private directory, it can read the other files there too.
        let private = files.iter().filter(|file| self.is_private(file)).map(|file| {
            match file.ancestors().skip(1).filter(|above| self.is_private(above)).last() {
                Some(directory) => format!("{}/**", literal_pattern(directory)),
                None => literal_pattern(file),
            }
        });

        let links = self.inputs().filter(|file| file.is_symlink());
        let targets =
            links.flat_map(|link| link.canonicalize()).filter(|target| self.is_private(target));
        private.chain(targets.map(|target| literal_pattern(&target))).collect()
    }
}
