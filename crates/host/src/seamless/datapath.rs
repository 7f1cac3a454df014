//! Programs the kernel for connection draining: the tunnel and routes over netlink, the rules with `nft`.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use socket2::SockRef;
use tokio_util::sync::CancellationToken;
use vipward_core::drain::{Change, Endpoint, NewConnections, ReplyPath};
use vipward_sys::netlink::{GatewayRoute, MarkedTable, Netlink, TunnelEndpoints, TunnelOptions};
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};

use super::rules::{self, TUNNEL_ID, TUNNEL_MARK, TUNNEL_NAME};
use super::{Settings, connections};

/// The timeout for `nft` and `ss`, which take milliseconds unless the machine is overloaded.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
/// How much of a command's output is kept.
const MAX_OUTPUT_BYTES: usize = 16 << 10;
/// The bytes that the tunnel adds to a packet.
const TUNNEL_OVERHEAD: u32 = 50;
/// Packets of this size must pass through the tunnel, in fragments if necessary.
const MIN_MTU: u32 = 1_500;
/// Stands for any remote host when looking up the default route.
const REMOTE_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// Routes marked packets into the tunnel.
const TABLE: MarkedTable = MarkedTable { id: TUNNEL_ID as u32, mark: TUNNEL_MARK, priority: 100 };

/// The interface and gateway through which this machine reaches its clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Uplink {
    pub(super) device: String,
    pub(super) mtu: u32,
    pub(super) gateway: Ipv4Addr,
    pub(super) at: Endpoint,
}

/// Configures the kernel's tunnel, routes and nftables rules for draining.
#[derive(Debug, Default)]
pub(super) struct Datapath {
    ending: CancellationToken,
    /// Which of the two switches is renewed next.
    turn: bool,
    /// What the tunnel was last set up for.
    installed: Option<(Uplink, Endpoint)>,
}

impl Datapath {
    async fn run(&self, words: &[&str]) -> Result<String, String> {
        let command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let limits = ProcessLimits {
            timeout: COMMAND_TIMEOUT,
            grace_period: Duration::from_millis(100),
            max_output_bytes: 4 << 20,
            orphans: OrphanPolicy::Kill,
            capture: CaptureMode::Combined,
        };
        let (end, output) =
            process::run(&command, &[], MAX_OUTPUT_BYTES, limits, &self.ending).await;
        let output = output.text();
        let name = words.first().unwrap_or(&"");
        match end {
            ProcessOutcome::Exited(status) if status.success() => Ok(output),
            ProcessOutcome::Exited(_) => {
                Err(format!("{name} failed: {}", output.lines().next().unwrap_or("?")))
            }
            ProcessOutcome::Terminated(why) => Err(format!("{name}: {why}")),
            ProcessOutcome::OutputLimitExceeded => Err(format!("{name} printed too much output")),
            ProcessOutcome::NotStarted(error) => {
                Err(format!("{name} cannot be run: {error}; install it"))
            }
        }
    }

    /// Looks up this node's uplink and addresses.
    pub(super) async fn uplink(bound_to: Option<Ipv4Addr>) -> Result<Uplink, String> {
        let route = async { Netlink::open()?.gateway_route(REMOTE_ADDRESS).await };
        let route =
            route.await.map_err(|error| format!("the default route cannot be read: {error}"))?;
        let GatewayRoute { device, mtu, gateway, source: tunnel } =
            route.ok_or("this machine has no default route")?;
        let service = bound_to.unwrap_or(tunnel);
        Ok(Uplink { device, mtu, gateway, at: Endpoint { tunnel, service } })
    }

    /// Carries out a change that the state machine has decided on.
    pub(super) async fn apply(
        &mut self,
        change: Change,
        settings: &Settings,
    ) -> Result<(), String> {
        match change {
            Change::Install(peer) => {
                self.install(settings, peer, |_| String::new()).await?;
                self.count_connections(settings).await.map(drop)
            }
            Change::Expect(peer, new) => {
                let enable = self.enable(ReplyPath::Both, new);
                self.install(settings, peer, |here| rules::forget_traffic() + &enable(here))
                    .await?;
                self.forget_ended(&settings.section.ports).await;
                Ok(())
            }
            Change::Enable(peer, path, new) => {
                let enable = self.enable(path, new);
                // Replacing the rules would reset their counters, so it is done only if something is missing.
                if let Some((uplink, _)) = self.installed.as_ref().filter(|(_, to)| *to == peer)
                    && Self::ensure_routes(uplink, peer).await.is_ok_and(|link| link.is_some())
                    && self.run(&["nft", &enable(uplink.at.service)]).await.is_ok()
                {
                    return Ok(());
                }
                self.install(settings, peer, enable).await
            }
            Change::EndBridge => self.run(&["nft", &rules::end_bridge()]).await.map(drop),
            Change::Disable => self.run(&["nft", &rules::disable()]).await.map(drop),
            Change::Remove => {
                self.remove().await;
                Ok(())
            }
        }
    }

    /// The commands that renew the next switch, as a function of this node's service address.
    fn enable(
        &mut self,
        path: ReplyPath,
        new: NewConnections,
    ) -> impl Fn(Ipv4Addr) -> String + use<> {
        self.turn = !self.turn;
        let turn = self.turn;
        move |here| rules::enable(path, new, here, turn)
    }

    /// Sets up the tunnel, its routes and the rules, and runs `commands` in one transaction with the rules. The sets
    /// keep their contents, so a drain in progress is not disturbed.
    async fn install(
        &mut self,
        settings: &Settings,
        peer: Endpoint,
        commands: impl Fn(Ipv4Addr) -> String,
    ) -> Result<(), String> {
        let uplink = Self::uplink(settings.bound_to).await?;
        let tunnel = Self::ensure_tunnel(&uplink, peer).await;
        tunnel.map_err(|error| format!("the tunnel cannot be set up: {error}"))?;
        self.installed = Some((uplink.clone(), peer));
        let text =
            rules::all(&uplink, peer, &settings.section.ports) + &commands(uplink.at.service);
        self.run(&["nft", &text]).await.map(drop)
    }

    /// Restores the routes into the tunnel and returns its link index; `None` if the tunnel is missing or down.
    async fn ensure_routes(uplink: &Uplink, peer: Endpoint) -> std::io::Result<Option<u32>> {
        let netlink = Netlink::open()?;
        let tunnel = netlink.tunnel(TUNNEL_NAME, TUNNEL_ID.into()).await?;
        let Some(tunnel) =
            tunnel.filter(|it| it.up && it.endpoints == Some(endpoints(uplink, peer)))
        else {
            return Ok(None);
        };
        for ip in [peer.tunnel, peer.service] {
            netlink.set_neighbour(tunnel.index, ip, mac(peer.tunnel)).await?;
        }
        netlink.add_marked_table(TABLE, tunnel.index, peer.tunnel).await?;
        Ok(Some(tunnel.index))
    }

    async fn ensure_tunnel(uplink: &Uplink, peer: Endpoint) -> std::io::Result<()> {
        let netlink = Netlink::open()?;
        if let Some(link) = Self::ensure_routes(uplink, peer).await? {
            return netlink.enable_src_valid_mark(link).await;
        }
        Self::remove_tunnel(&netlink).await?;
        let options = TunnelOptions {
            mac: mac(uplink.at.tunnel),
            mtu: uplink.mtu.saturating_sub(TUNNEL_OVERHEAD).max(MIN_MTU),
        };
        let ends = endpoints(uplink, peer);
        let link =
            netlink.create_tunnel(TUNNEL_NAME, TUNNEL_ID.into(), ends, Some(options)).await?;
        Self::ensure_routes(uplink, peer).await?;
        netlink.enable_src_valid_mark(link).await
    }

    async fn remove_tunnel(netlink: &Netlink) -> std::io::Result<()> {
        let mut peer = None;
        if let Some(tunnel) = netlink.tunnel(TUNNEL_NAME, TUNNEL_ID.into()).await? {
            netlink.remove_tunnel(tunnel.index).await?;
            if let Some(std::net::IpAddr::V4(ip)) = tunnel.endpoints.map(|it| it.to) {
                peer = Some(ip);
            }
        }
        netlink.remove_marked_table(TABLE, peer).await
    }

    fn has_tunnel() -> bool {
        std::path::Path::new("/sys/class/net").join(TUNNEL_NAME).exists()
    }

    /// Removes the rules, the tunnel and its routes.
    pub(super) async fn remove(&mut self) {
        self.installed = None;
        if !Self::has_tunnel() {
            return;
        }
        // The table may not exist.
        let _ = self.run(&["nft", &format!("delete table {}", rules::TABLE)]).await;
        if let Err(error) = async { Self::remove_tunnel(&Netlink::open()?).await }.await {
            tracing::warn!(%error, "the draining tunnel {TUNNEL_NAME} cannot be removed");
        }
    }

    async fn has_element(&self, set: &str) -> bool {
        let listing = self.run(&["nft", &format!("list set {} {set}", rules::TABLE)]).await;
        listing.is_ok_and(|text| text.contains("elements"))
    }

    /// Whether forwarding is on, which after a restart means that the previous daemon left a drain unfinished.
    pub(super) async fn is_enabled(&self) -> bool {
        let [first, second] = rules::SWITCHES;
        Self::has_tunnel() && (self.has_element(first).await || self.has_element(second).await)
    }

    /// Whether client packets have recently arrived directly at this node.
    pub(super) async fn has_traffic(&self) -> bool {
        self.has_element(rules::DIRECT_TRAFFIC).await
    }

    /// This node's addresses, and the number of client connections that end on it.
    pub(super) async fn count_connections(
        &self,
        settings: &Settings,
    ) -> Result<(Endpoint, u32), String> {
        let at = match &self.installed {
            Some((uplink, _)) => uplink.at,
            None => Self::uplink(settings.bound_to).await?.at,
        };
        let (here, ports) = (at.service, settings.section.ports.clone());
        let (connections, bound) =
            tokio::task::spawn_blocking(move || connections::look(here, &ports))
                .await
                .map_err(|error| error.to_string())?
                .map_err(|error| format!("connections cannot be counted: {error}"))?;
        match bound {
            None => Ok((at, connections)),
            Some(port) => Err(format!(
                "the load balancer listens on {here}:{port} only: make it listen on all addresses (`listen {port}`)"
            )),
        }
    }

    /// Client ports that were used here less than a minute ago may be used again with the other node, and would find
    /// these when the address returns.
    async fn forget_ended(&self, ports: &[u16]) {
        let filter: Vec<String> = ports.iter().map(|port| format!("sport = :{port}")).collect();
        let filter = format!("( {} )", filter.join(" or "));
        // Some kernels cannot: then such a client connects twice.
        let _ = self.run(&["ss", "-K", "-Htn", "state", "time-wait", &filter]).await;
    }

    /// How many packets have been received through the tunnel.
    pub(super) async fn received_packets() -> u64 {
        let path = format!("/sys/class/net/{TUNNEL_NAME}/statistics/rx_packets");
        let text = tokio::fs::read_to_string(path).await;
        text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    /// Sends one full-size probe packet through the tunnel, if it is installed.
    pub(super) fn send_probe(&self) -> std::io::Result<()> {
        let Some((_, peer)) = &self.installed else { return Ok(()) };
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        SockRef::from(&socket).bind_device(Some(TUNNEL_NAME.as_bytes()))?;
        socket.send_to(&[0; 1_472], SocketAddrV4::new(peer.tunnel, TUNNEL_ID)).map(drop)
    }
}

/// Removes the tunnel, its routes and its routing rule, whichever exist. Returns whether there was a tunnel or a route.
pub(crate) async fn remove_routing(netlink: &Netlink) -> std::io::Result<bool> {
    let tunnel = netlink.tunnel(TUNNEL_NAME, TUNNEL_ID.into()).await?;
    let tunnel = tunnel.filter(|tunnel| tunnel.endpoints.is_some());
    if let Some(tunnel) = &tunnel {
        netlink.remove_tunnel(tunnel.index).await?;
    }
    netlink.remove_marked_table(TABLE, None).await?;
    let peers = netlink.marked_table_peers(TABLE).await?;
    for peer in &peers {
        netlink.remove_marked_table(TABLE, Some(*peer)).await?;
    }
    Ok(tunnel.is_some() || !peers.is_empty())
}

fn endpoints(uplink: &Uplink, peer: Endpoint) -> TunnelEndpoints {
    TunnelEndpoints { from: uplink.at.tunnel.into(), to: peer.tunnel.into(), port: TUNNEL_ID }
}

/// The MAC address of the tunnel interface on the node with the address `ip`.
fn mac(ip: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = ip.octets();
    [0x02, 0x76, a, b, c, d]
}
