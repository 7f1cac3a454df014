//! The shortest fault that is certain to cause a drill's move.

use std::time::Duration;

use vipward_config::{Check, Config, Group};
use vipward_core::{DrillKind, GroupId, Pace, RESTART_PERIOD};

use super::conditions::looks_at;
use super::report::Condition;

/// The time for the election that follows the detection of the fault.
const ELECTION_TIME: Duration = Duration::from_secs(1);

/// Checks that a fault of this duration moves the groups in `led`. `None` if the duration does not decide that.
pub(super) fn condition(
    kind: DrillKind,
    config: &Config,
    led: &[String],
    lasts: Duration,
) -> Option<Condition> {
    let [given, needed] = [lasts, duration(kind, config, led)?];
    let [given_text, needed_text] = [given, needed].map(humantime::format_duration);

    let result = if given >= needed {
        Ok(format!("{given_text}, and the move needs {needed_text}"))
    } else {
        Err(format!(
            "a fault of {given_text} may end before it causes a move; use `--for {}s` or more",
            needed.as_secs()
        ))
    };
    Some(Condition::new("duration", result))
}

/// The minimum in whole seconds.
fn duration(kind: DrillKind, config: &Config, led: &[String]) -> Option<Duration> {
    let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
    let groups = groups.filter(|(_, group)| led.contains(&group.name));

    let detections = groups.filter_map(|(id, group)| match kind {
        // A standby adds up to two heartbeat intervals for its priority and rank.
        DrillKind::Silence => Some(config.timing.lease() + config.timing.heartbeat_interval() * 2),
        DrillKind::Balancer => {
            let ports = &config.drills.as_ref()?.ports;
            let checks = config.written_checks(id).filter(|check| looks_at(check, ports));
            checks.map(|check| time_to_fail(check, group)).min()
        }
        DrillKind::Switchover
        | DrillKind::Crash
        | DrillKind::Link
        | DrillKind::Api
        | DrillKind::Busy => None,
    });

    let needed = detections.max()? + ELECTION_TIME;
    Some(Duration::from_secs(needed.as_secs() + u64::from(needed.subsec_nanos() > 0)))
}

/// The longest time from the first refused connection until the master resigns because of `check`.
fn time_to_fail(check: &Check, group: &Group) -> Duration {
    let pause = if check.is_paced { Pace::Master.min_interval() } else { Duration::ZERO };
    let first_run = check.interval.max(pause);

    let bridged_ports = group.seamless.iter().flat_map(|seamless| &seamless.ports);
    let is_bridged = bridged_ports.copied().any(|port| check.port() == Some(port));
    let counted_runs = check.interval * check.fall.saturating_sub(1);
    let confirmation = if is_bridged {
        // The bridge may also be out of order.
        counted_runs.max(RESTART_PERIOD + check.interval)
    } else {
        counted_runs
    };

    // The master runs the check once more before it resigns.
    first_run + confirmation + check.interval
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
cloud = { provider = "aws", region = "eu-west-1" }
timing = { heartbeat_interval = "500ms", misses = 5 }
drills = { ports = [80] }
checks = [
  { name = "slow", fatal = true, http = "http://127.0.0.1/", interval = "5s", fall = 9 },
  { name = "quick", fatal = true, http = "http://127.0.0.1/", interval = "1s", fall = 3 },
  { name = "spared", fatal = true, http = "http://127.0.0.1:81/", interval = "1s", fall = 1 },
]
[[groups]]
name = "plain"
priority = { a = 2, b = 1 }
addresses = [{ kind = "secondary-ip", ip = "10.0.1.50" }]
[[groups]]
name = "bridged"
priority = { a = 2, b = 1 }
addresses = [{ kind = "secondary-ip", ip = "10.0.1.51" }]
seamless = true
ports = [80]
"#;

    fn led(groups: &str) -> Vec<String> {
        groups.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_minimum_is_that_of_the_slowest_group_that_must_move() {
        let config = vipward_config::parse(CONFIG, "vipward.toml").unwrap();
        for (kind, groups, seconds) in [
            (DrillKind::Balancer, "plain", Some(5)),
            (DrillKind::Balancer, "plain bridged", Some(14)),
            (DrillKind::Balancer, "", None),
            (DrillKind::Silence, "bridged", Some(5)),
            (DrillKind::Silence, "", None),
            (DrillKind::Link, "plain", None),
        ] {
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(duration(kind, &config, &led(groups)), expected, "{kind:?} {groups}");
        }
    }

    #[test]
    fn a_refusal_names_the_minimum() {
        let config = vipward_config::parse(CONFIG, "vipward.toml").unwrap();
        let check = |seconds| {
            let lasts = Duration::from_secs(seconds);
            condition(DrillKind::Balancer, &config, &led("bridged"), lasts).unwrap()
        };
        assert!(!check(8).ok && check(8).detail.contains("`--for 14s`"));
        assert!(check(14).ok);
    }
}
