//! Starts and reloads the LVS subsystem.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;
use vipward_config::{self as config, Config};
use vipward_core::NodeId;

use super::{LvsStatus, Settings, SyncTunnel, run};
use crate::Context;

/// The running LVS subsystem.
pub struct Handle {
    me: NodeId,
    settings: watch::Sender<Option<Arc<Settings>>>,
    /// The kernel's current LVS state; `None` unless this node is a director.
    pub view: watch::Receiver<Option<Arc<LvsStatus>>>,
}

/// Starts watching LVS and synchronising its connections, if this node is a director.
#[must_use]
pub fn spawn(context: &Context, config: &Config) -> Handle {
    let (settings, current) = watch::channel(Settings::new(config, context.me).map(Arc::new));
    let (updates, view) = watch::channel(None);
    context.spawn(run(config.cluster.clone(), current, updates, context.inputs.clone()));
    Handle { me: context.me, settings, view }
}

impl Handle {
    /// Applies the `[lvs]` section of `config`.
    pub fn reload(&self, config: &Config) {
        self.settings.send_replace(Settings::new(config, self.me).map(Arc::new));
    }
}

impl Settings {
    /// `None` unless this node is a director.
    fn new(config: &Config, me: NodeId) -> Option<Self> {
        let wanted = config.lvs.as_ref()?;
        let group = config.groups.get(wanted.group.index())?;
        let directors = (0..).map(NodeId).zip(&config.nodes).zip(&group.priorities);
        let directors = directors.filter(|((_, node), priority)| priority.is_some() && !node.gone);
        let (own, others): (Vec<_>, Vec<_>) =
            directors.map(|(node, _)| node).partition(|(id, _)| *id == me);
        let at = |(_, node): &(NodeId, &config::Node)| node.links.first().map(SocketAddr::ip);
        // An address that others reach it by may be none of this machine's.
        let bound = |(_, node): &(NodeId, &config::Node)| {
            let own =
                node.bind_addresses().first().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified());
            own.or_else(|| node.links.first().map(SocketAddr::ip))
        };
        let from = own.first().and_then(bound)?;
        let to = others.first().and_then(at).filter(|_| wanted.sync);
        Some(Self {
            sync: to.map(|to| SyncTunnel { from, to, port: wanted.port }),
            section: wanted.clone(),
        })
    }
}
