//! Wire format of heartbeats.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{
    AlarmSummary, AssociationId, ChangedSide, DirectorBeat, Elected, GroupBeat, Heartbeat,
    HostFacts, LvsReport, MAX_PERSISTENCE_COOKIES, MasterLease, NodeId, RestartReservation,
    Revision, SendNumber, Severity, Timestamp, VipReport, VipSet,
};

use super::assignment::WireAssignment;
use super::check_failure::WireFailure;
use super::comparison::WireComparison;
use super::consistency::{WireAdmission, WireInputs, WireReference};
use super::election::WireWithdrawal;
use super::facts::{self, WireFact};
use super::loan::WireLoan;
use super::site::{WireCertificateFiles, WireProbe};
use super::{
    FromPeer, Names, WireError, WireStanding, bounds, digest, handshakes, micros, parse, priority,
    sanitize_text,
};

/// Limit on the alarms decoded from one heartbeat. Further alarms are ignored.
const MAX_ALARMS: usize = 64;
/// Limit on the groups decoded from one alarm.
const MAX_ALARM_GROUPS: usize = 256;
/// Limit on the expired certificates decoded from one heartbeat.
const MAX_CERTIFICATES: usize = 64;
/// Limit on the links decoded from one heartbeat.
const MAX_LINKS: usize = 32;

/// The body of a heartbeat request.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireHeartbeat<'a> {
    /// The sender's link addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    send: u64,
    /// The send time on the sender's clock. The receiver only echoes it, so it keeps full nanosecond precision.
    sent_at_ns: u64,
    /// The uptime of the sender's process.
    #[serde(default)]
    up_for_us: u64,
    standing: WireStanding,
    #[serde(borrow)]
    digest: Cow<'a, str>,
    /// The digest of the sender's configuration files on disk, whether loaded or not; absent if it equals `digest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    contents: Option<String>,
    /// The digest of the files that the sender's load balancer has loaded; absent if it equals `digest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loaded: Option<String>,
    /// The digest of the files that the sender's load balancer would load now; absent if it equals `loaded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loadable: Option<String>,
    /// Whether the sender would serve what the master serves.
    in_sync: bool,
    /// Changes with every change of the sender's configuration; absent before its first scan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// Which side has changed, if the sender differs from the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    changed: Option<String>,
    /// The lease that the sender would request as a candidate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease_us: Option<u64>,
    /// The longest lease that the sender can grant; absent unless its disk is failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease_limit_us: Option<u64>,
    /// The expired certificates of the sender's load balancer; absent if unknown.
    ///
    /// Only for 0.6.0 peers: a separate list. Before it is deleted, `handshakes` must also get the certificates that only
    /// an HTTPS check sees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expired_certificates: Option<Vec<String>>,
    /// The state of the certificate for each server name on which the nodes may differ.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    handshakes: handshakes::WireResults,
    /// The same for the certificates whose name and dates are valid, but whose chain is not known to be trusted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    chains: handshakes::WireResults,
    /// The sender's failing pools and ports, and its passes of those that fail on a peer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    facts: Vec<WireFact>,
    /// A summary of the files in the sender's certificate directories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate_files: Option<WireCertificateFiles>,
    /// Whether a probe that the sender's load balancer turns away has probably exceeded a limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_limit_probes: bool,
    /// The names of the cookies that pin a client of the sender's load balancer to one server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    persistence_cookies: Vec<String>,
    /// The files that the sender's load balancer has loaded, if its consistency check compares none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loaded_files: Option<String>,
    /// Whether the receiver should test the sender's ports now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_port_tests: bool,
    /// Whether some users cannot read the sender's `vipward.toml`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_private_configuration: bool,
    /// The systemd unit of the sender's load balancer, if that has stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stopped_unit: Option<String>,
    /// Whether the sender's last scan could not read an entry of its configuration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_unreadable_entries: bool,
    /// The files outside `consistency.files` that the sender's load balancer uses; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    discovered_inputs: Option<WireInputs>,
    /// The digest of the settings that all nodes share, including vote-only witnesses; absent if it equals `digest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shared: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reference: Option<WireReference>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    admissions: Vec<WireAdmission>,
    preflight_ok: bool,
    /// A human-readable reason, if the sender's preflight (its check that it could take over the VIPs) failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preflight_reason: Option<String>,
    /// The reachable peers that could vote for the sender.
    hears: Vec<String>,
    /// For each link, the peers that the sender reaches on it; absent with only one link.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    peers_by_link: Vec<Vec<String>>,
    /// The highest election term that the sender has saved on disk.
    ceiling: u64,
    #[serde(borrow)]
    groups: Vec<WireGroup<'a>>,
    take_backs: Vec<WireWithdrawal>,
    /// The sender's LVS state, if it uses LVS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    director: Option<WireDirector>,
    /// The time until the sender's machine is stopped, if the cloud has announced that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leaves_in_us: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_terminating: bool,
    /// Whether the sender's machine is degraded; absent if the sender does not monitor it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    declining: Option<bool>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_arbiter: bool,
    /// Only for 0.6.0 peers: always true, or they refuse to forward `switchover --accept-drift` to this node.
    #[serde(default)]
    drift_waiver: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    alarms: Vec<WireAlarm>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    assignments: Vec<WireAssignment>,
}

/// Only for 0.6.0 peers: whether a heartbeat lacks the key by which theirs differ from those of every older release. The
/// rest of such a heartbeat may not be decodable.
pub(crate) fn is_outdated(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Release {
        #[serde(default)]
        drift_waiver: bool,
    }

    parse::<Release>(body).is_ok_and(|release| !release.drift_waiver)
}

/// An active alarm of the sender.
#[derive(Debug, Deserialize, Serialize)]
struct WireAlarm {
    name: String,
    severity: String,
    age_us: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<String>,
}

impl WireAlarm {
    fn encode(AlarmSummary { name, severity, age, groups }: &AlarmSummary) -> Self {
        Self {
            name: name.to_string(),
            severity: severity.as_str().into(),
            age_us: micros(*age),
            groups: groups.iter().map(ToString::to_string).collect(),
        }
    }

    fn decode(&self) -> AlarmSummary {
        let known = Severity::ALL.into_iter().find(|it| it.as_str() == self.severity);
        AlarmSummary {
            name: sanitize_text(&self.name),
            severity: known.unwrap_or(Severity::Ticket),
            age: Duration::from_micros(self.age_us),
            groups: self.groups.iter().take(MAX_ALARM_GROUPS).map(|it| sanitize_text(it)).collect(),
        }
    }
}

/// The state that an LVS director reports.
#[derive(Debug, Deserialize, Serialize)]
struct WireDirector {
    connections: Option<u32>,
    complete: bool,
}

#[derive(Debug, Deserialize, Serialize)]
struct WireGroup<'a> {
    #[serde(borrow)]
    group: Cow<'a, str>,
    priority: Option<u8>,
    healthy: bool,
    /// A human-readable description of the failing health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failing: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failure: Option<WireFailure>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stalled: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    departing: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_answer: bool,
    holds: bool,
    /// Whether the cloud shows that only configured nodes, if any, own the group's VIPs. Used when forming a new
    /// cluster, to rule out that a different cluster already serves them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unserved: bool,
    mastered: Option<WireLease>,
    /// The highest election term that the sender has seen in this group.
    #[serde(default)]
    seen: u64,
    #[serde(borrow)]
    elected: Option<WireElected<'a>>,
    /// The highest election term known to have elected a master, even if the sender does not know which node won.
    #[serde(default)]
    elected_term: u64,
    /// Asks voters to elect no other node while the master's daemon restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hold: Option<WireReservation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    vips: Option<WireVips>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stopping: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_arbiter_vote: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failing_weight: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    comparison: Option<WireComparison>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loan: Option<WireLoan>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    passes_checks: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    probe: Option<WireProbe>,
}

/// The state of a group's VIPs on the sender.
#[derive(Debug, Deserialize, Serialize)]
struct WireVips {
    able: u16,
    total: u16,
    claimed: u32,
    configured: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    routed: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_lost_link: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    disputes: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_owner: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    route_target: Option<String>,
    /// The number of working LVS services, the number of failing ones, and whether any failing service has no reachable
    /// real server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lvs: Option<(u16, u16, bool)>,
}

impl WireVips {
    fn encode(report: &VipReport, names: &Names) -> Self {
        Self {
            able: report.able,
            total: report.total,
            claimed: report.claimed.0,
            configured: report.configured,
            routed: report.routed,
            has_lost_link: report.has_lost_link,
            disputes: report.disputes,
            last_owner: report.last_owner.and_then(|node| names.node(node).ok()),
            route_target: report.route_target.as_ref().map(|target| target.0.to_string()),
            lvs: report.lvs.map(|lvs| (lvs.working, lvs.failing, lvs.is_down)),
        }
    }

    fn decode(self, names: &Names) -> VipReport {
        VipReport {
            able: self.able,
            total: self.total,
            claimed: VipSet(self.claimed),
            configured: self.configured,
            routed: self.routed,
            has_lost_link: self.has_lost_link,
            disputes: self.disputes,
            last_owner: self.last_owner.and_then(|name| names.node_id(&name).ok()),
            route_target: self.route_target.as_deref().map(sanitize_text).map(AssociationId),
            lvs: self.lvs.map(|(working, failing, is_down)| LvsReport {
                working,
                failing,
                is_down,
            }),
        }
    }
}

/// Reserves the master role for `node` while its daemon restarts, so that voters elect no other node.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireReservation {
    node: String,
    term: u64,
    left_us: u64,
}

impl WireReservation {
    pub(super) fn encode(hold: RestartReservation, names: &Names) -> Result<Self, WireError> {
        Ok(Self { node: names.node(hold.node)?, term: hold.term.0, left_us: micros(hold.left) })
    }

    /// Decodes the reservation of the master role for a restarting node. `None` if that node is not a known member.
    pub(super) fn decode(self, names: &Names) -> Result<Option<RestartReservation>, WireError> {
        let Ok(node) = names.node_id(&self.node) else { return Ok(None) };
        let (term, left) = (bounds::term(self.term)?, bounds::reservation(self.left_us)?);
        Ok(Some(RestartReservation { node, term, left }))
    }
}

#[derive(Debug, Deserialize, Serialize)]
struct WireLease {
    term: u64,
    lease_us: u64,
}

impl WireLease {
    fn decode(self) -> Result<MasterLease, WireError> {
        Ok(MasterLease { term: bounds::term(self.term)?, lease: bounds::lease(self.lease_us)? })
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireElected<'a> {
    term: u64,
    #[serde(borrow)]
    node: Cow<'a, str>,
}

impl<'a> WireElected<'a> {
    pub(super) fn encode(elected: Elected, names: &'a Names) -> Result<Self, WireError> {
        Ok(Self { term: elected.term.0, node: names.node_name(elected.node)?.into() })
    }

    pub(super) fn decode(self, names: &Names) -> Result<Elected, WireError> {
        Ok(Elected { term: bounds::term(self.term)?, node: names.node_id_or_unlisted(&self.node) })
    }
}

impl FromPeer for WireHeartbeat<'_> {
    fn sender_addresses(&self) -> Option<&str> {
        self.at.as_deref()
    }
}

impl<'a> WireHeartbeat<'a> {
    pub(super) fn encode(beat: &Heartbeat, names: &'a Names) -> Result<Self, WireError> {
        let (handshakes, chains) = handshakes::encode(&beat.handshakes);
        let named = |nodes: &Vec<NodeId>| -> Result<Vec<String>, WireError> {
            nodes.iter().map(|node| names.node(*node)).collect()
        };

        Ok(Self {
            at: names.own_addresses(),
            send: beat.send.0,
            sent_at_ns: beat.sent_at.as_nanos(),
            up_for_us: micros(beat.up_for),
            standing: beat.standing.into(),
            digest: beat.digest.to_string().into(),
            contents: (beat.contents != beat.digest).then(|| beat.contents.to_string()),
            loaded: (beat.loaded != beat.digest).then(|| beat.loaded.to_string()),
            loadable: (beat.loadable != beat.loaded).then(|| beat.loadable.to_string()),
            in_sync: beat.in_sync,
            revision: beat.revision.map(|revision| revision.0),
            changed: beat.changed.map(|side| side.as_str().to_owned()),
            lease_us: beat.lease.map(micros),
            lease_limit_us: beat.lease_limit.map(micros),
            expired_certificates: beat
                .expired_certificates
                .as_ref()
                .map(|names| names.iter().map(ToString::to_string).collect()),
            handshakes,
            chains,
            facts: beat.facts.iter().map(WireFact::encode_report).collect(),
            certificate_files: beat.certificate_files.as_ref().map(WireCertificateFiles::encode),
            may_limit_probes: beat.host_facts.may_limit_probes,
            loaded_files: beat.host_facts.loaded_files.map(|digest| digest.to_string()),
            awaits_port_tests: beat.host_facts.awaits_port_tests,
            has_private_configuration: beat.host_facts.has_private_configuration,
            persistence_cookies: beat
                .host_facts
                .persistence_cookies
                .iter()
                .map(ToString::to_string)
                .collect(),
            stopped_unit: beat.host_facts.stopped_unit.as_deref().map(str::to_owned),
            has_unreadable_entries: beat.has_unreadable_entries,
            discovered_inputs: beat.discovered_inputs.as_deref().map(WireInputs::encode),
            shared: (beat.shared != beat.digest).then(|| beat.shared.to_string()),
            reference: beat.reference.map(WireReference::encode),
            admissions: WireAdmission::encode_all(&beat.admissions, names)?,
            preflight_ok: beat.preflight_ok,
            preflight_reason: beat.preflight_reason.as_deref().map(str::to_owned),
            hears: named(&beat.hears)?,
            peers_by_link: beat.peers_by_link.iter().map(named).collect::<Result<_, _>>()?,
            ceiling: beat.ceiling.0,
            groups: beat
                .groups
                .iter()
                .map(|group| WireGroup::encode(group, names))
                .collect::<Result<_, _>>()?,
            take_backs: beat
                .withdrawals
                .iter()
                .map(|withdrawal| WireWithdrawal::encode(withdrawal, names))
                .collect::<Result<_, _>>()?,
            leaves_in_us: beat.leaves_in.map(micros),
            is_terminating: beat.is_terminating,
            declining: beat.declining,
            lacks_arbiter: beat.lacks_arbiter,
            drift_waiver: true,
            assignments: beat.assignments.iter().map(WireAssignment::question).collect(),
            alarms: beat.alarms.iter().map(WireAlarm::encode).collect(),
            director: beat.director.map(|DirectorBeat { connections, complete }| WireDirector {
                connections,
                complete,
            }),
        })
    }

    pub(super) fn decode(self, names: &Names) -> Result<Heartbeat, WireError> {
        let whole = digest(&self.digest)?;
        let loaded = self.loaded.as_deref().map_or(Ok(whole), digest)?;
        // The sender may reach peers that are not in the local membership.
        let members = |nodes: &Vec<String>| -> Vec<NodeId> {
            nodes.iter().filter_map(|name| names.node_id(name).ok()).collect()
        };

        Ok(Heartbeat {
            send: SendNumber(self.send),
            sent_at: Timestamp::from_nanos(self.sent_at_ns),
            up_for: Duration::from_micros(self.up_for_us),
            standing: self.standing.into(),
            digest: whole,
            contents: self.contents.as_deref().map_or(Ok(whole), digest)?,
            loaded,
            loadable: self.loadable.as_deref().map_or(Ok(loaded), digest)?,
            in_sync: self.in_sync,
            revision: self.revision.map(Revision),
            changed: self.changed.as_deref().and_then(ChangedSide::parse),
            lease: self.lease_us.map(bounds::lease).transpose()?,
            lease_limit: self.lease_limit_us.map(Duration::from_micros),
            expired_certificates: self.expired_certificates.map(|names| {
                names.iter().take(MAX_CERTIFICATES).map(|name| sanitize_text(name)).collect()
            }),
            handshakes: handshakes::decode(&self.handshakes, &self.chains),
            facts: facts::decode(&self.facts).collect(),
            certificate_files: self.certificate_files.map(WireCertificateFiles::decode),
            host_facts: HostFacts {
                may_limit_probes: self.may_limit_probes,
                loaded_files: self.loaded_files.as_deref().map(digest).transpose()?,
                awaits_port_tests: self.awaits_port_tests,
                has_private_configuration: self.has_private_configuration,
                persistence_cookies: self
                    .persistence_cookies
                    .iter()
                    .take(MAX_PERSISTENCE_COOKIES)
                    .map(|name| sanitize_text(name))
                    .collect(),
                stopped_unit: self.stopped_unit.filter(|unit| is_plain_unit(unit)).map(Into::into),
            },
            has_unreadable_entries: self.has_unreadable_entries,
            discovered_inputs: self.discovered_inputs.map(|inputs| inputs.decode().into()),
            shared: self.shared.as_deref().map_or(Ok(whole), digest)?,
            reference: self.reference.map(WireReference::decode).transpose()?,
            admissions: WireAdmission::decode_known(self.admissions, names)?,
            preflight_ok: self.preflight_ok,
            preflight_reason: self.preflight_reason.as_deref().map(sanitize_text),
            hears: members(&self.hears),
            peers_by_link: self.peers_by_link.iter().take(MAX_LINKS).map(members).collect(),
            ceiling: bounds::term(self.ceiling)?,
            groups: self
                .groups
                .into_iter()
                .filter(|group| names.knows_group(&group.group))
                .map(|group| group.decode(names))
                .collect::<Result<_, _>>()?,
            withdrawals: WireWithdrawal::decode_known(self.take_backs, names)?,
            leaves_in: self.leaves_in_us.map(Duration::from_micros),
            is_terminating: self.is_terminating,
            declining: self.declining,
            lacks_arbiter: self.lacks_arbiter,
            assignments: WireAssignment::decode_questions(self.assignments),
            alarms: self.alarms.iter().take(MAX_ALARMS).map(WireAlarm::decode).collect(),
            director: self.director.map(|WireDirector { connections, complete }| DirectorBeat {
                connections,
                complete,
            }),
        })
    }
}

impl<'a> WireGroup<'a> {
    fn encode(beat: &GroupBeat, names: &'a Names) -> Result<Self, WireError> {
        Ok(Self {
            group: names.group_name(beat.group)?.into(),
            priority: beat.priority.map(u8::from),
            healthy: beat.healthy,
            failing: beat.failing.as_ref().map(|failure| failure.description.to_string()),
            failure: beat.failing.as_ref().map(WireFailure::encode),
            stalled: beat.stalled,
            departing: beat.departing,
            lacks_answer: beat.lacks_answer,
            holds: beat.holds,
            unserved: beat.unserved,
            mastered: beat
                .mastered
                .map(|held| WireLease { term: held.term.0, lease_us: micros(held.lease) }),
            seen: beat.seen.0,
            elected: beat.elected.map(|elected| WireElected::encode(elected, names)).transpose()?,
            elected_term: beat.elected_term.0,
            vips: beat.vips.as_ref().map(|vips| WireVips::encode(vips, names)),
            stopping: beat.stopping,
            has_arbiter_vote: beat.has_arbiter_vote,
            failing_weight: Some(beat.failing_weight).filter(|it| *it > 0),
            comparison: WireComparison::encode(&beat.comparison),
            loan: WireLoan::encode(beat.loan, names)?,
            passes_checks: beat.passes_checks,
            probe: beat.probe.as_ref().map(WireProbe::encode),
            hold: beat.hold.map(|hold| WireReservation::encode(hold, names)).transpose()?,
        })
    }

    fn decode(self, names: &Names) -> Result<GroupBeat, WireError> {
        Ok(GroupBeat {
            group: names.group_id(&self.group)?,
            priority: self.priority.map(priority).transpose()?,
            healthy: self.healthy,
            failing: self.failure.zip(self.failing).map(|(facts, text)| facts.decode(&text)),
            stalled: self.stalled,
            departing: self.departing,
            lacks_answer: self.lacks_answer,
            holds: self.holds,
            unserved: self.unserved,
            mastered: self.mastered.map(WireLease::decode).transpose()?,
            seen: bounds::term(self.seen)?,
            elected: self.elected.map(|winner| winner.decode(names)).transpose()?,
            elected_term: bounds::term(self.elected_term)?,
            vips: self.vips.map(|vips| vips.decode(names)),
            stopping: self.stopping,
            has_arbiter_vote: self.has_arbiter_vote,
            failing_weight: self.failing_weight.unwrap_or_default(),
            comparison: self.comparison.unwrap_or_default().decode()?,
            loan: self.loan.unwrap_or_default().decode(names),
            passes_checks: self.passes_checks,
            probe: self.probe.and_then(WireProbe::decode),
            hold: self.hold.map(|hold| hold.decode(names)).transpose()?.flatten(),
        })
    }
}

/// Whether a unit's name is safe to print in a command that an operator will run.
fn is_plain_unit(name: &str) -> bool {
    name.len() <= 255
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "@:._-".contains(letter))
}
