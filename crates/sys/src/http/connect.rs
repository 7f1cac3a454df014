//! Connects to a server that has several addresses, of which some may be unreachable.
//!
//! An address can fail while it is in use. A call on an open connection to that address must time out before vipward
//! connects to a different address. vipward does not avoid an address that accepts TCP connections but fails to answer
//! requests.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;

/// The head start of each address of a server that may be far away.
pub(super) const HEAD_START: Duration = Duration::from_millis(100);
/// The head start of each address of a cloud API, which is in the same region and on the failover path.
pub const API_HEAD_START: Duration = Duration::from_millis(25);

/// Returns the first connection that succeeds. The next address is tried when an attempt fails, or after `head_start`.
/// Earlier attempts continue, so a slow address still works. The caller applies the timeout.
///
/// # Errors
///
/// The last error, if every attempt fails.
pub async fn connect_any(addresses: &[SocketAddr], head_start: Duration) -> io::Result<TcpStream> {
    let mut untried = addresses.iter().copied();
    let mut attempts = FuturesUnordered::new();

    loop {
        attempts.extend(untried.next().map(TcpStream::connect));
        let has_more = untried.len() > 0;

        tokio::select! {
            biased;
            result = attempts.next() => match result {
                Some(Err(_)) if has_more || !attempts.is_empty() => {}
                Some(result) => return result,
                None => return Err(io::Error::other("the host has no address")),
            },
            () = sleep(head_start), if has_more => {}
        }
    }
}

/// Connects to the first IPv4 address.
pub(super) async fn connect_from(
    source: Ipv4Addr,
    addresses: &[SocketAddr],
) -> io::Result<TcpStream> {
    let address = addresses.iter().find(|address| address.is_ipv4());
    let address = address.ok_or_else(|| io::Error::other("the host has no IPv4 address"))?;

    let socket = TcpSocket::new_v4()?;
    socket.bind((source, 0).into())?;
    socket.connect(*address).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use vipward_test_support::reserve_port;

    use super::*;

    #[tokio::test]
    async fn a_refusal_ends_the_head_start_and_is_reported_if_no_address_works() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (closed, open) = (reserve_port(), listener.local_addr().unwrap());

        let stream = connect_any(&[closed, open], Duration::MAX).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), open);

        let error = connect_any(&[closed, closed], Duration::MAX).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(connect_any(&[], Duration::MAX).await.is_err());
    }
}
