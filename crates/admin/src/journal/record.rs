//! Journal records, and the conversion of the core's events to records.

use serde::Serialize;
use serde_json::{Map, Value, json};
use vipward_core::{
    AlarmName, ArbiterVote, Cause, DenialReason, Drill, Event, EventKind, Exception, Failover,
    GroupId, Membership, NodeId, PullOutcome, RoleName, Term, Voters,
};
use vipward_sys::redaction::Redacted;

use crate::names::Names;

/// The event that is logged as a warning, because no alarm outlasts the daemon that reports it.
const SUCCESSOR_DIFFERS: &str = "successor-differs";

/// An event to be written. [`Journal::write`](super::Journal::write) adds the sequence number and timestamp.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    event: &'static str,
    group: Option<String>,
    term: Option<u64>,
    cause: Option<&'static str>,
    fields: Map<String, Value>,
    /// The time of the event, if it is earlier than the time of writing.
    at: Option<jiff::Timestamp>,
}

/// The fields that are added to a record when it is written.
pub(super) struct Stamp<'a> {
    pub(super) seq: u64,
    pub(super) node: &'a str,
    pub(super) boot: &'a str,
}

/// The serialized record. Fields that do not apply to the event are omitted.
#[derive(Serialize)]
struct Line<'a> {
    seq: u64,
    at: String,
    node: &'a str,
    boot: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    event: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'a str>,
    #[serde(flatten)]
    fields: &'a Map<String, Value>,
}

impl Record {
    /// Creates a record with the given event name and no group.
    #[must_use]
    pub fn new(event: &'static str) -> Self {
        Self { event, group: None, term: None, cause: None, fields: Map::new(), at: None }
    }

    /// The event's name.
    pub(super) fn event(&self) -> &'static str {
        self.event
    }

    /// Sets the time of the event. Wall-clock time is only displayed, and never used for decisions.
    #[must_use]
    pub fn happened_at(mut self, at: std::time::SystemTime) -> Self {
        self.at = jiff::Timestamp::try_from(at).ok();
        self
    }

    /// Adds a field, unless the value is null.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        if !value.is_null() {
            self.fields.insert(key.to_owned(), value);
        }
        self
    }

    /// Adds the public `reason`, and its form for operators as `details`, which the read-only port omits.
    #[must_use]
    pub fn with_reason(self, reason: Option<&Redacted>) -> Self {
        self.with("reason", reason.map(Redacted::public))
            .with("details", reason.and_then(Redacted::details))
    }

    /// Adds a field, unless the record already has it.
    #[must_use]
    pub fn with_default(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.fields.entry(key.to_owned()).or_insert_with(|| value.into());
        self
    }

    /// Sets the group that the record concerns.
    #[must_use]
    pub fn of_group(mut self, group: &str) -> Self {
        self.group = Some(group.to_owned());
        self
    }

    /// The daemon started.
    #[must_use]
    pub fn started(version: &str) -> Self {
        Self::new("started").with("version", version).with("pid", std::process::id())
    }

    /// The daemon is stopping for the given reason.
    #[must_use]
    pub fn stopped(reason: &str) -> Self {
        Self::new("stopped").with("reason", reason)
    }

    /// An alarm was raised. I/O adapters use this for alarms that the core does not raise.
    #[must_use]
    pub fn alarm_raised(name: &str, message: &str) -> Self {
        Self::new("alarm-raised").with("name", name).with("message", message)
    }

    /// An alarm was cleared.
    #[must_use]
    pub fn alarm_cleared(name: &str) -> Self {
        Self::new("alarm-cleared").with("name", name)
    }

    /// Converts an event of the core.
    #[must_use]
    pub fn from_event(event: &Event, names: &Names) -> Self {
        let mut record = describe(event, names);
        record.group = event.group.map(|group| names.group(group).to_owned()).or(record.group);
        record.term = event.term.map(|term| term.0).or(record.term);
        record.cause = event.cause.map(Cause::as_str).or(record.cause);
        record
    }

    /// Creates an I/O adapter's record, with the group, term and cause for which the core requested the work.
    #[must_use]
    pub fn with_context(
        group: Option<GroupId>,
        term: Option<Term>,
        cause: Option<Cause>,
        names: &Names,
        event: &'static str,
    ) -> Self {
        Self {
            group: group.map(|group| names.group(group).to_owned()),
            term: term.map(|term| term.0),
            cause: cause.map(Cause::as_str),
            ..Self::new(event)
        }
    }

    /// Returns a `journal-untold` line: the placeholder for a node whose journal could not be fetched.
    #[must_use]
    pub fn unavailable_line(node: &str, why: &str) -> String {
        let stamp = Stamp { seq: 0, node, boot: "" };
        Self::new("journal-untold").with("reason", why).line(&stamp)
    }

    /// The user `by` issued an operator command.
    #[must_use]
    pub fn operator_command(order: &'static str, by: &str) -> Self {
        Self::new("ordered").with("order", order).with("by", by)
    }

    /// A placeholder for `lost` missing records.
    #[must_use]
    pub fn gap(lost: u64) -> Self {
        Self::new("journal-gap").with("lost", lost)
    }

    /// Writes the record to the log, for operators who do not read the journal.
    pub(super) fn log(&self, seq: u64) {
        let Self { event, group, term, cause, fields, at: _ } = self;
        let detail = serde_json::to_string(fields).unwrap_or_default();
        if *event == SUCCESSOR_DIFFERS {
            tracing::warn!(target: "vipward::journal", seq, group, term, cause, %detail, "{event}");
        } else {
            tracing::info!(target: "vipward::journal", seq, group, term, cause, %detail, "{event}");
        }
    }

    pub(super) fn line(&self, stamp: &Stamp<'_>) -> String {
        let line = Line {
            seq: stamp.seq,
            at: format!("{:.3}", self.at.unwrap_or_else(jiff::Timestamp::now)),
            node: stamp.node,
            boot: stamp.boot,
            group: self.group.as_deref(),
            term: self.term,
            event: self.event,
            cause: self.cause,
            fields: &self.fields,
        };
        // A map with text keys always serialises; an empty object would only be a lost line.
        serde_json::to_string(&line).unwrap_or_else(|_| "{}".to_owned())
    }
}

fn describe(event: &Event, names: &Names) -> Record {
    let node = |node: NodeId| names.node(node);
    let address = |address| event.group.map(|group| names.address(group, address));

    match &event.kind {
        EventKind::StandingChanged { from, to, reason } => {
            changed("standing-changed", from.as_str(), to.as_str(), reason)
        }
        EventKind::RoleChanged { from, to, reason } => {
            changed("role-changed", RoleName::as_str(*from), RoleName::as_str(*to), reason)
        }
        EventKind::VoteGranted { candidate, exception } => Record::new("vote-granted")
            .with("candidate", node(*candidate))
            .with("exception", exception.map(Exception::as_str)),
        EventKind::VoteDenied { candidate, reason } => denied(node(*candidate), *reason, names),
        EventKind::CallStarted { call, operation, address: changed, reason } => {
            Record::new("call-started")
                .with("call_id", call.0)
                .with("operation", *operation)
                .with("address", changed.and_then(address))
                .with("reason", Some(*reason).filter(|reason| !reason.is_empty()))
        }
        EventKind::CallFinished {
            call,
            operation,
            address: changed,
            outcome,
            detail,
            request_id,
            took,
        } => Record::new("call-finished")
            .with("call_id", call.0)
            .with("operation", *operation)
            .with("address", changed.and_then(address))
            .with("outcome", *outcome)
            .with("detail", detail.as_deref())
            .with("request_id", request_id.as_deref())
            .with("ms", millis(*took)),
        EventKind::KernelChanged { address: changed, presence, reason } => {
            Record::new("kernel-changed")
                .with("address", address(*changed))
                .with("kernel", presence.as_str())
                .with("reason", *reason)
        }
        EventKind::OwnershipChanged { address: changed, ownership, holder, reason } => {
            Record::new("ownership-changed")
                .with("address", address(*changed))
                .with("ownership", ownership.as_str())
                .with("holder", holder.as_ref().map(|holder| names.holder(holder)))
                .with("reason", *reason)
        }
        EventKind::ArbiterChanged { vote, reason } => {
            let (vote, holder) = match vote {
                ArbiterVote::Free => ("free", None),
                ArbiterVote::Held { node, .. } => ("held", Some(&**node)),
            };
            Record::new("arbiter-changed")
                .with("vote", vote)
                .with("holder", holder)
                .with("reason", *reason)
        }
        EventKind::PeerUp { peer, boot } => {
            Record::new("peer-up").with("peer", node(*peer)).with("peer_boot", boot.to_string())
        }
        EventKind::PeerDown { peer, reason } => {
            Record::new("peer-down").with("peer", node(*peer)).with("reason", *reason)
        }
        EventKind::LinkUp { peer, link } => on_link("link-up", names, *peer, *link),
        EventKind::LinkDown { peer, link } => on_link("link-down", names, *peer, *link),
        EventKind::CheckChanged { check, state } => Record::new("check-changed")
            .with("check", names.check(*check))
            .with("state", state.as_str()),
        EventKind::ConfigDrift { peer, equal } => {
            Record::new("config-drift").with("peer", node(*peer)).with("equal", *equal)
        }
        EventKind::ReferenceSet { version, digest, by } => Record::new("reference-set")
            .with("version", format!("{}.{}", version.term.0, version.count))
            .with("digest", digest.to_string())
            .with("by", by.map(node)),
        EventKind::Admitted { node: admitted, digest } => {
            Record::new("admitted").with("peer", node(*admitted)).with("digest", digest.to_string())
        }
        EventKind::PullFinished { from, outcome } => pulled(node(*from), outcome),
        EventKind::PlaceKept { node: kept, left } => {
            Record::new("place-kept").with("peer", node(*kept)).with("ms", millis(*left))
        }
        EventKind::HoldRefused { reason } => Record::new("hold-refused").with("reason", *reason),
        EventKind::SuccessorDiffers { node: successor } => {
            Record::new(SUCCESSOR_DIFFERS).with("peer", node(*successor))
        }
        EventKind::VotersChanged { membership: Membership { voters, former } } => {
            let names = |voters: &Voters| -> Vec<String> {
                voters.iter().map(|(name, at)| format!("{name} {at}")).collect()
            };
            Record::new("voters-changed")
                .with("voters", names(voters))
                .with("former", former.first().map(names))
        }
        EventKind::HandoverRefused { reason } => {
            Record::new("handover-refused").with("reason", &**reason)
        }
        EventKind::DrillStarted { drill, .. } => of_drill("drill-started", drill, names),
        EventKind::DrillStruck { drill } => of_drill("drill-struck", drill, names),
        EventKind::DrillEnded { drill } => of_drill("drill-ended", drill, names),
        EventKind::DrillFinished { drill, end } => {
            let outage = end.and_then(|end| end.outage);
            of_drill("drill-finished", drill, names)
                .with("verdict", end.map_or("abandoned", |end| end.verdict.as_str()))
                .with("report", end.map(|end| end.report.to_string()))
                .with("outage_ms", outage.map(millis))
        }
        EventKind::PreventionDecided { signal, outcome, to, reason } => {
            Record::new("prevention-decided")
                .with("signal", signal.as_str())
                .with("outcome", outcome.as_str())
                .with("to", to.map(node))
                .with("reason", &**reason)
        }
        EventKind::AlarmRaised { name, message } => {
            let raised = Record::alarm_raised(name.as_str(), message);
            about(raised.with("severity", name.severity().as_str()), *name, names)
        }
        EventKind::AlarmCleared { name } => {
            about(Record::alarm_cleared(name.as_str()), *name, names)
        }
        EventKind::FailoverFinished(failover) => of_failover("failover-finished", failover, names),
        EventKind::FailoverIncomplete(failover) => {
            of_failover("failover-incomplete", failover, names)
        }
        EventKind::MasterElected { from, to } => {
            Record::new("master-elected").with("from", from.map(node)).with("to", node(*to))
        }
    }
}

fn of_drill(event: &'static str, drill: &Drill, names: &Names) -> Record {
    Record::new(event)
        .with("drill", vipward_config::drill_id(drill.asked_at, drill.kind))
        .with("fault", drill.kind.as_str())
        .with("peer", names.node(drill.node))
}

fn changed(event: &'static str, from: &str, to: &str, reason: &str) -> Record {
    Record::new(event).with("from", from).with("to", to).with("reason", reason)
}

fn pulled(from: &str, outcome: &PullOutcome) -> Record {
    let (word, detail, files) = match outcome {
        PullOutcome::Applied { files } => ("ok", None, Some(*files)),
        PullOutcome::Failed { what } => ("failed", Some(&**what), None),
    };
    let record = Record::new("pull-finished").with("peer", from).with("outcome", word);
    record.with("detail", detail).with("files", files)
}

fn denied(candidate: &str, reason: DenialReason, names: &Names) -> Record {
    let record =
        Record::new("vote-denied").with("candidate", candidate).with("reason", reason.as_str());
    match reason {
        DenialReason::PromisedToMaster(node)
        | DenialReason::PromisedToCandidate(node)
        | DenialReason::Reserved(node) => record.with("promised_to", names.node(node)),
        DenialReason::Standing(standing) => record.with("standing", standing.as_str()),
        DenialReason::ReferenceHeard(node) => record.with("heard", names.node(node)),
        DenialReason::Muted
        | DenialReason::Digest
        | DenialReason::TermTooLow
        | DenialReason::BetterCandidate
        | DenialReason::NotAMember
        | DenialReason::LeaseNotDurable
        | DenialReason::Withdrawn => record,
    }
}

fn on_link(event: &'static str, names: &Names, peer: NodeId, link: vipward_core::LinkId) -> Record {
    Record::new(event)
        .with("peer", names.node(peer))
        .with("link", link.0)
        .with("link_address", names.link(peer, link))
}

/// Adds the group, address or peer that the alarm concerns.
fn about(record: Record, name: AlarmName, names: &Names) -> Record {
    let of = |record: Record, group: GroupId| record.of_group(names.group(group));
    match name {
        AlarmName::NoMajority(group)
        | AlarmName::MovesExhausted(group)
        | AlarmName::NoCandidate(group)
        | AlarmName::NotServing(group)
        | AlarmName::VipUnreachable(group)
        | AlarmName::ProbeUnanswered(group)
        | AlarmName::NoStandby(group, _) => of(record, group),
        AlarmName::ClaimFailing(group, address)
        | AlarmName::AddressFight(group, address)
        | AlarmName::AddressTaken(group, address)
        | AlarmName::KernelAddress(group, address) => {
            of(record, group).with("address", names.address(group, address))
        }
        AlarmName::ConfigDrift(peer)
        | AlarmName::DuplicateNode(peer)
        | AlarmName::ImplausibleNode(peer)
        | AlarmName::Refused(peer)
        | AlarmName::LinkDown(peer)
        | AlarmName::Clock(peer) => record.with("peer", names.node(peer)),
        AlarmName::RedundancyLost
        | AlarmName::Preflight
        | AlarmName::StateNotWritable
        | AlarmName::Quarantined
        | AlarmName::PullFailed
        | AlarmName::ConfigPulled
        | AlarmName::ConfigUnapplied
        | AlarmName::ConfigUnreadable
        | AlarmName::Certificate
        | AlarmName::ServiceCertificate
        | AlarmName::CheckTarget
        | AlarmName::CheckBlind
        | AlarmName::FirewallLock
        | AlarmName::AddressPending
        | AlarmName::ArbiterSlow
        | AlarmName::HookFailed
        | AlarmName::VotersChanging
        | AlarmName::Unlisted
        | AlarmName::LinkAddress
        | AlarmName::AddressConflict
        | AlarmName::AdminCrowded
        | AlarmName::Lvs
        | AlarmName::LvsServers
        | AlarmName::LvsTooFew
        | AlarmName::LvsRealServer
        | AlarmName::LvsTable
        | AlarmName::LvsDisagreement
        | AlarmName::Seamless
        | AlarmName::CrashLoop
        | AlarmName::InstanceEvent(_)
        | AlarmName::Declining(_)
        | AlarmName::Capacity
        | AlarmName::ReloadRefused => record,
    }
}

fn of_failover(event: &'static str, failover: &Failover, names: &Names) -> Record {
    let stage = |stage: Option<std::time::Duration>| stage.map(millis);
    let record = Record {
        term: Some(failover.term.0),
        cause: failover.cause.map(Cause::as_str),
        ..Record::new(event).of_group(names.group(failover.group))
    };
    record
        .with("from", failover.from.map(|node| names.node(node)))
        .with("to", names.node(failover.to))
        .with("detect_ms", stage(failover.detect))
        .with("elect_ms", stage(failover.elect))
        .with("claim_ms", stage(failover.claim))
        .with("verify_ms", stage(failover.verify))
}

/// Milliseconds with three decimals: a number that JSON prints short.
fn millis(duration: std::time::Duration) -> Value {
    let micros = u32::try_from(duration.as_micros()).unwrap_or(u32::MAX);
    json!(f64::from(micros) / 1000.0)
}
