//! Wire format of a group's comparative checks.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{CheckReport, ComparativeMove, ComparisonReport, Passes};

use super::facts::{self, WireFact};
use super::site::WireStatus;
use super::{WireError, bounds, micros, sanitize_text};

/// Limit on the checks decoded for one group. Further checks are ignored.
const MAX_CHECKS: usize = 256;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct WireComparison {
    checks: Vec<WireCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost_facts: Vec<WireFact>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diverted_pool: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_yielded: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_move: Option<WireMove>,
}

#[derive(Debug, Deserialize, Serialize)]
struct WireCheck {
    name: String,
    is_passing: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_failing: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unavailable: bool,
    /// The ages of the first and the last of the consecutive passed runs.
    passes_us: Option<(u64, u64)>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_clean_start: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<WireStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    success_age_us: Option<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
struct WireMove {
    term: u64,
    pause_left_us: u64,
}

impl WireComparison {
    /// `None` if the report is empty.
    pub(super) fn encode(report: &ComparisonReport) -> Option<Self> {
        let checks = report.checks.iter().map(|check| WireCheck {
            name: check.name.to_string(),
            is_passing: check.is_passing,
            is_failing: check.is_failing,
            is_unavailable: check.is_unavailable,
            passes_us: check
                .passes
                .map(|passes| (micros(passes.first_age), micros(passes.last_age))),
            has_clean_start: check.passes.is_some_and(|passes| passes.has_clean_start),
            status: check.status.map(WireStatus::encode),
            success_age_us: check.success_age.map(micros),
        });

        (*report != ComparisonReport::default()).then(|| Self {
            checks: checks.collect(),
            failure: report.failure.as_deref().map(str::to_owned),
            lost_facts: report.lost_facts.iter().map(WireFact::encode).collect(),
            diverted_pool: report.diverted_pool.as_deref().map(str::to_owned),
            has_yielded: report.has_yielded,
            last_move: report
                .last_move
                .map(|last| WireMove { term: last.term.0, pause_left_us: micros(last.pause_left) }),
        })
    }

    pub(super) fn decode(self) -> Result<ComparisonReport, WireError> {
        let checks = self.checks.iter().take(MAX_CHECKS).map(|check| CheckReport {
            name: sanitize_text(&check.name),
            is_passing: check.is_passing,
            is_failing: check.is_failing,
            is_unavailable: check.is_unavailable,
            passes: check.passes_us.map(|(first, last)| Passes {
                first_age: Duration::from_micros(first),
                last_age: Duration::from_micros(last),
                has_clean_start: check.has_clean_start,
            }),
            status: check.status.map(WireStatus::decode),
            success_age: check.success_age_us.map(Duration::from_micros),
        });
        let last_move = self.last_move.map(|last| {
            let pause_left = Duration::from_micros(last.pause_left_us);
            bounds::term(last.term).map(|term| ComparativeMove { term, pause_left })
        });

        Ok(ComparisonReport {
            checks: checks.collect(),
            failure: self.failure.as_deref().map(sanitize_text),
            lost_facts: facts::decode(&self.lost_facts).map(|report| report.fact).collect(),
            diverted_pool: self.diverted_pool.as_deref().map(sanitize_text),
            has_yielded: self.has_yielded,
            last_move: last_move.transpose()?,
        })
    }
}
