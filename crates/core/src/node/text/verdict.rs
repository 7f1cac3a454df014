//! The causes and advice that accompany the summary of a group's health.

use std::sync::Arc;
use std::time::Duration;

use super::arbiter::UNCONFIRMED;
use super::clause;
use super::one_way::OneWay;
use super::remedy::Remedy;
use crate::addresses::ownership::Address;
use crate::election::group::Group;
use crate::node::Node;
use crate::protocol::address_kind::AddressKind;
use crate::protocol::alarm::AlarmName;
use crate::protocol::call::CallFailure;
use crate::protocol::input::Mismatch;
use crate::protocol::remedy::Action;
use crate::protocol::types::{Holder, NodeId, Timestamp};
use crate::protocol::verdict::{Finding, Obstacle, Outage, Risk, ServiceHealth, StandbyReadiness};

/// How long after a failed cloud call its error still determines the advice shown to the operator.
const CALL_FAILURE_RELEVANCE: Duration = Duration::from_secs(60);
/// The maximum number of failing LVS services that the status lists as causes.
const MAX_LVS_REASONS: usize = 5;
const FIX_OR_RESTART: &str = "fix or restart the load balancer";

/// The causes, actions and caution that accompany the summary of a group's health.
#[derive(Default)]
pub(crate) struct Advice {
    pub(crate) why: Vec<Arc<str>>,
    pub(crate) remedy: Vec<Remedy>,
    pub(crate) safe: Option<Arc<str>>,
}

impl Advice {
    pub(super) fn add_cause(&mut self, why: impl Into<Arc<str>>) {
        self.why.push(why.into());
    }

    /// Adds a remedy, if there is one and it is new.
    pub(super) fn add_remedy(&mut self, remedy: impl Into<Option<Remedy>>) {
        let is_new =
            |new: &Remedy| self.remedy.iter().all(|old| old.to_string() != new.to_string());
        let remedy = remedy.into().filter(is_new);
        self.remedy.extend(remedy);
    }

    fn caution(&mut self, safe: impl Into<Arc<str>>) {
        self.safe = Some(safe.into());
    }
}

impl Node {
    /// Why `holder` cannot serve, as a phrase that follows its name.
    pub(super) fn why_failing(&self, group: &Group, holder: NodeId) -> String {
        let obstacle = group.ineligibility(&self.shared, holder);
        let why = obstacle.map(|it| self.why_unable(group.id, holder, &it));
        why.unwrap_or_else(|| "is failing a fatal check".into())
    }

    /// Whether a fatal check fails because its program cannot run, which reveals nothing about the load balancer.
    pub(super) fn is_untested(&self, group: &Group, holder: NodeId) -> bool {
        self.failing(group.id, holder).is_some_and(|failure| failure.is_unrunnable)
    }

    /// Seconds until flap damping allows the next failover, rounded up.
    pub(super) fn damping_left(&self, group: &Group) -> u128 {
        group.damping.until().left(self.shared.now).as_nanos().div_ceil(1_000_000_000)
    }

    fn why_damped(&self, group: &Group) -> String {
        format!(
            "flap damping: {} has failed over repeatedly within the last hour",
            self.group_name(group)
        )
    }

    /// Describes a group in which no standby is expected to serve. A standby that fails only its
    /// preflight is still elected.
    pub(super) fn no_successor(&self, group: &Group) -> String {
        let able = self.standby_readiness(group, self.master(group, self.shared.now));
        match able.iter().find(|it| it.obstacle == Some(Obstacle::Preflight)) {
            Some(standby) => format!(
                "{} would be elected, but may be unable to claim the VIPs",
                self.shared.config.name(standby.node)
            ),
            None => "no standby can take over".into(),
        }
    }

    /// The causes, remedies and caution for a group whose health is `finding`.
    pub(crate) fn advice(
        &self,
        group: &Group,
        finding: &Finding,
        able: &[StandbyReadiness],
        now: Timestamp,
    ) -> Advice {
        if self.may_await_preparation(group, finding) {
            return self.preparation_advice(now);
        }

        let mut advice = Advice::default();
        match finding {
            Finding::Down(outage) => self.on_outage(group, outage, able, &mut advice),
            Finding::AtRisk { holder, service, risk } => {
                self.on_risk(group, *holder, *risk, able, &mut advice);
                self.on_unchecked(*service, &mut advice);
            }
            Finding::CutOff { .. } => self.on_cut_off(&mut advice, now),
            Finding::Refused { by, differs } if *differs != Mismatch::List => {
                advice.add_remedy(self.mismatch_remedy(by, *differs));
                advice.caution(
                    "the other nodes continue without this node, so do not move the VIPs by hand",
                );
            }
            Finding::Refused { by, .. } => {
                let (names, me) = (self.names(by), self.shared.config.name(self.shared.config.me));
                let addition = format!("if {me} is new: add it to [[nodes]] on {names}, and run ");
                advice.add_remedy(self.advise(addition).at(by).run(Action::Reload).text(" there"));
                advice.add_remedy(self.advise(format!(
                    "if {me} was removed: run `sudo systemctl stop vipward` on it"
                )));
                advice.caution(
                    "the other nodes continue without this node, so do not move the VIPs by hand",
                );
            }
            Finding::Ok { service, next, .. } => {
                self.on_unchecked(*service, &mut advice);
                if group.moves_exhausted(&self.shared, now) {
                    advice.add_cause(format!("{} has reached `moves_per_hour`: failover from an unreachable master is delayed to {:.1} s", self.group_name(group), self.silence_timeout(group, *next).as_secs_f64()));
                }
                if self.shared.is_consistent(*next) == Some(false) {
                    let next_name = self.shared.config.name(*next);
                    advice.add_cause(format!(
                        "{next_name} would take over with a different configuration"
                    ));
                    advice.add_remedy(self.drift_remedy(*next));
                }
            }
        }

        self.on_reverted_change(group, &mut advice);
        let failed_moves = able.iter().filter_map(|it| self.describe_failed_move(group, it.node));
        advice.why.extend(failed_moves.map(Arc::from));

        // A blocked port makes running nodes appear stopped, so list one-way connectivity problems first, unless a
        // fatal check fails on the VIPs' owner.
        let is_urgent = !matches!(finding, Finding::Down(Outage::Failing { .. }));
        for OneWay { problem, remedy } in self.one_way_peers() {
            advice.why.insert(if is_urgent { 0 } else { advice.why.len() }, problem.into());
            advice
                .remedy
                .insert(if is_urgent { 0 } else { advice.remedy.len() }, self.advise(remedy));
        }

        // A changed arbiter also causes a quarantine or a lack of quorum, whose usual remedies would not be enough.
        if self.shared.is_arbiter_unconfirmed() && self.shared.members.agreed {
            let lacks_only_arbiter = Some(Obstacle::NoMajority { missing: Vec::new() });
            let is_named = matches!(finding, Finding::Down(_) | Finding::AtRisk { .. })
                && able.iter().any(|standby| {
                    standby.obstacle == lacks_only_arbiter
                        && Some(standby.node) != finding.served_by()
                });
            if !is_named {
                advice.add_cause(UNCONFIRMED);
            }
            let place = if is_urgent { 0 } else { advice.remedy.len() };
            advice.remedy.insert(place, self.unconfirmed_arbiter_remedy());
        }

        advice
    }

    pub(super) fn on_weighted_failure(&self, node: NodeId, advice: &mut Advice) {
        let name = self.shared.config.name(node);
        advice.add_cause(format!("a weighted check is not passing on {name}"));
        let remedy = self.advise_on(&[node]).text("fix the service or the check; ");
        advice.add_remedy(remedy.run(Action::Status).text(" there shows what the check tests"));
    }

    /// Adds advice for a master that keeps the group although a weighted check ranks it below a standby.
    fn on_blocked_failover(&self, group: &Group, master: NodeId, risk: Risk, advice: &mut Advice) {
        self.on_weighted_failure(master, advice);

        if let Risk::FailoverDue { to } = risk {
            let is_unsuitable = match to == self.shared.config.me {
                true => self.shared.is_leaving_or_degraded(),
                false => !self.shared.is_host_healthy(to),
            };
            if is_unsuitable {
                let name = self.shared.config.name(to);
                advice.add_cause(format!("{name} is degraded, or scheduled for an interruption"));
            }
            advice.add_remedy(self.advise_switchover("or ", group, master, |node| node == to));
        }
    }

    fn on_risk(
        &self,
        group: &Group,
        holder: NodeId,
        risk: Risk,
        able: &[StandbyReadiness],
        advice: &mut Advice,
    ) {
        let name = self.shared.config.name(holder);
        let on_holder = self.advise_on(&[holder]);
        let switchover = |prefix: &str| {
            let is_no_weaker = |node| !group.is_weaker(&self.shared, node, holder);
            self.advise_switchover(prefix, group, holder, is_no_weaker)
        };

        if let Risk::ClaimsFail { master } = risk {
            self.on_pending_claim(group, master, advice);
        }
        self.on_unable(group, able, Some(holder), advice);

        match risk {
            Risk::NoStandby | Risk::NoMaster => self.on_witnesses(group, holder, able, advice),
            Risk::SingleBalancer => {
                advice.caution(format!("stopping the load balancer on {name} interrupts clients"));
            }
            Risk::Restarts => {
                advice.remedy = vec![self.advise(format!("wait for vipward on {name} to restart"))];
            }
            Risk::MasterUnreachable => {
                if self.one_way(holder).is_none() {
                    advice.add_remedy(
                        self.advise(format!("restore the network connection from {name}")),
                    );
                }
                advice.add_remedy(on_holder.run(Action::Status).text(" shows its health"));
            }
            Risk::StalledWorkers => {
                advice.add_remedy(
                    self.advise("wait: the standby takes over unless the workers recover"),
                );
            }
            Risk::TooFewServers => {
                advice.add_remedy(
                    on_holder
                        .run(Action::LongStatus)
                        .text(" shows which servers are down or drained"),
                );
                advice.add_remedy(switchover(&format!("if only {name} is affected: ")));
            }
            Risk::Unverified if self.are_claims_failing(group, holder) => {
                self.on_pending_claim(group, holder, advice);
                advice.add_remedy(switchover("or "));
            }
            // A preflight's problem includes its fix. A switchover would leave no standby, and may be the problem.
            Risk::Unverified => {
                self.add_preflight_problems(holder, advice);
                advice.add_remedy(
                    on_holder
                        .text("fix that; ")
                        .run(Action::CheckCloud)
                        .text(" repeats the preflight"),
                );
            }
            Risk::Unanswered { prober } => {
                let prober = self.shared.config.name(prober);
                advice.add_cause(format!(
                    "either clients cannot reach {name}, or a firewall admits them, but not {prober}"
                ));
                advice.add_remedy(self.advise(format!(
                    "test the VIP from a client; if it answers, admit the probe from {prober} in the firewall"
                )));
                advice.add_remedy(switchover("if it does not answer: "));
            }
            Risk::Damped => {
                advice.add_cause(self.why_damped(group));
                advice.add_remedy(
                    self.advise("find the cause of the failovers: ").run(Action::AllEvents),
                );
            }
            Risk::WeakerStandby { next } => self.on_weaker_node(group, next, holder, advice),
            Risk::BadCertificate { next } | Risk::LostFact { next } => {
                self.on_weaker_node(group, holder, next, advice);
                advice
                    .add_remedy(self.advise_switchover("or ", group, holder, |node| node == next));
            }
            Risk::Moving { .. } | Risk::ClaimsFail { .. } | Risk::FailoverDue { .. } => {}
        }

        if group.healthier_standby(&self.shared, holder).is_some() {
            self.on_blocked_failover(group, holder, risk, advice);
        }
        if self.has_alarm(holder, AlarmName::CheckBlind) {
            advice.add_cause(format!(
                "a check on {name} may be hiding a failure: see its alarm `check-blind`"
            ));
        }
    }

    fn on_outage(
        &self,
        group: &Group,
        outage: &Outage,
        able: &[StandbyReadiness],
        advice: &mut Advice,
    ) {
        let name = |node: &NodeId| self.shared.config.name(*node);
        match outage {
            Outage::NotMoved { master, holder } => {
                if let Some(problem) =
                    group.ability.local_problem().filter(|_| *master == self.shared.config.me)
                {
                    advice.add_cause(problem);
                }
                if self.damping_left(group) > 0 {
                    advice.add_cause(self.why_damped(group));
                }
                if group.ownership.cloud_addresses() > 0 {
                    self.on_pending_claim(group, *master, advice);
                }
                if let Some(Holder::Node(holder)) = holder {
                    self.on_failing_holder(group, *holder, advice);
                }

                // A node whose daemon is down may still own the VIP, and have the cloud API access that
                // the master lacks.
                for able in able.iter().filter(|it| it.obstacle == Some(Obstacle::Dead)) {
                    advice.add_remedy(
                        self.advise_on(&[able.node]).text("`sudo systemctl start vipward`"),
                    );
                }
                advice
                    .caution(format!("{} retries automatically; do not restart it", name(master)));
            }
            Outage::Failing { holder, .. } => {
                advice.add_cause(format!("{} {}", name(holder), self.why_failing(group, *holder)));
                let untested = self.is_untested(group, *holder);
                let failure = self.failing(group.id, *holder);
                advice.add_remedy(match &failure {
                    _ if untested => {
                        self.advise_on(&[*holder]).text("fix the check, which cannot be run")
                    }
                    Some(failure) => self.check_remedy(*holder, failure, FIX_OR_RESTART),
                    None => self.advise_on(&[*holder]).text(FIX_OR_RESTART),
                });

                self.on_unable(group, able, Some(*holder), advice);
                if self.damping_left(group) > 0 {
                    advice.add_cause(self.why_damped(group));
                    advice.add_remedy(self.advise_switchover("", group, *holder, |_| true));
                }
                if failure.is_some_and(|failure| failure.built_in().is_some()) {
                    return; // Restarting the load balancer does not help.
                }

                let serves = self.groups.iter().filter(|other| {
                    self.master(other, self.shared.now) == Some(*holder)
                        && !self.fails(other, *holder)
                });
                let serves: Vec<&str> = serves.map(|other| self.group_name(other)).collect();
                let holder = name(holder);
                advice.caution(match serves.is_empty() {
                    true if untested => {
                        format!("do not restart the load balancer on {holder}: it may be serving clients")
                    }
                    true => format!("the load balancer on {holder} serves no other group, so it can be restarted"),
                    false => format!(
                        "do not stop the load balancer on {holder}: it serves {}",
                        serves.join(", ")
                    ),
                });
            }
            Outage::NotConfigured { holder } => {
                let is_me = *holder == self.shared.config.me;
                if self.master(group, self.shared.now).is_none() {
                    advice
                        .add_cause("only a master adds VIPs to its interfaces, and there is none");
                    return self.on_unable(group, able, None, advice);
                }

                advice.why.extend(group.ability.local_problem().filter(|_| is_me));
                advice.add_remedy(self.advise_on(&[*holder]).text(
                    "`sudo journalctl -u vipward` shows what is wrong with the VIP or its interface",
                ));
                self.on_unable(group, able, Some(*holder), advice);
            }
            Outage::ReturnsErrors { holder } => {
                self.on_errors(group, *holder, advice);
                self.on_unable(group, able, Some(*holder), advice);
            }
            Outage::SiteFails { holder } => {
                self.on_site_failure(group, *holder, advice);
                self.on_unable(group, able, Some(*holder), advice);
            }
            Outage::NotForwarding { holder } => {
                let own =
                    self.shared.forwarding(group.id).filter(|_| *holder == self.shared.config.me);
                advice
                    .why
                    .extend(own.iter().flat_map(|it| &it.failures).take(MAX_LVS_REASONS).cloned());
                advice.add_remedy(self.lvs_remedy(*holder));
                self.on_unable(group, able, Some(*holder), advice);
                advice
                    .caution("a director that can forward more services takes over automatically");
            }
            Outage::ProbeFails { holder } => {
                let alarm = self.shared.alarms.get(&AlarmName::VipUnreachable(group.id));
                advice.why.extend(alarm.map(|(_, message)| Arc::clone(message)));
                advice.add_remedy(self.advise(format!(
                    "check the firewall, security group, routes, load balancer and backends of {}",
                    name(holder)
                )));

                let condition = format!("if only {} is affected: ", name(holder));
                let is_no_weaker = |node| !group.is_weaker(&self.shared, node, *holder);
                let switchover = self.advise_switchover(&condition, group, *holder, is_no_weaker);
                advice.add_remedy(
                    switchover.map(|remedy| remedy.text("; the probe never moves a VIP")),
                );
            }
            Outage::NoMaster { next: Some(_), .. } => {
                advice.caution("no action is needed unless this state persists")
            }
            Outage::NoMaster { next: None, .. } => self.on_unable(group, able, None, advice),
        }
    }

    /// Advises to fix the failing node that still receives the traffic. Until the cloud has moved the VIPs to the new
    /// master, that fix is the quickest way to end the outage.
    fn on_failing_holder(&self, group: &Group, holder: NodeId, advice: &mut Advice) {
        let failing = self.failing(group.id, holder).filter(|failure| failure.built_in().is_none());
        let failing = failing
            .map(|failure| failure.description)
            .or_else(|| group.comparison_of(&self.shared, holder).failure);
        let Some(failing) = failing else { return };
        let name = self.shared.config.name(holder);
        advice.add_cause(format!(
            "{name} still receives the traffic, but is failing check {failing}"
        ));
        advice.remedy.insert(0, self.advise_on(&[holder]).text(FIX_OR_RESTART));
    }

    /// Adds to `advice` why each standby cannot take over, and the remedy. Skips the serving node, `except`.
    fn on_unable(
        &self,
        group: &Group,
        able: &[StandbyReadiness],
        except: Option<NodeId>,
        advice: &mut Advice,
    ) {
        for able in able.iter().filter(|able| Some(able.node) != except) {
            if let Some(why) = &able.why {
                advice.add_cause(format!("{} {why}", self.shared.config.name(able.node)));
            }
            advice.add_remedy(
                able.obstacle.as_ref().map(|obstacle| self.remedy(group.id, able.node, obstacle)),
            );
        }
    }

    /// Adds advice about unreachable witnesses, without which a recovered standby would have no quorum.
    fn on_witnesses(
        &self,
        group: &Group,
        holder: NodeId,
        able: &[StandbyReadiness],
        advice: &mut Advice,
    ) {
        let shared = &self.shared;
        let is_witness = |node: &NodeId| shared.config.priority(group.id, *node).is_none();
        let silent = shared.config.peers().filter(is_witness);
        let silent: Vec<NodeId> =
            silent.filter(|node| !shared.is_reachable(shared.now, *node)).collect();

        let are_named = able.iter().any(|standby| {
            standby.node != holder && matches!(standby.obstacle, Some(Obstacle::NoMajority { .. }))
        });
        if !silent.is_empty() && !are_named {
            advice.add_cause(format!("unreachable: {}", self.names(&silent)));
            advice.add_remedy(self.unreachable_remedy(&silent));
        }
    }

    /// Explains why the cloud has not moved the VIPs to `master`. The remedy depends on the provider and the error.
    fn on_pending_claim(&self, group: &Group, master: NodeId, advice: &mut Advice) {
        let shared = &self.shared;
        let on_master = || self.advise_on(&[master]);
        let recent = |(at, _): &(Timestamp, CallFailure)| {
            master == shared.config.me && shared.now.since(*at) < CALL_FAILURE_RELEVANCE
        };
        let failure = shared.call_failure.filter(recent).map(|(_, failure)| failure);

        self.add_preflight_problems(master, advice);
        if master == shared.config.me {
            self.claims_failing(group).for_each(|message| advice.add_cause(message));
        }
        if advice.why.is_empty() {
            advice.add_cause(match failure {
                Some(CallFailure::Denied) => "the cloud API denied a call",
                Some(CallFailure::Throttled) => "the cloud API is throttling calls",
                Some(CallFailure::Unreachable) => "a cloud API call timed out or failed",
                None => "the cloud has not confirmed the claim yet",
            });
        }

        let kinds = || shared.config.group(group.id).into_iter().flat_map(|it| it.kinds());
        if kinds().any(|kind| kind.is_command()) {
            advice.add_remedy(on_master().run(Action::Events).text(
                " shows the provider program's errors; check its credentials, the cloud's limits and cloud.move_timeout",
            ));
            if kinds().all(|kind| kind.is_command()) {
                return;
            }
        }

        let is_declared = kinds().any(|kind| matches!(kind, AddressKind::Declared { .. }));
        // The error-specific remedies apply only to EC2, so other built-in providers get the generic one.
        advice.add_remedy(match failure.filter(|_| !is_declared) {
            Some(CallFailure::Denied) => on_master().text(
                "check the credentials, and allow the denied call in the node's IAM role (config/iam-policy.json)",
            ),
            Some(CallFailure::Throttled) => {
                on_master().text("reduce the account's other EC2 API traffic, or request a higher rate limit")
            }
            Some(CallFailure::Unreachable) => {
                on_master().text("check routes, security groups and DNS between the node and the EC2 API endpoint")
            }
            None => on_master()
                .text("if this persists, ")
                .run(Action::CheckCloud)
                .text(" tests the calls and shows how to fix them"),
        });
    }

    fn add_preflight_problems(&self, node: NodeId, advice: &mut Advice) {
        let shared = &self.shared;
        if node == shared.config.me {
            shared.preflight.iter().for_each(|problem| advice.add_cause(clause(problem)));
        } else if let Some(beat) = shared.live_beat(node).filter(|beat| !beat.preflight_ok) {
            let reason =
                beat.preflight_reason.as_deref().map_or("its preflight is failing", clause);
            advice.add_cause(format!("{}: {reason}", shared.config.name(node)));
        }
    }

    fn on_cut_off(&self, advice: &mut Advice, now: Timestamp) {
        let shared = &self.shared;
        if self.is_new(now) {
            advice.caution("no action is needed unless this state persists");
            return;
        }

        let unreachable: Vec<NodeId> =
            shared.config.peers().filter(|it| !shared.is_reachable(now, *it)).collect();
        let places: Vec<&str> = unreachable.iter().map(|node| shared.config.at(*node)).collect();
        let me = shared.config.name(shared.config.me);

        advice.add_cause(format!("unreachable: {}", self.names(&unreachable)));
        advice.add_remedy(self.advise(format!(
            "restore the network connection from {me} to {}",
            places.join(" and ")
        )));
        let search = self.advise("to find the current master, run ").at(&unreachable);
        advice.add_remedy(
            search.run(Action::Status).text(format!(" on {}", self.names(&unreachable))),
        );
        advice.caution("do not move the VIPs by hand");
    }

    /// Names all VIPs of a group, or the group if none of their IP addresses is known.
    pub(super) fn describe_vips(&self, group: &Group) -> String {
        self.name_vips(group, |_| true).unwrap_or_else(|| self.group_name(group).into())
    }

    /// Formats the selected VIPs for a message: the first known IP address, and how many more are known.
    pub(super) fn name_vips(
        &self,
        group: &Group,
        is_selected: impl Fn(&Address) -> bool,
    ) -> Option<String> {
        let names = self.shared.config.group(group.id).map_or(&[][..], |it| &it.address_names);
        let selected = group.ownership.addresses.iter().filter(|(_, it)| is_selected(it));
        // The name of a secondary IP or of a layer 2 VIP is its IP address.
        let mut ips =
            selected.filter_map(|(id, it)| it.ip.or_else(|| names.get(id.index())?.parse().ok()));
        Some(match (ips.next()?, ips.count()) {
            (ip, 0) => ip.to_string(),
            (ip, more) => format!("{ip} and {more} more"),
        })
    }

    pub(crate) fn group_name(&self, group: &Group) -> &str {
        self.shared.config.group(group.id).map_or("?", |group| group.name.as_str())
    }

    /// Names a VIP's owner, and mentions if it is down, unreachable or outside the cluster.
    pub(super) fn describe_owner(&self, holder: &Holder) -> String {
        match holder {
            Holder::Node(node) => {
                let name = self.shared.config.name(*node);
                if self.shared.is_down(*node) {
                    format!("{name}, whose daemon is not running")
                } else if *node != self.shared.config.me
                    && !self.shared.is_reachable(self.shared.now, *node)
                {
                    format!("{name}, which is unreachable")
                } else {
                    name.into()
                }
            }
            Holder::Outside(id) => format!("{id}, which is not a cluster member"),
        }
    }

    fn on_unchecked(&self, service: ServiceHealth, advice: &mut Advice) {
        if service == ServiceHealth::Unchecked {
            advice.add_cause(
                "no health check monitors the load balancer, so its failure would go undetected",
            );
            advice.add_remedy(
                self.advise("add a check with `fatal = true` to the configuration (`[[checks]]`)"),
            );
        }
    }
}
