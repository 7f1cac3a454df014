//! The ACL and other extended attributes of a pulled file. They are not transmitted, so a file gets those that it
//! would have if it had been written in place.
//!
//! The checksums `security.ima` and `security.evm` are not kept. An automatic repair also loses `trusted.*` attributes,
//! which it cannot see.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use vipward_sys::terminal::{printable, printable_bytes};

use super::PullError;
use super::location::{FileLocation, Identity, open_directory, open_file, open_root};
use crate::FileFacts;
use crate::walk::is_private_directory;

pub(super) const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
pub(super) const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
pub(super) const CAPABILITIES: &[u8] = b"security.capability";
/// Checksums of one particular file, which would be wrong for a different file.
const CHECKSUMS: [&[u8]; 2] = [b"security.ima", b"security.evm"];
/// Linux's limit for the size of a value, and of a list of names.
const MAX_SIZE: usize = 64 << 10;

/// The values of extended attributes, by name.
#[derive(Clone)]
pub(super) struct Attributes(BTreeMap<Vec<u8>, Vec<u8>>);

impl Attributes {
    /// The attributes for the file that will be installed at `place`, where `old` is now.
    pub(super) fn for_new_version(
        place: &FileLocation,
        old: Option<&(Identity, Vec<u8>)>,
    ) -> Result<Self, PullError> {
        let attributes = match old {
            Some((identity, _)) if !identity.is_link() => {
                place.open().and_then(|directory| Self::read(&directory, &place.name))
            }
            Some(_) | None => Self::inherited(place),
        };
        let path = printable(&place.path());
        let attributes = attributes.map_err(|error| {
            PullError::failed(format!("cannot read the extended attributes of {path}"), error)
        })?;

        // Like a setuid bit, capabilities must not pass to a peer's content.
        if attributes.0.contains_key(CAPABILITIES) {
            return Err(PullError::Refused(format!(
                "{path} has file capabilities: copy it manually"
            )));
        }
        Ok(attributes)
    }

    /// Refuses a file that the load balancer might be unable to read without the ACL of the peer's file, or that
    /// other users could read without the peer's private directory.
    pub(super) fn require_access_like(
        &self,
        theirs: &FileFacts,
        path: &str,
    ) -> Result<(), PullError> {
        if theirs.relies_on_directory
            && !Path::new(path).ancestors().skip(1).any(is_private_directory)
        {
            return Err(PullError::Refused(format!(
                "{} is in a private directory only on the other node: create that directory here with the same owner \
                 and mode, or correct its mode",
                printable(path)
            )));
        }

        if !theirs.relies_on_acl || self.0.contains_key(ACCESS_ACL) {
            return Ok(());
        }

        Err(PullError::Refused(format!(
            "{} has an ACL only on the other node: copy it manually with its ACL, for example with `rsync -aAX`",
            printable(path)
        )))
    }

    /// Reads the attributes of a regular file.
    pub(super) fn read(directory: &OwnedFd, name: &str) -> io::Result<Self> {
        let file = open_file(directory, name)?;
        let mut names = Vec::with_capacity(MAX_SIZE);
        match rustix::fs::flistxattr(&file, spare_capacity(&mut names)) {
            Ok(_) | Err(Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }

        let names = names.split(|byte| *byte == 0);
        let mut values = BTreeMap::new();
        for name in names.filter(|name| !name.is_empty() && !CHECKSUMS.contains(name)) {
            values.extend(get(&file, name)?.map(|value| (name.to_vec(), value)));
        }
        Ok(Self(values))
    }

    /// A new file inherits the default ACL of the nearest directory that already exists.
    fn inherited(place: &FileLocation) -> io::Result<Self> {
        let mut directory = open_root(&place.root);
        for name in &place.directories {
            let Ok(parent) = &directory else { break };
            match open_directory(parent, name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                child => directory = child,
            }
        }

        let acl = match directory {
            Ok(directory) => get(&directory, DEFAULT_ACL)?,
            // The transaction reports a missing root.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Self(acl.map(|acl| (ACCESS_ACL.to_vec(), acl)).into_iter().collect()))
    }

    /// Sets the attributes on a new file. An ACL also changes the file's mode.
    pub(super) fn apply(&self, file: &File) -> io::Result<()> {
        for (name, value) in self.0.iter().filter(|(name, _)| *name != ACCESS_ACL) {
            set(file, name, Some(value))?;
        }

        // The ACL comes last, because it may remove the permission to set attributes. The file must not retain an ACL
        // that it has inherited from the staging directory.
        set(file, ACCESS_ACL, self.0.get(ACCESS_ACL).map(Vec::as_slice))
    }
}

pub(super) fn get(file: impl AsFd, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut value = Vec::with_capacity(MAX_SIZE);
    match rustix::fs::fgetxattr(file, name, spare_capacity(&mut value)) {
        Ok(_) => Ok(Some(value)),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Sets or removes an attribute. A correct value is left alone, because setting an SELinux label needs a permission.
fn set(file: &File, name: &[u8], value: Option<&[u8]>) -> io::Result<()> {
    if get(file, name)?.as_deref() == value {
        return Ok(());
    }

    let result = match value {
        Some(value) => rustix::fs::fsetxattr(file, name, value, XattrFlags::empty()),
        None => rustix::fs::fremovexattr(file, name),
    };
    result.map_err(|error| {
        let name = printable_bytes(name);
        io::Error::other(format!(
            "the extended attribute {name} cannot be preserved: {error}; copy the file manually"
        ))
    })
}
