//! Decides whether every user can read a file. A group or an ACL entry can deny what the mode grants to the others.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::io::Errno;

pub(crate) const READ: u8 = 0o4;
pub(crate) const ENTER: u8 = 0o1;

/// The kernel's limit for an extended attribute.
const MAX_ACL_BYTES: usize = 64 << 10;
/// An ACL is a version, followed by entries that each have a tag, permissions and an ID, all little-endian.
const ACL_HEADER_BYTES: usize = 4;
const ACL_ENTRY_BYTES: usize = 8;
const OWNER_TAG: u8 = 0x01;

/// Whether some user cannot read the file, or cannot enter a directory above it or above a link's target. Blocks.
#[must_use]
pub fn is_restricted(path: &Path) -> bool {
    let paths = [std::path::absolute(path), path.canonicalize()];
    let mut directories = paths.iter().flatten().flat_map(|path| path.ancestors().skip(1));
    denies_somebody(path, READ) || directories.any(|directory| denies_somebody(directory, ENTER))
}

/// Whether `path` exists, and a user other than its owner lacks the `permission`.
pub(crate) fn denies_somebody(path: &Path, permission: u8) -> bool {
    path.metadata().is_ok_and(|metadata| mode_or_acl_denies(path, metadata.mode(), permission))
}

/// Like [`denies_somebody`], for a file whose `mode` is known.
pub(crate) fn mode_or_acl_denies(path: &Path, mode: u32, permission: u8) -> bool {
    let for_group_and_others = u32::from(permission) * 0o011;
    if mode & for_group_and_others != for_group_and_others {
        return true;
    }

    let name = "system.posix_acl_access";
    let mut acl = match rustix::fs::getxattr_query(path, name) {
        Ok(size) => Vec::with_capacity(size.min(MAX_ACL_BYTES)),
        Err(error) => return ![Errno::NODATA, Errno::NOTSUP, Errno::NOENT].contains(&error),
    };
    if rustix::fs::getxattr(path, name, spare_capacity(&mut acl)).is_err() {
        return true;
    }

    let mut entries = acl.get(ACL_HEADER_BYTES..).unwrap_or_default().chunks(ACL_ENTRY_BYTES);
    entries.any(|entry| matches!(entry, [tag, _, granted, ..] if *tag != OWNER_TAG && granted & permission == 0))
}
