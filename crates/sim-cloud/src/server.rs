//! The HTTP server of the simulated cloud, and the handle that controls it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tower::ServiceExt;
use vipward_sys::clock;

use super::admin;
use super::ec2_error::Ec2Error;
use super::engine::{Effect, Engine};
use super::faults::{Faults, FaultsError};
use super::handler;
use super::record::RecordedCall;
use super::reply::Reply;
use super::resources::{AutoCreate, PublicNetwork, ResourceError, Resources};
use super::routes::Routes;
use super::s3::{self, Objects};
use super::state::{Cloud, Holders};

/// The maximum number of concurrent connections. Further connections wait.
const MAX_CONNECTIONS: usize = 1_024;

/// The idle timeout of a connection, longer than that of any AWS endpoint.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The initial settings of a [`SimulatedCloud`].
#[derive(Clone, Debug, Default)]
pub struct SimulatedCloudOptions {
    /// The resources that exist at startup.
    pub resources: Resources,
    /// The faults that are active at startup.
    pub faults: Faults,
    /// The resource types that are created automatically on first use.
    pub auto_create: AutoCreate,
    /// The network for Elastic IPs that have no configured address.
    pub public_network: PublicNetwork,
    /// The seed for generated IDs and random faults. With `None`, each run differs.
    pub seed: Option<u64>,
}

/// A simulated cloud that runs until it is stopped or dropped.
#[derive(Debug)]
pub struct SimulatedCloud {
    address: SocketAddr,
    shared: Arc<CloudState>,
    _stop: DropGuard,
}

impl SimulatedCloud {
    /// Starts serving on `listener`, in tasks of the current Tokio runtime.
    ///
    /// # Errors
    ///
    /// The faults or resources are invalid, the listener has no address, or no random seed is available.
    pub fn start(
        listener: TcpListener,
        options: SimulatedCloudOptions,
    ) -> Result<Self, StartError> {
        options.faults.validate()?;
        let seed = match options.seed {
            Some(seed) => seed,
            None => getrandom::u64().map_err(io::Error::other)?,
        };
        let mut cloud = Cloud::new(options.public_network, options.auto_create, seed);
        cloud.add(&options.resources)?;

        let address = listener.local_addr()?;
        let stop = CancellationToken::new();
        let shared = Arc::new(CloudState {
            holders: watch::Sender::new(Arc::new(cloud.holders())),
            traffic: watch::Sender::new(Arc::new(cloud.holders())),
            traffic_revision: AtomicU64::new(0),
            objects: Mutex::default(),
            engine: Mutex::new(Engine::new(cloud, options.faults, seed.rotate_left(32))),
            tasks: TaskTracker::new(),
            stop: stop.clone(),
        });

        shared.tasks.spawn(accept(listener, Arc::clone(&shared)));
        Ok(Self { address, shared, _stop: stop.drop_guard() })
    }

    /// The address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The endpoint URL for AWS clients.
    #[must_use]
    pub fn endpoint_url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The current holder of each Elastic IP. Costs only a read lock and an `Arc` clone.
    #[must_use]
    pub fn holders(&self) -> Arc<Holders> {
        self.shared.holders.borrow().clone()
    }

    /// Subscribes to the holders of the Elastic IPs.
    #[must_use]
    pub fn watch_holders(&self) -> watch::Receiver<Arc<Holders>> {
        self.shared.holders.subscribe()
    }

    /// Subscribes to where the traffic of each Elastic IP arrives. This follows the holders after `traffic_lag`.
    #[must_use]
    pub fn watch_traffic(&self) -> watch::Receiver<Arc<Holders>> {
        self.shared.traffic.subscribe()
    }

    /// The current target of each destination in each route table.
    #[must_use]
    pub fn routes(&self) -> Routes {
        self.shared.engine().cloud.routes()
    }

    /// The ID of the interface that has an IPv6 address.
    #[must_use]
    pub fn ipv6_holder(&self, ip: std::net::Ipv6Addr) -> Option<String> {
        self.shared.engine().cloud.ipv6_holder(ip).cloned()
    }

    /// The most recent mutating calls, oldest first.
    #[must_use]
    pub fn record(&self) -> Vec<RecordedCall> {
        self.shared.engine().record.entries().cloned().collect()
    }

    /// The active faults.
    #[must_use]
    pub fn faults(&self) -> Faults {
        self.shared.engine().faults().clone()
    }

    /// Replaces all faults. The new ones apply to calls that arrive from now on.
    ///
    /// # Errors
    ///
    /// A value is out of range. The faults are then unchanged.
    pub fn set_faults(&self, faults: Faults) -> Result<(), FaultsError> {
        faults.validate()?;
        self.shared.engine().set_faults(faults);
        Ok(())
    }

    /// Adds resources, either all or none.
    ///
    /// # Errors
    ///
    /// One of the resources cannot be added.
    pub fn add(&self, resources: &Resources) -> Result<(), ResourceError> {
        self.shared.add(resources)
    }

    /// Stops immediately. Connections are closed, and pending calls never take effect.
    pub async fn stop(self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

/// The reason why a simulated cloud cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The faults are invalid.
    #[error(transparent)]
    Faults(#[from] FaultsError),
    /// The resources are invalid.
    #[error(transparent)]
    Resources(#[from] ResourceError),
    /// A system call failed.
    #[error("the simulated cloud cannot start: {0}")]
    System(#[from] io::Error),
}

/// The state that all connections share.
#[derive(Debug)]
pub(crate) struct CloudState {
    /// This lock is held only for microseconds, and never across an `await`.
    engine: Mutex<Engine>,
    objects: Mutex<Objects>,
    holders: watch::Sender<Arc<Holders>>,
    /// The associations that currently receive traffic. `traffic_revision` is the cloud revision that they are from.
    traffic: watch::Sender<Arc<Holders>>,
    traffic_revision: AtomicU64,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl CloudState {
    pub(crate) fn engine(&self) -> MutexGuard<'_, Engine> {
        self.engine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn holders(&self) -> Arc<Holders> {
        self.holders.borrow().clone()
    }

    pub(crate) fn traffic(&self) -> Arc<Holders> {
        self.traffic.borrow().clone()
    }

    pub(crate) fn add(self: &Arc<Self>, resources: &Resources) -> Result<(), ResourceError> {
        let mut engine = self.engine();
        engine.cloud.add(resources)?;
        self.publish(&engine, Duration::ZERO);
        Ok(())
    }

    /// Publishes a change to subscribers. The caller holds the engine's lock, so that changes are published in order.
    fn publish(self: &Arc<Self>, engine: &Engine, traffic_lag: Duration) {
        let (revision, holders) = (engine.cloud.revision, Arc::new(engine.cloud.holders()));
        self.holders.send_replace(Arc::clone(&holders));
        if traffic_lag.is_zero() || self.tasks.len() > handler::MAX_TASKS {
            self.redirect_traffic(revision, holders);
            return;
        }
        let shared = Arc::clone(self);
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            tokio::time::sleep(traffic_lag).await;
            shared.redirect_traffic(revision, holders);
        }));
    }

    /// Sends traffic to `holders`, unless a later change with a shorter lag has overtaken this one.
    fn redirect_traffic(&self, revision: u64, holders: Arc<Holders>) {
        self.traffic.send_modify(|traffic| {
            if self.traffic_revision.fetch_max(revision, Ordering::Relaxed) <= revision {
                *traffic = holders;
            }
        });
    }

    pub(crate) fn land(
        self: &Arc<Self>,
        sequence: Option<u64>,
        effect: &Effect,
    ) -> Result<Reply, Ec2Error> {
        let mut engine = self.engine();
        let before = engine.cloud.revision;
        // Read the clock under the lock, so that effects are applied in the order of their timestamps.
        let result = engine.land(clock::now(), sequence, effect);
        if engine.cloud.revision != before {
            self.publish(&engine, effect.traffic_lag);
        }
        result
    }
}

async fn accept(listener: TcpListener, shared: Arc<CloudState>) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let admin = admin::router(Arc::clone(&shared));
    let accept_all = async {
        loop {
            let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let connection =
                        connection(stream, peer.ip(), place, admin.clone(), Arc::clone(&shared));
                    shared.tasks.spawn(shared.stop.clone().run_until_cancelled_owned(connection));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection; retrying");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    };
    let _stopped = shared.stop.run_until_cancelled(accept_all).await;
}

async fn connection(
    stream: TcpStream,
    source: IpAddr,
    _place: OwnedSemaphorePermit,
    admin: Router,
    shared: Arc<CloudState>,
) {
    // Each response is one small segment, so Nagle's algorithm would only delay it.
    let _best_effort = stream.set_nodelay(true);
    let usable = clock::now() + shared.engine().faults().connect_latency.unwrap_or_default();

    let service = service_fn(move |request: Request<Incoming>| {
        let (admin, shared) = (admin.clone(), Arc::clone(&shared));
        async move {
            if request.uri().path().starts_with(admin::PREFIX) {
                let answer = admin.oneshot(request.map(Body::new)).await;
                return answer.map_err(|never| match never {});
            }

            let handshake = usable.since(clock::now());
            if !handshake.is_zero() {
                tokio::time::sleep(handshake).await;
            }
            if request.uri().path() != "/" {
                return s3::answer(request, source, shared).await;
            }
            handler::answer(request, source, shared).await
        }
    });

    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, %source, "connection closed");
    }
}
