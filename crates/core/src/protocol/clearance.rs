//! The one answer to "may an operator go on?".
//!
//! `status` prints it as a caution, `wait` waits for it, `switchover` and `maintenance on` advise by it, and a stopping
//! daemon logs it.

use vipward_faults::fault;

use crate::protocol::status::{GroupStatus, Status};
use crate::protocol::types::{GroupId, NodeId};
use crate::protocol::verdict::{Finding, Outage, Risk, Verdict};

/// Whether a rolling change may continue with any node, and otherwise what it must wait for. Sorts strictest last.
#[derive(
    Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, strum::EnumString, strum::IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Clearance {
    /// The operator may go on.
    Granted,
    /// A test of the site fails. The operator may have intended that, as with a maintenance page.
    AwaitsChecks,
    /// No standby would take over promptly.
    AwaitsStandby,
    /// No master is known to serve all of the group's traffic reliably.
    AwaitsMaster,
}

impl Clearance {
    /// The name used in JSON documents.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Risk {
    pub(crate) fn clearance(self) -> Clearance {
        match self {
            // Waiting cannot end these risks, and the change that is being rolled out may be their remedy.
            Self::SingleBalancer
            | Self::BadCertificate { .. }
            | Self::LostFact { .. }
            | Self::FailoverDue { .. }
            | Self::TooFewServers => Clearance::Granted,
            // Behind a firewall that admits only clients, this risk is permanent.
            Self::Unanswered { .. } => Clearance::Granted,
            Self::WeakerStandby { .. } => Clearance::AwaitsChecks,
            Self::NoStandby | Self::Damped => Clearance::AwaitsStandby,
            Self::NoMaster
            | Self::Restarts
            | Self::Moving { .. }
            | Self::ClaimsFail { .. }
            | Self::MasterUnreachable
            | Self::Unverified
            | Self::StalledWorkers => Clearance::AwaitsMaster,
        }
    }
}

impl Finding {
    pub(crate) fn clearance(&self) -> Clearance {
        match self {
            Self::Ok { .. } => Clearance::Granted,
            Self::AtRisk { risk, .. } => risk.clearance(),
            Self::Down(Outage::ProbeFails { .. } | Outage::SiteFails { .. }) => {
                Clearance::AwaitsChecks
            }
            Self::Down(_) | Self::CutOff { .. } | Self::Refused { .. } => Clearance::AwaitsMaster,
        }
    }
}

/// Why a group needs a node or its load balancer, now or soon.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Need {
    /// The node is the master.
    Master,
    /// The cloud may still deliver traffic to the node.
    Traffic,
    /// The group's verdict shows no other node that serves it reliably.
    NoReliableMaster,
    /// Without the node's vote, the master would release the VIPs.
    Vote,
    /// A weighted check is not passing on the given master, which may be unable to serve.
    WeakMaster(NodeId),
    /// The group can fail back to the node.
    Failback,
    /// Only the node's heartbeats show whether its traffic has left, and they do not arrive.
    Unknown,
}

impl Status {
    /// A group that needs the load balancer on `node`, and why; `None` if it can be stopped.
    #[must_use]
    pub fn need_for(&self, node: NodeId) -> Option<(GroupId, Need)> {
        let is_unheard = self.peers.iter().any(|peer| peer.node == node && !peer.is_heard);
        self.groups.iter().find_map(|group| {
            let verdict = self.verdict.iter().find(|verdict| verdict.group == group.group)?;
            let need = need(group, verdict, node).or(is_unheard.then_some(Need::Unknown))?;
            Some((group.group, need))
        })
    }
}

#[fault(StoppableWithTraffic if verdict.departing.contains(&node) = None)]
fn need(group: &GroupStatus, verdict: &Verdict, node: NodeId) -> Option<Need> {
    // A node that is no standby may still have the VIPs from an earlier configuration.
    let is_uninvolved = verdict.able.iter().all(|standby| standby.node != node)
        && verdict.finding.served_by().is_some_and(|holder| holder != node);

    if group.master == Some(node) {
        Some(Need::Master)
    } else if verdict.departing.contains(&node) {
        Some(Need::Traffic)
    } else if is_uninvolved {
        verdict.required.contains(&node).then_some(Need::Vote)
    } else if verdict.clearance == Clearance::AwaitsMaster {
        Some(Need::NoReliableMaster)
    } else if verdict.required.contains(&node) {
        Some(Need::Vote)
    } else if group.preemption.as_ref().is_some_and(|preemption| preemption.by.contains(&node)) {
        Some(Need::Failback)
    } else {
        group.master.filter(|_| group.is_master_weakened).map(Need::WeakMaster)
    }
}
