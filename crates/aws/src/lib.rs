//! The EC2 address provider and the storage arbiter. This is the only crate that uses the AWS SDK.

pub mod arbiter;
pub mod ec2;
mod sdk;
#[cfg(test)]
mod sim_cloud_tests;
