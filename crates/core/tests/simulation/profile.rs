//! Clouds that are slow even when nothing fails. The figures are assumptions, not measurements.

use std::sync::Arc;
use std::time::Duration;

use vipward_core::{AddressKind, ClaimMode, Fencing, GroupId, STOP_TIMEOUT, Throttle};

use crate::clock::{MS, Nanos, SEC};
use crate::cloud::Owner;
use crate::observer::nanos;
use crate::plan::{MasterFault, Plan, Scenario};
use crate::rng::Rng;
use crate::world::World;

/// The delays of a healthy cloud. The default is a cloud without any.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Profile {
    /// The time from a mutating call's arrival until it takes effect and is answered.
    pub(crate) write: Nanos,
    /// The duration of a release or a claim, for an address that needs both to move. The address is busy meanwhile.
    pub(crate) step: Nanos,
    /// The longest time from a VIP's move until its traffic reaches the new owner.
    pub(crate) lag_most: Nanos,
    /// The time to open a connection to the cloud API. Half of the calls need a new connection.
    pub(crate) connect: Nanos,
    /// Whether cloud API reads during a move show that it is in progress, instead of the previous owner.
    pub(crate) shows_changes: bool,
}

impl Profile {
    /// The time that this cloud's slowness adds to one API call that claims or releases a VIP.
    pub(crate) fn call(self) -> Nanos {
        self.connect + self.write.max(self.step)
    }
}

impl Plan {
    /// Gives a share of the seeds realistic cloud delays. In some of those, a move needs a release and then a claim.
    pub(crate) fn draw_profile(&mut self, rng: &mut Rng) {
        // With shorter heartbeat intervals, simulating delays of several seconds would take too many steps.
        if self.heartbeat < 50 * MS || !rng.percent(30) {
            return;
        }

        let swarm = self.scenario == Scenario::Swarm;
        let two_steps = rng.percent(35);
        let step = if two_steps { rng.pick(&[2, 5, 20]) * SEC } else { 0 };
        let (queued, metered) = (swarm && rng.percent(40), swarm && rng.percent(30));

        for config in &mut self.configs {
            let config = Arc::make_mut(config);
            // Use at least the default `call_timeout`, so that calls to the slow cloud can complete.
            config.call_timeout = config.call_timeout.max(Duration::from_secs(5));
            config.move_timeout = config.call_timeout + Duration::from_nanos(step);
            config.propagation_delay = Duration::from_secs(5);
            if metered {
                config.throttle = Throttle { burst: 10, per_minute: 60, counts_reads: true };
            }
            for kind in config.groups.iter_mut().flat_map(|group| &mut group.addresses) {
                if two_steps && (*kind == AddressKind::ElasticIp || kind.is_command()) {
                    *kind = AddressKind::Command {
                        fencing: Fencing::TwoCalls,
                        marked: kind.changes_have_ids(),
                        reassigns: false,
                        queue: queued.then_some(0),
                    };
                }
            }
        }

        let cloud = &mut self.mix.cloud;
        cloud.profile = Profile {
            write: 1_500 * MS,
            step,
            lag_most: 3 * SEC,
            connect: 120 * MS,
            shows_changes: rng.percent(50),
        };
        // Single-failure scenarios count cloud calls exactly, so they get stale cloud reads only if a move takes one
        // call. A stale read would add a call to a move that first releases the VIP.
        if swarm || self.configs[0].claim == ClaimMode::Fast && !two_steps {
            cloud.stale = cloud.stale.max(20);
            cloud.stale_most =
                cloud.stale_most.max(SEC.min((2 * SEC).saturating_sub(cloud.latency.1)));
        } else {
            cloud.stale = 0;
        }
    }

    /// The longest timeout of any cloud call, times the number of addresses whose calls must run one after another.
    pub(crate) fn call_bound(&self) -> Nanos {
        let config = &self.configs[0];
        let kinds = config.groups.iter().flat_map(|group| &group.addresses);
        let queued = kinds.filter(|kind| kind.queue().is_some()).count().max(1) as u64;
        let step = |group: GroupId| nanos(config.longest_step(group));
        config.group_ids().map(step).max().unwrap_or(0) * queued
    }
}

impl World {
    /// Checks that a stopping master exits only once its traffic has moved away, or its stop timeout has expired.
    pub(crate) fn check_exit(&mut self, node: usize) {
        let stops = matches!(
            self.plan.scenario,
            Scenario::Master(MasterFault::Stop | MasterFault::ShutsDown)
        );
        let Some(watch) = self.stage.watch.as_mut().filter(|it| stops && it.node == node) else {
            return;
        };
        // The node's clock may be fast.
        watch.stop_timed_out = self.now - watch.at >= nanos(STOP_TIMEOUT) * 95 / 100;
        let Some(watch) = self.stage.watch.as_ref().filter(|it| !it.stop_timed_out) else { return };
        let receives = |group: &usize| {
            let mut addresses = self.cloud.addresses(*group).iter();
            self.has_successor(watch, *group)
                && !self.plan.is_announced(*group)
                && addresses.any(|it| it.receiver(self.now) == Some(Owner::Node(node)))
        };
        if let Some(group) = (0..self.plan.groups()).find(receives) {
            let what =
                || format!("the daemon exits while it still receives the traffic of group {group}");
            self.observer.violate("I6", what);
        }
    }
}
