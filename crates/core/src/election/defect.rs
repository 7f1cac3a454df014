//! Finds what would make a standby serve worse than the master (rule: weaker standby).
//!
//! A defect blocks planned moves, unless they are forced. It never blocks a failover.

use std::fmt;
use std::sync::Arc;

use vipward_faults::fault;

use crate::cluster::shared::Shared;
use crate::election::group::Group;
use crate::protocol::certificate::CertificateState;
use crate::protocol::comparison::{CheckReport, ComparisonReport};
use crate::protocol::facts::Fact;
use crate::protocol::history::ChangedSide;
use crate::protocol::types::NodeId;

/// A problem that a standby has, and that the master is known not to have.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Defect {
    /// The comparative check with this name is not passing.
    Check(Arc<str>),
    /// The certificate with this name is worse than the other node's.
    Certificate(Arc<str>, CertificateState),
    /// This file is missing from a directory of certificates.
    CertificateFile(Arc<str>),
    /// No server of the pool with this name is reachable.
    Pool(Arc<str>),
    /// The other node cannot connect to this client port.
    Port(u16),
    /// The heartbeat link on a VIP's interface is down (rule: lost link).
    Link,
    /// A weighted check is not passing, even if it only reports.
    WeightedCheck,
    /// The cloud will stop the machine within an hour. This counts whether or not it will also stop the other node.
    Termination,
}

/// A phrase that follows the standby's name.
impl fmt::Display for Defect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Check(name) => write!(formatter, "is not passing check {name}"),
            Self::Certificate(name, CertificateState::Wrong) => {
                write!(formatter, "has a wrong certificate ({name})")
            }
            Self::Certificate(name, CertificateState::Untrusted) => {
                write!(formatter, "has an untrusted certificate ({name})")
            }
            Self::CertificateFile(path) => write!(formatter, "lacks the certificate {path}"),
            Self::Certificate(name, _) => write!(formatter, "has an expired certificate ({name})"),
            Self::Pool(name) => {
                write!(formatter, "reaches no server of pool {name}, which a peer reaches")
            }
            Self::Port(port) => {
                write!(formatter, "accepts no connections to port {port}, which is open on a peer")
            }
            Self::WeightedCheck => formatter.write_str("is not passing a weighted check"),
            Self::Termination => formatter.write_str("will be stopped by the cloud within an hour"),
            Self::Link => formatter.write_str("reaches no peer through the VIP's interface"),
        }
    }
}

impl Group {
    pub(crate) fn defect(
        &self,
        shared: &Shared,
        standby: NodeId,
        master: NodeId,
    ) -> Option<Defect> {
        let certificate = || self.certificate_defect(shared, standby, master);
        let termination = || shared.is_terminating(standby).then_some(Defect::Termination);
        self.defect_in_service(shared, standby, master).or_else(certificate).or_else(termination)
    }

    /// Whether `standby` is worse than `master` in more than a certificate, a port or a pool that the site's GET does not
    /// use. A comparative check without a result is no evidence of that.
    pub(crate) fn fails_whole_site(
        &self,
        shared: &Shared,
        standby: NodeId,
        master: NodeId,
    ) -> bool {
        let (of_standby, of_master) =
            (self.comparison_of(shared, standby), self.comparison_of(shared, master));
        let passes_on_master = |check: &CheckReport| {
            of_master.checks.iter().any(|report| report.name == check.name && report.is_passing)
        };
        let mut lost =
            of_standby.lost_facts.into_iter().chain(of_standby.diverted_pool.map(Fact::Pool));

        shared.failing_weight(self.id, standby) > shared.failing_weight(self.id, master)
            || self.has_lost_link(shared, standby) && !self.has_lost_link(shared, master)
            || of_standby.checks.iter().any(|check| check.is_failing && passes_on_master(check))
            || lost.any(|fact| shared.facts.is_main(&fact) && !of_master.lost_facts.contains(&fact))
    }

    /// A defect that also concerns clients without TLS.
    pub(super) fn defect_in_service(
        &self,
        shared: &Shared,
        standby: NodeId,
        master: NodeId,
    ) -> Option<Defect> {
        let has_lost_link =
            self.has_lost_link(shared, standby) && !self.has_lost_link(shared, master);
        let check = || self.check_failing_only_on(shared, standby, master).map(Defect::Check);
        let fact = || self.fact_lost_on(shared, standby, master);

        has_lost_link.then_some(Defect::Link).or_else(fact).or_else(check)
    }

    pub(crate) fn certificate_defect(
        &self,
        shared: &Shared,
        standby: NodeId,
        master: NodeId,
    ) -> Option<Defect> {
        let file =
            || shared.certificate_file_missing_on(standby, master).map(Defect::CertificateFile);
        let worse = shared.certificate_worse_on(standby, master);
        worse.map(|(name, state)| Defect::Certificate(name, state)).or_else(file)
    }

    /// A pool or a port that `node` has lost, and `other` has not (rule: lost fact).
    #[fault(PlannedMoveIgnoresFacts = None)]
    pub(crate) fn fact_lost_on(
        &self,
        shared: &Shared,
        node: NodeId,
        other: NodeId,
    ) -> Option<Defect> {
        let of_other = self.comparison_of(shared, other).lost_facts;
        let ComparisonReport { lost_facts, diverted_pool, .. } = self.comparison_of(shared, node);
        let mut lost = lost_facts.into_iter().chain(diverted_pool.map(Fact::Pool));
        let pool = lost.find_map(|fact| match &fact {
            Fact::Pool(name) if !of_other.contains(&fact) => Some(Defect::Pool(Arc::clone(name))),
            Fact::Pool(_) | Fact::Port { .. } => None,
        });

        pool.or_else(|| {
            of_other.iter().find_map(|fact| match fact {
                Fact::Port { port, node: tested } if **tested == *shared.config.name(node) => {
                    Some(Defect::Port(*port))
                }
                Fact::Pool(_) | Fact::Port { .. } => None,
            })
        })
    }

    /// A defect that the load balancer's files can cause.
    pub(crate) fn defect_of_change(
        &self,
        shared: &Shared,
        node: NodeId,
        other: NodeId,
    ) -> Option<Defect> {
        let defect = self
            .defect(shared, node, other)
            .filter(|defect| !matches!(defect, Defect::Link | Defect::Termination));
        defect.or_else(|| self.symptom_of_change(shared, node, other))
    }

    /// A result that is too weak to count against a node, unless the node has a change that `other` lacks.
    #[fault(ChangeSymptomIgnored = None)]
    pub(super) fn symptom_of_change(
        &self,
        shared: &Shared,
        node: NodeId,
        other: NodeId,
    ) -> Option<Defect> {
        shared.side_changed_between(node, other).filter(|side| *side != ChangedSide::Master)?;

        let is_weakened = shared.is_weakened(self.id, node) && !shared.is_weakened(self.id, other);
        is_weakened.then_some(Defect::WeightedCheck)
    }

    /// A comparative check that passes on `other`, but not on `node`.
    #[fault(PlannedMoveIgnoresErrors = None)]
    pub(crate) fn check_failing_only_on(
        &self,
        shared: &Shared,
        node: NodeId,
        other: NodeId,
    ) -> Option<Arc<str>> {
        let passes_on_other = |name: &Arc<str>| {
            let reports = self.comparison_of(shared, other).checks;
            reports.iter().any(|report| report.name == *name && report.is_passing)
        };

        let reports = self.comparison_of(shared, node).checks.into_iter();
        reports.filter(|report| !report.is_passing).map(|report| report.name).find(passes_on_other)
    }

    /// A comparative check whose last run with the loaded configuration has passed on `node`, but not on `other`.
    pub(super) fn check_last_passed_only_on(
        &self,
        shared: &Shared,
        node: NodeId,
        other: NodeId,
    ) -> Option<Arc<str>> {
        let has_passed = |report: &CheckReport| report.is_passing && report.passes.is_some();
        let passed_on_node = self.comparison_of(shared, node).checks.into_iter().filter(has_passed);
        let of_other = self.comparison_of(shared, other).checks;

        passed_on_node
            .map(|report| report.name)
            .find(|name| of_other.iter().any(|report| report.name == *name && !has_passed(report)))
    }

    /// Whether no comparative check is failing or unknown on `node`.
    pub(crate) fn passes_comparative_checks(&self, shared: &Shared, node: NodeId) -> bool {
        self.comparison_of(shared, node).checks.iter().all(|report| report.is_passing)
    }
}

impl Shared {
    /// Whether two load balancers have the same files and have loaded the same version, so that both show a maintenance
    /// page or neither does. Being in sync is not enough, because it allows one node to have reloaded first.
    #[fault(MaintenancePageCounts = true)]
    pub(super) fn run_same_configuration(&self, node: NodeId, other: NodeId) -> bool {
        let configuration = |node| match node == self.config.me {
            true => Some((self.contents(), self.load())),
            false => self.live_beat(node).map(|beat| (beat.contents, beat.loaded)),
        };
        let loaded_files = |node| match node == self.config.me {
            true => self.host_facts.loaded_files,
            false => self.live_beat(node)?.host_facts.loaded_files,
        };

        configuration(node) == configuration(other)
            && loaded_files(node).zip(loaded_files(other)).is_none_or(|(own, others)| own == others)
    }
}
