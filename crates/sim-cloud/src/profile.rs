//! Named sets of delays: how long the cloud takes when nothing fails.

use serde::Serialize;

use super::faults::{Faults, FaultsError};

/// The realistic profile as a faults document. The lab reads the same file.
const REALISTIC: &str = include_str!("../realistic.json");

/// The speed of the simulated cloud.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// No delays.
    Instant,
    /// Slow writes, delayed traffic, stale reads and slow connection setup. The delays are assumed, not measured on AWS.
    Realistic,
}

impl Profile {
    /// Returns the delays of this profile.
    ///
    /// # Errors
    ///
    /// The built-in definition is invalid.
    pub fn faults(self) -> Result<Faults, FaultsError> {
        match self {
            Self::Instant => Ok(Faults::default()),
            Self::Realistic => Faults::from_json(REALISTIC.as_bytes()),
        }
    }
}
