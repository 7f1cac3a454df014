//! The one-sentence summary of a group's health.

use crate::election::group::{Group, Role};
use crate::node::Node;
use crate::protocol::alarm::AlarmName;
use crate::protocol::input::Mismatch;
use crate::protocol::types::{Holder, NodeId, Timestamp};
use crate::protocol::verdict::{Finding, Outage, Risk, ServiceHealth};

impl Node {
    pub(crate) fn sentence(&self, group: &Group, finding: &Finding, now: Timestamp) -> String {
        let shared = &self.shared;
        let name = |node: &NodeId| shared.config.name(*node);
        let what = self.describe_vips(group);

        match finding {
            Finding::Down(outage) => self.outage(group, outage),
            Finding::AtRisk { holder, service, risk } => {
                let serves = self.serves(&what, *holder, *service);
                match risk {
                    Risk::NoStandby | Risk::SingleBalancer => {
                        format!("{serves}; {}", self.no_successor(group))
                    }
                    Risk::Moving { master } if master == holder => {
                        format!(
                            "{serves}, as last seen; the cloud has yet to confirm its new claim"
                        )
                    }
                    Risk::Moving { master } => {
                        format!("{serves} until the cloud has moved it to {}", name(master))
                    }
                    Risk::MasterUnreachable => format!(
                        "{serves}, according to other voters; its heartbeats do not reach this node"
                    ),
                    Risk::Damped => format!(
                        "{serves}; flap damping would delay a failover by up to {} s",
                        self.damping_left(group)
                    ),
                    Risk::FailoverDue { to } => format!(
                        "{serves}; a weighted check is not passing there, but {} has not taken over",
                        name(to)
                    ),
                    Risk::WeakerStandby { next } => format!(
                        "{serves}; {} would be elected, but may be unable to serve",
                        name(next)
                    ),
                    Risk::Unverified => format!(
                        "{serves}; its preflight or its claims fail, so it may be unable to reclaim a VIP"
                    ),
                    Risk::ClaimsFail { master } if master == holder => {
                        format!(
                            "{serves}, as last seen; its cloud calls fail, so no failover is possible"
                        )
                    }
                    Risk::ClaimsFail { master } => {
                        format!(
                            "{serves}, as last seen; the new master {} cannot claim it",
                            name(master)
                        )
                    }
                    Risk::LostFact { next } => {
                        format!("{serves}; a pool or a port fails there, but not on {}", name(next))
                    }
                    Risk::BadCertificate { next } => format!(
                        "{serves}; a certificate is invalid there, but not on {}",
                        name(next)
                    ),
                    Risk::TooFewServers => {
                        format!("{serves}; an LVS service there has too few real servers")
                    }
                    Risk::StalledWorkers => {
                        format!("{serves}; some of its workers are not accepting connections")
                    }
                    Risk::Unanswered { prober } => format!(
                        "{} holds {what}, but the probe from {} gets no answer since the move",
                        name(holder),
                        name(prober)
                    ),
                    Risk::NoMaster => {
                        format!("{serves}; {} has no master yet", self.group_name(group))
                    }
                    Risk::Restarts => format!(
                        "{serves}; its daemon is restarting, and failover is suspended until it returns"
                    ),
                }
            }
            Finding::CutOff { holder } => {
                let me = name(&shared.config.me);
                let reachable = shared.reachable_peers(now);
                let has_seen_peer = shared.peers.iter().any(|it| it.last_seen_at.is_some());
                let reachability = match reachable.is_empty() {
                    true if self.is_new(now) && !has_seen_peer => {
                        return format!("{me} has just started, and has not reached any peer yet");
                    }
                    true => format!("{me} cannot reach any peer"),
                    false => {
                        format!("{me} has no quorum: it can reach only {}", self.names(&reachable))
                    }
                };
                format!("{reachability}{}", self.shown_at(group, &what, holder.as_ref()))
            }
            Finding::Refused { by, differs } => {
                let (peers, me) = (self.names(by), name(&shared.config.me));
                match differs {
                    Mismatch::List => {
                        format!("{me} is rejected by {peers}: it is missing from [[nodes]] there")
                    }
                    Mismatch::Outdated => format!("{me} rejects {peers}: {}", differs.describe()),
                    // If only one peer rejects this node, either of the two may be misconfigured.
                    Mismatch::Key | Mismatch::Cluster | Mismatch::Version if by.len() == 1 => {
                        format!("{me} and {peers} reject each other: {}", differs.describe())
                    }
                    Mismatch::Key | Mismatch::Cluster | Mismatch::Version => {
                        format!("{me} is rejected by {peers}: {}", differs.describe())
                    }
                }
            }
            Finding::Ok { holder, service, next } => {
                let serves = self.serves(&what, *holder, *service);
                format!("{serves}; {} can take over", name(next))
            }
        }
    }

    fn outage(&self, group: &Group, outage: &Outage) -> String {
        let name = |node: &NodeId| self.shared.config.name(*node);
        let what = self.describe_vips(group);

        match outage {
            Outage::NotMoved { master, holder } => {
                let does = match self.are_calls_failing(group, *master) {
                    true => "cannot claim",
                    false => "is claiming",
                };
                let claim_phrase = format!("the new master {} {does}", name(master));
                let missing = self.name_vips(group, |it| !it.is_at(*master, self.shared.config.me));
                let what = missing.unwrap_or(what);
                match holder {
                    Some(holder) => {
                        format!(
                            "{what} is still on {}; {claim_phrase} it",
                            self.describe_owner(holder)
                        )
                    }
                    None => format!("{claim_phrase} {what}"),
                }
            }
            Outage::Failing { holder, next } => {
                // The list of causes has the checks' reasons.
                let why = match self.failing(group.id, *holder) {
                    Some(failure) => format!("is failing check {}", failure.checks.join(" and ")),
                    None => self.why_failing(group, *holder),
                };
                let unknown = self.is_untested(group, *holder);
                let unknown = if unknown { ", so its health is unknown" } else { "" };
                let follows = match (next, self.damping_left(group)) {
                    (Some(next), left @ 1..) if self.master(group, self.shared.now).is_some() => {
                        format!("{} takes over in {left} s", name(next))
                    }
                    _ => self.follows(group, *next),
                };
                format!("{} holds {what} but {why}{unknown}; {follows}", name(holder))
            }
            Outage::NotConfigured { holder } => {
                format!(
                    "{} holds {what}, but a VIP is not on a working interface there",
                    name(holder)
                )
            }
            Outage::ReturnsErrors { holder } => {
                format!("{} holds {what}, but fails a check that a standby passes", name(holder))
            }
            Outage::SiteFails { holder } => {
                format!("{} holds {what}, but its site returns errors", name(holder))
            }
            Outage::NotForwarding { holder } => {
                format!("{} holds {what}, but cannot forward an LVS service", name(holder))
            }
            Outage::ProbeFails { holder }
                if !self.shared.alarms.contains_key(&AlarmName::VipUnreachable(group.id)) =>
            {
                format!("{} has {what}, but the VIP probes from its peers fail", name(holder))
            }
            Outage::ProbeFails { holder } => {
                let me = name(&self.shared.config.me);
                format!("{} has {what}, but the VIP probe from {me} fails", name(holder))
            }
            Outage::NoMaster { holder, next } => {
                let place = match holder {
                    Some(holder) => format!("{what} is still on {}", self.describe_owner(holder)),
                    None => format!("{} has no master", self.group_name(group)),
                };
                format!("{place}; {}", self.follows(group, *next))
            }
        }
    }

    fn follows(&self, group: &Group, next: Option<NodeId>) -> String {
        match next {
            Some(next) => format!("{} is about to take over", self.shared.config.name(next)),
            None => self.no_successor(group),
        }
    }

    fn serves(&self, what: &str, holder: NodeId, service: ServiceHealth) -> String {
        let name = self.shared.config.name(holder);
        match service {
            ServiceHealth::Passes => format!("{name} serves {what}"),
            ServiceHealth::Unchecked => format!("{name} holds {what} (no health check)"),
            ServiceHealth::Unknown => format!("{name} holds {what}"),
        }
    }

    fn shown_at(&self, group: &Group, what: &str, holder: Option<&Holder>) -> String {
        let was_master = matches!(group.role, Role::Holding(_));
        match holder {
            None => format!("; the owner of {what} is unknown"),
            Some(Holder::Node(node)) if *node == self.shared.config.me => {
                // A different node may have taken over by `until`, so only a later cloud API read shows that the VIPs
                // are still here.
                let until = self.shared.answered_at() + self.shared.lease() * 2;
                let last_verified =
                    group.ownership.addresses.values().filter_map(|it| it.verified_at).max();
                match last_verified.is_some_and(|at| at > until) {
                    true => format!("; the cloud reports that {what} is still on this node"),
                    false => format!(
                        "; {what} was on this node at the last cloud read, but may have failed over since"
                    ),
                }
            }
            Some(Holder::Node(node)) => {
                let taken = if was_master { ", which has taken over" } else { "" };
                format!("; the cloud reports {what} on {}{taken}", self.shared.config.name(*node))
            }
            Some(Holder::Outside(id)) => format!("; the cloud reports {what} on {id}"),
        }
    }
}
