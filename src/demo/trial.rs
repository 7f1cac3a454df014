//! Injects one fault into the master and measures the failover from outside, on a single clock.

use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use serde_json::Value;
use vipward_core::Timestamp;
use vipward_sim_cloud::{CallOutcome, Profile, RecordedCall};
use vipward_sys::clock;

use super::client::{ClientRequest, REQUEST_INTERVAL, first_answer, outage};
use super::lab::{HOST_NAMES, Lab};
use super::rejoin::RejoinResult;

/// A fault to inject into the master.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Fault {
    /// SIGKILL to its process group.
    Crash,
    /// SIGSTOP to its process group, and SIGCONT after the failover.
    Freeze,
    /// Isolation from its peers, its clients and the cloud, until after the failover.
    Partition,
    /// SIGTERM to its daemon. Its web service keeps running.
    Stop,
    /// A planned switchover.
    Switchover,
    /// A crash, after which the host returns with a different configuration.
    Rejoin,
}

impl Fault {
    /// Returns the name of the fault, as used in the output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A mutating call to the simulated cloud.
#[derive(Clone, Debug, Serialize)]
pub struct CloudCall {
    /// The node whose ENI the call names, or `?` if it names none.
    pub node: String,
    /// The name of the EC2 action.
    pub operation: String,
    /// `ok`, `pending`, `lost` or an EC2 error code.
    pub outcome: String,
    /// The cloud's response time in milliseconds. Zero if it has not responded.
    pub ms: f64,
    /// The time at which the call reached the cloud.
    #[serde(skip)]
    pub arrived: Timestamp,
    /// The time at which the call took effect, if it did.
    #[serde(skip)]
    pub landed: Option<Timestamp>,
    /// The request ID that the cloud assigned.
    #[serde(skip)]
    pub request_id: String,
}

/// The client's request counts during a trial.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RequestCounts {
    /// The number of requests sent.
    pub sent: usize,
    /// The number of requests without a response.
    pub lost: usize,
}

/// The result of one fault, which `demo --json` prints. Times are in milliseconds, and `None` if a stage was not
/// observed.
#[derive(Clone, Debug, Serialize)]
pub struct Trial {
    /// The name of the fault.
    pub fault: &'static str,
    /// The profile of the simulated cloud.
    pub cloud: Profile,
    /// The master before the fault.
    pub old_master: String,
    /// The node that served the client after the fault, if another one did.
    pub new_master: Option<String>,
    /// The term of the failover.
    pub term: Option<u64>,
    /// The cause of the failover, from the standby's status.
    pub cause: Option<String>,
    /// The time from the fault to the start of the election.
    pub detect_ms: Option<f64>,
    /// The duration of the election.
    pub elect_ms: Option<f64>,
    /// The time from the end of the election to the cloud's response.
    pub claim_ms: Option<f64>,
    /// The time from the cloud's response to the first request that the new master served.
    pub visible_ms: Option<f64>,
    /// The client outage: the longest gap between responses, minus the request interval.
    pub outage_ms: f64,
    /// The client's request counts.
    pub requests: RequestCounts,
    /// The mutating cloud calls since the fault.
    pub calls: Vec<CloudCall>,
    /// For comparison, the time that keepalived waits by default before it runs its hook: 3 x 1 s + skew.
    pub keepalived_ms: f64,
    /// Whether the new master served the client.
    pub served_again: bool,
    /// The number of times that the address changed its holder.
    pub moves: usize,
    /// The measurements of the old master, if it returned with a different configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rejoin: Option<RejoinResult>,
    /// vipward's own share of the failover: the time from the start of the election until the address moved, minus the
    /// time spent in the cloud.
    #[serde(skip)]
    pub own_overhead_ms: Option<f64>,
    /// The time from the fault until the address moved. It has microsecond resolution, whereas the client only sends a
    /// request every 5 ms.
    #[serde(skip)]
    pub moved_ms: Option<f64>,
    /// The time at which the fault was injected.
    #[serde(skip)]
    pub faulted: Timestamp,
    #[serde(skip)]
    pub(crate) history: Vec<ClientRequest>,
}

impl Trial {
    /// Returns whether the address moved exactly once, the new master serves the client, and any rejoin was harmless.
    pub fn passed(&self) -> bool {
        let rejoined = self.rejoin.as_ref().is_none_or(RejoinResult::passed);
        self.moves == 1 && self.served_again && self.new_master.is_some() && rejoined
    }
}

/// How long a trial waits for the failover.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// The time between status requests while a trial waits for the failover report.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// How long the client is observed before the fault, and after the failover.
const BASELINE_PERIOD: Duration = Duration::from_millis(300);
const SETTLE_PERIOD: Duration = Duration::from_millis(500);
/// How long the client is observed after the old master recovers, to verify that it does not take the address back.
const RECOVERY_SETTLE_PERIOD: Duration = Duration::from_millis(1500);

/// Injects `fault` into the host `master` and measures the result.
pub async fn run(lab: &Lab, master: usize, fault: Fault) -> anyhow::Result<Trial> {
    let standby = 1 - master.min(1);
    let earlier = last_failover(lab, standby).await;
    tokio::time::sleep(BASELINE_PERIOD).await;

    let host = lab.hosts.get(master).context("no such host")?;
    let faulted = clock::now();
    match fault {
        Fault::Crash | Fault::Rejoin => host.crash()?,
        Fault::Freeze => host.freeze()?,
        Fault::Partition => lab.partition(master, true),
        Fault::Stop => host.stop_daemon()?,
        Fault::Switchover => {
            super::ask(lab, master, &["switchover", "web"]).await?;
        }
    }

    let taken = taken_over(lab, master, faulted).await;
    let settle = match fault {
        Fault::Freeze => {
            host.thaw()?;
            RECOVERY_SETTLE_PERIOD
        }
        Fault::Partition => {
            lab.partition(master, false);
            RECOVERY_SETTLE_PERIOD
        }
        Fault::Crash | Fault::Stop | Fault::Switchover | Fault::Rejoin => SETTLE_PERIOD,
    };
    tokio::time::sleep(settle).await;

    let failover = next_failover(lab, standby, earlier.as_ref()).await;
    let calls = calls_since(lab, faulted);
    let history = lab.client.history();
    if history.is_empty() {
        bail!("the client sent nothing");
    }

    Ok(summarize(fault, lab.profile, (master, faulted), taken, failover.as_ref(), calls, history))
}

async fn last_failover(lab: &Lab, host: usize) -> Option<Value> {
    lab.status(host).await?.get("last_failover").filter(|failover| !failover.is_null()).cloned()
}

/// Waits until `host` reports a failover other than `earlier`. It does so once a read has verified the claim.
async fn next_failover(lab: &Lab, host: usize, earlier: Option<&Value>) -> Option<Value> {
    let wait = async {
        loop {
            if let Some(failover) = last_failover(lab, host).await
                && earlier.is_none_or(|earlier| earlier["term"] != failover["term"])
            {
                return failover;
            }
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    };
    tokio::time::timeout(FAILOVER_TIMEOUT, wait).await.ok()
}

/// Waits until a different host serves the client, and returns its index.
async fn taken_over(lab: &Lab, master: usize, faulted: Timestamp) -> Option<usize> {
    let wait = async {
        loop {
            let history = lab.client.history();
            let other = (0..2).filter(|host| *host != master).find(|host| {
                let name = HOST_NAMES.get(*host).copied().unwrap_or_default();
                first_answer(&history, name, faulted).is_some()
            });
            if let Some(other) = other {
                return other;
            }
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
    };
    tokio::time::timeout(FAILOVER_TIMEOUT, wait).await.ok()
}

fn calls_since(lab: &Lab, faulted: Timestamp) -> Vec<CloudCall> {
    let record = lab.cloud.record();
    record.iter().filter(|entry| entry.arrived >= faulted).map(|entry| call(lab, entry)).collect()
}

fn call(lab: &Lab, entry: &RecordedCall) -> CloudCall {
    let node = entry
        .parameters
        .get("NetworkInterfaceId")
        .and_then(|id| lab.host_of(id))
        .and_then(|host| HOST_NAMES.get(host));
    let outcome = match &entry.outcome {
        CallOutcome::Pending => "pending".to_owned(),
        CallOutcome::Done { .. } => "ok".to_owned(),
        CallOutcome::Refused { code } => code.clone(),
        CallOutcome::Lost => "lost".to_owned(),
    };

    CloudCall {
        node: node.map_or_else(|| "?".into(), |name| (*name).to_owned()),
        operation: entry.action.clone(),
        outcome,
        ms: entry.answered.map_or(0.0, |at| ms(at.since(entry.arrived))),
        arrived: entry.arrived,
        landed: entry.landed,
        request_id: entry.request_id.clone(),
    }
}

fn summarize(
    fault: Fault,
    cloud: Profile,
    (master, faulted): (usize, Timestamp),
    taken: Option<usize>,
    failover: Option<&Value>,
    calls: Vec<CloudCall>,
    history: Vec<ClientRequest>,
) -> Trial {
    let name = |host: usize| HOST_NAMES.get(host).copied().unwrap_or_default().to_owned();
    let stage = |key: &str| failover.and_then(|failover| failover[key].as_f64());
    let (elect, claim) = (stage("elect_ms"), stage("claim_ms"));

    let landed = |call: &&CloudCall| call.outcome == "ok" && call.landed.is_some();
    let won = calls.iter().filter(landed).find(|call| call.operation == "AssociateAddress");
    let moved_ms = won.and_then(|call| Some(ms(call.landed?.since(faulted))));

    // On the demo's clock, the election began at the claim's response minus the durations that the daemon measured.
    let claimed = won.map(|call| call.arrived + Duration::from_secs_f64(call.ms / 1e3));
    let stood = claimed.zip(elect.zip(claim)).map(|(at, (elect, claim))| {
        at - Duration::from_secs_f64(elect / 1e3) - Duration::from_secs_f64(claim / 1e3)
    });
    let served = taken.and_then(|host| first_answer(&history, &name(host), faulted));
    let overhead = won.zip(stood).and_then(|(call, stood)| {
        let moved = call.landed?.since(stood);
        Some((ms(moved) - call.landed.map_or(0.0, |at| ms(at.since(call.arrived)))).max(0.0))
    });

    // Earlier requests may have been lost before the first claim, and not because of the fault.
    let watched = faulted - BASELINE_PERIOD;
    let sent = history.iter().filter(|request| request.sent >= watched);
    let lost = sent.clone().filter(|request| request.answered.is_none());
    let moves = moves(&calls);

    Trial {
        fault: fault.as_str(),
        cloud,
        old_master: name(master),
        new_master: taken.map(name),
        term: failover.and_then(|failover| failover["term"].as_u64()),
        cause: failover.and_then(|failover| failover["cause"].as_str()).map(Into::into),
        detect_ms: stood.map(|at| ms(at.since(faulted))),
        elect_ms: elect,
        claim_ms: claim,
        visible_ms: served.zip(claimed).map(|(served, claimed)| ms(served.since(claimed))),
        outage_ms: ms(outage(&history, faulted)),
        requests: RequestCounts { sent: sent.count(), lost: lost.count() },
        calls,
        keepalived_ms: keepalived_ms(),
        served_again: served.is_some(),
        moves,
        rejoin: None,
        own_overhead_ms: overhead,
        moved_ms,
        faulted,
        history,
    }
}

/// How often the address changed its holder.
fn moves(calls: &[CloudCall]) -> usize {
    let mut holder: Option<&str> = None;
    let mut moves = 0;
    for call in calls.iter().filter(|call| call.outcome == "ok") {
        if call.operation == "AssociateAddress" && holder != Some(&call.node) {
            holder = Some(&call.node);
            moves += 1;
        }
    }
    moves
}

/// The master-down interval of a default keepalived with the standby's priority of 100:
/// `3 * advert_int + (256 - priority) / 256 * advert_int` (keepalived.conf(5), RFC 9568 6.1).
fn keepalived_ms() -> f64 {
    3.0 * 1000.0 + f64::from(256 - 100) / 256.0 * 1000.0
}

/// Converts a duration to milliseconds, rounded to the microsecond.
pub fn ms(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e6).round() / 1e3
}
