//! Programs the kernel for connection draining: the tunnel and routes over netlink, the rules with `nft`.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use socket2::SockRef;
use tokio_util::sync::CancellationToken;
use vipward_sys::netlink::{GatewayRoute, MarkedTable, Netlink, TunnelEndpoints, TunnelOptions};
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};

use super::DrainEndpoint;
use super::coordinator::DrainSetup;
use super::rules::{self, RuleChange, TUNNEL_ID, TUNNEL_MARK, TUNNEL_NAME};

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
    pub(super) at: DrainEndpoint,
}

/// Configures the kernel's tunnel, routes and nftables rules for draining.
#[derive(Debug, Default)]
pub(super) struct Datapath {
    ending: CancellationToken,
    /// Which of the two switches is renewed next.
    turn: AtomicBool,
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
            ProcessOutcome::OutputLimitExceeded => Err(format!("{name} says too much")),
            ProcessOutcome::NotStarted(error) => {
                Err(format!("{name} cannot be run: {error}; install it"))
            }
        }
    }

    /// Looks up this node's uplink and addresses.
    pub(super) async fn uplink(&self, bound_to: Option<Ipv4Addr>) -> Result<Uplink, String> {
        let route = async { Netlink::open()?.gateway_route(REMOTE_ADDRESS).await };
        let route =
            route.await.map_err(|error| format!("the default route cannot be read: {error}"))?;
        let GatewayRoute { device, mtu, gateway, source: tunnel } =
            route.ok_or("this machine has no default route")?;
        let service = bound_to.unwrap_or(tunnel);
        Ok(Uplink { device, mtu, gateway, at: DrainEndpoint { tunnel, service } })
    }

    /// Makes the tunnel to the other node and the rules, and the change in one step with them. At rest they do nothing.
    /// What is there already is left as it is: a daemon that restarts takes up what its former life began.
    pub(super) async fn set_up(
        &self,
        ready: &DrainSetup,
        change: Option<RuleChange>,
    ) -> Result<(), String> {
        let DrainSetup { settings, uplink, peer } = ready;
        let tunnel = self.ensure_tunnel(uplink, *peer).await;
        tunnel.map_err(|error| format!("the tunnel cannot be set up: {error}"))?;
        let mut wanted = rules::all(uplink, *peer, &settings.section.ports);
        if let Some(change) = change {
            wanted += &self.wording(change, uplink.at.service);
        }
        self.run(&["nft", &wanted]).await.map(drop)
    }

    async fn ensure_tunnel(&self, uplink: &Uplink, peer: DrainEndpoint) -> std::io::Result<()> {
        let way = TunnelEndpoints {
            from: uplink.at.tunnel.into(),
            to: peer.tunnel.into(),
            port: TUNNEL_ID,
        };
        let netlink = Netlink::open()?;
        if netlink
            .tunnel(TUNNEL_NAME, TUNNEL_ID.into())
            .await?
            .is_some_and(|tunnel| tunnel.endpoints == Some(way))
        {
            return Ok(());
        }
        self.remove_tunnel(&netlink).await?;
        let mac = |ip: Ipv4Addr| {
            let [a, b, c, d] = ip.octets();
            [0x02, 0x76, a, b, c, d]
        };
        let options = TunnelOptions {
            mac: mac(uplink.at.tunnel),
            mtu: uplink.mtu.saturating_sub(TUNNEL_OVERHEAD).max(MIN_MTU),
        };
        let link = netlink.create_tunnel(TUNNEL_NAME, TUNNEL_ID.into(), way, Some(options)).await?;
        for ip in [peer.tunnel, peer.service] {
            netlink.set_neighbour(link, ip, mac(peer.tunnel)).await?;
        }
        netlink.add_marked_table(TABLE, link, peer.tunnel).await?;
        netlink.enable_src_valid_mark(link).await
    }

    async fn remove_tunnel(&self, netlink: &Netlink) -> std::io::Result<()> {
        // The table may not exist.
        let _ = self.run(&["nft", "delete", "table", "ip", "vipward_seamless"]).await;
        let mut peer = None;
        if let Some(tunnel) = netlink.tunnel(TUNNEL_NAME, TUNNEL_ID.into()).await? {
            netlink.remove_tunnel(tunnel.index).await?;
            if let Some(std::net::IpAddr::V4(ip)) = tunnel.endpoints.map(|it| it.to) {
                peer = Some(ip);
            }
        }
        netlink.remove_marked_table(TABLE, peer).await
    }

    pub(super) fn has_tunnel(&self) -> bool {
        std::path::Path::new("/sys/class/net").join(TUNNEL_NAME).exists()
    }

    /// Leaves nothing behind.
    pub(super) async fn remove(&self) {
        let remove = async { self.remove_tunnel(&Netlink::open()?).await };
        if self.has_tunnel()
            && let Err(error) = remove.await
        {
            tracing::warn!(%error, "the draining tunnel {TUNNEL_NAME} cannot be removed");
        }
    }

    pub(super) async fn change(&self, change: RuleChange, here: Ipv4Addr) -> Result<(), String> {
        self.run(&["nft", &self.wording(change, here)]).await.map(drop)
    }

    fn wording(&self, change: RuleChange, here: Ipv4Addr) -> String {
        let turn = self.turn.fetch_xor(true, Ordering::Relaxed);
        rules::change(change, here, turn)
    }

    /// Client ports that were used here less than a minute ago may be used again with the other node, and would find
    /// these when the address returns.
    pub(super) async fn forget_ended(&self, ports: &[u16]) {
        let filter: Vec<String> = ports.iter().map(|port| format!("sport = :{port}")).collect();
        let filter = format!("( {} )", filter.join(" or "));
        // Some kernels cannot: then such a client connects twice.
        let _ = self.run(&["ss", "-K", "-Htn", "state", "time-wait", &filter]).await;
    }

    /// How many packets have been received through the tunnel.
    pub(super) async fn received_packets(&self) -> u64 {
        let path = format!("/sys/class/net/{TUNNEL_NAME}/statistics/rx_packets");
        let text = tokio::fs::read_to_string(path).await;
        text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    /// Sends one full-size probe packet through the tunnel.
    pub(super) fn send_probe(&self, peer: DrainEndpoint) -> std::io::Result<()> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        SockRef::from(&socket).bind_device(Some(TUNNEL_NAME.as_bytes()))?;
        socket.send_to(&[0; 1_472], SocketAddrV4::new(peer.tunnel, TUNNEL_ID)).map(drop)
    }
}
