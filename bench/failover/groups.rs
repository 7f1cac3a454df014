//! Kills the master of many groups, and measures how close together the groups fail over.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use vipward::demo::ask;
use vipward::demo::lab::{HOST_NAMES, Lab, LabSettings};

use super::suite::Spread;

/// The time limit for each wait on the lab.
const LAB_TIMEOUT: Duration = Duration::from_secs(60);
/// The time allowed for the last election to be announced and for the links to become idle.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

/// Returns `count` `[[groups]]` tables, each with its own route.
pub(super) fn tables(count: u8) -> String {
    let mut text = String::new();
    for n in 0..count {
        let _ = write!(
            text,
            r#"[[groups]]
name = "{}"
priority = {{ lb-a = 200, lb-b = 100 }}
addresses = [{{ kind = "route", destination = "10.9.{n}.0/24", route_tables = ["rtb-0many"] }}]

"#,
            name(n)
        );
    }
    text
}

fn name(group: u8) -> String {
    format!("group-{group}")
}

/// The election times after one crash, in milliseconds.
struct ElectionTimes {
    /// From the crash to the election of the first group.
    first: f64,
    /// From the election of the first group to that of the last.
    spread: f64,
}

/// Kills the master of `groups` groups, alternating between `programs`, and prints the election times.
pub(super) async fn bench(
    programs: &[PathBuf],
    tls: Option<PathBuf>,
    groups: u8,
    runs: usize,
) -> anyhow::Result<bool> {
    let mut times: Vec<Vec<ElectionTimes>> = programs.iter().map(|_| Vec::new()).collect();
    for run in 1..=runs {
        for (program, times) in programs.iter().zip(&mut times) {
            let settings = LabSettings {
                groups: tables(groups),
                resources: super::many::Many::of_routes(groups).resources(),
                certificates: tls.clone(),
                ..LabSettings::new(program.clone())
            };
            let one = take_over(&settings, groups).await;
            times.push(one.with_context(|| format!("run {run} of {}", program.display()))?);
        }
        eprint!("\r{groups} groups: {run:>4} of {runs}");
    }
    eprintln!();
    println!(
        "{runs} killed masters of {groups} groups{}\n\n\
         | milliseconds | crash to first election, median | first to last, median | longest |\n\
         | --- | ---: | ---: | ---: |",
        if tls.is_some() { ", links by TLS" } else { "" }
    );
    for (program, times) in programs.iter().zip(&times) {
        let first = Spread::of(times.iter().map(|one| one.first).collect());
        let spread = Spread::of(times.iter().map(|one| one.spread).collect());
        println!(
            "| {} | {:.0} | {:.0} | {:.0} |",
            program.display(),
            first.median,
            spread.median,
            spread.max
        );
    }
    Ok(true)
}

async fn take_over(settings: &LabSettings, groups: u8) -> anyhow::Result<ElectionTimes> {
    let mut lab = Lab::start(settings).await?;
    let master = lab.wait_until_ready(LAB_TIMEOUT).await?;
    move_groups_to(&lab, master, groups).await?;
    tokio::time::sleep(SETTLE_DELAY).await;
    #[allow(clippy::disallowed_methods)] // The journal has wall time.
    let crashed = jiff::Timestamp::now();
    lab.hosts.get(master).context("no such host")?.crash()?;
    let standby = 1 - master;
    led(&lab, standby, groups).await?;
    let events = ask(&lab, standby, &["events", "--json"]).await?;
    let mut elected: Vec<f64> = events
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|event| event["event"] == "role-changed" && event["to"] == "master")
        .filter_map(|event| event["at"].as_str()?.parse::<jiff::Timestamp>().ok())
        .map(|at| at.duration_since(crashed).as_secs_f64() * 1e3)
        // The journal has whole milliseconds.
        .filter(|after| *after > -1.0)
        .collect();
    elected.sort_by(f64::total_cmp);
    match (elected.first(), elected.last()) {
        (Some(first), Some(last)) if elected.len() >= usize::from(groups) => {
            Ok(ElectionTimes { first: first.max(0.0), spread: last - first })
        }
        _ => bail!("the journal tells of {} elections, not {groups}", elected.len()),
    }
}

/// Switches every group that started on another node over to `master`.
async fn move_groups_to(lab: &Lab, master: usize, groups: u8) -> anyhow::Result<()> {
    let status = lab.status(master).await.unwrap_or_default();
    for group in (0..groups).map(name) {
        let all = status["groups"].as_array().context("a status without groups")?;
        if all.iter().any(|it| it["name"] == group && it["role"] != "master") {
            let to = HOST_NAMES.get(master).copied().unwrap_or_default();
            ask(lab, master, &["switchover", &group, "--to", to]).await?;
        }
    }
    led(lab, master, groups).await
}

/// Waits until a host is master of all groups and has their routes.
async fn led(lab: &Lab, host: usize, groups: u8) -> anyhow::Result<()> {
    let wait = async {
        loop {
            let status = lab.status(host).await.unwrap_or_default();
            let led = |group: &&serde_json::Value| {
                group["role"] == "master" && group["addresses"][0]["ownership"] == "owned"
            };
            let led = status["groups"].as_array().map(|all| all.iter().filter(led).count());
            if led == Some(usize::from(groups)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(LAB_TIMEOUT, wait).await;
    waited.with_context(|| format!("not all groups are led by one host within {LAB_TIMEOUT:?}"))
}
