//! An HTTP response body that streams journal lines.
//!
//! `/v1/events` streams the log to at most 32 readers; an open status page counts as one. Event IDs have the form
//! `SEQ-BOOT` (a sequence number and the daemon's boot ID), and stay valid across restarts and log rotation. An idle
//! stream gets a keepalive every 10 s. A reader that stops accepting data is disconnected after 10 s on TCP, or after
//! 30 s on the admin socket.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::EventReceiver;
use super::redact::redact;

/// How often an idle stream sends a keep-alive, which also detects a dead client.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How the lines of a stream are delimited.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Framing {
    /// One record per line. An empty line is a keep-alive.
    Lines,
    /// Server-sent events, for the read-only port.
    Events,
}

pub(super) struct EventBody {
    lines: EventReceiver,
    framing: Framing,
    alive: Interval,
    /// Held for the lifetime of the stream, to limit the number of streams.
    _permit: OwnedSemaphorePermit,
}

impl EventBody {
    pub(super) fn new(
        lines: EventReceiver,
        framing: Framing,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let mut alive = interval(KEEPALIVE_INTERVAL);
        alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { lines, framing, alive, _permit: permit }
    }
}

impl Body for EventBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let text = match (self.lines.poll_recv(context), self.framing) {
            (Poll::Ready(None), _) => return Poll::Ready(None),
            (Poll::Ready(Some((_, line))), Framing::Lines) => {
                // A frame costs a write here and a wake-up in the reader, so it takes all lines that are waiting.
                let mut text = format!("{line}\n");
                for _ in 0..self.lines.len() {
                    let Ok((_, line)) = self.lines.try_recv() else { break };
                    text.extend([&line, "\n"]);
                }
                text
            }
            (Poll::Ready(Some((id, line))), Framing::Events) => {
                format!("id: {id}\ndata: {}\n\n", redact(&line))
            }
            (Poll::Pending, framing) => {
                if self.alive.poll_tick(context).is_pending() {
                    return Poll::Pending;
                }
                match framing {
                    Framing::Lines => "\n".to_owned(),
                    Framing::Events => ":\n\n".to_owned(),
                }
            }
        };
        Poll::Ready(Some(Ok(Frame::data(text.into()))))
    }
}
