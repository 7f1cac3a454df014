//! Wire format of operator commands forwarded between nodes, and of their results.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{
    DegradationSignal, Done, Drill, DrillCommand, DrillEnd, DrillKind, DrillStep, DrillVerdict,
    OperatorAnswer, OperatorRequest, OperatorResult, PeerCommand, Refusal, SendNumber, Switchover,
    Waiver,
};
use vipward_sys::terminal::printable;

use super::{FromPeer, Names, WireError, WireStanding, boot, bounds, digest, micros};

/// The body of an operator command request.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireOperatorRequest {
    /// The sender's link addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    send: u64,
    /// The boot ID of the daemon process that must execute the command. If absent, the receiver may execute the command
    /// even after a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    life: Option<String>,
    command: WireCommand,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireCommand {
    Switchover { group: String, to: Option<String>, force: bool },
    // Only for 0.6.0 peers: a separate command, instead of a field of `Switchover`.
    SwitchoverAcceptingDrift { group: String, to: Option<String> },
    Offer { group: String, term: u64, force: bool },
    Maintenance { on: bool },
    Compare { group: String, signal: String, permille: u16 },
    Drill { drill: WireDrill, step: WireDrillStep },
}

#[derive(Debug, Deserialize, Serialize)]
struct WireDrill {
    asked_at: u64,
    fault: String,
    node: String,
    observer: Option<String>,
    lasts_us: u64,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireDrillStep {
    Ask,
    Open,
    Strike,
    End,
    Close { verdict: String, report: String, outage_us: Option<u64> },
}

impl WireDrill {
    fn encode(drill: &Drill, names: &Names) -> Result<Self, WireError> {
        Ok(Self {
            asked_at: drill.asked_at,
            fault: drill.kind.as_str().to_owned(),
            node: names.node(drill.node)?,
            observer: drill.observer.map(|node| names.node(node)).transpose()?,
            lasts_us: micros(drill.lasts),
        })
    }

    fn decode(self, names: &Names) -> Result<Drill, WireError> {
        Ok(Drill {
            asked_at: self.asked_at,
            kind: DrillKind::named(&self.fault).ok_or(WireError::Unknown(self.fault))?,
            node: names.node_id(&self.node)?,
            observer: self.observer.map(|name| names.node_id(&name)).transpose()?,
            lasts: bounds::drill(self.lasts_us)?,
        })
    }
}

impl WireDrillStep {
    fn encode(step: DrillStep) -> Self {
        match step {
            DrillStep::Ask => Self::Ask,
            DrillStep::Open => Self::Open,
            DrillStep::Strike => Self::Strike,
            DrillStep::End => Self::End,
            DrillStep::Close(end) => Self::Close {
                verdict: end.verdict.as_str().to_owned(),
                report: end.report.to_string(),
                outage_us: end.outage.map(micros),
            },
        }
    }

    fn decode(self) -> Result<DrillStep, WireError> {
        Ok(match self {
            Self::Ask => DrillStep::Ask,
            Self::Open => DrillStep::Open,
            Self::Strike => DrillStep::Strike,
            Self::End => DrillStep::End,
            Self::Close { verdict, report, outage_us } => DrillStep::Close(DrillEnd {
                verdict: DrillVerdict::named(&verdict).ok_or(WireError::Unknown(verdict))?,
                report: digest(&report)?,
                outage: outage_us.map(Duration::from_micros),
            }),
        })
    }
}

impl FromPeer for WireOperatorRequest {
    fn sender_addresses(&self) -> Option<&str> {
        self.at.as_deref()
    }
}

impl WireOperatorRequest {
    pub(super) fn encode(request: &OperatorRequest, names: &Names) -> Result<Self, WireError> {
        Ok(Self {
            at: names.own_addresses(),
            send: request.send.0,
            life: request.to_boot.map(|boot| boot.to_string()),
            command: match request.command {
                PeerCommand::Switchover(Switchover { group, to, waiver }) => {
                    let (group, to) =
                        (names.group(group)?, to.map(|node| names.node(node)).transpose()?);
                    match waiver {
                        Waiver::Nothing => WireCommand::Switchover { group, to, force: false },
                        Waiver::Drift => WireCommand::SwitchoverAcceptingDrift { group, to },
                        Waiver::All => WireCommand::Switchover { group, to, force: true },
                    }
                }
                PeerCommand::Offer { group, term, force } => {
                    WireCommand::Offer { group: names.group(group)?, term: term.0, force }
                }
                PeerCommand::Maintenance { on } => WireCommand::Maintenance { on },
                PeerCommand::Drill(DrillCommand { drill, step }) => WireCommand::Drill {
                    drill: WireDrill::encode(&drill, names)?,
                    step: WireDrillStep::encode(step),
                },
                PeerCommand::Compare { group, signal, value } => WireCommand::Compare {
                    group: names.group(group)?,
                    signal: signal.as_str().to_owned(),
                    permille: value.0,
                },
            },
        })
    }

    pub(super) fn decode(self, names: &Names) -> Result<OperatorRequest, WireError> {
        let switchover = |group: &str, to: Option<String>, waiver| {
            let (group, to) =
                (names.group_id(group)?, to.map(|name| names.node_id(&name)).transpose()?);
            Ok::<_, WireError>(PeerCommand::Switchover(Switchover { group, to, waiver }))
        };

        Ok(OperatorRequest {
            send: SendNumber(self.send),
            to_boot: self.life.as_deref().map(boot).transpose()?,
            command: match self.command {
                WireCommand::Switchover { group, to, force } => {
                    switchover(&group, to, Waiver::forced_if(force))?
                }
                WireCommand::SwitchoverAcceptingDrift { group, to } => {
                    switchover(&group, to, Waiver::Drift)?
                }
                WireCommand::Offer { group, term, force } => PeerCommand::Offer {
                    group: names.group_id(&group)?,
                    term: bounds::term(term)?,
                    force,
                },
                WireCommand::Maintenance { on } => PeerCommand::Maintenance { on },
                WireCommand::Drill { drill, step } => PeerCommand::Drill(DrillCommand {
                    drill: drill.decode(names)?,
                    step: step.decode()?,
                }),
                WireCommand::Compare { group, signal, permille } => PeerCommand::Compare {
                    group: names.group_id(&group)?,
                    signal: DegradationSignal::named(&signal).ok_or(WireError::Unknown(signal))?,
                    value: bounds::share(permille)?,
                },
            },
        })
    }
}

/// The body of the response to an operator command.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireOperatorAnswer {
    send: u64,
    result: WireOutcome,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireOutcome {
    Done(WireDone),
    Refused(WireRefusal),
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireDone {
    Leads(String),
    AlreadyMaster(String),
    Accepted,
    Admitted(String),
    Maintenance { node: String, on: bool },
    Bootstrapped,
    Better { node: String, permille: u16 },
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum WireRefusal {
    NoMaster,
    NotMaster,
    NotAMember(String),
    NoSuccessor,
    Silent(String),
    Standing { node: String, standing: WireStanding },
    Unhealthy(String),
    Drift(String),
    Preflight(String),
    MovesExhausted,
    Busy,
    Stopping,
    CallsPending,
    NotElected(String),
    OtherElected(String),
    NotClaimed(String),
    RolledBack(String),
    NoAnswer(String),
    NotABalancer(String),
    NotScanned(String),
    Held(String),
    NoMajority,
    Restarted(String),
    ClusterLives,
    BelongsElsewhere(String),
    OtherSpeaks(String),
    NoBetter { node: String, permille: Option<u16> },
    Drill(String),
}

impl WireOperatorAnswer {
    pub(super) fn encode(answer: &OperatorAnswer, names: &Names) -> Result<Self, WireError> {
        let result = match answer.result.clone() {
            Ok(done) => WireOutcome::Done(encode_done(done, names)?),
            Err(refusal) => WireOutcome::Refused(encode_refusal(refusal, names)?),
        };
        Ok(Self { send: answer.send.0, result })
    }

    pub(super) fn decode(self, names: &Names) -> Result<OperatorAnswer, WireError> {
        let result: OperatorResult = match self.result {
            WireOutcome::Done(wire) => Ok(decode_done(&wire, names)?),
            WireOutcome::Refused(wire) => Err(decode_refusal(wire, names)?),
        };
        Ok(OperatorAnswer { send: SendNumber(self.send), result })
    }
}

fn encode_done(done: Done, names: &Names) -> Result<WireDone, WireError> {
    Ok(match done {
        Done::Leads(node) => WireDone::Leads(names.node(node)?),
        Done::AlreadyMaster(node) => WireDone::AlreadyMaster(names.node(node)?),
        Done::Accepted => WireDone::Accepted,
        // These results can share one encoding, because the `vipward admit` command is never forwarded to a peer.
        Done::Admitted(node) | Done::NothingToAdmit(node, _) => {
            WireDone::Admitted(names.node(node)?)
        }
        Done::Maintenance(node, on) => WireDone::Maintenance { node: names.node(node)?, on },
        Done::Bootstrapped => WireDone::Bootstrapped,
        Done::Better(node, value) => {
            WireDone::Better { node: names.node(node)?, permille: value.0 }
        }
    })
}

fn decode_done(wire: &WireDone, names: &Names) -> Result<Done, WireError> {
    Ok(match wire {
        WireDone::Leads(name) => Done::Leads(names.node_id(name)?),
        WireDone::AlreadyMaster(name) => Done::AlreadyMaster(names.node_id(name)?),
        WireDone::Accepted => Done::Accepted,
        WireDone::Admitted(name) => Done::Admitted(names.node_id(name)?),
        WireDone::Maintenance { node, on } => Done::Maintenance(names.node_id(node)?, *on),
        WireDone::Bootstrapped => Done::Bootstrapped,
        WireDone::Better { node, permille } => {
            Done::Better(names.node_id(node)?, bounds::share(*permille)?)
        }
    })
}

fn encode_refusal(refusal: Refusal, names: &Names) -> Result<WireRefusal, WireError> {
    Ok(match refusal {
        Refusal::NoMaster => WireRefusal::NoMaster,
        Refusal::NotMaster => WireRefusal::NotMaster,
        Refusal::NotAMember(node) => WireRefusal::NotAMember(names.node(node)?),
        Refusal::NoSuccessor => WireRefusal::NoSuccessor,
        Refusal::Silent(node) => WireRefusal::Silent(names.node(node)?),
        Refusal::Standing(node, standing) => {
            WireRefusal::Standing { node: names.node(node)?, standing: standing.into() }
        }
        Refusal::Unhealthy(node) => WireRefusal::Unhealthy(names.node(node)?),
        Refusal::Drift(node) => WireRefusal::Drift(names.node(node)?),
        Refusal::Preflight(node) => WireRefusal::Preflight(names.node(node)?),
        Refusal::MovesExhausted => WireRefusal::MovesExhausted,
        Refusal::Busy => WireRefusal::Busy,
        Refusal::Stopping => WireRefusal::Stopping,
        Refusal::CallsPending => WireRefusal::CallsPending,
        Refusal::NotElected(node) => WireRefusal::NotElected(names.node(node)?),
        Refusal::OtherElected(node) => WireRefusal::OtherElected(names.node(node)?),
        Refusal::NotClaimed(node) => WireRefusal::NotClaimed(names.node(node)?),
        Refusal::RolledBack(node) => WireRefusal::RolledBack(names.node(node)?),
        Refusal::NoAnswer(node) => WireRefusal::NoAnswer(names.node(node)?),
        Refusal::NotABalancer(node) => WireRefusal::NotABalancer(names.node(node)?),
        Refusal::NotScanned(node) => WireRefusal::NotScanned(names.node(node)?),
        Refusal::Held(node) => WireRefusal::Held(names.node(node)?),
        Refusal::NoMajority => WireRefusal::NoMajority,
        Refusal::Restarted(node) => WireRefusal::Restarted(names.node(node)?),
        // These refusals can share one encoding, because they answer commands that are never forwarded to a peer.
        Refusal::ClusterLives | Refusal::Refuses(..) => WireRefusal::ClusterLives,
        Refusal::BelongsElsewhere(node) => WireRefusal::BelongsElsewhere(names.node(node)?),
        Refusal::OtherSpeaks(machine) => WireRefusal::OtherSpeaks(machine.to_string()),
        Refusal::Drill(obstacles) => WireRefusal::Drill(obstacles.to_string()),
        Refusal::NoBetter(node, value) => {
            WireRefusal::NoBetter { node: names.node(node)?, permille: value.map(|value| value.0) }
        }
    })
}

fn decode_refusal(wire: WireRefusal, names: &Names) -> Result<Refusal, WireError> {
    Ok(match wire {
        WireRefusal::NoMaster => Refusal::NoMaster,
        WireRefusal::NotMaster => Refusal::NotMaster,
        WireRefusal::NotAMember(name) => Refusal::NotAMember(names.node_id(&name)?),
        WireRefusal::NoSuccessor => Refusal::NoSuccessor,
        WireRefusal::Silent(name) => Refusal::Silent(names.node_id(&name)?),
        WireRefusal::Standing { node, standing } => {
            Refusal::Standing(names.node_id(&node)?, standing.into())
        }
        WireRefusal::Unhealthy(name) => Refusal::Unhealthy(names.node_id(&name)?),
        WireRefusal::Drift(name) => Refusal::Drift(names.node_id(&name)?),
        WireRefusal::Preflight(name) => Refusal::Preflight(names.node_id(&name)?),
        WireRefusal::MovesExhausted => Refusal::MovesExhausted,
        WireRefusal::Busy => Refusal::Busy,
        WireRefusal::Stopping => Refusal::Stopping,
        WireRefusal::CallsPending => Refusal::CallsPending,
        WireRefusal::NotElected(name) => Refusal::NotElected(names.node_id(&name)?),
        WireRefusal::OtherElected(name) => Refusal::OtherElected(names.node_id(&name)?),
        WireRefusal::NotClaimed(name) => Refusal::NotClaimed(names.node_id(&name)?),
        WireRefusal::RolledBack(name) => Refusal::RolledBack(names.node_id(&name)?),
        WireRefusal::NoAnswer(name) => Refusal::NoAnswer(names.node_id(&name)?),
        WireRefusal::NotABalancer(name) => Refusal::NotABalancer(names.node_id(&name)?),
        WireRefusal::NotScanned(name) => Refusal::NotScanned(names.node_id(&name)?),
        WireRefusal::Held(name) => Refusal::Held(names.node_id(&name)?),
        WireRefusal::NoMajority => Refusal::NoMajority,
        WireRefusal::Restarted(name) => Refusal::Restarted(names.node_id(&name)?),
        WireRefusal::ClusterLives => Refusal::ClusterLives,
        WireRefusal::BelongsElsewhere(name) => Refusal::BelongsElsewhere(names.node_id(&name)?),
        WireRefusal::OtherSpeaks(machine) => Refusal::OtherSpeaks(printable(&machine).into()),
        WireRefusal::Drill(obstacles) => Refusal::Drill(printable(&obstacles).into()),
        WireRefusal::NoBetter { node, permille } => {
            Refusal::NoBetter(names.node_id(&node)?, permille.map(bounds::share).transpose()?)
        }
    })
}
