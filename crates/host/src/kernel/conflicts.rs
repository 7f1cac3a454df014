//! Detects other hosts that announce a layer 2 VIP while this node serves it.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use pnet_datalink::MacAddr;
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::{DupFlags, dup3};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio::time::sleep;
use vipward_core::{AlarmName, Input, Timestamp};
use vipward_sys::clock;
use vipward_sys::netlink::{Netlink, NetworkSnapshot};

use super::PermitTimes;
use crate::Context;

/// For this long after a permit opens, the previous master's last announcements may still arrive.
const TAKEOVER_GRACE: Duration = Duration::from_secs(1);
/// A conflict ends after this time without a foreign announcement.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(60);
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after each frame, which limits the CPU cost of a broadcast storm. The kernel drops the excess.
const READ_INTERVAL: Duration = Duration::from_millis(1);
/// Small enough that a full buffer is read within [`TAKEOVER_GRACE`], so that no frame predates the takeover.
const RECEIVE_BUFFER_BYTES: usize = 32 << 10;
/// How long the list of local addresses is reused.
const SNAPSHOT_LIFETIME: Duration = Duration::from_secs(1);

const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const ICMPV6: u8 = 58;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// Offsets in an Ethernet frame.
const NEXT_HEADER_AT: u8 = 20;
const ICMPV6_TYPE_AT: u8 = 54;
/// Enough for the fields that are read.
const FRAME_BYTES: usize = 128;

/// Classic BPF, from `linux/filter.h` and `linux/if_packet.h`.
const LOAD_BYTE: u16 = 0x30;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const PACKET_TYPE_AT: u32 = 0xffff_f004;
const BROADCAST: u8 = 1;
const MULTICAST: u8 = 2;

type Mac = [u8; 6];

/// Raises `address-conflict`. It listens only once this node has been master of a layer 2 VIP.
#[derive(Debug)]
pub struct ConflictMonitor {
    descriptors: io::Result<[OwnedFd; 2]>,
}

impl ConflictMonitor {
    /// Reserves descriptor numbers for the packet sockets. Call this before any socket is opened: a dying process's
    /// sockets are closed from the highest number down, and closing a packet socket is slow enough to delay the peers'
    /// crash detection.
    #[must_use]
    pub fn reserve() -> Self {
        let placeholder = || eventfd(0, EventfdFlags::CLOEXEC);
        let both = placeholder().and_then(|first| Ok([first, placeholder()?]));
        Self { descriptors: both.map_err(io::Error::from) }
    }

    /// Starts monitoring.
    pub fn spawn(self, context: &Context) {
        let (permits, inputs) = (context.permits.clone(), context.inputs.clone());
        context.spawn(async move {
            if let Err(error) = self.run(&permits, &inputs).await {
                tracing::warn!(
                    %error,
                    "cannot detect other hosts that announce a VIP; this requires CAP_NET_RAW and AF_PACKET"
                );
            }
        });
    }

    async fn run(self, permits: &PermitTimes, inputs: &mpsc::Sender<Input>) -> io::Result<()> {
        let mut opened = permits.subscribe();
        if opened.wait_for(|periods| !periods.is_empty()).await.is_err() {
            return Ok(());
        }

        let [first, second] = self.descriptors?;
        let arp = listen(first, ARP, &[(PACKET_TYPE_AT, BROADCAST)])?;
        let advertisements = [
            (PACKET_TYPE_AT, MULTICAST),
            (u32::from(NEXT_HEADER_AT), ICMPV6),
            (u32::from(ICMPV6_TYPE_AT), NEIGHBOUR_ADVERTISEMENT),
        ];
        let ipv6 = listen(second, IPV6, &advertisements)?;

        let (mut conflicts, mut local) = (Conflicts::default(), LocalAddresses::default());
        loop {
            let announced = tokio::select! {
                announced = receive(&arp) => announced?,
                announced = receive(&ipv6) => announced?,
                () = sleep(EXPIRY_POLL_INTERVAL), if !conflicts.0.is_empty() => None,
            };

            let now = clock::now();
            let mut changed = conflicts.expire(now);
            if let Some((ip, mac)) = announced
                && is_established(permits, ip, now)
                && local.is_conflict(ip, mac, now).await
            {
                changed |= conflicts.record(ip, mac, now);
            }

            if changed {
                let (with, problems) = (AlarmName::AddressConflict, conflicts.describe());
                let _ = inputs.send(Input::Problems { with, problems }).await; // Fails only at shutdown.
            }
            sleep(READ_INTERVAL).await;
        }
    }
}

/// By VIP: the first foreign host that announced it, and the time of the last foreign announcement.
#[derive(Debug, Default)]
struct Conflicts(BTreeMap<IpAddr, (Mac, Timestamp)>);

impl Conflicts {
    /// Returns whether the conflict is new.
    fn record(&mut self, ip: IpAddr, mac: Mac, now: Timestamp) -> bool {
        let first = self.0.get(&ip).map(|(first, _)| *first);
        self.0.insert(ip, (first.unwrap_or(mac), now));
        first.is_none()
    }

    /// Returns whether a conflict has ended.
    fn expire(&mut self, now: Timestamp) -> bool {
        let before = self.0.len();
        self.0.retain(|_, (_, last)| now.since(*last) < CONFLICT_TIMEOUT);
        self.0.len() != before
    }

    fn describe(&self) -> Vec<Arc<str>> {
        let mut messages = Vec::new();
        for (ip, (mac, _)) in &self.0 {
            let mac = MacAddr::from(*mac);
            messages.push(Arc::from(format!(
                "the host with the MAC address {mac} also announces the VIP {ip}, and receives some of its traffic; \
                 remove the address from that host"
            )));
        }
        messages
    }
}

/// Whether this node serves `ip`, and its takeover is complete.
fn is_established(permits: &PermitTimes, ip: IpAddr, now: Timestamp) -> bool {
    permits.open_for(ip, now).is_some_and(|open| open >= TAKEOVER_GRACE)
}

/// This host's MAC and IP addresses.
#[derive(Debug, Default)]
struct LocalAddresses {
    /// `None` if they cannot be read.
    snapshot: Option<NetworkSnapshot>,
    valid_until: Timestamp,
}

impl LocalAddresses {
    /// Whether `ip` is local and `mac` is not. A permit also covers pending VIPs, which another group may still serve,
    /// and a second interface on the segment receives our own announcements.
    async fn is_conflict(&mut self, ip: IpAddr, mac: Mac, now: Timestamp) -> bool {
        if now >= self.valid_until {
            self.snapshot = async { Netlink::open()?.snapshot().await }.await.ok();
            self.valid_until = now + SNAPSHOT_LIFETIME;
        }
        self.snapshot.as_ref().is_some_and(|view| {
            view.addresses.iter().any(|held| held.ip == ip)
                && view.links.iter().all(|link| link.mac != Some(mac))
        })
    }
}

/// Opens a packet socket under the number of `descriptor`. It receives the frames of `protocol`, on all interfaces,
/// that have the `required` byte at each offset.
#[allow(deprecated, reason = "the replacement is unsafe; a `Socket` meets its conditions")]
fn listen(
    mut descriptor: OwnedFd,
    protocol: u16,
    required: &[(u32, u8)],
) -> io::Result<AsyncFd<Socket>> {
    let mut filter = Vec::new();
    for (at, value) in required {
        filter.extend([
            SockFilter::new(LOAD_BYTE, 0, 0, *at),
            SockFilter::new(JUMP_IF_EQUAL, 1, 0, u32::from(*value)),
            SockFilter::new(RETURN, 0, 0, 0),
        ]);
    }
    filter.push(SockFilter::new(RETURN, 0, 0, u32::MAX));

    let protocol = Protocol::from(i32::from(protocol.to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW, Some(protocol))?;
    socket.attach_filter(&filter)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    socket.set_nonblocking(true)?;
    dup3(&socket, &mut descriptor, DupFlags::CLOEXEC)?;
    AsyncFd::with_interest(Socket::from(descriptor), Interest::READABLE)
}

async fn receive(socket: &AsyncFd<Socket>) -> io::Result<Option<(IpAddr, Mac)>> {
    let mut frame = [0; FRAME_BYTES];
    let length = socket.async_io(Interest::READABLE, |mut socket| socket.read(&mut frame)).await?;
    Ok(frame.get(..length).and_then(announcement))
}

/// The address that a frame maps to a MAC address for all neighbours. Unicast replies do not count, because a router
/// with proxy ARP sends them for any address.
fn announcement(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    fn field<const N: usize>(frame: &[u8], at: usize) -> Option<[u8; N]> {
        frame.get(at..at + N)?.try_into().ok()
    }

    let byte = |at: u8| frame.get(usize::from(at)).copied();
    if byte(0)? & 1 == 0 {
        return None;
    }

    match u16::from_be_bytes(field(frame, 12)?) {
        // The sender's protocol and hardware addresses.
        ARP => Some((IpAddr::from(field::<4>(frame, 28)?), field(frame, 22)?)),
        // The target address, and the frame's source.
        IPV6 if byte(NEXT_HEADER_AT)? == ICMPV6
            && byte(ICMPV6_TYPE_AT)? == NEIGHBOUR_ADVERTISEMENT =>
        {
            Some((IpAddr::from(field::<16>(frame, 62)?), field(frame, 6)?))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;
    use vipward_core::NodeId;
    use vipward_sys::netlink::Link;
    use vipward_test_support::namespace::{ip, isolated, veth_pair};

    use super::*;
    use crate::kernel::announce::Announcer;

    const FOREIGN: Mac = [2, 0, 0, 0, 0, 0x99];

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn announcements_count_only_after_the_takeover_and_until_the_permit_ends() {
        let (permits, ip) = (PermitTimes::default(), IpAddr::from([10, 0, 1, 60]));
        permits.open(&[ip], at(10), at(20));
        let counted = [10, 11, 20].map(|now| is_established(&permits, ip, at(now)));
        assert_eq!(counted, [false, true, false]);
    }

    #[test]
    fn a_conflict_is_reported_once_and_ends_after_a_quiet_minute() {
        let (mut conflicts, ip) = (Conflicts::default(), IpAddr::from([10, 0, 1, 60]));
        assert!(conflicts.record(ip, FOREIGN, at(0)));
        assert!(!conflicts.record(ip, [2; 6], at(30)));
        assert!(!conflicts.expire(at(89)));
        assert!(conflicts.expire(at(90)));
        assert!(conflicts.describe().is_empty());
    }

    #[test]
    fn truncated_frames_are_ignored() {
        let mut frame = [0xff; 42];
        frame[12..14].copy_from_slice(&ARP.to_be_bytes());
        for length in 0..=frame.len() {
            assert_eq!(announcement(&frame[..length]).is_some(), length >= 32);
        }
    }

    #[test]
    fn foreign_announcements_are_reported_and_local_ones_are_not() {
        isolated(None, async {
            veth_pair("eth0", "peer0");
            let local = Netlink::open().unwrap().link("peer0").await.unwrap().unwrap();
            let foreign = Link { mac: Some(FOREIGN), ..local.clone() };
            let vips: [IpAddr; 2] = ["10.0.1.60", "2001:db8::60"].map(|ip| ip.parse().unwrap());

            ip("link set lo up");
            for vip in vips {
                let mut pending = LocalAddresses::default();
                assert!(!pending.is_conflict(vip, FOREIGN, clock::now()).await);
                ip(&format!("addr add {vip} dev lo"));
            }

            let (inputs, mut reports) = mpsc::channel(8);
            let context = Context::new(NodeId(0), inputs);
            context.permits.open(&vips, clock::now(), clock::now() + Duration::from_secs(600));
            ConflictMonitor::reserve().spawn(&context);

            for (earlier, vip) in vips.into_iter().enumerate() {
                let report = loop {
                    Announcer::default().announce(&local, vip, || true).unwrap();
                    Announcer::default().announce(&foreign, vip, || true).unwrap();
                    if let Ok(report) = timeout(Duration::from_millis(100), reports.recv()).await {
                        break report;
                    }
                };
                let Some(Input::Problems { with: AlarmName::AddressConflict, problems }) = report
                else {
                    panic!("{report:?}");
                };
                assert_eq!(problems.len(), earlier + 1);
                assert!(problems[earlier].contains(&vip.to_string()), "{problems:?}");
                assert!(problems[earlier].contains("02:00:00:00:00:99"), "{problems:?}");
            }
        });
    }
}
