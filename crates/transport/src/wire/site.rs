//! Wire format of what a node reports about the site: statuses, its probe's result and its certificate files.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{AcceptedStatus, CertificateFiles, ProbeOutcome, ProbeReport};

use super::{micros, sanitize_text};

/// Limits on the files decoded from one heartbeat.
const MAX_UNSHARED: usize = 16;
const MAX_REMOVED: usize = 64;

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct WireStatus {
    code: u16,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_listed: bool,
}

impl WireStatus {
    pub(super) fn encode(AcceptedStatus { code, is_listed }: AcceptedStatus) -> Self {
        Self { code, is_listed }
    }

    pub(super) fn decode(self) -> AcceptedStatus {
        AcceptedStatus { code: self.code, is_listed: self.is_listed }
    }
}

/// Has either `status` or `failure`.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireProbe {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<WireStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    age_us: u64,
}

impl WireProbe {
    pub(super) fn encode(ProbeReport { outcome, age }: &ProbeReport) -> Self {
        let (status, failure) = match outcome {
            ProbeOutcome::Passed(status) => (Some(WireStatus::encode(*status)), None),
            ProbeOutcome::Failed(reason) => (None, Some(reason.to_string())),
        };
        Self { status, failure, age_us: micros(*age) }
    }

    pub(super) fn decode(self) -> Option<ProbeReport> {
        let passed = self.status.map(|status| ProbeOutcome::Passed(status.decode()));
        let failed = self.failure.as_deref().map(sanitize_text).map(ProbeOutcome::Failed);
        Some(ProbeReport { outcome: failed.or(passed)?, age: Duration::from_micros(self.age_us) })
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireCertificateFiles {
    sums: Vec<(u8, u32)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unshared: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<u32>,
}

impl WireCertificateFiles {
    pub(super) fn encode(CertificateFiles { sums, unshared, removed }: &CertificateFiles) -> Self {
        Self {
            sums: Vec::from_iter(sums.clone()),
            unshared: unshared.iter().map(ToString::to_string).collect(),
            removed: removed.clone(),
        }
    }

    pub(super) fn decode(self) -> CertificateFiles {
        let unshared = self.unshared.iter().take(MAX_UNSHARED).map(|path| sanitize_text(path));
        CertificateFiles {
            sums: BTreeMap::from_iter(self.sums),
            unshared: unshared.collect(),
            removed: self.removed.into_iter().take(MAX_REMOVED).collect(),
        }
    }
}
