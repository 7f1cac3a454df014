//! Keeps the expected effects of a drill from paging anyone (rule: drill).

use std::time::Duration;

use vipward_faults::fault;

use crate::cluster::shared::{Cx, Shared};
use crate::protocol::alarm::{AlarmName, Severity};

impl Shared {
    /// Whether a drill is running that is not meant to test the alerts.
    #[fault(DrillPages = false)]
    pub(crate) fn is_in_quiet_drill(&self) -> bool {
        self.drill.is_some_and(|(drill, _)| !self.config.alerting_drills.contains(&drill.kind))
    }

    /// Whether such a drill explains the alarm.
    pub(crate) fn is_expected_in_drill(&self, name: AlarmName) -> bool {
        self.is_in_quiet_drill()
            && self.drill.is_some_and(|(drill, _)| drill.kind.expects_alarm(name.as_str()))
    }

    /// Whether the alarm must wait for the end of the drill. A lasting outage of the clients never waits.
    pub(super) fn withholds(&self, name: AlarmName) -> bool {
        let is_outage = name.unserved_group().is_some();
        name.severity() == Severity::Page && !is_outage && self.is_expected_in_drill(name)
    }
}

impl Cx<'_> {
    /// Raises the alarms that have outlasted a drill.
    pub(crate) fn raise_withheld_alarms(&mut self) {
        for (name, message) in std::mem::take(&mut self.shared.withheld_alarms) {
            self.alarm_with_severity(name, Duration::ZERO, Some(message));
        }
    }
}
