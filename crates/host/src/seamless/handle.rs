//! Starts and reloads connection draining.

use std::sync::Arc;

use tokio::sync::watch;
use vipward_config::{self as config, Config};
use vipward_core::{GroupId, NodeId};

use super::{DrainContext, DrainCoordinator, DrainStatus, Settings};
use crate::{Context, update_if_changed};

/// The running connection-draining subsystem.
pub struct Handle<A> {
    me: NodeId,
    settings: watch::Sender<Option<Arc<Settings>>>,
    /// Takes the core's and the peer's requests.
    pub coordinator: Arc<DrainCoordinator<A>>,
}

/// Starts connection draining for the seamless group, if this node belongs to one. Progress is published on `view`.
#[must_use]
pub fn spawn<A: DrainContext>(
    context: &Context,
    config: &Config,
    daemon: A,
    view: watch::Sender<DrainStatus>,
) -> Handle<A> {
    let (settings, current) = watch::channel(Settings::new(config, context.me).map(Arc::new));
    let coordinator = DrainCoordinator::new(daemon, current, view);
    context.spawn(Arc::clone(&coordinator).run());
    Handle { me: context.me, settings, coordinator }
}

impl<A> Handle<A> {
    /// Applies the seamless group of `config`.
    pub fn reload(&self, config: &Config) {
        update_if_changed(&self.settings, Settings::new(config, self.me).map(Arc::new));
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
        let bound_to = group.addresses.iter().find_map(|address| match address {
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
            bound_to,
        })
    }
}
