//! Polls instance metadata (IMDS) for spot interruptions, rebalance recommendations and scheduled events.
//!
//! vipward polls for Spot notices every 5 s, and for other notices every minute.

use std::sync::Arc;
use std::time::Duration;

use jiff::fmt::rfc2822;
use serde::Deserialize;
use tokio::sync::mpsc;
use vipward_core::{Input, Notice, NoticeKind, Timestamp};
use vipward_sys::clock;

use super::metadata::Metadata;

/// The polling interval that AWS recommends for spot interruptions, which it announces two minutes ahead.
const SPOT_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Scheduled events are announced days ahead, so they are read only once in this many polls.
const POLLS_PER_EVENT_CHECK: u32 = 12;

/// A notice from EC2, with its wall-clock time if it has one.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Ec2Notice {
    kind: NoticeKind,
    at: Option<jiff::Timestamp>,
    /// EC2's name for the event.
    code: String,
}

/// `spot/instance-action`
#[derive(Deserialize)]
struct SpotAction {
    action: String,
    time: String,
}

/// `events/recommendations/rebalance`
#[derive(Deserialize)]
struct Rebalance {
    #[serde(rename = "noticeTime")]
    notice_time: String,
}

/// One of `events/maintenance/scheduled`
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    code: String,
    not_before: String,
    #[serde(default)]
    state: String,
    #[serde(default)]
    description: String,
}

/// The latest value of each metadata path. A failed read keeps the previous value.
#[derive(Default)]
struct LatestNotices {
    is_spot: Option<bool>,
    spot: Option<Ec2Notice>,
    rebalance: Option<Ec2Notice>,
    events: Vec<Ec2Notice>,
}

/// Sends the current notices to the core whenever they change. Returns when `inputs` is closed.
pub(super) async fn watch(metadata: &Metadata, inputs: mpsc::Sender<Input>) {
    let (mut latest, mut known) = (LatestNotices::default(), Vec::new());
    let mut tick = tokio::time::interval(SPOT_POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    for round in 0_u32.. {
        tick.tick().await;
        latest.poll(metadata, round % POLLS_PER_EVENT_CHECK == 0).await;

        let now: Vec<Ec2Notice> =
            latest.spot.iter().chain(&latest.rebalance).chain(&latest.events).cloned().collect();
        if now != known {
            known.clone_from(&now);
            let notices = known.iter().map(|it| it.notice(jiff::Timestamp::now(), clock::now()));
            if inputs.send(Input::Notices(notices.collect())).await.is_err() {
                return;
            }
        }

        if inputs.is_closed() {
            return;
        }
    }
}

impl LatestNotices {
    async fn poll(&mut self, metadata: &Metadata, all: bool) {
        if all && self.is_spot.is_none() {
            let cycle = metadata.get("instance-life-cycle").await.ok();
            self.is_spot = cycle.map(|cycle| cycle.as_deref() == Some("spot"));
        }
        if self.is_spot == Some(true)
            && let Ok(latest) = metadata.get("spot/instance-action").await
        {
            self.spot = latest.as_deref().and_then(spot);
        }

        if !all {
            return;
        }
        if let Ok(latest) = metadata.get("events/recommendations/rebalance").await {
            self.rebalance = latest.as_deref().and_then(rebalance);
        }
        if let Ok(latest) = metadata.get("events/maintenance/scheduled").await {
            self.events = latest.as_deref().map(scheduled).unwrap_or_default();
        }
    }
}

/// Parses a spot interruption notice. A malformed notice is ignored.
fn spot(text: &str) -> Option<Ec2Notice> {
    let SpotAction { action, time } = serde_json::from_str(text).ok()?;
    let at = Some(time.parse().ok()?);
    Some(Ec2Notice { kind: NoticeKind::Ends, at, code: format!("spot {action}") })
}

fn rebalance(text: &str) -> Option<Ec2Notice> {
    let Rebalance { notice_time } = serde_json::from_str(text).ok()?;
    let at: jiff::Timestamp = notice_time.parse().ok()?;
    let code = format!("rebalance recommendation of {at}");
    Some(Ec2Notice { kind: NoticeKind::Doubtful, at: None, code })
}

/// Parses the pending scheduled events. Malformed events are skipped.
fn scheduled(text: &str) -> Vec<Ec2Notice> {
    let events: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
    let events = events.into_iter().filter_map(|event| serde_json::from_value(event).ok());
    events.filter_map(event).collect()
}

fn event(event: Event) -> Option<Ec2Notice> {
    let Event { code, not_before, state, description } = event;
    let over = ["[Completed]", "[Canceled]"].iter().any(|word| description.starts_with(word));
    if over || !(state.is_empty() || state == "active") {
        return None;
    }
    let kind = match code.as_str() {
        "instance-stop" | "instance-retirement" => NoticeKind::Ends,
        "instance-reboot" | "system-reboot" | "system-maintenance" => NoticeKind::Restarts,
        _ => return None,
    };
    let at = rfc2822::parse(&not_before).ok()?.timestamp();
    Some(Ec2Notice { kind, at: Some(at), code })
}

impl Ec2Notice {
    fn notice(&self, wall: jiff::Timestamp, now: Timestamp) -> Notice {
        let within = self.at.and_then(|at| Duration::try_from(at.duration_since(wall)).ok());
        let code = &self.code;
        let what = match (self.kind, self.at) {
            (NoticeKind::Ends, Some(at)) if self.code.starts_with("spot") => {
                format!("EC2 will reclaim this spot instance at {at} ({code}): replace it")
            }
            (NoticeKind::Ends, Some(at)) => format!(
                "EC2 will stop or retire this instance at {at} ({code}): stop and start it before then, or replace it"
            ),
            (NoticeKind::Restarts, Some(at)) => format!(
                "EC2 will interrupt this instance at {at} ({code}): stop and start it at a convenient time before \
                 then"
            ),
            (NoticeKind::Ends | NoticeKind::Restarts | NoticeKind::Doubtful, _) => {
                format!("EC2 may reclaim this instance soon ({code}): replace it")
            }
        };
        Notice { kind: self.kind, at: now + within.unwrap_or_default(), what: Arc::from(what) }
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::fuzz::fuzz_parser;

    use super::*;

    const EVENTS: &str = r#"[
        {"NotBefore":"21 Jan 2029 09:00:43 GMT","Code":"system-reboot","Description":"scheduled reboot",
         "EventId":"instance-event-1","NotAfter":"21 Jan 2029 09:17:23 GMT","State":"active"},
        {"NotBefore":"1 Feb 2029 09:00:00 GMT","Code":"instance-retirement","Description":"","State":"active"},
        {"NotBefore":"1 Feb 2029 09:00:00 GMT","Code":"instance-stop","Description":"[Canceled] x","State":"active"},
        {"NotBefore":"1 Feb 2029 09:00:00 GMT","Code":"instance-stop","State":"completed"},
        {"NotBefore":"soon","Code":"instance-stop","State":"active"},
        {"Code":7}
    ]"#;

    fn at(text: &str) -> Option<jiff::Timestamp> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn pending_events_are_reported_with_their_effect() {
        let latest = scheduled(EVENTS);
        let kinds: Vec<_> = latest.iter().map(|it| (it.kind, it.at)).collect();
        let expected = [
            (NoticeKind::Restarts, at("2029-01-21T09:00:43Z")),
            (NoticeKind::Ends, at("2029-02-01T09:00:00Z")),
        ];
        assert_eq!(kinds, expected);

        let wall = "2029-01-21T08:59:43Z".parse().unwrap();
        let notice = latest[0].notice(wall, Timestamp::from_millis(5_000));
        assert_eq!(notice.at, Timestamp::from_millis(65_000));
        assert!(notice.what.starts_with(
            "EC2 will interrupt this instance at 2029-01-21T09:00:43Z (system-reboot)"
        ));

        // An overdue event is due now.
        let wall = "2029-01-21T10:00:43Z".parse().unwrap();
        let now = Timestamp::from_millis(5_000);
        assert_eq!(latest[0].notice(wall, now).at, now);
    }

    #[test]
    fn a_spot_interruption_ends_the_instance_but_a_recommendation_does_not() {
        let latest = spot(r#"{"action":"terminate","time":"2017-09-18T08:22:00Z"}"#).unwrap();
        assert_eq!((latest.kind, latest.at), (NoticeKind::Ends, at("2017-09-18T08:22:00Z")));
        let latest = rebalance(r#"{"noticeTime":"2020-10-26T12:00:00Z"}"#).unwrap();
        assert_eq!((latest.kind, latest.at), (NoticeKind::Doubtful, None));
        for nothing in ["", "[]", "{}", "<html>", r#"{"action":"terminate"}"#] {
            assert_eq!(
                (spot(nothing), rebalance(nothing), scheduled(nothing).len()),
                (None, None, 0)
            );
        }
    }

    #[test]
    #[ignore = "tests/fuzz runs it"]
    fn fuzz_notices() {
        let spot_action = r#"{"action":"stop","time":"2017-09-18T08:22:00Z"}"#;
        fuzz_parser(&[EVENTS, spot_action, r#"{"noticeTime":"2020-10-26T12:00:00Z"}"#], |text| {
            let text = String::from_utf8_lossy(text);
            let latest = scheduled(&text).into_iter().chain(spot(&text)).chain(rebalance(&text));
            latest.for_each(|it| drop(it.notice(jiff::Timestamp::now(), Timestamp::default())));
        });
    }
}
