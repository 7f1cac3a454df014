//! The arbiter's storage, which is strongly consistent and has conditional writes. It can be slow or unreachable, or
//! deny only writes. A write may take effect without a reply, even after its timeout.

use std::sync::Arc;
use std::time::Duration;

use vipward_core::{
    ArbiterCall, ArbiterConfig, ArbiterOperation, ArbiterOutcome, ArbiterRecord, ArbiterVote,
    Config, Input, RecordVersion, Voters,
};

use crate::clock::Nanos;
use crate::observer::nanos;
use crate::plan::{Bystander, GROUPS, Kind, MACHINES, Mix, Scenario};
use crate::rng::Rng;
use crate::scenario::Watch;
use crate::world::{Event, World};

/// Identifies the only store.
const LOCATION: vipward_core::Digest = vipward_core::Digest([1; 32]);

/// The arbiter's lease, and its storage's latency and fault rates, in one simulation run.
#[derive(Clone)]
pub(crate) struct StoragePlan {
    /// The arbiter's lease.
    pub(crate) lease: Nanos,
    /// The range of the one-way latency.
    latency: (Nanos, Nanos),
    /// Storage faults. `refused` and `unknown` are the percentages of requests that are refused and unanswered. Of the
    /// unanswered requests, `effect` percent still take effect, with a delay of up to `late_most`.
    refused: u64,
    unknown: u64,
    effect: u64,
    late_most: Nanos,
}

impl StoragePlan {
    /// Gives a pair of load balancers an arbiter, and adds some storage faults to the mix.
    ///
    /// EXEMPTION: I6. In the simulation runs that inject a single failure, the arbiter's storage is always fast enough
    /// for the configured lease. Reason: Slower storage raises `arbiter-slow`.
    pub(crate) fn draw(
        rng: &mut Rng,
        configs: &mut [Arc<Config>],
        scenario: &mut Scenario,
        mix: &mut Mix,
        (heartbeat, lease, misses): (Nanos, Nanos, u32),
    ) -> Self {
        let record = lease * rng.pick(&[10, 15, 20, 50]) / 10;
        for config in configs {
            let lease = Duration::from_nanos(record);
            Arc::make_mut(config).arbiter = Some(ArbiterConfig { lease, location: LOCATION });
        }
        if let Scenario::Bystander(fault) = scenario
            && rng.percent(15)
        {
            *fault = Bystander::StorageDown;
        }
        if rng.percent(50) {
            mix.kinds.push(Kind::Storage);
        }
        if rng.percent(50) {
            mix.kinds.push(Kind::StorageCut);
        }
        // Limit the storage latency. A master that loses its peer must get the arbiter's vote before its own lease
        // expires. If `misses` is 2, that leaves only 0.3 heartbeat intervals.
        let calm = *scenario != Scenario::Swarm;
        let most = if misses == 2 { heartbeat / 25 } else { heartbeat / 6 };
        let most = if calm { most } else { rng.between(most, record / 8) };
        Self {
            lease: record,
            latency: (heartbeat / 200, most),
            refused: rng.pick(&[0, 0, 10]),
            unknown: rng.pick(&[0, 10, 30, 60]),
            effect: rng.pick(&[30, 60, 90]),
            late_most: rng.between(heartbeat, 3 * record),
        }
    }

    /// The time that the arbiter adds to an election, compared with a witness: one write and, if the record has changed
    /// unnoticed, a read and a second write.
    pub(crate) fn takeover(&self) -> Nanos {
        7 * self.latency.1
    }

    /// Limits the storage latency, so that a master can renew the arbiter's vote in time. A renewal must complete
    /// within two fifths of the lease.
    pub(crate) fn limit_latency(&mut self, lease: Nanos) {
        self.latency.1 = self.latency.1.min(lease / 50).max(self.latency.0);
    }

    /// Slows the storage, so that a master may lose its lease while it waits for a response. A request then takes up to
    /// a quarter of the arbiter's lease.
    pub(crate) fn slow_down(&mut self, rng: &mut Rng) {
        self.latency.1 = rng.between(self.latency.1, self.lease / 8);
    }

    pub(crate) fn fastest_request(&self) -> Duration {
        Duration::from_nanos(2 * self.latency.0)
    }

    /// The duration of a self-test, which makes six requests.
    pub(crate) fn self_test_duration(&self) -> Nanos {
        6 * (self.latency.0 + self.latency.1)
    }

    /// The percentage of requests that fail during the random faults.
    pub(crate) fn failure_percent(&self) -> u64 {
        self.refused + self.unknown
    }

    /// The time that the arbiter adds to a recovery: the expiry of a dead master's record, and backoff after failures.
    pub(crate) fn healing(&self) -> Nanos {
        4 * self.lease
    }
}

/// The arbiter's simulated storage: one record per group, the requests made, and the current faults.
#[derive(Clone, Default)]
pub(crate) struct Storage {
    records: [Option<(ArbiterRecord, RecordVersion)>; GROUPS],
    pub(crate) calls: Vec<InFlight>,
    /// The end of the current storage outage.
    pub(crate) down_until: Nanos,
    /// Whether each node is unable to reach the storage.
    pub(crate) unreachable: [bool; MACHINES],
    /// Whether the storage denies each node's writes, but not its reads.
    pub(crate) read_only: [bool; MACHINES],
}

/// A request that a node has sent to the arbiter's storage, and its outcome once that is decided.
#[derive(Clone)]
pub(crate) struct InFlight {
    node: usize,
    incarnation: u32,
    call: ArbiterCall,
    started: Nanos,
    outcome: Option<ArbiterOutcome>,
}

impl World {
    /// Deletes every arbiter record, and with them their stored terms.
    pub(crate) fn forget_records(&mut self) {
        self.storage.records = Default::default();
        self.observer.terms_preserved &= self.plan.storage.is_none();
    }

    /// The voter list in a group's arbiter record.
    pub(crate) fn recorded_voters(&self, group: usize) -> Option<&Voters> {
        self.storage.records[group].as_ref()?.0.voters.as_ref()
    }

    /// Whether the first group's arbiter record contains a voter list that no current voter uses.
    pub(crate) fn is_record_obsolete(&self) -> bool {
        let lists = |node: usize| self.hosts[node].disk.as_ref()?.membership.as_ref();
        let counts = |voters: &Voters| {
            let mut nodes = self.members.listed().filter(|node| self.is_provisioned(*node));
            nodes.any(|node| lists(node).is_some_and(|it| it.lists().any(|list| list == voters)))
        };
        self.plan.changes_voters && self.recorded_voters(0).is_some_and(|voters| !counts(voters))
    }

    /// Reloads one node's configuration with a random arbiter lease duration, which may differ from its peer's.
    pub(crate) fn reload_arbiter(&mut self, node: usize) {
        let (least, factor) = (self.plan.lease, self.rng.pick(&[10, 15, 20, 50]));
        let lease = least * factor / 10;
        if let Some(plan) = &mut self.plan.storage {
            plan.lease = plan.lease.max(lease);
        }
        let host = &mut self.hosts[node];
        let mut config = host.config.as_ref().clone();
        config.arbiter =
            Some(ArbiterConfig { lease: Duration::from_nanos(lease), location: LOCATION });
        host.config = Arc::new(config);
        let (incarnation, config) = (host.incarnation, Arc::clone(&host.config));
        self.local(node, incarnation, Input::Reload(config));
    }

    /// Whether a node's current process treats the record's lease as release 0.6.0 does. A third of them do, so a
    /// restart may be an upgrade or a downgrade (rule: brief lease).
    pub(crate) fn has_fixed_lease(&self, node: usize) -> bool {
        self.boots[node].last().is_some_and(|boot| boot.0.is_multiple_of(3))
    }

    /// Whether the storage answers a node now.
    fn reaches_storage(&self, node: usize) -> bool {
        !self.storage.unreachable[node] && self.now >= self.storage.down_until
    }

    /// Whether a node can read and write the storage now.
    pub(crate) fn can_use_storage(&self, node: usize) -> bool {
        self.reaches_storage(node) && !self.storage.read_only[node]
    }

    /// Sends a node's request to the arbiter's storage, unless the request's deadline has passed.
    pub(crate) fn storage_asked(&mut self, node: usize, incarnation: u32, call: Box<ArbiterCall>) {
        let host = &mut self.hosts[node];
        if !host.runs(incarnation) {
            return;
        }
        if host.frozen.is_some() {
            host.backlog.push(Event::StorageAsked { node, incarnation, call });
            return;
        }

        let local = host.clock.at(self.now).local;
        let late = call.not_after.is_some_and(|at| at.as_nanos() < local);
        let timeout = nanos(call.timeout);
        let id = self.storage.calls.len();
        let is_denied = self.storage.read_only[node] && call.operation != ArbiterOperation::Read;
        let (call, started) = (*call, self.now);
        self.storage.calls.push(InFlight { node, incarnation, call, started, outcome: None });

        let Some(plan) = &self.plan.storage else {
            return self.observer.violate("interface", || "there is no arbiter to be asked".into());
        };
        let (latency, unknown, refused, effect) =
            (plan.latency, plan.unknown, plan.refused, plan.effect);
        let late_most = plan.late_most;
        let there = self.rng.between(latency.0, latency.1);
        let back = self.rng.between(latency.0, latency.1);
        let gone = !self.reaches_storage(node);

        let (outcome, lands, returns) = if late {
            (Some(ArbiterOutcome::NotStarted), None, 0)
        } else if gone {
            let what = "connection refused".into();
            (Some(ArbiterOutcome::Unknown { what }), None, there)
        } else if is_denied {
            let what = "403 AccessDenied".into();
            (Some(ArbiterOutcome::Refused { what }), None, there + back)
        } else if self.faults && self.rng.percent(refused) {
            let what = "503 SlowDown".into();
            (Some(ArbiterOutcome::Refused { what }), None, there + back)
        } else if self.faults && self.rng.percent(unknown) {
            let what = "no answer in time".into();
            let late = self.rng.percent(effect).then(|| self.rng.spread(there, late_most));
            (Some(ArbiterOutcome::Unknown { what }), late, timeout)
        } else if there + back > timeout {
            let what = "no answer in time".into();
            (Some(ArbiterOutcome::Unknown { what }), Some(there), timeout)
        } else {
            (None, Some(there), there + back)
        };

        self.storage.calls[id].outcome = outcome;
        if let Some(after) = lands {
            self.queue.push(self.now + after, Event::StorageLands { id });
        }
        self.queue.push(self.now + returns, Event::StorageReturns { id });
    }

    /// Executes a request on the arbiter's storage. A write fails if the record's version has changed.
    pub(crate) fn storage_lands(&mut self, id: usize) {
        let InFlight { node, call, .. } = &self.storage.calls[id];
        let (node, group) = (*node, call.group.index());
        let known = &mut self.storage.records[group];
        let outcome = match &call.operation {
            ArbiterOperation::Read => ArbiterOutcome::Read(known.clone()),
            ArbiterOperation::Put { record, over } => {
                if known.as_ref().map(|(_, version)| version) == over.as_ref() {
                    let version = RecordVersion(format!("v{id}").into());
                    *known = Some((record.clone(), version.clone()));
                    ArbiterOutcome::Written(version)
                } else {
                    ArbiterOutcome::Changed
                }
            }
        };
        if let ArbiterOutcome::Written(_) = outcome {
            let records = self.storage.records.iter().flatten();
            self.observer.stored(records.filter_map(|(record, _)| record.reference).max());
        }
        self.trace.line(self.now, node, || format!("STORAGE g{group}: {outcome:?}"));
        self.storage.calls[id].outcome.get_or_insert(outcome);
    }

    /// Tells a node's core the outcome of its request to the arbiter's storage.
    pub(crate) fn storage_returns(&mut self, id: usize) {
        let InFlight { node, incarnation, call, started, outcome } = &self.storage.calls[id];
        let unknown = || ArbiterOutcome::Unknown { what: "no answer in time".into() };
        let mut outcome = outcome.clone().unwrap_or_else(unknown);
        // Release 0.6.0 waits for at least its own `arbiter.lease` before it takes a peer's record.
        if let ArbiterOutcome::Read(Some((record, _))) = &mut outcome
            && let Some(arbiter) = self.hosts[*node].config.arbiter
            && self.has_fixed_lease(*node)
        {
            record.lease = record.lease.max(arbiter.lease);
        }
        let took = Duration::from_nanos(self.now - started);
        let input = Input::ArbiterFinished { call: call.id, outcome, took };
        let (node, incarnation) = (*node, *incarnation);
        self.local(node, incarnation, input);
    }

    /// Describes a problem if a node still holds the arbiter's vote, which a healthy cluster does not need.
    pub(crate) fn storage_unsettled(&self) -> Option<String> {
        // Skip the check if the network is slow. A late heartbeat reply then seems lost, which is a valid reason for
        // the master to acquire the arbiter's vote.
        if self.plan.mix.delay.1 > self.plan.shortest_lease / 20 {
            return None;
        }
        // Ignore an arbiter vote that a dead process holds. A write may take effect after its sender has died. No node
        // cleans that up, because a healthy cluster does not read the arbiter's record.
        let is_held_by_latest_boot = |vote: &ArbiterVote| match vote {
            ArbiterVote::Free => false,
            ArbiterVote::Held { boot, .. } => {
                self.boots.iter().any(|boots| boots.last() == Some(boot))
            }
        };
        let mut records = self.storage.records.iter().flatten().map(|(record, _)| &record.vote);
        records
            .find(|vote| is_held_by_latest_boot(vote))
            .map(|vote| format!("a record says {vote:?}"))
    }

    /// Checks that the arbiter's storage gets no request while the load balancers can reach each other.
    pub(crate) fn check_arbiter_idle(&mut self) {
        let quiet = self.now.saturating_sub(self.plan.lease);
        if let Some(last) = self.storage.calls.last().filter(|call| call.started > quiet) {
            let (who, operation) = (self.plan.name(last.node), last.call.operation.clone());
            self.observer
                .violate("I6", || format!("{who} touches a record in peace: {operation:?}"));
        }
    }

    /// Checks that the arbiter's storage got no request, unless the failure made the arbiter's vote necessary.
    pub(crate) fn check_arbiter_unused(&mut self, watch: &Watch, fault: Bystander) {
        let apart = matches!(
            fault,
            Bystander::OneLink
                | Bystander::OneLinkOfAll
                | Bystander::OneLinkRefused
                | Bystander::CloudDown
                | Bystander::DiskFails
                | Bystander::Preflight
                | Bystander::StorageDown
                | Bystander::Changes
                | Bystander::Edits
                | Bystander::AllChange
        );
        let asked = self.storage.calls.len() - watch.asked;
        if apart && asked > 0 {
            self.observer
                .violate("I6", || format!("{asked} requests to the arbiter for {fault:?}"));
        }
    }
}
