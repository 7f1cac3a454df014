//! The bridge of `seamless` groups under random faults, with loans (rule: loan) and restarts (rule: closed listener).
//! Checks that new connections do not keep going to the wrong node (part of invariant I10).

use std::sync::Arc;

use vipward_core::{
    BridgeView, Bridging, CHALLENGE_PORT, CheckId, DiversionReason, DivertedPorts, GroupId, Input,
    LoanRequest, LoanState,
};

use crate::availability::FATAL;
use crate::clock::{Nanos, SEC, on_slowest_clock};
use crate::observer::letter;
use crate::plan::{GROUPS, Kind, Plan, Scenario};
use crate::rng::Rng;
use crate::world::{Event, World};

/// The share of the seeds with random faults in which the daemons run the bridge.
const SAMPLED_PERCENT: u64 = 25;
/// How often the bridge reads the status if no event wakes it.
const RENEW_INTERVAL: Nanos = SEC;
/// How often the fatal check runs while it is refused.
pub(crate) const CHECK_INTERVAL: Nanos = SEC;
/// How long a master tolerates a closed listener.
pub(crate) const RESTART_PERIOD: Nanos = 10 * SEC;
/// How long a borrower tolerates an obstacle, in addition to one lease.
const LOAN_PATIENCE: Nanos = 4 * SEC;

/// The state of one daemon process's bridge.
#[derive(Clone, Default)]
pub(crate) struct BridgeState {
    /// By group: what the bridge has written to the kernel.
    groups: [Bridging; GROUPS],
    /// By group: whether the diversion is that of a loan.
    is_lent: [bool; GROUPS],
    is_awake: bool,
    /// Whether an operator's `vipward divert` is running.
    is_borrowing: bool,
}

impl BridgeState {
    pub(crate) fn forwards_any_group(&self) -> bool {
        self.groups.iter().any(|bridging| bridging.to.is_some())
    }

    /// The peer that gets a group's new connections although this node may have a listener.
    fn substitute(&self, group: usize) -> Option<usize> {
        let bridging = &self.groups[group];
        bridging.to.filter(|_| bridging.diverted != DivertedPorts::None).map(|node| node.index())
    }

    fn is_diverting(&self) -> bool {
        (0..GROUPS).any(|group| self.substitute(group).is_some())
    }
}

impl Plan {
    /// In some seeds, makes every group with cloud VIPs `seamless`, and adds the faults that concern the bridge.
    pub(crate) fn draw_bridge(&mut self, rng: &mut Rng) {
        let has_cloud_vips =
            |group: &usize| self.addresses(*group) > 0 && !self.is_announced(*group);
        let groups: Vec<usize> = (0..self.groups()).filter(has_cloud_vips).collect();
        self.has_bridge =
            self.scenario == Scenario::Swarm && !groups.is_empty() && rng.percent(SAMPLED_PERCENT);
        if !self.has_bridge {
            return;
        }

        for config in &mut self.configs {
            for (index, group) in Arc::make_mut(config).groups.iter_mut().enumerate() {
                group.seamless = groups.contains(&index);
            }
        }
        self.mix.kinds.extend([Kind::Loan, Kind::Loan, Kind::ClosedListener]);
        self.mix.kinds.extend(rng.percent(50).then_some(Kind::Tunnel));
    }
}

impl World {
    fn bridge(&self, node: usize) -> Option<&BridgeState> {
        self.hosts[node].process.as_ref().map(|process| &process.bridge)
    }

    fn bridge_mut(&mut self, node: usize) -> Option<&mut BridgeState> {
        let process = self.hosts[node].process.as_mut().filter(|_| self.plan.has_bridge)?;
        Some(&mut process.bridge)
    }

    pub(crate) fn schedule_bridge_renewal(&mut self, node: usize) {
        if self.plan.has_bridge {
            let incarnation = self.hosts[node].incarnation;
            let event = Event::BridgeUpdates { node, incarnation, is_periodic: true };
            self.queue.push(self.now + RENEW_INTERVAL, event);
        }
    }

    pub(crate) fn wake_bridge(&mut self, node: usize) {
        let Some(bridge) = self.bridge_mut(node).filter(|bridge| !bridge.is_awake) else { return };
        bridge.is_awake = true;

        let incarnation = self.hosts[node].incarnation;
        let at = self.now + self.rng.spread(0, self.plan.heartbeat / 2);
        self.queue.push(at, Event::BridgeUpdates { node, incarnation, is_periodic: false });
    }

    /// Does what the status asks for, as far as the tunnels allow, and reports each change to the core.
    pub(crate) fn update_bridge(&mut self, node: usize, incarnation: u32, is_periodic: bool) {
        if !self.hosts[node].runs(incarnation) {
            return;
        }
        let Some((core, now)) = self.core(node) else {
            let event = Event::BridgeUpdates { node, incarnation, is_periodic };
            return self.hosts[node].backlog.push(event);
        };

        let groups = core.status(now).groups;
        if is_periodic {
            self.schedule_bridge_renewal(node);
        } else if let Some(bridge) = self.bridge_mut(node) {
            bridge.is_awake = false;
        }

        for group in groups.into_iter().filter(|group| group.seamless) {
            let (index, bridging) = (group.group.index(), self.bridging(node, &group.bridge));
            let reason = group.bridge.diversion.map(|diversion| diversion.reason);
            let Some(bridge) = self.bridge_mut(node) else { return };

            bridge.is_lent[index] = matches!(reason, Some(DiversionReason::Request(_)));
            if std::mem::replace(&mut bridge.groups[index], bridging.clone()) != bridging {
                self.step(node, Input::Bridging(group.group, bridging));
            }
        }
    }

    fn bridging(&self, node: usize, view: &BridgeView) -> Bridging {
        let diversion = view.diversion.as_ref();
        let peers = diversion.map_or(&view.successors, |diversion| &diversion.substitutes);
        let to = peers.iter().copied().find(|peer| self.hosts[peer.index()].has_tunnel);
        if to.is_none() || !view.may_receive || !self.hosts[node].has_tunnel {
            return Bridging::default();
        }

        let diverted = match diversion.map(|diversion| &diversion.reason) {
            None | Some(DiversionReason::ClosedListener) => DivertedPorts::None,
            Some(DiversionReason::Request(ports)) => *ports,
            Some(_) => DivertedPorts::All,
        };
        Bridging { to, ports: [CHALLENGE_PORT].into(), covers_all_clients: true, diverted }
    }

    pub(crate) fn set_tunnel(&mut self, node: usize, works: bool) {
        if std::mem::replace(&mut self.hosts[node].has_tunnel, works) != works {
            (0..self.plan.voters()).for_each(|node| self.wake_bridge(node));
        }
    }

    fn bridged_groups(&self, node: usize) -> Vec<GroupId> {
        let config = &self.hosts[node].config;
        let is_bridged = |id: &GroupId| {
            config.group(*id).is_some_and(|group| group.seamless)
                && config.priority(*id, config.me).is_some()
        };
        config.group_ids().filter(is_bridged).collect()
    }

    /// Runs `vipward divert` on a load balancer.
    pub(crate) fn borrow(&mut self, node: usize) {
        let groups = self.bridged_groups(node);
        let ports = self.rng.pick(&[DivertedPorts::Challenge, DivertedPorts::All]);
        let request = LoanRequest { groups, ports, accepts_drift: self.rng.percent(30) };

        if let Some(bridge) = self.bridge_mut(node).filter(|_| !request.groups.is_empty()) {
            bridge.is_borrowing = true;
            self.local(node, self.hosts[node].incarnation, Input::Borrow(Some(request)));
        }
    }

    pub(crate) fn end_loan(&mut self, node: usize) {
        if let Some(bridge) = self.bridge_mut(node).filter(|bridge| bridge.is_borrowing) {
            bridge.is_borrowing = false;
            self.local(node, self.hosts[node].incarnation, Input::Borrow(None));
        }
    }

    /// Makes the fatal check fail with refused connections.
    pub(crate) fn close_listener(&mut self, node: usize) {
        if !self.hosts[node].failing_checks[FATAL] {
            self.hosts[node].is_listener_closed = true;
            self.set_check(node, FATAL, true);
            self.queue.push(self.now + CHECK_INTERVAL, Event::ListenerChecked { node });
        }
    }

    pub(crate) fn check_listener(&mut self, node: usize) {
        if self.hosts[node].is_listener_closed {
            let result = Input::CheckResult { check: CheckId(FATAL as u8), passed: false };
            self.local(node, self.hosts[node].incarnation, result);
            self.queue.push(self.now + CHECK_INTERVAL, Event::ListenerChecked { node });
        }
    }

    /// Whether the node's listener is closed, and its bridge may be passing the group's clients to a working peer.
    ///
    /// EXEMPTION: I10. While a master's listener is closed and the bridge has a peer, the status may be `OK`. Otherwise
    /// it must change with the next run of the check. Reason: The clients are served (rule: closed listener).
    pub(crate) fn may_be_bridged(&self, node: usize, group: usize) -> bool {
        self.hosts[node].is_listener_closed
            && self.bridge(node).is_some_and(|bridge| bridge.groups[group].to.is_some())
    }

    /// Describes a diversion that remains although every node is healthy, and none is borrowing.
    pub(crate) fn bridge_unsettled(&self) -> Option<String> {
        let is_diverting = |node: &usize| self.bridge(*node).is_some_and(BridgeState::is_diverting);
        let node = (0..self.plan.voters()).find(is_diverting)?;
        Some(format!("{} still diverts its connections", letter(node)))
    }

    /// In a copy of a world whose faults are permanent, two operators ask for a loan, and then one thing changes.
    pub(crate) fn check_bridges(&mut self) {
        if !self.plan.has_bridge || self.observer.violation.is_some() {
            return;
        }

        let mut fork = self.clone();
        fork.trace.line(self.now, usize::MAX, || "FORK: loans".into());
        let borrowers = [0; 2].map(|_| fork.rng.index(self.plan.voters()));
        for node in borrowers {
            fork.borrow(node);
            fork.run_for(self.plan.longest_lease);
        }
        fork.check_lasting_bridge_problems();

        let other = fork.rng.index(self.plan.voters());
        let (node, choice) = (fork.rng.pick(&[borrowers[0], other]), fork.rng.below(5));
        fork.trace.line(fork.now, node, || format!("CHANGES in way {choice}"));
        match choice {
            0 => fork.crash(node, true),
            1 => fork.crash(node, false),
            2 => fork.close_listener(node),
            3 => fork.set_tunnel(node, false),
            _ => fork.end_loan(node),
        }
        fork.await_service();
        fork.check_lasting_bridge_problems();
        self.adopt_violation(fork);
    }

    fn check_lasting_bridge_problems(&mut self) {
        let is_used = |bridge: &BridgeState| bridge.is_borrowing || bridge.is_diverting();
        if !(0..self.plan.voters()).filter_map(|node| self.bridge(node)).any(is_used) {
            return;
        }
        self.coverage.bridge_checks += 1;

        let mut lasting = self.bridge_problems();
        if lasting.is_empty() {
            return;
        }

        let patience = on_slowest_clock(LOAN_PATIENCE + self.plan.longest_lease);
        let deadline = self.now + patience + RENEW_INTERVAL + 2 * self.propagation_bound();
        let mut fork = self.clone();
        while !lasting.is_empty() && fork.now < deadline && fork.observer.violation.is_none() {
            fork.run_for(self.plan.longest_lease);
            let current = fork.bridge_problems();
            lasting.retain(|problem| current.contains(problem));
        }

        if let Some(problem) = lasting.pop() {
            fork.trace_status();
            fork.observer.violate("I10", || problem);
        }
        self.adopt_violation(fork);
    }

    fn bridge_problems(&self) -> Vec<String> {
        let nodes = || 0..self.plan.voters();
        let groups = || 0..self.plan.groups();
        let diversions = nodes().flat_map(|node| groups().map(move |group| (node, group)));

        let mut problems: Vec<String> =
            diversions.filter_map(|(node, group)| self.wrong_diversion(node, group)).collect();
        problems.extend(nodes().filter_map(|node| self.wrong_loan_state(node)));
        problems
    }

    fn wrong_diversion(&self, node: usize, group: usize) -> Option<String> {
        let bridge = self.bridge(node)?;
        let peer = bridge.substitute(group)?;
        let problem = match self.bridge(peer) {
            None => "is not running",
            Some(_) if self.hosts[peer].failing_checks[FATAL] => "fails its check",
            Some(of_peer) if bridge.is_lent[group] && !of_peer.is_borrowing => "is not borrowing",
            Some(_) => return None,
        };
        Some(format!("{} diverts group {group} to {}, which {problem}", letter(node), letter(peer)))
    }

    /// A loan must be decided, and its holder must get the connections. That also excludes a second holder.
    fn wrong_loan_state(&self, node: usize) -> Option<String> {
        let (core, now) = self.core(node)?;
        let gets_connections = |group: &GroupId| {
            self.master_of(group.index()).is_some_and(|master| {
                let bridge = self.bridge(master);
                let substitute = bridge.and_then(|bridge| bridge.substitute(group.index()));
                substitute.unwrap_or(master) == node
            })
        };

        let problem = match core.status(now).loan? {
            LoanState::Requested => "is neither granted nor refused",
            LoanState::Held(_) if !self.bridged_groups(node).iter().all(gets_connections) => {
                "is held, but the connections go elsewhere"
            }
            LoanState::Waiting(holder)
                if self.bridge(holder.index()).is_none_or(|bridge| !bridge.is_borrowing) =>
            {
                "waits for a node that is not borrowing"
            }
            LoanState::Held(_) | LoanState::Waiting(_) | LoanState::Refused(_) => return None,
        };
        Some(format!("the loan of {} {problem}", letter(node)))
    }
}
