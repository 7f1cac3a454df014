//! Coordinates the LVS directors: `vipward lvs drain`, and the comparison of their usable real servers.
//!
//! A drain is pushed to every director. Each also fetches the others' summaries regularly, so one that missed the push
//! catches up. Neither needs a quorum, or is on the failover path.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use vipward_admin::api::LvsDrainCommand;
use vipward_admin::names::Names;
use vipward_core::{AlarmName, Input, NodeId};
use vipward_host::lvs::{
    DrainMarks, Health, LvsStatus, ManagedServer, ManagedService, OtherDirectors, Protocol,
    ServiceName, Store,
};
use vipward_sys::tick;
use vipward_transport::{Fetcher, IncomingQuery, PeerQuery, QueryRefusal};

use crate::daemon::site::check_watch::Alarm;

/// How often the other directors' summaries are fetched.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(5);
/// How long another director has to respond. It exceeds [`APPLY_TIMEOUT`] and the store's own timeout.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a command waits for the other directors' marks before it sets its own.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a drain mark may take to reach the kernel's table.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long directors may disagree about a service before the alarm.
const DISAGREEMENT_DELAY: Duration = Duration::from_secs(60);
/// The maximum number of problems in the alarm's message.
const MAX_PROBLEMS: usize = 5;

/// The number of connections that each drained server still has through one director.
type Remaining = BTreeMap<SocketAddr, u32>;

/// What one director knows about the drained servers.
#[derive(Clone, Default)]
pub(crate) struct DrainedServers {
    pub(crate) remaining: Remaining,
    /// See [`ManagedServer::passing_since`]. `None` if the director's release does not report it.
    pub(crate) passing_since: Option<BTreeMap<SocketAddr, Instant>>,
}

/// The state that a director shares with the others.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Summary {
    marks: DrainMarks,
    /// By service, a digest of the servers that are up. Services with unchecked servers are omitted.
    up: BTreeMap<String, u64>,
    remaining: Remaining,
    /// For each drained server that is passing its checks, the time since [`ManagedServer::passing_since`].
    passed_within: Option<BTreeMap<SocketAddr, Duration>>,
    /// Why the marks in the query have not been stored or applied.
    error: Option<String>,
}

/// This director's access to its own state and to the other directors. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Directors {
    pub(crate) store: Store,
    pub(crate) others: OtherDirectors,
    pub(crate) view: watch::Receiver<Option<Arc<LvsStatus>>>,
    pub(crate) fetcher: Fetcher,
    pub(crate) names: watch::Receiver<Arc<Names>>,
    /// What each other director has last reported.
    pub(crate) reported: watch::Sender<BTreeMap<NodeId, DrainedServers>>,
}

impl Directors {
    /// Drains or undrains a server on all directors. The error names those that have not confirmed it.
    pub(crate) async fn drain(&self, command: &LvsDrainCommand) -> Result<String, String> {
        let LvsDrainCommand { server, drain, force } = command;
        let names = Arc::clone(&self.names.borrow());
        let others = self.others.get().ok_or_else(|| {
            let me = names.my_name();
            format!("{me} manages no LVS service; run this on a director with [[lvs.services]]")
        })?;
        if let Some(obstacle) = self.obstacle(|address| *drain && selects(server, address)) {
            return Err(format!("{server} was not drained, because {obstacle}"));
        }

        // Fetch first, so that the new mark supersedes all known marks regardless of clock skew.
        let fetches = join_all(others.iter().map(|peer| self.exchange(*peer, "")));
        let _ = timeout(CATCH_UP_TIMEOUT, fetches).await;
        if let Some(objection) = self.objection(server).filter(|_| *drain && !force) {
            return Err(format!("{server} was not drained, because {objection}, or add --force"));
        }

        let marks = self.store.mark(|address| selects(server, address), *drain);
        if marks.is_empty() {
            return Err(format!(
                "{server:?} is not the IP or IP:PORT of a real server in [[lvs.services]]"
            ));
        }

        let pushes = join_all(others.iter().map(|peer| self.push(*peer, &marks)));
        let (here, there) = tokio::join!(self.applied(&marks), pushes);

        let (mut done, mut failed) = (Vec::new(), Vec::new());
        for (node, result) in others.iter().copied().zip(there).chain([(names.me, here)]) {
            match result {
                Ok(()) => done.push(names.node(node)),
                Err(why) => {
                    failed.push(format!("{} has not confirmed it: {why}", names.node(node)))
                }
            }
        }
        done.sort_unstable();

        let state = if *drain { "drained" } else { "no longer drained" };
        let place = if done.is_empty() { "no director".to_owned() } else { done.join(", ") };
        let mut message = format!("{server} is {state} on {place}");
        let view = self.view.borrow().clone();
        if let Some(service) = view.and_then(|view| short_of_servers(&view, &marks)) {
            message = format!("{message}; warning: {service} has too few usable servers");
        }

        if failed.is_empty() {
            return Ok(message);
        }
        Err(format!(
            "{message}; {}. Directors adopt the change once they reach each other; repeat the command to confirm",
            failed.join("; ")
        ))
    }

    /// Responds to another director, after storing and applying the marks that it has sent.
    pub(crate) async fn answer(self, request: IncomingQuery) {
        let PeerQuery::Lvs { marks, offset } = request.query.clone() else {
            return request.refuse(QueryRefusal::Gone);
        };

        let mut error = None;
        if !marks.is_empty() {
            let Ok(marks) = serde_json::from_str::<DrainMarks>(&marks) else {
                return request.refuse(QueryRefusal::Unserved);
            };
            self.store.merge(&marks);
            error = self.applied(&marks).await.err();
        }

        let passing = self.passing_here().into_iter();
        let summary = Summary {
            marks: self.store.marks(),
            up: self.digests(),
            remaining: self.remaining_here(),
            passed_within: Some(passing.map(|(server, since)| (server, since.elapsed())).collect()),
            error,
        };
        let body = serde_json::to_vec(&summary).unwrap_or_default();
        let rest = body.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default();
        request.chunk(u64::try_from(body.len()).unwrap_or(u64::MAX), rest);
    }

    /// Fetches the other directors' drain marks, and raises `lvs-disagreement`.
    pub(crate) async fn watch(self, inputs: mpsc::Sender<Input>) {
        let mut alarm = Alarm::new(AlarmName::LvsDisagreement, inputs);
        let mut since: BTreeMap<(String, String), Instant> = BTreeMap::new();

        loop {
            let others = self.others.get().unwrap_or_default();
            let summaries = join_all(others.iter().map(|peer| self.exchange(*peer, ""))).await;
            let (own, names) = (self.digests(), Arc::clone(&self.names.borrow()));

            let before = std::mem::take(&mut since);
            // An unreachable director has its own alarms.
            for (peer, summary) in others.into_iter().zip(summaries) {
                for (service, digest) in summary.unwrap_or_default().up {
                    if own.get(&service).is_some_and(|own| *own != digest) {
                        let key = (names.node(peer).to_owned(), service);
                        let start = before.get(&key).copied().unwrap_or_else(Instant::now);
                        since.insert(key, start);
                    }
                }
            }

            let lasting = since.iter().filter(|(_, start)| start.elapsed() >= DISAGREEMENT_DELAY);
            let problems: Vec<String> = lasting
                .take(MAX_PROBLEMS)
                .map(|((peer, service), _)| {
                    format!(
                        "{peer} and this node disagree about which servers of {service} are up; compare \
                         `sudo vipward status --long` on both"
                    )
                })
                .collect();
            alarm.set(problems).await;

            tick::sleep(EXCHANGE_INTERVAL).await;
        }
    }

    async fn push(&self, peer: NodeId, marks: &DrainMarks) -> Result<(), String> {
        let text = serde_json::to_string(marks).map_err(|error| error.to_string())?;
        let summary = self.exchange(peer, &text).await?;

        for (server, mark) in marks {
            match summary.marks.get(server) {
                Some(stored) if stored.drained == mark.drained => {}
                Some(_) => return Err(format!("it has a newer, opposite command for {server}")),
                None => return Err(format!("its configuration does not have {server}")),
            }
        }
        summary.error.map_or(Ok(()), Err)
    }

    async fn exchange(&self, peer: NodeId, marks: &str) -> Result<Summary, String> {
        self.reported.send_modify(|reported| drop(reported.remove(&peer)));

        let (asked_at, mut session) = (Instant::now(), self.fetcher.session(peer));
        let body = timeout(EXCHANGE_TIMEOUT, session.lvs(marks)).await;
        let body = body.map_err(|_| format!("no response within {EXCHANGE_TIMEOUT:?}"))?;
        let body = body.map_err(|error| error.to_string())?;

        let summary: Summary =
            serde_json::from_slice(&body).map_err(|error| format!("invalid response: {error}"))?;
        self.store.merge(&summary.marks);

        // The peer measured the ages after the request, so these times are never too late.
        let passing_since = summary.passed_within.as_ref().map(|ages| {
            let ages = ages.iter();
            ages.filter_map(|(server, age)| Some((*server, asked_at.checked_sub(*age)?))).collect()
        });
        let drained = DrainedServers { remaining: summary.remaining.clone(), passing_since };
        self.reported.send_modify(|reported| drop(reported.insert(peer, drained)));
        Ok(summary)
    }

    /// Waits until this node's marks for the servers of `changed` are on disk and in the kernel's table.
    async fn applied(&self, changed: &DrainMarks) -> Result<(), String> {
        let (mut marks, mut view) = (self.store.marks(), self.view.clone());
        marks.retain(|server, _| changed.contains_key(server));
        let in_table = async {
            let shown = view.wait_for(|view| view.as_ref().is_some_and(|it| applies(it, &marks)));
            timeout(APPLY_TIMEOUT, shown).await.is_ok_and(|result| result.is_ok())
        };

        let (stored, in_table) = tokio::join!(self.store.flush(), in_table);
        stored?;

        if let Some(obstacle) = self.obstacle(|it| marks.get(&it).is_some_and(|mark| mark.drained))
        {
            return Err(obstacle);
        }
        if in_table {
            Ok(())
        } else {
            Err("its LVS table is not updated; see its alarms".to_owned())
        }
    }

    /// Why this director would keep or refuse the clients of a selected server that is drained.
    fn obstacle(&self, is_selected: impl Fn(SocketAddr) -> bool) -> Option<String> {
        let view = self.view.borrow().clone()?;
        let affected =
            view.managed.iter().filter(|it| it.servers.iter().any(|it| is_selected(it.address)));
        affected.filter_map(|service| view.drain_obstacles.get(&service.name)).next().cloned()
    }

    /// Why draining `server` requires `--force`.
    fn objection(&self, server: &str) -> Option<String> {
        let (view, marks) = (self.view.borrow().clone()?, self.store.marks());
        let mut services = view.managed.iter();
        services.find_map(|service| {
            service.objection_to_drain(|address| selects(server, address), &marks)
        })
    }

    /// What `director` knows about the drained servers; `None` if it has not reported that.
    pub(crate) fn drained_servers(&self, director: NodeId) -> Option<DrainedServers> {
        if director != self.names.borrow().me {
            return self.reported.borrow().get(&director).cloned();
        }
        Some(DrainedServers {
            remaining: self.remaining_here(),
            passing_since: Some(self.passing_here()),
        })
    }

    /// A server in several services must pass the checks of all of them.
    fn passing_here(&self) -> BTreeMap<SocketAddr, Instant> {
        let view = self.view.borrow().clone();
        let servers =
            view.iter().flat_map(|view| &view.managed).flat_map(|service| &service.servers);

        let mut earliest = BTreeMap::new();
        for &ManagedServer { address, passing_since, .. } in
            servers.filter(|server| server.drained && server.is_checked)
        {
            let known = earliest.entry(address).or_insert(passing_since);
            *known = passing_since.min(*known);
        }
        earliest.into_iter().filter_map(|(server, since)| Some((server, since?))).collect()
    }

    fn remaining_here(&self) -> Remaining {
        let Some(view) = self.view.borrow().clone() else { return Remaining::new() };
        let drained = view
            .managed
            .iter()
            .flat_map(|service| &service.servers)
            .filter(|server| server.drained);
        let mut remaining: Remaining = drained.map(|server| (server.address, 0)).collect();

        for service in &view.services {
            // The kernel counts a UDP flow as inactive until it expires.
            let is_udp = matches!(service.name, ServiceName::At(Protocol::Udp, _));
            for server in &service.servers {
                let open = if is_udp { server.inactive } else { server.active };
                remaining.entry(server.at).and_modify(|count| *count = count.saturating_add(open));
            }
        }
        remaining
    }

    fn digests(&self) -> BTreeMap<String, u64> {
        let view = self.view.borrow().clone();
        let services = view.iter().flat_map(|view| &view.managed);
        services.filter_map(|it| Some((it.declared_as.to_string(), digest(it)?))).collect()
    }
}

/// Whether `text`, an IP address with an optional port, names `server`.
fn selects(text: &str, server: SocketAddr) -> bool {
    text.parse::<SocketAddr>().is_ok_and(|it| it == server)
        || text.parse::<IpAddr>().is_ok_and(|it| it == server.ip())
}

/// Whether the last pass used `marks`, and the kernel sends no new connections to a server that they drain.
/// Other servers are ignored, because concurrent commands may change them.
fn applies(view: &LvsStatus, marks: &DrainMarks) -> bool {
    let drained = |server: SocketAddr| marks.get(&server).is_some_and(|mark| mark.drained);
    !view.managed.is_empty()
        && view.managed.iter().all(|service| {
            let kernel = view.services.iter().filter(|it| it.name == service.name);
            let mut kernel = kernel.flat_map(|it| &it.servers);
            let mut marked = service.servers.iter().filter(|it| marks.contains_key(&it.address));
            marked.all(|it| it.drained == drained(it.address))
                && kernel.all(|it| {
                    it.weight == 0 || !drained(it.at) || service.sorry_server == Some(it.at)
                })
        })
}

/// The first service that has a server of `marks`, and is below `min_servers`.
fn short_of_servers(view: &LvsStatus, marks: &DrainMarks) -> Option<ServiceName> {
    let mut down = view.managed.iter().filter(|service| service.health == Health::Down);
    let affected = down.find(|it| it.servers.iter().any(|it| marks.contains_key(&it.address)));
    affected.map(|service| service.name)
}

/// `None` while a server has no result yet.
fn digest(service: &ManagedService) -> Option<u64> {
    let mut hash = Sha256::new();
    for server in &service.servers {
        match server.health {
            Health::Up => hash.update(format!("{} ", server.address)),
            Health::Down => {}
            Health::Pending => return None,
        }
    }
    Some(hash.finalize().iter().take(8).fold(0, |digest, byte| (digest << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::lvs::status::tests::{managed_server, managed_service};

    #[test]
    fn a_drain_is_confirmed_although_another_server_was_drained_meanwhile() {
        let text = r#"{"10.0.2.1:80":{"version":1,"drained":true}}"#;
        let marks: DrainMarks = serde_json::from_str(text).unwrap();
        for drained in [false, true] {
            let servers = [(1, drained), (2, true)];
            let servers = servers.map(|(host, drained)| managed_server(host, Health::Up, drained));
            let service = managed_service(1, Health::Up, &servers);
            let view = LvsStatus { managed: vec![service], ..LvsStatus::default() };
            assert_eq!(applies(&view, &marks), drained);
        }
    }

    #[test]
    fn a_drain_warns_only_about_its_own_services() {
        let text = r#"{"10.0.2.1:80":{"version":1,"drained":true}}"#;
        let marks: DrainMarks = serde_json::from_str(text).unwrap();
        let services = [(1, 1, Health::Up), (2, 2, Health::Down), (3, 1, Health::Down)];
        let services = services.map(|(mark, host, health): (u32, u8, Health)| {
            managed_service(mark, health, &[managed_server(host, health, true)])
        });
        let view = LvsStatus { managed: services.to_vec(), ..LvsStatus::default() };
        assert_eq!(short_of_servers(&view, &marks), Some(ServiceName::Mark(3)));
    }

    #[test]
    fn a_server_is_selected_with_or_without_its_port() {
        let server: SocketAddr = "[2001:db8::11]:80".parse().unwrap();
        assert!(selects("2001:db8:0::11", server) && selects("[2001:db8::11]:80", server));
        assert!(!selects("[2001:db8::11]:81", server) && !selects("web-1", server));
    }
}
