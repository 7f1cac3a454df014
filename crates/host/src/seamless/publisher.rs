//! Reports the state of the bridge to the status, the alarms and the log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use vipward_core::bridge::{Bridge, PeerProblem};
use vipward_core::{AlarmName, Bridging, GroupId, GroupStatus, Input, NodeId, RoleName, Timestamp};
use vipward_sys::clock;

use super::diversion_log::{ActiveDiversion, DiversionEvent, DiversionLog};
use super::kernel::Installed;
use super::layout::Settings;
use super::status::{
    BridgeStatus, DrainProgress, GroupBridge, describe_blocked_paths, describe_problem,
};

/// How long a fault lasts before it raises the alarm. A rollout reaches the nodes at different times.
const ALARM_DELAY: Duration = Duration::from_secs(10);

/// The use of one group's bridge.
#[derive(Clone, Debug, Default)]
struct Usage {
    bridging: Bridging,
    /// What the core knows about `bridging`.
    reported: Bridging,
    connections: u64,
    serving: u32,
    last_used_at: Option<Timestamp>,
    diversions: DiversionLog,
}

pub(super) struct Publisher {
    core: mpsc::Sender<Input>,
    view: watch::Sender<BridgeStatus>,
    usage: BTreeMap<GroupId, Usage>,
    faulty_since: Option<Timestamp>,
    /// The last messages of the alarms `seamless` and `crash-loop`.
    alarms: [Vec<Arc<str>>; 2],
}

impl Publisher {
    pub(super) fn new(core: mpsc::Sender<Input>, view: watch::Sender<BridgeStatus>) -> Self {
        Self { core, view, usage: BTreeMap::new(), faulty_since: None, alarms: Default::default() }
    }

    pub(super) fn count_bridged(&mut self, group: GroupId, connections: u64) {
        let usage = self.usage.entry(group).or_default();
        usage.connections = usage.connections.saturating_add(connections);
        usage.last_used_at = Some(clock::now());
    }

    pub(super) fn set_bridging(&mut self, group: GroupId, bridging: Bridging) {
        self.usage.entry(group).or_default().bridging = bridging;
    }

    pub(super) fn has_next(&self, group: GroupId) -> bool {
        self.usage.get(&group).is_some_and(|usage| usage.bridging.to.is_some())
    }

    pub(super) fn set_serving(&mut self, group: GroupId, connections: u32) {
        self.usage.entry(group).or_default().serving = connections;
    }

    /// The changes since the last call in where the group's new connections go.
    pub(super) fn diversion_events(&mut self, status: &GroupStatus) -> Vec<DiversionEvent> {
        let usage = self.usage.entry(status.group).or_default();
        let view = &status.bridge;
        let active = match (&view.diversion, usage.reported.to) {
            (Some(diversion), Some(to))
                if view.may_receive && diversion.substitutes.contains(&to) =>
            {
                Some(ActiveDiversion { reason: diversion.reason.clone(), to })
            }
            (Some(_) | None, _) => None,
        };
        usage.diversions.update(clock::now(), active)
    }

    /// `problem` is why the bridge cannot be set up on this node.
    pub(super) async fn publish(
        &mut self,
        settings: &Settings,
        bridge: &Bridge,
        statuses: &[GroupStatus],
        installed: Option<&Installed>,
        problem: Option<&str>,
    ) {
        let now = clock::now();
        let (mut groups, mut crash_loops, mut faults) = (Vec::new(), Vec::new(), BTreeSet::new());

        for group in &settings.groups {
            let usage = self.usage.get(&group.id).cloned().unwrap_or_default();
            let next =
                usage.bridging.to.filter(|_| problem.is_none()).and_then(|it| settings.peer(it));
            let view = statuses.iter().find(|it| it.group == group.id).map(|it| &it.bridge);
            let diversion = view.and_then(|view| view.diversion.as_ref()).filter(|diversion| {
                next.is_some_and(|peer| diversion.substitutes.contains(&peer.id))
            });

            let mut status = GroupBridge {
                group: group.name.clone(),
                next: next.map(|peer| peer.name.clone()),
                diversion: diversion.map(|diversion| diversion.reason.clone()),
                connections: usage.connections,
                serving: usage.serving,
                last_used_at: usage.last_used_at,
                problems: problem.iter().map(ToString::to_string).collect(),
                ..GroupBridge::default()
            };
            faults.extend(problem.map(describe_fault));

            let consequence = if view.is_some_and(|view| view.may_receive) {
                "new connections are not bridged"
            } else {
                "after a move to this node, connections would not be bridged or drained"
            };

            for peer in group.peers.iter().filter_map(|id| settings.peer(*id)) {
                let blocked = describe_blocked_paths(bridge, group, &settings.name, peer);
                faults.extend(blocked.iter().map(|it| format!("{consequence}: {it}")));
                status.problems.extend(blocked);

                let found = bridge.problem(group.id, peer.id).filter(|_| problem.is_none());
                let Some(found) = found else { continue };
                let message = describe_problem(&found, &peer.name, &group.name);
                faults
                    .extend((found != PeerProblem::Unreachable).then(|| describe_fault(&message)));
                status.problems.push(message);
            }

            if let Some(installed) = installed {
                status.describe_coverage(group, installed);
            }
            if bridge.is_crash_loop(now, group.id) {
                crash_loops.push(describe_crash_loop(&group.name));
            }
            groups.push(status);
        }

        self.faulty_since = self.faulty_since.or(Some(now)).filter(|_| !faults.is_empty());
        let is_lasting = self.faulty_since.is_some_and(|since| now.since(since) >= ALARM_DELAY);
        let faults = faults.iter().filter(|_| is_lasting);
        let faults = faults.map(|it| it.as_str().into());
        self.raise([faults.collect(), crash_loops]).await;
        self.report_bridging(settings, problem.is_none()).await;

        let mut seamless = statuses.iter().filter(|it| it.seamless);
        let is_last_resort =
            !groups.is_empty() && seamless.all(|it| it.bridge.successors.is_empty());
        let draining = drains(now, settings, bridge, statuses);
        self.view.send_replace(BridgeStatus { groups, draining, is_last_resort });
    }

    /// Tells the core what the kernel now bridges.
    async fn report_bridging(&mut self, settings: &Settings, is_installed: bool) {
        for (group, usage) in &mut self.usage {
            let works = is_installed && settings.groups.iter().any(|it| it.id == *group);
            let bridging = if works { usage.bridging.clone() } else { Bridging::default() };

            if bridging != usage.reported {
                usage.reported = bridging.clone();
                // The core may have stopped.
                let _ = self.core.send(Input::Bridging(*group, bridging)).await;
            }
        }
    }

    async fn raise(&mut self, alarms: [Vec<Arc<str>>; 2]) {
        let sources = [AlarmName::Seamless, AlarmName::CrashLoop];
        for ((with, problems), known) in sources.into_iter().zip(alarms).zip(&mut self.alarms) {
            if *known != problems {
                known.clone_from(&problems);
                // The core may have stopped.
                let _ = self.core.send(Input::Problems { with, problems }).await;
            }
        }
    }
}

fn describe_fault(problem: &str) -> String {
    format!("connections cannot be bridged or drained: {problem}")
}

fn describe_crash_loop(group: &str) -> Arc<str> {
    format!(
        "the service of {group} repeatedly stops listening on this node, and a peer accepts its connections; \
         check the log of nginx or HAProxy"
    )
    .into()
}

fn drains(
    now: Timestamp,
    settings: &Settings,
    bridge: &Bridge,
    statuses: &[GroupStatus],
) -> Vec<DrainProgress> {
    let mut totals: BTreeMap<NodeId, (u32, Duration, bool)> = BTreeMap::new();
    for status in statuses.iter().filter(|it| it.role == RoleName::Master) {
        let Some(group) = settings.groups.iter().find(|it| it.id == status.group) else { continue };
        for (node, drain) in bridge.drains(status.group).filter(|(_, it)| it.connections > 0) {
            let (connections, remaining, is_unlimited) = totals.entry(node).or_default();
            *connections = connections.saturating_add(drain.connections);
            *remaining = drain.until.map_or(group.drain, |until| until.left(now)).max(*remaining);
            *is_unlimited |= drain.until.is_none();
        }
    }

    let describe = |(node, (connections, remaining, is_unlimited))| {
        Some(DrainProgress {
            node: settings.peer(node)?.name.clone(),
            connections,
            remaining,
            is_unlimited,
        })
    };
    let mut drains: Vec<DrainProgress> = totals.into_iter().filter_map(describe).collect();
    drains.sort_by_key(|drain| Reverse(drain.connections));
    drains
}
