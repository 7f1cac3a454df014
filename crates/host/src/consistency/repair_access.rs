//! Tests whether this process could repair its files, without changing them.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::thread::{CapabilitySet, capabilities};
use tokio::task::spawn_blocking;

use super::{ConsistencyChecker, ManifestPeers, Settings, command_output};

/// The fix for a service that may not replace the compared files.
pub const PULL_DROP_IN_ADVICE: &str = "run `sudo install -D -m 644 /usr/share/doc/vipward/examples/pull.conf \
     /etc/systemd/system/vipward.service.d/pull.conf`, check its ReadWritePaths=, and run `sudo systemctl \
     daemon-reload && sudo systemctl restart vipward`";

impl<P: ManifestPeers> ConsistencyChecker<P> {
    /// Tests the prerequisites of `repair = "pull"`, if it is set. Returns an operator's message for each passed or failed
    /// test.
    pub async fn test_repair(&self) -> Vec<Result<String, String>> {
        let settings = self.settings();
        if !settings.pulls {
            return Vec::new();
        }

        let local = Arc::clone(&settings);
        let mut results = spawn_blocking(move || test_access(&local)).await.unwrap_or_default();

        if let Some(test) = &settings.pull_test {
            let outcome = command_output::succeed(test, self.timeouts.repair).await;
            results.push(outcome.map(|()| "pull_test passes".to_owned()).map_err(|why| {
                format!(
                    "pull_test fails in the daemon: {}; if the files are valid, run the test outside the service's \
                     sandbox, as in `systemd-run --quiet --wait --pipe --collect nginx -t`",
                    why.full()
                )
            }));
        }
        results
    }
}

fn test_access(settings: &Settings) -> Vec<Result<String, String>> {
    let mut results: Vec<_> = settings.directories().iter().map(|it| test_directory(it)).collect();
    if let Some(program) = settings.pull_reload.as_ref().and_then(|command| command.first())
        && let Err(why) = vipward_sys::executable::check(program)
    {
        results.push(Err(format!("pull_reload cannot be run: {why}")));
    }
    results
}

fn test_directory(directory: &Path) -> Result<String, String> {
    let shown = directory.display();
    accessat(CWD, directory, Access::WRITE_OK, AtFlags::EACCESS).map_err(|error| {
        format!("the daemon cannot write to {shown}: {error}; {PULL_DROP_IN_ADVICE}")
    })?;
    let is_own =
        directory.metadata().is_ok_and(|it| it.uid() == rustix::process::geteuid().as_raw());
    let may_chown = capabilities(None).is_ok_and(|it| it.effective.contains(CapabilitySet::CHOWN));
    if !is_own && !may_chown {
        return Err(format!(
            "the daemon cannot set the owner of files in {shown}; {PULL_DROP_IN_ADVICE}"
        ));
    }
    Ok(format!("the daemon can replace files in {shown}"))
}

impl Settings {
    /// The existing directories in which a repair would stage files. Blocks.
    #[must_use]
    pub fn directories(&self) -> Vec<PathBuf> {
        let Ok(rules) = self.rules(self.me) else { return Vec::new() };
        let roots = rules.files.roots().iter();
        let directories =
            roots.filter_map(|root| if root.is_file() { root.parent() } else { Some(root) });
        let mut directories: Vec<_> =
            directories.filter(|it| it.is_dir()).map(Path::to_owned).collect();
        directories.dedup();
        directories
    }
}
