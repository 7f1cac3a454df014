//! Formats signal readings as messages.

use std::time::Duration;

use vipward_config::prevention::{LoadSignal, Signal};
use vipward_core::DegradationSignal;

use super::evaluator::Reading;

/// What is wrong, in a few words with its numbers: `at` is now, as the watch counts.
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
            format!("{share} of the backends do not answer")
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
            format!("the balancer has {share} of the connections that it takes")
        }
        LoadSignal::BalancerBusy => format!("HAProxy is busy {share} of the time"),
        LoadSignal::Conntrack => {
            format!("the kernel tracks {share} of the connections that it can")
        }
        LoadSignal::ConntrackDrops => {
            "the kernel drops packets, as it can track no more connections".into()
        }
        LoadSignal::EnaConntrack => {
            format!(
                "the security group tracks {share} of the connections that this instance may have"
            )
        }
        LoadSignal::EnaDrops => {
            "EC2 drops packets: this instance is beyond its network allowances".into()
        }
        LoadSignal::Listen => {
            "clients wait a second and more, as a listener has no room for them".into()
        }
        LoadSignal::Cpu => format!("processes wait for a processor {share} of the time"),
    }
}

fn remedy(load: LoadSignal) -> &'static str {
    match load {
        LoadSignal::Connections => "raise worker_connections or maxconn",
        LoadSignal::BalancerBusy | LoadSignal::Cpu => {
            "take a larger instance, or share the load among groups"
        }
        LoadSignal::Conntrack | LoadSignal::ConntrackDrops => {
            "raise net.netfilter.nf_conntrack_max"
        }
        LoadSignal::EnaConntrack => {
            "let the security group admit all sources on the service's ports, which is not tracked, or take a larger \
             instance"
        }
        LoadSignal::EnaDrops => "`ethtool -S` on the interface says which; take a larger instance",
        LoadSignal::Listen => "raise net.core.somaxconn and the backlog of the balancer's listen",
    }
}

/// Formats a fraction as a whole percentage, such as `75 %`.
#[must_use]
pub fn format_percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

/// Formats a duration in whole seconds, minutes or hours, depending on its length.
#[must_use]
pub fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..90 => format!("{seconds} s"),
        seconds @ 90..5_400 => format!("{} min", (seconds + 30) / 60),
        seconds => format!("{} h", (seconds + 1_800) / 3_600),
    }
}
