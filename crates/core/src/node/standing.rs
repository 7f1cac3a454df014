//! The state machine for a node's eligibility: Joining, Probation, Ready, Quarantined, Maintenance.
//!
//! rule: rejoin check

use std::sync::Arc;
use std::time::Duration;

use super::Node;
use vipward_faults::fault;

use crate::cluster::consistency::{ConfigClass, History};
use crate::cluster::rejoin::Absence;
use crate::cluster::shared::Cx;
use crate::election::group::{Group, Role};
use crate::protocol::alarm::AlarmName;
use crate::protocol::config::Repair;
use crate::protocol::event::{Event, EventKind};
use crate::protocol::message::Heartbeat;
use crate::protocol::output::Output;
use crate::protocol::types::{Standing, Timestamp};

/// How many heartbeat intervals a configuration change may take to reach all nodes. A node that starts without a master
/// waits at least this long for a master's heartbeat, or for load balancers that have the same new configuration.
const PROPAGATION_HEARTBEATS: u32 = 5;

const DRIFTED_REASON: &str =
    "its configuration differs, but it has missed no change that a master has loaded";

/// The result of comparing this node's configuration with the reference configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum ComparisonResult {
    /// The comparison needs more information.
    Wait(MissingInput),
    /// The cluster is brand new: there is no reference configuration.
    New,
    /// The configuration differs, but an operator has overridden the consistency check for it.
    Admitted,
    /// This node's configuration differs from the reference configuration, but all load balancers have the same new
    /// configuration and there is no master.
    ColdStart,
    /// No exception applies, so the node's class decides.
    Class(ConfigClass),
}

/// What a node still needs before it can compare its configuration with the reference configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MissingInput {
    Majority,
    /// The peers have a different voter list, or are changing theirs.
    Agreement,
    Terms,
    Scan,
    /// The record of a clean stop counts only once it has been removed from the disk.
    Disk,
    Balancers,
}

impl Node {
    /// Makes this node rejoin, and so repeat the configuration consistency check, if it has had no quorum for longer
    /// than `restart_grace`. Runs before each input is applied, so that a late message cannot hide the time without
    /// quorum.
    #[fault(ThawUnnoticed = ())]
    pub(super) fn rejoin_if_isolated(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let applies = match self.shared.standing {
            Standing::Ready | Standing::Probation | Standing::Quarantined => {
                !self.shared.is_witness()
            }
            Standing::Joining | Standing::Maintenance => false,
        };
        let gap = now.since(self.shared.answered_at());
        if applies && gap > self.shared.grace() {
            let reason = "this node had no quorum for longer than restart_grace";
            self.rejoin(now, Absence::Gap(gap), reason, out);
        }
    }

    /// The time at which this node will have had no quorum for too long, unless a quorum answers first.
    /// [`Node::rejoin_if_isolated`] then makes the node repeat the configuration consistency check.
    #[fault(ThawUnnoticed = Timestamp::NEVER)]
    pub(super) fn rejoin_deadline(&self) -> Timestamp {
        match self.shared.standing {
            Standing::Ready | Standing::Probation | Standing::Quarantined
                if !self.shared.is_witness() && !self.shared.electorate.is_single() =>
            {
                self.shared.answered_at() + self.shared.grace() + Duration::from_nanos(1)
            }
            Standing::Ready
            | Standing::Probation
            | Standing::Quarantined
            | Standing::Joining
            | Standing::Maintenance => Timestamp::NEVER,
        }
    }

    /// Returns to the Joining state, in which this node must pass the consistency check again.
    pub(super) fn rejoin(
        &mut self,
        now: Timestamp,
        absence: Absence,
        reason: &str,
        out: &mut Vec<Output>,
    ) {
        self.shared.rejoin.begin(now, absence);
        self.change_standing(now, Standing::Joining, reason, out);
    }

    /// Changes the eligibility state. All transitions go through this function, so that each is logged.
    pub(super) fn change_standing(
        &mut self,
        now: Timestamp,
        to: Standing,
        reason: &str,
        out: &mut Vec<Output>,
    ) {
        let from = std::mem::replace(&mut self.shared.standing, to);
        self.shared.rejoin.record_standing(now, from, to);
        self.shared.beat_now = true;
        if from == to {
            return;
        }

        let reason: Arc<str> = reason.into();
        out.push(Output::Event(Event::node(EventKind::StandingChanged { from, to, reason })));

        self.shared.consistency.enter_standing(to);
        let mut cx = Cx { now, shared: &mut self.shared, out };
        match to {
            // A joining node keeps these alarms until the repeated consistency check has a result.
            Standing::Quarantined | Standing::Joining => {}
            Standing::Maintenance | Standing::Probation | Standing::Ready => {
                cx.clear(AlarmName::Quarantined);
                cx.clear(AlarmName::PullFailed);
            }
        }

        if to == Standing::Ready && !self.groups.iter().any(is_holding) {
            cx.shared.rejoin.finish();
        }

        if to.is_eligible() && !from.is_eligible() && cx.shared.rejoin.absence() != Absence::Restart
        {
            for group in &mut self.groups {
                group.delay_election(&mut cx);
            }
        }
        if !to.is_eligible() {
            for group in &mut self.groups {
                group.withdraw_candidacy(&mut cx, "this node is no longer eligible to be master");
            }
        }
    }

    /// Advances the eligibility state machine.
    #[fault(DeposedUnnoticed: deposed = false)]
    pub(super) fn update_standing(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        self.shared.forget_void_admissions();
        if self.shared.is_witness() {
            self.join_as_witness(now, out);
            return;
        }

        let deposed = self.shared.rejoin.take_deposition();
        if deposed && self.shared.standing.is_eligible() {
            let gap = now.since(self.shared.answered_at());
            let known = match self.shared.rejoin.absence() {
                Absence::Gap(before) => before,
                Absence::Restart => Duration::ZERO,
            };
            let reason = "a different master was elected while this node was unreachable";
            self.rejoin(now, Absence::Gap(gap.max(known)), reason, out);
        }

        self.count_healthy_maintenance(now);
        match self.shared.standing {
            Standing::Maintenance => {}
            Standing::Joining => self.join(now, out),
            Standing::Quarantined => self.recheck_quarantine(now, out),
            Standing::Probation => self.serve_probation(now, out),
            Standing::Ready => {
                self.end_admission(now, out);
            }
        }

        self.advance_maintenance(now, out);
    }

    /// Makes a witness Ready as soon as it can vote, because it never becomes master.
    fn join_as_witness(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.shared.standing == Standing::Joining
            && self.shared.has_quorum(now)
            && self.shared.members.agreed
            && self.shared.terms_lost.is_none()
        {
            self.change_standing(now, Standing::Ready, "a majority of voters is reachable", out);
        }
    }

    fn join(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.shared.has_quorum_since_rejoin() {
            self.shared.rejoin.record_quorum(now);
        }

        match self.compare_with_reference(now) {
            ComparisonResult::Wait(_) => {}
            ComparisonResult::New => {
                let reason = "the cluster is new and has no reference configuration yet";
                self.change_standing(now, Standing::Ready, reason, out);
            }
            ComparisonResult::Class(ConfigClass::Same) => self.return_to_service(now, out),
            ComparisonResult::Admitted => self.enter_by_admission(now, out),
            ComparisonResult::ColdStart if self.shared.all_restarted() => {
                let reason = "all load balancers started with the same new configuration";
                self.change_standing(now, Standing::Ready, reason, out);
            }
            ComparisonResult::ColdStart => self.enter_by_cold_start(now, out),
            ComparisonResult::Class(ConfigClass::Lagging | ConfigClass::Drifted) => {
                let is_ready = self.skips_probation().is_some();
                let to = if is_ready { Standing::Ready } else { Standing::Probation };
                self.change_standing(now, to, DRIFTED_REASON, out);
            }
            ComparisonResult::Class(ConfigClass::Outdated) => {
                let reason = "its configuration differs from the reference";
                self.change_standing(now, Standing::Quarantined, reason, out);
            }
        }
    }

    /// Moves a joining node that is in sync to Probation, or directly to Ready.
    fn return_to_service(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if let Some(reason) = self.skips_probation() {
            self.change_standing(now, Standing::Ready, reason, out);
            return;
        }
        let reason = "its configuration matches the master's";
        self.change_standing(now, Standing::Probation, reason, out);
    }

    /// The reason why this rejoining node may skip probation; `None` if it may not (rule: probation).
    #[fault(ProbationSkipped = Some("on purpose"))]
    fn skips_probation(&self) -> Option<&'static str> {
        if self.groups.iter().any(is_holding) {
            Some("it has missed no change, and is still serving")
        } else if self.shared.was_away_briefly() {
            Some("it has missed no change, and was down only briefly")
        } else if self.shared.all_restarted() {
            Some("it has missed no change, and all load balancers started together")
        } else {
            None
        }
    }

    fn enter_by_admission(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let reason = "an operator admitted it with its configuration";
        self.change_standing(now, Standing::Probation, reason, out);
        self.shared.rejoin.probation.require();
        self.shared.record_entry_by_admission();
    }

    fn enter_by_cold_start(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let reason = "there is no master, and all load balancers have the same new configuration";
        self.change_standing(now, Standing::Probation, reason, out);
        self.shared.rejoin.probation.require();
        self.shared.record_entry_by_cold_start();
    }

    fn leave_quarantine(&mut self, now: Timestamp, reason: &str, out: &mut Vec<Output>) {
        self.change_standing(now, Standing::Probation, reason, out);
        self.shared.rejoin.probation.require();
    }

    /// Repeats the consistency check for a quarantined node.
    fn recheck_quarantine(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        match self.compare_with_reference(now) {
            ComparisonResult::Wait(_) | ComparisonResult::Class(ConfigClass::Outdated) => {}
            ComparisonResult::Admitted => self.enter_by_admission(now, out),
            ComparisonResult::ColdStart => self.enter_by_cold_start(now, out),
            ComparisonResult::Class(ConfigClass::Lagging | ConfigClass::Drifted) => {
                self.leave_quarantine(now, DRIFTED_REASON, out)
            }
            ComparisonResult::New | ComparisonResult::Class(ConfigClass::Same) => {
                self.leave_quarantine(now, "its configuration now matches the master's", out);
            }
        }
    }

    #[fault(OutdatedContentsEndProbation: has_new_drift = false)]
    fn serve_probation(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        if self.end_admission(now, out) {
            return;
        }

        // Drift with which the node rejoined lets it skip probation, but drift that appears afterwards does not.
        let has_new_drift = self.shared.has_new_drift();
        if has_new_drift {
            self.shared.rejoin.probation.require();
        }
        if self.shared.rejoin.probation.may_skip()
            && let Some(reason) = self.skips_probation()
        {
            self.change_standing(now, Standing::Ready, reason, out);
            return;
        }

        if self.is_left_behind(now) {
            let reason = "the reference changed, but this node's configuration did not";
            self.change_standing(now, Standing::Quarantined, reason, out);
            return;
        }

        if !self.shared.assessment().is_up_to_date || !self.is_healthy_with_quorum(now) {
            self.shared.rejoin.probation.restart(now);
        } else if self.probation_ends_at() <= now {
            let reason = "up to date and healthy throughout probation";
            self.change_standing(now, Standing::Ready, reason, out);
        }
    }

    /// Counts the time for which a node in maintenance mode meets the conditions of probation with unchanged files
    /// (rule: probation). Also runs before each input, so that a late message cannot hide a time without quorum.
    #[fault(UnhealthyMaintenanceCounts: is_fit = true)]
    pub(super) fn count_healthy_maintenance(&mut self, now: Timestamp) {
        let (digest, is_in_maintenance) =
            (self.shared.digest(), self.shared.standing == Standing::Maintenance);
        if !self.shared.rejoin.probation.has_credit_for(digest) {
            self.shared.rejoin.probation.forfeit_credit();
            if !is_in_maintenance {
                return;
            }
        }

        let is_fit = self.shared.assessment().is_up_to_date
            && self.is_healthy_with_quorum(now)
            && now.since(self.shared.answered_at()) <= self.shared.grace();
        if !is_fit {
            self.shared.rejoin.probation.forfeit_credit();
        } else if is_in_maintenance {
            self.shared.rejoin.probation.earn_credit(now, digest);
        }
    }

    /// When probation is over, if the node stays healthy.
    pub(super) fn probation_ends_at(&self) -> Timestamp {
        if self.shared.standing != Standing::Probation {
            return Timestamp::NEVER;
        }
        self.shared.rejoin.probation.ends_at(self.shared.config.probation)
    }

    /// Whether this node, which is on probation, has become outdated and must be quarantined.
    ///
    /// A difference that appears just after the node's return counts, because a master's reload is detected with a
    /// delay. A later difference may be a rollout in progress, so it counts only if automatic repair is enabled.
    fn is_left_behind(&self, now: Timestamp) -> bool {
        let on_probation_for = now.since(self.shared.rejoin.standing_since());
        let just_back = on_probation_for <= self.shared.interval() * PROPAGATION_HEARTBEATS;

        self.shared.is_left_behind()
            && !self.groups.iter().any(|group| group.has_yielded_by_comparison(&self.shared))
            && !self.groups.iter().any(|group| matches!(group.role, Role::Master(_)))
            && (just_back || self.shared.config.repair == Repair::Pull)
    }

    /// Whether no fatal check fails and a quorum is reachable.
    fn is_healthy_with_quorum(&self, now: Timestamp) -> bool {
        self.shared.has_quorum(now)
            && self.shared.config.group_ids().all(|group| {
                self.shared.config.priority(group, self.shared.config.me).is_none()
                    || self.shared.is_healthy(group)
            })
    }

    /// Quarantines this node if it is in service only through an operator's override (`vipward admit`) that is now
    /// void. Returns whether it did so.
    fn end_admission(&mut self, now: Timestamp, out: &mut Vec<Output>) -> bool {
        let is_master = self.groups.iter().any(|group| matches!(group.role, Role::Master(_)));
        if !self.shared.has_admission_ended() || is_master {
            return false;
        }
        let reason = "its configuration or the reference has changed since an operator admitted it";
        self.change_standing(now, Standing::Quarantined, reason, out);
        true
    }

    /// Compares this node's configuration with the reference configuration.
    #[fault(JoiningSkipsComparison: class = ConfigClass::Same)]
    pub(super) fn compare_with_reference(&self, now: Timestamp) -> ComparisonResult {
        let shared = &self.shared;
        if shared.terms_lost.is_some() {
            return ComparisonResult::Wait(MissingInput::Terms);
        }
        let joining = shared.standing == Standing::Joining;
        if joining && !shared.has_quorum_since_rejoin() {
            return ComparisonResult::Wait(MissingInput::Majority);
        }
        if !shared.members.agreed {
            return ComparisonResult::Wait(MissingInput::Agreement);
        }
        let Some(digest) = shared.digest().known() else {
            return ComparisonResult::Wait(MissingInput::Scan);
        };
        if shared.consistency.reference().is_none() {
            return ComparisonResult::New;
        }

        let assessment = shared.assessment();
        let class = assessment.class;
        if assessment.has_reference {
            return ComparisonResult::Class(class);
        }
        if class == ConfigClass::Outdated && joining && shared.is_clearing_stop() {
            return ComparisonResult::Wait(MissingInput::Disk);
        }
        // Only an outdated node depends on an admission, so the end of one must quarantine no other.
        if class == ConfigClass::Outdated && assessment.is_admitted {
            return ComparisonResult::Admitted;
        }
        if assessment.reason == History::Unchanged {
            return ComparisonResult::Class(class);
        }

        // Only the first group's master sets the reference configuration, so the masters of other groups
        // are irrelevant here.
        let first = self.groups.first();
        if first.is_none_or(|group| group.is_cold_start(shared, shared.config.me, digest)) {
            return ComparisonResult::ColdStart;
        }

        // A master may be silent for up to a lease period without having failed.
        let timeout = shared.interval() * PROPAGATION_HEARTBEATS;
        let longest_wait = timeout.max(shared.lease());
        let may_wait =
            joining && shared.rejoin.quorum_at().is_none_or(|at| now.since(at) < longest_wait);
        let awaits_master =
            may_wait && first.is_none_or(|group| group.current_master(shared, now).is_none());
        if class != ConfigClass::Outdated {
            // The class rests on stored data, which a master's heartbeat may show to be obsolete. There is no other
            // master while the role is reserved for this node.
            let is_reserved =
                first.is_some_and(|group| group.is_reserved_for(now, shared.config.me));
            return match awaits_master && !is_reserved {
                true => ComparisonResult::Wait(MissingInput::Balancers),
                false => ComparisonResult::Class(class),
            };
        }

        // An added node starts with the new configuration file, which the master may not have scanned yet.
        let new = joining && shared.members.agreed_at.is_some_and(|at| now.since(at) < timeout);
        // Wait if a peer has the same configuration and is asking for confirmation of added VIPs. Once they are
        // confirmed, that configuration may become the reference configuration (rule: safe reference).
        let asks = |beat: &Heartbeat| beat.digest == digest && !beat.assignments.is_empty();
        let awaited = may_wait
            && shared.other_balancers().any(|node| shared.live_beat(node).is_some_and(asks));
        if awaits_master || new || awaited {
            return ComparisonResult::Wait(MissingInput::Balancers);
        }
        ComparisonResult::Class(class)
    }
}

/// Whether this node is a former master that lost the group's lease without resigning, and keeps serving the VIPs.
fn is_holding(group: &Group) -> bool {
    matches!(&group.role, Role::Holding(holding) if holding.resigned_until.is_none())
}
