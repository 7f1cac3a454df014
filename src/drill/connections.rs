//! Counts the client connections that a failover would break.

use vipward_sys::tcp_table::{self, TcpSocket, TcpState};

/// Established connections on these ports of this machine.
pub(super) fn count(ports: &[u16]) -> usize {
    tcp_table::sockets().map_or(0, |sockets| established(sockets.map_while(Result::ok), ports))
}

fn established(sockets: impl Iterator<Item = TcpSocket>, ports: &[u16]) -> usize {
    sockets
        .filter(|it| it.state == TcpState::Established && ports.contains(&it.local.port()))
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn established_connections_are_counted_by_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid\n\
                     0: 0100007F:0050 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0\n\
                     1: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0\n\
                     2: 0100007F:01BB 0100007F:9C41 06 00000000:00000000 00:00000000 00000000     0\n";
        let count = |ports| established(tcp_table::parse(table.as_bytes()).flatten(), ports);
        assert_eq!((count(&[80, 443]), count(&[443])), (1, 0));
    }
}
