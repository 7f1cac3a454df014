//! Conformance tests for record stores, run through a gateway that injects faults.
//!
//! The simulated cloud's object store is always tested. `tests/run arbiter` also starts real implementations of the S3
//! and `DynamoDB` APIs and a `MinIO` server, and passes their addresses in the environment.

mod compatibility;
mod conformance;
mod gateway;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use aws_config::{Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_sdk_dynamodb::types::{
    AttributeDefinition, BillingMode, KeySchemaElement, KeyType, ScalarAttributeType,
};
use aws_sdk_s3::config::BehaviorVersion;
use gateway::Gateway;
use jiff::SignedDuration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use vipward_core::{
    ArbiterCall, ArbiterOperation, ArbiterOutcome, ArbiterRecord, ArbiterVote, BootId, CallId,
    GroupId, RecordVersion, Term, Timestamp,
};
use vipward_sim_cloud::{SimulatedCloud, SimulatedCloudOptions};

use super::*;

/// Generous, to allow for a mock written in Python, two hundred callers and a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for requests that get no response.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

/// A store under test, with a unique cluster name.
struct TestStore {
    location: StoreLocation,
    upstream: SocketAddr,
    cluster: String,
    _cloud: Option<SimulatedCloud>,
}

impl TestStore {
    fn new(location: StoreLocation, upstream: SocketAddr, cloud: Option<SimulatedCloud>) -> Self {
        let cluster = format!("c{:x}", getrandom::u64().unwrap());
        Self { location, upstream, cluster, _cloud: cloud }
    }

    async fn simulated() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cloud = SimulatedCloud::start(listener, SimulatedCloudOptions::default()).unwrap();
        let address = cloud.address();
        Self::new(StoreLocation::S3 { bucket: "records".into() }, address, Some(cloud))
    }

    async fn s3() -> Self {
        Self::bucket(named("VIPWARD_S3")).await
    }

    async fn minio() -> Self {
        Self::bucket(named("VIPWARD_MINIO")).await
    }

    async fn bucket(upstream: SocketAddr) -> Self {
        let store = s3::S3::new(&sdk(), Some(&format!("http://{upstream}")), "records");
        let _ = store.client().create_bucket().bucket("records").send().await; // May exist already.
        Self::new(StoreLocation::S3 { bucket: "records".into() }, upstream, None)
    }

    async fn dynamodb() -> Self {
        let upstream = named("VIPWARD_DYNAMODB");
        let store = dynamodb::DynamoDb::new(&sdk(), Some(&format!("http://{upstream}")), "records");
        let key = KeySchemaElement::builder().attribute_name("id").key_type(KeyType::Hash);
        let kind = AttributeDefinition::builder().attribute_name("id");
        let kind = kind.attribute_type(ScalarAttributeType::S);
        let table = store.client().create_table().table_name("records");
        let table = table.billing_mode(BillingMode::PayPerRequest);
        let table = table.key_schema(key.build().unwrap());
        let _ = table.attribute_definitions(kind.build().unwrap()).send().await; // May exist already.
        Self::new(StoreLocation::DynamoDb { table: "records".into() }, upstream, None)
    }

    /// Starts a fault-injecting gateway to the store, whose clock is `minutes` ahead.
    async fn gateway(&self, minutes: i64) -> Gateway {
        Gateway::new(self.upstream, SignedDuration::from_mins(minutes)).await
    }

    fn arbiter(&self, gateway: &Gateway, node: &str) -> Arbiter {
        self.arbiter_with(gateway, node, REQUEST_TIMEOUT)
    }

    fn arbiter_with(&self, gateway: &Gateway, node: &str, request_timeout: Duration) -> Arbiter {
        self.arbiter_at(&gateway.url, node, request_timeout)
    }

    fn arbiter_at(&self, url: &str, node: &str, request_timeout: Duration) -> Arbiter {
        let settings = Settings {
            location: self.location.clone(),
            endpoint_url: Some(url.to_owned()),
            environment_key_only: false,
            region: None,
            prefix: "tests/".into(),
            request_timeout,
            keep_warm_interval: Duration::from_millis(50),
            names: RecordNames {
                cluster: self.cluster.clone(),
                node: node.into(),
                groups: vec!["web".into(), "api".into()],
            },
        };

        let cache = CredentialCache::default();
        cache.set(credentials());
        Arbiter::start(settings, Some(watch::channel(Some(sdk())).1), cache, Arc::new(()))
    }
}

/// Reads a server's address from an environment variable.
fn named(variable: &str) -> SocketAddr {
    let address = std::env::var(variable);
    let address =
        address.unwrap_or_else(|_| panic!("{variable} is not set: see tests/run arbiter"));
    address.parse().unwrap()
}

/// The keys that `tests/arbiter/run` gives to `MinIO`. The other stores accept any.
fn credentials() -> Credentials {
    Credentials::new("test", "test-secret", None, None, "test")
}

fn sdk() -> SdkConfig {
    SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("us-east-1"))
        .credentials_provider(SharedCredentialsProvider::new(credentials()))
        .build()
}

fn held(node: &str, nonce: u64) -> ArbiterRecord {
    ArbiterRecord {
        vote: ArbiterVote::Held { node: node.into(), boot: BootId(7) },
        term: Term(3),
        lease: Duration::from_secs(5),
        reference: None,
        voters: None,
        yields: false,
        nonce,
    }
}

async fn call(arbiter: &Arbiter, operation: ArbiterOperation, within: Duration) -> ArbiterOutcome {
    let call = ArbiterCall {
        id: CallId(1),
        group: GroupId(0),
        operation,
        not_after: Some(Timestamp::from_millis(1_000)),
        timeout: within,
    };
    let clock: Clock = Arc::new(|| Timestamp::from_millis(1_000));
    arbiter.wait_ready(REQUEST_TIMEOUT).await;
    arbiter.execute(call, &clock).await.outcome
}

async fn read(arbiter: &Arbiter) -> Option<(ArbiterRecord, RecordVersion)> {
    let outcome = call(arbiter, ArbiterOperation::Read, REQUEST_TIMEOUT).await;
    let ArbiterOutcome::Read(read) = outcome else { panic!("{outcome:?}") };
    read
}

async fn put(
    arbiter: &Arbiter,
    record: ArbiterRecord,
    over: Option<&RecordVersion>,
) -> ArbiterOutcome {
    call(arbiter, ArbiterOperation::Put { record, over: over.cloned() }, REQUEST_TIMEOUT).await
}

fn written(outcome: ArbiterOutcome) -> RecordVersion {
    let ArbiterOutcome::Written(version) = outcome else { panic!("{outcome:?}") };
    version
}
