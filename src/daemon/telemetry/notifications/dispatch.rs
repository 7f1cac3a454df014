//! Converts the core's events to webhook notifications.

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
    AlarmName, Cause, Drill, Event, EventKind, Failover, GroupId, NodeId, Severity, Term,
};
use vipward_host::webhooks::{Notification, Webhooks};

const FEED_CAPACITY: usize = 4096;
/// How long a notification waits for the journal to name the previous master.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The alarms that are currently raised.
#[derive(Clone, Default)]
pub(crate) struct ActiveAlarms(Arc<Mutex<BTreeMap<AlarmName, ActiveAlarm>>>);

struct ActiveAlarm {
    message: Arc<str>,
    /// The highest severity since the alarm was raised.
    peak: Severity,
}

impl ActiveAlarms {
    /// Whether the alarm is raised, with this message.
    pub(crate) fn contains(&self, name: AlarmName, message: &str) -> bool {
        self.lock().get(&name).is_some_and(|active| *active.message == *message)
    }

    /// Records a new alarm, or a new severity of an active one. Returns the alarm's highest severity so far.
    fn raise(&self, name: AlarmName, message: Arc<str>) -> Severity {
        let mut alarms = self.lock();
        let earlier = name.other_severities().filter_map(|other| alarms.remove(&other));
        // The most urgent severity sorts first.
        let peak = earlier.map(|it| it.peak).fold(name.severity(), Severity::min);

        alarms.insert(name, ActiveAlarm { message, peak });
        peak
    }

    fn clear(&self, name: AlarmName) -> ActiveAlarm {
        let unknown = || ActiveAlarm { message: "".into(), peak: name.severity() };
        self.lock().remove(&name).unwrap_or_else(unknown)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<AlarmName, ActiveAlarm>> {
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
            EventKind::AlarmRaised { .. }
                | EventKind::AlarmCleared { .. }
                | EventKind::FailoverFinished(_)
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
    alarms: ActiveAlarms,
    names: watch::Receiver<Arc<Names>>,
    state_directory: PathBuf,
) -> (EventFeed, JoinHandle<()>) {
    let (feed, mut events) = mpsc::channel::<(SystemTime, Event)>(FEED_CAPACITY);
    let mut translator = Translator { alarms, names, drill: None, reported: BTreeMap::new() };

    let task = tokio::spawn(async move {
        while let Some((at, mut event)) = events.recv().await {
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
    alarms: ActiveAlarms,
    names: watch::Receiver<Arc<Names>>,
    /// The drill in progress.
    drill: Option<Drill>,
    /// The term of each group's last reported failover. One that completes late is not reported again.
    reported: BTreeMap<GroupId, Term>,
}

impl Translator {
    fn translate(&mut self, at: SystemTime, event: &Event) -> Option<Notification> {
        let names = Arc::clone(&self.names.borrow());

        let (kind, alarm, (text, fields)) = if let EventKind::AlarmRaised { name, message } =
            &event.kind
        {
            let peak = self.alarms.raise(*name, Arc::clone(message));
            let label = name.severity().as_str().to_uppercase();
            ("alarm-raised", Some((*name, peak)), describe_alarm(&label, *name, message, &names))
        } else if let EventKind::AlarmCleared { name } = &event.kind {
            let ActiveAlarm { message, peak } = self.alarms.clear(*name);
            (
                "alarm-cleared",
                Some((*name, peak)),
                describe_alarm("CLEARED", *name, &message, &names),
            )
        } else if let EventKind::FailoverFinished(failover)
        | EventKind::FailoverIncomplete(failover) = &event.kind
        {
            if self.reported.insert(failover.group, failover.term) == Some(failover.term) {
                return None;
            }
            ("failover", None, describe_failover(failover, &names)?)
        } else {
            if let EventKind::DrillStarted { drill, .. } = &event.kind {
                self.drill = Some(*drill);
            } else if matches!(event.kind, EventKind::DrillFinished { .. }) {
                self.drill = None;
            }
            return None;
        };

        let mut fields = fields.as_object().cloned().unwrap_or_default();
        fields.retain(|_, value| !value.is_null());
        let (alarm, peak_severity) = alarm.unzip();
        Some(Notification {
            event: kind,
            at: jiff::Timestamp::try_from(at).unwrap_or_default(),
            cluster: names.cluster.clone(),
            node: names.my_name().to_owned(),
            alarm,
            peak_severity,
            drill: self.drill,
            text,
            fields,
        })
    }
}

fn describe_alarm(label: &str, name: AlarmName, message: &str, names: &Names) -> (String, Value) {
    let group = name.group().map(|group| names.group(group));
    let of_group = group.map(|group| format!(" (group {group})")).unwrap_or_default();
    let text = format!("{label} {}{of_group}: {message}", name.as_str());
    (text, json!({"group": group, "message": message}))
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

    let text = format!(
        "FAILOVER group {group} moved from {} to {to} (cause: {}){caveat}",
        from.unwrap_or("an unknown node"),
        cause.unwrap_or("unknown")
    );
    let term = failover.term.0;
    let fields = json!({"group": group, "from": from, "to": to, "cause": cause, "term": term, "complete": complete});
    Some((text, fields))
}

#[cfg(test)]
mod tests {
    use vipward_core::{BootId, Timestamp};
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
    fn the_end_of_a_former_page_reaches_the_receivers_of_pages() {
        let [page, ticket] =
            [Severity::Page, Severity::Ticket].map(|it| AlarmName::NoStandby(GroupId(0), it));
        let alarms = ActiveAlarms::default();

        alarms.raise(page, "down".into());
        assert_eq!(alarms.raise(ticket, "maintenance".into()), Severity::Page);
        assert!(!alarms.contains(page, "down"));
        assert_eq!(alarms.clear(ticket).peak, Severity::Page);

        assert_eq!(alarms.raise(ticket, "maintenance".into()), Severity::Ticket);
    }

    #[test]
    fn each_failover_is_reported_once_and_shows_whether_it_is_complete() {
        let config = vipward_config::parse(VALID_CONFIG, "vipward.toml").unwrap();
        let names = crate::daemon::translate::names(&config, NodeId(0), BootId(1));
        let (_names, names) = watch::channel(Arc::new(names));
        let (alarms, reported) = Default::default();
        let mut translator = Translator { alarms, names, drill: None, reported };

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
