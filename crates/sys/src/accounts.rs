//! User and group names from `/etc/passwd` and `/etc/group`.
//!
//! File owners are compared by name, because the same user can have a different ID on each node. The files are read
//! directly: name services such as LDAP can block on a remote server.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

const PASSWD: &str = "/etc/passwd";
const GROUP: &str = "/etc/group";
/// The number of bytes of each file that [`Accounts::read`] reads.
const MAX_FILE_SIZE: u64 = 4 << 20;

/// The local users and groups, by name and by ID.
#[derive(Debug, Default)]
pub struct Accounts {
    users: IdMap,
    groups: IdMap,
}

impl Accounts {
    /// Reads the first 4 MiB of `/etc/passwd` and `/etc/group`, blocking. An unreadable file counts as empty.
    #[must_use]
    pub fn read() -> Self {
        let read = |path| IdMap::read_or_empty(Path::new(path));
        Self { users: read(PASSWD), groups: read(GROUP) }
    }

    /// Reads both files completely, or fails. A pull sets file owners, so it cannot use a partial list.
    ///
    /// # Errors
    ///
    /// If either file cannot be read.
    pub fn read_all() -> io::Result<Self> {
        let read = |path| IdMap::read(Path::new(path), u64::MAX);
        Ok(Self { users: read(PASSWD)?, groups: read(GROUP)? })
    }

    /// Parses the contents of a passwd file and a group file. Malformed lines are skipped.
    #[must_use]
    pub fn parse(passwd: &str, group: &str) -> Self {
        Self { users: IdMap::parse(passwd), groups: IdMap::parse(group) }
    }

    /// The name of the first user with this ID.
    #[must_use]
    pub fn user_name(&self, uid: u32) -> Option<&str> {
        self.users.names.get(&uid).map(|name| &**name)
    }

    /// The name of the first group with this ID.
    #[must_use]
    pub fn group_name(&self, gid: u32) -> Option<&str> {
        self.groups.names.get(&gid).map(|name| &**name)
    }

    /// The user as a manifest records it: by name, or by ID if it has no name.
    #[must_use]
    pub fn user_label(&self, uid: u32) -> Arc<str> {
        self.users.label(uid)
    }

    /// The group as a manifest records it: by name, or by ID if it has no name.
    #[must_use]
    pub fn group_label(&self, gid: u32) -> Arc<str> {
        self.groups.label(gid)
    }

    /// The local ID of a user that a manifest records by name or by ID.
    #[must_use]
    pub fn uid(&self, label: &str) -> Option<u32> {
        self.users.id(label)
    }

    /// The local ID of a group that a manifest records by name or by ID.
    #[must_use]
    pub fn gid(&self, label: &str) -> Option<u32> {
        self.groups.id(label)
    }
}

/// A file of `NAME:PASSWORD:ID:...` lines. If a name or an ID is repeated, its first line counts.
#[derive(Debug, Default)]
struct IdMap {
    names: HashMap<u32, Arc<str>>,
    ids: HashMap<Arc<str>, u32>,
}

impl IdMap {
    fn read(path: &Path, limit: u64) -> io::Result<Self> {
        let mut bytes = Vec::new();
        File::open(path)?.take(limit).read_to_end(&mut bytes)?;
        Ok(Self::parse(&String::from_utf8_lossy(&bytes)))
    }

    fn read_or_empty(path: &Path) -> Self {
        Self::read(path, MAX_FILE_SIZE).unwrap_or_default()
    }

    fn parse(text: &str) -> Self {
        let mut map = Self::default();
        for line in text.lines() {
            let mut fields = line.split(':');
            if let (Some(name), Some(id)) = (fields.next(), fields.nth(1))
                && let Ok(id) = id.parse()
            {
                let name: Arc<str> = name.into();
                map.names.entry(id).or_insert_with(|| Arc::clone(&name));
                map.ids.entry(name).or_insert(id);
            }
        }
        map
    }

    fn label(&self, id: u32) -> Arc<str> {
        self.names.get(&id).cloned().unwrap_or_else(|| id.to_string().into())
    }

    fn id(&self, label: &str) -> Option<u32> {
        self.ids.get(label).copied().or_else(|| label.parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_and_ids_without_a_name_stay_numeric() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("passwd");
        let text =
            "root:x:0:0:root:/root:/bin/sh\n# nothing\nalias:x:0:0::/:\nbad:x:y\nwww:x:33:33\n";
        std::fs::write(&path, text).unwrap();
        let users = IdMap::read_or_empty(&path);
        assert_eq!(
            (users.label(0), users.label(33), users.label(7)),
            ("root".into(), "www".into(), "7".into())
        );
        assert_eq!(users.id("alias"), Some(0));
        assert!(IdMap::read_or_empty(&directory.path().join("absent")).names.is_empty());
    }

    #[test]
    fn finds_names_and_numbers() {
        let passwd = "root:x:0:0:root:/root:/bin/bash\nbroken\nwww-data:x:33:33::/var/www:\n";
        let accounts = Accounts::parse(passwd, "");
        assert_eq!(accounts.uid("root"), Some(0));
        assert_eq!(accounts.uid("www-data"), Some(33));
        assert_eq!(accounts.uid("12345"), Some(12345));
        assert_eq!(accounts.uid("nginx"), None);
        assert_eq!((accounts.user_name(33), accounts.user_name(7)), (Some("www-data"), None));
        assert_eq!(Accounts::read_all().unwrap().uid("root"), Some(0));
    }
}
