//! A model of how the previous release takes over a VIP with draining. It never starts a bridge, and it takes the
//! API's confirmation for the arrival of the traffic.

use vipward_core::drain::{
    Change, Endpoint, Input, NewConnections, Output, ReplyPath, Role, Waiter,
};
use vipward_core::{DrainRequest, Timestamp};

use crate::world::seconds;

#[derive(Default)]
pub(crate) struct PreviousRelease {
    /// Set by a preparation.
    peer: Option<Endpoint>,
    confirmed: Option<Timestamp>,
    next_renewal: Option<Timestamp>,
}

impl PreviousRelease {
    pub(crate) fn next_deadline(&self) -> Timestamp {
        self.next_renewal.unwrap_or(Timestamp::NEVER)
    }

    pub(crate) fn step(&mut self, now: Timestamp, input: Input) -> Vec<Output> {
        let change = |change| Output::Change { change, waiter: None };
        let send = |request| Output::Send { id: 0, request, timeout: seconds(2) };
        let direct = |peer| change(Change::Enable(peer, ReplyPath::Direct, NewConnections::Accept));
        match (input, self.peer) {
            (Input::Request { id, request, from }, _) => {
                let change = if request == DrainRequest::Prepare {
                    *self = Self { peer: Some(from), ..Self::default() };
                    Change::Expect(from, NewConnections::Accept)
                } else {
                    assert_eq!(request, DrainRequest::Meet, "the model has no other request");
                    Change::Install(from)
                };
                vec![Output::Change { change, waiter: Some(Waiter::Request(id)) }]
            }
            (Input::Changed { waiter: Some(Waiter::Request(id)), result, .. }, _) => {
                vec![Output::Respond { id, stopping: false, bridging: false, result }]
            }
            (Input::Role(Role::Owner), Some(peer)) => {
                (self.confirmed, self.next_renewal) = (Some(now), Some(now + seconds(1)));
                vec![direct(peer), send(DrainRequest::There)]
            }
            (Input::Tick, Some(peer)) => {
                self.next_renewal = Some(now + seconds(1));
                vec![send(DrainRequest::Renew), direct(peer)]
            }
            (Input::Response { result: Ok(response), .. }, Some(_))
                if response.connections == 0
                    && self.confirmed.is_some_and(|at| now.since(at) >= seconds(2)) =>
            {
                *self = Self::default();
                vec![change(Change::Disable), send(DrainRequest::Off)]
            }
            _ => Vec::new(),
        }
    }
}
