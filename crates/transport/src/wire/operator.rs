//! Commands passed from node to node, and their outcomes.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{
    Decline, Done, Drill, DrillEnd, DrillKind, DrillOrder, DrillStep, DrillVerdict, OperatorAnswer,
    OperatorRequest, OperatorResult, PeerCommand, Refusal, SendNumber, Switchover,
};

use super::{FromPeer, Names, StandingWord, WireError, boot, bounds, digest, micros};

/// A command.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Order {
    /// Where the sender listens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    send: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    life: Option<String>,
    command: Command,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Command {
    Switchover { group: String, to: Option<String>, force: bool },
    Offer { group: String, term: u64, force: bool },
    Maintenance { on: bool },
    Compare { group: String, signal: String, permille: u16 },
    Drill { drill: DrillWord, step: StepWord },
}

#[derive(Debug, Deserialize, Serialize)]
struct DrillWord {
    asked_at: u64,
    fault: String,
    node: String,
    observer: Option<String>,
    lasts_us: u64,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum StepWord {
    Ask,
    Open,
    Strike,
    End,
    Close { verdict: String, report: String, outage_us: Option<u64> },
}

impl DrillWord {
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

impl StepWord {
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

impl FromPeer for Order {
    fn at(&self) -> Option<&str> {
        self.at.as_deref()
    }
}

impl Order {
    pub(super) fn encode(order: &OperatorRequest, names: &Names) -> Result<Self, WireError> {
        Ok(Self {
            at: names.own_at(),
            send: order.send.0,
            life: order.life.map(|life| life.to_string()),
            command: match order.command {
                PeerCommand::Switchover(Switchover { group, to, force }) => Command::Switchover {
                    group: names.group(group)?,
                    to: to.map(|node| names.node(node)).transpose()?,
                    force,
                },
                PeerCommand::Offer { group, term, force } => {
                    Command::Offer { group: names.group(group)?, term: term.0, force }
                }
                PeerCommand::Maintenance { on } => Command::Maintenance { on },
                PeerCommand::Drill(DrillOrder { drill, step }) => Command::Drill {
                    drill: DrillWord::encode(&drill, names)?,
                    step: StepWord::encode(step),
                },
                PeerCommand::Compare { group, signal, value } => Command::Compare {
                    group: names.group(group)?,
                    signal: signal.as_str().to_owned(),
                    permille: value.0,
                },
            },
        })
    }

    pub(super) fn decode(self, names: &Names) -> Result<OperatorRequest, WireError> {
        Ok(OperatorRequest {
            send: SendNumber(self.send),
            life: self.life.as_deref().map(boot).transpose()?,
            command: match self.command {
                Command::Switchover { group, to, force } => PeerCommand::Switchover(Switchover {
                    group: names.group_id(&group)?,
                    to: to.map(|name| names.node_id(&name)).transpose()?,
                    force,
                }),
                Command::Offer { group, term, force } => PeerCommand::Offer {
                    group: names.group_id(&group)?,
                    term: bounds::term(term)?,
                    force,
                },
                Command::Maintenance { on } => PeerCommand::Maintenance { on },
                Command::Drill { drill, step } => PeerCommand::Drill(DrillOrder {
                    drill: drill.decode(names)?,
                    step: step.decode()?,
                }),
                Command::Compare { group, signal, permille } => PeerCommand::Compare {
                    group: names.group_id(&group)?,
                    signal: Decline::named(&signal).ok_or(WireError::Unknown(signal))?,
                    value: bounds::share(permille)?,
                },
            },
        })
    }
}

/// The outcome of a command.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct OrderAnswer {
    send: u64,
    result: Outcome,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    Done(DoneWord),
    Refused(RefusalWord),
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum DoneWord {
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
enum RefusalWord {
    NoMaster,
    NotMaster,
    NotAMember(String),
    NoSuccessor,
    Silent(String),
    Standing { node: String, standing: StandingWord },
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

impl OrderAnswer {
    pub(super) fn encode(answer: &OperatorAnswer, names: &Names) -> Result<Self, WireError> {
        let result = match answer.result.clone() {
            Ok(done) => Outcome::Done(done_word(done, names)?),
            Err(refusal) => Outcome::Refused(refusal_word(refusal, names)?),
        };
        Ok(Self { send: answer.send.0, result })
    }

    pub(super) fn decode(self, names: &Names) -> Result<OperatorAnswer, WireError> {
        let result: OperatorResult = match self.result {
            Outcome::Done(word) => Ok(done(&word, names)?),
            Outcome::Refused(word) => Err(refusal(word, names)?),
        };
        Ok(OperatorAnswer { send: SendNumber(self.send), result })
    }
}

fn done_word(done: Done, names: &Names) -> Result<DoneWord, WireError> {
    Ok(match done {
        Done::Leads(node) => DoneWord::Leads(names.node(node)?),
        Done::AlreadyMaster(node) => DoneWord::AlreadyMaster(names.node(node)?),
        Done::Accepted => DoneWord::Accepted,
        // Nobody asks another node to admit one.
        Done::Admitted(node) | Done::NothingToAdmit(node, _) => {
            DoneWord::Admitted(names.node(node)?)
        }
        Done::Maintenance(node, on) => DoneWord::Maintenance { node: names.node(node)?, on },
        Done::Bootstrapped => DoneWord::Bootstrapped,
        Done::Better(node, value) => {
            DoneWord::Better { node: names.node(node)?, permille: value.0 }
        }
    })
}

fn done(word: &DoneWord, names: &Names) -> Result<Done, WireError> {
    Ok(match word {
        DoneWord::Leads(name) => Done::Leads(names.node_id(name)?),
        DoneWord::AlreadyMaster(name) => Done::AlreadyMaster(names.node_id(name)?),
        DoneWord::Accepted => Done::Accepted,
        DoneWord::Admitted(name) => Done::Admitted(names.node_id(name)?),
        DoneWord::Maintenance { node, on } => Done::Maintenance(names.node_id(node)?, *on),
        DoneWord::Bootstrapped => Done::Bootstrapped,
        DoneWord::Better { node, permille } => {
            Done::Better(names.node_id(node)?, bounds::share(*permille)?)
        }
    })
}

fn refusal_word(refusal: Refusal, names: &Names) -> Result<RefusalWord, WireError> {
    Ok(match refusal {
        Refusal::NoMaster => RefusalWord::NoMaster,
        Refusal::NotMaster => RefusalWord::NotMaster,
        Refusal::NotAMember(node) => RefusalWord::NotAMember(names.node(node)?),
        Refusal::NoSuccessor => RefusalWord::NoSuccessor,
        Refusal::Silent(node) => RefusalWord::Silent(names.node(node)?),
        Refusal::Standing(node, standing) => {
            RefusalWord::Standing { node: names.node(node)?, standing: standing.into() }
        }
        Refusal::Unhealthy(node) => RefusalWord::Unhealthy(names.node(node)?),
        Refusal::Drift(node) => RefusalWord::Drift(names.node(node)?),
        Refusal::Preflight(node) => RefusalWord::Preflight(names.node(node)?),
        Refusal::MovesExhausted => RefusalWord::MovesExhausted,
        Refusal::Busy => RefusalWord::Busy,
        Refusal::Stopping => RefusalWord::Stopping,
        Refusal::CallsPending => RefusalWord::CallsPending,
        Refusal::NotElected(node) => RefusalWord::NotElected(names.node(node)?),
        Refusal::OtherElected(node) => RefusalWord::OtherElected(names.node(node)?),
        Refusal::NotClaimed(node) => RefusalWord::NotClaimed(names.node(node)?),
        Refusal::RolledBack(node) => RefusalWord::RolledBack(names.node(node)?),
        Refusal::NoAnswer(node) => RefusalWord::NoAnswer(names.node(node)?),
        Refusal::NotABalancer(node) => RefusalWord::NotABalancer(names.node(node)?),
        Refusal::NotScanned(node) => RefusalWord::NotScanned(names.node(node)?),
        Refusal::Held(node) => RefusalWord::Held(names.node(node)?),
        Refusal::NoMajority => RefusalWord::NoMajority,
        Refusal::Restarted(node) => RefusalWord::Restarted(names.node(node)?),
        // Only said to who asks at the node itself.
        Refusal::ClusterLives | Refusal::Refuses(..) => RefusalWord::ClusterLives,
        Refusal::BelongsElsewhere(node) => RefusalWord::BelongsElsewhere(names.node(node)?),
        Refusal::OtherSpeaks(machine) => RefusalWord::OtherSpeaks(machine.to_string()),
        Refusal::Drill(obstacles) => RefusalWord::Drill(obstacles.to_string()),
        Refusal::NoBetter(node, value) => {
            RefusalWord::NoBetter { node: names.node(node)?, permille: value.map(|value| value.0) }
        }
    })
}

fn refusal(word: RefusalWord, names: &Names) -> Result<Refusal, WireError> {
    Ok(match word {
        RefusalWord::NoMaster => Refusal::NoMaster,
        RefusalWord::NotMaster => Refusal::NotMaster,
        RefusalWord::NotAMember(name) => Refusal::NotAMember(names.node_id(&name)?),
        RefusalWord::NoSuccessor => Refusal::NoSuccessor,
        RefusalWord::Silent(name) => Refusal::Silent(names.node_id(&name)?),
        RefusalWord::Standing { node, standing } => {
            Refusal::Standing(names.node_id(&node)?, standing.into())
        }
        RefusalWord::Unhealthy(name) => Refusal::Unhealthy(names.node_id(&name)?),
        RefusalWord::Drift(name) => Refusal::Drift(names.node_id(&name)?),
        RefusalWord::Preflight(name) => Refusal::Preflight(names.node_id(&name)?),
        RefusalWord::MovesExhausted => Refusal::MovesExhausted,
        RefusalWord::Busy => Refusal::Busy,
        RefusalWord::Stopping => Refusal::Stopping,
        RefusalWord::CallsPending => Refusal::CallsPending,
        RefusalWord::NotElected(name) => Refusal::NotElected(names.node_id(&name)?),
        RefusalWord::OtherElected(name) => Refusal::OtherElected(names.node_id(&name)?),
        RefusalWord::NotClaimed(name) => Refusal::NotClaimed(names.node_id(&name)?),
        RefusalWord::RolledBack(name) => Refusal::RolledBack(names.node_id(&name)?),
        RefusalWord::NoAnswer(name) => Refusal::NoAnswer(names.node_id(&name)?),
        RefusalWord::NotABalancer(name) => Refusal::NotABalancer(names.node_id(&name)?),
        RefusalWord::NotScanned(name) => Refusal::NotScanned(names.node_id(&name)?),
        RefusalWord::Held(name) => Refusal::Held(names.node_id(&name)?),
        RefusalWord::NoMajority => Refusal::NoMajority,
        RefusalWord::Restarted(name) => Refusal::Restarted(names.node_id(&name)?),
        RefusalWord::ClusterLives => Refusal::ClusterLives,
        RefusalWord::BelongsElsewhere(name) => Refusal::BelongsElsewhere(names.node_id(&name)?),
        RefusalWord::OtherSpeaks(machine) => Refusal::OtherSpeaks(machine.into()),
        RefusalWord::Drill(obstacles) => Refusal::Drill(obstacles.into()),
        RefusalWord::NoBetter { node, permille } => {
            Refusal::NoBetter(names.node_id(&node)?, permille.map(bounds::share).transpose()?)
        }
    })
}
