//! Verifies that the daemon's user cannot have changed the local files on which a sync relies.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use vipward_discovery::{Balancer as Instance, Container};
use vipward_manifest::pull::Preview;
use vipward_sys::accounts::Accounts;
use vipward_sys::quoting::shell_word;

use crate::site::service_unit::SERVICE_USER;

const GROUP_WRITE: u32 = 0o020;
const OTHERS_WRITE: u32 = 0o002;
/// In a sticky directory such as /tmp, users cannot replace each other's files.
const STICKY: u32 = 0o1000;

/// Fails unless only root and the calling user can change `path`.
pub(super) fn require_exclusive(path: &Path) -> Result<()> {
    let caller = rustix::process::geteuid().as_raw();
    let groups = [0, rustix::process::getegid().as_raw()];
    let found =
        first_writable(path, |user| user != 0 && user != caller, |it| !groups.contains(&it))?;

    let Some(found) = found else { return Ok(()) };
    let found = found.to_string_lossy();
    let word = shell_word(&found);
    bail!(
        "a user other than root can change {found}, and could use a sync to become root; review its contents, and run \
         `sudo chown root {word} && sudo chmod go-w {word}`"
    )
}

/// Fails if the daemon or the load balancer's container could tamper with the files that `preview` would stage.
pub(super) fn require_safe_staging(preview: &Preview, instance: Option<&Instance>) -> Result<()> {
    for root in preview.roots() {
        require_closed_to_daemon(Path::new(&root))?;
        if let Some(container) = instance.and_then(|instance| instance.container.as_ref()) {
            require_closed_to_container(Path::new(&root), container)?;
        }
    }
    Ok(())
}

/// Fails if the daemon's user could redirect `directory`, or replace a staging directory in it. Other owners, such as a
/// deployment user, control the load balancer's configuration anyway.
fn require_closed_to_daemon(directory: &Path) -> Result<()> {
    if !directory.exists() {
        bail!(
            "the directory {} does not exist; create it, and repeat this command",
            directory.display()
        );
    }

    let accounts = Accounts::read();
    let (user, group) = (accounts.uid(SERVICE_USER), accounts.gid(SERVICE_USER));
    match first_writable(directory, |it| Some(it) == user, |it| Some(it) == group)? {
        None => Ok(()),
        Some(found) => bail!(
            "the user {SERVICE_USER} can write to {}, and could replace the files that a sync stages; remove that \
             permission",
            found.display()
        ),
    }
}

/// Fails if the container could replace `directory` with a link while the sync is running.
fn require_closed_to_container(directory: &Path, container: &Container) -> Result<()> {
    let parent = directory.parent().unwrap_or(directory);
    match container.volumes().find(|mount| mount.is_writable && parent.starts_with(&mount.source)) {
        None => Ok(()),
        Some(mount) => bail!(
            "the container could redirect a sync by replacing {}; mount {} read-only",
            directory.display(),
            mount.source.display()
        ),
    }
}

/// Returns `path` or the first of its ancestors that an untrusted user can change, before or after links are resolved.
fn first_writable(
    path: &Path,
    is_untrusted_user: impl Fn(u32) -> bool,
    is_untrusted_group: impl Fn(u32) -> bool,
) -> Result<Option<PathBuf>> {
    let cannot_read = || format!("cannot read {}", path.display());
    let is_writable = |metadata: &Metadata, is_ancestor: bool| {
        let mode = metadata.mode();
        let is_shared = mode & OTHERS_WRITE != 0
            || mode & GROUP_WRITE != 0 && is_untrusted_group(metadata.gid());
        is_untrusted_user(metadata.uid()) || is_shared && !(is_ancestor && mode & STICKY != 0)
    };

    for (depth, step) in std::path::absolute(path)?.ancestors().enumerate() {
        if is_untrusted_user(step.symlink_metadata().with_context(cannot_read)?.uid()) {
            return Ok(Some(step.to_owned()));
        }

        let resolved = step.canonicalize().with_context(cannot_read)?;
        for (height, above) in resolved.ancestors().enumerate() {
            if is_writable(&above.metadata().with_context(cannot_read)?, depth + height > 0) {
                return Ok(Some(above.to_owned()));
            }
        }
    }
    Ok(None)
}
