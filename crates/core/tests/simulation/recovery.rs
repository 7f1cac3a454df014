//! The time within which service must recover (invariant I10). Each class of fault that is present adds to it.
//!
//! The bound is counted from the last fault, and covers an election and a claim. For `command` and Alibaba Cloud VIPs,
//! one call may take `move_timeout` for each address in its queue. A machine outside the cluster may retake an IPv6 VIP
//! between the release and the claim, which the master at first mistakes for a slow release
//! (rule: release propagation).

use crate::bridge::{CHECK_INTERVAL, RESTART_PERIOD};
use crate::clock::{Nanos, SEC, on_slowest_clock};
use crate::cloud::Owner;
use crate::observer::Election;
use crate::self_test::LONGEST_BACKOFF;
use crate::storage::StoragePlan;
use crate::world::World;

/// The real time that a minute takes on the slowest simulated clock.
const MINUTE: Nanos = 63 * SEC;

/// A condition that makes a recovery take longer than an election and a claim.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum FaultClass {
    /// The voters reserve the master role for a daemon that has stopped.
    ReservedRole,
    /// A VIP is not on the master that has claimed it.
    TakenVip,
    /// A machine outside the cluster has an IPv6 VIP. If it retakes the VIP after the master's release, the master
    /// cannot distinguish that from a stale cloud read.
    RetakenIpv6,
    /// A load balancer is unable to take some of the VIPs. It may discover that only after becoming master.
    FailedAttempt,
    /// The API's rate limit is so low that a takeover has to wait for it.
    RateLimit,
    /// VIPs have moved so often that flap damping, `moves_per_hour` or the limit on reclaiming VIPs delays further
    /// moves.
    Flapping,
    /// A load balancer refuses connections while its bridge passes them to a peer, which postpones the failover.
    ClosedListener,
    /// The arbiter's storage has recovered, but a node still waits to repeat its failed self-test.
    FailedSelfTest,
}

impl FaultClass {
    pub(crate) const ALL: [Self; 8] = [
        Self::ReservedRole,
        Self::TakenVip,
        Self::RetakenIpv6,
        Self::FailedAttempt,
        Self::RateLimit,
        Self::Flapping,
        Self::ClosedListener,
        Self::FailedSelfTest,
    ];
}

impl World {
    /// The time allowed for a recovery from faults of these classes.
    ///
    /// EXEMPTION: I3, I11. After a VIP moves, both test suites allow an outage until the cloud has had time to redirect
    /// the traffic. Reason: The API confirms a move before the traffic follows.
    pub(crate) fn recovery_bound(&self, classes: impl IntoIterator<Item = FaultClass>) -> Nanos {
        let plan = &self.plan;
        // If a move needs a release and a claim, allow two more calls: the former master's, and one that is refused.
        let calls = if plan.mix.cloud.profile.step > 0 { 4 } else { 2 };
        let election_and_claim = 6 * plan.longest_lease
            + plan.storage.as_ref().map_or(0, StoragePlan::healing)
            + calls * plan.call_bound()
            + plan.mix.cloud.profile.lag_most
            + 3 * SEC;
        let delay = |class| match class {
            FaultClass::ReservedRole => on_slowest_clock(plan.grace()),
            FaultClass::TakenVip => self.detection_bound(),
            FaultClass::FailedAttempt => 8 * (plan.longest_lease + plan.call_bound()) + 10 * SEC,
            FaultClass::RetakenIpv6 => 6 * SEC,
            FaultClass::RateLimit => 10 * SEC,
            FaultClass::ClosedListener => on_slowest_clock(RESTART_PERIOD) + CHECK_INTERVAL,
            FaultClass::FailedSelfTest => LONGEST_BACKOFF,
            FaultClass::Flapping => MINUTE + 10 * plan.longest_lease,
        };
        election_and_claim + classes.into_iter().map(delay).sum::<Nanos>()
    }

    /// Whether a fault of that class is present now.
    ///
    /// EXEMPTION: I10. The time bound includes a reserved role whenever a master has reserved it, even without
    /// `on_stop = "hold"`. Reason: A master also reserves its role if every standby has drifted or is weaker
    /// (rule: reserved role).
    pub(crate) fn has_fault(&self, class: FaultClass) -> bool {
        let config = &self.plan.configs[0];
        let mut nodes = 0..self.plan.voters();
        let mut places = (0..self.plan.groups())
            .flat_map(|group| (0..self.plan.addresses(group)).map(move |address| (group, address)))
            .filter(|(group, _)| !self.plan.is_announced(*group));

        match class {
            FaultClass::ReservedRole => nodes
                .filter_map(|node| self.core(node))
                .any(|(core, now)| core.status(now).groups.iter().any(|it| it.held.is_some())),
            FaultClass::TakenVip => places.any(|(group, address)| {
                self.master_of(group).is_some_and(|master| {
                    self.observer.owns(master, group, address)
                        && self.cloud.addresses(group)[address].owner() != Some(Owner::Node(master))
                })
            }),
            FaultClass::RetakenIpv6 => places.any(|(group, address)| {
                self.plan.kind(group, address) == vipward_core::AddressKind::SecondaryIpv6
                    && self.cloud.addresses(group)[address].owner() == Some(Owner::Outside)
            }),
            FaultClass::FailedAttempt => nodes.any(|node| {
                self.remembers_failure(node)
                    || (0..self.plan.groups()).any(|group| {
                        config.groups[group].priorities[node].is_some()
                            && !self.can_take_vips(node, group)
                    })
            }),
            FaultClass::ClosedListener => nodes
                .any(|node| (0..self.plan.groups()).any(|group| self.may_be_bridged(node, group))),
            FaultClass::FailedSelfTest => nodes.any(|node| {
                let process = self.hosts[node].process.as_ref();
                self.can_use_storage(node)
                    && process.is_some_and(|process| process.self_tests.failures > 0)
            }),
            FaultClass::RateLimit => config.throttle.per_minute <= 60,
            FaultClass::Flapping => {
                let is_damped = |elections: &Vec<Election>| {
                    elections.len() > config.moves_per_hour.div_ceil(4) as usize
                };
                let minute_ago = self.now.saturating_sub(MINUTE);
                self.observer.elections.iter().any(is_damped)
                    || places.any(|(group, address)| {
                        let address = &self.cloud.addresses(group)[address];
                        let budget = config.repairs as usize;
                        // Count recent reclaims too. The per-minute limit can delay reclaiming a VIP until long after
                        // the master lost it.
                        self.master_of(group).is_some_and(|master| {
                            address.owner() != Some(Owner::Node(master))
                                && (address.losses_since(minute_ago) > budget
                                    || address.reclaims_since(master, minute_ago) >= budget)
                        })
                    })
            }
        }
    }
}
