//! Starts, reloads and stops connection draining.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use vipward_config::{self as config, Config};
use vipward_core::drain::{Endpoint, Input};
use vipward_core::{DrainRequest, GroupId, NodeId};

use super::adapter::{Adapter, Event};
use super::{DrainContext, DrainStatus, Settings};
use crate::{Context, update_if_changed};

/// The maximum number of events queued for the state machine.
const EVENT_CAPACITY: usize = 16;
/// How often the role is read when no change is signalled.
const ROLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stop may be delayed before the handover, even if a kernel command hangs.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for the exit. The state machine's own deadline is earlier.
const EXIT_TIMEOUT: Duration = Duration::from_secs(22);

/// The running connection-draining subsystem.
#[derive(Clone)]
pub struct Handle {
    me: NodeId,
    settings: watch::Sender<Option<Arc<Settings>>>,
    events: mpsc::Sender<Event>,
}

/// Starts connection draining for the seamless group, if this node belongs to one. Progress is published on `view`.
#[must_use]
pub fn spawn(
    context: &Context,
    config: &Config,
    daemon: impl DrainContext,
    view: watch::Sender<DrainStatus>,
) -> Handle {
    let (settings, current) = watch::channel(Settings::new(config, context.me).map(Arc::new));
    let (events, events_rx) = mpsc::channel(EVENT_CAPACITY);
    let daemon = Arc::new(daemon);
    context.spawn(follow_role(Arc::clone(&daemon), current.clone(), events.clone()));
    context.spawn(Adapter::new(daemon, context.inputs.clone(), view).run(current, events_rx));
    Handle { me: context.me, settings, events }
}

/// Reports this node's role in the seamless group, whenever there is one.
async fn follow_role(
    daemon: Arc<impl DrainContext>,
    mut settings: watch::Receiver<Option<Arc<Settings>>>,
    events: mpsc::Sender<Event>,
) {
    loop {
        let current = settings.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        let Some(current) = current else { return };
        if let Some(role) = daemon.role(current.group).await
            && events.send(Event::Role(role)).await.is_err()
        {
            return;
        }
        let _ = timeout(ROLE_INTERVAL, daemon.changed()).await;
    }
}

impl Handle {
    /// Applies the seamless group of `config`.
    pub fn reload(&self, config: &Config) {
        update_if_changed(&self.settings, Settings::new(config, self.me).map(Arc::new));
    }

    /// Prepares both nodes for a switchover. The core receives `Input::Prepared`, or proceeds after its own timeout.
    pub fn prepare(&self) {
        let _ = self.events.try_send(Event::Prepare);
    }

    /// Handles a request from the node `by`, and returns the encoded response; `None` if the queue is full.
    pub async fn handle_request(
        &self,
        by: NodeId,
        request: DrainRequest,
        from: Endpoint,
    ) -> Option<Vec<u8>> {
        let (reply, response) = oneshot::channel();
        self.events.try_send(Event::Request { by, request, from, reply }).ok()?;
        response.await.ok()
    }

    /// Called when the daemon is asked to stop, before the core is. Returns when the peer need not be informed further.
    pub async fn announce_stop(&self) {
        self.stop(Input::StopRequested, ANNOUNCE_TIMEOUT).await;
    }

    /// Called after the core has stopped. Gives the connections that the peer forwards to this node time to close.
    pub async fn shutdown(&self) {
        let configured = self.settings.borrow().is_some();
        let system_shutdown = configured && vipward_sys::systemd::is_shutting_down().await;
        self.stop(Input::Exiting { system_shutdown }, EXIT_TIMEOUT).await;
    }

    async fn stop(&self, input: Input, limit: Duration) {
        let (done, finished) = oneshot::channel();
        let stop = async {
            self.events.send(Event::Stop(input, done)).await.ok()?;
            finished.await.ok()
        };
        let _ = timeout(limit, stop).await;
    }
}

impl Settings {
    /// `None` unless this node belongs to a seamless group.
    fn new(config: &Config, me: NodeId) -> Option<Self> {
        let groups = (0..).map(GroupId).zip(&config.groups);
        let mut groups =
            groups.filter_map(|(id, group)| Some((id, group, group.seamless.as_ref()?)));
        let (id, group, wanted) = groups.next()?;
        group.priorities.get(me.index()).copied().flatten()?;
        let members = (0..).map(NodeId).zip(&config.nodes).zip(&group.priorities);
        let mut others = members.filter(|((node, _), priority)| priority.is_some() && *node != me);
        let ((peer, other), _) = others.next()?;
        let own = config.nodes.get(me.index())?;
        let bound_to = group.current_addresses().find_map(|(_, address)| match address {
            config::Address::ElasticIp { private_ip, .. } => private_ip.get(&own.name).copied(),
            config::Address::SecondaryIp { .. }
            | config::Address::Route { .. }
            | config::Address::Announced { .. }
            | config::Address::Command { .. } => None,
        });
        Some(Self {
            group: id,
            peer,
            peer_name: other.name.clone(),
            section: wanted.clone(),
            propagation_delay: config.cloud.propagation_delay,
            bound_to,
        })
    }
}
