//! The connections of this machine that came by the elastic IP, as the kernel lists them.

use std::io;
use std::net::Ipv4Addr;

use super::rules::LOCAL;

/// What a line of /proc/net/tcp says.
struct Line {
    local: (Ipv4Addr, u16),
    remote: Ipv4Addr,
    state: u8,
    /// So many bytes are not acknowledged yet; the end of a connection counts as one.
    unsent: u32,
}

/// States, as the kernel numbers them, of a connection that carries something: established, or ended by the client.
const OPEN: [u8; 2] = [1, 8];
/// Ended by this side as well: it matters while there is something to send.
const ENDING: [u8; 3] = [4, 9, 11];
const LISTENS: u8 = 10;

/// How many connections of the service there are, and at which of its ports something listens on that address alone.
pub(super) fn look(service: Ipv4Addr, ports: &[u16]) -> io::Result<(u32, Option<u16>)> {
    let four = std::fs::read_to_string("/proc/self/net/tcp")?;
    // Where IPv6 is switched off there is no such list.
    let six = std::fs::read_to_string("/proc/self/net/tcp6").unwrap_or_default();
    Ok(count([&four, &six], service, ports))
}

fn count(lists: [&str; 2], service: Ipv4Addr, ports: &[u16]) -> (u32, Option<u16>) {
    let lines = lists.into_iter().flat_map(|list| list.lines().skip(1)).filter_map(read);
    let mine = lines.filter(|line| line.local.0 == service && ports.contains(&line.local.1));
    let (mut open, mut bound) = (0, None);
    for line in mine {
        if line.state == LISTENS {
            bound = Some(line.local.1);
        } else if !is_local(line.remote) && line.carries() {
            open += 1;
        }
    }
    (open, bound)
}

impl Line {
    fn carries(&self) -> bool {
        OPEN.contains(&self.state) || ENDING.contains(&self.state) && self.unsent > 1
    }
}

fn is_local(ip: Ipv4Addr) -> bool {
    LOCAL.iter().any(|(net, length)| (u32::from(ip) ^ u32::from(*net)) >> (32 - length) == 0)
}

fn read(line: &str) -> Option<Line> {
    let mut words = line.split_ascii_whitespace().skip(1);
    let (local, remote) = (words.next()?, words.next()?);
    let state = u8::from_str_radix(words.next()?, 16).ok()?;
    let unsent = words.next().and_then(|queues| queues.split_once(':'));
    let unsent = unsent.and_then(|(unsent, _)| u32::from_str_radix(unsent, 16).ok()).unwrap_or(0);
    Some(Line { local: socket(local)?, remote: socket(remote)?.0, state, unsent })
}

/// An address as the kernel writes it: 32 bits at a time, in the machine's order. One of IPv6 counts if it stands for
/// one of IPv4.
fn socket(text: &str) -> Option<(Ipv4Addr, u16)> {
    let (ip, port) = text.split_once(':')?;
    let ip = match ip.len() {
        8 => ip,
        32 => ip.strip_prefix("0000000000000000FFFF0000")?,
        _ => return None,
    };
    let bits = u32::from_str_radix(ip, 16).ok()?;
    Some((Ipv4Addr::from(bits.to_ne_bytes()), u16::from_str_radix(port, 16).ok()?))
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
        assert_eq!(count([FOUR, SIX], service, &ports), (3, None));
        let bound = FOUR.replace("00000000:0050 00000000:0000", "0A01000A:0050 00000000:0000");
        assert_eq!(count([&bound, ""], service, &ports), (2, Some(80)));
    }
}
