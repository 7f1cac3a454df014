//! Drills: faults that an operator injects deliberately, and that every voter knows about while they last.

use std::time::Duration;

use crate::protocol::types::{Digest, NodeId};

/// The fault that a drill injects on a node.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum DrillKind {
    /// The target node hands its master role over to a standby.
    Switchover,
    /// The node's daemon is killed.
    Crash,
    /// All traffic to and from the node is dropped.
    Silence,
    /// The node's load balancer refuses connections.
    Balancer,
    /// The node is partitioned from a peer, or loses one of its network links.
    Link,
    /// The node cannot reach the cloud's API.
    Api,
    /// The node's CPUs are saturated.
    Busy,
}

impl DrillKind {
    /// Every kind of fault that a drill can inject.
    pub const ALL: [Self; 7] = [
        Self::Switchover,
        Self::Crash,
        Self::Silence,
        Self::Balancer,
        Self::Link,
        Self::Api,
        Self::Busy,
    ];

    /// The name used on the command line, in reports and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The kind with the given name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }

    /// Whether the fault itself can raise this alarm in a healthy cluster. The alarm must still clear afterwards.
    #[must_use]
    pub fn expects_alarm(self, alarm: &str) -> bool {
        use DrillKind::{Api, Balancer, Busy, Crash, Link, Silence, Switchover};
        let causes: &[Self] = match alarm {
            "redundancy-lost" | "no-standby" => &[Crash, Silence, Balancer, Link, Api],
            "link-down" | "no-majority" | "no-candidate" | "lvs" => &[Crash, Silence, Link],
            "seamless" => &[Crash, Silence, Balancer, Link],
            // `max_outage` limits the outage that these alarms report.
            "not-serving" | "vip-unreachable" | "probe-unanswered" => {
                &[Switchover, Crash, Silence, Balancer]
            }
            "preflight" => &[Silence, Api],
            "lvs-too-few" | "lvs-real-server" => &[Silence],
            "declining" | "capacity" => &[Silence, Balancer, Busy],
            _ => &[],
        };
        causes.contains(&self)
    }
}

/// A failover test in which one fault is deliberately injected on one node.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Drill {
    /// When the drill was requested, in seconds since 1970. Also identifies the drill.
    pub asked_at: u64,
    /// The fault to inject.
    pub kind: DrillKind,
    /// The target node.
    pub node: NodeId,
    /// The node that measures the effect on clients; `None` if no cluster member does.
    pub observer: Option<NodeId>,
    /// The drill's maximum duration.
    pub lasts: Duration,
}

/// A step of a drill.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum DrillStep {
    /// Check whether the voter would refuse the drill, without starting it.
    Ask,
    /// Start the drill. No other drill can start until this one has finished.
    Open,
    /// The cluster has been stable so far; the fault is injected now.
    Strike,
    /// The cluster has recovered from the injected fault, so the fault's effect on clients can be summarized.
    End,
    /// Finish the drill and record its result, whether or not it passed.
    Close(DrillEnd),
}

/// The result of a drill.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DrillEnd {
    /// The overall outcome.
    pub verdict: DrillVerdict,
    /// The hash of the drill's report, to detect changes to it.
    pub report: Digest,
    /// The longest client outage, if measured.
    pub outage: Option<Duration>,
}

/// The overall outcome of a drill.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum DrillVerdict {
    /// The cluster reacted to the injected fault exactly as expected.
    Passed,
    /// The cluster did not react to the injected fault as expected.
    Failed,
    /// The drill was not started.
    Refused,
    /// The measurements were insufficient for a conclusion.
    Inconclusive,
}

impl DrillVerdict {
    /// Every outcome.
    pub const ALL: [Self; 4] = [Self::Passed, Self::Failed, Self::Refused, Self::Inconclusive];

    /// The name used in reports and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The outcome with the given name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }
}

/// The command that informs each voter of a drill's next step.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DrillCommand {
    /// The drill that the step belongs to.
    pub drill: Drill,
    /// The step for the receiving voter to execute.
    pub step: DrillStep,
}
