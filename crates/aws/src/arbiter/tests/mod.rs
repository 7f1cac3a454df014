//! What any store of records must do, tried on each of them behind a gateway that harms requests.
//!
//! The simulated cloud's objects are tried always. Real implementations of S3's and `DynamoDB`'s API
//! are tried by `tests/run arbiter`, which starts them and names them in the environment.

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
use vipward_sim_cloud::{Options, SimulatedCloud};

use super::*;

/// Long: a stand-in written in Python, two hundred callers, and a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// For requests that get no answer.
const SHORT: Duration = Duration::from_millis(500);

/// A store, and a cluster that nobody else uses.
struct Tried {
    place: Place,
    upstream: SocketAddr,
    cluster: String,
    _cloud: Option<SimulatedCloud>,
}

impl Tried {
    fn new(place: Place, upstream: SocketAddr, cloud: Option<SimulatedCloud>) -> Self {
        let cluster = format!("c{:x}", getrandom::u64().unwrap());
        Self { place, upstream, cluster, _cloud: cloud }
    }

    async fn simulated() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cloud = SimulatedCloud::start(listener, Options::default()).unwrap();
        let address = cloud.address();
        Self::new(Place::S3 { bucket: "records".into() }, address, Some(cloud))
    }

    async fn s3() -> Self {
        let upstream = named("VIPWARD_S3");
        let store = s3::S3::new(&sdk(), Some(&format!("http://{upstream}")), "records");
        let _ = store.client().create_bucket().bucket("records").send().await; // By another test.
        Self::new(Place::S3 { bucket: "records".into() }, upstream, None)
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
        let _ = table.attribute_definitions(kind.build().unwrap()).send().await; // As above.
        Self::new(Place::DynamoDb { table: "records".into() }, upstream, None)
    }

    /// A way to the store that can be harmed; its clock is so many minutes ahead.
    async fn gateway(&self, minutes: i64) -> Gateway {
        Gateway::new(self.upstream, SignedDuration::from_mins(minutes)).await
    }

    fn arbiter(&self, gateway: &Gateway, node: &str) -> Arbiter {
        self.arbiter_with(gateway, node, PATIENCE)
    }

    fn arbiter_with(&self, gateway: &Gateway, node: &str, patience: Duration) -> Arbiter {
        let settings = Settings {
            place: self.place.clone(),
            endpoint_url: Some(gateway.url.clone()),
            prefix: "tests/".into(),
            patience,
            keep_warm: Duration::from_millis(50),
            names: Names {
                cluster: self.cluster.clone(),
                node: node.into(),
                groups: vec!["web".into(), "api".into()],
            },
        };
        Arbiter::connect(settings, watch::channel(Some(sdk())).1, Arc::new(()))
    }
}

/// The address that the environment names.
fn named(variable: &str) -> SocketAddr {
    let address = std::env::var(variable);
    let address =
        address.unwrap_or_else(|_| panic!("{variable} is not set: see tests/run arbiter"));
    address.parse().unwrap()
}

fn sdk() -> SdkConfig {
    let credentials = Credentials::new("test", "test", None, None, "test");
    SdkConfig::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("us-east-1"))
        .credentials_provider(SharedCredentialsProvider::new(credentials))
        .build()
}

fn held(node: &str, nonce: u64) -> ArbiterRecord {
    ArbiterRecord {
        vote: ArbiterVote::Held { node: node.into(), boot: BootId(7) },
        term: Term(3),
        lease: Duration::from_secs(5),
        reference: None,
        voters: None,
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
    arbiter.settled(PATIENCE).await;
    arbiter.execute(call, &clock).await.outcome
}

async fn read(arbiter: &Arbiter) -> Option<(ArbiterRecord, RecordVersion)> {
    let outcome = call(arbiter, ArbiterOperation::Read, PATIENCE).await;
    let ArbiterOutcome::Read(read) = outcome else { panic!("{outcome:?}") };
    read
}

async fn put(
    arbiter: &Arbiter,
    record: ArbiterRecord,
    over: Option<&RecordVersion>,
) -> ArbiterOutcome {
    call(arbiter, ArbiterOperation::Put { record, over: over.cloned() }, PATIENCE).await
}

fn written(outcome: ArbiterOutcome) -> RecordVersion {
    let ArbiterOutcome::Written(version) = outcome else { panic!("{outcome:?}") };
    version
}
