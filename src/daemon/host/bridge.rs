//! Connects the daemon to the bridge of `seamless` groups.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{Mutex as AsyncMutex, Notify};
use vipward_admin::api::{
    BridgeDocument, CheckFinding, DiversionDocument, DrainingDocument, FindingSeverity,
};
use vipward_admin::journal::{Journal, Record};
use vipward_admin::telemetry::Metrics;
use vipward_config::{Address, Config};
use vipward_core::{
    Bridging, CheckId, DiversionReason, DivertedPorts, GroupId, NodeId, Status, Timestamp,
};
use vipward_host::Reset;
use vipward_host::seamless::{
    self, ActiveDiversion, BridgeContext, BridgeStatus, DiversionEvent, DrainProgress, GroupBridge,
};
use vipward_transport::{FetchSession, Fetcher, IncomingQuery, QueryRefusal};

use crate::daemon::admin::handler::AdminHandler;
use crate::site::connection_count;
use crate::site::{Ports, destinations};

/// Gives the bridge access to the core's status, the peers, the event log and the metrics.
pub(crate) struct DaemonBridgeContext {
    pub(crate) handler: Arc<AdminHandler>,
    pub(crate) fetcher: Fetcher,
    /// One session for each peer. It keeps its connection, and tries the next link after a failure.
    pub(crate) sessions: Mutex<BTreeMap<NodeId, Arc<AsyncMutex<FetchSession>>>>,
    pub(crate) journal: Journal,
    pub(crate) metrics: Metrics,
    /// Notified when a role, the master, an eligibility state, a check or an address's ownership changes.
    pub(crate) state_changed: Arc<Notify>,
}

impl BridgeContext for DaemonBridgeContext {
    async fn status(&self) -> Option<Status> {
        self.handler.status().await
    }

    async fn changed(&self) {
        self.state_changed.notified().await;
    }

    async fn request(&self, peer: NodeId, tunnel: Ipv4Addr, counts: bool) -> Option<Vec<u8>> {
        let session = {
            let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
            let start = || Arc::new(AsyncMutex::new(self.fetcher.session(peer)));
            Arc::clone(sessions.entry(peer).or_insert_with(start))
        };
        session.lock().await.bridge(tunnel, counts).await.ok()
    }

    fn belongs_to_site(&self, check: Option<CheckId>, service: SocketAddr) -> bool {
        self.handler.reasons.belongs_to_site(check, service)
    }

    fn with_coverage(&self, group: GroupId, mut bridging: Bridging) -> Bridging {
        let config = Arc::clone(&self.handler.config.borrow());
        let balancer = self.handler.reasons.balancer().filter(|it| !it.has_own_network());
        let Some((balancer, group)) = balancer.zip(config.groups.get(group.index())) else {
            return bridging;
        };

        let Ports { tcp, udp, .. } =
            Ports::of(&balancer.listeners, &destinations(&config, group, self.handler.me));
        bridging.covers_all_clients =
            !tcp.is_empty() && udp.is_empty() && tcp.is_subset(&bridging.ports);
        if bridging.covers_all_clients {
            bridging.ports.extend(balancer.listeners.iter().map(|it| it.address.port()));
        }
        bridging
    }

    fn limited_backend_ports(&self) -> BTreeSet<u16> {
        let balancer = self.handler.reasons.balancer();
        balancer.map(|balancer| balancer.limited_backend_ports.clone()).unwrap_or_default()
    }

    fn count_bridged(&self, group: GroupId, connections: u64) {
        self.metrics.bridged_connections(self.handler.names.borrow().group(group), connections);
    }

    fn record_reset(&self, reset: Reset) {
        super::resets::record(&self.handler, reset);
    }

    fn record_diversion(&self, group: GroupId, event: DiversionEvent) {
        let (name, ActiveDiversion { reason, to }) = match event {
            DiversionEvent::Started(diversion) => ("diversion-started", diversion),
            DiversionEvent::Ended(diversion) => ("diversion-ended", diversion),
        };
        let DiversionDocument { reason, message } = describe_diversion(&reason);

        let names = Arc::clone(&self.handler.names.borrow());
        let record = Record::new(name)
            .of_group(names.group(group))
            .with("to", names.node(to))
            .with("reason", reason)
            .with("message", message);
        self.handler.journals.record(record);
    }

    fn record_episode(&self, group: GroupId, connections: u64) {
        let record = Record::new("connections-bridged").with("connections", connections);
        self.journal.write(record.of_group(self.handler.names.borrow().group(group)));
    }
}

/// Answers a peer's request for the state of the bridge.
pub(crate) async fn answer(bridge: seamless::Handle, query: IncomingQuery, counts: bool) {
    match bridge.report(counts).await {
        Some(body) => query.chunk(u64::try_from(body.len()).unwrap_or(u64::MAX), &body),
        None => query.refuse(QueryRefusal::Busy),
    }
}

/// The `bridges` of the status document.
pub(crate) fn documents(status: &BridgeStatus, now: Timestamp) -> Vec<BridgeDocument> {
    let millis_since = |at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
    let document = |bridge: &GroupBridge| BridgeDocument {
        group: bridge.group.clone(),
        to: bridge.next.clone(),
        diversion: bridge.diversion.as_ref().map(describe_diversion),
        connections: bridge.connections,
        serving: bridge.serving,
        last_used_ms_ago: bridge.last_used_at.map(millis_since),
        problems: bridge.problems.clone(),
        not_bridged: bridge.not_bridged.clone(),
    };
    status.groups.iter().map(document).collect()
}

fn describe_diversion(reason: &DiversionReason) -> DiversionDocument {
    let (reason, message) = match reason {
        DiversionReason::FailingCheck => ("failing-check", "a check is failing".to_owned()),
        DiversionReason::LostPool(pool) => ("lost-pool", format!("pool {pool} was lost")),
        DiversionReason::Stall => ("stall", "the load balancer is not accepting them".to_owned()),
        DiversionReason::Request(DivertedPorts::All) => {
            ("request", "`vipward divert` has requested them".to_owned())
        }
        DiversionReason::Request(_) => {
            ("request", "`vipward divert` has requested those to port 80".to_owned())
        }
        DiversionReason::ClosedListener => {
            ("closed-listener", "the load balancer is not listening".to_owned())
        }
    };
    DiversionDocument { reason: reason.to_owned(), message }
}

/// Withholds the promise of each bridge whose group has a `misbound` VIP. The rules match only the `private_ip`.
pub(crate) fn exclude_misbound(
    bridges: &mut [BridgeDocument],
    config: &Config,
    misbound: &[String],
) {
    for bridge in bridges {
        let group = config.groups.iter().filter(|group| group.name == bridge.group);
        let vips = group.flat_map(|group| &group.addresses).map(Address::name);

        for vip in vips.filter(|vip| misbound.contains(vip)).collect::<Vec<_>>() {
            bridge.to = None;
            bridge.not_bridged.push(format!("{vip}, which is not on its private_ip"));
        }
    }
}

/// The `drains` of the status document.
pub(crate) fn drains(status: &BridgeStatus) -> Vec<DrainingDocument> {
    let document = |drain: &DrainProgress| DrainingDocument {
        node: drain.node.clone(),
        connections: drain.connections,
        left_s: drain.remaining.as_secs(),
        unlimited: drain.is_unlimited,
    };
    status.draining.iter().map(document).collect()
}

/// The sentence of `vipward maintenance on` about the connections that `node` still serves, if this node knows of any.
pub(crate) fn remaining_connections(
    status: &BridgeStatus,
    node: &str,
    is_local: bool,
) -> Option<String> {
    let count = if is_local {
        status.groups.iter().map(|it| it.serving).fold(0, u32::saturating_add)
    } else {
        status.draining.iter().find(|it| it.node == node)?.connections
    };

    (count > 0).then(|| {
        format!(
            "{node} still serves {}, at most until the `drain` time is over",
            connection_count(count)
        )
    })
}

/// The findings of `vipward check --cloud`.
pub(crate) fn findings(status: &BridgeStatus) -> Vec<CheckFinding> {
    let mut findings = Vec::new();
    for GroupBridge { group, problems, not_bridged, .. } in &status.groups {
        findings.extend(problems.iter().map(|problem| CheckFinding {
            severity: FindingSeverity::Warning,
            message: format!("the connections of {group} cannot be bridged or drained: {problem}"),
        }));
        findings.extend(not_bridged.iter().map(|what| CheckFinding {
            severity: FindingSeverity::Ok,
            message: format!("not bridged in {group}: {what}"),
        }));
    }
    findings
}
