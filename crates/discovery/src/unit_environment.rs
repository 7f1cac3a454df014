//! Reconstructs a process's environment from its systemd unit, because the daemon may not read it from `/proc`.
//!
//! Without root, HAProxy's variables are read from `Environment=` and the readable `EnvironmentFile=` files of its
//! systemd unit. If a `bind` address still has an unknown variable, `status` shows a warning, and a check of that
//! listener fails at `maxconn`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use vipward_sys::file::{Links, read_regular};
use vipward_sys::procfs;

use crate::Proxy;

/// The variables that the process's service defines, except those in unreadable files. Blocks.
pub(crate) fn read(pid: i32) -> BTreeMap<String, String> {
    from_properties(&procfs::service(pid).map(|unit| properties(&unit)).unwrap_or_default())
}

/// The environment files of the process's service. `variables` are those that the configuration uses. Blocks.
pub(crate) fn files_of(pid: i32, variables: &BTreeSet<String>) -> BTreeSet<PathBuf> {
    let Some(unit) = procfs::service(pid) else { return BTreeSet::new() };
    relevant_files(&unit, &properties(&unit), variables)
}

/// All existing files count in the load balancer's own unit, because they can also set its arguments. A manually started
/// process stays in the unit of its parent, such as cron.service, so there a file must be able to define a variable.
pub(crate) fn relevant_files(
    unit: &str,
    properties: &str,
    variables: &BTreeSet<String>,
) -> BTreeSet<PathBuf> {
    let may_define = |path: &Path| match read_regular(path, Links::Follow) {
        Ok(text) => text.lines().filter_map(assignment).any(|(name, _)| variables.contains(&name)),
        Err(_) => !variables.is_empty(),
    };

    let is_own_unit = Proxy::suggested_by(unit).is_some();
    let existing = files(properties).filter(|path| path.try_exists().unwrap_or(true));
    existing.filter(|path| is_own_unit || may_define(path)).map(Path::to_owned).collect()
}

fn properties(unit: &str) -> String {
    let arguments = ["show", "--property=Environment,EnvironmentFiles", "--", unit];
    let output = Command::new("systemctl").args(arguments).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn files(properties: &str) -> impl Iterator<Item = &Path> {
    let values = properties.lines().filter_map(|line| line.strip_prefix("EnvironmentFiles="));
    values.filter_map(|value| Some(Path::new(value.rsplit_once(" (")?.0)))
}

/// Interprets the output of `systemctl show`. As in systemd, a file overrides `Environment=` and the earlier files.
pub(crate) fn from_properties(properties: &str) -> BTreeMap<String, String> {
    let values = |key| properties.lines().filter_map(move |line| line.strip_prefix(key));
    let mut variables = BTreeMap::new();

    for word in values("Environment=").filter_map(shlex::split).flatten() {
        variables.extend(word.split_once('=').map(|(name, value)| (name.into(), value.into())));
    }

    for path in files(properties) {
        let text = read_regular(path, Links::Follow).unwrap_or_default();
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
