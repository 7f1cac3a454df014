//! Reconstructs a process's environment from its systemd unit, because the daemon may not read it from `/proc`.
//!
//! Without root, HAProxy's variables are read from `Environment=` and the readable `EnvironmentFile=` files of its
//! systemd unit. If a `bind` address still has an unknown variable, `status` shows a warning, and a check of that
//! listener fails at `maxconn`.

use std::collections::BTreeMap;
use std::process::Command;

use vipward_sys::file::{Links, read_regular};
use vipward_sys::procfs;

/// The variables that the process's service defines, except those in unreadable files. Blocks.
pub(crate) fn read(pid: i32) -> BTreeMap<String, String> {
    let Some(unit) = procfs::service(pid) else { return BTreeMap::new() };

    let arguments = ["show", "--property=Environment,EnvironmentFiles", "--", &unit];
    let output = Command::new("systemctl").args(arguments).output();
    output.map(|it| from_properties(&String::from_utf8_lossy(&it.stdout))).unwrap_or_default()
}

/// Interprets the output of `systemctl show`. As in systemd, a file overrides `Environment=` and the earlier files.
pub(crate) fn from_properties(properties: &str) -> BTreeMap<String, String> {
    let values = |key| properties.lines().filter_map(move |line| line.strip_prefix(key));
    let mut variables = BTreeMap::new();

    for word in values("Environment=").filter_map(shlex::split).flatten() {
        variables.extend(word.split_once('=').map(|(name, value)| (name.into(), value.into())));
    }

    for (path, _) in values("EnvironmentFiles=").filter_map(|it| it.rsplit_once(" (")) {
        let text = read_regular(path.as_ref(), Links::Follow).unwrap_or_default();
        variables.extend(text.lines().filter_map(assignment));
    }
    variables
}

/// Parses one line of an environment file. Returns `None` for a comment, or a value that continues on the next line.
pub(crate) fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim(), shlex::split(value.trim())?.join(" "));

    let is_valid = name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    is_valid.then(|| (name.to_owned(), value))
}
