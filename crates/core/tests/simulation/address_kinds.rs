//! In some seeds, replaces VIPs by IPv6 addresses, or by provider-defined address kinds (`AddressKind::Declared`).

use std::sync::Arc;

use vipward_core::{AddressKind, Fencing, KindProperties};

use crate::plan::{Plan, Scenario};
use crate::rng::Rng;

const PUBLIC_ADDRESS: KindProperties = KindProperties {
    read_by: "ListAddresses",
    claimed_by: "AttachAddress",
    released_by: "DetachAddress",
    changes_have_ids: false,
    fencing: Fencing::TwoCalls,
    reassigns: false,
    slow: true,
};

const ROUTE: KindProperties = KindProperties {
    read_by: "ListRoutes",
    claimed_by: "ChangeRoute",
    released_by: "RemoveRoute",
    changes_have_ids: false,
    fencing: Fencing::None,
    reassigns: true,
    slow: true,
};

impl Plan {
    /// Randomly changes the kinds of some VIPs. Uses a separate random stream, so that other seeds are unaffected. Must
    /// run after [`Self::draw_profile`].
    pub(crate) fn draw_kinds(&mut self, rng: &mut Rng) {
        let swarm = self.scenario == Scenario::Swarm;
        let declares = self.mix.cloud.profile.step > 0 && rng.percent(60);
        for group in 0..self.groups() {
            for address in 0..self.addresses(group) {
                let kind = match self.kind(group, address) {
                    AddressKind::SecondaryIp if rng.percent(40) => AddressKind::SecondaryIpv6,
                    AddressKind::Route { in_kernel } if declares => {
                        // Single-failure scenarios require every cloud call that claims a VIP to start immediately, so
                        // their calls do not wait for each other in a queue.
                        let queue = swarm.then_some(1);
                        AddressKind::Declared { properties: &ROUTE, in_kernel, queue }
                    }
                    AddressKind::Command { queue, marked: true, .. } if declares => {
                        AddressKind::Declared {
                            properties: &PUBLIC_ADDRESS,
                            in_kernel: false,
                            queue,
                        }
                    }
                    _ => continue,
                };
                for config in &mut self.configs {
                    Arc::make_mut(config).groups[group].addresses[address] = kind;
                }
                if !swarm {
                    // Single-failure scenarios count cloud calls exactly, and a stale cloud read would add a call to a
                    // move that consists of a release and a claim.
                    self.mix.cloud.stale = 0;
                }
            }
        }
    }
}
