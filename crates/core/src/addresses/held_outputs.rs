//! Delays the core's outputs while an allow rule cannot be closed, because nftables is locked (rule: allow rule).
//!
//! A different node must not be elected until the rule is closed or has expired. Withdrawals, votes and the arbiter's
//! release could cause that, but heartbeats and their answers cannot, so those continue. So does the cancellation of a
//! cloud call, which would otherwise be sent without authority (rule: send deadline).

use std::collections::VecDeque;
use std::sync::Arc;

use vipward_faults::fault;

use crate::protocol::message::{Answer, Request, Withdrawals};
use crate::protocol::output::{Output, Permit};
use crate::protocol::types::{CallId, GroupId, Timestamp};

/// The caller takes no further input while this many outputs are waiting.
const CAPACITY: usize = 16_384;

/// The queue through which every output of `Node::step` passes before it is executed.
///
/// The caller executes each returned output before its next call. The argument `may_be_open` reports whether the kernel
/// may still accept a group's traffic.
#[derive(Clone, Debug, Default)]
pub struct HeldOutputs {
    /// The group whose allow rule is being closed.
    closing: Option<GroupId>,
    waiting: VecDeque<Output>,
}

impl HeldOutputs {
    /// Returns the part of an output that may be executed now, and keeps the rest for [`Self::release`].
    #[fault(ResignationOvertakesFirewall = Some(output))]
    pub fn submit(
        &mut self,
        output: Output,
        may_be_open: impl Fn(GroupId) -> bool,
    ) -> Option<Output> {
        self.closing.take_if(|group| !may_be_open(*group));
        if self.is_waiting() { self.hold(output) } else { Some(self.pass(output)) }
    }

    /// Returns the oldest waiting output, once the allow rule is closed or has expired.
    pub fn release(&mut self, may_be_open: impl Fn(GroupId) -> bool) -> Option<Output> {
        self.closing.take_if(|group| !may_be_open(*group));
        if self.closing.is_some() {
            return None;
        }

        let output = self.waiting.pop_front()?;
        Some(self.pass(output))
    }

    /// Whether the caller must call [`Self::release`] again, even if no input arrives.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.closing.is_some() || !self.waiting.is_empty()
    }

    /// Whether the caller may process a further input.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.waiting.len() < CAPACITY
    }

    fn pass(&mut self, output: Output) -> Output {
        if let Output::Permit { group, permit: Permit::Close } = output {
            self.closing = Some(group);
        }
        output
    }

    #[fault(HeartbeatCarriesHeldResignation if matches!(output, Output::Send { request: Request::Heartbeat(_), .. }) = Some(output))]
    fn hold(&mut self, mut output: Output) -> Option<Output> {
        if let Output::Send { to, request: Request::Heartbeat(beat) } = &mut output {
            if !beat.withdrawals.is_empty() {
                let list = std::mem::take(&mut Arc::make_mut(beat).withdrawals);
                let request = Request::Withdrawal(Withdrawals { send: beat.send, list });
                self.waiting.push_back(Output::Send { to: *to, request });
            }
        } else if let Output::Revoke { call } = output {
            return (!self.expire_waiting_call(call)).then_some(output);
        } else if !matches!(output, Output::Answer { answer: Answer::Heartbeat(_), .. }) {
            self.waiting.push_back(output);
            return None;
        }
        Some(output)
    }

    /// Moves the deadline of a waiting call into the past, so that the call is never sent. Returns whether it is waiting.
    fn expire_waiting_call(&mut self, id: CallId) -> bool {
        self.waiting.retain(|it| !matches!(it, Output::Extend { call, .. } if *call == id));

        for output in &mut self.waiting {
            if let Output::Call(call) = output
                && call.id == id
            {
                call.not_after = Some(Timestamp::default());
                return true;
            }
        }
        false
    }
}
