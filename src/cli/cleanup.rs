//! `vipward cleanup`: removes what vipward has put into the kernel, and by default leaves the site up.

use std::fs;
use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tokio::net::UnixStream;
use vipward_config::{self as config, Config};
use vipward_host::cleanup::{self, CleanupError, CloudAddress, Report, Scope};
use vipward_sys::quoting::shell_word;

use super::{DEFAULT_CONFIG, DEFAULT_SOCKET, Exit, print};

#[derive(Debug, clap::Args)]
pub(super) struct CleanupArgs {
    /// The configuration file. If it is missing or invalid, the only addresses removed are announced VIPs.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    /// The admin socket on which a running daemon would listen. Default: `admin.socket` in the configuration file.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Also remove the cloud VIPs and the private addresses of Elastic IPs, which ends their service on this node.
    #[arg(long, conflicts_with = "announced")]
    all: bool,
    /// With `--all`, do not ask on a terminal before removing an address that may be serving clients.
    #[arg(long, short)]
    yes: bool,
    /// Remove only the announced VIPs that a crashed daemon has left on interfaces. The systemd unit does this whenever
    /// the daemon exits.
    #[arg(long)]
    announced: bool,
}

pub(super) async fn cleanup(args: &CleanupArgs) -> Exit {
    let config = config::load(&args.config).ok();
    let configured = config.as_ref().map(|config| config.admin.socket.as_path());
    let socket = args.socket.as_deref().or(configured).unwrap_or(Path::new(DEFAULT_SOCKET));

    // The socket finds a daemon in a container, and the process list finds one whose socket is unknown.
    if UnixStream::connect(socket).await.is_ok() || daemon_is_listed() {
        return print::failure(args.json, CleanupError::Running, Exit::Failed);
    }

    if !args.announced {
        return remove(args, config.as_ref()).await;
    }
    match cleanup::remove_announced(config.as_ref()).await {
        Ok(report) => print_report(&report, args.json),
        Err(error) => print::failure(args.json, error, Exit::Failed),
    }
}

async fn remove(args: &CleanupArgs, config: Option<&Config>) -> Exit {
    let json = args.json;
    let in_use = match config.filter(|_| args.all) {
        Some(config) => cleanup::cloud_addresses(config).await,
        None => Ok(Vec::new()),
    };
    match in_use {
        Err(error) => return print::failure(json, error, Exit::Failed),
        Ok(addresses) if addresses.is_empty() => {}
        Ok(addresses) => {
            print::err(outage_warning(&addresses));
            if !(args.yes || json || may_continue()) {
                return print::failure(json, "cancelled; nothing was removed", Exit::Failed);
            }
        }
    }

    let scope = if args.all { Scope::All } else { Scope::KeepService };
    let report = match cleanup::run(config, scope).await {
        Ok(report) => report,
        Err(error) => return print::failure(json, error, Exit::Failed),
    };

    if config.is_none() {
        print::err(format_args!(
            "warning: {} is missing or invalid, so no addresses other than announced VIPs were removed; check \
             `ip address`",
            args.config.display()
        ));
    }
    print_report(&report, json)
}

fn print_report(report: &Report, json: bool) -> Exit {
    for (object, error) in &report.failed {
        print::err(format_args!("error: cannot remove {object}: {error}"));
    }

    let removed = report.removed.iter().map(|object| format!("Removed {object}"));
    let kept = report.kept.iter().map(|ip| format!("Kept {ip}, which vipward did not add"));
    let lines: Vec<String> = removed.chain(kept).chain(serving_note(&report.serving)).collect();
    let printed = if json {
        let failed: Vec<_> = report.failed.iter().map(|(object, _)| object).collect();
        let serving = report.serving.iter().map(|address| address.ip);
        let kept: Vec<_> = report.kept.iter().copied().chain(serving).collect();
        let boot_commands: Vec<_> = report.serving.iter().map(add_command).collect();
        print::json(&serde_json::json!({
            "ok": failed.is_empty(), "removed": report.removed, "kept": kept, "boot_commands": boot_commands,
            "failed": failed,
        }))
    } else if lines.is_empty() {
        print::out("Nothing was removed")
    } else {
        print::out(lines.join("\n"))
    };

    if report.failed.is_empty() { printed } else { Exit::Failed }
}

/// Names the addresses that stay in service, and explains how to keep them after a reboot.
fn serving_note(addresses: &[CloudAddress]) -> Option<String> {
    addresses.first()?;
    let kept = addresses.iter().map(|CloudAddress { ip, interface }| {
        format!("Kept {ip} on {interface}, because the cloud may still send clients to it\n")
    });
    let commands = addresses.iter().map(|address| format!("\n  {}", add_command(address)));

    Some(format!(
        "{}A reboot removes the kept addresses. To keep serving them, add them to the system's network \
         configuration, or run this as root at each boot:{}",
        kept.collect::<String>(),
        commands.collect::<String>()
    ))
}

fn outage_warning(addresses: &[CloudAddress]) -> String {
    let commands = addresses.iter().map(|address| format!("\n  sudo {}", add_command(address)));
    format!(
        "warning: if the cloud still sends a VIP to this node, the cleanup ends its service. To restore the service \
         afterwards, run:{}",
        commands.collect::<String>()
    )
}

/// The command that adds an address, in a form that Linux does not choose as the source of the host's own connections.
fn add_command(CloudAddress { ip, interface }: &CloudAddress) -> String {
    let interface = shell_word(interface);
    match ip {
        IpAddr::V4(_) => format!("ip address add {ip}/32 dev {interface} scope host"),
        IpAddr::V6(_) => format!("ip address add {ip}/128 dev {interface} nodad preferred_lft 0"),
    }
}

/// Asks on a terminal. A script gets only the warning.
fn may_continue() -> bool {
    !(io::stdin().is_terminal() && io::stderr().is_terminal()) || print::confirm("Continue?")
}

/// Whether a `vipward run` process exists in this network namespace.
fn daemon_is_listed() -> bool {
    let namespace = |process: &Path| fs::metadata(process.join("ns/net")).ok().map(|it| it.ino());
    let Some(own) = namespace(Path::new("/proc/self")) else { return false };
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|it| it.path());
    processes.any(|process| {
        namespace(&process) == Some(own)
            && fs::read(process.join("cmdline")).is_ok_and(|line| is_daemon(&line))
    })
}

/// Whether a command line, with NUL between its arguments, starts the daemon.
fn is_daemon(command_line: &[u8]) -> bool {
    let text = String::from_utf8_lossy(command_line);
    let mut arguments = text.split('\0');
    let program = arguments.next().and_then(|path| path.rsplit('/').next());
    program.is_some_and(|name| name.starts_with("vipward")) && arguments.next() == Some("run")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_run_command_counts_as_the_daemon() {
        assert!(is_daemon(b"/usr/bin/vipward\0run\0--config\0a.toml\0"));
        assert!(is_daemon(b"vipward\0run\0"));
        for other in ["vipward\0cleanup\0", "/srv/vipward/cargo\0run\0", ""] {
            assert!(!is_daemon(other.as_bytes()), "{other:?}");
        }
    }
}
