//! Counts this machine's TCP connections that arrived through the Elastic IP.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use vipward_sys::tcp_table::{self, TcpSocket, TcpState};

use super::rules::PRIVATE_NETWORKS;

/// States in which a connection can carry data: established, or closed only by the client.
const OPEN_STATES: [TcpState; 2] = [TcpState::Established, TcpState::CloseWait];
/// States after this side has closed. Such a connection counts only while it has data to send.
const CLOSING_STATES: [TcpState; 3] = [TcpState::FinWait1, TcpState::LastAck, TcpState::Closing];

/// How many connections of the service there are, and at which of its ports something listens on that address alone.
pub(super) fn look(service: Ipv4Addr, ports: &[u16]) -> io::Result<(u32, Option<u16>)> {
    count(tcp_table::sockets()?, service, ports)
}

fn count(
    sockets: impl Iterator<Item = io::Result<TcpSocket>>,
    service: Ipv4Addr,
    ports: &[u16],
) -> io::Result<(u32, Option<u16>)> {
    let (mut open, mut bound) = (0, None);
    for socket in sockets {
        let socket = socket?;
        if socket.local.ip() != service || !ports.contains(&socket.local.port()) {
            continue;
        }
        if socket.state == TcpState::Listen {
            bound = Some(socket.local.port());
        } else if matches!(socket.remote.ip(), IpAddr::V4(ip) if !is_local(ip)) && carries(&socket)
        {
            open += 1;
        }
    }
    Ok((open, bound))
}

fn carries(socket: &TcpSocket) -> bool {
    OPEN_STATES.contains(&socket.state)
        || CLOSING_STATES.contains(&socket.state) && socket.unacknowledged > 1
}

fn is_local(ip: Ipv4Addr) -> bool {
    PRIVATE_NETWORKS
        .iter()
        .any(|(net, length)| (u32::from(ip) ^ u32::from(*net)) >> (32 - length) == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUR: &str = "  sl  local_address rem_address   st tx_queue rx_queue
   0: 00000000:0050 00000000:0000 0A 00000000:00000000
   1: 0A01000A:0050 020200C0:C350 01 00000000:00000000
   2: 0A01000A:0050 020200C0:C351 06 00000000:00000000
   3: 0A01000A:0050 0C01000A:C350 01 00000000:00000000
   4: 0A01000A:0016 020200C0:C352 01 00000000:00000000
   5: 0B01000A:0050 020200C0:C353 01 00000000:00000000
   6: 0A01000A:0050 020200C0:C355 04 00000001:00000000
   7: 0A01000A:0050 020200C0:C356 04 00000500:00000000\n";
    const SIX: &str =
        "  sl  local_address                         remote_address                        st
   0: 0000000000000000FFFF00000A01000A:01BB 0000000000000000FFFF0000020200C0:C354 08 0:0\n";

    #[test]
    #[cfg(target_endian = "little")]
    fn open_connections_by_the_address_count_and_those_of_the_network_do_not() {
        let (service, ports) = (Ipv4Addr::new(10, 0, 1, 10), [80, 443]);
        assert_eq!(
            count(
                tcp_table::parse(FOUR.as_bytes()).chain(tcp_table::parse(SIX.as_bytes())),
                service,
                &ports
            )
            .unwrap(),
            (3, None)
        );
        let bound = FOUR.replace("00000000:0050 00000000:0000", "0A01000A:0050 00000000:0000");
        assert_eq!(
            count(tcp_table::parse(bound.as_bytes()), service, &ports).unwrap(),
            (2, Some(80))
        );
        assert!(
            count(tcp_table::parse(&b"\xff"[..]), service, &ports).is_err(),
            "a failed read is not zero"
        );
    }
}
