//! `vipward init`: creates the files of a new cluster on its first node, and installs them on the others.
//!
//! ```text
//!  options, questions ──> plan ──> configuration, key ──> install
//!                                           └─> token ──> install, on each other node
//! ```

mod access;
mod certbot;
mod configuration;
mod containers;
mod dns;
mod files;
mod groups;
mod host;
mod install;
mod instance_ids;
mod lvs;
mod next_steps;
mod options;
mod plan;
mod preflight;
mod pull_drop_in;
mod questions;
mod report;
mod restart;
mod service;
mod site;
mod system;
#[cfg(test)]
mod tests;
mod token;
mod tracking_table;
mod values;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use vipward_aws::ec2::{self, PrimaryInterface};
use vipward_transport::Keys;

use self::host::HostFacts;
use self::install::{CONFIG_FILE, Installation, KEY_FILE, SYSTEM_DIRECTORY, Target};
use self::options::ClusterArgs;
use self::plan::Plan;
use self::report::Report;
use self::service::Service;
use self::token::Token;
use super::prerequisites::script::SiteFacts;
use super::prerequisites::site_ports::Listeners;
use super::prerequisites::{POLICY_FILE, Prerequisites, SCRIPT_FILE, policy};
use super::{Exit, block_on, print};
use crate::daemon::NodeIdentity;
use crate::site::fit;

#[derive(Debug, clap::Args)]
pub(super) struct InitArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Install the configuration and key of a join token, which is read from stdin.
    #[arg(long, conflicts_with = "ClusterArgs")]
    join: bool,
    /// Print the join token of the existing configuration. It contains the cluster key.
    #[arg(long, conflicts_with_all = ["ClusterArgs", "join", "start"])]
    print_token: bool,
    /// Also enable and start the systemd service, or restart it if a file was written. On an LVS director, first apply the kernel settings.
    #[arg(long, conflicts_with = "dir")]
    start: bool,
    /// Use this directory for all files, instead of configuring this machine as a node.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Print JSON, which does not contain the join token.
    #[arg(long, conflicts_with = "print_token")]
    json: bool,
}

/// Why the command failed. Each line of the message is one error.
enum Failure {
    Usage(String),
    Failed(String),
}

pub(super) fn init(args: InitArgs) -> Exit {
    let json = args.json;
    let outcome = if args.print_token {
        print_token(args.dir.as_deref().unwrap_or(Path::new(SYSTEM_DIRECTORY)))
    } else if args.join {
        join(args)
    } else {
        create(args)
    };

    outcome.unwrap_or_else(|failure| {
        let (message, exit) = match failure {
            Failure::Usage(message) => (message, Exit::Usage),
            Failure::Failed(message) => (message, Exit::Failed),
        };
        print::failure(json, message, exit)
    })
}

fn create(InitArgs { mut cluster, start, dir, json, .. }: InitArgs) -> Result<Exit, Failure> {
    let (target, host) = complete_options(&mut cluster, dir.clone())?;
    let live_vip = cluster.live_vip.clone();
    let subnets_warning = cluster.lacks_client_subnets().then_some(
        "without --client-subnets, clients inside the VPC are not served, because the real servers' replies to them \
         bypass the director (docs/lvs.md, NAT)",
    );

    let interfaces = look_up(&cluster)?;
    let mut plan = Plan::new(cluster, &interfaces).map_err(Failure::Usage)?;
    instance_ids::omit_unless_needed(&mut plan, &target);

    let key = Keys::generate()
        .map_err(|error| Failure::Failed(format!("cannot generate random numbers: {error}")))?;
    let mut token = Token {
        configuration: configuration::render(&plan),
        key: format!("{key}\n"),
        access: None,
    };

    let assumed = install::validate(&token).map_err(Failure::Usage)?;
    if let Some(defect) = assumed.lvs.as_ref().and_then(|lvs| lvs.defects.first()) {
        return Err(Failure::Usage(defect.clone()));
    }

    let me = if target.is_node() {
        Some(target.identify(&assumed)?.me)
    } else {
        fit::local_node(&assumed)
    };
    let me = me.filter(|me| assumed.groups.iter().any(|it| it.includes(*me)));
    plan.service = Service::fitted(&plan, &assumed, me).map_err(Failure::Failed)?;
    token.configuration = configuration::render(&plan);

    let config = install::validate(&token).map_err(Failure::Usage)?;
    token.access = me.and_then(|me| access::for_new_cluster(&config, me));
    let prerequisites = Prerequisites { config: &config, interfaces: &interfaces };
    let vpc = me.and(host.instance.as_ref()).and_then(|instance| instance.vpc.as_deref());
    let listeners = me.map(|me| Listeners::discover(&config, me)).unwrap_or_default();
    let facts = SiteFacts { vpc, live_vip: live_vip.as_ref(), listeners };
    let aws_files = [
        prerequisites.policy().map(|document| (POLICY_FILE, policy::render(&document))),
        prerequisites.script(&plan.service.ports, &facts).map(|script| (SCRIPT_FILE, script)),
    ];

    let mut installation = target.install(&token, aws_files.into_iter().flatten().collect())?;
    installation.warnings.retain(|it| !plan.service.warnings.contains(it));
    installation.warnings.append(&mut plan.service.warnings);
    installation.warnings.extend(subnets_warning.map(str::to_owned));

    // Redirected output often ends in a log, which must not contain the key.
    let token = (io::stdout().is_terminal() && !json).then(|| token.encode());
    let name = installation.node.as_ref().map(|node| node.name.as_str());
    let mut steps = next_steps::preparations(&plan, &prerequisites, &target.path(SCRIPT_FILE));
    steps.extend(dns::step(&config));
    steps.push(next_steps::join(&plan, name, dir.as_deref(), token.is_some()));

    let report = Report {
        token,
        firewall: Some(next_steps::firewall(&plan, &prerequisites)),
        recommendation: next_steps::recommendation(&plan).map(str::to_owned),
        summary: plan.service.summary,
        steps,
        ..Report::default()
    };
    // The first node starts before the IAM policy is applied, so its preflight is expected to fail.
    finish(installation, &host, report, start, json, |_| Vec::new())
}

/// Takes the missing options from this machine, and from the dialogue if there is a terminal.
fn complete_options(
    cluster: &mut ClusterArgs,
    directory: Option<PathBuf>,
) -> Result<(Target, HostFacts), Failure> {
    let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
    let has_dialogue = is_interactive && !cluster.missing().is_empty();
    let host = HostFacts::read(directory.is_none(), has_dialogue);

    if !has_dialogue {
        cluster.assume_region(&host);
        let missing = cluster.missing().join(", ");
        if !missing.is_empty() {
            return Err(Failure::Usage(format!(
                "missing options: {missing}; see `vipward init --help`"
            )));
        }
    }

    let target = Target::new(directory)?;
    target.require_unconfigured()?;
    questions::complete(cluster, &host, &mut io::stdin().lock(), &mut io::stderr())
        .map_err(Failure::Usage)?;
    Ok((target, host))
}

fn join(InitArgs { start, dir, json, .. }: InitArgs) -> Result<Exit, Failure> {
    let target = Target::new(dir)?;
    let token = Token::from_stdin().map_err(Failure::Usage)?;
    let installation = target.install(&token, Vec::new())?;

    let config = install::validate(&token).map_err(Failure::Usage)?;
    let report = Report { steps: Vec::from_iter(dns::step(&config)), ..Report::default() };
    let host = HostFacts::read(target.is_node(), false);
    finish(installation, &host, report, start, json, preflight::warnings)
}

/// Starts the service if requested, and prints the report, whose steps remain valid if the service fails to start.
/// `examine_daemon` returns the warnings of the started service.
fn finish(
    Installation { node, files, warnings, certbot_step }: Installation,
    host: &HostFacts,
    report: Report,
    start: bool,
    json: bool,
    examine_daemon: fn(&NodeIdentity) -> Vec<String>,
) -> Result<Exit, Failure> {
    let mut report = Report { files, warnings, ..report };
    let mut commands = Vec::new();
    if let Some(node) = &node {
        commands = system::start_commands(&node.config, node.me, !report.files.is_empty());
        report.steps.push(next_steps::on_this_node(&node.name, &commands, start));
        report.warnings.extend(host.warnings(node));
    }
    report.steps.extend(certbot_step);

    // If stdout fails, so does the printing of the steps.
    if let Some(reference) = report.reference().filter(|_| !json) {
        let _ = print::prose(reference);
        let _ = print::out("");
    }

    // The commands' own output must not come between the parts of the last screen.
    let started = if start { system::run(&commands) } else { Ok(()) };
    if start && started.is_ok() {
        report.warnings.extend(node.iter().flat_map(examine_daemon));
    }

    if let Some(findings) = report.findings().filter(|_| !json) {
        let _ = print::prose(findings);
    }
    for warning in &report.warnings {
        print::err(format_args!("warning: {warning}"));
    }

    if !json {
        let printed = report.next_steps().map_or(Exit::Done, print::out);
        return started.map(|()| printed);
    }

    started?;
    let (name, steps) = (node.map(|node| node.name), report.complete_steps());
    Ok(print::json(
        &serde_json::json!({ "ok": true, "node": name, "files": report.files, "next_steps": steps }),
    ))
}

fn print_token(directory: &Path) -> Result<Exit, Failure> {
    let read = |file: &str| {
        let path = directory.join(file);
        vipward_sys::file::read_to_string(&path).map_err(|error| {
            Failure::Failed(format!(
                "cannot read {}: {error}; run this command with sudo on a configured node",
                path.display()
            ))
        })
    };

    let mut token = Token { configuration: read(CONFIG_FILE)?, key: read(KEY_FILE)?, access: None };
    let config = install::validate(&token).map_err(Failure::Usage)?;
    if directory == Path::new(SYSTEM_DIRECTORY) {
        token.access = fit::local_node(&config).and_then(|me| access::current(&config, me));
    }
    Ok(print::out(token.encode()))
}

/// Looks up the nodes that are specified by instance ID. Without such nodes, AWS is not contacted.
fn look_up(cluster: &ClusterArgs) -> Result<Vec<PrimaryInterface>, Failure> {
    let instances = cluster.instances();
    let Some(region) = cluster.region.as_deref().filter(|_| !instances.is_empty()) else {
        return Ok(Vec::new());
    };

    let lookup = ec2::primary_interfaces(region, cluster.endpoint_url.as_deref(), instances);
    block_on(lookup).unwrap_or_else(|error| Err(error.to_string())).map_err(|why| {
        Failure::Failed(format!(
            "cannot look up the instances: {why}; use credentials that allow \
             ec2:DescribeNetworkInterfaces, or specify IP addresses, which need no credentials"
        ))
    })
}
