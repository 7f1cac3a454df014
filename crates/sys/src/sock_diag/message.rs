//! Encodes and decodes `sock_diag` messages. The layouts come from `linux/inet_diag.h` and `linux/tcp.h`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NlasIterator,
};

use super::{Connection, Listener, TcpState};

const TCPDIAG_GETSOCK: u16 = 18;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const AF_INET: u8 = 2;
const IPPROTO_TCP: u8 = 6;
/// The attribute that contains `tcp_info`.
const INET_DIAG_INFO: u16 = 2;

const HEADER_BYTES: usize = 16;

// Offsets in `inet_diag_msg`.
const STATE: usize = 1;
const ID: usize = 4;
const LOCAL_PORT: usize = 4;
const REMOTE_PORT: usize = 6;
const LOCAL_IP: usize = 8;
const REMOTE_IP: usize = 24;
const COOKIE: usize = 44;
const RECEIVE_QUEUE: usize = 56;
const SEND_QUEUE: usize = 60;
const UID: usize = 64;
const INODE: usize = 68;
const ATTRIBUTES: usize = 72;

// Offsets in `tcp_info`.
const LAST_DATA_SENT: usize = 44;
const LAST_DATA_RECEIVED: usize = 52;
const LAST_ACK_RECEIVED: usize = 56;
const BYTES_ACKED: usize = 120;
const BYTES_RECEIVED: usize = 128;
const DATA_SEGMENTS_IN: usize = 152;

/// A socket's address family and its `inet_diag_sockid`.
#[derive(Clone, Copy, Debug)]
pub(super) struct SocketId {
    family: u8,
    bytes: [u8; 48],
}

impl SocketId {
    /// Matches no socket.
    pub(super) const NONE: Self = Self { family: AF_INET, bytes: [0; 48] };
}

/// One message from the kernel.
pub(super) enum Reply<'a> {
    Socket(&'a [u8]),
    End(io::Result<()>),
}

/// How much the kernel reports about each socket. The value is the request's mask of attributes.
#[derive(Clone, Copy)]
pub(super) enum Detail {
    Queues = 0,
    /// Slower, because the kernel locks each socket.
    TcpInfo = 1 << (INET_DIAG_INFO - 1),
}

/// The request for the sockets in these states. This older format, `inet_diag_req`, covers IPv4 and IPv6 in one pass
/// through the kernel's hash table. Its successor needs a pass for each.
pub(super) fn list_request(states: &[TcpState], detail: Detail) -> Vec<u8> {
    let states: u32 = states.iter().fold(0, |mask, state| mask | 1 << state.to_u8());

    let mut payload = vec![AF_INET, 0, 0, detail as u8];
    payload.extend(SocketId::NONE.bytes);
    payload.extend(states.to_ne_bytes());
    payload.extend(0_u32.to_ne_bytes()); // `idiag_dbs`, which the kernel ignores
    request(TCPDIAG_GETSOCK, NLM_F_DUMP, &payload)
}

pub(super) fn destroy_request(id: &SocketId) -> Vec<u8> {
    request(SOCK_DESTROY, NLM_F_ACK, &selection(id))
}

/// The request for one socket. The kernel replies with either the socket or an error.
pub(super) fn lookup_request(id: &SocketId) -> Vec<u8> {
    request(SOCK_DIAG_BY_FAMILY, 0, &selection(id))
}

/// The format is `inet_diag_req_v2`.
fn selection(id: &SocketId) -> Vec<u8> {
    let mut payload = vec![id.family, IPPROTO_TCP, 0, 0];
    payload.extend(0_u32.to_ne_bytes()); // The states matter only in a listing.
    payload.extend(id.bytes);
    payload
}

fn request(kind: u16, flags: u16, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + payload.len()).unwrap_or(u32::MAX);

    let mut message = Vec::from(length.to_ne_bytes());
    message.extend(kind.to_ne_bytes());
    message.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    message.resize(HEADER_BYTES, 0);
    message.extend(payload);
    message
}

pub(super) fn replies(mut datagram: &[u8]) -> impl Iterator<Item = Reply<'_>> {
    std::iter::from_fn(move || {
        let length = usize::try_from(u32_at(datagram, 0)?).ok()?;
        let kind = u16::from_ne_bytes(bytes_at(datagram, 4)?);
        let payload = datagram.get(HEADER_BYTES..length)?;
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();

        if kind != NLMSG_DONE && kind != NLMSG_ERROR {
            return Some(Reply::Socket(payload));
        }
        Some(Reply::End(match i32::from_ne_bytes(bytes_at(payload, 0)?) {
            0.. => Ok(()),
            code => Err(io::Error::from_raw_os_error(code.wrapping_neg())),
        }))
    })
}

pub(super) fn listener(socket: &[u8]) -> Option<Listener> {
    Some(Listener {
        cookie: u64_at(socket, COOKIE)?,
        local: address(socket, LOCAL_IP, LOCAL_PORT)?,
        uid: u32_at(socket, UID)?,
        inode: u32_at(socket, INODE)?,
        queued: u32_at(socket, RECEIVE_QUEUE)?,
        id: id(socket)?,
    })
}

/// The local port and the cookie of a socket that no process has open.
pub(super) fn ownerless(socket: &[u8]) -> Option<(u16, u64)> {
    u32_at(socket, INODE).filter(|inode| *inode == 0)?;
    Some((u16::from_be_bytes(bytes_at(socket, LOCAL_PORT)?), u64_at(socket, COOKIE)?))
}

/// The local address and the ID of a socket in any state.
pub(super) fn identity(socket: &[u8]) -> Option<(SocketAddr, SocketId)> {
    Some((address(socket, LOCAL_IP, LOCAL_PORT)?, id(socket)?))
}

/// `None` for the remnant of a closed socket, which has no `tcp_info`.
pub(super) fn connection(socket: &[u8]) -> Option<Connection> {
    let mut attributes = NlasIterator::new(socket.get(ATTRIBUTES..)?).map_while(Result::ok);
    let info = attributes.find(|attribute| attribute.kind() == INET_DIAG_INFO)?;
    let info = info.value();

    let (unread, unacknowledged) = (u32_at(socket, RECEIVE_QUEUE)?, u32_at(socket, SEND_QUEUE)?);
    let read = u64_at(info, BYTES_RECEIVED)?.saturating_sub(unread.into());
    let written = u64_at(info, BYTES_ACKED)?.saturating_add(unacknowledged.into());
    let age_at = |offset| u32_at(info, offset).map(|millis| Duration::from_millis(millis.into()));
    let received_ago = age_at(LAST_DATA_RECEIVED)?;

    Some(Connection {
        cookie: u64_at(socket, COOKIE)?,
        local: address(socket, LOCAL_IP, LOCAL_PORT)?,
        remote: address(socket, REMOTE_IP, REMOTE_PORT)?,
        state: TcpState::from_u8(*socket.get(STATE)?)?,
        has_owner: u32_at(socket, INODE)? != 0,
        unread,
        unacknowledged,
        read,
        written,
        packets_in: u32_at(info, DATA_SEGMENTS_IN)?,
        received_ago,
        sent_ago: age_at(LAST_DATA_SENT)?,
        silent_for: received_ago.min(age_at(LAST_ACK_RECEIVED)?),
        id: id(socket)?,
    })
}

fn id(socket: &[u8]) -> Option<SocketId> {
    Some(SocketId { family: *socket.first()?, bytes: bytes_at(socket, ID)? })
}

fn address(socket: &[u8], ip_offset: usize, port_offset: usize) -> Option<SocketAddr> {
    let ip = match *socket.first()? {
        AF_INET => IpAddr::from(bytes_at::<4>(socket, ip_offset)?),
        _ => IpAddr::from(bytes_at::<16>(socket, ip_offset)?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes(bytes_at(socket, port_offset)?)))
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes_at(bytes, offset).map(u32::from_ne_bytes)
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes_at(bytes, offset).map(u64::from_ne_bytes)
}
