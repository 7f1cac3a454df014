//! `[arbiter]`: a tiebreaker vote in cloud storage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scalars::{HumanDuration, Kind};

/// `[arbiter]`
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RawArbiter {
    /// What keeps the record.
    #[schemars(required)]
    pub kind: Option<RawArbiterKind>,
    /// The bucket, for S3: in the nodes' region.
    #[schemars(length(min = 3, max = 255))]
    pub bucket: Option<String>,
    /// The table, for `DynamoDB`: in the nodes' region, its partition key the string `id`.
    #[schemars(length(min = 3, max = 255))]
    pub table: Option<String>,
    /// How long the record's vote lasts: how long a balancer that took it and went silent keeps the
    /// other one out.
    #[schemars(extend("x-minimum" = "1s", "x-maximum" = "1min"))]
    pub lease: HumanDuration,
    /// What the names of the objects or items begin with, such as `vipward/`.
    #[schemars(length(min = 1, max = 200))]
    pub prefix: Option<String>,
    /// The URL of a store that speaks the API of S3 or `DynamoDB`: the AWS SDK's own rules when
    /// absent.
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
    /// Objects in S3.
    S3,
    /// Items in `DynamoDB`.
    DynamoDb,
}
