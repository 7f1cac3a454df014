//! Runs the probe of each group's VIP, and publishes its results in the status, the alarms, the metrics and the journal.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};
use vipward_admin::api::ProbeDocument;
use vipward_admin::journal::{Journal, Record};
use vipward_admin::telemetry::Metrics;
use vipward_config::{Address, Config, VipProbe};
use vipward_core::{
    AddressId, AlarmName, GroupId, GroupStatus, HostFacts, Input, NodeId, ProbeOutcome, RoleName,
    Status, Timestamp,
};
use vipward_host::kernel::real_server_vips;
use vipward_host::lvs::LvsStatus;
use vipward_host::probe::{self, Outage, Outcome, ProbeState, Tracker};
use vipward_sys::http::CookieJar;
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;

/// How often the core is asked whether this node can probe.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// How often this node's public address is read from instance metadata. A move's grace period must span several reads.
const PUBLIC_IP_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the journal records of a VIP that fails intermittently.
const MAX_RECORDS_PER_MINUTE: usize = 10;

/// The current result of each probe, by group name.
pub(crate) type ProbeResults = BTreeMap<String, ProbeDocument>;

/// What the status shows of a group's probe; `None` only if the group has none.
pub(crate) fn current(
    results: &ProbeResults,
    config: &Config,
    group: &str,
) -> Option<ProbeDocument> {
    let probe = config.groups.iter().find(|it| it.name == group)?.probe.as_ref()?;
    let unfinished = || ProbeDocument {
        state: "unknown".into(),
        reason: Some("no request has finished yet".into()),
        url: Some(probe.target.to_string()),
    };
    Some(results.get(group).cloned().unwrap_or_else(unfinished))
}

/// The probe of one group.
#[derive(Clone, PartialEq)]
pub(crate) struct GroupProbe {
    id: GroupId,
    name: String,
    settings: VipProbe,
    /// The group's address that the URL names, if any. A DNS name or an Elastic IP cannot be matched.
    address: Option<AddressId>,
    /// The VIPs that this node has permanently, as an LVS real server.
    real_server: Vec<IpAddr>,
    /// Whether the cluster has a witness, which can probe in place of the directors.
    has_witness: bool,
    /// Whether the group has an Elastic IP, which can also provide its owner's internet access.
    has_elastic_ip: bool,
}

pub(crate) fn configured(config: &Config, me: NodeId) -> Vec<GroupProbe> {
    let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
    let probes = groups.filter_map(|(id, group)| {
        let settings = group.probe.clone()?;
        let addresses = (0..=u8::MAX).map(AddressId).zip(&group.addresses);
        let host = settings.target.host();
        let ip = host.and_then(|host| host.parse::<IpAddr>().ok());
        let address = addresses
            .filter(|(id, _)| !group.removed.contains(id))
            .find(|(_, it)| host == Some(it.name().as_str()) || (ip.is_some() && it.ip() == ip))
            .map(|(id, _)| id);

        let real_server = real_server_vips(config, me);
        let has_witness = config.nodes.iter().any(|it| it.witness && !it.gone);
        let has_elastic_ip = group
            .current_addresses()
            .any(|(_, address)| matches!(address, Address::ElasticIp { .. }));
        let name = group.name.clone();
        Some(GroupProbe { id, name, settings, address, real_server, has_witness, has_elastic_ip })
    });
    probes.collect()
}

/// The conditions of one probe's alarms.
#[derive(Clone, Default, PartialEq)]
struct Alarms {
    failure: Option<String>,
    unanswered: bool,
    is_silent: bool,
}

/// The probes' connections to the rest of the daemon.
pub(crate) struct VipProbes {
    pub(crate) handler: Arc<AdminHandler>,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) journal: Journal,
    pub(crate) metrics: Metrics,
    pub(crate) lvs: watch::Receiver<Option<Arc<LvsStatus>>>,
    pub(crate) results: watch::Sender<ProbeResults>,
}

impl VipProbes {
    /// Runs the configured probes, and restarts them when their settings change.
    pub(crate) async fn run(self, mut settings: watch::Receiver<Vec<GroupProbe>>) {
        loop {
            let probes = settings.borrow_and_update().clone();
            let (publish, latest) = watch::channel(None);
            let follow_status = async {
                while !probes.is_empty() {
                    if let Some(status) = self.handler.status().await {
                        publish.send_replace(Some(status));
                    }
                    tick::sleep(STATUS_INTERVAL).await;
                }
                pending::<()>().await;
            };

            let (publish_ip, public_ip) = watch::channel(None);
            let follow_public_ip = async {
                while probes.iter().any(|probe| probe.has_elastic_ip) {
                    // After a failed read, the last result stays.
                    if let Ok(ip) = vipward_aws::ec2::public_ip().await {
                        publish_ip.send_replace(ip);
                    }
                    tick::sleep(PUBLIC_IP_INTERVAL).await;
                }
            };

            let probing =
                join_all(probes.iter().map(|probe| self.probe(probe, &latest, &public_ip)));
            tokio::select! {
                _ = async { tokio::join!(follow_status, follow_public_ip, probing) } => return,
                changed = settings.changed() => if changed.is_err() { return },
            }

            self.results.send_replace(ProbeResults::new());
            for probe in &probes {
                self.metrics.probe_state(&probe.name, None);
                // This fails only while the daemon is stopping.
                let _ =
                    self.inputs.send(Input::ProbeResult { group: probe.id, outcome: None }).await;
                self.set_alarms(probe, Alarms::default()).await;
            }
        }
    }

    async fn probe(
        &self,
        group: &GroupProbe,
        status: &watch::Receiver<Option<Status>>,
        public_ip: &watch::Receiver<Option<Ipv4Addr>>,
    ) {
        let mut tracker = Tracker::new(group.settings.alarm_after);
        let mut recorded: Vec<Timestamp> = Vec::new();
        let (alarm, mut alarm_changes) = watch::channel(Alarms::default());

        let can_probe = || obstacle(group, status.borrow().as_ref());
        let intercepted = |to: SocketAddr| {
            let lvs = self.lvs.borrow().clone()?;
            let reason =
                "this director's own LVS would answer, so only a witness can probe the VIP";
            let outcome = if group.has_witness { Outcome::Skipped } else { Outcome::Local };
            (lvs.intercepts(to) || group.real_server.contains(&to.ip()))
                .then(|| outcome(reason.into()))
        };

        let (pace, cookies) = (self.handler.reasons.pace(), CookieJar::default());
        let probing =
            probe::run(&group.settings, pace, cookies.clone(), can_probe, intercepted, |sample| {
                let now = sample.ended;
                let has_own_ip = is_own_address(*public_ip.borrow(), status.borrow().as_ref());
                tracker.set_depends_on_vip(group.has_elastic_ip && !has_own_ip);
                if let Some(current) = group_status(group, status.borrow().as_ref())
                    && current.role != RoleName::None
                    && current.bridge.may_receive
                {
                    tracker.on_receiving(
                        now,
                        matches!(current.role, RoleName::Master | RoleName::Holding),
                    );
                }

                let master = master_facts(group, status.borrow().as_ref()).unwrap_or_default();
                tracker.set_master_limiting(master.may_limit_probes);
                cookies.withhold(master.persistence_cookies.iter().map(ToString::to_string));

                recorded.retain(|at| now.since(*at) < Duration::from_secs(60));
                if let Some(outage) = tracker.record(sample)
                    && recorded.len() < MAX_RECORDS_PER_MINUTE
                {
                    recorded.push(now);
                    self.record_outage(&group.name, outage);
                }

                self.publish(group, tracker.state());
                let alarms = Alarms {
                    failure: tracker.alarm().map(str::to_owned),
                    unanswered: tracker.is_unanswered(),
                    is_silent: tracker.is_silent(),
                };
                vipward_host::update_if_changed(&alarm, alarms);
            });

        let alarming = async {
            while alarm_changes.changed().await.is_ok() {
                let alarms = alarm_changes.borrow_and_update().clone();
                self.set_alarms(group, alarms).await;
            }
        };

        tokio::join!(probing, alarming);
    }

    fn publish(&self, group: &GroupProbe, state: &ProbeState) {
        let target = &group.settings.target;
        let outcome = match state {
            ProbeState::Passing(status) => Some(ProbeOutcome::Passed(target.accepted(*status))),
            ProbeState::Failing(reason) => Some(ProbeOutcome::Failed(reason.as_str().into())),
            ProbeState::Unknown(_) => None,
        };
        // If the queue is full, the next request brings a new result.
        let _ = self.inputs.try_send(Input::ProbeResult { group: group.id, outcome });

        let (state, passed, reason) = match state {
            ProbeState::Passing(_) => ("passing", Some(true), None),
            ProbeState::Failing(reason) => ("failing", Some(false), Some(reason.clone())),
            ProbeState::Unknown(reason) => ("unknown", None, Some(reason.clone())),
        };
        self.metrics.probe_state(&group.name, passed);

        let url = Some(target.to_string());
        let document = ProbeDocument { state: state.into(), reason, url };
        self.results.send_modify(|results| drop(results.insert(group.name.clone(), document)));
    }

    fn record_outage(&self, group: &str, Outage { at_least, at_most, lost }: Outage) {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.journal.write(
            Record::new("probe-outage")
                .of_group(group)
                .with("at_least_ms", millis(at_least))
                .with("at_most_ms", millis(at_most))
                .with("lost", lost),
        );
    }

    async fn set_alarms(&self, group: &GroupProbe, alarms: Alarms) {
        let Alarms { failure, unanswered, is_silent } = alarms;
        let after = humantime::format_duration(group.settings.alarm_after);
        let failure =
            failure.map(|it| format!("the VIP probe has failed for at least {after}: {it}"));
        let unanswered = unanswered.then(|| {
            "this node's probe cannot reach the VIP; test the VIP from a client, and see `sudo vipward status` on this node for the reason".to_owned()
        });

        let sources = [AlarmName::VipUnreachable(group.id), AlarmName::ProbeUnanswered(group.id)];
        for (with, problem) in sources.into_iter().zip([failure, unanswered]) {
            let problems = problem.map(Arc::from).into_iter().collect();
            // This fails only while the daemon is stopping.
            let _ = self.inputs.send(Input::Problems { with, problems }).await;
        }
        let _ = self.inputs.send(Input::ProbeSilence { group: group.id, is_silent }).await;
    }
}

/// Whether this node has a public address that is not one of the cluster's VIPs.
fn is_own_address(public_ip: Option<Ipv4Addr>, status: Option<&Status>) -> bool {
    public_ip.zip(status).is_some_and(|(public_ip, status)| {
        let mut vips = status.groups.iter().flat_map(|group| &group.addresses);
        vips.all(|vip| vip.ip != Some(public_ip.into()))
    })
}

fn group_status<'a>(probe: &GroupProbe, status: Option<&'a Status>) -> Option<&'a GroupStatus> {
    status?.groups.iter().find(|group| group.group == probe.id)
}

fn master_facts(probe: &GroupProbe, status: Option<&Status>) -> Option<HostFacts> {
    let master = group_status(probe, status)?.master?;
    Some(status?.peers.iter().find(|peer| peer.node == master)?.host_facts.clone())
}

/// Why a request from this node would not show what clients see.
fn obstacle(probe: &GroupProbe, status: Option<&Status>) -> Option<&'static str> {
    let group = group_status(probe, status);
    let Some((status, group)) = status.zip(group) else { return Some("the probe is starting") };
    let mut waiting = status.pending.iter().filter(|it| it.group == probe.id);
    let is_pending = waiting.any(|it| it.address == probe.address || group.addresses.is_empty());

    if matches!(group.role, RoleName::Master | RoleName::Holding) {
        Some("this node serves the VIP, so only the other nodes probe it")
    } else if is_pending {
        Some("the VIP is pending")
    } else if !group.quorum {
        Some("this node has no quorum, so its own network may be at fault")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "w", links = ["10.0.1.12:1"], role = "witness" },
]
cloud = { provider = "aws", region = "eu-west-1" }
[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = [
  { kind = "elastic-ip", allocation_id = "eipalloc-0abc" },
  { kind = "secondary-ip", ip = "2001:db8::50" },
  { kind = "route", destination = "fd12::1/128", route_tables = ["rtb-1"] },
]
"#;

    #[test]
    fn a_probe_is_unknown_instead_of_absent_before_its_first_result() {
        let shown = |text: &str| {
            let config = vipward_config::parse(text, "vipward.toml").unwrap();
            current(&ProbeResults::new(), &config, "web").map(|probe| probe.state)
        };
        assert_eq!(shown(CONFIG), None);
        assert_eq!(shown(&format!("{CONFIG}probe.http = 'http://10.0.1.50/'")).unwrap(), "unknown");
    }

    #[test]
    fn the_probed_vip_is_found_in_any_spelling() {
        for (host, expected) in [
            ("[2001:DB8:0::0050]:8080", Some(AddressId(1))),
            ("[fd12:0::1]", Some(AddressId(2))),
            ("[2001:db8::51]", None),
            ("www.example.com", None),
        ] {
            let text = format!("{CONFIG}probe.http = {{ url = \"http://{host}/\" }}");
            let config = vipward_config::parse(&text, "vipward.toml").unwrap();
            assert_eq!(configured(&config, NodeId(0))[0].address, expected, "{host}");
        }
    }
}
