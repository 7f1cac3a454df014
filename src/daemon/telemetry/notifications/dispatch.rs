//! Converts the core's failover events and alarm notifications to webhook notifications.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use vipward_admin::journal;
use vipward_admin::names::Names;
use vipward_core::{
    AlarmName, AlarmNotification, Cause, Drill, Event, EventKind, Failover, GroupId, NodeId, Term,
};
use vipward_host::webhooks::{Notification, Webhooks};

const FEED_CAPACITY: usize = 4096;
/// How long a notification waits for the journal to name the previous master.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The alarms whose start has been reported, but not their end, with the reported messages.
#[derive(Clone, Default)]
pub(crate) struct ActiveAlarms(Arc<Mutex<BTreeMap<AlarmName, Arc<str>>>>);

impl ActiveAlarms {
    /// Whether the alarm is raised, with this message.
    pub(crate) fn contains(&self, name: AlarmName, message: &str) -> bool {
        self.lock().get(&name).is_some_and(|reported| **reported == *message)
    }

    fn record(&self, AlarmNotification { name, message, has_ended, .. }: &AlarmNotification) {
        let mut alarms = self.lock();
        for earlier in name.other_severities().chain([*name]) {
            alarms.remove(&earlier);
        }
        alarms.extend((!has_ended).then(|| (*name, Arc::clone(message))));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<AlarmName, Arc<str>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The dispatcher's input. Dropping it stops the dispatcher.
pub(crate) struct EventFeed(mpsc::Sender<(SystemTime, Event)>);

impl EventFeed {
    /// Passes on an event that concerns notifications. Never blocks.
    pub(crate) fn observe(&self, at: SystemTime, event: &Event) {
        let is_relevant = matches!(
            event.kind,
            EventKind::FailoverFinished(_)
                | EventKind::FailoverIncomplete(_)
                | EventKind::DrillStarted { .. }
                | EventKind::DrillFinished { .. }
        );
        if is_relevant && self.0.try_send((at, event.clone())).is_err() {
            tracing::error!("a notification was dropped: too many events are waiting");
        }
    }
}

pub(super) fn spawn(
    webhooks: Arc<Webhooks>,
    mut due: mpsc::Receiver<(SystemTime, AlarmNotification)>,
    alarms: ActiveAlarms,
    names: watch::Receiver<Arc<Names>>,
    state_directory: PathBuf,
) -> (EventFeed, JoinHandle<()>) {
    let (feed, mut events) = mpsc::channel::<(SystemTime, Event)>(FEED_CAPACITY);
    let mut translator = Translator { names, drill: None, reported: BTreeMap::new() };

    let task = tokio::spawn(async move {
        loop {
            // Alarms go first, so that none is left behind when the feed closes.
            let (at, mut event) = tokio::select! {
                biased;
                Some((at, alarm)) = due.recv() => {
                    alarms.record(&alarm);
                    webhooks.notify(translator.translate_alarm(at, &alarm));
                    continue;
                }
                event = events.recv() => match event {
                    Some(event) => event,
                    None => return,
                },
            };

            if let EventKind::FailoverFinished(failover) | EventKind::FailoverIncomplete(failover) =
                &mut event.kind
                && failover.from.is_none()
            {
                let names = Arc::clone(&translator.names.borrow());
                failover.from = recorded_predecessor(failover, &state_directory, &names).await;
            }

            if let Some(notification) = translator.translate(at, &event) {
                webhooks.notify(notification);
            }
        }
    });

    (EventFeed(feed), task)
}

/// The previous master according to the journal. After a restart of all nodes, the core knows it only if a cloud shows it.
async fn recorded_predecessor(
    failover: &Failover,
    directory: &Path,
    names: &Names,
) -> Option<NodeId> {
    let term = failover.previous_term?.0;
    let (directory, group) = (directory.to_owned(), names.group(failover.group).to_owned());
    let search = spawn_blocking(move || journal::master_of_term(&directory, &group, term));
    names.node_named(&timeout(JOURNAL_TIMEOUT, search).await.ok()?.ok()??)
}

struct Translator {
    names: watch::Receiver<Arc<Names>>,
    /// The drill in progress.
    drill: Option<Drill>,
    /// The term of each group's last reported failover. One that completes late is not reported again.
    reported: BTreeMap<GroupId, Term>,
}

impl Translator {
    fn translate(&mut self, at: SystemTime, event: &Event) -> Option<Notification> {
        if let EventKind::DrillStarted { drill, .. } = &event.kind {
            self.drill = Some(*drill);
        } else if matches!(event.kind, EventKind::DrillFinished { .. }) {
            self.drill = None;
        }

        let (EventKind::FailoverFinished(failover) | EventKind::FailoverIncomplete(failover)) =
            &event.kind
        else {
            return None;
        };
        if self.reported.insert(failover.group, failover.term) == Some(failover.term) {
            return None;
        }

        let names = Arc::clone(&self.names.borrow());
        let (text, fields) = describe_failover(failover, &names)?;
        Some(Notification {
            drill: self.drill,
            ..notification("failover", at, text, &fields, &names)
        })
    }

    fn translate_alarm(&self, at: SystemTime, alarm: &AlarmNotification) -> Notification {
        let AlarmNotification { name, message, peak, has_ended, drill } = alarm;
        let (event, label) = match has_ended {
            true => ("alarm-cleared", "CLEARED".to_owned()),
            false => ("alarm-raised", name.severity().as_str().to_uppercase()),
        };

        let names = Arc::clone(&self.names.borrow());
        let group = name.group().map(|group| names.group(group));
        let of_group = group.map(|group| format!(" (group {group})")).unwrap_or_default();
        let text = format!("{label} {}{of_group}: {message}", name.as_str());
        let fields = json!({"group": group, "message": message});

        Notification {
            alarm: Some(*name),
            peak_severity: Some(*peak),
            drill: *drill,
            ..notification(event, at, text, &fields, &names)
        }
    }
}

fn notification(
    event: &'static str,
    at: SystemTime,
    text: String,
    fields: &Value,
    names: &Names,
) -> Notification {
    let mut fields = fields.as_object().cloned().unwrap_or_default();
    fields.retain(|_, value| !value.is_null());
    Notification {
        event,
        at: jiff::Timestamp::try_from(at).unwrap_or_default(),
        cluster: names.cluster.clone(),
        node: names.my_name().to_owned(),
        alarm: None,
        peak_severity: None,
        drill: None,
        text,
        fields,
    }
}

/// Only the new master emits this event, so a failover is reported once. The first election and the re-election of a
/// master are not failovers.
fn describe_failover(failover: &Failover, names: &Names) -> Option<(String, Value)> {
    if failover.previous_term.is_none() || failover.from == Some(failover.to) {
        return None;
    }

    let (group, to) = (names.group(failover.group), names.node(failover.to));
    let from = failover.from.map(|node| names.node(node));
    let cause = failover.cause.map(Cause::as_str);
    let complete = failover.verify.is_some();
    let caveat = if complete {
        ""
    } else {
        "; INCOMPLETE: not every VIP is confirmed there, see `sudo vipward status`"
    };

    let is_planned =
        matches!(failover.cause, Some(Cause::Switchover | Cause::Preempt | Cause::Resigned));
    let label = if is_planned { "SWITCHOVER" } else { "FAILOVER" };

    let text = format!(
        "{label} group {group} moved from {} to {to} (cause: {}){caveat}",
        from.unwrap_or("an unknown node"),
        cause.unwrap_or("unknown")
    );
    let term = failover.term.0;
    let fields = json!({"group": group, "from": from, "to": to, "cause": cause, "term": term, "complete": complete});
    Some((text, fields))
}

#[cfg(test)]
mod tests {
    use vipward_core::{BootId, Severity, Timestamp};
    use vipward_test_support::sample_config::VALID_CONFIG;

    use super::*;

    fn failover(term: u64, verify: Option<Duration>) -> Failover {
        Failover {
            group: GroupId(0),
            term: Term(term),
            previous_term: Some(Term(term - 1)),
            from: None,
            to: NodeId(0),
            cause: Some(Cause::Startup),
            detect: None,
            elect: None,
            claim: None,
            verify,
            at: Timestamp::default(),
        }
    }

    #[tokio::test]
    async fn the_journal_names_the_previous_master_unless_this_node_missed_its_election() {
        let config = vipward_config::parse(VALID_CONFIG, "vipward.toml").unwrap();
        let names = crate::daemon::translate::names(&config, NodeId(0), BootId(1));

        let line = |term: u64, event: &str, to: &str| {
            let record = json!({"seq": term, "at": "2026-01-01T00:00:00.000Z", "boot": "1", "event": event, "to": to,
                "node": names.node(NodeId(0)), "group": names.group(GroupId(0)), "term": term});
            format!("{record}\n")
        };
        let lines =
            line(1, "master-elected", names.node(NodeId(1))) + &line(2, "role-changed", "master");
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("journal.jsonl"), lines).unwrap();

        for (term, expected) in [(2, Some(NodeId(1))), (3, Some(NodeId(0))), (4, None)] {
            let found = recorded_predecessor(&failover(term, None), directory.path(), &names).await;
            assert_eq!(found, expected, "term {term}");
        }
    }

    #[test]
    fn a_hook_is_retried_only_for_the_last_reported_severity_of_an_active_alarm() {
        let [page, ticket] =
            [Severity::Page, Severity::Ticket].map(|it| AlarmName::NoStandby(GroupId(0), it));
        let alarms = ActiveAlarms::default();

        for (name, has_ended, expected) in [
            (page, false, [true, false]),
            (ticket, false, [false, true]),
            (ticket, true, [false, false]),
        ] {
            let (message, peak) = ("down".into(), Severity::Page);
            alarms.record(&AlarmNotification { name, message, peak, has_ended, drill: None });
            assert_eq!([page, ticket].map(|name| alarms.contains(name, "down")), expected);
        }
    }

    #[test]
    fn only_an_unplanned_move_is_called_a_failover() {
        let config = vipward_config::parse(VALID_CONFIG, "vipward.toml").unwrap();
        let names = crate::daemon::translate::names(&config, NodeId(0), BootId(1));

        let planned = Cause::ALL.into_iter().filter(|cause| {
            let moved = Failover { cause: Some(*cause), ..failover(2, Some(Duration::ZERO)) };
            !describe_failover(&moved, &names).unwrap().0.to_lowercase().contains("failover")
        });
        assert_eq!(Vec::from_iter(planned), [Cause::Resigned, Cause::Switchover, Cause::Preempt]);
    }

    #[test]
    fn each_failover_is_reported_once_and_shows_whether_it_is_complete() {
        let config = vipward_config::parse(VALID_CONFIG, "vipward.toml").unwrap();
        let names = crate::daemon::translate::names(&config, NodeId(0), BootId(1));
        let (_names, names) = watch::channel(Arc::new(names));
        let mut translator = Translator { names, drill: None, reported: BTreeMap::new() };

        let verified = Some(Duration::ZERO);
        for (kind, complete) in [
            (
                EventKind::FailoverFinished(Failover {
                    previous_term: None,
                    ..failover(1, verified)
                }),
                None,
            ),
            (EventKind::FailoverIncomplete(failover(2, None)), Some(false)),
            (EventKind::FailoverFinished(failover(2, verified)), None),
            (EventKind::FailoverFinished(failover(3, verified)), Some(true)),
        ] {
            let event = Event { group: None, term: None, cause: None, kind };
            let sent = translator.translate(SystemTime::UNIX_EPOCH, &event);
            assert_eq!(sent.and_then(|it| it.fields["complete"].as_bool()), complete, "{event:?}");
        }
    }
}
