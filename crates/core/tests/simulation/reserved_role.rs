//! Restarts during which the voters reserve the master's role (`on_stop = "hold"`), and VIPs that a partitioned master
//! gives up (`on_isolation = "release"`).

use std::sync::Arc;
use std::time::Duration;

use vipward_core::{AddressKind, Input, OnIsolation, OnStop};

use crate::clock::Nanos;
use crate::observer::nanos;
use crate::plan::{MasterFault, Plan, Scenario};
use crate::rng::Rng;
use crate::world::World;

impl Plan {
    /// Draws `on_stop` and `on_isolation` from a separate random stream, so that other seeds are unaffected.
    pub(crate) fn draw_hold(&mut self, rng: &mut Rng) {
        let holds = rng.percent(30);
        let grace = self.lease * rng.between(6, 15);
        let releases: Vec<bool> = (self.configs[0].groups.iter())
            .map(|group| {
                // Use `on_isolation = "release"` only for secondary IPs, because it is not valid for every kind of VIP.
                let elsewhere = |kind: &AddressKind| *kind == AddressKind::SecondaryIp;
                group.addresses.iter().all(elsewhere) && rng.percent(50)
            })
            .collect();
        for config in &mut self.configs {
            let config = Arc::make_mut(config);
            for (group, releases) in config.groups.iter_mut().zip(&releases) {
                if *releases {
                    group.on_isolation = OnIsolation::Release;
                }
            }
            if holds {
                config.on_stop = OnStop::Hold;
                config.restart_grace = Duration::from_nanos(grace);
            }
        }
        let stops = self.scenario == Scenario::Master(MasterFault::Stop);
        if holds && self.scenario != Scenario::Swarm && (stops || rng.percent(60)) {
            let faults = [
                MasterFault::Restart,
                MasterFault::Restart,
                MasterFault::StaysAway,
                MasterFault::ShutsDown,
            ];
            self.scenario = Scenario::Master(rng.pick(&faults));
        }
    }

    pub(crate) fn reserves_role(&self) -> bool {
        self.configs[0].on_stop == OnStop::Hold
    }

    /// How long the voters reserve the master role for a restarting master.
    pub(crate) fn grace(&self) -> Nanos {
        nanos(self.configs[0].restart_grace)
    }

    pub(crate) fn releases(&self, group: usize) -> bool {
        self.configs[0].groups[group].on_isolation == OnIsolation::Release
    }

    /// Whether a stopping daemon reserves its role in this group instead of switching over.
    pub(crate) fn is_reserved_on_stop(&self, group: usize) -> bool {
        let addresses = &self.configs[0].groups[group].addresses;
        let kinds = [AddressKind::SecondaryIp, AddressKind::SecondaryIpv6];
        let secondary =
            addresses.iter().any(|kind| kinds.contains(kind)) || self.is_announced(group);
        !(self.releases(group) && secondary)
    }
}

impl World {
    /// Stops a daemon. It restarts within `restart_grace`, after it, or not before the fault phase ends.
    pub(crate) fn stop_for_a_while(&mut self, node: usize) {
        let most = 2 * self.plan.grace();
        self.hosts[node].returns = self.rng.percent(80).then(|| self.rng.spread(0, most));
        if self.rng.percent(15) {
            self.shut_down(node);
        }
        self.stop(node);
    }

    pub(crate) fn shut_down(&mut self, node: usize) {
        let incarnation = self.hosts[node].incarnation;
        self.local(node, incarnation, Input::ShutsDown);
    }

    /// Stops the master's daemon, and returns the time by which it will have restarted. If the whole machine shuts
    /// down, returns the current time.
    pub(crate) fn fail_by_stop(&mut self, fault: MasterFault, node: usize) -> Nanos {
        let (lease, grace) = (self.plan.lease, self.plan.grace());
        let away = match fault {
            MasterFault::Restart => self.rng.spread(0, grace * 8 / 10 - 3 * lease),
            MasterFault::StaysAway => grace * 11 / 10 + 3 * lease + self.rng.between(0, lease),
            _ => {
                self.shut_down(node);
                self.stop(node);
                return self.now;
            }
        };
        self.hosts[node].returns = Some(away);
        self.stop(node);
        self.now + away + lease
    }

    /// Checks that a restart within `restart_grace` moves nothing: there is no mutating call and no other master, and
    /// the kernel keeps its addresses.
    pub(crate) fn watch_restart(&mut self) {
        let Some(watch) = &self.stage.watch else { return };
        let mut broken = None;
        for group in 0..self.plan.groups() {
            let Some((master, _)) = watch.masters[group] else { continue };
            // With two voters, stopping the standby leaves the master without a quorum.
            let alone = master != watch.node && self.plan.voters() < 3;
            if alone || !self.plan.is_reserved_on_stop(group) {
                continue;
            }
            let who = self.plan.name(master);
            let since = &self.observer.elections[group][watch.elections[group]..];
            if let Some(other) = since.iter().find(|election| election.node != master) {
                let other = self.plan.name(other.node);
                broken = Some(format!("{other} took group {group} from {who}"));
            }
            if self.observer.mutating_calls[watch.calls..].iter().any(|call| call.group == group) {
                broken = Some(format!("calls were made for group {group}"));
            }
            if !self.has_all_in_kernel(master, group) {
                broken = Some(format!("the kernel of {who} lost an address of {group}"));
            }
        }
        if let Some(what) = broken {
            self.observer.violate("hold", || format!("{what}, by a restart"));
        }
    }

    /// Checks that each group whose master role was reserved has its previous master after the restart.
    pub(crate) fn check_restart(&mut self) {
        self.watch_restart();
        let Some(watch) = &self.stage.watch else { return };
        let lost = (0..self.plan.groups()).find(|group| {
            let before = watch.masters[*group].map(|(master, _)| master);
            before.is_some()
                && self.master_of(*group) != before
                && self.plan.is_reserved_on_stop(*group)
        });
        if let Some(group) = lost {
            self.observer
                .violate("hold", || format!("group {group} has no master after a restart"));
        }
    }

    /// Checks that a partitioned master with `on_isolation = "release"` removes its VIPs when its lease ends.
    pub(crate) fn watch_isolation(&mut self) {
        let Some(watch) = &self.stage.watch else { return };
        let lease = self.plan.lease;
        let since = watch.at + lease * 1_000 / 955 + 2 * self.plan.heartbeat;
        if !(since..watch.at + 3 * lease).contains(&self.now) {
            return;
        }
        let node = watch.node;
        let kept = self.in_kernels().into_iter().find(|(group, address)| {
            self.plan.releases(*group) && self.hosts[node].kernel[*group][*address]
        });
        if let Some(place) = kept {
            let who = self.plan.name(node);
            self.observer.violate("release", || format!("{who} is cut off, and keeps {place:?}"));
        }
    }
}
