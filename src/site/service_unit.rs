//! The access to files that the systemd service has, so that a command can test it before the daemon runs.

mod read_access;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::thread::{Gid, Uid, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use vipward_discovery::is_private;
use vipward_host::consistency::{Settings, UnreadableFile, unreadable_files};
use vipward_manifest::pull::SANDBOXED;
use vipward_manifest::{Locator, Manifest, Patterns, exclusion};
use vipward_sys::accounts::Accounts;
use vipward_sys::quoting::toml_string;

pub(crate) use self::read_access::ReadAccess;

/// The user in the shipped unit.
pub(crate) const SERVICE_USER: &str = "vipward";
const DROP_IN_DIRECTORY: &str = "/etc/systemd/system/vipward.service.d";
const MAX_LINKS: usize = 40;

/// The shipped unit, with this machine's drop-ins.
pub(crate) struct ServiceUnit {
    /// The drop-ins' assignments, in the order in which systemd applies them.
    assignments: Vec<(String, String)>,
}

impl ServiceUnit {
    /// Reads the drop-ins from disk, because systemd may not have loaded them yet.
    pub(crate) fn read() -> Self {
        let entries = std::fs::read_dir(DROP_IN_DIRECTORY).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|it| it == "conf") && path.is_file());
        paths.sort();

        let texts: Vec<String> = paths.iter().flat_map(vipward_sys::file::read_to_string).collect();
        Self::parse(&texts.join("\n"))
    }

    fn parse(text: &str) -> Self {
        let text = text.replace("\\\n", " ");
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let assignments = pairs.map(|(key, value)| (key.trim().to_owned(), value.to_owned()));
        Self { assignments: assignments.collect() }
    }

    /// The words of a list setting. An empty assignment resets the list.
    fn words(&self, key: &str) -> Vec<&str> {
        let mut words = Vec::new();
        for (_, value) in self.assignments.iter().filter(|(name, _)| name == key) {
            if value.trim().is_empty() {
                words.clear();
            }
            words.extend(value.split_whitespace().map(|word| word.trim_matches('"')));
        }
        words
    }

    pub(crate) fn user(&self) -> &str {
        self.words("User").last().copied().unwrap_or(SERVICE_USER)
    }

    /// Whether a capability lets the service read every file.
    pub(crate) fn reads_all_files(&self) -> bool {
        let is_root = matches!(self.user(), "root" | "0");
        let granted =
            self.words(if is_root { "CapabilityBoundingSet" } else { "AmbientCapabilities" });
        granted.iter().any(|it| matches!(*it, "CAP_DAC_READ_SEARCH" | "CAP_DAC_OVERRIDE"))
    }

    /// Whether the sandbox lets the service write to `directory`.
    pub(crate) fn may_write(&self, directory: &Path) -> bool {
        let paths = self.words("ReadWritePaths");
        paths.iter().any(|path| directory.starts_with(path.trim_start_matches(['-', '+'])))
            || self
                .words("ProtectSystem")
                .last()
                .is_some_and(|it| !matches!(*it, "strict" | "full"))
    }

    /// One warning for each setting of the sandbox that hides any of `paths`. Blocks.
    pub(crate) fn sandbox_warnings<'a>(
        &self,
        paths: impl Iterator<Item = &'a Path>,
    ) -> Vec<String> {
        let mut examples = BTreeMap::new();
        for (setting, path) in paths.filter_map(hidden) {
            examples.entry(setting).or_insert(path);
        }

        let warning = |(setting, path): (&str, PathBuf)| {
            let (key, _) = setting.split_once('=')?;
            let is_revealed =
                matches!(self.words(key).last(), Some(&("read-only" | "no" | "false" | "off")));
            (!is_revealed).then(|| {
                format!(
                    "the service's sandbox hides {}, so it is not compared; run this on each load balancer: \
                     `(echo '[Service]'; echo {setting}) | sudo install -D -m 644 /dev/stdin {DROP_IN_DIRECTORY}/{key}.conf \
                     && sudo systemctl daemon-reload && sudo systemctl try-restart vipward`",
                    path.display()
                )
            })
        };
        examples.into_iter().filter_map(warning).collect()
    }

    /// The compared files that the service cannot read. Requires root.
    pub(crate) fn unreadable_files(
        &self,
        settings: &Settings,
    ) -> Result<Vec<UnreadableFile>, String> {
        Ok(unreadable_files(&self.scan(settings)?))
    }

    /// The compared files, as the service would find them. Requires root.
    pub(crate) fn scan(&self, settings: &Settings) -> Result<Manifest, String> {
        let credentials = if self.reads_all_files() { None } else { Some(self.credentials()?) };

        // On Linux, credentials belong to a thread.
        let scan = || {
            if let Some((user, groups)) = &credentials {
                assume(*user, groups)
                    .map_err(|error| format!("cannot act as the user {}: {error}", self.user()))?;
            }
            settings.scan_files().map_err(|error| error.to_string())
        };

        let scanned = std::thread::scope(|scope| scope.spawn(scan).join());
        scanned.unwrap_or_else(|_| Err("the scan was interrupted".to_owned()))
    }

    /// The service's user, and its groups, the primary one first.
    fn credentials(&self) -> Result<(Uid, Vec<Gid>), String> {
        let ids = |option: &str| -> Vec<u32> {
            let output = Command::new("id").args([option, "--", self.user()]).output();
            let text = output.map(|it| String::from_utf8_lossy(&it.stdout).into_owned());
            text.unwrap_or_default().split_whitespace().flat_map(str::parse).collect()
        };

        let user = ids("-u").first().copied();
        let user = user.ok_or_else(|| format!("the user {} does not exist", self.user()))?;

        let accounts = Accounts::read();
        let named = [self.words("Group"), self.words("SupplementaryGroups")].concat();
        let groups =
            ids("-G").into_iter().chain(named.into_iter().filter_map(|it| accounts.gid(it)));
        Ok((Uid::from_raw(user), groups.map(Gid::from_raw).collect()))
    }
}

/// Changes the credentials of the calling thread permanently.
fn assume(user: Uid, groups: &[Gid]) -> rustix::io::Result<()> {
    set_thread_groups(groups)?;
    if let Some(primary) = groups.first() {
        set_thread_res_gid(*primary, *primary, *primary)?;
    }
    set_thread_res_uid(user, user, user)
}

/// The setting that reveals `path`, and the hidden path, if the shipped unit hides it or a link on the way to it. Blocks.
fn hidden(path: &Path) -> Option<(&'static str, PathBuf)> {
    let steps = std::iter::successors(Some(path.to_owned()), |path| follow_link(path));
    steps.take(MAX_LINKS).find_map(|path| {
        let (_, setting) =
            SANDBOXED.into_iter().find(|(directory, _)| path.starts_with(directory))?;
        Some((setting, path))
    })
}

/// Whether the shipped unit hides `path`, so that the daemon cannot tell whether it exists. Blocks.
pub(crate) fn may_be_hidden(path: &Path) -> bool {
    hidden(path).is_some()
}

/// Replaces the outermost link in `path`, whose target need not exist.
fn follow_link(path: &Path) -> Option<PathBuf> {
    let link = path.ancestors().filter(|above| above.is_symlink()).last()?;
    let mut followed = link.parent()?.to_owned();

    for name in link.read_link().ok()?.iter().chain(path.strip_prefix(link).ok()?) {
        if name == ".." {
            followed.pop();
        } else {
            followed.push(name);
        }
    }
    Some(followed)
}

/// The warning about certificates whose server names the service cannot find out.
pub(crate) fn unlisted_certificates_warning(directory: &Path) -> String {
    format!(
        "the certificates in {} can expire unnoticed, because the service cannot list that directory; let the user \
         {SERVICE_USER} list it on the host, and keep the files in it private (docs/certificates.md)",
        directory.display()
    )
}

/// Whether an unreadable path needs access, and not an exclusion: it is a container's mount, or `digest_only` covers it.
pub(crate) fn needs_access(settings: &Settings, path: &Path) -> bool {
    let patterns = Patterns::parse_filter(&settings.wanted.digest_only).unwrap_or_default();
    patterns.matches(path)
        || patterns.matches(&path.join("file"))
        || is_closed_mount(settings, path)
}

/// Whether the scan of a container's files starts at `path`, in a private directory such as that of a named volume. Blocks.
pub(crate) fn is_closed_mount(settings: &Settings, path: &Path) -> bool {
    let patterns = Patterns::parse(&settings.wanted.files).unwrap_or_default();
    settings.wanted.applied.as_ref().and_then(Locator::mount).is_some()
        && patterns.roots().iter().any(|root| root == path)
        && is_private(path)
}

/// How to resolve the scan's problems.
pub(crate) fn unreadable_advice(problems: &[UnreadableFile]) -> String {
    let patterns: Vec<_> =
        problems.iter().map(|file| toml_string(&exclusion(&file.path))).collect();
    let advice = format!("add {} to `consistency.files` on every node", patterns.join(", "));

    match problems.iter().any(|file| file.is_denied) {
        true => format!(
            "{advice}, correct the permissions, or let the service read all files: `{}`",
            read_access_command()
        ),
        false => advice,
    }
}

/// The command that lets the service read all files from its next start.
pub(crate) fn read_access_command() -> String {
    format!(
        "sudo install -D -m 644 /usr/share/doc/vipward/examples/read-files.conf {DROP_IN_DIRECTORY}/read-files.conf && \
         sudo systemctl daemon-reload"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_drop_ins_grant_what_their_features_need() {
        let nginx = Path::new("/etc/nginx/conf.d");
        let access = |text: &str| {
            let unit = ServiceUnit::parse(text);
            (unit.user().to_owned(), unit.reads_all_files(), unit.may_write(nginx))
        };
        let read_files = include_str!("../../config/read-files.conf");

        assert_eq!(
            access(include_str!("../../config/kernel-addresses.conf")),
            ("vipward".into(), false, false)
        );
        assert_eq!(access(read_files), ("vipward".into(), true, false));
        assert_eq!(access(include_str!("../../config/pull.conf")), ("root".into(), true, true));
        assert_eq!(
            access(&format!("{read_files}\nAmbientCapabilities=\n")),
            ("vipward".into(), false, false)
        );
    }
}
