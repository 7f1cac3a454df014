//! Wire format of a group's loan (`vipward divert`).

use serde::{Deserialize, Serialize};
use vipward_core::{DivertedPorts, LoanGrant, LoanReport};

use super::{Names, WireError};

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct WireLoan {
    /// Present if the sender asks for the new connections, and true if it asks for all ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    wants_all_ports: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<WireGrant>,
}

#[derive(Debug, Deserialize, Serialize)]
struct WireGrant {
    holder: String,
    has_all_ports: bool,
    is_in_effect: bool,
}

fn ports(is_all: bool) -> DivertedPorts {
    if is_all { DivertedPorts::All } else { DivertedPorts::Challenge }
}

impl WireLoan {
    /// `None` if the report is empty.
    pub(super) fn encode(report: LoanReport, names: &Names) -> Result<Option<Self>, WireError> {
        let grant = report.grant.map(|grant| {
            Ok::<_, WireError>(WireGrant {
                holder: names.node(grant.holder)?,
                has_all_ports: grant.ports == DivertedPorts::All,
                is_in_effect: grant.is_in_effect,
            })
        });
        let wants_all_ports =
            (report.wanted != DivertedPorts::None).then_some(report.wanted == DivertedPorts::All);

        let loan = Self { wants_all_ports, grant: grant.transpose()? };
        Ok((report != LoanReport::default()).then_some(loan))
    }

    pub(super) fn decode(self, names: &Names) -> LoanReport {
        let grant = self.grant.map(|grant| LoanGrant {
            holder: names.node_id_or_unlisted(&grant.holder),
            ports: ports(grant.has_all_ports),
            is_in_effect: grant.is_in_effect,
        });
        LoanReport { wanted: self.wants_all_ports.map(ports).unwrap_or_default(), grant }
    }
}
