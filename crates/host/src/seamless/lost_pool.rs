//! Ends the load balancer's pending connections to the servers of a lost pool, and resets the clients that get errors.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use vipward_core::bridge::OwnAnswers;
use vipward_sys::sock_diag::{Connection, SockDiag};

use super::clients::{self, Services};
use super::sampler::{reset, samples};

/// What the load balancer's configuration shows about the lost pools.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LostServers {
    /// The servers that are still unreachable.
    pub addresses: BTreeSet<SocketAddr>,
    /// Whether each stream has its own TCP connection to a backend, which tells it from a client that gets errors.
    pub shows_streams: bool,
}

/// The work for one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Lost {
    /// The HTTP listeners.
    pub(super) services: Services,
    pub(super) servers: LostServers,
}

/// The state of one group between samples.
#[derive(Default)]
pub(super) struct LostPoolSampler {
    pub(super) answers: OwnAnswers,
    /// The connections to the lost servers that had unacknowledged data.
    unacknowledged: BTreeSet<u64>,
}

impl LostPoolSampler {
    /// Returns the number of clients that it has reset. Blocks.
    pub(super) fn sample(&mut self, sockets: &mut SockDiag, lost: &Lost) -> io::Result<u32> {
        let is_lost = |connection: &Connection| lost.servers.addresses.contains(&connection.remote);
        let is_client = |it: &Connection| lost.services.serves(it) && clients::is_open(it);
        let ports: BTreeSet<u16> = sockets.listeners()?.iter().map(|it| it.local.port()).collect();

        let before = sockets.connections(is_client)?;
        let outgoing = sockets.connections(|it| !ports.contains(&it.local.port()))?;
        let after = sockets.connections(is_client)?;
        let (to_lost, to_others): (Vec<_>, Vec<_>) = outgoing.into_iter().partition(is_lost);

        // These requests have not reached a server. The load balancer now fails them, instead of waiting for its timeout.
        let pending = to_lost.iter().filter(|connection| connection.unacknowledged > 0);
        let earlier = std::mem::replace(
            &mut self.unacknowledged,
            pending.clone().map(|connection| connection.cookie).collect(),
        );
        let attempts = sockets.attempts(is_lost)?;
        sockets.destroy(pending.filter(|it| earlier.contains(&it.cookie)).chain(&attempts))?;

        if !lost.servers.shows_streams {
            return Ok(0);
        }
        let erroring =
            self.answers.observe(&samples(&before), &samples(&to_others), &samples(&after));
        reset(sockets, &after, erroring)
    }
}
