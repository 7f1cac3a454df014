//! The side that receives requests, normally the standby. A request may be late, and may cross one of this node's own.
//!
//! A master therefore ignores `off` and the phase in `there`, and every node ignores `off` for 5 s after a
//! preparation. A standby ends the drain after 25 s without a renewal. A daemon that starts and finds the switch on
//! resumes in *moving*.

use super::{Change, Drainer, Endpoint, Output, Phase, SETTLE_DELAY, Waiter};
use crate::protocol::drain::DrainRequest;
use crate::protocol::types::Timestamp;

impl Drainer {
    pub(super) fn on_request(
        &mut self,
        now: Timestamp,
        id: u64,
        request: DrainRequest,
        from: Endpoint,
    ) {
        if self.settings.is_none() {
            return self.respond(id, Err("its configuration has no seamless group".into()));
        }
        self.peer = Some(from);
        let waiter = Some(Waiter::Request(id));
        let is_master = self.is_master();
        match (request, self.refusal()) {
            (DrainRequest::Meet, _) => {
                // A peer that was down has just started, so the tunnel can be tested now.
                self.send_now |= self.drain.is_none() && self.health.peer_was_absent();
                self.change(Change::Install(from), waiter);
            }
            // rule: late requests
            (DrainRequest::Off, _) => {
                if !is_master && self.drain.is_some_and(|drain| drain.protected_until <= now) {
                    self.disable();
                }
                self.respond(id, Ok(()));
            }
            (_, Some(fault)) => self.respond(id, Err(fault)),
            (DrainRequest::Prepare | DrainRequest::Leave, None) => {
                self.begin(now, now + SETTLE_DELAY);
                if let Some(drain) = &mut self.drain {
                    drain.peer_stopping = request == DrainRequest::Leave;
                }
                // The response to a renewal that crossed this request is out of date.
                self.awaited.take_if(|it| matches!(it, DrainRequest::Renew | DrainRequest::There));
                self.change(Change::Expect(from, self.new_connections()), waiter);
            }
            (DrainRequest::Renew | DrainRequest::There, None) => {
                if self.drain.is_none() {
                    self.begin(now, now);
                }
                if let Some(drain) = self.drain.as_mut().filter(|_| !is_master) {
                    drain.renewed = now;
                    if request == DrainRequest::There {
                        (drain.phase, self.unbridged) = (Phase::There, None);
                    }
                }
                self.enable(waiter);
            }
        }
    }

    /// Why no drain may start (rule: tunnel test). One that is in progress continues.
    pub(super) fn refusal(&self) -> Option<String> {
        self.health.local_fault().filter(|_| self.drain.is_none())
    }

    pub(super) fn respond(&mut self, id: u64, result: Result<(), String>) {
        let (stopping, bridging) = (self.stop.is_requested(), self.is_bridging());
        self.outputs.push(Output::Respond { id, stopping, bridging, result });
    }
}
