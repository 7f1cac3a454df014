//! Wire format of the results for pools and ports.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{Fact, FactReport};

use super::{micros, sanitize_text};

/// Limit on the entries decoded from one list.
const MAX_FACTS: usize = 128;

/// Has either `pool`, or `port` and `node`. A kind of fact that a later release has added is ignored.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct WireFact {
    #[serde(skip_serializing_if = "Option::is_none")]
    pool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pass_age_us: Option<u64>,
}

impl WireFact {
    pub(super) fn encode(fact: &Fact) -> Self {
        match fact {
            Fact::Pool(name) => Self { pool: Some(name.to_string()), ..Self::default() },
            Fact::Port { port, node } => {
                Self { port: Some(*port), node: Some(node.to_string()), ..Self::default() }
            }
        }
    }

    pub(super) fn encode_report(FactReport { fact, pass_age }: &FactReport) -> Self {
        Self { pass_age_us: pass_age.map(micros), ..Self::encode(fact) }
    }

    fn decode(&self) -> Option<FactReport> {
        let fact = match &self.pool {
            Some(name) => Fact::Pool(sanitize_text(name)),
            None => Fact::Port { port: self.port?, node: sanitize_text(self.node.as_ref()?) },
        };
        Some(FactReport { fact, pass_age: self.pass_age_us.map(Duration::from_micros) })
    }
}

pub(super) fn decode(facts: &[WireFact]) -> impl Iterator<Item = FactReport> {
    facts.iter().filter_map(WireFact::decode).take(MAX_FACTS)
}
