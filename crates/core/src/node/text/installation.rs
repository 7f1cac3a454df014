//! The advice for a new node that is running before AWS has been prepared.
//!
//! That node has no credentials, and a security group may still block its peers. The usual remedies for those symptoms,
//! such as `vipward bootstrap`, would not help.

use super::verdict::Advice;
use crate::election::group::Group;
use crate::node::Node;
use crate::node::bootstrap::BootstrapBlocker;
use crate::protocol::remedy::Action;
use crate::protocol::types::{NodeId, Timestamp};
use crate::protocol::verdict::{Finding, Outage};

impl Node {
    /// Whether a missing preparation of AWS would explain `finding`. The node cannot know whether the script has run.
    pub(super) fn may_await_preparation(&self, group: &Group, finding: &Finding) -> bool {
        let shared = &self.shared;
        let is_waiting =
            matches!(finding, Finding::CutOff { .. } | Finding::Down(Outage::NoMaster { .. }));
        // As in the status's table, this includes the arbiter, which fails before the first preflight ends.
        let is_preflight_failing =
            !shared.preflight_ok() || shared.arbiter_problems.first().is_some();
        let mut kinds = shared.config.group(group.id).into_iter().flat_map(|it| it.kinds());

        is_waiting
            && !shared.members.agreed
            && is_preflight_failing
            && kinds.any(|kind| kind.is_ec2())
            && !self.bootstrap_blocker().is_some_and(|blocker| suggests_other_cluster(&blocker))
    }

    /// The remaining steps of the installation, in order.
    pub(super) fn preparation_advice(&self, now: Timestamp) -> Advice {
        let shared = &self.shared;
        let me = shared.config.name(shared.config.me);
        let mut advice = Advice::default();

        advice.add_cause(format!(
            "{me} is new, and its preflight fails, as it does until AWS has been prepared"
        ));
        advice.add_remedy(self.advise(
            "run prepare-aws.sh in AWS CloudShell; `init` has written it to /etc/vipward on the first node \
             (docs/install.md, step 3)",
        ));
        advice.add_remedy(
            self.advise_here("if AWS is already prepared, ")
                .run(Action::CheckCloud)
                .text(" shows what fails"),
        );

        let absent: Vec<NodeId> =
            shared.config.peers().filter(|peer| !shared.is_reachable(now, *peer)).collect();
        if !absent.is_empty() {
            let names = self.names(&absent);
            advice.add_cause(format!("unreachable: {names}"));
            advice.add_remedy(self.advise(format!(
                "then, on {names}: `sudo vipward init --join --start`; if vipward is already running there, check the \
                 firewalls"
            )));
        }

        advice.safe = Some("do not move the VIPs by hand".into());
        advice
    }
}

/// Whether the blocker has a remedy of its own, which the script would not replace.
fn suggests_other_cluster(blocker: &BootstrapBlocker) -> bool {
    match blocker {
        BootstrapBlocker::Elsewhere(_)
        | BootstrapBlocker::Departed(_)
        | BootstrapBlocker::UnlistedSender(_)
        | BootstrapBlocker::Served(_)
        | BootstrapBlocker::Unconfirmed
        | BootstrapBlocker::Contested(_) => true,
        BootstrapBlocker::AwaitingPeers(_)
        | BootstrapBlocker::Listening { .. }
        | BootstrapBlocker::Unread
        | BootstrapBlocker::Unverifiable(_)
        | BootstrapBlocker::AwaitingRead { .. }
        | BootstrapBlocker::Arbiter
        | BootstrapBlocker::Other => false,
    }
}
