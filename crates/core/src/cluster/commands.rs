//! Operator commands in progress: who awaits the result, and how duplicates are answered.

use crate::cluster::shared::{Cx, Shared};
use crate::protocol::command::{OperatorAnswer, OperatorResult, Refusal};
use crate::protocol::message::Answer;
use crate::protocol::output::Output;
use crate::protocol::types::{BootId, NodeId, OperatorId, RequestId, SendNumber, Timestamp};

/// The recipient of a command's result.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum ReplyTarget {
    /// An operator at this node.
    Operator(OperatorId),
    /// A peer that passed the command on.
    Peer(RequestId, SendNumber),
    /// This node, on its way into maintenance.
    Leaving,
}

/// Tells the outcome of a command.
pub(crate) fn reply(cx: &mut Cx<'_>, to: ReplyTarget, result: OperatorResult) {
    match to {
        ReplyTarget::Operator(id) => cx.out.push(Output::OperatorDone { id, result }),
        ReplyTarget::Leaving => {
            if let Some(leaving) = &mut cx.s.gate.leaving {
                leaving.failed = leaving.failed.take().or(result.err());
            }
        }
        ReplyTarget::Peer(id, send) => {
            let command = cx.s.commands.iter_mut().find(|command| command.ids.first() == Some(&id));
            let ids = match command {
                Some(command) => {
                    command.result = Some(result.clone());
                    command.ids.clone()
                }
                None => vec![id],
            };
            for id in ids {
                let answer = Answer::Operator(OperatorAnswer { send, result: result.clone() });
                cx.out.push(Output::Answer { id, answer });
            }
        }
    }
}

/// A peer's command, of which a copy comes over each link: carried out once.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Command {
    pub(crate) from: NodeId,
    pub(crate) boot: BootId,
    pub(crate) send: SendNumber,
    /// The exchanges to answer, the first copy's first.
    pub(crate) ids: Vec<RequestId>,
    pub(crate) result: Option<OperatorResult>,
}

/// A command passed on to the master, whose outcome is awaited.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Forward {
    pub(crate) to: NodeId,
    pub(crate) send: SendNumber,
    pub(crate) reply: ReplyTarget,
    pub(crate) until: Timestamp,
}

impl Refusal {
    /// One sentence for a person.
    pub(crate) fn sentence(&self, s: &Shared) -> String {
        self.describe(|node| s.config.name(node).into())
    }
}
