//! What this machine's kernel is told, by the programs that every system has for it: `ip`, `nft` and `ss`.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use socket2::SockRef;
use tokio_util::sync::CancellationToken;
use vipward_sys::netlink::Netlink;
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
const OUTSIDE: &str = "192.0.2.1";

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
        let said = self.run(&["ip", "-4", "-o", "route", "get", OUTSIDE]).await?;
        let words: Vec<&str> = said.split_ascii_whitespace().collect();
        let after = |name: &str| {
            let mut pairs = words.iter().zip(words.iter().skip(1));
            pairs.find(|(word, _)| **word == name).map(|(_, value)| *value)
        };
        let none = || format!("this machine has no default route: ip says {said:?}");
        let device = after("dev").ok_or_else(none)?.to_owned();
        let gateway = after("via").and_then(|it| it.parse().ok()).ok_or_else(none)?;
        let tunnel = after("src").and_then(|it| it.parse().ok()).ok_or_else(none)?;
        let mtu = tokio::fs::read_to_string(format!("/sys/class/net/{device}/mtu")).await;
        let mtu = mtu.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(USUAL_MTU);
        let service = bound_to.unwrap_or(tunnel);
        Ok(Place { device, mtu, gateway, at: Address { tunnel, service } })
    }

    /// Makes the tunnel to the other node and the rules, and the change in one step with them. At rest they do nothing.
    /// What is there already is left as it is: a daemon that restarts takes up what its former life began.
    pub(super) async fn set_up(&self, ready: &Ready, change: Option<Change>) -> Result<(), String> {
        let Ready { settings, place, peer } = ready;
        let (here, there) = (place.at.tunnel.to_string(), peer.tunnel.to_string());
        let shown = self.run(&["ip", "-d", "-o", "link", "show", "dev", LINK]).await;
        let wanted = format!("remote {there} local {here} ");
        if !shown.is_ok_and(|shown| shown.contains(&wanted)) {
            self.make_tunnel(place, *peer, [&here, &there]).await?;
        }
        let mut wanted = rules::all(place, *peer, &settings.section.ports);
        if let Some(change) = change {
            wanted += &self.wording(change, place.at.service);
        }
        self.run(&["nft", &wanted]).await.map(drop)
    }

    async fn make_tunnel(
        &self,
        place: &Place,
        peer: Address,
        [here, there]: [&String; 2],
    ) -> Result<(), String> {
        self.remove_tunnel().await;
        let (number, service) = (TUNNEL.to_string(), peer.service.to_string());
        let mtu = place.mtu.saturating_sub(OVERHEAD).max(USUAL_MTU).to_string();
        let mac = |ip: Ipv4Addr| {
            let [a, b, c, d] = ip.octets();
            format!("02:76:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
        };
        let (own, other) = (mac(place.at.tunnel), mac(peer.tunnel));
        let link = ["ip", "link", "add", LINK, "address", &own, "mtu", &mtu];
        let kind = ["type", "vxlan", "id", &number, "local", here, "remote", there];
        self.run(&[&link[..], &kind, &["dstport", &number, "nolearning"]].concat()).await?;
        // Where IPv6 is switched off there is nothing to mute.
        let _ = self.run(&["ip", "link", "set", LINK, "addrgenmode", "none"]).await;
        self.run(&["ip", "link", "set", LINK, "up"]).await?;
        for ip in [there, &service] {
            let neighbour = ["ip", "neigh", "replace", ip, "lladdr", &other, "dev", LINK];
            self.run(&[&neighbour[..], &["nud", "permanent"]].concat()).await?;
        }
        // The tunnel's own packets inherit the mark.
        self.run(&["ip", "route", "replace", "throw", there, "table", &number]).await?;
        let default = ["ip", "route", "replace", "default", "via", there, "dev", LINK, "onlink"];
        self.run(&[&default[..], &["table", &number]].concat()).await?;
        self.run(&["ip", "rule", "add", "pref", "100", "fwmark", INTO, "lookup", &number]).await?;
        let netlink = Netlink::open().map_err(|error| error.to_string())?;
        let link = netlink.link(LINK).await.map_err(|error| error.to_string())?;
        let link = link.ok_or("the tunnel is gone")?;
        netlink.check_marked_sources(link.index).await.map_err(|error| error.to_string())
    }

    async fn remove_tunnel(&self) {
        let number = TUNNEL.to_string();
        // None of them need be there.
        let _ = self.run(&["nft", "delete", "table", "ip", "vipward_seamless"]).await;
        let rule = ["ip", "rule", "del", "pref", "100", "fwmark", INTO, "lookup", &number];
        while self.run(&rule).await.is_ok() {}
        let _ = self.run(&["ip", "link", "del", LINK]).await;
        let _ = self.run(&["ip", "route", "flush", "table", &number]).await;
    }

    pub(super) fn has_tunnel(&self) -> bool {
        std::path::Path::new("/sys/class/net").join(LINK).exists()
    }

    /// Leaves nothing behind.
    pub(super) async fn remove(&self) {
        if self.has_tunnel() {
            self.remove_tunnel().await;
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
