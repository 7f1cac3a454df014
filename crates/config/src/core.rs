//! Converts the configuration to the subset that `vipward_core` uses.

use std::time::Duration;

use vipward_core as core;

use super::alibaba;
use super::node_lookup::UnknownNodeError;
use super::typed::{Address, Cloud, Config, Repair};

impl Config {
    /// The core's configuration for the node named `me`.
    ///
    /// # Errors
    ///
    /// [`UnknownNodeError`] if there is no such node.
    pub fn core(&self, me: &str) -> Result<core::Config, UnknownNodeError> {
        let (id, me) = self.node(me)?;

        let count = |links: usize| u8::try_from(links).unwrap_or(u8::MAX);
        let nodes = self.nodes.iter().map(|node| core::NodeConfig {
            name: node.name.clone(),
            at: node.at(),
            witness: node.witness,
            links: count(me.links_to(node).count()),
            gone: node.gone,
        });

        let queues = self.queues();
        let groups = self.groups.iter().map(|group| core::GroupConfig {
            name: group.name.clone(),
            priorities: group.priorities.clone(),
            preempt: group.preempt,
            preempt_delay: group.preempt_delay,
            on_isolation: group.on_isolation,
            seamless: group.seamless.is_some(),
            addresses: group
                .addresses
                .iter()
                .map(|address| address.kind(&self.cloud, &queues))
                .collect(),
            address_names: group.addresses.iter().map(Address::name).collect(),
            removed: group.removed.clone(),
            gone: group.gone,
        });

        let checks = self.checks_of(id).map(|check| core::CheckConfig {
            name: check.name.clone(),
            rise: check.rise,
            fall: check.fall,
            effect: check.effect,
            groups: check.groups.clone(),
        });

        let has_full_nat = self.lvs_of(id).is_some_and(|lvs| lvs.uses(crate::LvsForward::FullNat));
        let is_move_harmful = has_full_nat && self.on_stop == core::OnStop::Handover;
        let on_stop = if is_move_harmful { core::OnStop::HoldForRestart } else { self.on_stop };

        Ok(core::Config {
            me: id,
            nodes: nodes.collect(),
            timing: self.timing,
            groups: groups.collect(),
            checks: checks.collect(),
            shared: self.digest,
            scanned: self.scans(me),
            probation: self.probation,
            restart_grace: self.restart_grace,
            last_resort: self.consistency.last_resort,
            repair: match self.consistency.repair {
                Repair::Off => core::Repair::Off,
                Repair::Pull { .. } => core::Repair::Pull,
            },
            arbiter: self.arbiter.as_ref().map(|it| core::ArbiterConfig {
                lease: it.lease,
                location: it.location(&self.cloud),
            }),
            on_stop,
            hooks: core::ConfiguredHooks {
                on_master: !self.hooks.on_master.is_empty(),
                on_fault: !self.hooks.on_fault.is_empty(),
                on_stop: !self.hooks.on_stop.is_empty(),
            },
            call_timeout: self.cloud.call_timeout,
            propagation_delay: self.cloud.propagation_delay,
            claim: self.cloud.claim,
            move_timeout: self.cloud.move_timeout,
            throttle: self.cloud.throttle,
            moves_per_hour: self.limits.moves_per_hour,
            repairs: self.limits.repairs,
            drills: self.drills.as_ref().map(|drills| drills.settle_time),
            alerting_drills: self
                .drills
                .iter()
                .flat_map(|drills| &drills.alerts)
                .filter(|(_, alerts)| !alerts.is_empty())
                .map(|(kind, _)| *kind)
                .collect(),
        })
    }

    /// How long claiming the addresses of the slowest group may take if no call fails.
    #[must_use]
    pub fn longest_claim(&self) -> Duration {
        // The result is the same for every node.
        let core = self.nodes.iter().find_map(|node| self.core(&node.name).ok());
        core.map_or(self.cloud.call_timeout, |core| core.longest_claim())
    }
}

impl Address {
    /// The name of the address's queue. Alibaba Cloud changes one entry of a route table at a time.
    pub(super) fn queue(&self, cloud: &Cloud) -> Option<&str> {
        match self {
            Self::Command { queue, .. } => queue.as_deref(),
            Self::Route { route_table, .. } => cloud.is_alibaba().then_some(route_table.as_str()),
            Self::ElasticIp { .. } | Self::SecondaryIp { .. } | Self::Announced { .. } => None,
        }
    }

    /// A queue is numbered by its position in `queues`.
    fn kind(&self, cloud: &Cloud, queues: &[&str]) -> core::AddressKind {
        let queue = queues.iter().position(|name| Some(*name) == self.queue(cloud));
        let queue = queue.and_then(|index| u16::try_from(index).ok());

        match self {
            Self::ElasticIp { .. } if cloud.is_alibaba() => {
                core::AddressKind::Declared { properties: &alibaba::EIP, in_kernel: false, queue }
            }
            Self::Route { on_loopback, .. } if cloud.is_alibaba() => {
                let in_kernel = on_loopback.is_some();
                core::AddressKind::Declared { properties: &alibaba::ROUTE, in_kernel, queue }
            }
            Self::ElasticIp { .. } => core::AddressKind::ElasticIp,
            Self::SecondaryIp { ip, .. } if ip.is_ipv6() => core::AddressKind::SecondaryIpv6,
            Self::SecondaryIp { .. } => core::AddressKind::SecondaryIp,
            Self::Route { on_loopback, .. } => {
                core::AddressKind::Route { in_kernel: on_loopback.is_some() }
            }
            Self::Announced { .. } => core::AddressKind::Announced,
            Self::Command { fencing, marked, reassigns, .. } => core::AddressKind::Command {
                fencing: *fencing,
                marked: *marked,
                reassigns: *reassigns,
                queue,
            },
        }
    }
}
