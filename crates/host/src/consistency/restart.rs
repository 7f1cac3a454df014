//! What the consistency check knows about the time before this process started.

use vipward_manifest::LoadHistory;

use super::Settings;
use crate::json_file;

/// The name of the file in the state directory that holds the hashes of the loaded files.
pub(super) const HISTORY_FILE: &str = "loaded.json";

impl Settings {
    /// Reads the stored history. Blocks.
    pub(super) fn stored_history(&self) -> Option<LoadHistory> {
        let consequence =
            "files that changed since the load balancer's last reload count as not loaded";
        json_file::load(&self.state.join(HISTORY_FILE), consequence)
    }

    /// Whether the load balancer has restarted since the previous daemon last saw it, as when a container restarts.
    /// Blocks.
    #[must_use]
    pub fn has_balancer_restarted(&self) -> bool {
        let Some(locator) = &self.wanted.applied else { return false };
        self.stored_history().is_some_and(|history| history.is_of_replaced_process(locator))
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::compat_fixtures::{assert_preserved, compat_path};

    use super::*;

    #[test]
    fn the_history_of_an_earlier_release_is_read_completely() {
        for directory in [
            "41a9ede/state/lb-a",
            "41a9ede/state/lb-b",
            "797e796/state/lb-a",
            "797e796/state/lb-b",
            "e71af961/state/lb-a",
        ] {
            let path = compat_path(directory).join(HISTORY_FILE);
            let history: Option<LoadHistory> = json_file::load(&path, "the test fails");
            assert_preserved(&path, &serde_json::to_value(history).unwrap());
        }
    }
}
