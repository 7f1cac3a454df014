//! Runs operator commands: records who issued each one, passes it to the core, and describes the outcome.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use vipward_admin::api::{
    AdmitCommand, BootstrapCommand, MaintenanceCommand, OperatorCommand, SwitchoverCommand,
};
use vipward_admin::journal::Record;
use vipward_admin::names::Names;
use vipward_core::{AlarmName, Done, Refusal, STOP_TIMEOUT, Standing, Status, Switchover, Waiver};

use super::departure::Departure;
use super::failback;
use super::handler::AdminHandler;
use super::refusals;
use crate::daemon::heartbeat::event_loop::{Command, CoreRequest};
use crate::daemon::host::bridge;

/// How often the status is read while it does not show the result of a move.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl AdminHandler {
    /// Passes a command to the core, and returns a message that describes the outcome. A command that moves VIPs
    /// returns when their traffic has left the old master.
    pub(super) async fn order(&self, order: OperatorCommand, by: &str) -> Result<String, String> {
        let names = Arc::clone(&self.names.borrow());

        if let OperatorCommand::Drill(request) = &order {
            return self.drill(request).await;
        }
        if let OperatorCommand::LvsDrain(command) = &order {
            let word = if command.drain { "lvs-drain" } else { "lvs-undrain" };
            self.journals
                .record(Record::operator_command(word, by).with("server", command.server.as_str()));
            return self.directors.drain(command).await;
        }

        let (command, record) = to_core_command(&order, &names)?;
        self.journals.record(record(by));
        if let Command::Switchover(Switchover { waiver: Waiver::Drift, to, .. }) = command
            && to.is_none_or(|target| target == self.me)
        {
            self.prepare_trial().await?;
        }
        tokio::join!(self.consistency.refresh(), self.input_refresh.run());

        // A drill measures the move with its own probe, and stops no load balancer.
        let status = self.status().await.filter(|status| status.drill.is_none());

        let (reply, outcome) = oneshot::channel();
        let stopping = || "the daemon is stopping".to_owned();
        self.core.send(CoreRequest::Operator(command, reply)).await.map_err(|_| stopping())?;

        match outcome.await.map_err(|_| stopping())? {
            Ok(done) => {
                let message = describe(done, &order, &names);
                let Some(before) = status else { return Ok(message) };
                Ok(self.with_advice(message, command, done, &before, &names).await)
            }
            Err(Refusal::NotABalancer(node))
                if names.is_witness(node) && matches!(order, OperatorCommand::Maintenance(_)) =>
            {
                Err(format!(
                    "{} is a witness, which needs no maintenance mode; to avoid a page while it is down, put the \
                     standby in maintenance mode (docs/patching.md, A witness)",
                    names.node(node)
                ))
            }
            Err(refusal) => {
                let status = self.status().await;
                Err(refusals::explain(&refusal, command, status.as_ref(), &names))
            }
        }
    }

    /// Waits until the traffic has moved, and completes `message` from the status at that time.
    async fn with_advice(
        &self,
        message: String,
        command: Command,
        done: Done,
        before: &Status,
        names: &Names,
    ) -> String {
        let departure =
            Departure::of(command, before).filter(|it| done != Done::AlreadyMaster(it.node));
        let after = match &departure {
            Some(departure) => self.status_after(departure, before.timing.lease()).await,
            None => self.status().await,
        };

        let mut sentences = vec![message];
        if let Command::Switchover(switchover) = command
            && let Done::Leads(chosen) | Done::AlreadyMaster(chosen) = done
            && let Some(after) = &after
            && let Some(group) = after.groups.iter().find(|it| it.group == switchover.group)
        {
            match failback::already_undone(group, chosen, names) {
                Some(undone) => sentences = vec![undone],
                None => sentences.extend(failback::warning(group, names)),
            }
        }
        if let (Command::Switchover(switchover), Done::Leads(chosen)) = (command, done) {
            sentences.extend(refusals::overridden(switchover, chosen, before, names));
        }

        if let Done::Maintenance(node, true) = done {
            let is_local = before.peers.iter().all(|peer| peer.node != node);
            sentences.extend(bridge::remaining_connections(
                &self.bridge.borrow(),
                names.node(node),
                is_local,
            ));
        }

        sentences.extend(departure.as_ref().and_then(|_| unverified_warning(before)));
        sentences.extend(departure.map(|it| it.describe(after.as_ref(), names)));
        sentences.join(". ")
    }

    /// The status once the traffic has moved. The command's reply can overtake the new master's heartbeat by up to
    /// `lease`.
    async fn status_after(&self, departure: &Departure, lease: Duration) -> Option<Status> {
        tokio::time::sleep(departure.delay).await;
        let moved = self.status_when(lease, |status| departure.is_shown_by(status)).await?;

        let delays = moved.groups.iter().map(|group| group.propagation_delay);
        let limit = STOP_TIMEOUT + delays.max().unwrap_or_default().saturating_sub(departure.delay);
        self.status_when(limit, |status| departure.has_ended_in(status)).await.or(Some(moved))
    }

    async fn status_when(
        &self,
        limit: Duration,
        condition: impl Fn(&Status) -> bool,
    ) -> Option<Status> {
        let met = async {
            loop {
                if let Some(status) = self.status().await.filter(&condition) {
                    return status;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(limit, met).await.ok()
    }
}

/// The warning for a planned move while a load balancer has entries that it cannot compare.
fn unverified_warning(status: &Status) -> Option<String> {
    let alarm = AlarmName::ConfigUnreadable;
    let mut of_peers = status.peers.iter().flat_map(|peer| &peer.alarms);
    let is_unverified = status.alarms.iter().any(|(name, ..)| *name == alarm)
        || of_peers.any(|it| *it.name == *alarm.as_str());

    is_unverified.then(|| {
        "Warning: part of the configuration could not be compared, and may differ (alarm config-unreadable)".into()
    })
}

/// Converts a command for the core. Also returns a function that builds its journal record from the issuer's name.
fn to_core_command<'a>(
    order: &'a OperatorCommand,
    names: &'a Names,
) -> Result<(Command, impl FnOnce(&str) -> Record + use<'a>), String> {
    let node = |name: &str| {
        names
            .node_named(name)
            .ok_or_else(|| format!("no node is named {name:?}; see `sudo vipward status`"))
    };

    let (command, word, group, about) = match order {
        OperatorCommand::Switchover(SwitchoverCommand { group, to, accept_drift, force }) => {
            let id = names
                .group_named(group)
                .ok_or_else(|| format!("no group is named {group:?}; see `sudo vipward status`"))?;
            let successor = to.as_deref().map(node).transpose()?;
            let waiver = if *accept_drift { Waiver::Drift } else { Waiver::forced_if(*force) };
            let switchover = Switchover { group: id, to: successor, waiver };
            (Command::Switchover(switchover), "switchover", Some(group), to.as_deref())
        }
        OperatorCommand::Maintenance(MaintenanceCommand { node: name, on }) => {
            let name = name.as_deref().unwrap_or(names.my_name());
            let word = if *on { "maintenance-on" } else { "maintenance-off" };
            (Command::Maintenance(node(name)?, *on), word, None, Some(name))
        }
        OperatorCommand::Admit(AdmitCommand { node: name }) => {
            (Command::Admit(node(name)?), "admit", None, Some(name.as_str()))
        }
        OperatorCommand::Bootstrap(BootstrapCommand {}) => {
            (Command::Bootstrap, "bootstrap", None, None)
        }
        OperatorCommand::Drill(_) | OperatorCommand::LvsDrain(_) => {
            return Err("the core does not handle this command".to_owned());
        }
    };

    let record = move |by: &str| {
        let record = Record::operator_command(word, by).with("peer", about);
        group.map_or(record.clone(), |group| record.of_group(group))
    };
    Ok((command, record))
}

fn describe(done: Done, order: &OperatorCommand, names: &Names) -> String {
    let group = if let OperatorCommand::Switchover(it) = order { it.group.as_str() } else { "" };
    match done {
        Done::Leads(node) => {
            format!("{} is now the master of {group} and holds its VIPs", names.node(node))
        }
        Done::AlreadyMaster(node) => {
            format!("{} is already the master of {group}", names.node(node))
        }
        Done::Accepted | Done::Better(..) => "accepted".into(),
        Done::Admitted(node) => format!(
            "{} is admitted with its current configuration; a majority has recorded the override",
            names.node(node)
        ),
        Done::NothingToAdmit(node, standing) => nothing_to_admit(names.node(node), standing),
        Done::Maintenance(node, true) => {
            format!("{} is in maintenance mode and cannot become master", names.node(node))
        }
        Done::Maintenance(node, false) => {
            format!("{} has left maintenance mode and is rejoining the cluster", names.node(node))
        }
        Done::Bootstrapped => {
            "the [[nodes]] of this node's file is now the cluster membership; the other members will adopt it"
                .into()
        }
    }
}

fn nothing_to_admit(node: &str, standing: Standing) -> String {
    let equal = format!("nothing to admit: the configuration of {node} matches the reference");
    match standing {
        Standing::Ready => equal,
        Standing::Maintenance => {
            format!("{equal}; it is in maintenance: `sudo vipward maintenance off --node {node}`")
        }
        Standing::Joining | Standing::Probation | Standing::Quarantined => {
            format!(
                "{equal}; its state is {}: `sudo vipward status` on that node shows what it is waiting for",
                standing.as_str()
            )
        }
    }
}
