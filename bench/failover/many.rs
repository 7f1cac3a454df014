//! Measures failovers of many addresses against a simulated cloud with EC2's API rate limit.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use vipward::demo::lab::{HOST_NAMES, Lab, LabSettings, group, interface};
use vipward_core::Timestamp;
use vipward_sim_cloud::{
    AllocationSpec, CallOutcome, PrefixListSpec, RecordedCall, Resources, RouteTableSpec, Rule,
    Selector, SimulatedCloud, Throttle,
};

/// The round-trip time of a cloud API call.
const LATENCY: Duration = Duration::from_millis(30);
/// EC2's rate limit for mutating calls.
const THROTTLE: Throttle = Throttle { burst: 50, per_second: 5.0 };
/// The time for an empty token bucket to refill, and for reconciliation after the first claim to slow down.
const REFILL_DELAY: Duration = Duration::from_secs(12);
const LAB_TIMEOUT: Duration = Duration::from_secs(90);

/// The addresses that fail over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Many {
    /// Elastic IPs, each bound to a private address of its own.
    elastic: u8,
    /// Routes in one table. Their destinations are ranges, so no address is added to this machine.
    routes: u8,
    /// Destinations of one managed prefix list, which has a route in two tables.
    listed: u16,
}

/// EC2's rate limit, as a rule of the simulated cloud. Dry runs and reads have separate limits.
pub(crate) fn throttle() -> Rule {
    let when = Selector { mutating: Some(true), ..Selector::default() };
    let fault = vipward_sim_cloud::Fault { throttle: Some(THROTTLE), ..Default::default() };
    Rule { when, next: None, fault }
}

impl Many {
    /// Routes only.
    pub(crate) fn of_routes(routes: u8) -> Self {
        Self { elastic: 0, routes, listed: 0 }
    }

    fn moves(self) -> usize {
        usize::from(self.elastic) + usize::from(self.routes) + if self.listed > 0 { 2 } else { 0 }
    }

    /// The private addresses of a host's interface: one for each elastic IP.
    pub(crate) fn private_ips(self, host: usize) -> Vec<Ipv4Addr> {
        let subnet = if host == 0 { 1 } else { 2 };
        (0..self.elastic.max(1)).map(|n| Ipv4Addr::new(10, 0, subnet, 10 + n)).collect()
    }

    /// The list `addresses` of the configuration.
    pub(crate) fn addresses(self) -> String {
        let mut text = String::new();
        for n in 0..self.elastic {
            let [a, b] = [0, 1].map(|host| self.private_ips(host)[usize::from(n)]);
            let _ = write!(
                text,
                r#"{{ kind = "elastic-ip", allocation_id = "eipalloc-0many{n}", private_ip = {{ lb-a = "{a}", lb-b = "{b}" }} }}, "#
            );
        }
        for n in 0..self.routes {
            let _ = write!(
                text,
                r#"{{ kind = "route", destination = "10.9.{n}.0/24", route_tables = ["rtb-0many"] }}, "#
            );
        }
        if self.listed > 0 {
            text.push_str(
                r#"{ kind = "route", destination = "pl-0many", route_tables = ["rtb-0many", "rtb-1many"] }"#,
            );
        }
        text
    }

    pub(crate) fn resources(self) -> Resources {
        // The cluster would not take an address from a machine outside it.
        let first = || interface(0);
        let mut routes: BTreeMap<_, _> =
            (0..self.routes).map(|n| (format!("10.9.{n}.0/24"), first())).collect();
        routes.insert("pl-0many".to_owned(), first());
        let listed = |n: u16| format!("10.{}.{}.0/24", 100 + n / 250, n % 250);
        let allocation = |n| AllocationSpec { id: format!("eipalloc-0many{n}"), public_ip: None };
        let table = |id: &str| RouteTableSpec { id: id.to_owned(), routes: routes.clone() };
        Resources {
            allocations: (0..self.elastic).map(allocation).collect(),
            route_tables: vec![table("rtb-0many"), table("rtb-1many")],
            prefix_lists: vec![PrefixListSpec {
                id: "pl-0many".to_owned(),
                entries: (0..self.listed).map(listed).collect(),
            }],
            ..Resources::default()
        }
    }

    /// The shortest time in which the rate limit admits this many calls.
    fn floor(self) -> f64 {
        let calls = f64::from(u32::try_from(self.moves()).unwrap_or(u32::MAX));
        (calls - f64::from(THROTTLE.burst)).max(0.0) / THROTTLE.per_second
    }
}

/// The result of one failover. Times are in seconds after its first API call.
struct FailoverTimes {
    first_forty: f64,
    all: f64,
    calls: usize,
    throttled: usize,
}

/// Runs both scenarios and prints the results. Fails unless every address moved.
pub(super) async fn bench(program: &Path, runs: usize) -> anyhow::Result<bool> {
    println!(
        "Master killed; {} ms a call; a throttle of {} calls at once and {} a second.\n\n\
         | what moves | the first 40, s | all, s | the throttle's floor, s | calls | throttled |\n\
         | --- | ---: | ---: | ---: | ---: | ---: |",
        LATENCY.as_millis(),
        THROTTLE.burst,
        THROTTLE.per_second,
    );
    let large = Many { elastic: 25, routes: 100, listed: 0 };
    let listed = Many { elastic: 0, routes: 0, listed: 500 };
    for (name, many) in [
        ("25 elastic IPs, 100 routes", large),
        ("500 destinations of a prefix list in 2 route tables", listed),
    ] {
        let mut times = Vec::new();
        for run in 1..=runs {
            times.push(take_over(program, many).await.with_context(|| format!("run {run}"))?);
            eprint!("\r{name}: {run} of {runs}");
        }
        eprintln!();
        times.sort_by(|a, b| a.all.total_cmp(&b.all));
        let Some(FailoverTimes { first_forty, all, calls, throttled }) = times.get(runs / 2) else {
            bail!("give at least one run");
        };
        println!(
            "| {name} | {first_forty:.2} | {all:.2} | {:.1} | {calls} | {throttled} |",
            many.floor()
        );
    }
    Ok(true)
}

async fn take_over(program: &Path, many: Many) -> anyhow::Result<FailoverTimes> {
    let settings = LabSettings {
        latency: LATENCY,
        groups: group(&many.addresses()),
        resources: many.resources(),
        private_ips: [0, 1].map(|host| many.private_ips(host)),
        rules: vec![throttle()],
        ..LabSettings::new(program.into())
    };
    let mut lab = Lab::start(&settings).await?;
    let master = lab.wait_until_ready(LAB_TIMEOUT).await?;
    owned(&lab, master).await?;
    tokio::time::sleep(REFILL_DELAY).await;
    let before = lab.cloud.record().len();
    lab.hosts.get(master).context("no such host")?.crash()?;
    owned(&lab, 1 - master).await?;
    Ok(summarize(&lab.cloud, before))
}

/// Waits until a host's status reports that it owns every address.
async fn owned(lab: &Lab, host: usize) -> anyhow::Result<()> {
    let wait = async {
        loop {
            let status = lab.status(host).await.unwrap_or_default();
            let addresses = status["groups"][0]["addresses"].as_array().cloned();
            let owned = |it: &serde_json::Value| it["ownership"] == "owned";
            if addresses.is_some_and(|all| !all.is_empty() && all.iter().all(owned)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let name = HOST_NAMES.get(host).copied().unwrap_or_default();
    let waited = tokio::time::timeout(LAB_TIMEOUT, wait).await;
    waited.with_context(|| format!("{name} does not get everything within {LAB_TIMEOUT:?}"))
}

fn summarize(cloud: &SimulatedCloud, before: usize) -> FailoverTimes {
    let record = cloud.record();
    let calls: Vec<&RecordedCall> = record.iter().skip(before).collect();
    let done = |call: &&&RecordedCall| matches!(call.outcome, CallOutcome::Done { .. });
    let mut landed: Vec<Timestamp> =
        calls.iter().filter(done).filter_map(|call| call.landed).collect();
    landed.sort_unstable();
    let began = calls.first().map_or_else(Timestamp::default, |call| call.arrived);
    let after = |at: Option<&Timestamp>| at.map_or(f64::NAN, |at| at.since(began).as_secs_f64());
    FailoverTimes {
        first_forty: after(landed.get(39).or(landed.last())),
        all: after(landed.last()),
        calls: calls.len(),
        throttled: calls.len() - landed.len(),
    }
}
