//! The test cluster of the demo and the benchmark: hosts, a simulated cloud and a client, all on loopback. It needs
//! neither root nor a network, and leaves no files behind.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::net::TcpListener;
use vipward_sim_cloud::{
    AllocationSpec, Fault, InterfaceSpec, Profile, Resources, Rule, Selector, SimulatedCloud,
    SimulatedCloudOptions,
};
use vipward_transport::Keys;

use super::client::Client;
use super::forward::Forwarder;
use super::host::{Host, HostSpec};
use super::{rejoin, web_config};

/// The host names, by index: two load balancers and a witness.
pub const HOST_NAMES: [&str; 3] = ["lb-a", "lb-b", "witness"];
/// The allocation ID of the Elastic IP that fails over.
pub const ALLOCATION_ID: &str = "eipalloc-0demo";
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_STATUS_BYTES: usize = 1 << 20;
const LINK_PORT: u16 = 7400;
const ADMIN_PORT: u16 = 7401;
const SERVICE_PORT: u16 = 8080;
/// The port on which a daemon listens behind a forwarder.
const INNER_PORT: u16 = 7410;
const INNER_SERVICE_PORT: u16 = 8081;

/// The settings of a [`Lab`].
#[derive(Clone, Debug)]
pub struct LabSettings {
    /// The path of the `vipward` binary that the hosts run.
    pub program: PathBuf,
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// The delays of the simulated cloud.
    pub profile: Profile,
    /// The value of `cloud.provider`. With `simulated`, which cannot be combined with `forwarded`, no command that is
    /// given a host's configuration file reads AWS credentials or instance metadata.
    pub provider: &'static str,
    /// The additional latency of each call to the simulated cloud.
    pub latency: Duration,
    /// The value of `cloud.propagation_delay`, if it is to be set.
    pub propagation_delay: Option<Duration>,
    /// Whether links, services and the cloud are reached through forwarders. [`Lab::partition`] requires this.
    pub forwarded: bool,
    /// Whether the daemons request real-time priority.
    pub realtime: bool,
    /// The number of files that the consistency check compares, in addition to vipward's own configuration.
    pub compared_files: usize,
    /// Whether each web server has its own configuration file, which is compared instead of those files.
    pub has_web_config: bool,
    /// Enables TLS on the links: a directory with `ca.pem`, and `NAME.pem` and `NAME.key` for each host.
    pub certificates: Option<PathBuf>,
    /// Replaces the witness with a storage arbiter that has this latency.
    pub arbiter: Option<Duration>,
    /// The `[[groups]]` tables of the configuration.
    pub groups: String,
    /// Cloud resources in addition to the two interfaces and the demo's Elastic IP.
    pub resources: Resources,
    /// The private addresses of each load balancer's interface.
    pub private_ips: [Vec<Ipv4Addr>; 2],
    /// Additional fault rules for the simulated cloud.
    pub rules: Vec<Rule>,
    /// The URL of an OTLP collector for traces and metrics.
    pub collector: Option<String>,
    /// Whether the daemons supply no checks for a real load balancer on this machine. Release 0.6.0 lacks the key.
    pub ignores_machine: bool,
}

impl LabSettings {
    /// Returns the default settings: a witness, one group with one Elastic IP, a heartbeat interval of 100 ms and an
    /// instant cloud.
    pub fn new(program: PathBuf) -> Self {
        Self {
            program,
            heartbeat: Duration::from_millis(100),
            profile: Profile::Instant,
            provider: "aws",
            latency: Duration::ZERO,
            propagation_delay: None,
            forwarded: false,
            realtime: true,
            compared_files: 0,
            has_web_config: false,
            certificates: None,
            arbiter: None,
            groups: elastic_ip_group(ALLOCATION_ID),
            resources: Resources::default(),
            private_ips: Default::default(),
            rules: Vec::new(),
            collector: None,
            ignores_machine: true,
        }
    }

    /// How many hosts there are.
    fn hosts(&self) -> usize {
        if self.arbiter.is_some() { 2 } else { HOST_NAMES.len() }
    }
}

/// A running test cluster. Everything in it stops when it is dropped.
pub struct Lab {
    /// The hosts, in the order of [`HOST_NAMES`].
    pub hosts: Vec<Host>,
    /// The simulated cloud.
    pub cloud: SimulatedCloud,
    pub(crate) profile: Profile,
    pub(crate) client: Client,
    pub(crate) forwarders: Vec<Forwarder>,
    plan: AddressPlan,
    _directory: TempDir,
}

/// The EC2 API that a host calls, and the load balancers' IDs in it.
#[derive(Clone, Debug)]
pub(super) struct CloudIds {
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) machines: [MachineIds; 2],
}

/// The IDs of one load balancer.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct MachineIds {
    pub(super) instance_id: String,
    pub(super) network_interface_id: String,
}

impl CloudIds {
    /// Returns the IDs that [`start_cloud`] creates.
    pub(super) fn simulated(endpoint: String) -> Self {
        let machine = |host| MachineIds {
            instance_id: instance(host),
            network_interface_id: interface(host),
        };
        Self { endpoint, region: "eu-west-1".into(), machines: [0, 1].map(machine) }
    }
}

/// Assigns each host its own loopback address.
#[derive(Clone, Copy, Debug)]
pub(super) struct AddressPlan {
    network: [u8; 2],
}

impl AddressPlan {
    /// Picks a random part of 127.0.0.0/8, which is unlikely to be in use.
    pub(super) fn random() -> anyhow::Result<Self> {
        let drawn = getrandom::u32().context("cannot generate random numbers")?.to_le_bytes();
        Ok(Self { network: [64 + drawn[0] % 128, drawn[1]] })
    }

    fn ip(self, host: usize) -> IpAddr {
        let last = 11 + u8::try_from(host).unwrap_or(0);
        IpAddr::V4(Ipv4Addr::new(127, self.network[0], self.network[1], last))
    }

    fn at(self, host: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(host), port)
    }

    pub(super) fn admin(self, host: usize) -> SocketAddr {
        self.at(host, ADMIN_PORT)
    }

    pub(super) fn service(self, host: usize) -> SocketAddr {
        self.at(host, SERVICE_PORT)
    }

    /// Returns the address after those of the hosts.
    pub(super) fn vip(self) -> SocketAddr {
        self.service(HOST_NAMES.len())
    }
}

impl Lab {
    /// Starts the simulated cloud, the hosts and the client.
    pub async fn start(settings: &LabSettings) -> anyhow::Result<Self> {
        let plan = AddressPlan::random()?;
        let directory = create_directory(settings)?;
        let cloud = start_cloud(settings).await?;

        let mut forwarders = Vec::new();
        if settings.forwarded {
            for host in 0..settings.hosts() {
                forwarders.push(forwarder(plan, host, cloud.address()).await?);
            }
        }

        let mut hosts = Vec::new();
        for host in 0..settings.hosts() {
            let endpoint = forwarders
                .get(host)
                .map_or_else(|| cloud.endpoint_url(), |it| format!("http://{}", it.cloud));
            let ids = CloudIds::simulated(endpoint);
            hosts.push(start_host(settings, plan, directory.path(), host, &ids)?);
        }

        let services = (0..2).map(|host| (interface(host), plan.service(host)));
        let client = Client::start(ALLOCATION_ID.into(), cloud.watch_traffic(), services.collect());

        Ok(Self {
            hosts,
            cloud,
            profile: settings.profile,
            client,
            forwarders,
            plan,
            _directory: directory,
        })
    }

    /// Returns the address of a host's read-only HTTP API.
    pub fn admin(&self, host: usize) -> SocketAddr {
        self.plan.admin(host)
    }

    /// Restarts a host that has crashed.
    pub fn restart(&mut self, host: usize) -> anyhow::Result<()> {
        self.hosts.get_mut(host).context("no such host")?.restart()
    }

    /// Makes a host's daemon reload its configuration.
    pub fn reload(&self, host: usize) -> anyhow::Result<()> {
        self.hosts.get(host).context("no such host")?.reload_daemon()
    }

    /// Returns the index of the host that has the ENI `id`.
    pub fn host_of(&self, id: &str) -> Option<usize> {
        (0..HOST_NAMES.len()).find(|host| interface(*host) == id)
    }

    /// Returns a host's status document, or `None` if it cannot be fetched.
    pub async fn status(&self, host: usize) -> Option<serde_json::Value> {
        status(self.admin(host)).await
    }

    /// Waits until a master owns the address and receives its traffic, and every node is ready to take part in a
    /// failover. Returns the index of the master.
    pub async fn wait_until_ready(&mut self, at_most: Duration) -> anyhow::Result<usize> {
        let wait = async {
            loop {
                if let Some(problem) = self.hosts.iter_mut().find_map(Host::daemon_exit_message) {
                    bail!("{problem}");
                }
                if let Some(master) = self.ready_master().await {
                    return Ok(master);
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };

        match tokio::time::timeout(at_most, wait).await {
            Ok(result) => result,
            Err(_) => bail!("no master with a ready standby within {at_most:?}"),
        }
    }

    async fn ready_master(&self) -> Option<usize> {
        let master = ready_master(self.plan, self.hosts.len()).await;
        master.filter(|_| *self.cloud.watch_traffic().borrow() == self.cloud.holders())
    }

    /// Isolates a host from its peers, its clients and the cloud, or reconnects it if `cut` is false.
    pub fn partition(&self, host: usize, cut: bool) {
        for (index, forwarder) in self.forwarders.iter().enumerate() {
            if index == host {
                forwarder.cut_all(cut);
            } else {
                forwarder.cut_from(self.plan.ip(host), cut);
            }
        }
    }
}

/// Creates the cluster's temporary directory, with the files that all hosts share.
pub(super) fn create_directory(settings: &LabSettings) -> anyhow::Result<TempDir> {
    let directory = tempfile::Builder::new()
        .prefix("vipward-demo-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir()
        .context("cannot create a temporary directory")?;

    let keys = Keys::generate().context("cannot generate random numbers")?;
    write_private(&directory.path().join("cluster.key"), &format!("{keys}\n"))?;
    write_compared(directory.path(), settings.compared_files)?;
    Ok(directory)
}

/// Fetches the status document from the read-only API at `admin`.
pub(super) async fn status(admin: SocketAddr) -> Option<serde_json::Value> {
    let target = format!("http://{admin}/v1/status").parse().ok()?;
    let request = vipward_sys::http::get_text(&target, MAX_STATUS_BYTES);
    let text = tokio::time::timeout(STATUS_TIMEOUT, request).await.ok()?.ok()?;
    serde_json::from_str(&text).ok()
}

/// Returns the index of the master if it owns the address, and all `hosts` are ready to take part in a failover.
pub(super) async fn ready_master(plan: AddressPlan, hosts: usize) -> Option<usize> {
    let mut master = None;
    for host in 0..hosts {
        let status = status(plan.admin(host)).await?;
        let ready = status["standing"] == "ready" && status["preflight"]["ok"] == true;
        let heard = status["peers"].as_array()?.iter().all(|peer| {
            peer["standing"] == "ready"
                && peer["links"].as_array().is_some_and(|it| it.iter().all(|l| l["up"] == true))
        });
        if !ready || !heard {
            return None;
        }

        let group = &status["groups"][0];
        if group["role"] == "master" && group["addresses"][0]["ownership"] == "owned" {
            master = Some(host);
        }
    }
    master
}

/// Returns the ID of a host's ENI.
pub fn interface(host: usize) -> String {
    format!("eni-0demo{host}")
}

fn instance(host: usize) -> String {
    format!("i-0demo{host}")
}

pub(super) async fn start_cloud(settings: &LabSettings) -> anyhow::Result<SimulatedCloud> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .context("the simulated cloud cannot listen on loopback")?;

    let interfaces =
        settings.private_ips.iter().enumerate().map(|(host, private_ips)| InterfaceSpec {
            id: interface(host),
            instance: Some(instance(host)),
            private_ips: private_ips.clone(),
            forwards: true,
            ..InterfaceSpec::default()
        });
    let resources = Resources {
        allocations: vec![AllocationSpec { id: ALLOCATION_ID.into(), public_ip: None }],
        interfaces: interfaces.collect(),
        ..Resources::default()
    };

    let options = SimulatedCloudOptions { resources, ..SimulatedCloudOptions::default() };
    let cloud = SimulatedCloud::start(listener, options)?;
    cloud.add(&settings.resources)?;

    let slow = |latency| Fault { latency: Some(latency), ..Fault::default() };
    let storage = |action: &str, latency| Rule {
        when: Selector { action: Some(action.into()), ..Selector::default() },
        next: None,
        fault: slow(latency),
    };
    let rules = settings.arbiter.into_iter();
    let rules = rules.flat_map(|latency| ["GetObject", "PutObject"].map(|it| storage(it, latency)));
    let mut faults = settings.profile.faults()?;
    faults.rules = rules.chain(settings.rules.iter().cloned()).collect();
    faults.fault.latency = Some(settings.latency);
    cloud.set_faults(faults)?;

    Ok(cloud)
}

async fn forwarder(plan: AddressPlan, host: usize, cloud: SocketAddr) -> anyhow::Result<Forwarder> {
    Forwarder::start(
        (plan.at(host, LINK_PORT), plan.at(host, INNER_PORT)),
        (plan.at(host, SERVICE_PORT), plan.at(host, INNER_SERVICE_PORT)),
        cloud,
    )
    .await
}

pub(super) fn start_host(
    settings: &LabSettings,
    plan: AddressPlan,
    directory: &Path,
    host: usize,
    ids: &CloudIds,
) -> anyhow::Result<Host> {
    let name = HOST_NAMES.get(host).copied().unwrap_or_default();
    let state = directory.join(name);
    std::fs::create_dir(&state).context("cannot create a host's directory")?;
    let config = directory.join(format!("{name}.toml"));
    std::fs::write(&config, config_text(settings, plan, directory, host, ids))
        .context("cannot write a host's configuration")?;
    if settings.has_web_config {
        web_config::write(&state, web_config::INITIAL)?;
    }

    let service_port = if settings.forwarded { INNER_SERVICE_PORT } else { SERVICE_PORT };
    let mut environment: BTreeMap<&str, &str> = BTreeMap::from([
        ("AWS_ACCESS_KEY_ID", "AKIADEMO"),
        ("AWS_SECRET_ACCESS_KEY", "demo"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ENDPOINT_URL_EC2", ids.endpoint.as_str()),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ]);
    if !settings.realtime {
        environment.insert("VIPWARD_REALTIME", "off");
    }

    Host::start(HostSpec {
        program: settings.program.clone(),
        name: name.into(),
        service: plan.at(host, service_port),
        web_directory: settings.has_web_config.then_some(state),
        config,
        log: directory.join(format!("{name}.log")),
        environment: environment.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect(),
        listen_links: if settings.forwarded { vec![plan.at(host, INNER_PORT)] } else { Vec::new() },
    })
}

/// Returns the configuration of the tiebreaker: a witness or a storage arbiter.
fn tiebreaker(settings: &LabSettings, witness: SocketAddr, endpoint: &str) -> String {
    if settings.arbiter.is_some() {
        return format!(
            "[arbiter]\nkind = \"s3\"\nbucket = \"records\"\nendpoint_url = \"{endpoint}\"\n"
        );
    }
    format!("[[nodes]]\nname = \"witness\"\nrole = \"witness\"\nlinks = [\"{witness}\"]\n")
}

/// The table of the group `web` with the given address entries.
pub fn group(addresses: &str) -> String {
    format!(
        r#"[[groups]]
name = "web"
priority = {{ lb-a = 200, lb-b = 100 }}
addresses = [{addresses}]
"#
    )
}

/// The table of the group `web` with one Elastic IP.
pub(super) fn elastic_ip_group(allocation_id: &str) -> String {
    group(&format!(r#"{{ kind = "elastic-ip", allocation_id = "{allocation_id}" }}"#))
}

/// Returns a host's configuration. The benchmark also gives it to released versions, so newer keys
/// appear only if `settings` requires them.
fn config_text(
    settings: &LabSettings,
    plan: AddressPlan,
    directory: &Path,
    host: usize,
    ids: &CloudIds,
) -> String {
    let CloudIds { endpoint, region, machines: [lb_a, lb_b] } = ids;
    let directory = directory.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"");
    let name = HOST_NAMES.get(host).copied().unwrap_or_default();
    let [a, b, witness] = [0, 1, 2].map(|host| plan.at(host, LINK_PORT));

    let consistency = match settings.compared_files {
        _ if settings.has_web_config => format!(
            "[consistency]\nfiles = [\"{}{}\"]\n",
            web_config::DAEMON_DIRECTORY,
            web_config::NAME
        ),
        0 => String::new(),
        _ => format!("[consistency]\nfiles = [\"{directory}/compared/*\"]\n"),
    };
    let tls = settings.certificates.as_ref().map_or_else(String::new, |certificates| {
        let at = certificates.display();
        format!("tls = {{ cert = \"{at}/{name}.pem\", key = \"{at}/{name}.key\", ca = \"{at}/ca.pem\" }}")
    });
    let propagation_delay = settings.propagation_delay.map_or_else(String::new, |delay| {
        format!("propagation_delay = \"{}ms\"\n", delay.as_millis())
    });

    // Behind forwarders each host has its own endpoint, which would be configuration drift in this file.
    let endpoint_url =
        if settings.forwarded { String::new() } else { format!("endpoint_url = \"{endpoint}\"\n") };
    let collector = settings.collector.as_ref();
    let collector =
        collector.map_or_else(String::new, |url| format!("otlp_endpoint = \"{url}\"\n"));
    let site =
        if settings.ignores_machine { "[site]\nignore = [\"supplied-checks\"]\n" } else { "" };

    format!(
        r#"cluster = "demo"
node = "{name}"

[timing]
heartbeat_interval = "{heartbeat}ms"
restart_grace = "{grace}s"
probation = "{probation}s"

[security]
key_file = "{directory}/cluster.key"
{tls}

[[nodes]]
name = "lb-a"
links = ["{a}"]
instance_id = "{i_a}"
network_interface_id = "{eni_a}"

[[nodes]]
name = "lb-b"
links = ["{b}"]
instance_id = "{i_b}"
network_interface_id = "{eni_b}"

{tiebreaker}
{groups}
[cloud]
provider = "{provider}"
region = "{region}"
{endpoint_url}{propagation_delay}
[limits]
moves_per_hour = 1000

[admin]
socket = "{directory}/{name}/admin.sock"
listen = "{admin}"

[state]
directory = "{directory}/{name}"

[telemetry]
log = "text"
level = "info"
{collector}
{site}{consistency}"#,
        groups = settings.groups,
        provider = settings.provider,
        heartbeat = settings.heartbeat.as_millis(),
        grace = rejoin::RESTART_GRACE_PERIOD.as_secs(),
        probation = rejoin::PROBATION_PERIOD.as_secs(),
        admin = plan.admin(host),
        tiebreaker = tiebreaker(settings, witness, endpoint),
        i_a = lb_a.instance_id,
        i_b = lb_b.instance_id,
        eni_a = lb_a.network_interface_id,
        eni_b = lb_b.network_interface_id,
    )
}

/// Writes the files for the consistency check, which all hosts share.
fn write_compared(directory: &Path, files: usize) -> anyhow::Result<()> {
    let directory = directory.join("compared");
    std::fs::create_dir(&directory)
        .context("cannot create the directory for the consistency check")?;
    for file in 0..files {
        let text = format!("# {file}\n").repeat(512);
        std::fs::write(directory.join(format!("{file}.conf")), text)
            .context("cannot write a file for the consistency check")?;
    }
    Ok(())
}

fn write_private(path: &Path, text: &str) -> anyhow::Result<()> {
    use std::io::Write;
    let mut file = std::fs::OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(0o600)
        .open(path)
        .context("cannot write the demo's key file")?;
    file.write_all(text.as_bytes()).context("cannot write the demo's key file")
}
