//! The storage arbiter: executes the core's [`vipward_core::ArbiterCall`]s on records in S3 or `DynamoDB`. It makes no
//! election decisions.
//!
//! ```text
//!   ArbiterCall ──> run ──> Arbiter::execute ──> record (JSON) ──> Store: s3 | dynamodb
//!                             │                                     │ conditional writes only
//!   Input::ArbiterFinished <──┘                                     └─ Fence: not_after
//!   Input::ArbiterChecked  <── run_checks ──> verification: on this node's own test record
//! ```
//!
//! While both load balancers are healthy, the core issues no calls and no group's record is accessed. Periodic reads of
//! this node's test record keep connections open, so that the first real request needs no handshake. `verification` uses
//! the same record to verify that the store is reliable.

mod dynamodb;
mod execute;
mod record;
mod retirement;
mod run;
mod s3;
mod standalone;
mod store;
#[cfg(test)]
mod tests;
mod verification;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use aws_config::SdkConfig;
pub use run::{run, run_checks};
pub use standalone::is_outside_aws;
use store::{Store, StoreError};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
pub use vipward_cloud::fence::Clock;
use vipward_sys::repeats::FailureLog;

use crate::ec2::Ec2;
use crate::sdk::{CredentialCache, Pools};

/// The timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How often idle connections to the store are used to keep them open. The same interval as for EC2.
pub const KEEP_WARM_INTERVAL: Duration = Duration::from_secs(15);

/// The message for a store that passed the self-test.
pub const USABLE_MESSAGE: &str =
    "the arbiter's records can be read and written, and conditional writes work";
/// The text that precedes the reason when a store failed the self-test.
pub const UNUSABLE_PREFIX: &str = "the arbiter cannot be used";
/// The reason to report when the self-test could not run because no region was found.
pub const NO_REGION_MESSAGE: &str = "timed out detecting this machine's region; set cloud.region";

/// The part of the configuration that the arbiter needs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The bucket or table that holds the records.
    pub location: StoreLocation,
    /// The store's API endpoint. `None` uses the SDK's endpoint resolution.
    pub endpoint_url: Option<String>,
    /// The region for signatures, if the arbiter runs without the EC2 provider.
    pub region: Option<String>,
    /// Whether an arbiter without the EC2 provider takes its key only from the environment. On a different cloud, the
    /// SDK's chain would end at EC2's metadata address.
    pub environment_key_only: bool,
    /// The prefix of every record key.
    pub prefix: String,
    /// The timeout for self-test and keep-warm requests. Calls from the core have their own.
    pub request_timeout: Duration,
    /// How often idle connections are used to keep them open, normally [`KEEP_WARM_INTERVAL`].
    pub keep_warm_interval: Duration,
    /// The names from which record keys are built.
    pub names: RecordNames,
}

/// The bucket or table that holds the arbiter's records.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum StoreLocation {
    /// An S3 bucket.
    S3 {
        /// The bucket's name.
        bucket: String,
    },
    /// A `DynamoDB` table whose partition key is the string `id`.
    DynamoDb {
        /// The table's name.
        table: String,
    },
}

/// The names from which record keys are built.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RecordNames {
    /// The cluster's name.
    pub cluster: String,
    /// This node's name.
    pub node: String,
    /// The group names, indexed by [`vipward_core::GroupId`].
    pub groups: Vec<String>,
}

/// Receives the result of every store request made for the core, for metrics.
pub trait ArbiterObserver: Send + Sync {
    /// Records a finished request. `operation` is the AWS name of the operation, such as `PutObject`.
    fn call(&self, operation: &'static str, outcome: &'static str, took: Duration);
}

/// Discards all results.
impl ArbiterObserver for () {
    fn call(&self, _: &'static str, _: &'static str, _: Duration) {}
}

/// A client for the arbiter's records. Cheap to clone.
#[derive(Clone)]
pub struct Arbiter {
    shared: Arc<Backend>,
    _connect: Arc<AbortOnDropHandle<()>>,
}

/// Store clients, each with its own connection pool.
type Stores = Pools<Arc<dyn Store>>;

struct Backend {
    settings: Settings,
    names: watch::Sender<Arc<RecordNames>>,
    /// `None` until region and credentials are known.
    stores: watch::Sender<Option<Arc<Stores>>>,
    /// Why the self-test found the store unreliable, if it did. The store's votes then do not count.
    unfit: watch::Sender<Option<Arc<str>>>,
    /// Whether the last successful self-test had to send versions without their quotes.
    unquoted: AtomicBool,
    /// The fastest write of the last successful self-test.
    write_time: watch::Sender<Option<Duration>>,
    credentials: CredentialCache,
    read_failures: FailureLog,
    write_failures: FailureLog,
    observer: Arc<dyn ArbiterObserver>,
}

impl Arbiter {
    /// Starts setting up the client in the background and returns immediately. It shares the region and credentials of
    /// `ec2`, or else loads its own.
    #[must_use]
    pub fn connect(
        settings: Settings,
        ec2: Option<&Ec2>,
        observer: Arc<dyn ArbiterObserver>,
    ) -> Self {
        let credentials = ec2.map(Ec2::credentials).unwrap_or_default();
        Self::start(settings, ec2.map(Ec2::sdk_config), credentials, observer)
    }

    fn start(
        settings: Settings,
        sdk: Option<watch::Receiver<Option<SdkConfig>>>,
        credentials: CredentialCache,
        observer: Arc<dyn ArbiterObserver>,
    ) -> Self {
        let shared = Arc::new(Backend {
            names: watch::Sender::new(Arc::new(settings.names.clone())),
            stores: watch::Sender::new(None),
            unfit: watch::Sender::new(None),
            unquoted: AtomicBool::new(false),
            write_time: watch::Sender::new(None),
            credentials,
            read_failures: FailureLog::default(),
            write_failures: FailureLog::default(),
            observer,
            settings,
        });

        let connect = tokio::spawn(connect(Arc::clone(&shared), sdk));
        Self { shared, _connect: Arc::new(AbortOnDropHandle::new(connect)) }
    }

    /// Waits up to `at_most` for the region. Returns false on timeout.
    pub async fn wait_ready(&self, at_most: Duration) -> bool {
        tokio::time::timeout(at_most, self.stores()).await.is_ok()
    }

    /// The time until the credentials expire. `None` if there are none, or if they never expire.
    #[must_use]
    pub fn credentials_expiry(&self) -> Option<Duration> {
        self.shared.credentials.left()
    }

    /// Applies the names from a reloaded configuration, and rereads the credentials in the background.
    pub fn reload(&self, names: RecordNames) {
        self.shared.credentials.refresh();
        self.shared.names.send_replace(Arc::new(names));
    }

    /// Replaces the open connections. Call this after an Elastic IP was associated with this machine, which can change
    /// its outbound path and silently break them.
    pub fn reset_connections(&self) {
        if let Some(stores) = self.shared.stores() {
            stores.replace(&stores.pool());
        }
    }
}

impl Backend {
    fn stores(&self) -> Option<Arc<Stores>> {
        self.stores.borrow().clone()
    }

    fn names(&self) -> Arc<RecordNames> {
        Arc::clone(&self.names.borrow())
    }

    /// Rereads the credentials if the store denied a request. Some stores report an unknown key as `AccessDenied`.
    fn refresh_credentials_after(&self, fault: &StoreError) {
        if matches!(fault, StoreError::Denied { .. }) {
            self.credentials.refresh();
        }
    }

    /// The key of a group's record.
    fn key(&self, names: &RecordNames, group: &str) -> String {
        format!("{}{}/{group}.json", self.settings.prefix, names.cluster)
    }

    /// The key of this node's test record.
    fn own_key(&self, names: &RecordNames, suffix: &str) -> String {
        format!("{}{}/{}.{suffix}", self.settings.prefix, names.cluster, names.node)
    }
}

/// Creates the clients as soon as the region is known. Without a shared configuration, also refreshes the credentials.
async fn connect(shared: Arc<Backend>, sdk: Option<watch::Receiver<Option<SdkConfig>>>) {
    let Some(mut sdk) = sdk else {
        let (sdk, source) = standalone::load(&shared.settings, &shared.credentials).await;
        tokio::join!(create_clients(&shared, sdk), shared.credentials.keep(source));
        return;
    };
    let Ok(Some(sdk)) = sdk.wait_for(Option::is_some).await.map(|sdk| sdk.clone()) else { return };
    create_clients(&shared, sdk).await;
}

async fn create_clients(shared: &Backend, sdk: SdkConfig) {
    let settings = shared.settings.clone();
    // Creating a client blocks, because it reads and parses the root certificates.
    let stores = tokio::task::spawn_blocking(move || {
        Pools::new(move || -> Arc<dyn Store> {
            let endpoint = settings.endpoint_url.as_deref();
            match &settings.location {
                StoreLocation::S3 { bucket } => Arc::new(s3::S3::new(&sdk, endpoint, bucket)),
                StoreLocation::DynamoDb { table } => {
                    Arc::new(dynamodb::DynamoDb::new(&sdk, endpoint, table))
                }
            }
        })
    });

    match stores.await {
        Ok(stores) => {
            shared.stores.send_replace(Some(Arc::new(stores)));
        }
        Err(error) => tracing::error!(%error, "cannot create the arbiter client"),
    }
}

/// Whether the endpoint uses TLS, so that the server's certificate must be verified.
fn uses_tls(endpoint_url: Option<&str>) -> bool {
    endpoint_url.is_none_or(|url| !url.starts_with("http:"))
}
