//! vipward's AWS integration: [`ec2`] implements [`vipward_cloud::AddressProvider`], and [`arbiter`] stores the
//! tiebreaker's votes in S3 or `DynamoDB`. The private `sdk` module has the client code that they share. This is the
//! only crate that uses the AWS SDK.

pub mod arbiter;
pub mod ec2;
mod sdk;
#[cfg(test)]
mod sim_cloud_tests;
