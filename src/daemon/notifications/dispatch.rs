//! Converts the core's events to webhook notifications.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use vipward_admin::names::Names;
use vipward_core::{AlarmName, Cause, Drill, Event, EventKind, Failover};
use vipward_host::webhooks::{Notification, Webhooks};

const FEED_CAPACITY: usize = 4096;
/// The core changes an alarm's message by clearing the alarm and raising it again. A clear is held back for this
/// long, so that such a change is not reported as a recovery.
const CLEAR_DELAY: Duration = Duration::from_millis(250);

/// The alarms that are currently raised, with their messages.
#[derive(Clone, Default)]
pub(crate) struct ActiveAlarms(Arc<Mutex<BTreeMap<AlarmName, Arc<str>>>>);

impl ActiveAlarms {
    /// Whether the alarm is raised, with this message.
    pub(crate) fn contains(&self, name: AlarmName, message: &str) -> bool {
        self.lock().get(&name).is_some_and(|active| **active == *message)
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
            EventKind::AlarmRaised { .. }
                | EventKind::AlarmCleared { .. }
                | EventKind::FailoverFinished(_)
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
) -> (EventFeed, JoinHandle<()>) {
    let (feed, events) = mpsc::channel(FEED_CAPACITY);
    let translator = Translator { alarms, names, drill: None };
    let task = run(events, translator, move |notification| webhooks.notify(notification));
    (EventFeed(feed), tokio::spawn(task))
}

async fn run(
    mut events: mpsc::Receiver<(SystemTime, Event)>,
    mut translator: Translator,
    mut notify: impl FnMut(Notification),
) {
    let mut held_clear: Option<Notification> = None;
    loop {
        let delay = if held_clear.is_some() { CLEAR_DELAY } else { Duration::MAX };
        let received = timeout(delay, events.recv()).await;
        let is_closed = matches!(received, Ok(None));
        let next = received.ok().flatten().and_then(|(at, event)| translator.translate(at, &event));
        if let Some(clear) = held_clear.take()
            && next.as_ref().is_none_or(|next| next.alarm != clear.alarm)
        {
            notify(clear);
        }
        match next {
            Some(next) if next.event == "alarm-cleared" => held_clear = Some(next),
            Some(next) => notify(next),
            None if is_closed => return,
            None => {}
        }
    }
}

struct Translator {
    alarms: ActiveAlarms,
    names: watch::Receiver<Arc<Names>>,
    /// The drill in progress.
    drill: Option<Drill>,
}

impl Translator {
    fn translate(&mut self, at: SystemTime, event: &Event) -> Option<Notification> {
        let names = Arc::clone(&self.names.borrow());
        let (kind, alarm, (text, fields)) =
            if let EventKind::AlarmRaised { name, message } = &event.kind {
                self.alarms.lock().insert(*name, Arc::clone(message));
                let label = name.severity().as_str().to_uppercase();
                ("alarm-raised", Some(*name), describe_alarm(&label, *name, message, &names))
            } else if let EventKind::AlarmCleared { name } = &event.kind {
                let message = self.alarms.lock().remove(name).unwrap_or_else(|| "".into());
                ("alarm-cleared", Some(*name), describe_alarm("CLEARED", *name, &message, &names))
            } else if let EventKind::FailoverFinished(failover) = &event.kind {
                ("failover", None, describe_failover(failover, &names)?)
            } else {
                if let EventKind::DrillStarted { drill } = &event.kind {
                    self.drill = Some(*drill);
                } else if matches!(event.kind, EventKind::DrillFinished { .. }) {
                    self.drill = None;
                }
                return None;
            };
        let mut fields = fields.as_object().cloned().unwrap_or_default();
        fields.retain(|_, value| !value.is_null());
        Some(Notification {
            event: kind,
            at: jiff::Timestamp::try_from(at).unwrap_or_default(),
            cluster: names.cluster.clone(),
            node: names.my_name().to_owned(),
            alarm,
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
    let is_first = failover.from.is_none() && failover.cause == Some(Cause::Startup);
    if is_first || failover.from == Some(failover.to) {
        return None;
    }
    let (group, to) = (names.group(failover.group), names.node(failover.to));
    let from = failover.from.map(|node| names.node(node));
    let cause = failover.cause.map(Cause::as_str);
    let text = format!(
        "FAILOVER group {group} moved from {} to {to} (cause: {})",
        from.unwrap_or("an unknown node"),
        cause.unwrap_or("unknown")
    );
    let term = failover.term.0;
    Some((text, json!({"group": group, "from": from, "to": to, "cause": cause, "term": term})))
}

#[cfg(test)]
mod tests {
    use vipward_core::{BootId, NodeId};
    use vipward_test_support::sample_config::VALID_CONFIG;

    use super::*;

    #[tokio::test]
    async fn a_changed_message_is_not_reported_as_a_recovery() {
        let config = vipward_config::parse(VALID_CONFIG, "vipward.toml").unwrap();
        let names = crate::daemon::translate::names(&config, NodeId(0), BootId(1));
        let (_names, names) = watch::channel(Arc::new(names));
        let name = AlarmName::ReloadRefused;
        let raised = |message: &str| EventKind::AlarmRaised { name, message: message.into() };
        let cleared = || EventKind::AlarmCleared { name };
        let (sender, events) = mpsc::channel(8);
        let feed = EventFeed(sender);
        for kind in [raised("a"), cleared(), raised("b"), cleared()] {
            let event = Event { group: None, term: None, cause: None, kind };
            feed.observe(SystemTime::UNIX_EPOCH, &event);
        }
        drop(feed);
        let translator = Translator { alarms: ActiveAlarms::default(), names, drill: None };
        let mut sent = Vec::new();
        run(events, translator, |notification| sent.push(notification.text)).await;
        assert_eq!(
            sent,
            ["TICKET reload-refused: a", "TICKET reload-refused: b", "CLEARED reload-refused: b"]
        );
    }
}
