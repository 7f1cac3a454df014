//! VIPs that are announced by ARP on one layer 2 segment. A kernel answers for them only while an nftables allow rule
//! is active, and two kernels must never answer for the same VIP (invariant I9).

use std::sync::Arc;

use vipward_core::{AddressKind, GroupId, Input, OnIsolation, Permit};

use crate::clock::Nanos;
use crate::observer::letter;
use crate::plan::{GROUPS, Plan};
use crate::rng::Rng;
use crate::world::{Event, World};

/// An expiring firewall rule that lets one machine answer for a group's layer 2 VIPs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AllowRule {
    until: Nanos,
    /// Whether the rule's expiry was postponed because the machine's clock froze, which no kernel can detect.
    frozen_clock: bool,
}

/// One machine's firewall allow rules for layer 2 VIPs, indexed by group.
pub(crate) type AllowRules = [Option<AllowRule>; GROUPS];

/// A freeze of the machine's clock, after which the node still relies on the leases that it requested earlier.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockStop {
    incarnation: u32,
    /// When the last lease requested before the freeze ends, on the machine's clock.
    until: Nanos,
}

impl Plan {
    /// Draws which groups use layer 2 (announced) VIPs, from a separate random stream.
    pub(crate) fn draw_announced(&mut self, rng: &mut Rng) {
        let announced: Vec<bool> = self.configs[0].groups.iter().map(|_| rng.percent(12)).collect();
        for config in &mut self.configs {
            let config = Arc::make_mut(config);
            for (group, _) in config.groups.iter_mut().zip(&announced).filter(|(_, it)| **it) {
                group.on_isolation = OnIsolation::Release;
                group.seamless = false;
                group.addresses.fill(AddressKind::Announced);
            }
        }
    }

    pub(crate) fn is_announced(&self, group: usize) -> bool {
        self.configs[0].groups[group].addresses.contains(&AddressKind::Announced)
    }
}

impl World {
    /// Immediately opens, renews or closes the firewall rule that lets `node` answer for a group's VIPs.
    pub(crate) fn apply_allow_rule(&mut self, node: usize, group: GroupId, permit: Permit) {
        let now = self.now;
        let host = &mut self.hosts[node];
        let index = group.index();
        let open = host.allow_rules[index].is_some_and(|rule| rule.until > now);
        host.allow_rules[index] = match permit {
            Permit::Open { until } => Some(until),
            Permit::Renew { until } => Some(until).filter(|_| open),
            Permit::Close => None,
        }
        .filter(|_| !host.refuses_allow_rules)
        .map(|until| {
            let until = until.as_nanos();
            let frozen_clock = host
                .frozen_clock
                .is_some_and(|it| it.incarnation == host.incarnation && until <= it.until);
            AllowRule { until: host.clock.when(until), frozen_clock }
        });
        if permit != Permit::Close && host.allow_rules[index].is_none() {
            let (incarnation, input) = (host.incarnation, Input::PermitRanOut { group });
            self.queue.push(now, Event::Local { node, incarnation, input });
        }
        self.check_single_answer(index);
    }

    /// By group: whether the node's allow rule is in force.
    pub(crate) fn open_allow_rules(&self, node: usize) -> [bool; GROUPS] {
        self.hosts[node].allow_rules.map(|rule| rule.is_some_and(|it| it.until > self.now))
    }

    /// Ends a dead process's allow rules after a short delay, before its peers may take over.
    pub(crate) fn end_allow_rules(&mut self, node: usize, silent: bool) {
        for group in 0..GROUPS {
            let Some(rule) = &mut self.hosts[node].allow_rules[group] else { continue };
            let within = if silent { 0 } else { self.plan.heartbeat / 5 };
            rule.until = rule.until.min(self.now + self.rng.spread(0, within));
        }
    }

    /// Marks the node's nftables allow rules as frozen: they cannot expire while the machine's clock is stopped.
    pub(crate) fn freeze_allow_rules(&mut self, node: usize) {
        let arbiter = self.plan.storage.as_ref().map_or(0, |storage| storage.lease);
        let (now, lease) = (self.now, self.plan.longest_lease.max(arbiter));
        let host = &mut self.hosts[node];
        host.frozen_clock = Some(ClockStop {
            incarnation: host.incarnation,
            until: host.clock.at(now).local + lease,
        });
        host.allow_rules.iter_mut().flatten().for_each(|rule| rule.frozen_clock = true);
    }

    /// Whether the kernel of `node` answers for at least one of the group's layer 2 VIPs.
    pub(crate) fn answers(&self, node: usize, group: usize) -> bool {
        let host = &self.hosts[node];
        let rule =
            host.allow_rules[group].filter(|rule| rule.until > self.now && !rule.frozen_clock);
        rule.is_some() && host.up && host.kernel[group].contains(&true)
    }

    /// Checks that at most one machine answers for the group's layer 2 VIPs (invariant I9). Runs whenever a kernel may
    /// have begun to answer.
    pub(crate) fn check_single_answer(&mut self, group: usize) {
        if !self.plan.is_announced(group) {
            return;
        }
        let counts = |node: &usize| {
            self.answers(*node, group) && !self.observer.may_overlap(*node, self.now)
        };
        let answer: String = (0..self.hosts.len()).filter(counts).map(letter).collect();
        if answer.len() > 1 {
            self.observer.violate("I9", || format!("{answer} answer for group {group} at once"));
        }
    }
}
