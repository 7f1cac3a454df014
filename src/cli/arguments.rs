//! The subcommands and their options. The doc comments are the text of `--help` and of the man pages.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};
use vipward_sim_cloud::SimulatedCloudArgs;

use super::operator::OperatorArgs;
use super::selectors::{self, GroupSelector, NodeSelector};
use super::{SocketArgs, cleanup, drill, import, init, sync, wait};
use crate::DEFAULT_CONFIG;
use crate::daemon::ProtocolVersion;
use crate::demo::{DemoArgs, DemoServiceArgs};

/// High availability for self-hosted load balancers: fails virtual IPs over to a healthy node, without multicast.
///
/// Exit codes: 0 success; 1 the command failed or was refused (reason on stderr); 2 invalid usage or configuration; 3
/// the daemon is unreachable; 4 (`status` only) a group has no master.
#[derive(Debug, Parser)]
#[command(name = "vipward", version = crate::VERSION_AND_COMMIT.as_str())]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Demonstrate a failover and the consistency check with a temporary cluster on this machine.
    Demo(DemoArgs),
    /// Run a simulated EC2 API, with faults that can be changed at run time.
    SimulatedCloud(SimulatedCloudArgs),
    /// Create the configuration, key and IAM policy of a new cluster, or join this node to one.
    ///
    /// Run this on the first node, and with `--join` on the others. On a terminal, it asks for missing options. It
    /// writes all files or none, and never overwrites a file.
    Init(Box<init::InitArgs>),
    /// Run the daemon.
    ///
    /// Environment: `VIPWARD_REALTIME=off` disables real-time priority and memory locking. `VIPWARD_DRILL_SETTLES`
    /// overrides `drills.settle_time` on this node.
    Run {
        /// The configuration file, which is the same on every node.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        /// This node's name. Overrides `node` in the configuration file.
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Listen on this address instead of the node's link address, behind a port forwarder. Repeat for each link.
        #[arg(long, value_name = "ADDR")]
        listen_link: Vec<SocketAddr>,
        /// Advertise this protocol version to the other nodes, to rehearse an upgrade on a test cluster.
        #[arg(long, value_name = "MAJOR.MINOR", value_parser = protocol)]
        protocol: Option<ProtocolVersion>,
    },
    /// Validate a configuration file and, with `--cloud`, test this node's environment.
    Check {
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        /// Also test this machine, its health checks, the peer links, and the cloud credentials and permissions.
        #[arg(long)]
        cloud: bool,
        /// Print the effective configuration, including all defaults.
        #[arg(long, conflicts_with_all = ["cloud", "node"])]
        show: bool,
        /// Print the ports to open, and the other preparations that this configuration requires.
        #[arg(long, conflicts_with_all = ["cloud", "node", "show", "json", "try_move"])]
        prerequisites: bool,
        /// With `--prerequisites`, print the script that prepares the AWS account.
        #[arg(long, requires = "prerequisites")]
        script: bool,
        /// Print the IAM policy that the load balancers need for this configuration.
        #[arg(long, conflicts_with_all = ["cloud", "node", "show", "json", "try_move", "prerequisites"])]
        iam_policy: bool,
        /// With `--show`, print JSON.
        #[arg(long, requires = "show")]
        json: bool,
        /// This node's name. Overrides `node` in the configuration file.
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Test the provider program (`kind = "command"`) by moving this unused address to this node.
        #[arg(long, value_name = "ID", requires = "cloud")]
        try_move: Option<String>,
    },
    /// Convert a keepalived configuration to vipward.toml.
    ///
    /// The result is written to stdout. Dropped settings, assumptions and missing values are reported as comments and
    /// on stderr. Exit codes: 0 complete; 1 values are missing; 2 the input was rejected, and nothing was written.
    Import(import::ImportArgs),
    /// Show the cluster's health, the cause of any problem, and what to do.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Show all details: terms, leases, addresses, links, checks and alarms.
        #[arg(long, conflicts_with = "json")]
        long: bool,
        /// Print one line for Nagios or Icinga. Exit codes: 0 OK; 1 at risk; 2 down, cut off or refused; 3 the daemon
        /// is unreachable.
        #[arg(long, conflicts_with_all = ["json", "long", "watch"])]
        check: bool,
        /// Refresh the status every second until interrupted.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Predict the effect of each possible failure, and list the candidates for master.
    ///
    /// Without a group, the least healthy group is explained.
    Explain {
        #[command(flatten)]
        group: GroupSelector,
        /// Describe the last failover instead, using the event logs of all nodes.
        #[arg(long)]
        last: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Show the host metrics that are monitored for proactive failover.
    Signals {
        /// Print JSON.
        #[arg(long, conflicts_with = "replay")]
        json: bool,
        /// Evaluate the rules against recorded metrics: this node's recording over a period such as `7d`, or a file.
        #[arg(long, value_name = "T|FILE")]
        replay: Option<String>,
        /// With `--replay`, override a rule: `memory.level=85%`, `memory.hold=10m`, `steal.move=false`, `cpu=off`.
        #[arg(long, value_name = "RULE", requires = "replay")]
        set: Vec<String>,
        /// With `--replay`, compare with this recording from a different node.
        #[arg(long, value_name = "FILE", requires = "replay")]
        peer: Option<PathBuf>,
        /// With `--replay`, the configuration file that provides the rules and the location of the recording.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Recommend a heartbeat interval based on measured jitter and loss.
    Tune {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Test failover: inject a fault on this node, measure the client outage, and save a report.
    ///
    /// A drill starts only if all safety checks pass on all nodes; `--dry-run` runs only those checks. If the outage
    /// exceeds `drills.abort_after`, the drill ends the fault and moves the VIPs back. Its firewall rules expire even if
    /// the drill process crashes.
    Drill {
        #[command(subcommand)]
        what: drill::DrillCommand,
    },
    /// Make the daemon reload its configuration file, cluster key and certificates, and wait for the result.
    ///
    /// Lists the changed keys, without their values. If the daemon refuses the file, the previous configuration stays
    /// active and the exit code is 1.
    Reload {
        /// Show what would change and whether the daemon would accept the file, without applying it.
        #[arg(long)]
        dry_run: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        // Only for 0.6.0 peers: an upgrade without a package may keep their unit.
        /// Ignored. The systemd unit of 0.6.0 passes this option.
        #[arg(long = "fallback-pid", value_name = "PID")]
        _fallback_pid: Option<u32>,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Wait until a rolling change or upgrade can safely continue with the next node.
    ///
    /// Run this on the node that was just reloaded or restarted. It waits until this node is ready and votes, all
    /// voters are available, and every group has a master that serves it and a standby that can take over. This node
    /// must have finished its first preflight, and each of its fatal checks must have passed since the command started.
    /// The same applies to comparative checks, and the probe's request must pass on the local load balancer.
    /// A failing VIP probe, failing claims, a refused reload or a running drill also keeps the command waiting.
    /// So does a change to a file that the load balancer reads at a reload, until a reload succeeds.
    /// The master must reach the cloud API and have no stalled workers, and traffic must have left any former master.
    /// Configuration drift is accepted. On timeout, the exit code is 1, or 3 if the daemon is unreachable.
    Wait {
        /// Fail after this duration, and show the unmet conditions. `0s` checks once.
        #[arg(long, value_name = "D", value_parser = vipward_sys::duration::parse, default_value = "5m")]
        timeout: Duration,
        #[command(flatten)]
        allowed: wait::Allowed,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Move a group to a different node (planned switchover), and wait for the result.
    Switchover {
        #[command(flatten)]
        group: GroupSelector,
        /// The new master. Default: the highest-ranked standby.
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Proceed although the new master's configuration differs, to try a change with real clients. Every other
        /// protection applies, and its comparative checks must pass if the master's do.
        #[arg(long, conflicts_with = "force")]
        accept_drift: bool,
        /// Proceed despite configuration drift, a failing preflight or comparative check, an expired certificate,
        /// `moves_per_hour` or a restart reservation. A failing fatal check or a quarantine still prevents the switchover.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        daemon: OperatorArgs,
    },
    /// Enable or disable maintenance mode.
    ///
    /// A node in maintenance cannot become master; a master switches over first. The default node is this one.
    Maintenance {
        /// Whether to enable or disable maintenance mode.
        state: OnOff,
        #[command(flatten)]
        node: NodeSelector,
        /// After `on`, wait until no group needs this node, and its client connections have drained.
        #[arg(long)]
        wait: bool,
        /// With `--wait`, fail after this duration. The node stays in maintenance mode.
        #[arg(long, value_name = "D", value_parser = vipward_sys::duration::parse, default_value = "10m", requires = "wait")]
        timeout: Duration,
        #[command(flatten)]
        daemon: OperatorArgs,
    },
    /// Divert new connections on port 80 to this node, so that certbot can run here.
    ///
    /// The diversion applies to every `seamless` group, and lasts ten minutes at most. `start` returns, and COMMAND begins,
    /// once the diversion is in effect. Only one node has it at a time, and the others wait. Calls on one node share it,
    /// so each `start` needs an `end`.
    Divert(super::divert::DivertArgs),
    /// Drain or undrain a real server of `[[lvs.services]]` on all directors.
    ///
    /// A drained server keeps its connections and gets no new ones. With `persistence`, draining requires the sysctl
    /// `net.ipv4.vs.expire_quiescent_template`. The server stays drained across restarts and failovers. Run this on a
    /// director. If a director does not confirm the change, the exit code is 1.
    Lvs {
        /// Whether to stop or resume sending new connections to the server.
        action: LvsAction,
        /// The server's `IP:PORT`, or `IP` for all its ports.
        server: String,
        /// After a drain, wait until the server's connections through the master have ended. Before an undrain, wait
        /// until the server has passed its checks again.
        #[arg(long)]
        wait: bool,
        /// With `--wait`, fail after this duration. The server stays drained.
        #[arg(long, value_name = "D", value_parser = vipward_sys::duration::parse, default_value = "5m", requires = "wait")]
        timeout: Duration,
        /// Drain the server even if a service then has fewer usable servers than `min_servers`.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        daemon: OperatorArgs,
    },
    /// Show the configuration differences between this node and a peer.
    ///
    /// The peer's name may be omitted if there is only one other load balancer.
    Diff {
        #[command(flatten)]
        node: NodeSelector,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Make this node's configuration match the master's.
    ///
    /// Shows the changes to the compared files and to vipward.toml, and asks before it applies them. It then tests and
    /// reloads the load balancer, and restores every file after a failure or an interruption. Node-local keys are kept,
    /// and private keys are never copied. If differences remain, the exit code is 1. Requires root.
    Sync(sync::SyncArgs),
    /// Allow a node to become master although its configuration differs from the reference.
    #[command(mut_group(selectors::NODE, |it| it.required(true)))]
    Admit {
        #[command(flatten)]
        node: NodeSelector,
        #[command(flatten)]
        daemon: OperatorArgs,
    },
    /// Force the cluster membership to the node list in this node's configuration file.
    ///
    /// Use this to start a new cluster although a node is missing or an unknown machine holds a VIP, or to recover
    /// after a majority of the nodes is permanently lost. First make sure that the previous nodes are stopped:
    /// otherwise the result is split brain, with two clusters competing for the VIPs.
    Bootstrap {
        /// Do not ask for confirmation, even if this node can reach a master.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        daemon: OperatorArgs,
    },
    /// Show the event log.
    Events {
        /// Keep printing new events.
        #[arg(long)]
        follow: bool,
        /// Merge the event logs of all nodes.
        #[arg(long, conflicts_with = "follow")]
        all: bool,
        /// Show events since a UTC time (`2026-12-18 21:30`, `21:30`, `yesterday`) or for a period (`10m`). Default:
        /// the last 200 events, unless `--all` or `--json` is given.
        #[arg(long, value_name = "T")]
        since: Option<String>,
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
        /// The configuration file, used to locate the event log if the daemon is not running.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
        #[command(flatten)]
        daemon: SocketArgs,
    },
    /// Send a test message to the configured webhooks.
    TestWebhook {
        /// The webhook. Default: all webhooks.
        name: Option<String>,
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
        config: PathBuf,
    },
    /// Remove the announced VIPs, nftables tables, tunnels and routes that vipward has added to this machine's kernel.
    ///
    /// The daemon must be stopped. The site stays up: the private addresses of Elastic IPs are kept, and so are the cloud VIPs
    /// that this node served last. Addresses that were added by other means are kept too, and nothing changes in the cloud.
    Cleanup(cleanup::CleanupArgs),
    /// Print a new cluster key.
    Keygen,
    /// Print the JSON Schema of the configuration file.
    Schema,
    /// Write the man pages and shell completions, for packaging.
    #[command(hide = true)]
    Manual {
        /// The directory.
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
    /// The web service of a host of the demo.
    #[command(hide = true)]
    DemoService(DemoServiceArgs),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum OnOff {
    On,
    Off,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum LvsAction {
    Drain,
    Undrain,
}

fn protocol(text: &str) -> Result<ProtocolVersion, String> {
    let (major, minor) = text.split_once('.').ok_or("expected MAJOR.MINOR, such as 1.0")?;
    let number = |text: &str| text.parse().map_err(|error| format!("{text:?}: {error}"));
    Ok((number(major)?, number(minor)?))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    /// The commands that the messages in the source below `directory` suggest, with `1` for each placeholder.
    fn suggested_commands(directory: &std::path::Path) -> Vec<String> {
        let mut commands = Vec::new();
        for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() && !path.ends_with("tests") {
                commands.extend(suggested_commands(&path));
            } else if path.extension().is_some_and(|it| it == "rs") {
                let text = std::fs::read_to_string(path).unwrap().replace("\\\n", "");
                let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
                let code = code.filter(|line| !line.trim_start().starts_with("//"));
                let suggested = code.flat_map(|line| line.split("`sudo vipward ").skip(1));
                commands.extend(suggested.map(|rest| {
                    let words = rest.split('`').next().unwrap().split_whitespace();
                    let words = words.map(|word| if word.starts_with('{') { "1" } else { word });
                    words.collect::<Vec<_>>().join(" ")
                }));
            }
        }
        commands
    }

    #[test]
    fn every_suggested_command_is_valid() {
        let commands = ["src", "crates"].map(|it| suggested_commands(it.as_ref())).concat();
        assert!(commands.len() > 50, "{commands:?}");

        // The core's `Action` supplies whole commands, which `tests/advice` runs.
        for command in commands.into_iter().filter(|command| command != "1") {
            let parsed = Cli::try_parse_from(["vipward"].into_iter().chain(command.split(' ')));
            assert!(parsed.is_ok(), "vipward {command}");
        }
    }

    #[test]
    fn a_node_or_group_is_named_once_with_or_without_its_option() {
        let parses = |line: String| Cli::try_parse_from(line.split(' ')).is_ok();
        for (command, option, is_optional) in [
            ("admit", "--node", false),
            ("diff", "--node", true),
            ("maintenance on", "--node", true),
            ("switchover", "--group", true),
            ("explain", "--group", true),
        ] {
            assert!(parses(format!("vipward {command} a --json")), "{command}");
            assert!(parses(format!("vipward {command} {option} a")), "{command}");
            assert!(!parses(format!("vipward {command} {option} a b")), "{command}");
            assert_eq!(parses(format!("vipward {command}")), is_optional, "{command}");
        }
    }

    #[test]
    fn every_command_has_the_same_default_configuration_path() {
        let mut commands = vec![Cli::command()];
        let mut checked = Vec::new();
        while let Some(command) = commands.pop() {
            for option in command.get_arguments().filter(|it| it.get_long() == Some("config")) {
                let defaults: Vec<_> =
                    option.get_default_values().iter().map(|it| it.to_str()).collect();
                assert_eq!(defaults, [Some(DEFAULT_CONFIG)], "{}", command.get_name());
                checked.push(command.get_name().to_owned());
            }
            commands.extend(command.get_subcommands().cloned());
        }
        assert!(checked.iter().any(|name| name == "run"), "{checked:?}");
    }
}
