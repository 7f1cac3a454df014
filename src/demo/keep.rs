//! `vipward demo --keep`: runs the demo's cluster until it is interrupted, prints commands to try, and reports changes.

use std::convert::Infallible;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use vipward_sim_cloud::Profile;
use vipward_sys::quoting::shell_word;

use super::external::ExternalCloud;
use super::host::Host;
use super::lab::{self, AddressPlan, CloudIds, HOST_NAMES, LabSettings};
use super::rejoin::{CURRENT, OUTDATED};
use super::vip::{self, Cloud};
use super::{client, control};

/// Longer than the default: the daemons usually lack real-time priority, and share the machine with the user's work.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the VIP and the nodes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the cluster until SIGINT, SIGTERM or SIGHUP, and then removes its processes and files. It uses the mock that the
/// file `resources` describes, or else a simulated cloud with `profile`.
pub(super) async fn run(
    program: PathBuf,
    profile: Profile,
    resources: Option<&Path>,
) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    let mut hangup = signal(SignalKind::hangup()).context("cannot handle SIGHUP")?;

    let settings = LabSettings {
        profile,
        provider: "simulated", // The user may run other commands with the configuration files.
        heartbeat: HEARTBEAT_INTERVAL,
        ..LabSettings::new(program)
    };
    let directory = lab::create_directory(&settings)?;

    // The hosts are killed when `serve` is dropped.
    let failure = tokio::select! {
        result = serve(settings, resources, directory.path()) => result.err(),
        _ = interrupt.recv() => None,
        _ = terminate.recv() => None,
        _ = hangup.recv() => None,
    };

    for name in HOST_NAMES {
        kill_listener(&directory.path().join(name).join("admin.sock")).await;
    }
    let path = directory.path().display().to_string();
    directory.close().with_context(|| format!("cannot remove {path}"))?;

    if let Some(error) = failure {
        return Err(error);
    }
    print(&format!("\nStopped the cluster and removed {path}"));
    Ok(())
}

/// Kills the daemon that listens on `socket`, if the user has started one with `vipward run`.
async fn kill_listener(socket: &Path) -> Option<()> {
    let stream = timeout(REQUEST_TIMEOUT, UnixStream::connect(socket)).await.ok()?.ok()?;
    let pid = Pid::from_raw(stream.peer_cred().ok()?.pid()?)?;
    kill_process(pid, Signal::KILL).ok()
}

async fn serve(
    mut settings: LabSettings,
    resources: Option<&Path>,
    directory: &Path,
) -> anyhow::Result<Infallible> {
    let (cloud, ids) = match resources {
        Some(path) => {
            let cloud = ExternalCloud::connect(path).await?;
            settings.groups = lab::elastic_ip_group(&cloud.allocation_id);
            let ids = cloud.ids.clone();
            (Cloud::External(cloud), ids)
        }
        None => {
            let cloud = lab::start_cloud(&settings).await?;
            let faults = settings.profile.faults()?;
            settings.propagation_delay = faults.fault.traffic_lag;
            print(&super::describe_delays(&faults));
            let ids = CloudIds::simulated(cloud.endpoint_url());
            (Cloud::Simulated(cloud), ids)
        }
    };
    print(&format!("  … starting lb-a, lb-b and a witness, with the EC2 API at {}", ids.endpoint));

    let plan = AddressPlan::random()?;
    let listener = TcpListener::bind(plan.vip())
        .await
        .with_context(|| format!("the demo's VIP cannot listen on {}", plan.vip()))?;
    let services = [plan.service(0), plan.service(1)];
    let _vip = AbortOnDropHandle::new(tokio::spawn(vip::serve(listener, cloud, services)));

    let commands = UnixListener::bind(directory.join(control::SOCKET))
        .context("cannot create the demo's control socket; set TMPDIR to a shorter path")?;
    std::os::unix::fs::symlink(&settings.program, directory.join("vipward"))
        .context("cannot link vipward into the demo's directory")?;

    let mut hosts = Vec::new();
    for host in 0..HOST_NAMES.len() {
        hosts.push(lab::start_host(&settings, plan, directory, host, &ids)?);
    }

    let master = timeout(START_TIMEOUT, wait_until_served(&mut hosts, plan))
        .await
        .with_context(|| format!("no master with a ready standby within {START_TIMEOUT:?}"))??;
    print(&instructions(directory, plan, master)?);

    let mut shown = Vec::new();
    let mut poll = interval(POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Ok((stream, _)) = commands.accept() => {
                let _ = control::respond(stream, &mut hosts).await; // The sender reports a failure.
            }
            _ = poll.tick() => {
                let current = observe(&mut hosts, plan).await;
                for line in current.iter().filter(|line| !shown.contains(*line)) {
                    print(&format!("{}  {line}", time_of_day()));
                }
                shown = current;
            }
        }
    }
}

/// Waits until every node is ready and the master responds at the VIP. Returns the index of the master.
async fn wait_until_served(hosts: &mut [Host], plan: AddressPlan) -> anyhow::Result<usize> {
    loop {
        if let Some(problem) = hosts.iter_mut().find_map(Host::daemon_exit_message) {
            bail!("{problem}");
        }
        if let Some(master) = lab::ready_master(plan, hosts.len()).await
            && request(plan.vip()).await.as_deref() == HOST_NAMES.get(master).copied()
        {
            return Ok(master);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the URLs and a sequence of commands. The switchover makes the current standby the master that is then killed.
fn instructions(directory: &Path, plan: AddressPlan, master: usize) -> anyhow::Result<String> {
    let directory = directory.to_str().context("TMPDIR is not valid UTF-8")?;
    let directory = shell_word(directory);
    let (first, second) = if master == 0 { ("lb-a", "lb-b") } else { ("lb-b", "lb-a") };
    let (page, vip) = (plan.admin(master), plan.vip());

    Ok(format!(
        r"
Status page: http://{page}/
VIP:         http://{vip}/

Try these commands in another terminal, one step at a time:

  # Show the cluster, and request a page from the VIP
  cd {directory}
  ./vipward status --socket {first}/admin.sock
  curl --noproxy '*' -w '\n' http://{vip}/
  # Switch over to {second}
  ./vipward switchover web --socket {first}/admin.sock
  # Kill {second}: {first} takes over
  ./vipward demo kill {second}
  # Restart {second}: it rejoins as the standby
  ./vipward demo start {second}
  # Edit its configuration: the consistency check reports the drift
  sed -i 's/{CURRENT}/{OUTDATED}/' {second}.toml
  ./vipward reload --socket {second}/admin.sock
  ./vipward diff {first} --socket {second}/admin.sock
  # Change the file while the node is down: it is quarantined when it returns
  ./vipward demo kill {second}
  sed -i 's/{OUTDATED}/{OUTDATED}0/' {second}.toml
  ./vipward demo start {second}
  # Undo the edits: it rejoins after a probation
  sed -i 's/{OUTDATED}0/{CURRENT}/' {second}.toml
  ./vipward reload --socket {second}/admin.sock

Press Ctrl-C to stop the cluster and remove its files. Changes appear below (UTC).
"
    ))
}

/// Returns one line for a client of the VIP, and one for each node.
async fn observe(hosts: &mut [Host], plan: AddressPlan) -> Vec<String> {
    let served = request(plan.vip()).await;
    let served = served.map_or_else(|| "no response".into(), |name| format!("served by {name}"));
    let mut lines = vec![format!("client   {served}")];

    for (index, host) in hosts.iter_mut().enumerate() {
        let state = match lab::status(plan.admin(index)).await {
            Some(status) => describe(&status),
            None if host.daemon_exit_message().is_some() => {
                format!("not running (log: {}.log)", host.spec.name)
            }
            None => "not responding".to_owned(),
        };
        lines.push(format!("{:<8} {state}", host.spec.name));
    }
    lines
}

/// Summarizes a status document: the node's role, its eligibility state and its alarms.
fn describe(status: &Value) -> String {
    let role = match status["groups"][0]["role"].as_str() {
        Some("backup") => "standby",
        Some("none") | None => "voter",
        Some(role) => role,
    };
    let state = format!("{role}, {}", status["standing"].as_str().unwrap_or_default());
    let alarms = status["alarms"].as_array().into_iter().flatten();
    let mut alarms: Vec<_> = alarms.filter_map(|alarm| alarm["name"].as_str()).collect();
    alarms.sort_unstable();
    alarms.dedup();
    if alarms.is_empty() { state } else { format!("{state}; alarms: {}", alarms.join(", ")) }
}

/// Returns the name of the host that responds at `vip`.
async fn request(vip: SocketAddr) -> Option<std::sync::Arc<str>> {
    timeout(REQUEST_TIMEOUT, client::ask(vip)).await.ok()?
}

fn time_of_day() -> String {
    jiff::Timestamp::now().strftime("%H:%M:%S").to_string()
}

fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}"); // A closed terminal must not prevent the cleanup.
}
