//! Alarms and their severities. Their names are a stable interface that other programs read.

use std::mem::discriminant;

use crate::protocol::input::ProblemSource;
use crate::protocol::types::{AddressId, GroupId, NodeId};

/// The kind of an alarm, with the group, address or node that the alarm is about.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum AlarmName {
    /// There is no quorum, so no failover is possible.
    NoMajority(GroupId),
    /// A voter is unreachable. After one more failure, no failover is possible.
    RedundancyLost,
    /// The preflight, a periodic test that this node could claim its VIPs, is failing.
    Preflight,
    /// Cloud API calls for an address keep failing.
    ClaimFailing(GroupId, AddressId),
    /// Something repeatedly reassigns a VIP away from the master.
    AddressFight(GroupId, AddressId),
    /// A different host announces a layer 2 VIP that this node serves.
    AddressConflict,
    /// A VIP was reassigned away from the master, and claimed back, several times within an hour.
    AddressTaken(GroupId, AddressId),
    /// An address cannot be added to or removed from the kernel.
    KernelAddress(GroupId, AddressId),
    /// The group has changed its master as often as `moves_per_hour` allows.
    MovesExhausted(GroupId),
    /// The node's state, such as its election terms, cannot be written to disk.
    StateNotWritable,
    /// The configuration of a node in service differs from the reference configuration.
    ConfigDrift(NodeId),
    /// This node's configuration differs from the reference configuration, so it is not eligible to become master.
    Quarantined,
    /// No load balancer is eligible to become master of the group.
    NoCandidate(GroupId),
    /// This node's attempt to fetch and apply the master's configuration failed.
    PullFailed,
    /// This node is running configuration files that it recently fetched from a peer.
    ConfigPulled,
    /// This node's load balancer is not running the configuration that is on disk.
    ConfigUnapplied,
    /// A part of this node's configuration cannot be read.
    ConfigUnreadable,
    /// Two processes use the same node name.
    DuplicateNode(NodeId),
    /// A peer sends impossible values, such as a term that no election can have reached, and is ignored.
    ImplausibleNode(NodeId),
    /// A TLS certificate for the links between nodes is rejected, or soon will be.
    Certificate,
    /// A membership change is not completing.
    VotersChanging,
    /// An address or group that was added to the configuration is still not served, usually because peers lack it.
    AddressPending,
    /// The arbiter's storage is so slow that, if the standby failed, the master's lease would expire before the master
    /// could get the arbiter's vote.
    ArbiterSlow,
    /// Peers do not list this node as a cluster member.
    Unlisted,
    /// Clients are not served: the owner of the addresses is failing, or an outage has persisted for any other reason.
    NotServing(GroupId),
    /// No standby can take over from this master. The alarm does not page if all standbys are in maintenance.
    NoStandby(GroupId, Severity),
    /// This node and a peer reject each other's messages.
    Refused(NodeId),
    /// The configuration file on disk was rejected, and is not the active one.
    ReloadRefused,
    /// A peer's clock differs from this node's.
    Clock(NodeId),
    /// The read-only admin port has reached its connection limit.
    AdminCrowded,
    /// A peer is reachable, but not on every link.
    LinkDown(NodeId),
    /// An IP address on which this node should listen for its peers is not configured on this machine.
    LinkAddress,
    /// Connections through LVS would not survive a failover.
    Lvs,
    /// The cloud has announced that this machine will or may be interrupted.
    InstanceEvent(Severity),
    /// This machine is degraded by a local problem, such as disk errors, rather than by load.
    Declining(Severity),
    /// This machine is overloaded. A switchover would not help, because the load follows the VIPs.
    Capacity,
    /// The servers in LVS differ from those in its configuration file.
    LvsServers,
    /// A managed LVS service has fewer usable servers than its minimum.
    LvsTooFew,
    /// vipward cannot keep the kernel's LVS table in line with the services that it manages.
    LvsTable,
    /// The LVS directors have long disagreed about which real servers are usable.
    LvsDisagreement,
    /// The tunnel between the load balancers of a `seamless` group is unusable, so a planned move would
    /// break connections.
    Seamless,
    /// The load balancer keeps failing, but clients and checks do not notice because connections are
    /// tunnelled to a peer.
    CrashLoop,
    /// This node's end-to-end probe of the group's VIP keeps failing.
    VipUnreachable(GroupId),
    /// This node cannot send its end-to-end probe to the group's VIP, or the VIP has never responded to the probe.
    ProbeUnanswered(GroupId),
    /// The load balancer's certificate has expired, or is about to.
    ServiceCertificate,
    /// A health check connects to a VIP, and so may test a different node.
    CheckTarget,
    /// A health check passes without evidence that the service works.
    CheckBlind,
    /// nftables was locked for so long that the rule that allows traffic to layer 2 VIPs expired before its renewal.
    FirewallLock,
    /// A hook or webhook cannot run, or has failed.
    HookFailed,
}

/// The urgency of an alarm. Sorts most urgent first.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Severity {
    /// Needs attention immediately: clients are not served, or a failover would fail.
    Page,
    /// Needs attention within a day.
    Ticket,
    /// Needs attention only if it persists.
    Note,
}

impl Severity {
    /// Every severity, most urgent first.
    pub const ALL: [Self; 3] = [Self::Page, Self::Ticket, Self::Note];

    /// The name used in JSON documents, metrics and hooks.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl ProblemSource {
    /// The alarm that reports problems from this source.
    pub(crate) fn alarm(self) -> AlarmName {
        match self {
            Self::Certificates => AlarmName::Certificate,
            Self::LinkAddresses => AlarmName::LinkAddress,
            Self::File => AlarmName::ReloadRefused,
            Self::ReadOnlyPort => AlarmName::AdminCrowded,
            Self::Announcements => AlarmName::AddressConflict,
            Self::Servers => AlarmName::LvsServers,
            Self::LvsTooFew => AlarmName::LvsTooFew,
            Self::LvsTable => AlarmName::LvsTable,
            Self::LvsDisagreement => AlarmName::LvsDisagreement,
            Self::Bridge => AlarmName::Seamless,
            Self::CrashLoop => AlarmName::CrashLoop,
            Self::Probe(group) => AlarmName::VipUnreachable(group),
            Self::ProbePath(group) => AlarmName::ProbeUnanswered(group),
            Self::ServiceCertificates => AlarmName::ServiceCertificate,
            Self::CheckTargets => AlarmName::CheckTarget,
            Self::ExcusedChecks => AlarmName::CheckBlind,
            Self::FirewallLock => AlarmName::FirewallLock,
            Self::Hooks => AlarmName::HookFailed,
        }
    }
}

impl AlarmName {
    /// One alarm of each kind, with the first group, address or node as its subject, and with its initial severity.
    pub const ALL: [Self; 49] = {
        let (group, address, node) = (GroupId(0), AddressId(0), NodeId(0));
        [
            Self::NotServing(group),
            Self::VipUnreachable(group),
            Self::NoCandidate(group),
            Self::ClaimFailing(group, address),
            Self::AddressFight(group, address),
            Self::AddressConflict,
            Self::LvsTooFew,
            Self::NoMajority(group),
            Self::NoStandby(group, Severity::Page),
            Self::RedundancyLost,
            Self::LinkAddress,
            Self::LinkDown(node),
            Self::AddressTaken(group, address),
            Self::Refused(node),
            Self::Unlisted,
            Self::Preflight,
            Self::Quarantined,
            Self::MovesExhausted(group),
            Self::KernelAddress(group, address),
            Self::StateNotWritable,
            Self::AddressPending,
            Self::ArbiterSlow,
            Self::ReloadRefused,
            Self::ConfigDrift(node),
            Self::ConfigUnreadable,
            Self::PullFailed,
            Self::DuplicateNode(node),
            Self::ImplausibleNode(node),
            Self::Certificate,
            Self::ServiceCertificate,
            Self::CheckTarget,
            Self::CheckBlind,
            Self::FirewallLock,
            Self::HookFailed,
            Self::ProbeUnanswered(group),
            Self::Lvs,
            Self::LvsTable,
            Self::LvsDisagreement,
            Self::Seamless,
            Self::CrashLoop,
            Self::InstanceEvent(Severity::Ticket),
            Self::Declining(Severity::Ticket),
            Self::Capacity,
            Self::ConfigPulled,
            Self::ConfigUnapplied,
            Self::VotersChanging,
            Self::Clock(node),
            Self::AdminCrowded,
            Self::LvsServers,
        ]
    };

    /// The alarm's severity.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::NotServing(_)
            | Self::VipUnreachable(_)
            | Self::NoCandidate(_)
            | Self::ClaimFailing(..)
            | Self::AddressFight(..)
            | Self::AddressConflict
            | Self::LvsTooFew
            | Self::NoMajority(_) => Severity::Page,
            Self::RedundancyLost
            | Self::LinkAddress
            | Self::LinkDown(_)
            | Self::AddressTaken(..)
            | Self::Refused(_)
            | Self::Unlisted
            | Self::Preflight
            | Self::Quarantined
            | Self::MovesExhausted(_)
            | Self::KernelAddress(..)
            | Self::StateNotWritable
            | Self::ReloadRefused
            | Self::AddressPending
            | Self::ArbiterSlow
            | Self::ConfigDrift(_)
            | Self::ConfigUnreadable
            | Self::PullFailed
            | Self::DuplicateNode(_)
            | Self::ImplausibleNode(_)
            | Self::Certificate
            | Self::ServiceCertificate
            | Self::CheckTarget
            | Self::CheckBlind
            | Self::FirewallLock
            | Self::HookFailed
            | Self::ProbeUnanswered(_)
            | Self::Lvs
            | Self::LvsTable
            | Self::LvsDisagreement
            | Self::Seamless
            | Self::CrashLoop
            | Self::Capacity => Severity::Ticket,
            Self::NoStandby(_, severity)
            | Self::InstanceEvent(severity)
            | Self::Declining(severity) => severity,
            Self::ConfigPulled
            | Self::ConfigUnapplied
            | Self::VotersChanging
            | Self::Clock(_)
            | Self::AdminCrowded
            | Self::LvsServers => Severity::Note,
        }
    }

    /// The same alarm with each other severity. Empty if its severity is fixed.
    pub fn other_severities(self) -> impl Iterator<Item = Self> {
        let variants = move |severity| {
            let no_standby = self.group().map(|group| Self::NoStandby(group, severity));
            [Self::InstanceEvent(severity), Self::Declining(severity)].into_iter().chain(no_standby)
        };
        let all = Severity::ALL.into_iter().flat_map(variants);
        all.filter(move |it| *it != self && discriminant(it) == discriminant(&self))
    }

    /// The affected group, if any.
    #[must_use]
    pub fn group(self) -> Option<GroupId> {
        match self {
            Self::NoMajority(group)
            | Self::ClaimFailing(group, _)
            | Self::AddressFight(group, _)
            | Self::AddressTaken(group, _)
            | Self::KernelAddress(group, _)
            | Self::MovesExhausted(group)
            | Self::NoCandidate(group)
            | Self::NotServing(group)
            | Self::VipUnreachable(group)
            | Self::ProbeUnanswered(group)
            | Self::NoStandby(group, _) => Some(group),
            Self::RedundancyLost
            | Self::Preflight
            | Self::StateNotWritable
            | Self::ConfigDrift(_)
            | Self::Quarantined
            | Self::PullFailed
            | Self::ConfigPulled
            | Self::ConfigUnapplied
            | Self::ConfigUnreadable
            | Self::DuplicateNode(_)
            | Self::ImplausibleNode(_)
            | Self::Certificate
            | Self::ServiceCertificate
            | Self::CheckTarget
            | Self::CheckBlind
            | Self::FirewallLock
            | Self::HookFailed
            | Self::VotersChanging
            | Self::Unlisted
            | Self::Refused(_)
            | Self::ReloadRefused
            | Self::AddressPending
            | Self::ArbiterSlow
            | Self::LinkDown(_)
            | Self::LinkAddress
            | Self::AddressConflict
            | Self::AdminCrowded
            | Self::Lvs
            | Self::LvsTable
            | Self::LvsDisagreement
            | Self::Seamless
            | Self::CrashLoop
            | Self::LvsServers
            | Self::LvsTooFew
            | Self::InstanceEvent(_)
            | Self::Declining(_)
            | Self::Capacity
            | Self::Clock(_) => None,
        }
    }

    /// The name used in the status, the event log and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
