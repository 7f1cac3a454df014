//! The stored form of the history with which configurations are compared three ways (rule: missed change).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vipward_core::{
    Base, ChangeHistory, EqualInput, NodeId, OwnRevision, PlannedAbsence, Revision,
};

use super::file::ReferenceState;

/// Release 0.3.0 drops this entry when it starts, so the history is unknown after a downgrade.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct HistoryState {
    revision: u64,
    digest: String,
    contents: String,
    /// By the peer's name.
    bases: BTreeMap<String, BaseState>,
    current_under: Option<ReferenceState>,
    absence: Option<AbsenceState>,
    /// Revisions, by the peer's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    successors: BTreeMap<String, u64>,
    has_protected_change: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    equal_inputs: Vec<EqualInputState>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct EqualInputState {
    nodes: [String; 2],
    name: String,
}

impl EqualInputState {
    fn encode(EqualInput { nodes: pair, name }: &EqualInput, nodes: &[String]) -> Option<Self> {
        let [first, second] = pair.map(|node| nodes.get(node.index()).cloned());
        Some(Self { nodes: [first?, second?], name: name.to_string() })
    }

    fn decode(&self, nodes: &[String]) -> Option<EqualInput> {
        let id = |name: &String| u8::try_from(nodes.iter().position(|node| node == name)?).ok();
        let [first, second] = self.nodes.each_ref().map(id);
        Some(EqualInput::new(NodeId(first?), NodeId(second?), self.name.as_str().into()))
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct BaseState {
    revision: u64,
    contents: String,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum AbsenceState {
    Maintenance,
    Stop { contents: String },
}

impl HistoryState {
    /// `None` if the node has never scanned its files. `nodes` are the names behind the core's IDs.
    pub(super) fn encode(history: &ChangeHistory, nodes: &[String]) -> Option<Self> {
        let own = history.own?;
        let bases = history.bases.iter().filter_map(|base| {
            let state =
                BaseState { revision: base.revision.0, contents: base.contents.to_string() };
            Some((nodes.get(base.peer.index())?.clone(), state))
        });
        let successors = history
            .successors
            .iter()
            .filter_map(|(peer, revision)| Some((nodes.get(peer.index())?.clone(), revision.0)));
        let absence = history.absence.map(|absence| match absence {
            PlannedAbsence::Maintenance => AbsenceState::Maintenance,
            PlannedAbsence::Stop { contents } => {
                AbsenceState::Stop { contents: contents.to_string() }
            }
        });

        Some(Self {
            revision: own.revision.0,
            digest: own.digest.to_string(),
            contents: own.contents.to_string(),
            bases: bases.collect(),
            current_under: history.current_under.map(ReferenceState::encode),
            absence,
            successors: successors.collect(),
            has_protected_change: history.has_protected_change,
            equal_inputs: (history.equal_inputs.iter())
                .filter_map(|input| EqualInputState::encode(input, nodes))
                .collect(),
        })
    }

    pub(super) fn decode(&self, nodes: &[String]) -> Option<ChangeHistory> {
        let (digest, contents) = (self.digest.parse().ok()?, self.contents.parse().ok()?);
        let bases = (0..=u8::MAX).map(NodeId).zip(nodes).filter_map(|(peer, name)| {
            let base = self.bases.get(name)?;
            Some(Base {
                peer,
                revision: Revision(base.revision),
                contents: base.contents.parse().ok()?,
            })
        });
        let absence = self.absence.as_ref().and_then(|absence| match absence {
            AbsenceState::Maintenance => Some(PlannedAbsence::Maintenance),
            AbsenceState::Stop { contents } => {
                Some(PlannedAbsence::Stop { contents: contents.parse().ok()? })
            }
        });
        let successors = (0..=u8::MAX)
            .map(NodeId)
            .zip(nodes)
            .filter_map(|(peer, name)| Some((peer, Revision(*self.successors.get(name)?))));

        Some(ChangeHistory {
            own: Some(OwnRevision { revision: Revision(self.revision), digest, contents }),
            bases: bases.collect(),
            current_under: self.current_under.as_ref().and_then(ReferenceState::decode),
            absence,
            successors: successors.collect(),
            has_protected_change: self.has_protected_change,
            equal_inputs: self
                .equal_inputs
                .iter()
                .filter_map(|input| input.decode(nodes))
                .collect(),
        })
    }
}
