//! Derives the probe's state, its alarm and the measured outages from the results of its requests. Has no I/O.

use std::time::Duration;

use vipward_core::Timestamp;
use vipward_core::bridge::MOVE_PERIOD;

use super::{Outcome, Sample};

/// How long a node may be unable to probe because it would answer itself. A former master keeps a VIP for a while.
const MAX_LOCAL_PERIOD: Duration = Duration::from_secs(300);

/// What the last probe request showed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ProbeState {
    /// The VIP has responded with this status.
    Passing(u16),
    /// The VIP is not served, for this reason.
    Failing(String),
    /// This node cannot tell, for this reason.
    Unknown(String),
}

/// A run of failed requests between two that succeeded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Outage {
    /// The time from the first failed request to the last.
    pub at_least: Duration,
    /// The time from the start of the previous successful request to the end of the next.
    pub at_most: Duration,
    /// The number of failed requests.
    pub lost: u32,
}

/// The recent history of one probe.
#[derive(Debug)]
pub struct Tracker {
    alarm_after: Duration,
    state: ProbeState,
    /// Whether a response has proved that this node has a path to the VIP as a standby.
    has_path: bool,
    /// Whether this node can lose its internet access together with the VIP.
    depends_on_vip: bool,
    /// Until then, a slow cloud may still be moving the VIP away from this node.
    moving_until: Option<Timestamp>,
    /// A request that started until then may have depended on this node having the VIP.
    had_vip_until: Option<Timestamp>,
    /// When the last successful request started, unless the probe has been interrupted since.
    served_at: Option<Timestamp>,
    failures: Option<Failures>,
    /// Whether a rejection probably concerns only this node.
    is_master_limiting: bool,
    /// The first and the last of the consecutive requests that were inconclusive because of this node.
    unanswered: Option<(Timestamp, Timestamp)>,
    /// Whether the last request was sent, and nothing responded.
    was_last_unanswered: bool,
    /// The first and the last of the consecutive requests that this node would have answered itself.
    local: Option<(Timestamp, Timestamp)>,
}

/// Consecutive failed requests.
#[derive(Debug)]
struct Failures {
    first: Timestamp,
    last: Timestamp,
    count: u32,
    /// The reason at the time of the alarm. It stays the same, so that one outage pages once.
    alarm: Option<String>,
}

impl Tracker {
    /// Creates a tracker that raises its alarm when all requests have failed for `alarm_after`.
    #[must_use]
    pub fn new(alarm_after: Duration) -> Self {
        let state = ProbeState::Unknown("no request has finished yet".into());
        Self {
            alarm_after,
            state,
            has_path: false,
            depends_on_vip: false,
            moving_until: None,
            had_vip_until: None,
            served_at: None,
            failures: None,
            is_master_limiting: false,
            unanswered: None,
            was_last_unanswered: false,
            local: None,
        }
    }

    /// The state after the last request.
    #[must_use]
    pub fn state(&self) -> &ProbeState {
        &self.state
    }

    /// The failure reason, while the alarm is raised.
    #[must_use]
    pub fn alarm(&self) -> Option<&str> {
        self.failures.as_ref()?.alarm.as_deref()
    }

    /// Whether all requests have been inconclusive for `alarm_after`: not sent, or unanswered without an earlier response.
    /// Also true if this node would have answered them all itself for five minutes.
    #[must_use]
    pub fn is_unanswered(&self) -> bool {
        self.unanswered.is_some_and(|(first, last)| last.since(first) >= self.alarm_after)
            || self.local.is_some_and(|(first, last)| last.since(first) >= MAX_LOCAL_PERIOD)
    }

    /// Whether the requests leave this node, but none has ever been answered. Either a firewall admits only clients, or
    /// the VIP is unreachable.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.is_unanswered() && self.was_last_unanswered && !self.depends_on_vip
    }

    /// Records whether the VIP is an Elastic IP, and this node has no other public address.
    pub fn set_depends_on_vip(&mut self, depends_on_vip: bool) {
        self.depends_on_vip = depends_on_vip;
    }

    /// Records that the cloud may deliver the VIP's traffic to this node, as its master or because of a move.
    pub fn on_receiving(&mut self, now: Timestamp, is_master: bool) {
        if is_master {
            // A slow cloud takes longer than `propagation_delay`.
            self.moving_until = Some(now + MOVE_PERIOD);
        }
        self.had_vip_until = self.moving_until.max(Some(now));
    }

    /// Records whether the master has limits for each client, and serves a new client.
    pub fn set_master_limiting(&mut self, is_limiting: bool) {
        self.is_master_limiting = is_limiting;
    }

    /// Records the next request. Returns the outage that it ends, if the probe saw both ends of it.
    pub fn record(&mut self, Sample { sent, ended, outcome }: Sample) -> Option<Outage> {
        let first_unanswered = self.unanswered.take().map_or(sent, |(first, _)| first);
        let first_local = self.local.map_or(sent, |(first, _)| first);
        self.local = matches!(outcome, Outcome::Local(_)).then_some((first_local, sent));
        self.was_last_unanswered = matches!(outcome, Outcome::Unanswered(_));

        let is_moving = self.moving_until.is_some_and(|until| sent <= until);
        if is_moving && self.depends_on_vip {
            self.has_path = false;
        }

        let has_response =
            matches!(outcome, Outcome::Served(_) | Outcome::Failed(_) | Outcome::Rejected(_));
        self.has_path |= has_response && self.had_vip_until.is_none_or(|until| sent > until);

        match outcome {
            Outcome::Served(status) => {
                self.state = ProbeState::Passing(status);
                let (before, failures) = (self.served_at.replace(sent), self.failures.take());
                return before.zip(failures).map(|(before, failures)| Outage {
                    at_least: failures.last.since(failures.first),
                    at_most: ended.since(before),
                    lost: failures.count,
                });
            }
            Outcome::Unanswered(reason) if !self.has_path => {
                let reason =
                    format!("this node has never reached the VIP in its current role ({reason})");
                self.inconclusive((first_unanswered, sent), reason);
            }
            // The bridge serves the clients during a move, but not this node's own requests.
            Outcome::Unanswered(reason) if is_moving => {
                self.served_at = None;
                self.count_failure(sent);
                self.state = ProbeState::Failing(reason);
            }
            Outcome::Rejected(reason) if self.is_master_limiting => {
                let reason = format!(
                    "the master's limit for each client may have rejected the request ({reason}); exempt this node's address \
                     (docs/checks.md#limits-for-each-client)"
                );
                self.inconclusive((first_unanswered, sent), reason);
            }
            Outcome::Failed(reason) | Outcome::Rejected(reason) | Outcome::Unanswered(reason) => {
                self.fail(sent, reason)
            }
            Outcome::NotSent(reason) => self.inconclusive((first_unanswered, sent), reason),
            Outcome::Skipped(reason) | Outcome::Local(reason) => {
                (self.state, self.served_at, self.failures) =
                    (ProbeState::Unknown(reason), None, None);
            }
        }
        None
    }

    fn fail(&mut self, sent: Timestamp, reason: String) {
        let alarm_after = self.alarm_after;
        let failures = self.count_failure(sent);
        if sent.since(failures.first) >= alarm_after {
            failures.alarm.get_or_insert_with(|| reason.clone());
        }
        self.state = ProbeState::Failing(reason);
    }

    fn count_failure(&mut self, sent: Timestamp) -> &mut Failures {
        let new = Failures { first: sent, last: sent, count: 0, alarm: None };
        let failures = self.failures.get_or_insert(new);
        (failures.last, failures.count) = (sent, failures.count.saturating_add(1));
        failures
    }

    /// A brief local problem does not end a run of failures, so it cannot suppress the alarm.
    fn inconclusive(&mut self, period: (Timestamp, Timestamp), reason: String) {
        (self.state, self.served_at, self.unanswered) =
            (ProbeState::Unknown(reason), None, Some(period));
        if self.is_unanswered() {
            self.failures = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One request per second, each taking 10 ms: served (`+`), failed (`-`), unanswered (`.`), not sent (`!`),
    /// local (`L`) or skipped (`?`). It is also skipped on the master (`M`), and served while the VIP is leaving (`>`).
    fn track(history: &str) -> (Tracker, Vec<Outage>) {
        track_with(false, history)
    }

    fn track_with(depends_on_vip: bool, history: &str) -> (Tracker, Vec<Outage>) {
        let mut tracker = Tracker::new(Duration::from_secs(3));
        tracker.set_depends_on_vip(depends_on_vip);
        let outages = (0_u64..).zip(history.chars()).filter_map(|(second, symbol)| {
            let outcome = match symbol {
                '+' | '>' => Outcome::Served(200),
                '-' => Outcome::Failed(second.to_string()),
                '.' => Outcome::Unanswered(second.to_string()),
                '!' => Outcome::NotSent(second.to_string()),
                'L' => Outcome::Local(second.to_string()),
                _ => Outcome::Skipped(second.to_string()),
            };
            let sent = Timestamp::from_nanos(second * 1_000_000_000);
            if matches!(symbol, 'M' | '>') {
                tracker.on_receiving(sent, symbol == 'M');
            }
            tracker.record(Sample { sent, ended: sent + Duration::from_millis(10), outcome })
        });
        let outages = outages.collect();
        (tracker, outages)
    }

    #[test]
    fn the_alarm_needs_uninterrupted_failures_and_keeps_its_reason() {
        for (history, alarm) in [
            ("+---", None),
            ("+-.-.", Some("4")),
            ("+-------", Some("4")),
            ("----", Some("3")),
            ("+--+--", None),
            ("+--?--", None),
            ("+-----+", None),
            ("+-----?", None),
            ("+--!-!", Some("4")),
            ("+----!!!!", None),
        ] {
            assert_eq!(track(history).0.alarm(), alarm, "{history}");
        }
    }

    #[test]
    fn a_rejection_is_an_outage_unless_a_limit_of_the_master_explains_it() {
        for is_limiting in [false, true] {
            let (mut tracker, _) = track("+");
            tracker.set_master_limiting(is_limiting);
            for second in 1..=4 {
                let sent = Timestamp::from_nanos(second * 1_000_000_000);
                tracker.record(Sample {
                    sent,
                    ended: sent,
                    outcome: Outcome::Rejected("reset".into()),
                });
            }

            assert_eq!(tracker.alarm().is_some(), !is_limiting);
            assert_eq!(tracker.is_unanswered(), is_limiting);
        }
    }

    #[test]
    fn silence_is_unknown_until_the_vip_has_been_reached() {
        let (tracker, _) = track("........");
        assert!(matches!(tracker.state(), ProbeState::Unknown(_)) && tracker.alarm().is_none());
        assert!(matches!(track("..+?.").0.state(), ProbeState::Failing(_)));
    }

    #[test]
    fn a_response_proves_no_path_if_this_node_may_have_had_the_vip() {
        for (before, pages) in [
            ("+M".to_owned(), false),
            (">>>".to_owned(), false),
            ("M>>>>>+++".to_owned(), false),
            ("+>".to_owned(), true),
            (">>>+".to_owned(), true),
            ("M".to_owned() + &"+".repeat(31), true),
        ] {
            let (tracker, _) = track_with(true, &format!("{before}{}", ".".repeat(40)));
            assert_eq!(tracker.alarm().is_some(), pages, "{before}");
        }
    }

    #[test]
    fn silence_after_a_move_pages_only_if_the_vip_has_answered_this_node_as_a_standby() {
        for (before, depends_on_vip, pages, is_silent) in [
            ("+M", false, true, false),
            ("+M>>>", false, true, false),
            ("M", false, false, true),
            ("M>>>+++", false, false, true),
            ("....M", false, false, true),
            ("+M", true, false, false),
            ("M", true, false, false),
        ] {
            let (tracker, _) = track_with(depends_on_vip, &format!("{before}{}", ".".repeat(40)));
            let found = (tracker.alarm().is_some(), tracker.is_unanswered(), tracker.is_silent());
            assert_eq!(found, (pages, !pages, is_silent), "{before} {depends_on_vip}");
        }
        assert!(!track("M!!!!!!").0.is_silent());
    }

    #[test]
    fn silence_during_a_slow_move_fails_the_probe_without_an_alarm_or_a_measured_outage() {
        let moving = format!("+M>{}", ".".repeat(29));
        let (tracker, _) = track(&moving);
        assert!(matches!(tracker.state(), ProbeState::Failing(_)));
        assert!(tracker.alarm().is_none() && !tracker.is_unanswered());

        assert_eq!(track(&format!("{moving}+")).1, []);
        assert!(track(&format!("{moving}.")).0.alarm().is_some());
    }

    #[test]
    fn a_probe_that_stays_inconclusive_is_reported() {
        for (history, expected) in [
            ("...", false),
            ("....", true),
            ("..?..", false),
            ("....+", false),
            ("+.....", false),
            ("+!!!!", true),
            ("????", false),
            (&"L".repeat(300), false),
            (&"L".repeat(301), true),
        ] {
            assert_eq!(track(history).0.is_unanswered(), expected, "{history}");
        }
    }

    #[test]
    fn an_outage_is_measured_only_between_two_successes() {
        let (at_least, at_most) = (Duration::from_secs(2), Duration::from_millis(4010));
        assert_eq!(track("++-.-++").1, [Outage { at_least, at_most, lost: 3 }]);
        for history in ["--+", "+-?-+", "+--", "+++"] {
            assert_eq!(track(history).1, [], "{history}");
        }
    }
}
