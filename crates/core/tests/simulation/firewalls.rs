//! An extra run of a seed, in which firewalls block the heartbeat port of running daemons (rule: crash evidence).

use vipward_core::{EventKind, Output};

use crate::coverage::Period;
use crate::host::LINKS;
use crate::network::Network;
use crate::rng::Rng;
use crate::world::World;

/// The number of firewall changes and other faults in a run.
const ACTIONS: usize = 12;
/// The share of seeds with this run, among those without and with an arbiter.
const SAMPLED_PERCENT: [u64; 2] = [10, 50];
/// The share of these runs whose daemons have no silent connections (rule: refuted crash).
const PREVIOUS_PROTOCOL_PERCENT: u64 = 40;

impl World {
    pub(crate) fn has_firewall_run(&self, rng: &mut Rng) -> bool {
        rng.percent(SAMPLED_PERCENT[usize::from(self.plan.storage.is_some())])
    }

    /// Runs random firewall changes and real crashes in a fresh world, instead of the seed's usual scenario.
    pub(crate) fn run_firewalls(&mut self, rng: &mut Rng) {
        let lease = self.plan.storage.as_ref().map_or(0, |it| it.lease).max(self.plan.lease);
        self.period = Period::Firewalls;
        self.lacks_silent_connections = rng.percent(PREVIOUS_PROTOCOL_PERCENT);
        self.plan.permanent_faults.clear();
        self.make_faults_permanent();
        self.remove_firewalls_and_boot();
        self.run_for(10 * self.plan.lease);

        for _ in 0..ACTIONS {
            let node = rng.index(self.plan.voters());
            match rng.weighted(&[55, 35, 10]) {
                0 => self.add_firewall(node, rng),
                1 => self.remove_firewalls_and_boot(),
                _ => self.crash(node, rng.percent(30)),
            }

            let longest = rng.pick(&[self.plan.lease, 3 * self.plan.lease, 2 * lease]);
            self.run_for(rng.between(0, longest));
            if self.observer.violation.is_some() {
                return;
            }
        }

        self.remove_firewalls_and_boot();
        self.run_for(2 * lease);
        self.await_service();
    }

    fn remove_firewalls_and_boot(&mut self) {
        self.trace.line(self.now, usize::MAX, || "NO FIREWALLS".into());
        self.network = Network::default();
        (0..self.plan.voters()).for_each(|node| self.boot(node));
    }

    /// Blocks the connections from some peers to `node`, and sometimes those in the opposite direction.
    fn add_firewall(&mut self, node: usize, rng: &mut Rng) {
        let (sends_resets, both_ways) = (rng.percent(75), rng.percent(60));

        for peer in (0..self.plan.voters()).filter(|peer| *peer != node && rng.percent(85)) {
            for (from, to) in
                [(peer, node), (node, peer)].into_iter().take(1 + usize::from(both_ways))
            {
                self.trace
                    .line(self.now, from, || format!("FIREWALL to {to}, resets: {sends_resets}"));
                if sends_resets {
                    self.network.refused[from][to] = [1; LINKS];
                } else {
                    // The transport reports an ICMP rejection like a dropped packet: connections merely close.
                    self.network.firewalled[from][to] = true;
                    self.reset_connections(from, to);
                }
            }
        }
    }

    /// Informs the checker if `output` shows that `node` has mistaken a firewall's resets for a crash.
    pub(crate) fn note_faked_crash(&mut self, node: usize, output: &Output) {
        if self.lacks_silent_connections
            && let Output::Event(event) = output
            && let EventKind::PeerDown { peer, reason } = event.kind
            && reason.contains("connections are refused")
            && let Some((core, now)) = self.core(node)
            && let Some(boot) =
                core.status(now).peers.iter().find(|it| it.node == peer).and_then(|it| it.boot)
        {
            self.observer.crash_assumed(node, (peer.index(), boot), self.now);
        }
    }
}
