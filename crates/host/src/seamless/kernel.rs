//! Installs, repairs and removes the bridge's rules, tunnel and routes.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use vipward_core::NodeId;
use vipward_sys::netlink::{ChangeMonitor, Netlink, is_permission_denied};

use super::coverage::{self, Exclusion};
use super::layout::{Layout, Settings};
use super::{elements, routing, rules, ufw};
use crate::Owner;
use crate::nftables::uapi::NFTA_TABLE_NAME;
use crate::nftables::{Attributes, Batch, Family, MessageType, Monitor, Socket, run_nft};

/// Stands for any remote host when looking up the default route.
const REMOTE_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// Why the bridge cannot be set up on this node.
#[derive(Debug, thiserror::Error)]
pub(super) enum KernelError {
    #[error(
        "the daemon lacks CAP_NET_ADMIN: install kernel-addresses.conf, and restart the daemon"
    )]
    NotPermitted,
    #[error("this machine has no IPv4 default route, whose source address the tunnel uses")]
    NoDefaultRoute,
    #[error(
        "this host's bridge belongs to the cluster {0:?}: if that cluster no longer runs here, run `sudo ip link del \
         vipward-bridge`"
    )]
    OtherCluster(String),
    #[error("{0}")]
    Nft(String),
    #[error("the tunnel or its rules cannot be set up: {0}")]
    Io(io::Error),
}

impl From<io::Error> for KernelError {
    fn from(error: io::Error) -> Self {
        if is_permission_denied(&error) { Self::NotPermitted } else { Self::Io(error) }
    }
}

/// A peer's end of the tunnel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Endpoint {
    pub(super) address: Ipv4Addr,
    pub(super) mtu: u32,
}

/// The installed bridge.
pub(super) struct Installed {
    pub(super) layout: Arc<Layout>,
    /// This node's end of the tunnel.
    pub(super) endpoint: Endpoint,
    pub(super) exclusions: BTreeMap<SocketAddr, Exclusion>,
    pub(super) monitor: Monitor,
    /// The changes of the last transaction. Packets can repeat them.
    pub(super) committed: Option<elements::Changes>,
    socket: Arc<Socket>,
    /// The peers that the rules admit to the tunnel.
    admitted: BTreeMap<NodeId, Ipv4Addr>,
}

impl Installed {
    /// Runs netlink requests outside the runtime, because they wait while a different program changes the firewall.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        requests: impl FnOnce(&Socket, &Layout) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (socket, layout) = (Arc::clone(&self.socket), Arc::clone(&self.layout));
        tokio::task::spawn_blocking(move || requests(&socket, &layout)).await?
    }

    /// Installs the rules. Sets and counters keep their contents, so connections are not disturbed.
    async fn new(layout: Layout, endpoint: Endpoint) -> Result<Self, KernelError> {
        run_nft(&rules::all(&layout)).await.map_err(KernelError::Nft)?;
        let socket = Arc::new(Socket::open()?);

        if !layout.settings.uses_family(Ipv6Addr::UNSPECIFIED.into()) {
            delete_tables(vec![(Family::Ip6, rules::TABLE)]).await?;
        }

        Ok(Self {
            layout: Arc::new(layout),
            endpoint,
            exclusions: BTreeMap::new(),
            monitor: Monitor::open(rules::TABLE)?,
            committed: None,
            socket,
            admitted: BTreeMap::new(),
        })
    }

    async fn admit(&mut self, addresses: BTreeMap<NodeId, Ipv4Addr>) -> io::Result<()> {
        for (id, address) in addresses {
            let Some(peer) = self.layout.settings.peer(id) else { continue };
            if self.admitted.get(&id) != Some(&address) {
                let set = format!("address_{}", peer.key);
                self.run(move |socket, _| elements::replace(socket, &set, address)).await?;
                self.admitted.insert(id, address);
            }
        }
        Ok(())
    }
}

/// The bridge's state in the kernel.
#[derive(Default)]
pub(super) struct Kernel {
    /// `None` if the rules have to be installed.
    pub(super) installed: Option<Installed>,
    /// The layout that was installed last. It remembers the listeners when the rules are lost.
    last_layout: Option<Arc<Layout>>,
    /// `None` before the first installation, or if the kernel has refused the subscription.
    network_changes: Option<ChangeMonitor>,
}

impl Kernel {
    /// Whether every service is bridged, and neither the network nor the firewall has changed since the last call.
    pub(super) fn is_undisturbed(&mut self) -> bool {
        let is_network_same = self.network_changes.as_mut().is_some_and(|it| !it.take_change());
        let is_same = |it: &Installed| !it.monitor.take_change() && it.exclusions.is_empty();
        self.installed.as_ref().is_some_and(is_same) && is_network_same
    }

    /// Brings the rules, the tunnel and the routes up to date.
    pub(super) async fn ensure(
        &mut self,
        settings: &Settings,
        peers: &BTreeMap<NodeId, Endpoint>,
    ) -> Result<(), KernelError> {
        if self.network_changes.is_none() {
            self.network_changes = ChangeMonitor::with_routing().ok();
        }

        let netlink = Netlink::open()?;
        let label = routing::tunnel_label(&netlink).await?.unwrap_or_default();
        if !label.is_empty() && label != settings.owner.label() {
            return Err(KernelError::OtherCluster(label));
        }

        let route =
            netlink.gateway_route(REMOTE_ADDRESS).await?.ok_or(KernelError::NoDefaultRoute)?;
        let endpoint = Endpoint { address: route.source, mtu: route.mtu };

        let mut services = coverage::configured(settings, endpoint.address);
        if let Some(last) = &self.last_layout {
            services.retain(|service| last.services.contains(service));
        } else {
            // An earlier daemon may have seen a listener that is closed now.
            let socket = Socket::open()?;
            services.retain(|service| elements::contains(&socket, "services", (*service).into()));
        }

        let link = routing::ensure_tunnel(&netlink, settings.me, route.source, route.mtu).await?;
        if label.is_empty() || self.last_layout.as_ref().is_none_or(|last| last.link != link) {
            netlink.set_label(link, settings.owner.label()).await?;
        }

        let mtu = peers.values().map(|peer| peer.mtu).fold(endpoint.mtu, u32::min);
        let needs_ufw_rules = || Socket::open().map(|it| ufw::needs_local_destination(&it));
        let adapts_to_ufw = settings.vips().any(|vip| !vip.is_elastic && vip.alias.is_ipv4())
            && tokio::task::spawn_blocking(needs_ufw_rules).await.map_err(io::Error::from)??;

        let mut layout = Layout {
            settings: settings.clone(),
            address: endpoint.address,
            link,
            mtu,
            services,
            adapts_to_ufw,
        };

        // The rules guard the tunnel, so they are installed before it is opened.
        let installed = self.install(&layout, endpoint).await?;
        let exclusions = installed.run(coverage::exclusions).await?;

        layout.services = coverage::configured(settings, endpoint.address);
        layout.services.retain(|service| !exclusions.contains_key(service));
        let installed = self.install(&layout, endpoint).await?;
        installed.exclusions = exclusions;

        let addresses = peers.iter().map(|(id, peer)| (*id, peer.address)).collect();
        routing::ensure(&netlink, &layout, &addresses).await?;
        Ok(installed.admit(addresses).await?)
    }

    async fn install(
        &mut self,
        layout: &Layout,
        endpoint: Endpoint,
    ) -> Result<&mut Installed, KernelError> {
        let installed = match self.installed.take() {
            Some(it) if *it.layout == *layout && it.endpoint == endpoint => it,
            Some(_) | None => Installed::new(layout.clone(), endpoint).await?,
        };
        self.last_layout = Some(Arc::clone(&installed.layout));
        Ok(self.installed.insert(installed))
    }

    /// Removes everything that this or an earlier daemon of the cluster has installed.
    pub(super) async fn remove(&mut self, owner: &Owner) -> io::Result<()> {
        let netlink = Netlink::open()?;
        let has_installed = std::mem::take(self).last_layout.is_some();
        let is_own = match routing::tunnel_label(&netlink).await?.as_deref() {
            None | Some("") => has_installed,
            Some(label) => label == owner.label(),
        };

        if is_own {
            routing::remove(&netlink).await?;
            delete_tables(rules::TABLES.into()).await?;
        }
        Ok(())
    }
}

async fn delete_tables(tables: Vec<(Family, &'static str)>) -> io::Result<()> {
    let socket = Socket::open()?;
    let delete = move |(family, name)| {
        let mut batch = Batch::default();
        let table = Attributes::default().text(NFTA_TABLE_NAME, name);
        batch.add(family, MessageType::DeleteTable, &table);
        let _ = socket.send(&batch.whole()); // The table may not exist.
    };
    Ok(tokio::task::spawn_blocking(move || tables.into_iter().for_each(delete)).await?)
}
