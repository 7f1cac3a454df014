//! Messages that explain why a node is not eligible to become master, and what would change that.

use std::time::Duration;

use super::entries;
use super::remedy::Remedy;
use crate::election::group::Group;
use crate::node::Node;
use crate::node::bootstrap::BootstrapBlocker;
use crate::node::standing::{ComparisonResult, MissingInput};
use crate::protocol::input::Mismatch;
use crate::protocol::remedy::Action;
use crate::protocol::types::{Holder, NodeId, Standing, Timestamp};
use crate::protocol::warning::{Warning, WarningName};

/// What a node is waiting for before it can join the cluster, and the remedy if an operator can help.
pub(super) struct PendingCondition {
    pub(super) why: String,
    pub(super) remedy: Option<Remedy>,
}

impl PendingCondition {
    fn with_remedy(why: impl Into<String>, remedy: Remedy) -> Self {
        Self { why: why.into(), remedy: Some(remedy) }
    }

    /// A reason for waiting that has no separate remedy: either the wait ends automatically, or `why` includes the
    /// remedy.
    fn transient(why: impl Into<String>) -> Self {
        Self { why: why.into(), remedy: None }
    }

    fn into_message(self) -> String {
        match self.remedy {
            Some(remedy) => format!("{}: {remedy}", self.why),
            None => self.why,
        }
    }
}

impl Node {
    /// Why this node is ineligible or ranks behind others, in one sentence.
    pub(crate) fn standing_reason(&self, now: Timestamp) -> Option<String> {
        match self.shared.standing {
            Standing::Joining => Some(self.why_joining(now).into_message()),
            Standing::Quarantined => Some(self.why_quarantined()),
            Standing::Maintenance => Some(
                "maintenance mode is enabled; `sudo vipward maintenance off` disables it".into(),
            ),
            Standing::Probation => Some(self.why_on_probation()),
            Standing::Ready if self.shared.is_witness() || self.shared.is_in_sync() => None,
            Standing::Ready => Some(format!(
                "its configuration differs from {}, so it becomes master only if no node in sync is \
                 available; {}",
                self.drift_baseline(self.shared.config.me),
                self.drift_remedy(self.shared.config.me)
            )),
        }
    }

    fn why_on_probation(&self) -> String {
        let probation = self.shared.config.probation.as_secs_f64();
        if self.shared.assessment().is_up_to_date {
            return format!(
                "on probation: it ranks last in elections until it has been healthy for {probation}s"
            );
        }
        let me = self.shared.config.name(self.shared.config.me);
        format!(
            "on probation, and its configuration differs from the reference: it ranks last in elections until \
             it has been in sync and healthy for {probation}s; {}, or override with `sudo vipward admit {me}`",
            self.drift_remedy(self.shared.config.me)
        )
    }

    /// Why this node is still joining, with the remedy.
    pub(super) fn why_joining(&self, now: Timestamp) -> PendingCondition {
        let mut refusals = self.shared.refusals(Duration::ZERO);
        if let Some((node, differs)) = refusals.find(|(_, differs)| *differs != Mismatch::List) {
            return PendingCondition::with_remedy(
                format!("{} {}", self.shared.config.name(node), differs.predicate()),
                self.mismatch_remedy(&[node], differs),
            );
        }
        if !self.shared.members.agreed {
            return self
                .why_no_membership(&self.bootstrap_blocker().unwrap_or(BootstrapBlocker::Arbiter));
        }

        let alone = PendingCondition::with_remedy(
            "it has no quorum yet",
            self.bootstrap_here(
                "check the links and the other daemons; if those nodes are permanently gone, run ",
            ),
        );
        if self.shared.is_witness() {
            return alone;
        }

        match self.compare_with_reference(now) {
            ComparisonResult::Wait(MissingInput::Terms) => {
                match self.shared.arbiter_problem_message() {
                    Some(unfit) => PendingCondition::transient(format!(
                        "its state directory was empty, and {unfit}"
                    )),
                    None => PendingCondition::with_remedy(
                        "its state directory was empty, so it needs the current term from its peers",
                        self.advise("start the nodes that are down"),
                    ),
                }
            }
            ComparisonResult::Wait(MissingInput::Agreement) => {
                PendingCondition::transient("it is adopting the cluster membership")
            }
            ComparisonResult::Wait(MissingInput::Scan) => PendingCondition::with_remedy(
                "its configuration is still being scanned or synced",
                self.advise_here("wait; if a sync was interrupted, run ")
                    .run(Action::RecoverSync)
                    .text(" on that node"),
            ),
            ComparisonResult::Wait(MissingInput::Disk) => {
                PendingCondition::transient("it is writing its state file")
            }
            ComparisonResult::Wait(MissingInput::Balancers) => PendingCondition::transient(
                "its configuration differs from the reference and there is no master, so it is waiting for the \
                 other load balancers",
            ),
            ComparisonResult::Wait(MissingInput::Majority)
            | ComparisonResult::New
            | ComparisonResult::Admitted
            | ComparisonResult::ColdStart
            | ComparisonResult::Class(_) => alone,
        }
    }

    /// `start`, followed by the command that bootstraps the cluster on this node.
    pub(super) fn bootstrap_here(&self, start: impl Into<String>) -> Remedy {
        self.advise_here(start).run(Action::Bootstrap).text(" here")
    }

    /// Why this node has not joined or bootstrapped a cluster yet, with the remedy.
    fn why_no_membership(&self, blocker: &BootstrapBlocker) -> PendingCondition {
        let shared = &self.shared;
        let names = |nodes: &[NodeId]| {
            nodes.iter().map(|node| shared.config.name(*node)).collect::<Vec<_>>().join(", ")
        };

        match blocker {
            BootstrapBlocker::Elsewhere(node) => {
                let name = shared.config.name(*node);
                let start = format!(
                    "add this node and reload {name}; only if the other members are permanently gone, run "
                );
                let remedy = if shared.other_cluster().has_running_member(*node) {
                    let command = self.advise(start).at(&[*node]).run(Action::Bootstrap);
                    command.text(format!(" on {name}, with this [[nodes]] in its file"))
                } else {
                    self.bootstrap_here(start)
                };
                PendingCondition::with_remedy(format!("{name} does not list this node in [[nodes]]"), remedy)
            }
            BootstrapBlocker::Departed(name) => PendingCondition::with_remedy(
                format!(
                    "{name}, which is no longer in this file, belongs to a cluster with a different membership"
                ),
                self.bootstrap_here(
                    "change that cluster's [[nodes]] one node at a time until it matches this file; only if its \
                     nodes are permanently gone, run ",
                ),
            ),
            BootstrapBlocker::AwaitingPeers(nodes) => PendingCondition::with_remedy(
                "it has no stored state, and is waiting for every node to confirm the cluster membership",
                self.bootstrap_here(format!("start or reload {}; if that is impossible, run ", names(nodes))),
            ),
            BootstrapBlocker::Unverifiable(nodes) => PendingCondition::with_remedy(
                format!(
                    "{} is not running, and no cloud API can show whether a different cluster owns the VIPs",
                    names(nodes)
                ),
                self.advise_here("start it, or run ").run(Action::Bootstrap).text(" if it is permanently gone"),
            ),
            BootstrapBlocker::Served(holder) => {
                let holder = match holder {
                    Holder::Node(node) => {
                        format!("{}, which is unreachable", shared.config.name(*node))
                    }
                    Holder::Outside(id) => format!("{id}, which is not a cluster member"),
                };
                PendingCondition::with_remedy(
                    format!(
                        "a VIP is held by {holder}, so a different cluster with this name may be serving"
                    ),
                    self.bootstrap_here(
                        "to take the VIP over, as when migrating, first stop any vipward or keepalived that manages it \
                         on other machines, then run ",
                    ),
                )
            }
            BootstrapBlocker::UnlistedSender(name) => PendingCondition::with_remedy(
                format!(
                    "{name} treats this node as a voter but is not in [[nodes]], so a different cluster with \
                     this name is running"
                ),
                self.bootstrap_here(format!(
                    "if this node's [[nodes]] is outdated, correct it and reload; if that {name} has been retired, stop \
                     its daemon, and run "
                ))
                .text(" if this node still waits"),
            ),
            BootstrapBlocker::Listening { .. } => PendingCondition::transient(
                "it is checking whether a different cluster lists it as a member",
            ),
            BootstrapBlocker::Unread => PendingCondition::with_remedy(
                "the cloud has not reported the owner of the VIPs yet, so a different cluster with this name \
                 may be serving",
                self.advise_here("see ").run(Action::CheckCloud),
            ),
            BootstrapBlocker::AwaitingRead { .. } => PendingCondition::transient(
                "it is checking whether a different cluster with this name is serving",
            ),
            BootstrapBlocker::Unconfirmed => {
                let reporting: Vec<NodeId> = shared.reporting_peers().collect();
                let missing: Vec<NodeId> =
                    shared.config.peers().filter(|peer| !shared.has_same_list(*peer)).collect();
                if missing.is_empty() {
                    return PendingCondition::transient(
                        "it is confirming the cluster membership with its peers",
                    );
                }
                PendingCondition::with_remedy(
                    format!(
                        "it has no stored state, and only {} confirmed the cluster membership, which may be obsolete",
                        names(&reporting)
                    ),
                    self.bootstrap_here(format!(
                        "start vipward on {} with the same [[nodes]]; if that is impossible and [[nodes]] is current, run ",
                        names(&missing)
                    )),
                )
            }
            BootstrapBlocker::Contested(node) => {
                let name = shared.config.name(*node);
                PendingCondition::with_remedy(
                    format!(
                        "{name} cannot rule out that a cluster with a different membership is running"
                    ),
                    self.bootstrap_here(
                        "if this lasts, check that [[nodes]] is current on all nodes and stop removed machines; if \
                         this node still waits, run ",
                    ),
                )
            }
            BootstrapBlocker::Arbiter if shared.is_arbiter_unconfirmed() => {
                PendingCondition::with_remedy(
                    format!("it has no stored state, and {}", shared.why_arbiter_outdated()),
                    self.unconfirmed_arbiter_remedy(),
                )
            }
            BootstrapBlocker::Arbiter if !shared.has_arbiter() => PendingCondition::with_remedy(
                format!("it has no stored state, and {}", shared.why_arbiter_outdated()),
                self.advise_here("restore access to the storage (")
                    .run(Action::CheckCloud)
                    .then(self.bootstrap_here(" tests it); if that is impossible and [[nodes]] is current, run ")),
            ),
            BootstrapBlocker::Arbiter if !shared.may_arbiter_object() => {
                PendingCondition::transient(
                    "it is confirming the cluster membership with the arbiter",
                )
            }
            BootstrapBlocker::Arbiter => {
                PendingCondition::transient(shared.why_arbiter_outdated().to_string())
            }
            BootstrapBlocker::Other => PendingCondition::transient(
                "it is waiting for a load balancer that can read every VIP to bootstrap the cluster",
            ),
        }
    }

    fn why_quarantined(&self) -> String {
        let me = self.shared.config.name(self.shared.config.me);
        let holder = self.reference_holder().map(|node| self.shared.config.name(node));
        let compared = self.shared.consistency.comparison();
        let found = compared.and_then(|it| Some((it.with, it.found.as_ref()?)));

        let mut sentence = match holder {
            Some(holder) => {
                format!("its configuration differs from the reference, which {holder} has")
            }
            None => {
                "its configuration differs from the reference, which no reachable node has".into()
            }
        };
        if let Some((with, found)) = found.filter(|(_, found)| found.total > 0) {
            let with = self.shared.config.name(with);
            sentence += &format!(", in {}", entries(found));
            if holder != Some(with) {
                sentence += &format!(" from {with}");
            }
        }
        if let Some(failure) = self.shared.consistency.pull_failure() {
            sentence += &format!("; the last repair failed: {failure}");
        }

        let remedy = self.drift_remedy(self.shared.config.me);
        format!("{sentence}; {remedy}; or override with `sudo vipward admit {me}`")
    }

    /// The message for a group that has neither a known master nor an eligible load balancer.
    pub(crate) fn why_no_candidate(&self, group: &Group, now: Timestamp) -> Option<String> {
        let shared = &self.shared;
        let master =
            group.current_master(shared, now).or_else(|| group.master_of_other_voters(shared));
        if master.is_some() || !shared.has_quorum(now) {
            return None;
        }
        if !shared.members.agreed {
            let blocker = self.bootstrap_blocker()?;
            let waits = self.why_no_membership(&blocker).into_message();
            return Some(format!("this node cannot elect a master yet: {waits}"));
        }

        let (mut reasons, mut remedies) = (Vec::new(), Vec::new());
        for index in 0..shared.config.nodes.len() {
            let node = NodeId(u8::try_from(index).unwrap_or(u8::MAX));
            if shared.config.priority(group.id, node).is_none() {
                continue;
            }
            let bar = group.ineligibility(shared, node)?;
            let reason = self.why_unable(group.id, node, &bar);
            reasons.push(format!("{} {reason}", shared.config.name(node)));
            remedies.push(self.remedy(group.id, node, &bar).to_string());
        }

        if reasons.is_empty() {
            return None;
        }
        Some(format!(
            "no node is eligible to become master: {}. Action (any one): {}",
            reasons.join(", "),
            remedies.join("; ")
        ))
    }

    /// A warning for each load balancer in service that its next reboot would quarantine.
    pub(super) fn reboot_warnings(&self) -> Vec<Warning> {
        let shared = &self.shared;
        let in_service = shared.config.members().filter(|node| {
            shared.config.is_balancer(*node)
                && shared.standing_of(*node).is_some_and(Standing::is_eligible)
        });
        let warning =
            |node| Some(WarningName::RebootQuarantine.about(node, self.reboot_warning(node)?));
        in_service.filter_map(warning).collect()
    }

    fn reboot_warning(&self, node: NodeId) -> Option<String> {
        let shared = &self.shared;
        let master = self.first_master()?;
        if !shared.would_reboot_quarantine(node, master)? {
            return None;
        }

        let (name, master_name) = (shared.config.name(node), shared.config.name(master));
        let comparison = shared
            .consistency
            .comparison()
            .filter(|it| [(node, master), (master, node)].contains(&(shared.config.me, it.with)));
        let found = comparison.and_then(|it| it.found.as_ref()).filter(|it| it.total > 0);
        let details = found.map(|it| format!(", in {}", entries(it))).unwrap_or_default();

        // The report of a drift already has the action.
        let has_drift =
            [node, master].into_iter().any(|node| shared.is_consistent(node) == Some(false));
        let action = match has_drift {
            true => String::new(),
            false => format!("; run `sudo vipward diff {master_name}` on {name}"),
        };
        Some(format!(
            "{name} would be quarantined at its next reboot: its configuration differs from that of {master_name}, \
             the master{details}{action}"
        ))
    }
}
