//! Retires the arbiter's record after `[arbiter]` has been removed from the configuration (rule: arbiter membership).
//!
//! The new configuration does not name the store, so a daemon with an arbiter saves its location in the state directory.
//!
//! When a witness replaces the arbiter, the load balancers *retire* the record of the first group in `[[groups]]` by
//! writing the new list of nodes into it. Otherwise, a machine with the old `vipward.toml` and an empty state directory
//! could still obtain the arbiter's vote. The new `vipward.toml` no longer names the store, so the load balancers read
//! its location from `arbiter.json`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_aws::arbiter::{Arbiter, Clock};
use vipward_config::{self as config, Config};
use vipward_core::{ArbiterBinding, Voters};
use vipward_host::state::LoadedState;
use vipward_sys::clock;

use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::translate;

/// The file's name in the state directory.
const FILE_NAME: &str = "arbiter.json";
/// How often the daemon checks whether the membership change has completed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the update of the record is attempted. The operator may have deleted the store or its permissions.
const ATTEMPTS: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The content of the file.
#[derive(Deserialize, Serialize)]
struct Location {
    store: Store,
    prefix: String,
    endpoint_url: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Store {
    Bucket(String),
    Table(String),
}

impl Location {
    fn of(arbiter: config::Arbiter) -> Self {
        let store = match arbiter.store {
            config::ArbiterStore::S3 { bucket } => Store::Bucket(bucket),
            config::ArbiterStore::DynamoDb { table } => Store::Table(table),
        };
        Self { store, prefix: arbiter.prefix, endpoint_url: arbiter.endpoint_url }
    }

    fn into_section(self) -> config::Arbiter {
        let store = match self.store {
            Store::Bucket(bucket) => config::ArbiterStore::S3 { bucket },
            Store::Table(table) => config::ArbiterStore::DynamoDb { table },
        };
        let Self { prefix, endpoint_url, .. } = self;
        config::Arbiter { store, lease: Duration::ZERO, prefix, endpoint_url }
    }

    async fn load(path: &Path) -> io::Result<Self> {
        let path = path.to_owned();
        let bytes = tokio::task::spawn_blocking(move || vipward_sys::file::read(path)).await??;
        Ok(serde_json::from_slice(&bytes)?)
    }

    async fn save(&self, path: &Path) -> io::Result<()> {
        vipward_sys::file::replace_async(path.to_owned(), serde_json::to_vec(self)?).await
    }
}

/// Takes the arbiter's last location from the saved file if the state lacks it, as after an upgrade from 0.2.0
/// (rule: same arbiter).
pub(crate) async fn complete(loaded: &mut LoadedState, config: &Config) {
    if let Some(state) = &mut loaded.durable
        && state.membership.is_some()
        && state.arbiter == ArbiterBinding::Unknown
        && let Ok(saved) = Location::load(&config.state.directory.join(FILE_NAME)).await
    {
        state.arbiter = ArbiterBinding::Bound(saved.into_section().location(&config.cloud));
    }
}

/// Saves the location of the configured arbiter, or retires the saved one if none is configured.
pub(crate) async fn run(mut config: Config, node: String, handler: Arc<AdminHandler>) {
    let path: PathBuf = config.state.directory.join(FILE_NAME);
    if let Some(arbiter) = config.arbiter {
        if let Err(error) = Location::of(arbiter).save(&path).await {
            tracing::warn!(%error, "cannot write {}", path.display());
        }
        return;
    }

    let outcome = match Location::load(&path).await {
        Ok(location) => {
            config.arbiter = Some(location.into_section());
            retire(&config, &node, &handler).await
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => Err(error.to_string().into()),
    };

    if let Err(error) = outcome {
        // The file stays, so the next start tries again.
        let path = path.display();
        return tracing::warn!(%error, "cannot retire the former arbiter's record; delete its records, and {path}");
    }

    tracing::info!("the former arbiter's record is retired");
    if let Err(error) = tokio::fs::remove_file(&path).await {
        tracing::warn!(%error, "cannot remove {}", path.display());
    }
}

async fn retire(former: &Config, node: &str, handler: &AdminHandler) -> Result<(), Arc<str>> {
    let Some(settings) = translate::arbiter(former, node) else { return Ok(()) };
    let voters = settled_voters(handler).await;

    let arbiter = Arbiter::connect(settings, handler.cloud.provider().ec2(), Arc::new(()));
    arbiter.wait_ready(RETRY_INTERVAL).await;

    let clock: Clock = Arc::new(clock::now);
    for _ in 1..ATTEMPTS {
        if arbiter.retire(&voters, &clock).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    arbiter.retire(&voters, &clock).await
}

/// Waits until no node counts the arbiter's vote. A quorum shows that this node's stored membership is current.
async fn settled_voters(handler: &AdminHandler) -> Voters {
    loop {
        let status = handler.status().await.filter(|it| it.groups.iter().any(|group| group.quorum));
        if let Some(voters) = status.and_then(|status| status.settled_voters) {
            return voters;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::compat_fixtures::{assert_preserved, compat_path};

    use super::*;

    #[tokio::test]
    async fn the_location_saved_by_an_earlier_release_is_read_completely() {
        let path = compat_path("41a9ede/state/pair-a").join(FILE_NAME);
        let section = Location::load(&path).await.unwrap().into_section();
        assert_preserved(&path, &serde_json::to_value(Location::of(section)).unwrap());
    }
}
