//! The storage arbiter's edge: carries out the core's [`vipward_core::ArbiterCall`]s on records in
//! S3 or `DynamoDB`, and decides nothing.
//!
//! ```text
//!   ArbiterCall ──> run ──> Arbiter::execute ──> record (JSON) ──> Store: s3 | dynamodb
//!                             │                                     │ conditional writes only
//!   Input::ArbiterFinished <──┘                                     └─ Fence: not_after
//!   Input::ArbiterChecked  <── run_checks ──> proof: on a record of this node's own
//! ```
//!
//! While both balancers are well the core orders nothing, and no request reaches a group's record.
//! So that the first one that counts needs no handshake, connections are kept open by reads of a
//! record of this node's own (`proof`), which also shows whether the store could be relied on.

mod dynamodb;
mod execute;
mod proof;
mod record;
mod run;
mod s3;
mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use aws_config::SdkConfig;
pub use run::{run, run_checks};
use store::Store;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
pub use vipward_cloud::fence::Clock;

use crate::sdk::Pools;

/// How long opening a connection may take.
const CONNECT: Duration = Duration::from_secs(3);

/// How often connections are used that nothing else uses: as for the cloud's.
pub const KEEP_WARM: Duration = Duration::from_secs(15);

/// What is said of a store that stood every trial.
pub const FIT: &str = "the arbiter's records can be read and written, and its conditions hold";
/// What stands before the reason where it did not.
pub const UNFIT: &str = "the arbiter cannot be used";
/// Why it could not be tried.
pub const NO_CLIENT: &str = "this machine's region was not found in time; set cloud.region";

/// What this edge needs of the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Which store.
    pub place: Place,
    /// Where its API is; without it the SDK's own rules.
    pub endpoint_url: Option<String>,
    /// What the keys of all records begin with.
    pub prefix: String,
    /// How long a request of this edge's own may take.
    pub patience: Duration,
    /// How often idle connections are used ([`KEEP_WARM`]).
    pub keep_warm: Duration,
    /// Whose records they are.
    pub names: Names,
}

/// Where records are kept.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Place {
    /// A bucket in S3.
    S3 {
        /// Its name.
        bucket: String,
    },
    /// A table in `DynamoDB`, whose partition key is the string `id`.
    DynamoDb {
        /// Its name.
        table: String,
    },
}

/// The names that records go by.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Names {
    /// The cluster's.
    pub cluster: String,
    /// This node's.
    pub node: String,
    /// By [`vipward_core::GroupId`].
    pub groups: Vec<String>,
}

/// Hears of every request that was carried out for the core: for metrics.
pub trait Observer: Send + Sync {
    /// A request ended. `operation` is the service's name of it.
    fn call(&self, operation: &'static str, outcome: &'static str, took: Duration);
}

/// Hears nothing.
impl Observer for () {
    fn call(&self, _: &'static str, _: &'static str, _: Duration) {}
}

/// The way to the records. Cheap to clone.
#[derive(Clone)]
pub struct Arbiter {
    shared: Arc<Backend>,
    _connect: Arc<AbortOnDropHandle<()>>,
}

/// Clients of the store, each with connections of its own.
type Stores = Pools<Arc<dyn Store>>;

struct Backend {
    settings: Settings,
    names: watch::Sender<Arc<Names>>,
    /// `None` until region and credentials are known.
    stores: watch::Sender<Option<Arc<Stores>>>,
    /// The store was seen to write against its condition: no vote of its counts.
    unfit: watch::Sender<Option<Arc<str>>>,
    observer: Arc<dyn Observer>,
}

impl Arbiter {
    /// Starts the way to the records, and waits for nothing. `sdk` tells region, endpoint rules and
    /// credentials once they are known; until then requests are not made.
    #[must_use]
    pub fn connect(
        settings: Settings,
        sdk: watch::Receiver<Option<SdkConfig>>,
        observer: Arc<dyn Observer>,
    ) -> Self {
        let shared = Arc::new(Backend {
            names: watch::Sender::new(Arc::new(settings.names.clone())),
            stores: watch::Sender::new(None),
            unfit: watch::Sender::new(None),
            observer,
            settings,
        });
        let connect = tokio::spawn(connect(Arc::clone(&shared), sdk));
        Self { shared, _connect: Arc::new(AbortOnDropHandle::new(connect)) }
    }

    /// Waits until region and credentials are known, at most for `at_most`; true if so.
    pub async fn settled(&self, at_most: Duration) -> bool {
        tokio::time::timeout(at_most, self.stores()).await.is_ok()
    }

    /// Takes over what a reload of the configuration changed.
    pub fn reload(&self, names: Names) {
        self.shared.names.send_replace(Arc::new(names));
    }

    /// This machine's packets may take another way from now on, and open connections may be dead: an
    /// elastic IP has come to it.
    pub fn way_out_changed(&self) {
        if let Some(stores) = self.shared.stores() {
            stores.replace(&stores.pool());
        }
    }
}

impl Backend {
    fn stores(&self) -> Option<Arc<Stores>> {
        self.stores.borrow().clone()
    }

    fn names(&self) -> Arc<Names> {
        Arc::clone(&self.names.borrow())
    }

    /// Where a group's record is.
    fn key(&self, names: &Names, group: &str) -> String {
        format!("{}{}/{group}.json", self.settings.prefix, names.cluster)
    }

    /// Where this node tries the store.
    fn own_key(&self, names: &Names, suffix: &str) -> String {
        format!("{}{}/{}.{suffix}", self.settings.prefix, names.cluster, names.node)
    }
}

/// Sets the clients up as soon as the region is known.
async fn connect(shared: Arc<Backend>, mut sdk: watch::Receiver<Option<SdkConfig>>) {
    let Ok(Some(sdk)) = sdk.wait_for(Option::is_some).await.map(|sdk| sdk.clone()) else { return };
    let settings = shared.settings.clone();
    // Root certificates are read from disk and parsed.
    let stores = tokio::task::spawn_blocking(move || {
        Pools::new(move || -> Arc<dyn Store> {
            let endpoint = settings.endpoint_url.as_deref();
            match &settings.place {
                Place::S3 { bucket } => Arc::new(s3::S3::new(&sdk, endpoint, bucket)),
                Place::DynamoDb { table } => {
                    Arc::new(dynamodb::DynamoDb::new(&sdk, endpoint, table))
                }
            }
        })
    });
    match stores.await {
        Ok(stores) => {
            shared.stores.send_replace(Some(Arc::new(stores)));
        }
        Err(error) => tracing::error!(%error, "the arbiter's client could not be built"),
    }
}

/// Whether a server's certificate is to be verified there.
fn verifies(endpoint_url: Option<&str>) -> bool {
    endpoint_url.is_none_or(|url| !url.starts_with("http:"))
}
