//! Reads and destroys the sockets of this node's clients, as `served.rs` directs. It does nothing on an idle bridge.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use vipward_core::bridge::{ConnectionSample, Eviction, HangDetector};
use vipward_core::{GroupId, Timestamp};
use vipward_sys::clock;
use vipward_sys::sock_diag::{Connection, Listener, SockDiag, TcpState};

use super::BridgeContext;
use super::clients::{self, Services};
use crate::resets::{Reset, ResetReason, with_sockets};

const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The time between samples while a check counts against this node.
const FAILING_INTERVAL: Duration = Duration::from_millis(250);
/// Each sample is followed by a pause of this many times its duration, which limits the CPU time on a busy host.
const PAUSE_FACTOR: u32 = 4;
/// How long the master may take to apply its decision to stop forwarding.
const ENDING_MARGIN: Duration = Duration::from_millis(500);

pub(super) type Jobs = BTreeMap<GroupId, Job>;
pub(super) type Counts = BTreeMap<GroupId, u32>;

/// The work for one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Job {
    pub(super) services: Services,
    /// Whether the master forwards connections to this node.
    pub(super) is_forwarded: bool,
    /// Set if clients should leave because of a lasting failure, while a different node serves new connections.
    pub(super) failing: Option<Failing>,
    /// Whether only some workers hang.
    pub(super) is_partly_hung: bool,
    pub(super) ending: Option<Ending>,
}

impl Job {
    fn interval(&self) -> Duration {
        if self.failing.is_some() { FAILING_INTERVAL } else { COUNT_INTERVAL }
    }
}

/// The clients that a lasting failure concerns.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Failing {
    pub(super) reason: ResetReason,
    pub(super) services: Services,
    /// At its connection limit, a working backend causes the same errors as an unreachable one. No client is therefore
    /// reset while this node has an open connection to one of these ports.
    pub(super) limited_backend_ports: BTreeSet<u16>,
}

impl Failing {
    fn may_be_overload(&self, outgoing: &[Connection]) -> bool {
        outgoing.iter().any(|connection| {
            clients::is_open(connection)
                && self.limited_backend_ports.contains(&connection.remote.port())
        })
    }
}

/// The master's report that it stopped forwarding to this node `age` ago.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Ending {
    pub(super) reported_at: Timestamp,
    pub(super) age: Duration,
}

/// The state of one group between samples.
#[derive(Default)]
struct Sampler {
    detector: HangDetector,
    eviction: Eviction,
    handled: Option<Ending>,
    count: u32,
    /// Whether the last job needed no sample.
    is_idle: bool,
    has_warned: bool,
}

pub(super) async fn run(
    daemon: Arc<impl BridgeContext>,
    mut jobs: watch::Receiver<Jobs>,
    counts: watch::Sender<Counts>,
) {
    let mut samplers: BTreeMap<GroupId, Sampler> = BTreeMap::new();

    loop {
        let current = jobs.borrow_and_update().clone();
        let interval = current.values().map(Job::interval).min().unwrap_or(COUNT_INTERVAL);
        let started_at = clock::now();

        samplers.retain(|group, _| current.contains_key(group));
        for (group, job) in current {
            let sampler = samplers.remove(&group).unwrap_or_default();
            samplers.insert(group, sampler.run(group, job, Arc::clone(&daemon)).await);
        }
        counts.send_replace(samplers.iter().map(|(group, it)| (*group, it.count)).collect());

        sleep((clock::now().since(started_at) * PAUSE_FACTOR).min(COUNT_INTERVAL)).await;
        let interval =
            if samplers.values().all(|it| it.is_idle) { Duration::MAX } else { interval };
        if let Ok(Err(_)) = timeout(interval, jobs.changed()).await {
            return;
        }
    }
}

pub(super) fn warn(error: &io::Error) {
    tracing::warn!(
        %error,
        "cannot inspect or reset client connections; those that cannot be served remain until they time out"
    );
}

impl Sampler {
    async fn run(mut self, group: GroupId, job: Job, daemon: Arc<impl BridgeContext>) -> Self {
        let ending = job.ending.filter(|it| self.handled != Some(*it));
        self.handled = job.ending;
        self.is_idle = !job.is_forwarded && job.failing.is_none() && ending.is_none();
        let idle = Self { handled: self.handled, is_idle: self.is_idle, ..Self::default() };
        if self.is_idle {
            return idle;
        }

        let sampled = with_sockets(move |sockets| {
            let record = |reason, connections| {
                daemon.record_reset(Reset { group, connections, reason, served_by: None });
            };
            if let Err(error) = self.sample(sockets, &job, ending, record)
                && !std::mem::replace(&mut self.has_warned, true)
            {
                warn(&error);
            }
            Ok(self)
        });
        sampled.await.inspect_err(warn).unwrap_or(idle)
    }

    fn sample(
        &mut self,
        sockets: &mut SockDiag,
        job: &Job,
        ending: Option<Ending>,
        record: impl Fn(ResetReason, u32),
    ) -> io::Result<()> {
        let now = clock::now();
        let listeners = if job.failing.is_some() { sockets.listeners()? } else { Vec::new() };
        let ports: BTreeSet<u16> = listeners.iter().map(|it| it.local.port()).collect();
        let has_listener = |it: &Connection| ports.contains(&it.local.port());

        let is_client = |it: &Connection| job.services.serves(it);
        let is_outgoing = |it: &Connection| job.failing.is_some() && !has_listener(it);
        let found = sockets.connections(|it| is_client(it) || is_outgoing(it))?;
        let (mut clients, outgoing): (Vec<_>, Vec<_>) = found.into_iter().partition(is_client);
        self.count = u32::try_from(clients.len()).unwrap_or(u32::MAX);

        // A connection that has received a packet since the end is new, or does not depend on the master.
        if let Some(Ending { reported_at, age }) = ending {
            let ended_ago = age + now.since(reported_at);
            let dead = clients.iter().filter(|it| it.silent_for + ENDING_MARGIN >= ended_ago);
            record(ResetReason::NotForwarded, clients::reset(sockets, dead)?);
        }

        clients.retain(clients::is_open);
        let queues = accept_queues(&listeners, &job.services);
        let waiting = self.detector.observe(now, &queues, &samples(&clients), job.is_partly_hung);

        let failing = job.failing.as_ref().filter(|failing| !failing.may_be_overload(&outgoing));
        clients.retain(|client| failing.is_some_and(|failing| failing.services.serves(client)));
        record(ResetReason::Hung, reset(sockets, &clients, waiting)?);

        // A load balancer without a listener is stopping gracefully, and one with a hung worker still serves the others' clients.
        clients.retain(|it| has_listener(it) && !job.is_partly_hung);
        let evicted = self.eviction.observe(&samples(&clients), &samples(&outgoing));
        if let Some(failing) = failing {
            record(failing.reason, reset(sockets, &clients, evicted)?);
        }
        Ok(())
    }
}

/// The accept queues of the users who listen on the service's ports. On a quiet site, the only occupied queue may be that
/// of a separate listener for health checks.
fn accept_queues(listeners: &[Listener], services: &Services) -> Vec<(u64, u32)> {
    let of_service = listeners.iter().filter(|it| services.has_port(it.local.port()));
    let users: BTreeSet<u32> = of_service.map(|it| it.uid).collect();

    let of_users = listeners.iter().filter(|it| users.contains(&it.uid));
    of_users.map(|it| (it.cookie, it.queued)).collect()
}

fn reset(sockets: &mut SockDiag, clients: &[Connection], cookies: Vec<u64>) -> io::Result<u32> {
    let cookies = BTreeSet::from_iter(cookies);
    clients::reset(sockets, clients.iter().filter(|it| cookies.contains(&it.cookie)))
}

fn samples(connections: &[Connection]) -> Vec<ConnectionSample> {
    connections.iter().map(describe).collect()
}

fn describe(connection: &Connection) -> ConnectionSample {
    let has_fin = connection.state == TcpState::CloseWait;
    ConnectionSample {
        id: connection.cookie,
        is_accepted: connection.has_owner,
        unread: connection.unread.saturating_sub(has_fin.into()),
        undelivered: connection.unacknowledged,
        read: connection.read,
        written: connection.written,
        received_ago: connection.received_ago,
        sent_ago: connection.sent_ago,
    }
}
