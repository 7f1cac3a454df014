//! Alarms and their severities. Their names are a stable interface that other programs read.

use std::mem::discriminant;
use std::sync::Arc;

use crate::protocol::drill::Drill;
use crate::protocol::types::{AddressId, GroupId, NodeId};

/// Defines [`AlarmName`] from rows of the form `Name(subjects) => severity`. An alarm that has a severity among its
/// subjects can change it, and its row gives the initial one.
macro_rules! alarms {
    ($($(#[$doc:meta])* $name:ident $(($($field:ident: $subject:ty),*))? => $severity:ident,)*) => {
        /// The kind of an alarm, with the group, address or node that the alarm is about.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
        #[strum(serialize_all = "kebab-case")]
        pub enum AlarmName {
            $($(#[$doc])* $name $(($($subject),*))?,)*
        }

        impl AlarmName {
            /// One alarm of each kind, with the first group, address or node as its subject, and with its initial
            /// severity.
            pub fn all() -> impl Iterator<Item = Self> {
                [$(Self::$name $(($(<$subject>::initial(Severity::$severity)),*))?),*].into_iter()
            }

            /// The alarm's severity.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$name $(($($field),*))? => {
                        None $($(.or($field.severity()))*)?.unwrap_or(Severity::$severity)
                    })*
                }
            }

            /// The affected group, if any.
            #[must_use]
            pub fn group(self) -> Option<GroupId> {
                match self {
                    $(Self::$name $(($($field),*))? => None $($(.or($field.group()))*)?,)*
                }
            }
        }
    };
}

alarms! {
    /// There is no quorum, so no failover is possible.
    NoMajority(group: GroupId) => Page,
    /// A voter is unreachable. After one more failure, no failover is possible.
    RedundancyLost => Ticket,
    /// The preflight, a periodic test that this node could claim its VIPs, is failing.
    Preflight => Ticket,
    /// Cloud API calls for an address keep failing.
    ClaimFailing(group: GroupId, address: AddressId) => Page,
    /// Something repeatedly reassigns a VIP away from the master.
    AddressFight(group: GroupId, address: AddressId) => Page,
    /// A different host announces a layer 2 VIP that this node serves.
    AddressConflict => Page,
    /// A VIP was reassigned away from the master, and claimed back, several times within an hour.
    AddressTaken(group: GroupId, address: AddressId) => Ticket,
    /// An address cannot be added to or removed from the kernel.
    KernelAddress(group: GroupId, address: AddressId) => Ticket,
    /// The group has changed its master as often as `moves_per_hour` allows.
    MovesExhausted(group: GroupId) => Ticket,
    /// The node's state, such as its election terms, cannot be written to disk.
    StateNotWritable => Ticket,
    /// The configuration of a node in service differs from the reference configuration.
    ConfigDrift(node: NodeId) => Ticket,
    /// This node's configuration differs from the reference configuration, so it is not eligible to become master.
    Quarantined => Ticket,
    /// No load balancer is eligible to become master of the group.
    NoCandidate(group: GroupId) => Page,
    /// This node's attempt to fetch and apply the master's configuration failed.
    PullFailed => Ticket,
    /// This node is running configuration files that it recently fetched from a peer.
    ConfigPulled => Note,
    /// This node's load balancer is not running the configuration that is on disk.
    ConfigUnapplied => Note,
    /// A part of this node's configuration cannot be read.
    ConfigUnreadable => Ticket,
    /// Two processes use the same node name.
    DuplicateNode(node: NodeId) => Ticket,
    /// A peer sends impossible values, such as a term that no election can have reached, and is ignored.
    ImplausibleNode(node: NodeId) => Ticket,
    /// A TLS certificate for the links between nodes is rejected, or soon will be.
    Certificate => Ticket,
    /// A membership change is not completing.
    VotersChanging => Note,
    /// An address or group that was added to the configuration is still not served, usually because peers lack it.
    AddressPending => Ticket,
    /// The arbiter's storage is so slow that, if the standby failed, the master's lease would expire before the master
    /// could get the arbiter's vote.
    ArbiterSlow => Ticket,
    /// Peers do not list this node as a cluster member.
    Unlisted => Ticket,
    /// Clients are not served: the owner of the addresses is failing, or an outage has persisted for any other reason.
    NotServing(group: GroupId) => Page,
    /// The group is at risk, usually because no standby can take over or would serve as well as the master.
    NoStandby(group: GroupId, severity: Severity) => Page,
    /// This node and a peer reject each other's messages.
    Refused(node: NodeId) => Ticket,
    /// The configuration file on disk was rejected, and is not the active one.
    ReloadRefused => Ticket,
    /// A peer's clock differs from this node's.
    Clock(node: NodeId) => Note,
    /// The read-only admin port has reached its connection limit.
    AdminCrowded => Note,
    /// A peer is reachable, but not on every link.
    LinkDown(node: NodeId) => Ticket,
    /// An IP address on which this node should listen for its peers is not configured on this machine.
    LinkAddress => Ticket,
    /// Connections through LVS would not survive a failover.
    Lvs => Ticket,
    /// The cloud has announced that this machine will or may be interrupted.
    InstanceEvent(severity: Severity) => Ticket,
    /// This machine is degraded by a local problem, such as disk errors, rather than by load.
    Declining(severity: Severity) => Ticket,
    /// This machine is overloaded. A switchover would not help, because the load follows the VIPs.
    Capacity => Ticket,
    /// The servers in LVS differ from those in its configuration file.
    LvsServers => Note,
    /// A managed LVS service has fewer usable servers than its minimum.
    LvsTooFew => Page,
    /// A real server fails its check, or completes no handshake with its clients.
    LvsRealServer => Ticket,
    /// vipward cannot keep the kernel's LVS table in line with the services that it manages.
    LvsTable => Ticket,
    /// The LVS directors have long disagreed about which real servers are usable.
    LvsDisagreement => Ticket,
    /// The tunnel between the load balancers of a `seamless` group is unusable, so a planned move would
    /// break connections.
    Seamless => Ticket,
    /// The load balancer keeps failing, but clients and checks do not notice because connections are
    /// tunnelled to a peer.
    CrashLoop => Ticket,
    /// This node's end-to-end probe of the group's VIP keeps failing.
    VipUnreachable(group: GroupId) => Page,
    /// This node cannot send its end-to-end probe to the group's VIP, or the VIP has never responded to the probe.
    ProbeUnanswered(group: GroupId) => Ticket,
    /// The load balancer's certificate has expired, or is about to.
    ServiceCertificate => Ticket,
    /// A health check connects to a VIP, and so may test a different node.
    CheckTarget => Ticket,
    /// A health check passes without evidence that the service works.
    CheckBlind => Ticket,
    /// nftables was locked for so long that the rule that allows traffic to layer 2 VIPs expired before its renewal.
    FirewallLock => Ticket,
    /// A hook or webhook cannot run, or has failed.
    HookFailed => Ticket,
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

/// The start or the end of an alarm, for the webhooks.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct AlarmNotification {
    /// The alarm, with the severity that was last reported.
    pub name: AlarmName,
    /// The alarm's message when its start was reported.
    pub message: Arc<str>,
    /// The highest severity with which the alarm has been reported.
    pub peak: Severity,
    /// Whether this is the alarm's end.
    pub has_ended: bool,
    /// The drill in progress, if any.
    pub drill: Option<Drill>,
}

impl AlarmName {
    /// The group whose clients are not served, if that is what the alarm reports.
    pub(crate) fn unserved_group(self) -> Option<GroupId> {
        self.group().filter(|_| matches!(self, Self::NotServing(_) | Self::VipUnreachable(_)))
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

    /// The name used in the status, the event log and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A field of an alarm.
trait Subject: Sized {
    fn initial(severity: Severity) -> Self;

    fn group(self) -> Option<GroupId> {
        None
    }

    fn severity(self) -> Option<Severity> {
        None
    }
}

impl Subject for GroupId {
    fn initial(_: Severity) -> Self {
        Self(0)
    }

    fn group(self) -> Option<GroupId> {
        Some(self)
    }
}

impl Subject for AddressId {
    fn initial(_: Severity) -> Self {
        Self(0)
    }
}

impl Subject for NodeId {
    fn initial(_: Severity) -> Self {
        Self(0)
    }
}

impl Subject for Severity {
    fn initial(severity: Severity) -> Self {
        severity
    }

    fn severity(self) -> Option<Severity> {
        Some(self)
    }
}
