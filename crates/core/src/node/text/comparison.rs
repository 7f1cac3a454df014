//! Advice about a node that serves worse than a peer.

use super::entries;
use super::verdict::Advice;
use crate::election::defect::Defect;
use crate::election::group::Group;
use crate::node::Node;
use crate::protocol::certificate::CertificateState;
use crate::protocol::history::ChangedSide;
use crate::protocol::types::NodeId;

const CHECK_REMEDY: &str =
    "check the load balancer's error log, its last change and its access to the backends";

impl Node {
    pub(super) fn on_weaker_node(
        &self,
        group: &Group,
        node: NodeId,
        better: NodeId,
        advice: &mut Advice,
    ) {
        let Some(defect) = group.defect(&self.shared, node, better) else {
            return self.on_weighted_failure(node, advice);
        };

        let name = self.shared.config.name(node);
        let remedy = match defect {
            Defect::Check(_) | Defect::WeightedCheck => CHECK_REMEDY,
            Defect::Link => {
                "check that interface's network, and the firewall for its heartbeat link"
            }
            Defect::Certificate(_, CertificateState::Wrong) => {
                "install a certificate for that name, and reload the load balancer"
            }
            Defect::Certificate(_, CertificateState::Untrusted) => {
                "install the certificate with its full chain, or add a private CA to the system's trust store, and \
                 reload the load balancer"
            }
            Defect::Pool(_) => {
                "check that pool's addresses, and the firewalls in front of it; list an intended difference in `site.ignore`"
            }
            Defect::Port(_) => {
                "open that port in the firewalls; list an intended difference in `site.ignore`"
            }
            Defect::Termination => {
                "`sudo vipward status` shows the notice; do not stop that machine while the other has a notice too"
            }
            Defect::CertificateFile(_) => "copy that file, and reload the load balancer",
            Defect::Certificate(..) => {
                "install the renewed certificate, and reload the load balancer"
            }
        };
        advice.add_cause(format!("{name} {defect}"));
        advice.add_remedy(self.advise_on(&[node]).text(remedy));
    }

    /// Adds advice for a master that keeps the group although a comparative check counts against it.
    pub(super) fn on_errors(&self, group: &Group, master: NodeId, advice: &mut Advice) {
        let (name, group_name) = (self.shared.config.name(master), self.group_name(group));
        let report = group.comparison_of(&self.shared, master);
        if report.checks.iter().all(|check| !check.is_failing)
            && let Some(better) = self.standby_with_better_certificate(group, master)
        {
            self.on_weaker_node(group, master, better, advice);
            let is_better = |node| node == better;
            return advice.add_remedy(self.advise_switchover("or ", group, master, is_better));
        }

        if let Some(failure) = report.failure {
            advice.add_cause(format!("{name} is failing check {failure}"));
        }
        advice.add_remedy(self.advise_on(&[master]).text(CHECK_REMEDY));

        let minutes = group.comparison.pause_left(self.shared.now).as_secs().div_ceil(60);
        if minutes > 0 {
            advice.add_cause(format!(
                "errors have already moved {group_name} within the last hour, so it stays for {minutes} min"
            ));
            let passes = |node| group.passes_comparative_checks(&self.shared, node);
            advice.add_remedy(self.advise_switchover(
                "unless the cause is overload: ",
                group,
                master,
                passes,
            ));
        }
    }

    fn standby_with_better_certificate(&self, group: &Group, master: NodeId) -> Option<NodeId> {
        let shared = &self.shared;
        let mut standbys = group.standbys(shared, Some(master));
        standbys.find(|standby| shared.certificate_worse_on(master, *standby).is_some())
    }

    /// Adds advice for a master whose comparative check fails without counting against it.
    pub(super) fn on_site_failure(&self, group: &Group, master: NodeId, advice: &mut Advice) {
        let shared = &self.shared;
        let name = shared.config.name(master);
        advice.add_remedy(
            self.advise(format!("check the backends, and the load balancer's error log on {name}")),
        );

        for check in
            group.comparison_of(shared, master).checks.iter().filter(|check| check.is_failing)
        {
            let passes = |node: &NodeId| {
                let reports = group.comparison_of(shared, *node).checks;
                reports.iter().any(|report| {
                    report.name == check.name && report.is_passing && report.passes.is_some()
                })
            };
            let Some(standby) = group.standbys(shared, Some(master)).find(passes) else {
                advice.add_cause(format!("check {} fails, and no standby passes it", check.name));
                continue;
            };

            advice.add_cause(format!(
                "check {} fails on {name}; {} passes it, but might not serve the clients any better",
                check.name,
                shared.config.name(standby)
            ));
            let condition = format!("if only {name} cannot reach the backends: ");
            advice.add_remedy(
                self.advise_switchover(&condition, group, master, |node| passes(&node)),
            );
        }
    }

    /// Names a change that clients no longer get, because a comparative check moved the group to a node without it.
    pub(super) fn on_reverted_change(&self, group: &Group, advice: &mut Advice) {
        let shared = &self.shared;
        let Some(master) = self.master(group, shared.now) else { return };

        let has_own_change = |node: &NodeId| {
            matches!(
                shared.side_changed_between(*node, master),
                Some(ChangedSide::Node | ChangedSide::Both)
            )
        };
        let standbys = group.standbys(shared, Some(master));
        let mut former_masters =
            standbys.filter(|node| group.comparison_of(shared, *node).has_yielded);
        let Some(former) = former_masters.find(has_own_change) else { return };

        let comparison = shared.consistency.comparison();
        let found = comparison
            .filter(|comparison| [former, master].contains(&comparison.with))
            .and_then(|comparison| comparison.found.as_ref());
        let details = found.map(|found| format!(", in {}", entries(found))).unwrap_or_default();
        advice.add_cause(format!(
            "the failover has reverted a change that only {} has{details}",
            shared.config.name(former)
        ));
    }
}
