//! Bridges the cloud's delay after a failover: a former master whose load balancer has failed forwards new connections
//! to its successor until the traffic follows.
//!
//! To start a bridge, the node enters *moving* and sends `prepare`, which earlier releases understand, without
//! waiting for the response. It repeats the request every second until it gets a response or `there`, or until 30 s
//! after it was master. A rejection turns the switch off. The successor then drives an ordinary drain, and
//! established connections stay on this node.
//!
//! A daemon that resumes a drain ends the bridge until the next renewal, because the load balancer may have
//! recovered during the restart.

use std::time::Duration;

use super::master::PREPARE_TIMEOUT;
use super::{Drainer, Failure, NewConnections, Output, Response, Role, SETTLE_DELAY};
use crate::protocol::drain::DrainRequest;
use crate::protocol::types::Timestamp;

/// How long after it has ceased to be master a node may start a bridge. This includes the election.
const START_WINDOW: Duration = Duration::from_secs(30);
/// How often an unanswered request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a former master that may still receive traffic, and whose successor may have forwarding off.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unbridged {
    last_request: Option<Timestamp>,
    until: Timestamp,
}

impl Unbridged {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { last_request: None, until: now + START_WINDOW }
    }
}

impl Drainer {
    /// Where new connections go while forwarding is on (rule: bridge).
    pub(super) fn new_connections(&self) -> NewConnections {
        match self.role {
            Role::Bypassed => NewConnections::Forward,
            Role::Standby | Role::Claiming | Role::Owner => NewConnections::Accept,
        }
    }

    pub(super) fn is_bridging(&self) -> bool {
        self.drain.is_some() && self.new_connections() == NewConnections::Forward
    }

    /// When the successor is asked to turn forwarding on. The request is repeated even if the load balancer has
    /// recovered, so that the connections that it accepts are drained.
    pub(super) fn next_bridge_request(&self) -> Timestamp {
        match self.unbridged.filter(|_| !self.stop.is_requested()).map(|it| it.last_request) {
            Some(Some(last)) => last + RETRY_INTERVAL,
            Some(None) if self.role == Role::Bypassed => Timestamp::from_nanos(0),
            Some(None) | None => Timestamp::NEVER,
        }
    }

    /// Turns forwarding on at both nodes at the same time. A SYN that reaches the peer too early is retransmitted,
    /// whereas this node would refuse it (rule: bridge).
    pub(super) fn request_bridge(&mut self, now: Timestamp) {
        let Some(unbridged) = self.unbridged.take().filter(|it| now < it.until) else { return };
        if self.peer.is_none() || self.refusal().is_some() {
            return;
        }
        self.unbridged = Some(Unbridged { last_request: Some(now), ..unbridged });
        self.begin(now, now + SETTLE_DELAY);
        self.send(now, DrainRequest::Prepare, PREPARE_TIMEOUT);
        self.bridge_request = Some(self.last_id);
        self.enable(None);
    }

    pub(super) fn on_bridge_response(&mut self, result: Result<Response, Failure>) {
        match result {
            _ if self.is_master() => {}
            Ok(_) => self.unbridged = None,
            Err(Failure::Rejected(reason)) => {
                self.unbridged = None;
                self.outputs.push(Output::Aborted(reason));
                self.disable();
            }
            Err(Failure::DaemonDown(_) | Failure::Unreachable(_)) => {}
        }
    }
}
