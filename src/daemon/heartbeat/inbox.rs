//! The core's two input queues, and the order in which the event loop reads them.
//!
//! A subsystem can report a thousand addresses at once, and the core may need longer than a lease to process them all.
//! The peers' messages therefore overtake the subsystems' inputs.

use tokio::sync::mpsc;
use vipward_core::Input;

/// The capacity of each queue. Far more than normal operation needs.
pub(crate) const CAPACITY: usize = 4096;

pub(crate) struct Inbox {
    from_links: mpsc::Receiver<Input>,
    from_subsystems: mpsc::Receiver<Input>,
    /// Whether the last input came from a subsystem, and more were waiting.
    has_backlog: bool,
}

impl Inbox {
    /// Also returns the sender for the links.
    pub(crate) fn new(from_subsystems: mpsc::Receiver<Input>) -> (Self, mpsc::Sender<Input>) {
        let (sender, from_links) = mpsc::channel(CAPACITY);
        (Self { from_links, from_subsystems, has_backlog: false }, sender)
    }

    /// Lets the links, which share this thread, send and receive between the inputs of a backlog. This is separate from
    /// [`Self::receive`], which must be ready whenever an input is waiting, so that no query or timer overtakes it.
    pub(crate) async fn yield_to_links(&mut self) {
        if std::mem::take(&mut self.has_backlog) {
            tokio::task::yield_now().await;
        }
    }

    pub(crate) async fn receive(&mut self) -> Option<Input> {
        tokio::select! {
            biased;
            Some(input) = self.from_links.recv() => Some(input),
            input = self.from_subsystems.recv() => {
                self.has_backlog = !self.from_subsystems.is_empty();
                input
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn a_message_in_a_socket_overtakes_a_backlog() {
        let (subsystem, from_subsystems) = mpsc::channel(CAPACITY);
        let (mut inbox, link) = Inbox::new(from_subsystems);
        for _ in 0..1000 {
            subsystem.try_send(Input::DeadlineReached).unwrap();
        }

        let (peer, socket) = tokio::net::UnixStream::pair().unwrap();
        peer.into_std().unwrap().write_all(b"heartbeat").unwrap();
        tokio::spawn(async move {
            socket.readable().await.unwrap();
            link.try_send(Input::Stranger { name: "lb-b".into() }).unwrap();
        });

        let event_loop = tokio::spawn(async move {
            let mut earlier_inputs = 0;
            while matches!(inbox.receive().await, Some(Input::DeadlineReached)) {
                earlier_inputs += 1;
                inbox.yield_to_links().await;
            }
            earlier_inputs
        });

        let earlier_inputs = event_loop.await.unwrap();
        assert!(earlier_inputs <= 2, "the message waited for {earlier_inputs} inputs");
    }
}
