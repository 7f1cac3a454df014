//! Programs the kernel for connection draining: the tunnel and routes over netlink, the rules with `nft`.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use socket2::SockRef;
use tokio_util::sync::CancellationToken;
use vipward_sys::netlink::{GatewayRoute, MarkedTable, Netlink, TunnelOptions, Way};
use vipward_sys::process::{self, End, Heard, Leftovers, Limits};

use super::Address;
use super::hand::Ready;
use super::rules::{self, Change, INTO, LINK, TUNNEL};

/// None of them takes more than some milliseconds, unless the machine is overloaded.
const PATIENCE: Duration = Duration::from_secs(3);
/// So much of what they say is kept.
const KEPT: usize = 16 << 10;
/// What a tunnel adds to a packet.
const OVERHEAD: u32 = 50;
/// Packets of this size must pass, in fragments if need be.
const USUAL_MTU: u32 = 1_500;
/// Any address outside: by which way do packets leave?
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// Routes marked packets into the tunnel.
const TABLE: MarkedTable = MarkedTable { id: TUNNEL as u32, mark: INTO, priority: 100 };

/// How this machine reaches its clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Place {
    pub(super) device: String,
    pub(super) mtu: u32,
    pub(super) gateway: Ipv4Addr,
    pub(super) at: Address,
}

/// The kernel.
#[derive(Debug, Default)]
pub(super) struct Machine {
    ending: CancellationToken,
    /// Which of the two switches is renewed next.
    turn: AtomicBool,
}

impl Machine {
    async fn run(&self, words: &[&str]) -> Result<String, String> {
        let command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let limits = Limits {
            run: PATIENCE,
            grace: Duration::from_millis(100),
            most: 4 << 20,
            leftovers: Leftovers::Killed,
            heard: Heard::All,
        };
        let (end, said) = process::run(&command, &[], KEPT, limits, &self.ending).await;
        let said = said.text();
        let name = words.first().unwrap_or(&"");
        match end {
            End::Exited(status) if status.success() => Ok(said),
            End::Exited(_) => Err(format!("{name} failed: {}", said.lines().next().unwrap_or("?"))),
            End::Ended(why) => Err(format!("{name}: {why}")),
            End::Full => Err(format!("{name} says too much")),
            End::NotStarted(error) => Err(format!("{name} cannot be run: {error}; install it")),
        }
    }

    /// Where this node stands.
    pub(super) async fn place(&self, bound_to: Option<Ipv4Addr>) -> Result<Place, String> {
        let route = async { Netlink::open()?.gateway_route(OUTSIDE).await };
        let route =
            route.await.map_err(|error| format!("the default route cannot be read: {error}"))?;
        let GatewayRoute { device, mtu, gateway, source: tunnel } =
            route.ok_or("this machine has no default route")?;
        let service = bound_to.unwrap_or(tunnel);
        Ok(Place { device, mtu, gateway, at: Address { tunnel, service } })
    }

    /// Makes the tunnel to the other node and the rules, and the change in one step with them. At rest they do nothing.
    /// What is there already is left as it is: a daemon that restarts takes up what its former life began.
    pub(super) async fn set_up(&self, ready: &Ready, change: Option<Change>) -> Result<(), String> {
        let Ready { settings, place, peer } = ready;
        let tunnel = self.ensure_tunnel(place, *peer).await;
        tunnel.map_err(|error| format!("the tunnel cannot be set up: {error}"))?;
        let mut wanted = rules::all(place, *peer, &settings.section.ports);
        if let Some(change) = change {
            wanted += &self.wording(change, place.at.service);
        }
        self.run(&["nft", &wanted]).await.map(drop)
    }

    async fn ensure_tunnel(&self, place: &Place, peer: Address) -> std::io::Result<()> {
        let way = Way { from: place.at.tunnel.into(), to: peer.tunnel.into(), port: TUNNEL };
        let netlink = Netlink::open()?;
        if netlink.tunnel(LINK, TUNNEL.into()).await?.is_some_and(|tunnel| tunnel.way == Some(way))
        {
            return Ok(());
        }
        self.remove_tunnel(&netlink).await?;
        let mac = |ip: Ipv4Addr| {
            let [a, b, c, d] = ip.octets();
            [0x02, 0x76, a, b, c, d]
        };
        let options = TunnelOptions {
            mac: mac(place.at.tunnel),
            mtu: place.mtu.saturating_sub(OVERHEAD).max(USUAL_MTU),
        };
        let link = netlink.make_tunnel(LINK, TUNNEL.into(), way, Some(options)).await?;
        for ip in [peer.tunnel, peer.service] {
            netlink.set_neighbour(link, ip, mac(peer.tunnel)).await?;
        }
        netlink.add_marked_table(TABLE, link, peer.tunnel).await?;
        netlink.check_marked_sources(link).await
    }

    async fn remove_tunnel(&self, netlink: &Netlink) -> std::io::Result<()> {
        // The table may not exist.
        let _ = self.run(&["nft", "delete", "table", "ip", "vipward_seamless"]).await;
        if let Some(link) = netlink.link(LINK).await? {
            netlink.remove_tunnel(link.index).await?;
        }
        netlink.remove_marked_table(TABLE).await
    }

    pub(super) fn has_tunnel(&self) -> bool {
        std::path::Path::new("/sys/class/net").join(LINK).exists()
    }

    /// Leaves nothing behind.
    pub(super) async fn remove(&self) {
        let remove = async { self.remove_tunnel(&Netlink::open()?).await };
        if self.has_tunnel()
            && let Err(error) = remove.await
        {
            tracing::warn!(%error, "the draining tunnel {LINK} cannot be removed");
        }
    }

    pub(super) async fn change(&self, change: Change, here: Ipv4Addr) -> Result<(), String> {
        self.run(&["nft", &self.wording(change, here)]).await.map(drop)
    }

    fn wording(&self, change: Change, here: Ipv4Addr) -> String {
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

    /// How many packets have come by the tunnel.
    pub(super) async fn heard(&self) -> u64 {
        let path = format!("/sys/class/net/{LINK}/statistics/rx_packets");
        let text = tokio::fs::read_to_string(path).await;
        text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    /// Sends one packet through the tunnel, as large as they come.
    pub(super) fn call(&self, peer: Address) -> std::io::Result<()> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        SockRef::from(&socket).bind_device(Some(LINK.as_bytes()))?;
        socket.send_to(&[0; 1_472], SocketAddrV4::new(peer.tunnel, TUNNEL)).map(drop)
    }
}
