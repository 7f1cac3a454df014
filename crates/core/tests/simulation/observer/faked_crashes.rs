//! Only for 0.6.0 peers: the exemption from invariants I1, I4, I5 and I9 for a crash that a firewall has faked. It applies
//! only without silent connections, once to each pair of processes, and ends with the lease of the process that appeared
//! to crash.

use vipward_core::BootId;

use super::arbiter::record_lease;
use super::{Observer, nanos};
use crate::clock::Nanos;
use crate::plan::ARBITER;

/// The first time that the process `by` mistook the running process `of` for dead.
#[derive(Clone, Copy, Debug)]
pub(super) struct FakedCrash {
    by: BootId,
    of: BootId,
    /// The time of the mistake, on the clock of `by`.
    at: Nanos,
    /// The same moment in real time.
    real: Nanos,
}

impl Observer {
    /// Records that `node` considers the process `of` on `peer` dead because of refused connections.
    pub(crate) fn crash_assumed(&mut self, node: usize, (peer, of): (usize, BootId), real: Nanos) {
        let (by, victim) = (self.incarnations[node].boot, &self.incarnations[peer]);
        if !victim.alive
            || victim.boot != of
            || self.faked_crashes.iter().any(|it| (it.by, it.of) == (by, of))
        {
            return;
        }

        self.faked_crashes.push(FakedCrash { by, of, at: self.now[node], real });
    }

    /// Whether `voter` may consider `node` unreachable although its last heartbeat has not timed out.
    ///
    /// EXEMPTION: I5. For one heartbeat interval plus one lease after a voter first mistakes TCP resets for a crash, it
    /// need not prefer that peer to a drifted candidate. Reason: To the voter, the peer is unreachable
    /// (rule: refuted crash).
    pub(super) fn appears_crashed(&self, node: usize, voter: usize) -> bool {
        let (of, by) = (&self.incarnations[node], &self.incarnations[voter]);
        let duration = by.heartbeat() + nanos(by.config.timing.lease());

        let mut recent = self.faked_crashes.iter().filter(|it| self.now[voter] <= it.at + duration);
        recent.any(|it| (it.by, it.of) == (by.boot, of.boot))
    }

    /// Whether the lease of `node` may overlap with that of a successor.
    ///
    /// EXEMPTION: I1, I9. The first time that a daemon mistakes a firewall's TCP resets for the crash of a particular
    /// incarnation without silent connections, that incarnation's lease may overlap with a successor's. The exemption
    /// lasts one heartbeat interval plus one lease, which is the arbiter lease if the incarnation holds the arbiter's
    /// vote. The simulation injects such firewalls in an extra run, whose only other faults are crashes. Reason: Until
    /// the next sign of life, the resets cannot be told from a crash (rule: refuted crash).
    pub(crate) fn may_overlap(&self, node: usize, real: Nanos) -> bool {
        let victim = &self.incarnations[node];
        let holds_record =
            victim.masterships.iter().flatten().any(|it| it.stamps[ARBITER].is_some());
        let lease = if holds_record {
            record_lease(&victim.config)
        } else {
            nanos(victim.config.timing.lease())
        };

        // For one interval, a heartbeat can still renew the lease without refuting the crash.
        let duration = victim.heartbeat() + lease;
        self.faked_crashes.iter().any(|it| it.of == victim.boot && real < it.real + duration)
    }
}
