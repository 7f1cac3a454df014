//! Sockets of this node: where it listens, and what its connections need on any network.

use std::io;
use std::net::SocketAddr;

use rustix::net::sockopt::{set_ip_freebind, set_ipv6_freebind};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

/// The payload of a packet that every path carries: IPv6 asks for 1,280 bytes, of which it and TCP take 60.
const SEGMENT: u32 = 1_220;

/// Listens on an address, which this machine may not have yet: it may come by DHCP after the daemon has started.
/// So many connections wait in the kernel for their turn.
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

/// Keeps the packets of a connection small, in both directions: some paths drop large ones and tell nobody. Before
/// it is made. Best effort: most networks need it not.
pub fn keep_packets_small(socket: &TcpSocket) {
    if let Err(error) = SockRef::from(socket).set_tcp_mss(SEGMENT) {
        tracing::debug!(%error, "a connection's packets cannot be kept small");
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
        keep_packets_small(&socket);
        let (client, served) =
            tokio::join!(socket.connect(listener.local_addr().unwrap()), listener.accept());
        let (mut client, (mut served, _)) = (client.unwrap(), served.unwrap());
        let mut body = vec![0; 65_536];
        let (wrote, read) =
            tokio::join!(served.write_all(&[7; 65_536]), client.read_exact(&mut body));
        wrote.unwrap();
        read.unwrap();
        for end in [&client, &served] {
            assert!(SockRef::from(end).tcp_mss().unwrap() <= SEGMENT);
        }
    }
}
