//! Verifies the store's conditional writes and read consistency. The test uses this node's own record, because group
//! records are not accessed while both load balancers are healthy.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::store::{EncodedRecord, Store, StoreError, StoreLabels, StoredRecord, condition};
use super::{Arbiter, Stores};
use crate::sdk::one_line;

/// Limit on the connections kept open. Each group has at most one request in flight.
const MAX_WARM_CONNECTIONS: usize = 8;
/// How often the self-test starts over after a conflict, which another process with this node's name can cause. If the
/// version just read is rejected every time, the reads are stale or the store expects a different form of it.
const MAX_ATTEMPTS: usize = 3;

/// The advice when no source of credentials is configured.
const NO_CREDENTIALS_ADVICE: &str = "attach an instance role, or provide the store's keys in the file that \
    AWS_SHARED_CREDENTIALS_FILE names or in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";

/// The kind of a store request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RequestKind {
    Read,
    Write,
}

impl StoreLabels {
    /// The service's name of the request.
    pub(super) fn operation(&self, kind: RequestKind) -> &'static str {
        let [read, write] = self.operations;
        match kind {
            RequestKind::Read => read,
            RequestKind::Write => write,
        }
    }

    fn permission(&self, kind: RequestKind) -> &'static str {
        let [read, write] = self.permissions;
        match kind {
            RequestKind::Read => read,
            RequestKind::Write => write,
        }
    }
}

/// Why a self-test failed.
#[derive(Clone, Debug, Eq, PartialEq)]
enum SelfTestError {
    /// A request failed.
    Request(RequestKind, StoreError),
    /// A write succeeded although its condition was not met.
    Unconditional,
    /// A read did not show the last write.
    Stale,
    /// Every write over the version just read was rejected.
    Conflicts,
}

impl Arbiter {
    /// Runs the self-test and returns the problem that prevents this node from using the store, if any. Takes at most a
    /// few times `request_timeout`, and accesses no group's record.
    pub async fn preflight(&self) -> Option<Arc<str>> {
        self.try_out("check").await
    }

    /// Runs the self-test for the daemon, which does not use a store that fails it.
    pub(super) async fn self_test(&self) -> Option<Arc<str>> {
        self.try_out("probe").await
    }

    /// The fastest write of the last successful self-test.
    #[must_use]
    pub fn write_time(&self) -> Option<Duration> {
        *self.shared.write_time.borrow()
    }

    /// Waits until there are clients.
    pub(super) async fn stores(&self) -> Arc<Stores> {
        let mut stores = self.shared.stores.subscribe();
        match stores.wait_for(Option::is_some).await.map(|stores| stores.clone()) {
            Ok(Some(stores)) => stores,
            // Unreachable, because `self` owns the sender.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    async fn try_out(&self, suffix: &str) -> Option<Arc<str>> {
        let (shared, stores) = (&self.shared, self.stores().await);
        let key = shared.own_key(&shared.names(), suffix);
        let within = shared.settings.request_timeout;
        if !shared.credentials.loaded(within).await {
            let error = shared.credentials.error().filter(|error| !error.not_configured);
            let why = error.as_ref().map_or(NO_CREDENTIALS_ADVICE, |error| &*error.text);
            return Some(one_line(format!("there are no credentials: {why}")));
        }

        let unquoted = shared.unquoted.load(Ordering::Relaxed);
        let test = async || {
            let pool = stores.pool();
            let test = SelfTest { store: &*pool.client, key: &key, within, unquoted };
            (test.find_version_form().await, pool)
        };

        // An idle connection breaks if the machine's public address changes, which shows nothing about the store.
        let (mut found, mut pool) = test().await;
        if matches!(
            found,
            Err(SelfTestError::Request(RequestKind::Read, StoreError::Failed { .. }))
        ) {
            stores.swap(&pool);
            (found, pool) = test().await;
        }

        let labels = pool.client.labels();
        let why = match found {
            Ok((unquoted, write_time)) => {
                shared.write_time.send_replace(Some(write_time));
                shared.unquoted.store(unquoted, Ordering::Relaxed);
                shared.unfit.send_replace(None);
                return None;
            }
            Err(SelfTestError::Request(RequestKind::Write, StoreError::Unsupported)) => {
                "it does not implement conditional writes (NotImplemented)"
            }
            Err(SelfTestError::Request(kind, fault)) => {
                if matches!(fault, StoreError::Timeout | StoreError::Failed { .. }) {
                    stores.swap(&pool);
                }
                shared.refresh_credentials_after(&fault);
                return Some(one_line(describe_error(labels, kind, &fault, within)));
            }
            Err(SelfTestError::Unconditional) => {
                "it overwrites a record that has changed (If-Match or If-None-Match is ignored)"
            }
            Err(SelfTestError::Stale) => "a read did not return the latest write",
            Err(SelfTestError::Conflicts) => {
                "a read did not return the latest write, or If-Match rejects the current ETag"
            }
        };

        let unfit = one_line(format!(
            "{} cannot be relied on, and its vote is not counted, because {why}; use Amazon S3, DynamoDB, or a store \
             that supports conditional writes",
            labels.location
        ));
        shared.unfit.send_replace(Some(Arc::clone(&unfit)));
        Some(unfit)
    }

    /// Opens or refreshes as many connections as the groups may need concurrently.
    pub(super) async fn warm_connections(&self) -> Option<Arc<str>> {
        let (shared, stores) = (&self.shared, self.stores().await);
        let names = shared.names();
        let key: Arc<str> = shared.own_key(&names, "probe").into();
        let within = shared.settings.request_timeout;
        let pool = stores.pool();

        let mut reads = JoinSet::new();
        for _ in 0..names.groups.len().clamp(1, MAX_WARM_CONNECTIONS) {
            let (store, key) = (Arc::clone(&pool.client), Arc::clone(&key));
            reads.spawn(async move { timeout(within, store.get(&key)).await });
        }

        let mut problem = None;
        while let Some(read) = reads.join_next().await {
            if let Err(fault) = read.unwrap_or(Ok(Ok(None))).unwrap_or(Err(StoreError::Timeout)) {
                shared.refresh_credentials_after(&fault);
                problem = Some(one_line(describe_error(
                    pool.client.labels(),
                    RequestKind::Read,
                    &fault,
                    within,
                )));
            }
        }

        if problem.is_some() {
            stores.swap(&pool);
        }
        problem
    }
}

/// One run of the self-test.
struct SelfTest<'a> {
    store: &'a dyn Store,
    key: &'a str,
    within: Duration,
    /// Whether conditions name versions without their quotes.
    unquoted: bool,
}

impl SelfTest<'_> {
    /// Runs the test, and returns the value of `unquoted` with which it passed. The other form is tried only if the
    /// store rejects current versions, and must then pass the whole test too.
    async fn find_version_form(&self) -> Result<(bool, Duration), SelfTestError> {
        match self.run().await {
            Err(SelfTestError::Conflicts) => {
                let other = SelfTest { unquoted: !self.unquoted, ..*self };
                other
                    .run()
                    .await
                    .map(|took| (other.unquoted, took))
                    .map_err(|_| SelfTestError::Conflicts)
            }
            ended => ended.map(|took| (self.unquoted, took)),
        }
    }

    async fn run(&self) -> Result<Duration, SelfTestError> {
        for _ in 0..MAX_ATTEMPTS {
            match self.once().await {
                Err(SelfTestError::Request(RequestKind::Write, StoreError::Changed)) => {}
                ended => return ended,
            }
        }
        Err(SelfTestError::Conflicts)
    }

    /// Writes twice, as a failover does, and then checks that each kind of condition rejects a write. Returns the
    /// duration of the faster successful write.
    async fn once(&self) -> Result<Duration, SelfTestError> {
        let written = |fault| SelfTestError::Request(RequestKind::Write, fault);
        let before = self.get().await?.map(|stored| stored.version);

        let started = Instant::now();
        let old = self.put(before.as_deref()).await.map_err(written)?;
        let first_write = started.elapsed();
        let new = self.put(Some(&old)).await.map_err(written)?;
        let write_time = first_write.min(started.elapsed().saturating_sub(first_write));

        for over in [Some(&*old), None] {
            match self.put(over).await {
                Err(StoreError::Changed) => {}
                Ok(_) => return Err(SelfTestError::Unconditional),
                Err(fault) => return Err(written(fault)),
            }
        }

        match self.get().await? {
            Some(stored) if stored.version == new => Ok(write_time),
            Some(_) | None => Err(SelfTestError::Stale),
        }
    }

    async fn get(&self) -> Result<Option<StoredRecord>, SelfTestError> {
        let read = timeout(self.within, self.store.get(self.key)).await;
        let read = read.unwrap_or(Err(StoreError::Timeout));
        read.map_err(|fault| SelfTestError::Request(RequestKind::Read, fault))
    }

    async fn put(&self, over: Option<&str>) -> Result<Arc<str>, StoreError> {
        let nonce = format!("{:016x}", getrandom::u64().map_err(|error| no_random(&error))?);
        let text = format!("{{\"about\":\"vipward tries this store here\",\"nonce\":\"{nonce}\"}}");
        let draft = EncodedRecord { text, nonce };
        let over = over.map(|version| condition(version, self.unquoted));
        let put = timeout(self.within, self.store.put(self.key, &draft, over, None)).await;
        put.unwrap_or(Err(StoreError::Timeout))
    }
}

fn no_random(error: &getrandom::Error) -> StoreError {
    StoreError::Failed { what: one_line(format!("cannot generate random numbers: {error}")) }
}

/// Describes an error and its fix. The text follows "the arbiter cannot be used:".
pub(super) fn describe_error(
    labels: &StoreLabels,
    kind: RequestKind,
    fault: &StoreError,
    within: Duration,
) -> String {
    let (location, operation) = (&labels.location, labels.operation(kind));
    match fault {
        StoreError::Denied { code } if code.starts_with("AccessDenied") => format!(
            "{operation} in {location} is not permitted ({code}); grant this node's role {}",
            labels.permission(kind)
        ),
        StoreError::Denied { code } => format!(
            "{location} does not accept this node's credentials ({code}); check its role or keys, and \
             its clock"
        ),
        StoreError::Refused { code } => match &**code {
            "NoSuchBucket" | "ResourceNotFoundException" => format!(
                "{location} does not exist in this region ({code}); create it, or correct [arbiter]"
            ),
            "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed" => format!(
                "{location} is in a different region from this node ({code}); use one in this node's region"
            ),
            "ValidationException" => format!(
                "{location} refused {operation} ({code}); its partition key must be the string \"id\", \
                 without a sort key"
            ),
            _ => format!(
                "{location} refused {operation} with {code}; fix the cause of this error code"
            ),
        },
        StoreError::Unsupported => format!(
            "{location} does not implement {operation}; check that arbiter.endpoint_url names a compatible store"
        ),
        StoreError::Timeout => format!(
            "{location} did not respond to {operation} within {within:?}; check routes, security groups and DNS from \
             this node to its endpoint"
        ),
        StoreError::Changed | StoreError::NotStarted | StoreError::Failed { .. } => format!(
            "{operation} in {location} failed ({fault}); check that this node can reach the endpoint and that the \
             service is healthy"
        ),
    }
}
