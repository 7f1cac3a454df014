//! `[arbiter]`: a tiebreaker vote in cloud storage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{HumanDuration, Kind};

/// `[arbiter]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawArbiter {
    /// The storage service.
    #[schemars(required)]
    pub kind: Option<RawArbiterKind>,
    /// The S3 bucket, in the nodes' region.
    #[schemars(length(min = 3, max = 255))]
    pub bucket: Option<String>,
    /// The DynamoDB table, in the nodes' region. Its partition key must be named `id` and have the type String.
    #[schemars(length(min = 3, max = 255))]
    pub table: Option<String>,
    /// The longest time for which a node keeps the arbiter's vote without renewing it. If the master fails while it has
    /// that vote, failover is delayed by up to this time.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1min"))]
    pub lease: HumanDuration,
    /// A prefix for object or item keys, such as `vipward/`.
    #[schemars(length(min = 1, max = 200))]
    pub prefix: Option<String>,
    /// The URL of an S3 or DynamoDB API. Default: chosen by the AWS SDK.
    #[schemars(extend("x-kind" = Kind::Url))]
    pub endpoint_url: Option<String>,
}

impl Default for RawArbiter {
    fn default() -> Self {
        Self {
            kind: None,
            bucket: None,
            table: None,
            lease: HumanDuration::from_secs(5),
            prefix: None,
            endpoint_url: None,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RawArbiterKind {
    /// Amazon S3.
    S3,
    /// Amazon DynamoDB.
    DynamoDb,
}
