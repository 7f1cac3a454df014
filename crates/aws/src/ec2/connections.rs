//! Connections to the API that are open before they are needed.
//!
//! Measured and read (hyper-util 0.1.21 under aws-smithy-http-client 1.5.2): a connection is
//! kept for **90 s** after its last use, then closed at the next look; any number per host
//! (`pool_idle_timeout`, `pool_max_idle_per_host` of `hyper_util::client::legacy::Builder`, which
//! the SDK leaves as they are). Against a stub: after 80 s idle the same connection served, after
//! 95 s a new one (`tests::warm::measure_the_pool`). TCP keep-alive is off. How long an EC2 endpoint keeps an idle connection is not
//! documented and could not be measured here; load balancers in front of such endpoints usually
//! keep one for 60 s. So each is used every [`super::settings::KEEP_WARM`] (15 s), four times as often.
//!
//! A call over a warm connection costs 0.5 ms on loopback (median of 200, two cores shared by
//! seven busy processes; p99 5 ms), serialising, signing and parsing included.
//!
//! HTTP/1.1 serves one call a connection, so as many are kept as addresses may have to be claimed
//! at once: that many reads are sent at the same time. (A server that speaks HTTP/2 gets one.)
//!
//! **An elastic IP changes the way out.** Where the API is reached through an internet gateway,
//! the connections of this machine carry its public address: the association of another one
//! breaks all of them, silently. So after each claim, and after each time-out, the pool is thrown
//! away: later calls open new connections, and never wait for an answer on a dead one. Calls in
//! flight keep the pool they began with.

use std::sync::Arc;
use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::error::SdkError;
use tokio::task::JoinSet;
use tokio::time::timeout;
use vipward_core::Random;

use super::access::{Access, Connections, Pool};
use super::cluster::AddressIds;
use super::route;
use super::secondary::with_address;

/// More than this are not kept open: a call beyond them pays for its own.
const MOST: usize = 8;
/// The first pause while the API cannot be reached.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// The connections that a call uses. They are thrown away with it, unless its end shows that they
/// still lead to the API: that of a call whose time is over shows nothing.
pub(super) struct InUse {
    connections: Arc<Connections>,
    pool: Pool,
    kept: bool,
}

impl InUse {
    /// The newest ones, once there are any.
    pub(super) fn now(access: &Access) -> Option<Self> {
        let connections = access.connections()?;
        Some(Self { pool: connections.pool(), connections, kept: false })
    }

    pub(super) fn client(&self) -> &Client {
        &self.pool.client
    }

    /// The call has ended, and later ones may use them.
    pub(super) fn keep(mut self) {
        self.kept = true;
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if !self.kept {
            self.connections.replace(&self.pool);
        }
    }
}

/// Uses, and so opens, `count` connections at once. False if one of them did not work.
async fn warm(client: &Client, count: usize, address: &AddressIds, within: Duration) -> bool {
    let mut reads = JoinSet::new();
    for _ in 0..count {
        match address {
            AddressIds::ElasticIp { allocation_id, .. } => {
                let read = client.describe_addresses().allocation_ids(allocation_id);
                let read = async move { came_back(read.send().await) };
                reads.spawn(timeout(within, read));
            }
            AddressIds::SecondaryIp { ip } => {
                let read = client.describe_network_interfaces().filters(with_address(*ip));
                let read = async move { came_back(read.send().await) };
                reads.spawn(timeout(within, read));
            }
            AddressIds::Route(ids) => {
                let read = route::table_read(client, ids);
                let read = async move { came_back(read.send().await) };
                reads.spawn(timeout(within, read));
            }
            AddressIds::Elsewhere(_) => {}
        }
    }
    let mut all = true;
    while let Some(read) = reads.join_next().await {
        all &= matches!(read, Ok(Ok(true)));
    }
    all
}

/// Any answer will do, a refusal too: it came over the connection.
fn came_back<T, E, R>(read: Result<T, SdkError<E, R>>) -> bool {
    match read {
        Ok(_) => true,
        Err(error) => match error {
            SdkError::TimeoutError(_) | SdkError::DispatchFailure(_) => false,
            SdkError::ConstructionFailure(_)
            | SdkError::ResponseError(_)
            | SdkError::ServiceError(_) => true,
            _ => true,
        },
    }
}

/// Keeps as many connections open as claims may need at once, for ever.
pub(super) async fn keep_warm(access: &Access) {
    let mut random = Random::new(getrandom::u64().unwrap_or(0));
    let usual = access.settings.keep_warm.max(Duration::from_millis(10));
    let mut retry = FIRST_RETRY;
    loop {
        let Some(connections) = access.connections() else { return };
        let pause = if warm_once(access, &connections).await {
            retry = FIRST_RETRY;
            usual
        } else {
            retry = (retry * 2).min(usual);
            retry
        };
        connections.prepare().await;
        tokio::select! {
            () = tokio::time::sleep(pause - random.up_to(pause / 5)) => {}
            () = connections.replaced() => {}
        }
    }
}

/// One round; false if the API could not be reached.
async fn warm_once(access: &Access, connections: &Connections) -> bool {
    let within = access.settings.call_timeout;
    let cluster = access.cluster();
    let Some(address) = cluster.mine().next() else { return true };
    // Without credentials the SDK sends nothing.
    if !access.credentials.loaded(within).await {
        return false;
    }
    let pool = connections.pool();
    // Each may have to be claimed at the same time.
    let count = cluster.mine().count().min(MOST);
    let works = warm(&pool.client, count, address, within).await;
    if !works {
        connections.swap(&pool);
    }
    works
}
