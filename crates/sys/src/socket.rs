//! TCP socket setup: listening before an address is assigned, connecting, testing a port, and limiting the segment size.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::sockopt::{set_ip_freebind, set_ipv6_freebind};
use rustix::net::{RecvFlags, recv};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// A segment size that fits every path: IPv6's minimum MTU is 1,280 bytes, of which the IPv6 and TCP headers take 60.
const MAX_SEGMENT_BYTES: u32 = 1_220;

/// Listens on `address`, even if this host does not have it yet: DHCP may assign it after the daemon has started.
/// `backlog` is the length of the kernel's accept queue.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    socket.set_reuseaddr(true)?;
    match address {
        SocketAddr::V4(_) => set_ip_freebind(&socket, true)?,
        SocketAddr::V6(_) => set_ipv6_freebind(&socket, true)?,
    }
    socket.bind(address)?;
    socket.listen(backlog)
}

/// Connects `socket` to `remote`. The error is `ConnectionRefused` only if the response was a TCP reset.
///
/// Linux also reports ICMP "port unreachable" as `ECONNREFUSED`. For TCP, only a firewall sends that message, so this
/// function returns `HostUnreachable` for it.
pub async fn connect(socket: TcpSocket, remote: SocketAddr) -> io::Result<TcpStream> {
    // A failed attempt closes `socket`. The duplicate keeps its error queue readable.
    let duplicate = socket.as_fd().try_clone_to_owned()?;
    queue_icmp_errors(&duplicate, remote, true)?;

    match socket.connect(remote).await {
        Ok(stream) => {
            // With the option set, a transient ICMP error would break the established connection.
            queue_icmp_errors(&duplicate, remote, false)?;
            Ok(stream)
        }
        Err(error)
            if error.kind() == io::ErrorKind::ConnectionRefused && has_icmp_error(&duplicate) =>
        {
            let reason = "a firewall rejected the connection (ICMP port unreachable)";
            Err(io::Error::new(io::ErrorKind::HostUnreachable, reason))
        }
        Err(error) => Err(error),
    }
}

/// Tests whether `remote` accepts connections, without the server's program ever seeing one. With quick ACKs disabled,
/// Linux delays the handshake's last packet, and the reset overtakes it. The caller applies the timeout.
pub async fn knock(remote: SocketAddr) -> io::Result<()> {
    let socket = if remote.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    let options = SockRef::from(&socket);
    options.set_tcp_quickack(false)?;
    options.set_linger(Some(Duration::ZERO))?;

    socket.connect(remote).await.map(drop)
}

fn queue_icmp_errors(socket: &OwnedFd, remote: SocketAddr, enabled: bool) -> nix::Result<()> {
    match remote {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4RecvErr, &enabled),
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvErr, &enabled),
    }
}

fn has_icmp_error(socket: &OwnedFd) -> bool {
    recv(socket, &mut [0_u8; 1], RecvFlags::ERRQUEUE | RecvFlags::DONTWAIT).is_ok()
}

/// Limits the TCP segment size in both directions, because some paths silently drop large packets. Call this before
/// connecting. A failure is only logged, since most networks do not need the limit.
pub fn limit_segment_size(socket: &TcpSocket) {
    if let Err(error) = SockRef::from(socket).set_tcp_mss(MAX_SEGMENT_BYTES) {
        tracing::debug!(%error, "cannot limit the TCP segment size");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use vipward_test_support::namespace::{ip, isolated};

    use super::*;

    #[test]
    fn a_socket_can_listen_before_its_address_is_assigned() {
        let test = async {
            ip("link set lo up");
            let address: SocketAddr = "10.0.2.10:7400".parse().unwrap();
            assert!(std::net::TcpListener::bind(address).is_err(), "this machine does not have it");
            let listener = listen(address, 8).unwrap();
            assert!(TcpStream::connect(address).await.is_err());
            ip("address add 10.0.2.10/32 dev lo");
            let (client, served) = tokio::join!(TcpStream::connect(address), listener.accept());
            assert_eq!(client.unwrap().local_addr().unwrap(), served.unwrap().1);
        };
        isolated(None, test);
    }

    #[test]
    fn only_a_tcp_reset_counts_as_a_refused_connection() {
        if std::process::Command::new("nft").arg("--version").output().is_err() {
            return vipward_test_support::skip("nft is not installed");
        }

        let test = async {
            ip("link set lo up");
            let rules = "table inet test {
                chain input { type filter hook input priority 0; tcp dport 7401 reject; }
                chain output { type filter hook output priority 0; tcp dport 7402 reject; }
            }";
            assert!(std::process::Command::new("nft").arg(rules).status().unwrap().success());

            for (port, expected) in [
                (7400, io::ErrorKind::ConnectionRefused),
                (7401, io::ErrorKind::HostUnreachable),
                (7402, io::ErrorKind::HostUnreachable),
            ] {
                for (socket, host) in
                    [(TcpSocket::new_v4(), "127.0.0.1"), (TcpSocket::new_v6(), "::1")]
                {
                    let remote = SocketAddr::new(host.parse().unwrap(), port);
                    let error = connect(socket.unwrap(), remote).await.unwrap_err();
                    assert_eq!(error.kind(), expected, "{remote}");
                }
            }
        };
        isolated(None, test);
    }

    #[tokio::test]
    async fn the_segment_size_is_limited_in_both_directions() {
        let listener = listen("127.0.0.1:0".parse().unwrap(), 8).unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        limit_segment_size(&socket);
        let (client, served) =
            tokio::join!(socket.connect(listener.local_addr().unwrap()), listener.accept());
        let (mut client, (mut served, _)) = (client.unwrap(), served.unwrap());
        let mut body = vec![0; 65_536];
        let (wrote, read) =
            tokio::join!(served.write_all(&[7; 65_536]), client.read_exact(&mut body));
        wrote.unwrap();
        read.unwrap();
        for end in [&client, &served] {
            assert!(SockRef::from(end).tcp_mss().unwrap() <= MAX_SEGMENT_BYTES);
        }
    }
}
