//! Formats signal readings as messages.

use std::time::Duration;

use vipward_config::prevention::{LoadSignal, Signal};
use vipward_core::DegradationSignal;
use vipward_sys::duration::format_duration;

use super::evaluator::Reading;

/// Describes a reading briefly, with its values. `at` is the current time on the evaluator's clock.
#[must_use]
pub(super) fn describe(signal: Signal, reading: &Reading, at: Duration) -> String {
    let share = format_percent(reading.value.unwrap_or_default());
    let lasting = reading.since.map(|since| at.saturating_sub(since)).unwrap_or_default();
    let lasting = format_duration(lasting);
    let growing = reading.full_in.map(|within| {
        let growth = reading.growth * 100.0;
        format!(", full in {} at {growth:.1} % a minute", format_duration(within))
    });
    let how = growing.unwrap_or_else(|| format!(" for {lasting}"));

    match signal {
        Signal::Degradation(DegradationSignal::Memory) => format!("memory {share} used{how}"),
        Signal::Degradation(DegradationSignal::DiskFull) => format!("a disk {share} full{how}"),
        Signal::Degradation(DegradationSignal::DiskErrors) => {
            "a file system reports errors, or became read-only".into()
        }
        Signal::Degradation(DegradationSignal::Backends) => {
            format!("{share} of the backends are not responding")
        }
        Signal::Degradation(DegradationSignal::Link) => {
            format!("{share} of the heartbeats to every peer are lost")
        }
        Signal::Degradation(
            decline @ (DegradationSignal::MemoryStall
            | DegradationSignal::DiskStall
            | DegradationSignal::Steal),
        ) => {
            format!("{} {share}{how}", decline.as_str())
        }
        Signal::Load(load) => format!("{}; {}", loaded(load, &share), remedy(load)),
    }
}

fn loaded(load: LoadSignal, share: &str) -> String {
    match load {
        LoadSignal::Connections => {
            format!("the load balancer is at {share} of its connection limit")
        }
        LoadSignal::BalancerBusy => format!("HAProxy is busy {share} of the time"),
        LoadSignal::Conntrack => {
            format!("the conntrack table is {share} full")
        }
        LoadSignal::ConntrackDrops => {
            "the kernel is dropping packets because the conntrack table is full".into()
        }
        LoadSignal::EnaConntrack => {
            format!(
                "the instance is at {share} of its security group connection tracking allowance"
            )
        }
        LoadSignal::EnaDrops => {
            "EC2 is delaying or dropping packets because this instance exceeds its network allowances".into()
        }
        LoadSignal::Listen => "clients wait a second or more because a listen queue is full".into(),
        LoadSignal::Cpu => format!("processes wait for a CPU {share} of the time"),
    }
}

fn remedy(load: LoadSignal) -> &'static str {
    match load {
        LoadSignal::Connections => "raise worker_connections or maxconn",
        LoadSignal::BalancerBusy | LoadSignal::Cpu => {
            "use a larger instance, or spread the load across groups"
        }
        LoadSignal::Conntrack | LoadSignal::ConntrackDrops => {
            "raise net.netfilter.nf_conntrack_max"
        }
        LoadSignal::EnaConntrack => {
            "allow all sources on the service's ports in the security group, which avoids tracking, or use a larger \
             instance"
        }
        LoadSignal::EnaDrops => {
            "run `ethtool -S` on the interface to see which; use a larger instance"
        }
        LoadSignal::Listen => "raise net.core.somaxconn and the load balancer's listen backlog",
    }
}

/// Formats a fraction as a whole percentage, such as `75 %`.
#[must_use]
pub fn format_percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}
