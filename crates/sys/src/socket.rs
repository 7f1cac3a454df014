//! TCP socket setup: listening before an address is assigned, and limiting the segment size.

use std::io;
use std::net::SocketAddr;

use rustix::net::sockopt::{set_ip_freebind, set_ipv6_freebind};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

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
    use tokio::net::TcpStream;
    use vipward_test_support::namespace::{ip, isolated};

    use super::*;

    #[test]
    fn an_address_may_come_after_the_socket() {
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

    #[tokio::test]
    async fn packets_stay_small_both_ways() {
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
