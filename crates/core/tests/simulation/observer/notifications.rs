//! Follows what each daemon has told its webhooks.

use vipward_core::{AlarmName, AlarmNotification, Severity};

use crate::clock::Nanos;
use crate::observer::{Observer, letter};

/// The notifications of one daemon process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notifications {
    /// The alarms whose start was sent, but not their end.
    open: Vec<AlarmName>,
    pages: Vec<(Nanos, AlarmName)>,
}

impl Observer {
    /// Checks that the end of an alarm is sent only after its start (invariant I14).
    pub(super) fn notified(&mut self, node: usize, at: Nanos, notification: &AlarmNotification) {
        let AlarmNotification { name, has_ended, .. } = *notification;
        let incarnation = &mut self.incarnations[node];
        let Notifications { open, pages } = &mut incarnation.notifications;
        let was_open = open.contains(&name);
        open.retain(|known| *known != name && !name.other_severities().any(|it| it == *known));

        if !has_ended {
            open.push(name);
            pages.extend((name.severity() == Severity::Page).then_some((at, name)));
            incarnation.local.notified += 1;
        } else if !was_open {
            self.violate("I14", || format!("{} ends {name:?} without a start", letter(node)));
        }
    }

    /// The pages whose end has not been sent, with each time at which their start was.
    pub(crate) fn open_pages(&self, node: usize) -> impl Iterator<Item = (Nanos, AlarmName)> {
        let Notifications { open, pages } = &self.incarnations[node].notifications;
        pages.iter().copied().filter(|(_, name)| open.contains(name))
    }

    pub(crate) fn pages_since(&self, node: usize, since: Nanos) -> Vec<AlarmName> {
        let pages = self.incarnations[node].notifications.pages.iter();
        pages.filter(|(at, _)| *at >= since).map(|(_, name)| *name).collect()
    }
}
