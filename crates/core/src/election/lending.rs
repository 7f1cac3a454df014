//! The master's side of `vipward divert`: it lends a group's new connections to one node at a time (rule: loan).
//!
//! A loan lasts only while its holder asks for it in every heartbeat, so a silent node loses it.

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::election::defect::Defect;
use crate::election::group::{Group, Role};
use crate::protocol::diversion::{CHALLENGE_PORT, DivertedPorts, LoanGrant, LoanReport};
use crate::protocol::output::Output;
use crate::protocol::types::NodeId;

impl Group {
    /// The last report of this node or of a reachable peer.
    pub(crate) fn loan_of(&self, shared: &Shared, node: NodeId) -> LoanReport {
        if node == shared.config.me {
            return self.loan;
        }

        let mut groups = shared.live_beat(node).into_iter().flat_map(|beat| &beat.groups);
        groups.find(|beat| beat.group == self.id).map(|beat| beat.loan).unwrap_or_default()
    }

    /// What `node` serves worse than `master` on the challenge's port.
    #[fault(WorseNodeBorrows = None)]
    pub(crate) fn defect_for_loan(
        &self,
        shared: &Shared,
        node: NodeId,
        master: NodeId,
    ) -> Option<Defect> {
        let is_weakened =
            shared.failing_weight(self.id, node) > shared.failing_weight(self.id, master);
        self.defect_in_service(shared, node, master)
            .or(is_weakened.then_some(Defect::WeightedCheck))
    }

    /// Grants, narrows or revokes the loan.
    pub(crate) fn lend(&mut self, cx: &mut Cx<'_>) {
        let shared = &*cx.shared;
        let holder = self.loan.grant.map(|grant| grant.holder);
        let grant = holder
            .into_iter()
            .chain(self.standbys(shared, None))
            .filter(|_| matches!(self.role, Role::Master(_)))
            .find_map(|node| self.grant_for(shared, node));

        if grant != self.loan.grant {
            self.loan.grant = grant;
            cx.shared.beat_now = true;
            cx.out.push(Output::UpdateBridge);
        }
    }

    fn grant_for(&self, shared: &Shared, holder: NodeId) -> Option<LoanGrant> {
        let (me, wanted) = (shared.config.me, self.loan_of(shared, holder).wanted);
        if wanted == DivertedPorts::None {
            return None;
        }
        if holder == me {
            return Some(LoanGrant { holder, ports: wanted, is_in_effect: true });
        }
        // Suspending a loan is harmless, so one failed handshake suffices.
        if !self.accepts_connections(shared, holder)
            || shared.fails_reachable_pool(holder, self.id)
            || self.defect_for_loan(shared, holder, me).is_some()
        {
            return None;
        }

        // A node with an expired certificate must be able to renew it.
        let ports = match self.certificate_defect(shared, holder, me) {
            Some(_) => DivertedPorts::Challenge,
            None => wanted,
        };
        let is_in_effect = self.bridging.to == Some(holder)
            && self.bridging.diverted >= ports
            && (ports == DivertedPorts::All || self.bridging.ports.contains(&CHALLENGE_PORT));
        Some(LoanGrant { holder, ports, is_in_effect })
    }
}
