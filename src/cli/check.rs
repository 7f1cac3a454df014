//! `vipward check`: validates the configuration file on any machine. With `--cloud`, also checks this machine, the peer
//! links and the cloud.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vipward_admin::api::{
    CheckFinding, CheckReport, Client, ClientError, FindingSeverity, StatusDocument,
};
use vipward_aws::arbiter::Arbiter;
use vipward_cloud::{AddressProvider, command};
use vipward_config::{self as config, Config, NodeChoice};
use vipward_core::{AlarmName, BootId, CheckState, NodeId, Standing, Warning, WriteBudget};
use vipward_transport::{self as transport, LinkReport};

use super::print::err;
use super::{Exit, print, report_run_error};
use crate::daemon::{self, Certificates, NodeIdentity, ProviderSet, RunError};

/// How long to wait for a cloud client to become ready.
const CLOUD_READY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a daemon that is still starting, in addition to its voting delay.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The alarms that fail the check.
const FAILING_ALARMS: [AlarmName; 2] = [AlarmName::LinkAddress, AlarmName::ConfigUnreadable];
/// The other alarms that no test of this command repeats.
const MENTIONED_ALARMS: [AlarmName; 5] = [
    AlarmName::ConfigDrift(NodeId(0)),
    AlarmName::ConfigPulled,
    AlarmName::ConfigUnapplied,
    AlarmName::HookFailed,
    AlarmName::ServiceCertificate,
];

mod consistency;
mod kernel;
mod lvs;
mod machine;
mod patterns;
mod service;
mod site;

/// Prints the effective configuration.
pub(super) fn show(path: &Path, json: bool) -> Exit {
    let understood = match config::load_effective(path) {
        Ok(understood) => understood,
        Err(errors) => return report_run_error(&errors.into()),
    };
    for warning in understood.warnings() {
        err(format_args!("warning: {warning}"));
    }

    match if json { understood.json() } else { understood.toml() } {
        Ok(text) => print::out(text),
        Err(why) => {
            err(format_args!("error: {}: {why}", path.display()));
            Exit::Failed
        }
    }
}

pub(super) async fn check(
    path: &Path,
    cloud: bool,
    node: Option<&str>,
    try_move: Option<&str>,
) -> Exit {
    let abort = |error: &RunError| {
        let exit = report_run_error(error);
        if cloud {
            err("FAILED: the tests cannot run until the errors above are fixed");
        }
        exit
    };

    let config = match config::load(path) {
        Ok(config) => config,
        Err(errors) => return abort(&RunError::from(errors)),
    };
    for warning in &config.warnings {
        err(format_args!("warning: {warning}"));
    }

    if let Some(Err(error)) = node.map(|name| config.node(name)) {
        let path = path.display();
        return report_run_error(&RunError::Usage(format!("error: {path}: --node: {error}")));
    }
    if let Err(why) = daemon::check_startable(&config) {
        return abort(&RunError::Usage(format!("error: {}: {why}", path.display())));
    }

    let valid = print::out(format_args!(
        "{}: cluster {}, {} nodes, {}: valid",
        path.display(),
        config.cluster,
        config.nodes.len(),
        match config.groups.len() {
            1 => "1 group".to_owned(),
            groups => format!("{groups} groups"),
        }
    ));

    // A machine without the cluster key is not a node, and need not have the hooks.
    if !cloud && config.key_file.exists() {
        let name = match &config.node {
            NodeChoice::Named(name) => node.or(Some(name.as_str())),
            NodeChoice::Auto => node,
        };
        let me = name.and_then(|name| config.node(name).ok()).map(|(id, _)| id);
        warn_about_hooks(&config, me);
        kernel::check(&config, me);

        // An unreadable key is normal for an unprivileged user.
        if let Err(error @ RunError::Keys { .. }) = daemon::read_keys(&config.key_file) {
            err(format_args!("warning: the daemon cannot start: {error}"));
        }
    }

    if !cloud || valid != Exit::Done {
        return valid;
    }
    match daemon::identify(path, node).await {
        Ok(identified) => match try_move {
            Some(id) => move_here(&identified, id).await,
            None => with_cloud(&identified, path).await,
        },
        Err(error) => abort(&error),
    }
}

/// Tests the contract of the configured provider program by moving an unused address.
async fn move_here(identified: &NodeIdentity, id: &str) -> Exit {
    let settings = daemon::cloud_settings(&identified.config, identified.me).programs;
    let mut findings = Findings::default();
    let mut tell = |line| match line {
        command::ContractCheck::Passed(what) => findings.good(what),
        command::ContractCheck::Failed(what) => findings.problem(&what),
        command::ContractCheck::Skipped(what) => err(format_args!("warning: not tested: {what}")),
    };
    if let Err(why) = command::try_move(&settings, id, &mut tell).await {
        return report_run_error(&RunError::Usage(format!("error: --try-move: {why}")));
    }
    findings.exit("PASSED: the provider program keeps its contract")
}

async fn with_cloud(identified: &NodeIdentity, path: &Path) -> Exit {
    let NodeIdentity { config, name, me } = identified;
    let printed = config.warnings.iter().map(|warning| warning.message().to_owned()).collect();
    let mut findings = Findings { printed, ..Findings::default() };
    let certificates = check_certificate(config, name, &mut findings);

    let daemon = Client::new(&config.admin.socket);
    machine::check_signals(config, *me, &mut findings).await;
    machine::check_ipv6(config, *me, &mut findings).await;
    if let Some(warning) = super::network_refresh::warning(config, *me) {
        err(format_args!("warning: {warning}"));
    }
    warn_about_hooks(config, Some(*me));
    kernel::check(config, Some(*me));

    let captured = crate::site::return_routes::captured(config);
    for warning in
        lvs::warnings(config, *me).into_iter().chain(captured.warnings.iter().map(String::as_str))
    {
        err(format_args!("warning: lvs: {warning}"));
    }
    captured.errors.iter().for_each(|error| findings.problem(error));

    let status = status_after_startup(&daemon).await;
    let is_discovered = site::check(config, *me, &mut findings).await;
    service::check(config, *me, status.as_ref().ok(), is_discovered, &mut findings).await;

    // The daemon's tests update its warnings, and it has capabilities that this command may lack.
    let (report, status) = (daemon.check().await, daemon.status().await);
    for warning in status.iter().flat_map(|status| &status.warnings) {
        findings.warn_once(&warning.message, warning);
    }

    if let (Ok(status), Ok(report)) = (status, report) {
        if let Ok((_, node)) = config.node(name) {
            machine::check_egress_routes(config, node, &mut findings).await;
        }
        check_files(config, &mut findings);
        return check_with_daemon(config, &status, &report, findings);
    }

    machine::check_stopped_node(config, &mut findings);
    if let Ok((_, node)) = config.node(name) {
        for problem in config::port_problems(config, node) {
            findings.problem(&problem.to_string());
        }
    }

    if let Ok(keys) = daemon::read_keys(&config.key_file) {
        // With its own boot ID, this command cannot accept a response that was meant for a daemon.
        let boot = BootId(u128::from(getrandom::u64().unwrap_or_default()));
        let mut settings = daemon::link_settings(config, *me, boot, keys, &[]);
        if let Some(certificates) = certificates {
            settings.tls = certificates.subscribe();
        }
        for report in transport::check_links(&settings).await {
            check_link(config, &report, &mut findings);
        }
    }

    if let Ok((_, node)) = config.node(name) {
        machine::check_egress_routes(config, node, &mut findings).await;
        machine::try_checks(config, *me, &mut findings).await;
    }
    consistency::check(identified, path, &mut findings).await;

    let member = config.groups.iter().any(|it| it.includes(*me));
    if member {
        try_cloud(identified, &mut findings).await;
    } else {
        findings.good("cloud: a witness makes no calls");
    }

    findings.exit(if findings.has_silent_link {
        "READY TO START: however, a peer did not respond; unless its machine is off, open the ports that `vipward check \
         --prerequisites` lists"
    } else {
        "READY TO START: no errors found, but this node cannot take over until vipward is running"
    })
}

/// The daemon's status. `systemctl restart` returns before the daemon has joined the cluster and run its checks, so
/// this waits for a limited time.
async fn status_after_startup(daemon: &Client) -> Result<StatusDocument, ClientError> {
    let mut status = daemon.status().await?;
    let deadline = Instant::now() + STARTUP_TIMEOUT + Duration::from_millis(status.muted_ms);
    if may_be_blocked_by_startup(&status) {
        err("waiting: the daemon is still starting");
    }

    while may_be_blocked_by_startup(&status) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        status = daemon.status().await?;
    }
    Ok(status)
}

fn may_be_blocked_by_startup(status: &StatusDocument) -> bool {
    let is_starting = status.standing == Standing::Joining
        || status.muted_ms > 0
        || status.checks.iter().any(|check| check.state == CheckState::Unknown);
    is_starting && takeover_obstacles(status).next().is_some()
}

/// The results so far. Problems fail the check, but warnings do not.
#[derive(Default)]
struct Findings {
    problems: usize,
    /// Whether a peer's machine did not respond at all, so that a firewall may be blocking the link.
    has_silent_link: bool,
    /// The messages of the warnings so far. This command and the daemon can find the same one.
    printed: BTreeSet<String>,
}

impl Findings {
    fn problem(&mut self, text: &str) {
        self.problems += 1;
        err(format_args!("error: {text}"));
    }

    /// Reports a warning that this command has found itself. Only such a warning can fail the check, because the
    /// daemon's may be a minute old.
    fn warning(&mut self, Warning { name, message, .. }: Warning) {
        let line = format!("{}: {message}", name.as_str());
        if name.fails_check() {
            self.printed.insert(message);
            self.problem(&line);
        } else {
            self.warn_once(&message, line);
        }
    }

    fn warn_once(&mut self, message: &str, line: impl Display) {
        if self.printed.insert(message.to_owned()) {
            err(format_args!("warning: {line}"));
        }
    }

    fn good(&mut self, text: impl Display) {
        // The check fails if its report cannot be written.
        if print::prose(text) != Exit::Done {
            self.problems += 1;
        }
    }

    fn cloud(&mut self, finding: &CheckFinding) {
        self.report("cloud", finding);
    }

    fn report(&mut self, topic: &str, CheckFinding { severity, message }: &CheckFinding) {
        match severity {
            FindingSeverity::Ok => self.good(format_args!("{topic}: {message}")),
            FindingSeverity::Warning => err(format_args!("warning: {topic}: {message}")),
            FindingSeverity::Error => self.problem(&format!("{topic}: {message}")),
        }
    }

    /// Prints the last line, which is `success` if there are no problems.
    fn exit(&self, success: &str) -> Exit {
        if self.problems == 0 {
            return print::prose(success);
        }
        err(format_args!("FAILED: {} of the tests above reported an error", self.problems));
        Exit::Failed
    }
}

/// Reports file problems that would stop the daemon's next start. Skipped for users other than root and the
/// daemon's user, who have less access to its files.
fn check_files(config: &Config, findings: &mut Findings) {
    let user = rustix::process::geteuid();
    let daemons = std::fs::metadata(&config.admin.socket).is_ok_and(|it| it.uid() == user.as_raw());
    if !user.is_root() && !daemons {
        err(
            "warning: the key file and the directories were not checked: run this command as root or as \
             vipward's user",
        );
        return;
    }

    for problem in daemon::machine_problems(config, vipward_config::FullDisk::Reported) {
        findings.problem(&problem.to_string());
    }
}

/// Reports hooks and webhooks that cannot run. These are warnings, because the daemon starts and fails over without them.
fn warn_about_hooks(config: &Config, node: Option<NodeId>) {
    for problem in daemon::unusable_hooks(config, node) {
        err(format_args!("warning: {problem}"));
    }
}

/// Checks the TLS certificate of the peer links, and returns it if it is usable.
fn check_certificate(config: &Config, name: &str, findings: &mut Findings) -> Option<Certificates> {
    match Certificates::read(config, name) {
        Ok(certificates) => {
            if let Some(ends) = certificates.expiry_time() {
                findings.good(format_args!("tls: the certificate of {name} is valid until {ends}"));
            }
            Some(certificates)
        }
        Err(problem) => {
            findings.problem(&problem.to_string());
            None
        }
    }
}

fn check_link(config: &Config, report: &LinkReport, findings: &mut Findings) {
    let peer = config.nodes.get(report.peer.index()).map_or("?", |node| node.name.as_str());
    let link = report.link.index();
    if let Some(why) = &report.plaintext_reason {
        err(format_args!("warning: link {link} without TLS: {peer} {why}"));
    }

    match &report.result {
        Ok(round_trip) => {
            check_round_trip(config, peer, link, *round_trip, findings);
        }
        Err(error) if error.is_unreachable() => {
            findings.has_silent_link |= !error.is_refused();
            err(format_args!("warning: link {link} to {peer}: {error}"));
        }
        Err(error) => findings.problem(&format!("link {link} to {peer}: {error}")),
    }
}

async fn try_cloud(identified: &NodeIdentity, findings: &mut Findings) {
    let settings = daemon::cloud_settings(&identified.config, identified.me);
    let cloud = match ProviderSet::connect(settings).await {
        Ok(cloud) => cloud,
        Err(error) => return findings.problem(&error.to_string()),
    };
    cloud.wait_ready(CLOUD_READY_TIMEOUT).await;

    let problems = cloud.full_preflight().await;
    cloud.preflight_findings(problems).iter().for_each(|finding| findings.cloud(finding));
    for warning in cloud.preflight_warnings() {
        findings.warning(Warning { message: cloud.preflight_details(&warning.message), ..warning });
    }
    cloud
        .fencing_findings(&identified.config)
        .await
        .iter()
        .for_each(|finding| findings.cloud(finding));
    for found in cloud.discover().await {
        findings.good(format_args!("cloud: {found}"));
    }

    let Some(settings) = daemon::arbiter_settings(&identified.config, &identified.name) else {
        return;
    };
    let arbiter = Arbiter::connect(settings, cloud.ec2(), std::sync::Arc::new(()));
    let core = identified.config.core(&identified.name).ok();
    let budget = core.and_then(|core| WriteBudget::of(&core));
    for finding in daemon::arbiter_findings(&arbiter, budget, CLOUD_READY_TIMEOUT).await {
        findings.cloud(&finding);
    }
}

/// Reports the status of a running daemon and the results of its preflight.
fn check_with_daemon(
    config: &Config,
    status: &StatusDocument,
    report: &CheckReport,
    mut findings: Findings,
) -> Exit {
    findings.good("the running daemon performed the following tests");
    for peer in &status.peers {
        if let Some(problem) = &peer.one_way {
            findings.problem(&format!("links to {}: {problem}", peer.name));
            continue;
        }
        for (index, link) in peer.links.iter().enumerate() {
            match (link.up, link.rtt_us.map(Duration::from_micros)) {
                (true, Some(round_trip)) => {
                    check_round_trip(config, &peer.name, index, round_trip, &mut findings);
                }
                (true, None) => findings.good(format_args!("link {index} to {}: up", peer.name)),
                (false, _) => err(format_args!("warning: link {index} to {}: down", peer.name)),
            }
        }
    }

    machine::report_checks(&status.checks, &mut findings);
    for alarm in &status.alarms {
        let is_among = |names: &[AlarmName]| names.iter().any(|name| alarm.name == name.as_str());
        let line = format!("{}: {}", alarm.name, alarm.message);
        if is_among(&FAILING_ALARMS) {
            findings.problem(&line);
        } else if is_among(&MENTIONED_ALARMS) {
            err(format_args!("warning: {line}"));
        }
    }

    report.repair.iter().for_each(|finding| findings.report("repair", finding));
    report.findings.iter().for_each(|finding| findings.cloud(finding));
    takeover_obstacles(status).for_each(|obstacle| findings.problem(&obstacle));
    findings.exit("PASSED: no errors found")
}

/// Why this node could not take over its groups now. The preflight is omitted, because this command has just repeated it.
fn takeover_obstacles(status: &StatusDocument) -> impl Iterator<Item = String> {
    status.groups.iter().filter_map(|group| {
        let own = group.verdict.as_ref()?.able.iter().find(|it| it.node == status.node)?;
        own.obstacle.as_ref().filter(|obstacle| *obstacle != "preflight")?;
        let (why, remedy) = (own.why.as_ref()?, own.remedy.as_ref()?);
        Some(format!(
            "{} cannot take over group {}, because it {why}; {remedy}",
            own.node, group.name
        ))
    })
}

fn check_round_trip(
    config: &Config,
    peer: &str,
    link: usize,
    round_trip: Duration,
    findings: &mut Findings,
) {
    let millis = round_trip.as_secs_f64() * 1e3;
    findings.good(format_args!("link {link} to {peer}: {millis:.2} ms"));

    let lease = config.timing.lease();
    if lease < round_trip * 2 {
        findings.problem(&format!(
            "timing: the lease of {lease:?} (misses * heartbeat_interval) is below twice the \
             round trip of {round_trip:?} to {peer}; lengthen heartbeat_interval"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_that_cannot_take_over_fails_the_check() {
        let obstacles = |node: &str| {
            let status = crate::cli::status::fixture::document(
                &serde_json::json!({"node": node, "groups": [
                {"name": "web", "verdict": {"group": "web", "level": "-", "sentence": "-", "why": [], "do": [], "able": [
                    {"node": "lb-b", "able": false, "obstacle": "quarantined", "why": "is quarantined", "do": "fix it"},
                    {"node": "lb-c", "able": true}]}}]}),
            );
            takeover_obstacles(&status).collect::<Vec<_>>()
        };

        assert_eq!(
            obstacles("lb-b"),
            ["lb-b cannot take over group web, because it is quarantined; fix it"]
        );
        assert!(obstacles("lb-a").is_empty() && obstacles("lb-c").is_empty());
    }

    #[test]
    fn a_lease_below_twice_the_round_trip_is_a_problem() {
        let text = r#"
cluster = "c"
node = "a"
security = { key_file = "/k" }
cloud = { region = "eu-west-1" }
timing = { heartbeat_interval = "100ms", misses = 3 }
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", role = "witness", links = ["10.0.1.12:1"] },
]
groups = [{ name = "g", priority = { a = 2, b = 1 } }]
"#;
        let config = config::parse(text, "vipward.toml").unwrap();

        for (round_trip, problems) in [(149, 0), (151, 1)] {
            let mut findings = Findings::default();
            let round_trip = Duration::from_millis(round_trip);
            check_round_trip(&config, "b", 0, round_trip, &mut findings);
            assert_eq!(findings.problems, problems, "{round_trip:?}");
        }
    }
}
