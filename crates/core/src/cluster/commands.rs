//! Operator commands in progress: who awaits the result, and how duplicates are answered.

use crate::cluster::shared::{Cx, Shared};
use crate::protocol::command::{OperatorAnswer, OperatorResult, Refusal};
use crate::protocol::message::Answer;
use crate::protocol::output::Output;
use crate::protocol::types::{BootId, NodeId, OperatorId, RequestId, SendNumber, Timestamp};

/// The recipient of a command's result.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum ReplyTarget {
    /// A local operator.
    Operator(OperatorId),
    /// A peer that forwarded the command.
    Peer(RequestId, SendNumber),
    /// The result goes to this node's pending maintenance command, which started the switchover.
    Leaving,
}

/// A master that is entering maintenance mode, and switches over first.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct PendingMaintenance {
    pub(crate) reply: ReplyTarget,
    /// The command fails if the node is not in maintenance by this time.
    pub(crate) until: Timestamp,
    /// The error of the first failed switchover.
    pub(crate) failed: Option<Refusal>,
}

/// Delivers the result of a command.
pub(crate) fn reply(cx: &mut Cx<'_>, to: ReplyTarget, result: OperatorResult) {
    match to {
        ReplyTarget::Operator(id) => cx.out.push(Output::OperatorDone { id, result }),
        ReplyTarget::Leaving => {
            if let Some(leaving) = &mut cx.shared.pending_maintenance {
                leaving.failed = leaving.failed.take().or(result.err());
            }
        }
        ReplyTarget::Peer(id, send) => {
            let command =
                cx.shared.commands.iter_mut().find(|command| command.ids.first() == Some(&id));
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

/// A command from a peer. One copy arrives on each link, but the command is executed only once.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Command {
    pub(crate) from: NodeId,
    pub(crate) boot: BootId,
    pub(crate) send: SendNumber,
    /// The request ID of each copy, in order of arrival.
    pub(crate) ids: Vec<RequestId>,
    pub(crate) result: Option<OperatorResult>,
}

/// A command that was forwarded to a peer and awaits its result.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Forward {
    pub(crate) to: NodeId,
    pub(crate) send: SendNumber,
    pub(crate) reply: ReplyTarget,
    pub(crate) until: Timestamp,
}

impl Refusal {
    /// A one-sentence message for the operator.
    pub(crate) fn sentence(&self, shared: &Shared) -> String {
        self.describe(|node| shared.config.name(node).into())
    }
}
