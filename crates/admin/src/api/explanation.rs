//! The document of `explain --json`: its keys are kept.

use serde::{Deserialize, Serialize};
use vipward_core::{Explanation, Priority};

use crate::names::Names;

/// What would follow from each failure in a group, and who may lead it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplainDocument {
    /// The group's name.
    pub group: String,
    /// How it is now.
    pub sentence: String,
    /// Each thing that may fail, and what comes of that; empty while nobody leads.
    pub cases: Vec<CaseDocument>,
    /// Every balancer of the group, in the order in which they would lead.
    pub candidates: Vec<CandidateDocument>,
    /// How the group comes back to its best node after a failover.
    pub back: String,
    /// That the heartbeat interval is several times too long or too short, if it is.
    #[serde(default)]
    pub interval: Option<String>,
}

/// Something that may fail.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CaseDocument {
    /// What fails.
    pub fails: String,
    /// What happens then.
    pub then: String,
}

/// A balancer of the group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CandidateDocument {
    /// Its name.
    pub node: String,
    /// Its priority in the file.
    pub priority: Option<u8>,
    /// Whether it leads, or could.
    pub able: bool,
    /// The same in words, with what unblocks it.
    pub says: String,
}

impl ExplainDocument {
    /// Translates the core's explanation.
    #[must_use]
    pub fn new(explanation: &Explanation, names: &Names, interval: Option<String>) -> Self {
        let Explanation { group, sentence, cases, candidates, back } = explanation;
        let cases = cases
            .iter()
            .map(|case| CaseDocument { fails: case.fails.clone(), then: case.then.clone() });
        let candidates = candidates.iter().map(|candidate| CandidateDocument {
            node: names.node(candidate.node).to_owned(),
            priority: candidate.priority.map(Priority::into),
            able: candidate.able,
            says: candidate.says.to_string(),
        });
        Self {
            group: names.group(*group).to_owned(),
            sentence: sentence.to_string(),
            cases: cases.collect(),
            candidates: candidates.collect(),
            back: back.to_string(),
            interval,
        }
    }
}
